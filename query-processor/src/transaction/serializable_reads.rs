//! The keys and ranges that a SERIALIZABLE transaction has read, which its commit checks for conflicts.
//!
//! | read | conflicts with |
//! | --- | --- |
//! | a row or an entry of a unique index, by key | a write of that key |
//! | a range of rows or of index entries | a write in the part of the range that the scan has passed |
//! | anything in a secondary index | the removal of that index, after which writers add no entries |
//!
//! The rows behind index entries are read by key. Where an index range cannot show every writer, it
//! counts as a read of all rows of its table: see [`IndexReads`].
//!
//! Upholds: I3

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::TableId;
use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, LARGE_VALUE_INDEX, PREFIX_BYTES, PRIMARY_INDEX,
    prefix, prefix_end, table_of,
};
use protocol::pushdown::Pushdown;
use protocol::storage::{Direction, ReadError, ScanCursor, StoredRow, Visited, Visitor};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, CommitRequest, ConflictClass, RangeCheck};

use crate::transaction::concurrency::rows_of;

/// The maximum number of read keys that a SERIALIZABLE transaction records individually. Beyond
/// this limit, the tables of those keys count as read in full.
const READ_KEYS_MAX: Threshold = Threshold::new(100_000, 1..=16);

/// What a read of a secondary index conflicts with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IndexReads {
    /// Writes of the entries that were read.
    Entries,
    /// Every write to the table.
    WholeTable,
}

/// The check of a commit after which writers no longer maintain `index`. It conflicts with the
/// SERIALIZABLE transactions that have read that index.
pub fn index_removal(table: TableId, index: u16) -> Check {
    Check { key: Bytes::copy_from_slice(&prefix(table, index)), class: ConflictClass::Exclusive }
}

#[derive(Default)]
pub(super) struct SerializableReads {
    keys: BTreeSet<Bytes>,
    /// Shared with the open scans. Allocated by the first one.
    ranges: Option<Arc<Mutex<Ranges>>>,
    /// Whether the transaction has changed a definition, even if that was rolled back. It may then have
    /// read an index that other transactions do not maintain.
    pub follows_own_ddl: bool,
}

impl SerializableReads {
    fn ranges(&mut self, ranges_max: usize) -> &Arc<Mutex<Ranges>> {
        self.ranges.get_or_insert_with(|| Arc::new(Mutex::new(Ranges::new(ranges_max))))
    }

    pub fn add_key(&mut self, key: &[u8], ranges_max: usize) {
        self.keys.insert(Bytes::copy_from_slice(key));
        if self.keys.len() >= READ_KEYS_MAX.get() {
            let keys = std::mem::take(&mut self.keys);
            self.ranges(ranges_max).lock().add_tables(&keys);
        }
    }

    pub fn add_range(&mut self, range: RangeCheck, ranges_max: usize) {
        self.ranges(ranges_max).lock().add(range);
    }

    /// Opens the record of a scan that returns at most `limit` rows.
    pub fn begin_scan(
        &mut self,
        range: RangeCheck,
        (direction, limit): (Direction, Option<u64>),
        ranges_max: usize,
    ) -> ScanRecord {
        let reads = Arc::clone(self.ranges(ranges_max));
        ScanRecord { reads, range: Some(range), direction, rows_left: limit }
    }

    /// Adds the checks to `request`, which has the transaction's writes and locks.
    pub fn add_checks(mut self, request: &mut CommitRequest, index_reads: IndexReads) {
        let mut ranges = match &self.ranges {
            Some(shared) => std::mem::replace(&mut *shared.lock(), Ranges::new(0)),
            None => Ranges::new(0),
        };
        ranges.max = usize::MAX;
        let (scanned, mut indexes) = (secondary_indexes(ranges.ends.keys()), BTreeSet::new());
        for (table, index) in scanned {
            let has_entries = (FIRST_USER_TABLE..FIRST_TEMPORARY_TABLE).contains(&table.0)
                && index != LARGE_VALUE_INDEX;
            if has_entries && index_reads == IndexReads::Entries {
                indexes.insert((table, index));
            } else {
                ranges.add(rows_of(table));
            }
        }
        let mut looked_up = secondary_indexes(&self.keys);
        looked_up.retain(|(table, index)| {
            (FIRST_USER_TABLE..FIRST_TEMPORARY_TABLE).contains(&table.0)
                && *index != LARGE_VALUE_INDEX
                // A writer depends on the table's whole definition, and a check could add a shard.
                && !writes_to(request, *table)
        });
        for (table, index) in indexes.into_iter().chain(looked_up) {
            self.keys.insert(index_removal(table, index).key);
        }
        // A FOR SHARE lock (conflict class `Delta`) already detects changes to its key. Remove the
        // key's read check, which would conflict with the FOR SHARE locks of other transactions.
        for shared in request.checks.iter().filter(|lock| lock.class == ConflictClass::Delta) {
            self.keys.remove(&shared.key);
        }
        let read = |key| Check { key, class: ConflictClass::Read };
        request.checks.extend(self.keys.into_iter().map(read));
        request.ranges.extend(ranges.into_checks());
    }
}

fn writes_to(request: &CommitRequest, table: TableId) -> bool {
    let (Ok(position) | Err(position)) = request.writes.search(&table.0.to_be_bytes());
    request.writes.get(position).is_some_and(|write| table_of(write.key) == Some(table))
}

/// The tables and numbers of the secondary indexes that have one of `keys`.
fn secondary_indexes<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> BTreeSet<(TableId, u16)> {
    let index_of = |key: &Bytes| {
        let index = u16::from_be_bytes(key.get(4..PREFIX_BYTES)?.try_into().ok()?);
        (index != PRIMARY_INDEX).then_some((table_of(key)?, index))
    };
    keys.into_iter().filter_map(index_of).collect()
}

struct Ranges {
    /// The end of each range, by its start. The ranges of one index are disjoint.
    ends: BTreeMap<Bytes, Bytes>,
    /// The tables that count as read in full.
    tables: BTreeSet<TableId>,
    max: usize,
}

impl Ranges {
    fn new(max: usize) -> Ranges {
        Ranges { ends: BTreeMap::new(), tables: BTreeSet::new(), max }
    }

    fn add_tables<'a>(&mut self, keys: impl IntoIterator<Item = &'a Bytes>) {
        self.tables.extend(keys.into_iter().filter_map(|key| table_of(key)));
    }

    fn has_table_of(&self, key: &[u8]) -> bool {
        table_of(key).is_some_and(|table| self.tables.contains(&table))
    }

    /// With more than `max` ranges, every table that they touch counts as read in full.
    fn add(&mut self, RangeCheck { mut start, mut end }: RangeCheck) {
        if start >= end || self.has_table_of(&start) {
            return;
        }
        // The adjudicators tell the index of a range by its start, so a range stays within its index.
        let index = start.slice(..start.len().min(PREFIX_BYTES));
        let is_in_later_index = |key: &Bytes| *key > index && !key.starts_with(&index);
        while let Some((first, last)) = (self.ends.range::<Bytes, _>((Unbounded, Included(&end))))
            .rfind(|(first, _)| !is_in_later_index(first))
            && first.starts_with(&index)
            && *last >= start
        {
            let first = first.clone();
            end = end.max(last.clone());
            self.ends.remove(&first);
            start = start.min(first);
        }
        self.ends.insert(start, end);
        if self.ends.len() > self.max {
            let ends = std::mem::take(&mut self.ends);
            self.add_tables(ends.keys());
        }
    }

    fn into_checks(mut self) -> Vec<RangeCheck> {
        let ends = std::mem::take(&mut self.ends);
        let parts = ends.into_iter().filter(|(start, _)| !self.has_table_of(start));
        let whole = self.tables.iter().map(|table| {
            let start = table.0.to_be_bytes();
            let end = prefix_end(&start).unwrap_or_else(|| vec![u8::MAX; 8]);
            (Bytes::copy_from_slice(&start), end.into())
        });
        whole.chain(parts).map(|(start, end)| RangeCheck { start, end }).collect()
    }
}

/// Records how far one scan has got. A scan that stops early, as under LIMIT or EXISTS, has learnt
/// nothing about the keys after the last row that it returned.
pub(super) struct ScanRecord {
    reads: Arc<Mutex<Ranges>>,
    /// `None` once all of it is recorded.
    range: Option<RangeCheck>,
    direction: Direction,
    rows_left: Option<u64>,
}

impl ScanRecord {
    pub fn add_all(&mut self) {
        if let Some(range) = self.range.take() {
            self.reads.lock().add(range);
        }
    }

    pub fn cursor(self, inner: Box<dyn ScanCursor>) -> Box<dyn ScanCursor> {
        Box::new(RecordedScan { inner, record: self, last: Vec::new() })
    }

    /// Records a batch of `rows` rows that ends at `last`. `more` is `None` after an error, which can
    /// also reveal a row.
    fn add_batch(&mut self, rows: usize, last: &[u8], more: Option<bool>) {
        self.rows_left = self.rows_left.map(|left| left.saturating_sub(rows as u64));
        let is_cut_off = more.is_some_and(|more| more || self.rows_left == Some(0));
        match &self.range {
            Some(RangeCheck { start, end }) if is_cut_off && rows > 0 => {
                let (start, end) = match self.direction {
                    Direction::Ascending => (start.clone(), [last, &[0]].concat().into()),
                    Direction::Descending => (Bytes::copy_from_slice(last), end.clone()),
                };
                self.reads.lock().add(RangeCheck { start, end });
            }
            Some(_) if !is_cut_off => self.add_all(),
            Some(_) | None => {}
        }
    }
}

struct RecordedScan {
    inner: Box<dyn ScanCursor>,
    record: ScanRecord,
    /// The key of the last visited row.
    last: Vec<u8>,
}

impl ScanCursor for RecordedScan {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        let before = rows.len();
        let more = self.inner.next_batch(rows, limit);
        let last = rows.last().map_or(&[][..], |row| &row.key[..]);
        self.record.add_batch(rows.len().saturating_sub(before), last, more.as_ref().ok().copied());
        more
    }

    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let (last, mut rows) = (&mut self.last, 0);
        let visited = self.inner.visit(limit, &mut |key, value| {
            rows += 1;
            last.clear();
            last.extend_from_slice(key);
            visitor(key, value)
        });
        self.record.add_batch(rows, &self.last, visited.as_ref().ok().map(|one| one.more));
        visited
    }

    fn push_down(&mut self, pushdown: Pushdown) -> bool {
        // A partial result has the key of its first row, and depends on later ones.
        let reduces = pushdown.reduces;
        let is_accepted = self.inner.push_down(pushdown);
        if is_accepted && reduces {
            self.record.add_all();
        }
        is_accepted
    }

    fn split(mut self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        self.record.add_all();
        self.inner.split(parts)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Checks: I3
    #[test]
    fn merged_ranges_cover_exactly_what_was_read_and_stay_within_their_index() {
        let key = |index: u16, value: u8| -> Bytes {
            match value {
                0 => prefix(TableId(2_000), index).to_vec().into(),
                30.. => prefix(TableId(2_000), index + 1).to_vec().into(),
                _ => [&prefix(TableId(2_000), index)[..], &[value]].concat().into(),
            }
        };
        let has = |ranges: &[RangeCheck], key: &Bytes| {
            ranges.iter().any(|range| (&range.start..&range.end).contains(&key))
        };
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let range = |_| {
                let (index, start) = (random.random_range(1..4), random.random_range(0..30));
                let end = key(index, start + random.random_range(0..12));
                RangeCheck { start: key(index, start), end }
            };
            let (read, mut ranges): (Vec<_>, _) = ((0..12).map(range).collect(), Ranges::new(100));
            read.iter().for_each(|range| ranges.add(range.clone()));
            let merged = ranges.into_checks();
            for probe in (1..4).flat_map(|index| (0..30).map(move |value| key(index, value))) {
                assert_eq!(has(&merged, &probe), has(&read, &probe));
            }
            for RangeCheck { start, end } in &merged {
                assert!(end[..] <= prefix_end(&start[..PREFIX_BYTES]).expect("an end")[..]);
            }
            assert!(merged.windows(2).all(|pair| pair[0].end <= pair[1].start));
        }
    }
}
