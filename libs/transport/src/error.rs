//! Transport errors. A [`CallError`] tells the caller whether the request may have been executed.

use std::fmt;
use std::path::PathBuf;

/// Why a call returned no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not executed: it was never sent, or the peer rejected it before dispatch. It
    /// is safe to retry.
    #[error("refused before it was sent: {0}")]
    Refused(Refusal),
    /// The request was sent and no response arrived. It may have been executed, or may still be.
    /// Retry only if it is idempotent.
    #[error("the outcome is unknown: {reason}")]
    Unknown { reason: String },
    /// The peer's service returned an error.
    #[error("{reason}")]
    Failed { reason: String },
}

/// Why a request was not sent or not dispatched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No address is known for the node.
    UnknownPeer { node: u64 },
    /// There is no connection to the node. The transport keeps trying to connect.
    NotConnected { reason: String },
    /// Too many requests or bytes are queued, here or at the peer.
    Overloaded,
    /// The message exceeds the frame size limit of its traffic class.
    TooLarge { bytes: usize, max: usize },
    /// The deadline passed before the call was sent.
    Deadline,
    /// The peer has no such service.
    NoService { service: u16 },
    /// The local transport is shutting down.
    Closed,
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::UnknownPeer { node } => {
                write!(formatter, "no address is known for node {node}")
            }
            Refusal::NotConnected { reason } => write!(formatter, "not connected: {reason}"),
            Refusal::Overloaded => formatter.write_str("the send queue is full"),
            Refusal::TooLarge { bytes, max } => {
                write!(formatter, "message size {bytes} exceeds the limit of {max} bytes")
            }
            Refusal::Deadline => formatter.write_str("the deadline passed before it was sent"),
            Refusal::NoService { service } => {
                write!(formatter, "the peer has no service {service}")
            }
            Refusal::Closed => formatter.write_str("the transport is closed"),
        }
    }
}

impl From<Refusal> for CallError {
    fn from(refusal: Refusal) -> CallError {
        CallError::Refused(refusal)
    }
}

/// Why the transport could not start or load its certificates.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Without TLS, the listener must be on a loopback address.
    #[error("without TLS, nodes can use only loopback addresses, not {address}")]
    NotLoopback { address: std::net::SocketAddr },
    /// The address could not be bound.
    #[error("cannot listen on {address}: {error}")]
    Bind { address: std::net::SocketAddr, error: std::io::Error },
    /// A certificate or key file is unreadable or invalid.
    #[error("{file} cannot be used: {reason}")]
    Certificate { file: PathBuf, reason: String },
}
