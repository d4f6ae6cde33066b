//! Classes of traffic, and every limit.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::certificates::{CertificateStore, certified_id};
use crate::hello::Identity;

/// Kinds of traffic that must not wait for each other; each has its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Votes, heartbeats, prepare and vote of a commit: small and urgent.
    Control,
    /// Journal entries.
    Journal,
    /// Rows for queries.
    Reads,
    /// Snapshots, backups, moves: large, and never urgent.
    Bulk,
}

impl Class {
    pub const ALL: [Class; 4] = [Class::Control, Class::Journal, Class::Reads, Class::Bulk];

    pub(crate) fn to_byte(self) -> u8 {
        self as u8 + 1
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Class> {
        Class::ALL.into_iter().find(|class| class.to_byte() == byte)
    }

    /// The longest frame.
    pub fn frame_bytes_max(self) -> usize {
        match self {
            Class::Control => 1 << 20,
            // One entry of a journal may be this long, and one row nearly.
            Class::Journal | Class::Reads | Class::Bulk => (384 << 20) + (64 << 10),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Class::Control => "control",
            Class::Journal => "journal",
            Class::Reads => "reads",
            Class::Bulk => "bulk",
        }
    }
}

/// Protocol versions that this program understands.
pub const VERSION_OLDEST: u16 = 1;
pub const VERSION_NEWEST: u16 = 1;

/// Requests of one connection that wait for an answer.
pub const REQUESTS_MAX: usize = 4096;
/// Streams of one connection.
pub const STREAMS_MAX: usize = 1024;
/// Bytes of one stream that are on their way or unread; one message may go beyond.
pub const WINDOW_BYTES: usize = 1 << 20;
/// What a message counts beyond its length, so that empty ones are limited too.
pub const MESSAGE_OVERHEAD: usize = 32;
/// Bytes that wait to be written to one connection; one frame may go beyond.
pub const OUTBOX_BYTES_MAX: usize = 8 << 20;
/// Answers to pings and the like may go this far beyond; a peer that makes more of them wait is cut off.
pub const OUTBOX_SLACK_BYTES: usize = 1 << 20;
/// Bytes of requests that one connection's services work on; one request may go beyond.
pub const WORK_BYTES_MAX: usize = 32 << 20;
/// Connections that are in the middle of their handshake; more wait in the listener's queue.
pub const HANDSHAKES_MAX: usize = 64;
/// Accepted connections.
pub const CONNECTIONS_MAX: usize = 1024;
/// Accepted connections of one node and class: the one in use, those that drain, and abandoned attempts that arrive
/// late when a cut link heals.
pub const CONNECTIONS_PER_PEER_MAX: usize = 8;

const _: () = assert!(WINDOW_BYTES <= OUTBOX_BYTES_MAX && OUTBOX_SLACK_BYTES <= OUTBOX_BYTES_MAX);

/// Whether connections are encrypted and both sides prove who they are.
#[derive(Clone)]
pub enum Security {
    /// Plain text, on loopback addresses only.
    Insecure,
    Tls(Arc<CertificateStore>),
}

/// How a transport behaves.
#[derive(Clone)]
pub struct TransportConfig {
    pub identity: Identity,
    pub security: Security,
    /// TCP, TLS and hello together take no longer.
    pub handshake_timeout: Duration,
    /// A silent connection is asked for a sign of life after this time, and given up after three times it.
    pub keep_alive: Duration,
    /// Where relaying is allowed, a dialer pings after this much silence and tries another path after three times it.
    pub probe_interval: Duration,
    /// A peer that takes nothing for this long is cut off.
    pub write_timeout: Duration,
    /// The first pause before another attempt to connect; it doubles with each failure, with jitter.
    pub backoff_first: Duration,
    pub backoff_max: Duration,
    /// Where to connect instead of an address that a node tells: a tunnel's end, a relay.
    pub detours: HashMap<String, String>,
    pub dismissals: Arc<Dismissals>,
    /// Told to peers while this node has no cluster and is about to create one.
    pub claim: Arc<crate::discovery::Claim>,
    /// How other clusters are reached, if not by TCP.
    pub remote_sockets: Option<Arc<dyn crate::Sockets>>,
}

/// Nodes that were taken out of the cluster: they are not heard any more, and each learns of its own dismissal from the
/// first that it speaks to.
pub struct Dismissals {
    nodes: RwLock<BTreeSet<u64>>,
    /// Every node that has been given an address, including dismissed ones.
    known: RwLock<BTreeSet<u64>>,
    own: watch::Sender<bool>,
}

impl Default for Dismissals {
    fn default() -> Dismissals {
        Dismissals {
            nodes: RwLock::default(),
            known: RwLock::default(),
            own: watch::Sender::new(false),
        }
    }
}

impl Dismissals {
    /// From now on the node is turned away, unless it comes as a stranger.
    pub fn add(&self, node: u64) {
        self.nodes.write().insert(node);
    }

    pub fn contains(&self, node: u64) -> bool {
        self.nodes.read().contains(&node)
    }

    pub(crate) fn note_known(&self, node: u64) {
        self.known.write().insert(node);
    }

    /// Whether all known ids that share the node's certificate were dismissed. Otherwise a
    /// decommissioned node could connect again by claiming a successor id.
    pub(crate) fn covers_certificate_of(&self, node: u64) -> bool {
        let shares_certificate = |other: &u64| certified_id(*other) == certified_id(node);
        let (dismissed, known) = (self.nodes.read(), self.known.read());
        dismissed.iter().any(shares_certificate)
            && !known.difference(&dismissed).any(shares_certificate)
    }

    /// Another node says that this one does not belong to the cluster any more.
    pub(crate) fn note_own(&self) {
        self.own.send_replace(true);
    }

    /// Whether this node was told that it is dismissed.
    pub fn own(&self) -> watch::Receiver<bool> {
        self.own.subscribe()
    }
}

impl TransportConfig {
    pub fn new(cluster: [u8; 16], node: u64, security: Security) -> TransportConfig {
        let identity = Identity { cluster, node, oldest: VERSION_OLDEST, newest: VERSION_NEWEST };
        TransportConfig {
            identity,
            security,
            handshake_timeout: Duration::from_secs(5),
            keep_alive: Duration::from_secs(2),
            probe_interval: Duration::from_millis(300),
            write_timeout: Duration::from_secs(10),
            backoff_first: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            detours: HashMap::new(),
            dismissals: Arc::default(),
            claim: Arc::default(),
            remote_sockets: None,
        }
    }
}
