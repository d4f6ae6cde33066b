//! The reasons for refusing a commit, and their wire format.
//!
//! Some reasons are sent as a fixed text inside `Unavailable`. The `Serialize` and `Deserialize`
//! implementations here are the only code that converts between those texts and the variants.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::identity::{TableId, TransactionId};
use crate::time::Timestamp;

/// Why a transaction was refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Refusal {
    /// A key has a conflicting commit since `tau_start`: 40001 (OC000).
    Data { table: TableId, key: Bytes, winner: Option<TransactionId> },
    /// A table's definition has changed since `tau_start`: 40001 (OC001).
    Schema { table: TableId },
    /// `tau_start` is below the adjudicator's floor: 40001 (OC000).
    TooOld { floor: Timestamp },
    /// Another transaction, which is still undecided, has fenced the key, and this transaction is
    /// not allowed to wait for it: 40001 (OC000).
    Fenced { table: TableId, key: Bytes, holder: TransactionId },
    /// The transaction was not committed in time, usually because the other shards' votes expired
    /// before the deciding shard could commit: 40001 (OC000).
    Expired,
    /// The commit cannot be processed now. The request had no effect, and the caller may retry.
    Unavailable { reason: Unavailability },
    /// A key is too long for storage: 54000. The node that submits the commit creates this refusal
    /// itself, so it is never sent between nodes.
    KeyTooLong { key_bytes: u64 },
    /// The disk has no room for the commit: 53100.
    DiskFull,
    /// The cluster is not the primary: 25006. The node that submits the commit creates this refusal
    /// itself, so it is never sent between nodes.
    ReadOnly,
}

impl Refusal {
    pub const NOT_LEADER: Refusal = Refusal::Unavailable { reason: Unavailability::NotLeader };

    /// Builds an `Unavailable` refusal with a free-form reason, which no code interprets.
    pub fn unavailable(reason: impl Into<String>) -> Refusal {
        Refusal::Unavailable { reason: Unavailability::Other(reason.into()) }
    }
}

/// The reason for [`Refusal::Unavailable`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Unavailability {
    /// The node does not lead the shard and has recorded nothing. The same request may be sent to
    /// the next leader.
    NotLeader,
    /// A shard lost its leader while it was processing the transaction. This transaction id may
    /// have been recorded as refused, so a retry needs a new id.
    LeadershipLost,
    /// Any other reason, such as overload. No code depends on the text.
    Other(String),
}

// The texts that represent `NotLeader` and `LeadershipLost` on the wire. They must not change.
const NOT_LEADER_TEXT: &str = "this node does not lead the journal";
const LEADERSHIP_LOST_TEXT: &str = "a journal lost its leader before it accepted the transaction";
/// [`Refusal::DiskFull`] is sent as `Unavailable` with this code.
const DISK_FULL_CODE: &str = "(53100)";

impl fmt::Display for Unavailability {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Unavailability::NotLeader => NOT_LEADER_TEXT,
            Unavailability::LeadershipLost => LEADERSHIP_LOST_TEXT,
            Unavailability::Other(text) => text,
        })
    }
}

impl Serialize for Unavailability {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Unavailability {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Unavailability, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(match text.as_str() {
            NOT_LEADER_TEXT => Unavailability::NotLeader,
            LEADERSHIP_LOST_TEXT => Unavailability::LeadershipLost,
            _ => Unavailability::Other(text),
        })
    }
}

impl Serialize for Refusal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Refusal::DiskFull => {
                let sent = Refusal::unavailable(format!("the disk is full {DISK_FULL_CODE}"));
                Refusal::serialize(&sent, serializer)
            }
            other => Refusal::serialize(other, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Refusal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Refusal, D::Error> {
        Ok(match Refusal::deserialize(deserializer)? {
            Refusal::Unavailable { reason: Unavailability::Other(text) }
                if text.contains(DISK_FULL_CODE) =>
            {
                Refusal::DiskFull
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_refusals_keep_their_wire_texts() {
        const UNAVAILABLE_TAG: u8 = 5;
        for (refusal, text) in [
            (Refusal::NOT_LEADER, "this node does not lead the journal"),
            (
                Refusal::Unavailable { reason: Unavailability::LeadershipLost },
                "a journal lost its leader before it accepted the transaction",
            ),
            (Refusal::DiskFull, "the disk is full (53100)"),
            (Refusal::unavailable("too many commits"), "too many commits"),
        ] {
            let released = [&[UNAVAILABLE_TAG, text.len() as u8], text.as_bytes()].concat();
            assert_eq!(postcard::to_vec(&refusal).expect("encodes"), released);
            assert_eq!(postcard::from_bytes(&released), Ok(refusal));
        }
    }
}
