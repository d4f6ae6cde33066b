//! Starts an election as soon as the leader's process exits, without waiting for the election
//! timeout.
//!
//! The election timeout is slow, because it must span many round trips. An exit can be detected
//! sooner: the process's connections close, and its machine refuses new ones. A voter that observes
//! this ends the leader's lease and starts an election. Voters do so one heartbeat interval apart,
//! to avoid a split vote.
//!
//! The election starts with a pre-vote, which a voter rejects while it still receives heartbeats.
//! So if only one node loses contact with the leader, that node cannot depose it. Safety does not
//! depend on the timeout (`docs/internals/commit-protocol.md`). A machine that stops responding
//! altogether is still detected by the timeout.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;

use super::elections::Elections;
use super::network::Transport;
use super::types::Vote;
use crate::node::RaftGroup;

/// Decides when a voter starts an election, relative to the other voters, after the leader's
/// process has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidacy {
    /// The voter waits only for the voters with lower node ids, each of which gets one heartbeat
    /// interval to start an election.
    InTurn,
    /// After the leader's process exits, this voter starts an election only after every `InTurn`
    /// voter has had a chance to start one.
    Last,
}

/// Returns the current leader's Raft vote, and the number of heartbeat intervals that this node
/// leaves to other voters before it starts an election. Returns `None` unless this node is a voter
/// that follows a leader.
fn following(raft: &RaftGroup, candidacy: Candidacy) -> Option<(Vote, u32)> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader?;
    let others = || metrics.membership_config.voter_ids().filter(|voter| *voter != leader);
    let place = others().position(|voter| voter == metrics.id)?;
    let before = if candidacy == Candidacy::Last { others().count() + place } else { place };
    Some((metrics.vote, u32::try_from(before).ok()?))
}

/// Monitors the connection to the leader until the group stops.
pub(crate) async fn watch(
    raft: RaftGroup,
    transport: Arc<dyn Transport>,
    heartbeat: Duration,
    candidacy: Candidacy,
    elections: Arc<Elections>,
) {
    let mut changes = raft.server_metrics();
    loop {
        let followed = following(&raft, candidacy);
        let leader_is_down = async {
            let Some((vote, before)) = followed else { return std::future::pending().await };
            // A leader that has just started gets time to accept this node's connection.
            tokio::time::sleep(heartbeat / 2).await;
            transport.until_down(vote.leader_id.voted_for).await;
            (vote, before)
        };
        let (vote, before) = tokio::select! {
            biased;
            changed = changes.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            followed = leader_is_down => followed,
        };
        let leader = vote.leader_id.voted_for;
        // End the leader's lease on this node, so that this node can grant votes. openraft ends a
        // lease early only when it receives a request to transfer leadership, so pass it such a
        // request. If the leader is alive, its next message renews the lease. The result is
        // ignored: an error means that the Raft group has stopped, which the next iteration
        // detects.
        let _ = raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
        // Before starting an election, wait half a heartbeat interval for the other voters to
        // notice that the leader is down. Also wait one interval for each voter that may go first.
        tokio::time::sleep(heartbeat / 2 + heartbeat * before).await;
        if following(&raft, candidacy) == followed && elections.may_campaign() {
            let _ = raft.trigger().elect(true).await;
            // Wait before campaigning again, because a new election would discard the votes that
            // are still in flight.
            tokio::time::sleep(heartbeat * 2).await;
        }
    }
}
