//! Scans a key range as of a timestamp.
//!
//! The cursor iterates over the key space `Latest`, which holds the newest version of every key.
//! Only a row that is newer than the snapshot needs a lookup among the [superseded
//! versions](crate::undo).
//!
//! The cursor reads an engine view, which isolates the scan from concurrent writes and garbage
//! collection. The parts of a split scan share one view.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::{
    Direction, Filtered, ReadError, RowFilter, ScanCursor, StoredRow, Visited, Visitor,
};
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvView, Pairs, Space};
use crate::layout::split_latest;
use crate::range_deletions::DeletionSet;
use crate::scan_snapshot::ScanSnapshot;
use crate::storage_metrics::StorageMetrics;
use crate::undo::superseded;

/// The most rows examined in one call, so that the caller can check for cancellation.
const LOOKED_AT_MAX: Threshold = Threshold::new(16 << 10, 1..=16);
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

/// Returns the newest version of `key` at or before `tau` in `view`, and applies the range
/// tombstones in `deletions`.
///
/// `Latest` must be read again even if the caller already has the row. The caller may have read the
/// row outside the view, and so may hold a version that is newer than the view.
pub fn as_of(
    view: &dyn KvView,
    deletions: Option<&DeletionSet>,
    key: &[u8],
    tau: Timestamp,
) -> Result<Option<Bytes>, EngineError> {
    let Some(stored) = view.get(Space::Latest, key)? else {
        return Ok(None);
    };
    let (written_at, value) = split_latest(&stored)?;
    if written_at > tau {
        return superseded(view, key, written_at, tau);
    }
    let is_deleted = deletions.is_some_and(|set| set.deleting(key, written_at, tau).is_some());
    Ok(value.filter(|_| !is_deleted).map(|value| stored.slice_ref(value)))
}

/// An MVCC scan.
pub struct Cursor {
    snapshot: Arc<ScanSnapshot>,
    /// The stream of `start..end`, once it is open.
    pairs: Option<Pairs>,
    direction: Direction,
    filter: Option<Arc<dyn RowFilter>>,
    start: Bytes,
    end: Bytes,
    /// The last key examined before the most recent pause; `None` before the first.
    at: Option<Vec<u8>>,
    /// The remaining row limit, if any.
    left: Option<u64>,
    done: bool,
    metrics: Arc<StorageMetrics>,
}

impl Cursor {
    pub fn new(
        snapshot: Arc<ScanSnapshot>,
        request: protocol::storage::ScanRequest,
        metrics: Arc<StorageMetrics>,
    ) -> Cursor {
        Cursor {
            snapshot,
            pairs: None,
            direction: request.direction,
            filter: request.filter,
            start: request.start,
            end: request.end,
            at: None,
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
        Box::new(Cursor::new(Arc::clone(&self.snapshot), request, Arc::clone(&self.metrics)))
    }

    /// Ascending keys that divide the stored rows of `start..end` into at most `parts` parts.
    pub fn split_keys(
        &self,
        start: &[u8],
        end: &[u8],
        parts: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        let first = self.first_key(start, end, Direction::Ascending)?;
        let last = self.first_key(start, end, Direction::Descending)?;
        Ok(if first < last { split_points(&first, &last, parts) } else { Vec::new() })
    }

    /// Returns the first key of `start..end` in the order of `direction`, or an empty key if the
    /// range has none.
    fn first_key(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
    ) -> Result<Vec<u8>, ReadError> {
        let mut pairs = self.snapshot.view().live_range(start, end, direction, self.snapshot.tau());
        Ok(pairs.next()?.map(|(key, _)| key.to_vec()).unwrap_or_default())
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
        let looked_at_max = LOOKED_AT_MAX.get();
        let mut progress = Progress { limit, looked_at_max, taken: 0, looked_at: 0, read_bytes: 0 };
        let result = loop {
            if self.done || self.left == Some(0) {
                break Ok(false);
            }
            if progress.is_enough() {
                break Ok(true);
            }
            if let Err(error) = self.visit_pairs(&mut progress, visitor) {
                break Err(error);
            }
        };
        self.metrics.read_bytes.increment(progress.read_bytes);
        if matches!(result, Ok(true)) {
            // The caller may keep the cursor idle for a long time. Detach the engine view, so that
            // the view does not keep the memtables of later writes in memory meanwhile.
            self.snapshot.view().detach();
        }
        result.map(|more| Visited { more, looked_at: progress.looked_at })
    }

    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        if self.done || self.left.is_some() || parts < 2 {
            return Ok(vec![self]);
        }
        let (mut start, mut end) = (self.start.clone(), self.end.clone());
        if let Some(at) = &self.at {
            match self.direction {
                Direction::Ascending => start = start.max([&at[..], &[0]].concat().into()),
                Direction::Descending => end = end.min(Bytes::copy_from_slice(at)),
            }
        }
        let split_keys = self.split_keys(&start, &end, parts)?;
        self.snapshot.view().detach();
        if split_keys.is_empty() {
            return Ok(vec![self]);
        }
        let mut bounds = vec![start];
        bounds.extend(split_keys);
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
    looked_at_max: usize,
    taken: usize,
    looked_at: usize,
    read_bytes: u64,
}

impl Progress {
    fn is_enough(&self) -> bool {
        self.taken >= self.limit || self.looked_at >= self.looked_at_max
    }
}

impl Cursor {
    /// Visits rows until `progress` is enough, the scan ends, or it has to skip a deleted range.
    fn visit_pairs(
        &mut self,
        progress: &mut Progress,
        visitor: Visitor<'_>,
    ) -> Result<(), ReadError> {
        let (snapshot, tau) = (self.snapshot.as_ref(), self.snapshot.tau());
        let pairs = match &mut self.pairs {
            Some(pairs) => pairs,
            None if self.start >= self.end => {
                self.done = true;
                return Ok(());
            }
            closed => closed.insert(snapshot.view().live_range(
                &self.start,
                &self.end,
                self.direction,
                tau,
            )),
        };
        while let Some((key, stored)) = pairs.next()? {
            progress.looked_at += 1;
            progress.read_bytes += (key.len() + stored.len()) as u64;
            let (written_at, newest) = split_latest(stored)?;
            let older;
            let value = match snapshot.deleting(key, written_at) {
                Some(range) if !range.is_mixed() => {
                    match self.direction {
                        Direction::Ascending => self.start = range.end.clone(),
                        Direction::Descending => self.end = range.start.clone(),
                    }
                    self.pairs = None;
                    return Ok(());
                }
                Some(_) => None,
                None if written_at <= tau => newest,
                None => {
                    older = superseded(snapshot.view(), key, written_at, tau)?;
                    older.as_deref()
                }
            };
            if let Some(value) = value
                && visit_row(key, value, self.filter.as_deref(), visitor)?
            {
                progress.taken += 1;
                self.left = self.left.map(|left| left - 1);
                if self.left == Some(0) {
                    return Ok(());
                }
            }
            if progress.is_enough() {
                key.clone_into(self.at.get_or_insert_default());
                return Ok(());
            }
        }
        self.done = true;
        Ok(())
    }
}

/// Passes a row to the visitor if it passes the filter, and returns whether it did.
#[inline]
fn visit_row(
    key: &[u8],
    value: &[u8],
    filter: Option<&dyn RowFilter>,
    visitor: Visitor<'_>,
) -> Result<bool, ReadError> {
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
