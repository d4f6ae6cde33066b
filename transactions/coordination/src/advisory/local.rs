//! The advisory locks of a single node, in memory.
//!
//! A release wakes only the waiters that nothing blocks any more. A wait that would close a cycle
//! fails at once.
//!
//! Upholds: K4

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use locks::advisory::{Holder, Scope, Waiter};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use types::SqlResult;

use crate::advisory::{
    ALL_SCOPES, Acquisition, Blockers, Lock, LockName, LockOwner, Requester, deadlock,
    unless_interrupted,
};

/// The longest time for which a runtime worker thread may block while it waits for the mutex.
const SHORT_MUTEX_WAIT: Duration = Duration::from_millis(10);

/// The outcome of a request for an in-memory lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    Granted,
    Busy,
    /// Another node has joined, so locks are now kept in a system table instead of in memory.
    /// Nothing was granted, and the caller must request the lock through that table.
    InCluster,
}

#[derive(Default)]
pub struct LocalLocks(Mutex<State>);

#[derive(Default)]
struct State {
    /// The locks that have a holder or a waiter.
    locks: HashMap<LockName, Lock>,
    /// The lock that each waiting session is queued for, and the signal that wakes the session.
    awaited: HashMap<LockOwner, (LockName, Arc<Notify>)>,
}

/// On a single node, the process id alone identifies a session.
fn owner_of(process_id: i32) -> LockOwner {
    LockOwner { node: 0, epoch: 0, process_id }
}

impl State {
    fn update<T>(&mut self, name: LockName, change: impl FnOnce(&mut Lock) -> T) -> T {
        let lock = self.locks.entry(name).or_default();
        let result = change(lock);
        if lock.is_unused() {
            self.locks.remove(&name);
        }
        result
    }

    fn wake(&self, name: LockName) {
        for owner in self.locks.get(&name).map(Lock::unblocked).unwrap_or_default() {
            self.awaited.get(&owner).inspect(|(_, signal)| signal.notify_one());
        }
    }

    fn awaited_by(&self, owner: LockOwner) -> Option<(&LockName, &Lock)> {
        self.locks.get_key_value(&self.awaited.get(&owner)?.0)
    }

    fn try_acquire(&mut self, wanted: Acquisition, has_cluster: bool) -> Attempt {
        let take = |lock: &mut Lock| {
            lock.try_acquire(owner_of(wanted.process_id), wanted.mode, wanted.scope)
        };
        match has_cluster {
            true => Attempt::InCluster,
            false if self.update(wanted.name, take) => Attempt::Granted,
            false => Attempt::Busy,
        }
    }

    fn release_scopes(&mut self, owner: LockOwner, scopes: &[Scope]) {
        let mut contended = Vec::new();
        self.locks.retain(|name, lock| {
            if lock.is_held_by(owner) {
                lock.release_scopes(owner, scopes);
                contended.extend(lock.waiters().first().map(|_| *name));
            }
            !lock.is_unused()
        });
        contended.into_iter().for_each(|name| self.wake(name));
    }
}

/// A session's place in a queue, which is given up when this is dropped.
struct Queued<'a> {
    locks: &'a LocalLocks,
    owner: LockOwner,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut state = self.locks.lock();
        if let Some((name, _)) = state.awaited.remove(&self.owner) {
            state.update(name, |lock| lock.dequeue(self.owner));
            state.wake(name);
        }
    }
}

impl LocalLocks {
    /// Locks the mutex. If a short wait is not enough, this thread hands its other async tasks to
    /// another thread before it blocks. That is needed because [`LocalLocks::move_holders`] holds
    /// the mutex across commits, and those commits need the runtime's worker threads.
    fn lock(&self) -> MutexGuard<'_, State> {
        let guard = self.0.try_lock_for(SHORT_MUTEX_WAIT);
        guard.unwrap_or_else(|| tokio::task::block_in_place(|| self.0.lock()))
    }

    /// Tries to take an in-memory lock without waiting. `has_cluster` tells whether another node
    /// has joined. It is called under the mutex, so that no lock is granted in memory after
    /// [`LocalLocks::move_holders`] has moved the locks to a system table.
    pub fn try_acquire(&self, wanted: Acquisition, has_cluster: impl Fn() -> bool) -> Attempt {
        let mut state = self.lock();
        state.try_acquire(wanted, has_cluster())
    }

    /// Queues for the lock from the time `since`, and waits until it is granted or another node has
    /// joined.
    pub async fn wait(
        &self,
        wanted: Acquisition,
        since: i64,
        requester: &dyn Requester,
        has_cluster: impl Fn() -> bool,
    ) -> SqlResult<Attempt> {
        let (name, owner, mode) = (wanted.name, owner_of(wanted.process_id), wanted.mode);
        let (signal, _queued) = (Arc::new(Notify::new()), Queued { locks: self, owner });
        {
            let mut state = self.lock();
            let attempt = state.try_acquire(wanted, has_cluster());
            if attempt != Attempt::Busy {
                return Ok(attempt);
            }
            state.update(name, |lock| lock.enqueue(Waiter { owner, mode, since }));
            state.awaited.insert(owner, (name, Arc::clone(&signal)));
            // Only a new wait can complete a cycle.
            let blocked = |one| state.awaited_by(one).filter(|(_, lock)| lock.is_blocked(one));
            if let Some(deadlock) = deadlock::find_through(owner, blocked) {
                state.update(name, |lock| lock.dequeue(owner));
                state.awaited.remove(&owner);
                return Err(deadlock.error());
            }
        }
        requester.begin_wait()?;
        let granted = async {
            loop {
                signal.notified().await;
                requester.check()?;
                let mut state = self.lock();
                match state.try_acquire(wanted, has_cluster()) {
                    Attempt::Busy => {}
                    Attempt::InCluster => return Ok(Attempt::InCluster),
                    Attempt::Granted => {
                        // A grant unblocks nobody.
                        state.awaited.remove(&owner);
                        return Ok(Attempt::Granted);
                    }
                }
            }
        };
        unless_interrupted(requester, granted).await
    }

    /// Releases one acquisition of a lock. Returns whether it was held.
    pub fn release(&self, wanted: Acquisition) -> bool {
        let (mut state, owner) = (self.lock(), owner_of(wanted.process_id));
        let was_held =
            state.update(wanted.name, |lock| lock.release(owner, wanted.mode, wanted.scope));
        if was_held {
            state.wake(wanted.name);
        }
        was_held
    }

    /// Releases all of a session's locks in these scopes.
    pub fn release_scopes(&self, process_id: i32, scopes: &[Scope]) {
        self.lock().release_scopes(owner_of(process_id), scopes);
    }

    /// Releases the locks of the sessions that block a waiter, and have ended without releasing them.
    pub fn release_orphans(&self, is_open: impl Fn(i32) -> bool) {
        let mut state = self.lock();
        let mut names: Vec<LockName> = state.awaited.values().map(|(name, _)| *name).collect();
        names.sort_unstable();
        names.dedup();
        let holders = names.iter().filter_map(|name| state.locks.get(name)).flat_map(Lock::holders);
        let orphans: Vec<LockOwner> =
            holders.map(|held| held.owner).filter(|owner| !is_open(owner.process_id)).collect();
        orphans.into_iter().for_each(|owner| state.release_scopes(owner, ALL_SCOPES));
    }

    pub fn blockers_of(&self, process_id: i32, wanted: Blockers) -> Vec<LockOwner> {
        let (state, owner) = (self.lock(), owner_of(process_id));
        state.awaited_by(owner).map(|(_, lock)| wanted.of(lock, owner)).unwrap_or_default()
    }

    pub fn list(&self) -> BTreeMap<LockName, Lock> {
        self.lock().locks.iter().map(|(name, lock)| (*name, lock.clone())).collect()
    }

    /// Runs `action` under the mutex if no lock has a holder, and returns whether it did.
    pub fn if_none_held(&self, action: impl FnOnce()) -> bool {
        let state = self.lock();
        state.locks.values().all(|lock| lock.holders().is_empty()).then(action).is_some()
    }

    /// Removes the holders of each in-memory lock and passes them to `publish`, which stores them
    /// in a system table that all nodes share. The mutex is held throughout, so a session that
    /// concurrently releases a lock finds it either in memory or in that table.
    pub fn move_holders(&self, publish: impl Fn(LockName, &[Holder<LockOwner>])) {
        let mut state = self.lock();
        state.locks.retain(|name, lock| {
            let holders = lock.take_holders();
            if !holders.is_empty() {
                publish(*name, &holders);
            }
            !lock.is_unused()
        });
        state.awaited.values().for_each(|(_, signal)| signal.notify_one());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::future::LocalBoxFuture;
    use futures::poll;
    use locks::advisory::Mode::{self, Exclusive, Shared};
    use types::{SqlError, sqlstate};

    use super::*;

    /// Counts how often its statement is woken.
    #[derive(Default)]
    struct Statement {
        checks: Cell<u32>,
        is_cancelled: Cell<bool>,
        signal: Notify,
    }

    impl Requester for Statement {
        fn check(&self) -> SqlResult<()> {
            self.checks.set(self.checks.get() + 1);
            match self.is_cancelled.get() {
                true => Err(SqlError::new(sqlstate::QUERY_CANCELED, "cancelled")),
                false => Ok(()),
            }
        }

        fn signalled(&self) -> LocalBoxFuture<'_, ()> {
            Box::pin(self.signal.notified())
        }

        fn begin_wait(&self) -> SqlResult<()> {
            Ok(())
        }

        fn has_begun(&self) -> bool {
            true
        }
    }

    fn wanted(process_id: i32, object: u32, mode: Mode) -> Acquisition {
        let name = LockName { database: 5, class: 0, object, part: 1 };
        Acquisition { process_id, name, mode, scope: Scope::Session }
    }

    fn takes(locks: &LocalLocks, wanted: Acquisition) -> bool {
        locks.try_acquire(wanted, || false) == Attempt::Granted
    }

    #[test]
    fn advisory_lock_excludes_others_until_every_acquisition_is_released() {
        let (locks, one, two) =
            (LocalLocks::default(), wanted(1, 7, Exclusive), wanted(2, 7, Shared));
        let for_transaction = Acquisition { scope: Scope::Transaction, ..one };
        assert!(takes(&locks, one) && takes(&locks, one) && takes(&locks, for_transaction));
        assert!(locks.release(one) && locks.release(one) && !locks.release(one));
        locks.release_scopes(1, &[Scope::Session]);
        assert!(!takes(&locks, two), "the transaction-level lock is left");
        assert!(locks.release(for_transaction));
        assert!(takes(&locks, two) && takes(&locks, wanted(3, 7, Shared)) && !takes(&locks, one));
    }

    /// Checks: K2, K4
    #[tokio::test]
    async fn advisory_wait_ends_on_cancel_release_or_holder_exit_and_wakes_nobody_else() {
        let (locks, statements) = (LocalLocks::default(), <[Statement; 3]>::default());
        assert!(takes(&locks, wanted(9, 7, Exclusive)));
        let wait =
            |id: usize| locks.wait(wanted(id as i32, 7, Exclusive), 0, &statements[id], || false);
        let (mut first, mut second, mut third) = (pin!(wait(0)), pin!(wait(1)), pin!(wait(2)));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        assert!(poll!(&mut third).is_pending());
        assert_eq!(locks.blockers_of(2, Blockers::Direct), [0, 1, 9].map(owner_of));
        assert_eq!(locks.blockers_of(2, Blockers::Holders), [owner_of(9)]);
        assert!(locks.release(wanted(9, 7, Exclusive)));
        assert!(!takes(&locks, wanted(8, 7, Shared)), "a new request does not overtake a waiter");
        statements[0].is_cancelled.set(true);
        statements[0].signal.notify_waiters();
        assert_eq!(first.await.expect_err("cancelled").sqlstate(), sqlstate::QUERY_CANCELED);
        assert_eq!(second.await.expect("free"), Attempt::Granted);
        assert!(poll!(&mut third).is_pending());
        assert_eq!(statements[2].checks.get(), 1);
        locks.release_orphans(|process_id| process_id != 1);
        assert_eq!(third.await.expect("the holder has ended"), Attempt::Granted);
    }

    #[tokio::test]
    async fn advisory_lock_request_goes_to_the_cluster_after_a_node_joins() {
        let (locks, statement, has_cluster) =
            (LocalLocks::default(), Statement::default(), Cell::new(false));
        assert!(takes(&locks, wanted(1, 7, Shared)) && takes(&locks, wanted(2, 7, Shared)));
        let mut upgrade =
            pin!(locks.wait(wanted(1, 7, Exclusive), 0, &statement, || has_cluster.get()));
        assert!(poll!(&mut upgrade).is_pending());
        has_cluster.set(true);
        locks.move_holders(|_, holders| assert_eq!(holders.len(), 2));
        assert_eq!(upgrade.await.expect("no error"), Attempt::InCluster);
        assert_eq!(locks.try_acquire(wanted(1, 8, Shared), || true), Attempt::InCluster);
        assert!(locks.list().is_empty());
    }

    /// Checks: K4
    #[tokio::test]
    async fn advisory_lock_wait_fails_if_it_would_deadlock() {
        let (locks, statement) = (LocalLocks::default(), Statement::default());
        assert!(takes(&locks, wanted(1, 7, Exclusive)) && takes(&locks, wanted(2, 8, Exclusive)));
        let mut waits = pin!(locks.wait(wanted(1, 8, Exclusive), 0, &statement, || false));
        assert!(poll!(&mut waits).is_pending());
        let closing = locks.wait(wanted(2, 7, Shared), 0, &statement, || false);
        let error = closing.await.expect_err("a deadlock");
        assert_eq!(error.sqlstate(), sqlstate::DEADLOCK_DETECTED);
        let detail = error.fields().detail.clone().expect("the cycle is described");
        assert!(detail.starts_with("Process 2 waits for ShareLock on advisory lock [5,0,7,1]"));
        locks.release_scopes(2, ALL_SCOPES);
        assert_eq!(waits.await.expect("released"), Attempt::Granted);
    }
}
