//! The interface to shards that other nodes lead.
//!
//! Every node runs a task for every shard, but only the task on the journal's Raft leader decides.
//! A caller sends its request to the node that it believes to be the leader. If that is wrong, the
//! node replies *not leader* without any effect, and the caller looks the leader up again. Moving a
//! shard is therefore just a Raft leader transfer, and needs no routing table.

use std::time::Duration;

use protocol::adjudication::{
    CloseTimestampError, ClosedTimestamp, ShardMessage, ShardStatus, StatusQuery,
};
use protocol::journal::BoxFuture;
use protocol::threshold::Threshold;
use protocol::transaction::Outcome;
use protocol::{ShardId, Timestamp};
use serde::{Deserialize, Serialize};

/// A commit whose messages exceed this size is *large*: it can take long to cross a link.
pub(crate) const SMALL_BYTES: Threshold = Threshold::new(64 << 10, 256..=4_096);
/// How long a leader may take for a commit that it has received, including the time in which its
/// followers receive the rows.
pub(crate) const DECIDE_TIMEOUT: Duration = Duration::from_secs(30);

/// The leader of a shard's journal, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShardLeader {
    Local,
    Remote(u64),
    /// The shard has no leader, or this node has not learned of one.
    Unknown,
}

/// An RPC to a shard on another node. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardRequest {
    /// Asks the shard to decide a transaction: a single-shard commit, or the prepare message for
    /// the deciding shard of a multi-shard commit. The response is the transaction's outcome.
    Decide(ShardMessage),
    Status(StatusQuery),
    CloseTimestamp {
        at_least: Timestamp,
    },
    State,
    /// Like `Decide`, with prepares that the receiver passes on to the other participants.
    PrepareAndDecide {
        message: ShardMessage,
        prepares: Vec<(ShardId, ShardMessage)>,
    },
    /// The prepares of a large commit for the receiver's shards, which send their votes as usual.
    Prepare(Vec<(ShardId, ShardMessage)>),
}

/// The response to a [`ShardRequest`]: the variant that corresponds to the request, or `NotLeader`.
/// The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardResponse {
    Outcome(Outcome),
    Status(ShardStatus),
    ClosedTimestamp(Result<ClosedTimestamp, CloseTimestampError>),
    State(ShardState),
    /// The node does not lead the shard's journal. The request had no effect.
    NotLeader,
    /// The prepares have been passed to their shards.
    Received,
}

/// A summary of a shard's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardState {
    pub leading: bool,
    /// The oldest `tau_start` that the shard accepts.
    pub floor: Timestamp,
    pub ceiling: Timestamp,
    /// Keys in the conflict history.
    pub keys: usize,
}

/// Why an RPC has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcError {
    /// The request has certainly not arrived.
    NotSent { reason: String },
    /// The request may have arrived.
    Unknown { reason: String },
}

/// Finds the leader of a shard and sends messages to it.
///
/// Contract: a request or message arrives at most once. One-way messages arrive in any order. Every
/// call ends, with an error if its response is lost.
pub trait RemoteShards: Send + Sync {
    /// Whether the cluster has other nodes. A single node leads every shard.
    fn has_peers(&self) -> bool;

    fn leader(&self, shard: ShardId) -> ShardLeader;

    fn call(
        &self,
        node: u64,
        shard: ShardId,
        request: ShardRequest,
    ) -> BoxFuture<Result<ShardResponse, RpcError>>;

    fn send(&self, node: u64, shard: ShardId, message: ShardMessage);
}
