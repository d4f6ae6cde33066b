//! Hands a transaction's writes over for its commit: as one request, or for staging.

use std::path::Path;

use commit::overlay::Changes;
use commit::request_at;
use commit::staged::staging::{LargeTransaction, StagedCommit};
use executor::environment::ReplacedRows;
use protocol::TransactionId;
use protocol::key::{DESCRIPTOR_TABLE, table_of};
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use protocol::transaction::{Check, CommitRequest, ConflictClass, Refusal, SchemaUse};
use types::SqlResult;

use crate::services::Services;
use crate::services::temporary_tables::local_keys;
use crate::transaction::serializable_reads::{IndexReads, SerializableReads};
use crate::transaction::{Inner, Transaction};
use crate::write_set::{Spilled, Step, is_system_key};

/// In a cluster, a transaction above this size is staged as a large transaction even if it fits in
/// memory. An ordinary multi-shard commit must finish before the shards' votes expire, which takes
/// a quarter of a second. A link of 100 Mbit/s carries only 3 MB in that time.
const DIRECT_CLUSTER_BYTES: Threshold = Threshold::new(2 << 20, 128..=4_096);

/// If a transaction has replaced a row of this size, its commits are also limited by the size of the
/// rows that they replace. For smaller rows, the limit on keys is enough.
const LARGE_ROW_BYTES: Threshold = Threshold::new(1 << 10, 16..=256);

impl Transaction {
    pub fn note_replaced(&self, rows: ReplacedRows) {
        let size = &mut self.inner.lock().size;
        size.replaced = size.replaced.and(rows);
    }

    pub fn largest_write(&self) -> usize {
        self.inner.lock().size.largest_write
    }

    /// Removes the writes and row locks of local tables, and returns the writes in key order.
    pub fn take_local_writes(&self) -> Option<Changes> {
        let (inner, (start, end)) = (&mut *self.inner.lock(), local_keys());
        let writes = inner.writes.changes((&start, &end), Direction::Ascending, Step::MAX);
        inner.writes.remove_from(&start);
        inner.checks.remove_from(&start);
        writes
    }

    /// Whether the transaction is large, so that its writes must be staged with
    /// [`Transaction::stage`] before it commits.
    pub fn is_large(&self, services: &Services) -> bool {
        let inner = self.inner.lock();
        let bytes = inner.writes.user_size().bytes + inner.checks.user_size().bytes;
        let is_too_much_for_storage =
            inner.size.replaced.total_bytes / 2 > self.limits.memory_bytes;
        inner.writes.has_spilled()
            || self.limits.may_spill && is_too_much_for_storage && !inner.writes.is_empty()
            || inner.checks.has_spilled()
            || inner.failure.is_some()
            || self.limits.may_spill
                && bytes > DIRECT_CLUSTER_BYTES.get()
                && services.node.others_commit()
    }

    /// Takes the writes and row locks on user tables out of the transaction, and stages them. Blocks
    /// the calling thread.
    pub fn stage(&self, services: &Services) -> SqlResult<Result<StagedCommit, Refusal>> {
        let (writes, locks) = self.take_for_staging(&services.config.spill_directory)?;
        let largest_bytes = self.inner.lock().size.replaced.largest_bytes;
        let transaction = LargeTransaction {
            snapshot: self.tau_start(),
            writes: &|range| Box::new(writes.claims_in(range)),
            locks: &|range| Box::new(locks.claims_in(range)),
            private: &self.private_prefixes(),
            replaces_large_rows: largest_bytes >= LARGE_ROW_BYTES.get(),
        };
        StagedCommit::stage(&services.committer, &transaction)
    }

    /// Takes the writes and the locks on user tables, as sorted files in `directory`.
    fn take_for_staging(&self, directory: &Path) -> SqlResult<(Spilled, Spilled)> {
        let inner = &mut *self.inner.lock();
        inner.failure.take().map_or(Ok(()), Err)?;
        inner.has_staged = !inner.writes.is_empty();
        inner.writes.spill(directory)?;
        inner.checks.spill(directory)?;
        Ok((inner.writes.take_spilled(), inner.checks.take_spilled()))
    }

    /// The relations that the transaction has written or defined.
    pub fn schema_uses(&self) -> Vec<SchemaUse> {
        self.inner.lock().schema.clone()
    }

    /// Records the id of a *probe*: a commit request without writes that is submitted before COMMIT
    /// to check part of this transaction for conflicts. If one shard refuses a probe as too old,
    /// the shards that voted yes keep the probe's keys fenced for a while. The real commit uses the
    /// recorded ids so that it does not mistake these fences for a conflict.
    pub fn note_probe(&self, id: TransactionId) {
        self.inner.lock().probes.push(id);
    }

    pub fn probes(&self) -> Vec<TransactionId> {
        self.inner.lock().probes.clone()
    }

    /// Marks `request`, whose snapshot has moved, if rows were committed ahead before that snapshot.
    pub fn mark_earlier_load(&self, request: &mut CommitRequest) {
        self.mark_load(&self.inner.lock(), request);
    }

    fn mark_load(&self, inner: &Inner, request: &mut CommitRequest) {
        if let Some(since) = inner.fresh.loaded_since()
            && since < request.tau_start
        {
            let marker = commit::export_markers::loaded_since(since);
            if request.writes.system_writes().all(|write| marker.key != write.key) {
                request.writes.insert(&marker);
            }
        }
    }

    /// Index entries show the writers only if those maintain the index.
    fn index_reads(&self, reads: &SerializableReads) -> IndexReads {
        // An imported snapshot can be older than commits that did not report their entries.
        let are_reported = !self.is_past();
        // The removal of an index is checked only from the last snapshot on.
        let has_passed_ddl = self.tau_start() > self.first_snapshot
            && self.storage.catalog_changed_at() > self.first_snapshot;
        match are_reported && !has_passed_ddl && !reads.follows_own_ddl {
            true => IndexReads::Entries,
            false => IndexReads::WholeTable,
        }
    }

    /// Moves the transaction's writes and conflict checks into a commit request. Those that were
    /// already staged for a large transaction are left out. The caller must ensure that no
    /// statement is running.
    pub fn commit_request(&self) -> CommitRequest {
        let rewritten = self.tables.rewritten_and_written();
        let inner = &mut *self.inner.lock();
        let has_written = !inner.writes.is_empty() || inner.has_staged;
        let (writes, row_deltas, deleted_again) = inner.writes.take_all();
        let mut request = request_at(self.id(self.tau_start()), self.tau_start(), writes);
        request.row_deltas = row_deltas;
        // Such a write changes no row, so validation from storage finds it only in the lock log.
        let unchanged = deleted_again.into_iter().filter(|key| !is_system_key(key));
        request.checks.extend(unchanged.map(|key| Check { key, class: ConflictClass::Exclusive }));
        if !inner.checks.is_empty() {
            let (locks, ..) = inner.checks.take_all();
            for lock in locks.iter() {
                let position = request.writes.search(lock.key).ok();
                let written = position.and_then(|position| request.writes.get(position)?.class);
                // Another transaction may merge with the update of a descriptor, and must then still
                // find the dependency on it.
                let may_be_merged = written == Some(ConflictClass::NonKeyUpdate)
                    && table_of(lock.key) == Some(DESCRIPTOR_TABLE);
                let class = (lock.class).filter(|class| {
                    may_be_merged || written.is_none_or(|written| written > *class)
                });
                request
                    .checks
                    .extend(class.map(|class| Check { key: locks.share(lock.key), class }));
            }
        }
        self.mark_load(inner, &mut request);
        for table in rewritten {
            request.writes.insert(&commit::export_markers::written(table));
        }
        // Make the commit fail if a garbage collector has deleted the rows that this transaction
        // committed ahead. The collector deletes them if it wrongly concludes that the
        // transaction's session has died.
        request.checks.extend(inner.fresh.commit_checks());
        if self.state.is_serializable() && has_written {
            let reads = std::mem::take(&mut inner.serializable_reads);
            let index_reads = self.index_reads(&reads);
            reads.add_checks(&mut request, index_reads);
        }
        request.ranges.extend(inner.guards.ranges());
        request.schema = std::mem::take(&mut inner.schema);
        request
    }
}
