//! Traffic classes, limits and the transport's configuration.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::addresses::LastAddresses;
use crate::certificates::{CertificateStore, certified_id};
use crate::hello::Identity;
use crate::older_peers::OlderPeers;

/// A traffic class. Each has its own connection, to avoid head-of-line blocking between classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Small, urgent messages: Raft votes, heartbeats and the commit protocol.
    Control,
    /// Journal entries.
    Journal,
    /// Rows for queries.
    Reads,
    /// Large transfers that must not delay the others, such as snapshots, backups and large commits.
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

    /// The maximum size of a frame in this traffic class.
    pub fn frame_bytes_max(self) -> usize {
        match self {
            Class::Control => 1 << 20,
            // Large enough for the largest journal entry or row.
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
pub const VERSION_NEWEST: u16 = 3;
/// The first protocol version with compressed segments, and with windows above [`WINDOW_BYTES`].
pub(crate) const VERSION_FOR_DISTANCE: u16 = 2;

/// The first protocol version whose nodes never run below `ClusterVersion::OLDEST`. Its frames are
/// those of the version before.
pub(crate) const VERSION_WITH_GUARD: u16 = 3;

/// The maximum number of requests in flight on one connection.
pub const REQUESTS_MAX: usize = 4096;
/// The maximum number of open streams on one connection.
pub const STREAMS_MAX: usize = 1024;
/// A stream's first flow-control window: the maximum number of bytes that may be in flight or unread.
/// One message may exceed this limit.
pub const WINDOW_BYTES: usize = 1 << 20;
/// The size to which a window can grow between regions.
pub const WINDOW_BYTES_MAX: usize = 16 << 20;
/// Limits the total by which the windows of one connection exceed [`WINDOW_BYTES`].
pub const WINDOW_GROWTH_BYTES_MAX: usize = 64 << 20;
/// The bytes that each message counts against a stream's flow-control window in addition to its
/// length, so that empty messages are limited too.
pub const MESSAGE_OVERHEAD: usize = 32;
/// The maximum bytes queued for writing to one connection. One frame may exceed it.
pub const OUTBOX_BYTES_MAX: usize = 8 << 20;
/// A stream waits while this much is queued, so that it leaves room for requests, which are refused
/// if the queue is full.
pub const OUTBOX_STREAM_BYTES_MAX: usize = OUTBOX_BYTES_MAX / 4;
/// Extra queue space for control frames such as pongs. If it fills up too, the connection is
/// closed.
pub const OUTBOX_SLACK_BYTES: usize = 1 << 20;
/// Limits the total size of the requests that are served concurrently for one connection. One
/// request may exceed this limit.
pub const WORK_BYTES_MAX: usize = 32 << 20;
/// An [inline task](runtime::inline) moves to a worker thread before it encodes, decodes or writes more
/// bytes than this.
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of concurrent handshakes. Further connections wait in the listen backlog.
pub const HANDSHAKES_MAX: usize = 64;
/// The maximum number of accepted connections.
pub const CONNECTIONS_MAX: usize = 1024;
/// The maximum number of accepted connections per peer and traffic class. It leaves room for the
/// connection in use, for old ones that are finishing their requests, and for abandoned attempts
/// that arrive late when a partition heals.
pub const CONNECTIONS_PER_PEER_MAX: usize = 8;

const _: () = assert!(WINDOW_BYTES <= OUTBOX_BYTES_MAX && OUTBOX_SLACK_BYTES <= OUTBOX_BYTES_MAX);

/// Whether connections use mutual TLS.
#[derive(Clone)]
pub enum Security {
    /// Plaintext, allowed only on loopback addresses.
    Insecure,
    Tls(Arc<CertificateStore>),
}

/// The identity, security and timeouts of a transport.
#[derive(Clone)]
pub struct TransportConfig {
    pub identity: Identity,
    pub security: Security,
    /// The time allowed for the TCP connect, the TLS handshake and the hello together.
    pub handshake_timeout: Duration,
    /// A silent connection is pinged after this time, and closed after three such periods without
    /// input. An unused one outside the control class is first pinged after five periods.
    pub keep_alive: Duration,
    /// If connections may be relayed through other nodes, the connecting side pings a connection
    /// that is in use and has been silent for this long. After three such intervals of silence, it
    /// tries another path to the peer.
    pub probe_interval: Duration,
    /// A connection is closed if a write makes no progress for this long.
    pub write_timeout: Duration,
    /// The first delay before reconnecting. It doubles with each failure, with jitter.
    pub backoff_first: Duration,
    pub backoff_max: Duration,
    /// Maps an advertised address to the one to dial instead, such as the local end of a tunnel.
    pub address_overrides: HashMap<String, String>,
    pub last_addresses: LastAddresses,
    pub decommissioned: Arc<DecommissionedNodes>,
    pub older_peers: Arc<OlderPeers>,
    /// Holds the random number by which this node announces that it is about to create a cluster.
    /// Until the node has a cluster, it sends this number to other starting nodes that probe its
    /// address. The number distinguishes nodes that try to create a cluster at the same time.
    pub claim: Arc<crate::discovery::Claim>,
    /// Replaces TCP for connections to other clusters, in simulations.
    pub remote_sockets: Option<Arc<dyn crate::Sockets>>,
}

/// The nodes that were permanently removed from the cluster. Their handshakes are rejected, and the
/// rejection tells a node that it has been decommissioned.
pub struct DecommissionedNodes {
    nodes: RwLock<BTreeSet<u64>>,
    /// The ids of all nodes whose address was ever registered with this transport, including
    /// decommissioned nodes.
    known: RwLock<BTreeSet<u64>>,
    own: watch::Sender<bool>,
}

impl Default for DecommissionedNodes {
    fn default() -> DecommissionedNodes {
        DecommissionedNodes {
            nodes: RwLock::default(),
            known: RwLock::default(),
            own: watch::Sender::new(false),
        }
    }
}

impl DecommissionedNodes {
    /// Records that `node` is decommissioned. From now on, every handshake in which it claims to be
    /// a member of this cluster is rejected.
    pub fn add(&self, node: u64) {
        self.nodes.write().insert(node);
    }

    pub fn contains(&self, node: u64) -> bool {
        self.nodes.read().contains(&node)
    }

    pub(crate) fn note_known(&self, node: u64) {
        self.known.write().insert(node);
    }

    /// Whether `node`'s certificate belongs to a decommissioned node and to no other known node. A
    /// replacement node gets a new id but keeps the certificate of the node that it replaces.
    /// Without this check, a decommissioned node could connect again by claiming to be its own
    /// replacement.
    pub(crate) fn covers_certificate_of(&self, node: u64) -> bool {
        let shares_certificate = |other: &u64| certified_id(*other) == certified_id(node);
        let (removed, known) = (self.nodes.read(), self.known.read());
        removed.iter().any(shares_certificate)
            && !known.difference(&removed).any(shares_certificate)
    }

    /// Records that a peer has rejected this node as decommissioned.
    pub(crate) fn note_own(&self) {
        self.own.send_replace(true);
    }

    /// Becomes true when a peer reports that this node is decommissioned.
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
            address_overrides: HashMap::new(),
            last_addresses: LastAddresses::default(),
            decommissioned: Arc::default(),
            older_peers: Arc::default(),
            claim: Arc::default(),
            remote_sockets: None,
        }
    }
}
