//! The write buffer: the versions of the latest commits, sorted in memory above the engine.
//!
//! ```text
//!  commit ──▶ open segment ──seal──▶ sealed segment ──merge, in slices──▶ engine
//!  read   ──▶ open segment ▶ sealed segment ▶ engine
//! ```
//!
//! A commit only inserts its writes, so it reads no page. A [merge](crate::apply) later reads the old
//! versions in key order, and writes the undo records.
//!
//! # Rules
//!
//! 1. The engine has every commit up to the *merged* timestamp, and the buffer has every later one up
//!    to the watermark. A slice of a merge ends between two commit timestamps, and is one batch. So a
//!    checkpoint has the same contents as without a buffer, and a crash loses only what the journals keep.
//! 2. The merged timestamp advances after the engine has the slice. A read looks in the buffer first,
//!    so it finds each version in one of the two.
//! 3. A read at τ ignores the buffered versions above τ. So segments need no snapshots.
//! 4. A delta stays a delta until it is merged. A read adds it to the version before it. The horizon
//!    never passes the merged timestamp, so the engine still has that version.
//! 5. Commits wait while the unmerged versions take more than half of the buffer's size. The other half
//!    is for the merged part of the sealed segment.
//!
//! # A worked example, with a crash
//!
//! The engine has `a = 1`, merged up to 10. Commit 20 adds 5 to `a`, and 30 deletes it. A read at 25
//! finds the delta of 20 in the buffer, and adds it to the engine's version as of 19. A merge then
//! writes the slice up to 20, a checkpoint stores it, and the power fails. Storage reopens at 20, with
//! the journal positions of the last whole segment. The journals redeliver both commits; 20 is skipped.

mod merger;
pub(crate) mod segment;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::RwLock;
use protocol::key::PREFIX_BYTES;
use protocol::threshold::Threshold;
use protocol::{Timestamp, TransactionId};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::merger::Merger;
use self::merger::Signal;
use self::segment::{Segment, head_of};
pub(crate) use self::view::BufferedView;
use crate::engine::{KvEngine, KvView};
use crate::layout::Applied;

/// The filter of keys has one slot for this many bytes of the buffer.
const BYTES_PER_KEY_SLOT: usize = 512;
const INDEX_SLOTS: usize = 1 << 10;
/// A range that spans more indexes than this is not looked up in the filter.
const FILTERED_INDEXES_MAX: u64 = 4;

/// The most versions in a slice of a merge, and the number at first.
const SLICE_VERSIONS_MAX: Threshold = Threshold::new(1 << 17, 8..=1_024);
const SLICE_VERSIONS_AT_FIRST: usize = 4_096;
/// Fewer versions than this are not merged early because of their number.
const EARLY_VERSIONS_MIN: usize = 256;

/// A merge is requested once reads have passed over this many buffered versions, and
/// [`PASSES_PER_VERSION`] for each version of the open segment. It then costs less than further reads.
const PASSES_MIN: usize = 4_096;
const PASSES_PER_VERSION: usize = 8;

pub(crate) type SharedSegment = Arc<RwLock<Segment>>;

/// A segment that takes no more commits.
#[derive(Clone)]
pub(crate) struct Sealed {
    pub segment: SharedSegment,
    /// Storage's progress when it was sealed.
    pub applied: Arc<Applied>,
}

#[derive(Default)]
struct Segments {
    open: SharedSegment,
    sealed: Option<Sealed>,
}

impl Segments {
    fn newest_first(&self) -> [Option<&SharedSegment>; 2] {
        [Some(&self.open), self.sealed.as_ref().map(|sealed| &sealed.segment)]
    }
}

/// For each hash of a key, the last commit that wrote such a key. It needs no lock and is never cleared.
struct Filter(Box<[AtomicU64]>);

impl Filter {
    fn new(slots: usize) -> Filter {
        Filter((0..slots.next_power_of_two()).map(|_| AtomicU64::new(0)).collect())
    }

    #[inline]
    fn slot(&self, key: &[u8]) -> &AtomicU64 {
        &self.0[xxh3_64(key) as usize & (self.0.len() - 1)]
    }
}

/// The first bytes of `key`, which name its table and index, as a number.
#[inline]
fn index_of(key: &[u8]) -> u64 {
    (head_of(key) >> (u128::BITS as usize - 8 * PREFIX_BYTES)) as u64
}

/// The versions that are applied but not merged.
pub(crate) struct Buffer {
    /// The most memory of both segments together. One commit may exceed it.
    capacity: usize,
    segments: RwLock<Segments>,
    /// It changes only while `segments` is locked for writing.
    merged: AtomicU64,
    last_commit: AtomicU64,
    indexes: Filter,
    keys: Filter,
    open_bytes: AtomicUsize,
    open_versions: AtomicUsize,
    /// The unmerged part of the sealed segment.
    sealed_bytes: AtomicUsize,
    slice_versions: AtomicUsize,
    passes: AtomicUsize,
    pub signal: Signal,
}

impl Buffer {
    pub fn new(capacity: usize, merged: Timestamp) -> Buffer {
        Buffer {
            capacity,
            segments: RwLock::default(),
            merged: AtomicU64::new(merged.0),
            last_commit: AtomicU64::new(0),
            indexes: Filter::new(INDEX_SLOTS),
            keys: Filter::new(capacity / BYTES_PER_KEY_SLOT),
            open_bytes: AtomicUsize::new(0),
            open_versions: AtomicUsize::new(0),
            sealed_bytes: AtomicUsize::new(0),
            slice_versions: AtomicUsize::new(SLICE_VERSIONS_AT_FIRST.min(SLICE_VERSIONS_MAX.get())),
            passes: AtomicUsize::new(0),
            signal: Signal::default(),
        }
    }

    /// The engine has every commit up to this timestamp.
    #[inline]
    pub fn merged(&self) -> Timestamp {
        Timestamp(self.merged.load(Ordering::Acquire))
    }

    #[inline]
    fn is_unmerged(&self, commit: &AtomicU64) -> bool {
        commit.load(Ordering::Relaxed) > self.merged().0
    }

    /// `false` if the engine has all versions of `key` up to the watermark that the caller has seen.
    #[inline]
    pub fn may_have(&self, key: &[u8]) -> bool {
        self.is_unmerged(&self.last_commit)
            && self.is_unmerged(self.indexes.slot(&index_of(key).to_le_bytes()))
            && self.is_unmerged(self.keys.slot(key))
    }

    /// Like [`Buffer::may_have`], for the keys in `start..end`.
    pub fn may_have_range(&self, start: &[u8], end: &[u8]) -> bool {
        if !self.is_unmerged(&self.last_commit) {
            return false;
        }
        let (first, last) = (index_of(start), index_of(end));
        last.saturating_sub(first) >= FILTERED_INDEXES_MAX
            || (first..=last).any(|index| self.is_unmerged(self.indexes.slot(&index.to_le_bytes())))
    }

    /// The buffer and the engine together, for reads at or below `tau`, which the watermark has reached.
    pub fn view(self: &Arc<Self>, engine: &dyn KvEngine, tau: Timestamp) -> BufferedView {
        // The lock keeps the horizon at or below `merged` until the engine's view is open.
        let segments = self.segments.read();
        let newest_first = segments.newest_first().map(Option::<&SharedSegment>::cloned);
        BufferedView::new(Arc::clone(self), newest_first, engine.view(), (self.merged(), tau))
    }

    /// Like [`Buffer::view`], for reads in `start..end`. It is the engine's own view if that is enough.
    pub fn view_of(
        self: &Arc<Self>,
        engine: &dyn KvEngine,
        (start, end): (&[u8], &[u8]),
        tau: Timestamp,
    ) -> Box<dyn KvView> {
        match self.may_have_range(start, end) {
            true => Box::new(self.view(engine, tau)),
            false => engine.view(),
        }
    }

    /// The commit timestamp of a buffered transaction.
    pub fn outcome(&self, id: TransactionId) -> Option<Timestamp> {
        let segments = self.segments.read();
        segments.newest_first().into_iter().flatten().find_map(|one| one.read().outcome(id))
    }

    /// The segment that takes commits. Only the holder of storage's applier lock may change or seal it.
    pub fn open_segment(&self) -> SharedSegment {
        Arc::clone(&self.segments.read().open)
    }

    /// Records a write for [`Buffer::may_have`]. Call it before the watermark reaches `tau`.
    #[inline]
    pub fn note_write(&self, key: &[u8], tau: Timestamp) {
        self.last_commit.store(tau.0, Ordering::Relaxed);
        self.indexes.slot(&index_of(key).to_le_bytes()).store(tau.0, Ordering::Relaxed);
        self.keys.slot(key).store(tau.0, Ordering::Relaxed);
    }

    /// Records the size of the open segment, and requests its merge.
    pub fn note_size(&self, open: &Segment) {
        self.open_bytes.store(open.memory_bytes(), Ordering::Relaxed);
        self.open_versions.store(open.version_count(), Ordering::Relaxed);
        self.signal.request(self.is_merge_due());
    }

    fn is_merge_due(&self) -> bool {
        let versions = self.open_versions.load(Ordering::Relaxed);
        self.open_bytes.load(Ordering::Relaxed) >= self.capacity / 4
            || versions >= self.slice_versions().max(EARLY_VERSIONS_MIN)
    }

    /// Records that a read has passed over `count` buffered versions that it did not return.
    fn note_passes(&self, count: usize) {
        if count > 0 {
            let most = PASSES_MIN + PASSES_PER_VERSION * self.open_versions.load(Ordering::Relaxed);
            if self.passes.fetch_add(count, Ordering::Relaxed) >= most {
                self.passes.store(0, Ordering::Relaxed);
                self.signal.request(true);
            }
        }
    }

    pub fn unmerged_bytes(&self) -> usize {
        self.open_bytes.load(Ordering::Relaxed) + self.sealed_bytes.load(Ordering::Relaxed)
    }

    /// Whether the next commit must wait for a merge.
    pub fn is_full(&self) -> bool {
        self.unmerged_bytes() > self.capacity / 2
    }

    /// Whether the merging thread has fallen behind. Bulk writes should then wait, which leaves the rest
    /// of the buffer to small commits while a merge waits for a checkpoint.
    pub fn is_congested(&self) -> bool {
        self.is_merging() && (self.is_merge_due() || self.unmerged_bytes() > self.capacity / 8 * 3)
    }

    /// Whether the buffer is far from full after commits of `bytes`, whatever their overhead in memory.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.unmerged_bytes() + 8 * bytes <= self.capacity / 4
    }

    /// Seals the open segment, unless a sealed one is left. Returns whether it did. The caller must hold
    /// storage's applier lock, under which it has read `applied`.
    pub fn seal(&self, applied: &Applied) -> bool {
        let mut segments = self.segments.write();
        if segments.sealed.is_some() {
            return false;
        }
        let last = segments.open.read().commits().last().map(|commit| commit.tau);
        assert!(last <= Some(applied.watermark), "a segment is sealed between two commits");
        let (segment, applied) = (std::mem::take(&mut segments.open), Arc::new(applied.clone()));
        segments.sealed = Some(Sealed { segment, applied });
        self.sealed_bytes.store(self.open_bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        self.open_versions.store(0, Ordering::Relaxed);
        self.passes.store(0, Ordering::Relaxed);
        true
    }

    pub fn sealed(&self) -> Option<Sealed> {
        self.segments.read().sealed.clone()
    }

    /// Whether some thread is merging a segment.
    pub fn is_merging(&self) -> bool {
        self.segments.read().sealed.is_some() && !self.signal.has_failed()
    }

    /// Whether `segment` is still the sealed one.
    pub fn is_sealed(&self, segment: &SharedSegment) -> bool {
        self.segments.read().sealed.as_ref().is_some_and(|one| Arc::ptr_eq(&one.segment, segment))
    }

    /// Records that the engine has all commits up to `merged`. `left_bytes` is the rest of the sealed
    /// segment; `None` removes that segment.
    pub fn advance(&self, merged: Timestamp, left_bytes: Option<usize>) {
        let mut segments = self.segments.write();
        self.merged.store(merged.0, Ordering::Release);
        self.sealed_bytes.store(left_bytes.unwrap_or(0), Ordering::Relaxed);
        let removed = segments.sealed.take_if(|_| left_bytes.is_none());
        drop(segments);
        drop(removed);
        self.signal.note_progress();
    }

    /// The number of versions at which a slice ends.
    pub fn slice_versions(&self) -> usize {
        self.slice_versions.load(Ordering::Relaxed)
    }

    /// Adapts the size of slices to one that had `versions`, and took `percent` of the memory that a
    /// slice should take.
    pub fn adapt_slices(&self, versions: usize, percent: usize) {
        let before = self.slice_versions();
        let after = match percent {
            101.. => before.min(versions * 100 / percent),
            ..50 => before.max(2 * versions).min(SLICE_VERSIONS_MAX.get()),
            50..=100 => before,
        };
        self.slice_versions.store(after, Ordering::Relaxed);
    }
}
