//! Says which members are near a follower, and makes a leader tell them of each commit at once while
//! the follower has readers.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use super::follows_by_stream;
use crate::Membership;
use crate::member::Context;

/// Where a member is, seen from a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Nearness {
    Far,
    Region,
    Zone,
}

/// A witness counts as far, because it may be a small machine.
pub fn nearness(membership: &Membership, follower: u64, member: u64) -> Nearness {
    let record = |node| membership.get(u32::try_from(node).ok()?);
    let Some((follower, member)) = record(follower).zip(record(member)) else {
        return Nearness::Far;
    };
    let is_near = member.role.keeps_rows() && member.locality.region == follower.locality.region;
    match is_near {
        false => Nearness::Far,
        true if member.locality == follower.locality => Nearness::Zone,
        true => Nearness::Region,
    }
}

/// The `reading` nodes, and the nodes that are nearer than this one to a follower among them.
fn with_sources(membership: &Membership, reading: &BTreeSet<u64>) -> BTreeSet<u64> {
    let (own, mut nodes) = (u64::from(membership.node_id()), reading.clone());
    let follows =
        |node: &u64| u32::try_from(*node).is_ok_and(|node| follows_by_stream(membership, node));
    for follower in reading.iter().copied().filter(follows) {
        let near = |member: u64| nearness(membership, follower, member);
        let (least, all) = (near(own), membership.nodes().into_iter());
        nodes.extend(all.map(|one| u64::from(one.node)).filter(|node| near(*node) > least));
    }
    nodes
}

/// Keeps `prompt_nodes` up to date until the process ends.
pub async fn publish(
    context: Arc<Context>,
    mut reading_nodes: watch::Receiver<BTreeSet<u64>>,
    prompt_nodes: watch::Sender<BTreeSet<u64>>,
) {
    let mut changes = context.membership.subscribe();
    loop {
        let reading = reading_nodes.borrow_and_update().clone();
        prompt_nodes.send_replace(with_sources(&context.membership, &reading));
        let changed = tokio::select! {
            biased;
            changed = reading_nodes.changed() => changed,
            changed = changes.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
