//! Scans a key range as of a timestamp.
//!
//! The cursor iterates over the key space `Latest`, which holds the newest version of every key.
//! Only a row that is newer than the snapshot needs a lookup in `History`, which holds the older
//! versions.
//!
//! The cursor reads cached key ranges (spans) from the row cache. It reads the gaps between them
//! from an engine view, and may copy those rows into the cache. The view isolates the scan from
//! concurrent writes and garbage collection. The parts of a split scan share one view.

mod tombstones;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::PREFIX_BYTES;
use protocol::storage::{
    Direction, Filtered, ReadError, RowFilter, ScanCursor, StoredRow, Visited, Visitor,
};
use protocol::threshold::Threshold;

use self::tombstones::{LeadingTombstones, TombstoneRun};
use crate::engine::{EngineError, KvView, Pairs, Space};
use crate::layout::{history_range, split_history, split_latest};
use crate::range_deletions::DeletionSet;
use crate::row_cache::{Next, Span, SpanBuilder, successor};
use crate::scan_snapshot::ScanSnapshot;
use crate::storage_metrics::StorageMetrics;

/// The most rows examined in one call, so that the caller can check for cancellation.
const LOOKED_AT_MAX: Threshold = Threshold::new(16 << 10, 1..=16);
/// A scan whose row limit is at most this number is treated like a point lookup. The row cache
/// counts the scan's misses, and may then load the missing rows from the engine.
const SHORT_SCAN_ROWS: Threshold = Threshold::new(256, 1..=8);
/// When a scan is split into parts, the split keys are interpolated from this many bytes after the
/// keys' common prefix.
const CUT_BYTES: usize = 8;

impl From<EngineError> for ReadError {
    fn from(error: EngineError) -> ReadError {
        match error {
            EngineError::Corrupt(what) => ReadError::Corrupt(what),
            other => ReadError::Engine(other.to_string()),
        }
    }
}

/// Returns the newest version of `key` at or before `tau`, reading both `Latest` and `History` from
/// `view`.
///
/// `Latest` must be read again even if the caller already has the row. The caller may have read the
/// row outside the view, and so may hold a version that is newer than the view. The view then still
/// has the previous version in `Latest`, not in `History`.
pub fn as_of(view: &dyn KvView, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, EngineError> {
    let Some(stored) = view.get(Space::Latest, key)? else {
        return Ok(None);
    };
    let (written_at, value) = split_latest(&stored)?;
    if written_at <= tau {
        Ok(value.map(|value| stored.slice_ref(value)))
    } else {
        superseded(view, key, tau)
    }
}

/// Like [`as_of`], returns the value of `key` at `tau`, but also applies the range tombstones in
/// `deletions`.
pub fn as_of_under(
    deletions: &DeletionSet,
    view: &dyn KvView,
    key: &[u8],
    tau: Timestamp,
) -> Result<Option<Bytes>, EngineError> {
    let Some(stored) = view.get(Space::Latest, key)? else { return Ok(None) };
    match deletions.deleting(key, split_latest(&stored)?.0, tau) {
        Some(_) => Ok(None),
        None => as_of(view, key, tau),
    }
}

/// Returns the value of `key` at `tau` from its superseded versions, which are stored in the
/// `History` key space.
fn superseded(view: &dyn KvView, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, EngineError> {
    let (start, end) = history_range(key, tau);
    let mut versions = view.range(
        Space::History,
        Bound::Included(&start),
        Bound::Included(&end),
        Direction::Ascending,
    );
    match versions.next()? {
        Some((_, stored)) => Ok(split_history(stored)?.map(Bytes::copy_from_slice)),
        None => Ok(None),
    }
}

/// The source of the next rows.
enum Source {
    /// No source of rows has been chosen yet for the remaining key range.
    Unknown,
    /// Rows `at..until` of a cached span, in the scan's direction.
    Span { span: Arc<Span>, at: usize, until: usize },
    /// Rows are read from the engine until the key `until`, where the next cached span begins or
    /// the scanned range ends.
    Engine { pairs: Pairs, until: Bytes },
}

/// An MVCC scan over the row cache and the engine.
pub struct Cursor {
    snapshot: Arc<ScanSnapshot>,
    source: Source,
    copy: Option<SpanBuilder>,
    /// How many more rows the scan reads from the engine before it starts to fill the row cache.
    /// `None` if it is already filling the cache, or never will.
    before_copy: Option<usize>,
    tombstones: Option<LeadingTombstones>,
    run: Option<TombstoneRun>,
    direction: Direction,
    filter: Option<Arc<dyn RowFilter>>,
    /// The key range that remains to be scanned, including the part that `source` covers.
    start: Bytes,
    end: Bytes,
    /// The last key examined; empty before the first.
    at: Vec<u8>,
    /// The remaining row limit, if any.
    left: Option<u64>,
    done: bool,
    metrics: Arc<StorageMetrics>,
}

impl Cursor {
    pub fn new(
        snapshot: Arc<ScanSnapshot>,
        mut request: protocol::storage::ScanRequest,
        metrics: Arc<StorageMetrics>,
    ) -> Cursor {
        let tombstones = (request.direction == Direction::Ascending)
            .then(|| LeadingTombstones::skip(&snapshot, &mut request.start, &request.end));
        let is_long = request.start.len() <= PREFIX_BYTES;
        let copies = request.direction == Direction::Ascending && request.limit.is_none();
        let after = if is_long { 0 } else { snapshot.cache().options().copy_after_rows };
        Cursor {
            snapshot,
            source: Source::Unknown,
            copy: None,
            before_copy: copies.then_some(after),
            tombstones,
            run: (request.direction == Direction::Descending).then(TombstoneRun::default),
            direction: request.direction,
            filter: request.filter,
            start: request.start,
            end: request.end,
            at: Vec::new(),
            left: request.limit,
            done: false,
            metrics,
        }
    }

    /// A cursor for `start..end`, which must lie within this scan's range.
    fn part(&self, start: Bytes, end: Bytes) -> Box<dyn ScanCursor> {
        let request = protocol::storage::ScanRequest {
            start,
            end,
            tau: self.snapshot.tau(),
            direction: self.direction,
            filter: self.filter.clone(),
            limit: None,
        };
        let mut part = Cursor::new(Arc::clone(&self.snapshot), request, Arc::clone(&self.metrics));
        part.before_copy = part.before_copy.map(|_| 0);
        Box::new(part)
    }

    /// Returns the first key of `start..end` in the order of `direction`, or an empty key if the
    /// range has none.
    fn first_key(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
    ) -> Result<Vec<u8>, ReadError> {
        let (start, end) = (Bound::Included(start), Bound::Excluded(end));
        let mut pairs = self.snapshot.view()?.range(Space::Latest, start, end, direction);
        Ok(pairs.next()?.map(|(key, _)| key.to_vec()).unwrap_or_default())
    }

    /// Chooses whether the next rows of the scan come from the row cache or from the engine.
    /// Returns `false` if no keys remain to be scanned.
    fn open_source(&mut self) -> Result<bool, ReadError> {
        if self.start >= self.end {
            self.done = true;
            return Ok(false);
        }
        self.source = match self.next_of_cache()? {
            Next::Span(span) => {
                let first = span.first_at(&self.start);
                let after = span.first_at(&self.end);
                match self.direction {
                    Direction::Ascending => Source::Span { span, at: first, until: after },
                    Direction::Descending => Source::Span { span, at: after, until: first },
                }
            }
            Next::Gap(nearest) => {
                let view = self.snapshot.view()?;
                let (start, end, until) = match self.direction {
                    Direction::Ascending => {
                        let until = nearest.unwrap_or_else(|| self.end.clone());
                        (self.start.clone(), until.clone(), until)
                    }
                    Direction::Descending => {
                        let until = nearest.unwrap_or_else(|| self.start.clone());
                        (until.clone(), self.end.clone(), until)
                    }
                };
                let bounds = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
                let pairs = view.range(Space::Latest, bounds.0, bounds.1, self.direction);
                if let Some(copy) = &mut self.copy {
                    copy.skip_to(&start);
                } else if self.before_copy == Some(0) {
                    self.before_copy = None;
                    self.copy = self.snapshot.cache().copy(&start, &self.end, &self.snapshot);
                }
                Source::Engine { pairs, until }
            }
        };
        Ok(true)
    }

    fn next_of_cache(&self) -> Result<Next, ReadError> {
        let cache = self.snapshot.cache();
        let mut next = cache.next(&self.start, &self.end, self.direction);
        let is_short = self.left.is_some_and(|rows| rows <= SHORT_SCAN_ROWS.get() as u64);
        let counts = is_short || self.before_copy.is_some_and(|rows| rows > 0);
        let first = match self.direction {
            Direction::Ascending => &self.start,
            Direction::Descending => &self.end,
        };
        if matches!(next, Next::Gap(_)) && counts && cache.missed(first) {
            cache.load(&self.snapshot, first)?;
            next = cache.next(&self.start, &self.end, self.direction);
        }
        // A read below the horizon must bypass the row cache, because it may need versions that
        // were garbage collected before this key range was cached.
        let is_kept = matches!(next, Next::Span(_));
        Ok(if is_kept && self.snapshot.is_below_horizon() { Next::Gap(None) } else { next })
    }

    /// Finishes the current source of rows, which is a cached span or an engine stream. The
    /// remaining key range of the scan then no longer includes that source's keys.
    fn end_source(&mut self) {
        let after = match std::mem::replace(&mut self.source, Source::Unknown) {
            Source::Unknown => return,
            Source::Span { span, .. } => match self.direction {
                Direction::Ascending => span.end().clone(),
                Direction::Descending => span.start().clone(),
            },
            Source::Engine { until, .. } => {
                if let Some(copy) = &mut self.copy {
                    copy.end(&until);
                }
                until
            }
        };
        match self.direction {
            Direction::Ascending => self.start = after.max(self.start.clone()),
            Direction::Descending => self.end = after.min(self.end.clone()),
        }
    }
}

/// Ascending split points that divide `first..=last` into about equal parts, assuming that keys are
/// uniformly distributed after their common prefix. A narrow range yields fewer points.
fn split_points(first: &[u8], last: &[u8], parts: usize) -> Vec<Bytes> {
    let common = first.iter().zip(last).take_while(|(left, right)| left == right).count();
    let number = |key: &[u8]| {
        let mut bytes = [0; CUT_BYTES];
        let after = &key[common..];
        let length = after.len().min(CUT_BYTES);
        bytes[..length].copy_from_slice(&after[..length]);
        u64::from_be_bytes(bytes)
    };
    let (low, high) = (number(first), number(last));
    let mut split_points: Vec<Bytes> = (1..parts as u128)
        .map(|part| {
            let within = u128::from(high.saturating_sub(low)) * part / parts as u128;
            let cut = low + u64::try_from(within).expect("within the u64 range");
            Bytes::from([&first[..common], &cut.to_be_bytes()].concat())
        })
        .filter(|cut| first < &cut[..] && &cut[..] <= last)
        .collect();
    split_points.dedup();
    split_points
}

impl ScanCursor for Cursor {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        let before = rows.len();
        loop {
            let visited = self.visit(limit, &mut |key, value| {
                let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                rows.push(StoredRow { key, value });
                Ok(())
            })?;
            if !visited.more || rows.len() > before || limit == 0 {
                return Ok(visited.more);
            }
        }
    }

    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let mut progress = Progress { limit, taken: 0, looked_at: 0, read_bytes: 0 };
        let result = loop {
            if self.done || self.left == Some(0) {
                break Ok(false);
            }
            if progress.is_enough() {
                break Ok(true);
            }
            if matches!(self.source, Source::Unknown) {
                match self.open_source() {
                    Ok(true) => {}
                    other => break other,
                }
            }
            match self.visit_source(&mut progress, visitor) {
                Ok(true) => self.end_source(),
                Ok(false) => {}
                Err(error) => break Err(error),
            }
        };
        self.metrics.read_bytes.increment(progress.read_bytes);
        if matches!(result, Ok(true)) {
            // The caller may keep the cursor idle for a long time. Detach the engine view, so that
            // the view does not keep the memtables of later writes in memory meanwhile.
            self.snapshot.detach();
        }
        result.map(|more| Visited { more, looked_at: progress.looked_at })
    }

    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        if self.done || self.left.is_some() || parts < 2 {
            return Ok(vec![self]);
        }
        let (mut start, mut end) = (self.start.clone(), self.end.clone());
        if !self.at.is_empty() {
            match self.direction {
                Direction::Ascending => start = [&self.at[..], &[0]].concat().into(),
                Direction::Descending => end = Bytes::copy_from_slice(&self.at),
            }
        }
        let first = self.first_key(&start, &end, Direction::Ascending)?;
        let last = self.first_key(&start, &end, Direction::Descending)?;
        self.snapshot.detach();
        if first >= last {
            return Ok(vec![self]);
        }
        let mut bounds = vec![start];
        bounds.extend(split_points(&first, &last, parts));
        bounds.push(end);
        let mut scans: Vec<Box<dyn ScanCursor>> =
            bounds.windows(2).map(|pair| self.part(pair[0].clone(), pair[1].clone())).collect();
        if self.direction == Direction::Descending {
            scans.reverse();
        }
        Ok(scans)
    }
}

/// The counters of one `visit` call.
struct Progress {
    limit: usize,
    taken: usize,
    looked_at: usize,
    read_bytes: u64,
}

impl Progress {
    fn is_enough(&self) -> bool {
        self.taken >= self.limit || self.looked_at >= LOOKED_AT_MAX.get()
    }
}

impl Cursor {
    /// Visits rows of the current source. Returns `true` when it is exhausted.
    fn visit_source(
        &mut self,
        progress: &mut Progress,
        visitor: Visitor<'_>,
    ) -> Result<bool, ReadError> {
        match self.source {
            Source::Unknown => Ok(true),
            Source::Span { .. } => self.visit_span(progress, visitor),
            Source::Engine { .. } => self.visit_engine(progress, visitor),
        }
    }

    fn visit_span(
        &mut self,
        progress: &mut Progress,
        visitor: Visitor<'_>,
    ) -> Result<bool, ReadError> {
        let Source::Span { span, at, until } = &mut self.source else { return Ok(true) };
        let snapshot = self.snapshot.as_ref();
        let filter = self.filter.as_deref();
        let (mut last, mut lower) = (None, None);
        let result = loop {
            if at == until {
                break Ok(true);
            }
            if progress.is_enough() || self.left == Some(0) {
                break Ok(false);
            }
            let index = match self.direction {
                Direction::Ascending => *at,
                Direction::Descending => *at - 1,
            };
            match self.direction {
                Direction::Ascending => *at += 1,
                Direction::Descending => *at -= 1,
            }
            last = Some(index);
            let (key, stored) = span.row(index);
            progress.looked_at += 1;
            progress.read_bytes += (key.len() + stored.len()) as u64;
            self.tombstones.take_if(|leading| !leading.push(snapshot, key, stored));
            // Choose how to find an older version of a row. The cached rows may be newer than the
            // scan's engine view, so the view may still contain a row that a range tombstone has
            // since deleted. If the snapshot has range tombstones, the lookup must therefore check
            // them.
            let find_older = |view: &dyn KvView, key: &[u8], tau| match snapshot.deletions() {
                Some(deletions) => as_of_under(deletions, view, key, tau),
                None if span.sequence() <= snapshot.sequence() => superseded(view, key, tau),
                None => as_of(view, key, tau),
            };
            match visit_row(snapshot, find_older, key, stored, filter, visitor) {
                Err(error) => break Err(error),
                Ok(false) => {}
                Ok(true) => {
                    progress.taken += 1;
                    self.left = self.left.map(|left| left - 1);
                }
            }
            lower = self.run.as_mut().and_then(|run| run.push(snapshot, key, stored));
            if lower.is_some() {
                break Ok(false);
            }
        };
        if let Some(index) = last {
            self.at.clear();
            self.at.extend_from_slice(span.row(index).0);
        }
        if let Some(lower) = lower {
            (self.end, self.source) = (lower, Source::Unknown);
        }
        result
    }

    fn visit_engine(
        &mut self,
        progress: &mut Progress,
        visitor: Visitor<'_>,
    ) -> Result<bool, ReadError> {
        let Source::Engine { pairs, .. } = &mut self.source else { return Ok(true) };
        let snapshot = self.snapshot.as_ref();
        let filter = self.filter.as_deref();
        loop {
            if progress.is_enough() || self.left == Some(0) {
                return Ok(false);
            }
            let Some((key, stored)) = pairs.next()? else {
                return Ok(true);
            };
            progress.looked_at += 1;
            if let Some(range) = snapshot.deleting(key, stored).filter(|one| !one.is_mixed()) {
                match self.direction {
                    Direction::Ascending => self.start = range.end.clone(),
                    Direction::Descending => self.end = range.start.clone(),
                }
                (self.source, self.copy, self.tombstones) = (Source::Unknown, None, None);
                self.run = None;
                return Ok(false);
            }
            progress.read_bytes += (key.len() + stored.len()) as u64;
            self.tombstones.take_if(|leading| !leading.push(snapshot, key, stored));
            self.at.clear();
            self.at.extend_from_slice(key);
            if let Some(copy) = &mut self.copy {
                copy.push(key, stored);
            } else if let Some(rows) = &mut self.before_copy {
                match rows.checked_sub(1) {
                    Some(fewer) => *rows = fewer,
                    None => {
                        self.before_copy = None;
                        let after = successor(key);
                        self.copy = snapshot.cache().copy(&after, &self.end, snapshot);
                    }
                }
            }
            if visit_row(snapshot, superseded, key, stored, filter, visitor)? {
                progress.taken += 1;
                self.left = self.left.map(|left| left - 1);
            }
            if let Some(lower) = self.run.as_mut().and_then(|run| run.push(snapshot, key, stored)) {
                (self.end, self.source) = (lower, Source::Unknown);
                return Ok(false);
            }
        }
    }
}

/// Passes a row to the visitor, if the snapshot sees a version of the row and that version passes
/// the filter. `stored` is the row's newest version. If it is too new for the snapshot,
/// `find_older` looks up an older one. `find_older` is normally [`as_of`]. The cheaper
/// [`superseded`] is enough if the scan's engine view already includes the write of `stored`.
fn visit_row(
    snapshot: &ScanSnapshot,
    find_older: impl Fn(&dyn KvView, &[u8], Timestamp) -> Result<Option<Bytes>, EngineError>,
    key: &[u8],
    stored: &[u8],
    filter: Option<&dyn RowFilter>,
    visitor: Visitor<'_>,
) -> Result<bool, ReadError> {
    let (written_at, value) = split_latest(stored)?;
    let older;
    let value = if written_at <= snapshot.tau() {
        value
    } else {
        older = find_older(snapshot.view()?, key, snapshot.tau())?;
        older.as_deref()
    };
    let Some(value) = value.filter(|_| snapshot.deleting(key, stored).is_none()) else {
        return Ok(false);
    };
    let replaced;
    let value = match filter {
        None => value,
        Some(filter) => match filter.apply(key, value).map_err(ReadError::Filter)? {
            Filtered::Drop => return Ok(false),
            Filtered::Keep => value,
            Filtered::Replace(other) => {
                replaced = other;
                &replaced
            }
        },
    };
    visitor(key, value).map_err(ReadError::Filter)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_split_points_ascend_within_the_key_range() {
        let key = |number: u32| [b"table".as_slice(), &number.to_be_bytes()].concat();
        let found = split_points(&key(10), &key(1010), 4);
        let expected: Vec<u32> = vec![260, 510, 760];
        let numbers: Vec<u32> = found
            .iter()
            .map(|cut| u32::from_be_bytes(cut[5..9].try_into().expect("four bytes")))
            .collect();
        assert_eq!(numbers, expected);
        assert!(found.is_sorted());
        assert!(split_points(&key(1), &key(1), 8).is_empty());
        assert!(
            split_points(b"a", b"a\0", 8)
                .iter()
                .all(|cut| cut[..] > b"a"[..] && cut[..] <= b"a\0"[..])
        );
        assert!(split_points(b"", &[0xFF; 12], 64).len() == 63);
    }
}
