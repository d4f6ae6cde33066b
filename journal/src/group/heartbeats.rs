//! Tolerates heartbeat round trips that are longer than the heartbeat interval.
//!
//! openraft waits for a heartbeat's response only until the next heartbeat is due, and a leader
//! without recent responses from a quorum rejects appends. The interval cannot be adapted to the
//! network: it is fixed when a Raft group starts, and the first node of a cluster starts before its
//! latency to the other nodes is known. So this module keeps a late acknowledgement and returns it
//! as the response to the next heartbeat.
//!
//! The leader may then consider a follower alive for one round trip too long. That is safe:
//! acknowledging a heartbeat confirms no entry, and no read relies on a leader lease
//! (`docs/internals/commit-protocol.md`).

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesResponse;
use protocol::journal::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::network::{GroupResponse, TransportError};
use super::pacing::Responses;

/// A heartbeat response that takes longer than this is ignored. The timeout also bounds the number
/// of heartbeats in flight.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

type RpcResult = Result<GroupResponse, TransportError>;

/// Tracks the heartbeats that a leader sends to one follower during one term.
#[derive(Default)]
pub(crate) struct Heartbeats {
    late_ack: Arc<Notify>,
}

impl Heartbeats {
    /// Waits for the response to the heartbeat `sent`. If an acknowledgement of an earlier
    /// heartbeat arrives first, returns that acknowledgement instead.
    pub async fn response(
        &self,
        sent: BoxFuture<RpcResult>,
        follower: u64,
        responses: Arc<Responses>,
    ) -> RpcResult {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let (late_ack, sent_at) = (self.late_ack.clone(), Instant::now());
        let receiving = async move {
            let response = sent.await;
            responses.note(sent_at.elapsed());
            if let Err(Ok(GroupResponse::Append(AppendEntriesResponse::Success))) =
                sender.send(response)
            {
                late_ack.notify_one();
                responses.note_late_ack(follower);
            }
        };
        runtime::inline::start(&Handle::current(), Box::pin(receiving));
        tokio::select! {
            biased;
            Ok(response) = receiver => response,
            () = self.late_ack.notified() => Ok(GroupResponse::Append(AppendEntriesResponse::Success)),
        }
    }
}
