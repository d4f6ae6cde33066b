//! A set of a transaction's writes or locks, with all their versions. They are kept in memory, and
//! spilled to sorted runs when they grow large.
//!
//! Each version records the *step* in which it was made. Step numbers only increase, and a new step
//! begins whenever a statement ends or calls another. So one step number defines which writes a
//! statement or a cursor sees, or where a savepoint is, as with PostgreSQL's command ids.
//!
//! Rows of system tables are never spilled.

pub mod buffered_write;
mod emptied;
mod memory;
mod packed;
mod run;
mod spilled;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use commit::overlay::{Change, Changes, scan_order};
use protocol::key::{FIRST_USER_TABLE, prefix_end};
use protocol::run::{Run, RunBuilder};
use protocol::storage::{Direction, ReadError};
use protocol::transaction::{ConflictClass, RowDelta};
use spill::{FileOwner, TemporaryFile};
use types::SqlResult;

use self::emptied::EmptiedRanges;
use self::memory::Memory;
use self::packed::Entry;
use self::spilled::NextFile;
pub use self::spilled::Spilled;
use crate::write_set::buffered_write::BufferedWrite;

/// The memory that is counted for a version beyond its key and value, including its commit.
const VERSION_OVERHEAD_BYTES: usize = 256;
const FIRST_USER_KEY: &[u8] = &FIRST_USER_TABLE.to_be_bytes();

pub use commit::ahead::Step;

#[derive(Clone, Debug)]
pub struct Version {
    pub step: Step,
    /// The nesting depth of the statement that wrote this version: the number of calling statements
    /// that were suspended while it ran.
    pub depth: u32,
    pub write: BufferedWrite,
}

impl Version {
    fn value_length(&self) -> usize {
        self.write.value.as_ref().map_or(0, Bytes::len)
    }
}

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
    pub fn add(&mut self, key: &[u8], value_length: usize) {
        self.bytes += key.len() + value_length;
        self.versions += 1;
    }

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

    fn add(&mut self, key: &[u8], value_length: usize) {
        self.of(key).add(key, value_length);
    }

    fn remove(&mut self, key: &[u8], value_length: usize) {
        let size = self.of(key);
        // Use a saturating subtraction, because the value may have been changed in place since its
        // size was counted.
        size.bytes = size.bytes.saturating_sub(key.len() + value_length);
        size.versions =
            size.versions.checked_sub(1).expect("a version is counted until it is removed");
    }

    fn remove_entry(&mut self, entry: Entry<'_>) {
        entry.value_lengths(|length| self.remove(entry.key, length));
    }
}

#[derive(Default)]
pub struct WriteSet {
    /// The versions that have not been spilled. They are newer than everything in `spilled`.
    memory: Memory,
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
    pub fn insert(&mut self, key: Bytes, version: Version) {
        self.emptied.note_write(&key, version.step, version.write.value.is_none());
        self.sizes.add(&key, version.value_length());
        if let Some(replaced) = self.memory.change(Some(&key), version.step).insert(&key, version) {
            self.sizes.remove(&key, replaced);
        }
    }

    /// Like [`WriteSet::insert`], for a write that has no conflict class.
    pub fn put(&mut self, key: Bytes, value: Option<Bytes>, step: Step) {
        self.insert(key, Version { step, depth: 0, write: BufferedWrite::whole(value, None) });
    }

    /// The conflict class of the newest version of `key`. Returns `None` if that version is not in
    /// memory.
    pub fn class_in_memory(&self, key: &[u8]) -> Option<Option<ConflictClass>> {
        Some(self.memory.read().get(key)?.newest_class())
    }

    /// Applies `update` in place to the newest value of `key`. Returns `None` if that value is not
    /// in memory.
    pub fn update<T>(&mut self, key: &[u8], update: impl FnOnce(&mut Bytes) -> T) -> Option<T> {
        self.memory.change(Some(key), 0).newest_value_mut(key).map(update)
    }

    /// The last write of `key` before step `before`. Steps are like PostgreSQL's command ids.
    /// `Some(None)` means that the key was deleted.
    pub fn get(&self, key: &[u8], before: Step) -> SqlResult<Option<Option<Bytes>>> {
        if let Some(value) = self.memory.read().get(key).and_then(|entry| entry.visible(before)) {
            return Ok(Some(value));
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
        let decides = |step, depth| step < since || is_wanted(depth);
        let step = match self.memory.read().get(key).and_then(|entry| entry.last_step(decides)) {
            Some(step) => Some(step),
            None => self.spilled.find(key, |one| decides(one.step, one.depth))?.map(|one| one.step),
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
        let discarded = |key: &[u8], length| self.sizes.remove(key, length);
        self.memory.change(None, step).roll_back_to(step, discarded);
        self.spilled.roll_back_to(step);
        self.emptied.forget_since(step);
    }

    /// Discards the writes of all keys that start with `prefix`. Returns the newest value of each
    /// discarded key that was in memory, in key order.
    pub fn remove_prefix(&mut self, prefix: &[u8]) -> Vec<Bytes> {
        self.emptied.forget_since(0);
        if !self.spilled.is_empty() {
            self.spilled.discard(&Bytes::copy_from_slice(prefix));
        }
        let mut values = Vec::new();
        let first =
            self.memory.read().range(prefix, None).next().map(|one| one.key.starts_with(prefix));
        if first == Some(true) {
            self.memory.change(None, 0).remove_if(
                (prefix, prefix_end(prefix).as_deref()),
                0,
                |entry| {
                    self.sizes.remove_entry(entry);
                    values.extend(entry.visible(Step::MAX).flatten());
                    true
                },
            );
        }
        values
    }

    /// Discards the writes of all keys from `start` on.
    pub fn remove_from(&mut self, start: &Bytes) {
        self.emptied.forget_since(0);
        self.spilled.discard_from(start);
        self.memory.change(None, 0).remove_if((&start[..], None), 0, |entry| {
            self.sizes.remove_entry(entry);
            true
        });
    }

    /// Removes the values that were first written in `step`, and returns them in key order, without
    /// conflict classes. A key is removed only if it satisfies `is_wanted` and has no version from
    /// an earlier step. `step` must be the newest step. If this call fails, the caller must roll the
    /// step back.
    pub fn take_new(&mut self, step: Step, is_wanted: impl Fn(&[u8]) -> bool) -> SqlResult<Run> {
        assert!(
            self.memory.read().newest_step() <= step,
            "rows are taken only from the newest step"
        );
        let (mut taken, mut failure) = (RunBuilder::new(), None);
        self.memory.change(None, step).remove_if((&[], None), step, |entry| {
            let Some((written_in, Some(value), _)) = entry.only_write() else { return false };
            let is_new = written_in >= step
                && is_wanted(entry.key)
                && matches!(
                    self.spilled.find(entry.key, |_| true).map_err(|error| failure = Some(error)),
                    Ok(None)
                );
            if is_new {
                self.sizes.remove_entry(entry);
                taken.push(entry.key, Some(value), None);
            }
            is_new
        });
        failure.map_or(Ok(taken.finish()), Err)
    }

    /// Returns each written key of a system table, with its versions merged into one write.
    pub fn system_writes(&self) -> Vec<(Bytes, BufferedWrite)> {
        let memory = self.memory.read();
        let system = memory.range(&[], Some(FIRST_USER_KEY));
        system.map(|entry| (Bytes::copy_from_slice(entry.key), entry.merged())).collect()
    }

    /// Moves all user rows to disk. A failure loses no writes.
    pub fn spill(&mut self, directory: &Path) -> SqlResult<()> {
        self.spill_to(&mut || {
            TemporaryFile::create(directory, FileOwner::Transaction).map(Arc::new)
        })
    }

    /// Like [`WriteSet::spill`], into files that other write sets may share.
    pub fn spill_to(&mut self, next_file: NextFile<'_>) -> SqlResult<()> {
        if self.sizes.user.versions == 0 {
            return Ok(());
        }
        let file = next_file()?;
        let mut memory = self.memory.change(None, 0);
        let user = memory.range(FIRST_USER_KEY, None);
        let user = user.map(|entry| (Bytes::copy_from_slice(entry.key), entry.versions()));
        self.spilled.add(file, memory.len(), user)?;
        memory.remove_if((FIRST_USER_KEY, None), 0, |_| true);
        assert!(memory.len() <= self.sizes.system.versions, "only system rows stay after a spill");
        drop(memory);
        self.sizes.user = Size::default();
        metrics::counter!("quorate_txn_spills_total").increment(1);
        self.spilled.compact(next_file)
    }

    /// Removes the spill files from the write set.
    pub fn take_spilled(&mut self) -> Spilled {
        self.emptied.forget_since(0);
        std::mem::take(&mut self.spilled)
    }

    /// Removes all writes, and returns them in key order, with each key's versions merged into one
    /// write. Panics if any writes are spilled.
    /// Also returns the checked keys that were inserted and deleted again.
    pub fn take_all(&mut self) -> (Run, Vec<RowDelta>, Vec<Bytes>) {
        assert!(self.spilled.is_empty(), "spilled writes are staged before the commit");
        let memory = std::mem::take(&mut *self.memory.change(None, 0));
        let keys = memory.len();
        assert!(
            keys <= self.sizes.user.versions + self.sizes.system.versions,
            "every key counts towards the write set's size"
        );
        let bytes = self.sizes.user.bytes + self.sizes.system.bytes;
        (self.sizes, self.emptied) = Default::default();
        let (mut writes, mut row_deltas) =
            (RunBuilder::with_capacity(memory.len(), bytes), Vec::new());
        let mut deleted_again = Vec::new();
        memory.consume(|entry| {
            if let Some((_, value, class)) = entry.only_write() {
                return writes.push(entry.key, value, class);
            }
            let BufferedWrite { value, class, deltas } = entry.merged();
            let is_insert = |Version { write, .. }: &Version| {
                write.value.is_some() && write.class == Some(ConflictClass::Exclusive)
            };
            if value.is_none() && entry.versions().first().is_some_and(is_insert) {
                deleted_again.push(Bytes::copy_from_slice(entry.key));
            }
            if deltas.is_empty() {
                writes.push(entry.key, value.as_deref(), class);
            } else {
                row_deltas.push(RowDelta { key: Bytes::copy_from_slice(entry.key), deltas });
            }
        });
        let writes = writes.finish();
        assert_eq!(writes.len() + row_deltas.len(), keys, "a commit has one write for each key");
        assert!(writes.is_sorted(), "a commit's writes are in key order");
        (writes, row_deltas, deleted_again)
    }
}
