//! The messages between clusters. Requests are encoded as JSON, so that fields can be added. The
//! messages of a stream are encoded with the `postcard` crate.

use std::time::Duration;

use bytes::Bytes;
use change_feed::standby::SentSlots;
use futures::FutureExt;
use protocol::transaction::DecidedTransaction;
use protocol::{ClusterVersion, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use transport::{StreamReceiver, StreamSender};
use uuid::Uuid;

use crate::batch::Batch;
use crate::directory::{Directory, MAX_STANDBYS, Revision, too_many_standbys};
use crate::error::{Error, Result};
use crate::peers::{Relayed, Summary};
use crate::timeline::Checkpoint;

/// Messages are split into pieces of at most this size. Each piece is preceded by a byte that says
/// whether it is the last piece.
const PIECE_BYTES: usize = 256 << 10;
/// The maximum size of a message between clusters. It is twice the maximum size of a journal entry.
const MAX_MESSAGE_BYTES: usize = 512 << 20;
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The sender and the intended receiver of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header {
    pub global_id: Uuid,
    pub from: Uuid,
    /// The id of the receiving cluster; `None` for a request to an address from `--standby-of`,
    /// whose cluster id is unknown.
    pub to: Option<Uuid>,
    pub supported_version: ClusterVersion,
}

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Asks which global database (a primary and its standbys) the cluster belongs to. It is
    /// answered with a [`Description`] and changes nothing.
    Describe,
    /// Sends this cluster's status summary to another cluster, which answers with an [`Exchanged`].
    Exchange { header: Header, summary: Box<Summary>, revision: Revision, wants_others: bool },
    /// Forwards a client's CancelRequest. The reply is empty.
    Cancel { header: Header, process_id: i32, key: Vec<u8> },
    /// Tells the receiving cluster that the sender has removed it as a standby. The reply is empty.
    Removal { header: Header },
    /// Asks the primary to store what a standby node's access record has that is newer. The reply is
    /// empty. Requires [`protocol::Feature::ClusterAccess`].
    Access { header: Header, record: String },
}

#[derive(Serialize, Deserialize)]
pub struct Exchanged {
    pub summary: Summary,
    pub others: Vec<Relayed>,
    pub directory: Option<Directory>,
}

/// Information about a primary and its existing standbys. A new standby needs it before it can
/// create its data directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Description {
    pub global_id: Uuid,
    pub version: ClusterVersion,
    /// The regions to which tables can be assigned. Their order matters, because table ids contain
    /// an index into this list.
    pub home_regions: Vec<String>,
    pub clusters: Vec<Uuid>,
}

impl Description {
    /// Fails if the primary already has the maximum number of standbys, or if its cluster version
    /// is incompatible with this binary.
    pub fn check_admits(&self) -> Result<()> {
        check_not_older("primary", self.version)?;
        check_versions(self.version, ClusterVersion::LATEST)?;
        if self.clusters.len() > MAX_STANDBYS { Err(too_many_standbys()) } else { Ok(()) }
    }
}

/// Fails unless a standby whose binary supports `supported` can follow a primary at `active`.
pub fn check_versions(active: ClusterVersion, supported: ClusterVersion) -> Result<()> {
    if active > supported {
        return Err(Error::Refused(format!(
            "incompatible version: rows are written at cluster version {active}, but the standby's binary supports only {supported}"
        )));
    }
    Ok(())
}

/// Fails if the other cluster, which is this one's `role`, runs below the oldest version of this binary.
///
/// Summaries are still exchanged with such a cluster, because a replaced primary must learn of its
/// successor.
pub fn check_not_older(role: &str, active: ClusterVersion) -> Result<()> {
    if active >= ClusterVersion::OLDEST {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "incompatible version: the {role} is at cluster version {active}, but at least {} is needed; upgrade the {role}, or run quorate cluster finalize there",
        ClusterVersion::OLDEST
    )))
}

/// The request with which a standby opens a stream from the primary.
#[derive(Serialize, Deserialize)]
pub enum Subscription {
    /// Asks for the commits after `from`. The primary answers with a stream of
    /// [`Message::Batch`]es.
    Commits { header: Header, from: Checkpoint, until: Option<Timestamp> },
    /// Starts a full copy of the primary's rows to the standby. The primary answers with
    /// [`Message::Snapshot`], and then replies to each [`Message::Digest`] that the standby sends.
    Rows { header: Header },
}

/// A key range that includes `start` and excludes `end`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Range {
    pub start: Bytes,
    pub end: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Message {
    Failed(Error),
    End,
    Batch(Batch),
    Snapshot(Checkpoint),
    /// The size and hash of the standby's rows in a range.
    Digest {
        range: Range,
        size_bytes: usize,
        hash: u128,
    },
    /// The primary's rows in a key range match the hash that the standby sent for that range, so
    /// they need not be copied.
    Same,
    /// All rows that the primary has in `range`. This answers a `Digest`, and `range` lies within
    /// the range of that digest.
    Rows {
        range: Range,
        rows: Vec<(Bytes, Bytes)>,
    },
    /// Takes the place of `Batch` while the primary has replication slots.
    /// `slots` is their state at `end` or later.
    Transactions {
        slots: SentSlots,
        transactions: Vec<DecidedTransaction>,
        end: Checkpoint,
    },
}

impl Message {
    /// The message for a batch, which must have kept its transactions if there are `slots`.
    pub fn of_batch(batch: Batch, slots: &SentSlots) -> Message {
        if slots.slots.is_empty() {
            return Message::Batch(batch);
        }
        let Batch { transactions, end, .. } = batch;
        Message::Transactions { slots: slots.clone(), transactions, end }
    }
}

pub fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data").into()
}

pub fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(undecodable)
}

fn undecodable(error: impl std::fmt::Display) -> Error {
    Error::Refused(format!(
        "incompatible version: could not decode a message of the other cluster: {error}"
    ))
}

pub fn unexpected() -> Error {
    Error::unavailable("the other cluster sent an unexpected message")
}

pub async fn send(sender: &mut StreamSender, message: &Message) -> Result<()> {
    let encoded = postcard::to_vec(message).expect("plain data");
    let mut pieces = encoded.chunks(PIECE_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        let body = [&[u8::from(pieces.peek().is_none())], piece].concat();
        let sent = tokio::time::timeout(SEND_TIMEOUT, sender.send(body.into())).await;
        sent.map_err(|_| Error::unavailable("the other cluster has stopped reading"))?
            .map_err(Error::unavailable)?;
    }
    Ok(())
}

/// Reassembles the messages of a stream from their pieces. A [`Message::Failed`] is returned as the
/// error that it carries.
pub struct Inbox {
    receiver: StreamReceiver,
    partial: Vec<u8>,
    timeout: Duration,
}

impl Inbox {
    pub fn new(receiver: StreamReceiver, timeout: Duration) -> Inbox {
        Inbox { receiver, partial: Vec::new(), timeout }
    }

    /// Receives the next message. Cancel safe: dropping the future loses no data.
    pub async fn next(&mut self) -> Result<Message> {
        loop {
            let piece = tokio::time::timeout(self.timeout, self.receiver.next()).await;
            let piece = piece.map_err(|_| Error::unavailable("the other cluster is silent"))?;
            let piece = piece.map_err(Error::unavailable)?.unwrap_or_default();
            let (is_last, bytes) = piece.split_first().ok_or_else(unexpected)?;
            if self.partial.len() + bytes.len() > MAX_MESSAGE_BYTES {
                return Err(unexpected());
            }
            self.partial.extend_from_slice(bytes);
            if *is_last != 0 {
                return match postcard::from_bytes(&std::mem::take(&mut self.partial)) {
                    Ok(Message::Failed(error)) => Err(error),
                    decoded => decoded.map_err(undecodable),
                };
            }
        }
    }

    /// The next message, if it has already arrived.
    pub fn ready(&mut self) -> Option<Result<Message>> {
        self.next().now_or_never()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn standby_rejects_a_primary_with_an_unsupported_cluster_version() {
        let refusal = |active, supported| {
            let checked = check_versions(ClusterVersion(active), ClusterVersion(supported));
            checked.err().map(|error| error.to_string())
        };
        assert_eq!([refusal(6, 6), refusal(6, 7)], [None, None]);
        assert!(refusal(7, 6).is_some_and(|text| text.contains("incompatible version")));
    }

    #[test]
    fn standby_position_is_encoded_with_and_without_a_digest() {
        let heads = [(protocol::JournalId(0), Timestamp(9))].into_iter().collect();
        let old = Checkpoint::of_snapshot(Default::default(), Default::default());
        let position = archive::stream::StreamPosition { heads, ..Default::default() };
        let new = Checkpoint::of_snapshot(old.timeline, position);
        let old_fields = (old.timeline, &old.position, old.last_write, old.marker);
        assert_eq!(postcard::to_vec(&old), postcard::to_vec(&old_fields));
        assert!(new.write_digest.is_some());
        for end in [old, new] {
            let (changes, commits, transactions) = Default::default();
            let batch = Batch { changes, commits, transactions, end: end.clone() };
            let encoded = postcard::to_vec(&Message::Batch(batch)).unwrap();
            let decoded: Message = postcard::from_bytes(&encoded).unwrap();
            assert_matches!(decoded, Message::Batch(batch) if batch.end == end);
            assert_eq!(from_json::<Checkpoint>(&to_json(&end)), Ok(end));
        }
    }
}
