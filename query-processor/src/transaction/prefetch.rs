//! Remembers what was read from storage in a batch, so that the reads for each row need no request.
//!
//! These are answers of storage at a timestamp, which never change. A read that uses one is still
//! recorded, and still sees the transaction's own writes.

mod serial_keys;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::paging::{PageSource, PagedCursor, Rows};
use protocol::pushdown::{Pushdown, RangeReads, RangeRows};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use types::SqlResult;

use self::serial_keys::SerialKeys;
use crate::errors;

/// A batch's values are kept up to this size.
pub(super) const PREFETCHED_BYTES: Threshold = Threshold::new(4 << 20, 64..=4_096);
/// The estimated memory for a prefetched key or range, apart from its bytes.
const ENTRY_BYTES: usize = 128;
/// The most rows that are read at once after the prefetched start of a range.
const CONTINUED_ROWS: usize = 256;

/// A key, a timestamp, and the value that the key then has.
type Value = (Bytes, Timestamp, Option<Bytes>);

/// Rows that were read ahead from another process or node.
#[derive(Default)]
pub(super) struct Prefetched(Option<Box<Generations>>);

/// When a batch arrives and `newer` has half of [`PREFETCHED_BYTES`], it replaces `older`. So the rows
/// that index entries point to do not displace those entries.
#[derive(Default)]
struct Generations {
    newer: Generation,
    older: Generation,
    expected_locks: ExpectedLocks,
    serial_keys: SerialKeys,
}

#[derive(Default)]
struct Generation {
    values: HashMap<Bytes, (Timestamp, Option<Bytes>)>,
    ranges: HashMap<(Bytes, Bytes), Scanned>,
    bytes: usize,
}

/// The first rows of a scan without a filter.
pub(super) struct Scanned {
    tau: Timestamp,
    direction: Direction,
    /// Whether the range may have more rows.
    pub more: bool,
    pub rows: Vec<StoredRow>,
}

/// Rows that will be locked one at a time, and whose changes are looked up together.
#[derive(Default)]
pub(super) struct ExpectedLocks {
    pub keys: Vec<Bytes>,
    /// An interval `(before, after]`, and those of `keys` that have not changed in it.
    pub unchanged: Option<((Timestamp, Timestamp), HashSet<Bytes>)>,
}

fn size_bytes(row: &StoredRow) -> usize {
    row.key.len() + row.value.len() + ENTRY_BYTES
}

impl Prefetched {
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    fn make_room(&mut self) -> &mut Generation {
        let all = self.0.get_or_insert_default();
        if all.newer.bytes >= PREFETCHED_BYTES.get() / 2 {
            all.older = std::mem::take(&mut all.newer);
        }
        &mut all.newer
    }

    fn generations(&self) -> impl Iterator<Item = &Generation> {
        self.0.iter().flat_map(|all| [&all.newer, &all.older])
    }

    /// Leaves out the values that exceed `room` bytes.
    pub(super) fn add_values(
        &mut self,
        values: impl ExactSizeIterator<Item = Value>,
        mut room: usize,
    ) {
        if values.len() == 0 {
            return;
        }
        let known = self.make_room();
        for (key, tau, value) in values {
            let bytes = key.len() + ENTRY_BYTES + value.as_ref().map_or(0, Bytes::len);
            if let Some(value) = &value {
                if value.len() >= room {
                    continue;
                }
                room = room.saturating_sub(bytes);
            }
            known.bytes += bytes;
            known.values.insert(key, (tau, value));
        }
    }

    pub(super) fn add_ranges(&mut self, reads: RangeReads, tau: Timestamp, found: RangeRows) {
        let known = self.make_room();
        let RangeReads { ranges, direction, limit, .. } = reads;
        for (range, rows) in ranges.into_iter().zip(found) {
            let Some(rows) = rows else { continue };
            known.bytes += range.0.len() + range.1.len() + ENTRY_BYTES;
            known.bytes += rows.iter().map(size_bytes).sum::<usize>();
            let more = limit.is_some_and(|limit| rows.len() as u64 >= limit);
            known.ranges.insert(range, Scanned { tau, direction, more, rows });
        }
    }

    pub(super) fn expected_locks(&mut self) -> &mut ExpectedLocks {
        &mut self.0.get_or_insert_default().expected_locks
    }

    pub(super) fn serial_keys(&mut self) -> &mut SerialKeys {
        &mut self.0.get_or_insert_default().serial_keys
    }

    pub(super) fn has_values(&self) -> bool {
        self.generations().any(|known| !known.values.is_empty())
    }

    /// The value of `key` at `tau`, which may be that it has none, if it is known.
    pub(super) fn value(&self, key: &[u8], tau: Timestamp) -> Option<Option<Bytes>> {
        let mut known = self.generations().filter_map(|known| known.values.get(key));
        known.find(|(at, _)| *at == tau).map(|(_, value)| value.clone())
    }

    /// The value of `key` at some timestamp.
    pub(super) fn any_value(&self, key: &[u8]) -> Option<Bytes> {
        self.generations().find_map(|known| known.values.get(key))?.1.clone()
    }

    pub(super) fn range(
        &self,
        (start, end): (&Bytes, &Bytes),
        tau: Timestamp,
        direction: Direction,
    ) -> Option<&Scanned> {
        let with_ranges = self.generations().filter(|known| !known.ranges.is_empty());
        let mut known = with_ranges.filter_map(|one| one.ranges.get(&(start.clone(), end.clone())));
        known.find(|known| known.tau == tau && known.direction == direction)
    }

    /// The first stored rows for `request`, before its filter.
    pub(super) fn rows(&self, request: &ScanRequest) -> Option<Rows> {
        let known = self.range((&request.start, &request.end), request.tau, request.direction)?;
        Some(Rows { more: known.more, rows: known.rows.iter().cloned().collect() })
    }
}

/// Returns prefetched rows, and reads storage only if the scan goes on after them.
struct Continued {
    first: Option<Rows>,
    storage: Arc<dyn ReadStorage>,
    rest: Option<Box<dyn ScanCursor>>,
}

impl PageSource for Continued {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let cursor = match &mut self.rest {
            Some(cursor) => cursor,
            closed => {
                let unfiltered = ScanRequest { filter: None, limit: None, ..rest.clone() };
                closed.insert(self.storage.scan(unfiltered)?)
            }
        };
        let mut found = Vec::new();
        let more = cursor.next_batch(&mut found, CONTINUED_ROWS.min(rows as usize))?;
        Ok(Rows { more, rows: VecDeque::from(found) })
    }

    fn push_down(&mut self, _: Pushdown) -> bool {
        false
    }

    fn cut(&self, _: &ScanRequest, _: u32) -> Result<Vec<Bytes>, ReadError> {
        Ok(Vec::new())
    }

    fn duplicate(&self) -> Continued {
        Continued { first: None, storage: Arc::clone(&self.storage), rest: None }
    }
}

/// A scan that begins with prefetched rows, with the filter and the limit of `request`.
pub(super) fn cursor(
    storage: &Arc<dyn ReadStorage>,
    first: Rows,
    request: ScanRequest,
) -> Box<dyn ScanCursor> {
    let source = Continued { first: Some(first), storage: Arc::clone(storage), rest: None };
    Box::new(PagedCursor::new(source, request))
}

/// What storage has for the unique keys of a batch of rows.
#[derive(Default)]
pub(super) struct CheckedKeys {
    /// Sorted by key and timestamp.
    keys: Vec<Value>,
    /// The position after the last match. Keys are often checked in ascending order.
    next: usize,
}

impl CheckedKeys {
    /// Looks up `keys[i]` in storage at `timestamps[i]`, for each `i`. The rows that are present in remote
    /// storage are returned separately. Local ones are kept up to [`PREFETCHED_BYTES`].
    pub(super) fn look_up(
        storage: &dyn ReadStorage,
        keys: &[Bytes],
        timestamps: &[Timestamp],
    ) -> SqlResult<(CheckedKeys, Vec<Value>)> {
        let (mut remote, is_remote) = (Vec::new(), storage.is_remote());
        let (mut known, mut rest, mut bytes) = (Vec::with_capacity(keys.len()), keys, 0);
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            let values = storage.multi_get(keys, same[0]).map_err(errors::from_read)?;
            for (key, value) in keys.iter().zip(values) {
                bytes += value.as_ref().map_or(0, Bytes::len);
                if value.is_some() && is_remote {
                    remote.push((key.clone(), same[0], value));
                } else if value.is_none() || bytes <= PREFETCHED_BYTES.get() {
                    known.push((key.clone(), same[0], value));
                }
            }
        }
        known.sort_unstable_by(|left, right| (&left.0, left.1).cmp(&(&right.0, right.1)));
        Ok((CheckedKeys { keys: known, next: 0 }, remote))
    }

    /// The value of `key` at `tau`, which may be that it has none, if it is known.
    pub(super) fn value(&mut self, key: &[u8], tau: Timestamp) -> Option<Option<Bytes>> {
        let compare = |(known, at, _): &Value| (&known[..], *at).cmp(&(key, tau));
        let position = match self.keys.get(self.next) {
            Some(next) if compare(next).is_eq() => self.next,
            _ => self.keys.binary_search_by(compare).ok()?,
        };
        self.next = position + 1;
        Some(self.keys[position].2.clone())
    }

    /// The value of `key` at some timestamp.
    pub(super) fn any_value(&self, key: &[u8]) -> Option<Bytes> {
        let position = self.keys.binary_search_by(|(known, ..)| known[..].cmp(key)).ok()?;
        self.keys[position].2.clone()
    }
}
