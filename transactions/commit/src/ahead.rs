//! Tables and indexes that a transaction has created, whose rows may be committed ahead of it.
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
//! The write set chooses the rows of a batch, and so upholds rules 2 to 4.
//!
//! For example, a node is paused after a load. Another node starts, finds rows that belong to no
//! table in the catalog, and deletes them under the lock of [`reclaim_key`]. The first node
//! resumes, and its next statement moves the snapshot past that deletion. The final commit checks
//! the lock only from that snapshot on, so [`Fresh::reclaim_probe`] checks the time before it.
//!
//! Each batch of random keys changes most pages of its index, so a load would take quadratic time.
//! The session therefore samples each index's keys in the last batch, unless its rows average 4 KiB
//! or more. If the next batch interleaves with a sixteenth of them, that index's further keys stay
//! in the write set, and COMMIT writes them in key order. Sorting as an index build does would be
//! cheaper, but would find a duplicate only at the end, without its line number, and the
//! statement's triggers could not read the rows.
//!
//! Upholds: D2

use std::collections::BTreeMap;

use protocol::key::{PREFIX_BYTES, is_temporary};
use protocol::run::Run;
use protocol::storage::ReadStorage;
use protocol::transaction::{Check, ConflictClass};
use protocol::{TableId, Timestamp, TransactionId};
use types::SqlResult;

use crate::probe::Probe;
use crate::reclaim::reclaim_key;
use crate::{Mutation, errors};

/// Numbers the writes of a transaction, like PostgreSQL's command id.
pub type Step = u64;

/// When a table or an index was created.
#[derive(Clone, Copy)]
struct Creation {
    snapshot: Timestamp,
    /// The position in the transaction's undo log at which the table or index was created.
    undo: usize,
}

/// The batches of rows that were committed ahead during one step. `first` and `last` are the commit
/// timestamps of the first and the last batch.
struct Batches {
    step: Step,
    /// The nesting depth of the statement that committed the batches. The depth is the number of
    /// outer statements that were suspended while this statement ran.
    depth: u32,
    first: Timestamp,
    last: Timestamp,
}

/// The tables and indexes that a transaction has created, and the batches that it has committed to
/// them.
#[derive(Default)]
pub struct Fresh {
    /// Keyed by key prefix: 4 bytes for a table, 6 for an index.
    created: BTreeMap<Vec<u8>, Creation>,
    /// Oldest first. All batches of one step share one entry.
    batches: Vec<Batches>,
    /// The key prefixes of the tables and indexes that hold rows committed ahead.
    flushed: Vec<Vec<u8>>,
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

impl Fresh {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.created.is_empty()
    }

    /// Declares the table or index with the key prefix `prefix`. Returns false if it was known.
    pub fn add(&mut self, prefix: &[u8], snapshot: Timestamp, undo: usize) -> bool {
        let is_new = !self.has(prefix);
        if is_new {
            self.created.insert(prefix.to_vec(), Creation { snapshot, undo });
        }
        is_new
    }

    pub fn has(&self, prefix: &[u8]) -> bool {
        self.created.contains_key(prefix)
    }

    pub fn remove(&mut self, prefix: &[u8]) {
        self.created.remove(prefix);
    }

    /// The key prefixes of all tables and indexes that the transaction created, in ascending order.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        self.created.keys().cloned().collect()
    }

    /// The key prefixes of the tables and indexes that hold rows committed ahead. Those rows are
    /// garbage unless the transaction commits.
    #[inline]
    pub fn flushed(&self) -> &[Vec<u8>] {
        &self.flushed
    }

    /// The commit timestamp of the first batch of rows that the transaction committed ahead.
    /// Returns `None` unless some rows were committed ahead into a table or index that still exists
    /// and is not temporary.
    pub fn loaded_since(&self) -> Option<Timestamp> {
        self.reclaim_checks(ConflictClass::Read).next()?;
        self.batches.first().map(|batches| batches.first)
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
    pub fn is_created_since(&self, key: &[u8], undo: usize) -> bool {
        self.containing(key).any(|(_, creation)| creation.undo >= undo)
    }

    /// Whether [`Fresh::is_created_since`] holds for all of `writes`, which are in key order.
    pub fn are_created_since(&self, writes: &Run, undo: usize) -> bool {
        one_per_index(writes).all(|key| self.is_created_since(key, undo))
    }

    /// Records that `writes`, which are in key order, are about to be committed ahead.
    pub fn begin_batch(&mut self, writes: &Run) {
        for key in one_per_index(writes) {
            let found = self.containing(key).next();
            let (prefix, _) =
                found.expect("rows go ahead only to a table that nobody else can see");
            if !self.flushed.iter().rev().any(|known| known == prefix) {
                self.flushed.push(prefix.to_vec());
            }
        }
    }

    /// Records that a statement of nesting depth `depth` has committed a batch, which became visible
    /// at `tau`.
    pub fn batch_committed(&mut self, step: Step, depth: u32, tau: Timestamp) {
        debug_assert!(
            self.batches.last().is_none_or(|newest| newest.step <= step && newest.last <= tau),
            "batches commit in the order of their steps"
        );
        match self.batches.last_mut() {
            Some(newest) if newest.step == step => newest.last = tau,
            _ => self.batches.push(Batches { step, depth, first: tau, last: tau }),
        }
    }

    /// Returns the timestamp at which to read `key` from storage. A read at that timestamp sees the
    /// rows that were committed ahead by steps before `below`, but not those of `below` or later
    /// steps. Returns `None` if the key is not in a table or index that this transaction created.
    pub fn read_at(&self, key: &[u8], below: Step, snapshot: Timestamp) -> Option<Timestamp> {
        let (_, creation) = self.containing(key).next()?;
        let hidden = self.batches.get(self.batches.partition_point(|one| one.step < below));
        let tau = match hidden.filter(|_| !Mutation::ReadLaterBatches.is_active()) {
            Some(hidden) => hidden.first.previous(),
            None => self.batches.last().map_or(snapshot, |newest| newest.last),
        };
        Some(tau.max(creation.snapshot))
    }

    /// Whether the row `key` was inserted and committed ahead in step `since` or a later step. Only
    /// statements whose nesting depth satisfies `is_wanted` count.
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
                return Ok(!Mutation::IgnoreInsertsInBatches.is_active());
            }
        }
        Ok(false)
    }

    fn reclaim_checks(&self, class: ConflictClass) -> impl Iterator<Item = Check> {
        let is_kept = move |prefix: &&Vec<u8>| self.has(prefix) && !is_temporary(prefix);
        let kept = self.flushed.iter().filter(is_kept);
        kept.map(move |prefix| Check { key: reclaim_key(prefix), class })
    }

    /// The conflict checks that make the transaction's commit fail if the garbage collector has
    /// deleted, since the snapshot, rows that it committed ahead. They also refuse a later deletion
    /// that was decided before the commit.
    pub fn commit_checks(&self) -> impl Iterator<Item = Check> {
        let checks = self.reclaim_checks(ConflictClass::Exclusive);
        checks.filter(|_| !Mutation::CommitWithoutLock.is_active())
    }

    /// Builds a probe that is refused if the garbage collector has deleted any
    /// rows since their first batch was committed. The final commit makes the same check from
    /// `tau_start` on, so this returns `None` unless the first batch is older.
    pub fn reclaim_probe(
        &self,
        tau_start: Timestamp,
        new_id: impl FnOnce() -> TransactionId,
    ) -> Option<Probe> {
        let since = self.loaded_since().filter(|since| *since < tau_start)?;
        let mut probe = Probe::new(new_id(), since);
        // The class `Read` does not conflict with the transaction's real commit, which follows.
        probe.checks.extend(self.reclaim_checks(ConflictClass::Read));
        (!Mutation::NoProbe.is_active()).then_some(probe)
    }
}
