//! `pg_current_snapshot`: a snapshot timestamp expressed in transaction ids.
//!
//! Ids follow the clock, so a time that has passed on every node gives an `xmax` below which no id
//! is assigned any more. A smaller id is unfinished at the snapshot if it is still
//! [running](running_ids), or if it committed after the snapshot. The nodes are asked first and the
//! outcome records are read afterwards, so a transaction that commits in between is found at least
//! once.

use commit::outcome::{Xid, records};
use functions::EvalContext;
use protocol::{Feature, Timestamp};
use types::snapshot::Snapshot;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::peers::ask_cluster;
use crate::services::interruptible;
use crate::services::peers::{Request, Response, SessionFilter};
use crate::services::running_ids::{Unfinished, lease};

/// A session's last result of `pg_current_snapshot()`.
pub struct ReportedSnapshot {
    tau: Timestamp,
    /// The start of the transaction or, under READ COMMITTED, of the statement. A later one may
    /// have the same `tau`, but must not count the transactions that have rolled back since.
    started_at: i64,
    value: Datum,
}

pub fn current_snapshot(environment: &StatementEnvironment) -> SqlResult<Datum> {
    let tau = environment.transaction.tau_start();
    let started_at = match environment.transaction.is_read_committed() {
        true => environment.statement_time(),
        false => environment.transaction_time(),
    };
    let reported = &environment.session.reported_snapshot;
    if let Some(last) = &*reported.lock()
        && (last.tau, last.started_at) == (tau, started_at)
    {
        return Ok(last.value.clone());
    }
    let value = Datum::text(snapshot_at(environment, tau)?.to_string());
    *reported.lock() = Some(ReportedSnapshot { tau, started_at, value: value.clone() });
    Ok(value)
}

fn snapshot_at(environment: &StatementEnvironment, tau: Timestamp) -> SqlResult<Snapshot> {
    let services = &environment.services;
    if services.node.is_standby() {
        let message = "cannot execute pg_current_snapshot() during recovery";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .detail("A standby does not know the running transactions of the primary."));
    }
    let xmax = Xid::first_at(tau.min(services.clock.now().earliest));
    let (Unfinished { xmax, mut running }, last_commit) = match services.has(Feature::IdLeases) {
        true => unfinished_ids(environment, tau, xmax)?,
        false => (held_ids(environment, xmax)?, tau),
    };
    let xmax = xmax.max(Xid(1));
    let latest = interruptible::block_on(services, services.committer.fresh_snapshot(last_commit))?;
    let ids = services.finished_ids.bound_at(tau)..xmax;
    let check = || environment.check_interrupts_now();
    running.extend(records::committed_between(&services.committer, ids, tau, latest, check)?);
    running.retain(|xid| *xid < xmax);
    let xmin = running.first().copied().unwrap_or(xmax);
    services.finished_ids.record(tau, xmin);
    let number = |xid: Xid| xid.0.cast_unsigned();
    let running = running.into_iter().map(number).collect();
    Ok(Snapshot { xmin: number(xmin), xmax: number(xmax), running })
}

/// The ids below `xmax` that may still commit, and a timestamp by which all others have finished.
/// Aborts the ids of the nodes that do not answer.
fn unfinished_ids(
    environment: &StatementEnvironment,
    tau: Timestamp,
    xmax: Xid,
) -> SqlResult<(Unfinished, Timestamp)> {
    let services = &environment.services;
    // A lease that was taken after `tau` has no id below `xmax`.
    let leases = lease::all(services, tau)?;
    let mut unreported = leases.clone();
    let mut all = Unfinished::starting_at(xmax);
    let mut last_commit = tau;
    for response in ask_cluster(environment, Request::RunningIds(xmax))?.responses {
        if let Response::RunningIds(mut report) = response {
            if let Some(revoked) = report.lease.filter(|lease| !leases.contains(lease)) {
                report.unfinished.running.retain(|xid| *xid < revoked.0);
            }
            unreported.retain(|lease| Some(*lease) != report.lease);
            all.xmax = all.xmax.min(report.unfinished.xmax);
            all.running.extend(report.unfinished.running);
            last_commit = last_commit.max(report.last_commit);
        }
    }
    if !unreported.is_empty() {
        let revoked_at = interruptible::block_on(services, lease::revoke(services, &unreported))?;
        last_commit = last_commit.max(revoked_at);
    }
    Ok((all, last_commit))
}

/// The ids that sessions hold. Without [`Feature::IdLeases`], nodes report nothing else.
fn held_ids(environment: &StatementEnvironment, xmax: Xid) -> SqlResult<Unfinished> {
    let replies = ask_cluster(environment, Request::Sessions(SessionFilter::All))?;
    if let Some(node) = replies.unreachable.first() {
        let message = format!("could not list the running transactions of node {node}");
        return Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message)
            .hint("Try again when the node is reachable or has been removed from the cluster."));
    }
    let mut held = Unfinished::starting_at(xmax);
    for number in replies.into_sessions().iter().filter_map(|session| session.transaction_number) {
        held.add_held(number);
    }
    Ok(held)
}
