//! Reading storage as of a timestamp: the contract between query processors and storage replicas.

use std::cmp::Ordering;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::journal::BoxFuture;
use crate::threshold::Threshold;
use crate::time::Timestamp;

/// Why a read did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Versions that this timestamp needs are collected already (54000: the transaction is too old).
    #[error("versions before {oldest} have been garbage collected")]
    TooOld { oldest: Timestamp },
    /// The replica has not got that far.
    #[error("replica is complete up to {watermark} only")]
    NotYet { watermark: Timestamp },
    /// The pushed-down filter failed on a row; the error is the filter's own.
    #[error("{0}")]
    Filter(Box<dyn Error + Send + Sync>),
    /// Stored bytes make no sense. The process must not go on.
    #[error("storage is corrupt: {0}")]
    Corrupt(String),
    /// The engine failed.
    #[error("storage engine: {0}")]
    Engine(String),
    /// The rows are on other nodes, none of which answers (57P03).
    #[error("no storage replica is reachable ({0}); see quorate node ls")]
    Unreachable(String),
}

/// A row as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    pub key: Bytes,
    pub value: Bytes,
}

/// Filter and projection evaluated where the rows are.
pub trait RowFilter: Send + Sync {
    /// `None` drops the row; `Some` replaces its value (the projection), or keeps it as it is.
    fn apply(&self, key: &[u8], value: &[u8]) -> Result<Filtered, Box<dyn Error + Send + Sync>>;

    /// Tests that every row which the filter keeps passes. Unlike the filter, they can be sent to another node.
    fn column_tests(&self) -> Vec<ColumnTest> {
        Vec::new()
    }
}

/// A comparison of a stored column with constants, which holds if it does for one of them. NULL fails it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnTest {
    /// Position in the stored row.
    pub column: usize,
    pub type_oid: u32,
    /// Whether the column may be less than, equal to and greater than a constant.
    pub accepted: [bool; 3],
    /// In the format of `encoding::write_datum`.
    pub values: Vec<Vec<u8>>,
}

impl ColumnTest {
    pub fn accepts(&self, order: Ordering) -> bool {
        self.accepted[(order as isize + 1) as usize]
    }
}

/// A filter's verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filtered {
    Drop,
    Keep,
    Replace(Bytes),
}

/// One range to read.
#[derive(Clone)]
pub struct ScanRequest {
    /// Inclusive.
    pub start: Bytes,
    /// Exclusive.
    pub end: Bytes,
    pub tau: Timestamp,
    pub direction: Direction,
    pub filter: Option<Arc<dyn RowFilter>>,
    /// Rows wanted after filtering.
    pub limit: Option<u64>,
}

/// Which end of the range comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    Ascending,
    Descending,
}

/// What takes the rows of a scan, key and value, as they lie in storage.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), Box<dyn Error + Send + Sync>>;

/// How far a visit came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visited {
    /// The range is not exhausted.
    pub more: bool,
    /// Rows read, wanted or not.
    pub looked_at: usize,
}

/// An open scan. Holds a bounded number of rows at a time.
pub trait ScanCursor: Send {
    /// Appends up to `limit` rows to `rows`; `false` when the range is exhausted (rows may have been appended as well).
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError>;

    /// As [`ScanCursor::next_batch`], but the rows are only shown, without being copied, and it also comes back when it
    /// has looked at many rows that the filter does not want. The visitor's errors are [`ReadError::Filter`].
    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let mut rows = Vec::new();
        let more = self.next_batch(&mut rows, limit)?;
        for row in &rows {
            visitor(&row.key, &row.value).map_err(ReadError::Filter)?;
        }
        Ok(Visited { more, looked_at: rows.len() })
    }

    /// Cuts what is left into up to `parts` scans that can be read at the same time; one after the other they are the
    /// rest of this one. A scan with a limit, or one that cannot be cut, comes back whole.
    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError>;
}

/// A key whose value changed in an interval, even if it changed back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// Its position among the keys that were asked for.
    pub position: usize,
    /// It has no value at the later timestamp.
    pub is_deleted: bool,
    /// It is known to have changed more than once.
    pub is_repeated: bool,
}

/// Keys that are compared in one request, when the rows are elsewhere.
const COMPARED_KEYS: Threshold = Threshold::new(128, 1..=8);

/// [`ReadStorage::changed_keys`] for storage that can only return values. It misses a change that was undone.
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

/// Reads as of a timestamp. Properties I1 and I2 of `docs/internals/properties.md` rest on it.
pub trait ReadStorage: Send + Sync {
    /// Everything committed at or before this is here, and nothing will ever be committed at or before it again.
    fn watermark(&self) -> Timestamp;

    /// Resolves when the watermark has reached `tau`, asking the adjudicators for promises if nobody else moves it.
    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>>;

    /// The version of `key` committed last at or before `tau`. The caller has waited for `tau`.
    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError>;

    /// As [`ReadStorage::get`] for several keys; answers in the order of the keys.
    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        keys.iter().map(|key| self.get(key, tau)).collect()
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError>;

    /// The commit timestamp of the last change to the catalog (descriptors and names) that is applied.
    fn catalog_changed_at(&self) -> Timestamp;

    /// At or after the commit timestamp of the last transaction that is applied; at most the watermark.
    fn changed_at(&self) -> Timestamp {
        self.watermark()
    }

    /// At or after the last applied change to the state of a large transaction (the primary index of
    /// [`crate::key::STAGED_TABLE`]). It rises before the watermark does.
    fn staged_changed_at(&self) -> Timestamp {
        self.changed_at()
    }

    /// At or after the last applied write to the lock log ([`crate::key::LOCK_LOG_INDEX`]). It rises before the watermark does.
    fn locks_logged_at(&self) -> Timestamp {
        Timestamp::MAX
    }

    /// Those of `keys` that have a version after `before` and up to `after` whose value is not that at `before`, in order.
    /// If the rows are on other nodes, only the values at the two timestamps are compared.
    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        compare_values(self, keys, before, after)
    }

    /// Whether reads of user rows are requests to another process or node, and so are worth batching.
    fn is_remote(&self) -> bool {
        false
    }

    /// The oldest snapshot that is pinned on this node, or on another as far as this one has heard.
    fn oldest_snapshot(&self) -> Option<Timestamp> {
        None
    }

    /// Keeps versions that a read at `tau` needs from being collected until the guard is dropped.
    fn hold(&self, tau: Timestamp) -> HoldGuard;

    /// As [`ReadStorage::hold`], for a snapshot from before its session's current transaction began. It may cost more.
    fn hold_past(&self, tau: Timestamp) -> HoldGuard {
        self.hold(tau)
    }

    /// Notes from now on which keys from `start` to before `end` change. Only where the rows are: `None` elsewhere.
    fn watch(&self, _start: Bytes, _end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        None
    }
}

/// The keys of a range that change; dropping it ends the watch.
pub trait ChangeWatch: Send + Sync {
    /// In order: all keys that were changed up to `up_to`, which storage has reached, since the watch began or was asked
    /// last; and perhaps some that changed later, which are told again. `None` if there were too many to remember.
    fn take(&self, up_to: Timestamp) -> Option<Vec<Bytes>>;
}

/// Keeps garbage collection away from a snapshot; dropping it lets go.
pub struct HoldGuard(Option<Box<dyn FnOnce() + Send + Sync>>);

impl HoldGuard {
    pub fn new(release: impl FnOnce() + Send + Sync + 'static) -> HoldGuard {
        HoldGuard(Some(Box::new(release)))
    }
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        if let Some(release) = self.0.take() {
            release();
        }
    }
}
