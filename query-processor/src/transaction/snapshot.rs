//! Moves a transaction's snapshot forward, after a wait for a lock or for a READ COMMITTED
//! statement.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use commit::pending_reads::last_commit_in;
use protocol::Timestamp;
use protocol::transaction::{Check, ConflictClass};
use types::SqlResult;

use crate::errors;
use crate::services::advisory::HeldLock;
use crate::transaction::Transaction;
use crate::transaction::read_set::Comparison;
use crate::write_set::buffered_write::BufferedWrite;

/// The reason why a transaction may continue at a later snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// The move checks that the catalog and the reads of the finished statements are unchanged. The
    /// caller ensures that no statement is running and no cursor is open.
    FinishedReads,
    /// The move checks that all reads are unchanged, including those of a running statement and of
    /// open scans. The caller has checked the catalog.
    AllReads,
    /// The caller holds a DDL lease and has committed a barrier at the new snapshot. Either that
    /// commit validated the catalog and the reads, or the transaction has not read anything.
    Barrier,
    /// Earlier reads may change, because COMMIT checks each key from its own timestamp. Only a READ
    /// COMMITTED transaction moves.
    ReadCommitted,
}

impl Transaction {
    /// Moves the snapshot forward to `tau`, if `validation` allows it. This is the only function that
    /// changes `tau_start`. Storage must have reached `tau`, unless that is a new READ COMMITTED snapshot.
    ///
    /// Returns [`Comparison::Same`] if the snapshot is now at or after `tau`. Any other result leaves
    /// the snapshot where it was.
    pub fn move_snapshot(&self, tau: Timestamp, validation: Validation) -> SqlResult<Comparison> {
        let inner = self.inner.lock();
        let (before, storage) = (self.tau_start(), &*self.storage);
        let is_readable = validation == Validation::ReadCommitted || tau <= storage.watermark();
        assert!(tau <= before || is_readable, "storage has not reached {tau:?}");
        // The reads of tables that this transaction has created cannot be compared, and neither can
        // those of a fixed snapshot, which the read set reports as unknown.
        let has_fresh_tables = !inner.fresh.is_empty();
        let mut new_pin = None;
        let comparison = match validation {
            Validation::FinishedReads if tau <= before => Ok(Comparison::Same),
            Validation::FinishedReads => {
                if has_fresh_tables || storage.catalog_changed_at() > before {
                    return Ok(Comparison::Unknown);
                }
                // Only here can the old versions be released, because nothing still reads them. In
                // the other cases the old pin stays, and retains the later versions too.
                new_pin = Some(storage.pin_snapshot(tau));
                inner.reads.compare(storage, before, tau)
            }
            Validation::AllReads => {
                // DDL may depend on rows that were not recorded as read.
                if has_fresh_tables || inner.schema.iter().any(|used| used.concerns_all_shards()) {
                    return Ok(Comparison::Unknown);
                }
                inner.reads.compare_all(storage, before, tau)
            }
            Validation::Barrier => {
                assert!(tau >= before, "a barrier commits after the snapshot");
                Ok(Comparison::Same)
            }
            // Each move adds work to COMMIT, so the snapshot stays if nothing has committed since.
            Validation::ReadCommitted => {
                let is_open = self.timestamps().is_some_and(|all| !all.is_sealed());
                let moves = is_open && last_commit_in(storage, tau) > before;
                Ok(if moves { Comparison::Same } else { Comparison::Unknown })
            }
        };
        let comparison = comparison.map_err(errors::from_read)?;
        if comparison == Comparison::Same && tau > before {
            // A READ COMMITTED transaction exports only the snapshot of one statement.
            let may_move = !inner.reads.is_fixed() || validation == Validation::ReadCommitted;
            assert!(may_move, "a fixed snapshot must not move");
            if let Some(pin) = new_pin {
                *self.snapshot_pin.lock() = pin;
            }
            self.tau_start.store(tau.0, Ordering::Relaxed);
        }
        Ok(comparison)
    }

    /// Moves the snapshot to the watermark, under [`Validation::FinishedReads`].
    pub fn refresh(&self) -> SqlResult<Comparison> {
        self.move_snapshot(self.storage.watermark(), Validation::FinishedReads)
    }

    /// Moves the snapshot to `tau`, under [`Validation::ReadCommitted`].
    pub(crate) fn read_up_to(&self, tau: Timestamp) {
        self.move_snapshot(tau, Validation::ReadCommitted).expect("this move reads no rows");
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
    /// collected, and fixes it. Used for a snapshot that the client has named, with AS OF SYSTEM TIME
    /// or SET TRANSACTION SNAPSHOT.
    pub(crate) fn pin_past(&self) {
        self.fix_snapshot();
        *self.snapshot_pin.lock() = self.storage.pin_past_snapshot(self.tau_start());
    }

    /// Prevents the snapshot from advancing from now on. Called when other transactions
    /// share the snapshot, or when the client has named it.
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
