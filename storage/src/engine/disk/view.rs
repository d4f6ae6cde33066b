//! Snapshot reads of the disk engine. A view retains the memtables and files that existed when it
//! was opened, and no later ones.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::{BoxedIterator, KvPair, SeqNo, Slice};
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use super::tree::Tree;
use super::{guarded, spaced, translate};
use crate::engine::corruption::CorruptionLatch;
use crate::engine::long_keys::{self, Merged};
use crate::engine::{EngineError, KvView, Pair, PairStream, Pairs, SHARED_VALUE_BYTES, Space};

/// Keys shorter than this are looked up without allocating.
const SHORT_KEY_BYTES: usize = 256;

type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(super) struct DiskView {
    pub tree: Arc<Tree>,
    /// The view has the batches with lower sequence numbers.
    pub visible: SeqNo,
    pub has_long_keys: bool,
    pub corruption: Arc<CorruptionLatch>,
}

impl DiskView {
    fn stored_value(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        guarded(|| self.tree.get(key, self.visible).map_err(translate))
            .inspect_err(|error| self.corruption.observe(error))
    }

    fn pairs(&self, bounds: Bounds, direction: Direction) -> Pairs {
        let stored: BoxedIterator<'static> = match is_empty_range(&bounds) {
            true => Box::new(std::iter::empty()),
            false => {
                let bounds = (bounds.0.map(Slice::from), bounds.1.map(Slice::from));
                self.tree.range(&bounds, self.visible)
            }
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

impl KvView for DiskView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if long_keys::is_long(key) {
            let stored = self.stored_value(&long_keys::stored_key(space, key))?;
            let value = |stored: Slice| Ok(Bytes::copy_from_slice(long_keys::split(&stored)?.1));
            return stored.map(value).transpose();
        }
        let stored = if key.len() < SHORT_KEY_BYTES {
            let mut short = [space as u8; SHORT_KEY_BYTES];
            short[1..=key.len()].copy_from_slice(key);
            self.stored_value(&short[..=key.len()])?
        } else {
            self.stored_value(&spaced(space, key))?
        };
        // A small value would keep its whole block in memory.
        Ok(stored.map(|value| match value.len() < SHARED_VALUE_BYTES.get() {
            true => Bytes::copy_from_slice(&value),
            false => Bytes::from_owner(value),
        }))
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
    stored: BoxedIterator<'static>,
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
                let entry = pair.map_err(translate)?;
                bytes += entry.key.user_key.len() + entry.value.len();
                self.ahead.push((entry.key.user_key, entry.value));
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
