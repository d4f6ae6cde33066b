//! Snapshot reads of the disk engine.
//!
//! A snapshot of fjall, the LSM tree library, retains every memtable and file that is created while
//! the snapshot is open. A slow scan with concurrent writers would therefore use unbounded memory.
//! Streams and detached views avoid this: they retain only the memtables and files that existed
//! when they were opened.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace, Readable, SeqNo, Slice, Snapshot};
use lsm_tree::{Guard, KvPair};
use parking_lot::RwLock;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use super::{guarded, look_up, spaced, translate};
use crate::engine::corruption::CorruptionLatch;
use crate::engine::long_keys::{self, Merged};
use crate::engine::{EngineError, KvView, Pair, PairStream, Pairs, Space};

type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);
type StoredPairs = Box<dyn DoubleEndedIterator<Item = lsm_tree::Result<KvPair>> + Send>;

enum Source {
    Snapshot(Snapshot),
    /// A function that opens a range iterator on one fixed version of the LSM tree. It is a closure
    /// because `lsm_tree` does not export the version's type. This source supports no point
    /// lookups.
    Detached(Box<dyn Fn(&Bounds) -> StoredPairs + Send + Sync>),
}

pub(super) struct DiskView {
    source: RwLock<Source>,
    tree: Keyspace,
    has_long_keys: bool,
    corruption: Arc<CorruptionLatch>,
}

impl DiskView {
    pub(super) fn new(
        snapshot: Snapshot,
        tree: Keyspace,
        has_long_keys: bool,
        corruption: Arc<CorruptionLatch>,
    ) -> DiskView {
        let source = RwLock::new(Source::Snapshot(snapshot));
        DiskView { source, tree, has_long_keys, corruption }
    }

    fn stored_value(&self, key: &[u8]) -> fjall::Result<Option<Slice>> {
        match &*self.source.read() {
            Source::Snapshot(snapshot) => snapshot.get(&self.tree, key),
            Source::Detached(open) => {
                let bound = || Bound::Included(key.to_vec());
                Ok(open(&(bound(), bound())).next().transpose()?.map(|(_, value)| value))
            }
        }
    }

    fn pairs(&self, bounds: Bounds, direction: Direction) -> Pairs {
        let stored: StoredPairs = match &*self.source.read() {
            _ if is_empty_range(&bounds) => Box::new(std::iter::empty()),
            Source::Snapshot(snapshot) => Box::new(
                self.tree.tree.range(bounds, snapshot.seqno(), None).map(Guard::into_inner),
            ),
            Source::Detached(open) => open(&bounds),
        };
        let corruption = Arc::clone(&self.corruption);
        Box::new(DiskPairs {
            stored,
            direction,
            ahead: Vec::new(),
            shown: 0,
            total: 0,
            end: None,
            corruption,
        })
    }
}

fn detached(tree: &Keyspace, seqno: SeqNo) -> Source {
    let version = tree.tree.get_version_history_lock().get_version_for_snapshot(seqno);
    Source::Detached(Box::new(move |bounds| {
        let entries = lsm_tree::Tree::create_internal_range(version.clone(), bounds, seqno, None);
        Box::new(entries.map(|entry| entry.map(|entry| (entry.key.user_key, entry.value))))
    }))
}

impl KvView for DiskView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        look_up(space, key, |key| self.stored_value(key))
            .inspect_err(|error| self.corruption.observe(error))
    }

    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs {
        let bounds = (start, end);
        let (start, end) = long_keys::ordinary_bounds(bounds);
        let start = match start {
            Bound::Unbounded => Bound::Included(vec![space as u8]),
            bound => bound.map(|key| spaced(space, key)),
        };
        let end = match end {
            Bound::Unbounded => Bound::Excluded(vec![space as u8 + 1]),
            bound => bound.map(|key| spaced(space, key)),
        };
        let ordinary = self.pairs((start, end), direction);
        if !self.has_long_keys {
            return ordinary;
        }
        let overflow = self.pairs(long_keys::overflow_bounds(space, bounds), direction);
        Box::new(Merged::new(ordinary, overflow, bounds, direction))
    }

    fn detach(&self) {
        if matches!(*self.source.read(), Source::Detached(_)) {
            return;
        }
        let mut source = self.source.write();
        if let Source::Snapshot(snapshot) = &*source {
            *source = detached(&self.tree, snapshot.seqno());
        }
    }
}

fn is_empty_range(bounds: &Bounds) -> bool {
    match bounds {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
        _ => false,
    }
}

/// Limits a stream's read-ahead. The stream may read one key-value pair ahead for every
/// `SHOWN_PER_PAIR_AHEAD` pairs that it has already returned. A short scan therefore reads nothing
/// extra.
const SHOWN_PER_PAIR_AHEAD: usize = 16;
const AHEAD_PAIRS: Threshold = Threshold::new(64, 1..=4);
const AHEAD_BYTES: Threshold = Threshold::new(64 << 10, 16..=512);

struct DiskPairs {
    stored: StoredPairs,
    direction: Direction,
    /// Pairs read ahead. They reference the blocks that they were read from.
    ahead: Vec<KvPair>,
    /// How many of the pairs in `ahead` have already been returned to the caller.
    shown: usize,
    total: usize,
    /// How the stream ends after the pairs in `ahead`: `Ok` for a normal end, or the error that
    /// occurred while reading ahead. `None` if the end has not been reached yet.
    end: Option<Result<(), EngineError>>,
    corruption: Arc<CorruptionLatch>,
}

impl DiskPairs {
    fn read_ahead(&mut self) {
        let wanted = (self.total / SHOWN_PER_PAIR_AHEAD).clamp(1, AHEAD_PAIRS.get());
        self.shown = 0;
        let has_more = guarded(|| {
            self.ahead.clear();
            let mut bytes = 0;
            while self.ahead.len() < wanted && bytes < AHEAD_BYTES.get() {
                let pair = match self.direction {
                    Direction::Ascending => self.stored.next(),
                    Direction::Descending => self.stored.next_back(),
                };
                let Some(pair) = pair else { return Ok(false) };
                let pair = pair.map_err(|error| translate(error.into()))?;
                bytes += pair.0.len() + pair.1.len();
                self.ahead.push(pair);
            }
            Ok(true)
        });
        self.total += self.ahead.len();
        if has_more != Ok(true) {
            self.end = Some(has_more.map(drop).inspect_err(|error| self.corruption.observe(error)));
        }
    }
}

impl PairStream for DiskPairs {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        if self.shown == self.ahead.len() && self.end.is_none() {
            self.read_ahead();
        }
        let Some((key, value)) = self.ahead.get(self.shown) else {
            return self.end.replace(Ok(())).transpose().map(|_| None);
        };
        self.shown += 1;
        Ok(Some((&key[1..], &value[..])))
    }
}
