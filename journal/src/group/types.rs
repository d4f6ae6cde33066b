//! openraft's type configuration, and the conversion between Raft entries and WAL entries.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use protocol::journal::{JournalEntry, Position};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::log::space::Reservation;
use crate::log::{EntryId, LogEntry, StoredVote};

/// The version of an entry's payload in the log and on the wire.
const PAYLOAD_VERSION: u8 = 1;
const BLANK: u8 = 0;
const NORMAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// openraft's type configuration: one leader per term, journal entries as requests, positions as
/// responses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalTypes {}

impl openraft::RaftTypeConfig for JournalTypes {
    type D = Proposal;
    type R = Position;
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Payload = EntryPayload<Proposal, u64, ()>;
    type Entry = openraft::Entry<CommittedLeader, Self::Payload>;
    type AsyncRuntime = super::tasks::InlineRuntime;
    type Responder<T>
        = Callback<T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// The leader id that openraft stores in a log id. In this configuration it consists only of the
/// term.
pub(crate) type CommittedLeader = <leader_id_std::LeaderId<u64, u64> as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<JournalTypes>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<JournalTypes>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<JournalTypes>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<JournalTypes>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<JournalTypes>;

/// A journal entry in the form in which it is proposed to Raft.
#[derive(Clone)]
pub struct Proposal {
    pub entry: Arc<JournalEntry>,
    /// The entry's bytes in the WAL and on the wire, encoded once by the leader.
    pub encoded: Bytes,
    /// The space reserved for the entry in this node's WAL.
    pub reservation: Option<Arc<Reservation>>,
}

type EncodeError = postcard::SerializerError<Infallible, Infallible>;

impl Proposal {
    pub fn new(entry: Arc<JournalEntry>) -> Result<Proposal, EncodeError> {
        // The room for lengths, ids and timestamps spares a large entry the copies of a growing buffer.
        let bytes = match &*entry {
            JournalEntry::Transactions(all) => {
                all.iter().map(|one| one.size_bytes() + 4 * one.writes.len() + 64).sum()
            }
            JournalEntry::Ceiling(_) => 16,
        };
        let mut encoded = Vec::with_capacity(bytes);
        encoded.extend([PAYLOAD_VERSION, NORMAL]);
        let encoded = postcard::serialize_with_flavor(&*entry, encoded)?;
        Ok(Proposal { entry, encoded: encoded.into(), reservation: None })
    }

    fn decode(encoded: Bytes) -> Result<Proposal, String> {
        match encoded.get(..2) {
            Some([PAYLOAD_VERSION, NORMAL]) => {}
            _ => return Err("unsupported entry version".into()),
        }
        let entry = postcard::from_bytes(&encoded[2..]).map_err(|error| format!("{error:?}"))?;
        Ok(Proposal { entry: Arc::new(entry), encoded, reservation: None })
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Proposal({} bytes)", self.encoded.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Proposal) -> bool {
        self.encoded == other.encoded
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        Proposal::decode(Bytes::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// Receives the result of a proposal. If the Raft group stops, openraft drops the callback without
/// calling it.
pub struct Callback<T>(pub Box<dyn FnOnce(T) + Send>);

impl<T: Send + 'static> Responder<JournalTypes, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// Stands for an entry that cannot be read. No node can decode it.
pub(crate) fn placeholder(id: EntryId) -> Entry {
    let entry = Arc::new(JournalEntry::Transactions(Vec::new()));
    let proposal = Proposal { entry, encoded: Bytes::new(), reservation: None };
    Entry { log_id: log_id(id), payload: EntryPayload::Normal(proposal) }
}

pub(crate) fn is_placeholder(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.encoded.is_empty())
}

pub(crate) fn entry_id(id: &LogId) -> EntryId {
    EntryId { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id(id: EntryId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

pub(crate) fn stored_vote(vote: &Vote) -> StoredVote {
    StoredVote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote(stored: StoredVote) -> Vote {
    Vote {
        leader_id: leader_id_std::LeaderId { term: stored.term, voted_for: stored.node },
        committed: stored.committed,
    }
}

pub(crate) fn to_log_entry(entry: Entry) -> Result<LogEntry, EncodeError> {
    let id = entry_id(&entry.log_id);
    Ok(match entry.payload {
        EntryPayload::Blank => {
            let payload = Bytes::from_static(&[PAYLOAD_VERSION, BLANK]);
            LogEntry { id, payload, decoded: None, reservation: None }
        }
        EntryPayload::Normal(proposal) => LogEntry {
            id,
            payload: proposal.encoded,
            decoded: Some(proposal.entry),
            reservation: proposal.reservation,
        },
        EntryPayload::Membership(membership) => {
            let payload =
                postcard::serialize_with_flavor(&membership, vec![PAYLOAD_VERSION, MEMBERSHIP])?;
            LogEntry { id, payload: payload.into(), decoded: None, reservation: None }
        }
    })
}

pub(crate) fn from_log_entry(entry: LogEntry) -> Result<Entry, String> {
    let log_id = log_id(entry.id);
    let payload = match (entry.payload.get(..2), entry.decoded) {
        (Some([PAYLOAD_VERSION, BLANK]), _) => EntryPayload::Blank,
        (Some([PAYLOAD_VERSION, MEMBERSHIP]), _) => {
            let membership: Membership<u64, ()> =
                postcard::from_bytes(&entry.payload[2..]).map_err(|error| format!("{error:?}"))?;
            EntryPayload::Membership(membership)
        }
        (_, Some(decoded)) => EntryPayload::Normal(Proposal {
            entry: decoded,
            encoded: entry.payload,
            reservation: None,
        }),
        (_, None) => EntryPayload::Normal(Proposal::decode(entry.payload)?),
    };
    Ok(Entry { log_id, payload })
}
