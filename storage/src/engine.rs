//! The ordered key-value engine below MVCC: a small trait with four implementations.
//!
//! [`disk::DiskEngine`] is an LSM tree and [`memory::MemoryEngine`] a map. [`paged::PagedEngine`]
//! packs the pairs into pages, which it stores in one of those two. All three pass the suite in
//! `conformance`. [`overlay::OverlayEngine`] layers an engine over the base of a clone.

#[cfg(test)]
pub mod conformance;
pub mod corruption;
pub mod disk;
mod long_keys;
pub mod memory;
pub mod overlay;
pub mod paged;

use std::io::{self, Read};
use std::ops::Bound;

use bytes::Bytes;
use lsm_tree::Slice;
use protocol::Timestamp;
use protocol::storage::{Direction, ExpectedReads};
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};

/// A separate ordered key space, like a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Space {
    /// The applied positions and other metadata.
    Meta = 1,
    /// The newest version of each key.
    Latest = 2,
    /// Superseded versions, ordered by row. They are read and removed, but never added.
    History = 3,
    /// The garbage collection queue, ordered by timestamp.
    Garbage = 4,
    /// Transaction id → commit timestamp.
    Outcomes = 5,
    /// Ids of committed transactions, ordered by commit timestamp. Garbage collection finds expired
    /// entries of `Outcomes` here if their ids do not tell their time.
    OutcomeTimes = 6,
    /// Superseded versions, ordered by the commit that superseded them.
    Undo = 7,
    /// The records of a [`paged::PagedEngine`]. This space exists only in its base engine.
    Pages = 8,
    /// The writes to key ranges that a bad block has made unreadable. Only a [`paged::PagedEngine`] has it.
    Aside = 9,
}

impl Space {
    /// The key spaces of MVCC storage.
    pub const ALL: [Space; 7] = [
        Space::Meta,
        Space::Latest,
        Space::History,
        Space::Garbage,
        Space::Outcomes,
        Space::OutcomeTimes,
        Space::Undo,
    ];
    /// The number of key spaces of all kinds.
    const COUNT: usize = Space::Aside.index() + 1;

    /// The key spaces that a paged engine has trees for.
    fn paged() -> impl DoubleEndedIterator<Item = Space> {
        Space::ALL.into_iter().chain([Space::Aside])
    }

    /// The member of [`Space::ALL`] that is stored as `byte`.
    pub(crate) fn from_byte(byte: u8) -> Option<Space> {
        Space::ALL.into_iter().find(|space| *space as u8 == byte)
    }

    const fn index(self) -> usize {
        self as usize - 1
    }
}

/// The keys of `space` from `start` up to `end`, exclusive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    pub space: Space,
    pub start: Bytes,
    pub end: Option<Bytes>,
}

impl KeyRange {
    pub fn all(space: Space) -> KeyRange {
        KeyRange { space, start: Bytes::new(), end: None }
    }

    /// The range of one row.
    pub(crate) fn of_row(key: &[u8]) -> KeyRange {
        KeyRange::all(Space::Latest).within(key, Some(&[key, &[0]].concat()))
    }

    pub fn overlaps(&self, other: &KeyRange) -> bool {
        let start = std::cmp::max(&self.start, &other.start);
        self.space == other.space && self.contains(start) && other.contains(start)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.end.as_ref().is_none_or(|end| *key < end[..])
    }

    pub fn is_empty(&self) -> bool {
        !self.contains(&self.start)
    }

    /// The keys that are also in `start..end`.
    pub fn within(self, start: &[u8], end: Option<&[u8]>) -> KeyRange {
        let start = self.start.max(Bytes::copy_from_slice(start));
        let end = self.end.into_iter().chain(end.map(Bytes::copy_from_slice)).min();
        KeyRange { space: self.space, start, end }
    }

    pub fn pairs(&self, view: &dyn KvView) -> Pairs {
        let end = self.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        view.range(self.space, Bound::Included(&self.start), end, Direction::Ascending)
    }
}

/// Converts bounds to an inclusive start and an exclusive end, which is `None` if there is no end.
pub(crate) fn half_open((start, end): (Bound<&[u8]>, Bound<&[u8]>)) -> (Vec<u8>, Option<Vec<u8>>) {
    let start = match start {
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => [key, &[0]].concat(),
        Bound::Unbounded => Vec::new(),
    };
    let end = match end {
        Bound::Included(key) => Some([key, &[0]].concat()),
        Bound::Excluded(key) => Some(key.to_vec()),
        Bound::Unbounded => None,
    };
    (start, end)
}

/// A failed engine operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// The disk is full. Nothing was written, reads still work, and the write can be retried
    /// (53100).
    #[error("disk full: {free_bytes} bytes free, {needed_bytes} needed")]
    Full { free_bytes: u64, needed_bytes: u64 },
    /// Another process has the files open.
    #[error("storage is in use by another process")]
    Locked,
    /// This storage is a clone, and the read-only base that holds its unchanged rows cannot be read
    /// right now. Nothing was written, and the operation can be retried later.
    #[error("{0}")]
    Unavailable(String),
    /// The stored data is invalid. The process must exit.
    #[error("storage is corrupt: {0}")]
    Corrupt(String),
    /// A block of the file with the id `file` cannot be read. Nothing was written, and the operation
    /// can be retried after a [repair](crate::repair).
    #[error("storage is corrupt: {reason}")]
    BadBlock { file: u64, reason: String },
    /// The engine accepts no more writes. The process must restart; the journals redeliver the lost
    /// transactions.
    #[error("storage engine failed: {0}")]
    Fatal(String),
}

impl EngineError {
    /// The error of a read that needs what a bad block held, and did not read that block itself.
    pub(crate) fn lost() -> EngineError {
        let reason = "the data is in a bad block".to_owned();
        EngineError::BadBlock { file: u64::MAX, reason }
    }

    /// For `or_else`: ignores a bad block, and passes any other error on.
    pub(crate) fn unless_bad_block<T: Default>(self) -> Result<T, EngineError> {
        if matches!(self, EngineError::BadBlock { .. }) { Ok(T::default()) } else { Err(self) }
    }

    /// Whether the operation can succeed later in this process.
    pub(crate) fn is_temporary(&self) -> bool {
        use EngineError::{BadBlock, Full, Unavailable};
        matches!(self, Full { .. } | Unavailable(_) | BadBlock { .. })
    }

    /// For `or_else`: ignores a full disk, and passes any other error on.
    pub(crate) fn unless_full<T: Default>(self) -> Result<T, EngineError> {
        if matches!(self, EngineError::Full { .. }) { Ok(T::default()) } else { Err(self) }
    }
}

/// A value of this size has an allocation of its own, which batches, memtables and files pass on without
/// a copy.
pub(crate) const SHARED_VALUE_BYTES: Threshold = Threshold::new(256 << 10, 64..=4_096);

/// An atomic set of writes. Keys and all but the shared values are stored contiguously in one buffer.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    bytes: Vec<u8>,
    shared: Vec<Slice>,
    shared_bytes: usize,
    writes: Vec<PlacedWrite>,
}

#[derive(Clone, Copy, Debug)]
struct PlacedWrite {
    space: Space,
    /// The key's offset. The preceding byte identifies its space.
    start: usize,
    key_bytes: u32,
    value: PlacedValue,
}

#[derive(Clone, Copy, Debug)]
enum PlacedValue {
    Removal,
    /// The size of the value, which follows the key.
    Inline(u32),
    /// An index into `WriteBatch::shared`.
    Shared(u32),
}

/// One write of a batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchWrite<'a> {
    pub space: Space,
    pub key: &'a [u8],
    /// The key prefixed by its space's byte, for engines that keep all spaces in one tree.
    pub spaced_key: &'a [u8],
    pub value: Option<&'a [u8]>,
    /// The allocation of `value`, if it has its own.
    shared: Option<&'a Slice>,
}

impl WriteBatch {
    pub fn new() -> WriteBatch {
        WriteBatch::default()
    }

    /// Reserves capacity for `writes` more writes, with `bytes` of keys and values in total.
    pub fn reserve(&mut self, writes: usize, bytes: usize) {
        self.writes.reserve(writes);
        self.bytes.reserve(writes + bytes);
    }

    /// Removes all writes. The batch keeps its memory, unless that is far more than `usual_bytes`.
    pub fn clear(&mut self, usual_bytes: usize) {
        self.writes.clear();
        self.bytes.clear();
        self.shared.clear();
        self.shared_bytes = 0;
        if self.bytes.capacity() / 4 > usual_bytes {
            self.bytes = Vec::new();
        }
    }

    /// Adds a write of `key` to the batch. The value is the concatenation of `parts`.
    pub fn put(&mut self, space: Space, key: &[u8], parts: &[&[u8]]) {
        self.put_prefixed(space, &[], key, parts);
    }

    /// Like [`WriteBatch::put`], for the key that consists of `prefix` and `key`.
    pub fn put_prefixed(&mut self, space: Space, prefix: &[u8], key: &[u8], parts: &[&[u8]]) {
        let value_bytes: usize = parts.iter().map(|part| part.len()).sum();
        if value_bytes >= SHARED_VALUE_BYTES.get() {
            return self.put_shared(space, (prefix, key), concatenate(parts, value_bytes));
        }
        let (start, key_bytes) = self.place_key(space, prefix, key);
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        let value = PlacedValue::Inline(self.bytes_since(start + key_bytes as usize));
        self.writes.push(PlacedWrite { space, start, key_bytes, value });
    }

    fn put_shared(&mut self, space: Space, (prefix, key): (&[u8], &[u8]), shared: Slice) {
        let (start, key_bytes) = self.place_key(space, prefix, key);
        let value = PlacedValue::Shared(self.shared.len() as u32);
        self.shared_bytes += shared.len();
        self.shared.push(shared);
        self.writes.push(PlacedWrite { space, start, key_bytes, value });
    }

    pub fn remove(&mut self, space: Space, key: &[u8]) {
        let (start, key_bytes) = self.place_key(space, &[], key);
        self.writes.push(PlacedWrite { space, start, key_bytes, value: PlacedValue::Removal });
    }

    fn place_key(&mut self, space: Space, prefix: &[u8], key: &[u8]) -> (usize, u32) {
        self.bytes.push(space as u8);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(prefix);
        self.bytes.extend_from_slice(key);
        (start, self.bytes_since(start))
    }

    /// The size of a key or a value. The batch itself has no such limit.
    fn bytes_since(&self, start: usize) -> u32 {
        u32::try_from(self.bytes.len() - start).expect("a row fits into a journal entry")
    }

    /// Adds the writes of `later`.
    pub fn append(&mut self, later: &WriteBatch) {
        self.reserve(later.len(), later.bytes.len());
        for write in later.writes() {
            match (write.shared, write.value) {
                (Some(shared), _) => self.put_shared(write.space, (&[], write.key), shared.clone()),
                (None, Some(value)) => self.put(write.space, write.key, &[value]),
                (None, None) => self.remove(write.space, write.key),
            }
        }
    }

    pub fn writes(&self) -> impl Iterator<Item = BatchWrite<'_>> {
        self.writes.iter().map(|placed| {
            let (start, key_end) = (placed.start, placed.start + placed.key_bytes as usize);
            let (value, shared) = match placed.value {
                PlacedValue::Removal => (None, None),
                PlacedValue::Inline(bytes) => {
                    (Some(&self.bytes[key_end..][..bytes as usize]), None)
                }
                PlacedValue::Shared(index) => {
                    let shared = &self.shared[index as usize];
                    (Some(&shared[..]), Some(shared))
                }
            };
            BatchWrite {
                space: placed.space,
                key: &self.bytes[start..key_end],
                spaced_key: &self.bytes[start - 1..key_end],
                value,
                shared,
            }
        })
    }

    pub fn len(&self) -> usize {
        self.writes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.len() + self.shared_bytes
    }

    /// Whether a shared value has more than `bytes`.
    fn has_value_above(&self, bytes: usize) -> bool {
        self.shared.iter().any(|value| value.len() > bytes)
    }
}

/// Copies `parts`, which have `bytes` in total, into the type in which the LSM tree takes values.
fn concatenate(parts: &[&[u8]], bytes: usize) -> Slice {
    let empty: Box<dyn Read + '_> = Box::new(io::empty());
    let mut all = parts.iter().fold(empty, |all, part| Box::new(all.chain(*part)));
    Slice::from_reader(&mut all, bytes).expect("the parts have that size")
}

/// Receives the parts of one atomic write.
pub type PartSink<'a> = &'a mut dyn FnMut(&WriteBatch) -> Result<(), EngineError>;
/// Passes the parts of one atomic write to its argument, in order.
pub type PartSource<'a> = &'a mut dyn FnMut(PartSink<'_>) -> Result<(), EngineError>;

/// Receives the value of one key after another, or `None` for a key that has none.
pub type ValueSink<'a> = &'a mut dyn FnMut(Option<&[u8]>) -> Result<(), EngineError>;

/// A key and its value, valid until the stream's next call.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// An ordered stream of borrowed keys and values. Skipping a pair copies nothing.
pub trait PairStream: Send {
    /// Returns the next key and value, or `None` at the end of the stream. An error also ends the
    /// stream.
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError>;

    /// After an error, the keys that could not be read, if the stream knows them. It has returned all
    /// pairs before them.
    fn unread(&self) -> Option<KeyRange> {
        None
    }
}

pub type Pairs = Box<dyn PairStream>;

/// A snapshot of the engine. It does not see later writes.
pub trait KvView: Send + Sync {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The pairs between two bounds. The stream may outlive the view, and buffers a bounded number
    /// of pairs.
    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs;

    /// The pairs of `Latest` in `start..end`, for a read at `tau`. The stream may omit the rows that
    /// were deleted at or before `tau`.
    fn live_range(&self, start: &[u8], end: &[u8], direction: Direction, _tau: Timestamp) -> Pairs {
        self.range(Space::Latest, Bound::Included(start), Bound::Excluded(end), direction)
    }
}

/// An ordered key-value engine.
///
/// Contract: one writer at a time, any number of readers. A batch is atomic over all spaces for
/// crashes: after a crash the engine holds a prefix of the batches written, at least up to the last
/// `persist`. In a batch a later write to a key wins.
///
/// `get`, and a view that is opened while a batch is being written, may see that batch's writes
/// appear one by one, in their order. Two rules follow:
///
/// - A batch stores a superseded version before it replaces that version in `Latest`, and readers
///   look in `Latest` first. A read at a timestamp below the batch then finds its version.
/// - A reader that needs whole batches, such as a copy, opens its view while no batch is being
///   written.
pub trait KvEngine: Send + Sync + 'static {
    /// Returns the current value of `key`. Keys and values may be empty.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Like `get`, for several keys. The values are returned in the order of `keys`.
    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        keys.iter().map(|key| self.get(space, key)).collect()
    }

    /// Lends the values of `keys`, which must ascend, to `found`, which may read the engine. Returns
    /// `false`, and reads nothing, unless the engine can share work between neighbouring keys.
    fn get_ascending(
        &self,
        _space: Space,
        _keys: &[&[u8]],
        _found: ValueSink<'_>,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// See [`protocol::storage::ReadStorage::load_pages`].
    fn load_pages(&self, _reads: ExpectedReads<'_>) {}

    /// A snapshot of the current state, retained while the view or one of its streams exists.
    fn view(&self) -> Box<dyn KvView>;

    /// Writes the batch atomically. The batch is not guaranteed to be durable until `persist` is
    /// called.
    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError>;

    /// Like `write`, for one batch that `source` produces in parts. `source` is called once, and may read
    /// the engine. An engine on disk keeps only a bounded part of the batch in memory.
    fn write_parts(&self, source: PartSource<'_>) -> Result<(), EngineError> {
        let mut batch = WriteBatch::new();
        source(&mut |part| {
            batch.append(part);
            Ok(())
        })?;
        self.write(&batch)
    }

    /// Returns when all batches written before the call survive a loss of power.
    fn persist(&self) -> Result<(), EngineError>;

    /// Fails with [`EngineError::Full`] if the engine would now refuse a batch of `bytes`.
    fn check_space(&self, bytes: u64) -> Result<(), EngineError>;

    /// Whether so many writes are buffered in memory that `persist` should be called without delay.
    fn should_persist(&self) -> bool {
        false
    }

    /// About how much memory the changes take that the next `persist` will store in pages.
    fn dirty_bytes(&self) -> u64 {
        0
    }

    /// A counter that rises while a checkpoint advances. Reading it takes no lock.
    fn checkpoint_steps(&self) -> u64 {
        0
    }

    /// The memory of the pages that the last batch made dirty, as a percentage of the cache.
    fn dirtied_percent(&self) -> usize {
        0
    }

    /// Starts to store the pairs in pages, if the engine can. This cannot be undone.
    /// `compact` converts the existing pairs.
    fn enable_pages(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Whether [`KvEngine::enable_pages`] has taken effect.
    fn has_pages(&self) -> bool {
        false
    }

    /// Drops the pairs in `start..end` that can be dropped cheaply, such as whole files or pages.
    /// Returns about how many pairs the dropped pages had. The call may be slow, and may run
    /// concurrently with the writer.
    ///
    /// With pages, the drop becomes durable like a batch. Otherwise it is durable at once, and older
    /// values of the dropped keys may reappear.
    fn drop_files(&self, _space: Space, _start: &[u8], _end: &[u8]) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// Whether flushes or compactions are so far behind that further large batches would stall all
    /// writes.
    fn is_congested(&self) -> bool {
        false
    }

    /// Continues deferred work, such as the conversion. Returns whether it should be called again soon.
    /// It may run concurrently with the writer.
    fn compact(&self) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Frees the space of all removed and replaced pairs now. Stops early if `proceed` returns `false`.
    /// The call may be slow, and may run concurrently with the writer.
    fn reclaim(&self, _proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        Ok(())
    }

    /// Bytes in use, on disk and in buffers.
    fn approximate_bytes(&self) -> u64;

    /// Bytes that may still be written; `None` if there is no such limit.
    fn free_bytes(&self) -> Option<u64>;

    /// For a repair: the LSM tree that this engine is, or in which it stores its pages.
    fn as_disk(&self) -> Option<&disk::DiskEngine> {
        None
    }

    /// For a repair: the engine itself, if it is the paged one.
    fn as_paged(&self) -> Option<&paged::PagedEngine> {
        None
    }

    /// Fails once a misplaced block has been found, because any pair may then be wrong.
    fn check_trusted(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// The first damage that cannot be repaired from other nodes. Intact blocks can still be read.
    fn corruption(&self) -> Option<String>;

    /// Verifies the checksums of the engine's files, if it has files. Calls `proceed` with the size
    /// of each piece that it reads, and stops if `proceed` returns `false`.
    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError>;

    /// Verifies the files that `range` was read from, before its pairs are sent to another node.
    fn verify_range(&self, _range: &KeyRange) -> Result<(), EngineError> {
        Ok(())
    }

    /// A name for logs and metrics.
    fn name(&self) -> &'static str;
}
