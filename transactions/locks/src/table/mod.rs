//! One node's lock table: holders, wait queues and leases.
//!
//! A released lock passes directly to the waiters that it no longer blocks.

mod horizons;
mod statements;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::HashMap;
use std::collections::hash_map::Entry as Slot;
use std::ops::Range;

use bytes::Bytes;
use protocol::{Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

use self::horizons::Horizons;
pub use self::transfer::RowLocks;
use crate::announcement::{self, Announcements};
use crate::deadlock::shortest_path;
use crate::lease::Leases;
use crate::lock::Claimant;
use crate::message::{Acquire, Entry, Grant, Owner, RowLock, Status, Wait, Waiting};
use crate::mode::Mode;

/// By default, a session loses its locks if its lease is not renewed for this many ticks.
pub const LEASE_TICKS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    owner: Owner,
    sequence: u64,
    mode: Mode,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Waiter {
    claim: Claim,
    wait: Wait,
    since: i64,
    check_at: i64,
}

impl Claimant for Claim {
    type Owner = Owner;

    fn owner(&self) -> Owner {
        self.owner
    }

    fn mode(&self) -> Mode {
        self.mode
    }
}

impl Claimant for Waiter {
    type Owner = Owner;

    fn owner(&self) -> Owner {
        self.claim.owner
    }

    fn mode(&self) -> Mode {
        self.claim.mode
    }
}

type Lock = crate::lock::Lock<Claim, Waiter>;

impl Lock {
    fn holders_against(&self, claim: Claim) -> impl Iterator<Item = &Claim> {
        self.conflicting_holders(claim.owner, claim.mode)
    }

    fn waiters_against(&self, claim: Claim, wait: Wait) -> impl Iterator<Item = &Claim> {
        let ahead = self.conflicting_waiters(claim.owner, claim.mode);
        ahead.take_while(move |_| wait != Wait::Overtake).map(|waiter| &waiter.claim)
    }

    fn blocker(&self, claim: Claim, wait: Wait) -> Option<Claim> {
        self.holders_against(claim).chain(self.waiters_against(claim, wait)).next().copied()
    }
}

/// A key that a session has locked or waits for, with the sequence number of the lock request.
#[derive(Clone, Debug)]
struct RequestedKey {
    sequence: u64,
    key: Bytes,
}

/// The locks that one session holds or waits for. They share one lease.
#[derive(Clone, Debug, Default)]
struct OwnerLocks {
    /// The keys that the session has locked, in ascending order of their requests' sequence
    /// numbers.
    held: Vec<RequestedKey>,
    waiting: Option<RequestedKey>,
    /// The locks with lower sequence numbers belong to a transaction that has sent its commit.
    committing_before: u64,
}

impl OwnerLocks {
    fn hold(&mut self, sequence: u64, key: Bytes) {
        let position = self.held.partition_point(|other| other.sequence <= sequence);
        self.held.insert(position, RequestedKey { sequence, key });
    }
}

#[derive(Clone, Debug)]
pub struct LockTable {
    locks: HashMap<Bytes, Lock>,
    /// Each session's lease. Its expiry time is a value of the counter `ticks`.
    leases: Leases<Owner, u64, OwnerLocks>,
    horizons: Horizons,
    announcements: Announcements,
    /// The commits that will release locks, each with its session and the end of the locks' sequence
    /// numbers. An entry is dropped at the first tick after those locks were released.
    commits: HashMap<TransactionId, (Owner, u64)>,
    /// The sessions whose wait for a lock has ended, and which have not been woken yet.
    woken: Vec<Owner>,
    ticks: u64,
    lease_ticks: u64,
    held_bytes: usize,
    maximum_bytes: usize,
}

/// The estimated memory of one granted lock on `key`, in bytes.
fn cost(key: &[u8]) -> usize {
    key.len() + 192
}

impl LockTable {
    pub fn new(maximum_bytes: usize) -> LockTable {
        LockTable {
            locks: HashMap::new(),
            leases: Leases::default(),
            horizons: Horizons::new(maximum_bytes >> 12),
            announcements: Announcements::default(),
            commits: HashMap::new(),
            woken: Vec::new(),
            ticks: 0,
            lease_ticks: LEASE_TICKS,
            held_bytes: 0,
            maximum_bytes,
        }
    }

    pub fn with_lease_ticks(self, lease_ticks: u64) -> LockTable {
        LockTable { lease_ticks, ..self }
    }

    /// The last timer tick at which a lease that is renewed now will still be valid.
    fn lease_end(&self) -> u64 {
        self.ticks.saturating_add(self.lease_ticks.saturating_sub(1))
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the sessions whose wait for a lock has ended since the last call. Each must repeat
    /// its request to learn whether it got the lock.
    pub fn take_woken(&mut self) -> Vec<Owner> {
        std::mem::take(&mut self.woken)
    }

    pub fn acquire(&mut self, request: &Acquire) -> Grant {
        let Acquire { owner, sequence, mode, .. } = *request;
        self.leases.grant(owner, self.lease_end());
        let mut grant = Grant { granted: 0, horizon: Timestamp::ZERO, status: Status::Granted };
        for key in &request.keys {
            grant.status = self.acquire_key(request, Claim { owner, sequence, mode }, key);
            if grant.status != Status::Granted {
                break;
            }
            grant.horizon = grant.horizon.max(self.horizons.of(key, mode));
            grant.granted += 1;
        }
        self.forget_if_empty(owner);
        grant
    }

    /// Locks the key of an announcement, and returns the nearest announcements of other sessions.
    /// Those that were released have other keys, so the grant's horizon covers all releases.
    pub fn announce(&mut self, request: &Acquire) -> (Grant, Vec<Bytes>) {
        let grant = Grant { horizon: self.horizons.latest(), ..self.acquire(request) };
        let others = request.keys.first().map(|key| self.announcements.near(request.owner, key));
        (grant, others.unwrap_or_default())
    }

    /// [`LockTable::acquire_all`], which treats the announcements among `locks` as
    /// [`LockTable::announce`] does. They count as busy if they have too many neighbours.
    pub fn announce_all(&mut self, owner: Owner, locks: &[RowLock]) -> (Grant, Vec<Bytes>) {
        let is_announcement = |lock: &RowLock| announcement::parts(&lock.key).is_some();
        let Some(first) = locks.iter().position(is_announcement) else {
            return (self.acquire_all(owner, locks), Vec::new());
        };
        let horizon = self.horizons.latest();
        match self.announcements.near_any(owner, locks) {
            Some(others) => (Grant { horizon, ..self.acquire_all(owner, locks) }, others),
            None => (Grant { granted: first, horizon, status: Status::Busy }, Vec::new()),
        }
    }

    fn acquire_key(&mut self, request: &Acquire, claim: Claim, key: &Bytes) -> Status {
        let lock = self.locks.get(key);
        if lock.is_some_and(|lock| lock.holders.contains(&claim)) {
            return Status::Granted;
        }
        let Some(blocker) = lock.and_then(|lock| lock.blocker(claim, request.wait)) else {
            if claim.mode == Mode::Probe {
                return Status::Granted;
            }
            // Table locks are exempt from the memory limit. They are few, and DDL must still be
            // able to lock a table when the lock table is full.
            if self.held_bytes >= self.maximum_bytes && !claim.mode.is_for_table() {
                return Status::Full;
            }
            self.hold(claim, key);
            return Status::Granted;
        };
        match request.wait {
            Wait::Skip => Status::Granted,
            Wait::No => Status::Busy,
            Wait::Optional if self.waits_for(blocker.owner, claim.owner) => Status::Busy,
            Wait::Queue | Wait::Overtake | Wait::Optional => {
                self.enqueue(request, claim, key);
                Status::Queued(blocker.owner, blocker.sequence)
            }
        }
    }

    fn hold(&mut self, claim: Claim, key: &Bytes) {
        // Copy the key, because it may be a slice of a much larger buffer that it would keep alive.
        let key = Bytes::copy_from_slice(key);
        let lease = self.leases.get_or_insert(claim.owner);
        let was_waiting = lease
            .waiting
            .take_if(|waiting| waiting.sequence == claim.sequence && waiting.key == key);
        lease.hold(claim.sequence, key.clone());
        self.held_bytes += cost(&key);
        self.announcements.add(claim.owner, &key);
        let lock = self.locks.entry(key.clone()).or_default();
        lock.holders.push(claim);
        if was_waiting.is_some() {
            self.leave_queue(claim.owner, &key);
        } else if lock.waiter(claim.owner).is_some() {
            // The session has another request queued for this key. A session that holds a lock on a
            // key need not wait behind other waiters, so that request may now be granted.
            self.grant_waiters(key);
        }
    }

    fn enqueue(&mut self, request: &Acquire, claim: Claim, key: &Bytes) {
        let lease = self.leases.get_or_insert(claim.owner);
        let previous =
            lease.waiting.replace(RequestedKey { sequence: claim.sequence, key: key.clone() });
        if let Some(other) = previous.filter(|other| other.key != *key) {
            self.leave_queue(claim.owner, &other.key);
        }
        let Acquire { wait, since, check_at, .. } = *request;
        let (waiter, lock) =
            (Waiter { claim, wait, since, check_at }, self.locks.entry(key.clone()).or_default());
        match lock.queue.iter_mut().find(|known| known.claim.owner == claim.owner) {
            Some(known) => *known = waiter,
            None => return lock.queue.push(waiter),
        }
        // The new request has replaced the session's earlier one in the queue. If the new mode is
        // weaker, the waiters behind it may no longer be blocked.
        self.grant_waiters(key.clone());
    }

    fn leave_queue(&mut self, owner: Owner, key: &Bytes) {
        if let Some(lock) = self.locks.get_mut(key) {
            lock.dequeue(owner);
        }
        self.grant_waiters(key.clone());
    }

    /// Whether session `from` waits for session `to`, directly or through other sessions.
    fn waits_for(&self, from: Owner, to: Owner) -> bool {
        let holders = |owner| {
            let wait = self.wait_of(owner).into_iter();
            wait.flat_map(|(_, lock, waiter)| lock.holders_against(waiter.claim))
                .map(|held| held.owner)
        };
        shortest_path(from, to, holders).is_some()
    }

    fn wait_of(&self, owner: Owner) -> Option<(&Bytes, &Lock, &Waiter)> {
        let key = &self.leases.get(owner)?.waiting.as_ref()?.key;
        let lock = self.locks.get(key)?;
        Some((key, lock, lock.waiter(owner)?))
    }

    pub fn release(&mut self, owner: Owner, sequences: Range<u64>, horizon: Timestamp) {
        let Some(lease) = self.leases.get_mut(owner) else { return };
        let position = |bound| lease.held.partition_point(|held| held.sequence < bound);
        let positions = position(sequences.start)..position(sequences.end.max(sequences.start));
        let released: Vec<RequestedKey> = lease.held.drain(positions).collect();
        if let Some(wait) = lease.waiting.take_if(|wait| sequences.contains(&wait.sequence)) {
            self.leave_queue(owner, &wait.key);
        }
        for RequestedKey { sequence, key } in released {
            self.held_bytes -= cost(&key);
            let Some(lock) = self.locks.get_mut(&key) else { continue };
            let is_released = |held: &Claim| (held.owner, held.sequence) == (owner, sequence);
            if let Some(position) = lock.holders.iter().position(is_released) {
                self.horizons.raise(&key, lock.holders.remove(position).mode, horizon);
            }
            if lock.holders.iter().all(|held| held.owner != owner) {
                self.announcements.remove(owner, &key);
            }
            self.grant_waiters(key);
        }
        self.forget_if_empty(owner);
    }

    fn grant_waiters(&mut self, key: Bytes) {
        let Slot::Occupied(mut slot) = self.locks.entry(key) else { return };
        let mut position = 0;
        while let Some(&Waiter { claim, wait, .. }) = slot.get().queue.get(position) {
            if slot.get().blocker(claim, wait).is_some() {
                position += 1;
                continue;
            }
            slot.get_mut().queue.remove(position);
            let lease = self.leases.get_or_insert(claim.owner);
            lease.waiting = None;
            if claim.mode != Mode::Probe {
                lease.hold(claim.sequence, slot.key().clone());
                self.held_bytes += cost(slot.key());
                slot.get_mut().holders.push(claim);
            }
            self.woken.push(claim.owner);
        }
        if slot.get().is_unused() {
            slot.remove();
        }
    }

    fn forget_if_empty(&mut self, owner: Owner) {
        self.leases.remove_if(owner, |locks| locks.held.is_empty() && locks.waiting.is_none());
    }

    pub fn renew(&mut self, owner: Owner) {
        self.leases.renew(owner, self.lease_end());
    }

    /// Advances the tick count, releases the locks of the sessions whose leases have expired, and
    /// returns those sessions. The table records `now` as the latest time at which those sessions
    /// may have committed.
    ///
    /// Leases are measured in ticks rather than in time, so that no lease expires merely because
    /// this node was paused.
    pub fn tick(&mut self, now: Timestamp) -> Vec<Owner> {
        self.ticks += 1;
        let mut expired: Vec<Owner> =
            self.leases.expired(self.ticks).map(|(owner, _)| owner).collect();
        expired.sort_unstable();
        expired.iter().for_each(|owner| self.release(*owner, 0..u64::MAX, now));
        self.forget_ended_commits();
        if self.locks.capacity() > 8 * self.locks.len().max(1_024) {
            self.locks.shrink_to_fit();
        }
        expired
    }

    pub fn list(&self, with_tables: bool) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, lock, waiter) in self.leases.iter().filter_map(|(owner, _)| self.wait_of(owner)) {
            let Waiter { claim, wait, since, check_at } = *waiter;
            let waiting = Waiting {
                since,
                check_at,
                is_optional: wait == Wait::Optional,
                holders: lock.holders_against(claim).map(|one| one.owner.process_id).collect(),
                ahead: lock.waiters_against(claim, wait).map(|one| one.owner.process_id).collect(),
            };
            let (owner, mode, waiting) = (claim.owner, claim.mode, Some(waiting));
            entries.push(Entry { owner, key: key.clone(), mode, waiting });
        }
        for (key, lock) in self.locks.iter().take_while(|_| with_tables) {
            let held = lock.holders.iter().filter(|held| held.mode.is_for_table());
            let entry =
                |&Claim { owner, mode, .. }| Entry { owner, key: key.clone(), mode, waiting: None };
            entries.extend(held.map(entry));
        }
        entries.sort_unstable();
        entries
    }
}
