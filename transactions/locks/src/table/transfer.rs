//! Copies a shard's row locks from one lock table to another.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Claim, Lock, LockTable, RequestedKey, Waiter, cost};
use crate::message::Owner;

/// The holders and wait queues of a set of row locks, as they are sent to a shard's next leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RowLocks {
    /// The locks, in key order.
    keys: Vec<(Bytes, CopiedLock)>,
    /// An upper bound on the commit timestamps of all earlier holders of these locks.
    horizon: Timestamp,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CopiedLock {
    holders: Vec<Claim>,
    /// The waiters, in order of arrival.
    queue: Vec<Waiter>,
}

impl RowLocks {
    /// Each session that holds or waits for one of the locks, with the highest sequence number of
    /// its requests.
    pub fn owners(&self) -> BTreeMap<Owner, u64> {
        let mut owners = BTreeMap::new();
        for (_, CopiedLock { holders, queue }) in &self.keys {
            for claim in holders.iter().chain(queue.iter().map(|waiter| &waiter.claim)) {
                let last = owners.entry(claim.owner).or_default();
                *last = claim.sequence.max(*last);
            }
        }
        owners
    }
}

fn is_for_row(claim: &Claim) -> bool {
    !claim.mode.is_for_table()
}

impl LockTable {
    /// Returns a copy of the row locks on all keys for which `belongs` is true. If the copy would
    /// exceed `maximum_bytes`, the sessions that hold the most locks are left out.
    pub fn export(&self, belongs: impl Fn(&[u8]) -> bool, maximum_bytes: usize) -> RowLocks {
        let mut locks: Vec<(&Bytes, &Lock)> =
            self.locks.iter().filter(|(key, _)| belongs(key)).collect();
        let mut sizes: BTreeMap<Owner, usize> = BTreeMap::new();
        for (key, lock) in &locks {
            for held in lock.holders().iter().filter(|held| is_for_row(held)) {
                *sizes.entry(held.owner).or_default() += cost(key);
            }
        }
        let mut sizes: Vec<(usize, Owner)> =
            sizes.into_iter().map(|(owner, size)| (size, owner)).collect();
        sizes.sort_unstable();
        let (mut included, mut used) = (BTreeSet::new(), 0);
        for (size, owner) in sizes {
            used += size;
            if used <= maximum_bytes {
                included.insert(owner);
            }
        }
        let is_included = |held: &&Claim| is_for_row(held) && included.contains(&held.owner);
        locks.retain(|(_, lock)| {
            lock.holders().iter().any(|held| is_included(&held))
                || lock.queue.values().any(|waiter| is_for_row(&waiter.claim))
        });
        locks.sort_unstable_by_key(|(key, _)| *key);
        let keys = locks.into_iter().map(|(key, lock)| {
            let holders = lock.holders().iter().filter(is_included).copied();
            let queue = lock.waiters_in_order().into_iter().map(|(_, waiter)| waiter);
            let queue = queue.filter(|waiter| is_for_row(&waiter.claim));
            (key.clone(), CopiedLock { holders: holders.collect(), queue: queue.collect() })
        });
        RowLocks { keys: keys.collect(), horizon: self.horizons.latest() }
    }

    /// Drops the row locks on all keys for which `belongs` is true, and wakes their waiters.
    pub fn remove_rows(&mut self, belongs: impl Fn(&[u8]) -> bool) {
        let mut owners = BTreeSet::new();
        self.locks.retain(|key, lock| {
            if !belongs(key) {
                return true;
            }
            for held in lock.holders().iter().filter(|held| is_for_row(held)) {
                self.held_bytes -= cost(key);
                self.announcements.remove(held.owner, key);
                owners.insert(held.owner);
            }
            for waiter in lock.queue.values().filter(|waiter| is_for_row(&waiter.claim)) {
                let owner = waiter.claim.owner;
                self.leases.get_or_insert(owner).waiting = None;
                self.woken.push(owner);
                owners.insert(owner);
            }
            lock.retain_holders(|held| !is_for_row(held));
            lock.queue.retain(|_, waiter| !is_for_row(&waiter.claim));
            !lock.is_unused()
        });
        for owner in owners {
            self.leases.get_or_insert(owner).held.retain(|RequestedKey { sequence, key }| {
                let is_same = |held: &Claim| held.sequence == *sequence;
                self.locks.get(key).is_some_and(|lock| lock.claims_of(owner).any(is_same))
            });
            self.forget_if_empty(owner);
        }
    }

    /// Replaces the row locks in this lock table with `rows`, for all keys for which `belongs` is
    /// true. The sessions that own the imported locks get a fresh lease.
    pub fn import(&mut self, belongs: impl Fn(&[u8]) -> bool, rows: RowLocks) {
        self.remove_rows(belongs);
        self.horizons.raise_all(rows.horizon);
        let (owners, mut waits) = (rows.owners(), Vec::new());
        for (key, CopiedLock { holders, queue }) in rows.keys {
            for claim in holders {
                let lease = self.leases.get_or_insert(claim.owner);
                lease.held.push(RequestedKey { sequence: claim.sequence, key: key.clone() });
                self.held_bytes += cost(&key);
                self.announcements.add(claim.owner, &key);
                self.locks.entry(key.clone()).or_default().add_holder(claim);
            }
            waits.extend(queue.into_iter().map(|waiter| (key.clone(), waiter)));
        }
        for owner in owners.keys() {
            let lease = self.leases.grant(*owner, self.lease_end());
            lease.held.sort_by_key(|held| held.sequence);
        }
        for (key, waiter) in waits {
            let lease = self.leases.get_or_insert(waiter.claim.owner);
            // A session waits for at most one key. If the session already waits in this lock table,
            // do not import its wait from the previous leader. The session will repeat its request
            // and queue again.
            if lease.waiting.is_none() {
                self.enqueue(waiter, &key);
                // Grant the lock if it is free. The previous leader may have omitted this key's
                // holder to keep the exported locks within their size limit.
                self.grant_waiters(key);
            }
        }
        owners.into_keys().for_each(|owner| self.forget_if_empty(owner));
    }
}
