//! Assigns each slot's copies to nodes, starting from the current assignment.
//!
//! | order | goal | change |
//! | --- | --- | --- |
//! | 1 | repair | a slot with too few copies gets more, and a dead node's copies go to live nodes |
//! | 2 | cover | a region that keeps a whole copy gets the slots that it lacks; so does each node, unless the rows are divided |
//! | 3 | relieve | a copy leaves a disk that is nearly full, if the spread is no worse or the disk is full |
//! | 4 | spread | a copy goes to a region, or else a zone, that has fewer copies of the slot |
//! | 5 | balance | a copy goes to a node that has at least two average slots less, if the spread is no worse |
//!
//! Loads and capacities are sums of the slots' [weights](Weights).
//!
//! Each change improves one goal and harms no earlier one, so the process ends. Only a repair may fill
//! a disk. The other goals fill it to `FILL_PERCENT`, well below the level at which it is relieved, so
//! that a changing estimate of its capacity does not move slots back and forth.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use protocol::slots::SlotSet;
use protocol::storage_shard::SLOTS;

use super::weights::AVERAGE;
use super::{Cluster, Health, Node, Weights};

/// The parts of a node's capacity up to which it gets slots, and above which it gives some away.
const FILL_PERCENT: usize = 70;
const RELIEVE_PERCENT: usize = 85;

/// Whether `load` leaves a disk of this `capacity` comfortably empty.
pub(super) fn is_roomy(load: usize, capacity: usize) -> bool {
    load * 100 <= capacity * FILL_PERCENT
}

/// How little a copy on some node adds to the other copies of its slot. Lower is better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    in_region: usize,
    /// False for the only copy in a region that keeps a whole copy.
    is_optional: bool,
    in_zone: usize,
}

struct Candidate {
    /// The indexes of the first nodes in the same region and in the same zone.
    region: usize,
    zone: usize,
    is_in_whole_region: bool,
    is_dead: bool,
    held: SlotSet,
    /// The slots that may be assigned to the node.
    accepts: SlotSet,
    assigned: SlotSet,
    load: usize,
    capacity: usize,
}

impl Candidate {
    /// Whether the node has room for one more slot of this weight.
    fn is_roomy(&self, weight: usize) -> bool {
        is_roomy(self.load + weight, self.capacity)
    }
}

struct Assignment {
    nodes: Vec<Candidate>,
    /// For each slot, the indexes of the nodes that it is assigned to.
    holders: Vec<Vec<usize>>,
    copies: usize,
    weights: Weights,
}

/// Whether `node` is one of several nodes with slots in a zone that has failed as a whole. Such a
/// zone usually returns, and the other zones may have no room for its rows.
pub(super) fn is_in_failed_zone(node: &Node, nodes: &[&Node]) -> bool {
    let zone = || nodes.iter().filter(|other| other.record.locality == node.record.locality);
    zone().all(|other| !other.is_live())
        && zone().filter(|other| !other.record.assigned_slots().is_empty()).count() > 1
}

/// Returns the slots of each staying node. While nodes join, it only repairs. Relieving a disk can make
/// room for a repair, but spreading and balancing wait until the repairs are done.
pub(super) fn assign(cluster: &Cluster) -> Vec<SlotSet> {
    let nodes: Vec<&Node> = cluster.staying().collect();
    let (is_divided, is_growing) = (cluster.division.divides_rows(), cluster.is_growing);
    let mut assignment = Assignment::current(cluster, &nodes);
    for slot in SlotSet::ALL.iter() {
        assignment.repair(slot);
        if !is_growing {
            assignment.cover(slot, is_divided);
        }
        if is_divided {
            assignment.trim(slot);
        }
    }
    for node in (0..nodes.len()).filter(|node| !is_growing && nodes[*node].is_live()) {
        while assignment.relieve(node) {}
    }
    if is_divided && !is_growing && cluster.is_repaired() {
        SlotSet::ALL.iter().for_each(|slot| while assignment.spread(slot) {});
        while assignment.balance() {}
    }
    assignment.nodes.iter().map(|node| node.assigned).collect()
}

impl Assignment {
    fn current(cluster: &Cluster, nodes: &[&Node]) -> Assignment {
        let holders = vec![Vec::new(); SLOTS.into()];
        let (copies, weights) = (cluster.copies, cluster.weights.clone());
        let mut assignment = Assignment { nodes: Vec::new(), holders, copies, weights };
        for (index, node) in nodes.iter().enumerate() {
            let (locality, held) = (&node.record.locality, node.record.kept_slots());
            let localities = || nodes.iter().map(|other| &other.record.locality);
            let fits = if node.has_room { SlotSet::ALL } else { held };
            assignment.nodes.push(Candidate {
                region: localities().position(|one| one.region == locality.region).unwrap_or(index),
                zone: localities().position(|one| one == locality).unwrap_or(index),
                is_in_whole_region: cluster.whole_regions.contains(node.region()),
                is_dead: node.health == Health::Dead && !is_in_failed_zone(node, nodes),
                held,
                accepts: if node.is_live() { fits } else { SlotSet::NONE },
                assigned: SlotSet::NONE,
                load: 0,
                capacity: cluster.weights.of_average(node.capacity),
            });
            (node.record.assigned_slots() & fits)
                .iter()
                .for_each(|slot| assignment.add(slot, index));
        }
        assignment
    }

    fn add(&mut self, slot: u8, node: usize) {
        self.holders[usize::from(slot)].push(node);
        self.nodes[node].assigned.insert(slot);
        self.nodes[node].load += self.weights.of_slot(slot);
    }

    fn remove(&mut self, slot: u8, node: usize) {
        self.holders[usize::from(slot)].retain(|holder| *holder != node);
        self.nodes[node].assigned.remove(slot);
        self.nodes[node].load -= self.weights.of_slot(slot);
    }

    fn transfer(&mut self, slot: u8, from: usize, to: usize) {
        self.remove(slot, from);
        self.add(slot, to);
    }

    fn holders(&self, slot: u8) -> &[usize] {
        &self.holders[usize::from(slot)]
    }

    fn live_copies(&self, slot: u8) -> usize {
        self.holders(slot).iter().filter(|holder| !self.nodes[**holder].is_dead).count()
    }

    /// How many copies of `slot` are in the region and in the zone of `node`, not counting the copy
    /// on `except` or those on dead nodes.
    fn neighbours(&self, slot: u8, node: usize, except: usize) -> Crowding {
        let node = &self.nodes[node];
        let others = self.holders(slot).iter().filter(|holder| **holder != except);
        let others = others.map(|holder| &self.nodes[*holder]).filter(|other| !other.is_dead);
        let (in_region, in_zone) = others.fold((0, 0), |(in_region, in_zone), other| {
            (
                in_region + usize::from(other.region == node.region),
                in_zone + usize::from(other.zone == node.zone),
            )
        });
        Crowding { in_region, is_optional: in_region > 0 || !node.is_in_whole_region, in_zone }
    }

    /// The best node for another copy of `slot`, which may replace the copy on `replaced`. Only a
    /// repair may fill its disk.
    fn receiver(&self, slot: u8, replaced: Option<usize>, is_repair: bool) -> Option<usize> {
        let weight = self.weights.of_slot(slot);
        let can = |(_, node): &(usize, &Candidate)| {
            let fits = match is_repair {
                false => node.is_roomy(weight),
                // Slots that the node is handing over still take their space.
                true => {
                    self.weights.of(node.assigned | node.held) + weight <= node.capacity
                        || node.held.contains(slot)
                }
            };
            fits && node.accepts.contains(slot) && !node.assigned.contains(slot)
        };
        let best = self.nodes.iter().enumerate().filter(can).min_by_key(|(index, node)| {
            let neighbours = self.neighbours(slot, *index, replaced.unwrap_or(*index));
            (neighbours, !node.held.contains(slot), !node.is_roomy(weight), node.load)
        });
        best.map(|(index, _)| index)
    }

    /// The holder of `slot` whose copy is worth least. A dead node keeps the only copy of its region,
    /// so that it has nothing to copy when it returns.
    fn worst_holder(&self, slot: u8) -> Option<usize> {
        let is_spare = |index: &usize| {
            self.neighbours(slot, *index, *index).is_optional
                && (self.nodes[*index].is_dead || self.live_copies(slot) > self.copies)
        };
        self.holders(slot).iter().copied().filter(is_spare).max_by_key(|index| {
            let node = &self.nodes[*index];
            let neighbours = self.neighbours(slot, *index, *index);
            (node.is_dead, neighbours, !node.held.contains(slot), node.load, *index)
        })
    }

    fn repair(&mut self, slot: u8) {
        while self.live_copies(slot) < self.copies
            && let Some(receiver) = self.receiver(slot, None, true)
        {
            self.add(slot, receiver);
        }
    }

    fn cover(&mut self, slot: u8, is_divided: bool) {
        while let Some(receiver) = self.receiver(slot, None, false)
            && !(is_divided && self.neighbours(slot, receiver, receiver).is_optional)
        {
            self.add(slot, receiver);
        }
    }

    /// Removes the copies of `slot` that neither their number nor a region needs.
    fn trim(&mut self, slot: u8) {
        while self.holders(slot).len() > self.copies
            && let Some(worst) = self.worst_holder(slot)
        {
            self.remove(slot, worst);
        }
    }

    /// Takes one copy from `from` if its disk is nearly full. Returns whether it did.
    fn relieve(&mut self, from: usize) -> bool {
        let donor = &self.nodes[from];
        if donor.load * 100 <= donor.capacity * RELIEVE_PERCENT {
            return false;
        }
        let offer = |slot: u8| {
            let to = self.receiver(slot, Some(from), false)?;
            let harms = self.neighbours(slot, to, from) > self.neighbours(slot, from, from);
            let receiver = &self.nodes[to];
            let cost = (!receiver.held.contains(slot), donor.held.contains(slot), receiver.load);
            (!harms || donor.load > donor.capacity).then_some((harms, cost, slot, to))
        };
        let best = donor.assigned.iter().filter_map(offer).min();
        if donor.load > donor.capacity
            && best.is_none_or(|(harms, ..)| harms)
            && let Some(slot) = (donor.assigned.iter())
                .filter(|slot| self.live_copies(*slot) > self.copies)
                .min_by_key(|slot| donor.held.contains(*slot))
        {
            self.remove(slot, from);
            return true;
        }
        best.map(|(.., slot, to)| self.transfer(slot, from, to)).is_some()
    }

    /// Moves one copy of `slot` if that improves its spread. Returns whether it did.
    fn spread(&mut self, slot: u8) -> bool {
        let improvement = |from: &usize| {
            let now = self.neighbours(slot, *from, *from);
            if now == Crowding::default() {
                return None;
            }
            let to = self.receiver(slot, Some(*from), false)?;
            (self.neighbours(slot, to, *from) < now).then_some((now, *from, to))
        };
        let best =
            self.holders(slot).iter().filter_map(improvement).max_by_key(|(now, from, _)| {
                let donor = &self.nodes[*from];
                (*now, !donor.held.contains(slot), donor.load, *from)
            });
        best.map(|(_, from, to)| self.transfer(slot, from, to)).is_some()
    }

    /// The slot whose move from `from` to `to` wastes least copying and does not harm the spread. The
    /// move narrows the gap between their loads, if possible without reversing it.
    fn movable(&self, from: usize, to: usize) -> Option<u8> {
        let (donor, receiver) = (&self.nodes[from], &self.nodes[to]);
        let possible = (donor.assigned & receiver.accepts) - receiver.assigned;
        let keeps_spread =
            |slot: &u8| self.neighbours(*slot, to, from) <= self.neighbours(*slot, from, from);
        let by_cost = [possible & receiver.held, possible - donor.held, possible];
        let gap = donor.load - receiver.load;
        let find = |weights: RangeInclusive<usize>| {
            let fits = |slot: &u8| {
                let weight = self.weights.of_slot(*slot);
                weights.contains(&weight) && receiver.is_roomy(weight)
            };
            by_cost.into_iter().find_map(|slots| slots.iter().filter(fits).find(keeps_spread))
        };
        find(0..=gap / 2).or_else(|| find(gap / 2 + 1..=gap - AVERAGE))
    }

    /// Moves copies from the fullest nodes to the emptiest. Returns whether it moved any.
    fn balance(&mut self) -> bool {
        let mut donors: Vec<usize> = (0..self.nodes.len()).collect();
        let (mut receivers, mut has_moved) = (donors.clone(), false);
        while let Some(from) =
            donors.iter().copied().min_by_key(|node| Reverse(self.nodes[*node].load))
        {
            receivers.sort_by_key(|node| (self.nodes[*node].load, *node));
            let is_emptier =
                |to: &&usize| self.nodes[**to].load + 2 * AVERAGE <= self.nodes[from].load;
            let mut emptier = receivers.iter().take_while(is_emptier);
            match emptier.find_map(|to| Some((self.movable(from, *to)?, *to))) {
                Some((slot, to)) => {
                    self.transfer(slot, from, to);
                    has_moved = true;
                }
                None => donors.retain(|node| *node != from),
            }
        }
        has_moved
    }
}
