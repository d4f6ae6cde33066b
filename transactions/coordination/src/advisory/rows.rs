//! The system rows in which a cluster stores its advisory locks.
//!
//! ```text
//!  locks ‖ 1 ‖ database ‖ key                       the combined row: a [`Lock`] with several owners
//!  locks ‖ 1 ‖ database ‖ key ‖ 0                   the grant key, which has no row
//!  locks ‖ 1 ‖ database ‖ key ‖ node ‖ epoch ‖ pid  an owner's row: a [`Lock`] with one owner
//! ```
//!
//! A change writes the rows of the owners whose entries it changes. On the grant key, it has these
//! conflict classes:
//!
//! | change | class |
//! | --- | --- |
//! | an exclusive grant | exclusive |
//! | a shared grant | key share |
//! | queueing, a release, or a grant of a mode that the owner already has | none |
//!
//! So a conflict on the grant key proves that another session has got the lock in a conflicting mode.
//!
//! A lock is the union of its rows. Reads leave out the sessions whose lease is no longer valid,
//! and the next change deletes their entries. The combined row gets no new entries, but a session
//! on another node may have held the lock in it for any length of time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use locks::advisory::{Mode, Scope};
use protocol::Timestamp;
use protocol::key::PREFIX_BYTES;
use protocol::transaction::{ConflictClass, Write};
use types::SqlResult;

use crate::advisory::lease::{LOCK_ROW, Leases, corrupt, key};
use crate::advisory::{Lock, LockName, LockOwner};
use crate::lock_rows::{Host, read_row, rows_with_prefix};

/// The length of the key of a combined row.
const LOCK_KEY_BYTES: usize = PREFIX_BYTES + 15;

pub fn lock_key(name: LockName) -> Bytes {
    let LockName { database, class, object, part } = name;
    key(&[
        &[LOCK_ROW],
        &database.to_be_bytes(),
        &class.to_be_bytes(),
        &object.to_be_bytes(),
        &part.to_be_bytes(),
    ])
}

pub fn grant_key(name: LockName) -> Bytes {
    [&lock_key(name)[..], &[0]].concat().into()
}

fn owner_key(name: LockName, LockOwner { node, epoch, process_id }: LockOwner) -> Bytes {
    let lock = lock_key(name);
    [&lock[..], &node.to_be_bytes(), &epoch.to_be_bytes(), &process_id.to_be_bytes()]
        .concat()
        .into()
}

fn owner_of(key: &[u8]) -> Option<LockOwner> {
    let (node, rest) = key.get(LOCK_KEY_BYTES..)?.split_first_chunk()?;
    let (epoch, process_id) = rest.split_first_chunk()?;
    let (node, epoch) = (u32::from_be_bytes(*node), u64::from_be_bytes(*epoch));
    Some(LockOwner { node, epoch, process_id: i32::from_be_bytes(process_id.try_into().ok()?) })
}

/// Returns `None` for the key of a lease or a fence.
pub fn name_of(key: &[u8]) -> Option<LockName> {
    if key.get(PREFIX_BYTES) != Some(&LOCK_ROW) {
        return None;
    }
    let number = |at: usize| -> Option<u32> {
        let at = PREFIX_BYTES + 1 + at;
        Some(u32::from_be_bytes(key.get(at..at + 4)?.try_into().ok()?))
    };
    let part = i16::from_be_bytes(key.get(PREFIX_BYTES + 13..LOCK_KEY_BYTES)?.try_into().ok()?);
    Some(LockName { database: number(0)?, class: number(4)?, object: number(8)?, part })
}

fn decode(value: &[u8]) -> SqlResult<Lock> {
    postcard::from_bytes(value).map_err(|_| corrupt())
}

/// The write that stores `lock` under `key`, or deletes the row if the lock is unused.
fn write(key: Bytes, lock: &Lock, class: Option<ConflictClass>) -> Write {
    let encode = || postcard::to_vec(lock).expect("plain numbers always serialize").into();
    Write { key, value: (!lock.is_unused()).then(encode), class }
}

fn retain(lock: &mut Lock, keep: impl Fn(LockOwner) -> bool) {
    lock.retain_holders(&keep);
    lock.retain_waiters(&keep);
}

/// The rows of one lock. An owner's entries are either all in the combined row or all in its own.
#[derive(Default)]
pub struct LockRows {
    combined: Lock,
    by_owner: BTreeMap<LockOwner, Lock>,
    // The indexes of `by_owner`. Waiters are ordered by the start of their wait.
    holders: BTreeSet<LockOwner>,
    waiters: BTreeSet<(i64, LockOwner)>,
    exclusive_waiters: BTreeSet<(i64, LockOwner)>,
}

impl LockRows {
    pub fn read(host: &dyn Host, name: LockName, tau: Timestamp) -> SqlResult<LockRows> {
        let mut rows = LockRows::default();
        for row in rows_with_prefix(host, lock_key(name), tau)? {
            rows.add(&row.key, &row.value)?;
        }
        Ok(rows)
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> SqlResult<()> {
        self.set(key, Some(value))
    }

    /// Replaces or deletes one row.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> SqlResult<()> {
        let lock = value.map(decode).transpose()?.unwrap_or_default();
        match key.len() == LOCK_KEY_BYTES {
            true => self.combined = lock,
            false => self.set_part(owner_of(key).ok_or_else(corrupt)?, lock),
        }
        Ok(())
    }

    fn set_part(&mut self, owner: LockOwner, part: Lock) {
        self.holders.remove(&owner);
        for old in self.by_owner.remove(&owner).iter().flat_map(Lock::waiters) {
            self.waiters.remove(&(old.since, owner));
            self.exclusive_waiters.remove(&(old.since, owner));
        }
        self.holders.extend(part.is_held_by(owner).then_some(owner));
        for new in part.waiters() {
            self.waiters.insert((new.since, owner));
            self.exclusive_waiters
                .extend((new.mode == Mode::Exclusive).then_some((new.since, owner)));
        }
        if !part.is_unused() {
            self.by_owner.insert(owner, part);
        }
    }

    /// Whether the order of the queue is that of the start times.
    pub fn is_ordered_by_time(&self) -> bool {
        self.combined.waiters().is_empty()
    }

    /// The few rows from which a change by `owner` gets the same writes as from all rows: its own, one
    /// blocker of each kind, the end of the queue, and those that the change deletes for lack of a lease.
    pub fn excerpt(&self, owner: LockOwner, has_lease: impl Fn(LockOwner) -> bool) -> LockRows {
        let leased = |(_, owner): &(i64, LockOwner)| has_lease(*owner).then_some(*owner);
        let mut chosen = vec![owner];
        chosen.extend(self.holders.iter().find(|other| **other != owner && has_lease(**other)));
        chosen.extend(self.waiters.iter().find_map(leased));
        chosen.extend(self.exclusive_waiters.iter().find_map(leased));
        chosen.extend(self.waiters.iter().rev().find_map(leased));
        // The owners of one lease are adjacent.
        let mut next = self.by_owner.keys().next();
        while let Some(&first) = next {
            let last = LockOwner { process_id: i32::MAX, ..first };
            if !has_lease(first) {
                chosen.extend(self.by_owner.range(first..=last).map(|(owner, _)| owner));
            }
            next = self.by_owner.range((Excluded(last), Unbounded)).next().map(|(owner, _)| owner);
        }
        let mut excerpt = LockRows { combined: self.combined.clone(), ..LockRows::default() };
        for (owner, part) in chosen.iter().filter_map(|owner| self.by_owner.get_key_value(owner)) {
            excerpt.set_part(*owner, part.clone());
        }
        excerpt
    }

    /// The lock, with the entries of the owners that have a lease.
    pub fn lock(&self, has_lease: impl Fn(LockOwner) -> bool) -> Lock {
        let mut lock = self.combined.clone();
        lock.append(self.by_owner.values());
        retain(&mut lock, has_lease);
        lock
    }

    /// The writes that store `lock` in place of these rows.
    pub fn writes(&self, name: LockName, lock: &Lock) -> Vec<Write> {
        let exclusive = Some(ConflictClass::Exclusive);
        let (before, after) = (self.lock(|_| true).by_owner(), lock.by_owner());
        let mut changed: BTreeSet<LockOwner> = before.keys().chain(after.keys()).copied().collect();
        changed.retain(|owner| before.get(owner) != after.get(owner));
        let mut combined = self.combined.clone();
        retain(&mut combined, |owner| !changed.contains(&owner));
        let (unused, mut writes, mut grant) = (Lock::default(), Vec::new(), None);
        for owner in changed {
            let part = after.get(&owner).unwrap_or(&unused);
            let granted = part.grant_class(before.get(&owner).unwrap_or(&unused));
            grant = grant.into_iter().chain(granted).min();
            // The check keeps every change of a lock on the lock's shard.
            writes.push(write(owner_key(name, owner), part, exclusive));
        }
        if combined != self.combined {
            writes.push(write(lock_key(name), &combined, exclusive));
        }
        writes.extend(grant.map(|_| write(grant_key(name), &unused, grant)));
        writes
    }

    /// Makes `writes` conflict with any other change of the entries of `owner`.
    pub fn add_rewrite(&self, name: LockName, owner: LockOwner, writes: &mut Vec<Write>) {
        let key = owner_key(name, owner);
        if writes.iter().all(|write| write.key != key) {
            let own = self.by_owner.get(&owner).cloned().unwrap_or_default();
            writes.push(write(key, &own, Some(ConflictClass::Exclusive)));
        }
    }
}

/// The write with which a transaction's own commit ends its acquisitions of a lock. It has no conflict
/// check, because the transaction's snapshot may be older than the grant. `None` if the owner has
/// no row.
pub fn release_with_commit(
    host: &dyn Host,
    name: LockName,
    owner: LockOwner,
) -> SqlResult<Option<Write>> {
    let key = owner_key(name, owner);
    let Some(value) = read_row(host, &key, host.storage().watermark())? else {
        return Ok(None);
    };
    let mut lock = decode(&value)?;
    lock.release_scopes(owner, &[Scope::Transaction]);
    Ok(Some(write(key, &lock, None)))
}

/// Reads all advisory locks as of `tau`. `leases` must have been read at the same timestamp.
pub fn read_all(
    host: &dyn Host,
    leases: &Leases,
    tau: Timestamp,
) -> SqlResult<BTreeMap<LockName, Lock>> {
    let mut locks = BTreeMap::<LockName, LockRows>::new();
    for row in rows_with_prefix(host, key(&[&[LOCK_ROW]]), tau)? {
        let name = name_of(&row.key).ok_or_else(corrupt)?;
        locks.entry(name).or_default().add(&row.key, &row.value)?;
    }
    let lock = |(name, rows): (LockName, LockRows)| (name, rows.lock(|owner| leases.covers(owner)));
    Ok(locks.into_iter().map(lock).collect())
}

#[cfg(test)]
mod model_tests;

#[cfg(test)]
mod tests {
    use locks::advisory::Mode::{Exclusive, Shared};
    use locks::advisory::Scope::{Session, Transaction};
    use locks::advisory::Waiter;

    use super::*;

    const ONE: LockOwner = LockOwner { node: 1, epoch: 5, process_id: 9 };
    const TWO: LockOwner = LockOwner { node: 2, epoch: 6, process_id: 9 };
    const NAME: LockName = LockName { database: 5, class: 3, object: 7, part: 1 };

    fn stored(lock: &Lock) -> Bytes {
        write(lock_key(NAME), lock, None).value.expect("the lock is in use")
    }

    fn loaded(value: &[u8], has_lease: impl Fn(LockOwner) -> bool) -> Lock {
        let mut rows = LockRows::default();
        rows.add(&lock_key(NAME), value).expect("written by the test");
        rows.lock(has_lease)
    }

    type Table = BTreeMap<Bytes, Bytes>;

    fn prepare(table: &Table, change: impl FnOnce(&mut Lock)) -> Vec<Write> {
        let mut rows = LockRows::default();
        table.iter().for_each(|(key, value)| rows.add(key, value).expect("written by the test"));
        let mut lock = rows.lock(|_| true);
        change(&mut lock);
        rows.writes(NAME, &lock)
    }

    /// Changes the lock in `table`. Returns the conflict class of that change on the grant key.
    fn change(table: &mut Table, change: impl FnOnce(&mut Lock)) -> Option<ConflictClass> {
        let writes = prepare(table, change);
        for Write { key, value, .. } in writes.clone() {
            match value {
                Some(value) => table.insert(key, value),
                None => table.remove(&key),
            };
        }
        writes.iter().find(|write| write.key == grant_key(NAME)).and_then(|write| write.class)
    }

    /// The keys on which two concurrent commits conflict.
    fn conflicts(mine: &[Write], other: &[Write]) -> Vec<Bytes> {
        let conflict = |one: &Write, other: &Write| {
            let classes = one.class.zip(other.class).filter(|_| one.key == other.key);
            classes.is_some_and(|(one, other)| commit::claim::classes_conflict(one, other))
        };
        let refused = mine.iter().filter(|one| other.iter().any(|other| conflict(one, other)));
        refused.map(|write| write.key.clone()).collect()
    }

    #[test]
    fn advisory_grant_loses_on_the_grant_key_only_to_a_conflicting_grant() {
        let take =
            |owner, mode| move |lock: &mut Lock| assert!(lock.try_acquire(owner, mode, Session));
        let table = &mut Table::new();
        for (mine, other) in [(Shared, Shared), (Shared, Exclusive), (Exclusive, Shared)] {
            let others = prepare(table, take(ONE, other));
            let refused = conflicts(&prepare(table, take(TWO, mine)), &others);
            assert_eq!(refused, Vec::from_iter((mine != other).then(|| grant_key(NAME))));
        }
    }

    #[test]
    fn only_new_grants_of_an_advisory_lock_are_checked_against_other_owners() {
        let table = &mut BTreeMap::new();
        let take =
            |owner, mode| move |lock: &mut Lock| assert!(lock.try_acquire(owner, mode, Session));
        let release = |owner| move |lock: &mut Lock| lock.release_scopes(owner, &[Session]);
        assert_eq!(change(table, take(ONE, Shared)), Some(ConflictClass::KeyShare));
        assert_eq!(change(table, take(TWO, Shared)), Some(ConflictClass::KeyShare));
        assert_eq!(change(table, take(TWO, Shared)), None);
        let waiter = Waiter { owner: ONE, mode: Exclusive, since: 1 };
        assert_eq!(change(table, |lock| lock.enqueue(waiter)), None);
        assert_eq!(change(table, release(TWO)), None);
        assert_eq!(change(table, take(ONE, Exclusive)), Some(ConflictClass::Exclusive));
        assert_eq!(change(table, release(ONE)), None);
        assert!(table.is_empty());
    }

    #[test]
    fn holder_in_the_combined_row_excludes_until_its_lease_ends() {
        let mut held = Lock::default();
        assert!(held.try_acquire(ONE, Shared, Session));
        let table = &mut Table::from([(lock_key(NAME), stored(&held))]);
        change(table, |lock| {
            assert!(!lock.try_acquire(TWO, Exclusive, Session));
            lock.enqueue(Waiter { owner: TWO, mode: Exclusive, since: 1 });
        });
        let class = change(table, |lock| {
            assert_eq!(lock.blockers_of(TWO), [ONE]);
            retain(lock, |owner| owner != ONE);
            assert!(lock.try_acquire(TWO, Exclusive, Session));
        });
        assert_eq!(class, Some(ConflictClass::Exclusive));
        assert_eq!(table.keys().collect::<Vec<_>>(), [&owner_key(NAME, TWO)]);
    }

    /// Every lock with up to four requests, of which any may have lost its lease.
    #[test]
    fn excerpt_of_an_advisory_lock_decides_like_the_whole_lock() {
        let owner = |node| LockOwner { node, ..ONE };
        for (modes, dead) in (0..16).flat_map(|modes| (0..16).map(move |dead| (modes, dead))) {
            let (table, has_lease) =
                (&mut Table::new(), |one: LockOwner| dead >> one.node & 1 == 0);
            for node in [2, 0, 3, 1] {
                let mode = if modes >> node & 1 == 0 { Shared } else { Exclusive };
                change(table, |lock| {
                    if !lock.try_acquire(owner(node), mode, Session) {
                        lock.enqueue_last(Waiter { owner: owner(node), mode, since: 0 });
                    }
                });
            }
            let mut rows = LockRows::default();
            table.iter().for_each(|(key, value)| rows.add(key, value).expect("valid"));
            for (node, mode) in (0..5).flat_map(|node| [(node, Shared), (node, Exclusive)]) {
                let request = |rows: &LockRows| {
                    let mut lock = rows.lock(has_lease);
                    if !lock.try_acquire(owner(node), mode, Session) {
                        lock.enqueue_last(Waiter { owner: owner(node), mode, since: 0 });
                    }
                    rows.writes(NAME, &lock)
                };
                assert_eq!(request(&rows.excerpt(owner(node), has_lease)), request(&rows));
            }
        }
    }

    #[test]
    fn advisory_lock_row_key_round_trips() {
        assert_eq!(owner_of(&owner_key(NAME, ONE)), Some(ONE));
        assert_eq!(name_of(&lock_key(NAME)), Some(NAME));
        assert_eq!(name_of(&owner_key(NAME, ONE)), Some(NAME));
    }

    #[test]
    fn advisory_lock_row_encoding_is_backward_compatible() {
        let mut lock = Lock::default();
        for scope in [Session, Session, Transaction] {
            assert!(lock.try_acquire(ONE, Exclusive, scope));
        }
        lock.enqueue(Waiter { owner: TWO, mode: Shared, since: 3 });
        // The row holds the list of holders, then the list of waiters. Here each list has one
        // entry, so its bytes are: the list's length, node, epoch, process id (zigzag-encoded) and
        // mode. A holder ends with its session and transaction counts, a waiter with `since`
        // (zigzag-encoded).
        let released = [&[1, 1, 5, 18, 1, 2, 1][..], &[1, 2, 6, 18, 0, 6]].concat();
        assert_eq!(stored(&lock), released);
        assert_eq!(loaded(&released, |_| true), lock);
    }

    #[test]
    fn advisory_lock_blocks_other_nodes_until_release_or_lease_expiry() {
        let mut lock = Lock::default();
        assert!(lock.try_acquire(ONE, Exclusive, Session));
        let before = loaded(&stored(&lock), |_| true);
        let mut lock = before.clone();
        assert!(!lock.try_acquire(TWO, Exclusive, Session));
        assert_eq!(lock, before, "a failed attempt changes nothing");
        let waiter = Waiter { owner: TWO, mode: Exclusive, since: 1 };
        lock.enqueue(waiter);
        let value = stored(&lock);

        let mut lock = loaded(&value, |_| true);
        assert!(!lock.try_acquire(TWO, Exclusive, Transaction));
        lock.enqueue(waiter);
        assert_eq!(lock.waiters(), [waiter], "a session is queued only once");
        assert!(lock.release(ONE, Exclusive, Session));
        assert!(lock.try_acquire(TWO, Exclusive, Transaction));
        assert!(lock.waiters().is_empty());

        // Second case: node 1 does not release the lock, but its lease expires.
        let mut lock = loaded(&value, |owner| owner.node != 1);
        assert!(lock.try_acquire(TWO, Exclusive, Transaction));
        assert!(lock.release(TWO, Exclusive, Transaction));
        assert_eq!(write(lock_key(NAME), &lock, None).value, None, "a free lock has no row");
    }
}
