//! Merges a storage scan with the transaction's buffered writes.

use bytes::Bytes;
use executor::environment::ReadRequest;
use protocol::storage::{Direction, Filtered, ReadError, ScanCursor, StoredRow};

pub struct Empty;

impl ScanCursor for Empty {
    fn next_batch(&mut self, _: &mut Vec<StoredRow>, _: usize) -> Result<bool, ReadError> {
        Ok(false)
    }

    fn split(self: Box<Self>, _: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}

/// A scan of storage under the transaction's own writes: where both have a key, the transaction's counts.
pub struct Overlay {
    pub stored: Box<dyn ScanCursor>,
    /// Rows read from storage and not yet yielded, last one first.
    pub pending: Vec<StoredRow>,
    pub exhausted: bool,
    pub own: std::iter::Peekable<std::vec::IntoIter<(Bytes, Option<Bytes>)>>,
    pub request: ReadRequest,
    pub yielded: u64,
}

impl Overlay {
    fn fill(&mut self, limit: usize) -> Result<(), ReadError> {
        while self.pending.is_empty() && !self.exhausted {
            self.exhausted = !self.stored.next_batch(&mut self.pending, limit)?;
            self.pending.reverse();
        }
        Ok(())
    }

    fn own_row(&self, key: Bytes, value: Bytes) -> Result<Option<StoredRow>, ReadError> {
        let Some(filter) = &self.request.filter else { return Ok(Some(StoredRow { key, value })) };
        Ok(match filter.apply(&key, &value).map_err(ReadError::Filter)? {
            Filtered::Drop => None,
            Filtered::Keep => Some(StoredRow { key, value }),
            Filtered::Replace(value) => Some(StoredRow { key, value }),
        })
    }
}

impl ScanCursor for Overlay {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        let wanted = rows.len() + limit;
        while rows.len() < wanted {
            if self.request.limit.is_some_and(|limit| self.yielded >= limit) {
                return Ok(false);
            }
            self.fill(limit)?;
            let order = match (self.pending.last(), self.own.peek()) {
                (None, None) => return Ok(false),
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some(stored), Some((own, _))) => match self.request.direction {
                    Direction::Ascending => stored.key.cmp(own),
                    Direction::Descending => own.cmp(&stored.key),
                },
            };
            let row = if order.is_lt() {
                self.pending.pop()
            } else {
                if order.is_eq() {
                    self.pending.pop();
                }
                match self.own.next() {
                    Some((key, Some(value))) => self.own_row(key, value)?,
                    _ => None,
                }
            };
            if let Some(row) = row {
                rows.push(row);
                self.yielded += 1;
            }
        }
        Ok(true)
    }

    /// What a transaction has written itself is little, but lies anywhere: such a scan stays whole.
    fn split(self: Box<Self>, _: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}
