//! Which region writes: journals without a home are led from there, unless the operator has said where.
//!
//! A move holds commits up for about a second, so it is made only for a region from which nearly all of them have come for a
//! while. Every node hears the same counts, and two regions cannot both have nearly all, so leaders do not disagree.

use std::collections::{BTreeMap, VecDeque};

/// So many rounds of [`crate::pulse`] are looked at.
const ROUNDS: usize = 20;
/// In so many of them the region must have made [`PERCENT`] of the commits, and at least [`COMMITS_MIN`].
const ROUNDS_WON: usize = 15;
const PERCENT: u64 = 80;
const COMMITS_MIN: u64 = 5;

/// Who has written lately.
#[derive(Default)]
pub struct Writers {
    /// What each node had counted when it was heard last.
    counted: BTreeMap<u32, u64>,
    winners: VecDeque<Option<String>>,
}

impl Writers {
    /// Takes one round: nodes with their regions, and their commits since they started.
    pub fn take(&mut self, round: impl IntoIterator<Item = (u32, String, u64)>) {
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

    /// The region that should lead, if one stands out.
    pub fn region(&self) -> Option<&String> {
        let winners = || self.winners.iter().flatten();
        winners().find(|region| winners().filter(|other| other == region).count() >= ROUNDS_WON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_leads_when_it_has_written_nearly_alone_for_a_while() {
        let (mut writers, mut counts) = (Writers::default(), (0, 0));
        let mut after = |rounds: usize, east: u64, west: u64| {
            for _ in 0..rounds {
                counts = (counts.0 + east, counts.1 + west);
                writers.take([(1, "east".to_owned(), counts.0), (2, "west".to_owned(), counts.1)]);
            }
            writers.region().cloned().unwrap_or_default()
        };
        assert_eq!(after(50, 70, 30), "", "both write");
        assert_eq!(after(50, 0, 1), "", "hardly anybody does");
        assert_eq!(after(3, 0, 100_000), "", "a burst");
        assert_eq!(after(ROUNDS_WON, 10, 90), "west");
        assert_eq!(after(ROUNDS / 2, 90, 10), "", "it stays where it is meanwhile");
        assert_eq!(after(ROUNDS / 2, 90, 10), "east");
    }
}
