//! The outgoing connection to one node for one traffic class, and the task that keeps it up.
//!
//! A connection is replaced only after its successor has finished the handshake. A *relayed*
//! connection goes through a third node. A *drained* one is kept for a limited time, so that its
//! requests and streams can finish.
//!
//! | event | successor | old connection |
//! | --- | --- | --- |
//! | closed, or first use | direct; relayed if that takes longer than a probe interval | |
//! | [pings](crate::probing) go unanswered | relayed, else direct | closed: the outcome of its requests is unknown |
//! | relayed for [`RELAYED_PROBES_MIN`] probe intervals | direct, as soon as that works | drained |
//! | certificates changed | as for first use | drained |
//!
//! A paused or overloaded peer completes no handshake either, so its connection is left alone.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{Inner, relay};
use crate::config::{Class, Security};
use crate::error::Refusal;
use crate::handshake::{self, Established};
use crate::link::Link;
use crate::older_peers;
use crate::probing::Probing;
use crate::service::Caller;

/// How long a replaced connection stays open, so that its requests and streams can finish.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// After a direct connection replaces a relayed one for journal traffic, the relayed connection
/// stays open this long for its streams. The time is short because journal streams never end by
/// themselves, and commits are slower until the streams are reopened on the direct connection.
const RELAYED_JOURNAL_DRAIN_LIMIT: Duration = Duration::from_secs(2);
const DRAIN_STEP: Duration = Duration::from_millis(20);
/// The minimum time for which a relayed connection is used, as a multiple of `probe_interval`. The
/// direct path is not tried again sooner, because it may be flapping.
const RELAYED_PROBES_MIN: u32 = 10;

/// How a connection reaches its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Direct,
    Relayed { through: u64 },
}

enum State {
    /// A connection attempt is in progress, and none has failed since the last connection closed.
    Connecting,
    Up(Arc<Link>, Path),
    Down(String),
}

/// The handle through which callers use the outgoing connection to one node for one class of
/// traffic.
pub(super) struct Peer {
    node: u64,
    class: Class,
    state: watch::Sender<State>,
    retry_now: Notify,
    round_trip: Mutex<Option<Duration>>,
}

impl Peer {
    /// Starts connecting. The task ends when the network closes.
    pub fn start(network: Arc<Inner>, node: u64, class: Class) -> Arc<Peer> {
        let peer = Arc::new(Peer {
            node,
            class,
            state: watch::Sender::new(State::Connecting),
            retry_now: Notify::new(),
            round_trip: Mutex::new(None),
        });
        runtime::spawn(Dialer { network, peer: peer.clone() }.run());
        peer
    }

    pub fn node(&self) -> u64 {
        self.node
    }

    /// Ends the current back-off delay, so that the next direct connection attempt starts at once.
    pub fn retry_now(&self) {
        self.retry_now.notify_one();
    }

    pub fn round_trip(&self) -> Option<Duration> {
        *self.round_trip.lock()
    }

    /// Why there is no connection; `None` unless the last connection attempt failed.
    pub fn connection_error(&self) -> Option<String> {
        match &*self.state.borrow() {
            State::Down(reason) => Some(reason.clone()),
            State::Connecting | State::Up(..) => None,
        }
    }

    pub fn path(&self) -> Option<Path> {
        self.try_send(|_, path| Ok(path))?.ok()
    }

    pub fn close(&self, reason: &str) {
        if let State::Up(link, _) = &*self.state.borrow() {
            link.close(reason);
        }
    }

    /// Calls `send` on the current connection. Returns `None` while a connection is being
    /// established.
    ///
    /// `self.state` stays locked during the call. Otherwise another task could replace the
    /// connection, find it idle and close it before `send` has used it.
    pub fn try_send<T>(
        &self,
        send: impl FnOnce(&Arc<Link>, Path) -> Result<T, Refusal>,
    ) -> Option<Result<T, Refusal>> {
        match &*self.state.borrow() {
            State::Up(link, path) if !link.is_closed() => Some(send(link, *path)),
            State::Down(reason) => Some(Err(Refusal::NotConnected { reason: reason.clone() })),
            State::Connecting | State::Up(..) => None,
        }
    }

    /// Like [`Peer::try_send`], but waits for a connection attempt that is under way. Calls `send`
    /// at most once.
    pub async fn send<T>(
        &self,
        send: impl Fn(&Arc<Link>, Path) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(sent) = self.try_send(&send) {
                return sent;
            }
            changes.changed().await.map_err(|_| Refusal::Closed)?;
        }
    }
}

struct Dialer {
    network: Arc<Inner>,
    peer: Arc<Peer>,
}

type Dialed = (Established, Path);

impl Dialer {
    async fn run(self) {
        let mut closing = self.network.closing.subscribe();
        tokio::select! {
            () = self.stay_connected() => {}
            _ = closing.wait_for(|closing| *closing) => {}
        }
        self.peer.close("the node is shutting down");
        self.peer.state.send_replace(State::Down("the node is shutting down".to_owned()));
    }

    async fn stay_connected(&self) {
        let mut certificates = match &self.network.config.security {
            Security::Tls(store) => Some(store.generation()),
            Security::Insecure => None,
        };
        let mut recent_ends = 0_u32;
        loop {
            let dialed = self.prefer_direct().await;
            let connected = Instant::now();
            let reason = self.serve(dialed, &mut certificates).await;
            let (node, class) = (self.peer.node, self.peer.class.name());
            tracing::debug!(node, class, reason, "node connection closed");
            self.peer.state.send_replace(State::Connecting);
            self.watch_other_classes();
            let was_stable = connected.elapsed() >= self.network.config.backoff_max;
            recent_ends = if was_stable { 1 } else { recent_ends.saturating_add(1) };
            if recent_ends > 1 {
                self.back_off(recent_ends).await;
            }
        }
    }

    /// Serves calls on a connection, and on each connection that replaces it, until one closes.
    /// Returns the reason that it closed.
    async fn serve(
        &self,
        dialed: Dialed,
        certificates: &mut Option<watch::Receiver<u64>>,
    ) -> String {
        let mut link = self.publish(dialed);
        let mut draining: Option<JoinHandle<()>> = None;
        loop {
            let is_relayed = matches!(self.peer.path(), Some(Path::Relayed { .. }));
            let drain_limit = match self.peer.class {
                Class::Journal if is_relayed => RELAYED_JOURNAL_DRAIN_LIMIT,
                _ => DRAIN_LIMIT,
            };
            let rotated = async {
                changed(certificates).await;
                // Wait for the previously replaced connection to finish draining before opening
                // another. If this node has too many connections open, the peer closes the oldest.
                if let Some(draining) = draining.take() {
                    let _ = draining.await;
                }
                self.prefer_direct().await
            };
            let (next, drain_limit) = tokio::select! {
                biased;
                () = link.wait_closed() => return link.closed_reason(),
                next = rotated => (next, Some(drain_limit)),
                next = self.direct_after(RELAYED_PROBES_MIN), if is_relayed => (next, Some(drain_limit)),
                next = self.replace_if_silent(&link) => (next, None),
            };
            let old = std::mem::replace(&mut link, self.publish(next));
            match drain_limit {
                Some(limit) => draining = Some(runtime::spawn(drain(old, limit))),
                None => old.close("the link is silent"),
            }
        }
    }

    /// Makes a new connection the one that callers use.
    fn publish(&self, (established, path): Dialed) -> Arc<Link> {
        let Established { io, node, class, version, round_trip, .. } = established;
        *self.peer.round_trip.lock() = Some(round_trip);
        let (services, timeouts) = (self.network.services.clone(), self.network.timeouts());
        let link = Link::new(class, true, Caller { node, version }, services, timeouts);
        runtime::spawn(link.clone().run(io, BytesMut::new()));
        self.peer.state.send_replace(State::Up(link.clone(), path));
        if let (Class::Control, Path::Relayed { through }) = (class, path) {
            tracing::warn!(node, through, "no direct link to a node; relaying");
        }
        link
    }

    /// Waits until `link` has stopped responding, and then connects to the same node again. Returns
    /// the new connection once its handshake is complete.
    async fn replace_if_silent(&self, link: &Link) -> Dialed {
        loop {
            let activity = self.until_silent(link).await;
            let recovered = async {
                while link.activity() == activity {
                    self.pause(1).await;
                }
            };
            let next = tokio::select! {
                biased;
                () = recovered => continue,
                next = self.relayed_after(0) => next,
                next = self.direct_after(2) => next,
            };
            // Wait one more probe interval before giving up on the old connection. If the peer was
            // only paused, it responds on the old and the new connection at about the same time.
            self.pause(1).await;
            if link.activity() == activity {
                return next;
            }
        }
    }

    /// Pings the connection while it is silent, until [`Probing`] finds that it has failed. An interval
    /// counts only if relaying is allowed. Returns the [`Link::activity`] counter at the end of the wait.
    async fn until_silent(&self, link: &Link) -> u64 {
        let mut probing = Probing::default();
        probing.observe(link.sample());
        loop {
            runtime::ticks::next(self.network.config.probe_interval).await;
            if !self.network.may_relay() {
                probing = Probing::default();
            }
            let sample = link.sample();
            let silent = probing.observe(sample);
            if silent > 0 {
                link.ping();
            }
            if silent > 1 {
                self.watch_other_classes();
            }
            if probing.has_failed() {
                return sample.activity;
            }
        }
    }

    /// If this is the control connection, has the unused connections to the same node probed, because
    /// they take the same path.
    fn watch_other_classes(&self) {
        if self.peer.class != Class::Control {
            return;
        }
        for class in Class::ALL {
            let peer = self.network.peers.lock().get(&(self.peer.node, class)).cloned();
            let Some(peer) = peer else { continue };
            if let State::Up(link, _) = &*peer.state.borrow() {
                link.watch();
            }
        }
    }

    async fn prefer_direct(&self) -> Dialed {
        tokio::select! {
            biased;
            dialed = self.direct_after(0) => dialed,
            dialed = self.relayed_after(1) => dialed,
        }
    }

    /// Waits `probes` times the configured `probe_interval`, then connects directly to the node's
    /// address, retrying until that succeeds.
    async fn direct_after(&self, probes: u32) -> Dialed {
        self.pause(probes).await;
        let mut failures = 0_u32;
        loop {
            match self.dial().await {
                Ok(established) => return (established, Path::Direct),
                // The dial failed, but the connection that is being replaced is still up, so do not
                // mark the peer as down.
                Err(_) if self.peer.path().is_some() => {}
                Err(reason) => {
                    self.peer.state.send_replace(State::Down(reason));
                    self.network.dial_failures.send_replace(());
                }
            }
            failures = failures.saturating_add(1);
            self.back_off(failures).await;
        }
    }

    /// Waits `probes` times the configured `probe_interval`, then tries to connect through a
    /// relaying node until that succeeds.
    async fn relayed_after(&self, probes: u32) -> Dialed {
        self.pause(probes).await;
        loop {
            match relay::dial(&self.network, self.peer.node, self.peer.class).await {
                Some((established, through)) => return (established, Path::Relayed { through }),
                None => self.pause(2).await,
            }
        }
    }

    async fn dial(&self) -> Result<Established, String> {
        let Inner { config, sockets, .. } = &*self.network;
        let Peer { node, class, .. } = *self.peer;
        let address = self.network.address_of(node).map_err(|refusal| refusal.to_string())?;
        let dialed = handshake::dial(config, sockets.as_ref(), &address, node, class).await;
        older_peers::admit(config, dialed.map_err(|failure| failure.to_string())?).await
    }

    async fn pause(&self, probes: u32) {
        if probes > 0 {
            sleep(self.network.config.probe_interval * probes).await;
        }
    }

    async fn back_off(&self, failures: u32) {
        let config = &self.network.config;
        let doubled = config.backoff_first * 2_u32.pow(failures.saturating_sub(1).min(16));
        // Jitter keeps the nodes that lost the same peer from reconnecting at the same time.
        let pause = doubled.min(config.backoff_max).mul_f64(rand::rng().random_range(0.5..=1.0));
        let _ = timeout(pause, self.peer.retry_now.notified()).await;
    }
}

async fn changed(generation: &mut Option<watch::Receiver<u64>>) {
    let changed = match generation {
        Some(generation) => generation.changed().await.is_ok(),
        None => false,
    };
    if !changed {
        std::future::pending::<()>().await;
    }
}

/// Closes a connection once its requests and streams have finished, or after `limit`.
async fn drain(link: Arc<Link>, limit: Duration) {
    let idle = async {
        loop {
            // Sleep before the first check too, so that one-way messages that are still queued get
            // written.
            sleep(DRAIN_STEP).await;
            if link.is_idle() || link.is_closed() {
                return;
            }
        }
    };
    let _ = timeout(limit, idle).await;
    link.close("replaced");
}
