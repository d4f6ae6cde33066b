//! Hooks for the model and the cluster simulator. Both run on one thread, so the hooks are
//! thread-local; a real node never sets them.

use std::cell::Cell;

use archive::history::Verdict;
use archive::stream::{JournalReader, StreamPosition};
use protocol::Timestamp;
use protocol::journal::Position;

/// A deliberate bug, which shows that the tests detect the loss of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A standby takes over without waiting for the marker.
    NoMarker,
    /// A switching primary ignores the timeline of an announcement.
    NoEpochCheck,
    /// A standby takes over at the marker of an earlier attempt.
    AnyMarker,
    /// A standby treats its checkpoint as equal to a fork whenever neither has a write after the
    /// other's watermark.
    CrossByTime,
    /// A standby treats its checkpoint as equal to a fork whenever their last writes are equal,
    /// without comparing their digests.
    CrossByLastWrite,
    /// A switching primary accepts a fork with its marker, without checking the fork against its
    /// journals.
    UncheckedFork,
    /// A stream continues wherever the journals reach its position.
    OnlyPositions,
    /// A standby does not store that it was removed.
    ForgetRemoval,
}

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

/// Makes this thread run blocking work inline, which keeps a run deterministic, and enables the
/// mutation.
pub fn enter(mutation: Option<Mutation>) {
    IS_SIMULATED.set(true);
    MUTATION.set(mutation);
}

pub(crate) fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

pub(crate) fn is_mutated(mutation: Mutation) -> bool {
    MUTATION.get() == Some(mutation)
}

/// The history check of [`Mutation::OnlyPositions`].
pub(crate) fn compare_positions(
    position: &StreamPosition,
    journals: &dyn JournalReader,
    applied: Timestamp,
) -> Verdict {
    let has_entry = |(journal, at): (&_, &Position)| {
        at.0 == 0 || journals.read(*journal, Position(at.0 - 1)).is_ok_and(|read| !read.is_empty())
    };
    match applied >= position.watermark && position.positions.iter().all(has_entry) {
        true => Verdict::Continues,
        false => Verdict::Behind,
    }
}
