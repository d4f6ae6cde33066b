//! Automatic placement: a pure function from the membership table and the nodes' condition to the
//! rows that must change. The leader of journal 0 commits them.
//!
//! | set of slots | written by | meaning |
//! | --- | --- | --- |
//! | assigned | the placer | what the node stores when all moves have finished |
//! | wanted | the placer | the assigned slots, and those that the node may not drop yet |
//! | held | the node | what it has stored durably |
//!
//! A move assigns a slot to another node, which then wants it. The old node stops wanting it only
//! when the configured number of live nodes hold it, with every row version that may still be read.
//!
//! Example with a crash: slot 7 is assigned to node 4 instead of node 1, and node 4 dies while it
//! copies. Node 1 still wants the slot. Once node 4 counts as dead, the slot is assigned to node 1
//! again, which copies nothing. All progress is in the table, so any new leader continues.
//!
//! Upholds: P2, P4, P5

mod assignment;
mod driver;
mod progress;
mod space;
#[cfg(test)]
mod tests;
mod voters;

use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::transaction::Write;

pub use self::driver::Placer;
pub(crate) use self::driver::may_remove;
pub(crate) use self::space::Space;
use crate::hooks::Mutation;
use crate::view::MembershipSnapshot;
use crate::{NodeRecord, NodeState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Live,
    /// The node does not answer or cannot write. It keeps its slots, gets no others, and its copies
    /// allow no other node to drop one.
    Late,
    /// The node has been late for so long that its slots are copied to other nodes.
    Dead,
}

/// A node's row and its condition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    record: NodeRecord,
    health: Health,
    is_reachable: bool,
    /// Whether the node has answered the last heartbeat.
    answers: bool,
    /// False while the node is low on space, and for some time afterwards.
    has_room: bool,
    /// The number of slots that would fill the node's disk.
    capacity: usize,
    /// Whether the node's slots are known to have every row version that may still be read.
    has_history: bool,
}

impl Node {
    /// Whether the placer chooses this node's slots, and the node stays in the cluster.
    fn stays(&self) -> bool {
        self.record.is_placed() && self.record.state.is_established()
    }

    fn is_live(&self) -> bool {
        self.health == Health::Live
    }

    /// The slots whose copy on this node can stand in for the copy of another node.
    fn reliable_slots(&self) -> SlotSet {
        let is_reliable = self.stays() && self.is_live() && self.has_history;
        if is_reliable { self.record.kept_slots() } else { SlotSet::NONE }
    }
}

/// The slots that are in at least `count` of `sets`.
fn slots_in(count: usize, sets: impl Iterator<Item = SlotSet>) -> SlotSet {
    let sets: Vec<SlotSet> = sets.collect();
    let is_in_enough = |slot: &u8| sets.iter().filter(|set| set.contains(*slot)).count() >= count;
    SlotSet::ALL.iter().filter(is_in_enough).collect()
}

/// Whether the slots of `record` can be read at `oldest_read` and later.
fn has_history(record: &NodeRecord, oldest_read: Timestamp) -> bool {
    record.held.is_none_or(|held| held.since <= oldest_read)
}

/// The inputs of a placement decision.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cluster {
    /// The nodes that have not been removed, ordered by id.
    nodes: Vec<Node>,
    copies: usize,
    journals: usize,
    voters: Vec<Vec<u32>>,
    /// Whether more nodes are likely to join soon. Only repairs are made meanwhile.
    is_growing: bool,
    mutation: Option<Mutation>,
}

/// The rows that must change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Plan {
    records: Vec<NodeRecord>,
    voters: Option<Vec<Vec<u32>>>,
}

impl Plan {
    fn is_empty(&self) -> bool {
        self.records.is_empty() && self.voters.is_none()
    }

    /// The plan's writes. They include the settings row, so that they conflict with every command
    /// and with every change of a node's held slots.
    fn writes(self, snapshot: &MembershipSnapshot) -> Vec<Write> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut settings = snapshot.settings.clone();
        settings.voters = self.voters.unwrap_or(settings.voters);
        self.records.iter().map(NodeRecord::write).chain([settings.write()]).collect()
    }
}

impl Cluster {
    fn staying(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.stays())
    }

    /// Whether every slot has as many live copies as the live nodes allow.
    fn is_repaired(&self) -> bool {
        let live = self.nodes.iter().filter(|node| node.is_live() && node.record.is_placed());
        let needed = self.copies.min(self.staying().filter(|node| node.is_live()).count());
        slots_in(needed, live.map(|node| node.record.kept_slots())) == SlotSet::ALL
    }

    fn plan(&self) -> Plan {
        let staying: Vec<&Node> = self.staying().collect();
        let may_optimize = !self.is_growing && self.is_repaired();
        let assignment = assignment::assign(&staying, self.copies, !self.is_growing, may_optimize);
        let finished =
            staying.iter().zip(&assignment).map(|(node, &assigned)| match self.mutation {
                Some(Mutation::DropBeforeCopy) => assigned,
                _ => assigned & node.reliable_slots(),
            });
        let redundant = slots_in(self.copies, finished);
        let changed = staying.iter().zip(&assignment).filter_map(|(node, &assigned)| {
            let record = &node.record;
            let wanted = assigned | (record.kept_slots() - redundant);
            let is_changed = (assigned, wanted) != (record.assigned_slots(), record.wanted_slots());
            is_changed.then(|| NodeRecord {
                wanted: Some(wanted),
                assigned: Some(assigned),
                ..record.clone()
            })
        });
        let voters = (!self.is_growing).then(|| voters::prefer(self));
        Plan { records: changed.collect(), voters: voters.filter(|voters| *voters != self.voters) }
    }

    /// Whether the cluster can do without the rows of the leaving node `leaving`.
    ///
    /// Each of its slots needs the configured number of copies on nodes that stay, or a copy on
    /// each of them if they are fewer. One copy must be reachable. While `leaving` is reachable, only
    /// reliable copies count.
    fn may_remove(&self, leaving: &Node) -> bool {
        let kept = |node: &Node| node.record.kept_slots();
        let counted =
            |node| if leaving.is_reachable { Node::reliable_slots(node) } else { kept(node) };
        let replicated = slots_in(self.copies, self.staying().map(counted));
        let everywhere = self.staying().map(counted).fold(SlotSet::ALL, |all, one| all & one);
        let serves = |node: &&Node| node.record.state.is_established() && node.is_reachable;
        let reachable = slots_in(1, self.nodes.iter().filter(serves).map(kept));
        (replicated | everywhere).includes(kept(leaving))
            && reachable.includes(leaving.record.held_slots())
            || self.mutation == Some(Mutation::LeaveBeforeCopy)
    }
}

/// The slots that a joining node wants at first. `None` stands for all rows of its role.
pub(crate) fn slots_at_join(snapshot: &MembershipSnapshot, new: &NodeRecord) -> Option<SlotSet> {
    if !snapshot.settings.is_automatic() || !new.is_placed() {
        return None;
    }
    let stays = |one: &&NodeRecord| {
        one.is_placed() && one.state != NodeState::Leaving && one.node != new.node
    };
    let (replaced, others): (Vec<&NodeRecord>, Vec<_>) =
        snapshot.present().filter(stays).partition(|one| one.node_addr == new.node_addr);
    // A node that replaces another at the same address takes over its slots.
    let inherited = replaced.iter().fold(SlotSet::NONE, |all, one| all | one.assigned_slots());
    (others.len() >= snapshot.settings.journal_replicas as usize).then_some(inherited)
}
