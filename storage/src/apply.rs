//! Converts committed transactions into one engine batch.
//!
//! Each write moves the key's newest version to the [superseded ones](crate::undo), and puts
//! the new version in `Latest`.
//!
//! | newest version | write | effect |
//! | --- | --- | --- |
//! | none | value | value to `Latest` |
//! | none | deletion | nothing |
//! | deletion | deletion | nothing |
//! | anything else | value or deletion | newest is superseded, write to `Latest` |
//! | value | delta | newest is superseded, sum to `Latest` |
//!
//! A write to the lock log ([`SystemIndex::LockLog`]) is appended under a unique key, and expires.
//! A write to [`RANGE_DELETION_TABLE`] is a [range tombstone](crate::range_deletions).
//! A commit that supersedes many bytes is [written in parts](early).

mod bulk;
mod early;
mod newest;

use std::cmp::Ordering;
use std::sync::Arc;

use encoding::deltas::add_to_columns;
use protocol::key::{
    DESCRIPTOR_TABLE, LOCK_TABLE, NAME_TABLE, PRIMARY_INDEX, RANGE_DELETION_TABLE, STAGED_TABLE,
    SystemIndex, deleted_range, prefix, table_of,
};
use protocol::threshold::Threshold;
use protocol::transaction::{DecidedTransaction, RowDelta};
use protocol::{Timestamp, TransactionId};

pub use self::bulk::is_bulk;
pub(crate) use self::early::{EarlyWrites, revert_delta_results};
use self::newest::{Newest, NewestVersions, Value};
use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::layout::{
    APPLIED_KEY, Applied, GarbageKind, LATEST_HEADER_BYTES, encode_garbage, encode_timestamp,
    history_key, kind_of, latest_header, outcome_key, timed_key,
};
use crate::range_deletions::{DeletionSet, RangeDeletion};
use crate::slots::Slots;
use crate::sorted_reads::SCAN_KEYS_MIN;
use crate::undo::{Jumps, Superseded};

/// A batch takes no later commit once its transactions and the versions that they supersede have this
/// size.
pub const BATCH_BYTES: Threshold = Threshold::new(8 << 20, 256..=8_192);
/// The size at which a record of the garbage collection queue is finished and a new one begins. The
/// limit keeps each step of garbage collection small.
pub const GARBAGE_RECORD_BYTES: Threshold = Threshold::new(8 << 10, 32..=512);
/// The maximum number of transaction ids in one record of `OutcomeTimes`, the key space that orders
/// committed transactions by timestamp.
const OUTCOMES_PER_RECORD: Threshold = Threshold::new(256, 1..=8);
/// The number of bytes reserved in a batch for the [`Applied`] record. It is enough for the default
/// number of journals.
const APPLIED_BYTES: usize = 128;

/// A key with its new value, or with `None` if it is deleted.
type Write<'a> = (&'a [u8], Option<&'a [u8]>);

fn writes_of<'a>(
    transaction: &'a DecidedTransaction,
    slots: &Slots,
) -> impl Iterator<Item = Write<'a>> {
    let writes = transaction.writes.iter().map(|write| (write.key, write.value));
    writes.filter(move |(key, _)| slots.stores(key))
}

/// Accumulates transactions into one [`WriteBatch`].
pub struct BatchBuilder<'a> {
    engine: &'a dyn KvEngine,
    /// Whether superseded versions go to `Undo` instead of `History`.
    uses_undo: bool,
    batch: WriteBatch,
    early: EarlyWrites<'a>,
    newest: NewestVersions<'a>,
    deletions: Option<Arc<DeletionSet>>,
    has_new_deletions: bool,
    /// Whether the rows of a bulk change are already in `batch`.
    is_bulk: bool,
    garbage: Vec<u8>,
    outcomes: Vec<u8>,
    records: u32,
    catalog_changed_at: Option<Timestamp>,
    staged_changed_at: Timestamp,
    locks_logged_at: Timestamp,
    last_tau: Timestamp,
    transactions: usize,
    /// Bytes of keys and values taken from the transactions.
    size_bytes: usize,
    superseded_bytes: u64,
}

impl<'a> BatchBuilder<'a> {
    pub fn new(
        engine: &'a dyn KvEngine,
        uses_undo: bool,
        deletions: Option<Arc<DeletionSet>>,
        early: EarlyWrites<'a>,
    ) -> BatchBuilder<'a> {
        BatchBuilder {
            engine,
            uses_undo,
            batch: WriteBatch::new(),
            early,
            newest: NewestVersions::default(),
            deletions,
            has_new_deletions: false,
            is_bulk: false,
            garbage: Vec::new(),
            outcomes: Vec::new(),
            records: 0,
            catalog_changed_at: None,
            staged_changed_at: Timestamp::ZERO,
            locks_logged_at: Timestamp::ZERO,
            last_tau: Timestamp::ZERO,
            transactions: 0,
            size_bytes: 0,
            superseded_bytes: 0,
        }
    }

    pub fn transactions(&self) -> usize {
        self.transactions
    }

    /// The timestamp of the last transaction; zero if there is none.
    pub fn last_tau(&self) -> Timestamp {
        self.last_tau
    }

    /// The timestamp of the batch's last change to the state of a large transaction; zero if there
    /// is none.
    pub fn staged_changed_at(&self) -> Timestamp {
        self.staged_changed_at
    }

    /// The commit timestamp of the batch's last write to the lock log, which records the locks that
    /// committed transactions held. Zero if there is no such write.
    pub fn locks_logged_at(&self) -> Timestamp {
        self.locks_logged_at
    }

    /// The total size of the superseded row versions of this batch.
    pub fn superseded_bytes(&self) -> u64 {
        self.superseded_bytes
    }

    /// The size of the pairs that were written before the batch.
    pub fn early_bytes(&self) -> usize {
        self.early.written_bytes
    }

    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Adds a transaction to the batch. Transactions must be added in order of `tau_commit`. Only
    /// the rows that `slots` accepts are stored, but the transaction's outcome is always
    /// recorded.
    pub fn add(
        &mut self,
        transaction: &'a DecidedTransaction,
        slots: &Slots,
    ) -> Result<(), EngineError> {
        let tau = self.begin(transaction);
        if transaction.writes.len() >= SCAN_KEYS_MIN.get() {
            let keys = writes_of(transaction, slots).map(|(key, _)| key).collect();
            self.newest.read_ahead(self.engine, keys)?;
        }
        for write in writes_of(transaction, slots) {
            self.write(write, transaction.id, tau)?;
            self.early.write_if_full()?;
        }
        for row_delta in
            transaction.row_deltas.iter().filter(|row_delta| slots.stores(&row_delta.key))
        {
            self.apply_delta(row_delta, tau)?;
            self.early.write_if_full()?;
        }
        self.early.write()
    }

    /// Records the transaction's outcome, and returns its commit timestamp.
    fn begin(&mut self, transaction: &DecidedTransaction) -> Timestamp {
        let tau = transaction.tau_commit;
        debug_assert!(tau >= self.last_tau, "transactions are applied in commit order");
        debug_assert!(!self.is_bulk, "no transaction joins the batch of a bulk change");
        self.last_tau = tau;
        self.transactions += 1;
        self.size_bytes += transaction.size_bytes();
        self.batch.put(Space::Outcomes, &outcome_key(transaction.id), &[&encode_timestamp(tau)]);
        self.outcomes.extend_from_slice(transaction.id.0.as_bytes());
        if self.outcomes.len() >= OUTCOMES_PER_RECORD.get() * 16 {
            self.close_outcomes();
        }
        tau
    }

    fn write(
        &mut self,
        (key, value): Write<'a>,
        id: TransactionId,
        tau: Timestamp,
    ) -> Result<(), EngineError> {
        match table_of(key) {
            Some(DESCRIPTOR_TABLE | NAME_TABLE) => self.catalog_changed_at = Some(tau),
            Some(STAGED_TABLE) if key.starts_with(&prefix(STAGED_TABLE, PRIMARY_INDEX)) => {
                self.staged_changed_at = tau;
            }
            Some(LOCK_TABLE) if key == SystemIndex::LockLog.prefix() => {
                self.log_locks((key, value), id, tau);
                return Ok(());
            }
            Some(RANGE_DELETION_TABLE) if deleted_range(key).is_some() => {
                self.delete_range((key, value), tau);
                return Ok(());
            }
            _ => {}
        }
        let slot = self.newest(key, tau)?;
        let jumps = match self.newest.take(slot) {
            None if value.is_none() => return Ok(()),
            None => None,
            Some(old) if old.value.is_none() && value.is_none() => {
                self.newest.set(slot, old);
                return Ok(());
            }
            // The transaction writes this key twice, and the last write wins.
            Some(old) if old.tau == tau && old.changed => old.jumps,
            Some(old) if old.tau >= tau => return Err(out_of_order(tau, old.tau)),
            Some(old) => self.supersede(key, &old, tau)?,
        };
        if value.is_none() {
            encode_garbage(GarbageKind::Tombstone, key, tau, &mut self.garbage);
        }
        self.replace(slot, Newest { tau, value: value.map(Value::Written), jumps, changed: true });
        Ok(())
    }

    fn delete_range(&mut self, (key, value): Write<'_>, tau: Timestamp) {
        let prefix = deleted_range(key).filter(|_| value.is_some());
        let Some(deletion) = prefix.and_then(|prefix| RangeDeletion::new(prefix, tau)) else {
            return;
        };
        if self.newest.any_changed(|key, at| at == tau && key.starts_with(&deletion.start)) {
            deletion.note_write();
        }
        // Finish the buffered garbage record first. This ensures that garbage collection removes
        // the versions that earlier writes superseded before it removes the rows that this range
        // tombstone covers.
        self.close_garbage();
        deletion.store(&mut self.batch);
        Arc::make_mut(self.deletions.get_or_insert_default()).insert(Arc::new(deletion));
        self.has_new_deletions = true;
    }

    fn log_locks(&mut self, (key, value): Write<'_>, id: TransactionId, tau: Timestamp) {
        self.locks_logged_at = tau;
        let key = [key, &encode_timestamp(tau), id.0.as_bytes()].concat();
        let header = latest_header(tau, value);
        self.batch.put(Space::Latest, &key, &[&header, value.unwrap_or_default()]);
        encode_garbage(GarbageKind::Expiring, &key, tau, &mut self.garbage);
    }

    fn apply_delta(&mut self, row_delta: &'a RowDelta, tau: Timestamp) -> Result<(), EngineError> {
        let corrupt = |why: &dyn std::fmt::Display| {
            EngineError::Corrupt(format!("a delta at {tau} found {why}"))
        };
        let slot = self.newest(&row_delta.key, tau)?;
        let old = self.newest.take(slot).ok_or_else(|| corrupt(&"no row"))?;
        let row = old.value.as_ref().ok_or_else(|| corrupt(&"a deleted row"))?;
        let deltas = row_delta.deltas.iter().map(|delta| (delta.column, delta.amount));
        let sum = add_to_columns(row, deltas).map_err(|error| corrupt(&error))?;
        // Equal timestamps are possible: deltas do not conflict, so two journals may each commit a
        // delta to this row at the same timestamp. The intermediate value need not be kept, because
        // the watermark reaches that timestamp only after both deltas are applied.
        let jumps = match old.tau.cmp(&tau) {
            Ordering::Less => self.supersede(&row_delta.key, &old, tau)?,
            Ordering::Equal => old.jumps,
            Ordering::Greater => return Err(out_of_order(tau, old.tau)),
        };
        // An early result can be reverted only to a stored version that has an undo record at `tau`.
        let is_early = self.writes_early()
            && self.early.accepts_delta_results
            && !old.changed
            && old.tau < tau;
        let value = if is_early {
            self.early.put_delta_result(&row_delta.key, tau, &sum);
            Value::InEngine
        } else {
            Value::Owned(sum.into())
        };
        self.replace(slot, Newest { tau, value: Some(value), jumps, changed: true });
        Ok(())
    }

    /// Looks up the newest version of a key that is about to be written at `tau`, and returns its
    /// position in `self.newest`. If a range tombstone has deleted that version, the version is
    /// first replaced by a tombstone for this key alone.
    fn newest(&mut self, key: &'a [u8], tau: Timestamp) -> Result<usize, EngineError> {
        let slot = self.newest.slot_of(key, || self.engine.get(Space::Latest, key))?;
        if self.newest.get(slot).is_some_and(Newest::is_in_engine) {
            self.early.write()?;
            self.newest.reload(self.engine, slot)?;
        }
        let Some(set) = &self.deletions else { return Ok(slot) };
        for deletion in set.over(key) {
            deletion.note_write();
            deletion.store(&mut self.batch);
        }
        let live = self.newest.get(slot).filter(|old| old.value.is_some());
        let deleted =
            live.and_then(|old| Some((old.clone(), set.deleting(key, old.tau, tau)?.tau)));
        if let Some((old, tau)) = deleted {
            let jumps = self.supersede(key, &old, tau)?;
            encode_garbage(GarbageKind::Tombstone, key, tau, &mut self.garbage);
            self.replace(slot, Newest { tau, value: None, jumps, changed: true });
        }
        Ok(slot)
    }

    /// Stores `old`, until now the key's newest version, as superseded by the commit at `at`.
    /// Returns the jumps of its undo record, if it has one.
    fn supersede(
        &mut self,
        key: &[u8],
        old: &Newest<'_>,
        at: Timestamp,
    ) -> Result<Option<Jumps>, EngineError> {
        let value = old.value.as_deref();
        debug_assert!(old.tau < at, "a version is superseded by a later commit");
        self.note_superseded(key, value);
        if self.uses_undo {
            let old = Superseded { key, tau: old.tau, value, jumps: old.jumps };
            return old.store(at, self.engine, self.undo_batch()).map(Some);
        }
        let parts = [&[kind_of(value)], value.unwrap_or_default()];
        self.batch.put(Space::History, &history_key(key, old.tau), &parts);
        encode_garbage(GarbageKind::Version, key, old.tau, &mut self.garbage);
        Ok(None)
    }

    /// Versions in `History` are never written early, because a read finds them by their key alone.
    fn writes_early(&self) -> bool {
        self.uses_undo && self.superseded_bytes >= BATCH_BYTES.get() as u64
    }

    /// The batch that takes the next undo record.
    fn undo_batch(&mut self) -> &mut WriteBatch {
        if self.writes_early() { &mut self.early.part } else { &mut self.batch }
    }

    fn note_superseded(&mut self, key: &[u8], value: Option<&[u8]>) {
        let bytes = key.len() + LATEST_HEADER_BYTES + value.map_or(0, <[u8]>::len);
        self.superseded_bytes += bytes as u64;
    }

    fn replace(&mut self, slot: usize, version: Newest<'a>) {
        self.newest.set(slot, version);
        self.limit_garbage();
    }

    fn limit_garbage(&mut self) {
        if self.garbage.len() >= GARBAGE_RECORD_BYTES.get() {
            self.close_garbage();
        }
    }

    /// Adds the buffered garbage record to the batch. The record is an entry of the garbage
    /// collection queue. All row versions that it lists were superseded at or before `last_tau`.
    fn close_garbage(&mut self) {
        if !self.garbage.is_empty() {
            let key = timed_key(self.last_tau, self.records);
            self.batch.put(Space::Garbage, &key, &[&self.garbage]);
            self.records += 1;
            self.garbage.clear();
        }
    }

    fn close_outcomes(&mut self) {
        if !self.outcomes.is_empty() {
            let key = timed_key(self.last_tau, self.records);
            self.batch.put(Space::OutcomeTimes, &key, &[&self.outcomes]);
            self.records += 1;
            self.outcomes.clear();
        }
    }

    /// Completes the batch by adding the [`Applied`] record. The caller must already have set the
    /// new watermark and journal positions in `applied`. If the batch adds range tombstones, also
    /// returns the new set of all range tombstones.
    pub fn finish(mut self, applied: &mut Applied) -> (WriteBatch, Option<Arc<DeletionSet>>) {
        self.close_garbage();
        self.close_outcomes();
        self.early.finish(&mut self.batch);
        let keys = self.newest.len();
        let bytes = if self.is_bulk { 0 } else { self.size_bytes };
        self.batch.reserve(keys + 1, bytes + keys * LATEST_HEADER_BYTES + APPLIED_BYTES);
        // Write the newest versions (`Latest`) after the superseded ones. A concurrent
        // reader may see only a prefix of the batch (see `KvEngine`), and must still find the old
        // version. Write in key order, so that each memtable insertion follows the search path of
        // the previous one.
        for (key, Newest { tau, value, .. }) in self.newest.into_changed() {
            let header = latest_header(tau, value.as_deref());
            self.batch.put(Space::Latest, key, &[&header, value.as_deref().unwrap_or_default()]);
        }
        if let Some(tau) = self.catalog_changed_at {
            applied.catalog_changed_at = tau;
        }
        self.batch.put(Space::Meta, APPLIED_KEY, &[&applied.encode()]);
        debug_assert!(
            self.is_bulk || is_history_first(&self.batch),
            "a version is replaced before it is kept"
        );
        (self.batch, self.deletions.filter(|_| self.has_new_deletions))
    }
}

/// Whether the batch has the required write order: for every key, the superseded versions come
/// before the write to `Latest`.
fn is_history_first(batch: &WriteBatch) -> bool {
    let mut replaced = std::collections::BTreeSet::new();
    let is_older = |space| matches!(space, Space::History | Space::Undo);
    let older = batch.writes().enumerate().filter(|(_, write)| is_older(write.space));
    let relevant = older.last().map_or(0, |(at, _)| at + 1);
    batch.writes().take(relevant).all(|write| match write.space {
        Space::Latest => {
            replaced.insert(write.key);
            true
        }
        _ if replaced.is_empty() => true,
        Space::History => !replaced.contains(&crate::layout::key_of_history(write.key)[..]),
        Space::Undo => !replaced.contains(crate::undo::key_of_undo(write.key)),
        Space::Meta | Space::Garbage | Space::Outcomes | Space::OutcomeTimes | Space::Pages => true,
    })
}

fn out_of_order(tau: Timestamp, stored: Timestamp) -> EngineError {
    EngineError::Corrupt(format!("a version at {tau} is older than the stored version at {stored}"))
}
