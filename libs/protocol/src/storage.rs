//! Snapshot reads: the interface between query processors and storage replicas.

use std::cmp::Ordering;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::journal::BoxFuture;
use crate::pushdown::{Columns, Pushdown, RangeReads, RangeRows};
use crate::threshold::Threshold;
use crate::time::Timestamp;

/// Why a read did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The versions at this timestamp have been garbage collected (54000).
    #[error("versions before {oldest} have been garbage collected")]
    TooOld { oldest: Timestamp },
    /// The replica's watermark has not reached the timestamp.
    #[error("replica is complete up to {watermark} only")]
    NotYet { watermark: Timestamp },
    /// The pushed-down filter failed on a row with this error.
    #[error("{0}")]
    Filter(Box<dyn Error + Send + Sync>),
    /// Stored data is corrupt. The process must stop.
    #[error("storage is corrupt: {0}")]
    Corrupt(String),
    #[error("storage engine: {0}")]
    Engine(String),
    /// The rows are on other nodes, none of which answers (57P03).
    #[error("no storage replica is reachable ({0}); see quorate node ls")]
    Unreachable(String),
    /// This replica does not hold the rows at the timestamp. Another one may (57P03).
    #[error("this node does not hold the requested rows")]
    NotHeld,
}

/// A row as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    pub key: Bytes,
    pub value: Bytes,
}

/// A filter and projection that is pushed down to storage.
pub trait RowFilter: Send + Sync {
    /// Decides whether to drop the row, keep it, or replace its value with a projection.
    fn apply(&self, key: &[u8], value: &[u8]) -> Result<Filtered, Box<dyn Error + Send + Sync>>;

    /// Simple column comparisons that the filter implies: a row that passes the filter passes all
    /// of them. Unlike the filter itself, they can be sent to another node.
    fn column_tests(&self) -> Vec<ColumnTest> {
        Vec::new()
    }
}

/// Compares a stored column with each of `values`. A row passes if any comparison has an accepted
/// result. A NULL column never passes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnTest {
    /// The column's position in the stored row.
    pub column: usize,
    pub type_oid: u32,
    /// Which comparison results pass, in this order: the column is less than, equal to, or greater
    /// than the constant.
    pub accepted: [bool; 3],
    /// The constants to compare the column with, in the format of `encoding::write_datum`.
    pub values: Vec<Vec<u8>>,
}

impl ColumnTest {
    pub fn accepts(&self, order: Ordering) -> bool {
        self.accepted[(order as isize + 1) as usize]
    }
}

/// The result of a [`RowFilter`] for one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filtered {
    Drop,
    Keep,
    Replace(Bytes),
}

/// A request to scan one key range at a snapshot.
#[derive(Clone)]
pub struct ScanRequest {
    /// The start of the key range, inclusive.
    pub start: Bytes,
    /// The end of the key range, exclusive.
    pub end: Bytes,
    pub tau: Timestamp,
    pub direction: Direction,
    pub filter: Option<Arc<dyn RowFilter>>,
    /// The most rows to return, after filtering.
    pub limit: Option<u64>,
}

/// The key order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    Ascending,
    Descending,
}

/// A callback that borrows the key and value of each scanned row.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), Box<dyn Error + Send + Sync>>;

/// What one call of [`ScanCursor::visit`] has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visited {
    /// Whether the scanned range may have more rows.
    pub more: bool,
    /// Rows examined, including those that the filter dropped.
    pub looked_at: usize,
}

/// An open scan. Holds a bounded number of rows at a time.
pub trait ScanCursor: Send {
    /// Appends up to `limit` rows to `rows`. Returns `false` when the range is exhausted, even if
    /// it has appended rows.
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError>;

    /// Reads rows like [`ScanCursor::next_batch`], but passes each one to `visitor` by reference
    /// instead of copying it. An implementation may return before `limit` is reached if the scan's
    /// filter has dropped many rows. The visitor's errors become [`ReadError::Filter`].
    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let mut rows = Vec::new();
        let more = self.next_batch(&mut rows, limit)?;
        for row in &rows {
            visitor(&row.key, &row.value).map_err(ReadError::Filter)?;
        }
        Ok(Visited { more, looked_at: rows.len() })
    }

    /// The last key examined by a [`ScanCursor::visit`] that has left more rows, even if the snapshot
    /// has no row there. `None` if the cursor does not know it.
    fn last_examined(&self) -> Option<&[u8]> {
        None
    }

    /// Offers a program to the nodes that hold the rows, before the first row is read. Returns
    /// `false` if the scan will return all rows as they are stored.
    fn push_down(&mut self, _pushdown: Pushdown) -> bool {
        false
    }

    /// Splits the rest of the scan into at most `parts` consecutive scans that can run in parallel.
    /// A scan that has a limit or cannot be split is returned whole.
    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError>;
}

/// A key whose value changed between two timestamps, even if it then changed back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The key's index in the request.
    pub position: usize,
    /// The key has no value at the later timestamp.
    pub is_deleted: bool,
    /// The key is known to have changed more than once.
    pub is_repeated: bool,
}

/// A read that a statement will probably make soon.
pub struct ExpectedRead {
    pub key: Bytes,
    /// Whether a scan begins at `key`. It needs the page there even if the key does not exist.
    pub is_scan: bool,
}

impl ExpectedRead {
    pub fn of_key(key: Bytes) -> ExpectedRead {
        ExpectedRead { key, is_scan: false }
    }

    pub fn of_range((start, end): (Bytes, Bytes), direction: Direction) -> ExpectedRead {
        let key = match direction {
            Direction::Ascending => start,
            Direction::Descending => end,
        };
        ExpectedRead { key, is_scan: true }
    }
}

/// Computes the reads for [`ReadStorage::load_pages`].
pub type ExpectedReads<'a> = &'a mut dyn FnMut() -> Vec<ExpectedRead>;

/// Some of the keys of a request, each as its position with its value.
pub type SomeValues = Vec<(usize, Option<Bytes>)>;

/// The number of values from which the size of the others is estimated.
const SAMPLED_KEYS: usize = 16;

/// Implements [`ReadStorage::read_ahead`]: reads a few keys first, and then as many as their size allows.
pub fn read_ahead_by_sample<S: ReadStorage + ?Sized>(
    storage: &S,
    keys: &[Bytes],
    tau: Timestamp,
    mut room_bytes: usize,
) -> Result<SomeValues, ReadError> {
    let (mut found, mut count) = (Vec::new(), SAMPLED_KEYS);
    while count > 0 && found.len() < keys.len() {
        let batch = found.len()..keys.len().min(found.len().saturating_add(count));
        let values = storage.multi_get(&keys[batch.clone()], tau)?;
        let bytes: usize = values.iter().flatten().map(Bytes::len).sum();
        room_bytes = room_bytes.saturating_sub(bytes);
        count = room_bytes / (bytes / batch.len() + 1);
        found.extend(batch.zip(values));
    }
    Ok(found)
}

/// The number of keys that one request compares when the rows are stored on another node.
const COMPARED_KEYS: Threshold = Threshold::new(128, 1..=8);

/// Implements [`ReadStorage::changed_keys`] by comparing each key's values at the two timestamps,
/// for storage that cannot list versions. It misses a change that was undone in between.
pub fn compare_values<S: ReadStorage + ?Sized>(
    storage: &S,
    keys: &[Bytes],
    before: Timestamp,
    after: Timestamp,
) -> Result<Vec<Changed>, ReadError> {
    let mut changed = Vec::new();
    for (number, keys) in keys.chunks(COMPARED_KEYS.get()).enumerate() {
        let pairs =
            storage.multi_get(keys, before)?.into_iter().zip(storage.multi_get(keys, after)?);
        for (offset, (_, new)) in pairs.enumerate().filter(|(_, (old, new))| old != new) {
            changed.push(Changed {
                position: number * COMPARED_KEYS.get() + offset,
                is_deleted: new.is_none(),
                is_repeated: false,
            });
        }
    }
    Ok(changed)
}

/// Reads rows as of a timestamp. The isolation guarantees I1 and I2 in
/// `docs/internals/properties.md` depend on the correctness of these reads.
pub trait ReadStorage: Send + Sync {
    /// All commits up to this timestamp are applied, and no new commit will be at or below it.
    fn watermark(&self) -> Timestamp;

    /// The latest timestamp at which all rows can be read if no watermark advances. It is below
    /// [`ReadStorage::watermark`] if the reachable holders of some rows lack a commit.
    fn watermark_of_holders(&self) -> Timestamp {
        self.watermark()
    }

    /// Resolves when the watermark has reached `tau`, requesting closed timestamps if necessary.
    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>>;

    /// The latest version of `key` at or before `tau`. The caller must have waited for the
    /// watermark to reach `tau`.
    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError>;

    /// As [`ReadStorage::get`] for several keys. The results are in the order of the keys.
    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        keys.iter().map(|key| self.get(key, tau)).collect()
    }

    /// As [`ReadStorage::multi_get`], for a reader that decodes only `columns`. The keys are those of a
    /// table's rows, or of index entries whose rows are read next.
    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        _columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.multi_get(keys, tau)
    }

    /// As [`ReadStorage::multi_get`], but leaves out keys once the values have about `bytes_max`.
    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        read_ahead_by_sample(self, keys, tau, bytes_max)
    }

    /// Loads concurrently the pages that `reads` will need. This only fills the cache. `reads` is called
    /// at most once, and only if the rows are local and recent reads have waited for the disk.
    fn load_pages(&self, _reads: ExpectedReads<'_>) {}

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError>;

    /// The commit timestamp of the last applied change to the catalog (descriptors and names).
    fn catalog_changed_at(&self) -> Timestamp;

    /// An upper bound on the last applied commit timestamp; at most the watermark.
    fn changed_at(&self) -> Timestamp;

    /// An upper bound on the timestamp of the last applied commit that changed the state of a large
    /// transaction. That state is a row in [`crate::key::STAGED_TABLE`]. The bound is updated
    /// before the watermark passes such a commit.
    fn staged_changed_at(&self) -> Timestamp;

    /// An upper bound on the timestamp of the last applied commit that wrote to
    /// [`crate::key::SystemIndex::LockLog`]. That index records which locks recent commits held.
    /// The bound is updated before the watermark passes such a commit.
    fn locks_logged_at(&self) -> Timestamp;

    /// Returns those of `keys` that changed in the interval `(before, after]`, in the order given.
    /// A key has changed if any version in the interval differs from its value at `before`.
    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError>;

    /// For each of `keys`, whether its newest version, which may be later than `tau`, was committed
    /// after `since`. Unlike [`ReadStorage::changed_keys`], this needs no old versions, and
    /// therefore misses a deletion that has been garbage collected. Requires cluster version 7.
    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError>;

    /// Whether reads of user rows are requests to another process or node, and so are worth
    /// batching.
    fn is_remote(&self) -> bool;

    /// Whether some rows are on other nodes, which can run programs and answer
    /// [`ReadStorage::read_ranges`].
    fn is_scattered(&self) -> bool;

    /// How many other nodes a scan of all slots asks now.
    fn remote_nodes(&self) -> usize {
        0
    }

    /// Reads several short ranges in one round trip. The result may end before the last range.
    fn read_ranges(&self, _reads: &RangeReads, _tau: Timestamp) -> Result<RangeRows, ReadError> {
        Ok(Vec::new())
    }

    /// The oldest snapshot that is protected from garbage collection. It may be pinned on this
    /// node, or another node may have reported it.
    fn oldest_snapshot(&self) -> Option<Timestamp>;

    /// Protects the versions visible at `tau` from garbage collection until the pin is dropped.
    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin;

    /// Like [`ReadStorage::pin_snapshot`], but for a timestamp in the past, as with AS OF SYSTEM
    /// TIME. It may cost more, such as an RPC from a query processor that is a child process.
    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin;

    /// Starts recording which keys in `start..end` change. Returns `None` if the rows are not
    /// stored locally.
    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>>;
}

/// Records which keys of a range change. Recording stops when the watch is dropped.
pub trait ChangeWatch: Send + Sync {
    /// Changes up to this timestamp may be missing. It can be above the watermark.
    fn starts_after(&self) -> Timestamp;

    /// The keys that changed between the previous call and the timestamp `up_to`, in key order.
    /// Storage must have reached `up_to`. The result may also include keys that changed after
    /// `up_to`; the next call returns these keys again. Returns `None` if too many keys changed.
    fn take(&self, up_to: Timestamp) -> Option<Vec<Bytes>>;
}

/// Protects a snapshot from garbage collection until the pin is dropped.
pub struct SnapshotPin(Option<Box<dyn FnOnce() + Send + Sync>>);

impl SnapshotPin {
    pub fn new(release: impl FnOnce() + Send + Sync + 'static) -> SnapshotPin {
        SnapshotPin(Some(Box::new(release)))
    }
}

impl Drop for SnapshotPin {
    fn drop(&mut self) {
        if let Some(release) = self.0.take() {
            release();
        }
    }
}
