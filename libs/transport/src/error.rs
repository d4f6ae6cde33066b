//! Why a call got no answer, and what that says about whether it was carried out.

use std::fmt;
use std::path::PathBuf;

/// A call's outcome when it is not an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It was certainly not carried out: it never left, or the peer turned it away before looking at it. Act: retry.
    #[error("refused before it was sent: {0}")]
    Refused(Refusal),
    /// It left, and no answer came: it may have been carried out, or may yet be. Act: find out, or repeat only what
    /// may be repeated.
    #[error("the outcome is unknown: {reason}")]
    Unknown { reason: String },
    /// The service at the peer answered that it failed.
    #[error("{reason}")]
    Failed { reason: String },
}

/// Why a call was not sent, or not looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No address is known for the node.
    UnknownPeer { node: u64 },
    /// There is no connection now; another attempt is under way.
    NotConnected { reason: String },
    /// Too much waits for this peer, or at it.
    Overloaded,
    /// The message is larger than the class of traffic allows.
    TooLarge { bytes: usize, max: usize },
    /// The deadline passed before the call was sent.
    Deadline,
    /// The peer has no such service.
    NoService { service: u16 },
    /// This side is closing.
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

/// Why a transport could not be opened or its certificates not be read.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Without TLS only loopback addresses are served. Act: use certificates.
    #[error("without TLS, nodes can use only loopback addresses, not {address}")]
    NotLoopback { address: std::net::SocketAddr },
    /// The address cannot be listened on. Act: choose another, or stop who has it.
    #[error("cannot listen on {address}: {error}")]
    Bind { address: std::net::SocketAddr, error: std::io::Error },
    /// A certificate or key cannot be used. Act: make it again.
    #[error("{file} cannot be used: {reason}")]
    Certificate { file: PathBuf, reason: String },
}
