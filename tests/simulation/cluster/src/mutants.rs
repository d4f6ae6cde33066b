//! The deliberate bugs that the simulator must detect.

use std::sync::LazyLock;

use ::coordination::{advisory, collection, notifications, sequences};
use adjudicator::Mutation;
use commit::Mutation as Rule;
use membership::member::hooks::Mutation as Member;

use crate::client::request::Omission;
use crate::coordination;
use crate::world::scenarios::table::CASES;

/// A deliberate bug, which the checkers must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Deliberate bug: the adjudicator skips one of its protocol rules.
    Adjudicator(Mutation),
    /// Deliberate bug: a transaction uses its node's watermark as its snapshot, so it can miss
    /// commits that other nodes have acknowledged.
    LocalSnapshot,
    /// Deliberate bug: a transaction shows the commits of its snapshot before they are past.
    SkipSnapshotWait,
    /// Deliberate bug: a restarted replica skips a journal entry during replay.
    SkipAfterRestart,
    /// Deliberate bug: an fsync succeeds without persisting the data.
    DiskLies,
    /// Deliberate bug: each commit request omits the given part.
    Request(Omission),
    /// Deliberate bug: the crossbar advances the watermark without waiting for the closed timestamp
    /// of the highest-numbered journal.
    IgnoreOneJournal,
    /// Deliberate bug: the crossbar waits for no journal, so entries are merged in arrival order.
    MergeByArrival,
    /// Deliberate bug: garbage collection removes a row version that reads still need.
    CollectTooMuch,
    /// Deliberate bug: a commit whose outcome is unknown is sent again as a new transaction.
    RetryUnknown,
    /// Deliberate bug: a scan loses the last row of each page of results.
    SkipAtPage,
    /// Deliberate bug: a restarted node applies deltas twice.
    ApplyAgain,
    Replication(replication::simulated::Mutation),
    Membership(membership::member::hooks::Mutation),
    Moves(storage::moves::Mutation),
    Commit(commit::Mutation),
    Reads(commit::Mutation),
    Pending(commit::Mutation),
    Journal(journal::Mutation),
    Advisory(advisory::Mutation),
    Collection(collection::Mutation),
    Locks(locks::Mutation),
    Notifications(notifications::Mutation),
    Sequences(sequences::Mutation),
    /// The position of a bug in [`coordination::bugs`].
    Coordination(usize),
}

impl Mutant {
    /// The scenario that detects the bug. Otherwise the fault mix that reaches the mutated code, if
    /// the rotation seldom does.
    pub fn mix(self) -> Option<&'static str> {
        if let Some((_, scenario, _)) = CASES.iter().find(|(mutant, ..)| *mutant == self) {
            return Some(scenario.name);
        }
        match self {
            Mutant::Membership(Member::SkipWaitForVoters) => Some("old-copies"),
            Mutant::Membership(Member::RemoveVoterFirst) => None,
            Mutant::Membership(Member::DropBeforeCopy | Member::LeaveBeforeCopy) => Some("grow"),
            Mutant::Moves(storage::moves::Mutation::ReadsTooFewSlots) => Some("tenants"),
            Mutant::Membership(_) | Mutant::Moves(_) => Some("gains"),
            Mutant::Adjudicator(
                Mutation::PrepareBesideRows
                | Mutation::PrepareWithoutRoom
                | Mutation::ResendLargeRequest,
            ) => Some("transit"),
            Mutant::Reads(_) => Some("clocks"),
            Mutant::Pending(_) => Some("distant"),
            Mutant::Coordination(number) => coordination::bugs().nth(number).map(|bug| bug.plan),
            _ => None,
        }
    }

    /// Activates a bug that the production code keeps for each thread. The plan carries the others.
    pub(crate) fn inject(self) {
        match self {
            Mutant::Moves(mutation) => storage::moves::Mutation::inject(Some(mutation)),
            Mutant::Commit(mutation) | Mutant::Reads(mutation) | Mutant::Pending(mutation) => {
                mutation.inject();
            }
            Mutant::Journal(mutation) => mutation.inject(),
            Mutant::Advisory(mutation) => mutation.inject(),
            Mutant::Collection(mutation) => mutation.inject(),
            Mutant::Locks(mutation) => mutation.inject(),
            Mutant::Notifications(mutation) => mutation.inject(),
            Mutant::Sequences(mutation) => mutation.inject(),
            Mutant::Coordination(number) => {
                coordination::bugs().skip(number).take(1).for_each(|bug| (bug.inject)());
            }
            _ => {}
        }
    }
}

/// The mutants (deliberate bugs) that this simulator is tested with, each with its description.
///
/// The model checker has further mutants of the adjudicator.
pub static MUTANTS: LazyLock<Vec<(&str, Mutant)>> = LazyLock::new(|| {
    let bugs = coordination::bugs().enumerate();
    let bugs = bugs.map(|(number, bug)| (bug.description, Mutant::Coordination(number)));
    DESCRIBED.iter().copied().chain(bugs).collect()
});

const DESCRIBED: &[(&str, Mutant)] = &[
    (
        "commit acknowledged before it is durable",
        Mutant::Adjudicator(Mutation::AcknowledgeBeforeDurable),
    ),
    ("written keys are not checked", Mutant::Adjudicator(Mutation::SkipWriteCheck)),
    ("closed timestamps ignore pending appends", Mutant::Adjudicator(Mutation::CloseOverInFlight)),
    ("votes set no fences", Mutant::Adjudicator(Mutation::DropFence)),
    ("a new leader forgets the floor", Mutant::Adjudicator(Mutation::ForgetFloor)),
    ("commits exceed tau_max", Mutant::Adjudicator(Mutation::IgnoreTauMax)),
    ("replicas do not wait for the last journal", Mutant::IgnoreOneJournal),
    ("fsync does not persist data", Mutant::DiskLies),
    ("keys of unique names are not adjudicated", Mutant::Request(Omission::UniqueKeys)),
    ("adjudicators forget what they decided", Mutant::Adjudicator(Mutation::ForgetOutcomes)),
    ("timestamps are issued twice", Mutant::Adjudicator(Mutation::ReuseTimestamp)),
    ("the collector removes a version that reads still need", Mutant::CollectTooMuch),
    ("an unknown commit is sent again as a new one", Mutant::RetryUnknown),
    ("requests omit schema dependencies", Mutant::Request(Omission::Definitions)),
    ("a replica that comes back skips an entry", Mutant::SkipAfterRestart),
    ("snapshots use the local watermark", Mutant::LocalSnapshot),
    ("journals are merged by arrival", Mutant::MergeByArrival),
    ("checked keys are not sent", Mutant::Request(Omission::Checks)),
    ("a scan loses a row where a page ends", Mutant::SkipAtPage),
    ("setting a counter does not conflict with adding to it", Mutant::Request(Omission::Sets)),
    ("deltas are applied twice after a restart", Mutant::ApplyAgain),
    (
        "a standby continues wherever the journals reach its position",
        Mutant::Replication(replication::simulated::Mutation::OnlyPositions),
    ),
    ("closed timestamps exceed the ceiling", Mutant::Adjudicator(Mutation::CloseAboveCeiling)),
    (
        "a witness does not store its journal positions",
        Mutant::Membership(membership::member::hooks::Mutation::WitnessSkipsPositions),
    ),
    (
        "a silent voter is removed before its replacement is added",
        Mutant::Membership(membership::member::hooks::Mutation::RemoveVoterFirst),
    ),
    (
        "a slot is dropped before it has been copied",
        Mutant::Membership(membership::member::hooks::Mutation::DropBeforeCopy),
    ),
    (
        "a leaving node is removed before its slots have been copied",
        Mutant::Membership(membership::member::hooks::Mutation::LeaveBeforeCopy),
    ),
    (
        "a stream omits the commits that have no rows for its node",
        Mutant::Membership(membership::member::hooks::Mutation::OmitFilteredCommits),
    ),
    (
        "a gain relies on entries that were filtered before it began",
        Mutant::Membership(membership::member::hooks::Mutation::KeepNarrowEntries),
    ),
    (
        "trimming ignores the nodes that follow by stream",
        Mutant::Membership(membership::member::hooks::Mutation::TrimIgnoresFollowers),
    ),
    (
        "trimming ignores the readers on nodes without a log",
        Mutant::Membership(membership::member::hooks::Mutation::TrimIgnoresReaders),
    ),
    (
        "an empty remote read counts as the end of the journal",
        Mutant::Membership(membership::member::hooks::Mutation::TrustEmptyRead),
    ),
    (
        "a gain applies writes beyond its cursor",
        Mutant::Moves(storage::moves::Mutation::AppliesBeyondCursor),
    ),
    (
        "a gain discards writes below its cursor",
        Mutant::Moves(storage::moves::Mutation::DiscardsBelowCursor),
    ),
    (
        "a page is read at the donor's watermark",
        Mutant::Moves(storage::moves::Mutation::ReadsAtDonorTime),
    ),
    (
        "the commits that arrive during a page are not replayed",
        Mutant::Moves(storage::moves::Mutation::SkipsReplay),
    ),
    (
        "a cursor is stored apart from its page",
        Mutant::Moves(storage::moves::Mutation::StoresCursorApart),
    ),
    (
        "a gained slot is read below its first complete timestamp",
        Mutant::Moves(storage::moves::Mutation::ReadsBelowSince),
    ),
    (
        "a gained slot is reported before it is durable",
        Mutant::Moves(storage::moves::Mutation::ReportsBeforeDurable),
    ),
    (
        "a former voter forgets its vote",
        Mutant::Membership(membership::member::hooks::Mutation::ForgetVote),
    ),
    ("reads ignore the blocks of a published transaction", Mutant::Commit(Rule::HidePublished)),
    ("reads show the rows that are inserted in place", Mutant::Commit(Rule::ShowInserted)),
    ("commits do not check the fences of their tables", Mutant::Commit(Rule::NoFence)),
    ("commits ignore a prepared transaction", Mutant::Commit(Rule::IgnorePrepared)),
    (
        "a large transaction ignores another prepared one",
        Mutant::Commit(Rule::PrepareBesideAnother),
    ),
    ("a large transaction is not validated", Mutant::Commit(Rule::SkipValidation)),
    (
        "a key is written before its redo block is resolved",
        Mutant::Commit(Rule::WriteBeforeResolve),
    ),
    ("a key is written before its undo block is resolved", Mutant::Commit(Rule::WriteBeforeUndo)),
    ("two large transactions overlay one key", Mutant::Commit(Rule::PublishBeforeResolve)),
    ("a block can be resolved twice", Mutant::Commit(Rule::ResolveTwice)),
    ("an aborted transaction can be published", Mutant::Commit(Rule::PublishAfterAbort)),
    ("an aborted transaction goes on staging and inserting", Mutant::Commit(Rule::StepAfterAbort)),
    ("rows are inserted in place before validation", Mutant::Commit(Rule::InsertUnvalidated)),
    ("overlapping steps do not conflict with an abort", Mutant::Commit(Rule::UncheckedStep)),
    ("a step that has failed is not repeated", Mutant::Commit(Rule::ForgetFailedStep)),
    ("a transaction is published with steps in flight", Mutant::Commit(Rule::PublishBeforeSteps)),
    ("revalidation ignores changed keys", Mutant::Commit(Rule::IgnoreChangedKeys)),
    ("revalidation ignores the deletion of a shared key", Mutant::Commit(Rule::IgnoreDeletedKeys)),
    ("revalidation ignores ranges", Mutant::Commit(Rule::IgnoreRanges)),
    ("revalidation ignores gaps", Mutant::Commit(Rule::IgnoreGaps)),
    ("revalidation ignores logged locks", Mutant::Commit(Rule::IgnoreLoggedLocks)),
    ("revalidation ignores changed definitions", Mutant::Commit(Rule::IgnoreLoggedDefinitions)),
    (
        "revalidation ignores the locks of large transactions",
        Mutant::Commit(Rule::IgnorePublishedLocks),
    ),
    ("revalidation of DDL ignores the rows", Mutant::Commit(Rule::IgnoreTableRows)),
    ("revalidation ignores a switchover", Mutant::Commit(Rule::IgnoreRoleChange)),
    ("a cursor sees rows that are committed ahead later", Mutant::Commit(Rule::ReadLaterBatches)),
    (
        "a statement forgets the rows that it committed ahead",
        Mutant::Commit(Rule::IgnoreInsertsInBatches),
    ),
    (
        "a moved snapshot hides the deletion of rows that were committed ahead",
        Mutant::Commit(Rule::NoProbe),
    ),
    (
        "a commit does not lock the rows that it committed ahead",
        Mutant::Commit(Rule::CommitWithoutLock),
    ),
    (
        "the garbage collector does not lock the rows that it deletes",
        Mutant::Commit(Rule::ReclaimWithoutLock),
    ),
    ("a commit with an unknown outcome is submitted again", Mutant::Commit(Rule::ResubmitUnknown)),
    (
        "a status query reports an abort without recording it",
        Mutant::Commit(Rule::AbortWithoutRecord),
    ),
    (
        "a reply does not wait for the writes that it shows",
        Mutant::Reads(Rule::ReplyBeforeReadsArePast),
    ),
    ("a reply waits only for the first key of a range", Mutant::Reads(Rule::NoteOnlyStartOfRange)),
    ("a snapshot of bounded staleness counts as past", Mutant::Reads(Rule::StaleSnapshotIsPast)),
    (
        "a range is read only from the slot of its first key",
        Mutant::Moves(storage::moves::Mutation::ReadsTooFewSlots),
    ),
    (
        "a node that has lost entries votes for a shorter log",
        Mutant::Journal(journal::Mutation::VoteWithShortLog),
    ),
    (
        "a node that has lost entries campaigns",
        Mutant::Journal(journal::Mutation::CampaignWithShortLog),
    ),
    ("a damaged last write counts as torn", Mutant::Journal(journal::Mutation::LastWriteIsTorn)),
    (
        "the end file counts as exact after a power loss",
        Mutant::Journal(journal::Mutation::TrustEndFile),
    ),
    (
        "a restart forgets which entries are lost",
        Mutant::Journal(journal::Mutation::ForgetMissingEntries),
    ),
    ("a vote is lost with the WAL", Mutant::Journal(journal::Mutation::ForgetLostVote)),
    ("a doubt about entries is never settled", Mutant::Journal(journal::Mutation::DoubtForever)),
    (
        "the log is not checked against storage",
        Mutant::Journal(journal::Mutation::SkipStorageCheck),
    ),
    ("a stored entry is needed at a start", Mutant::Journal(journal::Mutation::IgnoreOutline)),
    (
        "a start discards the entries after a damaged one",
        Mutant::Journal(journal::Mutation::DiscardKeptEntries),
    ),
    ("a hole is not fetched", Mutant::Journal(journal::Mutation::LeaveHoles)),
    ("only a leader repairs a log", Mutant::Journal(journal::Mutation::WaitForLeader)),
    ("a lost entry blocks a member for good", Mutant::Journal(journal::Mutation::NeverAbandon)),
    (
        "an old copy ignores its peers' entries",
        Mutant::Journal(journal::Mutation::IgnorePeerEntries),
    ),
    ("a restart forgets the peers' entries", Mutant::Journal(journal::Mutation::ForgetPeerEntries)),
    ("any follower's log may revert", Mutant::Journal(journal::Mutation::AllowAnyReversion)),
    (
        "an old copy is noticed only at its start",
        Mutant::Membership(membership::member::hooks::Mutation::IgnoreLogReports),
    ),
    (
        "a start does not wait for all voters",
        Mutant::Membership(membership::member::hooks::Mutation::SkipWaitForVoters),
    ),
    (
        "the only voter follows another leader",
        Mutant::Journal(journal::Mutation::FollowAsOnlyVoter),
    ),
    ("a learner counts itself towards a quorum", Mutant::Journal(journal::Mutation::CountLearner)),
    ("a read does not wait for pending writes", Mutant::Pending(Rule::IgnorePendingWrites)),
    (
        "a scan waits only for pending writes of its first key",
        Mutant::Pending(Rule::IgnorePendingWritesInRange),
    ),
    ("prepares overtake the rows", Mutant::Adjudicator(Mutation::PrepareBesideRows)),
    ("shards vote while a ceiling is late", Mutant::Adjudicator(Mutation::PrepareWithoutRoom)),
    ("shards vote after their room is gone", Mutant::Adjudicator(Mutation::TrustEarlierRoom)),
    ("rows in transit are sent again", Mutant::Adjudicator(Mutation::ResendLargeRequest)),
    ("index ranges ignore unchecked entries", Mutant::Adjudicator(Mutation::IgnoreIndexEntries)),
    ("index ranges ignore forgotten entries", Mutant::Adjudicator(Mutation::IgnoreEntryFloor)),
    ("index ranges ignore staged entries", Mutant::Commit(Rule::IgnoreStagedEntries)),
    ("storage is set aside before it is copied", Mutant::Membership(Member::SetAsideBeforeCopy)),
    ("a copy of storage is not read back", Mutant::Membership(Member::SkipReadBack)),
    (
        "storage is replaced although some slots were not supplied",
        Mutant::Membership(Member::IgnoreUnreadSlots),
    ),
    ("the log is trimmed past a copy in progress", Mutant::Membership(Member::TrimDuringCopy)),
    ("a node's limit on commits is not published", Mutant::Membership(Member::HideCommitLimit)),
    (
        "a node with a bad block trims past an absent donor",
        Mutant::Membership(Member::TrimPastDonor),
    ),
    (
        "storage is replaced by a copy that does not reach the log",
        Mutant::Membership(Member::AcceptOldCopy),
    ),
    ("a node that waits for a copy supplies no ranges", Mutant::Membership(Member::WithholdRanges)),
    ("a node that joins again deletes its rows", Mutant::Membership(Member::DeleteRowsAtRejoin)),
    ("the holder of lost commits joins again", Mutant::Membership(Member::RejoinWithLostCommits)),
    ("the holder of lost commits starts again", Mutant::Membership(Member::IgnoreLostCommitsMark)),
    ("lost commits are not recorded", Mutant::Membership(Member::SkipLossRecord)),
    ("a restart ends the alert about lost commits", Mutant::Membership(Member::ClearLossAtStart)),
    ("the only voter ignores an unknown member", Mutant::Membership(Member::IgnoreUnknownMembers)),
    ("an old copy that was noticed starts again", Mutant::Membership(Member::IgnoreOutdatedMark)),
    (
        "a node ignores that its commits were replaced",
        Mutant::Journal(journal::Mutation::IgnoreReplacedCommits),
    ),
    ("entries with the same id count as equal", Mutant::Journal(journal::Mutation::TrustEntryIds)),
    ("a snapshot does not wait for its commits", Mutant::SkipSnapshotWait),
    (
        "advisory: each node aborts a member of a deadlock",
        Mutant::Advisory(advisory::Mutation::AbortWholeCycle),
    ),
    (
        "a nested statement may miss the commit of a lock's earlier holder",
        Mutant::Collection(collection::Mutation::IgnoreNestedSnapshot),
    ),
    (
        "LISTEN starts at the watermark",
        Mutant::Notifications(notifications::Mutation::ListenFromWatermark),
    ),
    (
        "nextval does not wait for a pending setval",
        Mutant::Sequences(sequences::Mutation::IgnorePendingEpoch),
    ),
    (
        "advisory: a session commits after its lease is revoked",
        Mutant::Advisory(advisory::Mutation::CommitWithoutLease),
    ),
    (
        "advisory: a try does not wait for a pending release",
        Mutant::Advisory(advisory::Mutation::IgnorePendingRelease),
    ),
    (
        "advisory: a commit does not wait for a pending revocation",
        Mutant::Advisory(advisory::Mutation::IgnorePendingRevocation),
    ),
    (
        "a lock table serves a request that arrives after its release",
        Mutant::Locks(locks::Mutation::ServeReleased),
    ),
    (
        "a lock counts as busy after its holder's COMMIT was acknowledged",
        Mutant::Locks(locks::Mutation::IgnoreCommits),
    ),
    (
        "a node does not verify that its waiters are still queued",
        Mutant::Locks(locks::Mutation::TrustWakes),
    ),
    (
        "an allocator trusts its watermark",
        Mutant::Sequences(sequences::Mutation::ServeWithoutSnapshot),
    ),
    (
        "an allocator ignores a pending reservation",
        Mutant::Sequences(sequences::Mutation::IgnorePendingReservation),
    ),
];
