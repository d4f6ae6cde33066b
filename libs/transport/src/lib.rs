//! RPC and streams between nodes, over TCP with mutual TLS.
//!
//! ```text
//!   caller ──Transport──▶ peer dialer ─┬ control ─┐                       ┌─ services by number
//!                                      ├ journal ─┤ TCP, mutual TLS,      │
//!                                      ├ reads ───┤ hello, then frames ──▶ link ──▶ Service
//!                                      └ bulk ────┘                       └─ streams with windows
//! ```
//!
//! - [`service`] defines the interface: requests with a deadline, one-way notices, and streams with
//!   back-pressure.
//! - [`network`] keeps one connection per peer and traffic class. It dials on first use, reconnects
//!   after a failure, and relays through a third node if the direct link is down. [`in_process`]
//!   implements the same interface with function calls.
//! - [`RemoteLink`] is a connection to a node of another cluster, for standbys.
//! - [`addresses`] tries the addresses of a host name, and remembers the one that worked.
//! - [`older_peers`] keeps out the members whose cluster version is too old.
//! - [`sockets`] lets a simulated network replace TCP.
//! - `link` runs one connection, [`frame`] and [`hello`] define its wire format, and
//!   [`certificates`] authenticates peers.
//! - `outbox` collects the frames of one turn into one write, and `probing` decides when a silent
//!   connection is pinged.
//! - `distance` measures a connection's round trip. If that is long, `window` enlarges the windows of
//!   its streams, and `compression` shortens its large writes.
//! - `progress` tells whether a long frame is still moving. Outside the control class, a request's
//!   timeout restarts while one is.
//! - [`config`] has all limits.
//!
//! A request is sent at most once. If it gets no response, the error is [`CallError::Refused`]
//! (certainly not executed) or [`CallError::Unknown`] (possibly executed).
//!
//! Example: node 1 sends an append to node 2, which is killed. If the request was still waiting for
//! a connection, the caller gets `Refused`. If it was sent, the caller gets `Unknown`: immediately
//! if the operating system reports the broken connection, otherwise after three keep-alive periods,
//! and no later than one timeout after the last progress. Node 1 redials after 10 to 20 ms and then at doubling
//! intervals up to a second, or immediately when node 2 connects to it.
//!
//! The transport does not retry requests, discover addresses or interpret message bodies.
//!
//! Only the dialer sends requests, so request ids cannot collide. A frame's length reserves no
//! memory, so a peer cannot force large allocations. The handshake has a fixed layout and a range
//! of versions; peers use the newest common one, whatever the cluster version.

pub mod addresses;
pub mod certificates;
mod compression;
pub mod config;
pub mod discovery;
mod distance;
pub mod error;
pub mod frame;
mod handshake;
pub mod hello;
pub mod in_process;
mod link;
pub mod network;
pub mod older_peers;
mod outbox;
mod probing;
mod progress;
mod remote;
mod revocation;
pub mod service;
pub mod sockets;
pub mod stream;
mod window;

#[cfg(test)]
mod frame_tests;
#[cfg(test)]
mod network_tests;

pub use certificates::{CertificateFiles, CertificateStore, node_name};
pub use config::{Class, DecommissionedNodes, Security, TransportConfig};
pub use error::{CallError, OpenError, Refusal};
pub use in_process::{InProcess, InProcessNode};
pub use network::{JoinCallError, Network, call_before_join, call_before_join_over, is_foreign};
pub use remote::RemoteLink;
pub use service::{Caller, Route, Service, Services, Transport};
pub use sockets::{Io, Sockets};
pub use stream::{Stream, StreamEnded, StreamReceiver, StreamSender};
