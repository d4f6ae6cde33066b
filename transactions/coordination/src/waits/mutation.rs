//! Deliberate bugs, each of which leaves out one rule of this module. The lock service has
//! [its own](locks::Mutation).

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A request that is cancelled or has timed out stays in its queue.
    KeepCancelled,
    /// Nobody searches for deadlocks.
    NoSearch,
    /// A waiter that only the order of a queue blocks does not move ahead.
    NoOvertaking,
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
