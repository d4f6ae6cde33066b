//! Replica placement: a pure function that picks the next Raft configuration change or leadership
//! transfer for a journal.
//!
//! Voters are spread over regions first, then over zones:
//!
//! | nodes | voters | survives |
//! | --- | --- | --- |
//! | one in each of three zones | 3 | loss of a zone |
//! | two in each of three zones | 6; the quorum is 4 | loss of a zone; losing one more node stops commits but loses no data |
//! | two regions and a witness in a third | 3 | loss of a region |
//!
//! With fewer nodes than the configured voter count, the number of voters is the largest odd number
//! that the nodes allow. A voter keeps its vote unless another node improves the spread, or makes
//! commits clearly faster (`latency`). A leaving or [silent](failure_detector) node is chosen last,
//! and keeps its vote until a replacement has caught up. One configuration change swaps the node and
//! its replacement, so the number of voters never drops.
//!
//! A [slow](crate::health::slowness) leader hands over to a node that answers normally, even in a less
//! preferred region. A node that is or was lately slow takes over only from one that must not lead.
//! The leadership returns to a preferred region that keeps losing it only after a delay (`flapping`).
//!
//! All other nodes are learners, except those that follow by [stream](crate::transfer::streams). Such a node
//! is a learner only while it catches up in order to vote.

pub mod distances;
pub mod failure_detector;
mod flapping;
mod latency;
#[cfg(test)]
mod latency_tests;
pub mod reconciler;
mod regrouping;
#[cfg(test)]
mod repair_tests;
#[cfg(test)]
mod slowness_tests;
pub(crate) mod succession;
pub mod write_locality;

use std::collections::BTreeSet;

use journal::{GroupStatus, Member};

use self::failure_detector::Liveness;
use crate::health::slowness::Pace;
use crate::table::record::{ClusterSettings, NodeRecord, NodeState, Role};

/// A learner that lags by more than this many entries is not promoted to voter.
const MAX_LAG_TO_VOTE: u64 = 1_000;
/// A voter that lags by more than this many entries is not made leader, because commits would stall
/// while it catches up.
pub const MAX_LAG_TO_LEAD: u64 = 100;

/// The inputs of a placement decision. Node `own` is the journal's leader.
#[derive(Clone, Copy)]
pub struct Placement<'a> {
    pub own: u64,
    pub status: &'a GroupStatus,
    /// All rows of the membership table, including the rows of removed nodes.
    pub nodes: &'a [NodeRecord],
    pub settings: &'a ClusterSettings,
    /// The voters that the placer prefers for this journal. Empty for no preference.
    pub preferred: &'a [u32],
    /// The region from which this journal should be led: its home region if it has one, or else the
    /// region that makes commits fastest or that most commits come from.
    pub home: Option<&'a str>,
    /// The regions that should get a voter, because they make commits faster. Usually empty.
    pub near: &'a [String],
    /// The regions that have lately kept losing this journal's leadership. They get it back only from a
    /// leader that is slow or must not lead.
    pub delayed: &'a [String],
    /// Whether a node may be made leader. False if it is unresponsive, starting or stopping, or if
    /// its disk has recently been full, stalled or slow.
    pub may_lead: &'a (dyn Fn(u32) -> bool + Sync),
    pub pace: &'a (dyn Fn(u32) -> Pace + Sync),
    pub is_reachable: &'a (dyn Fn(u32) -> bool + Sync),
    pub liveness: &'a (dyn Fn(u32) -> Liveness + Sync),
    pub follows_by_stream: &'a (dyn Fn(u32) -> bool + Sync),
}

/// The next change that a journal's Raft group needs in its members or its leader.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    /// A change is in progress, or a learner must catch up first.
    Wait,
    AddLearner(u64),
    SetVoters(BTreeSet<u64>),
    RemoveLearner(u64),
    TransferLeader(u64),
}

fn voter_count(eligible: usize, replicas: usize) -> usize {
    match eligible {
        _ if eligible >= replicas => replicas,
        0 => 0,
        _ => eligible - 1 + eligible % 2,
    }
}

/// The number of voters that a journal should have once all nodes that stay in the cluster have
/// caught up.
pub fn wanted_voters(nodes: &[NodeRecord], replicas: usize) -> usize {
    let staying = nodes.iter().filter(|record| record.may_vote()).count();
    voter_count(staying, replicas)
}

impl Placement<'_> {
    fn member(&self, node: u32) -> Option<&Member> {
        self.status.members.iter().find(|member| member.node == u64::from(node))
    }

    fn votes(&self, node: u32) -> bool {
        self.member(node).is_some_and(|member| member.is_voter)
    }

    fn is_own(&self, node: u32) -> bool {
        u64::from(node) == self.own
    }

    /// Whether the node is responsive. A failed connection reveals a killed process at once; only
    /// heartbeats reveal a frozen one.
    fn answers(&self, node: u32) -> bool {
        self.is_own(node) || (self.is_reachable)(node) && (self.liveness)(node).answers()
    }

    fn majority_answers(&self, voters: &BTreeSet<u64>) -> bool {
        let answers = |node: &&u64| u32::try_from(**node).is_ok_and(|node| self.answers(node));
        voters.iter().filter(answers).count() * 2 > voters.len()
    }

    fn is_caught_up(&self, node: u32) -> bool {
        self.member(node).and_then(|member| member.lag).is_some_and(|lag| lag <= MAX_LAG_TO_VOTE)
    }

    fn wanted(&self) -> usize {
        wanted_voters(self.nodes, self.settings.journal_replicas as usize)
    }

    /// Chooses the nodes that should be the journal's voters now.
    fn voters(&self) -> BTreeSet<u64> {
        self.best_voters(|node| self.is_caught_up(node))
    }

    /// The nodes that should get the log, so that they can vote. While a voter must be replaced and
    /// the best successor has not caught up, the second best is included: the best may never do so.
    fn future_voters(&self) -> BTreeSet<u64> {
        let best = self.best_voters(|_| true);
        let is_sound = |one: &&NodeRecord| {
            self.votes(one.node) && one.may_vote() && (self.liveness)(one.node).rank() == 0
        };
        if self.nodes.iter().filter(is_sound).count() >= self.wanted() {
            return best;
        }
        let is_slow = |node: u32| {
            best.contains(&node.into()) && self.member(node).is_some() && !self.is_caught_up(node)
        };
        &best | &self.best_voters(|node| !is_slow(node))
    }

    /// The best voters among the current ones and the responsive nodes that pass `is_candidate`.
    fn best_voters(&self, is_candidate: impl Fn(u32) -> bool) -> BTreeSet<u64> {
        let leaves = |one: &NodeRecord| one.state == NodeState::Leaving;
        let is_eligible = |node| {
            self.is_own(node) || self.votes(node) || is_candidate(node) && self.answers(node)
        };
        let can = |one: &&NodeRecord| {
            one.may_vote() && is_eligible(one.node) || leaves(one) && self.votes(one.node)
        };
        let eligible: Vec<&NodeRecord> = self.nodes.iter().filter(can).collect();
        let voter_count = voter_count(eligible.len(), self.wanted());
        let mut chosen: Vec<&NodeRecord> = Vec::new();
        while chosen.len() < voter_count {
            let rank = |record: &&&NodeRecord| {
                let here = &record.locality;
                let in_region = chosen.iter().filter(|one| one.locality.region == here.region);
                let in_zone = chosen.iter().filter(|one| one.locality == *here);
                // If the journal has only one voter, prefer a node that is allowed to lead.
                let cannot_lead =
                    voter_count == 1 && self.leader_rank(u64::from(record.node)).is_none();
                (
                    leaves(record),
                    (self.liveness)(record.node).rank(),
                    cannot_lead,
                    in_region.count(),
                    in_zone.count(),
                    record.role == Role::Witness,
                    !self.is_at_home(record),
                    // The leader keeps its vote until it has handed over to a preferred voter.
                    (!self.is_own(record.node), !self.is_preferred(record.node.into())),
                    !self.near.contains(&here.region),
                    !self.votes(record.node),
                    !self.answers(record.node),
                    record.node,
                )
            };
            let is_unchosen =
                |one: &&&NodeRecord| chosen.iter().all(|other| other.node != one.node);
            let next = eligible.iter().filter(is_unchosen).min_by_key(rank);
            chosen.push(next.expect("enough nodes are eligible"));
        }
        chosen.into_iter().map(|record| u64::from(record.node)).collect()
    }

    fn is_preferred(&self, node: u64) -> bool {
        self.preferred.is_empty() || self.preferred.iter().any(|one| u64::from(*one) == node)
    }

    fn is_at_home(&self, record: &NodeRecord) -> bool {
        self.home.is_some_and(|home| home == record.locality.region)
    }

    fn is_delayed(&self, node: u64) -> bool {
        let record = self.nodes.iter().find(|record| u64::from(record.node) == node);
        record.is_some_and(|record| self.delayed.contains(&record.locality.region))
    }

    /// Ranks `node` as a leader of this journal. Lower is better; `None` if the node should not
    /// lead.
    fn leader_rank(&self, node: u64) -> Option<usize> {
        let record = self.nodes.iter().find(|record| u64::from(record.node) == node)?;
        let regions = &self.settings.leader_regions;
        let place = regions.iter().position(|region| *region == record.locality.region);
        let leads = record.role.keeps_rows() && record.state == NodeState::Member;
        leads.then(|| match self.is_at_home(record) {
            true => 0,
            false => 1 + place.unwrap_or(regions.len()),
        })
    }

    /// Ranks `node` as a leader by how it answers its peers. Lower is better. A slow leader ranks above
    /// the other nodes with a flaw, so that it stays unless a node without one can take over.
    fn pace_rank(&self, node: u64) -> u8 {
        let pace = |node| u32::try_from(node).map_or(Pace::Normal, self.pace);
        match pace(node) {
            Pace::Normal => 0,
            own if node == self.own => u8::from(own == Pace::Slow),
            Pace::Doubtful if pace(self.own) != Pace::Slow => 0,
            Pace::Doubtful | Pace::OnProbation => 2,
            Pace::Slow => 3,
        }
    }

    /// Whether `member` is a voter, other than this node, that could take over as leader
    /// immediately.
    fn can_take_over(&self, member: &Member) -> bool {
        let is_caught_up = member.lag.is_some_and(|lag| lag <= MAX_LAG_TO_LEAD);
        let is_well = |node| (self.is_reachable)(node) && (self.may_lead)(node);
        let is_other_voter = member.is_voter && member.node != self.own;
        is_other_voter && is_caught_up && u32::try_from(member.node).is_ok_and(is_well)
    }

    /// Finds a caught-up voter that the placement rules prefer to this node as the journal's
    /// leader.
    fn successor(&self) -> Option<u64> {
        let rank = |node| {
            let is_delayed = node != self.own && self.is_delayed(node);
            Some((
                self.pace_rank(node),
                is_delayed,
                self.leader_rank(node)?,
                !self.is_preferred(node),
            ))
        };
        let own = rank(self.own).unwrap_or((u8::MAX, true, usize::MAX, true));
        let voters = self.status.members.iter().filter(|member| self.can_take_over(member));
        let ranked = voters.filter_map(|member| Some((rank(member.node)?, member.node)));
        ranked.filter(|(leader_rank, _)| *leader_rank < own).min().map(|(_, node)| node)
    }

    pub fn next_step(&self) -> Step {
        if self.status.is_changing {
            return Step::Wait;
        }
        if self.status.is_joint {
            // A previous leader stopped in joint consensus. Finish the change.
            let voters = self.voters();
            let can_commit = self.majority_answers(&voters);
            return if can_commit { Step::SetVoters(voters) } else { Step::Wait };
        }
        let future_voters = self.future_voters();
        let needs_log = |node: u32| {
            !(self.follows_by_stream)(node)
                || self.is_own(node)
                || future_voters.contains(&node.into())
        };
        let is_missing = |record: &&NodeRecord| {
            let stays = !matches!(record.state, NodeState::Leaving | NodeState::Gone);
            stays && self.member(record.node).is_none() && needs_log(record.node)
        };
        if let Some(missing) = self.nodes.iter().find(is_missing) {
            return Step::AddLearner(u64::from(missing.node));
        }
        // Transfer leadership first: the next change may demote this node.
        if let Some(next) = self.successor() {
            return Step::TransferLeader(next);
        }
        let members = self.status.members.iter();
        let voting: BTreeSet<u64> =
            members.filter(|member| member.is_voter).map(|member| member.node).collect();
        let voters = self.voters();
        if !voters.is_empty() && voters != voting {
            // Start the change only if majorities of both the old and the new voters respond. A
            // change that cannot commit blocks the journal, and `cluster recover` refuses to run
            // during an unfinished change.
            let can_commit = self.majority_answers(&voting) && self.majority_answers(&voters);
            return if can_commit { Step::SetVoters(voters) } else { Step::Wait };
        }
        let is_removed = |record: &&NodeRecord| {
            let is_learner = self.member(record.node).is_some_and(|member| !member.is_voter);
            is_learner && (record.state == NodeState::Gone || !needs_log(record.node))
        };
        if let Some(gone) = self.nodes.iter().find(is_removed) {
            return Step::RemoveLearner(u64::from(gone.node));
        }
        if voting.len() < self.wanted() { Step::Wait } else { Step::Done }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::table::record::Locality;

    fn record(node: u32, region: &str, zone: &str) -> NodeRecord {
        let locality = Locality { region: region.to_owned(), zone: zone.to_owned() };
        NodeRecord { node, locality, ..NodeRecord::default() }
    }

    fn zones(all: &[&str]) -> Vec<NodeRecord> {
        (1..).zip(all).map(|(node, zone)| record(node, "r", zone)).collect()
    }

    fn status(members: &[(u64, bool, Option<u64>)]) -> GroupStatus {
        let members =
            members.iter().map(|&(node, votes, lag)| Member { node, is_voter: votes, lag });
        let members = members.collect();
        GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false }
    }

    /// Builds the status of a Raft group in which all `nodes` are caught up and those in `voting`
    /// are voters.
    fn all_caught_up(nodes: &[NodeRecord], voting: &[u64]) -> GroupStatus {
        let member = |record: &NodeRecord| {
            let node = u64::from(record.node);
            (node, voting.contains(&node), Some(0))
        };
        status(&nodes.iter().map(member).collect::<Vec<_>>())
    }

    fn settings(journal_replicas: u32, leader_regions: &[&str]) -> ClusterSettings {
        let leader_regions = leader_regions.iter().map(|region| (*region).to_owned()).collect();
        ClusterSettings { journal_replicas, leader_regions, ..ClusterSettings::default() }
    }

    fn step(status: &GroupStatus, nodes: &[NodeRecord], settings: &ClusterSettings) -> Step {
        step_without(status, nodes, settings, 0)
    }

    fn step_without(
        status: &GroupStatus,
        nodes: &[NodeRecord],
        settings: &ClusterSettings,
        dead: u32,
    ) -> Step {
        let is_reachable = &|node| node != dead;
        Placement {
            own: 1,
            preferred: &[],
            status,
            nodes,
            settings,
            home: None,
            near: &[],
            delayed: &[],
            may_lead: &|_| true,
            pace: &|_| Pace::Normal,
            liveness: &|_| Liveness::Live,
            follows_by_stream: &|_| false,
            is_reachable,
        }
        .next_step()
    }

    fn vote(voters: &[u64]) -> Step {
        Step::SetVoters(voters.iter().copied().collect())
    }

    #[test]
    fn learners_become_voters_only_when_three_nodes_are_caught_up() {
        let three = zones(&["a", "b", "c"]);
        let plain = ClusterSettings::default();
        assert_eq!(step(&status(&[(1, true, None)]), &three[..2], &plain), Step::AddLearner(2));
        let learned = status(&[(1, true, None), (2, false, Some(0))]);
        assert_eq!(step(&learned, &three[..2], &plain), Step::Done, "two do not vote");
        assert_eq!(step(&learned, &three, &plain), Step::AddLearner(3));
        let silent = status(&[(1, true, None), (2, false, Some(0)), (3, false, None)]);
        assert_eq!(step(&silent, &three, &plain), Step::Wait);
        let near = status(&[(1, true, None), (2, false, Some(0)), (3, false, Some(9))]);
        assert_eq!(step(&near, &three, &plain), vote(&[1, 2, 3]));
        assert_eq!(
            step_without(&near, &three, &plain, 3),
            Step::Wait,
            "a dead node is not promoted"
        );
        let mut done = all_caught_up(&three, &[1, 2, 3]);
        assert_eq!(step(&done, &three, &plain), Step::Done);
        done.is_joint = true;
        assert_eq!(step(&done, &three, &plain), vote(&[1, 2, 3]), "joint consensus is completed");
        let mut joining = three.clone();
        joining[2].state = NodeState::Joining;
        assert_eq!(step(&near, &joining, &plain), Step::Done, "not before it has joined");
    }

    #[test]
    fn voters_are_spread_over_regions_and_zones() {
        let plain = ClusterSettings::default();
        let nodes = zones(&["a", "a", "b", "c"]);
        assert_eq!(step(&all_caught_up(&nodes, &[1]), &nodes, &plain), vote(&[1, 3, 4]));
        assert_eq!(step(&all_caught_up(&nodes, &[1, 2, 3]), &nodes, &plain), vote(&[1, 3, 4]));
        let six = zones(&["a", "a", "a", "b", "b", "c", "c", "c"]);
        let wanted = vote(&[1, 2, 4, 5, 6, 7]);
        assert_eq!(step(&all_caught_up(&six, &[1, 4, 6]), &six, &settings(6, &[])), wanted);
        let mut regions = [record(1, "e", "a"), record(2, "e", "b"), record(3, "w", "a")].to_vec();
        regions.extend([record(4, "w", "b"), record(5, "n", "a"), record(6, "e", "c")]);
        regions[4].role = Role::Witness;
        assert_eq!(step(&all_caught_up(&regions, &[1]), &regions, &plain), vote(&[1, 3, 5]));
        let five = vote(&[1, 2, 3, 4, 5]);
        assert_eq!(step(&all_caught_up(&regions, &[1]), &regions, &settings(5, &[])), five);
    }

    #[test]
    fn journal_moves_to_its_preferred_voters_and_the_leader_moves_last() {
        let (nodes, settings) = (zones(&["a", "b", "c", "a", "b", "c"]), settings(3, &[]));
        let next = |own, voting: &[u64], dead| {
            let placement = Placement {
                own,
                preferred: &[4, 5, 6],
                status: &all_caught_up(&nodes, voting),
                nodes: &nodes,
                settings: &settings,
                home: None,
                near: &[],
                delayed: &[],
                may_lead: &|_| true,
                pace: &|_| Pace::Normal,
                liveness: &|_| Liveness::Live,
                follows_by_stream: &|_| false,
                is_reachable: &|node| node != dead,
            };
            (placement.next_step(), placement.group_leader([Some(1), Some(1)]))
        };
        assert_eq!(next(1, &[1, 2, 3], 0), (vote(&[1, 5, 6]), None));
        assert_eq!(next(1, &[1, 2, 3], 5).0, vote(&[1, 2, 6]), "a dead node is not promoted");
        assert_eq!(next(1, &[1, 5, 6], 0).0, Step::TransferLeader(5));
        assert_eq!(next(5, &[1, 5, 6], 0).0, vote(&[4, 5, 6]));
        assert_eq!(next(5, &[4, 5, 6], 0), (Step::Done, Some(4)), "to the zone of journal 0");
        assert_eq!(next(4, &[4, 5, 6], 0), (Step::Done, None));
    }

    #[test]
    fn leaving_voter_is_replaced_then_removed() {
        let plain = ClusterSettings::default();
        let mut nodes = zones(&["a", "b", "c", "c"]);
        nodes[2].state = NodeState::Leaving;
        assert_eq!(step(&all_caught_up(&nodes, &[1, 2, 3]), &nodes, &plain), vote(&[1, 2, 4]));
        let voted = all_caught_up(&nodes, &[1, 2, 4]);
        assert_eq!(step(&voted, &nodes, &plain), Step::Done, "it may still read");
        nodes[2] = NodeRecord::gone(3);
        assert_eq!(step(&voted, &nodes, &plain), Step::RemoveLearner(3));
        let left = status(&[(1, true, None), (2, true, Some(0)), (4, true, Some(0))]);
        assert_eq!(step(&left, &nodes, &plain), Step::Done);
        // Node 3 is leaving, but keeps its vote while its replacement lags too far or has an
        // unknown lag, as after a crash.
        nodes[2].state = NodeState::Leaving;
        let mut early = all_caught_up(&nodes, &[1, 2, 3]);
        for lag in [Some(MAX_LAG_TO_VOTE + 1), None] {
            early.members[3].lag = lag;
            assert_eq!(
                step_without(&early, &nodes, &plain, 3),
                Step::Done,
                "the voters are unchanged"
            );
        }
        nodes[2] = NodeRecord::gone(3);
        // Node 3, one of three voters, is removed by force, and no node can replace it. The journal
        // then keeps one voter rather than two, because the voter count is rounded down to an odd
        // number.
        let two = [nodes[0].clone(), nodes[1].clone(), NodeRecord::gone(3)];
        assert_eq!(step(&all_caught_up(&two, &[1, 2, 3]), &two, &plain), vote(&[1]));
    }

    #[test]
    fn leadership_moves_to_a_better_ranked_voter() {
        let plain = ClusterSettings::default();
        let mut nodes = vec![record(1, "e", "a"), record(2, "w", "a"), record(3, "n", "a")];
        let all = all_caught_up(&nodes, &[1, 2, 3]);
        assert_eq!(step(&all, &nodes, &settings(3, &["e", "w"])), Step::Done);
        assert_eq!(step(&all, &nodes, &settings(3, &["n", "w"])), Step::TransferLeader(3));
        assert_eq!(
            step_without(&all, &nodes, &settings(3, &["n", "w"]), 3),
            Step::TransferLeader(2)
        );
        nodes[1].role = Role::Witness;
        for state in [NodeState::Drained, NodeState::Leaving] {
            nodes[0].state = state;
            assert_eq!(step(&all, &nodes, &plain), Step::TransferLeader(3), "no witness");
        }
        let two = [nodes[0].clone(), nodes[2].clone()];
        assert_eq!(
            step(&all_caught_up(&two, &[1]), &two, &plain),
            vote(&[3]),
            "a sole voter must be able to lead"
        );
    }

    #[test]
    fn leadership_avoids_nodes_with_unhealthy_disks() {
        let nodes = [record(1, "e", "a"), record(2, "w", "a"), record(3, "n", "a")];
        let (status, settings) = (&all_caught_up(&nodes, &[1, 2, 3]), &settings(3, &["n", "w"]));
        let next = |sick: &[u32]| {
            let (may_lead, is_reachable) = (&|node| !sick.contains(&node), &|_| true);
            Placement {
                own: 1,
                preferred: &[],
                status,
                nodes: &nodes,
                settings,
                home: None,
                near: &[],
                delayed: &[],
                may_lead,
                pace: &|_| Pace::Normal,
                liveness: &|_| Liveness::Live,
                follows_by_stream: &|_| false,
                is_reachable,
            }
            .next_step()
        };
        assert_eq!(next(&[]), Step::TransferLeader(3));
        assert_eq!(next(&[3]), Step::TransferLeader(2));
        assert_eq!(next(&[2, 3]), Step::Done);
    }

    #[test]
    fn home_region_gets_a_voter_and_the_leader() {
        let regions = ["e", "w", "n", "s"];
        let nodes: Vec<NodeRecord> =
            (1..).zip(regions).map(|(node, region)| record(node, region, "a")).collect();
        let next = |voting: &[u64], home, dead| {
            let (status, settings) = (all_caught_up(&nodes, voting), settings(3, &["e"]));
            let is_reachable = &|node| node != dead;
            let (status, settings, home) = (&status, &settings, Some(home));
            Placement {
                own: 1,
                preferred: &[],
                status,
                nodes: &nodes,
                settings,
                home,
                near: &[],
                delayed: &[],
                may_lead: &|_| true,
                pace: &|_| Pace::Normal,
                liveness: &|_| Liveness::Live,
                follows_by_stream: &|_| false,
                is_reachable,
            }
            .next_step()
        };
        assert_eq!(next(&[1], "s", 0), vote(&[1, 2, 4]));
        assert_eq!(next(&[1, 2, 4], "s", 0), Step::TransferLeader(4));
        assert_eq!(next(&[1, 2, 4], "s", 4), Step::Done, "the next best node keeps leading");
        assert_eq!(next(&[1, 2, 3], "e", 0), Step::Done);
    }

    #[test]
    fn placement_does_not_change_the_voters_it_has_just_chosen() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut nodes: Vec<NodeRecord> = Vec::new();
            for node in 1..=random.random_range(3..12) {
                let region = ["e", "w", "n"][random.random_range(0..3)];
                let mut one = record(node, region, ["a", "b", "c"][random.random_range(0..3)]);
                if node > 1 && random.random_ratio(1, 5) {
                    one.role = Role::Witness;
                }
                nodes.push(one);
            }
            let set = settings([3, 5, 6][random.random_range(0..3)], &[]);
            let mut voting = vec![1];
            if let Step::SetVoters(voters) = step(&all_caught_up(&nodes, &voting), &nodes, &set) {
                voting = voters.into_iter().collect();
            }
            let again = step(&all_caught_up(&nodes, &voting), &nodes, &set);
            assert_eq!(again, Step::Done, "seed {seed}: {nodes:?} with {voting:?}");
        }
    }
}
