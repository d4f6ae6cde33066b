//! Tests of the choice of voters when nodes fail and return.

use std::collections::{BTreeMap, BTreeSet};

use journal::{GroupStatus, Member};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::failure_detector::Liveness::{self, Late, Live, Recovering, Silent};
use super::{MAX_LAG_TO_VOTE, Placement, Step};
use crate::health::slowness::Pace;
use crate::table::record::{ClusterSettings, Locality, NodeRecord, NodeState, Role};

/// A test journal that node 1 leads. Connections to failed nodes stay open, as with a frozen
/// machine, so only the heartbeats show a failure.
struct Journal {
    nodes: Vec<NodeRecord>,
    status: GroupStatus,
    settings: ClusterSettings,
    home: Option<&'static str>,
    liveness: BTreeMap<u32, Liveness>,
    has_streams: bool,
}

impl Journal {
    /// Creates a test journal. `zones` has one letter for each node, which names the node's zone.
    fn new(zones: &str, journal_replicas: u32, voters: &[u64]) -> Journal {
        let record = |(node, zone): (u32, char)| {
            let locality = Locality { region: String::new(), zone: zone.to_string() };
            NodeRecord { node, locality, ..NodeRecord::default() }
        };
        let nodes: Vec<NodeRecord> = (1..).zip(zones.chars()).map(record).collect();
        let member = |node| Member { node, is_voter: voters.contains(&node), lag: Some(0) };
        let members = (1..=nodes.len() as u64).map(member).collect();
        let status =
            GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false };
        let settings = ClusterSettings { journal_replicas, ..ClusterSettings::default() };
        Journal {
            nodes,
            status,
            settings,
            home: None,
            liveness: BTreeMap::new(),
            has_streams: false,
        }
    }

    fn step(&self) -> Step {
        let placement = Placement {
            own: 1,
            preferred: self.settings.voters.first().map_or(&[], Vec::as_slice),
            status: &self.status,
            nodes: &self.nodes,
            settings: &self.settings,
            home: self.home,
            near: &[],
            delayed: &[],
            may_lead: &|_| true,
            pace: &|_| Pace::Normal,
            is_reachable: &|_| true,
            liveness: &|node| self.liveness.get(&node).copied().unwrap_or(Live),
            follows_by_stream: &|_| self.has_streams,
        };
        placement.next_step()
    }

    /// Sets the liveness of `nodes`, runs one placement step and returns the resulting voters.
    /// Asserts that a second step would not change the voters again.
    fn after(&mut self, nodes: &[u32], liveness: Liveness) -> Vec<u64> {
        self.liveness.extend(nodes.iter().map(|node| (*node, liveness)));
        if let Step::SetVoters(voters) = self.step() {
            self.status
                .members
                .iter_mut()
                .for_each(|one| one.is_voter = voters.contains(&one.node));
        }
        assert!(!matches!(self.step(), Step::SetVoters(_)), "{:?} does not settle", self.nodes);
        self.status.members.iter().filter(|one| one.is_voter).map(|one| one.node).collect()
    }
}

#[test]
fn unresponsive_voters_are_replaced_if_a_spare_node_exists() {
    let mut journal = Journal::new("abcac", 3, &[1, 2, 3]);
    assert_eq!(journal.after(&[3], Late), [1, 2, 3]);
    assert_eq!(journal.after(&[3], Silent), [1, 2, 5], "from the same zone");
    assert_eq!(journal.after(&[5], Silent), [1, 2, 4]);
    assert_eq!(journal.after(&[2], Silent), [1, 2, 4], "never fewer");
    assert_eq!(journal.after(&[3], Recovering), [1, 3, 4], "better than a silent one");
    assert_eq!(journal.after(&[2, 3, 5], Live), [1, 2, 3]);
}

#[test]
fn replacement_voter_must_be_live_caught_up_and_eligible() {
    let mut journal = Journal::new("abcccccc", 3, &[1, 2, 3]);
    journal.nodes[3].role = Role::Reader;
    journal.nodes[4].role = Role::Gateway;
    journal.nodes[5].state = NodeState::Joining;
    journal.status.members[6].lag = Some(MAX_LAG_TO_VOTE + 1);
    journal.liveness.insert(8, Late);
    assert_eq!(journal.after(&[3], Silent), [1, 2, 3]);
    journal.status.members[6].lag = Some(0);
    assert_eq!(journal.after(&[], Live), [1, 2, 7]);
}

#[test]
fn returning_node_becomes_a_voter_only_to_improve_zone_diversity() {
    let mut journal = Journal::new("abcc", 3, &[1, 2, 3]);
    assert_eq!(journal.after(&[3], Silent), [1, 2, 4]);
    assert_eq!(journal.after(&[3], Live), [1, 2, 4]);
    assert_eq!(journal.after(&[2], Silent), [1, 3, 4]);
    assert_eq!(journal.after(&[2], Recovering), [1, 3, 4]);
    assert_eq!(journal.after(&[2], Live), [1, 2, 3]);
}

#[test]
fn leader_keeps_its_vote_until_a_preferred_voter_takes_over() {
    let mut journal = Journal::new("abcabc", 3, &[1, 2, 3]);
    journal.settings.voters = vec![vec![4, 5, 6]];
    assert_eq!(journal.after(&[], Live), [1, 5, 6]);
    assert_eq!(journal.step(), Step::TransferLeader(5));
}

#[test]
fn six_voters_are_kept_through_a_zone_outage() {
    let six = [1, 2, 3, 4, 5, 6];
    for (zones, without_c) in [
        ("abcabc", [1, 2, 3, 4, 5, 6]),
        ("abcabca", [1, 2, 3, 4, 5, 7]),
        ("abcabcabc", [1, 2, 4, 5, 7, 8]),
    ] {
        let mut journal = Journal::new(zones, 6, &six);
        assert_eq!(journal.after(&[3, 6, 9], Silent), without_c);
        assert_eq!(journal.after(&[3, 6, 9], Live), six);
    }
}

#[test]
fn voter_replacement_considers_regions_before_zones() {
    let mut journal = Journal::new("aaabab", 3, &[1, 2, 3]);
    for (record, region) in journal.nodes.iter_mut().zip(["e", "w", "n", "e", "s", "w"]) {
        record.locality.region = region.to_owned();
    }
    journal.nodes[4].role = Role::Witness;
    assert_eq!(journal.after(&[2], Silent), [1, 3, 6], "a full node before a witness");
    assert_eq!(journal.after(&[6], Silent), [1, 3, 5], "a witness before a second voter in e");
    journal.home = Some("w");
    assert_eq!(journal.after(&[2], Live), [1, 2, 3]);
}

#[test]
fn voter_change_needs_live_old_and_new_majorities() {
    let mut journal = Journal::new("abcbc", 3, &[1, 2, 3]);
    assert_eq!(journal.after(&[2, 3], Silent), [1, 2, 3]);
    // If all nodes were live, the five voters would be reduced to nodes 1, 2 and 3.
    let mut journal = Journal::new("abcaa", 3, &[1, 2, 3, 4, 5]);
    assert_eq!(journal.after(&[2, 3], Late), [1, 2, 3, 4, 5]);
    assert_eq!(journal.after(&[2, 3], Silent), [1, 4, 5]);
}

#[test]
fn joint_consensus_completes_after_the_replacement_dies() {
    let mut journal = Journal::new("abcca", 3, &[1, 2, 3, 4]);
    journal.status.is_joint = true;
    journal.liveness.extend([(3, Silent), (4, Late)]);
    assert_eq!(journal.step(), Step::SetVoters(BTreeSet::from([1, 2, 4])));
    journal.liveness.insert(4, Silent);
    assert_eq!(journal.step(), Step::SetVoters(BTreeSet::from([1, 2, 5])));
}

#[test]
fn decommissioning_voter_is_replaced_before_an_unresponsive_one() {
    let mut journal = Journal::new("abcaa", 3, &[1, 2, 3]);
    journal.nodes[1].state = NodeState::Leaving;
    journal.nodes[3].state = NodeState::Drained;
    journal.status.members[4].lag = None;
    assert_eq!(journal.after(&[3], Silent), [1, 3, 4]);
    journal.status.members[4].lag = Some(0);
    assert_eq!(journal.after(&[], Live), [1, 4, 5]);
}

#[test]
fn repair_converges_and_never_reduces_voters() {
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(3..10);
        let zones: String = (0..count).map(|_| random.random_range('a'..='c')).collect();
        let mut journal = Journal::new(&zones, [3, 5, 6][random.random_range(0..3)], &[1]);
        let mut voters = journal.after(&[], Live);
        for _ in 0..20 {
            let liveness = [Live, Live, Late, Recovering, Silent][random.random_range(0..5)];
            let before = voters;
            voters = journal.after(&[random.random_range(2..=count)], liveness);
            let answering = |voters: &[u64]| {
                let liveness = |node: u64| journal.liveness.get(&(node as u32)).copied();
                voters.iter().filter(|node| liveness(**node).is_none_or(Liveness::answers)).count()
            };
            assert_eq!(voters.len(), before.len(), "seed {seed}");
            assert!(answering(&voters) >= answering(&before), "seed {seed}");
        }
    }
}

#[test]
fn follower_is_a_learner_only_while_it_catches_up_to_vote() {
    let mut journal = Journal { has_streams: true, ..Journal::new("abcac", 3, &[1, 2, 3]) };
    assert_eq!(journal.step(), Step::RemoveLearner(4));
    journal.status.members.truncate(3);
    assert_eq!(journal.step(), Step::Done);
    journal.liveness.insert(3, Silent);
    assert_eq!(journal.step(), Step::AddLearner(5), "from the same zone");
    journal.status.members.push(Member { node: 5, is_voter: false, lag: None });
    assert_eq!(journal.step(), Step::AddLearner(4), "node 5 may never catch up");
    journal.status.members.push(Member { node: 4, is_voter: false, lag: Some(0) });
    assert_eq!(journal.after(&[], Live), [1, 2, 4]);
    assert_eq!(journal.step(), Step::RemoveLearner(3));
    journal.status.members[3].lag = Some(0);
    assert_eq!(journal.after(&[], Live), [1, 2, 5]);
}
