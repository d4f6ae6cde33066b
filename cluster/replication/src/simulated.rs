//! Hooks for the model and the cluster simulator. Both run on one thread, so the hooks are
//! thread-local; a real node never sets them.

use std::cell::Cell;

use archive::history::Verdict;
use archive::stream::{JournalReader, StreamPosition};
use protocol::Timestamp;
use protocol::journal::Position;

/// A deliberate bug that breaks one rule of the protocol, to show that the tests detect the
/// violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// In a switchover, a standby becomes the primary without waiting for the marker.
    NoMarker,
    /// A primary that has stopped writes for a switchover ignores the timeline in another cluster's
    /// announcement.
    NoEpochCheck,
    /// A standby becomes the primary when it applies the marker of an earlier switchover attempt.
    AnyMarker,
    /// A standby treats its checkpoint as equal to a timeline's fork whenever neither of the two
    /// has a write above the other's watermark.
    CrossByTime,
    /// A standby treats its checkpoint as equal to a timeline's fork whenever their last writes
    /// have the same timestamp, without comparing their digests.
    CrossByLastWrite,
    /// A primary that has stopped writes for a switchover accepts any fork that carries its marker,
    /// without checking the fork against its own journals.
    UncheckedFork,
    /// A standby's stream continues from any position that the primary's journals have reached,
    /// without a check that the position is on the primary's history.
    OnlyPositions,
    /// A standby does not store that it was removed.
    ForgetRemoval,
}

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

/// Marks this thread as simulated, so that blocking work runs inline and the simulation stays
/// deterministic. Also enables `mutation`, a deliberate bug that the simulation must detect.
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

/// Checks a standby's stream position in the deliberately faulty way of
/// [`Mutation::OnlyPositions`]: by journal positions alone.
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
