//! A storage replica. It applies the transactions that the crossbar delivers, and serves reads.

mod changes;
mod collection;
mod holes;
mod moves;
pub(crate) mod repair;
mod scans;
mod unheld_tables;
mod writes;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, RwLock};
use protocol::delivery::{ApplyError, Delivery, DeliverySink, WatermarkWait};
use protocol::journal::BoxFuture;
use protocol::key::FIRST_USER_TABLE;
use protocol::recent_writes::RecentWrites;
use protocol::row_filter::RowFilter;
use protocol::slots::SlotSet;
use protocol::storage::{
    ChangeWatch, Changed, ExpectedRead, ExpectedReads, ReadError, ReadStorage, ScanCursor,
    ScanRequest, SnapshotPin,
};
use protocol::{JournalId, Timestamp, TransactionId};

use crate::buffer::Buffer;
use crate::config::StorageOptions;
use crate::cursor::as_of;
use crate::engine::{EngineError, KeyRange, KvEngine, KvView, Space, WriteBatch};
use crate::heads::{self, Heads};
use crate::horizon::{Horizon, PinOwner};
use crate::layout::{
    APPLIED_KEY, Applied, HEADS_KEY, HORIZON_KEY, LATEST_HEADER_BYTES, LOADED_KEY, SLOTS_KEY,
    UNDO_KEY, decode_timestamp, outcome_key, split_latest,
};
use crate::maintenance::{CheckpointSignals, DirtyFlag};
use crate::moves::deletion::Deletion;
use crate::moves::receiver::PendingPage;
use crate::outcomes::Expiry;
use crate::progress::{Operations, StorageProgress};
use crate::range_deletions::{DeletionSet, RangeDeletions};
use crate::scan_snapshot::PausedScans;
use crate::slots::{SharedSlots, Slots};
use crate::sorted_reads::{self, BATCH_KEYS_MIN};
use crate::storage_metrics::StorageMetrics;
use crate::table_horizons::{SlotNeeds, TableHorizons};
use crate::watches::Watches;

/// A value of this size has a page to itself.
const LARGE_VALUE_BYTES: usize = 16 << 10;
/// The largest buffer that the values of one read share. Each of them keeps all of it in memory.
const SHARED_BUFFER_BYTES: usize = 16 << 10;

/// The state that is needed to apply transactions. Its holder reads no pages, except in rare operations
/// that need an empty buffer.
struct Applier {
    applied: Applied,
    /// `None` if storage has no record of them, until the first delivery.
    heads: Option<Heads>,
    pending_page: Option<PendingPage>,
    /// Whether this process has applied a delivery.
    has_begun: bool,
}

/// The state that is needed to write to the engine: to merge the buffer and to collect garbage.
struct Writer {
    /// How far the commits are merged.
    applied: Applied,
    /// The [`Applied`] record as last written to the engine. Its watermark can be below the one in
    /// `applied`. If the watermark advances without any transaction, it is stored only with the
    /// next batch of transactions, so that a read-only workload causes no disk writes.
    stored: Applied,
    /// Whether [`Storage::enable_pages`] has nothing left to do.
    has_enabled_pages: bool,
    /// Whether a crash or a failed write may have left a commit applied in part.
    may_be_interrupted: bool,
    outcomes: Expiry,
    slots: Arc<Slots>,
    /// As last written to the engine.
    table_horizons: Arc<TableHorizons>,
    /// The last merged commit of each journal.
    heads: Heads,
}

/// Whether storage can take writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Healthy,
    /// The disk is full. Reads continue, but no writes are applied until space is free (SQLSTATE
    /// 53100).
    Full {
        reason: String,
    },
    /// Storage has failed permanently, and the process must restart.
    Failed {
        reason: String,
    },
}

/// One node's MVCC replica.
pub struct Storage {
    this: Weak<Storage>,
    engine: Arc<dyn KvEngine>,
    options: StorageOptions,
    /// It is locked before `writer`.
    applier: Mutex<Applier>,
    writer: Mutex<Writer>,
    pub(crate) buffer: Arc<Buffer>,
    watermark: AtomicU64,
    catalog_changed_at: AtomicU64,
    changed_at: AtomicU64,
    staged_changed_at: AtomicU64,
    locks_logged_at: AtomicU64,
    /// No hole is vacant only since a later timestamp.
    vacated_at: AtomicU64,
    loaded_at: Timestamp,
    horizon: Horizon,
    deletions: RangeDeletions,
    slots: SharedSlots,
    /// The pass that deletes dropped slots. It is locked before `writer`.
    slot_deletion: Mutex<Option<Deletion>>,
    /// Held during garbage collection. It is locked before `applier`.
    collector: Mutex<collection::Collector>,
    watches: Watches,
    recent_writes: RecentWrites,
    condition: RwLock<Condition>,
    blocked: repair::BlockedApply,
    crossbar: OnceLock<Arc<dyn WatermarkWait>>,
    pub(crate) evaluator: OnceLock<protocol::pushdown::Evaluator>,
    slot_needs: OnceLock<SlotNeeds>,
    pub(crate) dirty: DirtyFlag,
    pub(crate) checkpoints: CheckpointSignals,
    batches: Operations,
    flushes: Operations,
    pub(crate) paused_scans: PausedScans,
    pub(crate) attached_rows: crate::scattered::AttachedRows,
    pub(crate) metrics: StorageMetrics,
}

impl Storage {
    /// Opens storage in the state that the engine has recovered. That state is at least as new as
    /// the last one made durable.
    pub fn open(
        engine: Arc<dyn KvEngine>,
        options: StorageOptions,
    ) -> Result<Arc<Storage>, EngineError> {
        let stored = engine.get(Space::Meta, APPLIED_KEY)?;
        let mut applied = match stored {
            Some(bytes) => Applied::decode(&bytes)?,
            None => Applied::default(),
        };
        let timestamp = |key| match engine.get(Space::Meta, key)? {
            Some(bytes) => decode_timestamp(&bytes),
            None => Ok(Timestamp::ZERO),
        };
        let (horizon, loaded_at) = (timestamp(HORIZON_KEY)?, timestamp(LOADED_KEY)?);
        // Raise the watermark to the stored horizon, because reads below the horizon would fail.
        // The stored watermark can be the lower of the two: the horizon follows the in-memory
        // watermark, which is stored only with the next transaction. Raising the watermark is safe,
        // because every commit up to the horizon was written before the horizon was stored.
        let table_horizons = Arc::new(TableHorizons::load(engine.view().as_ref())?);
        applied.watermark = applied.watermark.max(horizon).max(table_horizons.latest());
        let horizon = Horizon::new(horizon);
        horizon.raise_tables(&table_horizons);
        tracing::info!(
            engine = engine.name(), watermark = %applied.watermark, positions = ?applied.positions,
            "storage opened"
        );
        let slots = Arc::new(match engine.get(Space::Meta, SLOTS_KEY)? {
            Some(bytes) => Slots::decode(&bytes)?,
            None => Slots::fixed(options.share.into()),
        });
        let heads = engine.get(Space::Meta, HEADS_KEY)?;
        let heads = heads.map(|bytes| heads::decode(&bytes)).transpose()?;
        let metrics = StorageMetrics::new();
        metrics.report_slots(&slots);
        let deletions = RangeDeletions::load(engine.view().as_ref())?;
        let holes = engine.as_paged().and_then(|pages| pages.holes()).unwrap_or_default();
        let vacated_at = holes::vacant_since(holes.all());
        Ok(Arc::new_cyclic(|this| Storage {
            this: this.clone(),
            deletions,
            engine,
            buffer: Arc::new(Buffer::new(options.buffer_bytes, applied.watermark)),
            options,
            watermark: AtomicU64::new(applied.watermark.0),
            catalog_changed_at: AtomicU64::new(applied.catalog_changed_at.0),
            changed_at: AtomicU64::new(applied.watermark.0),
            staged_changed_at: AtomicU64::new(applied.watermark.0),
            locks_logged_at: AtomicU64::new(applied.watermark.0),
            vacated_at: AtomicU64::new(vacated_at.0),
            loaded_at,
            horizon,
            slots: SharedSlots::new(slots.clone()),
            slot_deletion: Mutex::default(),
            collector: Mutex::default(),
            watches: Watches::default(),
            recent_writes: RecentWrites::after(applied.watermark),
            condition: RwLock::new(Condition::Healthy),
            blocked: Default::default(),
            applier: Mutex::new(Applier {
                applied: applied.clone(),
                heads: heads.clone(),
                pending_page: None,
                has_begun: false,
            }),
            writer: Mutex::new(Writer {
                stored: applied.clone(),
                applied,
                has_enabled_pages: false,
                may_be_interrupted: true,
                outcomes: Expiry::default(),
                slots,
                table_horizons,
                heads: heads.unwrap_or_default(),
            }),
            crossbar: OnceLock::new(),
            evaluator: OnceLock::new(),
            slot_needs: OnceLock::new(),
            dirty: DirtyFlag::default(),
            checkpoints: CheckpointSignals::default(),
            batches: Operations::default(),
            flushes: Operations::default(),
            paused_scans: PausedScans::default(),
            attached_rows: Default::default(),
            metrics,
        }))
    }

    /// Connects storage to the crossbar, so that a read above the watermark can wait for the
    /// watermark to advance. Until this is called, such a read fails.
    pub fn connect(&self, crossbar: Arc<dyn WatermarkWait>) {
        // Ignore the error if a crossbar is already set: only the first call of `connect` has an
        // effect.
        let _ = self.crossbar.set(crossbar);
    }

    /// Begins the conversion to pages, and stores the marker of undo records. It precedes the first
    /// write, so that opening changes nothing.
    fn enable_pages(&self, writer: &mut Writer) -> Result<(), EngineError> {
        if writer.has_enabled_pages {
            return Ok(());
        }
        self.engine.enable_pages()?;
        if self.engine.get(Space::Meta, UNDO_KEY)?.is_none() {
            let mut batch = WriteBatch::new();
            batch.put(Space::Meta, UNDO_KEY, &[]);
            self.engine.write(&batch)?;
        }
        writer.has_enabled_pages = true;
        Ok(())
    }

    /// The applied watermark and positions. The journals redeliver the entries after these
    /// positions.
    pub fn applied(&self) -> Applied {
        self.applier.lock().applied.clone()
    }

    /// [`Storage::applied`], and the last applied commit of each journal. The commits are `None`
    /// if storage has no record of them.
    pub fn applied_with_heads(&self) -> (Applied, Option<BTreeMap<JournalId, Timestamp>>) {
        let applier = self.applier.lock();
        (applier.applied.clone(), applier.heads.clone())
    }

    /// The rows that a journal stream must carry: the held, gaining and watched ones.
    pub fn row_filter(&self) -> RowFilter {
        self.watches.filter(self.slots().needed())
    }

    /// Whether entries that were filtered by `used` may be delivered. They may not if more rows are
    /// needed by now. `last_commit` is the latest commit in the entries.
    pub fn admit_filtered(&self, used: &RowFilter, last_commit: Timestamp) -> bool {
        self.watches.admit(used, last_commit, || self.slots().needed())
    }

    /// Every commit after this timestamp will arrive with the rows of [`Storage::row_filter`].
    pub fn filtered_up_to(&self) -> Timestamp {
        self.watches.filtered_up_to().unwrap_or_default()
    }

    /// An upper bound on the timestamp of the last commit in `from..=up_to` that changed what a read of
    /// `ranges` returns, on any node. It is at most `up_to`, and counts only applied commits.
    pub fn last_write(
        &self,
        ranges: &[(Bytes, Bytes)],
        (from, up_to): (Timestamp, Timestamp),
    ) -> Timestamp {
        // A large transaction is published without a write to its rows, and a commit that has arrived
        // through a filter lacks the rows of other nodes.
        let unknown = self.staged_changed_at().max(self.filtered_up_to()).min(up_to);
        self.recent_writes.last_write(ranges, (from, up_to)).max(unknown)
    }

    /// An engine view, with the [`Applied`] record and the slots that match it. It lacks the buffered
    /// commits only if they cannot be merged now.
    pub(crate) fn view_with_state(&self) -> (Box<dyn KvView>, Applied, Arc<Slots>) {
        // The next commit reports the error.
        let _ = self.merge();
        let writer = self.writer.lock();
        (self.engine.view(), writer.applied.clone(), writer.slots.clone())
    }

    /// If the cluster was restored from a backup or is a clone, returns the timestamp at which it
    /// began. Otherwise returns zero. Commits up to this timestamp are in no journal, and their
    /// outcomes are not known.
    pub fn loaded_at(&self) -> Timestamp {
        self.loaded_at
    }

    pub fn condition(&self) -> Condition {
        self.condition.read().clone()
    }

    /// See [`KvEngine::corruption`].
    pub fn corruption(&self) -> Option<String> {
        self.engine.corruption()
    }

    /// See [`KvEngine::verify`].
    pub fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        self.engine.verify(proceed)
    }

    /// Verifies the files of the rows, before a copy of all rows gets checksums of its own.
    pub fn verify_rows(&self) -> Result<(), EngineError> {
        self.engine.verify_range(&KeyRange::all(Space::Latest))
    }

    pub fn options(&self) -> &StorageOptions {
        &self.options
    }

    /// The oldest snapshot that this node has pinned for its own reads.
    pub fn oldest_local_pin(&self) -> Option<Timestamp> {
        self.horizon.oldest_local_pin()
    }

    /// Like [`ReadStorage::pin_snapshot`], but on behalf of another node. `tau` is the oldest
    /// snapshot that the other node is using.
    pub fn pin_for_peer(&self, tau: Timestamp) -> SnapshotPin {
        self.horizon.pin(PinOwner::Peer, tau)
    }

    /// The approximate number of bytes that the engine uses.
    pub fn approximate_bytes(&self) -> u64 {
        self.engine.approximate_bytes()
    }

    /// The transaction's commit timestamp; `None` if no such commit is applied, or its outcome has
    /// expired.
    pub fn outcome(&self, id: TransactionId) -> Result<Option<Timestamp>, ReadError> {
        if let Some(tau) = self.buffer.outcome(id) {
            return Ok(Some(tau).filter(|tau| *tau <= ReadStorage::watermark(self)));
        }
        let stored = self.engine.get(Space::Outcomes, &outcome_key(id))?;
        Ok(stored.map(|bytes| decode_timestamp(&bytes)).transpose()?)
    }

    /// The timestamp of the last applied commit that wrote `key`; `None` if storage has no version
    /// of the key.
    pub fn written_at(&self, key: &[u8]) -> Result<Option<Timestamp>, ReadError> {
        let view = self.buffer.view(self.engine.as_ref(), ReadStorage::watermark(self));
        let Some(stored) = view.get(Space::Latest, key)? else { return Ok(None) };
        Ok(Some(split_latest(&stored)?.0))
    }

    /// Reports the write batch and the flush to disk that are in progress, if any. This takes no
    /// lock and does not touch the disk.
    pub fn progress(&self) -> StorageProgress {
        // A large checkpoint takes seconds on a healthy disk, and a batch may have to wait for it.
        let steps = self.engine.checkpoint_steps();
        let [pending_batch, pending_flush] =
            [&self.batches, &self.flushes].map(|kind| Some(kind.pending()? + steps));
        StorageProgress { pending_batch, pending_flush }
    }

    /// Runs a checkpoint on the calling thread, for the statement CHECKPOINT. The maintenance thread
    /// then reports the positions, so that the journals are trimmed.
    pub fn checkpoint(&self) -> Result<(), EngineError> {
        self.fail_on_panic(|| self.persist())?;
        self.checkpoints.request();
        self.dirty.hurry();
        Ok(())
    }

    /// Updates the gauges that are not maintained on the hot path.
    pub(crate) fn report(&self) {
        self.metrics.size_bytes.set(self.engine.approximate_bytes() as f64);
        self.metrics.horizon_seconds.set(self.horizon.get().0 as f64 / 1e9);
        self.metrics.pins.set(self.horizon.pin_count() as f64);
    }

    /// Fails if `tau` is below the horizon of one of `keys`. Call it after the read: a horizon advances before any
    /// version is removed, so a read that passes this check has missed no version.
    fn check_horizon(&self, keys: &[impl AsRef<[u8]>], tau: Timestamp) -> Result<(), ReadError> {
        let of_keys = |tables: &TableHorizons| {
            keys.iter().map(|key| tables.of_key(key.as_ref())).max().unwrap_or_default()
        };
        self.horizon.check(tau, of_keys).map_err(|oldest| ReadError::TooOld { oldest })
    }

    /// Fails if `last_key`, the highest key of a read, is a user's and storage has a misplaced block.
    /// The system tables stay readable, so that the node can report the damage and copy its rows.
    pub(crate) fn check_trusted(&self, last_key: &[u8]) -> Result<(), ReadError> {
        match self.engine.check_trusted() {
            Err(error) if *last_key > FIRST_USER_TABLE.to_be_bytes()[..] => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn check_keys_trusted(&self, keys: &[Bytes]) -> Result<(), ReadError> {
        match self.engine.check_trusted() {
            Ok(()) => Ok(()),
            Err(_) => keys.iter().try_for_each(|key| self.check_trusted(key)),
        }
    }

    fn check_watermark(&self, tau: Timestamp) -> Result<(), ReadError> {
        let watermark = ReadStorage::watermark(self);
        if tau > watermark { Err(ReadError::NotYet { watermark }) } else { Ok(()) }
    }

    fn read_key(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        let deletions = self.deletions.current().filter(|set| set.over(key).next().is_some());
        let value = match deletions.is_some() || self.buffer.may_have(key) {
            true => {
                as_of(&self.buffer.view(self.engine.as_ref(), tau), deletions.as_deref(), key, tau)?
            }
            false => self.visible(key, self.engine.get(Space::Latest, key)?, tau)?,
        };
        self.check_vacated(tau, || [KeyRange::of_row(key)])?;
        self.check_horizon(&[key], tau)?;
        self.metrics.read_bytes.increment(value.as_ref().map_or(0, |value| value.len() as u64));
        Ok(value)
    }

    /// Reads many keys in key order, and each only once. Small values share their buffers.
    fn read_keys(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        let covers = |set: Arc<DeletionSet>| keys.iter().any(|key| set.over(key).next().is_some());
        let read_one = |key: &Bytes| {
            let shared = |value: &Bytes| value.len() >= LARGE_VALUE_BYTES;
            let own = |value| if shared(&value) { charged_copy(&value) } else { value };
            Ok(self.read_key(key, tau)?.map(own))
        };
        if keys.len() < BATCH_KEYS_MIN.get() || self.deletions.current().is_some_and(covers) {
            self.check_horizon(keys, tau)?;
            if keys.len() > 1 {
                let mut reads =
                    || keys.iter().cloned().map(ExpectedRead::of_key).collect::<Vec<_>>();
                self.engine.load_pages(&mut reads);
            }
            return keys.iter().map(read_one).collect();
        }
        let (mut values, mut read_bytes) = (vec![None; keys.len()], 0);
        let (mut placed, mut view) = (Vec::with_capacity(keys.len()), None);
        for (position, key) in keys.iter().enumerate() {
            let open = || self.buffer.view(self.engine.as_ref(), tau);
            let buffered = match self.buffer.may_have(key) {
                true => view.get_or_insert_with(open).buffered(key, tau)?,
                false => None,
            };
            match buffered {
                Some(stored) => {
                    read_bytes += stored.len().saturating_sub(LATEST_HEADER_BYTES) as u64;
                    values[position] = self.visible(key, Some(stored), tau)?;
                }
                None => placed.push((&key[..], position)),
            }
        }
        placed.sort_unstable();
        let mut sorted: Vec<&[u8]> = placed.iter().map(|(key, _)| *key).collect();
        sorted.dedup();
        let mut requests = placed.chunk_by(|left, right| left.0 == right.0);
        let (mut buffer, mut unread) = (BytesMut::new(), sorted.len());
        sorted_reads::visit(self.engine.as_ref(), &sorted, |stored| {
            let same = requests.next().expect("each key is visited once");
            let stored = stored.map(|stored| shared_copy(stored, &mut buffer, unread));
            let value = self.visible(same[0].0, stored, tau)?;
            unread -= 1;
            read_bytes += (value.as_ref().map_or(0, Bytes::len) * same.len()) as u64;
            same[1..].iter().for_each(|(_, position)| values[*position].clone_from(&value));
            values[same[0].1] = value;
            Ok(())
        })?;
        self.metrics.read_bytes.increment(read_bytes);
        self.check_vacated(tau, || keys.iter().map(|key| KeyRange::of_row(key)))?;
        self.check_horizon(keys, tau).map(|()| values)
    }

    /// Returns the value of `key` that a read at `tau` sees. `stored` is the key's entry in
    /// `Latest`, that is, its newest version.
    fn visible(
        &self,
        key: &[u8],
        stored: Option<Bytes>,
        tau: Timestamp,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(mut stored) = stored else { return Ok(None) };
        match split_latest(&stored)? {
            (written_at, _) if written_at > tau => {
                as_of(self.engine.view().as_ref(), None, key, tau)
            }
            (_, None) => Ok(None),
            (_, Some(_)) => {
                stored.advance(LATEST_HEADER_BYTES);
                Ok(Some(stored))
            }
        }
    }

    fn note(&self, error: &EngineError) {
        let reason = error.to_string();
        let mut condition = self.condition.write();
        match error {
            EngineError::Full { .. } if !matches!(*condition, Condition::Failed { .. }) => {
                *condition = Condition::Full { reason };
            }
            EngineError::Full { .. }
            | EngineError::Unavailable(_)
            | EngineError::BadBlock { .. } => {}
            _ => {
                tracing::error!(%reason, "storage has failed");
                *condition = Condition::Failed { reason };
            }
        }
    }

    /// Runs background work. A panic in it fails storage, and so ends the process at the next
    /// delivery.
    pub(crate) fn fail_on_panic<T, E: From<EngineError>>(
        &self,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        crate::engine::disk::guarded(|| Ok(work())).inspect_err(|error| self.note(error))?
    }

    /// Ends [`Condition::Full`] if there is space. A write can succeed without any, in memory.
    fn note_success(&self) {
        let is_full = |condition: &Condition| matches!(condition, Condition::Full { .. });
        if is_full(&self.condition.read()) && self.engine.check_space(0).is_ok() {
            let mut condition = self.condition.write();
            if is_full(&condition) {
                *condition = Condition::Healthy;
            }
        }
    }
}

/// Copies one of many values for a reader that cannot know their size in advance. The copy is charged
/// to the reader's statement, which fails here if it has too much memory.
fn charged_copy(value: &[u8]) -> Bytes {
    if value.len() >= LARGE_VALUE_BYTES {
        limits::reserve(value.len());
    }
    Bytes::copy_from_slice(value)
}

/// Copies a small value into `buffer`, which is renewed when it is full. The value is the first of
/// at most `count` that will be copied.
fn shared_copy(value: &[u8], buffer: &mut BytesMut, count: usize) -> Bytes {
    if value.len() >= SHARED_BUFFER_BYTES / 4 {
        return charged_copy(value);
    }
    if buffer.capacity() < value.len() {
        *buffer = BytesMut::with_capacity((value.len() * count).min(SHARED_BUFFER_BYTES));
    }
    buffer.extend_from_slice(value);
    buffer.split().freeze()
}

fn has_all(slots: SlotSet, keys: &[Bytes]) -> bool {
    keys.iter().all(|key| slots.has(key))
}

impl DeliverySink for Storage {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        if let Condition::Failed { reason } = &*self.condition.read() {
            return Err(ApplyError::Fatal { reason: reason.clone() });
        }
        match self.apply_all(delivery) {
            Ok(()) => {
                self.note_success();
                self.checkpoints.note_applied(delivery);
                self.blocked.is_waiting.store(false, Ordering::Relaxed);
                Ok(())
            }
            Err(error) => {
                self.note(&error);
                let reason = error.to_string();
                Err(match error {
                    EngineError::Full { .. } | EngineError::Unavailable(_) => {
                        self.metrics.refused_writes.increment(1);
                        ApplyError::Retry { reason }
                    }
                    EngineError::BadBlock { .. }
                        if self.blocked.may_wait.load(Ordering::Relaxed) =>
                    {
                        self.blocked.is_waiting.store(true, Ordering::Relaxed);
                        ApplyError::Retry { reason }
                    }
                    _ => ApplyError::Fatal { reason },
                })
            }
        }
    }
}

impl ReadStorage for Storage {
    fn watermark(&self) -> Timestamp {
        Timestamp(self.watermark.load(Ordering::Acquire))
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        let watermark = ReadStorage::watermark(self);
        if watermark >= tau {
            return Box::pin(std::future::ready(Ok(())));
        }
        let Some(crossbar) = self.crossbar.get() else {
            return Box::pin(std::future::ready(Err(ReadError::NotYet { watermark })));
        };
        let reached = crossbar.wait_for(tau);
        // The wait fails if the node is stopping or overloaded. `NotYet` lets the caller try
        // another replica, which may have reached `tau`.
        Box::pin(async move { reached.await.map_err(|_| ReadError::NotYet { watermark }) })
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        self.check_watermark(tau)?;
        self.check_trusted(key)?;
        self.slots.read(tau, |held| held.has(key), || self.read_key(key, tau))
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.check_watermark(tau)?;
        self.check_keys_trusted(keys)?;
        self.slots.read(tau, |held| has_all(held, keys), || self.read_keys(keys, tau))
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        self.engine.load_pages(reads);
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        Ok(Box::new(self.open_scan(request, SlotSet::ALL)?))
    }

    fn catalog_changed_at(&self) -> Timestamp {
        Timestamp(self.catalog_changed_at.load(Ordering::Acquire))
    }

    fn changed_at(&self) -> Timestamp {
        Timestamp(self.changed_at.load(Ordering::Acquire))
    }

    fn locks_logged_at(&self) -> Timestamp {
        Timestamp(self.locks_logged_at.load(Ordering::Acquire))
    }

    fn staged_changed_at(&self) -> Timestamp {
        Timestamp(self.staged_changed_at.load(Ordering::Acquire))
    }

    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        self.check_watermark(tau)?;
        let is_newer = |key: &Bytes| Ok(self.written_at(key)?.is_some_and(|at| at > since));
        self.slots.read(tau, |held| has_all(held, keys), || keys.iter().map(is_newer).collect())
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        self.check_watermark(after)?;
        self.check_keys_trusted(keys)?;
        let changes = || changes::changes(self, keys, before, after);
        self.slots.read(before, |held| has_all(held, keys), changes)
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.horizon.oldest_pin()
    }

    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.horizon.pin(PinOwner::Local, tau)
    }

    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        // Wait until storage has applied the transactions that the crossbar is delivering now.
        // Otherwise the watch would miss their writes, which may be newer than the caller's next
        // snapshot.
        let _applied = self.applier.lock();
        Some(self.watches.begin(start, end))
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn is_scattered(&self) -> bool {
        false
    }

    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.pin_snapshot(tau)
    }
}
