//! Tells the journals which nodes share a region, and keeps a log in every region that stores rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use journal::Regions;
use protocol::slots::SlotSet;
use tokio::sync::watch;

use crate::{Membership, NodeRecord, NodeState, Role};

fn count(nodes: &[NodeRecord]) -> usize {
    nodes.iter().map(|one| &one.locality.region).collect::<BTreeSet<_>>().len()
}

/// Whether the cluster has nodes in more than one region.
pub fn are_several(membership: &Membership) -> bool {
    count(&membership.nodes()) > 1
}

/// Whether `node` is the one that stays a member of every journal for the followers in its region.
/// With more regions than voters, some region has no voter. Its followers would get each commit from
/// the leader, half a round trip later than a learner [commits](journal::group::early_commit) it.
pub(super) fn keeps_log_for_region(membership: &Membership, node: u32) -> bool {
    let nodes = membership.nodes();
    let Some(own) = nodes.iter().find(|one| one.node == node) else { return false };
    let candidates = nodes.iter().filter(|one| {
        one.locality.region == own.locality.region
            && one.role.keeps_rows()
            && one.state != NodeState::Leaving
    });
    // A node that stores all rows has a log anyway.
    let chosen = candidates.min_by_key(|one| (one.wanted_slots() != SlotSet::ALL, one.node));
    count(&nodes) > membership.settings().journal_replicas as usize
        && chosen.is_some_and(|one| one.node == node)
}

/// Keeps `regions` up to date until the process ends.
pub(crate) async fn publish(membership: Arc<Membership>, regions: watch::Sender<Regions>) {
    let mut changes = membership.subscribe();
    // The waits cannot fail, because `membership` owns the channel's sender.
    let _ = changes.wait_for(|_| membership.is_multi_node()).await;
    loop {
        let nodes = membership.nodes().into_iter().filter(|one| one.role != Role::Witness);
        regions.send_replace(nodes.map(|one| (one.node.into(), one.locality.region)).collect());
        let _ = changes.changed().await;
    }
}
