//! The messages of PostgreSQL's logical replication protocol, without I/O.
//!
//! After `START_REPLICATION`, each CopyData message from the publisher holds a [`SenderMessage`],
//! and each from the subscriber a [`ReceiverMessage`]. The data of [`SenderMessage::XLogData`] is
//! one [`Message`] of the `pgoutput` plugin, protocol version 1.
//!
//! Decoded messages borrow from their input. Decoding never panics, and allocates memory in
//! proportion to the length of the input. Times are microseconds since 2000-01-01 UTC.

mod lsn;
mod message;
mod reader;
mod stream;
#[cfg(test)]
mod tests;

pub use self::lsn::{InvalidLsn, Lsn};
pub use self::message::{Column, Message, OldRow, Relation, ReplicaIdentity, Tuple, Value};
pub use self::stream::{ReceiverMessage, SenderMessage, StatusUpdate};

/// The start of the protocol's times, in microseconds since 1970-01-01 UTC.
pub const EPOCH_UNIX_MICROS: i64 = 946_684_800_000_000;

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the message is truncated")]
    Truncated,
    #[error("the message has trailing bytes")]
    TrailingBytes,
    #[error("a name is not valid UTF-8")]
    InvalidName,
    #[error("unexpected {what} 0x{byte:02x}")]
    Unexpected { what: &'static str, byte: u8 },
}
