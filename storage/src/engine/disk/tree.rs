//! One state of the LSM tree: its memtables and its runs of files.

use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{BoxedIterator, InternalValue, Memtable, SeqNo, Slice, Table, TableId};

use super::salvage::in_file;

pub(super) type Bounds = (Bound<Slice>, Bound<Slice>);

/// Files with disjoint key ranges, in key order.
#[derive(Clone)]
pub(super) struct Run {
    /// Identifies the run while merges add and remove its files.
    pub id: u64,
    pub files: Arc<[Table]>,
    pub bytes: u64,
}

impl Run {
    pub fn new(id: u64, files: impl IntoIterator<Item = Table>) -> Run {
        let files: Arc<[Table]> = files.into_iter().collect();
        debug_assert!(
            files.is_sorted_by(|left, right| last_key(left) < first_key(right)),
            "the files of a run are disjoint and in key order"
        );
        Run { id, bytes: files.iter().map(file_bytes).sum(), files }
    }

    /// Keeps the files for which `keep` returns true.
    pub fn retain(&mut self, keep: impl Fn(&Table) -> bool) {
        *self = Run::new(self.id, self.files.iter().filter(|file| keep(file)).cloned());
    }

    /// Puts `new` in the place of the file `old`, if the run has it.
    pub fn replace(&mut self, old: TableId, new: &[Table]) {
        if let Some(at) = self.files.iter().position(|file| file.id() == old) {
            *self = Run::new(self.id, [&self.files[..at], new, &self.files[at + 1..]].concat());
        }
    }

    /// Whether all keys of this run are below all keys of `other`.
    pub fn is_below(&self, other: &Run) -> bool {
        let ends = self.files.last().zip(other.files.first());
        ends.is_none_or(|(last, first)| last_key(last) < first_key(first))
    }

    /// Whether the key range of one of the files overlaps that of `other`.
    pub fn overlaps(&self, other: &Table) -> bool {
        let next = self.files.partition_point(|file| last_key(file) < first_key(other));
        self.files.get(next).is_some_and(|file| first_key(file) <= last_key(other))
    }

    /// The entries within `bounds`. The iterator keeps the files from being deleted.
    fn range(&self, bounds: &Bounds) -> BoxedIterator<'static> {
        let first = self.files.partition_point(|file| match &bounds.0 {
            Bound::Included(start) | Bound::Excluded(start) => last_key(file) < &start[..],
            Bound::Unbounded => false,
        });
        let end = self.files.partition_point(|file| match &bounds.1 {
            Bound::Included(end) | Bound::Excluded(end) => first_key(file) <= &end[..],
            Bound::Unbounded => true,
        });
        let (files, bounds) = (Arc::clone(&self.files), bounds.clone());
        Box::new((first..end).flat_map(move |index| {
            let file = files[index].clone();
            files[index]
                .range(bounds.clone())
                .map(move |entry| entry.map_err(|error| in_file(&file, error)))
        }))
    }
}

pub(super) fn file_bytes(file: &Table) -> u64 {
    file.metadata.file_size
}

pub(super) fn first_key(file: &Table) -> &[u8] {
    file.metadata.key_range.min()
}

pub(super) fn last_key(file: &Table) -> &[u8] {
    file.metadata.key_range.max()
}

/// The first entry of `key` in `runs`, which may be a tombstone.
pub(super) fn find(runs: &[Run], key: &[u8]) -> lsm_tree::Result<Option<InternalValue>> {
    let hash = Bloom::get_hash(key);
    for run in runs {
        let file = run.files.get(run.files.partition_point(|file| last_key(file) < key));
        if let Some(file) = file.filter(|file| first_key(file) <= key)
            && let Some(entry) =
                file.get(key, SeqNo::MAX, hash).map_err(|error| in_file(file, error))?
        {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Whether `file` has a single entry, whose key is then known without a read.
pub(super) fn has_one_entry(file: &Table) -> bool {
    file.metadata.item_count == 1
}

/// Whether [`find`] would return an entry. It does not read a value that has a file of its own.
pub(super) fn has_key(runs: &[Run], key: &[u8]) -> lsm_tree::Result<bool> {
    let has_alone = |run: &Run| {
        let file = run.files.get(run.files.partition_point(|file| last_key(file) < key));
        file.is_some_and(|file| has_one_entry(file) && first_key(file) == key)
    };
    Ok(runs.iter().any(has_alone) || find(runs, key)?.is_some())
}

/// Only the contents of `active` ever change.
#[derive(Clone)]
pub(super) struct Tree {
    pub active: Arc<Memtable>,
    /// The previous memtable, until it is flushed.
    pub sealed: Option<Arc<Memtable>>,
    /// The newest run is the first. An entry hides those of its key in all later runs.
    pub runs: Vec<Run>,
}

impl Tree {
    pub fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.sealed)
    }

    pub fn files(&self) -> impl Iterator<Item = &Table> {
        self.runs.iter().flat_map(|run| run.files.iter())
    }

    pub fn file_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    pub fn memtable_bytes(&self) -> u64 {
        self.memtables().map(|memtable| memtable.size()).sum()
    }

    /// Whether an entry's key begins with `byte` or a higher one. The entry may be a tombstone.
    pub fn may_have_keys_from(&self, byte: u8) -> bool {
        let mut last = self.memtables().filter_map(|memtable| memtable.iter().next_back());
        last.any(|entry| entry.key.user_key[0] >= byte)
            || self.files().any(|file| last_key(file)[0] >= byte)
    }

    /// The value of `key` after the batches with sequence numbers below `visible`. The files hold no
    /// later batch.
    pub fn get(&self, key: &[u8], visible: SeqNo) -> lsm_tree::Result<Option<Slice>> {
        let mut memtables = self.memtables().filter(|memtable| !memtable.is_empty());
        let entry = match memtables.find_map(|memtable| memtable.get(key, visible)) {
            Some(entry) => Some(entry),
            None => find(&self.runs, key)?,
        };
        Ok(entry.filter(|entry| !entry.is_tombstone()).map(|entry| entry.value))
    }

    /// Like [`Tree::get`], for all keys within `bounds`.
    pub fn range(&self, bounds: &Bounds, visible: SeqNo) -> BoxedIterator<'static> {
        let mut sources: Vec<_> = self.runs.iter().map(|run| run.range(bounds)).collect();
        for memtable in self.memtables().cloned() {
            sources.push(Box::new(MemtableRange { memtable, bounds: bounds.clone(), visible }));
        }
        let newest = MvccStream::new(Merger::new(sources));
        Box::new(newest.filter(|entry| !entry.as_ref().is_ok_and(InternalValue::is_tombstone)))
    }
}

/// The visible entry of each key in a range of a memtable. It searches again for each key, because
/// the memtable's own iterator cannot be kept together with the memtable.
struct MemtableRange {
    memtable: Arc<Memtable>,
    /// The keys that have not been returned yet.
    bounds: Bounds,
    visible: SeqNo,
}

impl MemtableRange {
    fn take_entry(&mut self, is_from_end: bool) -> Option<InternalValue> {
        // The entries of one key are ordered from the highest sequence number to the lowest.
        let bound = |bound: &Bound<Slice>, included: SeqNo, excluded: SeqNo| {
            let seqno = if matches!(bound, Bound::Included(_)) { included } else { excluded };
            bound.clone().map(|key| InternalValue::new_tombstone(key, seqno).key)
        };
        loop {
            let (start, end) = &self.bounds;
            let rest = (bound(start, SeqNo::MAX, 0), bound(end, 0, SeqNo::MAX));
            let mut entries = self.memtable.items.range(rest);
            let (entry, passed) = match is_from_end {
                true => (entries.next_back()?, &mut self.bounds.1),
                false => (entries.next()?, &mut self.bounds.0),
            };
            let key = &entry.key().user_key;
            *passed = Bound::Excluded(key.clone());
            if let Some(entry) = self.memtable.get(key, self.visible) {
                return Some(entry);
            }
        }
    }
}

impl Iterator for MemtableRange {
    type Item = lsm_tree::Result<InternalValue>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take_entry(false).map(Ok)
    }
}

impl DoubleEndedIterator for MemtableRange {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take_entry(true).map(Ok)
    }
}
