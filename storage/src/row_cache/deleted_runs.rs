//! Records runs of consecutive tombstones that descending scans have passed, so that later scans
//! can skip them.
//!
//! A write into a run splits the run, before the write's batch reaches the engine. The row cache
//! invalidates its cached key ranges at the same point. Both parts of the run stay recorded,
//! because new rows usually have higher keys than the deleted ones. Garbage collection leaves a run
//! valid, because removing a tombstone makes no row visible.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::threshold::Threshold;

use super::successor;

/// The maximum number of tombstone runs that the cache records. At this limit the cache forgets all
/// runs, including the obsolete ones whose tombstones have been garbage collected.
const RUNS_MAX: Threshold = Threshold::new(4_096, 2..=64);
/// The maximum number of adjacent tombstone runs that the cache keeps separate. Beyond this number,
/// neighbours are merged in pairs. Keeping runs separate is useful because each has its own
/// timestamp: a scan whose snapshot is too old to skip the newer runs can still skip the older
/// ones.
const ADJACENT_MAX: usize = 32;

/// A run of consecutive tombstones. A read at `since` or later finds no row from `start` up to the
/// run's end.
struct Run {
    start: Bytes,
    since: Timestamp,
}

/// The known runs of consecutive tombstones, keyed by their exclusive end keys. Runs do not
/// overlap.
#[derive(Default)]
pub struct DeletedRuns(BTreeMap<Bytes, Run>);

impl DeletedRuns {
    /// The runs of consecutive tombstones that end after `key`.
    fn after(&self, key: &[u8]) -> impl Iterator<Item = (&Bytes, &Run)> {
        self.0.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded))
    }

    fn holding(&self, key: &[u8]) -> Option<(&Bytes, &Run)> {
        self.after(key).next().filter(|(_, run)| &run.start[..] <= key)
    }

    /// If `key` lies among consecutive tombstones that a read at `tau` sees as deleted, returns the
    /// start of their range. A descending scan can skip to that key.
    pub fn skip(&self, key: &[u8], tau: Timestamp) -> Option<Bytes> {
        let is_usable = |run: &&Run| run.since <= tau;
        let mut run = self.holding(key).map(|(_, run)| run).filter(is_usable)?;
        while let Some(lower) = self.0.get(&run.start).filter(is_usable) {
            run = lower;
        }
        (&run.start[..] < key).then(|| run.start.clone())
    }

    /// Records that the newest version of every key in `start..end` is a tombstone with a timestamp
    /// at or before `since`.
    pub fn add(&mut self, start: &[u8], end: &[u8], since: Timestamp) {
        self.make_room();
        let (mut at, mut gaps) = (Bytes::copy_from_slice(start), Vec::new());
        for (run_end, run) in self.after(start).take_while(|(_, run)| &run.start[..] < end) {
            gaps.push((std::mem::replace(&mut at, run_end.clone()), run.start.clone()));
        }
        gaps.push((at, Bytes::copy_from_slice(end)));
        gaps.into_iter().for_each(|(start, end)| self.insert(start, end, since));
        self.merge_around(start);
    }

    /// Records a write to `key`. If a run of consecutive tombstones contains `key`, the run is
    /// split into the parts below and above `key`.
    pub fn note_write(&mut self, key: &[u8]) {
        let end = self.holding(key).map(|(end, _)| end.clone());
        let Some((end, run)) = end.and_then(|end| self.0.remove_entry(&end)) else { return };
        self.make_room();
        self.insert(run.start, Bytes::copy_from_slice(key), run.since);
        self.insert(successor(key), end, run.since);
    }

    fn insert(&mut self, start: Bytes, end: Bytes, since: Timestamp) {
        if start < end {
            self.0.insert(end, Run { start, since });
        }
    }

    fn make_room(&mut self) {
        if self.0.len() >= RUNS_MAX.get() {
            self.0.clear();
        }
    }

    fn merge_around(&mut self, key: &[u8]) {
        let Some((mut top, _)) = self.holding(key) else { return };
        while let Some((end, _)) = self.holding(top) {
            top = end;
        }
        let mut ends = Vec::new();
        while let Some(run) = self.0.get(top) {
            ends.push(top.clone());
            top = &run.start;
        }
        if ends.len() <= ADJACENT_MAX {
            return;
        }
        for pair in ends.windows(2).step_by(2) {
            if let Some(lower) = self.0.remove(&pair[1])
                && let Some(upper) = self.0.get_mut(&pair[0])
            {
                *upper = Run { start: lower.start, since: lower.since.max(upper.since) };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skip(runs: &DeletedRuns, key: u8, tau: u64) -> Option<Vec<u8>> {
        runs.skip(&[key], Timestamp(tau)).map(|key| key.to_vec())
    }

    #[test]
    fn descending_scan_skips_only_keys_that_its_snapshot_sees_as_deleted() {
        let mut runs = DeletedRuns::default();
        runs.add(&[20], &[30], Timestamp(5));
        runs.add(&[10], &[25], Timestamp(9));
        assert_eq!(
            [4, 5, 9].map(|tau| skip(&runs, 29, tau)),
            [None, Some(vec![20]), Some(vec![10])]
        );
        runs.note_write(&[25]);
        assert_eq!(
            [30, 29, 25, 24].map(|key| skip(&runs, key, 9)),
            [None, Some(vec![25, 0]), None, Some(vec![10])]
        );
    }

    #[test]
    fn row_cache_merges_adjacent_tombstone_runs() {
        let mut runs = DeletedRuns::default();
        (1..200).rev().for_each(|at| runs.add(&[at], &[at + 1], Timestamp(200 - u64::from(at))));
        assert!(runs.0.len() <= ADJACENT_MAX);
        assert_eq!(skip(&runs, 199, 199), Some(vec![1]));
        assert_ne!(skip(&runs, 199, 198), Some(vec![1]));
    }
}
