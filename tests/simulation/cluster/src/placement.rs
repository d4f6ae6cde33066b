//! Checks automatic placement: slots keep their copies while they move, and the moves come to an end.
//!
//! Checks: P2, P4, P5

use std::collections::{BTreeMap, BTreeSet};

use membership::member::platform::Folder;
use membership::table::view::MembershipSnapshot;
use membership::{NodeRecord, NodeState};
use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::storage::ReadStorage;

use crate::clock::{SECOND, START};
use crate::node::{Node, ZONES};
use crate::world::{Provision, World};

/// How long the nodes keep the snapshot of a peer that has stopped answering.
const PIN_TIMEOUT: u64 = 60 * SECOND;

/// The slots on every node, including the nodes that are down.
#[derive(Default)]
pub struct Copies {
    /// The membership table of the node that has come furthest, and that node's watermark.
    table: (Timestamp, MembershipSnapshot),
    /// What each node's storage held when the node last ran.
    stored: BTreeMap<u32, SlotSet>,
    /// The slots that each node stores and will not drop, as of the last check.
    kept: BTreeMap<u32, SlotSet>,
}

impl Copies {
    /// Reports a violation if a node has given up a slot that has too few copies on the others.
    /// `may_check` is false if only the nodes' storage is to be recorded.
    pub fn observe(&mut self, world: &World, may_check: bool) {
        for node in world.nodes() {
            let held = node.member.storage().slots().held();
            let id = node.member.membership().node_id();
            let before = self.stored.insert(id, held);
            // Storage that needs a lost entry can never be read again, and is replaced by that of a peer.
            if std::mem::take(
                &mut world.machines[node.number as usize - 1].directory.lock().has_skipped,
            ) {
                self.kept.entry(id).and_modify(|kept| *kept &= held);
            }
            if before.is_some_and(|before| !before.includes(held)) {
                crate::verdict::compare_gained(world, node);
            }
        }
        if !may_check {
            return;
        }
        let newest = world.nodes().max_by_key(|node| node.member.storage().watermark());
        if let Some(member) = newest.map(|node| &node.member)
            && member.storage().watermark() > self.table.0
        {
            let table = member.membership().snapshot();
            check_reports(world, &self.table.1, &table);
            self.table = (member.storage().watermark(), table);
        }
        let table = &self.table.1;
        let placed = || table.present().filter(|one| one.is_placed());
        let stored = |node| self.stored.get(&node).copied().unwrap_or_default();
        let kept = placed().map(|one| (one.node, one.kept_slots() & stored(one.node))).collect();
        let before = std::mem::replace(&mut self.kept, kept);
        let staying = placed().filter(|one| one.state.is_established()).count();
        let least = staying.min(table.settings.journal_replicas as usize);
        for (node, slots) in before {
            let lost = slots - self.kept.get(&node).copied().unwrap_or_default();
            if lost.is_empty() {
                continue;
            }
            world.trace.mark_under_faults("placement: copy given up");
            let copies = |slot| self.kept.values().filter(|set| set.contains(slot)).count();
            if let Some(slot) = lost.iter().find(|slot| copies(*slot) < least) {
                let left = copies(slot);
                world.trace.fault(format!(
                    "Copies: id {node} gave up slot {slot}, which has {left} copies, fewer than {least}"
                ));
            }
        }
    }
}

/// The slots that a node has added to its row since `before` must survive a power loss.
fn check_reports(world: &World, before: &MembershipSnapshot, after: &MembershipSnapshot) {
    for machine in &world.machines {
        let directory = machine.directory.lock();
        let Some(id) = directory.identity.as_ref().map(|identity| identity.node_id) else {
            continue;
        };
        let listed = |table: &MembershipSnapshot| {
            let row = table.present().find(|one| one.node == id && one.state.is_established());
            row.map(NodeRecord::held_slots)
        };
        let added = listed(after).zip(listed(before)).map(|(after, before)| after - before);
        let added = added.filter(|added| !added.is_empty());
        if let Some((added, engine)) = added.zip(directory.engines.get(&Folder::Storage))
            && !engine.durable_slots().includes(added)
        {
            world.trace.fault(format!("Copies: id {id} lists slots that are not durable"));
        }
    }
}

/// The machine number and the row of each running node whose slots the placer chooses.
fn running(world: &World) -> Vec<(u64, NodeRecord)> {
    let rows = world.nodes().filter_map(|node| {
        let membership = node.member.membership();
        Some((node.number, membership.get(membership.node_id())?))
    });
    rows.filter(|(_, row)| row.is_placed() && row.state != NodeState::Gone).collect()
}

/// Whether some node has yet to copy a slot.
pub fn is_copying(world: &World) -> bool {
    running(world).iter().any(|(_, row)| !row.held_slots().includes(row.wanted_slots()))
}

/// Whether a copy lacks row versions that are still retained, or that the last snapshot of a silent node
/// still pins. The old copy must stay until they expire.
pub fn waits_for_retention(world: &World) -> bool {
    let now = Timestamp(START + world.now);
    let pinned = world.nodes().filter_map(|node| node.member.storage().oldest_snapshot());
    let pinned = pinned.map(|tau| tau.max(now.minus_nanos(PIN_TIMEOUT)));
    let oldest_read = pinned.fold(now.minus_nanos(world.plan.retention), Timestamp::min);
    running(world).iter().any(|(_, row)| row.held.is_some_and(|held| held.since > oldest_read))
}

/// Permanently turns off a node that has slots to copy or to hand over, or else any node. Returns
/// `false` if no node is running.
pub fn destroy_moving_node(world: &mut World) -> bool {
    let (moving, idle): (Vec<_>, Vec<_>) =
        running(world).into_iter().partition(|(_, row)| row.held_slots() != row.assigned_slots());
    let candidates = if moving.is_empty() { idle } else { moving };
    if candidates.is_empty() {
        return false;
    }
    let (number, _) = candidates[world.random.index(candidates.len())];
    crate::repair::set_machine(world, number as usize - 1, Provision::Off);
    true
}

/// Chooses the machines to decommission so that `count` are left. It includes those that are lost.
pub fn choose_leaving(world: &mut World, count: usize) -> Vec<usize> {
    let mut leaving: Vec<usize> = world.in_service().map(|one| one.node as usize - 1).collect();
    for _ in 0..count.min(leaving.len()) {
        leaving.swap_remove(world.random.index(leaving.len()));
    }
    let absent = world.machines.iter().filter(|one| one.is_absent);
    leaving.extend(absent.map(|one| one.node as usize - 1));
    leaving
}

/// The slots of each running node, or `None` until all moves have finished and each slot has as many
/// running copies as possible.
pub fn settled_slots(world: &World) -> Option<Vec<(u64, SlotSet)>> {
    let is_rebalancing = |node: &Node| node.member.placer().is_rebalancing();
    if world.machines.iter().any(|machine| machine.inspect(is_rebalancing) == Some(true)) {
        return None;
    }
    let slots = running(world).into_iter().map(|(number, row)| (number, row.held_slots()));
    let slots: Vec<(u64, SlotSet)> = slots.collect();
    let wanted = slots.len().min(world.plan.voters as usize);
    let copies = |slot| slots.iter().filter(|(_, held)| held.contains(slot)).count();
    // Each region keeps a whole copy, and so does each node if the rows are not divided.
    let most = if world.plan.regions.is_some() { slots.len() } else { wanted };
    SlotSet::ALL.iter().all(|slot| (wanted..=most).contains(&copies(slot))).then_some(slots)
}

/// Whether the moves have finished, or wait for a zone that is down.
pub fn is_repaired(world: &World) -> bool {
    world.zone_down.is_some() || settled_slots(world).is_some()
}

/// Whether each slot is in as many zones as possible, and the nodes of a zone hold equal parts.
pub fn is_even(world: &World, slots: &[(u64, SlotSet)]) -> bool {
    let zones = |slot: Option<u8>| {
        let holders = slots.iter().filter(|(_, held)| slot.is_none_or(|slot| held.contains(slot)));
        holders.map(|(number, _)| number % ZONES).collect::<BTreeSet<u64>>().len()
    };
    let wanted = zones(None).min(world.plan.voters as usize);
    SlotSet::ALL.iter().all(|slot| zones(Some(slot)) == wanted)
        && slots.iter().all(|(number, held)| {
            let mut neighbours = slots.iter().filter(|(other, _)| other % ZONES == number % ZONES);
            neighbours.all(|(_, other)| held.len() <= other.len() + 1)
        })
}
