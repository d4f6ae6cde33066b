//! Finds the region that most commits come from, so that the journals' leaders can follow the
//! workload.
//!
//! The leader of a journal without a home region moves to that region, unless the operator has set
//! leader regions, or commits are measured to be faster from another region. A leadership transfer stalls commits for about a second, so a region is chosen
//! only after it has made most commits for a while. All nodes see the same commit counts, and only
//! one region can make most commits, so all leaders choose the same region.

use std::collections::{BTreeMap, VecDeque};

/// The number of recent heartbeat rounds whose commit counts decide which region should lead.
const ROUNDS: usize = 20;
/// The journals' leaders move to a region once it has won this many of the recent heartbeat rounds.
/// A region wins a round if it makes at least [`PERCENT`] percent of the round's commits, and at
/// least [`COMMITS_MIN`] commits.
const ROUNDS_WON: usize = 15;
const PERCENT: u64 = 80;
const COMMITS_MIN: u64 = 5;

/// Tracks which region has made most of the recent commits, so that the journals' leaders can be
/// placed there.
#[derive(Default)]
pub struct WriteLocality {
    /// Each node's commit count in its last heartbeat.
    counted: BTreeMap<u32, u64>,
    winners: VecDeque<Option<String>>,
}

impl WriteLocality {
    /// Records the commit counts of one heartbeat round. Each item is a node, its region and its
    /// number of commits since it started.
    pub fn record_round(&mut self, round: impl IntoIterator<Item = (u32, String, u64)>) {
        let mut regions = BTreeMap::<String, u64>::new();
        for (node, region, commits) in round {
            let before = self.counted.insert(node, commits).unwrap_or(commits);
            *regions.entry(region).or_default() += commits.saturating_sub(before);
        }
        let least = (regions.values().sum::<u64>() * PERCENT).div_ceil(100).max(COMMITS_MIN);
        let winner = regions.into_iter().find(|(_, commits)| *commits >= least);
        self.winners.push_front(winner.map(|(region, _)| region));
        self.winners.truncate(ROUNDS);
    }

    /// The region in which the journals' leaders should be: the one that made most of the commits
    /// in at least `ROUNDS_WON` of the recent rounds, if there is such a region.
    pub fn region(&self) -> Option<&String> {
        let winners = || self.winners.iter().flatten();
        winners().find(|region| winners().filter(|other| other == region).count() >= ROUNDS_WON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_locality_chooses_the_region_with_most_commits() {
        let (mut writers, mut counts) = (WriteLocality::default(), (0, 0));
        let mut after = |rounds: usize, east: u64, west: u64| {
            for _ in 0..rounds {
                counts = (counts.0 + east, counts.1 + west);
                writers.record_round([
                    (1, "east".to_owned(), counts.0),
                    (2, "west".to_owned(), counts.1),
                ]);
            }
            writers.region().cloned().unwrap_or_default()
        };
        assert_eq!(after(50, 70, 30), "", "both write");
        assert_eq!(after(50, 0, 1), "", "too few commits");
        assert_eq!(after(3, 0, 100_000), "", "a burst");
        assert_eq!(after(ROUNDS_WON, 10, 90), "west");
        assert_eq!(after(ROUNDS / 2, 90, 10), "", "no region dominates yet");
        assert_eq!(after(ROUNDS / 2, 90, 10), "east");
    }
}
