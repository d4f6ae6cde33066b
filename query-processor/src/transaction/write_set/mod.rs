//! A set of a transaction's writes or locks, with all their versions. They are kept in memory, and
//! spilled to sorted runs when they grow large.
//!
//! Each version records the *step* in which it was made. Step numbers only increase, and a new step
//! begins whenever a statement ends or calls another. So one step number defines which writes a
//! statement or a cursor sees, or where a savepoint is, as with PostgreSQL's command ids.
//!
//! Rows of system tables are never spilled.

mod emptied;
mod memory;
mod run;
mod spilled;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::path::Path;

use bytes::Bytes;
use protocol::key::FIRST_USER_TABLE;
use protocol::storage::{Direction, ReadError};
use protocol::transaction::ConflictClass;
use smallvec::SmallVec;
use types::SqlResult;

use self::emptied::EmptiedRanges;
use self::memory::Memory;
use self::spilled::Spilled;
use crate::services::claim::Claim;
use crate::services::overlay::{Change, Changes, scan_order};
use crate::transaction::buffered_write::BufferedWrite;

/// The memory that a version takes beyond its key and value.
const VERSION_OVERHEAD_BYTES: usize = 256;
const FIRST_USER_KEY: &[u8] = &FIRST_USER_TABLE.to_be_bytes();

pub type Step = u64;

#[derive(Clone, Debug)]
pub struct Version {
    pub step: Step,
    /// The nesting depth of the statement that wrote this version: the number of calling statements
    /// that were suspended while it ran.
    pub depth: u32,
    pub write: BufferedWrite,
}

/// The buffered versions of one key, oldest first. Never empty.
type Versions = SmallVec<[Version; 1]>;

pub fn is_system_key(key: &[u8]) -> bool {
    key < FIRST_USER_KEY
}

/// The in-memory size of either the system rows or the user rows.
#[derive(Clone, Copy, Default)]
pub struct Size {
    /// Bytes of keys and values.
    pub bytes: usize,
    pub versions: usize,
}

impl Size {
    pub fn memory_bytes(self) -> usize {
        self.bytes + self.versions * VERSION_OVERHEAD_BYTES
    }
}

#[derive(Default)]
struct Sizes {
    system: Size,
    user: Size,
}

impl Sizes {
    fn of(&mut self, key: &[u8]) -> &mut Size {
        if is_system_key(key) { &mut self.system } else { &mut self.user }
    }

    fn add(&mut self, key: &[u8], version: &Version) {
        let size = self.of(key);
        size.bytes += key.len() + version.write.value.as_ref().map_or(0, Bytes::len);
        size.versions += 1;
    }

    fn remove(&mut self, key: &[u8], version: &Version) {
        let (size, value) = (self.of(key), version.write.value.as_ref());
        // Use a saturating subtraction, because the value may have been changed in place since its
        // size was counted.
        size.bytes = size.bytes.saturating_sub(key.len() + value.map_or(0, Bytes::len));
        size.versions -= 1;
    }
}

#[derive(Default)]
pub struct WriteSet {
    /// The versions that have not been spilled. They are newer than everything in `spilled`.
    memory: Memory,
    /// The step (like PostgreSQL's command id) and key of each version in memory, in ascending
    /// order of step.
    log: Vec<(Step, Bytes)>,
    sizes: Sizes,
    spilled: Spilled,
    emptied: EmptiedRanges,
}

impl WriteSet {
    pub fn is_empty(&self) -> bool {
        self.memory.read().is_empty() && self.spilled.is_empty()
    }

    pub fn has_spilled(&self) -> bool {
        !self.spilled.is_empty()
    }

    pub fn keys_in_memory(&self) -> usize {
        self.memory.read().len()
    }

    pub fn system_size(&self) -> Size {
        self.sizes.system
    }

    pub fn user_size(&self) -> Size {
        self.sizes.user
    }

    /// Adds a version of `key`. No existing version may have a later `step` (like PostgreSQL's
    /// command id) than the new one.
    pub fn insert(&mut self, key: Bytes, mut version: Version) {
        self.emptied.note_write(&key, version.step, version.write.value.is_none());
        let mut memory = self.memory.change(Some(&key[..]), version.step);
        let versions = memory.entry(key.clone()).or_default();
        let replaced = versions.last().is_some_and(|last| last.step == version.step);
        if let Some(before) = replaced.then(|| versions.pop()).flatten() {
            self.sizes.remove(&key, &before);
            version.write = version.write.after(Some(&before.write));
        }
        self.sizes.add(&key, &version);
        if !replaced {
            self.log.push((version.step, key));
        }
        versions.push(version);
    }

    /// The conflict class of the newest version of `key`. Returns `None` if that version is not in
    /// memory.
    pub fn class_in_memory(&self, key: &[u8]) -> Option<Option<ConflictClass>> {
        Some(self.memory.read().get(key)?.last()?.write.class)
    }

    /// Applies `update` in place to the newest value of `key`. Returns `None` if that value is not
    /// in memory.
    pub fn update<T>(&mut self, key: &[u8], update: impl FnOnce(&mut Bytes) -> T) -> Option<T> {
        let mut memory = self.memory.change(Some(key), 0);
        memory.get_mut(key)?.last_mut()?.write.value.as_mut().map(update)
    }

    /// The last write of `key` before step `before`. Steps are like PostgreSQL's command ids.
    /// `Some(None)` means that the key was deleted.
    pub fn get(&self, key: &[u8], before: Step) -> SqlResult<Option<Option<Bytes>>> {
        if let Some(version) = self.memory.read().get(key).and_then(|all| visible(all, before)) {
            return Ok(Some(version.write.value.clone()));
        }
        if self.spilled.is_empty() {
            return Ok(None);
        }
        let found = self.spilled.find(key, |version| version.step < before)?;
        // Copy the value, so that it does not keep the spill file's whole block in memory.
        Ok(found.map(|version| version.write.value.as_deref().map(Bytes::copy_from_slice)))
    }

    /// Whether `key` was written in step `since` or later, by a statement whose nesting depth
    /// satisfies `is_wanted`. Steps are like PostgreSQL's command ids.
    pub fn was_written(
        &self,
        key: &[u8],
        since: Step,
        is_wanted: impl Fn(u32) -> bool,
    ) -> SqlResult<bool> {
        let decides = |version: &Version| version.step < since || is_wanted(version.depth);
        let memory = self.memory.read();
        let in_memory = memory.get(key).and_then(|all| all.iter().rfind(|one| decides(one)));
        let step = match in_memory {
            Some(version) => Some(version.step),
            None => self.spilled.find(key, decides)?.map(|version| version.step),
        };
        Ok(step.is_some_and(|step| step >= since))
    }

    /// Yields the last write of each key in the range, ignoring the writes of step `before` and
    /// later. Steps are like PostgreSQL's command ids. Later changes of the write set do not affect
    /// the iterator. Returns `None` if the range certainly has no such write.
    pub fn changes(
        &self,
        (start, end): (&Bytes, &Bytes),
        direction: Direction,
        before: Step,
    ) -> Option<Changes> {
        let mut recent = self.memory.scan(start.clone()..end.clone(), direction, before).peekable();
        if self.spilled.is_empty() {
            recent.peek()?;
            return Some(Box::new(recent.map(Ok)));
        }
        let mut older =
            self.spilled.changes((start.clone(), end.clone()), direction, before).peekable();
        if recent.peek().is_none() && older.peek().is_none() {
            return None;
        }
        Some(Box::new(std::iter::from_fn(move || {
            if let Some((key, _)) = recent.peek() {
                older.next_if(|older| older.as_ref().is_ok_and(|(older, _)| older == key));
                let is_later = |(older, _): &Change| scan_order(direction, older, key).is_gt();
                if older.peek().is_none_or(|older| older.as_ref().is_ok_and(is_later)) {
                    return recent.next().map(Ok);
                }
            }
            Some(older.next()?.map_err(|error| ReadError::Filter(Box::new(error))))
        })))
    }

    /// Discards the versions written in `step` (like PostgreSQL's command id) or later.
    pub fn roll_back_to(&mut self, step: Step) {
        let mut memory = self.memory.change(None, step);
        while let Some((_, key)) = self.log.pop_if(|(written_in, _)| *written_in >= step) {
            let Entry::Occupied(mut entry) = memory.entry(key.clone()) else { continue };
            while entry.get().last().is_some_and(|last| last.step >= step) {
                entry.get_mut().pop().inspect(|version| self.sizes.remove(&key, version));
            }
            if entry.get().is_empty() {
                entry.remove();
            }
        }
        self.spilled.roll_back_to(step);
        self.emptied.forget_since(step);
    }

    fn remove(&mut self, key: &[u8]) -> Option<BufferedWrite> {
        let versions = self.memory.change(Some(key), 0).remove(key)?;
        versions.iter().for_each(|version| self.sizes.remove(key, version));
        fold(versions)
    }

    /// Discards the writes of all keys that start with `prefix`. Returns the newest value of each
    /// discarded key that was in memory, in key order.
    pub fn remove_prefix(&mut self, prefix: &[u8]) -> Vec<Bytes> {
        self.emptied.forget_since(0);
        let memory = self.memory.read();
        let from = memory.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let keys: Vec<Bytes> =
            from.map(|(key, _)| key).take_while(|key| key.starts_with(prefix)).cloned().collect();
        drop(memory);
        if !self.spilled.is_empty() {
            self.spilled.discard(&Bytes::copy_from_slice(prefix));
        }
        keys.iter().filter_map(|key| self.remove(key)?.value).collect()
    }

    /// Removes the values that were first written in `step`, and returns them in key order. A key
    /// is removed only if it satisfies `is_wanted` and has no version from an earlier step. `step`
    /// must be the newest step. If this call fails, the caller must roll the step back.
    pub fn take_new(
        &mut self,
        step: Step,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> SqlResult<Vec<(Bytes, Bytes)>> {
        let first = self.log.partition_point(|(written_in, _)| *written_in < step);
        let keys = || self.log[first..].iter().map(|(_, key)| key);
        let Some((low, high)) = keys().min().zip(keys().max()) else { return Ok(Vec::new()) };
        let mut failure = None;
        let is_new = |key: &Bytes, all: &mut Versions| {
            matches!(&all[..], [only] if only.step >= step && only.write.value.is_some())
                && is_wanted(key)
                && matches!(
                    self.spilled.find(key, |_| true).map_err(|error| failure = Some(error)),
                    Ok(None)
                )
        };
        let mut taken = Vec::with_capacity(self.log.len() - first);
        let mut memory = self.memory.change(None, step);
        for (key, mut versions) in memory.extract_if(low.clone()..=high.clone(), is_new) {
            self.sizes.remove(&key, &versions[0]);
            taken.extend(versions[0].write.value.take().map(|value| (key, value)));
        }
        let recent = self.log.split_off(first);
        self.log.extend(recent.into_iter().filter(|(_, key)| memory.contains_key(key)));
        failure.map_or(Ok(taken), Err)
    }

    /// Returns each written key of a system table, with its versions merged into one write.
    pub fn system_writes(&self) -> Vec<(Bytes, BufferedWrite)> {
        let memory = self.memory.read();
        let system = memory.iter().take_while(|(key, _)| is_system_key(key));
        system.filter_map(|(key, versions)| Some((key.clone(), fold(versions.clone())?))).collect()
    }

    /// Moves all user rows to disk. A failure loses no writes.
    pub fn spill(&mut self, directory: &Path) -> SqlResult<()> {
        if self.sizes.user.versions == 0 {
            return Ok(());
        }
        let mut memory = self.memory.change(None, 0);
        let user = memory.range::<[u8], _>((Bound::Included(FIRST_USER_KEY), Bound::Unbounded));
        self.spilled.add(
            directory,
            memory.len(),
            user.map(|(key, versions)| (key, &versions[..])),
        )?;
        drop(memory.split_off(FIRST_USER_KEY));
        drop(memory);
        self.log.retain(|(_, key)| is_system_key(key));
        self.sizes.user = Size::default();
        metrics::counter!("quorate_txn_spills_total").increment(1);
        self.spilled.compact(directory)
    }

    /// Removes the spill files from the write set. Returns each of their keys, in key order, with
    /// its versions merged into one write.
    pub fn take_spilled(&mut self) -> impl Iterator<Item = SqlResult<Claim>> + Send + use<> {
        self.emptied.forget_since(0);
        std::mem::take(&mut self.spilled).claims()
    }

    /// Removes all writes, and returns each key with its versions merged into one write, in key
    /// order. Panics if any writes are spilled.
    pub fn take_all(&mut self) -> impl Iterator<Item = (Bytes, BufferedWrite)> + use<> {
        assert!(self.spilled.is_empty(), "spilled writes are staged before the commit");
        let memory = std::mem::take(&mut *self.memory.change(None, 0));
        (self.log, self.sizes, self.emptied) = Default::default();
        memory.into_iter().filter_map(|(key, versions)| Some((key, fold(versions)?)))
    }
}

fn visible(versions: &Versions, before: Step) -> Option<&Version> {
    versions[..versions.partition_point(|version| version.step < before)].last()
}

fn fold(versions: Versions) -> Option<BufferedWrite> {
    let writes = versions.into_iter().map(|version| version.write);
    writes.reduce(|before, write| write.after(Some(&before)))
}
