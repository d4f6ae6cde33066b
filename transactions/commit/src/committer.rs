//! Commits the transactions of sessions, and small internal ones.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::key::{JOB_TABLE, table_of};
use protocol::storage::ReadStorage;
use protocol::transaction::{CommitRequest, Refusal, TransactionStatus, Write};
use protocol::{Timestamp, TransactionId};
use runtime::Clock;
use types::SqlResult;

use crate::acknowledgement::{self, Acknowledgement};
use crate::first_thread;
use crate::outcome::OutcomeExpiry;
use crate::revalidation::{Revalidation, Scope};
use crate::snapshots::SNAPSHOT_TIMEOUT;
use crate::submit::{self, new_commit_id, request_at};
use crate::{Host, Node, errors, interruptible};

/// Microseconds between 1970-01-01 and 2000-01-01.
const EPOCH_DIFFERENCE: i64 = 946_684_800_000_000;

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

/// A request, and how it is to be submitted.
pub struct SessionCommit {
    /// The process id of the session that commits; `None` for an internal commit.
    pub session: Option<i32>,
    pub request: CommitRequest,
    /// If this is given and the snapshot is too old for the adjudicators, this node reads storage to
    /// check for conflicts, and then submits the request again.
    pub scope: Option<Scope>,
    /// False if the caller does its own retries, as a query processor in a child process does.
    pub retries: bool,
}

/// Takes snapshots and commits for the sessions and jobs of one process.
pub struct Committer {
    /// Storage as SQL sees it: a [`StagedStorage`](crate::StagedStorage), or a client of the node's.
    pub(crate) storage: Arc<dyn ReadStorage>,
    /// A [`StagedConflictCheck`](crate::StagedConflictCheck), or a client of the node's.
    pub(crate) commit: Arc<dyn Commit>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) node: Arc<dyn Node>,
    pub(crate) host: Box<dyn Host>,
    /// How long the commit of a large transaction may go without progress.
    pub(crate) lease: Duration,
    pub(crate) outcome_expiry: OutcomeExpiry,
}

impl Committer {
    pub fn new(
        storage: Arc<dyn ReadStorage>,
        commit: Arc<dyn Commit>,
        clock: Arc<dyn Clock>,
        node: Arc<dyn Node>,
        host: Box<dyn Host>,
        lease: Duration,
    ) -> Arc<Committer> {
        let outcome_expiry = Default::default();
        Arc::new(Committer { storage, commit, clock, node, host, lease, outcome_expiry })
    }

    /// Commits, and waits until the commit is visible to reads on this node. The commit runs in a
    /// background task, so dropping the future does not cancel it.
    pub fn commit_visibly(self: &Arc<Self>, request: CommitRequest) -> Acknowledgement {
        self.commit_internal(request, None)
    }

    /// Commits rows ahead, that is, into a table whose creating transaction is still open. It works
    /// like [`Committer::commit_visibly`], except when the request is refused as too old. This node
    /// then checks for conflicts by reading storage, and retries with a later snapshot. The rows
    /// cannot conflict, because no other transaction can see their table.
    pub fn commit_ahead(self: &Arc<Self>, request: CommitRequest) -> Acknowledgement {
        self.commit_internal(request, Some(Scope::default()))
    }

    fn commit_internal(
        self: &Arc<Self>,
        request: CommitRequest,
        scope: Option<Scope>,
    ) -> Acknowledgement {
        self.submit(SessionCommit { session: None, request, scope, retries: true }, |_| {})
    }

    /// Starts a task that submits the request until it is decided. `on_decided` gets the outcome
    /// before the acknowledgement does, even if nobody waits for that any more.
    pub fn submit(
        self: &Arc<Self>,
        commit: SessionCommit,
        on_decided: impl FnOnce(&Result<Timestamp, CommitFailure>) + Send + 'static,
    ) -> Acknowledgement {
        let SessionCommit { session, request, scope, retries } = commit;
        let tries = match &scope {
            _ if !retries => 1,
            Some(scope) if scope.is_locking => submit::LOCKING_TRIES,
            Some(_) | None => submit::TRIES,
        };
        // A cluster node may be cut off by a network partition just after a commit. So a session
        // waits only a bounded time for its commit to reach local storage. That is safe, because
        // the session's next snapshot waits for the commit anyway. Internal transactions and jobs
        // read at the watermark and could miss their own commits, so they wait without a limit.
        let is_job = |write: protocol::run::RunWrite<'_>| table_of(write.key) == Some(JOB_TABLE);
        let may_be_unseen = session.is_some()
            && self.node.others_commit()
            && !request.writes.system_writes().any(is_job);
        let visibility_timeout = may_be_unseen.then_some(SNAPSHOT_TIMEOUT);
        self.host.commit_begins(&request);
        let is_inline = session.is_some() && first_thread::is_small(&request);
        let ((decision, acknowledgement), this) = (acknowledgement::channel(), Arc::clone(self));
        let task = Box::pin(async move {
            let revalidation = scope.map(|scope| Revalidation { committer: this.clone(), scope });
            let (commit, revalidation) = (&*this.commit, revalidation.as_ref());
            let is_abandoned = || decision.is_abandoned();
            let result =
                submit::decide(commit, tries, session, request, revalidation, is_abandoned).await;
            on_decided(&result);
            decision.report(result, &*this.storage, visibility_timeout);
        });
        match is_inline {
            true => self.host.start_inline(task),
            false => self.host.spawn(task),
        }
        acknowledgement
    }

    /// The final status of the commit that was submitted under `id`, or under another of its
    /// [attempts](TransactionId::attempts).
    pub fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        self.commit.status(id)
    }

    /// Runs a small internal transaction, such as a counter update, and retries it if its commit is
    /// refused. `make` reads at the given snapshot, and returns the writes to commit and the value
    /// to return to the caller.
    pub async fn run_internal_transaction<T>(
        self: &Arc<Self>,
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
            let id = self.new_id();
            match self.commit_visibly(request_at(id, tau_start, writes)).await {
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

    pub(crate) fn new_id(&self) -> TransactionId {
        new_commit_id(self.clock.now().latest)
    }

    /// The time of day, in microseconds since 2000-01-01 UTC.
    pub(crate) fn now(&self) -> i64 {
        micros_of(self.clock.time_of_day())
    }

    pub(crate) fn read_row(&self, key: &[u8], tau: Timestamp) -> SqlResult<Option<Bytes>> {
        self.storage.get(key, tau).map_err(errors::from_read)
    }

    /// Blocks the calling thread until `future` completes.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut output = None;
        self.host.block_on(pin!(async { output = Some(future.await) }));
        output.expect("the future has completed")
    }

    /// Like [`Committer::block_on`], but fails if the thread's statement is interrupted. A commit
    /// that the future has submitted may still take effect after that.
    pub(crate) fn block_on_interruptibly<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> SqlResult<T> {
        self.block_on(interruptible::wait(pin!(future), interruptible::check_thread))
    }

    /// Runs `work` on a thread of its own. Returns `None` if it panics.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, output) = tokio::sync::oneshot::channel();
        // The send fails only if the caller has stopped waiting.
        self.host.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        output.await.ok()
    }
}

/// Converts a timestamp to microseconds since 2000-01-01 UTC, the representation of SQL timestamps.
#[inline]
pub fn micros_of(timestamp: Timestamp) -> i64 {
    i64::try_from(timestamp.0 / 1_000).unwrap_or(i64::MAX) - EPOCH_DIFFERENCE
}

/// The inverse of [`micros_of`]. Times before 1970 give the zero timestamp.
pub fn timestamp_of(micros: i64) -> Timestamp {
    let since_epoch = u64::try_from(micros.saturating_add(EPOCH_DIFFERENCE)).unwrap_or(0);
    Timestamp(since_epoch.saturating_mul(1_000))
}
