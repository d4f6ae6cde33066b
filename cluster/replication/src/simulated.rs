//! Test hooks for this crate's model checker and for the cluster simulator. Both run on one thread,
//! so the hooks are thread-local; a real node never sets them.

use std::cell::Cell;

use archive::history::Verdict;
use archive::stream::{JournalReader, StreamPosition};
use protocol::Timestamp;
use protocol::journal::Position;

/// A deliberate bug that breaks one rule of the protocol, to show that the tests detect the
/// violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// In a switchover, a standby becomes the primary without waiting for the marker. The marker is
    /// the commit with which the old primary stopped writes.
    NoMarker,
    /// Once the old primary has stopped writes for a switchover, it ignores the timeline in other
    /// clusters' announcements. So it does not notice that there is a new primary.
    NoEpochCheck,
    /// A standby mistakes an earlier switchover attempt for the current one. It becomes the primary
    /// when it applies the commit that stopped writes for the earlier attempt.
    AnyMarker,
    /// After a change of primary, a standby must check that it has the rows that the new primary
    /// started from. With this bug, the standby checks only that neither cluster has a write later
    /// than the other's watermark. So it can miss a write that the old primary lost when its data
    /// directory was rolled back. The correct code compares the last writes themselves.
    CrossByTime,
    /// After a change of primary, a standby must check that it has the rows that the new primary
    /// started from. With this bug, the standby compares only the timestamps of the two clusters'
    /// last writes. The correct code also compares `write_digest`.
    CrossByLastWrite,
    /// In a switchover, the old primary does not check that its own journals contain the position
    /// at which the standby took over. It accepts any position that belongs to the same switchover
    /// attempt.
    UncheckedFork,
    /// The primary does not check whether a standby has diverged. It lets the standby continue
    /// streaming from any position that the primary's journals have reached.
    OnlyPositions,
    /// A standby does not store the fact that an operator has removed it.
    ForgetRemoval,
    /// A new primary takes its LSNs from its own timestamps, whatever the old primary's were.
    NoFeedOffset,
    /// A standby combines transactions that it records for the change feed with earlier ones that it
    /// does not record.
    MixedBatches,
    /// A standby applies a change of the catalog in one commit with other transactions, although the
    /// primary has a replication slot.
    SharedCatalogCommit,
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

/// A deliberately faulty check of whether a standby has diverged, for [`Mutation::OnlyPositions`].
/// It tests only that the journals have entries at the standby's positions.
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
