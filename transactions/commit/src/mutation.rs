//! Deliberate bugs, each of which leaves out one rule of this crate. They show that the cluster
//! simulator would notice a real one.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    // The rules of large transactions.
    HidePublished,
    ShowInserted,
    NoFence,
    IgnorePrepared,
    PrepareBesideAnother,
    SkipValidation,
    WriteBeforeResolve,
    WriteBeforeUndo,
    PublishBeforeResolve,
    ResolveTwice,
    PublishAfterAbort,
    StepAfterAbort,
    InsertUnvalidated,
    UncheckedStep,
    ForgetFailedStep,
    PublishBeforeSteps,
    IgnoreStagedEntries,
    // The rules of revalidation.
    IgnoreChangedKeys,
    IgnoreDeletedKeys,
    IgnoreRanges,
    IgnoreGaps,
    IgnoreLoggedLocks,
    IgnoreLoggedDefinitions,
    IgnorePublishedLocks,
    IgnoreTableRows,
    IgnoreRoleChange,
    // The rules of rows that are committed ahead.
    ReadLaterBatches,
    IgnoreInsertsInBatches,
    NoProbe,
    CommitWithoutLock,
    ReclaimWithoutLock,
    // The rules of outcomes.
    ResubmitUnknown,
    AbortWithoutRecord,
    // The rules of uncertain reads.
    ReplyBeforeReadsArePast,
    NoteOnlyStartOfRange,
    StaleSnapshotIsPast,
    // The rules of reads above the watermark.
    IgnorePendingWrites,
    IgnorePendingWritesInRange,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(self) {
        MUTATION.set(Some(self));
    }

    #[inline]
    pub(crate) fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
