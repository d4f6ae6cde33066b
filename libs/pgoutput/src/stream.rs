//! The contents of CopyData messages on a replication connection.

use crate::reader::Reader;
use crate::{DecodeError, Lsn};

/// What a publisher sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderMessage<'a> {
    /// `data` is one [`crate::Message`]. To encode without a copy, encode this with empty `data`,
    /// then the message into the same buffer.
    XLogData { start: Lsn, end: Lsn, sent_at: i64, data: &'a [u8] },
    /// Every transaction that committed before `end` has been sent.
    Keepalive { end: Lsn, sent_at: i64, reply_requested: bool },
}

impl<'a> SenderMessage<'a> {
    /// Appends the message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            SenderMessage::XLogData { start, end, sent_at, data } => {
                out.push(b'w');
                out.extend(start.0.to_be_bytes());
                out.extend(end.0.to_be_bytes());
                out.extend(sent_at.to_be_bytes());
                out.extend_from_slice(data);
            }
            SenderMessage::Keepalive { end, sent_at, reply_requested } => {
                out.push(b'k');
                out.extend(end.0.to_be_bytes());
                out.extend(sent_at.to_be_bytes());
                out.push(reply_requested.into());
            }
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<SenderMessage<'a>, DecodeError> {
        let mut input = Reader(bytes);
        match input.u8()? {
            b'w' => {
                let (start, end, sent_at) = (input.lsn()?, input.lsn()?, input.time()?);
                Ok(SenderMessage::XLogData { start, end, sent_at, data: input.0 })
            }
            b'k' => {
                let (end, sent_at, reply_requested) =
                    (input.lsn()?, input.time()?, input.u8()? != 0);
                input.finish(SenderMessage::Keepalive { end, sent_at, reply_requested })
            }
            byte => Err(DecodeError::Unexpected { what: "message type", byte }),
        }
    }
}

/// The standby status update: how far a subscriber has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusUpdate {
    pub written: Lsn,
    /// The publisher may forget transactions that committed before this.
    pub flushed: Lsn,
    pub applied: Lsn,
    pub sent_at: i64,
    pub reply_requested: bool,
}

/// What a subscriber sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverMessage {
    Status(StatusUpdate),
    /// Has no meaning for a logical slot. The transaction ids are not kept.
    HotStandbyFeedback {
        sent_at: i64,
    },
}

impl ReceiverMessage {
    /// Appends the message to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            ReceiverMessage::Status(status) => {
                out.push(b'r');
                for lsn in [status.written, status.flushed, status.applied] {
                    out.extend(lsn.0.to_be_bytes());
                }
                out.extend(status.sent_at.to_be_bytes());
                out.push(status.reply_requested.into());
            }
            ReceiverMessage::HotStandbyFeedback { sent_at } => {
                out.push(b'h');
                out.extend(sent_at.to_be_bytes());
                out.extend([0; 16]);
            }
        }
    }

    /// Ignores trailing bytes, as PostgreSQL does.
    pub fn decode(bytes: &[u8]) -> Result<ReceiverMessage, DecodeError> {
        let mut input = Reader(bytes);
        match input.u8()? {
            b'r' => Ok(ReceiverMessage::Status(StatusUpdate {
                written: input.lsn()?,
                flushed: input.lsn()?,
                applied: input.lsn()?,
                sent_at: input.time()?,
                reply_requested: input.u8()? != 0,
            })),
            b'h' => Ok(ReceiverMessage::HotStandbyFeedback { sent_at: input.time()? }),
            byte => Err(DecodeError::Unexpected { what: "message type", byte }),
        }
    }
}
