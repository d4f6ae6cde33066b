//! The steps by which a [`Storage`] is repaired. [`crate::repair`] gives the rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use protocol::storage::{ReadError, SnapshotPin};

use super::Storage;
use super::unheld_tables::adopt_table_horizons;
use crate::engine::corruption::{CorruptionLatch, DamageListener};
use crate::engine::disk::guarded;
use crate::engine::paged::{Holes, PagedEngine};
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::horizon::PinOwner;
use crate::layout::{HORIZON_KEY, encode_timestamp};
use crate::repair::{Fetch, RangePart, RangeRequest, donor};
use crate::table_horizons::TableHorizons;

/// What happens to a commit that needs a bad block.
#[derive(Default)]
pub(super) struct BlockedApply {
    /// Whether a repair is expected. Otherwise such a commit is fatal.
    pub may_wait: AtomicBool,
    pub is_waiting: AtomicBool,
}

/// A storage that keeps its own pages in files, and so can be repaired.
pub struct Repair<'a> {
    pub(super) storage: &'a Storage,
    pub(super) pages: &'a PagedEngine,
    latch: &'a CorruptionLatch,
}

impl Repair<'_> {
    /// `None` for storage in memory, and for a clone.
    pub fn of(storage: &Storage) -> Option<Repair<'_>> {
        let pages = storage.engine.as_paged()?;
        Some(Repair { storage, pages, latch: pages.as_disk()?.latch() })
    }

    /// Promises that [`Repair::lost_ranges`] is called after each call of `listener`.
    pub fn listen(&self, listener: DamageListener) {
        self.storage.blocked.may_wait.store(true, Ordering::Relaxed);
        self.latch.listen(listener);
    }

    /// Describes some damage that is not repaired yet.
    pub fn damage(&self) -> Option<String> {
        let has_lost = |holes: Arc<Holes>| holes.lost().next().is_some();
        let lost = || "the data of a bad block is missing".to_owned();
        self.latch.damage().or_else(|| self.pages.holes().is_some_and(has_lost).then(lost))
    }

    /// Whether no commit is applied until a bad block is repaired.
    pub fn is_apply_blocked(&self) -> bool {
        self.storage.blocked.is_waiting.load(Ordering::Relaxed)
    }

    /// Makes storage count as corrupt, until a later repair succeeds.
    pub fn give_up(&self, why: &str) {
        self.latch.give_up(why);
    }

    /// Makes a commit that needs a bad block fatal, until a later repair succeeds. This is for damage
    /// that can be neither repaired nor [set aside](Repair::set_aside).
    pub fn end_waiting(&self) {
        self.storage.blocked.may_wait.store(false, Ordering::Relaxed);
    }

    /// Repairs all that needs no other replica, and returns the ranges that must be restored before the
    /// next call. [`EngineError::Corrupt`] means that no repair can work.
    pub fn lost_ranges(&self) -> Result<Vec<KeyRange>, EngineError> {
        self.storage.fail_on_panic(|| self.close_holes())?;
        let lost = guarded(|| self.pages.repair())?;
        if lost.is_empty() {
            self.storage.blocked.may_wait.store(true, Ordering::Relaxed);
        }
        Ok(lost)
    }

    /// Whether a range of the last [`Repair::lost_ranges`] may have intact rows.
    pub fn has_lost_inner_nodes(&self) -> bool {
        self.pages.has_lost_inner_nodes()
    }

    /// Makes the intact rows below a lost inner node readable, and gives up the others: in the ranges that
    /// are added to `incomplete`, rows may be absent **without an error**. This is only for a salvaged copy.
    pub fn rebuild_inner_nodes(&self, incomplete: &mut Vec<KeyRange>) -> Result<(), EngineError> {
        guarded(|| self.pages.rebuild_inner_nodes(incomplete))
    }

    /// Begins to fetch a lost range. The pin must be kept until it is restored, so that no range
    /// tombstone that the donors leave out is purged meanwhile.
    pub fn fetch(&self, range: KeyRange) -> Result<(Fetch, SnapshotPin), EngineError> {
        let Storage { writer, horizon, deletions, .. } = self.storage;
        // If the replication slots are unreadable, one of them may need every version.
        let needed = self.storage.needed_by_replication_slots().unwrap_or_default();
        // The range is fetched as of the merged commits. The others wait in the buffer.
        self.storage.merge_if_possible()?;
        let writer = writer.lock();
        let (tau, deletions) = (writer.applied.watermark, deletions.current());
        let fetch = Fetch::new(
            self.pages.view().as_ref(),
            range,
            (horizon.get(), tau),
            &writer.slots,
            deletions.as_deref(),
        )?;
        let fetch = fetch.without_vacant(&self.pages.holes().unwrap_or_default());
        Ok((fetch.keeping(needed), horizon.pin(PinOwner::Local, tau)))
    }

    /// Stores a complete range. Returns `false` if the lost ranges have changed meanwhile.
    pub fn restore(&self, mut fetch: Fetch) -> Result<bool, EngineError> {
        let storage = self.storage;
        storage.fail_on_panic(|| {
            let (mut writer, range) = (storage.writer.lock(), fetch.range.clone());
            adopt_table_horizons(storage, &mut writer, &fetch.table_horizons)?;
            fetch.table_horizons = TableHorizons::clone(&writer.table_horizons);
            fetch.since = storage.horizon.raise(fetch.since);
            let mut batch = WriteBatch::new();
            batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(fetch.since)]);
            self.pages.write(&batch)?;
            storage.mark_dirty();
            let pairs = fetch.into_pairs(&writer.slots, storage.deletions.current().as_deref())?;
            self.pages.restore(&range, &pairs)
        })
    }
}

impl RangeRequest {
    /// Answers the request. The watermark of `storage` must have reached its timestamp.
    pub fn answer(&self, storage: &Storage) -> Result<RangePart, ReadError> {
        let range = self.range();
        let part = storage.donate(self.slots, self.tau, range, |it| donor::read(&it, self))?;
        if self.tau < part.table_horizons.latest() {
            return Err(ReadError::TooOld { oldest: part.table_horizons.latest() });
        }
        storage.engine.verify_range(&range.clone().within(&[], part.end()))?;
        Ok(part)
    }
}
