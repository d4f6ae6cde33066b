//! Chooses the rows that are [committed ahead](commit::ahead): new rows of the tables and indexes
//! that the transaction has created, if every possible rollback would drop those.
//!
//! An index whose batches [overlap](super::overlap) gets no further ones. A
//! [local table](crate::services::temporary_rows) gets none.

use std::ops::Range;

use bytes::Bytes;
use commit::request_at;
use protocol::run::Run;
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::CommitRequest;
use protocol::{TableId, Timestamp, TransactionId};
use types::SqlResult;

use crate::errors;
use crate::services::temporary_tables::is_local;
use crate::transaction::{Inner, Transaction, Undo};
use crate::write_set::Step;

/// The number of keys that [`Transaction::are_new_keys`] looks up in storage at a time.
const LOOKUP_KEYS: Threshold = Threshold::new(1_000, 1..=16);

pub(super) fn is_fresh(inner: &Inner, key: &[u8]) -> bool {
    inner.fresh.is_created_since(key, 0)
}

/// The latest position in the undo log that a PL/pgSQL exception handler may roll back to.
/// Savepoints are not considered here; the caller checks for them.
fn handler_position(inner: &Inner) -> usize {
    if inner.frames.depth() > 0 { inner.newest_mark } else { 0 }
}

fn has_bulk(inner: &Inner, at_least: usize) -> bool {
    inner.bulk_bytes >= at_least.max(1) && !inner.fresh.is_empty() && !inner.frames.changes_rows()
}

impl Transaction {
    /// Whether [`Transaction::take_bulk`] may return a request.
    pub fn has_bulk(&self, at_least: usize) -> bool {
        has_bulk(&self.inner.lock(), at_least)
    }

    /// Takes the rows that the running statement has inserted into tables that this transaction
    /// created. Removes these rows from the write set, and returns a request that commits them
    /// ahead. Does nothing if the rows amount to less than `at_least` bytes. A row stays in the
    /// write set if the transaction had already written its key before.
    pub fn take_bulk(&self, at_least: usize) -> SqlResult<Option<CommitRequest>> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if !has_bulk(inner, at_least) {
            return Ok(None);
        }
        inner.bulk_bytes = 0;
        let undo = handler_position(inner);
        let (fresh, overlaps) = (&inner.fresh, &inner.overlaps);
        let goes_ahead = |key: &[u8]| {
            !is_local(key) && fresh.is_created_since(key, undo) && !overlaps.is_scattered(key)
        };
        let taken = inner.writes.take_new(inner.step, goes_ahead)?;
        drop(guard);
        Ok((!taken.is_empty()).then(|| self.request_ahead(taken)))
    }

    /// Whether new rows of `table` and their index entries may be committed ahead of the
    /// transaction.
    pub fn may_load_ahead(&self, table: TableId) -> bool {
        let (inner, prefix) = (self.inner.lock(), table.0.to_be_bytes());
        !is_local(&prefix) && inner.fresh.is_created_since(&prefix, handler_position(&inner))
    }

    /// Whether the further keys of the index that contains `key` should stay in the write set.
    pub fn is_scattered(&self, key: &[u8]) -> bool {
        self.inner.lock().overlaps.is_scattered(key)
    }

    /// Whether the writes of `run` at `positions` may bypass the write set. Their keys must be
    /// ascending, and belong to one index of a table that this transaction created. None may be in
    /// the write set, where even a deletion would hide the committed row. If `is_unique` is set,
    /// none may be in an earlier batch either.
    pub fn are_new_keys(
        &self,
        run: &Run,
        positions: Range<usize>,
        is_unique: bool,
    ) -> SqlResult<bool> {
        let key_at = |position| run.get(position).map(|write| write.key);
        let mut keys = positions.filter_map(key_at);
        let (Some(first), Some(last)) = (keys.clone().next(), keys.clone().next_back()) else {
            return Ok(true);
        };
        let (start, end) = (Bytes::copy_from_slice(first), Bytes::from([last, &[0]].concat()));
        let direction = Direction::Ascending;
        let inner = self.inner.lock();
        if inner.writes.changes((&start, &end), direction, Step::MAX).is_some() {
            for key in keys.clone() {
                if inner.writes.get(key, Step::MAX)?.is_some() {
                    return Ok(false);
                }
            }
        }
        let tau = inner.fresh.read_at(first, Step::MAX, self.tau_start());
        drop(inner);
        let Some(tau) = tau else { return Ok(false) };
        if !is_unique {
            return Ok(true);
        }
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: Some(1) };
        let mut cursor = self.storage.scan(request).map_err(errors::from_read)?;
        let mut found = Vec::new();
        while found.is_empty() && cursor.next_batch(&mut found, 1).map_err(errors::from_read)? {}
        if found.is_empty() {
            return Ok(true);
        }
        loop {
            limits::check();
            let wanted = keys.by_ref().take(LOOKUP_KEYS.get()).map(|key| run.share(key));
            let wanted: Vec<Bytes> = wanted.collect();
            if wanted.is_empty() {
                return Ok(true);
            }
            let values = self.storage.multi_get(&wanted, tau).map_err(errors::from_read)?;
            if values.iter().any(Option::is_some) {
                return Ok(false);
            }
        }
    }

    /// Whether all of `writes`, which are new keys in ascending order, may be committed ahead of
    /// the transaction.
    pub fn may_commit_ahead(&self, writes: &Run) -> bool {
        let inner = self.inner.lock();
        writes.iter().next_back().is_none_or(|last| !is_local(last.key))
            && inner.fresh.are_created_since(writes, handler_position(&inner))
    }

    /// Builds the request that commits `writes` ahead, into tables and indexes that this
    /// transaction created. The writes must be in ascending key order.
    pub fn request_ahead(&self, writes: Run) -> CommitRequest {
        let inner = &mut *self.inner.lock();
        inner.bulk_commits += 1;
        // From now on the statement must not wait in the row lock queue of a contended key. A
        // statement is undone before it waits there, and rows that were committed ahead cannot be
        // undone.
        inner.hot_keys = None;
        if self.limits.may_spill {
            inner.overlaps.note_batch(&writes);
        }
        inner.fresh.begin_batch(&writes);
        request_at(TransactionId(uuid::Uuid::now_v7()), self.storage.watermark(), writes)
    }

    /// Records that the running statement has committed a batch of rows ahead, and that the batch
    /// became visible at `tau`.
    pub fn bulk_committed(&self, tau: Timestamp) {
        let inner = &mut *self.inner.lock();
        inner.fresh.batch_committed(inner.step, inner.frames.depth(), tau);
    }

    /// See [`commit::ahead::Fresh::reclaim_probe`].
    pub fn reclaim_probe(&self, tau_start: Timestamp) -> Option<commit::probe::Probe> {
        self.inner.lock().fresh.reclaim_probe(tau_start, || TransactionId(uuid::Uuid::now_v7()))
    }

    /// Declares a table that no other transaction can see until this transaction commits.
    pub fn add_fresh_table(&self, table: TableId) {
        self.add_fresh(table.0.to_be_bytes().to_vec());
    }

    /// Declares an index that no other transaction can see until this transaction commits.
    pub fn add_fresh_index(&self, table: TableId, number: u16) {
        self.add_fresh(protocol::key::prefix(table, number).to_vec());
    }

    fn add_fresh(&self, prefix: Vec<u8>) {
        let inner = &mut *self.inner.lock();
        if inner.fresh.add(&prefix, self.tau_start(), inner.undo.len()) {
            inner.undo.push(Undo::Fresh(prefix));
        }
    }

    pub fn is_fresh_table(&self, table: TableId) -> bool {
        self.inner.lock().fresh.has(&table.0.to_be_bytes())
    }

    /// The key prefixes of the tables and indexes that hold rows committed ahead. Those rows are
    /// garbage unless the transaction commits.
    pub fn flushed_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().fresh.flushed().to_vec()
    }

    /// The key prefixes of tables and indexes that hold rows committed ahead, but whose creation
    /// was rolled back by a PL/pgSQL exception handler. Those rows are garbage even if the
    /// transaction commits.
    pub fn abandoned_prefixes(&self) -> Vec<Vec<u8>> {
        let fresh = &self.inner.lock().fresh;
        fresh.flushed().iter().filter(|prefix| !fresh.has(prefix)).cloned().collect()
    }

    /// The key prefixes of all tables and indexes that this transaction created, in ascending
    /// order.
    pub fn private_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().fresh.prefixes()
    }
}
