//! The in-memory engine: a map from each key to the values that open views (snapshots) can still
//! see.
//!
//! Write batches are numbered, and a view sees the values as of the last batch before it was
//! opened. An overwritten value is kept only while some view is older than the overwrite. Without
//! views the engine is a plain map. Opening a view takes constant time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::storage::Direction;

use super::{EngineError, KvEngine, KvView, Pair, PairStream, Pairs, Space, WriteBatch};

/// The number of key-value pairs that an iterator fetches each time it takes the lock.
const FETCH: usize = 64;

/// The estimated overhead of an entry, in addition to its key and value.
const ENTRY_BYTES: u64 = 96;

/// The values of one key that are still visible to some reader, oldest first, each with its batch
/// number. There is nearly always just one.
type Values = Vec<(u64, Option<Bytes>)>;

#[derive(Default)]
struct Tables {
    spaces: [BTreeMap<Bytes, Values>; Space::COUNT],
    /// The sequence number of the most recently written batch.
    last_batch: u64,
    /// The keys for which older values are still retained. Each entry includes the number of the
    /// batch that wrote the key's latest value.
    replaced: VecDeque<(u64, Space, Bytes)>,
    size_bytes: u64,
}

#[derive(Default)]
struct Shared {
    tables: RwLock<Tables>,
    /// The number of open views (snapshots) of the engine, keyed by the number of the last batch
    /// that they see.
    views: Mutex<BTreeMap<u64, usize>>,
}

/// The engine for tests and simulations.
#[derive(Clone, Default)]
pub struct MemoryEngine {
    shared: Arc<Shared>,
}

impl MemoryEngine {
    pub fn new() -> MemoryEngine {
        MemoryEngine::default()
    }
}

fn visible(values: &Values, at: u64) -> Option<&Bytes> {
    values.iter().rev().find(|(batch, _)| *batch <= at)?.1.as_ref()
}

impl Tables {
    fn space(&self, space: Space) -> &BTreeMap<Bytes, Values> {
        &self.spaces[space.index()]
    }

    fn space_mut(&mut self, space: Space) -> &mut BTreeMap<Bytes, Values> {
        &mut self.spaces[space.index()]
    }

    /// Sets `key` to `value`, or removes it, as part of batch number `batch`. `newest_view` is the
    /// batch number of the newest open view. The key's previous value is kept only if an open view
    /// can still see it.
    fn set(
        &mut self,
        space: Space,
        key: &[u8],
        value: Option<&[u8]>,
        batch: u64,
        newest_view: Option<u64>,
    ) {
        let value = value.map(Bytes::copy_from_slice);
        let (added, mut freed) = (value.as_ref().map_or(0, |value| value.len() as u64), 0);
        if let Some(values) = self.space_mut(space).get_mut(key) {
            let last = values.last_mut().expect("a key has at least one value");
            if last.0 == batch || newest_view.is_none_or(|view| view < last.0) {
                // No open view can see the previous value, so overwrite it in place.
                freed = last.1.as_ref().map_or(0, |value| value.len() as u64);
                *last = (batch, value);
                if values.len() > 1 {
                    self.replaced.push_back((batch, space, Bytes::copy_from_slice(key)));
                } else if values[0].1.is_none() {
                    self.space_mut(space).remove(key);
                    freed += key.len() as u64 + ENTRY_BYTES;
                }
            } else {
                values.push((batch, value));
                self.replaced.push_back((batch, space, Bytes::copy_from_slice(key)));
            }
        } else if value.is_some() {
            self.space_mut(space).insert(Bytes::copy_from_slice(key), vec![(batch, value)]);
            self.size_bytes += key.len() as u64 + ENTRY_BYTES;
        }
        self.size_bytes = (self.size_bytes + added).saturating_sub(freed);
    }

    /// Drops the values that no open view can see.
    fn forget(&mut self, oldest_view: u64) {
        while self.replaced.front().is_some_and(|(batch, ..)| *batch <= oldest_view) {
            let (_, space, key) = self.replaced.pop_front().expect("there is a front");
            let Some(values) = self.space_mut(space).get_mut(&key) else {
                continue;
            };
            let keep_from = values.iter().rposition(|(at, _)| *at <= oldest_view).unwrap_or(0);
            let gone = values.drain(..keep_from);
            let mut freed: u64 =
                gone.filter_map(|(_, value)| value).map(|value| value.len() as u64).sum();
            if values.len() == 1 && values[0].1.is_none() {
                self.space_mut(space).remove(&key);
                freed += key.len() as u64 + ENTRY_BYTES;
            }
            self.size_bytes = self.size_bytes.saturating_sub(freed);
        }
    }
}

impl Shared {
    /// Returns the batch numbers of the oldest and the newest open view. If no view is open,
    /// returns `u64::MAX` and `None`.
    fn views_from_to(&self) -> (u64, Option<u64>) {
        let views = self.views.lock();
        let oldest = views.first_key_value().map_or(u64::MAX, |(at, _)| *at);
        (oldest, views.last_key_value().map(|(at, _)| *at))
    }
}

/// Implements the methods of [`KvEngine`] that concern files, for an engine that has none. Such an
/// engine is never full or corrupt.
#[macro_export]
macro_rules! engine_without_files {
    () => {
        fn check_space(&self, _: u64) -> Result<(), $crate::EngineError> {
            Ok(())
        }

        fn corruption(&self) -> Option<String> {
            None
        }

        fn verify(&self, _: &mut dyn FnMut(u64) -> bool) -> Result<(), $crate::EngineError> {
            Ok(())
        }
    };
}

impl KvEngine for MemoryEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let tables = self.shared.tables.read();
        let values = tables.space(space).get(key);
        Ok(values.and_then(|values| visible(values, u64::MAX)).cloned())
    }

    fn view(&self) -> Box<dyn KvView> {
        Box::new(MemoryView::open(&self.shared))
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        let mut tables = self.shared.tables.write();
        // Opening a view takes the read lock, so no new view can appear while this write holds the
        // write lock.
        let (oldest_view, newest_view) = self.shared.views_from_to();
        let number = tables.last_batch + 1;
        for write in batch.writes() {
            tables.set(write.space, write.key, write.value, number, newest_view);
        }
        tables.last_batch = number;
        tables.forget(oldest_view);
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        self.shared.tables.read().size_bytes
    }

    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn name(&self) -> &'static str {
        "memory"
    }

    crate::engine_without_files!();
}

/// A snapshot of the memory engine that sees the batches numbered up to `at`.
struct MemoryView {
    shared: Arc<Shared>,
    at: u64,
}

impl MemoryView {
    fn open(shared: &Arc<Shared>) -> MemoryView {
        let tables = shared.tables.read();
        let at = tables.last_batch;
        *shared.views.lock().entry(at).or_default() += 1;
        MemoryView { shared: shared.clone(), at }
    }

    fn again(&self) -> MemoryView {
        *self.shared.views.lock().entry(self.at).or_default() += 1;
        MemoryView { shared: self.shared.clone(), at: self.at }
    }
}

impl Drop for MemoryView {
    fn drop(&mut self) {
        let mut views = self.shared.views.lock();
        let count = views.get_mut(&self.at).expect("an open view is counted");
        *count -= 1;
        if *count == 0 {
            views.remove(&self.at);
        }
    }
}

impl KvView for MemoryView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let tables = self.shared.tables.read();
        let values = tables.space(space).get(key);
        Ok(values.and_then(|values| visible(values, self.at)).cloned())
    }

    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs {
        Box::new(MemoryPairs {
            view: self.again(),
            space,
            start: start.map(Bytes::copy_from_slice),
            end: end.map(Bytes::copy_from_slice),
            direction,
            fetched: VecDeque::new(),
            current: None,
            exhausted: false,
        })
    }
}

struct MemoryPairs {
    view: MemoryView,
    space: Space,
    start: Bound<Bytes>,
    end: Bound<Bytes>,
    direction: Direction,
    fetched: VecDeque<(Bytes, Bytes)>,
    /// The pair last returned.
    current: Option<(Bytes, Bytes)>,
    exhausted: bool,
}

fn is_empty_range(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
    }
}

impl MemoryPairs {
    fn fetch(&mut self) {
        let start = self.start.as_ref().map(|key| key.as_ref());
        let end = self.end.as_ref().map(|key| key.as_ref());
        if is_empty_range(start, end) {
            self.exhausted = true;
            return;
        }
        let tables = self.view.shared.tables.read();
        let range = tables.space(self.space).range::<[u8], _>((start, end));
        let at = self.view.at;
        let mut last = None;
        let mut looked_at = 0;
        let mut take = |(key, values): (&Bytes, &Values)| {
            looked_at += 1;
            last = Some(key.clone());
            if let Some(value) = visible(values, at) {
                self.fetched.push_back((key.clone(), value.clone()));
            }
        };
        match self.direction {
            Direction::Ascending => range.take(FETCH).for_each(&mut take),
            Direction::Descending => range.rev().take(FETCH).for_each(&mut take),
        }
        self.exhausted = looked_at < FETCH;
        if let Some(last) = last {
            match self.direction {
                Direction::Ascending => self.start = Bound::Excluded(last),
                Direction::Descending => self.end = Bound::Excluded(last),
            }
        }
    }
}

impl PairStream for MemoryPairs {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        while self.fetched.is_empty() && !self.exhausted {
            self.fetch();
        }
        self.current = self.fetched.pop_front();
        Ok(self.current.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }
}
