//! Chooses the successor of a leader that is stopping, and keeps the leadership from returning to
//! that node while it exits.

use std::collections::BTreeMap;
use std::time::Duration;

use journal::GroupStatus;
use protocol::JournalId;
use tokio::time::Instant;

use super::MAX_LAG_TO_LEAD;
use crate::table::record::{NodeRecord, NodeState};

/// A new leader keeps its leadership for at least this long, unless it is not allowed to lead at
/// all. The previous leader may have stepped down because it is stopping. The delay lets a
/// heartbeat round reveal this, so that the leadership is not handed back to a stopping node.
const MINIMUM_TENURE: Duration = Duration::from_secs(2);

/// Chooses the node to which a stopping node transfers its leadership. The successor is a voter
/// that has caught up. A node that passes `may_lead` is preferred first, then an active member that
/// stores rows, then a node in this node's region. Even a poor successor is better than none,
/// because the row locks are lost if the cluster has to wait for an election timeout.
pub fn successor_at_stop(
    own: u64,
    status: &GroupStatus,
    nodes: &[NodeRecord],
    may_lead: impl Fn(u32) -> bool,
) -> Option<u64> {
    let record = |node: u64| nodes.iter().find(|one| u64::from(one.node) == node);
    let region = record(own).map(|one| &one.locality.region);
    let candidates = status.members.iter().filter(|member| {
        let is_caught_up = member.lag.is_some_and(|lag| lag <= MAX_LAG_TO_LEAD);
        member.node != own && member.is_voter && is_caught_up
    });
    let best = candidates.filter_map(|member| record(member.node)).min_by_key(|one| {
        let would_stay = one.role.keeps_rows() && one.state == NodeState::Member;
        (!may_lead(one.node), !would_stay, Some(&one.locality.region) != region, one.node)
    });
    best.map(|one| one.node.into())
}

/// For each journal that this node leads: the Raft term of that leadership, and when it began.
#[derive(Default)]
pub struct Tenures(BTreeMap<JournalId, (u64, Instant)>);

impl Tenures {
    /// Whether this leader's term has only just begun. If so, the heartbeats may not yet show that
    /// the previous leader is shutting down.
    pub fn is_new(&mut self, journal: JournalId, term: u64, now: Instant) -> bool {
        let known = self.0.get(&journal).filter(|(known, _)| *known == term);
        let since = known.map_or(now, |(_, since)| *since);
        self.0.insert(journal, (term, since));
        term > 1 && now - since < MINIMUM_TENURE
    }
}

#[cfg(test)]
mod tests {
    use journal::Member;

    use super::*;
    use crate::table::record::Role;

    /// Returns the node to which node 1 transfers its leadership when it stops. The cluster has
    /// nodes 1 to 3. `change` modifies node 2's record, and the nodes in `silent` are not allowed
    /// to lead.
    fn successor(change: impl Fn(&mut NodeRecord), silent: &[u32]) -> Option<u64> {
        let mut nodes = [1, 2, 3].map(|node| NodeRecord { node, ..NodeRecord::default() });
        change(&mut nodes[1]);
        let members = (1..=3).map(|node| Member { node, is_voter: true, lag: Some(0) }).collect();
        let status =
            GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false };
        successor_at_stop(1, &status, &nodes, |node| !silent.contains(&node))
    }

    /// A stopping leader prefers a successor that can keep the leadership: a node that is not
    /// drained, is not a witness, and is in the leader's own region.
    #[test]
    fn leader_that_shuts_down_picks_the_most_suitable_successor() {
        assert_eq!(successor(|_| {}, &[]), Some(2));
        assert_eq!(successor(|_| {}, &[2]), Some(3));
        assert_eq!(successor(|_| {}, &[2, 3]), Some(2));
        assert_eq!(successor(|one| one.state = NodeState::Drained, &[]), Some(3));
        assert_eq!(successor(|one| one.role = Role::Witness, &[]), Some(3));
        assert_eq!(successor(|one| one.role = Role::Witness, &[3]), Some(2));
        assert_eq!(successor(|one| one.locality.region = "far".to_owned(), &[]), Some(3));
    }

    /// The leader of term 1 is exempt.
    #[test]
    fn newly_elected_leader_keeps_its_leadership_for_a_minimum_time() {
        let (mut tenures, start) = (Tenures::default(), Instant::now());
        let mut at = |seconds, term| {
            tenures.is_new(JournalId(0), term, start + Duration::from_secs(seconds))
        };
        assert_eq!(
            [at(0, 1), at(5, 2), at(6, 2), at(7, 2), at(8, 4)],
            [false, true, true, false, true]
        );
    }
}
