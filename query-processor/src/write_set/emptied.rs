//! Tracks key ranges in which the transaction has deleted every row. Scans skip them, so a
//! transaction that consumes a queue table does not rescan the deleted rows.
//!
//! If a scan begins with many deleted rows, their key range is read from storage without the scan's
//! filter. If the range has no live row, it is recorded as empty. The record stays valid until a
//! row is written into the range, a deletion is rolled back, or a later snapshot has different
//! rows.

use std::ops::Range;

use bytes::Bytes;
use commit::overlay::Overlay;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadError, ScanCursor, ScanRequest};
use protocol::threshold::Threshold;

use super::{Step, WriteSet};

/// If a scan starts with at least this many consecutive deleted rows, their key range is recorded
/// as empty, so that later scans can skip it.
const LEAST_DELETIONS: Threshold = Threshold::new(16, 1..=4);
const RANGES_MAX: usize = 8;

/// A key range in which a read at `tau` finds no rows. This holds only for a read that sees the
/// transaction's own writes of all steps before `below`. Steps are like PostgreSQL's command ids.
struct Emptied {
    range: Range<Bytes>,
    direction: Direction,
    tau: Timestamp,
    below: Step,
}

#[derive(Default)]
pub struct EmptiedRanges {
    /// The ranges that are known to be empty, oldest first.
    ranges: Vec<Emptied>,
    /// One more than the latest step in which the transaction has written. Steps are like
    /// PostgreSQL's command ids.
    written_below: Step,
}

impl EmptiedRanges {
    pub fn note_write(&mut self, key: &Bytes, step: Step, is_deletion: bool) {
        self.written_below = self.written_below.max(step + 1);
        for known in self.ranges.iter_mut().filter(|one| !is_deletion && one.range.contains(key)) {
            match known.direction {
                Direction::Ascending => known.range.end = key.clone(),
                Direction::Descending => known.range.start = successor(key),
            }
        }
    }

    /// Forgets the empty ranges that may depend on deletions made in `step` or later. Steps are
    /// like PostgreSQL's command ids.
    pub fn forget_since(&mut self, step: Step) {
        self.ranges.retain(|known| known.below <= step);
    }

    fn add(&mut self, new: Emptied) {
        let is_apart = |known: &Emptied| {
            known.range.end <= new.range.start || new.range.end <= known.range.start
        };
        self.ranges.retain(is_apart);
        if self.ranges.len() == RANGES_MAX {
            self.ranges.remove(0);
        }
        self.ranges.push(new);
    }
}

fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Moves the start of a scan past `range`, if it starts inside the range.
fn skip(request: &mut ScanRequest, range: &Range<Bytes>) {
    match request.direction {
        Direction::Ascending if range.contains(&request.start) => {
            request.start = (&range.end).min(&request.end).clone();
        }
        Direction::Descending if range.start < request.end && request.end <= range.end => {
            request.end = (&range.start).max(&request.start).clone();
        }
        Direction::Ascending | Direction::Descending => {}
    }
}

impl WriteSet {
    /// Moves the start of a scan past rows that this transaction has deleted. This may leave the
    /// scan's range empty. The scan sees the writes that the transaction made before step `below`.
    /// `is_same(tau)` returns whether the stored rows at `tau` are the same as those at the scan's
    /// timestamp.
    pub fn skip_deleted(
        &mut self,
        request: &mut ScanRequest,
        below: Step,
        is_same: impl Fn(Timestamp) -> bool,
        scan: impl Fn(ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError>,
    ) -> Result<(), ReadError> {
        let whole = request.start.clone()..request.end.clone();
        for known in self.emptied.ranges.iter().filter(|one| one.below <= below && is_same(one.tau))
        {
            skip(request, &known.range);
        }
        // Do not record a new empty range if some of the transaction's writes are invisible to this
        // scan: one of those writes could be a row that a later scan must return.
        if below < self.emptied.written_below {
            return Ok(());
        }
        let (direction, mut count) = (request.direction, LEAST_DELETIONS.get());
        while let Some(range) = self.leading_deletions(request, below, count)?
            && let Some(changes) = self.changes((&range.start, &range.end), direction, below)
        {
            let (start, end, tau) = (range.start.clone(), range.end.clone(), request.tau);
            let probe = ScanRequest { start, end, tau, direction, filter: None, limit: Some(1) };
            let mut live = Vec::new();
            Overlay::open(probe, changes, &scan)?.next_batch(&mut live, 1)?;
            if !live.is_empty() {
                break;
            }
            skip(request, &range);
            let range = match direction {
                Direction::Ascending => whole.start.clone()..range.end,
                Direction::Descending => range.start..whole.end.clone(),
            };
            self.emptied.add(Emptied { range, direction, tau, below: self.emptied.written_below });
            count *= 2;
        }
        Ok(())
    }

    /// Looks at the transaction's first `count` writes in the scan's range, in scan order. If all
    /// of them are deletions, returns the key range from the start of the scan through the last of
    /// them. Returns `None` otherwise, or if there are fewer than `count` writes.
    fn leading_deletions(
        &self,
        request: &ScanRequest,
        below: Step,
        count: usize,
    ) -> Result<Option<Range<Bytes>>, ReadError> {
        let ScanRequest { start, end, direction, .. } = request;
        let changes = (start < end).then(|| self.changes((start, end), *direction, below));
        for (change, number) in changes.flatten().into_iter().flatten().zip(1_usize..) {
            let (key, None) = change? else { break };
            if number == count {
                return Ok(Some(match direction {
                    Direction::Ascending => start.clone()..successor(&key),
                    Direction::Descending => key..end.clone(),
                }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use protocol::storage::StoredRow;

    use super::*;
    use crate::write_set::buffered_write::BufferedWrite;
    use crate::write_set::{FIRST_USER_KEY, Version};
    use commit::overlay::Empty;

    const ROWS: u32 = 600;

    fn key(number: u32) -> Bytes {
        [FIRST_USER_KEY, &number.to_be_bytes()].concat().into()
    }

    fn stored(request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        let range = request.start.clone()..request.end.clone();
        let mut keys: Vec<Bytes> = (0..ROWS).map(key).filter(|key| range.contains(key)).collect();
        if request.direction == Direction::Descending {
            keys.reverse();
        }
        let rows = keys.into_iter().map(|key| Ok((key, Some(Bytes::new()))));
        Ok(Box::new(Overlay::new(Box::new(Empty), Box::new(rows), request)))
    }

    /// Returns the first row of a scan, and the number of deleted rows that the scan had to read
    /// because it could not skip them.
    fn head(set: &mut WriteSet, direction: Direction, below: Step) -> (Bytes, usize) {
        let (start, end, tau) = (key(0), key(ROWS), Timestamp(1));
        let mut request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        set.skip_deleted(&mut request, below, |_| true, stored).expect("readable");
        let changes = || set.changes((&request.start, &request.end), direction, below);
        let passed = changes().into_iter().flatten().take_while(|one| matches!(one, Ok((_, None))));
        let mut cursor = stored(request.clone()).expect("readable");
        if let Some(changes) = changes() {
            cursor = Box::new(Overlay::new(cursor, changes, request.clone()));
        }
        let mut rows: Vec<StoredRow> = Vec::new();
        cursor.next_batch(&mut rows, 1).expect("readable");
        (rows.remove(0).key, passed.count())
    }

    fn write(set: &mut WriteSet, key: Bytes, step: Step, value: Option<Bytes>) {
        set.insert(key, Version { step, depth: 0, write: BufferedWrite::whole(value, None) });
    }

    #[test]
    fn scan_skips_key_ranges_that_its_transaction_has_deleted() {
        for direction in [Direction::Ascending, Direction::Descending] {
            let nth = |n| key(if direction == Direction::Ascending { n } else { ROWS - 1 - n });
            let mut set = WriteSet::default();
            for number in 0..400_u32 {
                let (first, passed) = head(&mut set, direction, number.into());
                assert!(first == nth(number) && passed <= 32, "{number}: {passed}");
                write(&mut set, first, number.into(), None);
                if number == 200 {
                    set.spill(&std::env::temp_dir()).expect("writable");
                }
            }
            assert_eq!(head(&mut set, direction, 100).0, nth(100));
            write(&mut set, nth(300), 400, Some(Bytes::new()));
            assert_eq!(head(&mut set, direction, 400).0, nth(400));
            assert_eq!(head(&mut set, direction, 401).0, nth(300));
            set.roll_back_to(50);
            assert_eq!(head(&mut set, direction, 402).0, nth(50));
        }
    }
}
