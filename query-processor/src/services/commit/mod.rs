//! Commits the transactions of sessions, and small internal ones.

pub(crate) mod acknowledgement;
pub(crate) mod export_markers;
pub(crate) mod gaps;
pub(crate) mod history;
pub(crate) mod lock_log;
pub(crate) mod placement;
pub(crate) mod previous_definitions;
pub(crate) mod revalidation;
pub(crate) mod submit;

use std::sync::Arc;
use std::time::Duration;

use protocol::key::{JOB_TABLE, table_of};
use protocol::transaction::{CommitRequest, Refusal, SchemaUse, Write};
use protocol::{TableId, Timestamp, TransactionId};
use types::{Oid, SqlResult};

use crate::errors;
use crate::services::commit::acknowledgement::Acknowledgement;
use crate::services::commit::revalidation::{Revalidation, Scope};
use crate::services::snapshots::SNAPSHOT_TIMEOUT;
use crate::services::{Services, micros_of};

/// Table-level conflict checks use two ids for each relation. The OID stands for writes to the
/// relation, and the OID with this bit set stands for reads. No OID has this bit set.
const READ_BIT: u32 = 1 << 31;

/// The pseudo table id that stands for reads of `relation` in table-level conflict checks. A
/// transaction that has read the relation lists this id in its commit request. DDL in ACCESS
/// EXCLUSIVE mode lists the id as changed, and so conflicts with that transaction.
pub fn read_id(relation: Oid) -> TableId {
    TableId(relation | READ_BIT)
}

/// The relation that `id` stands for in table-level conflict checks. Each relation has two such
/// ids: its OID for writes, and its OID with `READ_BIT` set for reads.
pub fn relation_of(id: TableId) -> Oid {
    id.0 & !READ_BIT
}

/// Why a commit did not succeed.
#[derive(Debug)]
pub enum CommitFailure {
    /// The commit was rejected and had no effect.
    Refused(Refusal),
    /// The commit may have taken effect.
    Unknown {
        /// The id under which the commit was last submitted, if it differs from the request's id. A
        /// query for the outcome must use this id.
        attempt: Option<TransactionId>,
        reason: String,
    },
}

impl Services {
    /// Commits, and waits until the commit is visible to reads on this node. The commit runs in a
    /// background task, so dropping the future does not cancel it.
    pub fn commit_visibly(&self, request: CommitRequest) -> Acknowledgement {
        self.commit_with(submit::TRIES, None, request, None)
    }

    /// Commits a session's transaction, like [`Services::commit_visibly`]. If `scope` is given and
    /// the snapshot is too old for the adjudicators, this node reads storage to check for
    /// conflicts, and then submits the transaction again.
    pub(crate) fn commit_for(
        &self,
        session: i32,
        request: CommitRequest,
        scope: Option<Scope>,
    ) -> Acknowledgement {
        let is_locking = scope.as_ref().is_some_and(|scope| scope.is_locking);
        let tries = if is_locking { submit::LOCKING_TRIES } else { submit::TRIES };
        self.commit_with(tries, Some(session), request, scope)
    }

    /// Commits rows ahead, that is, into a table whose creating transaction is still open. It works
    /// like [`Services::commit_visibly`], except when the request is refused as too old. This node
    /// then checks for conflicts by reading storage, and retries with a later snapshot. The rows
    /// cannot conflict, because no other transaction can see their table.
    pub(crate) fn commit_ahead(&self, request: CommitRequest) -> Acknowledgement {
        self.commit_with(submit::TRIES, None, request, Some(Scope::default()))
    }

    /// Like [`Services::commit_visibly`], but does not retry. It is used for commits from a query
    /// processor child process, which does its own retries.
    pub fn commit_once(&self, session: Option<i32>, request: CommitRequest) -> Acknowledgement {
        self.commit_with(1, session, request, None)
    }

    fn commit_with(
        &self,
        tries: usize,
        session: Option<i32>,
        mut request: CommitRequest,
        scope: Option<Scope>,
    ) -> Acknowledgement {
        let (decision, acknowledgement) = acknowledgement::channel();
        let fenced = session
            .map_or(Ok(false), |session| self.shared.locks.fence(self, session, &mut request));
        let lock_holder = match fenced {
            Ok(is_fenced) => session.zip(is_fenced.then(|| Arc::clone(&self.shared.locks))),
            Err(refusal) => {
                decision.report(Err(CommitFailure::Refused(refusal)), &*self.storage, None);
                return acknowledgement;
            }
        };
        let (commit, storage) = (Arc::clone(&self.commit), Arc::clone(&self.storage));
        let monitor = &self.shared.monitor;
        let tracked = monitor
            .commit_submitted(self, session, &request)
            .map(|submitted| (submitted, Arc::clone(monitor), Arc::clone(&self.clock)));
        // A cluster node may be cut off by a network partition just after a commit. So a session
        // waits only a bounded time for its commit to reach local storage. That is safe, because
        // the session's next snapshot waits for the commit anyway. Internal transactions and jobs
        // read at the watermark and could miss their own commits, so they wait without a limit.
        let is_job = |write: protocol::run::RunWrite<'_>| table_of(write.key) == Some(JOB_TABLE);
        let may_be_unseen = session.is_some()
            && self.node.others_commit()
            && !request.writes.system_writes().any(is_job);
        let visibility_timeout = may_be_unseen.then_some(SNAPSHOT_TIMEOUT);
        let revalidation = scope.map(|scope| Revalidation {
            storage: Arc::clone(&storage),
            clock: Arc::clone(&self.clock),
            scope,
        });
        crate::governor::release_commit(&request);
        let undecided = self.undecided_commits.begin();
        let is_inline = undecided.is_alone
            && session.is_some()
            && !self.node.others_commit()
            && placement::is_small(&request);
        let task = async move {
            let result =
                submit::decide(&*commit, tries, session, request, revalidation.as_ref()).await;
            drop(undecided);
            if let Some((process_id, locks)) = lock_holder
                && !matches!(result, Err(CommitFailure::Unknown { .. }))
            {
                locks.commit_decided(process_id);
            }
            if let Some((submitted, monitor, clock)) = tracked {
                monitor.commit_decided(submitted, micros_of(clock.now().latest), &result);
            }
            decision.report(result, &*storage, visibility_timeout);
        };
        match is_inline {
            true => self.start_inline(task),
            false => self.spawn(task),
        }
        acknowledgement
    }

    /// Runs a small internal transaction, such as a counter update, and retries it if its commit is
    /// refused. `make` reads at the given snapshot, and returns the writes to commit and the value
    /// to return to the caller.
    pub async fn run_internal_transaction<T>(
        &self,
        make: impl Fn(Timestamp) -> SqlResult<(Vec<Write>, T)>,
    ) -> SqlResult<T> {
        const TRIES: usize = 200;
        /// After this many tries, each retry first waits for storage to catch up, since the
        /// conflicting commit may not have been applied on this node yet.
        const QUICK_TRIES: usize = 8;
        /// The later tries also pause, so that they outlast another transaction's undecided vote,
        /// which fences its keys for over a second after a leader change.
        const UNPAUSED_TRIES: usize = 100;
        const PAUSE: Duration = Duration::from_millis(50);
        let mut last = None;
        for attempt in 0..TRIES {
            if attempt >= UNPAUSED_TRIES {
                tokio::time::sleep(PAUSE).await;
            }
            if attempt >= QUICK_TRIES {
                Box::pin(self.wait_for_storage(self.clock.now().latest)).await?;
            }
            let tau_start = self.storage.watermark();
            let (writes, result) = make(tau_start)?;
            let request = CommitRequest {
                id: submit::new_commit_id(self.clock.now().latest),
                tau_start,
                writes: writes.into(),
                row_deltas: Vec::new(),
                checks: Vec::new(),
                ranges: Vec::new(),
                schema: Vec::<SchemaUse>::new(),
            };
            let id = request.id;
            match self.commit_visibly(request).await {
                Ok(_) => return Ok(result),
                Err(CommitFailure::Refused(refusal @ Refusal::ReadOnly)) => {
                    return Err(errors::from_refusal(refusal, |_, _| None));
                }
                Err(CommitFailure::Refused(refusal)) => last = Some(refusal),
                Err(CommitFailure::Unknown { attempt, reason }) => {
                    return Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason));
                }
            }
        }
        Err(errors::from_refusal(last.expect("tried at least once"), |_, _| None))
    }
}
