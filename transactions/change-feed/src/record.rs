//! The stored form of a replication slot.
//!
//! ```text
//!  table ‖ 1 ‖ name    the timestamp that storage must keep readable (8), a format byte, the slot,
//!                      its progress, its feed times
//! ```
//!
//! A row may lack the progress. The feed times are left out unless a change of primary has made
//! them differ from the timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use commit::errors;
use protocol::journal::Position;
use protocol::key::{PRIMARY_INDEX, SLOT_TABLE, prefix};
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use protocol::transaction::{ConflictClass, Write};
use protocol::{JournalId, Timestamp};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::lsn::MAXIMUM_LEAD;

const FORMAT: u8 = 1;
/// For a slot without [`Progress`], a change may be dated as far back as its transaction's start.
const LEAD_WITHOUT_PROGRESS: u64 = 24 * 3_600 * 1_000_000_000;

/// Identifies the commits of one cluster during one term as the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub cluster: Uuid,
    /// The replication epoch, which rises with each switchover or failover.
    pub epoch: u64,
}

/// A place in the commit stream, which is the same on every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitPosition {
    pub history: History,
    /// The commits up to this timestamp are before the place.
    pub watermark: Timestamp,
    /// For each journal, an entry up to which all commits are at or before `watermark`.
    pub journals: BTreeMap<JournalId, Position>,
}

/// A place in the feed. All transactions after the feed time `time` are in this cluster's commits
/// after `local`. Some earlier ones may be there too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPosition {
    pub local: CommitPosition,
    pub time: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Plugin {
    PgOutput,
    TestDecoding,
}

impl Plugin {
    pub fn name(self) -> &'static str {
        match self {
            Plugin::PgOutput => "pgoutput",
            Plugin::TestDecoding => "test_decoding",
        }
    }

    pub fn by_name(name: &str) -> SqlResult<Plugin> {
        let all = [Plugin::PgOutput, Plugin::TestDecoding];
        all.into_iter().find(|plugin| plugin.name() == name).ok_or_else(|| {
            let message = format!("output plugin \"{name}\" does not exist");
            SqlError::new(sqlstate::UNDEFINED_FILE, message)
                .hint("The output plugins are pgoutput and test_decoding.")
        })
    }
}

/// The session that uses a slot, or that created a temporary one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub node: u32,
    pub process_id: i32,
    /// Distinguishes the session's successive uses of the slot.
    pub token: u64,
    /// After this time, other nodes presume that the session has ended. Microseconds since
    /// 2000-01-01 UTC.
    pub lease_until: i64,
    /// Set while the session streams changes.
    pub sender: Option<SenderProgress>,
}

/// The LSNs of a streaming session, for `pg_stat_replication`. Zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderProgress {
    pub has_caught_up: bool,
    pub sent: u64,
    pub written: u64,
    pub flushed: u64,
    pub applied: u64,
    pub replied_at: Option<i64>,
}

/// Why a slot can no longer be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Invalidation {
    Size,
    Age,
    OtherHistory,
    MissingTransactions,
    LostTransactions,
}

impl Invalidation {
    pub fn reason(self) -> &'static str {
        match self {
            Invalidation::Size => {
                "it retained more journal entries than --max-slot-retention or the free disk space allows, or one of them is damaged"
            }
            Invalidation::Age => {
                "it fell further behind than --max-slot-age or the free disk space allows"
            }
            Invalidation::OtherHistory => {
                "the cluster was copied, or another cluster has been the primary"
            }
            Invalidation::MissingTransactions => {
                "this cluster lacked its unread changes when it became the primary: it was seeded after them, or could not retain them"
            }
            Invalidation::LostTransactions => {
                "its consumer has received changes that were lost in a failover"
            }
        }
    }
}

/// How far the consumer of a slot has come, in feed time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The consumer has confirmed the commits up to this timestamp: `confirmed_flush_lsn`.
    pub confirmed: Timestamp,
    /// No unconfirmed change is dated before this timestamp: `restart_lsn`.
    pub restart: Timestamp,
    /// When a peek last found nothing, or a stream had confirmed all transactions but the last one.
    /// Some consumers confirm a transaction only when the next one arrives. In a stored slot, this
    /// is a timestamp of its cluster.
    pub caught_up: Timestamp,
}

impl Progress {
    pub fn at(confirmed: Timestamp) -> Progress {
        Progress { confirmed, restart: confirmed.minus_nanos(MAXIMUM_LEAD), caught_up: confirmed }
    }

    /// Takes over what is later in `other`.
    pub fn advance(&mut self, other: Progress) {
        if other.confirmed > self.confirmed {
            (self.confirmed, self.restart) = (other.confirmed, other.restart);
        }
        self.caught_up = self.caught_up.max(other.caught_up);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub name: String,
    pub plugin: Plugin,
    pub database: Oid,
    pub is_temporary: bool,
    /// The commits before this position are confirmed, or have nothing for the consumer. Its epoch is the
    /// last in which the slot was read.
    pub position: CommitPosition,
    pub owner: Option<Owner>,
    pub invalidation: Option<Invalidation>,
    /// Stored after the other fields.
    #[serde(skip)]
    pub progress: Progress,
    /// The feed time of `position`; see [`FeedPosition`].
    #[serde(skip)]
    pub time: Timestamp,
    /// Set on a standby that lacks the transactions from this feed time to `time`, which the consumer
    /// has yet to read.
    #[serde(skip)]
    pub missing_after: Option<Timestamp>,
}

fn key(name: &str) -> Bytes {
    [&prefix(SLOT_TABLE, PRIMARY_INDEX)[..], name.as_bytes()].concat().into()
}

pub fn decode(row: &[u8]) -> SqlResult<Slot> {
    let body = row.get(size_of::<Timestamp>()..).and_then(|rest| rest.strip_prefix(&[FORMAT]));
    let read = |body| {
        let (slot, rest): (Slot, _) = postcard::take_from_bytes(body).ok()?;
        let confirmed = slot.position.watermark;
        let restart = confirmed.minus_nanos(LEAD_WITHOUT_PROGRESS);
        let (progress, rest) = match rest.is_empty() {
            true => (Progress { restart, ..Progress::at(confirmed) }, rest),
            false => postcard::take_from_bytes(rest).ok()?,
        };
        let (time, missing_after) = match rest.is_empty() {
            true => (confirmed, None),
            false => postcard::from_bytes(rest).ok()?,
        };
        Some(Slot { progress, time, missing_after, ..slot })
    };
    body.and_then(read).ok_or_else(|| {
        SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode a replication slot")
    })
}

impl Slot {
    pub fn read(storage: &dyn ReadStorage, name: &str, tau: Timestamp) -> SqlResult<Option<Slot>> {
        storage.get(&key(name), tau).map_err(errors::from_read)?.as_deref().map(decode).transpose()
    }

    pub fn read_all(storage: &dyn ReadStorage, tau: Timestamp) -> SqlResult<Vec<Slot>> {
        let (start, direction) = (key(""), Direction::Ascending);
        let end = Bytes::copy_from_slice(&prefix(SLOT_TABLE, PRIMARY_INDEX + 1));
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let (mut cursor, mut rows) =
            (storage.scan(request).map_err(errors::from_read)?, Vec::new());
        while cursor.next_batch(&mut rows, 64).map_err(errors::from_read)? {}
        rows.iter().map(|row| decode(&row.value)).collect()
    }

    /// The write that stores `slot` under `name`, or deletes the row.
    pub fn write(name: &str, slot: Option<&Slot>) -> Write {
        let value = slot.map(|slot| {
            let kept = slot.invalidation.map_or(slot.position.watermark, |_| Timestamp::MAX);
            let head = [&kept.0.to_be_bytes()[..], &[FORMAT]].concat();
            let row =
                postcard::serialize_with_flavor(&(slot, slot.progress), head).expect("plain data");
            let times = (slot.time, slot.missing_after);
            match times == (slot.position.watermark, None) {
                true => row.into(),
                false => postcard::serialize_with_flavor(&times, row).expect("plain data").into(),
            }
        });
        Write { key: key(name), value, class: Some(ConflictClass::Exclusive) }
    }

    pub fn feed_position(&self) -> FeedPosition {
        FeedPosition { local: self.position.clone(), time: self.time }
    }

    /// Why the slot cannot be read, or could not if this standby were promoted.
    pub fn defect(&self) -> Option<Invalidation> {
        self.invalidation.or(self.missing_after.map(|_| Invalidation::MissingTransactions))
    }

    pub fn check_valid(&self) -> SqlResult<()> {
        let Some(invalidation) = self.defect() else { return Ok(()) };
        let message = format!("can no longer get changes from replication slot \"{}\"", self.name);
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(format!("This slot has been invalidated because {}.", invalidation.reason()))
            .hint("Drop the slot, create a new one, and copy the tables again."))
    }
}
