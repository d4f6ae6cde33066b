//! Timelines, and positions in them. A timeline is the history that one primary writes; each
//! switchover or failover starts a new one.
//!
//! ```text
//!  epoch 1, cluster A   start ───────────── fork ┄┄┄┄ lost in a failover
//!  epoch 2, cluster B                       start ───────────────▶
//! ```
//!
//! A's fork and B's start are the same database state. The fork identifies it by A's journal
//! positions and timestamps, and the start by B's.
//!
//! A checkpoint identifies its rows by the timestamp of its last write and a digest of the journal
//! heads at that write. A switchover's marker counts as a write, so that standbys agree on an idle
//! database too. Simpler tests fail after a rollback:
//!
//! | alternative | problem |
//! | --- | --- |
//! | the standby has passed the time of the fork's last write | it may have followed a primary that lost that write |
//! | the last writes are equal | the primary may have lost an earlier write of another journal |
//! | neither has a write in the timeline | a promoted standby may have begun the same epoch twice |
//! | a random part in the timeline id | the lost timeline could outrank its replacement and fence the only primary |
//!
//! A rolled-back primary can also commit a second marker for one switchover attempt, on other rows.
//! So the old primary checks that the fork is on its history, and is fenced otherwise. If it has
//! trimmed the fork, it compares its marker's timestamp, and seeds again if that matches.

use archive::stream::StreamPosition;
use protocol::Timestamp;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

/// Identifies a timeline: the history that one primary writes between two switchovers or failovers.
/// Clusters follow the timeline with the greatest id. Two ids have the same epoch only after
/// failovers on different sides of a network partition.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TimelineId {
    pub epoch: u64,
    /// Whether this timeline's primary took over by a failover rather than by a switchover.
    pub is_forced: bool,
    pub primary: Uuid,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timeline {
    pub id: TimelineId,
    /// The position in the previous primary's history at which this timeline branched off; `None`
    /// for the first timeline.
    pub fork: Option<Checkpoint>,
    pub start: StreamPosition,
    /// What is added to this timeline's timestamps to get their [feed times](change_feed).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub feed_offset: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Identifies one attempt of a standby to become the primary by a switchover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attempt {
    pub target: Uuid,
    pub number: u64,
}

/// A standby's position in the replicated history: a timeline and a position in it. A checkpoint
/// identifies a state of the database.
///
/// A `Checkpoint` must be the last field of any postcard message that contains it, because
/// `write_digest` may be absent from the end of its encoding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    pub timeline: TimelineId,
    pub position: StreamPosition,
    /// The timestamp of the latest of these events: a write of replicated rows, the commit that
    /// stopped writes for a switchover, or the snapshot from which the standby copied its rows. It
    /// is zero when a new primary has just taken over. No replicated row was written between this
    /// timestamp and `position`.
    pub last_write: Timestamp,
    /// The switchover attempt for which the primary stopped writes at this position, if any.
    pub marker: Option<Attempt>,
    /// A hash of the last commit timestamps of all journals. It distinguishes two histories that
    /// have the same `last_write`. The hash is computed as of `last_write`, or as of the primary's
    /// takeover if that primary has not written yet. It is `None` for a position without heads.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "trailing_digest"
    )]
    pub write_digest: Option<u64>,
}

/// Deserializes `write_digest`, the optional last field of a `Checkpoint`. The postcard format has
/// no field names, so a message without this field just ends early. The resulting decoding error is
/// treated as `None`.
fn trailing_digest<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match deserializer.is_human_readable() {
        true => Option::deserialize(deserializer),
        false => Ok(Option::deserialize(deserializer).unwrap_or(None)),
    }
}

impl Checkpoint {
    pub fn at_start(timeline: &Timeline) -> Checkpoint {
        Checkpoint {
            last_write: Timestamp::ZERO,
            ..Checkpoint::of_snapshot(timeline.id, timeline.start.clone())
        }
    }

    pub fn of_snapshot(timeline: TimelineId, position: StreamPosition) -> Checkpoint {
        let (last_write, write_digest) = (position.watermark, position.heads.digest());
        Checkpoint { timeline, position, last_write, marker: None, write_digest }
    }

    /// Records that the last commit at this position either wrote replicated rows or stopped writes
    /// for a switchover.
    pub fn record_write(&mut self) {
        self.last_write = self.position.watermark;
        self.write_digest = self.position.heads.digest();
    }

    /// Whether a standby at this position is known to have the same rows as a standby at `other`.
    /// Both positions must be on the same timeline.
    ///
    /// Equal `last_write` timestamps are not enough. If the primary's data directory was rolled
    /// back, the primary may have lost an earlier write in another journal, or may have started its
    /// timeline a second time. So `write_digest` must match too, if both checkpoints have one.
    pub fn has_rows_of(&self, other: &Checkpoint) -> bool {
        let digests = self.write_digest.zip(other.write_digest);
        self.last_write == other.last_write && digests.is_none_or(|(own, other)| own == other)
    }

    /// Whether `tau` is the timestamp of this checkpoint's last write or of its last commit. The
    /// last commit matters for a stored checkpoint whose `last_write` leaves out the commit that
    /// stops writes for a switchover.
    pub fn ends_at(&self, tau: Timestamp) -> bool {
        self.last_write == tau || self.position.last_commit.is_some_and(|(_, last)| last == tau)
    }

    /// Whether a standby at this position has applied a write that a standby at `other` may lack.
    /// Both positions must be in the history of the same primary (the same timeline).
    pub fn is_ahead_of(&self, other: &Checkpoint) -> bool {
        self.last_write > other.position.watermark
    }
}
