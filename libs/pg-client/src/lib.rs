//! A message-level client of PostgreSQL's wire protocol, for the shell, the console, subscriptions
//! and the tests.
//!
//! These programs need what drivers hide: command tags, the transaction status, COPY in the simple
//! protocol, and a limit on the size of a message.
//!
//! | module | job |
//! | --- | --- |
//! | [`frontend`] | encodes the client's messages |
//! | `decoder` | splits the server's bytes into raw [`Frame`]s |
//! | [`backend`] | decodes a frame into a [`Message`] |
//! | `session` | authentication, and the state that the server reports |
//! | [`blocking`], `connection` | the above on a blocking socket and on an async stream |
//! | [`tls`] | TLS negotiation and certificate verification |
//! | [`conninfo`], [`dial`] | libpq's connection strings, and connecting as they say |
//! | `named_file` | reads a file that a connection string names |

pub mod backend;
pub mod blocking;
mod connection;
pub mod conninfo;
mod decoder;
pub mod dial;
pub mod frontend;
mod named_file;
mod session;
pub mod tls;

pub use self::backend::{CancelKey, Column, Diagnostic, Message, Row, TransactionStatus};
pub use self::connection::{Connection, cancel};
pub use self::decoder::{Decoder, Frame};
pub use self::session::{Login, SessionState};

/// A failure after which the connection cannot be used. An ordinary SQL error is reported as a
/// [`Message::Error`] instead.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// The server rejected the login or ended the session.
    #[error("{}", .0.message)]
    Fatal(Box<Diagnostic>),
    #[error("the server requires a password")]
    PasswordRequired,
    #[error("{0}")]
    Protocol(&'static str),
}

impl Error {
    pub const UNEXPECTED_MESSAGE: Error = Error::Protocol("unexpected message from the server");
}
