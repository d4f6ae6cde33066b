//! Announcements of uncommitted rows under an exclusion constraint.
//!
//! Whether two such rows conflict depends on the constraint's operators, which the lock table does
//! not know. So a writer locks a key that contains its row's values, and gets back the keys that
//! other sessions hold in the same *group*: the rows that agree in the constraint's `=` columns.
//! It evaluates the operators itself, and waits only for a key that conflicts.
//!
//! ```text
//! key = table (4) ‖ index number 0 (2) ‖ TAG ‖ hash of group (8) ‖ length of group (4) ‖ group ‖ row
//! ```
//!
//! An empty row stands for the whole group, and conflicts with every row.
//!
//! The bytes up to the hash determine the shard, so one lock table sees the whole group.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use protocol::TableId;
use protocol::key::{PREFIX_BYTES, home_of, prefix, table_of};

use crate::message::{Owner, RowLock};

/// Distinguishes announcements from the other keys with index number zero.
const TAG: u8 = 2;
const HEADER_BYTES: usize = PREFIX_BYTES + 1 + 8 + 4;
/// How many keys of each other session are returned on each side of a new key. Rows sort by their
/// values, so one on each side suffices for a constraint on one range.
const NEIGHBOURS: usize = 16;
/// The most keys that are returned for all announcements of one request.
const NEIGHBOURS_PER_REQUEST: usize = 128;
/// The most searches for one request, during which the lock table is locked. Each announcement needs
/// one for each other session in its group.
const SEARCHES_PER_REQUEST: usize = 16_384;

/// The key that announces `row` in `group`. `group` is a prefix of the constraint's index keys.
pub fn key(group: &[u8], row: &[u8]) -> Bytes {
    // The shard of an ordinary table's key may depend on all its bytes. That of table 0 does not.
    let table = table_of(group).filter(|table| home_of(*table).is_some()).unwrap_or(TableId(0));
    let fnv_1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = group.iter().fold(0xcbf2_9ce4_8422_2325, fnv_1a).to_le_bytes();
    let length = (group.len() as u32).to_be_bytes();
    [&prefix(table, 0)[..], &[TAG], &hash, &length, group, row].concat().into()
}

/// The group and the row of an announcement; `None` for any other key.
pub fn parts(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = key.split_at_checked(HEADER_BYTES)?;
    if header[PREFIX_BYTES - 2..=PREFIX_BYTES] != [0, 0, TAG] {
        return None;
    }
    rest.split_at_checked(u32::from_be_bytes(*header.last_chunk()?) as usize)
}

/// The hash of an announcement's group; `None` for any other key.
fn group_hash(key: &[u8]) -> Option<u64> {
    parts(key).and(key.get(PREFIX_BYTES + 1..)?.first_chunk().copied().map(u64::from_le_bytes))
}

/// The announcements that are locked in one lock table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Announcements {
    keys: HashMap<Owner, BTreeSet<Bytes>>,
    /// For the hash of each group, how many of its keys each session holds.
    groups: HashMap<u64, HashMap<Owner, usize>>,
}

impl Announcements {
    /// Records that `owner` holds `key`, if it is an announcement.
    pub fn add(&mut self, owner: Owner, key: &Bytes) {
        if let Some(hash) = group_hash(key)
            && self.keys.entry(owner).or_default().insert(key.clone())
        {
            *self.groups.entry(hash).or_default().entry(owner).or_default() += 1;
        }
    }

    pub fn remove(&mut self, owner: Owner, key: &[u8]) {
        let Some(hash) = group_hash(key) else { return };
        let Some(keys) = self.keys.get_mut(&owner) else { return };
        if !keys.remove(key) {
            return;
        }
        if keys.is_empty() {
            self.keys.remove(&owner);
        }
        let holders = self.groups.get_mut(&hash).expect("the key was counted");
        let count = holders.get_mut(&owner).expect("the key was counted");
        *count -= 1;
        if *count == 0 {
            holders.remove(&owner);
        }
        if holders.is_empty() {
            self.groups.remove(&hash);
        }
    }

    /// The sessions other than `owner` that may hold keys in the group of `key`.
    fn other_holders(&self, owner: Owner, key: &[u8]) -> impl Iterator<Item = &Owner> {
        let holders = group_hash(key).and_then(|hash| self.groups.get(&hash));
        holders.into_iter().flat_map(HashMap::keys).filter(move |other| **other != owner)
    }

    /// The keys in the group of `key` that sessions other than `owner` hold, in ascending order.
    pub fn near(&self, owner: Owner, key: &[u8]) -> Vec<Bytes> {
        let Some((group, _)) = parts(key) else { return Vec::new() };
        let whole = &key[..HEADER_BYTES + group.len()];
        let is_in_group = |other: &&Bytes| other.starts_with(whole);
        let mut found = Vec::new();
        for keys in self.other_holders(owner, key).map(|other| &self.keys[other]) {
            found.extend(keys.get(whole).cloned());
            let below = keys.range::<[u8], _>((Unbounded, Excluded(key))).rev();
            found.extend(below.take(NEIGHBOURS).take_while(is_in_group).cloned());
            let above = keys.range::<[u8], _>((Excluded(key), Unbounded));
            found.extend(above.take(NEIGHBOURS).take_while(is_in_group).cloned());
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// [`Announcements::near`] for the announcements among `locks`. `None` if there are too many
    /// neighbours, or too many places to search.
    pub fn near_any(&self, owner: Owner, locks: &[RowLock]) -> Option<Vec<Bytes>> {
        let mut searches = locks.iter().flat_map(|lock| self.other_holders(owner, &lock.key));
        if searches.nth(SEARCHES_PER_REQUEST).is_some() {
            return None;
        }
        let mut found = BTreeSet::new();
        for lock in locks {
            found.extend(self.near(owner, &lock.key));
            if found.len() > NEIGHBOURS_PER_REQUEST {
                return None;
            }
        }
        Some(found.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use protocol::Timestamp;
    use protocol::key::{ShardMap, spread_table};

    use super::*;
    use crate::{Acquire, LockTable, Mode, Status, Wait};

    fn group(room: u8) -> Vec<u8> {
        [&prefix(spread_table(20_000), 2)[..], &[room]].concat()
    }

    fn owner(process_id: i32) -> Owner {
        Owner { process_id, nonce: 0, database: 5 }
    }

    /// Announces a row of one byte, and returns the rows that the lock table reports.
    fn announce(
        table: &mut LockTable,
        (session, sequence): (i32, u64),
        room: u8,
        row: u8,
    ) -> Vec<u8> {
        let (owner, keys) = (owner(session), vec![key(&group(room), &[row])]);
        let (mode, wait) = (Mode::KeyWrite, Wait::No);
        let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
        let (_, others) = table.announce(&request);
        others.iter().map(|other| parts(other).expect("an announcement").1[0]).collect()
    }

    #[test]
    fn announcement_returns_the_rows_that_other_sessions_hold_in_its_group() {
        let table = &mut LockTable::new(1 << 20);
        assert_eq!(announce(table, (1, 0), 1, 5), []);
        assert_eq!(announce(table, (1, 1), 1, 9), []);
        assert_eq!(announce(table, (2, 0), 2, 6), []);
        assert_eq!(announce(table, (3, 0), 1, 7), [5, 9]);
        // The session repeats an announcement before the release of the first one arrives.
        announce(table, (1, 2), 1, 9);
        table.release(owner(1), 0..2, Timestamp::ZERO);
        assert_eq!(announce(table, (2, 1), 1, 8), [7, 9]);
        let mut successor = LockTable::new(1 << 20);
        successor.import(|_| true, table.export(|_| true, 1 << 20));
        assert_eq!(announce(&mut successor, (4, 0), 1, 1), [7, 8, 9]);
        table.remove_rows(|_| true);
        assert_eq!(announce(table, (4, 0), 1, 1), []);
    }

    #[test]
    fn announcement_reports_a_bounded_number_of_rows_of_a_large_transaction() {
        let table = &mut LockTable::new(1 << 20);
        (0..100).for_each(|row| drop(announce(table, (1, row.into()), 1, 2 * row)));
        let near = announce(table, (2, 0), 1, 101);
        assert!(near.len() == 2 * NEIGHBOURS && near.contains(&100) && near.contains(&102));
    }

    #[test]
    fn statement_announces_all_its_rows_with_one_request() {
        let table = &mut LockTable::new(1 << 20);
        let locks = |room, rows: &[u8]| {
            let lock = |row: &u8| {
                let (key, sequence) = (key(&group(room), &[*row]), u64::from(*row));
                RowLock { key, mode: Mode::KeyWrite, sequence, is_kept: true }
            };
            Vec::from_iter(rows.iter().map(lock))
        };
        announce(table, (1, 0), 1, 5);
        announce(table, (1, 1), 1, 6);
        table.release(owner(1), 1..2, Timestamp(7));
        let (grant, others) = table.announce_all(owner(2), &locks(1, &[1, 9]));
        assert_eq!((grant.status, grant.horizon), (Status::Granted, Timestamp(7)));
        assert_eq!(others, [key(&group(1), &[5])]);
        assert_eq!(announce(table, (3, 0), 1, 7), [1, 5, 9]);

        let all = Vec::from_iter(0..=u8::MAX);
        table.announce_all(owner(1), &locks(2, &all));
        let mut crowded = locks(2, &all);
        crowded.iter_mut().for_each(|lock| lock.key = [&lock.key[..], &[0]].concat().into());
        let held = table.held_bytes();
        assert_eq!(table.announce_all(owner(2), &crowded).0.status, Status::Busy);
        assert_eq!(table.held_bytes(), held);
    }

    #[test]
    fn sessions_in_other_groups_do_not_limit_the_rows_of_a_request() {
        let mut announcements = Announcements::default();
        let other = key(&group(1), &[0]);
        (1..=100).for_each(|session| announcements.add(owner(session), &other));
        let lock = |row: u16| {
            let (key, sequence) = (key(&group(2), &row.to_be_bytes()), row.into());
            RowLock { key, mode: Mode::KeyWrite, sequence, is_kept: true }
        };
        let locks = Vec::from_iter((0..1_000).map(lock));
        assert_eq!(announcements.near_any(owner(0), &locks), Some(Vec::new()));
        (1..=100).for_each(|session| announcements.remove(owner(session), &other));
        assert!(announcements.keys.is_empty() && announcements.groups.is_empty());
    }

    #[test]
    fn announcements_of_one_group_share_a_shard() {
        let map = ShardMap::new(16);
        let shard = |room, row: u8| map.shard_of(&key(&group(room), &[row; 20]));
        assert!((0..50).all(|row| shard(1, row) == shard(1, 0)));
        assert!((0..50).any(|room| shard(room, 0) != shard(0, 0)));
    }
}
