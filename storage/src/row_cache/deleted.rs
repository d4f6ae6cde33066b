//! Caches key ranges in which every row is deleted, so that scans of a queue table need not read
//! the same tombstones repeatedly.
//!
//! An ascending scan reports the tombstones that it finds before its first live row. A write into a
//! cached range truncates the range at the written key. This happens before the write's batch
//! reaches the engine. Garbage collection only removes tombstones, so a range stays valid.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::threshold::Threshold;

const RANGES_MAX: Threshold = Threshold::new(1_024, 1..=4);
/// The maximum number of `Step`s (prefixes, each with the time at which it became empty) that one
/// deleted key range records. When a range reaches this limit, every second step is dropped.
const STEPS_MAX: usize = 33;

/// A leading part of a deleted range. A read at `since` or later finds no row from the start of the
/// range up to `end`, exclusive.
#[derive(Clone)]
struct Step {
    end: Bytes,
    since: Timestamp,
}

/// The key ranges in which all rows are deleted, indexed by each range's first key. The ranges do
/// not overlap. Each range has a list of `Step`s in key order, which record when each prefix of the
/// range became empty. So a scan at an older snapshot can still skip the beginning of the range.
#[derive(Default)]
pub struct DeletedRanges(BTreeMap<Bytes, Vec<Step>>);

fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

impl DeletedRanges {
    /// If `start` lies in a range whose rows were all deleted by `tau`, returns the key at which a
    /// read at `tau` can continue.
    pub fn skip(&self, start: &[u8], tau: Timestamp) -> Option<Bytes> {
        let (_, steps) = self.0.range::<[u8], _>(up_to(start)).next_back()?;
        let step = steps.iter().rfind(|step| step.since <= tau)?;
        (start < &step.end[..]).then(|| step.end.clone())
    }

    /// Records that the newest version of every key in `start..end` is a tombstone with a timestamp
    /// at or before `since`.
    pub fn add(&mut self, start: &Bytes, end: Bytes, since: Timestamp) {
        let before = self.0.range::<[u8], _>(up_to(start)).next_back();
        let touching =
            before.filter(|(_, steps)| steps.last().is_some_and(|last| last.end >= start));
        let first = touching.map_or(start, |(first, _)| first).clone();
        let mut steps = self.0.remove(&first).unwrap_or_default();
        if steps.last().is_none_or(|last| last.end < end) {
            let covered: Vec<Bytes> =
                self.0.range(first.clone()..end.clone()).map(|(key, _)| key.clone()).collect();
            for key in covered {
                self.0.remove(&key);
            }
            let since = steps.last().map_or(since, |last| last.since.max(since));
            steps.pop_if(|last| last.since == since);
            steps.push(Step { end, since });
            if steps.len() >= STEPS_MAX {
                steps = steps.into_iter().step_by(2).collect();
            }
        }
        if self.0.len() >= RANGES_MAX.get() {
            self.0.pop_first();
        }
        self.0.insert(first, steps);
    }

    /// Records a write to `key`. If a known range of deleted rows contains `key`, that range now
    /// ends just before `key`.
    pub fn note_write(&mut self, key: &[u8]) {
        let Some((start, steps)) = self.0.range_mut::<[u8], _>(up_to(key)).next_back() else {
            return;
        };
        if steps.last().is_none_or(|last| last.end <= key) {
            return;
        }
        if start == key {
            self.0.remove(key);
            return;
        }
        let holding = steps.partition_point(|step| step.end <= key);
        steps.truncate(holding + 1);
        steps[holding].end = Bytes::copy_from_slice(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skip(ranges: &DeletedRanges, start: u8, tau: u64) -> Option<u8> {
        ranges.skip(&[start], Timestamp(tau)).map(|key| key[0])
    }

    fn add(ranges: &mut DeletedRanges, start: u8, end: u8, since: u64) {
        ranges.add(&vec![start].into(), vec![end].into(), Timestamp(since));
    }

    #[test]
    fn scan_skips_only_cached_ranges_deleted_at_or_before_its_snapshot() {
        let mut ranges = DeletedRanges::default();
        add(&mut ranges, 10, 20, 5);
        add(&mut ranges, 20, 30, 9);
        add(&mut ranges, 25, 40, 7);
        assert_eq!(
            [4, 5, 8, 9].map(|tau| skip(&ranges, 10, tau)),
            [None, Some(20), Some(20), Some(40)]
        );
        assert_eq!([9, 39, 40].map(|start| skip(&ranges, start, 9)), [None, Some(40), None]);
    }

    #[test]
    fn write_into_a_cached_deleted_range_truncates_the_range() {
        let mut ranges = DeletedRanges::default();
        add(&mut ranges, 20, 30, 1);
        add(&mut ranges, 10, 40, 1);
        ranges.note_write(&[25]);
        assert_eq!([10, 20, 25].map(|start| skip(&ranges, start, 1)), [Some(25), Some(25), None]);
        ranges.note_write(&[10]);
        assert_eq!(skip(&ranges, 10, 1), None);
    }

    /// This holds for both old and new snapshots.
    #[test]
    fn row_cache_lets_scans_skip_a_range_deleted_by_many_commits() {
        let mut ranges = DeletedRanges::default();
        (1..200).for_each(|at| add(&mut ranges, at, at + 1, at.into()));
        assert_eq!((skip(&ranges, 1, 1), skip(&ranges, 1, 199)), (Some(2), Some(200)));
        assert!(ranges.0.values().all(|steps| steps.len() < STEPS_MAX));
    }
}
