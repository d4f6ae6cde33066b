//! Deliberate bugs, each of which leaves out one rule of lock collection.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    IgnoreNestedSnapshot,
    SkipValidation,
    LockWithoutClaim,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(self) {
        MUTATION.set(Some(self));
    }

    pub(super) fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
