//! The newest versions of the keys that one batch writes.

use std::hash::{BuildHasher, RandomState};
use std::ops::Deref;
use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use hashbrown::HashTable;
use protocol::Timestamp;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::BATCH_BYTES;
use crate::engine::{EngineError, KvEngine, Space};
use crate::layout::{LATEST_HEADER_BYTES, split_latest};
use crate::sorted_reads;
use crate::undo::Jumps;

static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

fn hash(key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, *SEED)
}

/// The value of a row version.
#[derive(Clone)]
pub enum Value<'a> {
    /// A value within a transaction.
    Written(&'a [u8]),
    Owned(Bytes),
    /// A value that was [written early](super::early), and is not kept in memory.
    InEngine,
}

impl Deref for Value<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Value::Written(value) => value,
            Value::Owned(value) => value,
            Value::InEngine => unreachable!("a value is reloaded before it is used"),
        }
    }
}

#[derive(Clone)]
pub struct Newest<'a> {
    pub tau: Timestamp,
    pub value: Option<Value<'a>>,
    /// The jumps of the undo record that this version's commit wrote, if that is in this batch.
    pub jumps: Option<Jumps>,
    /// Whether the current batch wrote this version.
    pub changed: bool,
}

impl Newest<'_> {
    pub fn is_in_engine(&self) -> bool {
        matches!(self.value, Some(Value::InEngine))
    }
}

/// The newest version of each key that a batch touches. Each key has a numbered slot, which holds
/// `None` if the key has no version.
#[derive(Default)]
pub struct NewestVersions<'a> {
    /// Each key with its newest version, in the order in which the keys were first used. A large
    /// transaction uses its keys in sorted order.
    versions: Vec<(&'a [u8], Option<Newest<'a>>)>,
    slots: HashTable<usize>,
    /// The position in `versions` just after the key that was looked up last. The next lookup tries
    /// this position first, which avoids hashing when keys arrive in sorted order.
    next: usize,
}

impl<'a> NewestVersions<'a> {
    fn find(&self, key: &[u8]) -> Option<usize> {
        self.slots.find(hash(key), |slot| self.versions[*slot].0 == key).copied()
    }

    fn push(&mut self, key: &'a [u8], stored: Option<Bytes>) -> Result<usize, EngineError> {
        let version = stored.map(|mut stored| {
            let (tau, is_value) =
                split_latest(&stored).map(|(tau, value)| (tau, value.is_some()))?;
            stored.advance(LATEST_HEADER_BYTES);
            let value = is_value.then_some(Value::Owned(stored));
            Ok(Newest { tau, value, jumps: None, changed: false })
        });
        let slot = self.versions.len();
        self.versions.push((key, version.transpose()?));
        self.slots.insert_unique(hash(key), slot, |slot| hash(self.versions[*slot].0));
        Ok(slot)
    }

    /// Reads the newest stored version of each of `keys` from the engine in one sorted pass, so
    /// that later lookups find the versions in memory. It keeps only about [`BATCH_BYTES`] of them.
    pub fn read_ahead(
        &mut self,
        engine: &dyn KvEngine,
        mut keys: Vec<&'a [u8]>,
    ) -> Result<(), EngineError> {
        keys.sort();
        keys.dedup();
        if !self.versions.is_empty() {
            keys.retain(|key| self.find(key).is_none());
        }
        self.next = self.versions.len();
        self.versions.reserve(keys.len());
        self.slots.reserve(keys.len(), |slot| hash(self.versions[*slot].0));
        let (mut unread, mut bytes) = (keys.iter(), 0);
        sorted_reads::visit(engine, &keys, |stored| {
            let key = unread.next().expect("each key is visited once");
            bytes += stored.map_or(0, <[u8]>::len);
            if stored.is_none() || bytes <= BATCH_BYTES.get() {
                self.push(key, stored.map(Bytes::copy_from_slice))?;
            }
            Ok(())
        })
    }

    /// Replaces the [`Value::InEngine`] of `slot` with the value itself.
    pub fn reload(&mut self, engine: &dyn KvEngine, slot: usize) -> Result<(), EngineError> {
        let (key, version) = &mut self.versions[slot];
        let version = version.as_mut().expect("the slot has a version");
        let stored = engine.get(Space::Latest, key)?.unwrap_or_default();
        assert_eq!(split_latest(&stored)?.0, version.tau, "the early write is the newest version");
        version.value = Some(Value::Owned(stored.slice(LATEST_HEADER_BYTES..)));
        Ok(())
    }

    pub fn slot_of(
        &mut self,
        key: &'a [u8],
        read: impl FnOnce() -> Result<Option<Bytes>, EngineError>,
    ) -> Result<usize, EngineError> {
        let is_next = self.versions.get(self.next).is_some_and(|(next, _)| *next == key);
        let slot = match is_next.then_some(self.next).or_else(|| self.find(key)) {
            Some(slot) => slot,
            None => self.push(key, read()?)?,
        };
        self.next = slot + 1;
        Ok(slot)
    }

    pub fn len(&self) -> usize {
        self.versions.len()
    }

    pub fn get(&self, slot: usize) -> Option<&Newest<'a>> {
        self.versions[slot].1.as_ref()
    }

    pub fn take(&mut self, slot: usize) -> Option<Newest<'a>> {
        self.versions[slot].1.take()
    }

    pub fn set(&mut self, slot: usize, version: Newest<'a>) {
        self.versions[slot].1 = Some(version);
    }

    pub fn any_changed(&self, is_wanted: impl Fn(&[u8], Timestamp) -> bool) -> bool {
        self.versions.iter().any(|(key, version)| {
            version.as_ref().is_some_and(|version| version.changed && is_wanted(key, version.tau))
        })
    }

    /// The new versions that this batch must store, in key order.
    pub fn into_changed(mut self) -> impl Iterator<Item = (&'a [u8], Newest<'a>)> {
        self.versions.sort_by_key(|(key, _)| *key);
        let changed = |(key, version): (_, Option<Newest<'a>>)| {
            Some((key, version.filter(|one| one.changed && !one.is_in_engine())?))
        };
        self.versions.into_iter().filter_map(changed)
    }
}
