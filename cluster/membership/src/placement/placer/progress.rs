//! Tells whether slots have yet to move, and what they wait for.

use protocol::Timestamp;
use protocol::slots::SlotSet;

use super::assignment::is_in_failed_zone;
use super::{Cluster, Health, Node, has_history, slots_in, union};
use crate::NodeState;

/// The oldest timestamp at which any node may still read, and what reads there.
#[derive(Default)]
pub(super) struct OldestRead {
    pub tau: Timestamp,
    pub reader: String,
}

/// "node 2", or "nodes 2, 5".
fn named(nodes: &[&Node]) -> String {
    let ids: Vec<String> = nodes.iter().map(|node| node.record.node.to_string()).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

impl Cluster {
    /// Whether the placer expects `node`, which is not live, to come back.
    fn expects(&self, node: &Node) -> bool {
        let record = &node.record;
        // An observer that has just started takes a dead node for a late one. The row tells them
        // apart: a dead node has lost its slots, and could not report that it dropped them.
        let is_replaced =
            !node.answers && record.wanted_slots().is_empty() && !record.held_slots().is_empty();
        match node.health {
            Health::Live => false,
            Health::Late => !is_replaced,
            Health::Dead => is_in_failed_zone(node, &self.staying().collect::<Vec<_>>()),
        }
    }

    /// The cluster once no more nodes join, and those that are expected back have returned.
    pub(super) fn eventual(&self) -> Cluster {
        let node = |node: &Node| match node.health {
            Health::Live => node.clone(),
            _ if node.record.state == NodeState::Joining && !self.is_growing => node.clone(),
            _ if self.expects(node) => Node { health: Health::Live, ..node.clone() },
            Health::Late | Health::Dead => Node { health: Health::Dead, ..node.clone() },
        };
        Cluster { nodes: self.nodes.iter().map(node).collect(), is_growing: false, ..self.clone() }
    }

    /// Whether a node is joining, or still has to copy or drop slots that have already been assigned.
    pub(super) fn has_moves(&self) -> bool {
        self.nodes.iter().filter(|node| node.record.is_placed()).any(|node| {
            let record = &node.record;
            let (wanted, held) = (record.wanted_slots(), record.held_slots());
            match record.state {
                NodeState::Joining => node.is_live(),
                _ => wanted != record.assigned_slots() || node.is_live() && wanted != held,
            }
        })
    }

    /// Describes each running node that wants slots whose holders are all down.
    pub(super) fn missing_donors(&self) -> Vec<String> {
        let running = || self.nodes.iter().filter(|node| node.answers);
        let available = running().fold(SlotSet::NONE, |all, node| all | node.record.held_slots());
        let describe = |node: &Node| {
            let missing = node.record.wanted_slots() - available;
            let has_some = |other: &&Node| !(other.record.held_slots() & missing).is_empty();
            let holders: Vec<&Node> = self.nodes.iter().filter(has_some).collect();
            (!holders.is_empty()).then(|| {
                format!(
                    "Node {} cannot copy {} slots, whose holders are all down: start {}.",
                    node.record.node,
                    missing.len(),
                    named(&holders)
                )
            })
        };
        running().filter_map(describe).collect()
    }

    /// Describes the slots that have too few copies assigned, because the other nodes are full.
    pub(super) fn lack_of_room(&self) -> Option<String> {
        let live: Vec<&Node> = self.staying().filter(|node| node.is_live()).collect();
        let counted = self.staying().filter(|node| node.is_live() || self.expects(node));
        let assigned = counted.map(|node| node.record.assigned_slots());
        let short = SlotSet::ALL - slots_in(self.copies.min(live.len()), assigned);
        let mut full = live;
        full.retain(|node| !node.record.assigned_slots().includes(short));
        let stored = |node: &Node| node.record.assigned_slots() | node.record.kept_slots();
        let lightest = short.iter().map(|slot| self.weights.of_slot(slot)).min()?;
        let is_full = |node: &&Node| {
            let capacity = self.weights.of_average(node.capacity);
            !node.has_room || self.weights.of(stored(node)) + lightest > capacity
        };
        (!full.is_empty() && full.iter().all(is_full)).then(|| {
            format!(
                "{} slots lack a copy, because {} {} no room: add a node or free disk space.",
                short.len(),
                named(&full),
                if full.len() == 1 { "has" } else { "have" }
            )
        })
    }

    /// Describes each region that should keep a whole copy, and has no room for it.
    pub(super) fn incomplete_regions(&self) -> Vec<String> {
        let describe = |region: &String| {
            let nodes: Vec<&Node> = self.keeping_for(region).collect();
            let missing = SlotSet::ALL - union(nodes.iter().map(|one| one.record.assigned_slots()));
            let is_full = !nodes.is_empty()
                && nodes.iter().all(|one| (one.fitting_slots(&self.weights) & missing).is_empty());
            (is_full && !missing.is_empty()).then(|| {
                format!(
                    "Region {region} has no room for {} slots, and reads them from other regions: add \
                     a node or free disk space.",
                    missing.len()
                )
            })
        };
        self.whole_regions.iter().filter_map(describe).collect()
    }

    /// Describes the nodes without which the remaining moves cannot finish.
    pub(super) fn awaited_nodes(&self, oldest: &OldestRead) -> Vec<String> {
        let lacks_versions =
            format!("lacks old row versions that {} may still read", oldest.reader);
        let is_short = self.staying().filter(|node| node.is_live()).count() < self.copies;
        let describe = |node: &Node| {
            let cause = match node.health {
                Health::Live if node.has_history || node.record.kept_slots().is_empty() => None,
                Health::Live if !node.has_room => Some("is low on disk space"),
                Health::Live if !has_history(&node.record, oldest.tau) => Some(&*lacks_versions),
                Health::Live => Some("is starting or stopping, or has just had a disk problem"),
                _ if !is_short && !self.expects(node) => None,
                _ if node.answers => Some("cannot write, or has only just returned"),
                Health::Late | Health::Dead => {
                    Some("is down: start it, or replace and decommission it if it is lost")
                }
            };
            Some(format!("Slots wait for node {}, which {}.", node.record.node, cause?))
        };
        let is_joining = |node: &&Node| {
            self.is_growing && node.record.is_placed() && node.record.state == NodeState::Joining
        };
        let joining = self.nodes.iter().filter(is_joining);
        let joining = joining
            .map(|node| format!("Slots wait for node {}, which is joining.", node.record.node));
        self.staying().filter_map(describe).chain(joining).collect()
    }
}
