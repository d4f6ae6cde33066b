//! Checks every commit of this node for conflicts with large transactions. A large transaction's
//! writes are not yet in their tables while it is prepared, or for some time after it is published,
//! so the usual conflict checks miss them. This module implements rules 2 to 4 of the [large
//! transaction protocol](super).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::run::Run;
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};
use protocol::{TableId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::time::Instant;

use crate::claim::{Claim, data_conflict};
use crate::pending_reads::needed_watermark;
use crate::revalidation::{Invalid, catch_up};
use crate::staged::blocks::BlockReader;
use crate::staged::state::{Phase, State, decided_by};
use crate::{Mutation, Node, StagedStorage, amend, new_commit_id, request_at};

/// How long a commit that conflicts with a prepared large transaction waits for that transaction to
/// be published or aborted.
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);
const DECISION_POLL: Duration = Duration::from_millis(25);
/// The maximum number of attempts to resolve one staged block of a large transaction, that is, to
/// move its writes to their tables. An attempt is repeated if another writer has moved the block
/// first, or if a leader has changed.
const RESOLVE_ATTEMPTS: usize = 10;

/// The first layer of a node's commit path. It [amends](amend) each request, and holds back one that
/// touches the keys of a large transaction.
#[derive(Clone)]
pub struct StagedConflictCheck {
    pub commit: Arc<dyn Commit>,
    pub storage: Arc<StagedStorage>,
    pub clock: Arc<dyn Clock>,
    pub node: Arc<dyn Node>,
}

impl StagedConflictCheck {
    fn forward(&self, session: Option<i32>, request: CommitRequest) -> BoxFuture<Outcome> {
        match session {
            Some(session) => self.commit.commit_for(session, request),
            None => self.commit.commit(request),
        }
    }

    fn submit(&self, session: Option<i32>, mut request: CommitRequest) -> BoxFuture<Outcome> {
        let tables = amend::for_attempt(&mut request, &*self.storage);
        let tau = request.tau_start;
        let has_staged_state = || {
            needed_watermark(&*self.node, &*self.storage, tau, Vec::new) <= self.storage.watermark()
        };
        if tables.is_empty() || has_staged_state() && self.storage.is_quiet(tau) {
            return self.forward(session, request);
        }
        let guard = self.clone();
        Box::pin(async move {
            // The check reads staged blocks from storage, which may block.
            runtime::inline::opt_out().await;
            match guard.admit(&request, &tables).await {
                Ok(()) => guard.forward(session, request).await,
                Err(invalid) => Outcome::Refused(invalid.into_refusal()),
            }
        })
    }

    async fn admit(&self, request: &CommitRequest, tables: &[TableId]) -> Result<(), Invalid> {
        let tau = request.tau_start;
        catch_up(&*self.storage, tau).await?;
        let own = request.checks.iter().find_map(|check| decided_by(&check.key));
        let mut claims = None;
        for state in self.storage.pending(tau)?.iter() {
            if Some(state.id) == own || !tables.iter().any(|table| state.has_table(*table)) {
                continue;
            }
            let claims = claims.get_or_insert_with(|| Claim::all_of(request));
            let mut reader = BlockReader::below_overlay(self.storage.tables(), state, tau);
            let mut state = state.clone();
            if state.phase.is_prepared() && !Mutation::IgnorePrepared.is_active() {
                let conflict = self.in_turn(|| first_conflict(&mut reader, claims, request));
                let Some(key) = conflict.await? else { continue };
                // If this request itself publishes a prepared large transaction (`own`), fail
                // without waiting for the conflicting one. Two prepared transactions must not wait
                // for each other.
                let aborted = if own.is_some() { None } else { self.await_abort(state.id).await? };
                let Some((aborted, tau)) = aborted else {
                    return Err(Invalid::Refused(data_conflict(&key, None)));
                };
                (reader, state) =
                    (BlockReader::below_overlay(self.storage.tables(), &aborted, tau), aborted);
            }
            let skip = match state.phase {
                Phase::Undoing => Mutation::WriteBeforeUndo,
                _ => Mutation::WriteBeforeResolve,
            };
            if state.phase.needs_resolving() && !skip.is_active() {
                for claim in claims.iter().filter(|claim| claim.write.is_some()) {
                    if self.in_turn(|| reader.overlaid(&claim.key)).await?.is_some() {
                        reader = self.resolve(&state, &claim.key).await?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Runs a read of staged blocks. It may wait for another node on a thread of the runtime's pool,
    /// and timers and sockets stop if that pool is empty, so only some run at a time.
    async fn in_turn<T>(&self, read: impl FnOnce() -> T) -> T {
        let _turn = self.storage.guard_reads.acquire().await;
        read()
    }

    async fn now(&self) -> Result<Timestamp, Invalid> {
        catch_up(&*self.storage, self.clock.now().latest).await?;
        Ok(self.storage.watermark())
    }

    /// Waits, for at most `DECISION_TIMEOUT`, until the prepared large transaction `id` is
    /// published or aborted. A retry of the caller's commit then does not conflict with `id` again.
    /// If `id` aborted, returns its state and the timestamp at which that was read.
    async fn await_abort(&self, id: TransactionId) -> Result<Option<(State, Timestamp)>, Invalid> {
        let began = Instant::now();
        while began.elapsed() < DECISION_TIMEOUT {
            let tau = self.now().await?;
            // A missing state row means that the transaction is finished. It may have been
            // published, so do not report it as aborted.
            let Some(state) = State::read(&*self.storage, id, tau)? else { break };
            match state.phase {
                Phase::Aborted | Phase::Undoing => return Ok(Some((state, tau))),
                Phase::Published => break,
                Phase::Staging | Phase::Prepared | Phase::Inserting => {
                    tokio::time::sleep(DECISION_POLL).await;
                }
            }
        }
        Ok(None)
    }

    /// Moves the writes of the staged block that contains `key` into their tables, unless that has
    /// already happened. Returns a reader of the large transaction's remaining staged blocks.
    async fn resolve(&self, state: &State, key: &Bytes) -> Result<BlockReader, Invalid> {
        assert!(state.phase.needs_resolving(), "only a decided transaction is resolved");
        let (mut tau, mut failure) = (self.storage.watermark(), Refusal::Expired);
        for _ in 0..RESOLVE_ATTEMPTS {
            let mut reader = BlockReader::below_overlay(self.storage.tables(), state, tau);
            let resolution = self.in_turn(|| {
                let block = reader.get(key)?.and(reader.seek(key)?);
                block.map(|block| reader.resolution(&block)).transpose()
            });
            let Some(writes) = resolution.await? else { return Ok(reader) };
            let (id, writes) = (new_commit_id(self.clock.now().latest), Run::from_iter(writes));
            match self.commit.commit(request_at(id, tau, writes)).await {
                Outcome::Committed { tau_commit } => catch_up(&*self.storage, tau_commit).await?,
                Outcome::Refused(refusal @ (Refusal::DiskFull | Refusal::Unavailable { .. })) => {
                    failure = refusal;
                    break;
                }
                Outcome::Refused(_) | Outcome::Unknown { .. } => {
                    tokio::time::sleep(DECISION_POLL).await;
                    self.now().await?;
                }
            }
            tau = self.storage.watermark();
        }
        Err(Invalid::Refused(failure))
    }
}

fn first_conflict(
    reader: &mut BlockReader,
    claims: &[Claim],
    request: &CommitRequest,
) -> Result<Option<Bytes>, ReadError> {
    for claim in claims {
        if reader.get(&claim.key)?.is_some_and(|staged| staged.conflicts_with(claim)) {
            return Ok(Some(claim.key.clone()));
        }
    }
    for range in &request.ranges {
        if let Some(staged) = reader.conflict_in(&range.start, &range.end)? {
            return Ok(Some(staged.key));
        }
    }
    Ok(None)
}

impl Commit for StagedConflictCheck {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        self.submit(None, request)
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.submit(Some(session), request)
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        self.commit.status(id)
    }
}
