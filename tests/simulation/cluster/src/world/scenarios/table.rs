//! Lists the scenarios, and the mutants that each must detect.

use ::coordination::advisory::Mutation as Advisory;
use ::coordination::collection::Mutation::IgnoreNestedSnapshot;
use ::coordination::notifications::Mutation::ListenFromWatermark;
use ::coordination::sequences::Mutation as Sequence;
use adjudicator::Mutation as Shard;
use commit::Mutation as Rule;
use journal::Mutation as Log;
use locks::Mutation as Lock;
use membership::member::hooks::Mutation as Member;
use replication::simulated::Mutation::OnlyPositions;
use storage::moves::Mutation as Move;

use super::{
    Scenario, adjudication, commits, distant, gains, members, old_copies, rows, short_logs,
    wal_repair, workload,
};
use crate::Mutant::{self, Adjudicator, Commit, Journal, Membership, Request};
use crate::client::request::Omission;
use crate::coordination::{advisory, collection, notifications, sequences, waits};
use crate::large::scenarios::{index_ranges, outcomes, revalidation, staged};
use crate::world::standbys;

/// Each mutant, with its scenario and the start of the fault that a run must report.
#[rustfmt::skip]
pub const CASES: &[(Mutant, &Scenario, &str)] = &[
    (Membership(Member::SetAsideBeforeCopy), &rows::REPLACE_STORAGE, "Scenario: storage is set aside although no node supplies a copy"),
    (Membership(Member::IgnoreUnreadSlots), &rows::REPLACE_STORAGE, "Scenario: storage is set aside although no node supplies half"),
    (Membership(Member::SkipReadBack), &rows::REPLACE_STORAGE, "Scenario: storage is set aside although the copy cannot be read"),
    (Membership(Member::TrimDuringCopy), &rows::REPLACE_STORAGE, "Scenario: a slow copy does not replace"),
    (Membership(Member::HideCommitLimit), &rows::LAGGING_DONOR, "Scenario: commits may be too large"),
    (Membership(Member::TrimPastDonor), &rows::LAGGING_DONOR, "Scenario: a node with a bad block trims"),
    (Membership(Member::AcceptOldCopy), &rows::LAGGING_DONOR, "Scenario: storage is set aside although the copy does not reach"),
    (Membership(Member::WithholdRanges), &rows::LAGGING_DONOR, "Scenario: a node that waits for a copy supplies no"),
    (Membership(Member::DeleteRowsAtRejoin), &rows::REJOIN, "Scenario: a node does not join again"),

    (Membership(Member::RejoinWithLostCommits), &commits::LOST_COMMITS, "Scenario: the holder of lost commits joins"),
    (Membership(Member::IgnoreLostCommitsMark), &commits::LOST_COMMITS, "Scenario: the holder of lost commits starts"),
    (Membership(Member::SkipLossRecord), &commits::LOST_COMMITS, "Scenario: lost commits raise no alert"),
    (Membership(Member::ClearLossAtStart), &commits::LOST_COMMITS, "Scenario: the alert about lost commits ends"),
    (Journal(Log::IgnoreReplacedCommits), &commits::LOST_COMMITS, "Scenario: the holder of lost commits"),
    (Journal(Log::TrustEntryIds), &commits::REUSED_TERM, "Scenario: the holder of lost commits"),
    (Membership(Member::IgnoreUnknownMembers), &commits::FIRST_COPY, "Scenario: an old copy runs as a second"),
    (Membership(Member::IgnoreOutdatedMark), &commits::FIRST_COPY, "Scenario: an old copy starts again"),

    (Journal(Log::IgnorePeerEntries), &old_copies::TOLD_COPY, "Scenario: a leader lacks"),
    (Journal(Log::ForgetPeerEntries), &old_copies::TOLD_COPY, "Scenario: a leader lacks"),
    (Journal(Log::AllowAnyReversion), &old_copies::UNCHECKED_COPY, "Scenario: an old copy is given"),
    (Membership(Member::IgnoreLogReports), &old_copies::UNCHECKED_COPY, "Scenario: a running old copy"),
    (Journal(Log::FollowAsOnlyVoter), &old_copies::ONLY_VOTER, "Scenario: a copy of the only voter follows"),
    (Journal(Log::CountLearner), &distant::LEADER_AND_LEARNER, "Scenario: a learner commits"),
    (Mutant::Moves(Move::SkipsReplay), &gains::COMMITS_DURING_PAGES, "Replicas"),
    (Mutant::Moves(Move::StoresCursorApart), &gains::CRASHES_BETWEEN_PAGES, "Replicas"),
    (Membership(Member::WitnessSkipsPositions), &members::IDLE_WITNESS, "Trimming"),
    (Mutant::Replication(OnlyPositions), &standbys::ROLLED_BACK_PRIMARY, "History"),

    (Journal(Log::VoteWithShortLog), &short_logs::LOST_ENTRIES, "Scenario: a leader lacks lost entries"),
    (Journal(Log::CampaignWithShortLog), &short_logs::LOST_ENTRIES, "Scenario: a leader lacks lost entries"),
    (Journal(Log::ForgetMissingEntries), &short_logs::LOST_ENTRIES, "Scenario: a restart forgets"),
    (Journal(Log::LastWriteIsTorn), &short_logs::DAMAGED_LAST_WRITE, "Scenario: a leader lacks"),
    (Journal(Log::TrustEndFile), &short_logs::LOST_SEGMENT, "Scenario: a leader lacks"),
    (Journal(Log::ForgetLostVote), &short_logs::LOST_SEGMENT, "Election"),
    (Journal(Log::DoubtForever), &short_logs::TORN_WRITE, "Scenario: a torn write prevents"),
    (Journal(Log::DiscardKeptEntries), &wal_repair::TWO_DAMAGED_LOGS, "Scenario: two damaged logs"),
    (Journal(Log::WaitForLeader), &wal_repair::TWO_DAMAGED_LOGS, "Scenario: two damaged logs"),
    (Journal(Log::LeaveHoles), &wal_repair::HOLE, "Scenario: a hole is not filled"),
    (Journal(Log::NeverAbandon), &wal_repair::ENTRY_WITHOUT_COPY, "Scenario: a lost entry blocks"),
    (Journal(Log::SkipStorageCheck), &wal_repair::LOST_WAL, "Scenario: a single node starts"),
    (Journal(Log::IgnoreOutline), &wal_repair::DAMAGED_STORED_ENTRY, "Damage: node 1 cannot repair itself"),

    (Commit(Rule::HidePublished), &staged::UNRESOLVED_BLOCK, "Rows"),
    (Commit(Rule::WriteBeforeResolve), &staged::UNRESOLVED_BLOCK, "Rows"),
    (Commit(Rule::ResolveTwice), &staged::LATE_RESOLUTION, "Rows"),
    (Commit(Rule::PublishBeforeResolve), &staged::TWO_PUBLISHED, "Rows"),
    (Commit(Rule::PrepareBesideAnother), &staged::TWO_PREPARED, "Conflicts"),
    (Commit(Rule::NoFence), &staged::STAGED_LOCK, "Conflicts"),
    (Commit(Rule::IgnorePublishedLocks), &staged::STAGED_LOCK, "Conflicts"),
    (Commit(Rule::SkipValidation), &staged::EARLIER_INSERT, "Conflicts"),
    (Commit(Rule::InsertUnvalidated), &staged::EARLIER_INSERT, "Rows"),
    (Commit(Rule::ShowInserted), &staged::ABORTED_INSERT, "Rows"),
    (Commit(Rule::WriteBeforeUndo), &staged::ABORTED_INSERT, "Rows"),
    (Commit(Rule::PublishAfterAbort), &staged::ABORTED_INSERT, "Conflicts"),
    (Commit(Rule::StepAfterAbort), &staged::LATE_STEP, "Rows"),
    (Commit(Rule::UncheckedStep), &staged::LATE_STEP, "Rows"),
    (Commit(Rule::ForgetFailedStep), &staged::LOST_STEP, "Rows"),
    (Commit(Rule::PublishBeforeSteps), &staged::LOST_STEP, "Rows"),

    (Commit(Rule::IgnoreChangedKeys), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreDeletedKeys), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreLoggedLocks), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreRanges), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreGaps), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreTableRows), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreLoggedDefinitions), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),
    (Commit(Rule::IgnoreRoleChange), &revalidation::FORGOTTEN_CONFLICTS, "Conflicts"),

    (Adjudicator(Shard::IgnoreIndexEntries), &index_ranges::NEW_ENTRY, "Conflicts"),
    (Adjudicator(Shard::IgnoreEntryFloor), &index_ranges::FORGOTTEN_ENTRY, "Conflicts"),
    (Commit(Rule::IgnorePrepared), &index_ranges::PREPARED_ENTRY, "Conflicts"),
    (Commit(Rule::IgnoreStagedEntries), &index_ranges::PREPARED_ENTRY, "Conflicts"),

    (Commit(Rule::ResubmitUnknown), &outcomes::LOST_REPLY, "Outcomes"),
    (Commit(Rule::AbortWithoutRecord), &outcomes::EARLY_STATUS_QUERY, "Outcomes"),
    (Commit(Rule::ReadLaterBatches), &outcomes::RECLAIMED_ROWS, "Ahead"),
    (Commit(Rule::IgnoreInsertsInBatches), &outcomes::RECLAIMED_ROWS, "Ahead"),
    (Commit(Rule::CommitWithoutLock), &outcomes::RECLAIMED_ROWS, "Rows"),
    (Commit(Rule::ReclaimWithoutLock), &outcomes::RECLAIMED_ROWS, "Rows"),
    (Commit(Rule::NoProbe), &outcomes::RECLAIMED_ROWS, "Rows"),

    (Adjudicator(Shard::TrustEarlierRoom), &adjudication::LOST_ROOM, "Scenario: a commit that has lost its room"),
    (Mutant::Advisory(Advisory::AbortWholeCycle), &advisory::scenarios::SHARED_DEADLOCK, "Scenario: a deadlock has two"),
    (Mutant::Advisory(Advisory::CommitWithoutLease), &advisory::scenarios::PENDING_REVOCATION, "Scenario: a session commits"),
    (Mutant::Advisory(Advisory::IgnorePendingRevocation), &advisory::scenarios::PENDING_REVOCATION, "Scenario: a session commits"),
    (Mutant::Advisory(Advisory::IgnorePendingRelease), &advisory::scenarios::PENDING_RELEASE, "Scenario: a released lock is not free"),
    (Mutant::Locks(Lock::TrustWakes), &waits::scenarios::LOST_WAKE, "Scenario: a waiter whose wake"),
    (Mutant::Locks(Lock::ServeReleased), &waits::scenarios::OVERTAKEN_REQUEST, "Scenario: a request is served"),
    (Mutant::Locks(Lock::IgnoreCommits), &waits::scenarios::RELEASE_WITH_COMMIT, "Scenario: a lock is busy"),
    (Mutant::Collection(IgnoreNestedSnapshot), &collection::scenarios::MISSED_HOLDER, "Scenario: a trigger's read"),
    (Mutant::Notifications(ListenFromWatermark), &notifications::scenarios::FUTURE_NOTIFICATION, "Notification lost"),
    (Mutant::Sequences(Sequence::IgnorePendingEpoch), &sequences::scenarios::PENDING_SETVAL, "Scenario: a value is from before"),
    (Mutant::Sequences(Sequence::ServeWithoutSnapshot), &sequences::scenarios::PENDING_RESERVATION, "Scenario: ordered values"),
    (Mutant::Sequences(Sequence::IgnorePendingReservation), &sequences::scenarios::PENDING_RESERVATION, "Scenario: ordered values"),

    (Adjudicator(Shard::SkipWriteCheck), &workload::CONTENTION, "Commits"),
    (Request(Omission::Checks), &workload::CONTENTION, "Commits"),
    (Request(Omission::UniqueKeys), &workload::CONTENTION, "Commits"),
    (Request(Omission::Definitions), &workload::CONTENTION, "Commits"),
    (Request(Omission::Sets), &workload::CONTENTION, "Commits"),
    (Mutant::SkipAtPage, &workload::CONTENTION, "Reads"),
    (Mutant::CollectTooMuch, &workload::CONTENTION, "Reads"),
    (Mutant::SkipSnapshotWait, &workload::SKEWED_CLOCKS, "RealTime"),
    (Mutant::LocalSnapshot, &workload::SLOW_JOURNAL, "RealTime"),
    (Mutant::IgnoreOneJournal, &workload::SLOW_JOURNAL, "Process"),
    (Mutant::MergeByArrival, &workload::SLOW_JOURNAL, "Process"),
    (Mutant::RetryUnknown, &workload::LOST_REPLIES, "Durability"),
    (Mutant::SkipAfterRestart, &workload::RESTARTS, "Reads"),
    (Mutant::ApplyAgain, &workload::RESTARTS, "Reads"),
];

/// The scenarios without a mutant. Each guards against a bug of the product or of the simulator.
const REGRESSIONS: &[&Scenario] = &[
    &adjudication::LEADER_WITHOUT_QUORUM,
    &adjudication::LATE_DUPLICATE,
    &adjudication::COMMIT_IN_DOUBT,
    &commits::WAITING_HOLDER,
    &distant::FAR_LEADER,
    &members::CRASH_AFTER_JOINS,
    &members::LATE_JOIN_REQUEST,
    &members::OUTDATED_LEADER,
    &members::READER_ON_FOLLOWER,
    &members::REMOVED_MAJORITY,
    &members::TRIMMED_WITNESS,
    &old_copies::COPIES_WITHOUT_CHECKPOINT,
    &wal_repair::DAMAGED_TRIM,
    &workload::WRONG_CLOCKS,
    &workload::STALLED_DISK,
    &workload::LATE_DISK_FAULT,
];

/// Every scenario once. The cases of one scenario are adjacent.
pub fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    let groups = CASES.chunk_by(|one, next| one.1.name == next.1.name);
    groups.map(|cases| cases[0].1).chain(REGRESSIONS.iter().copied())
}
