//! The advisory locks of a single node, in memory. Waiters block on a condition variable.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use catalog::AdvisoryLock;
use locks::advisory::{Holder, Scope};
use parking_lot::{Condvar, Mutex, MutexGuard};
use types::SqlResult;

use crate::errors;
use crate::services::advisory::report::{find_deadlock, pg_locks_rows};
use crate::services::advisory::{Lock, LockName, LockOwner, LockRequest, Waiter};

/// How often a waiter checks for an interrupt and its timeout.
const WAITING_TICK: Duration = Duration::from_millis(50);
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
pub struct LocalLocks {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The locks that have a holder or a waiter.
    locks: HashMap<LockName, Lock>,
    /// The lock that each waiting session is queued for.
    awaited: HashMap<LockOwner, LockName>,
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

    fn awaited_by(&self, owner: LockOwner) -> Option<(&LockName, &Lock)> {
        self.locks.get_key_value(self.awaited.get(&owner)?)
    }
}

impl LocalLocks {
    /// Locks the mutex. If a short wait is not enough, this thread hands its other async tasks to
    /// another thread before it blocks. That is needed because [`LocalLocks::move_holders`] holds
    /// the mutex across commits, and those commits need the runtime's worker threads.
    fn lock(&self) -> MutexGuard<'_, State> {
        let guard = self.state.try_lock_for(SHORT_MUTEX_WAIT);
        guard.unwrap_or_else(|| tokio::task::block_in_place(|| self.state.lock()))
    }

    /// Tries to take an in-memory lock without waiting. `has_cluster` tells whether another node
    /// has joined. It is called under the mutex, so that no lock is granted in memory after
    /// [`LocalLocks::move_holders`] has moved the locks to a system table.
    pub fn try_acquire(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        has_cluster: impl Fn() -> bool,
    ) -> SqlResult<Attempt> {
        let (name, owner) = (wanted.name(), owner_of(wanted.process_id));
        let mut state = self.lock();
        if has_cluster() {
            return Ok(Attempt::InCluster);
        }
        let is_granted = state.update(name, |lock| lock.try_acquire(owner, wanted.mode, scope));
        Ok(if is_granted { Attempt::Granted } else { Attempt::Busy })
    }

    /// Queues for the lock, and blocks until it is granted. If `has_cluster` returns true in the
    /// meantime, another node has joined and locks are no longer kept in memory. This function then
    /// returns `Attempt::InCluster`.
    pub fn wait(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: &Waiter<'_>,
        has_cluster: impl Fn() -> bool,
    ) -> SqlResult<Attempt> {
        let (name, owner, mode) = (wanted.name(), owner_of(wanted.process_id), wanted.mode);
        let deadline = waiter.timeout.map(|timeout| Instant::now() + timeout);
        let mut state = self.lock();
        let entry = locks::advisory::Waiter { owner, mode, since: waiter.now };
        state.update(name, |lock| lock.enqueue(entry));
        state.awaited.insert(owner, name);
        let mut is_first_round = true;
        let result = loop {
            if has_cluster() {
                break Ok(Attempt::InCluster);
            }
            if state.update(name, |lock| lock.try_acquire(owner, mode, scope)) {
                break Ok(Attempt::Granted);
            }
            // Search for a deadlock only when the wait begins, because only a new wait can complete
            // a cycle of waiting sessions.
            if std::mem::take(&mut is_first_round)
                && let Some(deadlock) = find_deadlock(owner, |member| state.awaited_by(member))
            {
                break Err(deadlock.error);
            }
            self.changed.wait_for(&mut state, WAITING_TICK);
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                break Err(errors::lock_timeout());
            }
            if let Err(error) = (waiter.interrupted)() {
                break Err(error);
            }
            // Release the lock for any holder whose session ended without cleanup, for example
            // after a lost connection.
            let is_alive = |holder: LockOwner| waiter.registry.contains(holder.process_id);
            state.update(name, |lock| lock.retain_holders(is_alive));
        };
        state.update(name, |lock| lock.dequeue(owner));
        state.awaited.remove(&owner);
        drop(state);
        self.changed.notify_all();
        result
    }

    pub fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        let owner = owner_of(wanted.process_id);
        let release = |lock: &mut Lock| lock.release(owner, wanted.mode, scope);
        let was_held = self.lock().update(wanted.name(), release);
        if was_held {
            self.changed.notify_all();
        }
        was_held
    }

    /// Releases all of a session's locks in these scopes.
    pub fn release_scopes(&self, process_id: i32, scopes: &[Scope]) {
        self.lock().locks.retain(|_, lock| {
            lock.release_scopes(owner_of(process_id), scopes);
            !lock.is_unused()
        });
        self.changed.notify_all();
    }

    pub fn blockers_of(&self, process_id: i32) -> Vec<LockOwner> {
        let (state, owner) = (self.lock(), owner_of(process_id));
        state.awaited_by(owner).map(|(_, lock)| lock.blockers_of(owner)).unwrap_or_default()
    }

    pub fn list(&self) -> Vec<AdvisoryLock> {
        pg_locks_rows(&self.lock().locks)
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
        self.lock().locks.retain(|name, lock| {
            let holders = lock.take_holders();
            if !holders.is_empty() {
                publish(*name, &holders);
            }
            !lock.is_unused()
        });
        self.changed.notify_all();
    }
}
