//! An open MVCC transaction: its snapshot, its buffered writes and the conflict checks for its
//! commit.
//!
//! Writes stay here until COMMIT, in a [`WriteSet`] that spills to disk. Each statement writes in a
//! new *step*. It reads the snapshot overlaid with the writes of earlier steps, so that it never
//! sees its own effects; uniqueness checks read all steps. A failed statement and a rollback to a
//! savepoint drop the later steps. A transaction that is too large for one commit goes through
//! [`staging`] first.
//!
//! *Fresh* tables and indexes are those that this transaction created. No other transaction can see
//! them before it commits, so large amounts of their rows go straight to the journal in commits of
//! their own, under the rules of [`commit::ahead`]. If the transaction rolls back, the garbage collector
//! removes them.
//!
//! Upholds: S1 (nothing here is durable), I1 (every write and check carries its class to the adjudicator).

mod checked_reads;
mod commit_request;
pub(crate) mod concurrency;
mod fresh;
mod guards;
pub(crate) mod held_locks;
pub(crate) mod index_ids;
pub(crate) mod nesting;
pub(crate) mod notify;
mod overlap;
mod prefetch;
pub(crate) mod read_set;
pub(crate) mod read_timestamps;
pub(crate) mod read_view;
mod reads;
pub(crate) mod serializable_reads;
pub(crate) mod snapshot;
pub(crate) mod state;
pub(crate) mod table_locks;
pub(crate) mod writing_cursors;
mod written_size;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use commit::ahead::Fresh;
use commit::new_commit_id;
use commit::snapshots::Age;
use commit::uncertain_reads::UncertainReads;
use coordination::advisory::LockHorizon;
use executor::environment::DeferredCheck;
use parking_lot::Mutex;
use protocol::key::{PRIMARY_INDEX, is_temporary, prefix, table_of};
use protocol::storage::{ReadStorage, SnapshotPin};
use protocol::threshold::{self, Threshold};
use protocol::transaction::{Check, ConflictClass, RowDelta, SchemaUse, Write};
use protocol::{TableId, Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::advisory::HeldLock;
use crate::services::hot_keys::HotKeys;
use crate::services::node::TransactionLimits;
use crate::transaction::concurrency::ConcurrencyMark;
use crate::transaction::fresh::is_fresh;
use crate::transaction::guards::{GuardMark, Guards};
use crate::transaction::held_locks::{HeldLocks, LockMark};
use crate::transaction::overlap::Overlaps;
use crate::transaction::prefetch::{CheckedKeys, Prefetched};
use crate::transaction::read_set::ReadSet;
use crate::transaction::read_timestamps::ReadTimestamps;
use crate::transaction::serializable_reads::SerializableReads;
use crate::transaction::state::TransactionState;
use crate::transaction::table_locks::TableAccess;
use crate::transaction::written_size::WrittenSize;
use crate::write_set::buffered_write::BufferedWrite;
use crate::write_set::{Step, Version, WriteSet};

/// The estimated memory overhead of a buffered write, in addition to its key and value.
const WRITE_OVERHEAD_BYTES: usize = 64;
/// Rows inserted into a table that the transaction itself created are buffered up to this many
/// bytes, and then committed ahead.
pub const BULK_BYTES: Threshold = Threshold::new(8 << 20, 16..=1_024);

/// A write set of this size spills while the node is short of memory.
const EARLY_SPILL_BYTES: usize = 4 << 20;

struct Inner {
    writes: WriteSet,
    /// The keys that are checked for conflicts at COMMIT without being written, such as those of
    /// locked rows. They are stored as writes without a value.
    checks: WriteSet,
    /// Whether `checks` has more than the [claims of locks](Transaction::claim_lock).
    has_requested_checks: bool,
    /// The shared tables from which rows have been deleted, even if that was rolled back.
    deleted_in: BTreeSet<TableId>,
    step: Step,
    frames: nesting::Frames,
    undo: Vec<Undo>,
    /// An error that occurred while reading a spilled write, in a function that cannot return
    /// errors. If it is set, the commit must fail.
    failure: Option<SqlError>,
    /// Whether this transaction's writes were taken out of `writes` to be staged as a large
    /// transaction.
    has_staged: bool,
    /// The ids of this transaction's probes. A probe is a commit request without writes, which
    /// checks part of the transaction for conflicts before COMMIT. See [`Transaction::note_probe`].
    probes: Vec<TransactionId>,
    serializable_reads: SerializableReads,
    guards: Guards,
    schema: Vec<SchemaUse>,
    deferred: Vec<DeferredCheck>,
    statement_deferred: Vec<DeferredCheck>,
    /// The deferred foreign keys that have lost a referenced row. Often nothing is left to check.
    passed_checks: Vec<types::Oid>,
    fresh: Fresh,
    overlaps: Overlaps,
    /// The size of all rows of fresh tables that have entered the write set.
    fresh_bytes: usize,
    /// An upper bound on the positions in `undo` to which the transaction can still roll back. Each
    /// `WritesMark` holds one such position.
    newest_mark: usize,
    size: WrittenSize,
    bulk_bytes: usize,
    bulk_commits: usize,
    reads: ReadSet,
    /// The result of the last [`Transaction::prefetch`].
    checked: CheckedKeys,
    prefetched: Prefetched,
    /// Transaction-level advisory locks.
    locks: Vec<HeldLock>,
    /// Whether LOCK TABLE has requested a newer snapshot, so that the transaction sees the commits
    /// of the lock's previous holders.
    refreshes: bool,
    /// The contended keys. While this is set, a statement that is about to write one of them stops
    /// and queues for the key's row lock.
    hot_keys: Option<Arc<HotKeys>>,
    /// The contended key that the statement was about to write when it was stopped. The statement
    /// must wait for this key's row lock.
    contended: Option<Bytes>,
}

impl Inner {
    /// Moves the writes, reads and deferred checks that the running statement has made so far into
    /// the transaction's totals. Also increments `step`, which is like PostgreSQL's command id, so
    /// that later statements see those writes.
    fn flush_statement(&mut self) {
        self.step += 1;
        self.size.finish_statement();
        self.bulk_bytes = 0;
        self.reads.finish_statement();
        for check in std::mem::take(&mut self.statement_deferred) {
            self.deferred.push(check);
            self.undo.push(Undo::Deferred);
        }
    }

    fn spillable_bytes(&self) -> usize {
        self.writes.user_size().memory_bytes() + self.checks.user_size().memory_bytes()
    }

    fn spill(&mut self, directory: &Path) -> SqlResult<()> {
        self.writes.spill(directory)?;
        self.checks.spill(directory)
    }

    fn version(&self, write: BufferedWrite) -> Version {
        Version { step: self.step, depth: self.frames.depth(), write }
    }

    /// Whether `key` was written in step `start` or later, by the running statement or by one
    /// nested in it. A write counts only if `is_wanted` accepts the nesting depth of the statement
    /// that made it. A statement's depth is the number of statements that it runs inside.
    fn written_since(
        &mut self,
        storage: &dyn ReadStorage,
        key: &[u8],
        start: Step,
        is_wanted: impl Fn(u32) -> bool,
    ) -> bool {
        let written = match self.writes.was_written(key, start, &is_wanted) {
            Ok(false) => self.fresh.was_written(storage, key, start, &is_wanted),
            decided => decided,
        };
        written.map_err(|error| self.failure = Some(error)).unwrap_or(false)
    }
}

enum Undo {
    Schema,
    Fresh(Vec<u8>),
    Deferred,
    PassedCheck(types::Oid),
    /// Deferred constraint checks that were run before COMMIT, each with its former position in the
    /// list of deferred checks.
    Immediate(Vec<(usize, DeferredCheck)>),
}

/// A position in the transaction's writes and locks, as part of a rollback's mark.
#[derive(Clone, Copy, Debug)]
pub struct WritesMark {
    step: Step,
    undo: usize,
    bytes: usize,
    locks: usize,
    table_locks: usize,
    guards: GuardMark,
    bulk_commits: usize,
    concurrency: ConcurrencyMark,
}

/// An open transaction.
pub struct Transaction {
    /// Generated on first use: most transactions only read and need no id.
    id: OnceLock<TransactionId>,
    tau_start: AtomicU64,
    /// The value of `tau_start` before the snapshot has moved.
    first_snapshot: Timestamp,
    pub state: Arc<TransactionState>,
    pub(crate) lock_horizon: LockHorizon,
    pub(crate) tables: TableAccess,
    pub(crate) locks: HeldLocks,
    is_locking: bool,
    age: Age,
    /// For each written or locked key, the timestamp after which another transaction's commit
    /// counts as a conflict. Set only under READ COMMITTED.
    timestamps: Option<Box<Mutex<ReadTimestamps>>>,
    /// Where the reads are noted for which the session's replies must wait. `None` for an internal
    /// transaction, whose snapshot has waited for all of its commits.
    uncertain_reads: Option<Arc<UncertainReads>>,
    storage: Arc<dyn ReadStorage>,
    limits: TransactionLimits,
    inner: Mutex<Inner>,
    snapshot_pin: Mutex<SnapshotPin>,
}

impl Transaction {
    /// Opens a transaction that reads as of `tau_start`, which storage must have reached. Pass
    /// `long` if the transaction is expected to run more than one statement.
    pub fn new(
        state: Arc<TransactionState>,
        tau_start: Timestamp,
        long: bool,
        storage: Arc<dyn ReadStorage>,
        limits: TransactionLimits,
    ) -> Transaction {
        let snapshot_pin = storage.pin_snapshot(tau_start);
        Transaction {
            id: OnceLock::new(),
            state,
            tau_start: AtomicU64::new(tau_start.0),
            first_snapshot: tau_start,
            lock_horizon: LockHorizon::default(),
            tables: TableAccess::default(),
            locks: HeldLocks::default(),
            is_locking: false,
            age: Age::Now,
            timestamps: None,
            uncertain_reads: None,
            storage,
            limits,
            inner: Mutex::new(Inner {
                writes: WriteSet::default(),
                checks: WriteSet::default(),
                has_requested_checks: false,
                step: 0,
                frames: nesting::Frames::default(),
                undo: Vec::new(),
                failure: None,
                has_staged: false,
                probes: Vec::new(),
                serializable_reads: SerializableReads::default(),
                guards: Guards::default(),
                schema: Vec::new(),
                deferred: Vec::new(),
                statement_deferred: Vec::new(),
                passed_checks: Vec::new(),
                fresh: Fresh::default(),
                overlaps: Overlaps::default(),
                fresh_bytes: 0,
                newest_mark: 0,
                size: WrittenSize::default(),
                bulk_bytes: 0,
                bulk_commits: 0,
                reads: ReadSet::new(long),
                checked: CheckedKeys::default(),
                prefetched: Prefetched::default(),
                locks: Vec::new(),
                refreshes: false,
                hot_keys: None,
                contended: None,
                deleted_in: BTreeSet::new(),
            }),
            snapshot_pin: Mutex::new(snapshot_pin),
        }
    }

    pub(crate) fn with_age(mut self, age: Age) -> Transaction {
        self.age = age;
        self
    }

    /// Whether the snapshot is historical, imported or stale, instead of the current one.
    pub fn is_past(&self) -> bool {
        self.age != Age::Now
    }

    /// Whether the client has chosen the snapshot's time, with AS OF SYSTEM TIME or by importing it.
    pub fn is_historical(&self) -> bool {
        matches!(self.age, Age::At(_))
    }

    /// The id of the transaction's commit. It is generated on first use, from the cluster time
    /// `now`.
    pub fn id(&self, now: Timestamp) -> TransactionId {
        *self.id.get_or_init(|| new_commit_id(now))
    }

    /// The snapshot timestamp. Under READ COMMITTED, where the snapshot advances, this is the most
    /// recent one. See also [`Transaction::refresh`].
    pub fn tau_start(&self) -> Timestamp {
        Timestamp(self.tau_start.load(Ordering::Relaxed))
    }

    /// Removes the writes under `prefix`. Returns the values of the system rows among them, in key
    /// order.
    pub fn take_written(&self, prefix: &[u8]) -> Vec<Bytes> {
        self.inner.lock().writes.remove_prefix(prefix)
    }

    /// Applies `update` in place to the value that this transaction wrote to the system row `key`.
    /// Returns `None` if it wrote no value there. A rollback undoes the update only if it also
    /// undoes the original write.
    pub fn update_written<T>(&self, key: &[u8], update: impl FnOnce(&mut Bytes) -> T) -> Option<T> {
        self.inner.lock().writes.update(key, update)
    }

    /// Whether the transaction has written `key`. Writes that were spilled to disk are not
    /// considered.
    pub fn has_written(&self, key: &[u8]) -> bool {
        self.inner.lock().writes.class_in_memory(key).is_some()
    }

    /// Whether `key` has changed since the snapshot, so that a write of it would conflict at
    /// COMMIT.
    pub fn is_stale(&self, key: &[u8]) -> SqlResult<bool> {
        let at = |tau| self.storage.get(key, tau).map_err(errors::from_read);
        // The first read waits for a pending write of the key, so it must precede the second.
        Ok(at(self.tau_start())? != at(self.storage.watermark())?)
    }

    /// Enables queueing for contended keys. From now on, a statement that is about to write a key
    /// in `hot_keys` stops and has no effect. It can then run again once it has the key's row lock.
    pub fn queue_on_hot_keys(&self, hot_keys: &Arc<HotKeys>) {
        self.inner.lock().hot_keys = Some(Arc::clone(hot_keys));
    }

    /// Stops queueing for contended keys. From now on, statements write them without first taking
    /// their row locks.
    pub fn do_not_wait(&self) {
        self.inner.lock().hot_keys = None;
    }

    /// Stops queueing at the end of an execution. Returns the contended key at which it has stopped, if
    /// any. The statement must wait for this key's row lock.
    pub fn stop_queueing(&self) -> Option<Bytes> {
        let mut inner = self.inner.lock();
        inner.hot_keys = None;
        inner.contended.take()
    }

    /// Releases all locks at the end of the transaction.
    pub fn release_locks(&self) {
        self.tables.release();
        let advisory = std::mem::take(&mut self.inner.lock().locks);
        drop(advisory);
        self.locks.roll_back_to(LockMark::default());
    }

    /// Whether the running statement has written `key`. Called before the statement updates or
    /// deletes a row.
    ///
    /// As a side effect, the statement's later writes stay in the write set instead of being
    /// committed ahead. If they were committed ahead, this method would have to detect them in
    /// storage. It could then miss an update that leaves a row's value unchanged.
    pub fn written_by_statement(&self, key: &[u8]) -> bool {
        let mut inner = self.inner.lock();
        inner.frames.note_row_change();
        let (own, start) = (inner.frames.depth(), inner.frames.start());
        inner.written_since(&*self.storage, key, start, |depth| depth == own)
    }

    /// Buffers a write of the running statement.
    pub fn write(&self, write: Write) -> SqlResult<()> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let size =
            write.key.len() + write.value.as_ref().map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES;
        if !inner.fresh.is_empty() && write.value.is_some() && is_fresh(inner, &write.key) {
            // No other transaction can see the row, so it may be committed ahead in bulk.
            inner.bulk_bytes += size;
            inner.fresh_bytes += size;
            let version = inner.version(BufferedWrite::whole(write.value, write.class));
            inner.writes.insert(write.key, version);
            return Ok(());
        }
        if let Some(hot_keys) = &inner.hot_keys
            && matches!(write.class, Some(ConflictClass::Exclusive | ConflictClass::NonKeyUpdate))
            && hot_keys.is_hot(&write.key)
            && !self.locks.has_permit(&write.key)
        {
            inner.contended = Some(write.key);
            return Err(errors::conflict());
        }
        if write.value.is_none()
            && let Some(table) = table_of(&write.key)
            && write.key.starts_with(&prefix(table, PRIMARY_INDEX))
            && !is_temporary(&write.key)
            && !is_fresh(inner, &write.key)
        {
            inner.deleted_in.insert(table);
        }
        self.buffer(inner, write.key, BufferedWrite::whole(write.value, write.class), size)
    }

    /// Whether the transaction may have deleted a row of `table` that other transactions can see.
    pub fn has_deleted_in(&self, table: TableId) -> bool {
        self.inner.lock().deleted_in.contains(&table)
    }

    /// The tables for which [`Transaction::has_deleted_in`] holds.
    pub fn tables_with_deletions(&self) -> Vec<TableId> {
        self.inner.lock().deleted_in.iter().copied().collect()
    }

    /// Whether the transaction has only added deltas to the row `key`. It is false once the write
    /// has spilled.
    pub fn has_only_added_to(&self, key: &[u8]) -> bool {
        let inner = self.inner.lock();
        !inner.writes.has_spilled()
            && inner.writes.class_in_memory(key) == Some(Some(ConflictClass::Delta))
    }

    /// Buffers a delta of the running statement; `value` is the row with the delta applied. Unlike
    /// other writes, a delta never queues for a contended key.
    pub fn add(&self, row_delta: RowDelta, value: Bytes) -> SqlResult<()> {
        let RowDelta { key, deltas } = row_delta;
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if self.state.is_serializable() || is_fresh(inner, &key) {
            // Write the whole row instead of a delta in two cases. A SERIALIZABLE transaction has
            // read the row, so it must conflict with any concurrent change. A row in a table that
            // this transaction created has no other writers, so a delta gains nothing.
            drop(guard);
            let class = Some(ConflictClass::NonKeyUpdate);
            return self.write(Write { key, value: Some(value), class });
        }
        let size = key.len() + value.len() + WRITE_OVERHEAD_BYTES;
        let class = Some(ConflictClass::Delta);
        self.buffer(inner, key, BufferedWrite { value: Some(value), class, deltas }, size)
    }

    fn buffer(
        &self,
        inner: &mut Inner,
        key: Bytes,
        write: BufferedWrite,
        size: usize,
    ) -> SqlResult<()> {
        inner.size.add((&key, size), &inner.writes, &self.limits)?;
        self.note_claim(inner, &key, write.class);
        let version = inner.version(write);
        inner.writes.insert(key, version);
        Ok(())
    }

    /// The memory of the buffered writes and locks, including those of system rows.
    pub fn memory_bytes(&self) -> usize {
        let inner = self.inner.lock();
        inner.spillable_bytes()
            + inner.writes.system_size().memory_bytes()
            + inner.checks.system_size().memory_bytes()
    }

    /// Moves the writes and locks of user rows to temporary files in `directory`, if they take more
    /// than `bytes` and the transaction may spill.
    pub fn spill_above(&self, bytes: usize, directory: &Path) -> SqlResult<()> {
        let mut inner = self.inner.lock();
        if self.limits.may_spill && inner.spillable_bytes() > bytes {
            inner.spill(directory)?;
        }
        Ok(())
    }

    /// Moves writes and locks to temporary files in `directory` if they take too much memory.
    pub fn spill_if_large(&self, directory: &Path) -> SqlResult<()> {
        let inner = &mut *self.inner.lock();
        let bytes = inner.spillable_bytes();
        let written_bytes = inner.size.total() + inner.fresh_bytes;
        let is_large = bytes > threshold::grown(self.limits.memory_bytes, written_bytes)
            || bytes > EARLY_SPILL_BYTES && limits::memory_is_short();
        if self.limits.may_spill && is_large {
            inner.spill(directory)?;
        }
        self.spill_timestamps(directory)
    }

    pub fn check(&self, check: Check) {
        let mut inner = self.inner.lock();
        inner.has_requested_checks = true;
        self.add_check(&mut inner, check);
    }

    /// Adds the check of a row that a writing statement has locked and then left unchanged.
    pub fn claim_lock(&self, check: Check) {
        self.add_check(&mut self.inner.lock(), check);
    }

    /// Drops the claims of such locks if the transaction has done nothing else.
    pub fn forget_unused_locks(&self) {
        let mut inner = self.inner.lock();
        if !inner.has_requested_checks
            && !inner.checks.is_empty()
            && inner.writes.is_empty()
            && inner.deferred.is_empty()
            && inner.fresh.is_empty()
        {
            inner.checks = WriteSet::default();
        }
    }

    fn add_check(&self, inner: &mut Inner, Check { key, class }: Check) {
        // Skip this conflict check if the key already has one that is at least as strong. A
        // rollback cannot leave the key unchecked, because a rollback that would keep the new check
        // also keeps the earlier one.
        if inner.checks.class_in_memory(&key).is_none_or(|held| held > Some(class)) {
            self.note_claim(inner, &key, Some(class));
            let version = inner.version(BufferedWrite::whole(None, Some(class)));
            inner.checks.insert(key, version);
        }
    }

    pub fn schema_use(&self, schema: SchemaUse) {
        let mut inner = self.inner.lock();
        inner.serializable_reads.follows_own_ddl |= schema.concerns_all_shards();
        if !inner.schema.contains(&schema) {
            self.timestamps()
                .into_iter()
                .for_each(|mut all| all.note_definition(schema.table(), None));
            inner.schema.push(schema);
            inner.undo.push(Undo::Schema);
        }
    }

    pub fn defer(&self, check: DeferredCheck) {
        self.inner.lock().statement_deferred.push(check);
    }

    pub fn note_passed_check(&self, constraint: types::Oid) {
        let mut inner = self.inner.lock();
        if !inner.passed_checks.contains(&constraint) {
            inner.passed_checks.push(constraint);
            inner.undo.push(Undo::PassedCheck(constraint));
        }
    }

    /// Forgets the passed checks that are due. PostgreSQL runs them now, and they lock rows, so they fail
    /// if the transaction has become read-only.
    pub fn take_passed_checks(&self, is_due: impl Fn(types::Oid) -> bool) -> SqlResult<()> {
        let passed = &mut self.inner.lock().passed_checks;
        if self.state.is_read_only() && passed.iter().any(|constraint| is_due(*constraint)) {
            return Err(executor::modify::foreign_keys::read_only_check());
        }
        passed.retain(|constraint| !is_due(*constraint));
        Ok(())
    }

    /// Removes and returns the deferred constraint checks for which `wanted` returns true.
    pub fn take_deferred(&self, wanted: impl Fn(&DeferredCheck) -> bool) -> Vec<DeferredCheck> {
        let mut inner = self.inner.lock();
        let all = std::mem::take(&mut inner.deferred);
        let (taken, kept) = all.into_iter().partition(|check| wanted(check));
        inner.deferred = kept;
        taken
    }

    /// Like [`Transaction::take_deferred`], but for SET CONSTRAINTS … IMMEDIATE. It also records
    /// the removal, so that a rollback to a savepoint makes the checks deferred again.
    pub fn take_immediate(&self, wanted: impl Fn(&DeferredCheck) -> bool) -> Vec<DeferredCheck> {
        let mut inner = self.inner.lock();
        let all = std::mem::take(&mut inner.deferred).into_iter().enumerate();
        let (taken, kept): (Vec<_>, Vec<_>) = all.partition(|(_, check)| wanted(check));
        inner.deferred = kept.into_iter().map(|(_, check)| check).collect();
        let due = taken.iter().map(|(_, check)| check.clone()).collect();
        inner.undo.push(Undo::Immediate(taken));
        due
    }

    pub fn deferred_count(&self) -> usize {
        let inner = self.inner.lock();
        inner.deferred.len() + inner.statement_deferred.len()
    }

    pub fn has_deferred_on(&self, table: types::Oid) -> bool {
        self.inner.lock().deferred.iter().any(|check| check.child == table)
    }

    /// Records that the running statement has succeeded, which makes its writes visible to later
    /// statements.
    pub fn finish_statement(&self) {
        let mut inner = self.inner.lock();
        inner.flush_statement();
        if inner.frames.depth() == 0 {
            inner.prefetched.clear();
            inner.checked = CheckedKeys::default();
        }
        let step = inner.step;
        inner.frames.end_statement(step);
        drop(inner);
        self.locks.finish_statement();
    }

    /// Discards the writes, checks and reads of the running statement, after it has failed.
    pub fn abandon_statement(&self) {
        let inner = &mut *self.inner.lock();
        inner.reads.abandon_statement();
        inner.writes.roll_back_to(inner.step);
        inner.checks.roll_back_to(inner.step);
        inner.step += 1;
        inner.frames.end_statement(inner.step);
        inner.statement_deferred.clear();
        inner.size.statement = 0;
        inner.bulk_bytes = 0;
    }

    pub fn mark(&self) -> WritesMark {
        let concurrency = self.concurrency_mark();
        let mut inner = self.inner.lock();
        inner.newest_mark = inner.undo.len();
        WritesMark {
            step: inner.step,
            undo: inner.undo.len(),
            bytes: inner.size.finished,
            locks: inner.locks.len(),
            table_locks: self.tables.mark(),
            guards: inner.guards.mark(),
            bulk_commits: inner.bulk_commits,
            concurrency,
        }
    }

    /// Undoes all writes made, and releases all locks taken, since `mark` was recorded.
    pub fn roll_back_to(&self, mark: WritesMark) {
        self.undo_writes(mark);
        self.tables.roll_back_to(mark.table_locks);
        self.release_locks_since(mark);
    }

    /// Releases the locks taken since `mark`, without undoing writes. The transaction must roll
    /// back to `mark` before it can continue.
    pub fn release_locks_since(&self, mark: WritesMark) {
        self.inner.lock().locks.truncate(mark.locks);
        self.unlock_since(mark.concurrency);
    }

    fn undo_writes(&self, mark: WritesMark) {
        self.abandon_statement();
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.writes.roll_back_to(mark.step);
        inner.checks.roll_back_to(mark.step);
        inner.guards.roll_back_to(mark.guards);
        while inner.undo.len() > mark.undo {
            match inner.undo.pop().expect("longer than the mark") {
                Undo::Schema => {
                    inner.schema.pop();
                }
                Undo::Fresh(prefix) => {
                    inner.fresh.remove(&prefix);
                }
                Undo::PassedCheck(constraint) => {
                    inner.passed_checks.retain(|passed| *passed != constraint);
                }
                Undo::Deferred => {
                    inner.deferred.pop();
                }
                Undo::Immediate(taken) => {
                    let mut kept = std::mem::take(&mut inner.deferred).into_iter();
                    for (position, check) in taken {
                        let between = position - inner.deferred.len();
                        inner.deferred.extend(kept.by_ref().take(between).chain([check]));
                    }
                    inner.deferred.extend(kept);
                }
            }
        }
        inner.size.finished = mark.bytes;
        inner.newest_mark = mark.undo;
    }

    /// Whether there is anything to commit. A read-only transaction sends no commit request.
    pub fn has_effects(&self) -> bool {
        let inner = self.inner.lock();
        !inner.writes.is_empty() || !inner.checks.is_empty() || !inner.schema.is_empty()
    }

    /// Whether the write set has a key from `start` up to `end`.
    pub fn has_written_in(&self, range: &(Bytes, Bytes)) -> bool {
        self.writes_in(range).is_some()
    }

    /// The last write of each key from `start` up to `end`, in key order; `None` if there is none.
    pub fn writes_in(&self, (start, end): &(Bytes, Bytes)) -> Option<commit::overlay::Changes> {
        let direction = protocol::storage::Direction::Ascending;
        self.inner.lock().writes.changes((start, end), direction, Step::MAX)
    }

    /// The committed rows, without the transaction's writes.
    pub fn storage(&self) -> &dyn ReadStorage {
        &*self.storage
    }

    /// Whether all statements of the transaction, including the running one, have only read.
    pub fn has_only_read(&self) -> bool {
        let inner = self.inner.lock();
        inner.writes.is_empty()
            && inner.checks.is_empty()
            && inner.deferred.is_empty()
            && inner.statement_deferred.is_empty()
            && inner.schema.is_empty()
            && inner.fresh.flushed().is_empty()
    }
}

/// The error (25006) for a statement that a read-only transaction may not run.
pub fn read_only_error(statement: &str) -> SqlError {
    SqlError::new(
        sqlstate::READ_ONLY_SQL_TRANSACTION,
        format!("cannot execute {statement} in a read-only transaction"),
    )
}
