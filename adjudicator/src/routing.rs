//! Sends a request to a shard's current leader: to the shard's local task, or by RPC to another
//! node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::adjudication::{ShardMessage, ShardStatus, StatusQuery};
use protocol::key::ShardMap;
use protocol::transaction::{Outcome, Refusal, TransactionStatus};
use protocol::{ShardId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::Config;
use crate::group_commit::{Counted, GroupCommit};
use crate::published::{Addressed, Published};
use crate::remote::{RemoteShards, RpcError, ShardLeader, ShardRequest, ShardResponse, ShardState};
use crate::task::{Peers, Precondition, Request};

/// How long a request waits for its shard to have a leader. This equals the time that a new
/// transaction may wait for its snapshot.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between leader lookups while a request waits for its shard to have a leader.
pub(crate) const LEADER_POLL: Duration = Duration::from_millis(10);
/// How often a pending RPC checks whether the shard's leader has changed.
const LEADER_CHANGE_POLL: Duration = Duration::from_millis(50);

/// Delivers messages between shards: by a function call, to a local shard's inbox, or by RPC. A
/// message to a full inbox is dropped, which the protocol allows; the transaction then times out.
pub(crate) struct Inboxes {
    pub local: Vec<(mpsc::WeakSender<Request>, Arc<Published>)>,
    pub remote: Option<Arc<dyn RemoteShards>>,
}

impl Peers for Inboxes {
    fn send(&self, to: ShardId, message: ShardMessage) {
        if let Some(remote) = &self.remote {
            match remote.leader(to) {
                ShardLeader::Local => {}
                ShardLeader::Remote(node) => return remote.send(node, to, message),
                ShardLeader::Unknown => return,
            }
        }
        if let Some((deciding_shard, vote)) = self.send_local(to, message) {
            self.send(deciding_shard, vote);
        }
    }

    fn send_local(&self, to: ShardId, message: ShardMessage) -> Option<Addressed> {
        let (inbox, published) = self.local.get(to.0 as usize)?;
        let inbox = inbox.upgrade().filter(|inbox| !inbox.is_closed())?;
        match published.call(message) {
            Ok(called) => {
                if called.needs_task {
                    // If the inbox is full, the task runs anyway.
                    let _ = inbox.try_send(Request::Wake);
                }
                called.vote
            }
            Err(message) => {
                let room = inbox.try_reserve().ok()?;
                if matches!(message, ShardMessage::Decision(_)) {
                    published.queued_decisions.fetch_add(1, Ordering::SeqCst);
                }
                room.send(Request::Message(message));
                None
            }
        }
    }

    fn close_others(&self, from: ShardId, tau: Timestamp) {
        for (shard, (inbox, published)) in (0..).map(ShardId).zip(&self.local) {
            let is_local =
                self.remote.as_ref().is_none_or(|all| all.leader(shard) == ShardLeader::Local);
            if is_local
                && shard != from
                && published.close_directly(tau).is_none()
                && let Some(inbox) = inbox.upgrade()
            {
                // If the inbox is full, this request is dropped. That is safe, because the crossbar
                // later sends the shard its own request to close the timestamp.
                let _ = inbox.try_send(Request::CloseTimestamp {
                    at_least: tau,
                    reply: oneshot::channel().0,
                });
            }
        }
    }
}

/// This node's task for a shard.
pub(crate) struct LocalShard {
    pub inbox: mpsc::Sender<Request>,
    pub published: Arc<Published>,
}

/// Routes requests to the leader of each shard. The cluster handle and all commits in progress
/// share one router.
pub(crate) struct Router {
    pub shards: Vec<LocalShard>,
    pub peers: Arc<dyn Peers>,
    pub map: ShardMap,
    pub config: Arc<Config>,
    pub remote: Option<Arc<dyn RemoteShards>>,
    pub clock: Arc<dyn Clock>,
    /// The watermark of the last delivery from the crossbar.
    pub delivered: Mutex<Timestamp>,
    /// The highest floor that any shard has reported to this node.
    pub floor: AtomicU64,
    /// How often a reader has been told of a listed commit that it must wait for.
    pub pending_waits: AtomicU64,
    pub close_requests: CloseRequests,
    pub group_commit: Arc<GroupCommit>,
    /// A shard whose task has panicked.
    pub failed: watch::Sender<Option<ShardId>>,
}

/// Counts the requests for closed timestamps, for the [read lead](crate::read_lead).
#[derive(Default)]
pub(crate) struct CloseRequests {
    pub count: AtomicU64,
    /// The shards' writes at the end of the last batch of requests.
    pub writes: AtomicU64,
    /// Notified after a batch of requests without a write.
    pub without_writes: tokio::sync::Notify,
}

impl Router {
    pub fn note_floor(&self, floor: Timestamp) {
        self.floor.fetch_max(floor.0, Ordering::Relaxed);
    }

    pub fn leader(&self, shard: ShardId) -> ShardLeader {
        self.remote.as_ref().map_or(ShardLeader::Local, |remote| remote.leader(shard))
    }

    pub async fn call_node(
        &self,
        node: u64,
        shard: ShardId,
        request: ShardRequest,
    ) -> Result<ShardResponse, RpcError> {
        let Some(remote) = &self.remote else {
            return Err(RpcError::NotSent { reason: "this node has no peers".to_owned() });
        };
        // Stop waiting for an unresponsive node once another node leads the shard.
        let replaced = async {
            loop {
                tokio::time::sleep(LEADER_CHANGE_POLL).await;
                if ![ShardLeader::Remote(node), ShardLeader::Unknown]
                    .contains(&remote.leader(shard))
                {
                    // Another node leads now. Wait one more interval, because after a planned
                    // transfer the old leader's response may be about to arrive.
                    return tokio::time::sleep(LEADER_CHANGE_POLL).await;
                }
            }
        };
        tokio::select! {
            biased;
            answer = remote.call(node, shard, request) => answer,
            () = replaced => Err(RpcError::Unknown { reason: format!("node {node} is no longer the leader") }),
        }
    }

    pub async fn local_state(&self, shard: ShardId) -> Option<ShardState> {
        let (reply, answer) = oneshot::channel();
        let inbox = &self.shards.get(shard.0 as usize)?.inbox;
        inbox.send(Request::State { reply }).await.ok()?;
        answer.await.ok()
    }

    /// Waits until a commit may go to this node's shards.
    pub async fn join_group(&self) -> Option<Counted<'_>> {
        if self.config.groups_commits { Some(self.group_commit.join().await) } else { None }
    }

    pub async fn decide_local(
        &self,
        shard: ShardId,
        message: ShardMessage,
        id: TransactionId,
        local_prepares: Vec<Addressed>,
        precondition: Option<Precondition>,
    ) -> Outcome {
        let stopped = || "the adjudicator has stopped".to_owned();
        let refused = || Outcome::Refused(Refusal::unavailable(stopped()));
        let Some(shard) = self.shards.get(shard.0 as usize) else { return refused() };
        let (reply, answer) = oneshot::channel();
        let request = Request::Commit { message, id, local_prepares, precondition, reply };
        if shard.inbox.send(request).await.is_err() {
            return refused();
        }
        // The task stopped after it had received the commit, so the outcome is unknown.
        answer.await.unwrap_or_else(|_| Outcome::Unknown { reason: stopped() })
    }

    /// Sends a status query to the shard's leader, retrying while there is none.
    pub async fn query_status(&self, shard: ShardId, query: StatusQuery) -> ShardStatus {
        let mut timeout = std::pin::pin!(tokio::time::sleep(LEADER_TIMEOUT));
        loop {
            match self.leader(shard) {
                ShardLeader::Local => return self.query_local(shard, query).await,
                ShardLeader::Remote(node) => {
                    let asked = self.call_node(node, shard, ShardRequest::Status(query)).await;
                    if let Ok(ShardResponse::Status(status)) = asked {
                        return status;
                    }
                }
                ShardLeader::Unknown => {}
            }
            tokio::select! {
                biased;
                () = &mut timeout => return ShardStatus::Unknown,
                () = tokio::time::sleep(LEADER_POLL) => {}
            }
        }
    }

    pub async fn query_local(&self, shard: ShardId, query: StatusQuery) -> ShardStatus {
        let (reply, answer) = oneshot::channel();
        let request = Request::Status { message: ShardMessage::Status(query), id: query.id, reply };
        let Some(shard) = self.shards.get(shard.0 as usize) else {
            return ShardStatus::Unknown;
        };
        if shard.inbox.send(request).await.is_err() {
            return ShardStatus::Unknown;
        }
        answer.await.unwrap_or(ShardStatus::Unknown)
    }

    /// Looks up a transaction's status by asking every shard, because any of them may have decided
    /// the transaction. If the result is `Forgotten`, the system table that stores transaction
    /// outcomes may still have the answer.
    pub async fn status(&self, id: TransactionId) -> TransactionStatus {
        let query = StatusQuery { id, tau_start: None };
        let mut found = TransactionStatus::Forgotten;
        for shard in self.map.shards() {
            match self.query_status(shard, query).await {
                ShardStatus::Committed { tau_commit } => {
                    return TransactionStatus::Committed { tau_commit };
                }
                ShardStatus::InProgress => found = TransactionStatus::InProgress,
                ShardStatus::NotCommitted if found == TransactionStatus::Forgotten => {
                    found = TransactionStatus::NotCommitted;
                }
                _ => {}
            }
        }
        found
    }
}
