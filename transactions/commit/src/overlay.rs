//! Merges a storage scan with writes that are not yet in the table's stored rows. These are either
//! the transaction's own writes, or the staged writes of a large transaction.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::pushdown::Pushdown;
use protocol::storage::{
    ColumnTest, Direction, Filtered, ReadError, RowFilter, ScanCursor, ScanRequest, StoredRow,
    Visited, Visitor,
};
use protocol::threshold::Threshold;

/// A key with its new value; `None` deletes.
pub type Change = (Bytes, Option<Bytes>);

/// Changes in the order of the scan.
pub type Changes = Box<dyn Iterator<Item = Result<Change, ReadError>> + Send>;

/// The upper limit of the read-ahead, in rows per read from storage. A scan increases its
/// read-ahead as it skips stored rows that pending writes have deleted.
const READ_AHEAD_MAX: usize = 256;

/// A batch ends early once its values have this size.
const BATCH_BYTES: Threshold = Threshold::new(4 << 20, 256..=64 << 10);

/// Other nodes can aggregate the stored rows only if they are told which rows the changes replace.
/// They are told if the changes have at most this many bytes.
const SKIPPED_BYTES_MAX: Threshold = Threshold::new(512 << 10, 32..=512);

pub struct Empty;

impl ScanCursor for Empty {
    fn next_batch(&mut self, _: &mut Vec<StoredRow>, _: usize) -> Result<bool, ReadError> {
        Ok(false)
    }

    fn split(self: Box<Self>, _: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}

/// Which of two keys a scan meets first.
#[inline]
pub fn scan_order(direction: Direction, left: &[u8], right: &[u8]) -> Ordering {
    match direction {
        Direction::Ascending => left.cmp(right),
        Direction::Descending => right.cmp(left),
    }
}

/// The filter of the stored rows below an overlay. A change may replace a row on which the scan's filter
/// fails, so the row is kept, and its error is raised only if the scan reaches it.
struct DeferringFilter {
    filter: Arc<dyn RowFilter>,
    has_errors: AtomicBool,
    errors: Mutex<HashMap<Bytes, Box<dyn Error + Send + Sync>>>,
}

impl DeferringFilter {
    fn take_error(&self, key: &[u8]) -> Option<Box<dyn Error + Send + Sync>> {
        self.has_errors.load(Relaxed).then(|| self.errors.lock().remove(key)).flatten()
    }
}

impl RowFilter for DeferringFilter {
    fn apply(&self, key: &[u8], value: &[u8]) -> Result<Filtered, Box<dyn Error + Send + Sync>> {
        self.filter.apply(key, value).or_else(|error| {
            self.errors.lock().insert(Bytes::copy_from_slice(key), error);
            self.has_errors.store(true, Relaxed);
            Ok(Filtered::Keep)
        })
    }

    fn column_tests(&self) -> Vec<ColumnTest> {
        self.filter.column_tests()
    }
}

/// A storage scan merged with changes. A change replaces the stored row with the same key.
pub struct Overlay {
    stored: Box<dyn ScanCursor>,
    /// Rows that were read from storage but not yet returned. They are in reverse scan order, so
    /// `pop` gives the next row.
    pending: Vec<StoredRow>,
    exhausted: bool,
    changes: std::iter::Peekable<Changes>,
    request: ScanRequest,
    yielded: u64,
    /// The number of stored rows that were skipped because a change deletes them.
    hidden: usize,
    /// Whether other nodes filter the stored rows, so that many of their pages may be empty.
    is_pushed: bool,
    deferred: Option<Arc<DeferringFilter>>,
}

impl Overlay {
    /// Merges `changes` with the stored rows of `request`, which `scan` reads.
    pub fn open<E>(
        request: ScanRequest,
        changes: Changes,
        scan: impl FnOnce(ScanRequest) -> Result<Box<dyn ScanCursor>, E>,
    ) -> Result<Overlay, E> {
        let deferred = request.filter.clone().map(|filter| {
            let (has_errors, errors) = Default::default();
            Arc::new(DeferringFilter { filter, has_errors, errors })
        });
        // The changes may delete any number of the stored rows. A limit is replaced with `u64::MAX`
        // instead of removed, so that the scan is still not split.
        let stored = scan(ScanRequest {
            limit: request.limit.map(|_| u64::MAX),
            filter: deferred.clone().map(|filter| filter as _),
            ..request.clone()
        })?;
        Ok(Overlay { deferred, ..Overlay::new(stored, changes, request) })
    }

    pub fn new(stored: Box<dyn ScanCursor>, changes: Changes, request: ScanRequest) -> Overlay {
        let changes = changes.peekable();
        Overlay {
            stored,
            pending: Vec::new(),
            exhausted: false,
            changes,
            request,
            yielded: 0,
            hidden: 0,
            is_pushed: false,
            deferred: None,
        }
    }

    /// Reads stored rows if none are pending. With `pauses`, returns `false` after a read that found none.
    fn fill(&mut self, limit: usize, pauses: bool) -> Result<bool, ReadError> {
        while self.pending.is_empty() && !self.exhausted {
            if pauses {
                let visited = self.stored.visit(limit, &mut |key, value| {
                    let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                    self.pending.push(StoredRow { key, value });
                    Ok(())
                })?;
                self.exhausted = !visited.more;
                if visited.more && self.pending.is_empty() {
                    return Ok(false);
                }
            } else {
                self.exhausted = !self.stored.next_batch(&mut self.pending, limit)?;
            }
            self.pending.reverse();
        }
        Ok(true)
    }

    /// Returns the keys of all changes without consuming them; `None` if there are too many.
    fn changed_keys(&mut self) -> Option<Vec<Bytes>> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < SKIPPED_BYTES_MAX.get()
            && let Some(Ok((key, value))) = self.changes.next_if(Result::is_ok)
        {
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            taken.push((key, value));
        }
        let is_all = self.changes.peek().is_none();
        let keys = is_all.then(|| taken.iter().map(|(key, _)| key.clone()).collect());
        let none: Changes = Box::new(std::iter::empty());
        let rest = std::mem::replace(&mut self.changes, none.peekable());
        let changes: Changes = Box::new(taken.into_iter().map(Ok).chain(rest));
        self.changes = changes.peekable();
        keys
    }

    fn changed_row(&self, key: Bytes, value: Bytes) -> Result<Option<StoredRow>, ReadError> {
        let Some(filter) = &self.request.filter else { return Ok(Some(StoredRow { key, value })) };
        Ok(match filter.apply(&key, &value).map_err(ReadError::Filter)? {
            Filtered::Drop => None,
            Filtered::Keep => Some(StoredRow { key, value }),
            Filtered::Replace(value) => Some(StoredRow { key, value }),
        })
    }

    fn merge(
        &mut self,
        rows: &mut Vec<StoredRow>,
        limit: usize,
        pauses: bool,
    ) -> Result<bool, ReadError> {
        let (wanted, mut room_bytes) = (rows.len() + limit, BATCH_BYTES.get());
        while rows.len() < wanted && room_bytes > 0 {
            let left = self.request.limit.map_or(u64::MAX, |limit| limit - self.yielded);
            if left == 0 {
                return Ok(false);
            }
            limits::check();
            let needed = limit.min(usize::try_from(left).unwrap_or(usize::MAX));
            if !self.fill(needed.max(self.hidden.min(READ_AHEAD_MAX)), pauses)? {
                break;
            }
            let order = match (self.pending.last(), self.changes.peek()) {
                (None, None) => return Ok(false),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) | (_, Some(Err(_))) => Ordering::Greater,
                (Some(stored), Some(Ok((key, _)))) => {
                    scan_order(self.request.direction, &stored.key, key)
                }
            };
            let stored = self.pending.pop_if(|_| order.is_le());
            let error =
                stored.as_ref().and_then(|row| self.deferred.as_ref()?.take_error(&row.key));
            let row = if order.is_lt() {
                error.map_or(Ok(stored), |error| Err(ReadError::Filter(error)))?
            } else {
                match self.changes.next().transpose()? {
                    Some((key, Some(value))) => self.changed_row(key, value)?,
                    _ => {
                        self.hidden += usize::from(order.is_eq());
                        None
                    }
                }
            };
            if let Some(row) = row {
                room_bytes = room_bytes.saturating_sub(row.value.len());
                rows.push(row);
                self.yielded += 1;
            }
        }
        Ok(true)
    }
}

impl ScanCursor for Overlay {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        self.merge(rows, limit, false)
    }

    /// Returns after an empty page, so that the caller can check for cancellation.
    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let mut rows = Vec::new();
        let more = self.merge(&mut rows, limit, self.is_pushed)?;
        for row in &rows {
            visitor(&row.key, &row.value).map_err(ReadError::Filter)?;
        }
        Ok(Visited { more, looked_at: rows.len() })
    }

    fn push_down(&mut self, mut pushdown: Pushdown) -> bool {
        match pushdown.reduces.then(|| self.changed_keys()).flatten() {
            Some(keys) => pushdown.skipped.extend(keys),
            None => (pushdown.reduces, pushdown.skipped) = (false, Vec::new()),
        }
        self.is_pushed = self.stored.push_down(pushdown);
        self.is_pushed
    }

    /// Returns the scan unsplit, because the changes that it merges with the stored rows come from
    /// a single sequential stream.
    fn split(self: Box<Self>, _: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}
