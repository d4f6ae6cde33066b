//! Runs the measurement of delays, the verdicts and the placement rules together, on seeded round trips.

use std::collections::BTreeMap;
use std::time::Duration;

use journal::{GroupStatus, Member};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::failure_detector::Liveness;
use super::{Placement, Step};
use crate::health::slowness::{DelayMeter, Judge, Pace, RoundTrip};
use crate::table::record::{ClusterSettings, Locality, NodeRecord};

/// The longest pause, in milliseconds, of a node that runs 20 of every 150.
const THROTTLED: u64 = 130;

struct Cluster {
    random: StdRng,
    nodes: Vec<NodeRecord>,
    settings: ClusterSettings,
    /// The round trip between regions, in milliseconds.
    distance: u64,
    meters: BTreeMap<u32, DelayMeter>,
    judge: Judge,
    leader: u32,
    transfers: u32,
}

impl Cluster {
    fn new(seed: u64, regions: &[&str]) -> Cluster {
        let record = |(node, region): (u32, &&str)| {
            let locality = Locality { region: (*region).to_owned(), zone: node.to_string() };
            NodeRecord { node, locality, ..NodeRecord::default() }
        };
        let journal_replicas = u32::try_from(regions.len()).expect("few nodes");
        Cluster {
            random: StdRng::seed_from_u64(seed),
            nodes: (1..).zip(regions).map(record).collect(),
            settings: ClusterSettings { journal_replicas, ..ClusterSettings::default() },
            distance: 70,
            meters: BTreeMap::new(),
            judge: Judge::default(),
            leader: 1,
            transfers: 0,
        }
    }

    /// `pause` gives a node's longest pause from its id and that of the leader. A round trip suffers the
    /// pause of the node that answers, and in half of the cases that of the node that asks.
    fn run(&mut self, rounds: u32, pause: impl Fn(u32, u32) -> u64) {
        for _ in 0..rounds {
            for own in &self.nodes {
                let peers = self.nodes.iter().filter(|peer| peer.node != own.node);
                let round_trips = peers.map(|peer| {
                    let is_in_region = peer.locality.region == own.locality.region;
                    let own_pause = pause(own.node, self.leader) * self.random.random_range(0..2);
                    let millis = if is_in_region { 1 } else { self.distance }
                        + self.random.random_range(0..=pause(peer.node, self.leader))
                        + self.random.random_range(0..=own_pause);
                    RoundTrip { node: peer.node, time: Duration::from_millis(millis), is_in_region }
                });
                self.meters.entry(own.node).or_default().record_round(round_trips, |_| true);
            }
            let reports = self.meters.iter().map(|(node, meter)| (*node, meter.delays().clone()));
            self.judge.record_round(&reports.collect(), self.nodes.iter().map(|one| one.node));
            if let Step::TransferLeader(next) = self.ask(|placement| placement.next_step()) {
                self.leader = u32::try_from(next).expect("a node id");
                self.transfers += 1;
            }
        }
    }

    fn ask<T>(&self, question: impl Fn(Placement<'_>) -> T) -> T {
        let member =
            |one: &NodeRecord| Member { node: one.node.into(), is_voter: true, lag: Some(0) };
        let (own, members) = (u64::from(self.leader), self.nodes.iter().map(member).collect());
        let status = GroupStatus {
            leader: Some(own),
            term: 1,
            members,
            is_changing: false,
            is_joint: false,
        };
        question(Placement {
            own,
            preferred: &[],
            status: &status,
            nodes: &self.nodes,
            settings: &self.settings,
            home: None,
            near: &[],
            delayed: &[],
            may_lead: &|_| true,
            pace: &|node| self.judge.pace(node),
            liveness: &|_| Liveness::Live,
            follows_by_stream: &|_| false,
            is_reachable: &|_| true,
        })
    }

    fn slow_nodes(&self) -> Vec<u32> {
        self.judge.slow_nodes().collect()
    }
}

/// Runs `test` with several seeds, or with the one in `SEED`.
fn for_seeds(test: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let chosen = std::env::var("SEED").ok().map(|seed| seed.parse().expect("a number"));
    for seed in chosen.map_or(0..10, |seed: u64| seed..seed + 1) {
        let passes = std::panic::catch_unwind(|| test(seed)).is_ok();
        assert!(passes, "replay with SEED={seed} cargo test -p membership slowness");
    }
}

fn throttled(slow: &[u32]) -> impl Fn(u32, u32) -> u64 {
    |node, _| if slow.contains(&node) { THROTTLED } else { 2 }
}

#[test]
fn leadership_leaves_a_throttled_node_once() {
    for_seeds(|seed| {
        for regions in [["a"; 3], ["a", "b", "c"]] {
            let mut cluster = Cluster::new(seed, &regions);
            cluster.run(30, throttled(&[]));
            cluster.run(40, throttled(&[1]));
            assert_eq!((cluster.leader, cluster.slow_nodes()), (2, vec![1]), "{regions:?}");
            let regrouped = cluster.ask(|placement| placement.group_leader([Some(1)]));
            assert_eq!(regrouped, None, "another journal's leader does not draw it back");
            cluster.run(300, throttled(&[1]));
            cluster.run(100, throttled(&[]));
            assert_eq!((cluster.transfers, cluster.judge.pace(1)), (1, Pace::Normal));
        }
    });
}

#[test]
fn distance_and_longer_routes_make_no_node_slow() {
    for_seeds(|seed| {
        let mut cluster = Cluster::new(seed, &["far", "a", "a"]);
        for distance in [200, 70, 300] {
            cluster.distance = distance;
            cluster.run(60, throttled(&[]));
            assert_eq!(cluster.judge.pace(1), Pace::Normal);
        }
        assert_eq!(cluster.transfers, 0);
    });
}

#[test]
fn leader_stays_under_even_load_and_brief_pauses_and_beside_slow_followers() {
    for_seeds(|seed| {
        let mut cluster = Cluster::new(seed, &["a"; 3]);
        cluster.run(500, throttled(&[1, 2, 3]));
        cluster.run(500, |node, leader| if node == leader { 80 } else { 40 });
        cluster.run(500, |node, leader| if node == leader { 15 } else { 0 });
        for _ in 0..20 {
            cluster.run(4, |node, _| if node == 1 { 900 } else { 2 });
            cluster.run(15, throttled(&[]));
        }
        cluster.run(500, throttled(&[3]));
        assert_eq!((cluster.transfers, cluster.slow_nodes()), (0, vec![3]));
    });
}

#[test]
fn successor_is_not_slow_itself() {
    for_seeds(|seed| {
        let mut cluster = Cluster::new(seed, &["a"; 5]);
        cluster.run(100, throttled(&[1, 2]));
        assert_eq!((cluster.leader, cluster.transfers), (3, 1));
    });
}

#[test]
fn leadership_soon_stays_if_leading_is_what_makes_a_node_slow() {
    for_seeds(|seed| {
        let mut cluster = Cluster::new(seed, &["a"; 3]);
        cluster.run(3_600, |node, leader| if node == leader { THROTTLED } else { 2 });
        assert!(cluster.transfers <= 6, "{} transfers in an hour", cluster.transfers);
    });
}

#[test]
fn preferred_region_gets_its_leader_back_after_ever_longer_probations() {
    for_seeds(|seed| {
        let mut cluster = Cluster::new(seed, &["a", "b", "c"]);
        cluster.settings.leader_regions = vec!["a".to_owned(), "c".to_owned()];
        cluster.run(200, throttled(&[1]));
        assert_eq!((cluster.leader, cluster.transfers), (3, 1));
        cluster.run(60, throttled(&[]));
        assert_eq!(cluster.leader, 1);
        cluster.run(2_400, |node, leader| if (node, leader) == (1, 1) { THROTTLED } else { 2 });
        assert_eq!((cluster.leader, cluster.transfers), (3, 7));
    });
}

#[test]
fn drained_leader_hands_over_even_to_a_slow_node() {
    let mut cluster = Cluster::new(0, &["a"; 3]);
    cluster.nodes[1].role = crate::Role::Witness;
    cluster.run(40, throttled(&[3]));
    cluster.nodes[0].state = crate::NodeState::Drained;
    cluster.run(10, throttled(&[3]));
    assert_eq!((cluster.leader, cluster.transfers, cluster.slow_nodes()), (3, 1, vec![3]));
}
