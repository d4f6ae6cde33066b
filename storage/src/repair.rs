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
//! 2. No write reaches a lost node. So its contents as of the watermark stay right, however many
//!    commits are applied while they are fetched.
//! 3. Any holder, the *donor*, may send the next part of a range. A donor sends what it has before a
//!    bad block of its own, and another donor continues there.
//! 4. A donor may have collected more garbage, so the horizon rises to the donor's. A donor that
//!    lacks versions which a replication slot needs is used only if no other one answers.
//! 5. A damaged file is replaced only after the new pages are durable.
//! 6. A lost range without a donor becomes a *hole*, whose writes are [kept aside](crate::engine::paged), on
//!    disk. They hide what a donor or the block itself supplies later. Other reads of a hole fail.
//! 7. A hole is *vacant* where nobody needs what it has lost, as after DROP INDEX. Reads then see the writes
//!    that are kept aside, and older snapshots fail. A node whose range is all vacant needs no donor.
//!
//! # A worked example, with a crash
//!
//! The leaf of the rows `f..m` is in a bad block, and commit 30 updates `g`. Applying stops at the
//! watermark 20. A donor, which is at 50, sends the version of each row as of 20, with its timestamp.
//! Those timestamps lead to the older versions that this replica still has in `Undo`. The new leaf
//! takes the place of the lost one, and commit 30 is applied. If the power fails before the next
//! checkpoint, the tree again has the lost leaf, and the replay of commit 30 starts another repair.
//!
//! Without a donor, `f..m` becomes a hole at 20. Commit 30 puts `g` aside, with an undo record that says
//! "lost", and checkpoints store both. A read of `g` at 30 succeeds; a read of `g` at 20, of `h`, or of the
//! range fails. At 90 a donor sends the range. The pairs that are aside move into the new leaf, and the
//! hole ends.
//!
//! Upholds: R1

pub(crate) mod deltas;
pub(crate) mod donor;
mod fetch;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::slots::{SlotSet, slot_of};
use serde::{Deserialize, Serialize};

pub use self::fetch::{Fetch, FetchError};
use crate::engine::KeyRange;
pub use crate::storage::repair::Repair;
use crate::table_horizons::TableHorizons;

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
    pub(crate) fn range(&self) -> &KeyRange {
        &self.range
    }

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
    /// The tables that it can read only from a later one on. They are sent after the part.
    #[serde(skip)]
    pub table_horizons: TableHorizons,
}

impl RangePart {
    pub(crate) fn end(&self) -> Option<&[u8]> {
        self.next.as_deref()
    }
}

/// A deliberate bug, to show that the tests of bad blocks catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    ScansLostHoles,
    HidesLostVersions,
    ForgetsRemovals,
    AddsDeltasTwice,
    KeepsHolesNarrow,
    KeepsVacatedPairs,
    ReadsBeforeVacating,
    MakesNoHoles,
    MergesUnverified,
    SendsUnverified,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    pub(crate) fn is_active(self) -> bool {
        cfg!(test) && MUTATION.get() == Some(self)
    }
}
