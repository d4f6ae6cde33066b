//! The storage of the plan cache: a map of shared values that is bounded in bytes, and evicts the
//! least recently used ones.

use std::any::Any;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use limits::shared::Mutex;
use protocol::threshold::Threshold;

use crate::governor::counted_map::CountedMap;

const MAXIMUM_BYTES: Threshold = Threshold::new(256 << 20, (256 << 10)..=(2 << 20));
/// The cache takes at most this part of the node's memory.
const MEMORY_DIVISOR: usize = 16;
/// One entry takes at most this part of the cache.
const ENTRY_DIVISOR: usize = 8;
/// The memory of an entry besides its key and what its value has allocated.
const ENTRY_BYTES: usize = 512;
/// The most keys that [`PlanCache::recurs`] remembers.
const MAXIMUM_SEEN: usize = 28_000;

type Value = Arc<dyn Any + Send + Sync>;

struct Entry {
    value: Value,
    bytes: usize,
    /// The cache's `clock` at the last use.
    used_at: AtomicU64,
}

/// The statements, plans and compiled functions that the sessions of a process share.
#[derive(Default)]
pub struct PlanCache {
    entries: CountedMap<Box<[u8]>, Entry>,
    bytes: AtomicUsize,
    /// Counts insertions, so that a hit usually writes nothing.
    clock: AtomicU64,
    evicting: Mutex<()>,
    /// The hashes of the keys that were recently given to [`PlanCache::recurs`].
    seen: Mutex<HashSet<u64>>,
}

fn capacity() -> usize {
    let share = MAXIMUM_BYTES.get().min(limits::Budget::installed().node_bytes / MEMORY_DIVISOR);
    if limits::memory_is_short() { share / 4 } else { share }
}

impl PlanCache {
    /// The value of `key`, if it has the type `T`.
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: &[u8]) -> Option<Arc<T>> {
        let entries = self.entries.held();
        let entry = entries.get(key)?;
        let now = self.clock.load(Ordering::Relaxed);
        if entry.used_at.load(Ordering::Relaxed) != now {
            entry.used_at.store(now, Ordering::Relaxed);
        }
        Arc::clone(&entry.value).downcast().ok()
    }

    /// Whether this was recently asked about the same key. Statements that run only once are many, and
    /// must not fill the cache.
    pub(crate) fn recurs(&self, key: &[u8]) -> bool {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let mut seen = self.seen.lock();
        if seen.len() == MAXIMUM_SEEN {
            seen.clear();
        }
        !limits::uncharged(|| seen.insert(hasher.finish()))
    }

    /// Stores a value for which the running statement has allocated `bytes`. The statement is then
    /// not charged for it. Returns false if the value is too large.
    pub(crate) fn insert(&self, key: &[u8], value: Value, bytes: usize) -> bool {
        self.insert_holding(key, value, (bytes, 0))
    }

    /// As [`PlanCache::insert`]. The second size is that of the shared memory which the value keeps
    /// alive. It counts against the cache's capacity, but never makes a value too large.
    pub(crate) fn insert_holding(&self, key: &[u8], value: Value, sizes: (usize, usize)) -> bool {
        self.insert_within(key, value, sizes, capacity())
    }

    fn insert_within(
        &self,
        key: &[u8],
        value: Value,
        (bytes, held): (usize, usize),
        capacity: usize,
    ) -> bool {
        let largest = capacity / ENTRY_DIVISOR;
        if key.len() + bytes > largest {
            return false;
        }
        limits::release(bytes);
        limits::uncharged(|| {
            let entry = self.counted_entry(value, largest.min(key.len() + bytes + held));
            self.forget(self.entries.held().insert(key.into(), entry));
            self.evict_if_full(capacity);
        });
        true
    }

    /// As [`PlanCache::insert`], but keeps a value that another session has stored meanwhile. Returns
    /// the value to use, so that concurrent callers get the same one.
    pub(crate) fn get_or_insert<T: Any + Send + Sync>(
        &self,
        key: &[u8],
        value: Arc<T>,
        bytes: usize,
    ) -> Arc<T> {
        let capacity = capacity();
        if key.len() + bytes > capacity / ENTRY_DIVISOR {
            return value;
        }
        let stored: Value = limits::uncharged(|| {
            let new = || self.counted_entry(Arc::<T>::clone(&value), key.len() + bytes);
            let stored =
                Arc::clone(&self.entries.held().entry(key.into()).or_insert_with(new).value);
            self.evict_if_full(capacity);
            stored
        });
        let Ok(stored) = stored.downcast::<T>() else { return value };
        if Arc::ptr_eq(&stored, &value) {
            limits::release(bytes);
        }
        stored
    }

    /// A new entry, whose size is added to the cache's.
    fn counted_entry(&self, value: Value, bytes: usize) -> Entry {
        let bytes = ENTRY_BYTES + bytes;
        let used_at = (self.clock.fetch_add(1, Ordering::Relaxed) + 1).into();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Entry { value, bytes, used_at }
    }

    fn evict_if_full(&self, capacity: usize) {
        if self.bytes.load(Ordering::Relaxed) > capacity {
            self.shrink_to(capacity / 8 * 7);
        }
    }

    fn forget(&self, removed: impl IntoIterator<Item = Entry>) {
        for entry in removed {
            self.bytes.fetch_sub(entry.bytes, Ordering::Relaxed);
        }
    }

    fn shrink_to(&self, wanted: usize) {
        let Some(_only) = self.evicting.try_lock() else { return };
        let used_at = |entry: &Entry| entry.used_at.load(Ordering::Relaxed);
        let mut ages: Vec<_> =
            self.entries.held().iter().map(|one| (used_at(&one), one.bytes)).collect();
        ages.sort_unstable_by(|left, right| right.cmp(left));
        let mut kept = 0;
        let is_beyond = |(_, bytes): &(u64, usize)| {
            kept += bytes;
            kept > wanted
        };
        let Some((newest, _)) = ages.into_iter().find(is_beyond) else { return };
        // The values are dropped after the map's locks have been released.
        let mut removed = Vec::new();
        self.entries.held().retain(|_, entry| {
            let is_kept = used_at(entry) > newest;
            if !is_kept {
                self.bytes.fetch_sub(entry.bytes, Ordering::Relaxed);
                removed.push(Arc::clone(&entry.value));
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_cache_stays_within_its_capacity_and_keeps_what_is_used() {
        const CAPACITY: usize = 100_000;
        let cache = PlanCache::default();
        for number in 0..1_000_u32 {
            cache.insert_within(&number.to_be_bytes(), Arc::new(number), (1_000, 0), CAPACITY);
            assert_eq!(cache.get::<u32>(&[0; 4]).as_deref(), Some(&0));
            assert!(cache.bytes.load(Ordering::Relaxed) <= CAPACITY);
        }
        assert!(cache.get::<u32>(&1_u32.to_be_bytes()).is_none());
        assert!(!cache.insert_within(b"large", Arc::new(1_u32), (CAPACITY / 4, 0), CAPACITY));
        assert!(cache.get::<u32>(b"large").is_none());
    }

    #[test]
    fn sessions_that_miss_the_same_key_get_the_first_value() {
        let cache = PlanCache::default();
        for value in 1..=2_u32 {
            assert_eq!(*cache.get_or_insert(b"key", Arc::new(value), 10), 1);
            assert_eq!(cache.bytes.load(Ordering::Relaxed), ENTRY_BYTES + 13);
        }
    }

    #[test]
    fn memory_that_values_keep_alive_counts_against_the_capacity() {
        const CAPACITY: usize = 100_000;
        let cache = PlanCache::default();
        for key in 0..100_u8 {
            assert!(cache.insert_within(&[key], Arc::new(key), (10, CAPACITY / 4), CAPACITY));
        }
        assert!(cache.entries.held().len() <= ENTRY_DIVISOR);
        assert!(cache.get::<u8>(&[99]).is_some());
    }
}
