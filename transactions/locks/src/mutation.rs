//! Deliberate bugs, each of which leaves out one rule of this crate. They show that the cluster
//! simulator would notice a real one.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A request is served although its release has arrived before it.
    ServeReleased,
    /// A request that does not wait finds a lock busy although its holder may have committed.
    IgnoreCommits,
    /// A released lock goes to the newest waiter.
    GrantNewest,
    /// A lock table does not tell a waiter that its wait has ended.
    ForgetWake,
    /// A node does not check that its sessions are still queued.
    TrustWakes,
    /// The deadlock search goes on as if a victim still waited.
    KeepVictims,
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
