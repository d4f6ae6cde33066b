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
//! when the configured number of live nodes hold it, with every row version that may still be read,
//! and its region has its new copy. While there is no reason to [divide](Division) the rows, every node
//! is assigned every slot.
//!
//! Example with a crash: slot 7 is assigned to node 4 instead of node 1, and node 4 dies while it
//! copies. Node 1 still wants the slot. Once node 4 counts as dead, the slot is assigned to node 1
//! again, which copies nothing. All progress is in the table, so any new leader continues.
//!
//! # Alternatives
//!
//! | alternative | problem |
//! | --- | --- |
//! | consistent or rendezvous hashing | it cannot wait for a copy, skip a full disk or balance 256 slots exactly |
//! | balancing by load | loads change, so placement would never settle |
//! | slots in proportion to disk size | work follows slots, so a disk only limits their number |
//! | the leader estimates each disk's capacity | nodes would disagree, and a new leader would repeat a gain that did not fit |
//! | copying a dead node's slots as early as its votes | a restart would cause a copy of the whole node |
//! | copying the slots of a dead zone | it usually returns, and the other zones would need half as much space again |
//! | dividing the voters further than balance needs | more commits would vote over the network |
//! | as many copies as voters, however many regions there are | a fourth region would end local reads in all of them |
//! | ending a division when the load falls | the division itself lowers it, and it returns every day |
//!
//! Upholds: P2, P4, P5

mod assignment;
mod division;
mod driver;
mod load;
mod progress;
mod space;
#[cfg(test)]
mod tests;
mod voters;
mod weights;

use std::collections::BTreeSet;

use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::transaction::Write;

pub use self::division::{Divide, Division, Reasons};
pub use self::driver::Placer;
pub(crate) use self::driver::may_remove;
pub(crate) use self::load::{Load, LoadMeter, MeteredSink};
pub(crate) use self::space::Space;
pub(crate) use self::weights::SlotSizes;
pub use self::weights::Weights;
use crate::member::hooks::Mutation;
use crate::table::view::MembershipSnapshot;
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
    /// The number of slots of average size that would fill the node's disk.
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

    /// The slots of which the node would take another one that no repair needs.
    fn fitting_slots(&self, weights: &Weights) -> SlotSet {
        let load = weights.of(self.record.assigned_slots());
        let capacity = weights.of_average(self.capacity);
        let fits = |slot: &u8| assignment::is_roomy(load + weights.of_slot(*slot), capacity);
        SlotSet::ALL.iter().filter(|slot| self.has_room && fits(slot)).collect()
    }

    fn region(&self) -> &str {
        &self.record.locality.region
    }

    /// The slots whose copy on this node can stand in for the copy of another node.
    fn reliable_slots(&self) -> SlotSet {
        let is_reliable = self.stays() && self.is_live() && self.has_history;
        if is_reliable { self.record.kept_slots() } else { SlotSet::NONE }
    }
}

fn union(sets: impl Iterator<Item = SlotSet>) -> SlotSet {
    sets.fold(SlotSet::NONE, |all, one| all | one)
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

/// The regions that keep a copy of every slot: the home regions, and those that serve SQL.
fn whole_regions<'a>(
    nodes: impl Iterator<Item = &'a NodeRecord>,
    homes: &[String],
) -> BTreeSet<String> {
    let serving = nodes.filter(|one| one.role.serves_sql() && one.state.is_established());
    serving.map(|one| &one.locality.region).chain(homes).cloned().collect()
}

/// The inputs of a placement decision.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cluster {
    /// The nodes that have not been removed, ordered by id.
    nodes: Vec<Node>,
    /// The least number of copies of each slot.
    copies: usize,
    /// The regions that keep a copy of every slot, as far as their nodes have room.
    whole_regions: BTreeSet<String>,
    division: Division,
    weights: Weights,
    journals: usize,
    voters_per_journal: usize,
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
    reasons: Option<Reasons>,
    weights: Option<Weights>,
}

impl Plan {
    fn is_empty(&self) -> bool {
        *self == Plan::default()
    }

    /// The plan's writes. They include the settings row, so that they conflict with every command
    /// and with every change of a node's held slots.
    fn writes(self, snapshot: &MembershipSnapshot) -> Vec<Write> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut settings = snapshot.settings.clone();
        settings.voters = self.voters.unwrap_or(settings.voters);
        settings.division.reasons = self.reasons.unwrap_or(settings.division.reasons);
        settings.weights = self.weights.unwrap_or(settings.weights);
        self.records.iter().map(NodeRecord::write).chain([settings.write()]).collect()
    }
}

impl Cluster {
    fn staying(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.stays())
    }

    /// The staying nodes of `region`, if it keeps a copy of every slot.
    fn keeping_for(&self, region: &str) -> impl Iterator<Item = &Node> {
        let is_whole = self.whole_regions.contains(region);
        self.staying().filter(move |node| is_whole && node.region() == region)
    }

    /// Whether a division would take slots from any node.
    fn can_divide(&self) -> bool {
        let has_nodes = |region: &&String| self.keeping_for(region).next().is_some();
        self.staying().count()
            > self.copies.max(self.whole_regions.iter().filter(has_nodes).count())
    }

    /// Whether every slot has as many live copies as the live nodes allow.
    fn is_repaired(&self) -> bool {
        let live = self.nodes.iter().filter(|node| node.is_live() && node.record.is_placed());
        let needed = self.copies.min(self.staying().filter(|node| node.is_live()).count());
        slots_in(needed, live.map(|node| node.record.kept_slots())) == SlotSet::ALL
    }

    fn plan(&self) -> Plan {
        let staying: Vec<&Node> = self.staying().collect();
        let assignment = assignment::assign(self);
        let placed = || staying.iter().copied().zip(assignment.iter().copied());
        let finished = |(node, assigned): (&Node, SlotSet)| match self.mutation {
            Some(Mutation::DropBeforeCopy) => assigned,
            _ => assigned & node.reliable_slots(),
        };
        let redundant = slots_in(self.copies, placed().map(finished));
        let moving_within = |region: &str| {
            let is_whole = self.whole_regions.contains(region);
            let nodes = || placed().filter(|(node, _)| is_whole && node.region() == region);
            let expected = nodes().filter(|(node, _)| node.health != Health::Dead);
            union(expected.map(|(_, assigned)| assigned)) - union(nodes().map(finished))
        };
        let changed = placed().filter_map(|(node, assigned)| {
            let record = &node.record;
            let spare = redundant - moving_within(node.region());
            let wanted = assigned | (record.kept_slots() - spare);
            let is_changed = (assigned, wanted) != (record.assigned_slots(), record.wanted_slots());
            is_changed.then(|| NodeRecord {
                wanted: Some(wanted),
                assigned: Some(assigned),
                ..record.clone()
            })
        });
        let voters = (!self.is_growing).then(|| voters::prefer(self));
        let voters = voters.filter(|voters| *voters != self.voters);
        Plan { records: changed.collect(), voters, ..Plan::default() }
    }

    /// Whether the cluster can do without the rows of the leaving node `leaving`.
    ///
    /// Each of its slots needs the configured number of copies on nodes that stay, or a copy on
    /// each of them if they are fewer. One copy must be reachable. While `leaving` is reachable, only
    /// reliable copies count, and its region must have the slots that it has room for. That excludes
    /// the slots of a silent neighbour, which are copied only once it counts as dead.
    fn may_remove(&self, leaving: &Node) -> bool {
        let kept = |node: &Node| node.record.kept_slots();
        let counted =
            |node| if leaving.is_reachable { Node::reliable_slots(node) } else { kept(node) };
        let replicated = slots_in(self.copies, self.staying().map(counted));
        let everywhere = self.staying().map(counted).fold(SlotSet::ALL, |all, one| all & one);
        let serves = |node: &&Node| node.record.state.is_established() && node.is_reachable;
        let reachable = slots_in(1, self.nodes.iter().filter(serves).map(kept));
        let neighbours = || self.keeping_for(leaving.region()).filter(|_| leaving.is_reachable);
        let assigned = |node: &Node| node.record.assigned_slots();
        let assignable =
            SlotSet::ALL - union(neighbours().filter(|one| !one.is_live()).map(assigned));
        let expected =
            |node: &Node| assigned(node) | (assignable & node.fitting_slots(&self.weights));
        let awaited = union(neighbours().filter(|node| node.is_live()).map(expected))
            - union(neighbours().map(Node::reliable_slots));
        ((replicated | everywhere) - awaited).includes(kept(leaving))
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
    (others.len() >= snapshot.settings.copies()).then_some(inherited)
}
