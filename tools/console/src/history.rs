//! The last hour of throughput, latency, conflicts and resource use.
//!
//! Time is divided into slots. Every node's [`Recorder`] stores the increase of its metrics in each
//! slot, whether or not a console is open. When a browser polls, the console's collector fetches
//! the new samples of all nodes and sums them. It keeps its copies, so the charts retain the
//! history of a failed node.

pub(crate) mod collector;
mod recorder;
mod resources;
mod series;

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::recorder::Recorder;
use self::resources::Resources;
pub use self::resources::Usage;

/// The sampling interval. Time is divided into slots of this length, and each node records one
/// sample per slot.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// The number of samples that are kept per node, which covers one hour.
const SLOTS: usize = 1_800;
/// The maximum number of nodes whose samples the console keeps.
const MAXIMUM_NODES: usize = 128;
const MAXIMUM_BYTES: usize = 32 << 20;

const _: () = assert!((MAXIMUM_NODES + 1) * SLOTS * size_of::<Sample>() <= MAXIMUM_BYTES);

/// The upper bounds, in seconds, of the commit latency buckets. A commit that exceeds all bounds
/// counts in the last bucket.
const LATENCY_BOUNDS: [f64; 15] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];

/// Indexes into [`Sample::counts`]. Never change an existing index, because nodes send samples to
/// each other.
#[derive(Clone, Copy)]
enum Counter {
    Reads,
    Writes,
    Rollbacks,
    DataConflicts,
    SchemaConflicts,
    EarlyConflicts,
    HotKeyWaits,
    HotKeyWaitSeconds,
    CommitSeconds,
    /// The count of the first latency histogram bucket (see `LATENCY_BOUNDS`). The counts of the
    /// other buckets follow it in the array.
    FirstLatencyBucket,
}

const COUNTERS: usize = Counter::FirstLatencyBucket as usize + LATENCY_BOUNDS.len();

/// The increase of one node's counters during one sampling interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The time at which the sample's interval ended, as a number of sampling intervals since the
    /// Unix epoch.
    slot: u64,
    counts: [f32; COUNTERS],
    /// The node's resource use.
    #[serde(default)]
    resources: Option<Resources>,
    /// The transactions that were refused because of overload.
    #[serde(default)]
    refusals: f32,
}

/// The newest samples of one node, oldest first.
struct Ring(VecDeque<Sample>);

impl Default for Ring {
    fn default() -> Ring {
        Ring(VecDeque::with_capacity(SLOTS))
    }
}

impl Ring {
    fn newest_slot(&self) -> Option<u64> {
        self.0.back().map(|sample| sample.slot)
    }

    /// Appends a sample, and drops the oldest if the ring is full. A sample that is not newer than
    /// the last one is ignored.
    fn push(&mut self, sample: Sample) {
        if self.newest_slot().is_some_and(|newest| sample.slot <= newest) {
            return;
        }
        if self.0.len() == SLOTS {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    fn after(&self, slot: u64) -> impl Iterator<Item = &Sample> {
        self.0.range(self.0.partition_point(|sample| sample.slot <= slot)..)
    }
}
