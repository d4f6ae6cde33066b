//! `pg_current_xact_id`, `pg_xact_status` and `sys.transaction_status`.

use commit::outcome::{
    MAXIMUM_SKEW_NANOS, Status, Xid, abort_unless_decided, expire_periodically, now, records,
};
use protocol::transaction::{TransactionStatus, outcome_retention_nanos};
use protocol::{Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::execution::environment::StatementEnvironment;
use crate::execution::peers::ask_cluster;
use crate::services::interruptible;
use crate::services::peers::{Request, SessionFilter};

/// The id of the session's transaction, assigned on first use.
pub fn current_xid(environment: &StatementEnvironment) -> SqlResult<Xid> {
    environment.transaction.state.xid_or_assign(|| {
        if environment.services.node.is_standby() {
            let message = "cannot execute pg_current_xact_id() during recovery";
            return Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message));
        }
        let services = &environment.services;
        let live = services.activity.get(environment.interrupts.process_id());
        let publish = |number| {
            if let Some(live) = &live {
                live.set_transaction_number(number);
            }
        };
        // Publish a lower bound first, so that `pg_current_snapshot()` in another session cannot
        // miss an id that is allocated but not yet published.
        publish(Some(-Xid::first_at(services.clock.now().earliest).0));
        let xid = services.shared.ids.xid(services);
        publish(xid.as_ref().ok().map(|xid| xid.0));
        xid
    })
}

pub fn status_of_xid(environment: &StatementEnvironment, xid: Xid) -> SqlResult<Status> {
    if environment.transaction.state.xid() == Some(xid) {
        return Ok(Status::InProgress);
    }
    resolve(environment, xid)
}

/// The status of the transaction `id`, which is either the UUID form of an [`Xid`], or the id of a
/// commit as error 08007 reports it.
pub fn status_of_uuid(environment: &StatementEnvironment, id: Uuid) -> SqlResult<Status> {
    if let Some(xid) = Xid::from_uuid(id) {
        return status_of_xid(environment, xid);
    }
    Ok(
        match environment
            .services
            .block_on(environment.services.committer.status(TransactionId(id)))
        {
            TransactionStatus::Committed { .. } => Status::Committed,
            TransactionStatus::NotCommitted => Status::Aborted,
            TransactionStatus::InProgress => Status::InProgress,
            TransactionStatus::Forgotten => Status::Unknown,
        },
    )
}

/// Determines the status of a transaction other than the session's current one. Blocks the thread.
fn resolve(environment: &StatementEnvironment, xid: Xid) -> SqlResult<Status> {
    let services = &environment.services;
    let snapshot =
        interruptible::block_on(services, services.committer.fresh_snapshot(Timestamp::ZERO))?;
    if let Some(status) = records::read(&services.committer, xid, snapshot)? {
        return Ok(status);
    }
    let now = now(&services.committer);
    if xid < Xid::first_at(now.minus_nanos(outcome_retention_nanos())) {
        return Ok(Status::Unknown);
    }
    if xid > Xid::first_at(now.plus_nanos(MAXIMUM_SKEW_NANOS)) {
        let message = format!("transaction ID {} is in the future", xid.0);
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    // A transaction older than the maximum transaction age cannot commit, so it does not count as
    // in progress. This holds even if its session still exists, for example because the session has
    // not noticed that the client is gone.
    let age_limit = u64::try_from(services.config.transaction_age.as_nanos()).unwrap_or(u64::MAX);
    let running = Request::Sessions(SessionFilter::Transaction(xid.0));
    if services.node.is_standby()
        || xid >= Xid::first_at(now.minus_nanos(age_limit))
            && !ask_cluster(environment, running)?.into_sessions().is_empty()
    {
        return Ok(Status::InProgress);
    }
    expire_periodically(&services.committer);
    interruptible::block_on(services, abort_unless_decided(&services.committer, xid))
}
