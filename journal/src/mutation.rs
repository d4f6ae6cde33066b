//! Deliberate bugs, with which the cluster simulator and this crate's tests show that each rule of
//! recovery, of early commit and of the memory limits is needed.

use std::cell::Cell;

/// One omitted rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    VoteWithShortLog,
    CampaignWithShortLog,
    LastWriteIsTorn,
    TrustEndFile,
    ForgetMissingEntries,
    ForgetLostVote,
    DoubtForever,
    SkipStorageCheck,
    CountLearner,
    IgnoreOutline,
    JoinAnyEntry,
    DiscardKeptEntries,
    HideKeptEntries,
    OverlookKeptEntries,
    KeepAbandonedCopies,
    CopyByIndex,
    LeaveHoles,
    PassUnstoredHole,
    WaitForLeader,
    WaitForUncommitted,
    GiveUpLostEntries,
    NeverAbandon,
    IgnorePeerEntries,
    ForgetPeerEntries,
    AllowAnyReversion,
    LeadAsOldCopy,
    FollowAsOnlyVoter,
    TrustLearners,
    IgnoreReplacedCommits,
    TrustEntryIds,
    DeliverLargeEntriesEarly,
    IgnoreUnwrittenBytes,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(self) {
        MUTATION.set(Some(self));
    }

    pub(crate) fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
