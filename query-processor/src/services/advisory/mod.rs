//! Advisory locks (`pg_advisory_lock` and related functions).
//!
//! The locks belong to the node, so a session keeps them when it moves to another query processor.
//! Waiters are granted in FIFO order. A wait that would deadlock fails with 40P01; `lock_timeout`
//! (55P03), a cancel or a disconnect also end it.
//!
//! The `locks` crate has the rules for granting, lease expiry and the deadlock search. This module
//! keeps the state: in memory on a single node ([`local`]), and in system rows under a lease in a
//! cluster ([`cluster`]).

mod cluster;
mod lease;
mod local;
mod quotas;
mod report;
mod rows;
mod sessions;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use catalog::{AdvisoryKey, AdvisoryLock};
use limits::shared::Mutex;
use locks::advisory::{ReentrantLock, Scope};
use protocol::TransactionId;
use protocol::transaction::{Check, Refusal, Write};
use serde::{Deserialize, Serialize};
use session::CancelRegistry;
use types::{Oid, SqlResult};

use crate::services::Services;
use crate::services::advisory::cluster::ClusterLocks;
use crate::services::advisory::local::{Attempt, LocalLocks};
use crate::services::advisory::quotas::Quotas;

pub use lease::{is_fence, lost};
pub use locks::advisory::Mode;
pub use quotas::Quota;

/// How often a single node checks whether other nodes have joined. It checks only while advisory
/// locks are held in memory.
const JOIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The most locks that a commit releases. Further ones are released after it, one by one.
const RELEASES_PER_COMMIT: usize = 256;
const ALL_SCOPES: &[Scope] = &[Scope::Session, Scope::Transaction];

type Lock = ReentrantLock<LockOwner>;

/// Identifies a session that holds or waits for advisory locks. This value is stored in the system
/// rows of those locks. `epoch` identifies the node's lease under which the session took the locks;
/// each new lease has a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
struct LockOwner {
    node: u32,
    epoch: u64,
    process_id: i32,
}

/// Identifies a lock. Each database has its own keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct LockName {
    database: Oid,
    key: AdvisoryKey,
}

/// A session's request to take or release a lock.
#[derive(Clone, Copy)]
pub struct LockRequest {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    pub mode: Mode,
    pub quota: Quota,
}

impl LockRequest {
    fn name(&self) -> LockName {
        LockName { database: self.database, key: self.key }
    }
}

/// How long a session may wait for an advisory lock, and how the wait can be interrupted.
pub struct Waiter<'a> {
    /// The longest time to wait, from the setting `lock_timeout`.
    pub timeout: Option<Duration>,
    /// Returns an error if the statement has been cancelled.
    pub interrupted: &'a dyn Fn() -> SqlResult<()>,
    pub registry: &'a CancelRegistry,
    /// The start of the wait, in microseconds since 2000-01-01 UTC.
    pub now: i64,
}

/// What a session's advisory locks add to its commit.
pub struct CommitTerms {
    /// The checks that make the commit fail if the node has lost the lease on the locks.
    pub checks: [Check; 2],
    /// The writes that release the transaction-level locks.
    pub releases: Vec<Write>,
}

/// The interface to the node's advisory locks. A call that takes or releases a lock may block the
/// thread.
pub trait LockService: Send + Sync {
    /// Takes a lock; without a `waiter`, only if it is free. Returns whether it was taken.
    fn obtain(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool>;

    /// Releases one acquisition of a lock. Returns whether it was held.
    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool;

    /// Releases all session-level locks.
    fn release_session(&self, process_id: i32);

    /// Releases all locks of a session that has ended.
    fn end_session(&self, process_id: i32);

    /// The process ids of the sessions that hold a lock or wait for one; an id may repeat.
    fn sessions(&self) -> Vec<i32>;

    /// The process ids of the sessions that block this session's advisory lock request, for
    /// `pg_blocking_pids`.
    fn blockers_of(&self, process_id: i32) -> Vec<i32>;

    /// The number of locks that the sessions of each role hold or wait for on this node.
    fn count_by_role(&self) -> Vec<(Oid, usize)>;

    /// The rows of `pg_locks`.
    fn shown(&self) -> Vec<AdvisoryLock>;

    /// Returns `None` unless the session holds advisory locks in a cluster. Otherwise the caller must
    /// call [`LockService::commit_decided`] once the commit's outcome is known.
    fn commit_terms(
        &self,
        services: &Services,
        process_id: i32,
        id: TransactionId,
    ) -> Result<Option<CommitTerms>, Refusal>;

    fn commit_decided(&self, process_id: i32);

    /// Takes a session-level lock.
    fn acquire(&self, wanted: &LockRequest, waiter: Option<Waiter<'_>>) -> SqlResult<bool> {
        self.obtain(wanted, Scope::Session, waiter)
    }

    /// Releases one acquisition of a session-level lock.
    fn release_one(&self, wanted: &LockRequest) -> bool {
        self.release(wanted, Scope::Session)
    }
}

/// A transaction-level lock, which is released when this is dropped.
pub struct HeldLock {
    locks: Arc<dyn LockService>,
    wanted: LockRequest,
}

impl HeldLock {
    pub fn acquire(
        locks: Arc<dyn LockService>,
        wanted: &LockRequest,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<Option<HeldLock>> {
        let taken = locks.obtain(wanted, Scope::Transaction, waiter)?;
        Ok(taken.then(|| HeldLock { locks, wanted: *wanted }))
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.locks.release(&self.wanted, Scope::Transaction);
    }
}

/// The [`LockService`] in the node's process. It moves the in-memory locks to system rows when a
/// second node joins.
#[derive(Default)]
pub struct AdvisoryLocks {
    local: LocalLocks,
    quotas: Mutex<Quotas>,
    /// The locks that are stored in system rows, for use in a cluster. `None` only in unit tests.
    cluster: Option<ClusterLocks>,
    this: Weak<AdvisoryLocks>,
    /// Whether the task that [`AdvisoryLocks::watch_for_join`] starts is running.
    is_watching: AtomicBool,
}

impl AdvisoryLocks {
    pub fn new(services: Weak<Services>) -> Arc<AdvisoryLocks> {
        Arc::new_cyclic(|locks| AdvisoryLocks {
            cluster: Some(ClusterLocks::new(services, locks.clone())),
            this: locks.clone(),
            ..AdvisoryLocks::default()
        })
    }

    fn services(&self) -> Option<Arc<Services>> {
        self.cluster.as_ref()?.services().ok()
    }

    /// The advisory locks in the cluster's system rows, or `None` while this node is the only one
    /// that commits.
    fn in_cluster(&self) -> Option<&ClusterLocks> {
        self.cluster.as_ref().filter(|cluster| cluster.is_needed())
    }

    fn check_role(&self, process_id: i32) -> SqlResult<()> {
        self.services().map_or(Ok(()), |services| services.check_lock_role(process_id))
    }

    fn take_or_wait(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        let has_cluster = || self.in_cluster().is_some();
        let mut attempt = self.local.try_acquire(wanted, scope, has_cluster)?;
        if let (Attempt::Busy, Some(waiter)) = (attempt, &waiter) {
            attempt = self.local.wait(wanted, scope, waiter, has_cluster)?;
        }
        match attempt {
            Attempt::Granted => {
                self.watch_for_join();
                Ok(true)
            }
            Attempt::Busy => Ok(false),
            Attempt::InCluster => {
                let cluster = self.cluster.as_ref().expect("`has_cluster` was true");
                // Move the in-memory advisory locks to the cluster's system rows first. Otherwise a
                // lock that is held only in memory would look free in those rows.
                self.move_to_cluster();
                cluster.obtain(wanted, scope, waiter)
            }
        }
    }

    /// Starts a task that moves the in-memory locks to the cluster's system rows if another node
    /// joins. The task runs as long as any lock is held in memory.
    fn watch_for_join(&self) {
        if let Some(services) = self.services()
            && !self.is_watching.swap(true, Ordering::AcqRel)
        {
            let weak = self.this.clone();
            services.spawn(async move {
                loop {
                    tokio::time::sleep(JOIN_CHECK_INTERVAL).await;
                    let Some(locks) = weak.upgrade() else { return };
                    let is_done = runtime::spawn_blocking(move || locks.publish_local_locks());
                    if is_done.await.unwrap_or(true) {
                        return;
                    }
                }
            });
        }
    }

    /// Moves the in-memory locks to the system rows if the node is now part of a cluster. Returns
    /// `true` if no lock was held in memory.
    fn publish_local_locks(&self) -> bool {
        // Clear `is_watching` while holding the mutex of the in-memory locks. A session that later
        // takes an advisory lock then finds the flag cleared, and starts a new task with
        // `watch_for_join`.
        if self.local.if_none_held(|| self.is_watching.store(false, Ordering::Release)) {
            return true;
        }
        self.move_to_cluster();
        false
    }

    /// Moves all in-memory advisory locks to the cluster's system rows. Does nothing while the
    /// cluster has no other node.
    fn move_to_cluster(&self) {
        let Some((cluster, services)) = self.in_cluster().zip(self.services()) else { return };
        self.local.move_holders(|name, holders| {
            if let Err(error) = cluster.adopt(name, holders) {
                tracing::warn!(%error, "terminating sessions whose advisory lock could not be registered with the cluster");
                for held in holders {
                    services.registry.terminate_by_process(held.owner.process_id);
                }
            }
        });
    }
}

impl LockService for AdvisoryLocks {
    fn obtain(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        self.check_role(wanted.process_id)?;
        self.quotas.lock().add(wanted, scope)?;
        let taken = self.take_or_wait(wanted, scope, waiter);
        if !matches!(taken, Ok(true)) {
            self.quotas.lock().remove(wanted, scope);
        }
        let taken = taken?;
        // Check again, because the cluster may have been demoted to a standby in the meantime. In
        // that case the session is terminated, which releases the lock.
        self.check_role(wanted.process_id).map(|()| taken)
    }

    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        // Try the in-memory locks first. A lock that was taken while this node ran alone stays in
        // memory until it is moved to the cluster's system rows.
        let was_held = self.local.release(wanted, scope)
            || self.cluster.as_ref().is_some_and(|cluster| cluster.release(wanted, scope));
        if was_held {
            self.quotas.lock().remove(wanted, scope);
        }
        was_held
    }

    fn release_session(&self, process_id: i32) {
        // A lock can move from memory to the cluster's system rows, but never back. So release the
        // in-memory locks first, to avoid missing a lock that moves during this call.
        self.local.release_scopes(process_id, &[Scope::Session]);
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.release_session(process_id);
        }
        self.quotas.lock().remove_scopes(process_id, &[Scope::Session]);
    }

    fn end_session(&self, process_id: i32) {
        self.local.release_scopes(process_id, ALL_SCOPES);
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.end_session(process_id);
        }
        self.quotas.lock().remove_scopes(process_id, ALL_SCOPES);
    }

    fn count_by_role(&self) -> Vec<(Oid, usize)> {
        self.quotas.lock().by_role()
    }

    fn sessions(&self) -> Vec<i32> {
        // A lock can move from memory to the cluster's system rows, but never back. So read the
        // in-memory locks first, to avoid missing a lock that moves during this call.
        let local = self.local.list();
        let in_cluster = self.cluster.iter().flat_map(ClusterLocks::sessions);
        local.iter().map(|lock| lock.process_id).chain(in_cluster).collect()
    }

    fn blockers_of(&self, process_id: i32) -> Vec<i32> {
        let blockers = match self.in_cluster() {
            Some(cluster) => cluster.blockers_of(process_id),
            None => self.local.blockers_of(process_id),
        };
        blockers.into_iter().map(|owner| owner.process_id).collect()
    }

    fn shown(&self) -> Vec<AdvisoryLock> {
        let mut locks = self.local.list();
        if let Some(cluster) = self.in_cluster() {
            locks.extend(cluster.list());
        }
        locks
    }

    fn commit_terms(
        &self,
        services: &Services,
        process_id: i32,
        id: TransactionId,
    ) -> Result<Option<CommitTerms>, Refusal> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        let ending = || self.quotas.lock().transaction_locks(process_id, RELEASES_PER_COMMIT);
        cluster.commit_terms(services, process_id, id, ending)
    }

    fn commit_decided(&self, process_id: i32) {
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.commit_decided(process_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::sqlstate;

    use super::*;

    fn wanted(process_id: i32, object: u32, mode: Mode) -> LockRequest {
        let key = AdvisoryKey { class: 0, object, part: 1 };
        LockRequest { process_id, database: 5, key, mode, quota: Quota::default() }
    }

    fn registry() -> Arc<CancelRegistry> {
        let registry = CancelRegistry::default();
        for process_id in 1..=3 {
            registry.register(process_id, session::CancelKey(vec![0; 4])).expect("free");
        }
        Arc::new(registry)
    }

    fn waiter(registry: &CancelRegistry, millis: u64) -> Waiter<'_> {
        let timeout = Some(Duration::from_millis(millis));
        Waiter { timeout, interrupted: &|| Ok(()), registry, now: 0 }
    }

    #[test]
    fn advisory_lock_excludes_others_until_every_acquisition_is_released() {
        let locks = AdvisoryLocks::default();
        let (one, two) = (wanted(1, 7, Mode::Exclusive), wanted(2, 7, Mode::Shared));
        assert!(locks.acquire(&one, None).expect("no error"));
        assert!(locks.acquire(&one, None).expect("no error"));
        assert!(!locks.acquire(&two, None).expect("no error"));
        assert!(locks.release_one(&one));
        assert!(!locks.acquire(&two, None).expect("no error"));
        assert!(locks.release_one(&one));
        assert!(!locks.release_one(&one), "all acquisitions are released");
        assert!(locks.acquire(&two, None).expect("no error"));
        assert!(locks.acquire(&wanted(3, 7, Mode::Shared), None).expect("no error"));
        assert!(!locks.acquire(&one, None).expect("no error"));
        assert_eq!(locks.shown().len(), 2);
    }

    /// Unlocking the key, or all of the session's locks, does not release it.
    #[test]
    fn advisory_xact_lock_is_held_until_its_guard_is_dropped() {
        let locks = Arc::new(AdvisoryLocks::default());
        let one = wanted(1, 7, Mode::Exclusive);
        let held = HeldLock::acquire(locks.clone(), &one, None).expect("no error").expect("free");
        assert!(!locks.release_one(&one), "the lock is transaction-level");
        locks.release_session(1);
        assert!(!locks.acquire(&wanted(2, 7, Mode::Exclusive), None).expect("no error"));
        drop(held);
        assert!(locks.acquire(&wanted(2, 7, Mode::Exclusive), None).expect("no error"));
    }

    #[test]
    fn advisory_wait_ends_on_timeout_release_or_holder_exit() {
        let (locks, registry) = (Arc::new(AdvisoryLocks::default()), registry());
        let (one, two) = (wanted(1, 7, Mode::Exclusive), wanted(2, 7, Mode::Exclusive));
        locks.acquire(&one, None).expect("no error");
        let late = locks.acquire(&two, Some(waiter(&registry, 1))).expect_err("held");
        assert_eq!(late.sqlstate(), sqlstate::LOCK_NOT_AVAILABLE);
        let waits = {
            let (locks, registry) = (Arc::clone(&locks), Arc::clone(&registry));
            std::thread::spawn(move || locks.acquire(&two, Some(waiter(&registry, 60_000))))
        };
        while locks.blockers_of(2) != [1] {
            std::thread::yield_now();
        }
        // A new request does not overtake a waiter.
        assert!(!locks.acquire(&wanted(3, 7, Mode::Shared), None).expect("no error"));
        locks.release_one(&one);
        assert!(waits.join().expect("no panic").expect("released"));
        registry.remove(2);
        assert!(
            locks
                .acquire(&one, Some(waiter(&registry, 60_000)))
                .expect("the holder's session has ended")
        );
    }

    #[test]
    fn advisory_lock_request_goes_to_the_cluster_after_a_node_joins() {
        let (local, registry) = (LocalLocks::default(), registry());
        for process_id in [1, 2] {
            let shared = wanted(process_id, 7, Mode::Shared);
            let attempt = local.try_acquire(&shared, Scope::Session, || false);
            assert_eq!(attempt.expect("no error"), Attempt::Granted);
        }
        let upgrade = wanted(1, 7, Mode::Exclusive);
        let attempt = local.wait(&upgrade, Scope::Session, &waiter(&registry, 60_000), || true);
        assert_eq!(attempt.expect("no error"), Attempt::InCluster);
        let attempt = local.try_acquire(&wanted(1, 8, Mode::Shared), Scope::Session, || true);
        assert_eq!(attempt.expect("no error"), Attempt::InCluster);
        assert_eq!(local.list().len(), 2);
    }

    #[test]
    fn advisory_lock_wait_fails_if_it_would_deadlock() {
        let (locks, registry) = (Arc::new(AdvisoryLocks::default()), registry());
        locks.acquire(&wanted(1, 7, Mode::Exclusive), None).expect("no error");
        locks.acquire(&wanted(2, 8, Mode::Exclusive), None).expect("no error");
        let waits = {
            let (locks, registry) = (Arc::clone(&locks), Arc::clone(&registry));
            let wanted = wanted(1, 8, Mode::Exclusive);
            std::thread::spawn(move || locks.acquire(&wanted, Some(waiter(&registry, 60_000))))
        };
        while locks.blockers_of(1) != [2] {
            std::thread::yield_now();
        }
        let closing = wanted(2, 7, Mode::Shared);
        let error =
            locks.acquire(&closing, Some(waiter(&registry, 60_000))).expect_err("a deadlock");
        assert_eq!(error.sqlstate(), sqlstate::DEADLOCK_DETECTED);
        let detail = error.fields().detail.clone().expect("the cycle is described");
        assert!(detail.starts_with("Process 2 waits for ShareLock on advisory lock [5,0,7,1]"));
        locks.release_session(2);
        assert!(waits.join().expect("no panic").expect("released"));
    }
}
