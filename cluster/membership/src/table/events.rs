//! Derives the events of `sys.events` from the difference between the recorded state of the cluster
//! and an observation. No I/O.
//!
//! A crash therefore cannot record an event twice. A change that is undone within a quarter of a
//! second (two seconds on a lone node), or while nothing can commit, may be missed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use topology::ClusterRole;

use crate::health::disk::DiskHealth;
use crate::{NodeRecord, NodeState};

/// The cluster as the leader of the first journal sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// The Raft term of journal 0 on the node that made this observation.
    pub term: u64,
    /// All nodes, including decommissioned ones.
    pub nodes: Vec<NodeObservation>,
    /// The journals that have a leader.
    pub journals: BTreeMap<u32, JournalState>,
    /// The cluster's replication role and epoch.
    pub role: (ClusterRole, u64),
}

/// The state of one node, as seen by the node that records cluster events. A field that is `None`
/// is unknown, so its previously recorded value is kept.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeObservation {
    pub record: NodeRecord,
    pub answers: Option<bool>,
    pub disk: Option<DiskHealth>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JournalState {
    pub term: u64,
    pub leader: u64,
    /// The journal's voters. An observation leaves this empty while a membership change is in
    /// progress.
    pub voters: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct RecordedNode {
    state: NodeState,
    is_silent: bool,
    disk: DiskHealth,
}

/// The cluster state as of the last recorded event. Stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The Raft term and the time of the last observation that produced an event.
    observed: (u64, i64),
    nodes: BTreeMap<u32, RecordedNode>,
    /// One above the highest node id seen. Ids are never reused. So if a decommissioned node's id
    /// is below this value and is not in `nodes`, the node's removal has already been recorded.
    next_node: u32,
    journals: BTreeMap<u32, JournalState>,
    role: (ClusterRole, u64),
}

#[derive(Debug, PartialEq)]
pub struct Change {
    pub kind: &'static str,
    pub node: Option<u32>,
    pub description: String,
}

impl State {
    /// Discards the recorded state of the journals if a quorum recovery has replaced the journals.
    /// `term` is the current Raft term of journal 0. It is lower than the recorded term only after
    /// such a recovery.
    pub fn adopt_new_journals(&mut self, term: u64) {
        if self.observed.0 > term {
            self.observed = (0, 0);
            self.journals.clear();
        }
    }

    /// Applies an observation of the cluster, and returns the events that it implies. The
    /// observation is ignored if the recorded one is at least as recent, which can happen after a
    /// leader change or after a commit whose outcome was unknown.
    pub fn advance(&mut self, time: i64, observation: &Observation) -> Vec<Change> {
        let mut changes = Vec::new();
        if (observation.term, time) <= self.observed {
            return changes;
        }
        for node in &observation.nodes {
            self.advance_node(node, &mut changes);
        }
        // Record no leader changes in a single-node cluster. Otherwise every start of the node
        // would log an election.
        if observation.nodes.len() > 1 {
            for (journal, seen) in &observation.journals {
                self.advance_journal(*journal, seen, &observation.nodes, &mut changes);
            }
        }
        self.advance_role(observation.role, &mut changes);
        if !changes.is_empty() {
            self.observed = (observation.term, time);
        }
        changes
    }

    fn advance_node(&mut self, seen: &NodeObservation, changes: &mut Vec<Change>) {
        let (id, state) = (seen.record.node, seen.record.state);
        let mut record_event = |kind, what: &str| {
            changes.push(Change { kind, node: Some(id), description: format!("node {id} {what}") });
        };
        // A node is new if its id is at least `next_node`. The exception is a successor id, which a
        // node derives from its old id when it rejoins. Successor ids are not assigned in ascending
        // order, so they must not advance `next_node`. They are tracked only in `nodes`.
        let is_new = id >= self.next_node && !protocol::node_id::is_successor(id);
        if is_new {
            self.next_node = id.saturating_add(1);
        }
        if state == NodeState::Gone {
            if self.nodes.remove(&id).is_some() || is_new {
                record_event("departure", "left the cluster");
            }
            return;
        }
        let joining =
            RecordedNode { state: NodeState::Joining, is_silent: false, disk: DiskHealth::Healthy };
        let known = self.nodes.entry(id).or_insert(joining);
        if known.state == NodeState::Joining && state.is_established() {
            let NodeRecord { role, node_addr, .. } = &seen.record;
            record_event(
                "join",
                &format!("joined the cluster at {node_addr} as a {} node", role.name()),
            );
            known.state = NodeState::Member;
        }
        match state {
            _ if state == known.state => {}
            NodeState::Member => record_event("drain", "is no longer drained"),
            NodeState::Drained => record_event("drain", "is drained"),
            NodeState::Leaving => record_event("departure", "is being decommissioned"),
            NodeState::Joining | NodeState::Gone => {}
        }
        known.state = state;
        if state != NodeState::Joining && seen.answers == Some(known.is_silent) {
            known.is_silent = !known.is_silent;
            match known.is_silent {
                true => record_event("silence", "stopped answering"),
                false => record_event("return", "answers again"),
            }
        }
        if let Some(disk) = seen.disk.filter(|disk| *disk != known.disk) {
            known.disk = disk;
            record_event(
                "disk",
                match disk {
                    DiskHealth::Healthy => "has a healthy disk again",
                    DiskHealth::LowSpace => "is low on disk space",
                    DiskHealth::Full => "has a full disk",
                    DiskHealth::Stalled => "has a stalled disk",
                    DiskHealth::Slow => "has a slow disk",
                },
            );
        }
    }

    fn advance_journal(
        &mut self,
        journal: u32,
        seen: &JournalState,
        nodes: &[NodeObservation],
        changes: &mut Vec<Change>,
    ) {
        let known = self.journals.entry(journal).or_default();
        let JournalState { term, leader, .. } = *seen;
        if term < known.term {
            return;
        }
        if (term, leader) != (known.term, known.leader) {
            (known.term, known.leader) = (term, leader);
            let description =
                format!("node {leader} was elected leader of journal {journal} in term {term}");
            changes.push(Change { kind: "election", node: leader.try_into().ok(), description });
        }
        if seen.voters.is_empty() || seen.voters == known.voters {
            return;
        }
        let before = std::mem::replace(&mut known.voters, seen.voters.clone());
        if before.is_empty() {
            return;
        }
        let has_failed = |node: &NodeObservation| {
            before.contains(&node.record.node.into())
                && (node.answers != Some(true) || node.disk.is_some_and(DiskHealth::is_sick))
        };
        let failed = nodes.iter().find(|node| has_failed(node)).map(|node| node.record.node);
        let list = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        changes.push(Change {
            kind: if failed.is_some() { "repair" } else { "voters" },
            node: failed,
            description: format!(
                "the voters of journal {journal} changed from {} to {}",
                list(&before),
                list(&seen.voters)
            ),
        });
    }

    fn advance_role(&mut self, (role, epoch): (ClusterRole, u64), changes: &mut Vec<Change>) {
        let (known_role, known_epoch) = std::mem::replace(&mut self.role, (role, epoch));
        // Record every change of the replication role. Also record a change of the epoch, but only
        // from a nonzero epoch to an epoch above 1, which is a cluster's first.
        if role != known_role || epoch != known_epoch && known_epoch > 0 && epoch > 1 {
            let description = format!("this cluster is now {} in epoch {epoch}", role.name());
            changes.push(Change { kind: "replication", node: None, description });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(nodes: u32) -> Observation {
        let node = |node| NodeObservation {
            record: NodeRecord { node, ..NodeRecord::default() },
            answers: Some(true),
            disk: Some(DiskHealth::Healthy),
        };
        let journal = JournalState { term: 1, leader: 1, voters: vec![1, 2, 3] };
        Observation {
            term: 1,
            nodes: (1..=nodes).map(node).collect(),
            journals: BTreeMap::from([(0, journal)]),
            role: (ClusterRole::Primary, 1),
        }
    }

    /// Test helper that applies `observation` to `state` and returns the kinds of the resulting
    /// events. Also checks that repeating the observation changes nothing.
    fn kinds(state: &mut State, observation: &Observation) -> Vec<&'static str> {
        let time = state.observed.1 + 1;
        let changes = state.advance(time, observation);
        let mut again: State = serde_json::from_slice(&serde_json::to_vec(state).unwrap()).unwrap();
        assert!(again.advance(time + 1, observation).is_empty());
        assert_eq!(again, *state);
        changes.iter().map(|change| change.kind).collect()
    }

    #[test]
    fn node_failure_and_repair_are_each_recorded_as_one_event() {
        let (mut state, mut seen) = (State::default(), cluster(4));
        assert_eq!(kinds(&mut state, &seen), ["join", "join", "join", "join", "election"]);
        seen.term = 2;
        seen.journals.insert(0, JournalState { term: 2, leader: 2, voters: Vec::new() });
        (seen.nodes[0].answers, seen.nodes[0].disk) = (None, None);
        assert_eq!(kinds(&mut state, &seen), ["election"]);
        seen.nodes[0].answers = Some(false);
        assert_eq!(kinds(&mut state, &seen), ["silence"]);
        seen.journals.insert(0, JournalState { term: 2, leader: 2, voters: vec![2, 3, 4] });
        assert_eq!(kinds(&mut state, &seen), ["repair"]);
        (seen.nodes[0].answers, seen.nodes[0].disk) = (Some(true), Some(DiskHealth::Full));
        assert_eq!(kinds(&mut state, &seen), ["return", "disk"]);
        for (next, kind) in [
            (NodeState::Drained, "drain"),
            (NodeState::Member, "drain"),
            (NodeState::Leaving, "departure"),
            (NodeState::Gone, "departure"),
        ] {
            seen.nodes[0].record.state = next;
            assert_eq!(kinds(&mut state, &seen), [kind]);
        }
        assert_eq!(state.nodes.len(), 3);
    }

    #[test]
    fn outdated_cluster_observations_produce_no_events() {
        let (mut state, old) = (State::default(), cluster(3));
        let mut new = Observation { term: 2, ..cluster(3) };
        new.nodes[2].record.state = NodeState::Drained;
        state.advance(10, &new);
        assert!(state.advance(20, &old).is_empty(), "from a deposed leader");
        assert!(state.advance(9, &Observation { term: 2, ..old }).is_empty(), "committed already");
        state.adopt_new_journals(1);
        assert_eq!(kinds(&mut state, &cluster(3)), ["drain", "election"]);
    }

    #[test]
    fn single_node_records_an_event_for_a_role_change_but_not_for_a_restart() {
        let (mut state, mut seen) = (State::default(), cluster(1));
        assert_eq!(kinds(&mut state, &seen), ["join"]);
        seen.term = 2;
        seen.journals.insert(0, JournalState { term: 2, leader: 1, voters: vec![1] });
        let before = state.clone();
        assert!(kinds(&mut state, &seen).is_empty() && state == before);
        seen.role = (ClusterRole::Standby, 2);
        assert_eq!(kinds(&mut state, &seen), ["replication"]);
    }
}
