//! Serves storage snapshots to nodes that join or resync. This is the sending side of the transfer.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use protocol::key::NODE_TABLE;
use protocol::slots::SlotSet;
use protocol::storage::ReadStorage;
use protocol::storage_shard::StorageShard;
use storage::copy::{CopyOut, Label};
use storage::repair::Repair;
use tokio::time::Instant;
use transport::{Caller, Service, Stream};

use super::{MEMBERSHIP_ONLY, Request, WANTED_SLOTS};
use crate::member::Context;
use crate::member::platform::blocking;
use crate::transfer::repair::Repairer;
use crate::{NodeState, Role, wire};

const NOT_STORED: &str = "this node does not store the requested rows";
const CHUNK_BYTES: usize = 256 << 10;
/// How long this node keeps a partly sent snapshot, so that the transfer can resume. The time
/// counts from the most recently sent chunk. While the snapshot is kept, the storage files that it
/// reads cannot be deleted.
const KEPT_FOR: Duration = Duration::from_mins(10);

/// A snapshot of this node's storage that is being sent to another node. It is kept until that node
/// has received all of it, so that the transfer can resume.
struct Unfinished {
    label: Label,
    /// The snapshot from its beginning. It is never advanced: each stream reads from its own copy.
    snapshot: CopyOut,
    used_at: Instant,
}

/// The storage snapshots whose transfer has not finished, keyed by the id of the receiving node.
type Kept = Mutex<BTreeMap<u64, Unfinished>>;

#[derive(Clone)]
pub struct ResumableSnapshotService {
    context: Arc<Context>,
    kept: Arc<Kept>,
}

impl Service for ResumableSnapshotService {
    fn stream(&self, caller: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        let service = self.clone();
        Box::pin(async move {
            if let Err(reason) = service.serve(caller, &body, stream).await {
                tracing::warn!(node = caller.node, reason, "could not send a storage snapshot");
            }
        })
    }
}

impl ResumableSnapshotService {
    pub fn new(context: Arc<Context>) -> ResumableSnapshotService {
        ResumableSnapshotService { context, kept: Arc::default() }
    }

    async fn serve(&self, caller: Caller, body: &[u8], mut stream: Stream) -> Result<(), String> {
        let (context, node) = (&self.context, caller.node);
        let request: Request = wire::decode(body)?;
        let resumed = request.position.and_then(|position| {
            let kept = self.kept.lock();
            let known = kept.get(&node).filter(|known| known.label == position.label)?;
            Some((known.label, known.snapshot.resumed(position)))
        });
        let resumes = resumed.is_some();
        let (label, chunks) = match resumed {
            Some(resumed) => resumed,
            None => {
                let snapshot = begin(context, caller, &request.selection).await?;
                let label = (context.membership.node_id().into(), context.clock.now().latest.0);
                let chunks = snapshot.labelled(label);
                self.kept
                    .lock()
                    .insert(node, Unfinished { label, snapshot, used_at: Instant::now() });
                runtime::spawn(expire(Arc::downgrade(&self.kept), node, label));
                (label, chunks)
            }
        };
        stream.sender.send(wire::encode(&resumes)).await.map_err(|ended| ended.reason)?;
        let touch = || {
            self.kept.lock().entry(node).and_modify(|known| known.used_at = Instant::now());
        };
        let forget = || self.kept.lock().retain(|_, known| known.label != label);
        // After a repair, only the kept snapshot has the bad block, so a new one will do.
        let when_unreadable = || {
            if Repair::of(&context.storage).is_some_and(|repair| repair.damage().is_none()) {
                forget();
            }
        };
        send(context, chunks, stream, touch, when_unreadable).await?;
        forget();
        Ok(())
    }
}

async fn expire(kept: Weak<Kept>, node: u64, label: Label) {
    loop {
        tokio::time::sleep(KEPT_FOR / 10).await;
        let Some(kept) = kept.upgrade() else { return };
        let mut kept = kept.lock();
        kept.retain(|_, known| known.used_at.elapsed() < KEPT_FOR);
        if kept.get(&node).is_none_or(|known| known.label != label) {
            return;
        }
    }
}

async fn begin(context: &Context, caller: Caller, selection: &[u8]) -> Result<CopyOut, String> {
    let Context { membership, storage, platform, clock, .. } = context;
    let role = match selection {
        MEMBERSHIP_ONLY => Role::Witness,
        WANTED_SLOTS => Role::Storage,
        unknown => return Err(format!("unknown selection of rows: {unknown:?}")),
    };
    if !membership
        .get(membership.node_id())
        .is_some_and(|own| own.can_seed(role, StorageShard::NONE))
    {
        return Err(NOT_STORED.to_owned());
    }
    // If the snapshot is for a joining node, first wait until this node's storage is up to date:
    // the joining node needs everything that committed before it became a learner. Do not wait if
    // it is for an existing member that is replacing its outdated storage. That member checks the
    // snapshot's position itself, and there may be no quorum until it is back.
    let receiver = u32::try_from(caller.node).ok().and_then(|node| membership.get(node));
    if receiver.is_none_or(|receiver| receiver.state == NodeState::Joining) {
        storage.wait_for(clock.now().latest).await.map_err(|error| error.to_string())?;
        // A copy lacks the commits that cannot leave the write buffer.
        let storage = storage.clone();
        blocking(&**platform, move || storage.merge()).await?.map_err(|error| error.to_string())?;
    }
    let slots = (selection == WANTED_SLOTS).then(|| wanted_slots(context, caller)).transpose()?;
    let storage = storage.clone();
    let begin = move || match slots {
        Some(slots) => storage.copy_out_slots(slots),
        None => storage.copy_out_of(NODE_TABLE),
    };
    blocking(&**platform, begin).await
}

/// The slots that the caller's row wants. A member discards its old rows for the snapshot, so this fails
/// unless it can gain those that the snapshot lacks from responsive nodes.
fn wanted_slots(context: &Context, caller: Caller) -> Result<SlotSet, String> {
    let Context { membership, storage, heartbeats, .. } = context;
    let receiver = u32::try_from(caller.node).ok().and_then(|node| membership.get(node));
    let receiver = receiver.ok_or("this node does not know the receiver yet")?;
    let mut donors = membership.nodes();
    donors.retain(|one| {
        ![receiver.node, membership.node_id()].contains(&one.node)
            && heartbeats.last_response(one.node).is_some()
    });
    let lacking = receiver.kept_slots() - storage.slots().held();
    match donors.iter().fold(lacking, |rest, one| rest - one.held_slots()).len() {
        0 => Ok(receiver.wanted_slots()),
        count => Err(format!("no responsive node holds {count} of the requested slots")),
    }
}

/// Gets the range at which `snapshot` has met a bad block from other nodes.
async fn restore(context: &Arc<Context>, snapshot: CopyOut) -> Result<CopyOut, String> {
    let platform = &*context.platform;
    let (fetch, mut snapshot) =
        blocking(platform, move || (snapshot.fetch_lost(), snapshot)).await?;
    let mut fetch = fetch.map_err(|error| error.to_string())?.ok_or("the copy cannot continue")?;
    Repairer::new(context).complete(&mut fetch).await.map_err(|error| error.to_string())?;
    let restored = blocking(platform, move || snapshot.restore(fetch).map(|()| snapshot)).await?;
    restored.map_err(|error| error.to_string())
}

/// Streams the storage snapshot to the node that requested it. Returns when that node has received
/// all of it.
async fn send(
    context: &Arc<Context>,
    mut snapshot: CopyOut,
    mut stream: Stream,
    after_chunk: impl Fn(),
    when_unreadable: impl Fn(),
) -> Result<(), String> {
    loop {
        let read = move || (snapshot.next_chunk(CHUNK_BYTES), snapshot);
        let (chunk, rest) = blocking(&*context.platform, read).await?;
        let chunk = match chunk {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break,
            Err(error) => {
                let restored = restore(context, rest).await.inspect_err(|_| when_unreadable());
                snapshot = restored.map_err(|reason| format!("{error}; {reason}"))?;
                continue;
            }
        };
        metrics::counter!("quorate_snapshot_sent_bytes_total").increment(chunk.len() as u64);
        stream.sender.send(chunk.into()).await.map_err(|ended| ended.reason)?;
        after_chunk();
        snapshot = rest;
    }
    stream.sender.finish();
    stream.receiver.next().await.map(drop).map_err(|ended| ended.reason)
}
