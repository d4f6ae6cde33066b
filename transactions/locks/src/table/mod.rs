//! One node's lock table: holders, wait queues and leases.
//!
//! A released lock passes directly to the waiters that it no longer blocks.

mod commits;
mod horizons;
mod queue;
mod statements;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::HashMap;
use std::collections::hash_map::Entry as Slot;
use std::ops::Range;

use bytes::Bytes;
use protocol::{Timestamp, TransactionId};

pub(crate) use self::commits::Arrival;
use self::commits::Commit;
use self::horizons::Horizons;
use self::queue::{Claim, Lock, Place, Waiter};
pub use self::transfer::RowLocks;
use crate::announcement::{self, Announcements};
use crate::deadlock::shortest_path;
use crate::lease::Leases;
use crate::listing;
use crate::message::{Acquire, Entry, Grant, Owner, Queue, Queued, RowLock, Status, Wait};

/// By default, a session loses its locks if its lease is not renewed for this many ticks.
pub const LEASE_TICKS: u64 = 5;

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
    waiting: Option<(RequestedKey, Place)>,
    /// The last commit that the session has announced.
    commit: Option<Commit>,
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
    commits_announced: u64,
    /// The last [`Place::arrival`].
    arrivals: u64,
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
            commits_announced: 0,
            arrivals: 0,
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
        if lock.is_some_and(|lock| lock.is_held_as(claim)) {
            return Status::Granted;
        }
        let blocker = lock.and_then(|lock| {
            let arrival = self.arrival_at(claim.owner, key).unwrap_or(u64::MAX);
            lock.blocker(claim.owner, lock.place(claim, request.wait, arrival))
        });
        let Some(blocker) = blocker else {
            if claim.mode.is_probe() {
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
                let Acquire { wait, since, check_at, .. } = *request;
                self.enqueue(Waiter { claim, wait, since, check_at }, key);
                Status::Queued(blocker.owner, blocker.sequence)
            }
        }
    }

    fn hold(&mut self, claim: Claim, key: &Bytes) {
        // Copy the key, because it may be a slice of a much larger buffer that it would keep alive.
        let key = Bytes::copy_from_slice(key);
        let lease = self.leases.get_or_insert(claim.owner);
        lease.hold(claim.sequence, key.clone());
        let wait = lease.waiting.as_ref().filter(|(waiting, _)| waiting.key == key);
        let waiting_sequence = wait.map(|(waiting, _)| waiting.sequence);
        self.held_bytes += cost(&key);
        self.announcements.add(claim.owner, &key);
        self.locks.entry(key.clone()).or_default().add_holder(claim);
        match waiting_sequence {
            Some(sequence) if sequence == claim.sequence => self.leave_queue(claim.owner),
            Some(_) => self.regroup(claim.owner, &key),
            None => {}
        }
    }

    /// When `owner` joined the queue of `key`, if it waits there.
    fn arrival_at(&self, owner: Owner, key: &Bytes) -> Option<u64> {
        let (waiting, place) = self.leases.get(owner)?.waiting.as_ref()?;
        (waiting.key == *key).then_some(place.arrival)
    }

    /// A session waits for one key. If it already waits for this one, the new request replaces the
    /// earlier one and keeps its turn.
    fn enqueue(&mut self, waiter: Waiter, key: &Bytes) {
        let Claim { owner, sequence, .. } = waiter.claim;
        let arrival = self.arrival_at(owner, key).unwrap_or_else(|| {
            self.leave_queue(owner);
            self.arrivals += 1;
            self.arrivals
        });
        let lock = self.locks.entry(key.clone()).or_default();
        let place = lock.place(waiter.claim, waiter.wait, arrival);
        let waiting = (RequestedKey { sequence, key: key.clone() }, place);
        let earlier = self.leases.get_or_insert(owner).waiting.replace(waiting);
        let replaced = earlier.and_then(|(_, earlier)| lock.queue.remove(&earlier));
        lock.queue.insert(place, waiter);
        // If the new mode is weaker, the waiters behind it may no longer be blocked.
        if replaced.is_some() {
            self.grant_waiters(key.clone());
        }
    }

    /// Called when `owner` has gained or lost a lock on `key`. If it also waits for that key, this
    /// decides whether it passes other waiters.
    fn regroup(&mut self, owner: Owner, key: &Bytes) {
        if self.arrival_at(owner, key).is_some()
            && let Some((_, _, &waiter)) = self.wait_of(owner)
        {
            self.enqueue(waiter, key);
        }
    }

    fn leave_queue(&mut self, owner: Owner) {
        let waiting = self.leases.get_mut(owner).and_then(|lease| lease.waiting.take());
        let Some((RequestedKey { key, .. }, place)) = waiting else { return };
        if let Some(lock) = self.locks.get_mut(&key) {
            lock.queue.remove(&place);
        }
        self.grant_waiters(key);
    }

    /// Whether session `from` waits for session `to`, directly or through other sessions.
    fn waits_for(&self, from: Owner, to: Owner) -> bool {
        let holders = |owner| {
            let wait = self.wait_of(owner).into_iter();
            wait.flat_map(move |(lock, place, _)| lock.holders_against(owner, place.mode))
                .map(|held| held.owner)
        };
        shortest_path(from, to, holders).is_some()
    }

    fn wait_of(&self, owner: Owner) -> Option<(&Lock, Place, &Waiter)> {
        let (waiting, place) = self.leases.get(owner)?.waiting.as_ref()?;
        let lock = self.locks.get(&waiting.key)?;
        Some((lock, *place, lock.queue.get(place)?))
    }

    /// What the queued request of `owner` would be told if it were repeated.
    pub(crate) fn status_of_wait(&self, owner: Owner) -> Option<Status> {
        let (lock, place, _) = self.wait_of(owner)?;
        lock.blocker(owner, place).map(|blocker| Status::Queued(blocker.owner, blocker.sequence))
    }

    pub fn release(&mut self, owner: Owner, sequences: Range<u64>, horizon: Timestamp) {
        let Some(lease) = self.leases.get_mut(owner) else { return };
        let position = |bound| lease.held.partition_point(|held| held.sequence < bound);
        let positions = position(sequences.start)..position(sequences.end.max(sequences.start));
        let released: Vec<RequestedKey> = lease.held.drain(positions).collect();
        let waiting = lease.waiting.as_ref().map(|(waiting, _)| waiting.sequence);
        let keeps_waiting = waiting.is_some_and(|sequence| !sequences.contains(&sequence));
        if waiting.is_some() && !keeps_waiting {
            self.leave_queue(owner);
        }
        for RequestedKey { sequence, key } in released {
            self.held_bytes -= cost(&key);
            let Some(lock) = self.locks.get_mut(&key) else { continue };
            if let Some(mode) = lock.remove_holder(owner, sequence) {
                self.horizons.raise(&key, mode, horizon);
            }
            if lock.claims_of(owner).next().is_none() {
                self.announcements.remove(owner, &key);
            }
            if keeps_waiting {
                self.regroup(owner, &key);
            }
            self.grant_waiters(key);
        }
        self.forget_if_empty(owner);
    }

    fn grant_waiters(&mut self, key: Bytes) {
        let Slot::Occupied(mut slot) = self.locks.entry(key) else { return };
        loop {
            let place_of = |owner| Some(self.leases.get(owner)?.waiting.as_ref()?.1);
            let next = slot.get().next_to_grant(place_of);
            let Some(Waiter { claim, .. }) = next.and_then(|at| slot.get_mut().queue.remove(&at))
            else {
                break;
            };
            let lease = self.leases.get_or_insert(claim.owner);
            lease.waiting = None;
            if !claim.mode.is_probe() {
                lease.hold(claim.sequence, slot.key().clone());
                self.held_bytes += cost(slot.key());
                slot.get_mut().add_holder(claim);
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

    /// The locks that have waiters, in key order.
    pub fn queues(&self) -> Vec<Queue> {
        let mut queues = Vec::new();
        for (waiting, place) in self.leases.iter().filter_map(|(_, all)| all.value.waiting.as_ref())
        {
            // List each lock once, for one of its waiters.
            let is_first = |lock: &&Lock| lock.queue.keys().next() == Some(place);
            let Some(lock) = self.locks.get(&waiting.key).filter(is_first) else { continue };
            let modes = Vec::from_iter(lock.heads().map(|(head, _)| head.mode));
            let blocks = |held: &&Claim| modes.iter().any(|mode| mode.conflicts_with(held.mode));
            let queued = |(place, waiter): (Place, Waiter)| Queued {
                owner: waiter.claim.owner,
                mode: place.mode,
                passes: place.passes,
                is_optional: waiter.wait == Wait::Optional,
                since: waiter.since,
                check_at: waiter.check_at,
            };
            let holders = lock.holders().iter().filter(blocks);
            queues.push(Queue {
                key: waiting.key.clone(),
                holders: holders.map(|held| (held.owner, held.mode)).collect(),
                waiters: lock.waiters_in_order().into_iter().map(queued).collect(),
            });
        }
        queues.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        queues
    }

    /// The granted table locks, in no particular order.
    pub(crate) fn table_locks(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, lock) in &self.locks {
            let held = lock.holders().iter().filter(|held| held.mode.is_for_table());
            let entry =
                |&Claim { owner, mode, .. }| Entry { owner, key: key.clone(), mode, waiting: None };
            entries.extend(held.map(entry));
        }
        entries
    }

    /// The waiting requests and, if `with_tables` is set, the granted table locks.
    pub fn list(&self, with_tables: bool) -> Vec<Entry> {
        listing::entries(&self.queues(), if with_tables { self.table_locks() } else { Vec::new() })
    }
}
