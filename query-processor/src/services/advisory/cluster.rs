//! Cluster-wide advisory locks, stored as system rows and held under the node's lease.
//!
//! ```text
//!  locks ‖ 1 ‖ database ‖ key    who holds the lock how often, and who waits for it in which order
//! ```
//!
//! 1. To take a lock, to queue up for it and to give it up are small transactions on its row: of two that come at the
//!    same time one loses the conflict, and looks again.
//! 2. Who waits reads the row as this node knows it, and writes again when nobody is before it any more.
//! 3. What a session holds counts as long as its node's lease, which is renewed while sessions have locks. Nobody takes a
//!    lease for over before that is certain by the clocks.
//! 4. A node that cannot renew its lease ends its sessions that have locks before the others take them for dead.
//! 5. Who has waited for a second looks whether the sessions wait for each other in a circle. Each of them finds the same
//!    circle, and the one with the greatest name gives up (40P01).
//!
//! Example with a crash: node 2 is killed while a session of it holds lock 7. Its lease expires; then a session
//! of node 1 that waits finds nobody before it, and the row that it writes does not name the dead session any more.
//!
//! A session that has lost its locks cannot commit: see [`super::lease`].

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::{AdvisoryKey, AdvisoryLock};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::key::{LOCK_TABLE, PREFIX_BYTES};
use protocol::transaction::{CommitRequest, ConflictClass, Refusal, Write};
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::advisory::holders::{Holder, Holders};
use crate::services::advisory::lease::{self, LOCK_ROW, Lease, Leases, corrupt, key};
use crate::services::advisory::table::{Held, Mode, Name, Party, Table, Waiting};
use crate::services::advisory::{AdvisoryLocks, LockRequest, Waiter};
use crate::services::{Services, interruptible};

const LONGEST_RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// A node that has just started gives no locks: another one that was alone until then may have some to tell of.
const SETTLING: Duration = Duration::from_secs(2);
/// Between two looks at a lock, growing from the one to the other.
const LOOKS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(40));
/// A wait that is longer may be one for each other.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Value of a lock's row.
#[derive(Default, Serialize, Deserialize)]
struct StoredLock {
    /// With how often it is held for the session and for its transaction.
    held: Vec<(Party, Mode, u32, u32)>,
    /// With microseconds since 2000-01-01 UTC.
    waiting: Vec<(Party, Mode, i64)>,
}

/// This node's part.
pub struct ClusterLocks {
    services: Weak<Services>,
    owner: Weak<AdvisoryLocks>,
    began: Instant,
    holders: Mutex<Holders>,
    /// Held during a renewal, so that two sessions do not each start an epoch.
    renewing: tokio::sync::Mutex<()>,
}

/// The session on whose behalf a lock's row is changed.
#[derive(Clone, Copy)]
struct Actor {
    party: Party,
    /// A commit of the session may still be on its way, and must not take effect after the change.
    is_in_doubt: bool,
}

impl Actor {
    fn new(services: &Services, process_id: i32, holder: Holder) -> Actor {
        let party = Party { node: services.node.number(), epoch: holder.epoch, process_id };
        Actor { party, is_in_doubt: holder.undecided_commits > 0 }
    }
}

fn lock_key((database, key_of): &Name) -> Bytes {
    let AdvisoryKey { class, object, part } = key_of;
    key(&[
        &[LOCK_ROW],
        &database.to_be_bytes(),
        &class.to_be_bytes(),
        &object.to_be_bytes(),
        &part.to_be_bytes(),
    ])
}

fn name_of(key: &[u8]) -> Option<Name> {
    let number = |at: usize| -> Option<u32> {
        let at = PREFIX_BYTES + 1 + at;
        Some(u32::from_be_bytes(key.get(at..at + 4)?.try_into().ok()?))
    };
    let part = key.get(PREFIX_BYTES + 13..)?.try_into().ok()?;
    let part = i16::from_be_bytes(part);
    Some((number(0)?, AdvisoryKey { class: number(4)?, object: number(8)?, part }))
}

/// Puts what is stored of a lock into a table, without those who are gone.
fn add(table: &mut Table, name: Name, stored: StoredLock, lives: impl Fn(&Party) -> bool) {
    let held = stored.held.into_iter().filter(|(party, ..)| lives(party));
    let held: Vec<Held> = held
        .map(|(party, mode, session, transaction)| Held {
            party,
            mode,
            word: mode.word(),
            session,
            transaction,
        })
        .collect();
    if !held.is_empty() {
        table.held.insert(name, held);
    }
    let waiting = stored.waiting.into_iter().filter(|(party, ..)| lives(party));
    table.waiting.extend(waiting.map(|(party, mode, since)| Waiting {
        party,
        name,
        mode,
        word: mode.word(),
        since,
    }));
}

/// The row of a lock as it is in a table.
fn write_of(table: &Table, name: &Name) -> Write {
    let held = table.held.get(name).into_iter().flatten();
    let waiting = table.waiting.iter().filter(|waiting| waiting.name == *name);
    let stored = StoredLock {
        held: held.map(|one| (one.party, one.mode, one.session, one.transaction)).collect(),
        waiting: waiting.map(|one| (one.party, one.mode, one.since)).collect(),
    };
    let is_free = stored.held.is_empty() && stored.waiting.is_empty();
    let value = || postcard::to_stdvec(&stored).expect("plain numbers always serialize").into();
    let class = Some(ConflictClass::Exclusive);
    Write { key: lock_key(name), value: (!is_free).then(value), class }
}

/// Takes the lock, or queues up for it if `since` says when that was. Whether the row changes, and whether it is taken.
fn take(
    table: &mut Table,
    party: Party,
    wanted: &LockRequest,
    for_transaction: bool,
    since: Option<i64>,
) -> SqlResult<(bool, bool)> {
    let (name, mode) = (wanted.name(), wanted.mode);
    let place = table.waiting.iter().position(|waiting| waiting.party == party);
    let ahead = place.unwrap_or(table.waiting.len());
    if table.blockers(party, &name, mode, ahead).is_empty() {
        table.waiting.retain(|waiting| waiting.party != party);
        table.hold(party, wanted, for_transaction)?;
        return Ok((true, true));
    }
    match since {
        Some(since) if place.is_none() => {
            table.waiting.push(Waiting { party, name, mode, word: mode.word(), since });
            Ok((true, false))
        }
        _ => Ok((false, false)),
    }
}

impl ClusterLocks {
    pub fn new(services: Weak<Services>, owner: Weak<AdvisoryLocks>) -> ClusterLocks {
        ClusterLocks {
            services,
            owner,
            began: Instant::now(),
            holders: Mutex::default(),
            renewing: tokio::sync::Mutex::default(),
        }
    }

    pub fn services(&self) -> SqlResult<Arc<Services>> {
        self.services
            .upgrade()
            .ok_or_else(|| SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node is shutting down"))
    }

    /// Whether other nodes commit.
    pub fn is_needed(&self) -> bool {
        self.services.upgrade().is_some_and(|services| services.node.others_commit())
    }

    /// `None` for a session without locks.
    fn actor(&self, services: &Services, process_id: i32) -> Option<Actor> {
        self.holders.lock().get(process_id).map(|holder| Actor::new(services, process_id, holder))
    }

    /// One lock, or all of them, as of `tau`.
    fn read(services: &Services, only: Option<&Name>, tau: Timestamp) -> SqlResult<Table> {
        Self::read_under(services, &Leases::read(services, tau)?, only, tau)
    }

    fn read_under(
        services: &Services,
        leases: &Leases,
        only: Option<&Name>,
        tau: Timestamp,
    ) -> SqlResult<Table> {
        let lives = |party: &Party| leases.covers(party);
        let mut table = Table::default();
        let mut take = |name: Name, value: &[u8]| {
            let stored = postcard::from_bytes(value).map_err(|_| corrupt())?;
            add(&mut table, name, stored, lives);
            Ok::<(), SqlError>(())
        };
        match only {
            Some(name) => {
                if let Some(value) = services.read_row(&lock_key(name), tau)? {
                    take(*name, &value)?;
                }
            }
            None => {
                for row in services.rows_below(key(&[&[LOCK_ROW]]).to_vec(), tau)? {
                    take(name_of(&row.key).ok_or_else(corrupt)?, &row.value)?;
                }
            }
        }
        Ok(table)
    }

    /// Changes one lock. `change` says whether it did, and may be asked again.
    fn change<T>(
        services: &Services,
        actor: Actor,
        name: &Name,
        change: impl Fn(&mut Table) -> SqlResult<(bool, T)>,
    ) -> SqlResult<T> {
        let make = |tau| {
            let leases = Leases::read(services, tau)?;
            if !leases.covers(&actor.party) {
                return Err(lease::lost());
            }
            let mut table = Self::read_under(services, &leases, Some(name), tau)?;
            let (is_changed, answer) = change(&mut table)?;
            let mut writes = Vec::new();
            if is_changed {
                writes.push(write_of(&table, name));
                writes.extend(leases.revocations());
                let fence = actor.is_in_doubt.then(|| lease::session_fence(actor.party));
                writes.extend(fence.map(lease::deletion));
            }
            Ok((writes, answer))
        };
        let (writes, answer) = make(services.storage.watermark())?;
        if writes.is_empty() {
            return Ok(answer);
        }
        services.block_on(services.run_small(make))
    }

    /// As [`super::LockService::obtain`].
    pub fn obtain(
        &self,
        wanted: &LockRequest,
        for_transaction: bool,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        let services = self.services()?;
        let settling = SETTLING.saturating_sub(self.began.elapsed());
        if !settling.is_zero() {
            services.block_on(tokio::time::sleep(settling));
        }
        // What was given up before, on whatever node, is seen to be free.
        interruptible::block_on(&services, services.fresh_snapshot(Timestamp::ZERO))?;
        let process_id = wanted.process_id;
        let actor =
            self.enter(&services, process_id, |holder| *holder.locks(for_transaction) += 1)?;
        let (party, name) = (actor.party, wanted.name());
        let since = waiter.as_ref().map(|waiter| waiter.now);
        let attempt = || {
            Self::change(&services, actor, &name, |table| {
                take(table, party, wanted, for_transaction, since)
            })
        };
        let taken = match (attempt(), waiter) {
            (Ok(false), Some(waiter)) => {
                wait(&services, party, wanted, &waiter, attempt).map(|()| true)
            }
            (taken, _) => taken,
        };
        let leave_queue = |table: &mut Table| {
            let before = table.waiting.len();
            table.waiting.retain(|waiting| waiting.party != party);
            Ok((table.waiting.len() != before, ()))
        };
        let left = match &taken {
            Ok(true) => return taken,
            Ok(false) => Ok(()),
            Err(error) if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => {
                Err(error.clone())
            }
            Err(_) => Self::change(&services, actor, &name, leave_queue),
        };
        match left {
            Ok(()) => self.count_release(process_id, for_transaction),
            Err(error) => terminate(&services, process_id, &error),
        }
        taken
    }

    fn count_release(&self, process_id: i32, for_transaction: bool) {
        self.holders.lock().update(process_id, |holder| {
            let count = holder.locks(for_transaction);
            *count = count.saturating_sub(1);
        });
    }

    /// Gives up one lock; whether it was held.
    pub fn release(&self, wanted: &LockRequest, for_transaction: bool) -> bool {
        let Ok(services) = self.services() else { return false };
        let Some(actor) = self.actor(&services, wanted.process_id) else { return false };
        let released = Self::change(&services, actor, &wanted.name(), |table| {
            let had = table.give_up(actor.party, wanted, for_transaction);
            Ok((had, had))
        });
        match &released {
            Ok(true) => {
                self.holders
                    .lock()
                    .update(wanted.process_id, |holder| holder.undecided_commits = 0);
                self.count_release(wanted.process_id, for_transaction);
            }
            Ok(false) => {}
            Err(error) => terminate(&services, wanted.process_id, error),
        }
        released.unwrap_or(false)
    }

    /// Gives up what a session holds: all of it, or what its transaction does not.
    fn release_all(services: &Services, actor: Actor, and_transaction: bool) -> SqlResult<()> {
        let (party, tau) = (actor.party, services.storage.watermark());
        let leases = Leases::read(services, tau)?;
        if !leases.covers(&party) && !and_transaction {
            return Err(lease::lost());
        }
        let all = Self::read_under(services, &leases, None, tau)?;
        let held = all.held.iter().filter(|(_, held)| held.iter().any(|one| one.party == party));
        let waiting = all.waiting.iter().filter(|waiting| waiting.party == party);
        for name in held.map(|(name, _)| name).chain(waiting.map(|waiting| &waiting.name)) {
            Self::change(services, actor, name, |table| {
                for held in table.held.get_mut(name).into_iter().flatten() {
                    if held.party == party {
                        held.session = 0;
                        held.transaction *= u32::from(!and_transaction);
                    }
                }
                if let Some(held) = table.held.get_mut(name) {
                    held.retain(|held| held.session > 0 || held.transaction > 0);
                }
                table.waiting.retain(|waiting| waiting.party != party);
                Ok((true, ()))
            })?;
        }
        Ok(())
    }

    pub fn release_session(&self, process_id: i32) {
        let Ok(services) = self.services() else { return };
        let Some(actor) = self.actor(&services, process_id) else { return };
        match Self::release_all(&services, actor, false) {
            Ok(()) => self.holders.lock().update(process_id, |holder| holder.session_locks = 0),
            Err(error) => terminate(&services, process_id, &error),
        }
    }

    /// As [`super::LockService::fence`].
    pub fn fence(
        &self,
        services: &Services,
        process_id: i32,
        request: &mut CommitRequest,
    ) -> Result<bool, Refusal> {
        let Some(Actor { party, .. }) = self.actor(services, process_id) else { return Ok(false) };
        // The watermark is at or after the snapshot; the checks cover the time from the snapshot on.
        let leases = Leases::read(services, services.storage.watermark())
            .map_err(|error| Refusal::Unavailable { reason: error.to_string() })?;
        if !leases.covers(&party) {
            let key = lease::session_fence(party);
            return Err(Refusal::Data { table: LOCK_TABLE, key, winner: None });
        }
        request.checks.extend(lease::fence_checks(party));
        self.holders.lock().update(process_id, |holder| holder.undecided_commits += 1);
        Ok(true)
    }

    pub fn commit_decided(&self, process_id: i32) {
        self.holders.lock().update(process_id, |holder| {
            holder.undecided_commits = holder.undecided_commits.saturating_sub(1);
        });
    }

    /// A session is over. What it has left is given up beside the other sessions, as soon as that can be committed.
    pub fn end_session(&self, process_id: i32) {
        let Some(services) = self.services.upgrade() else { return };
        let Some(holder) = self.holders.lock().remove(process_id) else { return };
        let actor = Actor::new(&services, process_id, holder);
        let attempts = services.config.advisory_lock_lease.as_secs();
        let services = Arc::downgrade(&services);
        let work = async move {
            // Later the lease is over, or renewed for others: the row then says so to whoever reads it.
            for _ in 0..attempts {
                let services = services.clone();
                let ended = runtime::spawn_blocking(move || match services.upgrade() {
                    Some(services) => Self::release_all(&services, actor, true).is_ok(),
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
        self.holders.lock().process_ids()
    }

    pub fn blockers_of(&self, process_id: i32) -> Vec<Party> {
        let blockers = self.services().and_then(|services| {
            let all = Self::read(&services, None, services.storage.watermark())?;
            let own = self.actor(&services, process_id).map(|actor| actor.party);
            let mut waiting = all.waiting.iter().map(|waiting| waiting.party);
            let party = own.or_else(|| waiting.find(|party| party.process_id == process_id));
            Ok(party.map(|party| all.blockers_of(party)).unwrap_or_default())
        });
        blockers.unwrap_or_default()
    }

    pub fn shown(&self) -> Vec<AdvisoryLock> {
        let all = self
            .services()
            .and_then(|services| Self::read(&services, None, services.storage.watermark()));
        all.map(|table| super::shown(&table)).unwrap_or_default()
    }

    /// A lock that was taken while the node was alone. Fails if another node was quicker.
    pub fn adopt(&self, name: &Name, held: &[Held]) -> SqlResult<()> {
        let services = self.services()?;
        let enter = |held: &Held| {
            self.enter(&services, held.party.process_id, |holder| {
                holder.session_locks += held.session;
                holder.transaction_locks += held.transaction;
            })
        };
        let actors = held.iter().map(enter).collect::<SqlResult<Vec<Actor>>>()?;
        let Some(first) = actors.first() else { return Ok(()) };
        Self::change(&services, *first, name, |table| {
            if table.held.contains_key(name) {
                return Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "the lock is taken"));
            }
            let adopted =
                held.iter().zip(&actors).map(|(held, actor)| Held { party: actor.party, ..*held });
            table.held.insert(*name, adopted.collect());
            Ok((true, ()))
        })
    }

    /// Puts a session under the node's lease, which is renewed from now on.
    fn enter(
        &self,
        services: &Arc<Services>,
        process_id: i32,
        count: impl FnOnce(&mut Holder),
    ) -> SqlResult<Actor> {
        let interval = renewal_interval(services);
        let lease = services.block_on(self.lease_valid_for(services, interval * 2))?;
        let mut holders = self.holders.lock();
        let holder = holders.enter(process_id, lease.epoch, count);
        if holders.claim_renewer() {
            services.spawn(keep_lease(Arc::downgrade(services), self.owner.clone(), interval));
        }
        // Taking a lock hands nothing to another session, so it needs no fence.
        Ok(Actor { is_in_doubt: false, ..Actor::new(services, process_id, holder) })
    }

    fn lease_after(&self, services: &Services, time: Duration) -> Option<Lease> {
        let then = services.clock.now().latest.plus_nanos(time.as_nanos() as u64);
        self.holders.lock().valid_lease(then)
    }

    /// The lease, renewed or replaced unless it is valid for `time` from now.
    async fn lease_valid_for(&self, services: &Services, time: Duration) -> SqlResult<Lease> {
        if let Some(lease) = self.lease_after(services, time) {
            return Ok(lease);
        }
        let _renewing = self.renewing.lock().await;
        if let Some(lease) = self.lease_after(services, time) {
            return Ok(lease);
        }
        let lease = Lease::renew(services, self.lease_after(services, Duration::ZERO)).await?;
        self.holders.lock().renewed(lease);
        Ok(lease)
    }

    fn terminate_lost(&self, services: &Services) {
        let lost = self.holders.lock().lost(services.clock.now().latest);
        lost.into_iter().for_each(|process_id| terminate(services, process_id, &lease::lost()));
    }

    /// One round of the task that renews the lease; `false` when no session needs it any more.
    async fn renew(&self, services: &Services) -> bool {
        if !self.holders.lock().keeps_renewer() {
            return false;
        }
        let duration = services.config.advisory_lock_lease;
        let mut renewal = std::pin::pin!(self.lease_valid_for(services, duration));
        loop {
            self.terminate_lost(services);
            // A renewal that fails is tried again in the next round.
            if tokio::time::timeout(renewal_interval(services) / 4, &mut renewal).await.is_ok() {
                self.terminate_lost(services);
                return true;
            }
        }
    }
}

/// Ends a session whose locks are lost or in an unknown state. Its end releases whatever it still holds.
fn terminate(services: &Services, process_id: i32, error: &SqlError) {
    tracing::warn!(process_id, %error, "terminating a session that holds advisory locks");
    services.registry.terminate_by_process(process_id);
}

fn renewal_interval(services: &Services) -> Duration {
    (services.config.advisory_lock_lease / 5).min(LONGEST_RENEWAL_INTERVAL)
}

async fn keep_lease(services: Weak<Services>, owner: Weak<AdvisoryLocks>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(services) = services.upgrade() else { return };
        let Some(owner) = owner.upgrade() else { return };
        let Some(locks) = owner.cluster.as_ref() else { return };
        if !locks.renew(&services).await {
            return;
        }
    }
}

/// Waits until the lock can be taken, and takes it.
fn wait(
    services: &Services,
    party: Party,
    wanted: &LockRequest,
    waiter: &Waiter<'_>,
    attempt: impl Fn() -> SqlResult<bool>,
) -> SqlResult<()> {
    let name = wanted.name();
    let deadline = waiter.timeout.map(|timeout| Instant::now() + timeout);
    let mut pause = LOOKS.0;
    let mut looked = Instant::now();
    loop {
        services.block_on(tokio::time::sleep(pause));
        pause = (pause * 2).min(LOOKS.1);
        (waiter.interrupted)()?;
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let message = "canceling statement due to lock timeout";
            return Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message));
        }
        let table = ClusterLocks::read(services, Some(&name), services.storage.watermark())?;
        let is_queued = table.waiting.iter().any(|waiting| waiting.party == party);
        if (!is_queued || table.blockers_of(party).is_empty()) && attempt()? {
            return Ok(());
        }
        if looked.elapsed() >= DEADLOCK_TIMEOUT {
            looked = Instant::now();
            let all = ClusterLocks::read(services, None, services.storage.watermark())?;
            if let Some(circle) = all.circle(party)
                && circle.iter().max() == Some(&party)
            {
                return Err(all.deadlock(&circle));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Party = Party { node: 1, epoch: 5, process_id: 9 };
    const TWO: Party = Party { node: 2, epoch: 6, process_id: 9 };

    fn wanted(mode: Mode) -> LockRequest {
        let key = AdvisoryKey { class: 3, object: 7, part: 1 };
        LockRequest { process_id: 9, database: 5, key, mode, word: mode.word() }
    }

    fn stored(table: &Table) -> Option<Bytes> {
        write_of(table, &wanted(Mode::Shared).name()).value
    }

    fn loaded(value: &Option<Bytes>, lives: impl Fn(&Party) -> bool) -> Table {
        let mut table = Table::default();
        if let Some(value) = value {
            let stored = postcard::from_bytes(value).expect("written by the test");
            add(&mut table, wanted(Mode::Shared).name(), stored, lives);
        }
        table
    }

    #[test]
    fn a_locks_key_names_it() {
        let name = wanted(Mode::Shared).name();
        assert_eq!(name_of(&lock_key(&name)), Some(name));
    }

    #[test]
    fn sessions_of_two_nodes_exclude_each_other_until_one_gives_up_or_dies() {
        let exclusive = wanted(Mode::Exclusive);
        let mut table = Table::default();
        assert_eq!(take(&mut table, ONE, &exclusive, false, None).expect("free"), (true, true));
        let value = stored(&table);
        let mut table = loaded(&value, |_| true);
        assert_eq!(take(&mut table, TWO, &exclusive, false, None).expect("no"), (false, false));
        assert_eq!(
            take(&mut table, TWO, &exclusive, true, Some(1)).expect("queued"),
            (true, false)
        );
        let value = stored(&table);
        // It queues up once.
        let mut table = loaded(&value, |_| true);
        assert_eq!(take(&mut table, TWO, &exclusive, true, Some(1)).expect("no"), (false, false));
        assert!(table.give_up(ONE, &exclusive, false));
        assert_eq!(take(&mut table, TWO, &exclusive, true, Some(1)).expect("free"), (true, true));
        assert!(table.waiting.is_empty());
        // Without node 1 the same.
        let mut table = loaded(&value, |party| party.node != 1);
        assert_eq!(take(&mut table, TWO, &exclusive, true, Some(1)).expect("free"), (true, true));
        assert!(table.give_up(TWO, &exclusive, true));
        assert_eq!(stored(&table), None, "a free lock has no row");
    }
}
