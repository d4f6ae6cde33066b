//! The parts of a transaction that depend on the `quorate.concurrency` setting: its locks and,
//! under READ COMMITTED, its advancing snapshot.

use std::path::Path;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, is_temporary, prefix, prefix_end};
use protocol::transaction::{ConflictClass, RangeCheck};
use types::SqlResult;

use crate::settings::Concurrency;
use crate::transaction::fresh::is_fresh;
use crate::transaction::held_locks::LockMark;
use crate::transaction::read_timestamps::{ReadTimestamps, TimestampMark};
use crate::transaction::{Inner, Transaction, WritesMark};

/// A point in the transaction to which a rollback can return. It holds two positions: one in the
/// list of row locks, and one in the list of keys and ranges that COMMIT checks under READ
/// COMMITTED.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConcurrencyMark {
    locks: LockMark,
    timestamps: TimestampMark,
}

/// The keys of all rows of a table.
pub fn rows_of(table: TableId) -> RangeCheck {
    let start = prefix(table, PRIMARY_INDEX).to_vec();
    let end = prefix_end(&start).expect("not the last key").into();
    RangeCheck { start: start.into(), end }
}

impl Transaction {
    pub(crate) fn with_concurrency(mut self, concurrency: Concurrency) -> Transaction {
        self.is_locking = concurrency != Concurrency::Optimistic;
        self.timestamps = (concurrency == Concurrency::ReadCommitted)
            .then(|| Box::new(Mutex::new(ReadTimestamps::new(self.tau_start(), &*self.storage))));
        self
    }

    /// Whether the transaction runs in locking mode, in which its statements take row and table
    /// locks.
    pub fn is_locking(&self) -> bool {
        self.is_locking
    }

    pub fn is_read_committed(&self) -> bool {
        self.timestamps.is_some()
    }

    /// Whether switching to the isolation level `level` would change the transaction's behaviour.
    pub fn differs_from_level(&self, level: &str) -> bool {
        (level == "serializable") != self.state.is_serializable()
            || self.is_locking && level.starts_with("read ") != self.is_read_committed()
    }

    /// For each key, range and table, the timestamp from which COMMIT checks it for conflicts.
    /// `None` unless the transaction is READ COMMITTED.
    pub(crate) fn timestamps(&self) -> Option<MutexGuard<'_, ReadTimestamps>> {
        self.timestamps.as_ref().map(|timestamps| timestamps.lock())
    }

    /// Whether other transactions can access the key. They cannot if it is in a temporary table, or
    /// in a table or index that this transaction created.
    pub(crate) fn is_shared(&self, key: &[u8]) -> bool {
        !is_temporary(key) && !is_fresh(&self.inner.lock(), key)
    }

    pub(super) fn note_claim(&self, inner: &Inner, key: &Bytes, class: Option<ConflictClass>) {
        if let Some((mut timestamps, class)) = self.timestamps().zip(class)
            && !is_temporary(key)
            && !is_fresh(inner, key)
        {
            timestamps.note_claim(key, class);
        }
    }

    /// Under READ COMMITTED, stops the snapshot from advancing any further. The current snapshot
    /// becomes the `tau_start` of the commit.
    pub(crate) fn seal(&self) {
        if let Some(mut timestamps) = self.timestamps() {
            timestamps.seal();
        }
    }

    /// Under READ COMMITTED, the transaction records a timestamp for each key and range that COMMIT
    /// must check. This moves those records to a file in `directory` if they take too much memory.
    pub(crate) fn spill_timestamps(&self, directory: &Path) -> SqlResult<()> {
        self.timestamps().map_or(Ok(()), |mut timestamps| timestamps.spill_if_large(directory))
    }

    /// Makes this transaction's commit fail if another transaction writes to the table from now on.
    /// Several transactions may guard the same table without conflicting.
    pub(crate) fn guard_table(&self, table: TableId) {
        if self.is_fresh_table(table) {
            return;
        }
        self.inner.lock().guards.add(rows_of(table), None, self.limits.ranges);
        if let Some(mut timestamps) = self.timestamps() {
            timestamps.note_rows(table, self.tau_start());
        }
    }

    pub(crate) fn concurrency_mark(&self) -> ConcurrencyMark {
        let timestamps = self.timestamps().map(|all| all.mark()).unwrap_or_default();
        ConcurrencyMark { locks: self.locks.mark(), timestamps }
    }

    /// Releases the locks taken since `mark`. The caller must not commit anything that was written
    /// since `mark`.
    pub(crate) fn unlock_since(&self, mark: ConcurrencyMark) {
        self.locks.roll_back_to(mark.locks);
        if let Some(mut timestamps) = self.timestamps() {
            timestamps.roll_back_to(mark.timestamps);
        }
    }

    pub(crate) fn has_committed_ahead_since(&self, mark: WritesMark) -> bool {
        self.inner.lock().bulk_commits != mark.bulk_commits
    }

    /// Undoes the writes of a statement that will be run again, but keeps its locks. None of them may
    /// have been committed ahead.
    pub(crate) fn undo_for_restart(&self, mark: WritesMark) {
        self.undo_writes(mark);
        if let Some(mut timestamps) = self.timestamps() {
            timestamps.roll_back_to(mark.concurrency.timestamps);
        }
    }
}
