//! Moves the leaders of the journals onto one node, so that a commit on several shards needs no
//! network messages between adjudicators. Each journal holds its own elections, so the leaders
//! would otherwise end up on different nodes.
//!
//! For each journal, the candidates are the leaders of the lower-numbered journals. The leadership
//! moves to the first candidate that the placement rules rank as well as the current leader.
//! Journal 0 never moves for this reason, and each journal depends only on lower-numbered ones, so
//! the process converges.

use std::collections::BTreeMap;
use std::time::Duration;

use journal::Member;
use protocol::JournalId;
use tokio::time::Instant;

use super::Placement;

/// The delay before a journal's leadership moves to a node that leads another journal. The delay
/// restarts if the journal's Raft term or the target node changes.
const DELAY: Duration = Duration::from_secs(3);

impl Placement<'_> {
    /// Chooses a node that already leads a lower-numbered journal and should take over this journal
    /// too. `lower` holds the leaders of the lower-numbered journals, in order.
    pub fn group_leader(&self, lower: impl IntoIterator<Item = Option<u64>>) -> Option<u64> {
        let own_rank = self.leader_rank(self.own)?;
        let can_take_over =
            |member: &Member| self.can_take_over(member) && self.pace_rank(member.node) == 0;
        let mut first = None;
        for leader in lower {
            // Leave this journal's leader in place until the lower-numbered journal has a leader.
            let leader = leader?;
            first.get_or_insert(leader);
            if self.leader_rank(leader) == Some(own_rank) && self.is_preferred(leader) {
                let member = self.status.members.iter().find(|member| member.node == leader)?;
                return can_take_over(member).then_some(leader);
            }
        }
        // No such node is meant to vote here, so lead from the zone of journal 0's leader.
        let locality = |node: u64| {
            self.nodes.iter().find(|one| u64::from(one.node) == node).map(|one| &one.locality)
        };
        let zone = locality(first?);
        if self.preferred.is_empty() || locality(self.own) == zone {
            return None;
        }
        let voters = self.status.members.iter().filter(|member| can_take_over(member));
        voters.map(|member| member.node).find(|node| {
            self.is_preferred(*node)
                && self.leader_rank(*node) == Some(own_rank)
                && locality(*node) == zone
        })
    }
}

/// For each journal: the current Raft term, the node that the leadership should move to, and the
/// time at which either of the two last changed.
#[derive(Default)]
pub struct Regrouping(BTreeMap<JournalId, ((u64, u64), Instant)>);

impl Regrouping {
    /// Returns `target` once both `target` and the Raft term have been unchanged for `DELAY`.
    /// `target` is the node to which this journal's leadership should move.
    pub fn settled(
        &mut self,
        journal: JournalId,
        term: u64,
        target: Option<u64>,
        now: Instant,
    ) -> Option<u64> {
        let (known, target) = (self.0.remove(&journal), target?);
        let known = known.filter(|(plan, _)| *plan == (term, target));
        let since = known.map_or(now, |(_, since)| since);
        self.0.insert(journal, ((term, target), since));
        (now - since >= DELAY).then_some(target)
    }
}

#[cfg(test)]
mod tests {
    use journal::GroupStatus;

    use super::*;
    use crate::health::slowness::Pace;
    use crate::placement::replicas::failure_detector::Liveness;
    use crate::table::record::{ClusterSettings, Locality, NodeRecord};

    /// Returns the node that should take over a journal that node 1 leads. Nodes 1 to 3 are in the
    /// east and node 4 is in the west. Node 3 does not vote, and node `sick` may not lead.
    fn target(lower: &[Option<u64>], home: Option<&str>, sick: u32) -> Option<u64> {
        let record = |(node, region): (u32, &str)| {
            let locality = Locality { region: region.to_owned(), zone: "a".to_owned() };
            NodeRecord { node, locality, ..NodeRecord::default() }
        };
        let nodes = [(1, "e"), (2, "e"), (3, "e"), (4, "w")].map(record);
        let members = (1..=4).map(|node| Member { node, is_voter: node != 3, lag: Some(0) });
        let members = members.collect();
        let status =
            GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false };
        let placement = Placement {
            own: 1,
            preferred: &[],
            status: &status,
            nodes: &nodes,
            settings: &ClusterSettings::default(),
            home,
            near: &[],
            delayed: &[],
            may_lead: &|node| node != sick,
            pace: &|_| Pace::Normal,
            liveness: &|_| Liveness::Live,
            follows_by_stream: &|_| false,
            is_reachable: &|_| true,
        };
        placement.group_leader(lower.iter().copied())
    }

    /// A journal's leadership moves to the node that leads a lower-numbered journal. The target
    /// must be a voter with a healthy disk. The leadership does not move out of the journal's home
    /// region.
    #[test]
    fn journal_leaders_are_gathered_on_one_node() {
        assert_eq!(target(&[], None, 0), None);
        assert_eq!(target(&[Some(4), Some(2)], None, 0), Some(4));
        assert_eq!(target(&[Some(1), Some(2)], None, 0), None, "it is there already");
        assert_eq!(target(&[Some(4), Some(2)], Some("e"), 0), Some(2), "it stays at home");
        assert_eq!(target(&[None, Some(2)], None, 0), None);
        assert_eq!(target(&[Some(3)], None, 0), None, "a learner cannot lead");
        assert_eq!(target(&[Some(2)], None, 2), None, "its disk is sick");
    }

    #[test]
    fn leader_transfer_waits_until_raft_term_and_target_node_are_stable() {
        let (mut regrouping, start) = (Regrouping::default(), Instant::now());
        let mut at = |seconds, term, target| {
            regrouping.settled(JournalId(1), term, target, start + Duration::from_secs(seconds))
        };
        assert_eq!(
            [at(0, 1, Some(2)), at(2, 1, Some(2)), at(3, 1, Some(2))],
            [None, None, Some(2)]
        );
        assert_eq!([at(4, 2, Some(2)), at(7, 2, Some(3)), at(8, 2, None)], [None; 3]);
        assert_eq!([at(10, 2, Some(3)), at(13, 2, Some(3))], [None, Some(3)]);
    }
}
