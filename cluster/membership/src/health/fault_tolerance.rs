//! Computes how many more node failures the cluster survives in the worst case.

use protocol::slots::SlotSet;
use serde::{Deserialize, Serialize};

use crate::table::record::{NodeRecord, NodeState};

/// How many more node failures the cluster can survive. Nodes that do not work now count as
/// already failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FaultTolerance {
    pub max_node_failures_without_losing_availability: usize,
    pub max_node_failures_without_losing_data: usize,
}

/// The smallest number of replicas that any row has on `nodes`.
pub fn minimum_replicas(nodes: &[NodeRecord]) -> usize {
    fewest_copies(nodes.iter().map(NodeRecord::kept_slots))
}

/// The smallest number of replicas that any row will have once `nodes` have copied their slots.
pub fn minimum_wanted_replicas(nodes: &[NodeRecord]) -> usize {
    let joined = nodes.iter().filter(|one| one.state != NodeState::Joining);
    fewest_copies(joined.map(NodeRecord::wanted_slots))
}

/// The slots that none of `nodes` can serve.
pub fn slots_missing_from<'a>(nodes: impl IntoIterator<Item = &'a NodeRecord>) -> SlotSet {
    nodes.into_iter().fold(SlotSet::ALL, |rest, one| rest - one.held_slots())
}

fn fewest_copies(sets: impl Iterator<Item = SlotSet>) -> usize {
    let sets: Vec<SlotSet> = sets.collect();
    let copies = |slot| sets.iter().filter(|one| one.contains(slot)).count();
    SlotSet::ALL.iter().map(copies).min().unwrap_or(0)
}

impl FaultTolerance {
    /// Computes how many of the `running` nodes may fail. Availability needs a majority of each
    /// journal's voters. Durability needs at least half of the voters, because any half overlaps
    /// the majority that stored a committed entry. Both also need a surviving replica of every row,
    /// because the journals are trimmed and so cannot rebuild the rows.
    pub fn of(running: &[NodeRecord], voters_of_journals: &[&[u64]]) -> FaultTolerance {
        let spare_copies = minimum_replicas(running).saturating_sub(1);
        let spare = |needed: fn(usize) -> usize| {
            let spare_voters = voters_of_journals.iter().map(|voters| {
                let there = running.iter().filter(|one| voters.contains(&one.node.into()));
                there.count().saturating_sub(needed(voters.len()))
            });
            spare_voters.fold(spare_copies, usize::min)
        };
        FaultTolerance {
            max_node_failures_without_losing_availability: spare(|voters| voters / 2 + 1),
            max_node_failures_without_losing_data: spare(|voters| voters.div_ceil(2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_tolerance_drops_with_failed_nodes_or_fewer_replicas() {
        let spare = |running: &[NodeRecord]| {
            let found = FaultTolerance::of(running, &[&[1, 2, 3, 4, 5, 6]]);
            (
                found.max_node_failures_without_losing_availability,
                found.max_node_failures_without_losing_data,
            )
        };
        let mut six: Vec<_> =
            (1..=6).map(|node| NodeRecord { node, ..NodeRecord::default() }).collect();
        assert_eq!([6, 4, 3].map(|running| spare(&six[..running])), [(2, 3), (0, 1), (0, 0)]);
        six[2..].iter_mut().for_each(|one| one.share = "1/2".parse().expect("a share"));
        assert_eq!(spare(&six), (1, 1));
    }
}
