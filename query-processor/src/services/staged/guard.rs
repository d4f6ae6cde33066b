//! Checks every commit of this node for conflicts with large transactions. A large transaction's
//! writes are not yet in their tables while it is prepared, or for some time after it is published,
//! so the usual conflict checks miss them. This module implements rules 2 to 4 of the [large
//! transaction protocol](super).

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::key::{FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, table_of};
use protocol::run::{Run, RunWrite};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{CommitRequest, Outcome, Refusal, SchemaUse, TransactionStatus};
use protocol::{Feature, TableId, Timestamp, TransactionId};
use runtime::Clock;
use smallvec::SmallVec;

use crate::services::claim::{Claim, data_conflict};
use crate::services::commit::revalidation::{Invalid, catch_up};
use crate::services::commit::submit::{new_commit_id, request_at};
use crate::services::commit::{lock_log, previous_definitions};
use crate::services::node::NodeView;
use crate::services::staged::blocks::BlockReader;
use crate::services::staged::state::{Phase, State, decided_by, fence_of, inserted_by, is_block};
use crate::services::staged::storage::StagedStorage;

/// How long a commit that conflicts with a prepared large transaction waits for that transaction to
/// be published or aborted.
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);
const DECISION_POLL: Duration = Duration::from_millis(25);
/// The maximum number of attempts to resolve one staged block of a large transaction, that is, to
/// move its writes to their tables. An attempt is repeated if another writer has moved the block
/// first, or if a leader has changed.
const RESOLVE_ATTEMPTS: usize = 10;

#[derive(Clone)]
pub struct StagedGuard {
    pub commit: Arc<dyn Commit>,
    pub storage: Arc<StagedStorage>,
    pub clock: Arc<dyn Clock>,
    pub node: Arc<dyn NodeView>,
}

/// The user tables that a request touches. Each comes with a flag that says whether the request has
/// a conflict check on any key of that table.
fn tables_of(request: &CommitRequest) -> SmallVec<[(TableId, bool); 8]> {
    let writes = request.writes.iter().map(|write| (write.key, write.class.is_some()));
    let checked = (request.row_deltas.iter().map(|row_delta| &row_delta.key))
        .chain(request.checks.iter().map(|check| &check.key))
        .chain(request.ranges.iter().map(|range| &range.start));
    let mut tables = SmallVec::<[(TableId, bool); 8]>::new();
    for (key, is_checked) in writes.chain(checked.map(|key| (&key[..], true))) {
        let Some(table) = table_of(key).filter(|table| table.0 >= FIRST_USER_TABLE) else {
            continue;
        };
        match tables.iter_mut().rfind(|(known, _)| *known == table) {
            Some((_, was_checked)) => *was_checked |= is_checked,
            None => tables.push((table, is_checked)),
        }
    }
    tables
}

/// Whether the request writes or removes a block. The block is its last write or, if the writes are
/// sorted, one of the system rows at their start.
fn writes_block(request: &CommitRequest) -> bool {
    let is_system = |key| table_of(key).is_some_and(|table| table.0 < FIRST_USER_TABLE);
    let keys = || request.writes.iter().map(|write| write.key);
    keys().take_while(|key| is_system(key)).chain(keys().next_back()).any(is_block)
}

impl StagedGuard {
    fn forward(&self, session: Option<i32>, request: CommitRequest) -> BoxFuture<Outcome> {
        match session {
            Some(session) => self.commit.commit_for(session, request),
            None => self.commit.commit(request),
        }
    }

    fn submit(&self, session: Option<i32>, mut request: CommitRequest) -> BoxFuture<Outcome> {
        if self.node.cluster_version().has(Feature::LockLog) {
            lock_log::append(&mut request);
        }
        if self.node.cluster_version().has(Feature::PreviousDefinitions) {
            previous_definitions::append(&mut request, &*self.storage);
        }
        // A commit that stages or resolves blocks, or inserts rows in place, changes no query result.
        // So it needs no check against large transactions.
        let inserts = |write: RunWrite<'_>| inserted_by(write.key, write.value).is_some();
        if writes_block(&request) || request.writes.system_writes().any(inserts) {
            return self.forward(session, request);
        }
        let tables = tables_of(&request);
        // Make the commit conflict with large transactions on the same tables. Each table has a
        // *fence*: a reserved id that a large transaction claims when it prepares. Add these ids to
        // the request's conflict checks. Skip temporary tables, which no other session can use.
        // Also skip a table if the request checks none of its keys for conflicts, because no other
        // transaction uses such a table.
        let shared =
            tables.iter().filter(|(table, checked)| *checked && table.0 < FIRST_TEMPORARY_TABLE);
        request.schema.extend(shared.map(|(table, _)| SchemaUse::Rows(fence_of(*table))));
        let tau = request.tau_start;
        if tables.is_empty() || tau <= self.storage.watermark() && self.storage.is_quiet(tau) {
            return self.forward(session, request);
        }
        let (guard, tables) = (self.clone(), tables.into_iter().map(|(table, _)| table).collect());
        Box::pin(async move {
            // The check reads staged blocks from storage, which may block.
            runtime::inline::opt_out().await;
            match guard.admit(&request, tables).await {
                Ok(()) => guard.forward(session, request).await,
                Err(invalid) => Outcome::Refused(invalid.into_refusal()),
            }
        })
    }

    async fn admit(&self, request: &CommitRequest, tables: Vec<TableId>) -> Result<(), Invalid> {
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
            if state.phase.is_prepared() {
                let Some(key) = first_conflict(&mut reader, claims, request)? else { continue };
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
            if state.phase.needs_resolving() {
                for claim in claims.iter().filter(|claim| claim.write.is_some()) {
                    if reader.overlaid(&claim.key)?.is_some() {
                        reader = self.resolve(&state, &claim.key).await?;
                    }
                }
            }
        }
        Ok(())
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
        let (mut tau, mut failure) = (self.storage.watermark(), Refusal::Expired);
        for _ in 0..RESOLVE_ATTEMPTS {
            let mut reader = BlockReader::below_overlay(self.storage.tables(), state, tau);
            let Some(block) = reader.get(key)?.and(reader.seek(key)?) else { return Ok(reader) };
            let id = new_commit_id(self.clock.now().latest);
            let writes = Run::from_iter(reader.resolution(&block)?);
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

impl Commit for StagedGuard {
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
