//! Errors from starting the gateway, and from a connection before it reaches a query processor.

use std::io;

use types::{Severity, SqlError, sqlstate};

/// Why the gateway could not start.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("the listener cannot be used: {0}")]
    Listener(io::Error),
    #[error("could not start connection threads: {0}")]
    Threads(io::Error),
    #[error("a gateway needs a TLS certificate unless it is insecure")]
    NoTls,
}

/// Why a connection ended before its session started.
#[derive(Debug)]
pub(crate) enum ConnectionError {
    /// The socket or the TLS handshake failed.
    Io(io::Error),
    /// The connection is closed without a reply. Either the client does not speak the protocol, or
    /// a reply would have to be sent in plaintext where that is not allowed. The reason is only
    /// logged.
    Silent(&'static str),
    /// The client receives this error before the connection is closed.
    Fatal(SqlError),
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> ConnectionError {
        ConnectionError::Io(error)
    }
}

impl From<SqlError> for ConnectionError {
    fn from(error: SqlError) -> ConnectionError {
        ConnectionError::Fatal(error)
    }
}

pub(crate) fn fatal(state: &'static str, message: impl Into<String>) -> SqlError {
    SqlError::new(state, message).severity(Severity::Fatal)
}

pub(crate) fn violation(message: impl Into<String>) -> SqlError {
    fatal(sqlstate::PROTOCOL_VIOLATION, message)
}
