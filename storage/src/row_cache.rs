//! Caches ranges of rarely written rows, in the format of `Latest`.
//!
//! The engine merges several SSTables for each row of a scan, and searches each of them for a point
//! lookup. Most rows are read far more often than they are written, so adjacent rows are copied
//! into one buffer, a [`Span`], and read from there until one of its keys is written.
//!
//! ```text
//!  spans    [a ───── f)      [k ── p)[p ──── t)          a key within a span that is not in it does not exist
//!  Latest   a b   d e  g h    k l  o  p q  s   u v
//! ```
//!
//! # Why a span is correct at every timestamp
//!
//! Before a batch is written, every span whose range contains one of its keys is invalidated. A
//! read at τ starts after everything up to τ is applied, so a span that it finds contains every
//! write up to τ. A row that is newer than τ is recognized by its timestamp, and its older version
//! is read from the engine. Versions that were collected before the span was built are needed only
//! by reads below the horizon, which do not use spans.
//!
//! # How spans are loaded
//!
//! A long scan copies the rows that it reads from the engine. It reads a snapshot, so a span is
//! installed only if no batch has written within its range since; the cache records the written
//! keys while any span is being built. Point lookups that miss are counted per index, and every
//! [`RowCacheOptions::misses_per_load`]-th one loads the rows around its key.
//!
//! Frequently written ranges are not worth loading. Each span that is invalidated, or written
//! before it is complete, lowers its index's count by [`RowCacheOptions::misses_per_drop`]. A load
//! costs about a hundred lookups, so wasted loads add at most a few per cent.
//!
//! A full cache evicts with the CLOCK policy (Corbató 1968). If no unused span is near the policy's
//! clock hand, the new span is discarded, so that a scan larger than the cache does not flush it.
//!
//! The idea of a row cache that also records the absence of rows between its entries is ScyllaDB's
//! ("continuity").

mod deleted;
mod deleted_runs;
mod recent;
mod rows;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use bytes::Bytes;
use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};
use parking_lot::RwLock;
use protocol::Timestamp;
use protocol::key::{PREFIX_BYTES, STAGED_TABLE, prefix_end, table_of};
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::scan_snapshot::ScanSnapshot;
use deleted::DeletedRanges;
use deleted_runs::DeletedRuns;
use recent::{RecentPairs, Replacements};
use rows::Rows;

/// The number of counters for cache misses. Each table index is hashed to one of them.
const COUNTERS: usize = 256;
/// Limits how long writes can delay the caching of an index. The cache counts misses per index, and
/// loads rows when the count is high enough. Each write that invalidates cached rows lowers the
/// count by `misses_per_drop`, but the count stops falling at `-DROPS_MAX * misses_per_drop`.
const DROPS_MAX: i32 = 1_000;
/// The maximum number of written keys that the cache remembers while scans are copying rows into
/// it. The cache uses these keys to detect outdated copies. When it reaches this limit, it forgets
/// all the keys.
const RECENT_WRITES_MAX: Threshold = Threshold::new(4 << 10, 1..=16);
/// To make room for a new span (cached key range), the cache examines at most this many existing
/// spans as candidates for eviction.
const VICTIMS: usize = 8;
/// After the cache rejects a span (a key range) that a scan has copied, the scan pauses its
/// copying. The pause lasts for as many rows as would fill this many spans. It keeps a scan from
/// continually copying a table that is larger than the cache.
const PAUSED_SPANS: usize = 16;

type Prefix = [u8; PREFIX_BYTES];

/// The row cache's size and loading policy.
#[derive(Clone, Debug)]
pub struct RowCacheOptions {
    /// The capacity in bytes. Zero disables the cache.
    pub bytes: usize,
    pub span_rows: usize,
    pub span_bytes: usize,
    /// The number of rows that a scan reads from the engine before it starts to cache them. A scan
    /// of a whole index starts caching at once.
    pub copy_after_rows: usize,
    /// The number of consecutive tombstones after which a scan reports their key range to the
    /// cache, so that later scans can skip that range. A descending scan starts to report once it
    /// has read this many. An ascending scan reports only the tombstones that precede its first
    /// live row, and does so each time it has read this many more.
    pub tombstones_per_step: usize,
    pub misses_per_load: i32,
    /// The penalty for a write that invalidates a cached key range. This amount is subtracted from
    /// the index's count of cache misses. Rows are loaded into the cache only when that count
    /// reaches `misses_per_load`, so the penalty delays the next load.
    pub misses_per_drop: i32,
}

impl Default for RowCacheOptions {
    fn default() -> RowCacheOptions {
        RowCacheOptions {
            bytes: 256 << 20,
            span_rows: 2_048,
            span_bytes: 512 << 10,
            copy_after_rows: 512,
            tombstones_per_step: 16,
            misses_per_load: 16,
            misses_per_drop: 4_000,
        }
    }
}

/// A cached key range. It holds the newest version of every key from `start` (inclusive) to `end`
/// (exclusive).
pub struct Span {
    start: Bytes,
    end: Bytes,
    rows: Rows,
    /// The value that the cache's write counter (`RowCache::sequence`) had when the engine view was
    /// opened. The span's rows were copied from that view.
    sequence: u64,
    used: AtomicBool,
}

impl Span {
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    pub fn end(&self) -> &Bytes {
        &self.end
    }

    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The encoded newest version of `key`, or `None` if the key does not exist. `key` must lie
    /// within this cached key range.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let index = self.rows.first_at(key);
        (index < self.rows.len() && self.rows.key(index) == key).then(|| self.rows.stored(index))
    }

    /// The index of the first key at or after `key`.
    pub fn first_at(&self, key: &[u8]) -> usize {
        self.rows.first_at(key)
    }

    /// The key and the encoded newest version of the row at `index`.
    pub fn row(&self, index: usize) -> (&[u8], &[u8]) {
        (self.rows.key(index), self.rows.stored(index))
    }

    fn size_bytes(&self) -> usize {
        self.rows.size_bytes() + self.start.len() + self.end.len()
    }
}

/// Where the next rows of a scan come from: a cached key range, or the engine.
pub enum Next {
    Span(Arc<Span>),
    /// The scan begins in a key range that is not cached. The range extends to the given key, where
    /// cached rows begin again. `None` means that it extends to the end of the scan.
    Gap(Option<Bytes>),
}

#[derive(Default)]
struct State {
    /// The cached key ranges (spans), indexed by their first keys. They do not overlap.
    spans: BTreeMap<Bytes, Arc<Span>>,
    bytes: usize,
    deleted: DeletedRanges,
    deleted_runs: DeletedRuns,
    /// When each index was last written, as a value of the cache's write counter
    /// (`RowCache::sequence`).
    written: HashMap<Prefix, u64>,
    /// The keys that were written while scans were copying rows into the cache. Each key is paired
    /// with the time of its write, as a value of the write counter (`RowCache::sequence`).
    recent_writes: VecDeque<(u64, Bytes)>,
    /// `recent_writes` is incomplete up to this value of the cache's write counter, because the
    /// entries for those writes have been discarded.
    discarded_up_to: u64,
    /// The time of the last purge, as a value of the cache's write counter (`RowCache::sequence`).
    /// A purge removes the rows under a range tombstone from the engine. An engine view that was
    /// opened before the purge may still contain those rows.
    purged: u64,
    builders: usize,
    hand: Bytes,
}

struct CacheMetrics {
    bytes: Gauge,
    loaded: Counter,
    dropped: Counter,
}

/// The row cache. It holds spans (contiguous key ranges with all their rows), single rows that were
/// read recently, and key ranges in which every row is deleted.
pub struct RowCache {
    options: RowCacheOptions,
    /// A counter that rises before and after each write of a batch, as in a seqlock. It is odd
    /// while a batch is being written.
    sequence: AtomicU64,
    spans: AtomicU64,
    misses: [AtomicI32; COUNTERS],
    state: RwLock<State>,
    recent: RecentPairs,
    metrics: CacheMetrics,
}

/// A guard that is held while a batch is being written.
pub struct Writing<'a> {
    cache: &'a RowCache,
    replacements: Replacements<'a>,
}

impl Writing<'_> {
    /// Reports that the write succeeded.
    pub fn finish(mut self) {
        self.cache.recent.replace(std::mem::take(&mut self.replacements));
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.cache.sequence.fetch_add(1, Ordering::SeqCst);
    }
}

impl RowCache {
    pub fn new(options: RowCacheOptions) -> RowCache {
        describe_gauge!("quorate_storage_row_cache_bytes", "Bytes in the row cache");
        describe_counter!(
            "quorate_storage_row_cache_spans_total",
            "Key ranges loaded into the row cache"
        );
        describe_counter!(
            "quorate_storage_row_cache_dropped_total",
            "Key ranges dropped from the row cache"
        );
        RowCache {
            recent: RecentPairs::new(options.bytes),
            options,
            sequence: AtomicU64::new(0),
            spans: AtomicU64::new(0),
            misses: [const { AtomicI32::new(0) }; COUNTERS],
            state: RwLock::default(),
            metrics: CacheMetrics {
                bytes: gauge!("quorate_storage_row_cache_bytes"),
                loaded: counter!("quorate_storage_row_cache_spans_total"),
                dropped: counter!("quorate_storage_row_cache_dropped_total"),
            },
        }
    }

    pub fn options(&self) -> &RowCacheOptions {
        &self.options
    }

    /// The cache's write counter, which rises before and after each batch is written. Read it
    /// before opening an engine view, so that [`RowCache::copy`] can tell which writes the view may
    /// lack.
    pub fn sequence(&self) -> u64 {
        self.sequence.load(Ordering::SeqCst)
    }

    fn is_empty(&self) -> bool {
        self.spans.load(Ordering::Acquire) == 0
    }

    /// Removes the cached data for the keys that `batch` writes. Call it before writing the batch,
    /// and keep the returned guard until the write has ended.
    pub fn write<'a>(&'a self, batch: &'a WriteBatch) -> Writing<'a> {
        let sequence = self.sequence.fetch_add(1, Ordering::SeqCst) + 1;
        if self.options.bytes > 0 {
            let mut state = self.state.write();
            let (mut last, mut has_spans) = (None, false);
            for write in batch.writes().filter(|write| write.space == Space::Latest) {
                let prefix = prefix_of(write.key);
                if prefix != last
                    && let Some(prefix) = prefix
                {
                    state.written.insert(prefix, sequence);
                    has_spans = state.has_spans_in(&prefix);
                }
                last = prefix;
                if state.builders > 0 {
                    state.note(sequence, write.key);
                }
                state.deleted.note_write(write.key);
                state.deleted_runs.note_write(write.key);
                if has_spans && let Some(span) = state.span_containing(write.key) {
                    let start = span.start.clone();
                    state.remove(&start);
                    self.metrics.dropped.increment(1);
                    self.delay_loads(write.key);
                }
            }
            self.count(&state);
        }
        Writing { cache: self, replacements: self.recent.invalidate(batch) }
    }

    /// Like [`RowCache::read`], but does not cache the result. Storage uses this when it applies a
    /// write. Otherwise a replica without readers would cache every written row.
    pub fn peek(&self, engine: &dyn KvEngine, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.recent.get(key).map_or_else(|| engine.get(Space::Latest, key), Ok)
    }

    /// Reads the newest version of a key that lies in no cached key range, and adds it to the cache
    /// of recently read rows.
    pub fn read(&self, engine: &dyn KvEngine, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(stored) = self.recent.get(key) {
            return Ok(stored);
        }
        let before = self.sequence();
        let stored = engine.get(Space::Latest, key)?;
        if before.is_multiple_of(2) {
            self.recent.insert(key, stored.as_deref(), || self.sequence() == before);
        }
        Ok(stored)
    }

    /// Removes the key range `start..end` from the cache. Storage calls this after it has removed
    /// those keys from the engine without going through [`RowCache::write`].
    pub fn forget(&self, start: &Bytes, end: &Bytes) {
        let mut state = self.state.write();
        state.purged = self.sequence.fetch_add(2, Ordering::SeqCst) + 2;
        self.recent.clear();
        let within = state.spans.range(start.clone()..end.clone());
        let starts: Vec<Bytes> = within.map(|(start, _)| start.clone()).collect();
        starts.iter().for_each(|start| state.remove(start));
        self.count(&state);
    }

    fn delay_loads(&self, key: &[u8]) {
        let counter = self.counter(key);
        if counter.load(Ordering::Relaxed) > -DROPS_MAX * self.options.misses_per_drop {
            counter.fetch_sub(self.options.misses_per_drop, Ordering::Relaxed);
        }
    }

    fn count(&self, state: &State) {
        self.spans.store(state.spans.len() as u64, Ordering::Release);
        self.metrics.bytes.set(state.bytes as f64);
    }

    /// The span whose range contains `key`.
    pub fn find(&self, key: &[u8]) -> Option<Arc<Span>> {
        if self.is_empty() {
            return None;
        }
        let span = self.state.read().span_containing(key)?.clone();
        // Set the flag only if it is not set yet. An unconditional store would contend for the CPU
        // cache line with other readers.
        if !span.used.load(Ordering::Relaxed) {
            span.used.store(true, Ordering::Relaxed);
        }
        Some(span)
    }

    /// Returns the cached span, or the uncached gap, in which a scan of `start..end` in `direction`
    /// begins.
    pub fn next(&self, start: &[u8], end: &[u8], direction: Direction) -> Next {
        if self.is_empty() {
            return Next::Gap(None);
        }
        let state = self.state.read();
        let (found, nearest) = match direction {
            Direction::Ascending => {
                let later = (Bound::Excluded(start), Bound::Excluded(end));
                let later = state.spans.range::<[u8], _>(later).next();
                (state.span_containing(start), later.map(|(start, _)| start.clone()))
            }
            Direction::Descending => {
                let before = state.spans.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(end)));
                match before.into_iter().next_back() {
                    Some((_, span)) if &span.end[..] >= end => (Some(span), None),
                    Some((_, span)) if &span.end[..] > start => (None, Some(span.end.clone())),
                    _ => (None, None),
                }
            }
        };
        match found {
            None => Next::Gap(nearest),
            Some(span) => {
                span.used.store(true, Ordering::Relaxed);
                Next::Span(span.clone())
            }
        }
    }

    /// The key that an ascending scan can skip to from `start`. All rows from `start` up to that
    /// key were deleted at or before `tau`.
    pub fn skip_deleted(&self, start: &[u8], tau: Timestamp) -> Option<Bytes> {
        self.state.read().deleted.skip(start, tau)
    }

    /// Records that an ascending scan found only tombstones from `start` to `last`, so that later
    /// scans can skip that range. `since` is the timestamp of the newest tombstone. `seen` is the
    /// value of the cache's write counter when the scan began.
    ///
    /// Records nothing and returns `false` in three cases: the index has been written since `seen`,
    /// the range is not within one index, or the cache is disabled.
    pub fn note_deleted(&self, start: &[u8], last: &[u8], since: Timestamp, seen: u64) -> bool {
        let prefix = prefix_of(start).filter(|prefix| last.starts_with(prefix));
        let Some(prefix) = prefix.filter(|_| self.options.bytes > 0) else { return false };
        let mut state = self.state.write();
        let is_current = state.written.get(&prefix).is_none_or(|written| *written < seen);
        if is_current {
            limits::uncharged(|| {
                state.deleted.add(&Bytes::copy_from_slice(start), successor(last), since);
            });
        }
        is_current
    }

    /// The key that a descending scan can skip to from `key`. All rows between the two keys were
    /// deleted at or before `tau`.
    pub fn skip_deleted_run(&self, key: &[u8], tau: Timestamp) -> Option<Bytes> {
        self.state.read().deleted_runs.skip(key, tau)
    }

    /// Records that a descending scan found only tombstones in `start..end`, so that later scans
    /// can skip the range. [`RowCache::note_deleted`] does the same for an ascending scan.
    pub fn note_deleted_run(&self, start: &[u8], end: &[u8], since: Timestamp, seen: u64) -> bool {
        let prefix = prefix_of(start).filter(|prefix| end.starts_with(prefix));
        let Some(prefix) = prefix.filter(|_| self.options.bytes > 0) else { return false };
        let mut state = self.state.write();
        let is_current = state.written.get(&prefix).is_none_or(|written| *written < seen);
        if is_current {
            limits::uncharged(|| state.deleted_runs.add(start, end, since));
        }
        is_current
    }

    /// Counts a cache miss. Returns whether the rows around `key` should be loaded now.
    pub fn missed(&self, key: &[u8]) -> bool {
        // Never load the staged blocks of a large transaction into the cache: they are read in
        // order, and then deleted.
        if self.options.bytes == 0 || table_of(key) == Some(STAGED_TABLE) {
            return false;
        }
        let counter = self.counter(key);
        if counter.fetch_add(1, Ordering::Relaxed) < self.options.misses_per_load {
            return false;
        }
        counter.store(0, Ordering::Relaxed);
        true
    }

    fn counter(&self, key: &[u8]) -> &AtomicI32 {
        let prefix = prefix_of(key).unwrap_or_default();
        let number = prefix.iter().fold(0_usize, |sum, byte| sum * 31 + usize::from(*byte));
        &self.misses[number % COUNTERS]
    }

    /// Loads the rows around `key` into the cache as one span (contiguous key range). The span does
    /// not overlap the cached spans next to it.
    pub fn load(self: &Arc<Self>, snapshot: &ScanSnapshot, key: &[u8]) -> Result<(), EngineError> {
        let Some(prefix) = prefix_of(key) else { return Ok(()) };
        self.load_within(prefix, snapshot, key)?;
        let seen = snapshot.sequence();
        let state = self.state.read();
        let is_written = state.written.get(&prefix).is_some_and(|written| *written >= seen);
        if is_written && state.span_containing(key).is_none() {
            self.delay_loads(key);
        }
        Ok(())
    }

    fn load_within(
        self: &Arc<Self>,
        prefix: Prefix,
        snapshot: &ScanSnapshot,
        key: &[u8],
    ) -> Result<(), EngineError> {
        let Some(end) = prefix_end(&prefix) else { return Ok(()) };
        let Next::Gap(later) = self.next(key, &end, Direction::Ascending) else { return Ok(()) };
        let end = later.unwrap_or_else(|| end.into());
        let earlier = match self.next(&prefix, key, Direction::Descending) {
            Next::Span(span) => Some(span.end().clone()),
            Next::Gap(earlier) => earlier,
        };
        let start = earlier.unwrap_or_else(|| Bytes::copy_from_slice(&prefix));
        let start = self.half_a_span_before(snapshot, start, key)?;
        let Some(mut copy) = self.copy(&start, &end, snapshot) else {
            return Ok(());
        };
        let (from, to) = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
        let mut pairs = snapshot.opened().range(Space::Latest, from, to, Direction::Ascending);
        while let Some((key, stored)) = pairs.next()? {
            if copy.push(key, stored) {
                return Ok(());
            }
        }
        copy.end(&end);
        Ok(())
    }

    /// Returns the key at which a span (cached key range) should begin so that `key` lies in its
    /// middle. The result is never below `start`.
    fn half_a_span_before(
        &self,
        snapshot: &ScanSnapshot,
        start: Bytes,
        key: &[u8],
    ) -> Result<Bytes, EngineError> {
        let (from, to) = (Bound::Included(&start[..]), Bound::Excluded(key));
        let mut pairs = snapshot.opened().range(Space::Latest, from, to, Direction::Descending);
        for row in 1..=self.options.span_rows / 2 {
            match pairs.next()? {
                None => return Ok(start),
                Some((key, _)) if row == self.options.span_rows / 2 => {
                    return Ok(Bytes::copy_from_slice(key));
                }
                Some(_) => {}
            }
        }
        Ok(Bytes::copy_from_slice(key))
    }

    /// Returns a builder that copies the snapshot's rows in `start..end` into the cache, as spans
    /// (cached key ranges). Returns `None` if the range may have been written since the snapshot's
    /// engine view was opened, or is not within one index.
    pub fn copy(
        self: &Arc<Self>,
        start: &[u8],
        end: &[u8],
        snapshot: &ScanSnapshot,
    ) -> Option<SpanBuilder> {
        let seen = snapshot.sequence();
        let prefix = prefix_of(start)?;
        let is_one_index = prefix_end(&prefix).is_some_and(|last| end <= &last[..]);
        if self.options.bytes == 0 || seen % 2 == 1 || !is_one_index {
            return None;
        }
        let mut state = self.state.write();
        if state.written.get(&prefix).is_some_and(|written| *written > seen) {
            return None;
        }
        state.builders += 1;
        // While `builders` is above zero, the cache records every written key. The check above
        // showed that this index has not been written since the scan's engine view was opened, so
        // the cache misses no write.
        let from = self.sequence();
        Some(SpanBuilder {
            cache: Arc::clone(self),
            start: Bytes::copy_from_slice(start),
            rows: Rows::default(),
            seen,
            from,
            paused_rows: 0,
        })
    }

    fn install(&self, span: Span, from: u64) -> bool {
        let (mut state, seen) = (self.state.write(), span.sequence);
        let is_within = |key: &[u8]| &span.start[..] <= key && key < &span.end[..];
        // Check whether a write may have made the copied rows in `span` outdated. They were read
        // from an engine view that includes all writes up to sequence number `seen`, so only later
        // writes count.
        let is_written = state.discarded_up_to > from
            || state.purged > seen
            || state.recent_writes.iter().any(|(sequence, key)| *sequence > seen && is_within(key));
        if is_written || state.overlaps(&span) || !state.make_room(&span, &self.options) {
            self.count(&state);
            return false;
        }
        limits::release(span.size_bytes());
        state.bytes += span.size_bytes();
        state.spans.insert(span.start.clone(), Arc::new(span));
        self.metrics.loaded.increment(1);
        self.count(&state);
        true
    }
}

impl State {
    fn span_containing(&self, key: &[u8]) -> Option<&Arc<Span>> {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let (_, span) = self.spans.range::<[u8], _>(up_to).next_back()?;
        (key < &span.end[..]).then_some(span)
    }

    /// Whether any rows of the index with this key prefix are cached as a span (a contiguous key
    /// range). A span never covers more than one index.
    fn has_spans_in(&self, prefix: &Prefix) -> bool {
        let mut from =
            self.spans.range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Unbounded));
        from.next().is_some_and(|(start, _)| start.starts_with(prefix))
    }

    fn overlaps(&self, span: &Span) -> bool {
        let before = (Bound::Unbounded, Bound::Excluded(&span.end[..]));
        let before = self.spans.range::<[u8], _>(before).next_back();
        before.is_some_and(|(_, other)| other.end > span.start)
    }

    fn remove(&mut self, start: &[u8]) {
        if let Some(span) = self.spans.remove(start) {
            self.bytes -= span.size_bytes();
        }
    }

    fn note(&mut self, sequence: u64, key: &[u8]) {
        if self.recent_writes.len() >= RECENT_WRITES_MAX.get() {
            self.recent_writes.clear();
            self.discarded_up_to = sequence;
        }
        self.recent_writes.push_back((sequence, Bytes::copy_from_slice(key)));
    }

    fn make_room(&mut self, span: &Span, options: &RowCacheOptions) -> bool {
        for _ in 0..VICTIMS {
            if self.bytes + span.size_bytes() <= options.bytes {
                return true;
            }
            let after = (Bound::Excluded(&self.hand[..]), Bound::Unbounded);
            let next = self.spans.range::<[u8], _>(after).next();
            let Some((start, victim)) = next.or_else(|| self.spans.first_key_value()) else {
                return false;
            };
            let (start, was_used) = (start.clone(), victim.used.swap(false, Ordering::Relaxed));
            if !was_used {
                limits::uncharged(|| self.remove(&start));
            }
            self.hand = start;
        }
        self.bytes + span.size_bytes() <= options.bytes
    }
}

fn prefix_of(key: &[u8]) -> Option<Prefix> {
    key.get(..PREFIX_BYTES)?.try_into().ok()
}

/// The smallest key greater than `key`.
pub fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Builds spans (cached key ranges) from the key-value pairs that a scan reads from the engine.
pub struct SpanBuilder {
    cache: Arc<RowCache>,
    start: Bytes,
    rows: Rows,
    /// The value of the cache's write counter (`RowCache::sequence`) when the scan's engine view
    /// was opened.
    seen: u64,
    /// The value of the cache's write counter (`RowCache::sequence`) when this builder was created.
    /// From then on, the cache records the keys that are written.
    from: u64,
    /// The number of further scanned rows that this builder skips without copying them. The builder
    /// pauses in this way after the cache has rejected one of its spans.
    paused_rows: usize,
}

impl SpanBuilder {
    /// Adds the next key-value pair that the scan has read from the engine. Returns `true` if this
    /// pair fills the span (cached key range) that is being built, and so completes it.
    pub fn push(&mut self, key: &[u8], stored: &[u8]) -> bool {
        if self.paused_rows > 0 {
            self.paused_rows -= 1;
            if self.paused_rows == 0 {
                self.start = successor(key);
            }
            return false;
        }
        self.rows.push(key, stored);
        let options = &self.cache.options;
        let is_full =
            self.rows.len() >= options.span_rows || self.rows.filled_bytes() >= options.span_bytes;
        if is_full {
            self.end(&successor(key));
        }
        is_full
    }

    /// Finishes the current span (cached key range) just before the key `end`. The next span starts
    /// at `end`.
    pub fn end(&mut self, end: &Bytes) {
        let start = std::mem::replace(&mut self.start, end.clone());
        let mut rows = std::mem::take(&mut self.rows);
        if start >= *end || self.paused_rows > 0 {
            return;
        }
        rows.finish();
        let span = Span {
            start,
            end: end.clone(),
            rows,
            sequence: self.seen,
            used: AtomicBool::new(true),
        };
        if !self.cache.install(span, self.from) {
            self.paused_rows = PAUSED_SPANS * self.cache.options.span_rows;
        }
    }

    /// Makes the next span (cached key range) begin at `start`. The scan calls this after it has
    /// passed over key ranges that were already cached.
    pub fn skip_to(&mut self, start: &Bytes) {
        self.rows = Rows::default();
        self.start = start.clone();
    }
}

impl Drop for SpanBuilder {
    fn drop(&mut self) {
        let mut state = self.cache.state.write();
        state.builders -= 1;
        if state.builders == 0 {
            state.recent_writes.clear();
        }
    }
}
