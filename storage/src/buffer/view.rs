//! Reads of the write buffer and the engine together.
//!
//! In `Latest`, a key has its last buffered version at or below the read's timestamp. A key without one
//! has the engine's version, which may be newer, and then leads to the engine's undo records.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use protocol::Timestamp;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use super::segment::{Change, Entry, Segment};
use super::{Buffer, SharedSegment};
use crate::cursor::as_of;
use crate::engine::{EngineError, KeyRange, KvView, Pair, PairStream, Pairs, Space, half_open};
use crate::key_order::compare;
use crate::layout::{deleted_at, latest_header};

/// A scan copies this many entries from a segment at first, and then twice as many each time.
const CHUNK_ENTRIES_AT_FIRST: usize = 8;
const CHUNK_ENTRIES_MAX: Threshold = Threshold::new(256, 1..=8);
const CHUNK_BYTES: usize = 32 << 10;

struct State {
    buffer: Arc<Buffer>,
    newest_first: [Option<SharedSegment>; 2],
    engine: Box<dyn KvView>,
    /// `engine` has all commits up to this timestamp.
    merged: Timestamp,
    tau: Timestamp,
}

/// A view for reads at or below one timestamp.
#[derive(Clone)]
pub(crate) struct BufferedView(Arc<State>);

/// The copy is charged to the reader's statement, which fails here if it has too much memory.
fn encode(tau: Timestamp, value: Option<&[u8]>) -> Bytes {
    if let Some(large) = value.filter(|value| value.len() >= CHUNK_BYTES) {
        limits::reserve(large.len());
    }
    [&latest_header(tau, value)[..], value.unwrap_or_default()].concat().into()
}

/// The deltas that a read adds to an older version.
struct Sums {
    oldest: Timestamp,
    newest: Timestamp,
    amounts: Vec<(u16, i64)>,
}

impl Sums {
    fn add(&mut self, column: u16, amount: i64) {
        match self.amounts.iter_mut().find(|(known, _)| *known == column) {
            Some((_, sum)) => *sum = sum.wrapping_add(amount),
            None => self.amounts.push((column, amount)),
        }
    }

    fn applied_to(self, row: Option<&[u8]>) -> Result<Bytes, EngineError> {
        let corrupt = |why: &dyn std::fmt::Display| {
            EngineError::Corrupt(format!("a delta at {} found {why}", self.oldest))
        };
        let sum = add_to_columns(row.ok_or_else(|| corrupt(&"no row"))?, self.amounts);
        Ok(encode(self.newest, Some(&sum.map_err(|error| corrupt(&error))?)))
    }
}

impl BufferedView {
    pub(super) fn new(
        buffer: Arc<Buffer>,
        newest_first: [Option<SharedSegment>; 2],
        engine: Box<dyn KvView>,
        (merged, tau): (Timestamp, Timestamp),
    ) -> BufferedView {
        BufferedView(Arc::new(State { buffer, newest_first, engine, merged, tau }))
    }

    /// The last buffered version of `key` at or below `tau`, in the format of `Latest`.
    pub fn buffered(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, EngineError> {
        let State { buffer, newest_first, engine, merged, .. } = &*self.0;
        let (mut sums, mut passes) = (None::<Sums>, 0);
        for segment in newest_first.iter().flatten() {
            let segment = segment.read();
            let Some(entry) = segment.find(key) else { continue };
            for version in segment.versions(entry).take_while(|version| version.tau > *merged) {
                match version.change {
                    _ if version.tau > tau => {}
                    Change::Write(value) => {
                        buffer.note_passes(passes);
                        let written = || Ok(encode(version.tau, value));
                        return sums.map_or_else(written, |sums| sums.applied_to(value)).map(Some);
                    }
                    Change::Deltas(deltas) => {
                        let (oldest, newest, amounts) = (version.tau, version.tau, Vec::new());
                        let sums = sums.get_or_insert(Sums { oldest, newest, amounts });
                        sums.oldest = oldest;
                        deltas.iter().for_each(|delta| sums.add(delta.column, delta.amount));
                    }
                }
                passes += 1;
            }
        }
        buffer.note_passes(passes);
        let Some(sums) = sums else { return Ok(None) };
        let row = as_of(engine.as_ref(), None, key, sums.oldest.previous())?;
        sums.applied_to(row.as_deref()).map(Some)
    }

    /// Like [`KvView::get`] in `Latest`, for a read at `tau`, which may be below the view's timestamp.
    pub fn latest(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, EngineError> {
        match self.buffered(key, tau)? {
            None => self.0.engine.get(Space::Latest, key),
            found => Ok(found),
        }
    }

    /// Merges the buffered versions in `start..end` over the engine's `pairs`. Most rows that were
    /// deleted at or before `live_at` are left out.
    fn over(
        &self,
        mut pairs: Pairs,
        (start, end): (&[u8], Option<&[u8]>),
        direction: Direction,
        live_at: Option<Timestamp>,
    ) -> Pairs {
        for segment in self.0.newest_first.iter().flatten().rev() {
            if segment.read().between(start, end).next().is_none() {
                continue;
            }
            let newer = SegmentScan {
                segment: Arc::clone(segment),
                rest: Some((start.to_vec(), end.map(<[u8]>::to_vec))),
                direction,
                chunk_entries: CHUNK_ENTRIES_AT_FIRST.min(CHUNK_ENTRIES_MAX.get()),
                chunk: Chunk::default(),
                passes: 0,
            };
            let (held, is_behind, sum, failure) = Default::default();
            let (view, older) = (self.clone(), pairs);
            pairs = Box::new(Merged { view, newer, older, live_at, held, is_behind, sum, failure });
        }
        pairs
    }
}

impl KvView for BufferedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match space == Space::Latest {
            true => self.latest(key, self.0.tau),
            false => self.0.engine.get(space, key),
        }
    }

    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs {
        let pairs = self.0.engine.range(space, start, end, direction);
        if space != Space::Latest {
            return pairs;
        }
        let (start, end) = half_open((start, end));
        self.over(pairs, (&start, end.as_deref()), direction, None)
    }

    fn live_range(&self, start: &[u8], end: &[u8], direction: Direction, tau: Timestamp) -> Pairs {
        let pairs = self.0.engine.live_range(start, end, direction, tau);
        self.over(pairs, (start, Some(end)), direction, Some(tau))
    }
}

/// Pairs in the format of `Latest`. A version that is the result of a delta has an empty value.
#[derive(Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// Where each key begins and ends, and where its value ends.
    pairs: Vec<[usize; 3]>,
    next: usize,
}

impl Chunk {
    #[inline]
    fn pair(&self, index: usize) -> Option<Pair<'_>> {
        let [start, middle, end] = *self.pairs.get(index)?;
        Some((&self.bytes[start..middle], &self.bytes[middle..end]))
    }

    /// Adds the version of `entry` that `view` shows, if the segment has it. Returns how many newer
    /// versions it has passed.
    fn push(&mut self, segment: &Segment, entry: &Entry, view: &State) -> usize {
        let mut passes = 0;
        for version in segment.versions(entry).take_while(|version| version.tau > view.merged) {
            if version.tau > view.tau {
                passes += 1;
                continue;
            }
            let start = self.bytes.len();
            self.bytes.extend_from_slice(segment.key(entry));
            let middle = self.bytes.len();
            if let Change::Write(value) = version.change {
                self.bytes.extend_from_slice(&latest_header(version.tau, value));
                self.bytes.extend_from_slice(value.unwrap_or_default());
            }
            self.pairs.push([start, middle, self.bytes.len()]);
            break;
        }
        passes
    }
}

/// Reads a range of one segment in chunks, so that it holds the segment's lock only briefly.
struct SegmentScan {
    segment: SharedSegment,
    /// The keys after the chunk; `None` if the segment has none.
    rest: Option<(Vec<u8>, Option<Vec<u8>>)>,
    direction: Direction,
    chunk_entries: usize,
    chunk: Chunk,
    passes: usize,
}

impl SegmentScan {
    #[inline]
    fn current(&self) -> Option<Pair<'_>> {
        self.chunk.pair(self.chunk.next)
    }

    /// Makes sure that there is a current pair, unless the range has ended.
    #[inline]
    fn fill(&mut self, view: &State) {
        while self.chunk.next == self.chunk.pairs.len() && self.rest.is_some() {
            self.read_chunk(view);
        }
    }

    fn read_chunk(&mut self, view: &State) {
        let (start, end) = self.rest.take().expect("the range has not ended");
        self.chunk.bytes.clear();
        self.chunk.pairs.clear();
        self.chunk.next = 0;
        let segment = self.segment.read();
        let (mut entries, mut examined) = (segment.between(&start, end.as_deref()), 0);
        let is_ascending = self.direction == Direction::Ascending;
        while let Some(entry) = if is_ascending { entries.next() } else { entries.next_back() } {
            if examined == self.chunk_entries || self.chunk.bytes.len() >= CHUNK_BYTES {
                let key = segment.key(entry);
                self.rest = Some(match is_ascending {
                    true => (key.to_vec(), end),
                    false => (start, Some(successor(key))),
                });
                break;
            }
            self.passes += self.chunk.push(&segment, entry, view);
            examined += 1;
        }
        self.chunk_entries = (2 * self.chunk_entries).min(CHUNK_ENTRIES_MAX.get());
    }

    /// Where `key` lies in the order of the scan, relative to the current pair.
    #[inline]
    fn order_of(&self, key: &[u8]) -> Ordering {
        match (self.current(), self.direction) {
            (None, _) => Ordering::Less,
            (Some((current, _)), Direction::Ascending) => compare(key, current),
            (Some((current, _)), Direction::Descending) => compare(current, key),
        }
    }
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// A copy of a pair of the older stream that could not be returned yet.
#[derive(Default)]
struct Held {
    key: Vec<u8>,
    value: Vec<u8>,
    is_present: bool,
    /// Whether the older stream has ended.
    is_last: bool,
}

impl Held {
    fn is_wanted(&self) -> bool {
        !self.is_present && !self.is_last
    }

    fn set(&mut self, pair: Option<Pair<'_>>) {
        (self.is_present, self.is_last) = (pair.is_some(), pair.is_none());
        let (key, value) = pair.unwrap_or_default();
        key.clone_into(&mut self.key);
        value.clone_into(&mut self.value);
    }

    /// Whether this pair comes before the current one of `newer`. It is dropped if that replaces it.
    fn precedes(&mut self, newer: &SegmentScan) -> bool {
        let order = self.is_present.then(|| newer.order_of(&self.key));
        self.is_present &= order != Some(Ordering::Equal);
        order == Some(Ordering::Less)
    }

    fn take(&mut self) -> Pair<'_> {
        self.is_present = false;
        (&self.key, &self.value)
    }
}

enum Failure {
    Older,
    /// The row that the current pair's delta changes could not be read.
    Delta,
}

/// The versions of one segment, merged over older pairs.
struct Merged {
    view: BufferedView,
    newer: SegmentScan,
    older: Pairs,
    live_at: Option<Timestamp>,
    held: Held,
    /// Whether the last pair was an older one. The next older pairs are then returned without a copy, and
    /// the buffered pair that follows them is returned even if it is a deletion.
    is_behind: bool,
    /// The value of the last pair that was the result of a delta.
    sum: Bytes,
    failure: Option<Failure>,
}

impl Drop for Merged {
    fn drop(&mut self) {
        self.view.0.buffer.note_passes(self.newer.passes);
    }
}

impl Merged {
    /// Passes the buffered deletions that come next, and the older pairs that they hide. Returns whether
    /// the held pair comes before one of them.
    #[inline]
    fn pass_deletions(&mut self) -> Result<bool, EngineError> {
        loop {
            self.newer.fill(&self.view.0);
            let deleted = self.newer.current().and_then(|(_, stored)| deleted_at(stored));
            if deleted.zip(self.live_at).is_none_or(|(deleted, tau)| deleted > tau) {
                return Ok(false);
            }
            if self.held.is_wanted() {
                let pair = self.older.next().inspect_err(|_| self.failure = Some(Failure::Older));
                self.held.set(pair?);
            }
            if self.held.precedes(&self.newer) {
                return Ok(true);
            }
            self.newer.chunk.next += 1;
            self.newer.passes += 1;
        }
    }
}

impl PairStream for Merged {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        if !std::mem::take(&mut self.is_behind) {
            if self.failure.is_some() {
                return Ok(None);
            }
            if self.pass_deletions()? {
                self.is_behind = true;
                return Ok(Some(self.held.take()));
            }
        }
        if self.held.is_wanted() {
            match self.older.next().inspect_err(|_| self.failure = Some(Failure::Older))? {
                Some(pair) if self.newer.order_of(pair.0).is_lt() => {
                    self.is_behind = true;
                    return Ok(Some(pair));
                }
                later => self.held.set(later),
            }
        }
        if self.held.precedes(&self.newer) {
            return Ok(Some(self.held.take()));
        }
        let index = self.newer.chunk.next;
        let Some((key, stored)) = self.newer.current() else { return Ok(None) };
        if stored.is_empty() {
            let sum = self.view.buffered(key, self.view.0.tau);
            let sum = sum.inspect_err(|_| self.failure = Some(Failure::Delta))?;
            self.sum = sum.expect("the key has a buffered version");
        }
        self.newer.chunk.next += 1;
        let (key, stored) = self.newer.chunk.pair(index).expect("this was the current pair");
        Ok(Some((key, if stored.is_empty() { &self.sum[..] } else { stored })))
    }

    /// The range also covers the first buffered pair that was not returned.
    fn unread(&self) -> Option<KeyRange> {
        let current = self.newer.current().map(|(key, _)| key);
        let mut range = match self.failure.as_ref()? {
            Failure::Older => self.older.unread()?,
            Failure::Delta => {
                let key = current?;
                return Some(KeyRange::all(Space::Latest).within(key, Some(&successor(key))));
            }
        };
        match (current, self.newer.direction) {
            (None, _) => {}
            (Some(key), Direction::Ascending) => {
                range.start = range.start.min(Bytes::copy_from_slice(key));
            }
            (Some(key), Direction::Descending) => {
                range.end = range.end.map(|end| end.max(successor(key).into()));
            }
        }
        Some(range)
    }
}
