//! Moving slots: a running replica gains the rows of slots from other replicas, and drops its own.
//!
//! # Rules
//!
//! 1. A gain has a key *cursor*. Writes to its slots are applied below the cursor, and discarded from
//!    the cursor on.
//! 2. The replica asks any holder, the *donor*, for the next page as of its own watermark. It goes on
//!    applying meanwhile, keeps those commits, and replays them onto the page when that arrives.
//! 3. The page, the cursor and the watermark are written in one batch.
//! 4. A page has the old versions of its rows too, back to the donor's horizon. After the last page,
//!    the slots can be read from `since` on: the latest timestamp at which a page's history begins.
//!    A row with too many versions ends its page, and the rest are copied first, as a [`RowHistory`].
//! 5. A dropped slot is refused at once and deleted in steps. It cannot be gained until that is done.
//!
//! # A worked example, with a crash
//!
//! The cursor is `f` and the watermark 20. The replica asks for the page from `f` as of 20. Commit 30
//! adds 1 to the rows `c`, `g` and `x`; only `c` is stored. The page arrives with the rows from `f`
//! up to `m`. The replica replays commit 30 onto `g`, and writes the page, the cursor `m` and the
//! watermark 30. Row `x` will come with a later page, as of 30 or later.
//!
//! If the power fails and that batch is lost, storage reopens with the cursor `f` and an earlier
//! watermark, and asks for the page again. Donors keep no state, so another one may answer.

pub(crate) mod deletion;
pub(crate) mod donor;
mod history;
#[cfg(test)]
pub(crate) mod model;
pub(crate) mod receiver;

use std::cell::Cell;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::slots::SlotSet;
use serde::{Deserialize, Serialize};

pub use self::history::RowHistory;
use crate::engine::EngineError;
use crate::table_horizons::TableHorizons;

/// Asks a donor for the next rows of `slots`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    pub slots: SlotSet,
    /// The first key, inclusive.
    pub from: Bytes,
    pub tau: Timestamp,
    /// The page ends once it has this many bytes.
    pub bytes: u32,
}

/// A row's versions, oldest first. `None` is a deletion.
type Versions = Vec<(Timestamp, Option<Bytes>)>;

/// The rows of some slots within a key range. It is empty if the range has only rows of other slots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlotPage {
    rows: Vec<(Bytes, Versions)>,
    /// The end of the range, exclusive; `None` for the last page.
    next: Option<Bytes>,
    /// The page has every version that a read at this timestamp or later needs.
    since: Timestamp,
    /// Set if the last row lacks some of its old versions: what `since` would be with them. It is sent
    /// after the page.
    #[serde(skip)]
    pub uncut_since: Option<Timestamp>,
    /// The donor's, below which the page may lack versions in spite of `since`. They are sent last.
    #[serde(skip)]
    pub table_horizons: TableHorizons,
}

impl SlotPage {
    pub(crate) fn end(&self) -> Option<&[u8]> {
        self.next.as_deref()
    }
}

/// Why a page was not stored.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    /// The slots have changed since the request, or too many commits were applied meanwhile.
    #[error("the page is out of date")]
    Outdated,
    #[error("the page is invalid: {0}")]
    Invalid(&'static str),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// A deliberate bug, to show that the model test and the cluster simulator catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    AppliesBeyondCursor,
    DiscardsBelowCursor,
    ReadsAtDonorTime,
    SkipsReplay,
    StoresCursorApart,
    ReadsBelowSince,
    ReportsBeforeDurable,
    GainsBeforeDeletion,
    CopiesUnderRangeTombstone,
    LeavesRangeUnmixed,
    ReadsTooFewSlots,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(mutation: Option<Mutation>) {
        MUTATION.set(mutation);
    }

    #[inline]
    pub(crate) fn is_active(self) -> bool {
        cfg!(any(test, debug_assertions)) && MUTATION.get() == Some(self)
    }
}
