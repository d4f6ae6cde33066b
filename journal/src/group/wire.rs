//! Encodes Raft RPCs for the node-to-node transport.
//!
//! ```text
//! request   u8 version │ u32 journal │ postcard GroupRequest      response: postcard GroupResponse
//! appends   opened with u8 version │ u32 journal; then one postcard append per message, and postcard responses
//! append    postcard append │ postcard Omitted, if the receiver is to fetch the entries
//! notice    u8 version │ u32 journal │ postcard Synced │ postcard listeners, if there are any
//! ```
//!
//! All groups share the connections to a node. Votes, heartbeats and leader transfers use the
//! transport's control traffic class, so that they do not queue behind entries. Appends with
//! entries are pipelined on one stream per group, in the journal class. Snapshots use the bulk
//! class; they contain no rows, so one request is enough.
//!
//! A stream's window lets one message of any size pass. So that a follower need not hold one for each
//! journal, a node sends it one such append at a time, and waits until that is durable.
//!
//! openraft treats the responses on a stream as cumulative. So a follower omits a response that
//! would repeat the previous one, as for an append that carries only the commit index.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt};
use openraft::base::BoxStream;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::{JournalId, ServiceId};
use runtime::inline;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::config::{INLINE_BYTES_MAX, WINDOW_BYTES_MAX};
use transport::{Caller, Class, Route, Service, Stream as WireStream, Transport as Wire};

use super::commit_updates::CoalescedAppends;
use super::early_commit::Synced;
use super::forwarding::{FETCHES_MAX, Omitted, Outgoing};
use super::network::{
    AppendStream, GroupRequest, GroupResponse, Receiver, Transport, TransportError,
    UNREACHABLE_PAUSE,
};
use super::types::{Entry, JournalTypes};
use crate::log::Log;

const WIRE_VERSION: u8 = 1;
/// The maximum number of append responses handled in one batch. The bytes of the appends in flight
/// are limited separately, by the stream's flow control window.
const RESPONSE_BATCH_MAX: usize = 64;

fn failed(reason: impl ToString) -> TransportError {
    TransportError { reason: reason.to_string() }
}

fn header(journal: JournalId) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(256);
    bytes.put_u8(WIRE_VERSION);
    bytes.put_u32_le(journal.0);
    bytes
}

fn take_header(bytes: &mut Bytes) -> Result<JournalId, String> {
    if bytes.len() < 5 {
        return Err("invalid journal message".to_owned());
    }
    match bytes.get_u8() {
        WIRE_VERSION => Ok(JournalId(bytes.get_u32_le())),
        version => Err(format!("unsupported journal message version {version}")),
    }
}

fn encode(message: &impl Serialize) -> Result<Bytes, String> {
    encode_with_entries(message, 0)
}

/// The room for `entry_bytes` spares a large message the copies of a growing buffer.
fn encode_with_entries(message: &impl Serialize, entry_bytes: usize) -> Result<Bytes, String> {
    let bytes = postcard::serialize_with_flavor(
        message,
        Vec::with_capacity(256 + entry_bytes + entry_bytes / 16),
    );
    bytes.map(Bytes::from).map_err(|error| error.to_string())
}

/// Decodes a message and, if more bytes follow, the part that a later cluster version has added.
fn decode_extended<T: DeserializeOwned, E: DeserializeOwned>(
    bytes: &[u8],
) -> Option<(T, Option<E>)> {
    match postcard::take_from_bytes(bytes).ok()? {
        (message, []) => Some((message, None)),
        (message, rest) => Some((message, Some(postcard::from_bytes(rest).ok()?))),
    }
}

/// The [`Transport`] between machines.
#[derive(Clone)]
pub struct WireTransport {
    wire: Arc<dyn Wire>,
    /// [`AppendStream::oversized`] of each node.
    oversized: Arc<Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<()>>>>>,
}

impl WireTransport {
    pub fn new(wire: Arc<dyn Wire>) -> WireTransport {
        WireTransport { wire, oversized: Arc::default() }
    }
}

fn class(request: &GroupRequest) -> Class {
    match request {
        GroupRequest::Append(append) if !append.entries.is_empty() => Class::Journal,
        GroupRequest::Fetch(_) => Class::Journal,
        GroupRequest::Snapshot { .. } | GroupRequest::Copies(_) => Class::Bulk,
        _ => Class::Control,
    }
}

impl Transport for WireTransport {
    fn send(
        &self,
        target: u64,
        journal: JournalId,
        request: GroupRequest,
        timeout: Duration,
    ) -> BoxFuture<Result<GroupResponse, TransportError>> {
        let route = Route { node: target, class: class(&request), service: ServiceId::Journal };
        let mut body = header(journal).to_vec();
        body = match postcard::serialize_with_flavor(&request, body) {
            Ok(body) => body,
            Err(error) => return Box::pin(async move { Err(failed(error)) }),
        };
        let asked = self.wire.request(route, body.into(), timeout);
        Box::pin(async move {
            let response = asked.await.map_err(failed)?;
            postcard::from_bytes(&response).map_err(failed)
        })
    }

    fn open_appends(
        &self,
        target: u64,
        journal: JournalId,
        timeout: Duration,
    ) -> Option<BoxFuture<Result<AppendStream, TransportError>>> {
        let route = Route { node: target, class: Class::Journal, service: ServiceId::Journal };
        let opening = self.wire.open(route, header(journal).freeze(), timeout);
        let oversized = Arc::clone(self.oversized.lock().entry(target).or_default());
        Some(Box::pin(async move {
            let WireStream { sender, receiver } = opening.await.map_err(failed)?;
            Ok(AppendStream { sender, receiver, oversized })
        }))
    }

    fn until_down(&self, node: u64) -> BoxFuture<()> {
        self.wire.until_down(node)
    }

    fn is_moving(&self, node: u64) -> bool {
        self.wire.is_moving(node, Class::Journal)
    }

    fn notify_synced(&self, target: u64, journal: JournalId, synced: Synced, listeners: &[u64]) {
        let route = Route { node: target, class: Class::Control, service: ServiceId::Journal };
        let body = match listeners {
            [] => postcard::serialize_with_flavor(&synced, header(journal).to_vec()),
            _ => postcard::serialize_with_flavor(&(synced, listeners), header(journal).to_vec()),
        };
        if let Ok(body) = body {
            // Losing the notice is harmless, because the leader's next append carries the commit index.
            let _ = self.wire.notify(route, body.into());
        }
    }
}

/// Aborts the task that sends appends when their response stream is dropped.
struct SendTask(tokio::task::JoinHandle<()>);

impl Drop for SendTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn size_of_entry(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.encoded.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Sends appends without waiting for responses, and returns the stream of responses.
pub(crate) fn pipeline<S>(
    appends: AppendStream,
    mut input: CoalescedAppends<S>,
    mut outgoing: Outgoing,
) -> BoxStream<'static, Result<StreamAppendResult<JournalTypes>, RPCError<JournalTypes>>>
where
    S: Stream<Item = AppendEntriesRequest<JournalTypes>> + OptionalSend + Unpin + 'static,
{
    let AppendStream { mut sender, receiver, oversized } = appends;
    let acknowledge = watch::Sender::new(None);
    let acknowledged = acknowledge.clone();
    let sending = SendTask(inline::spawn(async move {
        while let Some(mut append) = input.next().await {
            let last = append.entries.last().map(|entry| entry.log_id).or(append.prev_log_id);
            let bytes: usize = append.entries.iter().map(size_of_entry).sum();
            if bytes > INLINE_BYTES_MAX {
                inline::hand_off().await;
            }
            let message = match outgoing.omit(&mut append).await {
                Some(omitted) => encode(&(append, omitted)),
                None => encode_with_entries(&{ append }, bytes),
            };
            let Ok(message) = message else { return };
            let turn = match message.len() > WINDOW_BYTES_MAX {
                true => Some((oversized.lock().await, acknowledged.subscribe())),
                false => None,
            };
            if sender.send(message).await.is_err() {
                return;
            }
            if let Some(last) = last {
                outgoing.note_sent(last);
            }
            if let Some((_guard, mut durable)) = turn
                && durable.wait_for(|durable| *durable >= last).await.is_err()
            {
                return;
            }
        }
        sender.finish();
    }));
    let unreachable = |reason: String| RPCError::from(Unreachable::from_string(reason));
    let responses = futures::stream::unfold(Some((receiver, sending)), move |state| async move {
        let (mut receiver, sending) = state?;
        match receiver.next().await {
            Ok(None) => None,
            Ok(Some(message)) => {
                match postcard::from_bytes::<StreamAppendResult<JournalTypes>>(&message) {
                    Ok(response) => Some((Ok(response), Some((receiver, sending)))),
                    Err(error) => Some((Err(unreachable(error.to_string())), None)),
                }
            }
            Err(ended) => {
                // Pause as after a failed connection, because openraft retries immediately.
                tokio::time::sleep(UNREACHABLE_PAUSE).await;
                Some((Err(unreachable(ended.reason)), None))
            }
        }
    });
    Box::pin(responses.inspect(move |response| {
        if let Ok(Ok(durable)) = response
            && acknowledge.receiver_count() > 0
        {
            acknowledge.send_replace(*durable);
        }
    }))
}

/// The RPC service that receives Raft messages from other nodes.
pub struct JournalService {
    receiver: Receiver,
}

impl JournalService {
    pub fn new(receiver: Receiver) -> JournalService {
        JournalService { receiver }
    }
}

impl Service for JournalService {
    fn is_inline(&self) -> bool {
        true
    }

    fn request(
        &self,
        _caller: Caller,
        mut body: Bytes,
    ) -> futures::future::BoxFuture<'static, Result<Bytes, String>> {
        let receiver = self.receiver.clone();
        Box::pin(async move {
            let journal = take_header(&mut body)?;
            let request = postcard::from_bytes(&body).map_err(|error| format!("{error:?}"))?;
            let response =
                receiver.receive(journal, request).await.map_err(|error| error.reason)?;
            encode(&response)
        })
    }

    fn notice(&self, caller: Caller, mut body: Bytes) {
        let Ok(journal) = take_header(&mut body) else { return };
        let Some((synced, listeners)) = decode_extended::<Synced, Vec<u64>>(&body) else { return };
        if let Some(notices) = self.receiver.notices.lock().get(&journal) {
            let (listeners, now) = (listeners.unwrap_or_default(), Instant::now());
            notices.send_modify(|notices| notices.add(caller.node, synced, listeners, now));
        }
    }

    fn stream(
        &self,
        caller: Caller,
        mut body: Bytes,
        stream: WireStream,
    ) -> futures::future::BoxFuture<'static, ()> {
        let receiver = self.receiver.clone();
        Box::pin(async move {
            let ended = match take_header(&mut body) {
                Ok(journal) => serve_appends(receiver, journal, stream).await,
                Err(reason) => Err(reason),
            };
            if let Err(reason) = ended {
                tracing::debug!(node = caller.node, reason, "append stream ended");
            }
        })
    }
}

/// Decodes an append, and fetches the entries that the leader has left out.
async fn whole_append(
    (transport, log): (Arc<dyn Transport>, Log),
    journal: JournalId,
    message: Bytes,
) -> Option<AppendEntriesRequest<JournalTypes>> {
    if message.len() > INLINE_BYTES_MAX {
        inline::hand_off().await;
    }
    let is_large = log.shared.is_large(message.len());
    let decode = move || decode_extended::<AppendEntriesRequest<JournalTypes>, Omitted>(&message);
    let (mut append, omitted) = if is_large {
        // This future is not polled while its stream waits for the leader, so a task takes the turn.
        let decoding = runtime::spawn(async move {
            let _turn = log.shared.large_turn().await;
            decode()
        });
        decoding.await.ok()??
    } else {
        decode()?
    };
    if let Some(omitted) = omitted {
        append.entries = omitted.fetch(&*transport, journal).await?;
    }
    Some(append)
}

async fn serve_appends(
    receiver: Receiver,
    journal: JournalId,
    stream: WireStream,
) -> Result<(), String> {
    let raft = receiver.groups.lock().get(&journal).cloned();
    let raft = raft.ok_or_else(|| format!("no journal {journal} on this node"))?;
    let WireStream { mut sender, receiver: messages } = stream;
    // End the stream if an append cannot be decoded or completed, or if no WAL space can be reserved
    // for it. The leader then opens a new stream.
    let node = (receiver.transport.clone(), receiver.log.clone());
    let messages = futures::stream::unfold(messages, |mut messages| async move {
        Some((messages.next().await.ok()??, messages))
    });
    let whole = messages.map(move |message| whole_append(node.clone(), journal, message));
    let whole = Box::pin(whole.buffered(FETCHES_MAX));
    let state = (whole, receiver, raft.clone());
    let appends = futures::stream::unfold(state, move |(mut whole, receiver, raft)| async move {
        receiver.log.shared.wait_for_writer().await;
        let mut append = whole.next().await??;
        receiver.check_leader(journal, &raft, &append.vote).ok()?;
        receiver.check_committed(journal, &append).ok()?;
        receiver.reserve_wal_space(&mut append).await.ok()?;
        Some((append, (whole, receiver, raft)))
    });
    let mut responses =
        std::pin::pin!(raft.stream_append(appends).ready_chunks(RESPONSE_BATCH_MAX));
    let mut acknowledged = None;
    while let Some(ready) = responses.next().await {
        for response in ready {
            let response = response.map_err(|error| error.to_string())?;
            if let Ok(last) = response
                && acknowledged.replace(last) == Some(last)
            {
                continue;
            }
            sender.send(encode(&response)?).await.map_err(|ended| ended.reason)?;
        }
    }
    sender.finish();
    Ok(())
}
