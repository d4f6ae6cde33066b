//! What the model and the cluster simulator change in this crate. Both run on one thread; a node changes nothing.

use std::cell::Cell;

use archive::history::Verdict;
use archive::stream::{JournalReader, StreamPosition};
use protocol::Timestamp;
use protocol::journal::Position;

/// A rule that a test leaves out, to show that it notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    NoMarker,
    /// A switching primary does not look at the timeline of an announcement.
    NoEpochCheck,
    /// The marker of an earlier attempt counts.
    AnyMarker,
    /// A checkpoint has the rows of a fork if neither has a write after the other's watermark.
    CrossByTime,
    /// A checkpoint has the rows of a fork if their last writes are equal, whatever their digests.
    CrossByLastWrite,
    /// A switching primary accepts a fork with its marker, without checking the fork against its journals.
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

/// From now on this thread does blocking work itself, which keeps a run deterministic, and applies the mutation.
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
