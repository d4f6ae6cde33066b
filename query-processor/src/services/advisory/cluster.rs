//! Cluster-wide advisory locks, stored as system rows and held under the node's lease.
//!
//! 1. Taking a lock, queueing for it and releasing it are small transactions on its
//!    [rows](super::rows). Only grants of conflicting modes conflict. The loser then queues, which
//!    conflicts with nothing, so a distant session gets its turn. A transaction that writes releases
//!    its locks in its own commit.
//! 2. A waiter polls the rows in local storage, and commits again once nothing blocks it.
//! 3. A session's entries are valid as long as its node's lease, which is renewed while any session
//!    has locks. A lease counts as expired only when the clock's bounds make that certain.
//! 4. A node that cannot renew its lease terminates its lock holders before other nodes may revoke
//!    the lease.
//! 5. A waiter searches for a deadlock every second. It fails with 40P01 if it is the greatest
//!    [`LockOwner`] in the cycle.
//!
//! Example with a crash: node 2 is killed while one of its sessions holds lock 7. Its lease
//! expires. A waiter on node 1 then finds the lock free, and its grant deletes the dead
//! session's row.
//!
//! A session that has lost its locks cannot commit: see [`super::lease`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::AdvisoryLock;
use commit::{CommitFailure, new_commit_id, request_at};
use limits::shared::Mutex;
use locks::advisory::{Holder, Scope};
use protocol::key::LOCK_TABLE;
use protocol::transaction::{Refusal, Write};
use protocol::{Feature, Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::advisory::lease::{self, Lease, Leases};
use crate::services::advisory::report::{find_deadlock, pg_locks_rows};
use crate::services::advisory::rows::LockRows;
use crate::services::advisory::sessions::{LeasedSession, LeasedSessions};
use crate::services::advisory::{
    ALL_SCOPES, AdvisoryLocks, CommitTerms, Lock, LockName, LockOwner, LockRequest, Waiter, rows,
};
use crate::services::{Services, interruptible};

const LONGEST_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A node grants no advisory locks for this long after it starts. Another node may have been
/// running alone, with its locks only in memory, and needs this time to store them as system rows.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// A waiter polls the lock's row at an interval that starts at `FIRST_POLL` and doubles up to
/// `LONGEST_POLL`.
const FIRST_POLL: Duration = Duration::from_millis(2);
const LONGEST_POLL: Duration = Duration::from_millis(40);
/// How often a waiter searches for a deadlock.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's interface to the cluster-wide advisory locks, which are stored in system rows. It
/// also maintains the lease under which the node's sessions hold them.
pub struct ClusterLocks {
    services: Weak<Services>,
    parent: Weak<AdvisoryLocks>,
    began: Instant,
    sessions: Mutex<LeasedSessions>,
    /// Held while the node's advisory lock lease is renewed. Otherwise two sessions could each
    /// replace an expired lease with a new one.
    renewing: tokio::sync::Mutex<()>,
}

/// The session on whose behalf a lock's row is changed.
#[derive(Clone, Copy)]
struct Actor {
    owner: LockOwner,
    /// Whether one of the session's commits has an unknown outcome. If so, the transaction that
    /// changes a lock's row also aborts the pending commit. Without that abort, the pending commit
    /// could take effect after the session has released the lock.
    is_in_doubt: bool,
}

impl Actor {
    fn new(services: &Services, process_id: i32, session: LeasedSession) -> Actor {
        let owner = LockOwner { node: services.node.number(), epoch: session.epoch, process_id };
        Actor { owner, is_in_doubt: session.undecided_commits > 0 }
    }
}

/// All locks as of the watermark.
fn read_latest(services: &Services) -> SqlResult<BTreeMap<LockName, Lock>> {
    let tau = services.storage.watermark();
    rows::read_all(services, &Leases::read(services, tau)?, tau)
}

/// The lock for which `owner` is queued.
fn awaited_by(locks: &BTreeMap<LockName, Lock>, owner: LockOwner) -> Option<(&LockName, &Lock)> {
    locks.iter().find(|(_, lock)| lock.waiter(owner).is_some())
}

impl ClusterLocks {
    pub fn new(services: Weak<Services>, parent: Weak<AdvisoryLocks>) -> ClusterLocks {
        ClusterLocks {
            services,
            parent,
            began: Instant::now(),
            sessions: Mutex::default(),
            renewing: tokio::sync::Mutex::default(),
        }
    }

    pub fn services(&self) -> SqlResult<Arc<Services>> {
        self.services
            .upgrade()
            .ok_or_else(|| SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node is shutting down"))
    }

    /// Whether locks must be stored cluster-wide, which is the case if other nodes commit too.
    pub fn is_needed(&self) -> bool {
        self.services.upgrade().is_some_and(|services| services.node.others_commit())
    }

    /// Returns the `Actor` for the session `process_id`, or `None` if the session has no advisory
    /// locks.
    fn actor(&self, services: &Services, process_id: i32) -> Option<Actor> {
        self.sessions
            .lock()
            .get(process_id)
            .map(|session| Actor::new(services, process_id, session))
    }

    /// Applies `change` to one advisory lock as of `tau`. Returns the writes that store the changed
    /// lock, and the result of `change`.
    fn prepare<T>(
        services: &Services,
        actor: Actor,
        name: LockName,
        tau: Timestamp,
        change: impl Fn(&mut Lock) -> SqlResult<T>,
    ) -> SqlResult<(Vec<Write>, T)> {
        let leases = Leases::read(services, tau)?;
        if !leases.covers(actor.owner) {
            return Err(lease::lost());
        }
        let rows = LockRows::read(services, name, tau)?;
        let before = rows.lock(|owner| leases.covers(owner));
        let mut lock = before.clone();
        let result = change(&mut lock)?;
        if lock == before {
            return Ok((Vec::new(), result));
        }
        let mut writes = rows.writes(name, &lock, services.has(Feature::AdvisoryHolders));
        writes.extend(leases.revocations());
        let fence = actor.is_in_doubt.then(|| lease::session_fence(actor.owner));
        writes.extend(fence.map(lease::deletion));
        Ok((writes, result))
    }

    /// Applies `change` to one advisory lock, and commits the lock if it has changed. `change` is
    /// called again whenever that commit is retried.
    fn change<T>(
        services: &Services,
        actor: Actor,
        name: LockName,
        change: impl Fn(&mut Lock) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let make = |tau| Self::prepare(services, actor, name, tau, &change);
        let (writes, result) = make(services.storage.watermark())?;
        if writes.is_empty() {
            return Ok(result);
        }
        services.block_on(services.committer.run_internal_transaction(make))
    }

    /// Like [`ClusterLocks::change`], but returns `None` if the first commit loses to another
    /// session's grant of a conflicting mode. A distant session would lose each retry too.
    fn change_unless_overtaken<T>(
        services: &Services,
        actor: Actor,
        name: LockName,
        change: impl Fn(&mut Lock) -> SqlResult<T>,
    ) -> SqlResult<Option<T>> {
        if services.has(Feature::AdvisoryHolders) {
            let tau = services.storage.watermark();
            let (writes, result) = Self::prepare(services, actor, name, tau, &change)?;
            if writes.is_empty() {
                return Ok(Some(result));
            }
            let id = new_commit_id(services.clock.now().latest);
            let request = request_at(id, tau, writes);
            match services.block_on(async { services.committer.commit_visibly(request).await }) {
                Ok(_) => return Ok(Some(result)),
                Err(CommitFailure::Refused(Refusal::Data { key, .. }))
                    if key == rows::grant_key(name) =>
                {
                    return Ok(None);
                }
                Err(CommitFailure::Refused(_)) => {}
                Err(CommitFailure::Unknown { attempt, reason }) => {
                    return Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason));
                }
            }
        }
        Self::change(services, actor, name, change).map(Some)
    }

    /// Takes an advisory lock that is stored in the cluster's system rows. Arguments and result are
    /// those of [`super::LockService::obtain`].
    pub fn obtain(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        let services = self.services()?;
        let delay = STARTUP_DELAY.saturating_sub(self.began.elapsed());
        if !delay.is_zero() {
            services.pause(delay);
        }
        // Wait until local storage has all acknowledged commits, so that a lock that was released
        // on any node is seen to be free.
        interruptible::block_on(&services, services.committer.fresh_snapshot(Timestamp::ZERO))?;
        let process_id = wanted.process_id;
        let actor =
            self.enter(&services, process_id, |session| *session.locks.in_scope(scope) += 1)?;
        let (owner, name, mode) = (actor.owner, wanted.name(), wanted.mode);
        let entry = waiter.as_ref().map(|waiter| locks::advisory::Waiter {
            owner,
            mode,
            since: waiter.now,
        });
        let enqueue = |lock: &mut Lock| {
            entry.into_iter().for_each(|entry| lock.enqueue_last(entry));
            Ok(false)
        };
        let take = |lock: &mut Lock| match lock.try_acquire(owner, mode, scope) {
            true => Ok(true),
            false => enqueue(lock),
        };
        let attempt = || Self::change(&services, actor, name, take);
        let first = match Self::change_unless_overtaken(&services, actor, name, take) {
            Ok(Some(is_taken)) => Ok(is_taken),
            // Another session got the lock during this call, so a request that does not wait fails.
            Ok(None) => Self::change(&services, actor, name, enqueue),
            Err(error) => Err(error),
        };
        let taken = match (first, waiter) {
            (Ok(false), Some(waiter)) => {
                wait(&services, owner, name, &waiter, attempt).map(|()| true)
            }
            (taken, _) => taken,
        };
        let leave_queue = |lock: &mut Lock| {
            lock.dequeue(owner);
            Ok(())
        };
        let left = match &taken {
            Ok(true) => return taken,
            Ok(false) => Ok(()),
            Err(error) if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => {
                Err(error.clone())
            }
            Err(_) => Self::change(&services, actor, name, leave_queue),
        };
        match left {
            Ok(()) => self.count_release(process_id, scope),
            Err(error) => terminate(&services, process_id, &error),
        }
        taken
    }

    fn count_release(&self, process_id: i32, scope: Scope) {
        self.sessions.lock().update(process_id, |session| {
            let count = session.locks.in_scope(scope);
            *count = count.saturating_sub(1);
        });
    }

    /// Releases one acquisition of a lock. Returns whether it was held.
    pub fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        let Ok(services) = self.services() else { return false };
        let Some(actor) = self.actor(&services, wanted.process_id) else { return false };
        let released = Self::change(&services, actor, wanted.name(), |lock| {
            Ok(lock.release(actor.owner, wanted.mode, scope))
        });
        match &released {
            Ok(true) => {
                self.sessions
                    .lock()
                    .update(wanted.process_id, |session| session.undecided_commits = 0);
                self.count_release(wanted.process_id, scope);
            }
            // The transaction's commit has released the lock already.
            Ok(false) if scope == Scope::Transaction => {
                self.count_release(wanted.process_id, scope)
            }
            Ok(false) => {}
            Err(error) => terminate(&services, wanted.process_id, error),
        }
        released.is_ok_and(|was_stored| was_stored || scope == Scope::Transaction)
    }

    /// Releases a session's locks in these scopes, and removes it from all queues.
    fn release_scopes(services: &Services, actor: Actor, scopes: &[Scope]) -> SqlResult<()> {
        let (owner, tau) = (actor.owner, services.storage.watermark());
        let leases = Leases::read(services, tau)?;
        // If the lease has expired, return an error so that the session learns that its locks are
        // lost. `ALL_SCOPES` means that the session is ending, so it needs no error.
        if !leases.covers(owner) && scopes != ALL_SCOPES {
            return Err(lease::lost());
        }
        for (name, lock) in rows::read_all(services, &leases, tau)? {
            if lock.is_held_by(owner) || lock.waiter(owner).is_some() {
                Self::change(services, actor, name, |lock| {
                    lock.release_scopes(owner, scopes);
                    lock.dequeue(owner);
                    Ok(())
                })?;
            }
        }
        Ok(())
    }

    pub fn release_session(&self, process_id: i32) {
        let Ok(services) = self.services() else { return };
        let Some(actor) = self.actor(&services, process_id) else { return };
        match Self::release_scopes(&services, actor, &[Scope::Session]) {
            Ok(()) => self.sessions.lock().update(process_id, |session| session.locks.session = 0),
            Err(error) => terminate(&services, process_id, &error),
        }
    }

    /// See [`super::LockService::commit_terms`]. `ending` lists the locks that the commit releases.
    pub fn commit_terms(
        &self,
        services: &Services,
        process_id: i32,
        id: TransactionId,
        ending: impl FnOnce() -> Vec<LockName>,
    ) -> Result<Option<CommitTerms>, Refusal> {
        let Some(Actor { owner, .. }) = self.actor(services, process_id) else { return Ok(None) };
        // Check whether the node's advisory lock lease was revoked. Reading the leases at the
        // watermark finds any revocation up to the transaction's snapshot. The conflict checks
        // returned below find any later one.
        let unavailable = |error: SqlError| Refusal::unavailable(error.to_string());
        let leases = Leases::read(services, services.storage.watermark()).map_err(unavailable)?;
        if !leases.covers(owner) {
            let key = lease::session_fence(owner);
            return Err(Refusal::Data { table: LOCK_TABLE, key, winner: None });
        }
        let mut releases = Vec::new();
        let is_current = self.sessions.lock().get(process_id).is_some_and(|one| one.precedes(id));
        for name in is_current.then(ending).unwrap_or_default() {
            releases.extend(rows::release_with_commit(services, name, owner).map_err(unavailable)?);
        }
        self.sessions.lock().update(process_id, |session| session.undecided_commits += 1);
        Ok(Some(CommitTerms { checks: lease::fence_checks(owner), releases }))
    }

    pub fn commit_decided(&self, process_id: i32) {
        self.sessions.lock().update(process_id, |session| {
            session.undecided_commits = session.undecided_commits.saturating_sub(1);
        });
    }

    /// Releases the locks of a session that has ended, in the background, with a retry every
    /// second.
    pub fn end_session(&self, process_id: i32) {
        let Some(services) = self.services.upgrade() else { return };
        let Some(session) = self.sessions.lock().remove(process_id) else { return };
        let actor = Actor::new(&services, process_id, session);
        let attempts = services.config.advisory_lock_lease.as_secs();
        let services = Arc::downgrade(&services);
        let work = async move {
            // Retry the release for at most one lease period. A node that could not commit for that
            // long has lost its lease, which invalidates the session's locks anyway.
            for _ in 0..attempts {
                let services = services.clone();
                let ended = runtime::spawn_blocking(move || match services.upgrade() {
                    Some(services) => Self::release_scopes(&services, actor, ALL_SCOPES).is_ok(),
                    None => true,
                });
                if ended.await.unwrap_or(true) {
                    return;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        if let Some(services) = self.services.upgrade() {
            services.spawn(work);
        }
    }

    /// This node's sessions that hold a lock or wait for one.
    pub fn sessions(&self) -> Vec<i32> {
        self.sessions.lock().process_ids()
    }

    /// The sessions that block the advisory lock request of the session `process_id`. That session
    /// may be on another node.
    pub fn blockers_of(&self, process_id: i32) -> Vec<LockOwner> {
        let blockers = || {
            let services = self.services().ok()?;
            let all = read_latest(&services).ok()?;
            let own = self.actor(&services, process_id).map(|actor| actor.owner);
            let mut waiting = all.values().flat_map(Lock::waiters).map(|waiter| waiter.owner);
            let owner = own.or_else(|| waiting.find(|owner| owner.process_id == process_id))?;
            Some(awaited_by(&all, owner)?.1.blockers_of(owner))
        };
        blockers().unwrap_or_default()
    }

    pub fn list(&self) -> Vec<AdvisoryLock> {
        let all = self.services().and_then(|services| read_latest(&services));
        all.map(|all| pg_locks_rows(&all)).unwrap_or_default()
    }

    /// Moves an in-memory advisory lock into the cluster's system rows. This node granted the lock
    /// while it was the only node. Fails if another node has taken the lock since.
    pub fn adopt(&self, name: LockName, holders: &[Holder<LockOwner>]) -> SqlResult<()> {
        let services = self.services()?;
        let enter = |held: &Holder<LockOwner>| {
            self.enter(&services, held.owner.process_id, |session| {
                session.locks.session += held.counts.session;
                session.locks.transaction += held.counts.transaction;
            })
        };
        let actors = holders.iter().map(enter).collect::<SqlResult<Vec<Actor>>>()?;
        let Some(first) = actors.first() else { return Ok(()) };
        let leased =
            holders.iter().zip(&actors).map(|(held, actor)| Holder { owner: actor.owner, ..*held });
        let leased: Vec<Holder<LockOwner>> = leased.collect();
        Self::change(&services, *first, name, |lock| match lock.adopt(&leased) {
            true => Ok(()),
            false => Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "the lock is taken")),
        })
    }

    /// Registers a session under the node's advisory lock lease, and makes sure that a task keeps
    /// renewing the lease. `count` updates the session's lock counts.
    fn enter(
        &self,
        services: &Arc<Services>,
        process_id: i32,
        count: impl FnOnce(&mut LeasedSession),
    ) -> SqlResult<Actor> {
        let interval = renewal_interval(services);
        let lease = services.block_on(self.lease_valid_for(services, interval * 2))?;
        let mut sessions = self.sessions.lock();
        let session = sessions.enter(process_id, lease.epoch, |session| {
            session.requested_at = services.clock.now().latest;
            count(session);
        });
        if sessions.claim_renewer() {
            services.spawn(keep_lease(Arc::downgrade(services), self.parent.clone(), interval));
        }
        // Leave `is_in_doubt` false, so that taking a lock does not abort the session's commits
        // with an unknown outcome. Those commits must be aborted only when the session releases a
        // lock, because only a release lets another session proceed.
        Ok(Actor { is_in_doubt: false, ..Actor::new(services, process_id, session) })
    }

    fn lease_after(&self, services: &Services, time: Duration) -> Option<Lease> {
        let then = services.clock.now().latest.plus_nanos(time.as_nanos() as u64);
        self.sessions.lock().valid_lease(then)
    }

    /// Returns a lease for the node's advisory locks that is valid for at least `time` from now.
    /// Renews or replaces the current lease if necessary.
    async fn lease_valid_for(&self, services: &Services, time: Duration) -> SqlResult<Lease> {
        if let Some(lease) = self.lease_after(services, time) {
            return Ok(lease);
        }
        let _renewing = self.renewing.lock().await;
        if let Some(lease) = self.lease_after(services, time) {
            return Ok(lease);
        }
        let lease = Lease::renew(services, self.lease_after(services, Duration::ZERO)).await?;
        self.sessions.lock().renewed(lease);
        Ok(lease)
    }

    fn terminate_lost(&self, services: &Services) {
        let lost = self.sessions.lock().lost(services.clock.now().latest);
        lost.into_iter().for_each(|process_id| terminate(services, process_id, &lease::lost()));
    }

    /// Makes one attempt to renew the lease, and terminates the sessions whose locks are lost.
    /// Returns `false` if no session needs the lease any more.
    async fn renew(&self, services: &Services) -> bool {
        if !self.sessions.lock().keeps_renewer() {
            return false;
        }
        let duration = services.config.advisory_lock_lease;
        let mut renewal = std::pin::pin!(self.lease_valid_for(services, duration));
        loop {
            self.terminate_lost(services);
            // The loop also ends if the renewal fails. The next call of `renew` tries again.
            if tokio::time::timeout(renewal_interval(services) / 4, &mut renewal).await.is_ok() {
                self.terminate_lost(services);
                return true;
            }
        }
    }
}

/// Terminates a session whose locks are lost or in an unknown state. That releases any locks that
/// it still holds.
fn terminate(services: &Services, process_id: i32, error: &SqlError) {
    tracing::warn!(process_id, %error, "terminating a session that holds advisory locks");
    services.registry.terminate_by_process(process_id);
}

fn renewal_interval(services: &Services) -> Duration {
    (services.config.advisory_lock_lease / 5).min(LONGEST_RENEWAL_INTERVAL)
}

async fn keep_lease(services: Weak<Services>, parent: Weak<AdvisoryLocks>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(services) = services.upgrade() else { return };
        let Some(parent) = parent.upgrade() else { return };
        let Some(locks) = parent.cluster.as_ref() else { return };
        if !locks.renew(&services).await {
            return;
        }
    }
}

/// Waits for a lock for which `owner` is queued. Polls the lock, and calls `attempt` whenever the
/// lock may be free, until `attempt` succeeds.
fn wait(
    services: &Services,
    owner: LockOwner,
    name: LockName,
    waiter: &Waiter<'_>,
    attempt: impl Fn() -> SqlResult<bool>,
) -> SqlResult<()> {
    let deadline = waiter.timeout.map(|timeout| Instant::now() + timeout);
    let (mut pause, mut searched_at) = (FIRST_POLL, Instant::now());
    loop {
        services.pause(pause);
        pause = (pause * 2).min(LONGEST_POLL);
        (waiter.interrupted)()?;
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(errors::lock_timeout());
        }
        let tau = services.storage.watermark();
        let leases = Leases::read(services, tau)?;
        let lock = LockRows::read(services, name, tau)?.lock(|owner| leases.covers(owner));
        // Try to take the lock if this session has no blockers. A session that is missing from the
        // queue also has none. In that case `attempt` takes the lock or queues the session again.
        if lock.blockers_of(owner).is_empty() && attempt()? {
            return Ok(());
        }
        if searched_at.elapsed() >= DEADLOCK_TIMEOUT {
            searched_at = Instant::now();
            let all = read_latest(services)?;
            if let Some(deadlock) = find_deadlock(owner, |member| awaited_by(&all, member))
                && deadlock.members.iter().max() == Some(&owner)
            {
                return Err(deadlock.error);
            }
        }
    }
}
