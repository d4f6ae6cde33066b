//! Remembers what was read from storage in a batch, so that the reads for each row need no request.
//!
//! These are answers of storage at a timestamp, which never change. A read that uses one is still
//! recorded, and still sees the transaction's own writes.

use std::collections::HashMap;

use bytes::Bytes;
use commit::overlay::{Empty, Overlay};
use protocol::Timestamp;
use protocol::pushdown::{RangeReads, RangeRows};
use protocol::storage::{Direction, ReadStorage, ScanCursor, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use types::SqlResult;

use crate::errors;

/// Prefetched rows are forgotten when a batch arrives and they have this many bytes. A batch's values
/// are kept up to the same size.
pub(super) const PREFETCHED_BYTES: Threshold = Threshold::new(4 << 20, 64..=4_096);
/// The number of rows from which their size is estimated.
pub(super) const FIRST_ROWS: usize = 16;
/// The estimated memory for a prefetched key or range, apart from its bytes.
const ENTRY_BYTES: usize = 128;

type Values = Vec<(StoredRow, Timestamp)>;

/// Rows that were read ahead from another process or node.
#[derive(Default)]
pub(super) struct Prefetched {
    values: HashMap<Bytes, (Timestamp, Bytes)>,
    ranges: HashMap<(Bytes, Bytes), Scanned>,
    bytes: usize,
}

/// The complete result of a scan without a filter.
struct Scanned {
    tau: Timestamp,
    direction: Direction,
    limit: Option<u64>,
    rows: Vec<StoredRow>,
}

fn size_bytes(row: &StoredRow) -> usize {
    row.key.len() + row.value.len() + ENTRY_BYTES
}

impl Prefetched {
    pub(super) fn clear(&mut self) {
        if self.bytes > 0 {
            *self = Prefetched::default();
        }
    }

    fn make_room(&mut self) {
        if self.bytes >= PREFETCHED_BYTES.get() {
            self.clear();
        }
    }

    pub(super) fn add_values(&mut self, values: Values) {
        self.make_room();
        for (row, tau) in values {
            self.bytes += size_bytes(&row);
            self.values.insert(row.key, (tau, row.value));
        }
    }

    pub(super) fn add_ranges(&mut self, reads: RangeReads, tau: Timestamp, found: RangeRows) {
        self.make_room();
        let RangeReads { ranges, direction, limit } = reads;
        for (range, rows) in ranges.into_iter().zip(found) {
            let Some(rows) = rows else { continue };
            self.bytes += range.0.len() + range.1.len() + ENTRY_BYTES;
            self.bytes += rows.iter().map(size_bytes).sum::<usize>();
            self.ranges.insert(range, Scanned { tau, direction, limit, rows });
        }
    }

    pub(super) fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    pub(super) fn value(&self, key: &[u8], tau: Timestamp) -> Option<Bytes> {
        self.values.get(key).filter(|(at, _)| *at == tau).map(|(_, value)| value.clone())
    }

    /// The stored rows for `request`, before its filter. `is_unchanged` says that the transaction has
    /// not written in the range; otherwise the first rows may not be enough.
    pub(super) fn rows(&self, request: &ScanRequest, is_unchanged: bool) -> Option<Vec<StoredRow>> {
        if self.ranges.is_empty() {
            return None;
        }
        let known = self.ranges.get(&(request.start.clone(), request.end.clone()))?;
        let is_enough = known.limit.is_none()
            || known.limit == request.limit && request.filter.is_none() && is_unchanged;
        let is_same = known.tau == request.tau && known.direction == request.direction;
        (is_same && is_enough).then(|| known.rows.clone())
    }
}

/// A scan of prefetched rows, with the filter and the limit of `request`.
pub(super) fn cursor(rows: Vec<StoredRow>, request: ScanRequest) -> Box<dyn ScanCursor> {
    let rows = rows.into_iter().map(|row| Ok((row.key, Some(row.value))));
    Box::new(Overlay::new(Box::new(Empty), Box::new(rows), request))
}

#[derive(Default)]
pub(super) struct AbsentKeys {
    /// Keys that storage does not have, each with the timestamp at which it was looked up. Sorted.
    keys: Vec<(Bytes, Timestamp)>,
    /// The position after the last match. Keys are often checked in ascending order.
    next: usize,
}

impl AbsentKeys {
    /// Looks up `keys[i]` in storage at `timestamps[i]`, for each `i`, and returns the keys that
    /// are absent. If storage is remote, also returns the first rows that are present. The last result
    /// is the size of all values.
    pub(super) fn look_up(
        storage: &dyn ReadStorage,
        keys: &[Bytes],
        timestamps: &[Timestamp],
    ) -> SqlResult<(AbsentKeys, Values, usize)> {
        let mut room = if storage.is_remote() { PREFETCHED_BYTES.get() } else { 0 };
        let (mut present, mut bytes) = (Vec::new(), 0);
        let (mut absent, mut rest) = (Vec::with_capacity(keys.len()), keys);
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            let values = storage.multi_get(keys, same[0]).map_err(errors::from_read)?;
            for (key, value) in keys.iter().zip(values) {
                bytes += value.as_ref().map_or(0, |value| key.len() + value.len() + ENTRY_BYTES);
                match value {
                    None => absent.push((key.clone(), same[0])),
                    Some(value) if value.len() < room => {
                        let row = StoredRow { key: key.clone(), value };
                        room = room.saturating_sub(size_bytes(&row));
                        present.push((row, same[0]));
                    }
                    Some(_) => {}
                }
            }
        }
        absent.sort_unstable();
        Ok((AbsentKeys { keys: absent, next: 0 }, present, bytes))
    }

    pub(super) fn contains(&mut self, key: &[u8], tau: Timestamp) -> bool {
        let compare = |(known, at): &(Bytes, Timestamp)| (&known[..], *at).cmp(&(key, tau));
        let position = match self.keys.get(self.next) {
            Some(next) if compare(next).is_eq() => Ok(self.next),
            _ => self.keys.binary_search_by(compare),
        };
        position.inspect(|position| self.next = position + 1).is_ok()
    }
}
