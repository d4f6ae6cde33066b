//! Index entries that have no conflict class. They never conflict with a write, because the key of
//! their row does. But a SERIALIZABLE transaction that has read a range of the index must see them.
//!
//! # Rules
//!
//! 1. The entries of a commit go to a shard that checks one of its rows in the same table, instead of
//!    the shard of their own key. So they add no participant.
//! 2. A range of a secondary index is therefore checked on every shard that has rows of the table.
//! 3. A commit that writes no checked row of the table has no such entries. It builds an index or moves
//!    staged writes, and changes no query result.
//! 4. In a `Prepare`, the entries have the class `Delta`, which conflicts with a read but not with
//!    itself. They are fenced like other keys.
//! 5. Committed entries go to an [`EntryLog`], not to the conflict history. The log has its own floor,
//!    which only refuses transactions that have read an index range.
//!
//! A write costs a copy of its entries' keys. A range check reads all entries since its snapshot.
//!
//! # A transfer, step by step
//!
//! R reads room 7 at 1.0 s. W inserts a row for that room at 1.1 s, and the leader hands over. The log
//! is not part of a handover, so the successor's log has a floor of at least 1.1 s. It refuses R as too
//! old, and R's revalidation finds the entry in storage.
//!
//! Upholds: I3

use std::collections::VecDeque;

use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, LARGE_VALUE_INDEX, PREFIX_BYTES, PRIMARY_INDEX,
    table_of,
};
use protocol::transaction::{CommitRequest, ConflictClass, RangeCheck};
use protocol::{TableId, Timestamp, TransactionId};
use smallvec::SmallVec;

/// The conflict class that an entry has between shards, and in the fences.
pub(crate) const ENTRY_CLASS: ConflictClass = ConflictClass::Delta;
const LENGTH_BYTES: usize = size_of::<u32>();

/// The table and the index of a key in a permanent user table.
fn index_of(key: &[u8]) -> Option<(TableId, u16)> {
    let is_shared = |table: &TableId| (FIRST_USER_TABLE..FIRST_TEMPORARY_TABLE).contains(&table.0);
    let index = key.get(size_of::<TableId>()..PREFIX_BYTES)?.try_into().ok()?;
    Some((table_of(key).filter(is_shared)?, u16::from_be_bytes(index)))
}

/// The table of `key`, if the key is in a secondary index.
pub(crate) fn indexed_table(key: &[u8]) -> Option<TableId> {
    let (table, index) = index_of(key)?;
    (index != PRIMARY_INDEX && index != LARGE_VALUE_INDEX).then_some(table)
}

/// Whether a key of a `Prepare` is such an entry. A real delta is always on a row.
pub(crate) fn is_entry(&(key, class): &(&[u8], ConflictClass)) -> bool {
    class == ENTRY_CLASS && indexed_table(key).is_some()
}

/// The entries that `request` writes, each with the row whose shard gets it.
pub(crate) fn of_request(request: &CommitRequest) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
    let (mut rows, mut has_entries) = (SmallVec::<(TableId, &[u8]), 8>::new(), false);
    for write in request.writes.iter() {
        match (index_of(write.key), write.class) {
            (Some((table, PRIMARY_INDEX)), Some(_)) => {
                if rows.last().is_none_or(|(last, _)| *last != table) {
                    rows.push((table, write.key));
                }
            }
            (Some(_), None) => has_entries = true,
            (Some(_), Some(_)) | (None, _) => {}
        }
    }
    rows.sort_by_key(|(table, _)| *table);
    rows.dedup_by_key(|(table, _)| *table);
    let count = if has_entries && !rows.is_empty() { request.writes.len() } else { 0 };
    let unchecked = request.writes.iter().take(count).filter(|write| write.class.is_none());
    unchecked.filter_map(move |write| {
        let position = rows.binary_search_by_key(&indexed_table(write.key)?, |(table, _)| *table);
        Some((write.key, rows[position.ok()?].1))
    })
}

/// The entries of one commit.
#[derive(Clone, Debug, Hash)]
struct Commit {
    tau_commit: Timestamp,
    writer: TransactionId,
    /// Each key, preceded by its length.
    keys: Box<[u8]>,
}

impl Commit {
    fn size_bytes(&self) -> usize {
        size_of::<Commit>() + self.keys.len()
    }

    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.keys[..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk::<LENGTH_BYTES>()?;
            let key;
            (key, rest) = after.split_at(u32::from_le_bytes(*length) as usize);
            Some(key)
        })
    }
}

/// The entries of a shard's recent commits, in commit order.
#[derive(Clone, Debug, Hash)]
pub(crate) struct EntryLog {
    commits: VecDeque<Commit>,
    bytes: usize,
    max_bytes: usize,
    /// The log may lack the commits up to this timestamp.
    floor: Timestamp,
}

impl EntryLog {
    pub fn new(max_bytes: usize) -> EntryLog {
        EntryLog { commits: VecDeque::new(), bytes: 0, max_bytes, floor: Timestamp::ZERO }
    }

    /// Drops all entries. The shard's floor, or else `floor`, must cover their commits.
    pub fn reset(&mut self, floor: Timestamp) {
        *self = EntryLog { floor, ..EntryLog::new(self.max_bytes) };
    }

    /// Records a commit. Evicts the oldest ones if the log is full, or if they are before `cutoff`.
    pub fn record<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a [u8]> + Clone,
        (tau_commit, writer): (Timestamp, TransactionId),
        cutoff: Timestamp,
    ) {
        let bytes: usize = entries.clone().map(|key| LENGTH_BYTES + key.len()).sum();
        if bytes > self.max_bytes {
            self.floor = self.floor.max(tau_commit);
        } else if bytes > 0 {
            let mut keys = Vec::with_capacity(bytes);
            for key in entries {
                let length = u32::try_from(key.len()).expect("a key fits into the log");
                keys.extend_from_slice(&length.to_le_bytes());
                keys.extend_from_slice(key);
            }
            let commit = Commit { tau_commit, writer, keys: keys.into() };
            self.bytes += commit.size_bytes();
            // The decisions of other shards can arrive out of timestamp order.
            let later = self.commits.iter().rev().take_while(|one| one.tau_commit > tau_commit);
            let position = self.commits.len() - later.count();
            self.commits.insert(position, commit);
        }
        while let Some(oldest) = self.commits.front()
            && (self.bytes > self.max_bytes || oldest.tau_commit < cutoff)
        {
            self.bytes -= oldest.size_bytes();
            self.floor = self.floor.max(oldest.tau_commit);
            self.commits.pop_front();
        }
    }

    /// The oldest snapshot from which `ranges` can be checked.
    pub fn floor_for(&self, ranges: &[RangeCheck]) -> Timestamp {
        if in_indexes(ranges).next().is_some() { self.floor } else { Timestamp::ZERO }
    }

    /// Finds an entry in one of `ranges` that was written after `tau_start`, and its writer.
    pub fn first_conflict(
        &self,
        ranges: &[RangeCheck],
        tau_start: Timestamp,
    ) -> Option<(&[u8], TransactionId)> {
        let mut bounds: SmallVec<(&[u8], &[u8]), 4> =
            in_indexes(ranges).map(|range| (&range.start[..], &range.end[..])).collect();
        if bounds.is_empty() {
            return None;
        }
        // Ranges may overlap, so each gets the highest end of those that start no later.
        bounds.sort_unstable();
        for position in 1..bounds.len() {
            bounds[position].1 = bounds[position].1.max(bounds[position - 1].1);
        }
        let is_read = |key: &&[u8]| {
            let begun = &bounds[..bounds.partition_point(|(start, _)| start <= key)];
            begun.last().is_some_and(|(_, end)| key < end)
        };
        let mut unseen = self.commits.iter().rev().take_while(|one| one.tau_commit > tau_start);
        unseen.find_map(|commit| Some((commit.keys().find(is_read)?, commit.writer)))
    }
}

fn in_indexes(ranges: &[RangeCheck]) -> impl Iterator<Item = &RangeCheck> {
    ranges.iter().filter(|range| indexed_table(&range.start).is_some())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::key::prefix;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn entry(value: u8) -> Bytes {
        [&prefix(TableId(2_000), 2)[..], &[value]].concat().into()
    }

    /// Checks: I3
    #[test]
    fn entry_log_finds_exactly_the_writes_in_a_range_above_its_floor() {
        let (mut random, writer) = (StdRng::seed_from_u64(5), TransactionId(uuid::Uuid::nil()));
        let (mut log, mut all, mut checked) = (EntryLog::new(600), Vec::new(), [0; 2]);
        for now in 100..5_000 {
            let count = if now % 100 == 0 { 80 } else { random.random_range(0..4) };
            let keys: Vec<Bytes> = (0..count).map(|_| entry(random.random())).collect();
            let tau = Timestamp(now - random.random_range(0..4));
            log.record(keys.iter().map(|key| &key[..]), (tau, writer), Timestamp(now - 12));
            all.extend(keys.into_iter().map(|key| (tau, key)));
            assert!(log.bytes <= log.max_bytes);
            let range = |_| {
                let start: u8 = random.random();
                let end = start.saturating_add(random.random_range(0..40));
                RangeCheck { start: entry(start), end: entry(end) }
            };
            let ranges: Vec<RangeCheck> = (0..4).map(range).collect();
            let snapshot = Timestamp(now - random.random_range(0..16));
            if snapshot >= log.floor_for(&ranges) {
                let is_read = |key| ranges.iter().any(|one| (&one.start..&one.end).contains(&key));
                let mut recent = all.iter().rev().take(200);
                let expected = recent.any(|(tau, key)| *tau > snapshot && is_read(key));
                assert_eq!(log.first_conflict(&ranges, snapshot).is_some(), expected, "at {now}");
                checked[usize::from(expected)] += 1;
            }
        }
        assert!(checked.iter().all(|count| *count > 300), "{checked:?}");
    }
}
