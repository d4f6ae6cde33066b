//! The row versions that a write set holds in memory. Open scans share them, and read them in
//! chunks of growing size.
//!
//! A scan must see the versions that existed when it was opened. It ignores the writes of later
//! steps, so these need no special handling. (A step is like a PostgreSQL command id.) Before any
//! other change, such as a rollback or a spill to disk, each affected scan gets a copy of the
//! versions that it has not read yet.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use commit::overlay::Change;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use super::Step;
use super::packed::{Entry, PackedMap};

const FIRST_CHUNK: Threshold = Threshold::new(8, 1..=2);
const LARGEST_CHUNK: Threshold = Threshold::new(1_024, 2..=8);

/// The unread range of a scan.
struct Unread {
    range: Range<Bytes>,
    direction: Direction,
    before: Step,
}

impl Unread {
    /// Takes the next `count` unread changes of the scan. Returns fewer only at the end of its
    /// range.
    fn take(&mut self, keys: &PackedMap, count: usize) -> Vec<Change> {
        let change = |entry: Entry<'_>| {
            entry.visible(self.before).map(|value| (Bytes::copy_from_slice(entry.key), value))
        };
        let changes = keys.range(&self.range.start, Some(&self.range.end)).filter_map(change);
        let chunk: Vec<Change> = match self.direction {
            Direction::Ascending => changes.take(count).collect(),
            Direction::Descending => changes.rev().take(count).collect(),
        };
        if let Some((last, _)) = chunk.last().filter(|_| chunk.len() == count) {
            match self.direction {
                Direction::Ascending => self.range.start = [&last[..], &[0]].concat().into(),
                Direction::Descending => self.range.end = last.clone(),
            }
        }
        chunk
    }
}

#[derive(Default)]
struct Shared {
    keys: PackedMap,
    /// The key range that each open scan has yet to read, by scan number. Every unfinished scan has
    /// an entry either in this map or in `copies`.
    unread: BTreeMap<u64, Unread>,
    copies: BTreeMap<u64, Vec<Change>>,
    opened: u64,
    /// The scans in `unread` see only writes made before this step, so changes at this step or
    /// later do not affect them. Steps are like PostgreSQL's command ids.
    seen_below: Step,
}

#[derive(Default)]
pub struct Memory(Arc<Mutex<Shared>>);

impl Memory {
    pub fn read(&self) -> impl std::ops::Deref<Target = PackedMap> {
        MutexGuard::map(self.0.lock(), |shared| &mut shared.keys)
    }

    /// Locks the map so that the caller can change the versions of `key`, or of any key if `key` is
    /// `None`. The caller may change only versions of step `since` or later. If an open scan would
    /// see the change, this method first gives that scan a copy of the versions that it has not
    /// read yet.
    pub fn change(&self, key: Option<&[u8]>, since: Step) -> MappedMutexGuard<'_, PackedMap> {
        let mut shared = self.0.lock();
        if since < shared.seen_below {
            let Shared { keys, unread, copies, seen_below, .. } = &mut *shared;
            unread.retain(|number, scan| {
                let holds = |key: &[u8]| &scan.range.start[..] <= key && key < &scan.range.end[..];
                let is_affected = since < scan.before && key.is_none_or(holds);
                if is_affected {
                    copies.insert(*number, scan.take(keys, usize::MAX));
                }
                !is_affected
            });
            *seen_below = unread.values().map(|scan| scan.before).max().unwrap_or(0);
        }
        MutexGuard::map(shared, |shared| &mut shared.keys)
    }

    /// Opens a scan that yields the last write of each key in `range`, ignoring the writes of step
    /// `before` and later. Steps are like PostgreSQL's command ids.
    pub fn scan(&self, range: Range<Bytes>, direction: Direction, before: Step) -> Scan {
        let (mut shared, size) = (self.0.lock(), FIRST_CHUNK.get());
        let mut unread = Unread { range, direction, before };
        let chunk = unread.take(&shared.keys, size);
        let rest = (chunk.len() == size).then(|| {
            shared.opened += 1;
            shared.seen_below = shared.seen_below.max(before);
            let number = shared.opened;
            shared.unread.insert(number, unread);
            (Arc::clone(&self.0), number)
        });
        Scan { chunk: chunk.into_iter(), size, rest }
    }
}

pub struct Scan {
    chunk: std::vec::IntoIter<Change>,
    size: usize,
    /// The write set's shared state and this scan's id in it. `None` if no changes follow after
    /// `chunk`.
    rest: Option<(Arc<Mutex<Shared>>, u64)>,
}

impl Iterator for Scan {
    type Item = Change;

    fn next(&mut self) -> Option<Change> {
        if let Some(change) = self.chunk.next() {
            return Some(change);
        }
        let (shared, number) = self.rest.as_ref()?;
        let shared = &mut *shared.lock();
        self.size = (self.size * 2).min(LARGEST_CHUNK.get());
        let chunk = match shared.unread.get_mut(number) {
            Some(unread) => unread.take(&shared.keys, self.size),
            None => shared.copies.remove(number)?,
        };
        if chunk.len() < self.size {
            shared.unread.remove(number);
        }
        self.chunk = chunk.into_iter();
        self.chunk.next()
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        if let Some((shared, number)) = &self.rest {
            let mut shared = shared.lock();
            shared.unread.remove(number);
            shared.copies.remove(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_set::Version;
    use crate::write_set::buffered_write::BufferedWrite;

    #[test]
    fn later_writes_do_not_copy_the_rows_of_an_open_write_set_scan() {
        let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
        let memory = Memory::default();
        let write = |number: u32, step: Step| {
            let version = Version { step, depth: 0, write: BufferedWrite::whole(None, None) };
            memory.change(Some(&key(number)[..]), step).insert(&key(number), version);
        };
        (0..5_000).for_each(|number| write(number, 0));
        for direction in [Direction::Ascending, Direction::Descending] {
            let mut scan = memory.scan(key(0)..key(9_000), direction, 1);
            write(6_000, 1);
            drop(memory.change(None, 1));
            assert_eq!(scan.by_ref().take(20).count(), 20);
            assert!(scan.chunk.len() < 20 && memory.0.lock().copies.is_empty());
            assert_eq!(scan.count(), 4_980);
        }
        drop(memory.scan(key(0)..key(9_000), Direction::Ascending, 1));
        assert!(memory.0.lock().unread.is_empty());
    }
}
