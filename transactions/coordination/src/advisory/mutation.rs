//! Deliberate bugs, each of which leaves out one rule of advisory locks. They show that the cluster
//! simulator would notice a real one.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    // K1
    IgnoreHorizon,
    ReleaseWithoutFence,
    ResubmitAbandoned,
    // K2
    TryOnStaleRows,
    IgnorePendingRelease,
    ForgetUnknownChange,
    // K4
    IgnoreChanges,
    JumpQueue,
    AbortWholeCycle,
    // K5
    SkipGrantKey,
    CommitWithoutLease,
    IgnorePendingRevocation,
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
    pub(super) fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
