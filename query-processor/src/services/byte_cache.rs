//! A concurrent cache that is bounded in bytes.
//!
//! A full cache evicts an eighth of its capacity. It ranks the entries by the logarithm of the time
//! since their last use, multiplied by a random factor. Without that factor, clients that use slightly
//! too many entries in turn would never find one.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use limits::shared::Mutex;
use protocol::splitmix::mix;

use crate::governor::counted_map::CountedMap;

/// The memory of an entry besides what its key and its value have allocated.
const ENTRY_BYTES: usize = 512;

struct Entry<V> {
    value: V,
    bytes: usize,
    /// The cache's `clock` at the insertion, which identifies the entry.
    number: u64,
    /// The cache's `clock` at the last use.
    used_at: AtomicU64,
}

/// The newest entry is never evicted, even if it alone exceeds the capacity.
pub struct ByteCache<K, V> {
    entries: CountedMap<K, Entry<V>>,
    bytes: AtomicUsize,
    /// Counts insertions, so that a hit usually writes nothing.
    clock: AtomicU64,
    evicting: Mutex<()>,
}

impl<K: Eq + Hash, V> Default for ByteCache<K, V> {
    fn default() -> Self {
        let (entries, bytes, clock, evicting) = Default::default();
        ByteCache { entries, bytes, clock, evicting }
    }
}

/// The capacity of a cache that takes one part in `divisor` of the node's memory, and at most
/// `bytes_max`.
pub fn share_of_memory(divisor: usize, bytes_max: usize) -> usize {
    let share = bytes_max.min(limits::Budget::installed().node_bytes / divisor);
    if limits::memory_is_short() { share / 4 } else { share }
}

impl<K: Eq + Hash, V: Clone> ByteCache<K, V> {
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let entries = self.entries.held();
        let entry = entries.get(key)?;
        let now = self.clock.load(Ordering::Relaxed);
        if entry.used_at.load(Ordering::Relaxed) != now {
            entry.used_at.store(now, Ordering::Relaxed);
        }
        Some(entry.value.clone())
    }

    /// As [`ByteCache::get`], but does not count as a use.
    pub fn peek(&self, key: &K) -> Option<V> {
        self.entries.held().get(key).map(|entry| entry.value.clone())
    }

    pub fn keys(&self) -> Vec<K>
    where
        K: Clone,
    {
        self.entries.held().iter().map(|entry| entry.key().clone()).collect()
    }

    pub fn insert(&self, key: K, value: V, bytes: usize, capacity: usize) {
        let replaced = self.entries.held().insert(key, self.counted_entry(value, bytes));
        self.forget(replaced);
        self.evict_if_full(capacity);
    }

    /// As [`ByteCache::insert`], but keeps a value that the key has. Returns the key's value.
    pub fn get_or_insert(&self, key: K, value: V, bytes: usize, capacity: usize) -> V {
        let new = || self.counted_entry(value, bytes);
        let stored = self.entries.held().entry(key).or_insert_with(new).value.clone();
        self.evict_if_full(capacity);
        stored
    }

    pub fn remove(&self, key: &K) {
        let removed = self.entries.held().remove(key);
        self.forget(removed.map(|(_, entry)| entry));
    }

    /// A new entry, whose size is added to the cache's.
    fn counted_entry(&self, value: V, bytes: usize) -> Entry<V> {
        let bytes = ENTRY_BYTES + bytes;
        let number = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Entry { value, bytes, number, used_at: number.into() }
    }

    fn forget(&self, removed: Option<Entry<V>>) {
        self.bytes.fetch_sub(removed.map_or(0, |entry| entry.bytes), Ordering::Relaxed);
    }

    fn evict_if_full(&self, capacity: usize) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        if bytes <= capacity {
            return;
        }
        let Some(only) = self.evicting.try_lock() else { return };
        let evicted = self.choose(bytes - capacity / 8 * 7);
        // The values are dropped after the locks have been released.
        let mut removed = Vec::new();
        self.entries.held().retain(|_, entry| {
            let is_evicted = evicted.contains(&entry.number);
            if is_evicted {
                self.bytes.fetch_sub(entry.bytes, Ordering::Relaxed);
                removed.push(entry.value.clone());
            }
            !is_evicted
        });
        drop(only);
    }

    /// The numbers of the entries to evict in order to free `excess` bytes.
    fn choose(&self, mut excess: usize) -> HashSet<u64> {
        let now = self.clock.load(Ordering::Relaxed);
        let rank = |entry: &Entry<V>| {
            let age = now.saturating_sub(entry.used_at.load(Ordering::Relaxed));
            let factor = 1 + (mix(mix(now) ^ entry.number) >> 56);
            (u64::from(u64::BITS - age.leading_zeros()) * factor, entry.number, entry.bytes)
        };
        let mut ranked: Vec<_> = self.entries.held().iter().map(|entry| rank(&entry)).collect();
        ranked.retain(|(_, number, _)| *number < now);
        ranked.sort_unstable();
        let mut chosen = HashSet::new();
        while excess > 0
            && let Some((_, number, bytes)) = ranked.pop()
        {
            chosen.insert(number);
            excess = excess.saturating_sub(bytes);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: usize = 100;
    const CAPACITY: usize = ENTRIES * ENTRY_BYTES;

    #[test]
    fn cache_stays_within_its_capacity_and_keeps_what_is_used() {
        let cache = ByteCache::default();
        for key in 0..2_000 {
            cache.insert(key, key, 0, CAPACITY);
            assert_eq!(cache.get(&0), Some(0));
            assert!(cache.bytes.load(Ordering::Relaxed) <= CAPACITY);
        }
        assert_eq!(cache.get(&1), None);
        cache.keys().iter().for_each(|key| cache.remove(key));
        assert_eq!(cache.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn full_cache_whose_entries_were_all_just_used_keeps_most_of_them() {
        let cache = ByteCache::default();
        (0..ENTRIES).for_each(|key| cache.insert(key, key, 0, CAPACITY));
        assert_eq!((0..ENTRIES).filter_map(|key| cache.get(&key)).count(), ENTRIES);
        cache.insert(ENTRIES, ENTRIES, 0, CAPACITY);
        assert_eq!(cache.keys().len(), ENTRIES * 7 / 8);
    }

    #[test]
    fn slightly_too_many_keys_that_are_used_in_turn_are_often_found() {
        let (cache, uses) = (ByteCache::default(), 50 * ENTRIES);
        let keys = (0..ENTRIES + ENTRIES / 10).cycle().take(uses);
        let missed = keys.filter(|key| cache.get(key).is_none());
        let misses = missed.map(|key| cache.insert(key, key, 0, CAPACITY)).count();
        assert!(misses < uses * 2 / 3, "{misses} of {uses}");
    }

    #[test]
    fn entry_that_exceeds_the_capacity_stays_until_the_next_insertion() {
        let cache = ByteCache::default();
        for key in 0..2 {
            cache.insert(key, key, 2 * CAPACITY, CAPACITY);
            assert_eq!(cache.keys(), [key]);
        }
    }
}
