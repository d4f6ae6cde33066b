//! Timelines, and positions in them.
//!
//! ```text
//!  epoch 1, cluster A   start ───────────── fork ┄┄┄┄ lost in a failover
//!  epoch 2, cluster B                       start ───────────────▶
//! ```
//!
//! The fork and the start are the same database state, once in A's journals and timestamps and once in B's.

use archive::stream::StreamPosition;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The greater one wins. Two of one epoch arise only from failovers on different sides of a partition.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct TimelineId {
    pub epoch: u64,
    /// It began with a failover.
    pub is_forced: bool,
    pub primary: Uuid,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timeline {
    pub id: TimelineId,
    /// Where it left its parent; `None` for the first.
    pub fork: Option<Checkpoint>,
    pub start: StreamPosition,
}

/// One attempt of a standby to take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attempt {
    pub target: Uuid,
    pub number: u64,
}

/// A database state, as a prefix of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    pub timeline: TimelineId,
    pub position: StreamPosition,
    /// No replicated row was written between this and the position. It is the time of a write, of a switchover's marker or of
    /// a snapshot, and so tells apart the histories of a primary that was rolled back.
    pub last_write: Timestamp,
    /// Set if writes were stopped for a switchover at the position.
    pub marker: Option<Attempt>,
}

impl Checkpoint {
    pub fn at_start(timeline: &Timeline) -> Checkpoint {
        Checkpoint {
            last_write: Timestamp::ZERO,
            ..Checkpoint::of_snapshot(timeline.id, timeline.start.clone())
        }
    }

    pub fn of_snapshot(timeline: TimelineId, position: StreamPosition) -> Checkpoint {
        Checkpoint { timeline, last_write: position.watermark, position, marker: None }
    }

    /// Whether this has a write that `other`, of the same timeline, may lack.
    pub fn is_ahead_of(&self, other: &Checkpoint) -> bool {
        self.last_write > other.position.watermark
    }
}
