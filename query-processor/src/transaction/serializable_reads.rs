//! The keys and ranges that a SERIALIZABLE transaction has read, which its commit checks for conflicts.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, prefix, prefix_end, table_of};
use protocol::threshold::Threshold;
use protocol::transaction::RangeCheck;

/// The maximum number of read keys that a SERIALIZABLE transaction records individually. Beyond
/// this limit, the tables of those keys count as read in full.
const READ_KEYS_MAX: Threshold = Threshold::new(100_000, 1..=16);
/// A new range is compared with this many of the latest ones.
const RECENT_RANGES: usize = 16;

#[derive(Default)]
pub(super) struct SerializableReads {
    pub keys: BTreeSet<Bytes>,
    pub ranges: Vec<RangeCheck>,
}

impl SerializableReads {
    pub fn add_key(&mut self, key: &[u8], ranges_max: usize) {
        self.keys.insert(Bytes::copy_from_slice(key));
        if self.keys.len() >= READ_KEYS_MAX.get() {
            let keys = std::mem::take(&mut self.keys);
            whole_tables(&keys).into_iter().for_each(|table| self.add_range(table, ranges_max));
        }
    }

    pub fn add_scan(&mut self, start: &Bytes, end: &Bytes, ranges_max: usize) {
        self.add_range(RangeCheck { start: start.clone(), end: end.clone() }, ranges_max);
        if let Some(rows) = rows_behind_index(start) {
            self.add_range(rows, ranges_max);
        }
    }

    /// With more than `ranges_max` ranges, every table that they touch counts as read in full.
    fn add_range(&mut self, range: RangeCheck, ranges_max: usize) {
        let covers = |known: &RangeCheck| known.start <= range.start && range.end <= known.end;
        if self.ranges.iter().rev().take(RECENT_RANGES).any(covers) {
            return;
        }
        self.ranges.push(range);
        if self.ranges.len() > ranges_max {
            self.ranges = whole_tables(self.ranges.iter().map(|range| &range.start));
        }
    }
}

/// The key range of each table that has one of `keys`.
fn whole_tables<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Vec<RangeCheck> {
    let tables: BTreeSet<_> = keys.into_iter().filter_map(|key| key.get(..4)).collect();
    let range = |table| RangeCheck {
        start: Bytes::copy_from_slice(table),
        end: prefix_end(table).unwrap_or_else(|| vec![u8::MAX; 8]).into(),
    };
    tables.into_iter().map(range).collect()
}

/// If `key` is in a secondary index, returns the key range of all rows of the index's table.
/// Adjudicators check only row keys, not index entries. A row that enters a scanned range of the
/// index can therefore be detected only by its row key, which can be anywhere in the table.
fn rows_behind_index(key: &[u8]) -> Option<RangeCheck> {
    let rows = prefix(table_of(key)?, PRIMARY_INDEX);
    if key.get(..PREFIX_BYTES)? == rows {
        return None;
    }
    Some(RangeCheck { start: Bytes::copy_from_slice(&rows), end: prefix_end(&rows)?.into() })
}
