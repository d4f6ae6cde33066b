//! The holders and the wait queue of one lock, and the rule for granting it.
//!
//! A request waits for the holders whose modes conflict with it. As in PostgreSQL, a table lock
//! request also waits for the conflicting waiters that came first, unless its session already holds
//! the lock in some mode. A row lock request ignores other waiters.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::mode::Mode;

/// A holder or a waiter of a [`Lock`].
pub trait Claimant {
    type Owner: Copy + PartialEq;

    fn owner(&self) -> Self::Owner;

    fn mode(&self) -> Mode;
}

/// The holders and waiters of one lock. An owner may hold the lock in several modes, but appears at
/// most once in the lock's queue. This structure is also the format in which advisory locks are
/// stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock<H, W> {
    pub holders: SmallVec<H, 1>,
    /// The waiters, in order of arrival.
    pub queue: Vec<W>,
}

impl<H, W> Default for Lock<H, W> {
    fn default() -> Self {
        Lock { holders: SmallVec::new(), queue: Vec::new() }
    }
}

impl<H: Claimant, W: Claimant<Owner = H::Owner>> Lock<H, W> {
    /// The holders, other than `owner` itself, whose modes conflict with a request in `mode`.
    pub fn conflicting_holders(&self, owner: H::Owner, mode: Mode) -> impl Iterator<Item = &H> {
        let holders = self.holders.iter();
        holders.filter(move |held| held.owner() != owner && held.mode().conflicts_with(mode))
    }

    /// The waiters that a request must queue behind.
    pub fn conflicting_waiters(&self, owner: H::Owner, mode: Mode) -> impl Iterator<Item = &W> {
        let must_queue = !self.queue.is_empty()
            && mode.is_for_table()
            && !self.holders.iter().any(|held| held.owner() == owner);
        let ahead = self.queue.iter().take_while(move |other| must_queue && other.owner() != owner);
        ahead.filter(move |other| other.mode().conflicts_with(mode))
    }

    pub fn waiter(&self, owner: H::Owner) -> Option<&W> {
        self.queue.iter().find(|waiter| waiter.owner() == owner)
    }

    pub fn dequeue(&mut self, owner: H::Owner) {
        self.queue.retain(|waiter| waiter.owner() != owner);
    }

    pub fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty()
    }
}
