//! An open MVCC transaction: its snapshot, its buffered writes and the conflict checks for its commit.
//!
//! Writes stay here until COMMIT. They live in two layers: `earlier` holds what finished statements wrote, `statement`
//! what the running one has written so far. A statement reads the snapshot under `earlier`, so that it never sees its
//! own effects; uniqueness checks read through both. A statement that fails drops its layer and leaves no trace.
//! Savepoints remember the length of an undo log over `earlier`.
//!
//! *Fresh* tables and indexes are those that this transaction created: nobody else can see them before it commits, so
//! large amounts of their rows go straight to the journal in commits of their own (`Transaction::take_bulk`), and are
//! read back as of the last of these. If the transaction rolls back, a sweep removes them.
//!
//! Upholds: S1 (nothing here is durable), I1 (every write and check carries its class to the adjudicator).

mod buffered_write;
mod checked_reads;
mod lock_horizon;
pub(crate) mod nesting;
pub(crate) mod notify;
mod overlay;
pub(crate) mod read_set;
pub(crate) mod read_view;
mod snapshot;
pub(crate) mod table_locks;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use executor::environment::{DeferredCheck, ReadRequest};
use parking_lot::Mutex;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX};
use protocol::storage::{Direction, HoldGuard, ReadStorage, ScanCursor, ScanRequest};
use protocol::transaction::{
    Addition, Check, CommitRequest, ConflictClass, RangeCheck, SchemaUse, Write,
};
use protocol::{TableId, Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::advisory::HeldLock;
use crate::services::commit::submit::new_commit_id;
use crate::services::hot_keys::{HotKeyPermit, HotKeyQueues};
use crate::services::node::TransactionLimits;
use crate::transaction::buffered_write::BufferedWrite;
use crate::transaction::lock_horizon::LockHorizon;
use crate::transaction::overlay::{Empty, Overlay};
use crate::transaction::read_set::ReadSet;
use crate::transaction::read_view::ReadView;
use crate::transaction::table_locks::TableAccess;

/// What a buffered write costs beyond its key and value.
const WRITE_OVERHEAD_BYTES: usize = 64;
/// Rows of a fresh table gather up to this before they are committed ahead.
pub const BULK_BYTES: usize = 8 << 20;

type Layer = BTreeMap<Bytes, BufferedWrite>;

struct Inner {
    earlier: Layer,
    statement: Layer,
    frames: nesting::Frames,
    undo: Vec<Undo>,
    checks: BTreeMap<Bytes, ConflictClass>,
    statement_checks: Vec<Check>,
    ranges: Vec<RangeCheck>,
    /// Checked whatever the isolation level: where exclusion constraints looked for other rows.
    guards: Vec<RangeCheck>,
    read_keys: BTreeMap<Bytes, ()>,
    schema: Vec<SchemaUse>,
    deferred: Vec<DeferredCheck>,
    statement_deferred: Vec<DeferredCheck>,
    /// Prefixes of tables (4 bytes) and indexes (6 bytes) that only this transaction can see, with the timestamp of the
    /// last commit ahead.
    fresh: HashMap<Vec<u8>, Timestamp>,
    bytes: usize,
    statement_bytes: usize,
    bulk_bytes: usize,
    /// Prefixes that hold rows committed ahead: garbage if the transaction does not commit.
    flushed: Vec<Vec<u8>>,
    reads: ReadSet,
    views: Vec<Weak<ReadView>>,
    /// Permits on contended keys that the transaction has.
    permits: Vec<HotKeyPermit>,
    /// Advisory locks until its end.
    locks: Vec<HeldLock>,
    /// The snapshot is to move behind the transactions that were waited for.
    refreshes: bool,
    /// Set while a statement may stop before a contended key to wait for its permit.
    queues: Option<Arc<HotKeyQueues>>,
    /// The key that the statement stopped before.
    contended: Option<Bytes>,
}

impl Inner {
    /// Moves the `statement` layer to `earlier`. `will_resume` if a statement goes on that must not see these writes.
    fn flush_statement(&mut self, will_resume: bool) {
        self.bytes += std::mem::take(&mut self.statement_bytes);
        self.bulk_bytes = 0;
        self.reads.finish_statement();
        for (key, write) in std::mem::take(&mut self.statement) {
            let before = self.earlier.get(&key).cloned();
            for view in self.views.iter().filter_map(Weak::upgrade) {
                view.note_write(&key, before.as_ref());
            }
            if will_resume {
                self.frames.note_flushed(&key, before.as_ref().map(|before| before.value.clone()));
            }
            let write = write.after(before.as_ref());
            self.undo.push(Undo::Write(key.clone(), before));
            self.earlier.insert(key, write);
        }
        for check in std::mem::take(&mut self.statement_checks) {
            let before = self.checks.get(&check.key).copied();
            let class = before.map_or(check.class, |before| before.min(check.class));
            self.undo.push(Undo::Check(check.key.clone(), before));
            self.checks.insert(check.key, class);
        }
        for check in std::mem::take(&mut self.statement_deferred) {
            self.deferred.push(check);
            self.undo.push(Undo::Deferred);
        }
    }
}

enum Undo {
    Write(Bytes, Option<BufferedWrite>),
    Schema,
    Fresh(Vec<u8>),
    Check(Bytes, Option<ConflictClass>),
    Deferred,
}

/// A place in the transaction that it can go back to.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    undo: usize,
    bytes: usize,
    locks: usize,
    table_locks: usize,
}

/// An open transaction.
pub struct Transaction {
    /// Most only read, and are never asked for it.
    id: OnceLock<TransactionId>,
    tau_start: AtomicU64,
    pub serializable: bool,
    pub(crate) lock_horizon: LockHorizon,
    pub(crate) tables: TableAccess,
    storage: Arc<dyn ReadStorage>,
    limits: TransactionLimits,
    inner: Mutex<Inner>,
    hold: Mutex<HoldGuard>,
}

impl Transaction {
    /// Opens a transaction that reads as of `tau_start`, which storage has reached. `long` if more than one statement is
    /// expected in it.
    pub fn new(
        id: Option<TransactionId>,
        tau_start: Timestamp,
        serializable: bool,
        long: bool,
        storage: Arc<dyn ReadStorage>,
        limits: TransactionLimits,
    ) -> Transaction {
        let hold = storage.hold(tau_start);
        Transaction {
            id: id.map(OnceLock::from).unwrap_or_default(),
            tau_start: AtomicU64::new(tau_start.0),
            serializable,
            lock_horizon: LockHorizon::default(),
            tables: TableAccess::default(),
            storage,
            limits,
            inner: Mutex::new(Inner {
                earlier: Layer::new(),
                statement: Layer::new(),
                frames: nesting::Frames::default(),
                undo: Vec::new(),
                checks: BTreeMap::new(),
                statement_checks: Vec::new(),
                ranges: Vec::new(),
                guards: Vec::new(),
                read_keys: BTreeMap::new(),
                schema: Vec::new(),
                deferred: Vec::new(),
                statement_deferred: Vec::new(),
                fresh: HashMap::new(),
                bytes: 0,
                statement_bytes: 0,
                bulk_bytes: 0,
                flushed: Vec::new(),
                reads: ReadSet::new(long),
                views: Vec::new(),
                permits: Vec::new(),
                locks: Vec::new(),
                refreshes: false,
                queues: None,
                contended: None,
            }),
            hold: Mutex::new(hold),
        }
    }

    /// The id of its commit, made on first use from the cluster time `now`.
    pub fn id(&self, now: Timestamp) -> TransactionId {
        *self.id.get_or_init(|| new_commit_id(now))
    }

    /// The snapshot. It moves between statements only, see [`Transaction::refresh`].
    pub fn tau_start(&self) -> Timestamp {
        Timestamp(self.tau_start.load(Ordering::Relaxed))
    }

    /// Takes back the writes of finished statements under `prefix`; their values in the order of keys.
    pub fn take_written(&self, prefix: &[u8]) -> Vec<Bytes> {
        let mut inner = self.inner.lock();
        let start = Bytes::copy_from_slice(prefix);
        let keys: Vec<Bytes> = inner
            .earlier
            .range(start..)
            .map(|(key, _)| key)
            .take_while(|key| key.starts_with(prefix))
            .cloned()
            .collect();
        keys.iter().filter_map(|key| inner.earlier.remove(key)?.value).collect()
    }

    /// Changes in place the value that a finished statement wrote to `key`; `None` if there is none. The change is undone
    /// only together with that write.
    pub fn update_written<T>(&self, key: &[u8], update: impl FnOnce(&mut Bytes) -> T) -> Option<T> {
        self.inner.lock().earlier.get_mut(key)?.value.as_mut().map(update)
    }

    /// Whether finished statements write `key`.
    pub fn has_written(&self, key: &[u8]) -> bool {
        self.inner.lock().earlier.contains_key(key)
    }

    /// Whether `key` has changed since the snapshot: to write it now would lose at commit.
    pub fn is_stale(&self, key: &[u8]) -> SqlResult<bool> {
        let at = |tau| self.storage.get(key, tau).map_err(errors::from_read);
        Ok(at(self.tau_start())? != at(self.storage.watermark())?)
    }

    /// From now on a statement that is about to write a contended key stops before it, without effect, to be run again in
    /// its permit.
    pub fn queue_on_hot_keys(&self, queues: &Arc<HotKeyQueues>) {
        self.inner.lock().queues = Some(Arc::clone(queues));
    }

    /// From now on contended keys are written at once.
    pub fn do_not_wait(&self) {
        self.inner.lock().queues = None;
    }

    /// The contended key that the statement stopped before.
    pub fn take_contended(&self) -> Option<Bytes> {
        self.inner.lock().contended.take()
    }

    pub fn add_permit(&self, permit: HotKeyPermit) {
        self.inner.lock().permits.push(permit);
    }

    /// Keys whose permit the transaction has.
    pub fn permit_keys(&self) -> Vec<Bytes> {
        self.inner.lock().permits.iter().map(|permit| permit.key().clone()).collect()
    }

    pub(crate) fn leave_hot_key_queues(&self) {
        let permits = std::mem::take(&mut self.inner.lock().permits);
        drop(permits);
    }

    /// The transaction has ended: whoever waits for it may go on.
    pub fn release_locks(&self) {
        self.tables.release();
        let mut inner = self.inner.lock();
        let ended = (std::mem::take(&mut inner.permits), std::mem::take(&mut inner.locks));
        drop(inner);
        drop(ended);
    }

    /// The timestamp that `key` is read at: later than `tau_start` only where this transaction alone has written.
    fn read_at(&self, inner: &Inner, key: &[u8]) -> Timestamp {
        if inner.fresh.is_empty() {
            return self.tau_start();
        }
        let by_table = key.get(..4).and_then(|prefix| inner.fresh.get(prefix));
        let found = by_table.or_else(|| key.get(..PREFIX_BYTES).and_then(|p| inner.fresh.get(p)));
        found.copied().unwrap_or_default().max(self.tau_start())
    }

    pub fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.get_in(None, key)
    }

    /// As [`Transaction::get`], without the writes that are newer than `view`.
    pub fn get_in(&self, view: Option<&ReadView>, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.read(view, key, false)
    }

    /// `latest` includes what was written since the running statement began.
    fn read(&self, view: Option<&ReadView>, key: &[u8], latest: bool) -> SqlResult<Option<Bytes>> {
        let mut inner = self.inner.lock();
        if latest && let Some(write) = inner.statement.get(key) {
            return Ok(write.value.clone());
        }
        let tau = self.read_at(&inner, key);
        if let Some(horizon) = self.lock_horizon.beyond(tau) {
            checked_reads::check_key(&*self.storage, key, tau, horizon)?;
        }
        if !inner.earlier.is_empty()
            && let Some(write) = inner.earlier.get(key)
            && let original = inner.frames.original(key).filter(|_| !latest)
            && let Some(value) = original.unwrap_or_else(|| Some(write.value.clone()))
            && let Some(value) = match view {
                Some(view) => view.visible(key, value),
                None => Some(value),
            }
        {
            return Ok(value);
        }
        if self.serializable {
            inner.read_keys.insert(Bytes::copy_from_slice(key), ());
        }
        inner.reads.add_key(key);
        self.tables.note_key(key);
        drop(inner);
        self.storage.get(key, tau).map_err(errors::from_read)
    }

    pub fn multi_get(
        &self,
        view: Option<&ReadView>,
        keys: &[Bytes],
    ) -> SqlResult<Vec<Option<Bytes>>> {
        let simple = {
            let mut inner = self.inner.lock();
            let simple = inner.earlier.is_empty()
                && inner.fresh.is_empty()
                && !self.serializable
                && self.lock_horizon.beyond(self.tau_start()).is_none();
            if simple {
                keys.iter().for_each(|key| inner.reads.add_key(key));
                keys.chunk_by(|a, b| a.get(..4) == b.get(..4))
                    .for_each(|same| self.tables.note_key(&same[0]));
            }
            simple
        };
        if simple {
            return self.storage.multi_get(keys, self.tau_start()).map_err(errors::from_read);
        }
        keys.iter().map(|key| self.get_in(view, key)).collect()
    }

    pub fn get_latest(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.read(None, key, true)
    }

    pub fn written_by_statement(&self, key: &[u8]) -> bool {
        let inner = self.inner.lock();
        inner.statement.contains_key(key) || inner.frames.was_flushed(key)
    }

    /// Reads a range; `latest` includes the running statement's writes.
    pub fn scan(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>> {
        self.scan_in(None, request, latest)
    }

    /// As [`Transaction::scan`], without the writes that are newer than `view`.
    pub fn scan_in(
        &self,
        view: Option<&ReadView>,
        request: ReadRequest,
        latest: bool,
    ) -> SqlResult<Box<dyn ScanCursor>> {
        if request.start >= request.end {
            return Ok(Box::new(Empty));
        }
        let mut inner = self.inner.lock();
        if self.serializable {
            self.remember_range(&mut inner, &request.start, &request.end);
            if let Some((start, end)) = rows_behind_index(&request.start) {
                self.remember_range(&mut inner, &start, &end);
            }
        }
        inner.reads.add_range(&request.start, &request.end);
        self.tables.note_key(&request.start);
        let mut own: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        let range = request.start.clone()..request.end.clone();
        if latest && !inner.statement.is_empty() {
            let mut merged: BTreeMap<Bytes, Option<Bytes>> = inner
                .earlier
                .range(range.clone())
                .map(|(key, write)| (key.clone(), write.value.clone()))
                .collect();
            for (key, write) in inner.statement.range(range) {
                merged.insert(key.clone(), write.value.clone());
            }
            own.extend(merged);
        } else if !latest {
            own.extend(inner.frames.visible(&inner.earlier, range));
        } else if !inner.earlier.is_empty() {
            own.extend(
                inner.earlier.range(range).map(|(key, write)| (key.clone(), write.value.clone())),
            );
        }
        let tau = self.read_at(&inner, &request.start);
        drop(inner);
        if let Some(view) = view {
            let visible =
                |(key, value): (Bytes, _)| view.visible(&key, value).map(|value| (key, value));
            own = own.into_iter().filter_map(visible).collect();
        }
        if request.direction == Direction::Descending {
            own.reverse();
        }
        let limit = request.limit.map(|limit| limit.saturating_add(own.len() as u64));
        let stored = ScanRequest {
            start: request.start.clone(),
            end: request.end.clone(),
            tau,
            direction: request.direction,
            filter: request.filter.clone(),
            limit,
        };
        let stored = checked_reads::scan(&*self.storage, stored, self.lock_horizon.beyond(tau))
            .map_err(errors::from_read)?;
        if own.is_empty() {
            return Ok(stored);
        }
        Ok(Box::new(Overlay {
            stored,
            pending: Vec::new(),
            exhausted: false,
            own: own.into_iter().peekable(),
            request,
            yielded: 0,
        }))
    }

    fn remember_range(&self, inner: &mut Inner, start: &Bytes, end: &Bytes) {
        let covered =
            inner.ranges.iter().rev().take(16).any(|r| r.start <= *start && *end <= r.end);
        if covered {
            return;
        }
        if inner.ranges.len() < self.limits.ranges {
            inner.ranges.push(RangeCheck { start: start.clone(), end: end.clone() });
            return;
        }
        // Too many to keep apart: the whole tables they are in count as read.
        let mut tables: Vec<Vec<u8>> = inner
            .ranges
            .iter()
            .map(|range| &range.start)
            .chain([start])
            .filter_map(|key| key.get(..4).map(<[u8]>::to_vec))
            .collect();
        tables.sort();
        tables.dedup();
        inner.ranges = tables
            .into_iter()
            .map(|table| {
                let end = protocol::key::prefix_end(&table).unwrap_or_else(|| vec![u8::MAX; 8]);
                RangeCheck { start: table.into(), end: end.into() }
            })
            .collect();
    }

    /// Buffers a write of the running statement.
    pub fn write(&self, write: Write) -> SqlResult<()> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let size =
            write.key.len() + write.value.as_ref().map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES;
        if !inner.fresh.is_empty() && write.value.is_some() && is_fresh(inner, &write.key) {
            // Invisible to everybody else: may be committed ahead in bulk.
            inner.bulk_bytes += size;
            inner
                .statement
                .insert(write.key.clone(), BufferedWrite::whole(write.value, write.class));
            return Ok(());
        }
        if let Some(queues) = &inner.queues
            && matches!(write.class, Some(ConflictClass::Exclusive | ConflictClass::NonKeyUpdate))
            && queues.is_contended(&write.key)
            && !inner.permits.iter().any(|permit| permit.key() == &write.key)
        {
            inner.contended = Some(write.key);
            return Err(errors::conflict());
        }
        self.buffer(inner, write.key, BufferedWrite::whole(write.value, write.class), size)
    }

    /// Buffers an addition of the running statement; `value` is the row with it. Nobody queues for one.
    pub fn add(&self, addition: Addition, value: Bytes) -> SqlResult<()> {
        let Addition { key, deltas } = addition;
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if self.serializable || is_fresh(inner, &key) {
            // Under SERIALIZABLE what was read must hold, and the row was read. A fresh row is nobody else's.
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
        inner.statement_bytes += size;
        let (bytes, keys) =
            (inner.bytes + inner.statement_bytes, inner.earlier.len() + inner.statement.len());
        if bytes > self.limits.written_bytes {
            return Err(errors::transaction_too_large(bytes, self.limits.written_bytes));
        }
        if keys >= self.limits.written_keys {
            return Err(errors::too_many_keys(self.limits.written_keys));
        }
        let write = write.after(inner.statement.get(&key));
        inner.statement.insert(key, write);
        Ok(())
    }

    /// Takes what a fresh table's statement has gathered, if it is worth a commit of its own. Every key must be new to
    /// this transaction, which holds for COPY and index builds into fresh tables.
    pub fn take_bulk(&self, at_least: usize) -> Option<CommitRequest> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if inner.bulk_bytes < at_least.max(1) || inner.fresh.is_empty() {
            return None;
        }
        let mut taken = Vec::new();
        let mut kept = Layer::new();
        let mut prefixes: Vec<Vec<u8>> = Vec::new();
        for (key, write) in std::mem::take(&mut inner.statement) {
            if write.value.is_some() && is_fresh(inner, &key) && !inner.earlier.contains_key(&key) {
                // Of an existing table only the new index becomes garbage.
                let length = if inner.fresh.contains_key(&key[..4]) { 4 } else { PREFIX_BYTES };
                let prefix = key[..length].to_vec();
                if prefixes.last() != Some(&prefix) {
                    prefixes.push(prefix);
                }
                taken.push(Write { key, value: write.value, class: None });
            } else {
                kept.insert(key, write);
            }
        }
        inner.statement = kept;
        inner.statement_bytes = inner
            .statement
            .iter()
            .map(|(key, write)| {
                key.len() + write.value.as_ref().map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES
            })
            .sum();
        inner.bulk_bytes = 0;
        if taken.is_empty() {
            return None;
        }
        inner.flushed.extend(prefixes);
        Some(CommitRequest {
            id: TransactionId(uuid::Uuid::now_v7()),
            tau_start: self.storage.watermark(),
            writes: taken,
            additions: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        })
    }

    /// The commit ahead of [`Transaction::take_bulk`] became visible at `tau`.
    pub fn bulk_committed(&self, tau: Timestamp) {
        for seen in self.inner.lock().fresh.values_mut() {
            *seen = (*seen).max(tau);
        }
    }

    /// Declares a table that nobody else can see before this transaction commits.
    pub fn add_fresh_table(&self, table: TableId) {
        self.add_fresh(table.0.to_be_bytes().to_vec());
    }

    /// Declares an index that nobody else can see before this transaction commits.
    pub fn add_fresh_index(&self, table: TableId, number: u16) {
        self.add_fresh(protocol::key::prefix(table, number).to_vec());
    }

    fn add_fresh(&self, prefix: Vec<u8>) {
        let mut inner = self.inner.lock();
        if inner.fresh.insert(prefix.clone(), self.tau_start()).is_none() {
            inner.undo.push(Undo::Fresh(prefix));
        }
    }

    pub fn is_fresh_table(&self, table: TableId) -> bool {
        self.inner.lock().fresh.contains_key(table.0.to_be_bytes().as_slice())
    }

    pub fn check(&self, check: Check) {
        self.inner.lock().statement_checks.push(check);
    }

    /// Refuses the commit if somebody else has written a key of this range since the snapshot. It stays if the statement is
    /// undone: one check too many is no harm.
    pub fn guard(&self, start: Bytes, end: Bytes) {
        let mut inner = self.inner.lock();
        let guard = RangeCheck { start, end };
        if is_fresh(&inner, &guard.start) || inner.guards.contains(&guard) {
            return;
        }
        if inner.guards.len() >= self.limits.ranges {
            // Too many to keep apart: each covers its whole index.
            let whole = |guard: RangeCheck| {
                let start = guard.start.slice(..PREFIX_BYTES.min(guard.start.len()));
                let end = protocol::key::prefix_end(&start).map_or(guard.end, Bytes::from);
                RangeCheck { start, end }
            };
            let mut guards: Vec<RangeCheck> =
                std::mem::take(&mut inner.guards).into_iter().map(whole).collect();
            guards.sort_by(|left, right| left.start.cmp(&right.start));
            guards.dedup();
            inner.guards = guards;
        }
        inner.guards.push(guard);
    }

    pub fn schema_use(&self, schema: SchemaUse) {
        let mut inner = self.inner.lock();
        if !inner.schema.contains(&schema) {
            inner.schema.push(schema);
            inner.undo.push(Undo::Schema);
        }
    }

    pub fn defer(&self, check: DeferredCheck) {
        self.inner.lock().statement_deferred.push(check);
    }

    /// Takes the deferred checks that `wanted` chooses.
    pub fn take_deferred(&self, wanted: impl Fn(&DeferredCheck) -> bool) -> Vec<DeferredCheck> {
        let mut inner = self.inner.lock();
        let all = std::mem::take(&mut inner.deferred);
        let (taken, kept) = all.into_iter().partition(|check| wanted(check));
        inner.deferred = kept;
        taken
    }

    pub fn has_deferred_on(&self, table: types::Oid) -> bool {
        self.inner.lock().deferred.iter().any(|check| check.child == table)
    }

    /// The running statement succeeded: its writes join those of earlier ones.
    pub fn finish_statement(&self) {
        let mut inner = self.inner.lock();
        let is_nested = inner.frames.is_nested();
        inner.flush_statement(is_nested);
        inner.frames.end_statement();
    }

    /// The running statement failed: it leaves no trace.
    pub fn abandon_statement(&self) {
        let mut inner = self.inner.lock();
        inner.reads.abandon_statement();
        inner.statement.clear();
        inner.frames.end_statement();
        inner.statement_checks.clear();
        inner.statement_deferred.clear();
        inner.statement_bytes = 0;
        inner.bulk_bytes = 0;
    }

    pub fn mark(&self) -> Mark {
        let inner = self.inner.lock();
        Mark {
            undo: inner.undo.len(),
            bytes: inner.bytes,
            locks: inner.locks.len(),
            table_locks: self.tables.mark(),
        }
    }

    /// Goes back to a mark: everything after it never happened.
    pub fn roll_back_to(&self, mark: Mark) {
        self.abandon_statement();
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        while inner.undo.len() > mark.undo {
            match inner.undo.pop().expect("longer than the mark") {
                Undo::Write(key, Some(before)) => {
                    inner.earlier.insert(key, before);
                }
                Undo::Write(key, None) => {
                    inner.earlier.remove(&key);
                }
                Undo::Schema => {
                    inner.schema.pop();
                }
                Undo::Fresh(prefix) => {
                    inner.fresh.remove(&prefix);
                }
                Undo::Check(key, Some(before)) => {
                    inner.checks.insert(key, before);
                }
                Undo::Check(key, None) => {
                    inner.checks.remove(&key);
                }
                Undo::Deferred => {
                    inner.deferred.pop();
                }
            }
        }
        inner.bytes = mark.bytes;
        inner.locks.truncate(mark.locks);
        self.tables.roll_back_to(mark.table_locks);
    }

    /// Whether there is anything to commit; read-only transactions ask nobody.
    pub fn has_effects(&self) -> bool {
        let inner = self.inner.lock();
        !inner.earlier.is_empty() || !inner.checks.is_empty() || !inner.schema.is_empty()
    }

    /// Whether no statement, finished or not, did more than read.
    pub fn has_only_read(&self) -> bool {
        let inner = self.inner.lock();
        inner.earlier.is_empty()
            && inner.statement.is_empty()
            && inner.checks.is_empty()
            && inner.statement_checks.is_empty()
            && inner.deferred.is_empty()
            && inner.statement_deferred.is_empty()
            && inner.schema.is_empty()
            && inner.flushed.is_empty()
    }

    /// Prefixes with rows committed ahead; garbage unless the transaction commits.
    pub fn flushed_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().flushed.clone()
    }

    /// Everything the adjudicators need. The statement layer is empty by now.
    pub fn commit_request(&self) -> CommitRequest {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        let mut checks: Vec<Check> = Vec::new();
        for (key, class) in std::mem::take(&mut inner.checks) {
            let written = inner.earlier.get(&key).and_then(|write| write.class);
            if written.is_none_or(|written| written > class) {
                checks.push(Check { key, class });
            }
        }
        let mut writes: Vec<Write> = Vec::with_capacity(inner.earlier.len());
        let mut additions = Vec::new();
        for (key, write) in std::mem::take(&mut inner.earlier) {
            if write.deltas.is_empty() {
                writes.push(Write { key, value: write.value, class: write.class });
            } else {
                additions.push(Addition { key, deltas: write.deltas });
            }
        }
        let mut ranges = Vec::new();
        if self.serializable && !writes.is_empty() {
            for (key, ()) in std::mem::take(&mut inner.read_keys) {
                checks.push(Check { key, class: ConflictClass::Read });
            }
            ranges = std::mem::take(&mut inner.ranges);
        }
        ranges.append(&mut inner.guards);
        CommitRequest {
            id: self.id(self.tau_start()),
            tau_start: self.tau_start(),
            writes,
            additions,
            checks,
            ranges,
            schema: std::mem::take(&mut inner.schema),
        }
    }
}

fn is_fresh(inner: &Inner, key: &[u8]) -> bool {
    key.get(..4).is_some_and(|prefix| inner.fresh.contains_key(prefix))
        || key.get(..PREFIX_BYTES).is_some_and(|prefix| inner.fresh.contains_key(prefix))
}

/// All rows of the table, if the key is one of a secondary index. Entries of such an index are not adjudicated (the key of
/// their row is), so that a row that comes into a range of the index is noticed by its own key alone, which can be
/// anywhere in the table.
fn rows_behind_index(key: &[u8]) -> Option<(Bytes, Bytes)> {
    let prefix = key.get(..PREFIX_BYTES)?;
    let table = TableId(u32::from_be_bytes(prefix.get(..4)?.try_into().ok()?));
    let rows = protocol::key::prefix(table, PRIMARY_INDEX);
    if prefix == rows {
        return None;
    }
    let end = protocol::key::prefix_end(&rows)?;
    Some((Bytes::copy_from_slice(&rows), end.into()))
}

/// Refuses what a read-only transaction may not do.
pub fn read_only_error(statement: &str) -> SqlError {
    SqlError::new(
        sqlstate::READ_ONLY_SQL_TRANSACTION,
        format!("cannot execute {statement} in a read-only transaction"),
    )
}
