//! The top layer of a node's read path. It answers the reads of local tables, and passes on all others.

use std::sync::Arc;

use bytes::Bytes;
use commit::overlay::{Empty, Overlay};
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::pushdown::{Columns, RangeReads, RangeRows};
use protocol::storage::{
    ChangeWatch, Changed, ExpectedReads, ReadError, ReadStorage, ScanCursor, ScanRequest,
    SnapshotPin, SomeValues, read_ahead_by_sample,
};

use crate::services::temporary_rows::TemporaryRows;
use crate::services::temporary_tables::is_local;

pub struct WithTemporaryRows {
    pub stored: Arc<dyn ReadStorage>,
    pub local: Arc<TemporaryRows>,
}

fn has_local(keys: &[Bytes]) -> bool {
    keys.iter().any(|key| is_local(key))
}

impl ReadStorage for WithTemporaryRows {
    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        if !is_local(key) {
            return self.stored.get(key, tau);
        }
        let Some(table) = self.local.table(key) else { return Ok(None) };
        table.lock().get(key).map_err(|error| ReadError::Filter(Box::new(error)))
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        match has_local(keys) {
            true => keys.iter().map(|key| self.get(key, tau)).collect(),
            false => self.stored.multi_get(keys, tau),
        }
    }

    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        match has_local(keys) {
            true => self.multi_get(keys, tau),
            false => self.stored.multi_get_columns(keys, columns, tau),
        }
    }

    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        match has_local(keys) {
            true => read_ahead_by_sample(self, keys, tau, bytes_max),
            false => self.stored.read_ahead(keys, tau, bytes_max),
        }
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        if !is_local(&request.start) {
            return self.stored.scan(request);
        }
        let (range, direction) = ((&request.start, &request.end), request.direction);
        let table = self.local.table(range.0).filter(|_| range.0 < range.1);
        Ok(match table.and_then(|table| table.lock().scan(range, direction)) {
            Some(rows) => Box::new(Overlay::new(Box::new(Empty), rows, request)),
            None => Box::new(Empty),
        })
    }

    fn read_ranges(&self, reads: &RangeReads, tau: Timestamp) -> Result<RangeRows, ReadError> {
        match reads.ranges.iter().any(|(start, _)| is_local(start)) {
            true => Ok(Vec::new()),
            false => self.stored.read_ranges(reads, tau),
        }
    }

    /// A local row does not change while its session has a transaction open.
    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        debug_assert!(!has_local(keys), "local rows have no commit timestamps");
        self.stored.written_after(keys, since, tau)
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        if !has_local(keys) {
            return self.stored.changed_keys(keys, before, after);
        }
        let stored = keys.iter().cloned().enumerate().filter(|(_, key)| !is_local(key));
        let (positions, stored): (Vec<usize>, Vec<Bytes>) = stored.unzip();
        let mut changed = self.stored.changed_keys(&stored, before, after)?;
        changed.iter_mut().for_each(|one| one.position = positions[one.position]);
        Ok(changed)
    }

    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        if is_local(&start) { None } else { self.stored.watch(start, end) }
    }

    fn watermark(&self) -> Timestamp {
        self.stored.watermark()
    }

    fn watermark_of_holders(&self) -> Timestamp {
        self.stored.watermark_of_holders()
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        self.stored.wait_for(tau)
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.stored.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.stored.changed_at()
    }

    fn staged_changed_at(&self) -> Timestamp {
        self.stored.staged_changed_at()
    }

    fn locks_logged_at(&self) -> Timestamp {
        self.stored.locks_logged_at()
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        self.stored.load_pages(reads);
    }

    fn is_remote(&self) -> bool {
        self.stored.is_remote()
    }

    fn is_scattered(&self) -> bool {
        self.stored.is_scattered()
    }

    fn remote_nodes(&self) -> usize {
        self.stored.remote_nodes()
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.stored.oldest_snapshot()
    }

    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.stored.pin_snapshot(tau)
    }

    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.stored.pin_past_snapshot(tau)
    }
}
