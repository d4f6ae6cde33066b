//! The interface of a journal: one shard's replicated log of committed transactions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::identity::JournalId;
use crate::time::Timestamp;
use crate::transaction::DecidedTransaction;

/// The index of an entry in its journal.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Position(pub u64);

/// A journal entry. It holds only final decisions, and is never undone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum JournalEntry {
    /// Transactions in ascending `tau_commit`, all above the journal's earlier commits.
    Transactions(Vec<DecidedTransaction>),
    /// Raises the ceiling. The journal's leader may not close a timestamp above the ceiling, or
    /// permit one in a vote (`docs/internals/commit-protocol.md`).
    Ceiling(Timestamp),
}

/// Why an append did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JournalError {
    /// This node does not lead the journal: nothing was appended.
    NotLeader { leader: Option<u64> },
    /// The disk is full: nothing was appended (53100).
    Full,
    /// The append queue is full: nothing was appended.
    Overloaded,
    /// The entry may or may not be committed.
    Unknown { reason: String },
    /// The journal has stopped permanently.
    Closed { reason: String },
}

/// A future that a trait object can return.
pub type BoxFuture<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

/// One replicated journal.
///
/// Contract:
///
/// - One caller's appends enter the journal in call order, even if several are in flight.
/// - After a call to `lead`, appends are accepted only in the term that it last returned. So a
///   leader that was deposed and reelected cannot append with stale state.
/// - `Ok` means durable on a quorum. Dropping the future does not cancel the append.
/// - Each durable entry is delivered to the [`JournalSink`] in position order, exactly once per
///   process. After a restart, delivery resumes after the position that the sink asked for.
pub trait Journal: Send + Sync {
    fn id(&self) -> JournalId;

    fn append(&self, entry: Arc<JournalEntry>) -> BoxFuture<Result<Position, JournalError>>;

    /// Waits until this node is the leader and has caught up: every entry of an earlier term has
    /// been delivered to the crossbar, or is held back only by the crossbar's back-pressure. The
    /// adjudicator derives its floor (the oldest snapshot that it accepts) from the result.
    fn lead(&self) -> BoxFuture<Result<Leadership, JournalError>>;
}

/// The journal's state at the start of a leader's term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Leadership {
    pub term: u64,
    /// The journal's ceiling: no timestamp above this one was ever closed.
    pub ceiling: Timestamp,
    /// No transaction was ever committed in this journal with a timestamp above this one.
    pub last_commit: Timestamp,
    /// The position of the last journal entry from before this Raft term.
    pub position: Position,
}

/// Receives durable entries. It is called from the journal's task, so it must be quick and must not
/// block.
pub trait JournalSink: Send + Sync {
    fn deliver(&self, journal: JournalId, entries: Vec<(Position, Arc<JournalEntry>)>);

    /// Applies back-pressure: returns a future if this receiver has buffered too many of
    /// `journal`'s entries. The future resolves when there is room again; until then, committed
    /// entries stay in the log. Appends and elections do not wait for the receiver.
    fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        let _ = journal;
        None
    }

    /// Announces that the entry after `delivered` has no commit below `tau`, and resolves when the commits
    /// of all journals below `tau` are applied. Until then, a large entry can stay in the log.
    fn announce(&self, journal: JournalId, delivered: Position, tau: Timestamp) -> BoxFuture<()> {
        let _ = (journal, delivered, tau);
        Box::pin(std::future::ready(()))
    }

    /// Reports that the entries in `(from, to]` will never be delivered to this node, because they
    /// were trimmed and a Raft snapshot has replaced them.
    fn skipped(&self, journal: JournalId, from: Position, to: Position);
}
