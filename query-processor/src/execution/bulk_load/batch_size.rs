//! Chooses the size of a bulk load's commits. A load waits for each commit, so with a distant quorum
//! they grow for as long as their time is mostly the round trip.

use std::time::Duration;

use protocol::threshold::Threshold;

use crate::services::Services;
use crate::transaction::BULK_BYTES;

/// The size of one bulk-load commit in a multi-node cluster. If the commit spans several shards, it
/// must cross even a slow network link to the deciding shard before the votes of the other shards
/// expire. Rows that are committed ahead need no votes, so their commits may grow.
const CLUSTER_BATCH_BYTES: Threshold = Threshold::new(2 << 20, 16..=1_024);
/// A node with less memory keeps that size, and uses it for index builds and rewrites even if it is
/// alone. The journal and storage hold about ten times the size of a commit.
const SMALL_NODE_BYTES: usize = 1 << 30;
const DOUBLINGS_MAX: u32 = 2;
/// Commits do not grow if one has taken less than this.
const DISTANT_COMMIT: Duration = Duration::from_millis(60);

pub struct BatchSize {
    least: Threshold,
    doublings: u32,
    doublings_max: u32,
    /// The shortest time that a commit has taken.
    shortest: Duration,
    /// Whether the size has just changed. A load has already cut the next batch by then.
    is_new: bool,
}

fn is_small_node() -> bool {
    limits::Budget::installed().node_bytes < SMALL_NODE_BYTES
}

impl BatchSize {
    fn new(least: Threshold, doublings_max: u32) -> BatchSize {
        BatchSize { least, doublings: 0, doublings_max, shortest: Duration::MAX, is_new: false }
    }

    pub fn for_copy(services: &Services) -> BatchSize {
        match services.node.others_commit() {
            true if is_small_node() => BatchSize::new(CLUSTER_BATCH_BYTES, 0),
            true => BatchSize::new(CLUSTER_BATCH_BYTES, DOUBLINGS_MAX),
            false => BatchSize::new(BULK_BYTES, 0),
        }
    }

    pub(super) fn for_sorted_pairs(services: &Services) -> BatchSize {
        match is_small_node() {
            true => BatchSize::new(CLUSTER_BATCH_BYTES, 0),
            false => BatchSize::for_copy(services),
        }
    }

    /// The size of the next batch, after batches of `done_bytes` in all.
    pub fn after(&self, done_bytes: usize) -> usize {
        self.least.after(done_bytes) << self.doublings
    }

    /// Records how long it took to commit a batch ahead.
    pub fn note_commit(&mut self, elapsed: Duration) {
        self.shortest = self.shortest.min(elapsed);
        if std::mem::take(&mut self.is_new) {
            return;
        }
        let (delay, before) = (elapsed - self.shortest, self.doublings);
        if self.shortest < DISTANT_COMMIT {
            self.doublings = 0;
        } else if delay < self.shortest / 4 {
            self.doublings = (before + 1).min(self.doublings_max);
        } else if delay > self.shortest / 2 && before > 0 {
            // The link or storage is the limit, so larger commits only delay those of other sessions.
            (self.doublings, self.doublings_max) = (before - 1, before - 1);
        }
        self.is_new = self.doublings != before;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes in MiB of a load that cuts each batch while the previous one commits.
    fn sizes(latency_ms: usize, ms_per_mebibyte: usize) -> [usize; 8] {
        let mut size = BatchSize::new(CLUSTER_BATCH_BYTES, DOUBLINGS_MAX);
        let mut next = size.after(0) >> 20;
        std::array::from_fn(|_| {
            let batch = std::mem::replace(&mut next, size.after(0) >> 20);
            size.note_commit(Duration::from_millis((latency_ms + batch * ms_per_mebibyte) as u64));
            batch
        })
    }

    #[test]
    fn bulk_load_batches_grow_with_distance_but_not_on_a_slow_link() {
        assert_eq!(sizes(2, 10), [2; 8]);
        assert_eq!(sizes(200, 10), [2, 2, 4, 4, 8, 8, 8, 8]);
        assert_eq!(sizes(200, 800), [2, 2, 4, 4, 2, 2, 2, 2]);
    }
}
