//! Delays the return of a journal's leadership to a preferred region that keeps losing it. A state
//! machine without I/O.
//!
//! A *departure* is a change of leader to a region that the operator prefers less, whatever the cause:
//! a cut can depose a leader and still be too short for the heartbeats to notice. The leadership returns
//! at once after the first departure. After the second, the region must be fit to lead for
//! [`DELAY_MIN`], and each further one doubles that time.
//!
//! Every node watches every journal, so a new leader knows the departures before its term. A new
//! preference of the operator clears them.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

const DELAY_MIN: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_mins(5);
/// The departures from a region are forgotten once it has led, or been fit to lead, for this long.
const FORGET_AFTER: Duration = Duration::from_mins(30);

struct Departures {
    count: u32,
    /// Since when the region has led, or else been fit to lead.
    fit_since: Instant,
}

impl Departures {
    fn delay(&self) -> Duration {
        let Some(doublings) = self.count.checked_sub(2) else { return Duration::ZERO };
        DELAY_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(DELAY_MAX)
    }
}

/// The departures of one journal.
#[derive(Default)]
pub struct Flapping {
    preferred: Vec<String>,
    /// The region of the last known leader.
    leading: Option<String>,
    departures: BTreeMap<String, Departures>,
}

impl Flapping {
    /// Records the region of the journal's leader, if it has one. `preferred` has the operator's regions,
    /// best first, and `is_fit` says whether one has a node that may lead. After a departure, returns the
    /// region and its delay, if there is one.
    pub fn observe(
        &mut self,
        preferred: &[String],
        leading: Option<&str>,
        is_fit: impl Fn(&str) -> bool,
        now: Instant,
    ) -> Option<(String, Duration)> {
        if self.preferred != preferred {
            *self = Flapping { preferred: preferred.to_vec(), ..Flapping::default() };
        }
        self.departures.retain(|region, departures| {
            if self.leading.as_ref() != Some(region) && !is_fit(region) {
                departures.fit_since = now;
            }
            now - departures.fit_since < FORGET_AFTER
        });
        let leading = leading.filter(|region| self.leading.as_deref() != Some(*region))?;
        let left = self.leading.replace(leading.to_owned())?;
        let place = |region: &str| preferred.iter().take_while(|one| *one != region).count();
        if place(leading) <= place(&left) {
            return None;
        }
        let count = self.departures.get(&left).map_or(1, |known| known.count.saturating_add(1));
        let departures = Departures { count, fit_since: now };
        let delay = departures.delay();
        self.departures.insert(left.clone(), departures);
        (!delay.is_zero()).then_some((left, delay))
    }

    /// The regions to which the leadership must not return yet.
    pub fn delayed_regions(&self, now: Instant) -> Vec<String> {
        let delayed = self.departures.iter().filter(|(region, departures)| {
            self.leading.as_ref() != Some(*region)
                && now - departures.fit_since < departures.delay()
        });
        delayed.map(|(region, _)| region.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use journal::{GroupStatus, Member};

    use super::*;
    use crate::health::slowness::Pace;
    use crate::placement::replicas::failure_detector::Liveness;
    use crate::placement::replicas::{Placement, Step};
    use crate::table::record::{ClusterSettings, Locality, NodeRecord, NodeState};

    const REGIONS: [&str; 3] = ["east", "west", "north"];

    /// Runs the departures and the placement rules together, second by second. Node 1 is in the east.
    struct Cluster {
        nodes: Vec<NodeRecord>,
        settings: ClusterSettings,
        flapping: Flapping,
        ignores_departures: bool,
        now: Instant,
        leader: u64,
        slow: Option<u32>,
        terms: u32,
    }

    impl Cluster {
        fn new(preferred: &[&str]) -> Cluster {
            let record = |(node, region): (u32, &str)| {
                let locality = Locality { region: region.to_owned(), zone: "a".to_owned() };
                NodeRecord { node, locality, ..NodeRecord::default() }
            };
            let leader_regions = preferred.iter().map(|region| (*region).to_owned()).collect();
            let mut cluster = Cluster {
                nodes: (1..).zip(REGIONS).map(record).collect(),
                settings: ClusterSettings { leader_regions, ..ClusterSettings::default() },
                flapping: Flapping::default(),
                ignores_departures: false,
                now: Instant::now(),
                leader: 1,
                slow: None,
                terms: 0,
            };
            cluster.run(1, false);
            cluster
        }

        /// While the east is cut off, the north wins its elections.
        fn run(&mut self, seconds: u32, is_cut: bool) {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                let leading = Some(REGIONS[usize::try_from(self.leader).unwrap() - 1]);
                let is_fit = |region: &str| !is_cut || region != "east";
                self.flapping.observe(&self.settings.leader_regions, leading, is_fit, self.now);
                let next = if is_cut && self.leader == 1 { Some(3) } else { self.transfer(is_cut) };
                self.terms += u32::from(next.is_some());
                self.leader = next.unwrap_or(self.leader);
            }
        }

        fn transfer(&self, is_cut: bool) -> Option<u64> {
            let members = (1..=3).map(|node| Member { node, is_voter: true, lag: Some(0) });
            let (leader, members) = (Some(self.leader), members.collect());
            let status =
                GroupStatus { leader, term: 1, members, is_changing: false, is_joint: false };
            let delayed = self.flapping.delayed_regions(self.now);
            let placement = Placement {
                own: self.leader,
                preferred: &[],
                status: &status,
                nodes: &self.nodes,
                settings: &self.settings,
                home: None,
                near: &[],
                delayed: if self.ignores_departures { &[] } else { &delayed },
                may_lead: &|node| !is_cut || node != 1,
                pace: &|node| if self.slow == Some(node) { Pace::Slow } else { Pace::Normal },
                liveness: &|_| Liveness::Live,
                follows_by_stream: &|_| false,
                is_reachable: &|_| true,
            };
            let Step::TransferLeader(next) = placement.next_step() else { return None };
            Some(next)
        }

        /// Cuts the east off, and returns the seconds from the end of the cut until it leads again.
        fn seconds_to_return(&mut self) -> u32 {
            self.run(2, true);
            let has_returned = |_: &u32| {
                self.run(1, false);
                self.leader == 1
            };
            (1..1_000).find(has_returned).expect("the leadership returns")
        }
    }

    #[test]
    fn return_to_a_flapping_region_takes_longer_each_time_until_it_has_been_stable() {
        let mut cluster = Cluster::new(&["east"]);
        let waits = [(); 8].map(|()| cluster.seconds_to_return());
        assert_eq!(waits, [1, 10, 20, 40, 80, 160, 300, 300]);
        cluster.run(1_800, false);
        assert_eq!(cluster.seconds_to_return(), 1);
    }

    /// The second figure is that of the injected bug, in which placement ignores the departures.
    #[test]
    fn flapping_region_costs_few_terms_at_any_period() {
        for period in [5, 15, 60, 250] {
            let terms = [false, true].map(|ignores_departures| {
                let mut cluster = Cluster { ignores_departures, ..Cluster::new(&["east"]) };
                for _ in 0..100 {
                    cluster.run(2, true);
                    cluster.run(period, false);
                }
                cluster.terms
            });
            assert!(terms[0] <= 13 && terms[1] == 200, "every {period} s: {terms:?}");
        }
    }

    #[test]
    fn delay_yields_to_the_next_region_to_a_leader_that_must_leave_and_to_the_operator() {
        let delayed = || {
            let mut cluster = Cluster::new(&["east", "west"]);
            for _ in 0..3 {
                cluster.seconds_to_return();
            }
            cluster.run(2, true);
            cluster.run(5, false);
            assert_eq!(cluster.leader, 2);
            cluster
        };
        let leader_after = |change: fn(&mut Cluster)| {
            let mut cluster = delayed();
            change(&mut cluster);
            cluster.run(1, false);
            cluster.leader
        };
        assert_eq!(leader_after(|_| {}), 2);
        assert_eq!(leader_after(|it| it.slow = Some(2)), 3);
        assert_eq!(leader_after(|it| it.settings.leader_regions.truncate(1)), 1);
        let drain_both = |it: &mut Cluster| {
            it.nodes[1..].iter_mut().for_each(|one| one.state = NodeState::Drained);
        };
        assert_eq!(leader_after(drain_both), 1);
    }
}
