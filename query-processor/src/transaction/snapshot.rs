//! Advances a transaction's snapshot after the transaction has waited for a row lock on a contended
//! key, for an advisory lock or for a table lock.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::transaction::{Check, ConflictClass};
use types::SqlResult;

use crate::errors;
use crate::services::advisory::HeldLock;
use crate::transaction::Transaction;
use crate::transaction::buffered_write::BufferedWrite;
use crate::transaction::read_set::Comparison;

impl Transaction {
    /// Advances the snapshot to the watermark, if the reads of all finished statements give the
    /// same result at the watermark. The caller must ensure that no statement is running.
    pub fn refresh(&self) -> SqlResult<Comparison> {
        let inner = self.inner.lock();
        let (before, after) = (self.tau_start(), self.storage.watermark());
        if before == after {
            return Ok(Comparison::Same);
        }
        if !inner.fresh.is_empty() || self.storage.catalog_changed_at() > before {
            return Ok(Comparison::Unknown);
        }
        let snapshot_pin = self.storage.pin_snapshot(after);
        let result =
            inner.reads.compare(&*self.storage, before, after).map_err(errors::from_read)?;
        if result == Comparison::Same {
            *self.snapshot_pin.lock() = snapshot_pin;
            self.tau_start.store(after.0, Ordering::Relaxed);
        }
        Ok(result)
    }

    /// Moves the snapshot to `tau`. The caller must have validated all reads at `tau`. No new
    /// snapshot pin is needed, because the existing one also retains all later versions.
    pub(crate) fn advance_snapshot(&self, tau: Timestamp) {
        self.tau_start.fetch_max(tau.0, Ordering::Relaxed);
    }

    /// Returns the keys that the transaction has read, and the start key of each range that it has
    /// scanned. Returns `None` if some reads were not recorded.
    pub(crate) fn recorded_reads(&self) -> Option<(Vec<Bytes>, Vec<Bytes>)> {
        let inner = self.inner.lock();
        let (keys, ranges) = inner.reads.recorded()?;
        Some((keys.to_vec(), ranges.iter().map(|(start, _)| start.clone()).collect()))
    }

    /// Returns a conflict check for each system row that the transaction has written, because the
    /// transaction's read set may not include those rows. A deleted row gets an exclusive check, so
    /// that the deletion also conflicts with the creation of objects that depend on the row.
    pub(crate) fn checks_of_system_writes(&self) -> Vec<Check> {
        let inner = self.inner.lock();
        let written =
            inner.writes.system_writes().into_iter().filter(|(_, write)| write.class.is_some());
        let check = |(key, write): (Bytes, BufferedWrite)| Check {
            key,
            class: write.value.as_ref().map_or(ConflictClass::Exclusive, |_| ConflictClass::Read),
        };
        written.map(check).collect()
    }

    /// Pins the transaction's snapshot in storage, so that its row versions are not garbage
    /// collected. Used when the snapshot lies in the past, as with AS OF SYSTEM TIME.
    pub(crate) fn pin_past(&self) {
        *self.snapshot_pin.lock() = self.storage.pin_past_snapshot(self.tau_start());
    }

    /// Prevents the snapshot from advancing from now on. Called when the transaction exports or
    /// imports its snapshot, which other transactions then share.
    pub(crate) fn fix_snapshot(&self) {
        self.inner.lock().reads.fix();
    }

    pub(crate) fn is_snapshot_fixed(&self) -> bool {
        self.inner.lock().reads.is_fixed()
    }

    /// Starts recording the transaction's reads. The snapshot can later advance only if these reads
    /// give the same results at the new timestamp.
    pub(crate) fn track_reads(&self) {
        self.inner.lock().reads.track();
    }

    /// Advances the snapshot to `tau` if all reads so far, including open scans, give the same
    /// result at `tau`. The caller must have checked that the catalog is unchanged. A transaction
    /// that has run DDL keeps its snapshot, because DDL may depend on rows that were not recorded
    /// as read.
    pub(crate) fn try_move_snapshot(&self, tau: Timestamp) -> SqlResult<bool> {
        let inner = self.inner.lock();
        if !inner.fresh.is_empty() || inner.schema.iter().any(|used| used.concerns_all_shards()) {
            return Ok(false);
        }
        let compared = inner.reads.compare_all(&*self.storage, self.tau_start(), tau);
        let is_same = compared.map_err(errors::from_read)? == Comparison::Same;
        if is_same {
            self.advance_snapshot(tau);
        }
        Ok(is_same)
    }

    /// Records that an advisory lock was taken. For a transaction-level lock, `held` is the lock's
    /// guard. From now on, reads must reflect all commits up to the current watermark, which
    /// include the commits of the lock's previous holders.
    pub(crate) fn advisory_locked(&self, held: Option<HeldLock>) {
        self.inner.lock().locks.extend(held);
        self.lock_horizon.raise(self.storage.watermark());
    }

    /// Requests that the snapshot advance, if possible, to include the commits of a lock's previous
    /// holders. Called when LOCK TABLE has been granted its lock.
    pub fn request_refresh(&self) {
        self.inner.lock().refreshes = true;
    }

    /// Returns whether a snapshot refresh was requested since the last call, and clears the
    /// request.
    pub fn take_refreshes(&self) -> bool {
        std::mem::take(&mut self.inner.lock().refreshes)
    }
}
