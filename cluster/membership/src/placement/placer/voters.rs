//! Divides the journals among groups of voters, once there are enough nodes for two groups and the
//! [division](super::Division) calls for it.
//!
//! The journals of one group share a leader, and a commit on several groups needs messages between
//! their leaders. So there are as few groups as give the busiest node the fewest votes: four
//! journals form two groups on six to eleven nodes, and four groups on twelve.

use super::{Cluster, Health, Node};
use crate::Role;

/// The preferred voters of each journal; empty if there are too few nodes to divide the journals.
/// Journals that were divided are brought together again when nodes leave, or the reason ends.
pub(super) fn prefer(cluster: &Cluster) -> Vec<Vec<u32>> {
    let can_vote = |node: &&Node| {
        // A node that has just started takes a dead peer for a late one, and must not bring it back.
        let is_preferred = || cluster.voters.iter().any(|one| one.contains(&node.record.node));
        node.record.may_vote() && (node.is_live() || node.health == Health::Late && is_preferred())
    };
    let nodes: Vec<&Node> = cluster.nodes.iter().filter(can_vote).collect();
    let wanted_groups = if cluster.division.divides_votes() { cluster.journals } else { 1 };
    let most_groups = wanted_groups.min(nodes.len() / cluster.voters_per_journal);
    if nodes.len() <= cluster.voters_per_journal || most_groups < 2 && cluster.voters.is_empty() {
        return Vec::new();
    }
    let journals_per_group = cluster.journals.div_ceil(most_groups);
    let mut voters: Vec<Vec<u32>> = Vec::new();
    for first in (0..cluster.journals).step_by(journals_per_group) {
        let group = choose_group(cluster, &nodes, &voters);
        voters.resize(cluster.journals.min(first + journals_per_group), group);
    }
    voters
}

/// Chooses the voters of the journal that follows those of `earlier`.
fn choose_group(cluster: &Cluster, nodes: &[&Node], earlier: &[Vec<u32>]) -> Vec<u32> {
    let before = cluster.voters.get(earlier.len()).map_or(&[][..], Vec::as_slice);
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < cluster.voters_per_journal {
        let rank = |node: &&Node| {
            let (id, here) = (node.record.node, &node.record.locality);
            let localities = || chosen.iter().map(|one| &one.record.locality);
            (
                localities().filter(|one| one.region == here.region).count(),
                localities().filter(|one| *one == here).count(),
                node.record.role == Role::Witness,
                earlier.iter().filter(|voters| voters.contains(&id)).count(),
                !before.contains(&id),
                cluster.voters.iter().any(|voters| voters.contains(&id)),
                id,
            )
        };
        let is_unchosen =
            |node: &&Node| chosen.iter().all(|one| one.record.node != node.record.node);
        let next = nodes.iter().copied().filter(is_unchosen).min_by_key(rank);
        chosen.push(next.expect("there are more nodes than voters"));
    }
    let mut group: Vec<u32> = chosen.iter().map(|node| node.record.node).collect();
    group.sort_unstable();
    group
}
