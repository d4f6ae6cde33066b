//! Passes a shard's conflict history to the successor in a planned leader transfer.
//!
//! Upholds: I1, F2, A1
//!
//! The leader *drains*: it admits no new work and finishes the work in progress. With no append,
//! vote or waiter left, it steps down and outputs a [`Handover`]. A successor that adopts the
//! handover keeps the old leader's floor, instead of raising the floor to the ceiling. That is safe
//! only if no leader has decided a transaction or closed a timestamp since the handover. So two
//! conditions must hold:
//!
//! - The successor's term is the next one. A leader in between could have closed timestamps without
//!   an append.
//! - The journal ends where the handover says. If the transfer fails, the old leader resumes
//!   without a ceiling, so it must append before it commits, votes, aborts or closes a timestamp.
//!
//! Aborts that were final because of the ceiling stay final, because the outcomes are handed over
//! too. Entries that exceed the size limit are left out and raise the floor, as on eviction.
//! Without a valid handover the successor starts as after a crash.
//!
//! # A failed transfer, step by step
//!
//! A hands over to B at term 3 and position 70, but the message that starts B's election is lost. A
//! resumes and commits T at position 71. Then A crashes and B wins term 4. B's handover lacks T,
//! and B discards it because the journal ends at 71.
//!
//! # Why a message
//!
//! The successor cannot rebuild the history from the journal. Entries lack conflict classes,
//! checked keys, schema uses, aborts, and the shard's part in transactions that other shards
//! appended. A message needs no disk space and is not archived or replayed. Open votes are finished
//! first, because a decision that was sent to the old leader would not reach a copy of its fence.

use std::sync::Arc;

use protocol::Timestamp;
use protocol::journal::Position;
use serde::{Deserialize, Serialize};

use crate::conflict_history::KeyHistory;
use crate::outcomes::Finished;
use crate::schema_history::TableHistory;

/// The state of a leader at the moment it stepped down.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handover {
    pub(crate) term: u64,
    /// The position of the journal's last entry when the leader stepped down.
    pub(crate) position: Position,
    pub(crate) floor: Timestamp,
    pub(crate) highest_used: Timestamp,
    /// The conflict history, oldest entry first. `outcomes` is also ordered oldest first.
    pub(crate) keys: Vec<KeyHistory>,
    pub(crate) tables: Vec<TableHistory>,
    pub(crate) outcomes: Vec<Finished>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    #[default]
    Inactive,
    Draining,
    /// The adjudicator has stepped down and output its handover for the next leader. It does not
    /// try to lead again until the leader transfer ends.
    SteppedDown,
}

/// An adjudicator's state for planned leader transfers, both as the old leader and as the
/// successor.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Transfer {
    pub(crate) stage: Stage,
    /// The last Raft term in which this adjudicator handed its state over to a successor.
    pub(crate) given_in: Option<u64>,
    /// Whether this adjudicator, when it last became the leader, adopted the previous leader's
    /// conflict history (a `Handover`).
    pub(crate) has_adopted: bool,
    /// The state received from the current leader in a planned leader transfer, kept until this
    /// adjudicator becomes the leader.
    pub(crate) offered: Option<Arc<Handover>>,
    /// Whether this adjudicator, while not the leader, has answered *unknown* when asked for a
    /// transaction's outcome. The asking node then looks for the commit in storage, but only up to
    /// the next leader's floor. So if this adjudicator becomes the next leader, it must set its
    /// floor at or above the timestamps of all earlier commits.
    pub(crate) has_answered_unknown: bool,
}
