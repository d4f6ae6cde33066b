//! One node's lock table: holders, wait queues and leases.
//!
//! As in PostgreSQL, a request for a table lock queues behind conflicting waiters, unless its owner already holds a lock
//! on that table. A request for a row lock waits only for holders. A released lock passes directly to the waiters.

mod horizons;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::hash_map::Entry as Slot;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use self::horizons::Horizons;
pub use self::transfer::RowLocks;
use crate::message::{Acquire, Entry, Grant, Owner, Status, Wait, Waiting};
use crate::mode::Mode;

/// By default, an owner that is not renewed for this many ticks loses its locks.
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

#[derive(Clone, Debug, Default)]
struct Lock {
    holders: SmallVec<[Claim; 1]>,
    queue: Vec<Waiter>,
}

impl Lock {
    fn holders_against(&self, claim: Claim) -> impl Iterator<Item = &Claim> {
        self.holders.iter().filter(move |held| is_against(held, &claim))
    }

    fn waiters_against(&self, claim: Claim, wait: Wait) -> impl Iterator<Item = &Claim> {
        let queues = !self.queue.is_empty()
            && claim.mode.is_for_table()
            && wait != Wait::Overtake
            && !self.holders.iter().any(|held| held.owner == claim.owner);
        let all = self.queue.iter().map(|waiter| &waiter.claim);
        let ahead = all.take_while(move |other| queues && other.owner != claim.owner);
        ahead.filter(move |other| is_against(other, &claim))
    }

    fn blocker(&self, claim: Claim, wait: Wait) -> Option<Claim> {
        self.holders_against(claim).chain(self.waiters_against(claim, wait)).next().copied()
    }
}

fn is_against(one: &Claim, other: &Claim) -> bool {
    one.owner != other.owner && one.mode.conflicts_with(other.mode)
}

#[derive(Clone, Debug, Default)]
struct Lease {
    /// Sequence numbers with their keys, ascending.
    held: Vec<(u64, Bytes)>,
    waiting: Option<(u64, Bytes)>,
    renewed: u64,
}

impl Lease {
    fn hold(&mut self, sequence: u64, key: Bytes) {
        let position = self.held.partition_point(|(other, _)| *other <= sequence);
        self.held.insert(position, (sequence, key));
    }
}

#[derive(Clone, Debug)]
pub struct LockTable {
    locks: HashMap<Bytes, Lock>,
    leases: HashMap<Owner, Lease>,
    horizons: Horizons,
    /// Owners whose wait has ended.
    woken: Vec<Owner>,
    ticks: u64,
    lease_ticks: u64,
    held_bytes: usize,
    maximum_bytes: usize,
}

/// The memory of one granted lock.
fn cost(key: &[u8]) -> usize {
    key.len() + 192
}

impl LockTable {
    pub fn new(maximum_bytes: usize) -> LockTable {
        LockTable {
            locks: HashMap::new(),
            leases: HashMap::new(),
            horizons: Horizons::new(maximum_bytes >> 12),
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

    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The owners whose wait has ended since the last call. Each learns how by repeating its request.
    pub fn take_woken(&mut self) -> Vec<Owner> {
        std::mem::take(&mut self.woken)
    }

    pub fn acquire(&mut self, request: &Acquire) -> Grant {
        let Acquire { owner, sequence, mode, .. } = *request;
        self.leases.entry(owner).or_default().renewed = self.ticks;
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

    fn acquire_key(&mut self, request: &Acquire, claim: Claim, key: &Bytes) -> Status {
        let lock = self.locks.get(key);
        if lock.is_some_and(|lock| lock.holders.contains(&claim)) {
            return Status::Granted;
        }
        let Some(blocker) = lock.and_then(|lock| lock.blocker(claim, request.wait)) else {
            if claim.mode == Mode::Probe {
                return Status::Granted;
            }
            // Table locks are few, and a full table must not stop DDL from waiting.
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
        // The key may be part of a much larger buffer.
        let key = Bytes::copy_from_slice(key);
        let lease = self.leases.entry(claim.owner).or_default();
        let was_waiting =
            lease.waiting.take_if(|waiting| (waiting.0, &waiting.1) == (claim.sequence, &key));
        lease.hold(claim.sequence, key.clone());
        self.held_bytes += cost(&key);
        let lock = self.locks.entry(key.clone()).or_default();
        lock.holders.push(claim);
        if was_waiting.is_some() {
            self.leave_queue(claim.owner, &key);
        } else if lock.queue.iter().any(|waiter| waiter.claim.owner == claim.owner) {
            // As a holder, the owner no longer queues behind other waiters.
            self.grant_waiters(key);
        }
    }

    fn enqueue(&mut self, request: &Acquire, claim: Claim, key: &Bytes) {
        let lease = self.leases.entry(claim.owner).or_default();
        let previous = lease.waiting.replace((claim.sequence, key.clone()));
        if let Some((_, other)) = previous.filter(|(_, other)| other != key) {
            self.leave_queue(claim.owner, &other);
        }
        let Acquire { wait, since, check_at, .. } = *request;
        let (waiter, lock) =
            (Waiter { claim, wait, since, check_at }, self.locks.entry(key.clone()).or_default());
        match lock.queue.iter_mut().find(|known| known.claim.owner == claim.owner) {
            Some(known) => *known = waiter,
            None => return lock.queue.push(waiter),
        }
        // The new mode may be weaker than the one that others queued behind.
        self.grant_waiters(key.clone());
    }

    fn leave_queue(&mut self, owner: Owner, key: &Bytes) {
        if let Some(lock) = self.locks.get_mut(key) {
            lock.queue.retain(|waiter| waiter.claim.owner != owner);
        }
        self.grant_waiters(key.clone());
    }

    /// Whether `from` waits for `to`, directly or through other owners.
    fn waits_for(&self, from: Owner, to: Owner) -> bool {
        let (mut open, mut seen) = (vec![from], BTreeSet::new());
        while let Some(owner) = open.pop() {
            if owner == to {
                return true;
            }
            if let Some((_, lock, waiter)) = self.wait_of(owner).filter(|_| seen.insert(owner)) {
                open.extend(lock.holders_against(waiter.claim).map(|held| held.owner));
            }
        }
        false
    }

    fn wait_of(&self, owner: Owner) -> Option<(&Bytes, &Lock, &Waiter)> {
        let (_, key) = self.leases.get(&owner)?.waiting.as_ref()?;
        let lock = self.locks.get(key)?;
        Some((key, lock, lock.queue.iter().find(|waiter| waiter.claim.owner == owner)?))
    }

    pub fn release(&mut self, owner: Owner, sequences: Range<u64>, horizon: Timestamp) {
        let Some(lease) = self.leases.get_mut(&owner) else { return };
        let position = |bound| lease.held.partition_point(|(sequence, _)| *sequence < bound);
        let positions = position(sequences.start)..position(sequences.end.max(sequences.start));
        let released: Vec<(u64, Bytes)> = lease.held.drain(positions).collect();
        if let Some((_, key)) = lease.waiting.take_if(|(sequence, _)| sequences.contains(sequence))
        {
            self.leave_queue(owner, &key);
        }
        for (sequence, key) in released {
            self.held_bytes -= cost(&key);
            let Some(lock) = self.locks.get_mut(&key) else { continue };
            let is_it = |held: &Claim| (held.owner, held.sequence) == (owner, sequence);
            if let Some(position) = lock.holders.iter().position(is_it) {
                self.horizons.raise(&key, lock.holders.remove(position).mode, horizon);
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
            let lease = self.leases.entry(claim.owner).or_default();
            lease.waiting = None;
            if claim.mode != Mode::Probe {
                lease.hold(claim.sequence, slot.key().clone());
                self.held_bytes += cost(slot.key());
                slot.get_mut().holders.push(claim);
            }
            self.woken.push(claim.owner);
        }
        if slot.get().holders.is_empty() && slot.get().queue.is_empty() {
            slot.remove();
        }
    }

    fn forget_if_empty(&mut self, owner: Owner) {
        if let Slot::Occupied(slot) = self.leases.entry(owner)
            && slot.get().held.is_empty()
            && slot.get().waiting.is_none()
        {
            slot.remove();
        }
    }

    pub fn renew(&mut self, owner: Owner) {
        if let Some(lease) = self.leases.get_mut(&owner) {
            lease.renewed = self.ticks;
        }
    }

    /// Ends the leases that have run out, whose owners may have committed at any time up to `now`, and returns these owners.
    ///
    /// Leases count ticks rather than time, so that a pause of this node expires nobody.
    pub fn tick(&mut self, now: Timestamp) -> Vec<Owner> {
        self.ticks += 1;
        let expired =
            self.leases.iter().filter(|(_, lease)| self.ticks - lease.renewed >= self.lease_ticks);
        let mut expired: Vec<Owner> = expired.map(|(owner, _)| *owner).collect();
        expired.sort_unstable();
        expired.iter().for_each(|owner| self.release(*owner, 0..u64::MAX, now));
        if self.locks.capacity() > 8 * self.locks.len().max(1_024) {
            self.locks.shrink_to_fit();
        }
        expired
    }

    pub fn list(&self, with_tables: bool) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, lock, waiter) in self.leases.keys().filter_map(|owner| self.wait_of(*owner)) {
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
