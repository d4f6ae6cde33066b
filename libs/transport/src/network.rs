//! Implements [`Transport`] over TCP. A node listens for incoming connections, and keeps one
//! outgoing connection per peer and class of traffic.

mod call_back;
mod peer;
mod relay;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use protocol::ServiceId;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

pub use self::call_back::CallBackError;
use self::peer::{Path, Peer};
use self::relay::RelayService;
use crate::config::{
    CONNECTIONS_MAX, CONNECTIONS_PER_PEER_MAX, Class, HANDSHAKES_MAX, Security, TransportConfig,
};
use crate::error::{CallError, OpenError, Refusal};
use crate::handshake::{self, Accepted, DialError, Established};
use crate::hello::RejectCode;
use crate::link::{Link, Timeouts};
use crate::service::{Caller, Route, Services, Transport};
use crate::sockets::Sockets;
use crate::stream::Stream;

/// The maximum lifetime of a joining node's connection, which carries one request.
const JOIN_CONNECTION_LIMIT: Duration = Duration::from_secs(60);
/// The delay before the next accept after one has failed, typically for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The source of incoming connections: TCP or a simulated network.
enum Listener {
    Tcp(TcpListener),
    Other(Arc<dyn Sockets>),
}

impl Listener {
    async fn accept(&self) -> io::Result<(Accepted, String)> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((Accepted::Tcp(stream), from.to_string()))
            }
            Listener::Other(sockets) => {
                Ok((Accepted::Other(sockets.accept().await?), "elsewhere".to_owned()))
            }
        }
    }
}

struct Inner {
    config: Arc<TransportConfig>,
    /// Replaces TCP, in simulations.
    sockets: Option<Arc<dyn Sockets>>,
    services: Services,
    addresses: RwLock<HashMap<u64, String>>,
    peers: Mutex<HashMap<(u64, Class), Arc<Peer>>>,
    accepted: Mutex<HashMap<(u64, Class), Vec<Arc<Link>>>>,
    connections: Arc<Semaphore>,
    closing: watch::Sender<bool>,
    /// Changes whenever a failed attempt to connect leaves a peer without a connection.
    dial_failures: watch::Sender<()>,
    may_relay: OnceLock<bool>,
}

/// Why a call to the join service failed. The caller connects without claiming to be a member of
/// the called node's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinCallError {
    pub reason: String,
    /// Whether the failure lasts until an operator intervenes, so that retrying is pointless.
    pub is_permanent: bool,
}

/// Sends one request to the join service at `address`, from a node that has no cluster id yet.
/// Returns the id of the node that responded, and its response.
///
/// The cluster id in `config` must be zero, and with TLS its node id must match the certificate.
pub async fn call_before_join(
    config: &TransportConfig,
    address: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<(u64, Bytes), JoinCallError> {
    call_before_join_over(config, None, address, body, timeout).await
}

/// Like [`call_before_join`], but over `sockets` instead of TCP if they are given.
pub async fn call_before_join_over(
    config: &TransportConfig,
    sockets: Option<&Arc<dyn Sockets>>,
    address: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<(u64, Bytes), JoinCallError> {
    let established = handshake::dial(config, sockets, address, 0, Class::Control).await;
    let established = established.map_err(|failure| JoinCallError {
        reason: failure.to_string(),
        is_permanent: failure.is_permanent(),
    })?;
    let node = established.node;
    let caller = Caller { node, version: established.version };
    let timeouts = Timeouts::of(config);
    let link = Link::new(established.class, true, caller, Services::default(), timeouts);
    runtime::spawn(link.clone().run(established.io, BytesMut::new()));
    let asked = async {
        let waiting =
            link.send_request(ServiceId::Join.number(), body, timeout).map_err(CallError::from)?;
        waiting.answer(Instant::now()).await
    };
    let answer = asked.await.map_err(|error| match error {
        CallError::Unknown { reason } => format!("{address} did not answer: {reason}"),
        CallError::Refused(_) | CallError::Failed { .. } => error.to_string(),
    });
    link.close("the request has completed");
    answer
        .map(|answer| (node, answer))
        .map_err(|reason| JoinCallError { reason, is_permanent: false })
}

/// Whether the node at `address` belongs to a cluster other than the one in `config`; `None` if it
/// is unreachable or has no cluster.
pub async fn is_foreign(config: &TransportConfig, address: &str) -> Option<bool> {
    // Dial with the target node id 0, which no node has, so that the handshake is always rejected.
    // The peer checks the cluster id before the node id, so the reject code shows whether the
    // clusters differ.
    match handshake::dial(config, None, address, 0, Class::Control).await {
        Err(DialError::Rejected { code: RejectCode::NoCluster, .. }) => None,
        Err(DialError::Rejected { code, .. }) => Some(code == RejectCode::Cluster),
        _ => None,
    }
}

/// A node's connections. Dropping it closes nothing; [`Network::close`] does.
#[derive(Clone)]
pub struct Network {
    inner: Arc<Inner>,
    address: SocketAddr,
}

impl Network {
    /// Starts accepting connections on `listener`. Peers are dialed on first use. Must be called in
    /// a tokio runtime.
    pub fn start(
        config: TransportConfig,
        listener: TcpListener,
        services: Services,
    ) -> Result<Network, OpenError> {
        let address = listener.local_addr().map_err(|error| OpenError::Bind {
            address: SocketAddr::from(([0, 0, 0, 0], 0)),
            error,
        })?;
        if matches!(config.security, Security::Insecure) && !address.ip().is_loopback() {
            return Err(OpenError::NotLoopback { address });
        }
        Ok(Network::over(config, Listener::Tcp(listener), None, services, address))
    }

    /// Like [`Network::start`], but over `sockets`, which carry no TLS. The configuration must be
    /// insecure.
    pub fn start_over(
        config: TransportConfig,
        sockets: Arc<dyn Sockets>,
        services: Services,
    ) -> Network {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        Network::over(config, Listener::Other(sockets.clone()), Some(sockets), services, nowhere)
    }

    fn over(
        config: TransportConfig,
        listener: Listener,
        sockets: Option<Arc<dyn Sockets>>,
        services: Services,
        address: SocketAddr,
    ) -> Network {
        let inner = Arc::new(Inner {
            config: Arc::new(config),
            sockets,
            services,
            addresses: RwLock::default(),
            peers: Mutex::default(),
            accepted: Mutex::default(),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            closing: watch::Sender::new(false),
            dial_failures: watch::Sender::new(()),
            may_relay: OnceLock::new(),
        });
        inner.services.register(ServiceId::Relay, Arc::new(RelayService(Arc::downgrade(&inner))));
        runtime::spawn(inner.clone().accept_all(listener));
        Network { inner, address }
    }

    /// The address on which this node listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets a node's address, as `HOST:PORT`. An open connection to its old address stays in use.
    pub fn set_address(&self, node: u64, address: impl Into<String>) {
        self.inner.config.decommissioned.note_known(node);
        let address = address.into();
        let reached = self.inner.config.address_overrides.get(&address).cloned().unwrap_or(address);
        self.inner.addresses.write().insert(node, reached);
        self.inner.retry_now(node);
    }

    /// Starts connecting to a node, unless that has been done. The connection is then kept up.
    pub fn connect(&self, node: u64, class: Class) {
        if self.inner.check(node).is_ok() {
            self.inner.peer(node, class);
        }
    }

    /// Like [`Transport::notify`], but the message waits for up to a second, to share a write with the
    /// next one. It suits a periodic report that has no news.
    pub fn notify_deferred(&self, route: Route, body: Bytes) -> Result<(), CallError> {
        self.send_notice(route, body, true)
    }

    fn send_notice(&self, route: Route, body: Bytes, is_deferred: bool) -> Result<(), CallError> {
        self.inner.check(route.node)?;
        let peer = self.inner.peer(route.node, route.class);
        match peer.try_send(|link, _| link.notify(route.service.number(), body, is_deferred)) {
            Some(sent) => Ok(sent?),
            None => Err(Refusal::NotConnected { reason: "connecting".to_owned() }.into()),
        }
    }

    /// The round-trip time to a node. Each connection to the node (one per traffic class) measures
    /// it in its latest handshake, and this is the smallest of these values.
    pub fn round_trip(&self, node: u64) -> Option<Duration> {
        let peers = self.inner.peers.lock();
        let of_node = peers.values().filter(|peer| peer.node() == node);
        of_node.filter_map(|peer| peer.round_trip()).min()
    }

    /// Whether long messages from `node` have filled its link within the last second.
    pub fn is_saturated(&self, node: u64) -> bool {
        let classes = [Class::Journal, Class::Reads, Class::Bulk];
        classes.into_iter().any(|class| self.inner.any_link(node, class, Link::is_saturated))
    }

    /// Why there is no connection to a node; `None` if there is one or no attempt has failed.
    pub fn connection_error(&self, node: u64, class: Class) -> Option<String> {
        let peer = self.inner.peers.lock().get(&(node, class)).cloned()?;
        peer.connection_error()
    }

    /// Decides whether connections are relayed through other nodes when a direct link is down. Until
    /// the first call they are not, and later calls are ignored.
    pub fn set_relaying(&self, is_allowed: bool) {
        let _ = self.inner.may_relay.set(is_allowed);
    }

    /// The node that relays the connection to `node`. Returns `None` if the connection is direct,
    /// or if there is no connection.
    pub fn relay_to(&self, node: u64, class: Class) -> Option<u64> {
        let peer = self.inner.peers.lock().get(&(node, class)).cloned()?;
        match peer.path()? {
            Path::Direct => None,
            Path::Relayed { through } => Some(through),
        }
    }

    /// Closes all connections to and from a node, as a network failure would. They are
    /// re-established automatically.
    pub fn cut(&self, node: u64) {
        for peer in self.inner.peers.lock().values().filter(|peer| peer.node() == node) {
            peer.close("cut");
        }
        for ((from, _), links) in self.inner.accepted.lock().iter() {
            if *from == node {
                links.iter().for_each(|link| link.close("cut"));
            }
        }
    }

    /// Rejects all connections with a node that was permanently removed from the cluster.
    pub fn mark_decommissioned(&self, node: u64) {
        if !self.inner.config.decommissioned.contains(node) {
            self.inner.config.decommissioned.add(node);
            self.forget_address(node);
            // Close the connections. If the removed node is still running, it reconnects, and the
            // rejection tells it that it was removed.
            self.cut(node);
        }
    }

    /// Becomes true when a peer reports that this node is decommissioned.
    pub fn decommissioned(&self) -> watch::Receiver<bool> {
        self.inner.config.decommissioned.own()
    }

    /// Removes a node's address, so that all later calls to it fail.
    pub fn forget_address(&self, node: u64) {
        self.inner.addresses.write().remove(&node);
        self.inner.config.last_addresses.forget(node);
    }

    /// Closes all connections and stops accepting new ones.
    pub fn close(&self) {
        self.inner.closing.send_replace(true);
        for peer in self.inner.peers.lock().values() {
            peer.close("the node is shutting down");
        }
        for links in self.inner.accepted.lock().values() {
            links.iter().for_each(|link| link.close("the node is shutting down"));
        }
    }
}

impl Inner {
    fn timeouts(&self) -> Timeouts {
        Timeouts::of(&self.config)
    }

    fn retry_now(&self, node: u64) {
        for peer in self.peers.lock().values().filter(|peer| peer.node() == node) {
            peer.retry_now();
        }
    }

    async fn accept_all(self: Arc<Inner>, listener: Listener) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        let mut closing = self.closing.subscribe();
        loop {
            let handshake = handshakes.clone().acquire_owned().await.expect("never closed");
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = closing.wait_for(|closing| *closing) => return,
            };
            let (stream, from) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "could not accept a node connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Ok(connection) = self.connections.clone().try_acquire_owned() else {
                // Over the connection limit: drop the socket. The dialer will retry.
                continue;
            };
            let inner = self.clone();
            runtime::spawn(async move {
                let established = handshake::accept(&inner.config, stream).await;
                drop(handshake);
                match established {
                    Ok(established) => inner.serve(established).await,
                    Err(reason) => tracing::info!(%from, reason, "rejected a node connection"),
                }
                drop(connection);
            });
        }
    }

    async fn serve(&self, established: Established) {
        let Established { io, node, class, version, is_non_member, is_remote, .. } = established;
        let caller = Caller { node, version };
        if is_remote {
            let link = Link::new(
                class,
                false,
                caller,
                self.services.only(ServiceId::OtherClusters),
                self.timeouts(),
            );
            let mut closing = self.closing.subscribe();
            tokio::select! {
                () = link.clone().run(io, BytesMut::new()) => {}
                _ = closing.wait_for(|closing| *closing) => link.close("the node is shutting down"),
            }
            return;
        }
        if is_non_member {
            let services = self.services.only(ServiceId::Join);
            let link = Link::new(class, false, caller, services, self.timeouts());
            let served = tokio::time::timeout(JOIN_CONNECTION_LIMIT, link.run(io, BytesMut::new()));
            let _ = served.await;
            return;
        }
        let link = Link::new(class, false, caller, self.services.clone(), self.timeouts());
        {
            let mut accepted = self.accepted.lock();
            let links = accepted.entry((node, class)).or_default();
            links.retain(|link| !link.is_closed());
            if links.len() >= CONNECTIONS_PER_PEER_MAX {
                // The peer has too many connections open. Close the oldest, which is the most
                // likely to be half-open.
                links.remove(0).close("replaced by a newer connection");
            }
            links.push(link.clone());
        }
        if *self.closing.borrow() {
            return;
        }
        // The node is up, so skip the back-off of the connections to it.
        self.retry_now(node);
        link.clone().run(io, BytesMut::new()).await;
        let mut accepted = self.accepted.lock();
        if let Some(links) = accepted.get_mut(&(node, class)) {
            links.retain(|other| !Arc::ptr_eq(other, &link));
        }
    }

    /// The outgoing connection to a node, which is dialed on first use.
    fn peer(self: &Arc<Inner>, node: u64, class: Class) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        peers.entry((node, class)).or_insert_with(|| Peer::start(self.clone(), node, class)).clone()
    }

    /// Whether `holds` for a connection to or from `node`.
    fn any_link(&self, node: u64, class: Class, holds: fn(&Link) -> bool) -> bool {
        let dialed = self.peers.lock().get(&(node, class)).cloned();
        if dialed.and_then(|peer| peer.try_send(|link, _| Ok(holds(link)))) == Some(Ok(true)) {
            return true;
        }
        let accepted = self.accepted.lock();
        accepted.get(&(node, class)).is_some_and(|links| links.iter().any(|link| holds(link)))
    }

    fn may_relay(&self) -> bool {
        self.may_relay.get() == Some(&true)
    }

    fn address_of(&self, node: u64) -> Result<String, Refusal> {
        self.addresses.read().get(&node).cloned().ok_or(Refusal::UnknownPeer { node })
    }

    fn check(&self, node: u64) -> Result<(), Refusal> {
        if *self.closing.borrow() {
            return Err(Refusal::Closed);
        }
        match self.addresses.read().contains_key(&node) {
            true => Ok(()),
            false => Err(Refusal::UnknownPeer { node }),
        }
    }
}

impl Transport for Network {
    fn until_down(&self, node: u64) -> BoxFuture<'static, ()> {
        let (network, mut failures) = (self.clone(), self.inner.dial_failures.subscribe());
        Box::pin(async move {
            while network.connection_error(node, Class::Control).is_none() {
                // This cannot fail, because `network` owns the sender.
                let _ = failures.changed().await;
            }
        })
    }

    fn request(
        &self,
        route: Route,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        if let Err(refusal) = self.inner.check(route.node) {
            return Box::pin(async { Err(refusal.into()) });
        }
        let peer = self.inner.peer(route.node, route.class);
        // If connected, send before returning the future, so that requests are sent in call order.
        let begun = peer
            .try_send(|link, _| link.send_request(route.service.number(), body.clone(), timeout));
        Box::pin(async move {
            let called = Instant::now();
            let waiting = match begun {
                Some(waiting) => waiting?,
                None => {
                    let sending = peer.send(|link, _| {
                        link.send_request(route.service.number(), body.clone(), timeout)
                    });
                    tokio::time::timeout(timeout, sending)
                        .await
                        .map_err(|_| Refusal::Deadline)??
                }
            };
            drop(body);
            waiting.answer(called).await
        })
    }

    fn is_moving(&self, node: u64, class: Class) -> bool {
        self.inner.any_link(node, class, Link::is_moving)
    }

    fn notify(&self, route: Route, body: Bytes) -> Result<(), CallError> {
        self.send_notice(route, body, false)
    }

    fn open(
        &self,
        route: Route,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Stream, CallError>> {
        if let Err(refusal) = self.inner.check(route.node) {
            return Box::pin(async { Err(refusal.into()) });
        }
        let peer = self.inner.peer(route.node, route.class);
        Box::pin(async move {
            let opening = peer.send(|link, _| link.open(route.service.number(), body.clone()));
            Ok(tokio::time::timeout(timeout, opening).await.map_err(|_| Refusal::Deadline)??)
        })
    }
}
