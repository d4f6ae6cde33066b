//! Hooks through which a test can observe a node, lower its limits or inject a bug.

use std::sync::Arc;

use crossbar::Crossbar;
use journal::{Entries, JournalConfig};
use protocol::adjudication::TimestampCloser;
use protocol::journal::{JournalSink, Position};
use protocol::slots::SlotSet;
use protocol::{JournalId, Timestamp};

/// An internal event that is reported to the simulator's checkers.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    AcknowledgedFromDelivery,
    CommitInDoubt,
    DoubtResolved,
    Trimmed {
        journal: JournalId,
        position: Position,
    },
    /// Entries from a journal stream were delivered.
    Streamed {
        is_from_leader: bool,
    },
    /// A former member of a journal has removed its log.
    LogRemoved,
    RemoteJournalRead,
    /// The answer of `peer` to the start check is durable.
    StartChecked {
        peer: u64,
    },
    /// A gain has asked for the rows of `slots` as of `tau`.
    PageRequested {
        slots: SlotSet,
        tau: Timestamp,
    },
    /// A donor's page was not the one that the gain had asked for.
    PageInvalid(&'static str),
}

/// A deliberate bug, to show that the checkers catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Injected bug: when a witness (a node that stores no rows) skips a transaction, it does not
    /// record how far it has read in each journal.
    WitnessSkipsPositions,
    /// Injected bug: an unresponsive voter is removed in one configuration change and its
    /// replacement added in the next, instead of swapping them in one change.
    RemoveVoterFirst,
    /// Injected bug: a slot is taken from a node as soon as it is assigned to another one.
    DropBeforeCopy,
    /// Injected bug: a leaving node is removed before its slots have been copied.
    LeaveBeforeCopy,
    /// Injected bug: a journal stream leaves out the commits that have no rows for its receiver.
    OmitFilteredCommits,
    /// Injected bug: a gain relies on entries that were filtered before it began.
    KeepNarrowEntries,
    /// Injected bug: trimming waits only for the members of the Raft group.
    TrimIgnoresFollowers,
    /// Injected bug: trimming ignores what the readers on other nodes still need.
    TrimIgnoresReaders,
    /// Injected bug: any member's empty answer counts as the end of the journal.
    TrustEmptyRead,
    /// Injected bug: a former voter removes its vote together with its log.
    ForgetVote,
    /// Injected bug: a running node does not compare its logs with its peers' reports.
    IgnoreLogReports,
    /// Injected bug: a node that is to wait for all voters does not.
    SkipWaitForVoters,
    /// Injected bug: the only voter ignores a member that it has never admitted.
    IgnoreUnknownMembers,
    /// Injected bug: a directory that is marked as an old copy starts.
    IgnoreOutdatedMark,
    /// Injected bug: a node whose commits were replaced takes itself for corrupt, and so joins again.
    RejoinWithLostCommits,
    /// Injected bug: a directory that is marked as having lost commits starts.
    IgnoreLostCommitsMark,
    /// Injected bug: a peer acknowledges the report of lost commits, but does not commit it.
    SkipLossRecord,
    /// Injected bug: a node's start ends the alert about lost commits.
    ClearLossAtStart,
    /// Injected bug: storage is set aside before its replacement is fetched.
    SetAsideBeforeCopy,
    /// Injected bug: a copy replaces storage without having been read back.
    SkipReadBack,
    /// Injected bug: a copy replaces storage although no source has supplied some of the slots.
    IgnoreUnreadSlots,
    /// Injected bug: a copy replaces storage although it does not reach the log.
    AcceptOldCopy,
    /// Injected bug: a node that copies its rows trims the entries that follow the copy.
    TrimDuringCopy,
    /// Injected bug: a node with a bad block trims its log past an absent donor.
    TrimPastDonor,
    /// Injected bug: a node that waits for a copy supplies no ranges to its peers' repairs.
    WithholdRanges,
    /// Injected bug: a node that joins again deletes its rows, and fetches new ones.
    DeleteRowsAtRejoin,
    /// Injected bug: a node does not publish the largest commit that it can hold.
    HideCommitLimit,
}

/// The simulator's hooks. The default implementations leave the node unchanged.
pub trait Hooks: Send + Sync {
    fn journal_config(&self, config: JournalConfig) -> JournalConfig {
        config
    }

    fn adjudicator_config(&self) -> adjudicator::Config {
        adjudicator::Config::default()
    }

    /// Whether the thread that receives a small commit may apply it to storage.
    fn delivers_inline(&self) -> bool {
        true
    }

    /// The sink that journals deliver their entries to.
    fn journal_sink(&self, crossbar: Arc<Crossbar>) -> Arc<dyn JournalSink> {
        crossbar
    }

    /// Returns the object that the crossbar calls to have timestamps closed. By default this is
    /// `adjudicators` itself; a test can wrap it.
    fn closed_timestamps(
        &self,
        adjudicators: Arc<dyn TimestampCloser>,
    ) -> Arc<dyn TimestampCloser> {
        adjudicators
    }

    /// The size of a page of slots that this node gains, and of a step of deleting dropped ones.
    fn slot_page_bytes(&self, normal: usize) -> usize {
        normal
    }

    /// Whether a gain copies the old versions that do not fit into a page.
    fn pages_history(&self) -> bool {
        true
    }

    /// The peers that the start check reaches.
    fn peers_at_start(&self, all: Vec<u64>) -> Vec<u64> {
        all
    }

    /// Whether storage has a bad block. Only storage in files can have `found` one.
    fn has_bad_block(&self, found: bool) -> bool {
        found
    }

    fn mutation(&self) -> Option<Mutation> {
        None
    }

    fn observe(&self, _event: Event) {}

    /// Shows the entries that this node is about to filter for a journal stream.
    fn observe_streamed(&self, _journal: JournalId, _entries: &Entries) {}
}
