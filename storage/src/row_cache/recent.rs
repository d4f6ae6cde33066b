//! Caches the newest versions of individual rows that were read recently. This cache is for rows
//! that change too often to be cached as part of a key range (a span).
//!
//! Such a row is read repeatedly: by a transaction that updates it, by storage when it applies that
//! commit, and by the next transaction.
//!
//! Each key maps to one slot. Before a batch writes a cached key, the slot is emptied. After the
//! write, the slot gets the new version. A reader that has read a row from the storage engine fills
//! the slot only if no write batch was in progress from just before that read until now.
//!
//! A cached tombstone may already have been garbage collected in the storage engine. A read at or
//! above the horizon finds no row in either case.

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::{Space, WriteBatch};

/// The maximum size of a cached key and value together. Larger pairs are not cached.
const PAIR_BYTES_MAX: usize = 1 << 10;
/// Sizes the cache of recently read rows: it gets one slot per `CACHE_BYTES_PER_SLOT` bytes of row
/// cache capacity. Even when all slots are full, they add at most a sixteenth to the row cache's
/// memory.
const CACHE_BYTES_PER_SLOT: usize = 16 * PAIR_BYTES_MAX;
const SLOTS_MIN: usize = 16;
const SLOTS_MAX: usize = 1 << 16;

/// The encoded newest version of a key; `None` if the key is absent.
pub type Stored = Option<Bytes>;

type Slot = Mutex<Option<(Box<[u8]>, Stored)>>;

pub struct RecentPairs {
    slots: Box<[Slot]>,
}

/// The keys that were removed from the cache because a batch writes them. Each key is paired with
/// its new version, which is cached after the batch is written.
#[derive(Default)]
pub struct Replacements<'a>(Vec<(&'a [u8], Option<&'a [u8]>)>);

impl RecentPairs {
    pub fn new(cache_bytes: usize) -> RecentPairs {
        let slots = match cache_bytes {
            0 => 0,
            bytes => (bytes / CACHE_BYTES_PER_SLOT).clamp(SLOTS_MIN, SLOTS_MAX),
        };
        RecentPairs { slots: (0..slots).map(|_| Mutex::default()).collect() }
    }

    fn slot(&self, key: &[u8]) -> Option<&Slot> {
        self.slots.get((xxh3_64(key) as usize).checked_rem(self.slots.len())?)
    }

    pub fn get(&self, key: &[u8]) -> Option<Stored> {
        let slot = self.slot(key)?.lock();
        slot.as_ref().filter(|(known, _)| **known == *key).map(|(_, stored)| stored.clone())
    }

    /// Caches the pair if it is small enough and `is_current` returns `true`. `is_current` is
    /// called under the slot's lock.
    pub fn insert(&self, key: &[u8], stored: Option<&[u8]>, is_current: impl FnOnce() -> bool) {
        let is_small = key.len() + stored.map_or(0, <[u8]>::len) <= PAIR_BYTES_MAX;
        let Some(slot) = self.slot(key).filter(|_| is_small) else { return };
        limits::uncharged(|| {
            let mut slot = slot.lock();
            if is_current() {
                *slot = Some((key.into(), stored.map(Bytes::copy_from_slice)));
            }
        });
    }

    /// Removes the keys that `batch` writes from the cache. Returns the new versions of those keys,
    /// to be cached once the batch is written.
    pub fn invalidate<'a>(&self, batch: &'a WriteBatch) -> Replacements<'a> {
        let mut cached = Vec::new();
        for write in batch.writes().filter(|write| write.space == Space::Latest) {
            let Some(slot) = self.slot(write.key) else { break };
            if slot.lock().take_if(|(known, _)| **known == *write.key).is_some() {
                cached.push((write.key, write.value));
            }
        }
        Replacements(cached)
    }

    /// Caches the new versions of the keys that `invalidate` removed. Call it after the batch has
    /// been written. A batch writes each key only once.
    pub fn replace(&self, replacements: Replacements<'_>) {
        for (key, stored) in replacements.0 {
            self.insert(key, stored, || true);
        }
    }

    pub fn clear(&self) {
        self.slots.iter().for_each(|slot| *slot.lock() = None);
    }
}
