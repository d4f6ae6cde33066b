//! Repairs bad blocks with the pairs of other replicas.
//!
//! Replicas have the same rows, but not the same files or pages. A block therefore cannot be copied.
//! It is traced to key ranges, and those are fetched.
//!
//! ```text
//!  bad block ──index, filter──▶ lost records ──page tree──▶ lost ranges ──Fetch──▶ new pages
//! ```
//!
//! # Rules
//!
//! 1. A read or write that needs a bad block fails and changes nothing. A read is then sent to
//!    [another replica](crate::scattered), and a write is tried again.
//! 2. A lost range refuses all writes. So its contents as of the watermark stay right, however many
//!    commits are applied while they are fetched.
//! 3. Any holder, the *donor*, may send the next part of a range. A donor sends what it has before a
//!    bad block of its own, and another donor continues there.
//! 4. A donor may have collected more garbage, so the horizon rises to the donor's. A donor that
//!    lacks versions which a replication slot needs is used only if no other one answers.
//! 5. A damaged file is replaced only after the new pages are durable. A repair stores no other state.
//!
//! # A worked example, with a crash
//!
//! The leaf of the rows `f..m` is in a bad block, and commit 30 updates `g`. Applying stops at the
//! watermark 20. A donor, which is at 50, sends the version of each row as of 20, with its timestamp.
//! Those timestamps lead to the older versions that this replica still has in `Undo`. The new leaf
//! takes the place of the lost one, and commit 30 is applied. If the power fails before the next
//! checkpoint, the tree again has the lost leaf, and the replay of commit 30 starts another repair.

pub(crate) mod donor;
mod fetch;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::slots::{SlotSet, slot_of};
use serde::{Deserialize, Serialize};

pub use self::fetch::{Fetch, FetchError};
use crate::engine::KeyRange;
pub use crate::storage::repair::Repair;

/// Asks a donor for the first pairs of a range, as they were at `tau`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RangeRequest {
    range: KeyRange,
    pub tau: Timestamp,
    pub(crate) slots: SlotSet,
    /// Whether the pairs that have no slot are wanted too.
    has_shared: bool,
}

impl RangeRequest {
    fn wants(&self, row_key: &[u8]) -> bool {
        slot_of(row_key).map_or(self.has_shared, |slot| self.slots.contains(slot))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct FetchedPair {
    key: Bytes,
    /// The value in the format of its key space.
    stored: Bytes,
    /// For a deletion in `Latest`, the version that it has deleted, in the same format. The receiver
    /// stores that version instead if the deletion is one of its range tombstones.
    deleted: Option<Bytes>,
}

/// A donor's answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RangePart {
    pairs: Vec<FetchedPair>,
    /// Where the range continues; `None` at its end.
    next: Option<Bytes>,
    /// The oldest timestamp at which the donor can read.
    since: Timestamp,
}
