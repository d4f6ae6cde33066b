//! The storage of the plan cache: shared values of any type, in a cache that is bounded in bytes.

use std::any::Any;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use limits::shared::Mutex;
use protocol::splitmix::mix;
use protocol::threshold::Threshold;

use crate::services::byte_cache::{ByteCache, share_of_memory};

const MAXIMUM_BYTES: Threshold = Threshold::new(256 << 20, (256 << 10)..=(2 << 20));
/// The cache takes at most this part of the node's memory.
const MEMORY_DIVISOR: usize = 16;
/// One entry takes at most this part of the cache.
const ENTRY_DIVISOR: usize = 8;
/// The most keys that [`PlanCache::recurs`] remembers.
const MAXIMUM_SEEN: usize = 28_000;

type Value = Arc<dyn Any + Send + Sync>;

/// The statements, plans and compiled functions that the sessions of a process share.
#[derive(Default)]
pub struct PlanCache {
    entries: ByteCache<Box<[u8]>, Value>,
    /// The hashes of the keys that were recently given to [`PlanCache::recurs`].
    seen: Mutex<HashSet<u64>>,
}

fn capacity() -> usize {
    share_of_memory(MEMORY_DIVISOR, MAXIMUM_BYTES.get())
}

impl PlanCache {
    /// The value of `key`, if it has the type `T`.
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: &[u8]) -> Option<Arc<T>> {
        self.entries.get(key)?.downcast().ok()
    }

    /// Whether this was recently asked about the same key. Statements that run only once are many, and
    /// must not fill the cache.
    pub(crate) fn recurs(&self, key: &[u8]) -> bool {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let (hash, mut seen) = (hasher.finish(), self.seen.lock());
        if seen.len() >= MAXIMUM_SEEN {
            // Forget an eighth of the keys, and other ones each time.
            seen.retain(|known| !mix(known ^ hash).is_multiple_of(8));
        }
        !limits::uncharged(|| seen.insert(hash))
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
        let bytes = largest.min(key.len() + bytes + held);
        limits::uncharged(|| self.entries.insert(key.into(), value, bytes, capacity));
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
            self.entries.get_or_insert(
                key.into(),
                Arc::<T>::clone(&value),
                key.len() + bytes,
                capacity,
            )
        });
        let Ok(stored) = stored.downcast::<T>() else { return value };
        if Arc::ptr_eq(&stored, &value) {
            limits::release(bytes);
        }
        stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_cache_refuses_a_value_that_would_displace_many_others() {
        const CAPACITY: usize = 100_000;
        let cache = PlanCache::default();
        assert!(!cache.insert_within(b"large", Arc::new(1_u32), (CAPACITY / 4, 0), CAPACITY));
        assert!(cache.get::<u32>(b"large").is_none());
    }

    #[test]
    fn sessions_that_miss_the_same_key_get_the_first_value() {
        let cache = PlanCache::default();
        for value in 1..=2_u32 {
            assert_eq!(*cache.get_or_insert(b"key", Arc::new(value), 10), 1);
        }
    }

    #[test]
    fn memory_that_values_keep_alive_counts_against_the_capacity() {
        const CAPACITY: usize = 100_000;
        let cache = PlanCache::default();
        for key in 0..100_u8 {
            assert!(cache.insert_within(&[key], Arc::new(key), (10, CAPACITY / 4), CAPACITY));
        }
        assert!(cache.entries.keys().len() <= ENTRY_DIVISOR);
        assert!(cache.get::<u8>(&[99]).is_some());
    }
}
