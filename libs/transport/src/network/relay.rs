//! Reaches a node through a third one when the direct link is cut.
//!
//! ```text
//!  dialer ── request(target) ──▶ every other node ── request() ──▶ target     the first to answer becomes the relay
//!  dialer ══ stream(target) ═══▶ relay ═══════════ TCP ══════════▶ target     TLS, hello and frames, end to end
//! ```
//!
//! The relay copies bytes to the address it knows for the target, which sees an ordinary
//! connection. Both ends check each other's certificate, so a relay can neither read nor forge
//! traffic. The connections to and from the relay are never relayed themselves, so paths have no
//! loops.

use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use protocol::ServiceId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::Inner;
use super::peer::Path;
use crate::config::Class;
use crate::error::Refusal;
use crate::handshake::{self, Established};
use crate::link::Link;
use crate::older_peers;
use crate::service::{Caller, Service};
use crate::sockets::Io;
use crate::stream::Stream;

/// The maximum number of bytes that a relay copies at once.
const CHUNK_BYTES: usize = 64 << 10;
/// The time limit for finding a node that can relay a connection, as a multiple of the configured
/// `probe_interval`.
const SEARCH_PROBES: u32 = 4;

/// Connects to `target` through a relay: the first node to report that it can reach `target`.
/// Returns the connection and the relay's node id.
pub(super) async fn dial(
    network: &Arc<Inner>,
    target: u64,
    class: Class,
) -> Option<(Established, u64)> {
    if !network.may_relay() || network.check(target).is_err() {
        return None;
    }
    let relay = find(network, target).await?;
    let connecting = async {
        let peer = network.peer(relay, class);
        let stream = peer
            .send(|link, path| direct(link, path)?.open(ServiceId::Relay.number(), encode(target)));
        let stream = stream.await.ok()?;
        let (near, far) = tokio::io::duplex(CHUNK_BYTES);
        runtime::spawn(splice(stream, Box::new(far)));
        handshake::handshake_as_dialer(&network.config, Box::new(near), target, class).await.ok()
    };
    let established = timeout(network.config.handshake_timeout, connecting).await.ok()??;
    Some((older_peers::admit(&network.config, established).await.ok()?, relay))
}

async fn find(network: &Arc<Inner>, target: u64) -> Option<u64> {
    let mut candidates: Vec<u64> = network.addresses.read().keys().copied().collect();
    candidates.retain(|node| ![target, network.config.identity.node].contains(node));
    candidates.sort_unstable();
    let ask = |node| async move { probe(network, node, encode(target)).await.map(|()| node) };
    let mut answers: FuturesUnordered<_> = candidates.into_iter().map(ask).collect();
    loop {
        if let Some(node) = answers.next().await? {
            return Some(node);
        }
    }
}

/// Sends one request to the relay service of `node`, over the direct link. Returns `Some` if the
/// request succeeds in time.
async fn probe(network: &Arc<Inner>, node: u64, body: Bytes) -> Option<()> {
    network.check(node).ok()?;
    let limit = network.config.probe_interval * SEARCH_PROBES;
    let peer = network.peer(node, Class::Control);
    let sent = peer.send(|link, path| {
        direct(link, path)?.send_request(ServiceId::Relay.number(), body.clone(), limit)
    });
    let begun = Instant::now();
    timeout(limit, sent).await.ok()?.ok()?.answer(begun).await.ok().map(drop)
}

fn direct(link: &Arc<Link>, path: Path) -> Result<&Arc<Link>, Refusal> {
    match path {
        Path::Direct => Ok(link),
        Path::Relayed { .. } => Err(Refusal::NotConnected { reason: "no direct link".to_owned() }),
    }
}

fn encode(node: u64) -> Bytes {
    Bytes::copy_from_slice(&node.to_le_bytes())
}

fn decode(body: &[u8]) -> Option<u64> {
    body.first_chunk().copied().map(u64::from_le_bytes)
}

/// Copies bytes in both directions between `stream` and `io` until either side ends. The stream's
/// flow control bounds the amount that is buffered.
async fn splice(stream: Stream, io: Box<dyn Io>) {
    let Stream { mut sender, mut receiver } = stream;
    let (mut reader, mut writer) = tokio::io::split(io);
    let outgoing = async {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while matches!(reader.read_buf(&mut buffer).await, Ok(1..))
            && sender.send(buffer.split().freeze()).await.is_ok()
        {
            buffer.reserve(CHUNK_BYTES);
        }
    };
    let incoming = async {
        while let Ok(Some(chunk)) = receiver.next().await {
            if writer.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = outgoing => {}
        () = incoming => {}
    }
}

/// The service that forwards probes and connections on the relaying node.
pub(super) struct RelayService(pub Weak<Inner>);

impl Service for RelayService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let network = self.0.upgrade();
        Box::pin(async move {
            if let Some(target) = decode(&body) {
                let network = network.ok_or("the node is shutting down")?;
                probe(&network, target, Bytes::new()).await.ok_or("no direct link")?;
            }
            Ok(Bytes::new())
        })
    }

    fn stream(&self, _caller: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        let network = self.0.upgrade();
        let connecting = async move {
            let network = network?;
            let node = decode(&body)?;
            let address = network.address_of(node).ok()?;
            let io = handshake::connect(&network.config, network.sockets.as_ref(), &address, node);
            timeout(network.config.handshake_timeout, io).await.ok()?.ok()
        };
        Box::pin(async move {
            if let Some(io) = connecting.await {
                splice(stream, io).await;
            }
        })
    }
}
