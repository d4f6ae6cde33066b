//! Scans a key range as of a timestamp.
//!
//! The cursor iterates over the key space `Latest`, which holds the newest version of every key.
//! Only a row that is newer than the snapshot needs a lookup among the [superseded
//! versions](crate::undo).
//!
//! Each call reads one engine view, which isolates it from concurrent writes. Between calls the
//! cursor owns only its position and a pin of its timestamp; see [`crate::scan_snapshot`].

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::storage::{
    Direction, Filtered, ReadError, RowFilter, ScanCursor, ScanRequest, SnapshotPin, StoredRow,
    Visited, Visitor,
};
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KeyRange, KvView, Space};
use crate::layout::split_latest;
use crate::range_deletions::DeletionSet;
use crate::scan_snapshot::OpenScan;
use crate::scattered::{Replicas, Scattered};
use crate::storage::Storage;
use crate::undo::superseded;

/// The most rows examined in one call, so that the caller can check for cancellation.
const LOOKED_AT_MAX: Threshold = Threshold::new(16 << 10, 1..=16);
/// A call ends early once it has returned this many bytes, because a caller may copy all its rows.
const TAKEN_BYTES_MAX: Threshold = Threshold::new(4 << 20, 256..=64 << 10);
/// When a scan is split into parts, the split keys are interpolated from this many bytes after the
/// keys' common prefix.
const CUT_BYTES: usize = 8;

impl From<EngineError> for ReadError {
    fn from(error: EngineError) -> ReadError {
        match error {
            EngineError::Corrupt(what) | EngineError::BadBlock { reason: what, .. } => {
                ReadError::Corrupt(what)
            }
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
    storage: Arc<Storage>,
    /// What remains to be read, apart from the keys up to `at`.
    rest: ScanRequest,
    /// The last key examined in the current view.
    at: Option<Vec<u8>>,
    /// The slots that must be held whenever a view is opened.
    needed: SlotSet,
    /// `None` once the scan has ended, which an error also does.
    pin: Option<SnapshotPin>,
    /// The id of the view among the paused scans.
    paused: Option<u64>,
    /// Where the scan continues if this node drops a needed slot or meets a bad block, and the scan
    /// that does so.
    replicas: Option<Arc<dyn Replicas>>,
    remote: Option<Box<dyn ScanCursor>>,
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.take_view();
    }
}

impl Cursor {
    /// `pin` must hold the timestamp of `request`.
    pub fn new(
        storage: Arc<Storage>,
        request: ScanRequest,
        needed: SlotSet,
        pin: SnapshotPin,
    ) -> Cursor {
        let (at, paused, replicas, remote) = Default::default();
        Cursor { storage, rest: request, at, needed, pin: Some(pin), paused, replicas, remote }
    }

    /// Without `replicas`, the scan fails with [`ReadError::NotHeld`] if a needed slot is dropped.
    pub fn continuing_on(mut self, replicas: Arc<dyn Replicas>) -> Cursor {
        self.replicas = Some(replicas);
        self
    }

    fn rest_on(&self, replicas: &Arc<dyn Replicas>) -> Box<dyn ScanCursor> {
        let (here, replicas) = (Arc::clone(&self.storage), Arc::clone(replicas));
        Scattered { here, replicas }.merged_scan(self.rest.clone())
    }

    fn take_view(&mut self) -> Option<OpenScan> {
        self.storage.paused_scans.resume(self.paused.take()?)
    }

    /// Removes the examined keys from the range.
    fn narrow(&mut self) {
        let (Some(at), rest) = (self.at.take(), &mut self.rest) else { return };
        match rest.direction {
            Direction::Ascending if at >= rest.start => {
                rest.start = [&at[..], &[0]].concat().into()
            }
            Direction::Descending if at < rest.end => rest.end = at.into(),
            Direction::Ascending | Direction::Descending => {}
        }
    }

    fn open_view(&mut self) -> Result<OpenScan, ReadError> {
        self.narrow();
        let releases = self.storage.paused_scans.releases();
        let snapshot = self.storage.snapshot_for(&self.rest, self.needed)?;
        Ok(OpenScan { snapshot, pairs: None, releases })
    }

    /// A cursor for `start..end`, which must lie within this scan's range.
    fn part(&self, start: Bytes, end: Bytes) -> Box<dyn ScanCursor> {
        let (storage, request) = (&self.storage, ScanRequest { start, end, ..self.rest.clone() });
        let pin = storage.pin_for_scan(request.tau);
        let mut part = Cursor::new(Arc::clone(storage), request, self.needed, pin);
        part.replicas.clone_from(&self.replicas);
        Box::new(part)
    }

    /// Ascending keys that divide the remaining stored rows into at most `parts` parts.
    pub fn split_keys(&mut self, parts: usize) -> Result<Vec<Bytes>, ReadError> {
        let snapshot = self.open_view()?.snapshot;
        let ScanRequest { start, end, tau, .. } = &self.rest;
        if start >= end {
            return Ok(Vec::new());
        }
        let first_key = |direction| {
            let mut pairs = snapshot.view().live_range(start, end, direction, *tau);
            pairs.next().map(|pair| pair.map(|(key, _)| key.to_vec()).unwrap_or_default())
        };
        let (first, last) = (first_key(Direction::Ascending)?, first_key(Direction::Descending)?);
        Ok(if first < last { split_points(&first, &last, parts) } else { Vec::new() })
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
        if let Some(remote) = &mut self.remote {
            return remote.visit(limit, visitor);
        }
        if self.pin.is_none() || self.rest.limit == Some(0) {
            self.pin = None;
            return Ok(Visited { more: false, looked_at: 0 });
        }
        self.storage.check_trusted(&self.rest.end)?;
        let opened = self.take_view().map_or_else(|| self.open_view(), Ok);
        let mut open = match (opened, &self.replicas) {
            (Err(ReadError::NotHeld), Some(replicas)) => {
                let remote = self.rest_on(replicas);
                return self.remote.insert(remote).visit(limit, visitor);
            }
            (opened, _) => opened?,
        };
        let (looked_at_max, room_bytes) = (LOOKED_AT_MAX.get(), TAKEN_BYTES_MAX.get());
        let mut progress = Progress { limit, looked_at_max, room_bytes, ..Progress::default() };
        let mut result = Ok(true);
        while matches!(result, Ok(true)) && !progress.is_enough() {
            result = self.visit_pairs(&mut open, &mut progress, visitor);
        }
        self.storage.metrics.read_bytes.increment(progress.read_bytes);
        if let (Err(ReadError::Corrupt(_)), Some(unread), Some(replicas)) =
            (&result, progress.unread, &self.replicas)
        {
            match self.rest.direction {
                Direction::Ascending => self.rest.start = unread.start,
                Direction::Descending => self.rest.end = unread.end.expect("the scan has an end"),
            }
            self.remote = Some(self.rest_on(replicas));
            return Ok(Visited { more: true, looked_at: progress.looked_at });
        }
        match result {
            Ok(true) => self.paused = self.storage.paused_scans.pause(open),
            Ok(false) | Err(_) => self.pin = None,
        }
        result.map(|more| Visited { more, looked_at: progress.looked_at })
    }

    fn last_examined(&self) -> Option<&[u8]> {
        self.at.as_deref().filter(|_| self.remote.is_none())
    }

    fn split(mut self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        if self.pin.is_none() || self.remote.is_some() || self.rest.limit.is_some() || parts < 2 {
            return Ok(vec![self]);
        }
        let split_keys = match self.split_keys(parts) {
            Err(ReadError::NotHeld | ReadError::Corrupt(_)) => Vec::new(),
            found => found?,
        };
        if split_keys.is_empty() {
            return Ok(vec![self]);
        }
        let mut bounds = vec![self.rest.start.clone()];
        bounds.extend(split_keys);
        bounds.push(self.rest.end.clone());
        let mut scans: Vec<Box<dyn ScanCursor>> = bounds
            .array_windows()
            .map(|[start, end]| self.part(start.clone(), end.clone()))
            .collect();
        if self.rest.direction == Direction::Descending {
            scans.reverse();
        }
        Ok(scans)
    }
}

/// The counters of one `visit` call.
#[derive(Default)]
struct Progress {
    limit: usize,
    looked_at_max: usize,
    room_bytes: usize,
    taken: usize,
    looked_at: usize,
    read_bytes: u64,
    /// The keys at which a read has failed. All rows before them were visited.
    unread: Option<KeyRange>,
}

impl Progress {
    fn is_enough(&self) -> bool {
        self.taken >= self.limit || self.looked_at >= self.looked_at_max || self.room_bytes == 0
    }
}

impl Cursor {
    /// Visits rows until `progress` is enough, the scan ends, or it has to skip a deleted range.
    /// Returns whether there may be more rows.
    fn visit_pairs(
        &mut self,
        open: &mut OpenScan,
        progress: &mut Progress,
        visitor: Visitor<'_>,
    ) -> Result<bool, ReadError> {
        let (snapshot, rest) = (&open.snapshot, &mut self.rest);
        let (tau, direction) = (rest.tau, rest.direction);
        let pairs = match &mut open.pairs {
            Some(pairs) => pairs,
            None if rest.start >= rest.end => return Ok(false),
            closed => {
                closed.insert(snapshot.view().live_range(&rest.start, &rest.end, direction, tau))
            }
        };
        loop {
            let (key, stored) = match pairs.next() {
                Ok(Some(pair)) => pair,
                Ok(None) => return Ok(false),
                Err(error) => {
                    progress.unread = pairs.unread();
                    return Err(error.into());
                }
            };
            progress.looked_at += 1;
            progress.read_bytes += (key.len() + stored.len()) as u64;
            let (written_at, newest) = split_latest(stored)?;
            let older;
            let value = match snapshot.deleting(key, written_at) {
                Some(range) if !range.is_mixed() => {
                    match direction {
                        Direction::Ascending => rest.start = range.end.clone(),
                        Direction::Descending => rest.end = range.start.clone(),
                    }
                    key.clone_into(self.at.get_or_insert_default());
                    open.pairs = None;
                    return Ok(true);
                }
                Some(_) => None,
                None if written_at <= tau => newest,
                None => {
                    older =
                        superseded(snapshot.view(), key, written_at, tau).inspect_err(|_| {
                            let end = [key, &[0]].concat();
                            progress.unread =
                                Some(KeyRange::all(Space::Latest).within(key, Some(&end)));
                        })?;
                    older.as_deref()
                }
            };
            if let Some(value) = value
                && visit_row(key, value, rest.filter.as_deref(), visitor)?
            {
                progress.taken += 1;
                progress.room_bytes = progress.room_bytes.saturating_sub(value.len());
                rest.limit = rest.limit.map(|left| left - 1);
                if rest.limit == Some(0) {
                    return Ok(false);
                }
            }
            if progress.is_enough() {
                key.clone_into(self.at.get_or_insert_default());
                return Ok(true);
            }
        }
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
