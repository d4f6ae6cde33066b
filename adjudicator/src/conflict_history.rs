//! The conflict history: the latest commit timestamps of recently committed keys.
//!
//! A check is one lookup in an open-addressing hash table and one key comparison. The table uses
//! linear probing and backward-shift deletion, and each slot holds an entry's index and a 32-bit
//! tag. Entries live in a slab and form an LRU list. Evicting an entry returns its last commit
//! timestamp, and the adjudicator raises its floor to that timestamp. So eviction can cause an old
//! snapshot to be refused, but never hides a conflict.
//!
//! Range checks need ordered keys. The first range check builds a sorted index, which is maintained
//! until no range has been checked for a long time. A database that does not use `SERIALIZABLE`
//! never builds the index. A range check also needs no index if its table has no commits since the
//! snapshot.
//!
//! The keys of a large commit do not enter the hash table. They stay in one sorted run, which is
//! searched only for snapshots older than that commit, and is evicted as a whole. The keys of the
//! runs and of the hash table count towards the same capacity, which limits their number and their memory.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use protocol::key::table_of;
use protocol::run::CheckRun;
use protocol::transaction::ConflictClass;
use protocol::{Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

use crate::classes::{Relation, TRACKED_CLASSES, conflicting, relation, tracked_index};
use crate::sorted_keys::SortedKeys;

const NONE: u32 = u32::MAX;
const FIRST_SLOTS: usize = 64;
/// The sorted index is dropped once this many keys have been recorded since the last range check.
const SORTED_INDEX_IDLE_RECORDS: u64 = 200_000;
/// The maximum number of expired entries that one call to `record` evicts.
const MAX_EXPIRED_PER_RECORD: usize = 4;
/// The conflict history hashes tables into this many groups, and keeps the time of the last commit
/// to each group. A range check can be skipped if its table's group has no commit since the
/// snapshot.
const TABLE_GROUPS: usize = 61;
/// The size of a [`KeyHistory`] without its key.
const HANDOVER_BYTES_PER_KEY: usize =
    size_of::<[Timestamp; TRACKED_CLASSES]>() + size_of::<TransactionId>();
/// The memory of an entry without its key: the entry, and up to four slots of the hash table.
const ENTRY_BYTES: usize = size_of::<Entry>() + 4 * size_of::<Slot>();

/// How much a conflict history may hold.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    pub keys: usize,
    /// The sorted index is not counted. It takes at most as much again.
    pub bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    tag: u32,
    entry: u32,
}

const EMPTY: Slot = Slot { tag: 0, entry: NONE };

#[derive(Clone, Debug)]
struct Entry {
    key: Box<[u8]>,
    hash: u64,
    /// The key's latest commit timestamp for each tracked conflict class.
    taus: [Timestamp; TRACKED_CLASSES],
    writer: TransactionId,
    older: u32,
    newer: u32,
}

impl Entry {
    fn latest(&self) -> Timestamp {
        self.taus.iter().copied().max().unwrap_or_default()
    }
}

/// The keys of one large commit.
#[derive(Clone, Debug, Hash)]
struct CommittedRun {
    keys: SortedKeys,
    tau_commit: Timestamp,
    writer: TransactionId,
}

impl CommittedRun {
    fn commit(&self) -> ConflictingCommit {
        ConflictingCommit { tau_commit: self.tau_commit, writer: self.writer }
    }

    fn conflicts(&self, key: &[u8], class: ConflictClass) -> bool {
        self.keys.classes_of(key).any(|theirs| relation(class, theirs) == Relation::Conflict)
    }

    fn key_histories(&self) -> impl Iterator<Item = KeyHistory> {
        self.keys.iter().filter_map(|(key, class)| {
            let mut taus = [Timestamp::ZERO; TRACKED_CLASSES];
            taus[tracked_index(class)?] = self.tau_commit;
            Some(KeyHistory { key: Bytes::copy_from_slice(key), taus, writer: self.writer })
        })
    }
}

/// One key's entry in the conflict history, in the form that is sent to the next leader in a
/// handover.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct KeyHistory {
    key: Bytes,
    taus: [Timestamp; TRACKED_CLASSES],
    writer: TransactionId,
}

/// A conflicting commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConflictingCommit {
    pub tau_commit: Timestamp,
    pub writer: TransactionId,
}

/// The conflict history of one shard.
#[derive(Clone, Debug)]
pub struct ConflictHistory {
    slots: Vec<Slot>,
    entries: Vec<Entry>,
    free: Vec<u32>,
    count: usize,
    oldest: u32,
    newest: u32,
    capacity: Capacity,
    /// The memory of the entries and the runs.
    bytes: usize,
    seed: u64,
    sorted_index: Option<BTreeMap<Box<[u8]>, u32>>,
    records_since_range: u64,
    /// The timestamp of the last commit to each group of tables; tables are hashed into
    /// `TABLE_GROUPS` groups. The vector is empty until the first commit. It does not cover `runs`.
    table_commits: Vec<Timestamp>,
    /// The large commits, in the order of their commit timestamps.
    runs: VecDeque<CommittedRun>,
    /// The total number of keys in `runs`.
    run_keys: usize,
}

impl ConflictHistory {
    pub fn new(capacity: Capacity, seed: u64) -> ConflictHistory {
        assert!((1..NONE as usize).contains(&capacity.keys), "the capacity is out of range");
        ConflictHistory {
            slots: Vec::new(),
            entries: Vec::new(),
            free: Vec::new(),
            count: 0,
            oldest: NONE,
            newest: NONE,
            capacity,
            bytes: 0,
            seed,
            sorted_index: None,
            records_since_range: 0,
            table_commits: Vec::new(),
            runs: VecDeque::new(),
            run_keys: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.count + self.run_keys
    }

    /// Drops all entries. The caller must refuse snapshots older than the dropped commits, by
    /// raising its floor.
    pub fn clear(&mut self) {
        *self = ConflictHistory::new(self.capacity, self.seed);
    }

    /// Returns the most recent entries that fit into `bytes`, oldest first. Also returns the latest
    /// commit timestamp of the omitted entries. The adjudicator that receives the entries must
    /// raise its floor to that timestamp.
    pub(crate) fn newest(&self, bytes: usize) -> (Vec<KeyHistory>, Timestamp) {
        let (mut kept, mut floor, mut used) = (Vec::new(), Timestamp::ZERO, 0);
        let (mut at, mut runs) = (self.newest, self.runs.iter().rev().peekable());
        loop {
            let entry = (at != NONE).then(|| &self.entries[at as usize]);
            let latest = entry.map_or(Timestamp::ZERO, Entry::latest);
            if let Some(run) = runs.next_if(|run| run.tau_commit >= latest) {
                used += run.keys.size_bytes() + run.keys.len() * HANDOVER_BYTES_PER_KEY;
                if used <= bytes {
                    kept.extend(run.key_histories());
                } else {
                    floor = floor.max(run.tau_commit);
                }
                continue;
            }
            let Some(entry) = entry else { break };
            used += entry.key.len() + HANDOVER_BYTES_PER_KEY;
            if used <= bytes {
                let key = Bytes::copy_from_slice(&entry.key);
                kept.push(KeyHistory { key, taus: entry.taus, writer: entry.writer });
            } else {
                floor = floor.max(latest);
            }
            at = entry.older;
        }
        kept.reverse();
        (kept, floor)
    }

    /// Replaces this history's entries with `history`, which comes from
    /// [`ConflictHistory::newest`]. Returns the latest commit timestamp of the entries that did not
    /// fit. The caller must raise its floor to that timestamp.
    pub(crate) fn restore(&mut self, history: Vec<KeyHistory>) -> Timestamp {
        use ConflictClass::{Delta, Exclusive, KeyShare, NonKeyUpdate};
        self.clear();
        let mut floor = None;
        for KeyHistory { key, taus, writer } in history {
            let classes: [ConflictClass; TRACKED_CLASSES] =
                [Exclusive, NonKeyUpdate, Delta, KeyShare];
            for class in classes {
                let tau = tracked_index(class).map_or(Timestamp::ZERO, |place| taus[place]);
                if tau > Timestamp::ZERO {
                    floor = floor.max(self.record(&key, class, tau, writer, Timestamp::ZERO));
                }
            }
        }
        floor.unwrap_or_default()
    }

    /// Finds the first of `keys` that conflicts with a commit after `tau_start`. If there may be
    /// `min_run_keys` keys or more, they are compared with each run as a whole first, so that a run
    /// without a conflict is not searched for each key.
    pub(crate) fn first_conflict<'a>(
        &self,
        mut keys: impl Iterator<Item = (&'a [u8], ConflictClass)> + Clone,
        tau_start: Timestamp,
        min_run_keys: usize,
    ) -> Option<(&'a [u8], ConflictingCommit)> {
        let mut runs: Vec<&CommittedRun> = self.runs_since(tau_start).collect();
        if !runs.is_empty() && keys.size_hint().1.is_none_or(|most| most >= min_run_keys) {
            let mine = SortedKeys::new(keys.clone().collect());
            runs.retain(|run| mine.conflicts_with(&run.keys));
        }
        keys.find_map(|(key, class)| {
            Some((key, self.check_with(runs.iter().copied(), key, class, tau_start)?))
        })
    }

    /// The runs that committed after `tau_start`, newest first.
    fn runs_since(&self, tau_start: Timestamp) -> impl Iterator<Item = &CommittedRun> {
        self.runs.iter().rev().take_while(move |run| run.tau_commit > tau_start)
    }

    /// Checks `key` against the hash table and against `runs`, which must be ordered newest first.
    #[inline]
    fn check_with<'a>(
        &self,
        mut runs: impl Iterator<Item = &'a CommittedRun>,
        key: &[u8],
        class: ConflictClass,
        tau_start: Timestamp,
    ) -> Option<ConflictingCommit> {
        let in_run = runs.find(|run| run.conflicts(key, class)).map(CommittedRun::commit);
        if self.table_commits.get(table_group(key)).is_none_or(|last| *last <= tau_start) {
            return in_run;
        }
        let index = self.find(key, self.hash(key));
        let in_table =
            index.and_then(|index| conflict(&self.entries[index as usize], class, tau_start));
        in_table.into_iter().chain(in_run).max_by_key(|found| found.tau_commit)
    }

    /// Checks a read of the range `start..end` for a conflict with a commit after `tau_start`.
    /// Returns the conflicting key and that commit.
    pub fn check_range(
        &mut self,
        start: &[u8],
        end: &[u8],
        tau_start: Timestamp,
    ) -> Option<(Box<[u8]>, ConflictingCommit)> {
        let in_table = self.check_range_in_table(start, end, tau_start);
        let in_runs = self.runs_since(tau_start).filter_map(|run| {
            let (key, _) = (run.keys.range(start, end))
                .find(|(_, class)| relation(ConflictClass::Read, *class) == Relation::Conflict)?;
            Some((Box::<[u8]>::from(key), run.commit()))
        });
        in_table.into_iter().chain(in_runs).min_by(|left, right| left.0.cmp(&right.0))
    }

    fn check_range_in_table(
        &mut self,
        start: &[u8],
        end: &[u8],
        tau_start: Timestamp,
    ) -> Option<(Box<[u8]>, ConflictingCommit)> {
        let is_one_table = table_of(start).is_some_and(|table| table_of(end) == Some(table));
        let last_commit = self.table_commits.get(table_group(start));
        if start >= end || is_one_table && last_commit.is_none_or(|last| *last <= tau_start) {
            return None;
        }
        self.records_since_range = 0;
        if self.sorted_index.is_none() {
            let mut sorted = BTreeMap::new();
            let mut at = self.oldest;
            while at != NONE {
                let entry = &self.entries[at as usize];
                sorted.insert(entry.key.clone(), at);
                at = entry.newer;
            }
            self.sorted_index = Some(sorted);
        }
        let sorted_index = self.sorted_index.as_ref()?;
        assert_eq!(sorted_index.len(), self.count, "a range check sees every key");
        let bounds = (std::ops::Bound::Included(start), std::ops::Bound::Excluded(end));
        for (key, index) in sorted_index.range::<[u8], _>(bounds) {
            let entry = &self.entries[*index as usize];
            if let Some(found) = conflict(entry, ConflictClass::Read, tau_start) {
                return Some((key.clone(), found));
            }
        }
        None
    }

    /// Records a commit of `key`. Evicts a few entries that are older than `cutoff`, and also the
    /// oldest entries if the history is full. Returns the latest commit timestamp of the evicted
    /// entries. The caller must raise its floor to that timestamp.
    pub fn record(
        &mut self,
        key: &[u8],
        class: ConflictClass,
        tau_commit: Timestamp,
        writer: TransactionId,
        cutoff: Timestamp,
    ) -> Option<Timestamp> {
        let place = tracked_index(class)?;
        self.drop_sorted_index_if_unused();
        self.table_commits.resize(TABLE_GROUPS, Timestamp::ZERO);
        let last_commit = &mut self.table_commits[table_group(key)];
        *last_commit = tau_commit.max(*last_commit);
        let hash = self.hash(key);
        if let Some(index) = self.find(key, hash) {
            let entry = &mut self.entries[index as usize];
            if tau_commit >= entry.latest() {
                entry.writer = writer;
            }
            entry.taus[place] = entry.taus[place].max(tau_commit);
            self.unlink(index);
            self.link_newest(index);
            return self.evict(cutoff);
        }
        let mut floor = None;
        if self.len() >= self.capacity.keys {
            floor = self.evict_oldest();
        }
        self.insert(key, hash, place, tau_commit, writer);
        floor.max(self.evict(cutoff))
    }

    /// Records a commit of all `keys` as one run. Evicts like [`ConflictHistory::record`], and also
    /// returns a timestamp to which the caller must raise its floor. That is `tau_commit` if the
    /// keys alone exceed the capacity.
    pub(crate) fn record_run(
        &mut self,
        keys: &CheckRun,
        tau_commit: Timestamp,
        writer: TransactionId,
        cutoff: Timestamp,
    ) -> Option<Timestamp> {
        let tracked = keys.iter().filter(|(_, class)| tracked_index(*class).is_some());
        let count = tracked.clone().count();
        if count == 0 {
            return None;
        }
        if count > self.capacity.keys {
            return Some(tau_commit);
        }
        let mut floor = None;
        while self.len() + count > self.capacity.keys {
            floor = floor.max(self.evict_oldest());
        }
        let keys =
            SortedKeys::new(if count == keys.len() { keys.clone() } else { tracked.collect() });
        // The decisions of other shards can arrive out of timestamp order.
        let position = self.runs.partition_point(|run| run.tau_commit <= tau_commit);
        self.bytes += keys.size_bytes();
        self.runs.insert(position, CommittedRun { keys, tau_commit, writer });
        self.run_keys += count;
        debug_assert!(
            self.runs.iter().is_sorted_by_key(|run| run.tau_commit),
            "runs are in commit order, because a search ends at the first older one"
        );
        floor.max(self.evict(cutoff))
    }

    fn insert(
        &mut self,
        key: &[u8],
        hash: u64,
        place: usize,
        tau_commit: Timestamp,
        writer: TransactionId,
    ) {
        if (self.count + 1) * 2 > self.slots.len() {
            self.grow();
        }
        let mut taus = [Timestamp::ZERO; TRACKED_CLASSES];
        taus[place] = tau_commit;
        let entry = Entry { key: key.into(), hash, taus, writer, older: NONE, newer: NONE };
        let index = match self.free.pop() {
            Some(index) => {
                self.entries[index as usize] = entry;
                index
            }
            None => {
                self.entries.push(entry);
                u32::try_from(self.entries.len() - 1).expect("bounded by the maximum")
            }
        };
        self.insert_slot(hash, index);
        self.link_newest(index);
        self.count += 1;
        self.bytes += ENTRY_BYTES + key.len();
        assert!(self.len() <= self.capacity.keys, "a key is inserted only after room is made");
        assert_eq!(self.count + self.free.len(), self.entries.len(), "an entry is in use or free");
        if let Some(sorted_index) = &mut self.sorted_index {
            sorted_index.insert(key.into(), index);
        }
    }

    fn drop_sorted_index_if_unused(&mut self) {
        if self.sorted_index.is_some() {
            self.records_since_range += 1;
            if self.records_since_range > SORTED_INDEX_IDLE_RECORDS {
                self.sorted_index = None;
            }
        }
    }

    /// Evicts the entries that exceed the capacity in bytes, and a few whose last commit is before
    /// `cutoff`.
    fn evict(&mut self, cutoff: Timestamp) -> Option<Timestamp> {
        let mut floor = None;
        while self.bytes > self.capacity.bytes {
            floor = floor.max(self.evict_oldest());
        }
        for _ in 0..MAX_EXPIRED_PER_RECORD {
            let oldest_run = self.runs.front().map(|run| run.tau_commit);
            if self.oldest_entry_commit().into_iter().chain(oldest_run).all(|tau| tau >= cutoff) {
                break;
            }
            floor = floor.max(self.evict_oldest());
        }
        floor
    }

    /// The last commit timestamp of the hash table's least recently used entry.
    fn oldest_entry_commit(&self) -> Option<Timestamp> {
        (self.oldest != NONE).then(|| self.entries[self.oldest as usize].latest())
    }

    /// Evicts the oldest run or the oldest entry of the hash table, whichever is older.
    fn evict_oldest(&mut self) -> Option<Timestamp> {
        let entry = self.oldest_entry_commit();
        if self.runs.front().is_some_and(|run| entry.is_none_or(|tau| run.tau_commit <= tau)) {
            let run = self.runs.pop_front()?;
            self.run_keys -= run.keys.len();
            self.bytes -= run.keys.size_bytes();
            return Some(run.tau_commit);
        }
        let index = self.oldest;
        assert!(index != NONE, "a history that must evict is not empty");
        self.unlink(index);
        self.remove_slot(index);
        let entry = &mut self.entries[index as usize];
        let latest = entry.latest();
        let key = std::mem::take(&mut entry.key);
        if let Some(sorted_index) = &mut self.sorted_index {
            sorted_index.remove(&key);
        }
        self.free.push(index);
        self.count -= 1;
        self.bytes -= ENTRY_BYTES + key.len();
        Some(latest)
    }

    #[inline]
    fn hash(&self, key: &[u8]) -> u64 {
        const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
        fn fold(left: u64, right: u64) -> u64 {
            let product = u128::from(left) * u128::from(right);
            (product as u64) ^ ((product >> 64) as u64)
        }
        let mut state = self.seed ^ (key.len() as u64).wrapping_mul(MULTIPLIER);
        let (chunks, rest) = key.as_chunks();
        for chunk in chunks {
            let word = u64::from_le_bytes(*chunk);
            state = fold(state ^ word, MULTIPLIER | 1);
        }
        let mut last = [0u8; 8];
        last[..rest.len()].copy_from_slice(rest);
        state = fold(state ^ u64::from_le_bytes(last), 0xD6E8_FEB8_6659_FD93);
        fold(state ^ self.seed.rotate_left(32), MULTIPLIER)
    }

    #[inline]
    fn find(&self, key: &[u8], hash: u64) -> Option<u32> {
        if self.slots.is_empty() {
            return None;
        }
        let mask = self.slots.len() - 1;
        let tag = (hash >> 32) as u32;
        let mut at = hash as usize & mask;
        loop {
            let slot = self.slots[at];
            if slot.entry == NONE {
                return None;
            }
            if slot.tag == tag && *self.entries[slot.entry as usize].key == *key {
                return Some(slot.entry);
            }
            at = (at + 1) & mask;
        }
    }

    fn insert_slot(&mut self, hash: u64, entry: u32) {
        let mask = self.slots.len() - 1;
        let mut at = hash as usize & mask;
        while self.slots[at].entry != NONE {
            at = (at + 1) & mask;
        }
        self.slots[at] = Slot { tag: (hash >> 32) as u32, entry };
    }

    /// Removes the entry from the hash table, and shifts later slots back to close the gap.
    fn remove_slot(&mut self, entry: u32) {
        let mask = self.slots.len() - 1;
        let mut gap = self.entries[entry as usize].hash as usize & mask;
        while self.slots[gap].entry != entry {
            gap = (gap + 1) & mask;
        }
        let mut at = gap;
        loop {
            at = (at + 1) & mask;
            let slot = self.slots[at];
            if slot.entry == NONE {
                break;
            }
            let home = self.entries[slot.entry as usize].hash as usize & mask;
            // Backward-shift deletion: move this slot's entry into the gap, unless its home
            // position (where its hash points) lies between the gap and the slot.
            if (at.wrapping_sub(home) & mask) >= (at.wrapping_sub(gap) & mask) {
                self.slots[gap] = slot;
                gap = at;
            }
        }
        self.slots[gap] = EMPTY;
    }

    fn grow(&mut self) {
        let size = (self.slots.len() * 2).max(FIRST_SLOTS);
        self.slots = vec![EMPTY; size];
        let mut at = self.oldest;
        while at != NONE {
            let (hash, newer) = {
                let entry = &self.entries[at as usize];
                (entry.hash, entry.newer)
            };
            self.insert_slot(hash, at);
            at = newer;
        }
    }

    fn unlink(&mut self, index: u32) {
        let (older, newer) = {
            let entry = &self.entries[index as usize];
            (entry.older, entry.newer)
        };
        match older {
            NONE => self.oldest = newer,
            other => self.entries[other as usize].newer = newer,
        }
        match newer {
            NONE => self.newest = older,
            other => self.entries[other as usize].older = older,
        }
    }

    fn link_newest(&mut self, index: u32) {
        let newest = self.newest;
        let entry = &mut self.entries[index as usize];
        entry.older = newest;
        entry.newer = NONE;
        match newest {
            NONE => self.oldest = index,
            other => self.entries[other as usize].newer = index,
        }
        self.newest = index;
    }

    /// Hashes the entries in key order, so that the LRU order does not matter.
    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let mut all = BTreeMap::new();
        let mut at = self.oldest;
        while at != NONE {
            let entry = &self.entries[at as usize];
            all.insert(&entry.key, (entry.taus, entry.writer));
            at = entry.newer;
        }
        all.hash(hasher);
        self.runs.iter().for_each(|run| run.hash(hasher));
    }
}

fn table_group(key: &[u8]) -> usize {
    table_of(key).map_or(0, |table| table.0 as usize % TABLE_GROUPS)
}

#[inline]
fn conflict(
    entry: &Entry,
    class: ConflictClass,
    tau_start: Timestamp,
) -> Option<ConflictingCommit> {
    let mut tau_commit = Timestamp::ZERO;
    for (place, is_conflicting) in conflicting(class).into_iter().enumerate() {
        if is_conflicting {
            tau_commit = tau_commit.max(entry.taus[place]);
        }
    }
    (tau_commit > tau_start).then_some(ConflictingCommit { tau_commit, writer: entry.writer })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    const CLASSES: [ConflictClass; 5] = [
        ConflictClass::Exclusive,
        ConflictClass::NonKeyUpdate,
        ConflictClass::Delta,
        ConflictClass::KeyShare,
        ConflictClass::Read,
    ];

    fn keys_only(keys: usize) -> Capacity {
        Capacity { keys, bytes: usize::MAX }
    }

    /// Capacities that are reached by the number of keys, and by their size.
    fn capacities(key_counts: &[usize]) -> impl Iterator<Item = Capacity> {
        let by_size = [1, 500, 5_000].map(|bytes| Capacity { keys: 1_000, bytes });
        key_counts.iter().copied().map(keys_only).chain(by_size)
    }

    fn assert_fits(history: &ConflictHistory, capacity: Capacity) {
        let keys: usize = history.entries.iter().map(|entry| entry.key.len()).sum();
        let runs: usize = history.runs.iter().map(|run| run.keys.size_bytes()).sum();
        assert_eq!(history.bytes, history.count * ENTRY_BYTES + keys + runs);
        assert!(history.len() <= capacity.keys && history.bytes <= capacity.bytes);
    }

    fn writer_id(number: u128) -> TransactionId {
        TransactionId(uuid::Uuid::from_u128(number))
    }

    /// Checks the conflict history against a plain list of all commits. Evictions raise the floor.
    /// For every snapshot at or above the floor, the history and the list must report the same
    /// conflicts.
    #[test]
    fn conflict_history_finds_the_same_conflicts_as_brute_force() {
        let mut random = StdRng::seed_from_u64(7);
        for capacity in capacities(&[1, 3, 50, 1_000]) {
            let mut history = ConflictHistory::new(capacity, random.random());
            let mut all: Vec<(Vec<u8>, ConflictClass, Timestamp)> = Vec::new();
            let mut floor = Timestamp::ZERO;
            for tau in 1..3_000u64 {
                let mut key = vec![0u8; random.random_range(0..12)];
                key.push(random.random_range(0..40));
                let class = CLASSES[random.random_range(0..5)];
                let cutoff = Timestamp(tau.saturating_sub(500));
                floor = floor.max(
                    history
                        .record(&key, class, Timestamp(tau), writer_id(1), cutoff)
                        .unwrap_or_default(),
                );
                all.push((key, class, Timestamp(tau)));
                assert_fits(&history, capacity);
                let start = Timestamp(random.random_range(0..=tau)).max(floor);
                let (key, mine) = (
                    all[random.random_range(0..all.len())].0.clone(),
                    CLASSES[random.random_range(0..5)],
                );
                let wanted = all.iter().any(|(other, theirs, at)| {
                    *other == key
                        && *at > start
                        && crate::classes::relation(mine, *theirs)
                            == crate::classes::Relation::Conflict
                });
                let found = history.check_with(history.runs_since(start), &key, mine, start);
                assert_eq!(found.is_some(), wanted);
                if tau % 7 == 0 {
                    let end = all[random.random_range(0..all.len())].0.clone();
                    let wanted = all.iter().any(|(other, theirs, at)| {
                        *other >= key
                            && *other < end
                            && *at > start
                            && crate::classes::relation(ConflictClass::Read, *theirs)
                                == crate::classes::Relation::Conflict
                    });
                    assert_eq!(history.check_range(&key, &end, start).is_some(), wanted);
                }
            }
        }
    }

    /// Records the same commits as runs and single keys in one history, and only as single keys in
    /// a history that never evicts. The first one is also replaced by its handover at times.
    #[test]
    fn runs_give_the_same_conflicts_as_single_keys() {
        let mut random = StdRng::seed_from_u64(11);
        for capacity in capacities(&[4, 30, 1_000]) {
            let mut history = ConflictHistory::new(capacity, 1);
            let mut reference = ConflictHistory::new(keys_only(1_000), 2);
            let mut floor = Timestamp::ZERO;
            for now in 10..2_000u64 {
                let owned: Vec<([u8; 1], ConflictClass)> = (0..random.random_range(1..7))
                    .map(|_| ([random.random_range(0..90)], CLASSES[random.random_range(0..5)]))
                    .collect();
                let keys: CheckRun = owned.iter().map(|(key, class)| (&key[..], *class)).collect();
                let start = Timestamp(now - random.random_range(0..10u64)).max(floor);
                let first = |history: &ConflictHistory| {
                    let found = history.first_conflict(keys.iter(), start, 3);
                    found.map(|(key, found)| (key.to_vec(), found.tau_commit))
                };
                assert_eq!(first(&history), first(&reference));
                let (low, high) = (owned[0].0, [owned[0].0[0] + 9]);
                let [found, wanted] = [&mut history, &mut reference]
                    .map(|history| history.check_range(&low, &high, start).map(|(key, _)| key));
                assert_eq!(found, wanted);
                let tau = Timestamp(now + random.random_range(0..3u64));
                let (writer, cutoff) = (writer_id(1), Timestamp(now.saturating_sub(20)));
                let mut evicted = None;
                for (key, class) in keys.iter() {
                    reference.record(key, class, tau, writer, Timestamp::ZERO);
                    if keys.len() < 3 {
                        evicted = evicted.max(history.record(key, class, tau, writer, cutoff));
                    }
                }
                if keys.len() >= 3 {
                    evicted = history.record_run(&keys, tau, writer, cutoff);
                }
                floor = floor.max(evicted.unwrap_or_default());
                if now % 50 == 0 {
                    let (kept, omitted) = history.newest(random.random_range(0..2_000));
                    floor = floor.max(omitted).max(history.restore(kept));
                }
                assert_fits(&history, capacity);
            }
        }
    }

    #[test]
    fn conflict_history_drops_an_unused_sorted_index() {
        let mut history = ConflictHistory::new(keys_only(8), 1);
        history.record(b"a", ConflictClass::Exclusive, Timestamp(5), writer_id(1), Timestamp::ZERO);
        assert!(history.check_range(b"a", b"b", Timestamp(4)).is_some());
        for _ in 0..=SORTED_INDEX_IDLE_RECORDS {
            history.record(
                b"b",
                ConflictClass::Exclusive,
                Timestamp(6),
                writer_id(1),
                Timestamp::ZERO,
            );
        }
        assert!(history.sorted_index.is_none());
        assert!(history.check_range(b"b", b"c", Timestamp(5)).is_some());
    }
}
