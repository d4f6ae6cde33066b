//! Applies a large, sorted transaction by merging its writes with the stored rows. It needs no table
//! of newest versions, because the transaction is alone in its batch and writes each key once.

use protocol::key::{FIRST_USER_TABLE, table_of};
use protocol::threshold::Threshold;
use protocol::transaction::DecidedTransaction;

use super::{BatchBuilder, out_of_order, writes_of};
use crate::engine::{EngineError, Space};
use crate::layout::{
    GarbageKind, LATEST_HEADER_BYTES, encode_garbage, latest_header, split_latest,
};
use crate::slots::Slots;
use crate::sorted_reads;
use crate::undo::{Superseded, Updating};

/// The fewest writes of a transaction that is applied in this way.
const BULK_WRITES: Threshold = Threshold::new(512, 2..=16);

/// Whether [`BatchBuilder::add_bulk`] should apply the transaction.
pub fn is_bulk(transaction: &DecidedTransaction) -> bool {
    transaction.writes.len() >= BULK_WRITES.get()
        && transaction.row_deltas.is_empty()
        && transaction.writes.is_sorted()
}

impl<'a> BatchBuilder<'a> {
    /// Like [`BatchBuilder::add`], for a transaction that satisfies [`is_bulk`]. It must be the only
    /// transaction of the batch, and superseded versions must go to `Undo`.
    pub fn add_bulk(
        &mut self,
        transaction: &'a DecidedTransaction,
        slots: &Slots,
    ) -> Result<(), EngineError> {
        assert!(self.transactions == 0 && self.uses_undo, "a bulk change has a batch of its own");
        let tau = self.begin(transaction);
        let count = transaction.writes.len();
        let (mut keys, mut values) = (Vec::with_capacity(count), Vec::with_capacity(count));
        // System rows sort first, so the transaction's own range tombstones are known by the time
        // that its user rows are checked against them.
        for (key, value) in writes_of(transaction, slots) {
            let is_user_row = table_of(key).is_some_and(|table| table.0 >= FIRST_USER_TABLE);
            let is_under_deletion =
                self.deletions.as_ref().is_some_and(|set| set.over(key).next().is_some());
            if is_user_row && !is_under_deletion {
                keys.push(key);
                values.push(value);
            } else {
                self.write((key, value), transaction.id, tau)?;
                self.early.write_if_full()?;
            }
        }
        self.is_bulk = true;
        metrics::counter!("quorate_storage_ingested_writes_total").increment(count as u64);
        // Each write may also store an old version of about its size, and a deletion a garbage
        // record. Unused room is never touched.
        let bytes = self.size_bytes + count * 2 * LATEST_HEADER_BYTES;
        self.batch.reserve(3 * count + 8, 3 * bytes + 1_024);
        let (mut writes, mut updating) = (keys.iter().copied().zip(values), Updating::default());
        sorted_reads::visit(self.engine, &keys, |stored| {
            let (key, value) = writes.next().expect("each key is visited once");
            match stored.map(split_latest).transpose()? {
                None | Some((_, None)) if value.is_none() => return Ok(()),
                None => {}
                Some((written_at, _)) if written_at >= tau => {
                    return Err(out_of_order(tau, written_at));
                }
                Some((written_at, old)) => {
                    self.note_superseded(key, old);
                    let old = Superseded { key, tau: written_at, value: old, jumps: None };
                    let is_frequent = value.is_some() && old.is_recent(tau);
                    if is_frequent && updating.includes(self.engine, written_at)? {
                        old.store(tau, self.engine, self.undo_batch())?;
                    } else {
                        old.store_without_jumps(tau, self.undo_batch());
                    }
                }
            }
            let header = latest_header(tau, value);
            self.batch.put(Space::Latest, key, &[&header, value.unwrap_or_default()]);
            if value.is_none() {
                encode_garbage(GarbageKind::Tombstone, key, tau, &mut self.garbage);
                self.limit_garbage();
            }
            self.early.write_if_full()
        })?;
        self.early.write()
    }
}
