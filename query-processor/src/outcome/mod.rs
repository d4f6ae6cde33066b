//! Resolves a COMMIT whose reply was lost: `pg_current_xact_id`, `pg_xact_status` and `sys.transaction_status`.
//!
//! 1. A transaction gets an [`Xid`] when it asks for one. Transactions that never ask pay nothing.
//! 2. Its commit includes the outcome record `committed`, in every internal retry.
//! 3. A status query that finds no record, and no session that runs the transaction, commits the record `aborted`.
//!
//! Both write the same key after finding it absent, so at most one of them commits and the answer never changes.
//!
//! Example with a fault: node 2 freezes while it sends a commit. The client asks node 1, which cannot reach node 2 and
//! records `aborted`. Node 2 resumes; its commit conflicts on the record and is refused.

mod records;
mod xid;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::transaction::{CommitRequest, OUTCOME_RETENTION_NANOS, TransactionStatus};
use protocol::{ClusterVersion, Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::client_session::Session;
use crate::environment::StatementEnvironment;
use crate::errors;
use crate::governor::interruptible;
use crate::peers::{Request, SessionFilter};
use crate::process::messages::Question;
use crate::services::Services;

pub use xid::Xid;
use xid::XidAllocator;

/// No node's clock is further ahead of this one.
const MAXIMUM_SKEW_NANOS: u64 = 60_000_000_000;
/// How often old records are deleted while new ones are written.
const EXPIRY_PERIOD_NANOS: u64 = 60_000_000_000;

/// What became of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Committed,
    Aborted,
    InProgress,
    /// Too old, or possibly from a release that kept no records.
    Unknown,
}

impl Status {
    /// The result of `pg_xact_status`.
    pub fn postgres_name(self) -> Option<&'static str> {
        match self {
            Status::Committed | Status::InProgress => Some(self.sys_name()),
            Status::Aborted => Some("aborted"),
            Status::Unknown => None,
        }
    }

    /// The result of `sys.transaction_status`.
    pub fn sys_name(self) -> &'static str {
        match self {
            Status::Committed => "committed",
            Status::Aborted => "not committed",
            Status::InProgress => "in progress",
            Status::Unknown => "forgotten",
        }
    }
}

/// The state that a node keeps for transaction ids.
#[derive(Default)]
pub struct Outcomes {
    allocator: XidAllocator,
    /// The last period in which expiry was started.
    expiry_period: AtomicU64,
}

/// The watermark keeps ids increasing over a restart with a clock that was set back.
fn now(services: &Services) -> Timestamp {
    services.clock.now().latest.max(services.storage.watermark())
}

/// A new id, from the node's allocator.
pub fn allocate(services: &Arc<Services>) -> SqlResult<Xid> {
    if let Some(lines) = &services.lines {
        return Ok(lines.ask(&Question::NextXid)?);
    }
    Ok(allocate_here(services))
}

/// As [`allocate`], in the node's own process.
pub fn allocate_here(services: &Arc<Services>) -> Xid {
    expire_periodically(services);
    services.outcomes.allocator.next(now(services), services.node.number())
}

fn expire_periodically(services: &Arc<Services>) {
    let now = now(services);
    let period = now.0 / EXPIRY_PERIOD_NANOS;
    if services.outcomes.expiry_period.fetch_max(period, Ordering::Relaxed) >= period {
        return;
    }
    let oldest = Xid::first_at(now.minus_nanos(OUTCOME_RETENTION_NANOS + MAXIMUM_SKEW_NANOS));
    let shared = Arc::clone(services);
    services.spawn(async move {
        if let Err(error) = records::expire(&shared, oldest).await {
            tracing::warn!(%error, "could not delete old transaction outcomes");
        }
    });
}

/// The error for the commit of a transaction that a status query has reported as aborted.
pub fn declared_aborted() -> SqlError {
    SqlError::new(
        sqlstate::SERIALIZATION_FAILURE,
        "the transaction was already reported as aborted",
    )
    .detail("Its status was queried while its node could not be reached.")
}

/// Adds the outcome record to a commit whose snapshot is final.
pub fn record_commit(services: &Services, xid: Xid, request: &mut CommitRequest) -> SqlResult<()> {
    if records::read(services, xid, request.tau_start)?.is_some() {
        return Err(declared_aborted());
    }
    request.writes.push(records::committed(xid));
    Ok(())
}

/// Commits a transaction that has an id and no writes. Its snapshot may be of any age.
pub async fn commit_read_only(services: &Services, xid: Xid) -> SqlResult<()> {
    let make = |tau| match records::read(services, xid, tau)? {
        Some(_) => Err(declared_aborted()),
        None => Ok((vec![records::committed(xid)], ())),
    };
    services.run_small(make).await
}

/// The status of a transaction of another session, or an earlier one. Blocks.
fn resolve(environment: &StatementEnvironment, xid: Xid) -> SqlResult<Status> {
    let services = &environment.services;
    let snapshot = interruptible::block_on(services, services.fresh_snapshot(Timestamp::ZERO))?;
    if let Some(status) = records::read(services, xid, snapshot)? {
        return Ok(status);
    }
    let now = now(services);
    // A node of version 1 assigns random ids, keeps no records and does not list its sessions.
    let is_tracked = services.allows(ClusterVersion::V2) || xid.is_from(services.node.number());
    if !is_tracked || xid < Xid::first_at(now.minus_nanos(OUTCOME_RETENTION_NANOS)) {
        return Ok(Status::Unknown);
    }
    if xid > Xid::first_at(now.plus_nanos(MAXIMUM_SKEW_NANOS)) {
        let message = format!("transaction ID {} is in the future", xid.0);
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    // Past the age limit it cannot commit, even if its session has not noticed that the client is gone.
    let age_limit = u64::try_from(services.config.transaction_age.as_nanos()).unwrap_or(u64::MAX);
    let running = Request::Sessions(SessionFilter::Transaction(xid.0));
    if xid >= Xid::first_at(now.minus_nanos(age_limit))
        && !environment.ask_cluster(running)?.into_sessions().is_empty()
    {
        return Ok(Status::InProgress);
    }
    expire_periodically(services);
    interruptible::block_on(services, abort_unless_decided(services, xid))
}

async fn abort_unless_decided(services: &Services, xid: Xid) -> SqlResult<Status> {
    let make = |tau| {
        Ok(match records::read(services, xid, tau)? {
            Some(status) => (Vec::new(), (status, tau)),
            None => (vec![records::aborted(xid)], (Status::Aborted, tau)),
        })
    };
    let (status, tau) = services.run_small(make).await.map_err(|error| match error.sqlstate() {
        // It is the abort that is in doubt, not the transaction of the caller.
        sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => errors::no_fresh_snapshot(),
        _ => error,
    })?;
    services.until_certain(tau).await;
    Ok(status)
}

impl Session {
    /// The transaction has committed or can no longer commit, so it stops counting as in progress.
    pub fn end_xid(&self) {
        if self.cell.take_xid().is_some() {
            self.live.set_transaction_number(None);
        }
    }
}

impl StatementEnvironment {
    /// The id of the session's transaction, assigned on first use.
    pub fn xid(&self) -> SqlResult<Xid> {
        self.session.xid_or_assign(|| {
            let xid = allocate(&self.services)?;
            if let Some(live) = self.services.activity.get(&self.handle.process_id) {
                live.set_transaction_number(Some(xid.0));
            }
            Ok(xid)
        })
    }

    pub fn status_of_xid(&self, xid: Xid) -> SqlResult<Status> {
        if self.session.xid() == Some(xid) {
            return Ok(Status::InProgress);
        }
        resolve(self, xid)
    }

    /// `id` is the UUID form of an [`Xid`], or the id of a commit as error 08007 reports it.
    pub fn status_of_uuid(&self, id: Uuid) -> SqlResult<Status> {
        if let Some(xid) = Xid::from_uuid(id) {
            return self.status_of_xid(xid);
        }
        Ok(match self.services.block_on(self.services.commit.status(TransactionId(id))) {
            TransactionStatus::Committed { .. } => Status::Committed,
            TransactionStatus::NotCommitted => Status::Aborted,
            TransactionStatus::InProgress => Status::InProgress,
            TransactionStatus::Forgotten => Status::Unknown,
        })
    }
}
