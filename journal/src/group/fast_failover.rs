//! Starts an election as soon as the leader's process exits, without waiting for the election
//! timeout.
//!
//! The timeout must span many round trips. But when a process exits, its connections close and its
//! machine refuses new ones. A voter that observes this ends the leader's lease and campaigns.
//! Voters do so one heartbeat interval apart, to avoid a split vote.
//!
//! The campaign starts with a pre-vote, which a voter rejects while it still receives heartbeats.
//! So a node that is alone in losing contact cannot depose the leader. Safety does not depend on
//! the timeout (`docs/internals/commit-protocol.md`). A machine that stops responding altogether is
//! still detected by the timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use super::network::Transport;
use super::types::Vote;
use crate::node::RaftGroup;

/// Decides when a voter starts an election, relative to the other voters, after the leader's
/// process has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidacy {
    /// The voter starts an election when it is its turn. Such voters take turns in the order of
    /// their node ids.
    InTurn,
    /// After the leader's process exits, this voter starts an election only after all `InTurn`
    /// voters have had their turn.
    Last,
}

/// The current leader's vote, and the number of voters that campaign before this node. `None`
/// unless this node is a voter that follows a leader.
fn following(raft: &RaftGroup, candidacy: Candidacy) -> Option<(Vote, u32)> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let others = || metrics.membership_config.voter_ids().filter(|voter| *voter != leader);
    let place = others().position(|voter| voter == metrics.id)?;
    let before = if candidacy == Candidacy::Last { others().count() + place } else { place };
    Some((metrics.vote, u32::try_from(before).ok()?))
}

/// Monitors the connection to the leader until the group stops. Sleeps while this node follows no
/// leader.
pub(crate) async fn watch(
    raft: RaftGroup,
    transport: Arc<dyn Transport>,
    heartbeat: Duration,
    candidacy: Candidacy,
    may_campaign: Arc<AtomicBool>,
) {
    let mut changes = raft.server_metrics();
    loop {
        let followed = following(&raft, candidacy);
        tokio::select! {
            biased;
            changed = changes.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            () = tokio::time::sleep(heartbeat / 2), if followed.is_some() => {}
        }
        let Some((vote, before)) = followed else { continue };
        let leader = vote.leader_id.voted_for;
        if !transport.is_down(leader) {
            continue;
        }
        // End the leader's lease on this node, so that the node can grant votes. openraft ends a
        // lease only when it is asked to transfer the leadership to another node, so send such a
        // request. If the leader is alive, its next message renews the lease. The result is
        // ignored: an error means that the group has stopped, which the next iteration detects.
        let _ = raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
        // Before campaigning, wait until the other voters have also noticed that the leader is
        // down, and then for this node's turn.
        tokio::time::sleep(heartbeat / 2 + heartbeat * before).await;
        if following(&raft, candidacy) == followed && may_campaign.load(Ordering::Relaxed) {
            let _ = raft.trigger().elect(true).await;
            // Wait before campaigning again, because a new election would discard the votes that
            // are still in flight.
            tokio::time::sleep(heartbeat * 2).await;
        }
    }
}
