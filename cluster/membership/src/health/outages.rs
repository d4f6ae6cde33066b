//! Finds the times at which the cluster had no quorum. No I/O.
//!
//! Nothing can be committed during such an *outage*, and no single node can tell it from being cut
//! off. So each node remembers its own *gaps*, in which it has reached no majority. If a majority
//! of the voters were in a gap at once, there was no quorum, because any quorum includes one of
//! them.
//!
//! | what happens to three nodes | gaps | outage |
//! | --- | --- | --- |
//! | the leader dies, or one node is cut off | one | no |
//! | the nodes restart one after another | three, at different times | no |
//! | two nodes die | the survivor's, and that of the first to return | yes |
//! | all nodes die | those of the first two to return | yes |

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::Timestamp;
use serde::{Deserialize, Serialize};

/// Shorter gaps and outages are ignored. This is longer than a missed heartbeat makes a gap.
pub const LENGTH_MIN: Duration = Duration::from_secs(3);
/// The allowance for the difference between the clocks of two nodes.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// A time in which one node had no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// When the node last had a quorum. After a restart, that comes from a file and may be too
    /// early.
    pub from: Timestamp,
    /// Since when the running process has seen the gap itself. Only this part is evidence.
    pub seen_from: Timestamp,
    pub to: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outage {
    pub from: Timestamp,
    pub to: Timestamp,
}

impl Gap {
    fn covers(&self, time: Timestamp) -> bool {
        self.seen_from <= time && elapsed(self.to, time) < CLOCK_TOLERANCE
    }
}

impl Outage {
    pub fn length(&self) -> Duration {
        elapsed(self.from, self.to)
    }
}

/// Zero if `to` is not later than `from`.
pub fn elapsed(from: Timestamp, to: Timestamp) -> Duration {
    Duration::from_nanos(to.0.saturating_sub(from.0))
}

/// The outages that `gaps` prove, oldest first. `gaps` has those of the voters that have answered,
/// and `voters` is the number of all voters.
pub fn find(gaps: &BTreeMap<u32, Vec<Gap>>, voters: usize) -> Vec<Outage> {
    let outage_at = |time| {
        let of_node = |own: &Vec<Gap>| own.iter().rfind(|gap| gap.covers(time)).copied();
        let covering: Vec<Gap> = gaps.values().filter_map(of_node).collect();
        let from = covering.iter().map(|gap| gap.from).max()?;
        let to = covering.iter().map(|gap| gap.to).min()?;
        let outage = Outage { from, to };
        (covering.len() * 2 > voters && outage.length() >= LENGTH_MIN).then_some(outage)
    };
    let mut outages: Vec<Outage> =
        gaps.values().flatten().filter_map(|gap| outage_at(gap.seen_from)).collect();
    outages.sort();
    // Different majorities prove one outage with slightly different times.
    outages.dedup_by(|later, earlier| later.from < earlier.to);
    outages
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each gap is its node, and then `from`, `seen_from` and `to` in seconds.
    fn outages(gaps: &[(u32, u64, u64, u64)]) -> Vec<(u64, u64)> {
        const SECOND: u64 = 1_000_000_000;
        let mut by_node = BTreeMap::<u32, Vec<Gap>>::new();
        for &(node, from, seen_from, to) in gaps {
            let [from, seen_from, to] = [from, seen_from, to].map(|at| Timestamp(at * SECOND));
            by_node.entry(node).or_default().push(Gap { from, seen_from, to });
        }
        find(&by_node, 3).iter().map(|one| (one.from.0 / SECOND, one.to.0 / SECOND)).collect()
    }

    #[test]
    fn outage_needs_simultaneous_gaps_of_a_majority() {
        assert_eq!(outages(&[(1, 10, 10, 90)]), [], "one node is cut off");
        assert_eq!(outages(&[(1, 0, 10, 12), (2, 0, 20, 22)]), [], "restarts with old files");
        assert_eq!(outages(&[(1, 10, 10, 41), (2, 39, 40, 41)]), [], "too short");
        assert_eq!(outages(&[(1, 11, 11, 41), (2, 10, 40, 42)]), [(11, 41)], "one survivor");
        let all_down = [(1, 10, 30, 41), (2, 11, 40, 41), (3, 12, 41, 42)];
        assert_eq!(outages(&all_down), [(11, 41)]);
        let twice = [(1, 10, 10, 20), (2, 9, 19, 20), (1, 21, 21, 30), (3, 22, 29, 31)];
        assert_eq!(outages(&twice), [(10, 20), (22, 30)]);
    }
}
