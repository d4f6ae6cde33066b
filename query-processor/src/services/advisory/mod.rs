//! Advisory locks (`pg_advisory_lock` and related functions).
//!
//! The locks belong to the node, so a session keeps them when it moves to another query processor.
//! Waiters are granted in FIFO order. A wait that would deadlock fails with 40P01; `lock_timeout`
//! (55P03), a cancel or a disconnect also end it.
//!
//! [`coordination::advisory`] has the protocols. This module chooses between the one for a single node
//! and the one for a cluster, blocks the statement's thread on them, and applies the roles' quotas.

mod quotas;
mod report;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::task::Poll;
use std::time::{Duration, Instant};

use catalog::{AdvisoryKey, AdvisoryLock};
use coordination::advisory::{
    ALL_SCOPES, Acquisition, Attempt, ClusterLocks, LocalLocks, LockName, LockOwner, Requester,
};
use limits::shared::Mutex;
use locks::advisory::Scope;
use protocol::TransactionId;
use protocol::transaction::{CommitRequest, Refusal};
use tokio::runtime::{Handle, RuntimeFlavor};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::Services;
use crate::services::advisory::quotas::Quotas;
use crate::services::advisory::report::pg_locks_rows;

pub use coordination::advisory::{Blockers, CommitTerms, is_fence, lost};
pub use locks::advisory::Mode;
pub use quotas::Quota;

/// How often a single node checks whether other nodes have joined. It checks only while advisory
/// locks are held in memory.
const JOIN_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A node grants no advisory locks in a cluster for this long after it starts. Another node may have
/// been running alone, with its locks only in memory, and needs this time to store them as system rows.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// How long the end of a session waits for the release of its locks, which then goes on in the background.
const LONGEST_FINAL_RELEASE: Duration = Duration::from_secs(2);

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
        let AdvisoryKey { class, object, part } = self.key;
        LockName { database: self.database, class, object, part }
    }

    fn acquisition(&self, scope: Scope) -> Acquisition {
        Acquisition { process_id: self.process_id, name: self.name(), mode: self.mode, scope }
    }
}

/// Whether a request may wait, and what interrupts it.
#[derive(Clone, Copy)]
pub struct Waiter<'a> {
    /// The start of the wait, in microseconds since 2000-01-01 UTC. `None` if the request does not wait.
    pub since: Option<i64>,
    pub requester: &'a dyn Requester,
}

/// The interface to the node's advisory locks. A call that takes or releases a lock may block the
/// thread.
pub trait LockService: Send + Sync {
    /// Takes a lock. Returns whether it was taken.
    fn obtain(&self, wanted: &LockRequest, scope: Scope, waiter: Waiter<'_>) -> SqlResult<bool>;

    /// Releases one acquisition of a lock. Returns whether it was held.
    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool;

    /// Releases all session-level locks.
    fn release_session(&self, process_id: i32);

    /// Releases all locks of a session that has ended.
    fn end_session(&self, process_id: i32);

    /// The process ids of the sessions that hold a lock or wait for one; an id may repeat.
    fn sessions(&self) -> Vec<i32>;

    /// The process ids of the sessions that block this session's advisory lock request.
    fn blockers(&self, process_id: i32, wanted: Blockers) -> Vec<i32>;

    /// The edges from this session in the wait-for graph.
    fn blockers_of(&self, process_id: i32) -> Vec<i32> {
        self.blockers(process_id, Blockers::Holders)
    }

    /// The number of locks that the sessions of each role hold or wait for on this node.
    fn count_by_role(&self) -> Vec<(Oid, usize)>;

    /// The rows of `pg_locks`.
    fn shown(&self) -> Vec<AdvisoryLock>;

    /// Returns `None` unless the session holds advisory locks in a cluster. In either case the caller
    /// must call [`LockService::commit_decided`] once the commit's outcome is known.
    fn commit_terms(
        &self,
        services: &Services,
        process_id: i32,
        request: &CommitRequest,
    ) -> Result<Option<CommitTerms>, Refusal>;

    fn commit_decided(&self, process_id: i32, id: TransactionId);

    /// See [`ClusterLocks::abandon_commit`].
    fn abandon_commit(&self, id: TransactionId);

    /// Takes a session-level lock.
    fn acquire(&self, wanted: &LockRequest, waiter: Waiter<'_>) -> SqlResult<bool> {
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
        waiter: Waiter<'_>,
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
pub struct AdvisoryLocks {
    services: Weak<Services>,
    local: LocalLocks,
    cluster: Arc<ClusterLocks>,
    quotas: Mutex<Quotas>,
    this: Weak<AdvisoryLocks>,
    started: Instant,
    /// Whether the task that [`AdvisoryLocks::watch_for_join`] starts is running.
    is_watching: AtomicBool,
}

impl AdvisoryLocks {
    pub fn new(services: Weak<Services>, lease_time: Duration) -> Arc<AdvisoryLocks> {
        Arc::new_cyclic(|this| AdvisoryLocks {
            local: LocalLocks::default(),
            cluster: ClusterLocks::new(services.clone(), lease_time),
            services,
            quotas: Mutex::default(),
            this: this.clone(),
            started: Instant::now(),
            is_watching: AtomicBool::new(false),
        })
    }

    /// Returns the services if locks must be stored cluster-wide, because other nodes commit too.
    fn in_cluster(&self) -> Option<Arc<Services>> {
        self.services.upgrade().filter(|services| services.node.others_commit())
    }

    /// Returns the services if the session holds locks in the cluster's system rows.
    fn with_stored_locks(&self, process_id: i32) -> Option<Arc<Services>> {
        self.cluster.has_session(process_id).then(|| self.services.upgrade())?
    }

    fn take_or_wait(
        &self,
        services: &Services,
        wanted: Acquisition,
        Waiter { since, requester }: Waiter<'_>,
    ) -> SqlResult<bool> {
        let has_cluster = || services.node.others_commit();
        let mut attempt = self.local.try_acquire(wanted, has_cluster);
        if let (Attempt::Busy, Some(since)) = (attempt, since) {
            let wait = self.local.wait(wanted, since, requester, has_cluster);
            attempt = services.block_on_uncounted(wait)?;
        }
        match attempt {
            Attempt::Granted => {
                self.watch_for_join(services);
                Ok(true)
            }
            Attempt::Busy => Ok(false),
            Attempt::InCluster => {
                // Move the in-memory advisory locks to the cluster's system rows first. Otherwise a
                // lock that is held only in memory would look free in those rows.
                self.move_to_cluster();
                let delay = STARTUP_DELAY.saturating_sub(self.started.elapsed());
                if !delay.is_zero() {
                    services.pause(delay);
                }
                // The wait for the lock's holder is no wait for another region.
                let mut taken = pin!(self.cluster.acquire(wanted, since, requester));
                let at_once = poll_fn(|context| match taken.as_mut().poll(context) {
                    Poll::Pending if requester.has_begun() => Poll::Ready(None),
                    polled => polled.map(Some),
                });
                services.block_on(at_once).unwrap_or_else(|| services.block_on_uncounted(taken))
            }
        }
    }

    /// Starts a task that moves the in-memory locks to the cluster's system rows if another node
    /// joins. The task runs as long as any lock is held in memory.
    fn watch_for_join(&self, services: &Services) {
        if !self.is_watching.swap(true, Ordering::AcqRel) {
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
        if let Some(services) = self.services.upgrade() {
            self.local.release_orphans(|process_id| services.registry.contains(process_id));
        }
        self.move_to_cluster();
        false
    }

    /// Moves all in-memory advisory locks to the cluster's system rows. Does nothing while the
    /// cluster has no other node.
    fn move_to_cluster(&self) {
        let Some(services) = self.in_cluster() else { return };
        self.local.move_holders(|name, holders| {
            if let Err(error) = services.block_on(self.cluster.adopt(name, holders)) {
                tracing::warn!(%error, "terminating sessions whose advisory lock could not be registered with the cluster");
                for held in holders {
                    services.registry.terminate_by_process(held.owner.process_id);
                }
            }
        });
    }

    fn blockers_in_cluster(
        &self,
        services: &Services,
        process_id: i32,
        wanted: Blockers,
    ) -> Option<Vec<LockOwner>> {
        if services.registry.contains(process_id) {
            return self.cluster.blockers_of(process_id, wanted).ok();
        }
        self.cluster.list().ok()?.values().find_map(|lock| {
            let waiter = lock.waiters().iter().find(|one| one.owner.process_id == process_id)?;
            Some(wanted.of(lock, waiter.owner))
        })
    }
}

impl LockService for AdvisoryLocks {
    fn obtain(&self, wanted: &LockRequest, scope: Scope, waiter: Waiter<'_>) -> SqlResult<bool> {
        let stopping = || SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node is shutting down");
        let services = self.services.upgrade().ok_or_else(stopping)?;
        services.check_lock_role(wanted.process_id)?;
        self.quotas.lock().add(wanted, scope)?;
        let taken = self.take_or_wait(&services, wanted.acquisition(scope), waiter);
        if !matches!(taken, Ok(true)) {
            self.quotas.lock().remove(wanted, scope);
        }
        let taken = taken?;
        // Check again, because the cluster may have been demoted to a standby in the meantime. In
        // that case the session is terminated, which releases the lock.
        services.check_lock_role(wanted.process_id).map(|()| taken)
    }

    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        let acquisition = wanted.acquisition(scope);
        // Try the in-memory locks first. A lock that was taken while this node ran alone stays in
        // memory until it is moved to the cluster's system rows.
        let was_held = self.local.release(acquisition)
            || self.with_stored_locks(wanted.process_id).is_some_and(|services| {
                // A release needs no commit if the transaction's own commit has made it.
                services.block_on_unless_ready(self.cluster.release(acquisition))
            });
        if was_held {
            self.quotas.lock().remove(wanted, scope);
        }
        was_held
    }

    fn release_session(&self, process_id: i32) {
        // A lock can move from memory to the cluster's system rows, but never back. So release the
        // in-memory locks first, to avoid missing a lock that moves during this call.
        self.local.release_scopes(process_id, &[Scope::Session]);
        if let Some(services) = self.with_stored_locks(process_id) {
            services.block_on_unless_ready(self.cluster.release_session(process_id));
        }
        self.quotas.lock().remove_scopes(process_id, &[Scope::Session]);
    }

    fn end_session(&self, process_id: i32) {
        self.local.release_scopes(process_id, ALL_SCOPES);
        self.quotas.lock().remove_scopes(process_id, ALL_SCOPES);
        // This also runs while the runtime shuts down, so the wait uses none of its timers.
        let (released, is_released) = mpsc::channel::<()>();
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        if self.cluster.end_session(process_id, move || drop(released))
            && !matches!(flavor, Ok(RuntimeFlavor::CurrentThread))
        {
            let _ = tokio::task::block_in_place(|| is_released.recv_timeout(LONGEST_FINAL_RELEASE));
        }
    }

    fn count_by_role(&self) -> Vec<(Oid, usize)> {
        self.quotas.lock().by_role()
    }

    fn sessions(&self) -> Vec<i32> {
        // A lock can move from memory to the cluster's system rows, but never back. So read the
        // in-memory locks first, to avoid missing a lock that moves during this call.
        let local = pg_locks_rows(&self.local.list());
        local.iter().map(|lock| lock.process_id).chain(self.cluster.sessions()).collect()
    }

    fn blockers(&self, process_id: i32, wanted: Blockers) -> Vec<i32> {
        let blockers = match self.in_cluster() {
            Some(services) => {
                self.blockers_in_cluster(&services, process_id, wanted).unwrap_or_default()
            }
            None => self.local.blockers_of(process_id, wanted),
        };
        blockers.into_iter().map(|owner| owner.process_id).collect()
    }

    fn shown(&self) -> Vec<AdvisoryLock> {
        let mut locks = pg_locks_rows(&self.local.list());
        if self.in_cluster().is_some() {
            locks.extend(pg_locks_rows(&self.cluster.list().unwrap_or_default()));
        }
        locks
    }

    fn commit_terms(
        &self,
        services: &Services,
        process_id: i32,
        request: &CommitRequest,
    ) -> Result<Option<CommitTerms>, Refusal> {
        self.cluster.commit_terms(services, process_id, request)
    }

    fn commit_decided(&self, process_id: i32, id: TransactionId) {
        self.cluster.commit_decided(process_id, id);
    }

    fn abandon_commit(&self, id: TransactionId) {
        self.cluster.abandon_commit(id);
    }
}
