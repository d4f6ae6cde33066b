//! A segment of the write buffer: consecutive commits, with their versions sorted by key.
//!
//! Keys, values and versions are only appended. Each key has one [`Entry`] in a two-level sorted array,
//! which leads to the chain of its versions, newest first.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashTable;
use protocol::run::DecidedRun;
use protocol::threshold::Threshold;
use protocol::transaction::Delta;
use protocol::{JournalId, Timestamp, TransactionId};
use xxhash_rust::xxh3::xxh3_64;

use crate::key_order::compare;
use crate::range_deletions::RangeDeletion;

/// A leaf of the sorted array is halved when it has this many entries.
const LEAF_ENTRIES: Threshold = Threshold::new(128, 2..=8);
/// In a transaction of this size, the values of at least [`SHARED_VALUE_BYTES`] are not copied. The
/// segment keeps the transaction's memory instead.
const SHARED_RUN_BYTES: Threshold = Threshold::new(256 << 10, 16..=256);
const SHARED_VALUE_BYTES: Threshold = Threshold::new(256, 1..=32);
const NO_VERSION: u32 = u32::MAX;

/// The first 16 bytes of `key`, padded with zeros. Of two keys, the greater never has the smaller head.
#[inline]
pub(super) fn head_of(key: &[u8]) -> u128 {
    let padded = || {
        let mut head = [0; 16];
        head[..key.len()].copy_from_slice(key);
        head
    };
    u128::from_be_bytes(key.first_chunk().copied().unwrap_or_else(padded))
}

/// A part of one of the segment's arrays.
#[derive(Clone, Copy, Default)]
struct Span(u32, u32);

impl Span {
    fn append<T: Clone>(all: &mut Vec<T>, more: &[T]) -> Span {
        let start = offset(all.len());
        all.extend_from_slice(more);
        Span(start, offset(all.len()))
    }

    #[inline]
    fn of<T>(self, all: &[T]) -> &[T] {
        &all[self.0 as usize..self.1 as usize]
    }
}

fn offset(length: usize) -> u32 {
    u32::try_from(length).expect("a segment is smaller than 4 GiB")
}

/// A key and its newest version.
#[derive(Clone, Copy)]
pub struct Entry {
    head: u128,
    key: Span,
    newest: u32,
}

#[derive(Clone, Copy)]
enum Kind {
    Value,
    /// The span's start is an index into `Segment::shared`.
    SharedValue,
    Deletion,
    Deltas,
}

struct StoredVersion {
    tau: Timestamp,
    previous: u32,
    span: Span,
    kind: Kind,
    expires: bool,
}

/// What a commit does to a key.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// The new value; `None` deletes the key.
    Write(Option<&'a [u8]>),
    Deltas(&'a [Delta]),
}

impl<'a> Change<'a> {
    pub fn value(self) -> Option<&'a [u8]> {
        match self {
            Change::Write(value) => value,
            Change::Deltas(_) => None,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Version<'a> {
    pub tau: Timestamp,
    pub change: Change<'a>,
    /// Whether this is a row of the lock log, which has no other version.
    pub expires: bool,
}

pub struct Commit {
    pub id: TransactionId,
    pub tau: Timestamp,
    pub journal: JournalId,
    pub changes_catalog: bool,
    /// The number of versions that earlier commits have added.
    first_version: usize,
}

#[derive(Default)]
pub struct Segment {
    /// No leaf is empty.
    leaves: Vec<Vec<Entry>>,
    /// A copy of the first entry of each leaf but the first. Only its key is valid.
    separators: Vec<Entry>,
    versions: Vec<StoredVersion>,
    bytes: Vec<u8>,
    shared: Vec<Bytes>,
    deltas: Vec<Delta>,
    commits: Vec<Commit>,
    /// Indexes into `commits`, by the hash of the transaction's id.
    outcomes: HashTable<u32>,
    /// The range tombstones that the commits have written.
    pub deletions: Vec<Arc<RangeDeletion>>,
    /// The memory of the entries, in leaves that are half full, and of the shared values.
    other_bytes: usize,
    /// Whether the last commit has a shared value.
    shares_run: bool,
    /// The leaf and the index of the entry that was added last, unless its leaf was split since.
    added: (usize, usize),
}

fn hash_of(id: TransactionId) -> u64 {
    xxh3_64(id.0.as_bytes())
}

impl Segment {
    pub fn memory_bytes(&self) -> usize {
        let commits = self.commits.len() * (size_of::<Commit>() + 2 * size_of::<u32>());
        let versions = size_of_val(&self.versions[..]) + size_of_val(&self.deltas[..]);
        self.bytes.len() + versions + commits + self.other_bytes
    }

    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// The commits, in the order of their timestamps.
    pub fn commits(&self) -> &[Commit] {
        &self.commits
    }

    /// The number of versions that the commits with these indexes have added.
    pub fn versions_in(&self, commits: Range<usize>) -> usize {
        let before = |index: usize| {
            self.commits.get(index).map_or(self.versions.len(), |commit| commit.first_version)
        };
        before(commits.end) - before(commits.start)
    }

    pub fn outcome(&self, id: TransactionId) -> Option<Timestamp> {
        let index = self.outcomes.find(hash_of(id), |at| self.commits[*at as usize].id == id)?;
        Some(self.commits[*index as usize].tau)
    }

    /// Begins a commit, to which the following versions belong.
    pub fn begin(&mut self, id: TransactionId, tau: Timestamp, journal: JournalId) {
        let (index, first_version) = (offset(self.commits.len()), self.versions.len());
        debug_assert!(self.commits.last().is_none_or(|last| last.tau <= tau), "commits ascend");
        self.commits.push(Commit { id, tau, journal, changes_catalog: false, first_version });
        self.shares_run = false;
        let commits = &self.commits;
        self.outcomes.insert_unique(hash_of(id), index, |at| hash_of(commits[*at as usize].id));
    }

    pub fn note_catalog_change(&mut self) {
        self.commits.last_mut().expect("a commit has begun").changes_catalog = true;
    }

    /// Adds a version of `key`. A written value must be borrowed from `run`.
    pub fn add(
        &mut self,
        key: &[u8],
        Version { tau, change, expires }: Version<'_>,
        run: &DecidedRun,
    ) {
        let (kind, span) = match change {
            Change::Write(None) => (Kind::Deletion, Span::default()),
            Change::Write(Some(value))
                if value.len() >= SHARED_VALUE_BYTES.get()
                    && run.size_bytes() >= SHARED_RUN_BYTES.get() =>
            {
                if !std::mem::replace(&mut self.shares_run, true) {
                    self.other_bytes += run.size_bytes();
                }
                self.other_bytes += size_of::<Bytes>();
                (Kind::SharedValue, Span::append(&mut self.shared, &[run.share(value)]))
            }
            Change::Write(Some(value)) => (Kind::Value, Span::append(&mut self.bytes, value)),
            Change::Deltas(deltas) => (Kind::Deltas, Span::append(&mut self.deltas, deltas)),
        };
        let previous = self.link(key, offset(self.versions.len()));
        self.versions.push(StoredVersion { tau, previous, span, kind, expires });
    }

    /// Makes `newest` the newest version of `key`, and returns the version that was.
    fn link(&mut self, key: &[u8], newest: u32) -> u32 {
        let (leaf, index) = match self.after_added(key).unwrap_or_else(|| self.search(key)) {
            (leaf, Ok(index)) => {
                return std::mem::replace(&mut self.leaves[leaf][index].newest, newest);
            }
            (leaf, Err(index)) => (leaf, index),
        };
        if self.leaves.is_empty() {
            self.leaves.push(Vec::new());
        }
        let entry = Entry { head: head_of(key), key: Span::append(&mut self.bytes, key), newest };
        self.other_bytes += 2 * size_of::<Entry>();
        let entries = &mut self.leaves[leaf];
        entries.insert(index, entry);
        self.added = (leaf, index);
        if entries.len() >= LEAF_ENTRIES.get() {
            let upper = entries.split_off(entries.len() / 2);
            self.separators.insert(leaf, upper[0]);
            self.leaves.insert(leaf + 1, upper);
        }
        NO_VERSION
    }

    /// The result of [`Segment::search`], if `key` is new and belongs directly after the entry that was
    /// added last. That spares a bulk load its searches.
    #[inline]
    fn after_added(&self, key: &[u8]) -> Option<(usize, Result<usize, usize>)> {
        let ((leaf, index), head) = (self.added, head_of(key));
        let order =
            |entry: &Entry| entry.head.cmp(&head).then_with(|| compare(self.key(entry), key));
        let entries = self.leaves.get(leaf)?;
        let next = entries.get(index + 1).or(self.separators.get(leaf));
        (order(entries.get(index)?).is_lt() && next.is_none_or(|next| order(next).is_gt()))
            .then_some((leaf, Err(index + 1)))
    }

    /// The leaf whose range contains `key`, and the result of a binary search in it.
    #[inline]
    fn search(&self, key: &[u8]) -> (usize, Result<usize, usize>) {
        let head = head_of(key);
        let order =
            |entry: &Entry| entry.head.cmp(&head).then_with(|| compare(self.key(entry), key));
        let leaf = self.separators.partition_point(|first| order(first) != Ordering::Greater);
        (leaf, self.leaves.get(leaf).map_or(Err(0), |entries| entries.binary_search_by(order)))
    }

    pub fn find(&self, key: &[u8]) -> Option<&Entry> {
        let (leaf, index) = self.search(key);
        index.ok().map(|index| &self.leaves[leaf][index])
    }

    /// The entries from `start` up to `end`, exclusive.
    pub fn between(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = &Entry> + use<'_> {
        let place = |key: &[u8]| match self.search(key) {
            (leaf, Ok(index) | Err(index)) => (leaf, index),
        };
        let (first, last) = (place(start), end.map_or((self.leaves.len(), 0), place));
        (first.0..self.leaves.len().min(last.0 + 1)).flat_map(move |leaf| {
            let entries = &self.leaves[leaf];
            let from = if leaf == first.0 { first.1 } else { 0 };
            let to = if leaf == last.0 { last.1 } else { entries.len() };
            entries.get(from..to).unwrap_or_default()
        })
    }

    #[inline]
    pub fn key(&self, entry: &Entry) -> &[u8] {
        entry.key.of(&self.bytes)
    }

    /// The versions of the entry's key, newest first. One timestamp can have several.
    #[inline]
    pub fn versions(&self, entry: &Entry) -> impl Iterator<Item = Version<'_>> + use<'_> {
        let at = |index: u32| self.versions.get(index as usize);
        std::iter::successors(at(entry.newest), move |newer| at(newer.previous)).map(
            move |stored| {
                let change = match stored.kind {
                    Kind::Value => Change::Write(Some(stored.span.of(&self.bytes))),
                    Kind::SharedValue => Change::Write(Some(&self.shared[stored.span.0 as usize])),
                    Kind::Deletion => Change::Write(None),
                    Kind::Deltas => Change::Deltas(stored.span.of(&self.deltas)),
                };
                Version { tau: stored.tau, change, expires: stored.expires }
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use protocol::transaction::DecidedWrite;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn wide_rows_of_a_large_commit_are_not_copied_and_are_counted_once() {
        let row = |number: u8| DecidedWrite {
            key: vec![number].into(),
            value: Some(vec![number; 8 << 10].into()),
        };
        let run: DecidedRun = (0..100).map(row).collect::<Vec<_>>().into();
        let mut segment = Segment::default();
        for count in 1..=2 {
            let tau = Timestamp(count as u64);
            segment.begin(TransactionId(uuid::Uuid::from_u128(count as u128)), tau, JournalId(0));
            for write in run.iter() {
                let change = Change::Write(write.value);
                segment.add(write.key, Version { tau, change, expires: false }, &run);
                let newest = segment.find(write.key).and_then(|one| segment.versions(one).next());
                let stored = newest.and_then(|version| version.change.value());
                assert_eq!(stored.map(<[u8]>::as_ptr_range), write.value.map(<[u8]>::as_ptr_range));
            }
            assert_eq!(segment.memory_bytes() / run.size_bytes(), count);
        }
    }

    #[test]
    fn segment_orders_keys_that_share_their_head_and_chains_their_versions() {
        let mut random = StdRng::seed_from_u64(1);
        let mut key = || {
            let mut key = vec![0; [0, 14, 15][random.random_range(0..3)]];
            key.extend((0..random.random_range(0..6)).map(|_| random.random_range(0..4_u8)));
            key
        };
        let (mut segment, mut model) = (Segment::default(), BTreeMap::<_, Vec<u64>>::new());
        for tau in 0..3_000 {
            let (start, end) = (key(), key());
            if tau % 20 == 0 {
                let found: Vec<_> = segment.between(&start, Some(&end)).rev().collect();
                let expected = model.keys().rev().filter(|key| (&start..&end).contains(key));
                assert!(
                    found.iter().map(|entry| segment.key(entry)).eq(expected.map(Vec::as_slice))
                );
            }
            let times = |entry| segment.versions(entry).map(|one| one.tau.0).collect::<Vec<_>>();
            assert_eq!(segment.find(&end).map(times).as_ref(), model.get(&end));
            let version =
                Version { tau: Timestamp(tau), change: Change::Write(None), expires: false };
            segment.add(&start, version, &DecidedRun::default());
            model.entry(start).or_default().insert(0, tau);
        }
        assert!(segment.leaves.len() > 4);
        assert_eq!(segment.between(&[], None).count(), model.len());
    }
}
