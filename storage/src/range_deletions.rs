//! Range tombstones, which delete a whole table or index with one write.
//!
//! A write to [`protocol::key::range_deletion_key`] at τ deletes all versions under a key prefix
//! that are older than τ. Reads at τ and later no longer see those versions.
//!
//! A read checks range tombstones only for a key's newest version, which is in `Latest`. Superseded
//! versions need no check: when a deleted key is written again, storage first adds a tombstone at τ
//! for that key to its superseded versions.
//!
//! Once the horizon has reached τ, the range is *purged*. The engine drops the pages or files that
//! lie entirely within the range. The remaining key-value pairs are removed in steps, and the last
//! step removes the range tombstone.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::key::{prefix_end, table_of};
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use protocol::{TableId, Timestamp};

use crate::collect::{DeadRow, Step};
use crate::engine::{EngineError, KvEngine, KvView, Space, WriteBatch};
use crate::layout::{RANGE_DELETION_KEY, decode_timestamp, encode_timestamp, split_latest};

/// The maximum number of key-value pairs that one step of a purge examines. The limit is high
/// enough for the disk engine to write the step's deletions directly as an SSTable.
const STEP_PAIRS: Threshold = Threshold::new(32 << 10, 4..=64);
const STEP_BYTES: Threshold = Threshold::new(32 << 20, 256..=4_096);

/// One range tombstone.
pub struct RangeDeletion {
    pub start: Bytes,
    pub end: Bytes,
    pub tau: Timestamp,
    /// Whether the range may contain row versions that are newer than this tombstone. Such versions
    /// must survive when the deleted rows are purged. `drop_files` holds this mutex while it drops
    /// the engine's files, so that no write to the range can start meanwhile.
    has_later_writes: Mutex<bool>,
    /// A copy of `has_later_writes` that readers can check without the lock.
    is_mixed: AtomicBool,
}

impl RangeDeletion {
    /// Creates a range tombstone at `tau` for all keys that start with `prefix`. Returns `None`
    /// unless `prefix` is within one table.
    pub fn new(prefix: &[u8], tau: Timestamp) -> Option<RangeDeletion> {
        table_of(prefix)?;
        Some(RangeDeletion {
            start: Bytes::copy_from_slice(prefix),
            end: prefix_end(prefix)?.into(),
            tau,
            has_later_writes: Mutex::new(false),
            is_mixed: AtomicBool::new(false),
        })
    }

    fn meta_key(&self) -> Vec<u8> {
        [RANGE_DELETION_KEY, &encode_timestamp(self.tau), &self.start].concat()
    }

    pub fn store(&self, batch: &mut WriteBatch) {
        batch.put(Space::Meta, &self.meta_key(), &[&[u8::from(self.is_mixed())]]);
    }

    pub fn is_mixed(&self) -> bool {
        self.is_mixed.load(Ordering::Acquire)
    }

    /// Records that the deleted range now contains row versions that are newer than this range
    /// tombstone. Call it before writing to the range at `self.tau` or later.
    pub fn note_write(&self) {
        *self.has_later_writes.lock() = true;
        self.is_mixed.store(true, Ordering::Release);
    }

    /// Drops the engine's files that lie within the range, unless they may contain newer versions.
    pub fn drop_files(&self, engine: &dyn KvEngine) -> Result<u64, EngineError> {
        let has_later_writes = self.has_later_writes.lock();
        match *has_later_writes {
            true => Ok(0),
            false => engine.drop_files(Space::Latest, &self.start, &self.end),
        }
    }

    /// Adds some of the rows under this range tombstone to `step`, starting at the key `from`. Returns the
    /// key to resume at. At the end of the range, that is `None`, and `step` also removes the tombstone.
    pub fn purge_step(
        &self,
        engine: &dyn KvEngine,
        from: &[u8],
        step: &mut Step,
    ) -> Result<Option<Bytes>, EngineError> {
        let (start, end) = (Bound::Included(from), Bound::Excluded(&self.end[..]));
        let mut pairs = engine.view().range(Space::Latest, start, end, Direction::Ascending);
        let (mut passed, mut bytes) = (0, 0);
        while let Some((key, stored)) = pairs.next()? {
            if passed == STEP_PAIRS.get() || bytes >= STEP_BYTES.get() {
                return Ok(Some(Bytes::copy_from_slice(key)));
            }
            (passed, bytes) = (passed + 1, bytes + key.len() + stored.len());
            // Remove the entries that are older than the range tombstone. The exception is
            // single-key tombstones in a range that has been written since its deletion
            // (`is_mixed`). A single-key tombstone may record that an earlier range tombstone
            // deleted its key. It must keep hiding the key's older versions in `History`, until
            // garbage collection removes it together with those versions.
            let (written_at, value) = split_latest(stored)?;
            if written_at < self.tau && (value.is_some() || !self.is_mixed()) {
                let key = Bytes::copy_from_slice(key);
                step.rows.push(DeadRow { key, tau: written_at, is_deleted: value.is_none() });
            }
        }
        step.batch.remove(Space::Meta, &self.meta_key());
        step.count += 1;
        Ok(None)
    }
}

/// Range tombstones by table, oldest first.
#[derive(Clone, Default)]
pub struct DeletionSet(BTreeMap<TableId, Vec<Arc<RangeDeletion>>>);

impl DeletionSet {
    pub fn insert(&mut self, deletion: Arc<RangeDeletion>) {
        let table = table_of(&deletion.start).expect("checked when it was made");
        self.0.entry(table).or_default().push(deletion);
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<RangeDeletion>> {
        self.0.values().flatten()
    }

    pub fn times(&self) -> impl Iterator<Item = Timestamp> {
        self.all().map(|one| one.tau)
    }

    /// The range tombstones that cover `key`.
    pub fn over(&self, key: &[u8]) -> impl Iterator<Item = &Arc<RangeDeletion>> {
        let of_table = table_of(key).and_then(|table| self.0.get(&table));
        of_table.into_iter().flatten().filter(move |one| key.starts_with(&one.start))
    }

    /// The range tombstone, if any, that hides the version of `key` at `written_at` from a read at
    /// `tau`.
    pub fn deleting(
        &self,
        key: &[u8],
        written_at: Timestamp,
        tau: Timestamp,
    ) -> Option<&Arc<RangeDeletion>> {
        self.over(key).find(|one| written_at < one.tau && one.tau <= tau)
    }

    /// Whether a scan of `start..end` may overlap a range tombstone.
    pub fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        let first = self.0.range(table_of(start).unwrap_or(TableId(0))..).next();
        first.is_some_and(|(table, _)| table.0.to_be_bytes()[..] < *end)
    }
}

/// The range tombstones whose rows have not been removed from the engine yet, including those that are
/// only in the write buffer.
pub struct RangeDeletions {
    any: AtomicBool,
    set: RwLock<Arc<DeletionSet>>,
}

impl RangeDeletions {
    pub fn load(view: &dyn KvView) -> Result<RangeDeletions, EngineError> {
        let (start, mut set) = (Bound::Included(RANGE_DELETION_KEY), DeletionSet::default());
        let mut pairs = view.range(Space::Meta, start, Bound::Unbounded, Direction::Ascending);
        while let Some((key, value)) = pairs.next()?
            && let Some(rest) = key.strip_prefix(RANGE_DELETION_KEY)
        {
            let invalid = || EngineError::Corrupt("invalid range tombstone".to_owned());
            let (tau, prefix) = rest.split_at_checked(size_of::<u64>()).ok_or_else(invalid)?;
            let deletion =
                RangeDeletion::new(prefix, decode_timestamp(tau)?).ok_or_else(invalid)?;
            if value != [0] {
                deletion.note_write();
            }
            set.insert(Arc::new(deletion));
        }
        Ok(RangeDeletions { any: AtomicBool::new(!set.0.is_empty()), set: RwLock::new(set.into()) })
    }

    /// Returns the current range tombstones, or `None` if there are none. A reader must call this
    /// before it reads the engine, because a purge removes the deleted rows first and the range
    /// tombstone last.
    pub fn current(&self) -> Option<Arc<DeletionSet>> {
        self.any.load(Ordering::Acquire).then(|| Arc::clone(&self.set.read()))
    }

    fn change(&self, change: impl FnOnce(&mut DeletionSet)) {
        let mut set = self.set.write();
        change(Arc::make_mut(&mut set));
        self.any.store(!set.0.is_empty(), Ordering::Release);
    }

    pub fn insert(&self, deletion: Arc<RangeDeletion>) {
        self.change(|set| set.insert(deletion));
    }

    /// Returns a range tombstone at or below the `horizon` of its keys, if there is one. No read can see the rows
    /// under it any more, so they can be removed. It is none of `skipped`.
    pub fn due(
        &self,
        horizon: impl Fn(&[u8]) -> Timestamp,
        skipped: &[Arc<RangeDeletion>],
    ) -> Option<Arc<RangeDeletion>> {
        // The tombstones of one table are purged in their order.
        let is_skipped = |one: &RangeDeletion| {
            skipped.iter().any(|other| table_of(&other.start) == table_of(&one.start))
        };
        self.current()?
            .all()
            .find(|one| one.tau <= horizon(&one.start) && !is_skipped(one))
            .cloned()
    }

    pub fn remove(&self, purged: &Arc<RangeDeletion>) {
        self.change(|set| {
            set.0.retain(|_, of_table| {
                of_table.retain(|one| !Arc::ptr_eq(one, purged));
                !of_table.is_empty()
            });
        });
    }
}
