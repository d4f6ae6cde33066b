//! The holders and the wait queue of one row or table lock, and the rule for granting it.
//!
//! A request waits for the holders whose modes conflict with it. As in PostgreSQL, a table lock
//! request also waits for the conflicting waiters that came first, unless its session already holds
//! the lock in some mode. A row lock request *passes* other waiters.
//!
//! Holders and waiters are grouped by mode, so no decision has to visit them all.
//!
//! Upholds: K4

use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::message::{Owner, Wait};
use crate::mode::Mode;
use crate::mutation::Mutation;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub owner: Owner,
    pub sequence: u64,
    pub mode: Mode,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub claim: Claim,
    pub wait: Wait,
    pub since: i64,
    pub check_at: i64,
}

/// A waiter's position in its lock's queue. Waiters that differ only in `arrival` form a *group*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub mode: Mode,
    /// Whether the waiter ignores those that came before it.
    pub passes: bool,
    /// Numbers the waits of the whole lock table.
    pub arrival: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lock {
    /// Ordered by [`order`]. A session may hold the lock several times.
    holders: SmallVec<Claim, 1>,
    /// A session appears at most once.
    pub queue: BTreeMap<Place, Waiter>,
}

fn order(claim: &Claim) -> (Mode, Owner, u64) {
    (claim.mode, claim.owner, claim.sequence)
}

impl Lock {
    pub fn holders(&self) -> &[Claim] {
        &self.holders
    }

    /// One slice for each mode in which the lock is held.
    fn holders_by_mode(&self) -> impl Iterator<Item = &[Claim]> {
        let mut rest = &self.holders[..];
        std::iter::from_fn(move || {
            let mode = rest.first()?.mode;
            let (same, later) = rest.split_at(rest.partition_point(|held| held.mode == mode));
            rest = later;
            Some(same)
        })
    }

    /// The holders, other than `owner` itself, whose modes conflict with a request in `mode`.
    pub fn holders_against(&self, owner: Owner, mode: Mode) -> impl Iterator<Item = &Claim> {
        let conflicting =
            self.holders_by_mode().filter(move |same| same[0].mode.conflicts_with(mode));
        conflicting.flatten().filter(move |held| held.owner != owner)
    }

    pub fn claims_of(&self, owner: Owner) -> impl Iterator<Item = &Claim> {
        self.holders_by_mode().flat_map(move |same| {
            let own = &same[same.partition_point(|held| held.owner < owner)..];
            own.iter().take_while(move |held| held.owner == owner)
        })
    }

    pub fn is_held_as(&self, claim: Claim) -> bool {
        self.holders.binary_search_by_key(&order(&claim), order).is_ok()
    }

    pub fn add_holder(&mut self, claim: Claim) {
        let position = self.holders.partition_point(|held| order(held) < order(&claim));
        self.holders.insert(position, claim);
    }

    /// Returns the mode in which the request held the lock.
    pub fn remove_holder(&mut self, owner: Owner, sequence: u64) -> Option<Mode> {
        let claim = *self.claims_of(owner).find(|held| held.sequence == sequence)?;
        let position = self.holders.partition_point(|held| order(held) < order(&claim));
        Some(self.holders.remove(position).mode)
    }

    pub fn retain_holders(&mut self, keep: impl Fn(&Claim) -> bool) {
        self.holders.retain(|held| keep(held));
    }

    pub fn place(&self, claim: Claim, wait: Wait, arrival: u64) -> Place {
        let passes = !claim.mode.is_for_table()
            || wait == Wait::Overtake
            || self.claims_of(claim.owner).next().is_some();
        Place { mode: claim.mode, passes, arrival }
    }

    /// The first waiter of each group.
    pub fn heads(&self) -> impl Iterator<Item = (&Place, &Waiter)> {
        successors(self.queue.first_key_value(), |(place, _)| {
            let last = Place { arrival: u64::MAX, ..**place };
            self.queue.range((Excluded(last), Unbounded)).next()
        })
    }

    /// A holder or an earlier waiter that keeps `owner` at `place` from getting the lock.
    pub fn blocker(&self, owner: Owner, place: Place) -> Option<Claim> {
        let holder = self.holders_against(owner, place.mode).next();
        if holder.is_some() || place.passes {
            return holder.copied();
        }
        let ahead = self.heads().filter(|(other, _)| {
            other.arrival < place.arrival && other.mode.conflicts_with(place.mode)
        });
        ahead.min_by_key(|(other, _)| other.arrival).map(|(_, waiter)| waiter.claim)
    }

    /// The earliest waiter that nothing blocks. `place_of` finds a session's wait for any lock.
    pub fn next_to_grant(&self, place_of: impl Fn(Owner) -> Option<Place>) -> Option<Place> {
        let is_free = |place: &Place| {
            self.queue.get(place).is_some_and(|one| self.blocker(one.claim.owner, *place).is_none())
        };
        if Mutation::GrantNewest.is_active() {
            return self.queue.keys().copied().filter(is_free).max_by_key(|place| place.arrival);
        }
        // What blocks the first waiter of a group also blocks the others, except for the blocking
        // holder itself.
        let candidates = self.heads().flat_map(|(place, waiter)| {
            let holder = self.holders_against(waiter.claim.owner, place.mode).next();
            [Some(*place), holder.and_then(|held| place_of(held.owner))]
        });
        candidates.flatten().filter(is_free).min_by_key(|place| place.arrival)
    }

    pub fn waiters_in_order(&self) -> Vec<(Place, Waiter)> {
        let mut waiters = Vec::from_iter(self.queue.iter().map(|(place, one)| (*place, *one)));
        waiters.sort_by_key(|(place, _)| place.arrival);
        waiters
    }

    pub fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty()
    }
}
