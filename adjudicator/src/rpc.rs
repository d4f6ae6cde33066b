//! The RPC client and server for shards on other nodes.
//!
//! ```text
//!   request   u8 version │ u32 shard │ postcard ShardRequest     response: postcard ShardResponse
//!   one-way   u8 version │ u32 shard │ postcard ShardMessage
//! ```
//!
//! Each traffic class has its own connection, so a message overtakes those of a larger size:
//!
//! | message | class |
//! | --- | --- |
//! | up to 64 KiB, as are votes, closed timestamps and most commits | control |
//! | up to 256 KiB, or one-way | journal |
//! | a longer request | bulk, where it delays no journal entry |

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use protocol::adjudication::ShardMessage;
use protocol::journal::BoxFuture;
use protocol::key::{FIRST_USER_TABLE, table_of};
use protocol::{ServiceId, ShardId};
use serde::Serialize;
use transport::{CallError, Caller, Class, Route, Service, Transport};

use crate::cluster::Cluster;
use crate::push::ClosedTimestampPusher;
use crate::remote::{
    DECIDE_TIMEOUT, RemoteShards, RpcError, ShardLeader, ShardRequest, ShardResponse,
};

const WIRE_VERSION: u8 = 1;
const CONTROL_BYTES_MAX: usize = 64 << 10;
const JOURNAL_BYTES_MAX: usize = 256 << 10;
/// The timeout of a request to close a timestamp. It is short, because the crossbar retries.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

fn encode(shard: ShardId, message: &impl Serialize) -> Result<Bytes, String> {
    let mut bytes = Vec::with_capacity(256);
    bytes.put_u8(WIRE_VERSION);
    bytes.put_u32_le(shard.0);
    let bytes =
        postcard::serialize_with_flavor(message, bytes).map_err(|error| error.to_string())?;
    Ok(bytes.into())
}

fn decode<T: serde::de::DeserializeOwned>(mut bytes: Bytes) -> Result<(ShardId, T), String> {
    if bytes.len() < 5 {
        return Err("invalid shard message".to_owned());
    }
    match bytes.get_u8() {
        WIRE_VERSION => {}
        version => return Err(format!("unsupported shard message version {version}")),
    }
    let shard = ShardId(bytes.get_u32_le());
    let message = postcard::from_bytes(&bytes).map_err(|error| format!("{error:?}"))?;
    Ok((shard, message))
}

fn class(bytes: &Bytes) -> Class {
    match bytes.len() {
        length if length <= CONTROL_BYTES_MAX => Class::Control,
        length if length <= JOURNAL_BYTES_MAX => Class::Journal,
        _ => Class::Bulk,
    }
}

/// Tells whether the cluster has other nodes, and which node leads a shard's journal.
pub trait LeaderLookup: Send + Sync {
    fn has_peers(&self) -> bool;
    fn leader(&self, shard: ShardId) -> ShardLeader;
}

/// The RPC client: [`RemoteShards`] over the transport.
pub struct RpcRemoteShards {
    transport: Arc<dyn Transport>,
    leaders: Arc<dyn LeaderLookup>,
}

impl RpcRemoteShards {
    pub fn new(transport: Arc<dyn Transport>, leaders: Arc<dyn LeaderLookup>) -> RpcRemoteShards {
        RpcRemoteShards { transport, leaders }
    }
}

impl RemoteShards for RpcRemoteShards {
    fn leader(&self, shard: ShardId) -> ShardLeader {
        self.leaders.leader(shard)
    }

    fn has_peers(&self) -> bool {
        self.leaders.has_peers()
    }

    fn call(
        &self,
        node: u64,
        shard: ShardId,
        request: ShardRequest,
    ) -> BoxFuture<Result<ShardResponse, RpcError>> {
        let timeout = match &request {
            ShardRequest::Decide(_)
            | ShardRequest::PrepareAndDecide { .. }
            | ShardRequest::Prepare(_) => DECIDE_TIMEOUT,
            ShardRequest::CloseTimestamp { .. } => CLOSE_TIMEOUT,
            ShardRequest::Status(_) | ShardRequest::State => STATUS_TIMEOUT,
        };
        let body = match encode(shard, &request) {
            Ok(body) => body,
            Err(reason) => {
                return Box::pin(std::future::ready(Err(RpcError::NotSent { reason })));
            }
        };
        let route = Route { node, class: class(&body), service: ServiceId::Shard };
        let asked = self.transport.request(route, body, timeout);
        Box::pin(async move {
            match asked.await {
                Ok(answer) => postcard::from_bytes(&answer).map_err(|error| RpcError::Unknown {
                    reason: format!("node {node} answered: {error:?}"),
                }),
                Err(CallError::Refused(refusal)) => {
                    Err(RpcError::NotSent { reason: format!("node {node}: {refusal}") })
                }
                Err(error) => Err(RpcError::Unknown { reason: format!("node {node}: {error}") }),
            }
        })
    }

    fn send(&self, node: u64, shard: ShardId, message: ShardMessage) {
        let Ok(body) = encode(shard, &message) else { return };
        // The bulk connection is dialed on first use, and a one-way message does not wait for that.
        let class = class(&body).min(Class::Journal);
        let route = Route { node, class, service: ServiceId::Shard };
        if let Err(error) = self.transport.notify(route, body) {
            // Only log the failure, because the commit protocol tolerates lost messages.
            tracing::debug!(node, %error, "could not send a shard message");
        }
    }
}

/// The RPC server, for [`ServiceId::Shard`].
pub struct ShardService {
    cluster: Cluster,
    pusher: Arc<ClosedTimestampPusher>,
}

impl ShardService {
    pub fn new(cluster: Cluster, pusher: Arc<ClosedTimestampPusher>) -> ShardService {
        ShardService { cluster, pusher }
    }
}

/// Whether `request` is a commit that writes more than system rows, unlike most background work.
fn writes_user_rows(request: &ShardRequest) -> bool {
    let is_user_row = |key: &[u8]| table_of(key).is_some_and(|table| table.0 >= FIRST_USER_TABLE);
    match request {
        ShardRequest::Decide(ShardMessage::Commit(commit)) => {
            !commit.row_deltas.is_empty() || commit.writes.iter().any(|one| is_user_row(one.key))
        }
        ShardRequest::Decide(ShardMessage::Prepare(prepare))
        | ShardRequest::PrepareAndDecide { message: ShardMessage::Prepare(prepare), .. } => {
            prepare.deciding_part.as_ref().is_some_and(|part| {
                !part.row_deltas.is_empty() || part.writes.iter().any(|one| is_user_row(one.key))
            })
        }
        _ => false,
    }
}

impl Service for ShardService {
    fn is_inline(&self) -> bool {
        true
    }

    fn request(
        &self,
        _caller: Caller,
        body: Bytes,
    ) -> futures::future::BoxFuture<'static, Result<Bytes, String>> {
        let (cluster, pusher) = (self.cluster.clone(), self.pusher.clone());
        Box::pin(async move {
            let (shard, request) = decode::<ShardRequest>(body)?;
            if writes_user_rows(&request) {
                pusher.on_remote_write();
            }
            let answer = cluster.handle_request(shard, request).await;
            postcard::to_vec(&answer).map(Bytes::from).map_err(|error| error.to_string())
        })
    }

    fn notice(&self, caller: Caller, body: Bytes) {
        match decode::<ShardMessage>(body) {
            Ok((shard, message)) => self.cluster.handle_message(shard, message),
            Err(problem) => {
                tracing::warn!(node = caller.node, problem, "could not decode a shard message")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::Timestamp;

    #[test]
    fn shard_rpc_decode_rejects_truncated_and_newer_messages() {
        let request = ShardRequest::CloseTimestamp { at_least: Timestamp(7) };
        let bytes = encode(ShardId(3), &request).expect("encodes");
        assert_eq!(decode::<ShardRequest>(bytes.clone()), Ok((ShardId(3), request)));
        for length in 0..bytes.len() {
            assert!(decode::<ShardRequest>(bytes.slice(..length)).is_err(), "{length} bytes");
        }
        let mut newer = bytes.to_vec();
        newer[0] += 1;
        assert!(decode::<ShardRequest>(newer.into()).is_err());
    }
}
