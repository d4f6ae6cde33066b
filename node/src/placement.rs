//! Who votes in a journal, who leads it, and the next change on the way there.
//!
//! Voters are spread over regions first, then over zones, so that the loss of one takes as few as possible:
//!
//! | nodes | voters | survives |
//! | --- | --- | --- |
//! | one in each of three zones | 3, one a zone | a zone |
//! | two in each of three zones | 6, two a zone; a majority is four | a zone for writes; a zone and one more without a loss |
//! | two regions and a witness in a third | 3, one a region | a region |
//!
//! With fewer nodes than voters are set, the largest odd number of them votes: two voters survive less than one does,
//! because either's failure stops them. Whoever votes keeps the vote, unless another place is better. Who leaves keeps it
//! until somebody else can take it: were the others left with fewer votes for that while, the next failure could cost what
//! was acknowledged.

use std::collections::BTreeSet;

use journal::{GroupStatus, Member};

use crate::record::{ClusterSettings, NodeRecord, Role, Standing};

/// A learner that lacks more entries than this does not vote yet.
const LACKS_MAX: u64 = 1_000;
/// A voter that lacks more does not lead next: nothing is decided until it has them.
const LACKS_TO_LEAD: u64 = 100;

/// What there is to decide from. `own` leads the journal.
pub struct Situation<'a> {
    pub own: u64,
    pub status: &'a GroupStatus,
    /// The whole book, with those that have gone.
    pub nodes: &'a [NodeRecord],
    pub settings: &'a ClusterSettings,
    /// The region whose tables have this journal to themselves, or where nearly all of its commits come from.
    pub home: Option<&'a str>,
    pub is_reachable: &'a (dyn Fn(u32) -> bool + Sync),
}

/// The next change that a journal needs.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    Nothing,
    /// Something is under way, or somebody has to catch up first.
    Wait,
    Learn(u64),
    Vote(BTreeSet<u64>),
    Forget(u64),
    /// Another node is to lead.
    HandOver(u64),
}

/// How many vote, of so many that could.
fn places(able: usize, replicas: usize) -> usize {
    match able {
        _ if able >= replicas => replicas,
        0 => 0,
        _ => able - 1 + able % 2,
    }
}

impl Situation<'_> {
    fn member(&self, node: u32) -> Option<&Member> {
        self.status.members.iter().find(|member| member.node == u64::from(node))
    }

    fn votes(&self, node: u32) -> bool {
        self.member(node).is_some_and(|member| member.votes)
    }

    fn is_own(&self, node: u32) -> bool {
        u64::from(node) == self.own
    }

    /// Whether a node could vote at once.
    fn is_able(&self, record: &NodeRecord) -> bool {
        let is_near = || {
            let lacks = self.member(record.node).and_then(|member| member.lacks);
            lacks.is_some_and(|lacks| lacks <= LACKS_MAX) && (self.is_reachable)(record.node)
        };
        let is_there = self.is_own(record.node) || self.votes(record.node);
        record.may_vote() && (is_there || is_near())
    }

    /// How many shall vote when everybody who stays has caught up.
    fn wanted(&self) -> usize {
        let staying = self.nodes.iter().filter(|record| record.may_vote()).count();
        places(staying, self.settings.journal_replicas as usize)
    }

    /// Who shall vote.
    fn voters(&self) -> BTreeSet<u64> {
        let leaves = |one: &NodeRecord| one.standing == Standing::Leaving;
        let can = |one: &&NodeRecord| self.is_able(one) || leaves(one) && self.votes(one.node);
        let able: Vec<&NodeRecord> = self.nodes.iter().filter(can).collect();
        let places = places(able.len(), self.wanted());
        let mut chosen: Vec<&NodeRecord> = Vec::new();
        while chosen.len() < places {
            let rank = |record: &&&NodeRecord| {
                let here = &record.locality;
                let in_region = chosen.iter().filter(|one| one.locality.region == here.region);
                let in_zone = chosen.iter().filter(|one| one.locality == *here);
                // Who votes alone leads.
                let cannot_lead = places == 1 && self.wish(u64::from(record.node)).is_none();
                (
                    leaves(record),
                    cannot_lead,
                    in_region.count(),
                    in_zone.count(),
                    record.role == Role::Witness,
                    !self.is_at_home(record),
                    !self.votes(record.node),
                    !(self.is_own(record.node) || (self.is_reachable)(record.node)),
                    !self.is_own(record.node),
                    record.node,
                )
            };
            let is_left = |one: &&&NodeRecord| chosen.iter().all(|other| other.node != one.node);
            let next = able.iter().filter(is_left).min_by_key(rank);
            chosen.push(next.expect("there are more than are chosen"));
        }
        chosen.into_iter().map(|record| u64::from(record.node)).collect()
    }

    fn is_at_home(&self, record: &NodeRecord) -> bool {
        self.home.is_some_and(|home| home == record.locality.region)
    }

    /// How much a node is wanted as the leader, the least most; `None`: not at all.
    fn wish(&self, node: u64) -> Option<usize> {
        let record = self.nodes.iter().find(|record| u64::from(record.node) == node)?;
        let regions = &self.settings.leader_regions;
        let place = regions.iter().position(|region| *region == record.locality.region);
        let leads = record.role.keeps_rows() && record.standing == Standing::Member;
        leads.then(|| match self.is_at_home(record) {
            true => 0,
            false => 1 + place.unwrap_or(regions.len()),
        })
    }

    /// A voter that is wanted more than this node.
    fn successor(&self) -> Option<u64> {
        let own = self.wish(self.own).unwrap_or(usize::MAX);
        let voters = self.status.members.iter().filter(|member| {
            let is_near = member.lacks.is_some_and(|lacks| lacks <= LACKS_TO_LEAD);
            let is_reachable = || u32::try_from(member.node).is_ok_and(|n| (self.is_reachable)(n));
            member.votes && member.node != self.own && is_near && is_reachable()
        });
        let wished = voters.filter_map(|member| Some((self.wish(member.node)?, member.node)));
        wished.filter(|(wish, _)| *wish < own).min().map(|(_, node)| node)
    }

    pub fn next_step(&self) -> Step {
        if self.status.is_changing {
            return Step::Wait;
        }
        if self.status.is_joint {
            // An earlier leader left it half done. Until it is ended those from before are needed too.
            return Step::Vote(self.voters());
        }
        let is_missing = |record: &&NodeRecord| {
            let stays = !matches!(record.standing, Standing::Leaving | Standing::Gone);
            stays && self.member(record.node).is_none()
        };
        if let Some(missing) = self.nodes.iter().find(is_missing) {
            return Step::Learn(u64::from(missing.node));
        }
        // Before anybody's vote goes: it may be this node's.
        if let Some(next) = self.successor() {
            return Step::HandOver(next);
        }
        let members = self.status.members.iter();
        let voting: BTreeSet<u64> =
            members.filter(|member| member.votes).map(|member| member.node).collect();
        let voters = self.voters();
        if !voters.is_empty() && voters != voting {
            return Step::Vote(voters);
        }
        let is_over = |record: &&NodeRecord| {
            let is_learner = self.member(record.node).is_some_and(|member| !member.votes);
            record.standing == Standing::Gone && is_learner
        };
        if let Some(gone) = self.nodes.iter().find(is_over) {
            return Step::Forget(u64::from(gone.node));
        }
        if voting.len() < self.wanted() { Step::Wait } else { Step::Nothing }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::record::Locality;

    fn record(node: u32, region: &str, zone: &str) -> NodeRecord {
        let locality = Locality { region: region.to_owned(), zone: zone.to_owned() };
        NodeRecord { node, locality, ..NodeRecord::default() }
    }

    fn zones(all: &[&str]) -> Vec<NodeRecord> {
        (1..).zip(all).map(|(node, zone)| record(node, "r", zone)).collect()
    }

    fn status(members: &[(u64, bool, Option<u64>)]) -> GroupStatus {
        let members = members.iter().map(|&(node, votes, lacks)| Member { node, votes, lacks });
        let members = members.collect();
        GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false }
    }

    /// Everybody has the journal, and the given ones vote.
    fn all_near(nodes: &[NodeRecord], voting: &[u64]) -> GroupStatus {
        let member = |record: &NodeRecord| {
            let node = u64::from(record.node);
            (node, voting.contains(&node), Some(0))
        };
        status(&nodes.iter().map(member).collect::<Vec<_>>())
    }

    fn settings(journal_replicas: u32, leader_regions: &[&str]) -> ClusterSettings {
        let leader_regions = leader_regions.iter().map(|region| (*region).to_owned()).collect();
        ClusterSettings { journal_replicas, leader_regions }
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
        Situation { own: 1, status, nodes, settings, home: None, is_reachable }.next_step()
    }

    fn vote(voters: &[u64]) -> Step {
        Step::Vote(voters.iter().copied().collect())
    }

    #[test]
    fn a_node_learns_and_three_vote_when_they_have_caught_up() {
        let three = zones(&["a", "b", "c"]);
        let plain = ClusterSettings::default();
        assert_eq!(step(&status(&[(1, true, None)]), &three[..2], &plain), Step::Learn(2));
        let learned = status(&[(1, true, None), (2, false, Some(0))]);
        assert_eq!(step(&learned, &three[..2], &plain), Step::Nothing, "two do not vote");
        assert_eq!(step(&learned, &three, &plain), Step::Learn(3));
        let silent = status(&[(1, true, None), (2, false, Some(0)), (3, false, None)]);
        assert_eq!(step(&silent, &three, &plain), Step::Wait);
        let near = status(&[(1, true, None), (2, false, Some(0)), (3, false, Some(9))]);
        assert_eq!(step(&near, &three, &plain), vote(&[1, 2, 3]));
        assert_eq!(step_without(&near, &three, &plain, 3), Step::Wait, "nobody votes who is dead");
        let mut done = all_near(&three, &[1, 2, 3]);
        assert_eq!(step(&done, &three, &plain), Step::Nothing);
        done.is_joint = true;
        assert_eq!(step(&done, &three, &plain), vote(&[1, 2, 3]), "an earlier leader's is ended");
        let mut joining = three.clone();
        joining[2].standing = Standing::Joining;
        assert_eq!(step(&near, &joining, &plain), Step::Nothing, "not before it has joined");
    }

    #[test]
    fn voters_stand_where_the_loss_of_a_place_takes_few() {
        let plain = ClusterSettings::default();
        let nodes = zones(&["a", "a", "b", "c"]);
        assert_eq!(step(&all_near(&nodes, &[1]), &nodes, &plain), vote(&[1, 3, 4]));
        assert_eq!(step(&all_near(&nodes, &[1, 2, 3]), &nodes, &plain), vote(&[1, 3, 4]));
        let six = zones(&["a", "a", "a", "b", "b", "c", "c", "c"]);
        let wanted = vote(&[1, 2, 4, 5, 6, 7]);
        assert_eq!(step(&all_near(&six, &[1, 4, 6]), &six, &settings(6, &[])), wanted);
        let mut regions = [record(1, "e", "a"), record(2, "e", "b"), record(3, "w", "a")].to_vec();
        regions.extend([record(4, "w", "b"), record(5, "n", "a"), record(6, "e", "c")]);
        regions[4].role = Role::Witness;
        assert_eq!(step(&all_near(&regions, &[1]), &regions, &plain), vote(&[1, 3, 5]));
        let five = vote(&[1, 2, 3, 4, 5]);
        assert_eq!(step(&all_near(&regions, &[1]), &regions, &settings(5, &[])), five);
    }

    #[test]
    fn who_leaves_loses_the_vote_to_another_and_then_the_journal() {
        let plain = ClusterSettings::default();
        let mut nodes = zones(&["a", "b", "c", "c"]);
        nodes[2].standing = Standing::Leaving;
        assert_eq!(step(&all_near(&nodes, &[1, 2, 3]), &nodes, &plain), vote(&[1, 2, 4]));
        let voted = all_near(&nodes, &[1, 2, 4]);
        assert_eq!(step(&voted, &nodes, &plain), Step::Nothing, "it may still read");
        nodes[2] = NodeRecord::gone(3);
        assert_eq!(step(&voted, &nodes, &plain), Step::Forget(3));
        let left = status(&[(1, true, None), (2, true, Some(0)), (4, true, Some(0))]);
        assert_eq!(step(&left, &nodes, &plain), Step::Nothing);
        // The one that takes its place has not caught up, and after a crash nobody knows how far it is.
        nodes[2].standing = Standing::Leaving;
        let mut early = all_near(&nodes, &[1, 2, 3]);
        for lacks in [Some(LACKS_MAX + 1), None] {
            early.members[3].lacks = lacks;
            assert_eq!(
                step_without(&early, &nodes, &plain, 3),
                Step::Nothing,
                "three go on voting"
            );
        }
        nodes[2] = NodeRecord::gone(3);
        // Forced, with nobody to take the place: one votes rather than two.
        let two = [nodes[0].clone(), nodes[1].clone(), NodeRecord::gone(3)];
        assert_eq!(step(&all_near(&two, &[1, 2, 3]), &two, &plain), vote(&[1]));
    }

    #[test]
    fn the_leader_hands_over_when_another_is_wanted_more() {
        let plain = ClusterSettings::default();
        let mut nodes = vec![record(1, "e", "a"), record(2, "w", "a"), record(3, "n", "a")];
        let all = all_near(&nodes, &[1, 2, 3]);
        assert_eq!(step(&all, &nodes, &settings(3, &["e", "w"])), Step::Nothing);
        assert_eq!(step(&all, &nodes, &settings(3, &["n", "w"])), Step::HandOver(3));
        assert_eq!(step_without(&all, &nodes, &settings(3, &["n", "w"]), 3), Step::HandOver(2));
        nodes[1].role = Role::Witness;
        for standing in [Standing::Drained, Standing::Leaving] {
            nodes[0].standing = standing;
            assert_eq!(step(&all, &nodes, &plain), Step::HandOver(3), "no witness");
        }
        let two = [nodes[0].clone(), nodes[2].clone()];
        assert_eq!(step(&all_near(&two, &[1]), &two, &plain), vote(&[3]), "who votes alone leads");
    }

    #[test]
    fn a_home_has_a_voter_of_its_journal_and_that_one_leads() {
        let regions = ["e", "w", "n", "s"];
        let nodes: Vec<NodeRecord> =
            (1..).zip(regions).map(|(node, region)| record(node, region, "a")).collect();
        let next = |voting: &[u64], home, dead| {
            let (status, settings) = (all_near(&nodes, voting), settings(3, &["e"]));
            let is_reachable = &|node| node != dead;
            let (status, settings, home) = (&status, &settings, Some(home));
            Situation { own: 1, status, nodes: &nodes, settings, home, is_reachable }.next_step()
        };
        assert_eq!(next(&[1], "s", 0), vote(&[1, 2, 4]));
        assert_eq!(next(&[1, 2, 4], "s", 0), Step::HandOver(4));
        assert_eq!(next(&[1, 2, 4], "s", 4), Step::Nothing, "who is wanted next leads meanwhile");
        assert_eq!(next(&[1, 2, 3], "e", 0), Step::Nothing);
    }

    #[test]
    fn what_was_chosen_is_chosen_again() {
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
            if let Step::Vote(voters) = step(&all_near(&nodes, &voting), &nodes, &set) {
                voting = voters.into_iter().collect();
            }
            let again = step(&all_near(&nodes, &voting), &nodes, &set);
            assert_eq!(again, Step::Nothing, "seed {seed}: {nodes:?} with {voting:?}");
        }
    }
}
