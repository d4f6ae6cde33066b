//! A packed sequence of writes, whose keys and values are in one shared buffer.
//!
//! The commit request, the decided transaction and the journal entry in memory all share the buffer
//! that the query processor has built.

mod checks;
mod decided;
mod encoding;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

pub use self::checks::{CheckRun, CheckRunBuilder};
pub use self::decided::{DecidedRun, DecidedRunWrite};
use crate::key::FIRST_USER_TABLE;
use crate::transaction::{ConflictClass, Write};

/// One write of a [`Run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RunWrite<'a> {
    pub key: &'a [u8],
    /// The new value; `None` deletes the key.
    pub value: Option<&'a [u8]>,
    /// `None` skips the conflict check.
    pub class: Option<ConflictClass>,
}

/// The position of one write in the buffer. The value follows the key, and the next write follows
/// the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Slot {
    start: usize,
    key_length: u32,
    has_value: bool,
    class: Option<ConflictClass>,
}

/// Equal sequences of writes have equal fields, so equality and hashing can be derived.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Packed {
    buffer: Bytes,
    slots: Vec<Slot>,
    is_unsorted: bool,
}

/// An immutable sequence of writes. A clone shares the buffer.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Run(Arc<Packed>);

impl Run {
    #[inline]
    pub fn len(&self) -> usize {
        self.0.slots.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.slots.is_empty()
    }

    /// The total size of the keys and values, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.buffer.len()
    }

    /// Whether the keys are strictly ascending.
    pub fn is_sorted(&self) -> bool {
        !self.0.is_unsorted
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<RunWrite<'_>> {
        let Packed { buffer, slots, .. } = &*self.0;
        let slot = slots.get(index)?;
        let key_end = slot.start + slot.key_length as usize;
        let end = slots.get(index + 1).map_or(buffer.len(), |next| next.start);
        Some(RunWrite {
            key: &buffer[slot.start..key_end],
            value: slot.has_value.then(|| &buffer[key_end..end]),
            class: slot.class,
        })
    }

    pub fn iter(&self) -> Iter<'_> {
        Iter { run: self, indexes: 0..self.len() }
    }

    /// The writes to system tables. In a sorted run, the other writes are not visited.
    pub fn system_writes(&self) -> impl Iterator<Item = RunWrite<'_>> {
        const END: [u8; 4] = FIRST_USER_TABLE.to_be_bytes();
        let is_system = |write: &RunWrite<'_>| write.key < &END[..];
        let is_sorted = self.is_sorted();
        self.iter().take_while(move |write| !is_sorted || is_system(write)).filter(is_system)
    }

    /// Finds `key` like `slice::binary_search`. The run must be sorted.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        debug_assert!(self.is_sorted());
        let Packed { buffer, slots, .. } = &*self.0;
        slots.binary_search_by(|slot| buffer[slot.start..][..slot.key_length as usize].cmp(key))
    }

    /// Adds one write, by copying the buffer once. A sorted run that lacks the key stays sorted. In
    /// any other run, the write becomes the last one.
    pub fn insert(&mut self, write: &Write) {
        let position = self.is_sorted().then(|| self.search(&write.key).err()).flatten();
        let position = position.unwrap_or(self.len());
        let value = write.value.as_deref();
        let bytes = self.size_bytes() + write.key.len() + value.map_or(0, <[u8]>::len);
        let mut builder = RunBuilder::with_capacity(self.len() + 1, bytes);
        builder.extend(self.iter().take(position));
        builder.push(&write.key, value, write.class);
        builder.extend(self.iter().skip(position));
        *self = builder.finish();
    }

    /// Returns `part`, which must be a key or value borrowed from this run, without copying it. The
    /// result keeps the whole buffer allocated.
    pub fn share(&self, part: &[u8]) -> Bytes {
        self.0.buffer.slice_ref(part)
    }

    /// Returns a builder that starts with this run's writes. The buffer is copied only if it is
    /// shared.
    pub fn into_builder(self) -> RunBuilder {
        let Packed { buffer, slots, is_unsorted } = Arc::unwrap_or_clone(self.0);
        RunBuilder { buffer: buffer.into(), slots, is_unsorted }
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl From<Vec<Write>> for Run {
    fn from(writes: Vec<Write>) -> Run {
        let size = |write: &Write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        let mut builder = RunBuilder::with_capacity(writes.len(), writes.iter().map(size).sum());
        for write in &writes {
            builder.push(&write.key, write.value.as_deref(), write.class);
        }
        builder.finish()
    }
}

impl FromIterator<Write> for Run {
    fn from_iter<I: IntoIterator<Item = Write>>(writes: I) -> Run {
        let mut builder = RunBuilder::new();
        for write in writes {
            builder.push(&write.key, write.value.as_deref(), write.class);
        }
        builder.finish()
    }
}

impl<'a> FromIterator<RunWrite<'a>> for Run {
    fn from_iter<I: IntoIterator<Item = RunWrite<'a>>>(writes: I) -> Run {
        let mut builder = RunBuilder::new();
        builder.extend(writes);
        builder.finish()
    }
}

impl<'a> IntoIterator for &'a Run {
    type Item = RunWrite<'a>;
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

/// An iterator over the writes of a [`Run`].
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    run: &'a Run,
    indexes: Range<usize>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = RunWrite<'a>;

    #[inline]
    fn next(&mut self) -> Option<RunWrite<'a>> {
        self.run.get(self.indexes.next()?)
    }

    fn nth(&mut self, skipped: usize) -> Option<RunWrite<'a>> {
        self.run.get(self.indexes.nth(skipped)?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }
}

impl<'a> DoubleEndedIterator for Iter<'a> {
    fn next_back(&mut self) -> Option<RunWrite<'a>> {
        self.run.get(self.indexes.next_back()?)
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// Builds a [`Run`] by appending writes.
#[derive(Clone, Debug, Default)]
pub struct RunBuilder {
    buffer: Vec<u8>,
    slots: Vec<Slot>,
    is_unsorted: bool,
}

impl RunBuilder {
    pub fn new() -> RunBuilder {
        RunBuilder::default()
    }

    /// Reserves room for `writes` writes whose keys and values have `bytes` bytes in total.
    pub fn with_capacity(writes: usize, bytes: usize) -> RunBuilder {
        RunBuilder {
            buffer: Vec::with_capacity(bytes),
            slots: Vec::with_capacity(writes),
            is_unsorted: false,
        }
    }

    #[inline]
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>, class: Option<ConflictClass>) {
        self.is_unsorted = self.is_unsorted || self.last_key().is_some_and(|last| last >= key);
        self.slots.push(Slot {
            start: self.buffer.len(),
            key_length: u32::try_from(key.len()).expect("a key is shorter than 4 GiB"),
            has_value: value.is_some(),
            class,
        });
        let value = value.unwrap_or_default();
        let bytes = key.len() + value.len();
        if self.buffer.capacity() - self.buffer.len() < bytes {
            // Without the extra room, a small write after a huge one would double the buffer.
            self.buffer.reserve(bytes + bytes / 16);
        }
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
    }

    /// The key that was pushed last.
    #[inline]
    pub fn last_key(&self) -> Option<&[u8]> {
        let slot = self.slots.last()?;
        Some(&self.buffer[slot.start..slot.start + slot.key_length as usize])
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The total size of the keys and values, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.buffer.len()
    }

    pub fn finish(self) -> Run {
        let RunBuilder { buffer, slots, is_unsorted } = self;
        Run(Arc::new(Packed { buffer: buffer.into(), slots, is_unsorted }))
    }
}

impl<'a> Extend<RunWrite<'a>> for RunBuilder {
    fn extend<I: IntoIterator<Item = RunWrite<'a>>>(&mut self, writes: I) {
        for write in writes {
            self.push(write.key, write.value, write.class);
        }
    }
}
