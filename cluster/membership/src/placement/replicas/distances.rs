//! Measures the round trips between regions, and where the commits come from.
//!
//! Each node puts its own measurements into its heartbeat responses, so all leaders decide from the same
//! figures. A busy machine delays some heartbeats, and a long link delays all of them. So the round trip
//! between two regions is the shortest one that any of their nodes has measured lately, and that within a
//! region counts as zero.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A node reports the shortest round trip of this many heartbeat rounds.
const ROUND_TRIP_ROUNDS: usize = 5;
/// A node reports its commits of this many heartbeat rounds.
const COMMIT_ROUNDS: usize = 15;
/// The rounds with the most commits are left out, so that a burst moves no leader.
const BURST_ROUNDS: usize = 3;
/// Fewer reported commits than this do not show where the clients are.
const COMMITS_MIN: u64 = 10;

/// What one node has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurements {
    /// To each other region.
    pub round_trips: BTreeMap<String, Duration>,
    pub commits: u64,
}

/// This node's latest heartbeat rounds, newest first.
#[derive(Default)]
pub struct Meter {
    /// For each other region, from the rounds in which it has answered.
    round_trips: BTreeMap<String, VecDeque<Duration>>,
    commits: VecDeque<u64>,
    counted: u64,
}

fn keep_shortest<K: Ord>(all: &mut BTreeMap<K, Duration>, key: K, time: Duration) {
    let shortest = all.entry(key).or_insert(time);
    *shortest = time.min(*shortest);
}

impl Meter {
    /// Records the round trip to each node of another region that has answered, and the number of this
    /// node's commits since it started.
    pub fn record_round(
        &mut self,
        round_trips: impl IntoIterator<Item = (String, Duration)>,
        commits: u64,
    ) {
        let mut round = BTreeMap::new();
        round_trips.into_iter().for_each(|(region, time)| keep_shortest(&mut round, region, time));
        for (region, time) in round {
            let times = self.round_trips.entry(region).or_default();
            times.push_front(time);
            times.truncate(ROUND_TRIP_ROUNDS);
        }
        self.commits.push_front(commits - std::mem::replace(&mut self.counted, commits));
        self.commits.truncate(COMMIT_ROUNDS);
    }

    /// The usual round trip to `region`, once it has been measured for long enough.
    pub fn round_trip(&self, region: &str) -> Option<Duration> {
        let times = self.round_trips.get(region).filter(|all| all.len() == ROUND_TRIP_ROUNDS)?;
        times.iter().copied().min()
    }

    /// `None` unless the round trip to another region is known.
    pub fn measurements(&self) -> Option<Measurements> {
        let known = |region: &String| Some((region.clone(), self.round_trip(region)?));
        let round_trips = BTreeMap::from_iter(self.round_trips.keys().filter_map(known));
        let mut commits = Vec::from_iter(self.commits.iter().copied());
        commits.sort_unstable();
        let commits = commits.iter().rev().skip(BURST_ROUNDS).sum();
        (!round_trips.is_empty()).then_some(Measurements { round_trips, commits })
    }
}

/// The measurements of all nodes that answer.
#[derive(Debug, Default)]
pub struct Distances {
    /// For each pair of regions, in both orders.
    round_trips: BTreeMap<String, BTreeMap<String, Duration>>,
    commits: BTreeMap<String, u64>,
}

impl Distances {
    /// Adds the measurements of a node in `region`.
    pub fn add(&mut self, region: &str, measurements: &Measurements) {
        for (other, time) in &measurements.round_trips {
            for (from, to) in [(region, other.as_str()), (other.as_str(), region)] {
                let known = self.round_trips.entry(from.to_owned()).or_default();
                keep_shortest(known, to.to_owned(), *time);
            }
        }
        let commits = self.commits.entry(region.to_owned()).or_default();
        *commits = commits.saturating_add(measurements.commits);
    }

    pub fn is_empty(&self) -> bool {
        self.round_trips.is_empty()
    }

    pub fn between(&self, one: &str, other: &str) -> Option<Duration> {
        match one == other {
            true => Some(Duration::ZERO),
            false => self.round_trips.get(one)?.get(other).copied(),
        }
    }

    /// The mean round trip from the origins of the recent commits to `region`. `None` if there were few.
    pub fn to_clients(&self, region: &str) -> Option<Duration> {
        let total = self.commits.values().copied().fold(0, u64::saturating_add);
        let share = |(origin, commits): (&String, &u64)| {
            Some(self.between(origin, region)?.mul_f64(*commits as f64 / total as f64))
        };
        let origins = self.commits.iter().filter(|(_, commits)| **commits > 0);
        (total >= COMMITS_MIN).then(|| origins.map(share).sum::<Option<Duration>>())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report after rounds that each have a round trip in milliseconds and a number of commits.
    fn report(rounds: &[(u64, u64)]) -> Option<(u128, u64)> {
        let (mut meter, mut total) = (Meter::default(), 0);
        for (millis, commits) in rounds {
            total += commits;
            meter.record_round([("west".to_owned(), Duration::from_millis(*millis))], total);
        }
        meter.measurements().map(|all| (all.round_trips["west"].as_millis(), all.commits))
    }

    #[test]
    fn late_heartbeats_and_bursts_of_commits_are_not_reported() {
        assert_eq!(report(&[(70, 1); 4]), None, "the first heartbeat includes a handshake");
        assert_eq!(report(&[(900, 0), (400, 9_000), (1, 9_000), (300, 0), (80, 0)]), Some((1, 0)));
        assert_eq!(report(&[&[(20, 0); 30][..], &[(100, 2); 4]].concat()), Some((20, 2)));
        assert_eq!(report(&[&[(20, 0); 30][..], &[(100, 2); 5]].concat()), Some((100, 4)));
        assert_eq!(report(&[(20, 2); 100]), Some((20, 24)));
    }

    #[test]
    fn one_busy_node_does_not_lengthen_a_link() {
        let mut distances = Distances::default();
        for (from, to, millis, commits) in [("east", "west", 300, 30), ("west", "east", 40, 10)] {
            let round_trips = BTreeMap::from([(to.to_owned(), Duration::from_millis(millis))]);
            distances.add(from, &Measurements { round_trips, commits });
        }
        assert_eq!(distances.between("east", "west"), Some(Duration::from_millis(40)));
        assert_eq!(distances.to_clients("east"), Some(Duration::from_millis(10)));
        assert_eq!(distances.to_clients("north"), None);
    }
}
