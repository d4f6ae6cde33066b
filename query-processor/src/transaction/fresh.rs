//! Tables and indexes that the transaction has created, whose rows may be committed ahead of it.

use protocol::key::PREFIX_BYTES;
use protocol::transaction::{CommitRequest, Write};
use protocol::{TableId, Timestamp, TransactionId};
use types::SqlResult;

use crate::services::commit::submit::request_at;
use crate::transaction::{Inner, Transaction, Undo};

/// The prefix of the fresh table or index that `key` is in.
fn fresh_prefix<'a>(
    fresh: &std::collections::BTreeMap<Vec<u8>, Timestamp>,
    key: &'a [u8],
) -> Option<&'a [u8]> {
    let prefixes =
        [size_of::<TableId>(), PREFIX_BYTES].into_iter().filter_map(|length| key.get(..length));
    prefixes.into_iter().find(|prefix| fresh.contains_key(*prefix))
}

fn one_per_index(writes: &[Write]) -> impl Iterator<Item = &[u8]> {
    let indexes = writes.chunk_by(|a, b| a.key.get(..PREFIX_BYTES) == b.key.get(..PREFIX_BYTES));
    indexes.map(|same| &same[0].key[..])
}

pub(super) fn is_fresh(inner: &Inner, key: &[u8]) -> bool {
    fresh_prefix(&inner.fresh, key).is_some()
}

impl Transaction {
    /// Takes what a fresh table's statement has gathered, if it is worth a commit of its own. Keys that the transaction has
    /// written before stay.
    pub fn take_bulk(&self, at_least: usize) -> SqlResult<Option<CommitRequest>> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        if inner.bulk_bytes < at_least.max(1) || inner.fresh.is_empty() {
            return Ok(None);
        }
        inner.bulk_bytes = 0;
        let taken =
            inner.writes.take_new(inner.step, |key| fresh_prefix(&inner.fresh, key).is_some())?;
        drop(guard);
        let write = |(key, value)| Write { key, value: Some(value), class: None };
        let writes: Vec<Write> = taken.into_iter().map(write).collect();
        Ok((!writes.is_empty()).then(|| self.request_ahead(writes)))
    }

    /// Whether all of these ascending writes are to fresh tables and indexes.
    pub fn are_fresh(&self, writes: &[Write]) -> bool {
        let inner = self.inner.lock();
        one_per_index(writes).all(|key| is_fresh(&inner, key))
    }

    /// The request that commits ascending writes to fresh tables and indexes ahead of the transaction.
    pub fn request_ahead(&self, writes: Vec<Write>) -> CommitRequest {
        let inner = &mut *self.inner.lock();
        inner.bulk_commits += 1;
        for prefix in one_per_index(&writes).filter_map(|key| fresh_prefix(&inner.fresh, key)) {
            if !inner.flushed.iter().rev().any(|known| known == prefix) {
                inner.flushed.push(prefix.to_vec());
            }
        }
        request_at(TransactionId(uuid::Uuid::now_v7()), self.storage.watermark(), writes)
    }

    /// A commit ahead became visible at `tau`.
    pub fn bulk_committed(&self, tau: Timestamp) {
        for seen in self.inner.lock().fresh.values_mut() {
            *seen = (*seen).max(tau);
        }
    }

    /// Declares a table that nobody else can see before this transaction commits.
    pub fn add_fresh_table(&self, table: TableId) {
        self.add_fresh(table.0.to_be_bytes().to_vec());
    }

    /// Declares an index that nobody else can see before this transaction commits.
    pub fn add_fresh_index(&self, table: TableId, number: u16) {
        self.add_fresh(protocol::key::prefix(table, number).to_vec());
    }

    fn add_fresh(&self, prefix: Vec<u8>) {
        let mut inner = self.inner.lock();
        if inner.fresh.insert(prefix.clone(), self.tau_start()).is_none() {
            inner.undo.push(Undo::Fresh(prefix));
        }
    }

    pub fn is_fresh_table(&self, table: TableId) -> bool {
        self.inner.lock().fresh.contains_key(table.0.to_be_bytes().as_slice())
    }

    /// Prefixes with rows committed ahead; garbage unless the transaction commits.
    pub fn flushed_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().flushed.clone()
    }

    /// The prefixes of all fresh tables and indexes, ascending.
    pub fn private_prefixes(&self) -> Vec<Vec<u8>> {
        self.inner.lock().fresh.keys().cloned().collect()
    }
}
