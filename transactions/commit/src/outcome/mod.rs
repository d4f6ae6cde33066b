//! Finds the outcome of a COMMIT whose reply was lost. Implements `pg_current_xact_id`,
//! `pg_xact_status` and `sys.transaction_status`.
//!
//! A transaction gets an [`Xid`] only when it asks for one, so other transactions pay nothing. Its
//! commit then includes the outcome record `committed`, in every internal retry. If a status query
//! finds no record, and no session that runs the transaction, the query commits the record
//! `aborted`.
//!
//! The transaction and the status query write the same key after finding it absent. So at most one
//! of them commits, and the answer never changes.
//!
//! For example, node 2 freezes while it sends a commit. The client asks node 1, which cannot reach
//! node 2 and records `aborted`. When node 2 resumes, its commit conflicts on the record and is
//! refused.

mod finished_ids;
pub mod records;
mod xid;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::Timestamp;
use protocol::transaction::outcome_retention_nanos;
use types::{SqlError, SqlResult, sqlstate};

use crate::{Committer, Mutation, errors};

pub use finished_ids::FinishedIds;
pub use xid::{Xid, XidAllocator};

/// The assumed upper bound on how far another node's clock can be ahead of this node's clock.
pub const MAXIMUM_SKEW_NANOS: u64 = 60_000_000_000;
/// How often expired transaction outcome records are deleted, as long as new ones are being
/// written.
const EXPIRY_PERIOD_NANOS: u64 = 60_000_000_000;

/// The outcome of a transaction, as a status query reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Committed,
    Aborted,
    InProgress,
    /// The outcome is not known. Either the transaction is too old, or it may have run on a release
    /// that kept no outcome records.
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

/// The time to put in a new transaction id. It is at least the storage watermark, so that ids keep
/// increasing even if the node restarts with its clock set back.
pub fn now(committer: &Committer) -> Timestamp {
    committer.clock.now().latest.max(committer.storage.watermark())
}

/// Time is divided into numbered periods of `EXPIRY_PERIOD_NANOS`, and this node deletes expired
/// outcome records at most once in each. This is the number of the last period in which it started
/// a deletion.
#[derive(Default)]
pub(crate) struct OutcomeExpiry(AtomicU64);

pub fn expire_periodically(committer: &Arc<Committer>) {
    let now = now(committer);
    let period = now.0 / EXPIRY_PERIOD_NANOS;
    if committer.outcome_expiry.0.fetch_max(period, Ordering::Relaxed) >= period {
        return;
    }
    let oldest = Xid::first_at(now.minus_nanos(outcome_retention_nanos() + MAXIMUM_SKEW_NANOS));
    let shared = Arc::clone(committer);
    committer.host.spawn(Box::pin(async move {
        if let Err(error) = records::expire(&shared, oldest).await {
            tracing::warn!(%error, "could not delete old transaction outcomes");
        }
    }));
}

/// The error for the commit of a transaction that a status query has reported as aborted.
pub fn declared_aborted() -> SqlError {
    SqlError::new(
        sqlstate::SERIALIZATION_FAILURE,
        "the transaction was already reported as aborted",
    )
    .detail("Its status was queried while its node could not be reached.")
}

/// Shows that no status query had declared the transaction `xid` aborted at the timestamp `at`.
pub struct Undecided {
    pub(crate) xid: Xid,
    pub(crate) at: Timestamp,
}

/// Fails if a status query has declared `xid` aborted. `at` is the snapshot of its commit request.
pub fn check_undecided(committer: &Committer, xid: Xid, at: Timestamp) -> SqlResult<Undecided> {
    match records::read(committer, xid, at)? {
        Some(_) => Err(declared_aborted()),
        None => Ok(Undecided { xid, at }),
    }
}

/// Commits a transaction that has no writes but has asked for its id. The commit only stores the
/// outcome `committed` for that id. It runs as a new internal transaction, so the age of the
/// original transaction's snapshot does not matter.
pub async fn commit_read_only(committer: &Arc<Committer>, xid: Xid) -> SqlResult<()> {
    let make = |tau| match records::read(committer, xid, tau)? {
        Some(_) => Err(declared_aborted()),
        None => Ok((vec![records::committed(xid)], ())),
    };
    committer.run_internal_transaction(make).await
}

/// Returns the recorded outcome of `xid`. If there is none, records it as aborted, so that it can no
/// longer commit.
pub async fn abort_unless_decided(committer: &Arc<Committer>, xid: Xid) -> SqlResult<Status> {
    let make = |tau| {
        Ok(match records::read(committer, xid, tau)? {
            Some(status) => (Vec::new(), (status, tau)),
            None if Mutation::AbortWithoutRecord.is_active() => {
                (Vec::new(), (Status::Aborted, tau))
            }
            None => (vec![records::aborted(xid)], (Status::Aborted, tau)),
        })
    };
    let (status, tau) = match committer.run_internal_transaction(make).await {
        Ok(decided) => decided,
        // This cluster is a standby, so it cannot record `xid` as aborted. Only the primary can
        // abort that transaction, so report it as still in progress.
        Err(error) if error.sqlstate() == sqlstate::READ_ONLY_SQL_TRANSACTION => {
            return Ok(Status::InProgress);
        }
        // The internal commit that records `xid` as aborted has an unknown outcome. Do not return
        // 08007, which would wrongly suggest that the outcome of the caller's own transaction is
        // unknown.
        Err(error) if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => {
            return Err(errors::no_fresh_snapshot());
        }
        Err(error) => return Err(error),
    };
    committer.wait_until_past(tau).await;
    Ok(status)
}
