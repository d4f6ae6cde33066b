//! Cluster-wide advisory locks, stored as system rows and held under the node's lease.
//!
//! 1. Taking a lock, queueing for it and releasing it are [small transactions](super::change) on its
//!    [rows](super::rows). Only grants of conflicting modes conflict. The loser then queues, which
//!    conflicts with nothing, so a distant session gets its turn. A transaction that writes releases
//!    its locks in its own commit.
//! 2. A waiter is [woken](super::queues) once nothing blocks it, and commits again.
//! 3. A request that fails undoes its changes before it returns, also those that are still in flight.
//!    If it cannot, its session is terminated.
//! 4. A session's entries are valid as long as its node's lease, which is [renewed](super::renewal)
//!    while any session has locks. A lease counts as expired only when the clock's bounds make that
//!    certain.
//! 5. The node keeps trying to release the locks of a session that has ended until it succeeds.
//!
//! Example with a crash: node 2 is killed while one of its sessions holds lock 7. Its lease
//! expires. A waiter on node 1 then finds the lock free, and its grant deletes the dead
//! session's row.
//!
//! A session that has lost its locks cannot commit: see [`super::lease`].
//!
//! Upholds: K1, K2, K5

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use limits::shared::Mutex;
use locks::advisory::{Holder, Holdings, Scope, Waiter};
use protocol::key::LOCK_TABLE;
use protocol::transaction::{Check, CommitRequest, Refusal, Write};
use protocol::{Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};

use crate::advisory::change::Change;
use crate::advisory::lease::{self, Leases};
use crate::advisory::queues::Queues;
use crate::advisory::renewal::terminate;
use crate::advisory::sessions::{LeasedSession, LeasedSessions, Stake};
use crate::advisory::{
    Acquisition, Blockers, Lock, LockName, LockOwner, Mutation, Requester, rows, unless_interrupted,
};
use crate::lock_rows::{Host, range_of};

/// The most locks that a commit releases. Further ones are released after it, one by one.
const RELEASES_PER_COMMIT: usize = 256;
/// The pause before the locks of a session that has ended are released again after a failure.
const RELEASE_PAUSE: Duration = Duration::from_millis(250);

/// What a session's advisory locks add to its commit.
pub struct CommitTerms {
    /// The checks that make the commit fail if the node has lost the lease on the locks.
    pub checks: [Check; 2],
    /// The writes that release the transaction-level locks.
    pub releases: Vec<Write>,
}

/// This node's interface to the cluster-wide advisory locks.
pub struct ClusterLocks {
    host: Weak<dyn Host>,
    /// How long the node's lease lasts after a renewal.
    pub(super) lease_time: Duration,
    pub(super) sessions: Mutex<LeasedSessions>,
    /// Held while the node's lease is renewed. Otherwise two sessions could each replace an expired
    /// lease with a new one.
    pub(super) renewing: tokio::sync::Mutex<()>,
    pub(super) queues: Queues,
    pub(super) is_searching: AtomicBool,
}

/// A running call of a session. It keeps the session registered.
struct Call<'a> {
    locks: &'a ClusterLocks,
    host: &'a dyn Host,
    owner: LockOwner,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.update(|session| session.calls -= 1);
    }
}

impl<'a> Call<'a> {
    fn new(
        locks: &'a ClusterLocks,
        host: &'a dyn Host,
        process_id: i32,
        session: &mut LeasedSession,
    ) -> Call<'a> {
        session.calls += 1;
        let owner = LockOwner { node: host.node().number(), epoch: session.epoch, process_id };
        Call { locks, host, owner }
    }

    fn update<T>(&self, change: impl FnOnce(&mut LeasedSession) -> T) -> T {
        let result = self.locks.sessions.lock().update(self.owner.process_id, change);
        result.expect("a session with a call is registered")
    }

    fn update_stake<T>(&self, name: LockName, change: impl FnOnce(&mut Stake) -> T) -> T {
        self.update(|session| change(session.stakes.entry(name).or_default()))
    }

    fn update_held<T>(&self, name: LockName, change: impl FnOnce(&mut Holdings) -> T) -> T {
        self.update_stake(name, |stake| change(&mut stake.held))
    }

    fn change(&self, name: LockName) -> Change<'a> {
        Change { locks: self.locks, host: self.host, owner: self.owner, name, aborts: &[] }
    }

    /// Removes from a lock's rows all that the session does not hold. A release, which lets another
    /// session proceed, also aborts the session's undecided commits.
    async fn store(&self, name: LockName, is_release: bool) -> SqlResult<()> {
        let Stake { mut held, is_ending, .. } = self.update_stake(name, |stake| *stake);
        if is_ending {
            held.clear_scope(Scope::Transaction);
        }
        let aborts = if is_release { self.update(|one| one.undecided.clone()) } else { Vec::new() };
        let edit = |lock: &mut Lock| {
            lock.dequeue(self.owner);
            lock.reduce_to(self.owner, held);
            Ok(())
        };
        let change = Change { aborts: &aborts, ..self.change(name) };
        change.commit(edit).await?;
        self.update(|session| {
            session.undecided.retain(|id| !aborts.contains(id));
            session.forget_if_unused(name);
        });
        Ok(())
    }

    /// Like [`Call::store`], but terminates the session if it fails. Returns whether it succeeded.
    async fn store_or_terminate(&self, name: LockName, is_release: bool) -> bool {
        let stored = self.store(name, is_release).await;
        stored.inspect_err(|error| terminate(self.host, self.owner.process_id, error)).is_ok()
    }
}

/// Waits until storage has all acknowledged changes of a lock and of the leases, so that a lock that was
/// released on any node is seen to be free.
async fn wait_for_acknowledged(host: &dyn Host, name: LockName) -> SqlResult<()> {
    let snapshot = host.committer().fresh_snapshot_above_watermark(Timestamp::ZERO).await?;
    if Mutation::IgnorePendingRelease.is_active() {
        return Ok(());
    }
    let keys = || vec![range_of(rows::lock_key(name)), range_of(lease::leases())];
    host.committer().wait_for_keys(snapshot, keys).await
}

impl ClusterLocks {
    pub fn new(host: Weak<dyn Host>, lease_time: Duration) -> Arc<ClusterLocks> {
        let (sessions, renewing, queues, is_searching) = Default::default();
        Arc::new(ClusterLocks { host, lease_time, sessions, renewing, queues, is_searching })
    }

    pub(super) fn host(&self) -> SqlResult<Arc<dyn Host>> {
        let stopping = || SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node is shutting down");
        self.host.upgrade().ok_or_else(stopping)
    }

    /// Registers a session under the node's lease, and makes sure that a task keeps renewing that.
    async fn enter<'a>(
        self: &'a Arc<Self>,
        host: &'a dyn Host,
        process_id: i32,
    ) -> SqlResult<Call<'a>> {
        let lease = self.usable_lease(host).await?;
        let mut sessions = self.sessions.lock();
        if sessions.claim_renewer() {
            self.keep_lease(host);
        }
        let session = sessions.enter(process_id, lease.epoch);
        if session.has_ended {
            return Err(lease::lost());
        }
        session.requested_at = host.clock().now().latest;
        Ok(Call::new(self, host, process_id, session))
    }

    /// Returns `None` if the session has no advisory locks, or has ended.
    fn resume<'a>(&'a self, host: &'a dyn Host, process_id: i32) -> Option<Call<'a>> {
        let begin = |session: &mut LeasedSession| {
            (!session.has_ended).then(|| Call::new(self, host, process_id, session))
        };
        self.sessions.lock().update(process_id, begin).flatten()
    }

    /// Takes a lock, and returns whether it did. The request waits if it has the time at which that
    /// wait begins, in microseconds since 2000-01-01 UTC. Storage then has the commits of all earlier
    /// holders.
    pub async fn acquire(
        self: &Arc<Self>,
        wanted: Acquisition,
        waits_since: Option<i64>,
        requester: &dyn Requester,
    ) -> SqlResult<bool> {
        let (host, Acquisition { process_id, name, mode, scope }) = (self.host()?, wanted);
        let enter = async {
            if !Mutation::TryOnStaleRows.is_active() {
                wait_for_acknowledged(&*host, name).await?;
            }
            self.enter(&*host, process_id).await
        };
        let call = unless_interrupted(requester, enter).await?;
        let (owner, change) = (call.owner, call.change(name));
        call.update_stake(name, |stake| stake.is_ending = false);
        let held = call.update_held(name, |held| *held.count(mode, scope));
        let enqueue = |lock: &mut Lock| {
            if let Some(since) = waits_since {
                lock.enqueue_last(Waiter { owner, mode, since });
                if Mutation::JumpQueue.is_active() {
                    lock.dequeue(owner);
                    lock.enqueue(Waiter { owner, mode, since: -since });
                }
            }
            Ok(false)
        };
        let take = |lock: &mut Lock| {
            // An earlier submission of this request may have taken the lock.
            let was_taken = *lock.holdings(owner).count(mode, scope) > held;
            if was_taken || lock.try_acquire(owner, mode, scope) { Ok(true) } else { enqueue(lock) }
        };
        let request = async {
            let is_taken = match change.commit_unless_overtaken(take).await? {
                Some(is_taken) => is_taken,
                // Another session got the lock during this call, so a request that does not wait fails.
                None => change.commit(enqueue).await?,
            };
            if !is_taken && waits_since.is_some() {
                requester.begin_wait()?;
                let mut wait = self.begin_wait(&host, name, owner)?;
                loop {
                    wait.until_free(&*host).await?;
                    if change.commit(take).await? {
                        break;
                    }
                }
            }
            requester.check().map(|()| is_taken || waits_since.is_some())
        };
        call.update(|session| session.awaited = waits_since.map(|_| name));
        let taken = unless_interrupted(requester, request).await;
        call.update(|session| session.awaited = None);
        match taken {
            Ok(true) => call.update_held(name, |held| *held.count(mode, scope) += 1),
            Ok(false) => call.update(|session| session.forget_if_unused(name)),
            Err(_) => {
                call.store_or_terminate(name, false).await;
            }
        }
        taken
    }

    /// Releases one acquisition of a lock. Returns whether it was held.
    pub async fn release(&self, wanted: Acquisition) -> bool {
        let Acquisition { process_id, name, mode, scope } = wanted;
        let Ok(host) = self.host() else { return false };
        let Some(call) = self.resume(&*host, process_id) else { return false };
        let was_held = call.update(|session| {
            let count = session.stakes.get_mut(&name).map(|stake| stake.held.count(mode, scope));
            count.filter(|count| **count > 0).map(|count| *count -= 1).is_some()
        });
        was_held && call.store_or_terminate(name, true).await
    }

    /// Releases all session-level locks.
    pub async fn release_session(&self, process_id: i32) {
        let Ok(host) = self.host() else { return };
        let Some(call) = self.resume(&*host, process_id) else { return };
        let names: Vec<LockName> = call.update(|session| session.held_in(Scope::Session).collect());
        for name in names {
            call.update_held(name, |held| held.clear_scope(Scope::Session));
            if !call.store_or_terminate(name, true).await {
                return;
            }
        }
    }

    /// Starts to release the locks of a session that has ended, and calls `on_released` when that is
    /// done. Returns `false` if there is nothing to do.
    pub fn end_session(
        self: &Arc<Self>,
        process_id: i32,
        on_released: impl FnOnce() + Send + 'static,
    ) -> bool {
        let end = |session: &mut LeasedSession| !std::mem::replace(&mut session.has_ended, true);
        let Ok(host) = self.host() else { return false };
        if self.sessions.lock().update(process_id, end) != Some(true) {
            return false;
        }
        let this = Arc::clone(self);
        host.spawn(Box::pin(async move {
            while !this.release_ended(process_id).await {
                tokio::time::sleep(RELEASE_PAUSE).await;
            }
            on_released();
        }));
        true
    }

    /// Returns `false` if the release must be tried again.
    async fn release_ended(&self, process_id: i32) -> bool {
        let Ok(host) = self.host() else { return true };
        // A request of the session may still be running on another thread.
        let begin = |session: &mut LeasedSession| {
            (session.calls == 0).then(|| Call::new(self, &*host, process_id, session))
        };
        let has_ended = |sessions: &LeasedSessions| Some(sessions.get(process_id)?.has_ended);
        let call = {
            let mut sessions = self.sessions.lock();
            if has_ended(&sessions) != Some(true) {
                return true;
            }
            sessions.update(process_id, begin).flatten()
        };
        let Some(call) = call else { return false };
        while let Some(name) = call.update(|session| session.stakes.keys().next().copied()) {
            call.update_held(name, |held| *held = Holdings::default());
            if call.store(name, true).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Whether the session holds a lock or waits for one.
    pub fn has_session(&self, process_id: i32) -> bool {
        self.sessions.lock().get(process_id).is_some()
    }

    /// What the locks of a session add to its commit; `None` if it has none. Otherwise the caller
    /// must call [`ClusterLocks::commit_decided`] once the commit's outcome is known. May block.
    pub fn commit_terms(
        &self,
        host: &dyn Host,
        process_id: i32,
        request: &CommitRequest,
    ) -> Result<Option<CommitTerms>, Refusal> {
        let id = request.id;
        let refusal = |key| Refusal::Data { table: LOCK_TABLE, key, winner: None };
        let mut sessions = self.sessions.lock();
        if sessions.is_abandoned(id) && !Mutation::ResubmitAbandoned.is_active() {
            return Err(refusal(lease::fences()));
        }
        // From here on, a release aborts the commit.
        let Some((epoch, has_ended, ending)) = sessions.update(process_id, |session| {
            (session.epoch, session.has_ended, session.begin_commit(id, RELEASES_PER_COMMIT))
        }) else {
            return Ok(None);
        };
        drop(sessions);
        let owner = LockOwner { node: host.node().number(), epoch, process_id };
        let terms = || {
            let unavailable = |error: SqlError| Refusal::unavailable(error.to_string());
            // This read finds any revocation up to the snapshot, and the checks find any later one.
            // The snapshot itself may be older than the lease.
            let tau = match Mutation::IgnorePendingRevocation.is_active() {
                true => host.storage().watermark(),
                false => host.storage().watermark().max(request.tau_start),
            };
            let leases = Leases::read_own(host, tau).map_err(unavailable)?;
            if has_ended || !leases.covers(owner) && !Mutation::CommitWithoutLease.is_active() {
                return Err(refusal(lease::session_fence(owner)));
            }
            let mut releases = Vec::new();
            for name in ending {
                releases.extend(rows::release_with_commit(host, name, owner).map_err(unavailable)?);
            }
            Ok(Some(CommitTerms { checks: lease::fence_checks(owner), releases }))
        };
        terms().inspect_err(|_| self.commit_decided(process_id, id))
    }

    pub fn commit_decided(&self, process_id: i32, id: TransactionId) {
        self.sessions
            .lock()
            .update(process_id, |session| session.undecided.retain(|one| *one != id));
    }

    /// Refuses all later attempts of a commit. A child process resubmits its commits itself, so it must
    /// name the undecided ones before it releases a lock.
    pub fn abandon_commit(&self, id: TransactionId) {
        self.sessions.lock().abandon(id);
    }

    /// This node's sessions that hold a lock or wait for one.
    pub fn sessions(&self) -> Vec<i32> {
        self.sessions.lock().process_ids()
    }

    /// Waits until [`ClusterLocks::list`] and [`ClusterLocks::blockers_of`] include every commit of
    /// `snapshot`. The searches for deadlocks need not, because they are repeated.
    pub async fn wait_for_rows(host: &dyn Host, snapshot: Timestamp) -> SqlResult<()> {
        host.committer().wait_for_keys(snapshot, || vec![range_of(lease::key(&[]))]).await
    }

    /// All locks as of the watermark.
    pub fn list(&self) -> SqlResult<BTreeMap<LockName, Lock>> {
        let host = self.host()?;
        let tau = host.storage().watermark();
        rows::read_all(&*host, &Leases::read(&*host, tau)?, tau)
    }

    /// The sessions that block the request of a session of this node.
    pub fn blockers_of(&self, process_id: i32, wanted: Blockers) -> SqlResult<Vec<LockOwner>> {
        let host = self.host()?;
        let awaited = |session: &LeasedSession| Some((session.epoch, session.awaited?));
        let Some((epoch, name)) = self.sessions.lock().get(process_id).and_then(awaited) else {
            return Ok(Vec::new());
        };
        let owner = LockOwner { node: host.node().number(), epoch, process_id };
        let tau = host.storage().watermark();
        let leases = Leases::read(&*host, tau)?;
        let lock = rows::LockRows::read(&*host, name, tau)?.lock(|owner| leases.covers(owner));
        Ok(wanted.of(&lock, owner))
    }

    /// Moves an in-memory advisory lock into the cluster's system rows. This node granted the lock
    /// while it was the only node. Fails if another node has taken the lock since.
    pub async fn adopt(
        self: &Arc<Self>,
        name: LockName,
        holders: &[Holder<LockOwner>],
    ) -> SqlResult<()> {
        let (host, mut calls, mut leased) = (self.host()?, Vec::new(), Vec::new());
        for holder in holders {
            let call = self.enter(&*host, holder.owner.process_id).await?;
            call.update_held(name, |held| *held.in_mode(holder.mode) = holder.counts);
            leased.push(Holder { owner: call.owner, ..*holder });
            calls.push(call);
        }
        let Some(first) = calls.first() else { return Ok(()) };
        let adopt = |lock: &mut Lock| match lock.is_held_by(first.owner) || lock.adopt(&leased) {
            true => Ok(()),
            false => Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "the lock is taken")),
        };
        let adopted = first.change(name).commit(adopt).await;
        if adopted.is_err() {
            // Each holder's release must conflict with the commit, in case that is still in flight.
            calls.iter().for_each(|call| call.change(name).set_doubt(true));
        }
        adopted
    }
}
