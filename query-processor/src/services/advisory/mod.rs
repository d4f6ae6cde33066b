//! Advisory locks (`pg_advisory_lock` and related functions).
//!
//! The lock table belongs to the node, so a session keeps its locks when it moves to another query processor. Waiters are granted
//! in FIFO order. A wait that would deadlock fails with 40P01; `lock_timeout` (55P03), a cancel or a disconnect also end it.
//!
//! A single node keeps the table in memory. In a cluster the locks are system rows under a lease: [`cluster`].

mod cluster;
mod holders;
mod lease;
mod table;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use catalog::{AdvisoryKey, AdvisoryLock};
use parking_lot::{Condvar, Mutex};
use protocol::transaction::{CommitRequest, Refusal};
use session::CancelRegistry;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::Services;
use crate::services::advisory::table::{Name, Party, Table};

pub use lease::{is_fence, lost};
pub use table::Mode;

/// How often a waiter looks whether it was cancelled.
const WAITING_TICK: Duration = Duration::from_millis(50);
/// How often a node with locks looks whether it is still alone.
const WATCHING_TICK: Duration = Duration::from_millis(200);
/// Sessions waiting at the same time: each keeps a thread.
const MAXIMUM_WAITING: usize = 256;

/// The node's advisory lock table. Taking and releasing may block.
pub trait LockService: Send + Sync {
    /// Takes a lock for the session or its transaction; without a waiter, only if it is free. Whether it is held now.
    fn obtain(
        &self,
        wanted: &LockRequest,
        for_transaction: bool,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool>;

    /// Releases one level of a lock; whether it was held.
    fn release(&self, wanted: &LockRequest, for_transaction: bool) -> bool;

    /// Releases all session-level locks.
    fn release_session(&self, process_id: i32);

    /// Releases all locks of a session that has ended.
    fn end_session(&self, process_id: i32);

    /// The process ids of the sessions that hold a lock or wait for one; an id may repeat.
    fn sessions(&self) -> Vec<i32>;

    /// `pg_blocking_pids`.
    fn blockers_of(&self, process_id: i32) -> Vec<i32>;

    /// The rows of `pg_locks`.
    fn shown(&self) -> Vec<AdvisoryLock>;

    /// Makes the commit of a lock holder conditional on its lease. If that was needed, call
    /// [`LockService::commit_decided`] once the commit can no longer take effect unnoticed.
    fn fence(
        &self,
        services: &Services,
        process_id: i32,
        request: &mut CommitRequest,
    ) -> Result<bool, Refusal>;

    fn commit_decided(&self, process_id: i32);

    /// Takes a session-level lock.
    fn acquire(&self, wanted: &LockRequest, waiter: Option<Waiter<'_>>) -> SqlResult<bool> {
        self.obtain(wanted, false, waiter)
    }

    /// Releases one level of a session-level lock.
    fn release_one(&self, wanted: &LockRequest) -> bool {
        self.release(wanted, false)
    }
}

/// Who holds and who waits.
#[derive(Default)]
pub struct AdvisoryLocks {
    table: Mutex<Table>,
    changed: Condvar,
    cluster: Option<cluster::ClusterLocks>,
    this: Weak<AdvisoryLocks>,
    is_watched: AtomicBool,
}

/// What a session asks for.
#[derive(Clone, Copy)]
pub struct LockRequest {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    pub mode: Mode,
    /// What `pg_locks` calls the mode.
    pub word: &'static str,
}

impl LockRequest {
    fn name(&self) -> Name {
        (self.database, self.key)
    }
}

/// A lock of a transaction; ends when dropped.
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
        let taken = locks.obtain(wanted, true, waiter)?;
        Ok(taken.then(|| HeldLock { locks, wanted: *wanted }))
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.locks.release(&self.wanted, true);
    }
}

impl AdvisoryLocks {
    pub fn new(services: Weak<Services>) -> Arc<AdvisoryLocks> {
        Arc::new_cyclic(|locks| AdvisoryLocks {
            cluster: Some(cluster::ClusterLocks::new(services, locks.clone())),
            this: locks.clone(),
            ..AdvisoryLocks::default()
        })
    }

    fn check_role(&self, process_id: i32) -> SqlResult<()> {
        let services = self.cluster.as_ref().and_then(|cluster| cluster.services().ok());
        services.map_or(Ok(()), |services| services.check_lock_role(process_id))
    }

    fn take_or_wait(
        &self,
        wanted: &LockRequest,
        for_transaction: bool,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        if let Some(cluster) = self.in_cluster() {
            return cluster.obtain(wanted, for_transaction, waiter);
        }
        if self.take(wanted, for_transaction)? {
            self.watch();
            return Ok(true);
        }
        let Some(waiter) = waiter else { return Ok(false) };
        self.wait(wanted, for_transaction, &waiter)?;
        match self.in_cluster() {
            // The node is not alone any more, and the lock is not here.
            Some(cluster) if !self.is_held_here(wanted) => {
                cluster.obtain(wanted, for_transaction, Some(waiter))
            }
            _ => {
                self.watch();
                Ok(true)
            }
        }
    }

    /// Takes the lock if nobody keeps the session from it.
    fn take(&self, wanted: &LockRequest, for_transaction: bool) -> SqlResult<bool> {
        let mut table = self.table.lock();
        let ahead = table.waiting.len();
        let party = Party::here(wanted.process_id);
        if !table.blockers(party, &wanted.name(), wanted.mode, ahead).is_empty() {
            return Ok(false);
        }
        table.hold(party, wanted, for_transaction).map(|()| true)
    }

    /// Waits for the lock on a thread that may block. `interrupted` fails if the wait is to end.
    fn wait(
        &self,
        wanted: &LockRequest,
        for_transaction: bool,
        patience: &Waiter<'_>,
    ) -> SqlResult<()> {
        let (name, party) = (wanted.name(), Party::here(wanted.process_id));
        let deadline = patience.timeout.map(|timeout| Instant::now() + timeout);
        let mut table = self.table.lock();
        if table.waiting.len() >= MAXIMUM_WAITING {
            return Err(SqlError::new(
                sqlstate::CONFIGURATION_LIMIT_EXCEEDED,
                format!("more than {MAXIMUM_WAITING} sessions are waiting for advisory locks"),
            ));
        }
        table.waiting.push(table::Waiting {
            party,
            name,
            mode: wanted.mode,
            word: wanted.word,
            since: patience.now,
        });
        let mut first = true;
        let result = loop {
            let place = table
                .waiting
                .iter()
                .position(|waiting| waiting.party == party)
                .expect("put there above, and removed below only");
            if self.in_cluster().is_some() {
                break Ok(());
            }
            if table.blockers(party, &name, wanted.mode, place).is_empty() {
                break table.hold(party, wanted, for_transaction);
            }
            if std::mem::take(&mut first)
                && let Some(circle) = table.circle(party)
            {
                break Err(table.deadlock(&circle));
            }
            self.changed.wait_for(&mut table, WAITING_TICK);
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                break Err(SqlError::new(
                    sqlstate::LOCK_NOT_AVAILABLE,
                    "canceling statement due to lock timeout",
                ));
            }
            if let Err(error) = (patience.interrupted)() {
                break Err(error);
            }
            // A session that went without saying so, as when its connection was cut off, holds nothing any more.
            let registry = patience.registry;
            if let Some(held) = table.held.get_mut(&name) {
                held.retain(|held| registry.contains(held.party.process_id));
            }
        };
        table.waiting.retain(|waiting| waiting.party != party);
        drop(table);
        self.changed.notify_all();
        result
    }

    fn release_all(&self, process_id: i32, lower: impl Fn(&mut table::Held)) {
        let party = Party::here(process_id);
        let mut table = self.table.lock();
        if table.held.is_empty() {
            return;
        }
        for locks in table.held.values_mut() {
            locks.iter_mut().filter(|held| held.party == party).for_each(&lower);
            locks.retain(|held| held.session > 0 || held.transaction > 0);
        }
        table.held.retain(|_, locks| !locks.is_empty());
        drop(table);
        self.changed.notify_all();
    }

    fn is_held_here(&self, wanted: &LockRequest) -> bool {
        let table = self.table.lock();
        let held = table.held.get(&wanted.name()).into_iter().flatten();
        held.into_iter().any(|held| held.party.process_id == wanted.process_id)
    }

    /// As long as locks are known to this node alone, looks whether it still is.
    fn watch(&self) {
        if let Some(services) = self.cluster.as_ref().and_then(|cluster| cluster.services().ok())
            && !self.is_watched.swap(true, Ordering::AcqRel)
        {
            let weak = self.this.clone();
            services.spawn(async move {
                loop {
                    tokio::time::sleep(WATCHING_TICK).await;
                    let Some(locks) = weak.upgrade() else { return };
                    let told = runtime::spawn_blocking(move || locks.tell());
                    if told.await.unwrap_or(true) {
                        return;
                    }
                }
            });
        }
    }

    /// Tells the cluster of locks that were taken before there were other nodes; whether there is nothing left to tell.
    fn tell(&self) -> bool {
        let mut table = self.table.lock();
        if table.held.is_empty() {
            self.is_watched.store(false, Ordering::Release);
            return true;
        }
        let (Some(cluster), Some(services)) =
            (self.in_cluster(), self.cluster.as_ref().and_then(|cluster| cluster.services().ok()))
        else {
            return false;
        };
        let names: Vec<Name> = table.held.keys().copied().collect();
        for name in names {
            let Some(held) = table.held.remove(&name) else { continue };
            if let Err(error) = cluster.adopt(&name, &held) {
                tracing::warn!(%error, "terminating sessions whose advisory lock could not be registered with the cluster");
                for held in held {
                    services.registry.terminate_by_process(held.party.process_id);
                }
            }
        }
        drop(table);
        self.changed.notify_all();
        false
    }

    /// The locks of the cluster, if there are other nodes that commit.
    fn in_cluster(&self) -> Option<&cluster::ClusterLocks> {
        self.cluster.as_ref().filter(|cluster| cluster.is_needed())
    }
}

fn shown(table: &Table) -> Vec<AdvisoryLock> {
    let shown = |party: Party, (database, key): Name, mode, waiting_since| AdvisoryLock {
        process_id: party.process_id,
        database,
        key,
        mode,
        waiting_since,
    };
    let of_one = |(name, locks): (&Name, &Vec<table::Held>)| {
        locks.iter().map(|held| shown(held.party, *name, held.word, None)).collect::<Vec<_>>()
    };
    let mut locks: Vec<AdvisoryLock> = table.held.iter().flat_map(of_one).collect();
    locks.sort_by_key(|lock| (lock.process_id, lock.database, lock.key));
    locks.extend(
        table
            .waiting
            .iter()
            .map(|waiting| shown(waiting.party, waiting.name, waiting.word, Some(waiting.since))),
    );
    locks
}

/// A session that would wait.
pub struct Waiter<'a> {
    /// `lock_timeout`.
    pub timeout: Option<Duration>,
    pub interrupted: &'a dyn Fn() -> SqlResult<()>,
    pub registry: &'a CancelRegistry,
    /// Microseconds since 2000-01-01 UTC.
    pub now: i64,
}

impl LockService for AdvisoryLocks {
    fn obtain(
        &self,
        wanted: &LockRequest,
        for_transaction: bool,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        self.check_role(wanted.process_id)?;
        let taken = self.take_or_wait(wanted, for_transaction, waiter)?;
        // The end of the session releases the lock.
        self.check_role(wanted.process_id).map(|()| taken)
    }

    fn release(&self, wanted: &LockRequest, for_transaction: bool) -> bool {
        let party = Party::here(wanted.process_id);
        if self.table.lock().give_up(party, wanted, for_transaction) {
            self.changed.notify_all();
            return true;
        }
        // It may have been taken while the node was alone, or not.
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.release(wanted, for_transaction))
    }

    fn release_session(&self, process_id: i32) {
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.release_session(process_id);
        }
        self.release_all(process_id, |held| held.session = 0);
    }

    fn end_session(&self, process_id: i32) {
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.end_session(process_id);
        }
        self.release_all(process_id, |held| (held.session, held.transaction) = (0, 0));
    }

    fn sessions(&self) -> Vec<i32> {
        // Locks move from this table to the cluster's, so it is read first.
        let local = shown(&self.table.lock());
        let in_cluster = self.cluster.iter().flat_map(cluster::ClusterLocks::sessions);
        local.iter().map(|lock| lock.process_id).chain(in_cluster).collect()
    }

    fn blockers_of(&self, process_id: i32) -> Vec<i32> {
        let blockers = match self.in_cluster() {
            Some(cluster) => cluster.blockers_of(process_id),
            None => self.table.lock().blockers_of(Party::here(process_id)),
        };
        blockers.into_iter().map(|party| party.process_id).collect()
    }

    fn shown(&self) -> Vec<AdvisoryLock> {
        let mut locks = shown(&self.table.lock());
        if let Some(cluster) = self.in_cluster() {
            locks.extend(cluster.shown());
        }
        locks
    }

    fn fence(
        &self,
        services: &Services,
        process_id: i32,
        request: &mut CommitRequest,
    ) -> Result<bool, Refusal> {
        self.cluster
            .as_ref()
            .map_or(Ok(false), |cluster| cluster.fence(services, process_id, request))
    }

    fn commit_decided(&self, process_id: i32) {
        if let Some(cluster) = self.cluster.as_ref() {
            cluster.commit_decided(process_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(process_id: i32, object: u32, mode: Mode) -> LockRequest {
        let key = AdvisoryKey { class: 0, object, part: 1 };
        LockRequest { process_id, database: 5, key, mode, word: mode.word() }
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
    fn a_lock_excludes_others_until_every_taking_is_given_up() {
        let locks = AdvisoryLocks::default();
        let (one, two) = (wanted(1, 7, Mode::Exclusive), wanted(2, 7, Mode::Shared));
        assert!(locks.acquire(&one, None).expect("no error"));
        assert!(locks.acquire(&one, None).expect("no error"));
        assert!(!locks.acquire(&two, None).expect("no error"));
        assert!(locks.release_one(&one));
        assert!(!locks.acquire(&two, None).expect("no error"));
        assert!(locks.release_one(&one));
        assert!(!locks.release_one(&one), "nothing is left to give up");
        assert!(locks.acquire(&two, None).expect("no error"));
        assert!(locks.acquire(&wanted(3, 7, Mode::Shared), None).expect("no error"));
        assert!(!locks.acquire(&one, None).expect("no error"));
        assert_eq!(locks.shown().len(), 2);
    }

    #[test]
    fn a_transactions_lock_ends_with_its_guard_and_not_with_the_sessions_locks() {
        let locks = Arc::new(AdvisoryLocks::default());
        let one = wanted(1, 7, Mode::Exclusive);
        let held = HeldLock::acquire(locks.clone(), &one, None).expect("no error").expect("free");
        assert!(!locks.release_one(&one), "it is the transaction's");
        locks.release_session(1);
        assert!(!locks.acquire(&wanted(2, 7, Mode::Exclusive), None).expect("no error"));
        drop(held);
        assert!(locks.acquire(&wanted(2, 7, Mode::Exclusive), None).expect("no error"));
    }

    #[test]
    fn a_wait_ends_by_the_timeout_by_release_and_by_the_holders_end() {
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
        // A newcomer does not pass who waits already.
        assert!(!locks.acquire(&wanted(3, 7, Mode::Shared), None).expect("no error"));
        locks.release_one(&one);
        assert!(waits.join().expect("no panic").expect("released"));
        registry.remove(2);
        assert!(locks.acquire(&one, Some(waiter(&registry, 60_000))).expect("its holder is gone"));
    }

    #[test]
    fn who_would_close_a_circle_is_told() {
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
        let told = locks.acquire(&closing, Some(waiter(&registry, 60_000))).expect_err("a circle");
        assert_eq!(told.sqlstate(), sqlstate::DEADLOCK_DETECTED);
        let detail = told.fields().detail.clone().expect("who waits for whom");
        assert!(detail.starts_with("Process 2 waits for ShareLock on advisory lock [5,0,7,1]"));
        locks.release_session(2);
        assert!(waits.join().expect("no panic").expect("released"));
    }
}
