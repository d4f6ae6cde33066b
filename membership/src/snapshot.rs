//! Streams a storage snapshot to a node that joins or resyncs.
//!
//! Raft snapshots carry no rows, so rows are transferred separately. The request body selects them: empty for all rows, one
//! byte for the membership table only, or an encoded storage shard.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::key::NODE_TABLE;
use protocol::share::Share;
use protocol::storage::ReadStorage;
use storage::copy::copy_in;
use transport::{Caller, Class, Network, Route, Service, Stream, Transport};

use crate::member::Context;
use crate::platform::{Folder, blocking};
use crate::{Identity, NodeState, Platform, Role, wire};

pub const SNAPSHOT_SERVICE: u16 = 4;
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 256 << 10;
const MEMBERSHIP_ONLY: &[u8] = &[1];

pub struct SnapshotService(pub Arc<Context>);

impl Service for SnapshotService {
    fn stream(&self, caller: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        let context = self.0.clone();
        Box::pin(async move {
            if let Err(reason) = send(&context, caller, &body, stream).await {
                tracing::warn!(node = caller.node, reason, "could not send a storage snapshot");
            }
        })
    }
}

async fn send(
    context: &Context,
    caller: Caller,
    request: &[u8],
    mut stream: Stream,
) -> Result<(), String> {
    let Context { membership, storage, platform, clock, .. } = context;
    let (role, share) = match request {
        [] => (Role::Full, Share::ALL),
        MEMBERSHIP_ONLY => (Role::Witness, Share::NONE),
        share => (Role::Storage, wire::decode(share)?),
    };
    if !membership.get(membership.node_id()).is_some_and(|own| own.can_seed(role, share)) {
        return Err("this node does not store the requested rows".to_owned());
    }
    // A joining node needs everything that committed before it became a learner. A resyncing member checks the snapshot
    // itself, and there may be no quorum until it is back.
    let receiver = u32::try_from(caller.node).ok().and_then(|node| membership.get(node));
    if receiver.is_none_or(|receiver| receiver.state == NodeState::Joining) {
        storage.wait_for(clock.now().latest).await.map_err(|error| error.to_string())?;
    }
    let storage = storage.clone();
    let begin = move || match role {
        Role::Witness => storage.copy_out_of(NODE_TABLE),
        _ => storage.copy_out_share(share),
    };
    let mut snapshot = blocking(&**platform, begin).await?;
    loop {
        let read = move || (snapshot.next_chunk(CHUNK_BYTES), snapshot);
        let (chunk, rest) = blocking(&**platform, read).await?;
        let Some(chunk) = chunk.map_err(|error| error.to_string())? else { break };
        stream.sender.send(chunk.into()).await.map_err(|ended| ended.reason)?;
        snapshot = rest;
    }
    stream.sender.finish();
    // Dropping the stream would abort it, so wait until the receiver has everything.
    let _ = stream.receiver.next().await;
    Ok(())
}

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The source or the network failed. A retry may succeed.
    #[error("{0}")]
    Remote(String),
    /// The snapshot could not be stored.
    #[error("{0}")]
    Local(String),
}

async fn on_disk<T: Send + 'static, E: ToString + Send + 'static>(
    platform: &dyn Platform,
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, FetchError> {
    let result = blocking(platform, work).await.map_err(FetchError::Local)?;
    result.map_err(|error| FetchError::Local(error.to_string()))
}

/// Durably stores a snapshot of `source` in a folder that does not exist yet.
pub async fn fetch(
    network: &Network,
    source: u64,
    platform: &Arc<dyn Platform>,
    folder: Folder,
    identity: &Identity,
) -> Result<(), FetchError> {
    let route = Route { node: source, class: Class::Bulk, service: SNAPSHOT_SERVICE };
    let request = match identity.role {
        Role::Full | Role::Reader => Bytes::new(),
        Role::Witness => Bytes::from_static(MEMBERSHIP_ONLY),
        role @ (Role::Storage | Role::Gateway) => wire::encode(&role.rows(identity.share)),
    };
    let opened = network.open(route, request, OPEN_TIMEOUT).await;
    let mut stream = opened.map_err(|error| FetchError::Remote(error.to_string()))?;
    let owned = platform.clone();
    let engine = on_disk(&**platform, move || owned.open_engine(folder)).await?;
    while let Some(chunk) =
        stream.receiver.next().await.map_err(|ended| FetchError::Remote(ended.reason))?
    {
        let engine = engine.clone();
        on_disk(&**platform, move || copy_in(engine.as_ref(), &chunk)).await?;
    }
    stream.sender.finish();
    on_disk(&**platform, move || engine.persist()).await
}
