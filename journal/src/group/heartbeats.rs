//! Heartbeats whose answers take longer than the time between two of them.
//!
//! openraft waits for a heartbeat's answer only until the next one is due, and a leader that a majority has not answered takes no
//! appends. Its intervals are fixed when a group starts, and the founder of a cluster starts before it knows how far away the
//! others will be. So a yes that comes late is kept, and given as the answer to the next heartbeat.
//!
//! The leader then believes in its followers for a round trip longer than it would. Nothing rests on that belief: a heartbeat's
//! yes confirms no entry, and no read is served on a lease (`docs/internals/commit-protocol.md`).

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::AppendEntriesResponse;
use protocol::journal::BoxFuture;
use tokio::sync::Notify;

use super::network::{GroupResponse, TransportError};

/// An answer that takes longer does not count. It also bounds how many heartbeats are on their way.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(1);

type Answer = Result<GroupResponse, TransportError>;

/// Those of one leadership to one follower.
#[derive(Default)]
pub(crate) struct Heartbeats {
    late_yes: Arc<Notify>,
}

impl Heartbeats {
    /// The answer to a heartbeat that is on its way, or a yes to an earlier one that nobody has waited for.
    pub async fn answer(&self, sent: BoxFuture<Answer>) -> Answer {
        let (tell, told) = tokio::sync::oneshot::channel();
        let late_yes = self.late_yes.clone();
        tokio::spawn(async move {
            if let Err(Ok(GroupResponse::Append(AppendEntriesResponse::Success))) =
                tell.send(sent.await)
            {
                late_yes.notify_one();
            }
        });
        tokio::select! {
            biased;
            Ok(answer) = told => answer,
            () = self.late_yes.notified() => Ok(GroupResponse::Append(AppendEntriesResponse::Success)),
        }
    }
}
