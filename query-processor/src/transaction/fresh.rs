//! Tables and indexes that the transaction has created, whose rows may be committed ahead of it.
//!
//! No other transaction can see them, so their new rows go to the journal in *batches*, each a
//! commit of its own. A batch cannot be undone, and storage does not know the step that wrote it.
//! These rules make batches behave like the write set:
//!
//! 1. A read that must not see some step reads storage just before that step's first batch. Any
//!    other read uses the timestamp of the last batch.
//! 2. Batches hold only inserted rows. So a statement has written a row in a batch if the row
//!    appeared in storage during that statement's batches.
//! 3. A batch goes only to a table or an index that every possible rollback would drop.
//! 4. A statement that has committed a batch does not run again.
//! 5. COMMIT fails if the garbage collector has deleted any of these rows since the first batch.
//!
//! An index whose batches [overlap](super::overlap) gets no further ones.
//!
//! For example, a node is paused after a load. Another node starts, finds rows that belong to no
//! table in the catalog, and deletes them under the lock of [`reclaim_key`]. The first node
//! resumes, and its next statement moves the snapshot past that deletion. The final commit checks
//! the lock only from that snapshot on, so [`Transaction::reclaim_probe`] checks the time before
//! it.
//!
//! Upholds: D2

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use protocol::key::{PREFIX_BYTES, is_temporary};
use protocol::run::Run;
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, CommitRequest, ConflictClass};
use protocol::{TableId, Timestamp, TransactionId};
use types::SqlResult;

use crate::errors;
use crate::services::commit::submit::request_at;
use crate::services::reclaim_key;
use crate::transaction::overlap::Overlaps;
use crate::transaction::write_set::Step;
use crate::transaction::{Inner, Transaction, Undo};

/// The number of keys that [`Transaction::are_new_keys`] looks up in storage at a time.
const LOOKUP_KEYS: Threshold = Threshold::new(1_000, 1..=16);

/// When a table or an index was created.
#[derive(Clone, Copy)]
struct Creation {
    snapshot: Timestamp,
    /// The position in the transaction's undo log at which the table or index was created.
    undo: usize,
}

/// The batches of rows that were committed ahead during one step. `first` and `last` are the commit
/// timestamps of the first and the last batch. A step is like PostgreSQL's command id.
struct Batches {
    step: Step,
    /// The nesting depth of the statement that committed the batches. The depth is the number of
    /// outer statements that were suspended while this statement ran.
    depth: u32,
    first: Timestamp,
    last: Timestamp,
}

#[derive(Default)]
pub(super) struct Fresh {
    /// The tables and indexes that the transaction has created, keyed by their key prefix: 4 bytes
    /// for a table, 6 for an index.
    created: BTreeMap<Vec<u8>, Creation>,
    /// The batches of rows that were committed ahead, oldest first. All batches of one step share
    /// one entry.
    batches: Vec<Batches>,
    /// The key prefixes of the tables and indexes that hold rows committed ahead. Those rows are
    /// garbage if the transaction does not commit.
    flushed: Vec<Vec<u8>>,
    overlaps: Overlaps,
    /// The size of all rows that have entered the write set.
    pub written_bytes: usize,
}

impl Fresh {
    pub fn is_empty(&self) -> bool {
        self.created.is_empty()
    }

    pub fn has_flushed(&self) -> bool {
        !self.flushed.is_empty()
    }

    /// The commit timestamp of the first batch of rows that the transaction committed ahead.
    /// Returns `None` unless some rows were committed ahead into a table or index that still exists
    /// and is not temporary.
    pub fn loaded_since(&self) -> Option<Timestamp> {
        self.reclaim_checks(ConflictClass::Read).next()?;
        self.batches.first().map(|batches| batches.first)
    }

    pub fn remove(&mut self, prefix: &[u8]) {
        self.created.remove(prefix);
    }

    /// Yields an item for the table that contains `key`, and then one for the index that contains
    /// `key`. Each item is a key prefix with its `Creation` record. The table or the index is
    /// skipped if this transaction did not create it.
    fn containing<'a>(&self, key: &'a [u8]) -> impl Iterator<Item = (&'a [u8], Creation)> {
        [size_of::<TableId>(), PREFIX_BYTES].into_iter().filter_map(move |length| {
            let prefix = key.get(..length)?;
            Some((prefix, *self.created.get(prefix)?))
        })
    }

    /// Whether the table or index that contains `key` was created at or after position `undo` of
    /// the undo log, so that a rollback to that position drops it.
    fn is_created_since(&self, key: &[u8], undo: usize) -> bool {
        self.containing(key).any(|(_, creation)| creation.undo >= undo)
    }

    /// Returns the timestamp at which to read `key` from storage. A read at that timestamp sees the
    /// rows that were committed ahead by steps before `below`, but not those of `below` or later
    /// steps. Returns `None` if the key is not in a table or index that this transaction created.
    pub fn read_at(&self, key: &[u8], below: Step, snapshot: Timestamp) -> Option<Timestamp> {
        let (_, creation) = self.containing(key).next()?;
        let hidden = self.batches.get(self.batches.partition_point(|one| one.step < below));
        let tau = match hidden {
            Some(hidden) => hidden.first.previous(),
            None => self.batches.last().map_or(snapshot, |newest| newest.last),
        };
        Some(tau.max(creation.snapshot))
    }

    /// Whether the row `key` was inserted and committed ahead in step `since` or a later step. Only
    /// statements whose nesting depth satisfies `is_wanted` count. Steps are like PostgreSQL's
    /// command ids.
    pub fn was_written(
        &self,
        storage: &dyn ReadStorage,
        key: &[u8],
        since: Step,
        is_wanted: impl Fn(u32) -> bool,
    ) -> SqlResult<bool> {
        let exists = |tau| storage.get(key, tau).map(|row| row.is_some());
        let recent = self.batches.iter().rev().take_while(|one| one.step >= since);
        for batches in recent.filter(|one| is_wanted(one.depth) && self.is_created_since(key, 0)) {
            if !exists(batches.first.previous()).map_err(errors::from_read)?
                && exists(batches.last).map_err(errors::from_read)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The conflict checks that make a commit fail if the garbage collector has deleted rows that
    /// the transaction committed ahead.
    pub fn reclaim_checks(&self, class: ConflictClass) -> impl Iterator<Item = Check> {
        let is_kept =
            move |prefix: &&Vec<u8>| self.created.contains_key(*prefix) && !is_temporary(prefix);
        let kept = self.flushed.iter().filter(is_kept);
        kept.map(move |prefix| Check { key: reclaim_key(prefix), class })
    }
}

/// Yields the first key of each index in `writes`.
fn one_per_index(writes: &Run) -> impl Iterator<Item = &[u8]> {
    let mut previous = None;
    let keys = writes.iter().map(|write| write.key);
    keys.filter(move |&key| {
        let index = key.get(..PREFIX_BYTES);
        previous.replace(index) != Some(index)
    })
}

pub(super) fn is_fresh(inner: &Inner, key: &[u8]) -> bool {
    inner.fresh.is_created_since(key, 0)
}

/// The latest position in the undo log that a PL/pgSQL exception handler may roll back to.
/// Savepoints are not considered here; the caller checks for them.
fn handler_position(inner: &Inner) -> usize {
    if inner.frames.depth() > 0 { inner.newest_mark } else { 0 }
}

impl Transaction {
    /// Takes the rows that the running statement has inserted into tables that this transaction
    /// created. Removes these rows from the write set, and returns a request that commits them
    /// ahead. Does nothing if the rows amount to less than `at_least` bytes. A row stays in the
    /// write set if the transaction had already written its key before.
    pub fn take_bulk(&self, at_least: usize) -> SqlResult<Option<CommitRequest>> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if inner.bulk_bytes < at_least.max(1)
            || inner.fresh.is_empty()
            || inner.frames.changes_rows()
        {
            return Ok(None);
        }
        inner.bulk_bytes = 0;
        let undo = handler_position(inner);
        let fresh = &inner.fresh;
        let goes_ahead =
            |key: &[u8]| fresh.is_created_since(key, undo) && !fresh.overlaps.is_scattered(key);
        let taken = inner.writes.take_new(inner.step, goes_ahead)?;
        drop(guard);
        Ok((!taken.is_empty()).then(|| self.request_ahead(taken)))
    }

    /// Whether new rows of `table` and their index entries may be committed ahead of the
    /// transaction.
    pub fn may_load_ahead(&self, table: TableId) -> bool {
        let inner = self.inner.lock();
        inner.fresh.is_created_since(&table.0.to_be_bytes(), handler_position(&inner))
    }

    /// Whether the further keys of the index that contains `key` should stay in the write set.
    pub fn is_scattered(&self, key: &[u8]) -> bool {
        self.inner.lock().fresh.overlaps.is_scattered(key)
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
        one_per_index(writes).all(|key| inner.fresh.is_created_since(key, handler_position(&inner)))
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
            inner.fresh.overlaps.note_batch(&writes);
        }
        for key in one_per_index(&writes) {
            let prefix = inner.fresh.containing(key).next().map(|(prefix, _)| prefix);
            if let Some(prefix) = prefix
                && !inner.fresh.flushed.iter().rev().any(|known| known == prefix)
            {
                inner.fresh.flushed.push(prefix.to_vec());
            }
        }
        request_at(TransactionId(uuid::Uuid::now_v7()), self.storage.watermark(), writes)
    }

    /// Records that the running statement has committed a batch of rows ahead, and that the batch
    /// became visible at `tau`.
    pub fn bulk_committed(&self, tau: Timestamp) {
        let inner = &mut *self.inner.lock();
        let (step, depth) = (inner.step, inner.frames.depth());
        match inner.fresh.batches.last_mut() {
            Some(newest) if newest.step == step => newest.last = tau,
            _ => inner.fresh.batches.push(Batches { step, depth, first: tau, last: tau }),
        }
    }

    /// Builds a commit request without writes, which checks that the rows committed ahead still
    /// exist. The request is refused if the garbage collector has deleted any of these rows since
    /// the first batch of them was committed. The transaction's final commit makes the same check,
    /// but only for the time from `tau_start` on. So this function returns `None` if the first
    /// batch is not older than `tau_start`. It also returns `None` if there are no rows to check.
    pub fn reclaim_probe(&self, tau_start: Timestamp) -> Option<CommitRequest> {
        let inner = self.inner.lock();
        let since = inner.fresh.batches.first()?.first;
        let mut probe = request_at(TransactionId(uuid::Uuid::now_v7()), since, Vec::new());
        // Use the conflict class `Read`, so that this preliminary request does not conflict with
        // the transaction's real commit that follows.
        probe.checks.extend(inner.fresh.reclaim_checks(ConflictClass::Read));
        (since < tau_start && !probe.checks.is_empty()).then_some(probe)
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
        if !inner.fresh.created.contains_key(&prefix) {
            let creation = Creation { snapshot: self.tau_start(), undo: inner.undo.len() };
            inner.fresh.created.insert(prefix.clone(), creation);
            inner.undo.push(Undo::Fresh(prefix));
        }
    }

    pub fn is_fresh_table(&self, table: TableId) -> bool {
        self.inner.lock().fresh.created.contains_key(table.0.to_be_bytes().as_slice())
    }

    /// The key prefixes of the tables and indexes that hold rows committed ahead. Those rows are
    /// garbage unless the transaction commits.
    pub fn flushed_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().fresh.flushed.clone()
    }

    /// The key prefixes of tables and indexes that hold rows committed ahead, but whose creation
    /// was rolled back by a PL/pgSQL exception handler. Those rows are garbage even if the
    /// transaction commits.
    pub fn abandoned_prefixes(&self) -> Vec<Vec<u8>> {
        let inner = self.inner.lock();
        let Fresh { created, flushed, .. } = &inner.fresh;
        flushed.iter().filter(|prefix| !created.contains_key(*prefix)).cloned().collect()
    }

    /// The key prefixes of all tables and indexes that this transaction created, in ascending
    /// order.
    pub fn private_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().fresh.created.keys().cloned().collect()
    }
}
