//! Tells the nodes outside a journal's Raft group who leads it and who votes in it.
//!
//! An announcement has the term and the leader, the applied Raft configuration, and the member's
//! address and last position. The leader's also has the size of its WAL back to each trim position,
//! for the size limits of backups, standbys and replication slots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use transport::{Class, Network, Transport};

use super::{Announcements, route};
use crate::member::Context;
use crate::wire;

pub const INTERVAL: Duration = Duration::from_millis(500);
/// The interval during a change of configuration. A removed learner gets no entries until it is told.
const CHANGE_INTERVAL: Duration = Duration::from_millis(40);

fn announce(context: &Context, network: &Network, address: &str) {
    let (peers, mut by_node) = (context.membership.peers(), BTreeMap::<u64, Vec<_>>::new());
    for journal in context.journal_ids() {
        let Some((announcement, outside)) = context.journals.announcement(journal, &peers) else {
            continue;
        };
        for node in outside {
            by_node.entry(node).or_default().push(announcement.clone());
        }
    }
    for (node, journals) in by_node {
        let body = wire::encode(&Announcements { address: address.to_owned(), journals });
        // The next announcement replaces a lost one.
        let _ = network.notify(route(node, Class::Control), body);
    }
}

/// Runs until the process ends. Sleeps while the cluster has only this node.
pub async fn run(context: Arc<Context>, network: Network, address: String) {
    let Context { membership, journals, .. } = &*context;
    // The wait cannot fail, because `membership` owns the channel's sender.
    let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
    let mut changes = journals.changes();
    loop {
        changes.mark_unchanged();
        let pause = if journals.is_reconfiguring() { CHANGE_INTERVAL } else { INTERVAL };
        announce(&context, &network, &address);
        // A timeout is the normal case.
        let _ = tokio::time::timeout(pause, changes.changed()).await;
    }
}
