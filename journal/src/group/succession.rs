//! An election at once when the leader's process has ended.
//!
//! Raft notices a dead leader by its silence, which has to last many round trips. But a process that dies closes its
//! connections, and its machine refuses new ones. A voter that sees this stops counting on the leader, and voters stand one after
//! the other, a heartbeat apart, so that they do not split the vote.
//!
//! They stand by pre-vote, and a voter that still hears the leader refuses it. So a node that alone cannot reach the leader
//! deposes nobody. Safety never rested on the wait (`docs/internals/commit-protocol.md`). A machine that falls silent is noticed by its silence, as ever.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use super::network::Transport;
use super::types::Vote;
use crate::node::Group;

/// When a voter stands among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidacy {
    /// In the order of node numbers.
    InTurn,
    /// After all who stand in turn.
    Last,
}

/// The vote of the leader that this node follows as a voter, and how many stand before it.
fn following(raft: &Group, candidacy: Candidacy) -> Option<(Vote, u32)> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let others = || metrics.membership_config.voter_ids().filter(|voter| *voter != leader);
    let place = others().position(|voter| voter == metrics.id)?;
    let before = if candidacy == Candidacy::Last { others().count() + place } else { place };
    Some((metrics.vote, u32::try_from(before).ok()?))
}

/// Watches the leader until the group stops. Asleep while this node follows nobody.
pub(crate) async fn watch(
    raft: Group,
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
        // A hand-over to somebody else is openraft's one way to end a leader's lease here. Its next word would renew it.
        // Errors mean that the group has stopped, which the next round sees.
        let _ = raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
        // By then the others have looked too.
        tokio::time::sleep(heartbeat / 2 + heartbeat * before).await;
        if following(&raft, candidacy) == followed && may_campaign.load(Ordering::Relaxed) {
            let _ = raft.trigger().elect(true).await;
            // Standing again would discard the answers that are on their way.
            tokio::time::sleep(heartbeat * 2).await;
        }
    }
}
