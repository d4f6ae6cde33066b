//! A re-entrant lock with session and transaction scope, like PostgreSQL's advisory locks.
//!
//! In a cluster, the lock is stored in rows that nodes of different versions share. The types here
//! are the format of those rows, so fields and variants must keep their order.
//!
//! A release does not pass the lock to a waiter: each waiter retries [`ReentrantLock::try_acquire`]
//! itself. This must not change, because all versions expect a waiter to move itself from the queue
//! to the holders.

use std::collections::BTreeMap;

use protocol::transaction::ConflictClass;
use serde::{Deserialize, Serialize};

use crate::lock::{Claimant, Lock};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    Shared,
    Exclusive,
}

impl Mode {
    /// The table lock mode that conflicts and queues in the same way as this advisory lock mode.
    fn table_mode(self) -> crate::Mode {
        match self {
            Mode::Shared => crate::Mode::TableShare,
            Mode::Exclusive => crate::Mode::Exclusive,
        }
    }

    /// The name in `pg_locks`.
    pub fn name(self) -> &'static str {
        self.table_mode().name()
    }
}

/// Whether a lock lasts until it is unlocked explicitly, or until the end of the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Session,
    Transaction,
}

/// How many times a lock was taken in each scope, and not released yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub session: u32,
    pub transaction: u32,
}

impl Counts {
    pub fn in_scope(&mut self, scope: Scope) -> &mut u32 {
        match scope {
            Scope::Session => &mut self.session,
            Scope::Transaction => &mut self.transaction,
        }
    }

    pub fn is_zero(self) -> bool {
        self == Counts::default()
    }
}

/// One owner's acquisitions of a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    shared: Counts,
    exclusive: Counts,
}

impl Holdings {
    pub fn in_mode(&mut self, mode: Mode) -> &mut Counts {
        match mode {
            Mode::Shared => &mut self.shared,
            Mode::Exclusive => &mut self.exclusive,
        }
    }

    pub fn count(&mut self, mode: Mode, scope: Scope) -> &mut u32 {
        self.in_mode(mode).in_scope(scope)
    }

    pub fn has_scope(mut self, scope: Scope) -> bool {
        *self.shared.in_scope(scope) > 0 || *self.exclusive.in_scope(scope) > 0
    }

    pub fn clear_scope(&mut self, scope: Scope) {
        (*self.shared.in_scope(scope), *self.exclusive.in_scope(scope)) = (0, 0);
    }

    pub fn is_empty(self) -> bool {
        self == Holdings::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder<O> {
    pub owner: O,
    pub mode: Mode,
    pub counts: Counts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter<O> {
    pub owner: O,
    pub mode: Mode,
    /// The start of the wait, in microseconds since 2000-01-01 UTC.
    pub since: i64,
}

impl<O: Copy + PartialEq> Claimant for Holder<O> {
    type Owner = O;

    fn owner(&self) -> O {
        self.owner
    }

    fn mode(&self) -> crate::Mode {
        self.mode.table_mode()
    }
}

impl<O: Copy + PartialEq> Claimant for Waiter<O> {
    type Owner = O;

    fn owner(&self) -> O {
        self.owner
    }

    fn mode(&self) -> crate::Mode {
        self.mode.table_mode()
    }
}

/// One advisory lock, whose owners are identified by `O`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReentrantLock<O>(Lock<Holder<O>, Waiter<O>>);

impl<O> Default for ReentrantLock<O> {
    fn default() -> Self {
        ReentrantLock(Lock::default())
    }
}

impl<O: Copy + Ord> ReentrantLock<O> {
    pub fn holders(&self) -> &[Holder<O>] {
        &self.0.holders
    }

    /// The waiters, in order of arrival.
    pub fn waiters(&self) -> &[Waiter<O>] {
        &self.0.queue
    }

    pub fn waiter(&self, owner: O) -> Option<&Waiter<O>> {
        self.0.waiter(owner)
    }

    pub fn is_held_by(&self, owner: O) -> bool {
        self.0.holders.iter().any(|held| held.owner == owner)
    }

    /// Whether the lock has neither holders nor waiters.
    pub fn is_unused(&self) -> bool {
        self.0.is_unused()
    }

    fn blockers(&self, owner: O, mode: Mode) -> impl Iterator<Item = O> {
        let holders = self.0.conflicting_holders(owner, mode.table_mode());
        let waiters = self.0.conflicting_waiters(owner, mode.table_mode());
        holders.map(|held| held.owner).chain(waiters.map(|waiter| waiter.owner))
    }

    /// The sessions that the queued session `owner` waits for, in ascending order; empty if it is
    /// not queued.
    pub fn blockers_of(&self, owner: O) -> Vec<O> {
        let Some(waiter) = self.waiter(owner) else { return Vec::new() };
        let mut blockers: Vec<O> = self.blockers(owner, waiter.mode).collect();
        blockers.sort_unstable();
        blockers.dedup();
        blockers
    }

    /// Whether `owner` is queued, and cannot take the lock yet.
    pub fn is_blocked(&self, owner: O) -> bool {
        self.waiter(owner).is_some_and(|waiter| self.blockers(owner, waiter.mode).next().is_some())
    }

    pub fn has_conflicting_holder(&self, waiter: &Waiter<O>) -> bool {
        self.0.conflicting_holders(waiter.owner, waiter.mode.table_mode()).next().is_some()
    }

    /// The waiters that can take the lock now.
    pub fn unblocked(&self) -> Vec<O> {
        let (holders, waiters) = (self.holders(), self.waiters());
        let run = match holders.iter().any(|held| held.mode == Mode::Exclusive) {
            true => 0,
            false => waiters.iter().take_while(|waiter| waiter.mode == Mode::Shared).count(),
        };
        let mut free: Vec<O> = waiters[..run].iter().map(|waiter| waiter.owner).collect();
        match holders.first() {
            None if run == 0 => free.extend(waiters.first().map(|waiter| waiter.owner)),
            // The only holder waits for nobody.
            Some(first) if holders.iter().all(|held| held.owner == first.owner) => {
                free.extend(self.waiter(first.owner).map(|waiter| waiter.owner));
            }
            None | Some(_) => {}
        }
        free
    }

    pub fn holdings(&self, owner: O) -> Holdings {
        let mut holdings = Holdings::default();
        for held in self.holders().iter().filter(|held| held.owner == owner) {
            *holdings.in_mode(held.mode) = held.counts;
        }
        holdings
    }

    /// Undoes the acquisitions of `owner` that exceed `kept`.
    pub fn reduce_to(&mut self, owner: O, mut kept: Holdings) {
        for held in self.0.holders.iter_mut().filter(|held| held.owner == owner) {
            let Counts { session, transaction } = *kept.in_mode(held.mode);
            held.counts.session = held.counts.session.min(session);
            held.counts.transaction = held.counts.transaction.min(transaction);
        }
        self.0.holders.retain(|held| !held.counts.is_zero());
    }

    /// Tries to take the lock, which the owner may already hold. On success the owner leaves the
    /// wait queue. Returns `false` if another owner blocks the request.
    pub fn try_acquire(&mut self, owner: O, mode: Mode, scope: Scope) -> bool {
        if self.blockers(owner, mode).next().is_some() {
            return false;
        }
        self.0.dequeue(owner);
        match self.counts_of(owner, mode) {
            Some(counts) => *counts.in_scope(scope) += 1,
            None => {
                let mut counts = Counts::default();
                *counts.in_scope(scope) = 1;
                self.0.holders.push(Holder { owner, mode, counts });
            }
        }
        true
    }

    fn counts_of(&mut self, owner: O, mode: Mode) -> Option<&mut Counts> {
        let held = self.0.holders.iter_mut().find(|held| held.owner == owner && held.mode == mode);
        held.map(|held| &mut held.counts)
    }

    /// Adds `waiter` to the lock's wait queue. If its session is queued already, it keeps its
    /// place.
    pub fn enqueue(&mut self, waiter: Waiter<O>) {
        if self.waiter(waiter.owner).is_none() {
            self.0.queue.push(waiter);
        }
    }

    pub fn dequeue(&mut self, owner: O) {
        self.0.dequeue(owner);
    }

    /// Undoes one acquisition. Returns `false` if the owner does not hold the lock in this mode and
    /// scope.
    pub fn release(&mut self, owner: O, mode: Mode, scope: Scope) -> bool {
        let count = self.counts_of(owner, mode).map(|counts| counts.in_scope(scope));
        let Some(count) = count.filter(|count| **count > 0) else { return false };
        *count -= 1;
        self.0.holders.retain(|held| !held.counts.is_zero());
        true
    }

    /// Releases every acquisition of this lock that `owner` has made in one of `scopes` (session or
    /// transaction).
    pub fn release_scopes(&mut self, owner: O, scopes: &[Scope]) {
        for held in self.0.holders.iter_mut().filter(|held| held.owner == owner) {
            scopes.iter().for_each(|scope| *held.counts.in_scope(*scope) = 0);
        }
        self.0.holders.retain(|held| !held.counts.is_zero());
    }

    pub fn retain_holders(&mut self, keep: impl Fn(O) -> bool) {
        self.0.holders.retain(|held| keep(held.owner));
    }

    pub fn retain_waiters(&mut self, keep: impl Fn(O) -> bool) {
        self.0.queue.retain(|waiter| keep(waiter.owner));
    }

    /// Queues `waiter` with a start time after those of all present waiters. A queue that
    /// [`ReentrantLock::append`] has ordered by time then keeps its order, even if clocks differ.
    pub fn enqueue_last(&mut self, waiter: Waiter<O>) {
        let after = self.0.queue.iter().map(|ahead| ahead.since.saturating_add(1));
        let since = after.fold(waiter.since, i64::max);
        self.enqueue(Waiter { since, ..waiter });
    }

    /// Splits the lock into one part for each owner, with that owner's entries.
    pub fn by_owner(&self) -> BTreeMap<O, ReentrantLock<O>> {
        let mut parts = BTreeMap::<O, ReentrantLock<O>>::new();
        for held in self.holders() {
            parts.entry(held.owner).or_default().0.holders.push(*held);
        }
        for waiter in self.waiters() {
            parts.entry(waiter.owner).or_default().0.queue.push(*waiter);
        }
        parts
    }

    /// Adds the parts of other owners. Their waiters queue behind the present ones, in the order of
    /// their start times.
    pub fn append<'a>(&mut self, parts: impl IntoIterator<Item = &'a ReentrantLock<O>>)
    where
        O: 'a,
    {
        let present = self.0.queue.len();
        for part in parts {
            self.0.holders.extend(part.holders().iter().copied());
            self.0.queue.extend(part.waiters());
        }
        self.0.queue[present..].sort_by_key(|waiter| (waiter.since, waiter.owner));
    }

    /// The strongest mode in which the lock is held, as a conflict class.
    fn held_class(&self) -> Option<ConflictClass> {
        let class = |held: &Holder<O>| match held.mode {
            Mode::Shared => ConflictClass::KeyShare,
            Mode::Exclusive => ConflictClass::Exclusive,
        };
        self.holders().iter().map(class).min()
    }

    /// The class in which a commit must check the grant key, if it replaces one owner's part
    /// `before` with this one. Only a grant of a stronger mode depends on the parts of other owners,
    /// and shared grants do not conflict with each other.
    pub fn grant_class(&self, before: &ReentrantLock<O>) -> Option<ConflictClass> {
        self.held_class().filter(|class| before.held_class().is_none_or(|held| *class < held))
    }

    /// Removes and returns all holders of this lock, so that [`ReentrantLock::adopt`] can install
    /// them in another instance that represents the same advisory lock.
    pub fn take_holders(&mut self) -> Vec<Holder<O>> {
        std::mem::take(&mut self.0.holders).into_vec()
    }

    /// Installs holders that were taken from another instance of the same advisory lock. Returns
    /// `false`, and changes nothing, if `self` already has a holder.
    pub fn adopt(&mut self, holders: &[Holder<O>]) -> bool {
        let is_free = self.0.holders.is_empty();
        if is_free {
            self.0.holders.extend(holders.iter().copied());
        }
        is_free
    }
}

#[cfg(test)]
mod tests {
    use super::Mode::{Exclusive, Shared};
    use super::Scope::{Session, Transaction};
    use super::*;

    #[test]
    fn advisory_lock_lets_only_holders_bypass_the_queue() {
        let mut lock = ReentrantLock::default();
        assert!(lock.try_acquire(1, Shared, Session));
        assert!(!lock.try_acquire(2, Exclusive, Session));
        lock.enqueue(Waiter { owner: 2, mode: Exclusive, since: 0 });
        assert!(!lock.try_acquire(3, Shared, Session));
        lock.enqueue(Waiter { owner: 3, mode: Shared, since: 1 });
        assert_eq!([lock.blockers_of(2), lock.blockers_of(3)], [[1], [2]]);
        assert!(lock.try_acquire(1, Exclusive, Transaction));
        lock.release_scopes(1, &[Session, Transaction]);
        assert!(!lock.try_acquire(3, Shared, Session));
        assert!(lock.try_acquire(2, Exclusive, Session) && lock.waiter(2).is_none());
    }

    /// Checks: K4
    #[test]
    fn advisory_lock_lists_exactly_the_waiters_without_blockers() {
        for (modes, released) in (0..64).flat_map(|modes| (0..16).map(move |set| (modes, set))) {
            let mut lock = ReentrantLock::default();
            for (request, owner) in [0, 1, 2, 0, 3, 1].into_iter().enumerate() {
                let mode = if modes >> request & 1 == 0 { Shared } else { Exclusive };
                if lock.waiter(owner).is_none() && !lock.try_acquire(owner, mode, Session) {
                    lock.enqueue(Waiter { owner, mode, since: 0 });
                }
            }
            lock.retain_holders(|owner| released >> owner & 1 == 0);
            let is_free = |owner: &i32| lock.waiter(*owner).is_some() && !lock.is_blocked(*owner);
            let mut unblocked = lock.unblocked();
            unblocked.sort_unstable();
            assert_eq!(unblocked, Vec::from_iter((0..4).filter(is_free)), "{lock:?}");
        }
    }

    #[test]
    fn advisory_lock_acquisitions_are_counted_by_mode_and_scope() {
        let mut lock = ReentrantLock::default();
        for scope in [Session, Session, Transaction] {
            assert!(lock.try_acquire(1, Exclusive, scope));
        }
        assert!(!lock.release(1, Shared, Session) && !lock.release(2, Exclusive, Session));
        assert!(lock.release(1, Exclusive, Session));
        lock.release_scopes(1, &[Session]);
        assert!(!lock.release(1, Exclusive, Session) && lock.is_held_by(1));
        assert!(lock.release(1, Exclusive, Transaction) && lock.is_unused());
    }

    #[test]
    fn advisory_lock_keeps_its_queue_when_split_by_owner_even_if_a_clock_is_behind() {
        let mut lock = ReentrantLock::default();
        assert!(lock.try_acquire(1, Shared, Session));
        for (owner, since) in [(3, 50), (2, 10), (1, 70)] {
            lock.enqueue_last(Waiter { owner, mode: Exclusive, since });
        }
        let mut joined = ReentrantLock::default();
        joined.append(lock.by_owner().values());
        assert_eq!(joined, lock);
    }

    #[test]
    fn advisory_lock_holders_can_be_transferred_only_to_a_free_lock() {
        let (mut local, mut stored) = (ReentrantLock::default(), ReentrantLock::default());
        assert!(local.try_acquire(1, Shared, Session) && stored.try_acquire(2, Shared, Session));
        let holders = local.take_holders();
        assert!(local.is_unused() && !stored.adopt(&holders) && !stored.is_held_by(1));
        assert!(stored.release(2, Shared, Session) && stored.adopt(&holders));
        assert!(stored.is_held_by(1));
    }
}
