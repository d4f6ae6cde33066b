//! Stages, prepares and validates the writes of a large transaction, and inserts its new rows: steps
//! 1 to 4 of the [protocol](super).

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::{FIRST_USER_TABLE, is_temporary, table_of};
use protocol::transaction::{Check, CommitRequest, Refusal, SchemaUse, Write};
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;
use types::{SqlError, SqlResult};
use uuid::Uuid;

use crate::claim::Claim;
use crate::lock_log::Lock;
use crate::revalidation::{Invalid, Validator};
use crate::staged::blocks::{BlockBuilder, BlockReader, Form, Kind};
use crate::staged::inserts::{self, Classifier};
use crate::staged::pace::{Pace, STEP_BYTES};
use crate::staged::patches;
use crate::staged::pipeline::Pipeline;
use crate::staged::state::{Phase, State, decision, fence_of};
use crate::staged::steps::{abort, commit_step, finish, lease_end, renewal_period, sorted};
use crate::staged::temporary::Claims;
use crate::{Committer, Mutation, errors, interruptible, request_at};

/// Writes or locks in key order, at most one per key.
pub type ClaimStream = Box<dyn Iterator<Item = SqlResult<Claim>> + Send>;

/// The part of a transaction that is staged: its writes and row locks on user tables.
pub struct LargeTransaction<'a> {
    pub snapshot: Timestamp,
    /// Reads the writes in a key range. New rows are read twice.
    pub writes: &'a dyn Fn((Bytes, Bytes)) -> ClaimStream,
    pub locks: &'a dyn Fn((Bytes, Bytes)) -> ClaimStream,
    /// The key prefixes of the tables and indexes that the transaction has created, in ascending
    /// order.
    pub private: &'a [Vec<u8>],
    /// Whether the size of the replaced rows must limit each commit.
    pub replaces_large_rows: bool,
}

/// Why staging ended early.
enum Failure {
    Refused(Refusal),
    Error(SqlError),
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Failure {
        Failure::Error(error)
    }
}

impl<E: Into<Invalid>> From<E> for Failure {
    fn from(invalid: E) -> Failure {
        match invalid.into() {
            Invalid::Refused(refusal) => Failure::Refused(refusal),
            Invalid::Read(error) => Failure::Error(errors::from_read(error)),
        }
    }
}

/// A large transaction that this session is staging. Dropping this value starts a background task.
/// If the transaction is published, the task moves its writes to their tables. Otherwise the task
/// aborts it.
pub struct StagedCommit {
    committer: Arc<Committer>,
    state: State,
    /// When the transaction's state row was last written. Each write of that row renews the
    /// transaction's lease. `None` before the first write.
    renewed: Option<Instant>,
    /// Whether the transaction writes or locks rows of permanent tables. If not, nothing is staged.
    is_shared: bool,
    /// Whether no transaction that committed or prepared before this one conflicts with it.
    is_validated: bool,
    pipeline: Pipeline,
    temporary: Mutex<Option<Claims>>,
}

impl Drop for StagedCommit {
    fn drop(&mut self) {
        if !self.is_shared {
            return;
        }
        let (committer, id) = (Arc::clone(&self.committer), self.state.id);
        let pace = self.pipeline.pace;
        let work = move || {
            if let Err(error) = finish(&committer, id, pace, || Ok(())) {
                tracing::debug!(%error, %id, "left a large transaction to the background job");
            }
        };
        self.committer.host.spawn_blocking(Box::new(work));
    }
}

impl StagedCommit {
    /// Stores the writes and locks of `transaction` in a system table, so that one final commit can
    /// publish them. Blocks the calling thread.
    pub fn stage(
        committer: &Arc<Committer>,
        transaction: &LargeTransaction<'_>,
    ) -> SqlResult<Result<StagedCommit, Refusal>> {
        let LargeTransaction { writes, locks, replaces_large_rows, .. } = *transaction;
        let claims: ClaimStream = Box::new(with_locks(writes(user_keys()), locks(user_keys())));
        let (mut claims, mut staged) = (claims.peekable(), StagedCommit::new(committer));
        let is_shared =
            |claim: &SqlResult<Claim>| !claim.as_ref().is_ok_and(|claim| is_temporary(&claim.key));
        staged.is_shared = claims.peek().is_some_and(is_shared);
        if staged.is_shared {
            metrics::counter!("quorate_txn_staged_total").increment(1);
        }
        let snapshot = inserts::is_allowed(committer)?.then_some(transaction.snapshot);
        let shared = std::iter::from_fn(|| claims.next_if(is_shared));
        let classifier = Classifier::new(&*committer.storage, snapshot, shared);
        let (new_rows, last_blocks) = staged.write_blocks(classifier, transaction)?;
        *staged.temporary.get_mut() = Some(Claims { claims, replaces_large_rows });
        if !staged.is_shared {
            return Ok(Ok(staged));
        }
        let prepared_at = staged.prepare(last_blocks)?;
        let mut new_rows = new_rows.into_iter().flat_map(writes);
        if Mutation::InsertUnvalidated.is_active() {
            staged.is_validated = true;
            staged.insert(&mut new_rows)?;
        }
        match staged.validate(transaction, prepared_at) {
            Ok(()) => {
                staged.is_validated = true;
                staged.insert(new_rows)?;
                Ok(Ok(staged))
            }
            Err(Failure::Refused(refusal)) => {
                staged.abort();
                Ok(Err(refusal))
            }
            Err(Failure::Error(error)) => Err(error),
        }
    }

    fn new(committer: &Arc<Committer>) -> StagedCommit {
        let state = State {
            id: TransactionId(Uuid::new_v4()),
            phase: Phase::Staging,
            node: committer.node.number(),
            lease_until: 0,
            tables: Vec::new(),
            first_key: Bytes::new(),
        };
        let (committer, temporary) = (Arc::clone(committer), Mutex::default());
        StagedCommit {
            committer,
            state,
            renewed: None,
            is_shared: false,
            is_validated: false,
            pipeline: Pipeline::new(Pace::default()),
            temporary,
        }
    }

    /// The state to write in a step at whose snapshot the state row is `stored`. It renews the lease.
    fn next_state(&self, stored: Option<State>) -> SqlResult<State> {
        let is_aborted = stored.map_or(self.renewed.is_some(), |one| !one.phase.is_open());
        if is_aborted && !Mutation::StepAfterAbort.is_active() {
            return Err(errors::staged_commit_expired());
        }
        Ok(State { lease_until: lease_end(&self.committer), ..self.state.clone() })
    }

    /// Makes one of the small commits of a large transaction, while no other is in flight. The commit
    /// rewrites the transaction's state row. It also has `writes`, which are blocks or new rows, and
    /// makes the table-level conflict checks that `schema` lists.
    fn commit(&mut self, writes: &[Write], schema: &[SchemaUse]) -> SqlResult<Timestamp> {
        let make = |stored: Option<State>, request: &mut CommitRequest| {
            request.writes = [&[self.next_state(stored)?.write()], writes].concat().into();
            request.schema.extend_from_slice(schema);
            Ok(())
        };
        let began = Instant::now();
        let tau = commit_step(&self.committer, self.state.id, make)?;
        if self.renewed.is_none() && self.committer.node.others_commit() {
            self.pipeline.pace = Pace::with_latency(began.elapsed());
        }
        self.renewed = Some(Instant::now());
        Ok(tau.expect("the state is always written"))
    }

    /// Starts a commit of blocks or new rows, which may overlap with others of the same phase.
    fn start_commit(&mut self, writes: Vec<Write>) -> SqlResult<()> {
        // Until a commit is known to have succeeded, a missing state row would not show an abort.
        if self.renewed.is_none() {
            return self.commit(&writes, &[]).map(drop);
        }
        let (storage, id) = (&*self.committer.storage, self.state.id);
        let tau = storage.watermark();
        let state = self.next_state(State::read(storage, id, tau).map_err(errors::from_read)?)?;
        let all = [&[state.shared_write()], &writes[..]].concat();
        let request = request_at(self.committer.new_id(), tau, all);
        self.pipeline.start(&self.committer, request, writes)?;
        if self.pipeline.has_failed() { self.complete_commits() } else { Ok(()) }
    }

    /// Waits for the commits in flight, and repeats those that have failed.
    fn complete_commits(&mut self) -> SqlResult<()> {
        for writes in self.pipeline.drain(&self.committer)? {
            if !Mutation::ForgetFailedStep.is_active() {
                self.commit(&writes, &[])?;
            }
        }
        Ok(())
    }

    /// Checks for interrupts, and renews the large transaction's lease if that is due.
    fn keep_alive(&mut self) -> SqlResult<()> {
        interruptible::check_thread()?;
        let renewed = self.renewed.max(self.pipeline.committed_at());
        if renewed.is_some_and(|renewed| renewed.elapsed() >= renewal_period(&self.committer)) {
            self.complete_commits()?;
            self.commit(&[], &[])?;
        }
        Ok(())
    }

    /// Returns the key ranges whose writes are to be inserted in place, and the last blocks if they
    /// are small enough to be left to [`StagedCommit::prepare`].
    fn write_blocks(
        &mut self,
        mut classifier: Classifier<'_, impl Iterator<Item = SqlResult<Claim>>>,
        transaction: &LargeTransaction<'_>,
    ) -> SqlResult<(Vec<(Bytes, Bytes)>, Vec<Write>)> {
        let divides = self.committer.node.others_commit();
        let (mut builder, mut blocks, mut bytes) = (BlockBuilder::new(divides), Vec::new(), 0);
        let (mut tables, mut done) = (Vec::new(), 0);
        while let Some((kind, mut claims)) = classifier.next_chunk()? {
            self.keep_alive()?;
            let (form, replaced) = self.encode(transaction, kind, &mut claims)?;
            tables.extend(table_of(&claims[0].key).filter(|table| tables.last() != Some(table)));
            for (claim, replaced) in claims.into_iter().zip(replaced) {
                done += 1;
                let Some(block) = builder.push(self.state.id, form, claim, replaced) else {
                    continue;
                };
                bytes += block.bytes;
                blocks.extend(block.writes);
                let step_bytes = match self.renewed {
                    Some(_) => self.pipeline.pace.size(&self.committer, done).0,
                    None => Pace::first_bytes(&self.committer),
                };
                if bytes >= step_bytes {
                    self.start_commit(sorted(std::mem::take(&mut blocks)))?;
                    bytes = 0;
                }
            }
        }
        if let Some(block) = builder.finish(self.state.id) {
            bytes += block.bytes;
            blocks.extend(block.writes);
        }
        // The commit that prepares must reach its deciding shard before the other shards' votes expire.
        if bytes > STEP_BYTES.get() {
            self.start_commit(sorted(std::mem::take(&mut blocks)))?;
        }
        self.complete_commits()?;
        self.state.tables = tables;
        Ok((classifier.ranges, blocks))
    }

    /// Chooses the form in which `claims` are staged, and turns updated rows into patches. Also returns
    /// the size of the row that resolving each claim replaces, or zero.
    fn encode(
        &self,
        transaction: &LargeTransaction<'_>,
        kind: Kind,
        claims: &mut [Claim],
    ) -> SqlResult<(Form, Vec<usize>)> {
        match kind {
            Kind::Undo => {
                let sizes = claims.iter().map(|claim| claim.row().map_or(0, Bytes::len));
                Ok((Form::Keys, sizes.collect()))
            }
            Kind::Redo => {
                let (snapshot, reads_all) = (transaction.snapshot, transaction.replaces_large_rows);
                let old =
                    patches::encode_all(&*self.committer.storage, snapshot, claims, reads_all)
                        .map_err(errors::from_read)?;
                Ok((if old.has_patches { Form::Patches } else { Form::Rows }, old.sizes))
            }
        }
    }

    /// Writes new rows to their tables, where the undo blocks hide them until they are published.
    /// They need no conflict checks, because the transaction is prepared and validated.
    fn insert(&mut self, claims: impl Iterator<Item = SqlResult<Claim>>) -> SqlResult<()> {
        let (mut claims, mut done) = (claims.peekable(), 0);
        assert!(self.is_validated, "rows are inserted in place only after validation");
        while claims.peek().is_some() {
            interruptible::check_thread()?;
            let (step_bytes, step_keys) = self.pipeline.pace.size(&self.committer, done);
            let (mut writes, mut bytes) = (Vec::new(), 0);
            while bytes < step_bytes
                && writes.len() < step_keys
                && let Some(Claim { key, write, .. }) = claims.next().transpose()?
            {
                let value = write.flatten();
                assert!(value.is_some(), "only new rows are written in place");
                bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                writes.push(Write { key, value, class: None });
            }
            self.state.phase = Phase::Inserting;
            done += writes.len();
            metrics::counter!("quorate_txn_inserted_in_place_total").increment(writes.len() as u64);
            self.start_commit(writes)?;
        }
        if Mutation::PublishBeforeSteps.is_active() { Ok(()) } else { self.complete_commits() }
    }

    fn prepare(&mut self, last_blocks: Vec<Write>) -> SqlResult<Timestamp> {
        assert!(
            self.renewed.is_some() || !last_blocks.is_empty(),
            "a prepared transaction has blocks"
        );
        assert!(self.state.tables.is_sorted(), "readers find a table by binary search");
        self.state.phase = Phase::Prepared;
        let fences: BTreeSet<_> = self.state.tables.iter().copied().map(fence_of).collect();
        let fences: Vec<_> = fences.into_iter().map(SchemaUse::Definition).collect();
        self.commit(&sorted(last_blocks), &fences)
    }

    fn validate(
        &mut self,
        transaction: &LargeTransaction<'_>,
        tau: Timestamp,
    ) -> Result<(), Failure> {
        let committer = Arc::clone(&self.committer);
        debug_assert!(transaction.snapshot < tau, "a transaction is prepared after its snapshot");
        let mut own = BlockReader::new(&committer.storage, &self.state, tau);
        let mut validator =
            Validator::new(&committer.storage, (transaction.snapshot, tau), transaction.private);
        let mut others = State::read_all(&*committer.storage, tau)?;
        others.retain(|other| {
            other.id != self.state.id
                && other.tables.iter().any(|table| self.state.has_table(*table))
        });
        let prepared = others.iter().filter(|other| other.phase.is_prepared());
        for other in prepared.filter(|_| !Mutation::PrepareBesideAnother.is_active()) {
            validator.add_prepared(other);
        }
        validator.check_locks(|_, lock| {
            let has_table =
                |lock: &Claim| table_of(&lock.key).is_some_and(|table| self.state.has_table(table));
            let conflicts = match lock {
                Lock::Key(lock) if has_table(lock) => {
                    own.get(&lock.key)?.is_some_and(|claim| claim.conflicts_with(lock))
                }
                // Conflicts on table definitions are not checked here; the final commit that
                // publishes the large transaction checks them.
                Lock::Key(_) | Lock::Definition(_) => false,
            };
            self.keep_alive()
                .map_err(|error| protocol::storage::ReadError::Filter(Box::new(error)))?;
            Ok(conflicts)
        })?;
        let mut key = Bytes::new();
        while let Some(block) = own.seek(&key)?.filter(|_| !Mutation::SkipValidation.is_active()) {
            self.keep_alive()?;
            validator.check_claims(own.claims(&block)?)?;
            key = block.end();
        }
        // Finish every decided large transaction that shares a table with this one. Otherwise two
        // transactions could both overlay one key, and readers would not know which write is newer.
        let decided = others.iter().filter(|other| other.phase.needs_resolving());
        for other in decided.filter(|_| !Mutation::PublishBeforeResolve.is_active()) {
            let pace = self.pipeline.pace;
            finish(&committer, other.id, pace, || self.keep_alive())?;
        }
        Ok(())
    }

    /// The write and the checks that turn a commit into the one that publishes the staged writes.
    pub(crate) fn publication(&self) -> (Option<Write>, impl Iterator<Item = Check>) {
        assert!(self.is_validated || !self.is_shared, "only a validated transaction is published");
        let lease_until = lease_end(&self.committer);
        let state = State { phase: Phase::Published, lease_until, ..self.state.clone() };
        // The state row is written without a conflict check. A check would conflict with this
        // session's own earlier writes of that row, which are newer than the snapshot. A concurrent
        // abort is still detected, because publishing and aborting both lock the decision key.
        let write = self.is_shared.then(|| Write { class: None, ..state.write() });
        let decision = (!Mutation::PublishAfterAbort.is_active()).then(|| decision(state.id));
        let standby = (self.state.phase == Phase::Inserting).then(inserts::standby_check);
        (write, decision.into_iter().chain(standby))
    }

    /// The writes to temporary tables, which the session must apply once the transaction has
    /// committed.
    pub fn take_temporary(&mut self) -> Option<Claims> {
        self.temporary.get_mut().take()
    }

    /// Aborts a large transaction that lost a conflict. Otherwise it would stay prepared, and the
    /// client's retry would conflict with it. Blocks the calling thread.
    pub fn abort(self) {
        if self.is_shared
            && let Err(error) = abort(&self.committer, self.state.id)
        {
            tracing::debug!(%error, "a large transaction is aborted in the background");
        }
    }

    /// Moves the writes that were published at `tau` to their tables. Blocks the calling thread.
    pub fn resolve(&self, tau: Timestamp) -> SqlResult<()> {
        self.committer.block_on_interruptibly(self.committer.wait_for_storage(tau))??;
        finish(&self.committer, self.state.id, self.pipeline.pace, interruptible::check_thread)
    }
}

/// The range of all keys of user tables, temporary ones included.
pub fn user_keys() -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes()), Bytes::from_static(&[u8::MAX; 8]))
}

/// Merges a transaction's writes and locks into one stream in key order. A key that is both written
/// and locked gets the stronger of the two conflict classes.
fn with_locks(
    writes: impl Iterator<Item = SqlResult<Claim>>,
    locks: impl Iterator<Item = SqlResult<Claim>>,
) -> impl Iterator<Item = SqlResult<Claim>> {
    let locks = locks.map(|lock| Ok(Claim { write: None, ..lock? }));
    let (mut writes, mut locks) = (writes.peekable(), locks.peekable());
    std::iter::from_fn(move || {
        let order = match (writes.peek(), locks.peek()) {
            (Some(Ok(write)), Some(Ok(lock))) => write.key.cmp(&lock.key),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            (None, _) | (_, Some(Err(_))) => Ordering::Greater,
        };
        match order {
            Ordering::Less => writes.next(),
            Ordering::Greater => locks.next(),
            Ordering::Equal => {
                let (write, lock) = (writes.next()?.ok()?, locks.next()?.ok()?);
                Some(Ok(Claim { class: write.class.into_iter().chain(lock.class).min(), ..write }))
            }
        }
    })
}
