//! Follows placement by latency, step by step, until the journal rests.

use std::collections::BTreeSet;
use std::time::Duration;

use journal::{GroupStatus, Member};
use protocol::JournalId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::distances::{Distances, Measurements};
use super::failure_detector::Liveness;
use super::latency::{Layout, Moves};
use super::{Placement, Step};
use crate::health::slowness::Pace;
use crate::table::record::{ClusterSettings, Locality, NodeRecord, Role};

const STEPS_MAX: usize = 12;

/// One node in each region. The regions lie on a line, and are named after their nodes.
struct World {
    nodes: Vec<NodeRecord>,
    distances: Distances,
    settings: ClusterSettings,
    home: Option<&'static str>,
    preferred: Vec<u32>,
    leader: u64,
    voters: BTreeSet<u64>,
}

impl World {
    /// Each region has a position in milliseconds of round trip, and a number of commits. Node 1 leads
    /// nodes 1 to 3.
    fn new(regions: &[(u64, u64)]) -> World {
        let (mut nodes, mut distances) = (Vec::new(), Distances::default());
        for (node, (position, commits)) in (1_u32..).zip(regions) {
            let others = (1_u32..).zip(regions).filter(|(other, _)| *other != node);
            let round_trips = others.map(|(other, (there, _))| {
                (other.to_string(), Duration::from_millis(position.abs_diff(*there)))
            });
            let measured = Measurements { round_trips: round_trips.collect(), commits: *commits };
            distances.add(&node.to_string(), &measured);
            let locality = Locality { region: node.to_string(), zone: String::new() };
            nodes.push(NodeRecord { node, locality, ..NodeRecord::default() });
        }
        let settings = ClusterSettings { journal_replicas: 3, ..ClusterSettings::default() };
        let voters = BTreeSet::from([1, 2, 3]);
        World { nodes, distances, settings, home: None, preferred: Vec::new(), leader: 1, voters }
    }

    fn with<T>(&self, ask: impl FnOnce(Placement<'_>) -> T) -> T {
        let member = |one: &NodeRecord| {
            let node = u64::from(one.node);
            Member { node, is_voter: self.voters.contains(&node), lag: Some(0) }
        };
        let (leader, members) = (Some(self.leader), self.nodes.iter().map(member).collect());
        ask(Placement {
            own: self.leader,
            status: &GroupStatus { leader, term: 1, members, is_changing: false, is_joint: false },
            nodes: &self.nodes,
            settings: &self.settings,
            preferred: &self.preferred,
            home: self.home,
            near: &[],
            delayed: &[],
            may_lead: &|_| true,
            pace: &|_| Pace::Normal,
            is_reachable: &|_| true,
            liveness: &|_| Liveness::Live,
            follows_by_stream: &|_| false,
        })
    }

    /// The leader and the voters at rest; `None` if they keep moving.
    fn settle(&mut self) -> Option<(u64, Vec<u64>)> {
        for _ in 0..STEPS_MAX {
            let step = self.with(|now| match now.faster_layouts(&self.distances).first() {
                None => now.next_step(),
                Some(Layout { leader, voters }) => {
                    Placement { home: now.home.or(leader.as_deref()), near: voters, ..now }
                        .next_step()
                }
            });
            match step {
                Step::Done => return Some((self.leader, self.voters.iter().copied().collect())),
                Step::TransferLeader(node) => self.leader = node,
                Step::SetVoters(voters) => self.voters = voters,
                other => panic!("all nodes are caught up: {other:?}"),
            }
            assert!(self.voters.contains(&self.leader) && self.voters.len() % 2 == 1);
        }
        None
    }
}

fn leader_of(regions: &[(u64, u64)]) -> Option<u64> {
    World::new(regions).settle().map(|(leader, _)| leader)
}

#[test]
fn leader_leaves_a_distant_region_only_for_a_clear_gain() {
    assert_eq!(leader_of(&[(0, 0), (200, 50), (220, 40)]), Some(2));
    assert_eq!(leader_of(&[(0, 30), (200, 30), (220, 30)]), Some(2), "all regions have clients");
    assert_eq!(leader_of(&[(0, 0), (200, 2), (220, 2)]), Some(1), "too few commits");
    assert_eq!(leader_of(&[(0, 45), (100, 55), (900, 0)]), Some(1), "a small share of the time");
    assert_eq!(leader_of(&[(0, 0), (4, 50), (5, 50)]), Some(1), "too few milliseconds");
}

#[test]
fn votes_move_to_the_regions_near_the_clients() {
    let mut world = World::new(&[(0, 0), (100, 0), (150, 0), (400, 60), (420, 40)]);
    assert_eq!(world.settle(), Some((4, vec![1, 4, 5])));
    let mut world = World::new(&[(0, 90), (100, 0), (150, 0), (20, 0)]);
    assert_eq!(world.settle(), Some((1, vec![1, 2, 4])));
}

#[test]
fn operator_chooses_the_leader_and_latency_only_the_other_voters() {
    let regions = [(0, 0), (200, 50), (220, 50), (30, 0)];
    let mut world = World { home: Some("1"), ..World::new(&regions) };
    assert_eq!(world.settle(), Some((1, vec![1, 2, 4])));
    for (listed, expected) in [
        (&["1"][..], (1, vec![1, 2, 4])),
        (&["1", "3"], (1, vec![1, 3, 4])),
        (&["1", "3", "2"], (1, vec![1, 2, 3])),
        (&["3"], (3, vec![1, 2, 3])),
    ] {
        let mut world = World::new(&regions);
        world.settings.leader_regions = listed.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(world.settle(), Some(expected), "{listed:?}");
    }
}

#[test]
fn witness_does_not_lead_and_divided_votes_stay() {
    let regions = [(0, 0), (200, 0), (210, 50), (220, 50)];
    let mut world = World::new(&regions[..3]);
    world.nodes[2].role = Role::Witness;
    assert_eq!(world.settle(), Some((2, vec![1, 2, 3])));
    let mut world = World { preferred: vec![1, 2, 3], ..World::new(&regions) };
    assert_eq!(world.settle(), Some((3, vec![1, 2, 3])));
}

#[test]
fn other_rules_do_not_bring_the_leader_back_to_a_slow_region() {
    let world = World { leader: 2, ..World::new(&[(0, 10), (200, 45), (210, 45)]) };
    let distances = &world.distances;
    let slower = [1, 3].map(|node| world.with(|now| now.is_clearly_slower_under(distances, node)));
    assert_eq!(slower, [true, false]);
    let beaten =
        ["1", "3"].map(|name| world.with(|now| now.has_faster_region_than(distances, name)));
    assert_eq!(beaten, [true, false]);
}

#[test]
fn placement_by_latency_comes_to_rest() {
    for seed in 0..1_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(3..8);
        let mut region = |_| (random.random_range(0..300), random.random_range(0..3_u64).pow(5));
        let mut world = World::new(&Vec::from_iter((0..count).map(&mut region)));
        world.settings.journal_replicas = [3, 5][random.random_range(0..2)];
        if random.random_ratio(1, 4) {
            world.nodes[1].role = Role::Witness;
        }
        assert!(world.settle().is_some(), "seed {seed}");
    }
}

#[test]
fn journal_moves_only_after_a_gain_has_lasted() {
    let layout = |name: &str| Layout { leader: Some(name.to_owned()), voters: Vec::new() };
    let (mut moves, start) = (Moves::default(), Instant::now());
    let mut at = |seconds, term, faster: &[&str]| {
        let faster: Vec<Layout> = faster.iter().map(|name| layout(name)).collect();
        moves.choose(JournalId(0), term, &faster, start + Duration::from_secs(seconds))
    };
    assert_eq!([at(0, 1, &["a"]), at(4, 1, &[]), at(6, 1, &["a"])], [None, None, None]);
    assert_eq!(at(11, 1, &["b", "a"]), Some(layout("b")));
    assert_eq!(at(12, 1, &["a", "b"]), Some(layout("b")), "a move is completed");
    assert_eq!(at(13, 1, &["a"]), Some(layout("a")));
    assert_eq!(at(14, 2, &["a"]), None, "a new leader waits again");
}
