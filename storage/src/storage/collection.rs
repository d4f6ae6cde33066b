//! The garbage collection of a [`Storage`]. It runs in steps. A step finds its row versions without the
//! writer lock, and takes that lock only to remove them, so that merges do not wait for its page reads.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::Timestamp;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, SLOT_TABLE, prefix};
use protocol::storage::{Direction, ReadStorage};
use runtime::fault_injection::{Mark, reached};

use super::Storage;
use super::unheld_tables::{self, Sweep, advance_table_horizons};
use crate::collect::{Queue, REMOVALS_PER_STEP, Step, take_undo, take_versions};
use crate::engine::{EngineError, KvEngine, Space};
use crate::layout::{HORIZON_KEY, encode_timestamp, split_latest};
use crate::maintenance::COLLECT_PER_ROUND;
use crate::range_deletions::RangeDeletion;
use crate::table_horizons::{SlotNeeds, TableHorizons};

/// While no commit moves it, the horizon may fall this far behind the retention. Each advance appends
/// a ceiling to every journal, which makes the heartbeats of an idle cluster frequent for a second.
const HORIZON_LAG_NANOS: u64 = 60_000_000_000;
/// Under load, steps and merges take turns. So a step is as large as a slice of a merge, up to this
/// multiple of [`REMOVALS_PER_STEP`].
const STEP_FACTOR_MAX: usize = 32;

pub(super) struct ReplicationSlot {
    name: String,
    /// The oldest timestamp at which it may read.
    pub needed: Timestamp,
    pub row: Bytes,
}

/// How far garbage is collected.
pub(super) struct Collector {
    /// The horizon at which `Undo` was last found to have no garbage.
    undo_collected_to: Timestamp,
    versions: Queue,
    /// The purge in progress, if any: the range tombstone whose rows are being removed, and the key
    /// at which to continue.
    purging: Option<(Arc<RangeDeletion>, Bytes)>,
    /// The table horizons up to which this collection removes versions.
    tables: Arc<TableHorizons>,
    sweep: Sweep,
}

impl Default for Collector {
    fn default() -> Collector {
        let versions = Queue::new(Space::Garbage);
        let (tables, sweep) = Default::default();
        Collector { undo_collected_to: Timestamp::ZERO, versions, purging: None, tables, sweep }
    }
}

/// The kinds of garbage that have met a bad block in one collection. They wait for the next one, and
/// do not hold up the others.
#[derive(Default)]
struct Skipped {
    undo: bool,
    outcomes: bool,
    deletions: Vec<Arc<RangeDeletion>>,
    error: Option<EngineError>,
}

impl Skipped {
    /// Returns the number of items that a step has removed, and calls `skip` if it has met a bad block.
    fn after(
        &mut self,
        step: Result<u64, EngineError>,
        skip: impl FnOnce(&mut Skipped),
    ) -> Result<Option<u64>, EngineError> {
        let Err(error @ EngineError::BadBlock { .. }) = step else { return step.map(Some) };
        self.error = Some(error);
        skip(self);
        Ok(Some(0))
    }
}

impl Storage {
    /// Whether versions may have expired by `now` that no commit has made storage collect. The caller
    /// should then advance the watermark and call [`Storage::request_collection`].
    pub fn is_collection_overdue(&self, now: Timestamp) -> bool {
        let (horizon, changed_at) = (self.horizon.get(), ReadStorage::changed_at(self));
        let due_at = changed_at.min(horizon.plus_nanos(HORIZON_LAG_NANOS));
        horizon < changed_at && due_at <= now.minus_nanos(self.options.retention_nanos)
    }

    /// Lets storage collect what replication slots do not need. Without this call, a slot holds all tables.
    pub fn release_tables_with(&self, needs: SlotNeeds) {
        self.slot_needs.get_or_init(|| needs);
    }

    /// The oldest timestamp at which all tables can be read.
    #[cfg(test)]
    pub(crate) fn latest_horizon(&self) -> Timestamp {
        self.horizon.tables().latest().max(self.horizon.get())
    }

    /// Wakes the maintenance thread.
    pub fn request_collection(&self) {
        self.dirty.mark();
    }

    /// Collects garbage until none is due or `most` items are removed. Returns the number removed.
    pub fn collect(&self, most: u64) -> Result<u64, EngineError> {
        let mut collector = self.collector.lock();
        // The limit stays fixed while commits continue, so that the call gets to each kind of garbage.
        // A replication slot that is not applied yet starts above this watermark.
        let watermark = ReadStorage::watermark(self);
        let slots = match self.replication_slots() {
            Err(EngineError::Unavailable(_)) => return Ok(0),
            other => other.inspect_err(|error| self.note(error))?,
        };
        let retained = watermark.minus_nanos(self.options.retention_nanos);
        let limit = slots.iter().map(|slot| slot.needed).fold(retained, Timestamp::min);
        let until = watermark.minus_nanos(self.options.outcome_retention_nanos);
        // Waiting for a running merge would delay the checkpoint that follows the collection.
        if self.buffer.merged() < retained.max(until) && !self.buffer.is_merging() {
            self.merge_if_possible()?;
        }
        let (limit, until) = (limit.min(self.buffer.merged()), until.min(self.buffer.merged()));
        // A bad block or a full disk only postpones the garbage above the horizon.
        let tables = advance_table_horizons(self, &mut collector.sweep, &slots, retained);
        collector.tables = tables.or_else(|error| self.unless_temporary(error))?;
        let (mut removed, mut skipped) = (0, Skipped::default());
        while removed < most {
            let step = self.collect_step(&mut collector, &mut skipped, limit, until);
            let Some(step) = step.inspect_err(|error| self.note(error))? else {
                let Collector { sweep, tables, .. } = &mut *collector;
                let swept = unheld_tables::sweep(self, sweep, tables)
                    .or_else(|it| self.unless_temporary(it))?;
                self.metrics.collected_versions.increment(swept);
                return skipped.error.map_or(Ok(removed + swept), Err);
            };
            self.metrics.collected_versions.increment(step);
            removed += step;
            if step > 0 {
                reached(Mark::VersionsCollected);
            }
        }
        Ok(removed)
    }

    fn unless_temporary<T: Default>(&self, error: EngineError) -> Result<T, EngineError> {
        self.note(&error);
        if error.is_temporary() { Ok(T::default()) } else { Err(error) }
    }

    /// The oldest timestamp that can be read. A table that no replication slot holds may have a later one.
    pub fn horizon(&self) -> Timestamp {
        self.horizon.get()
    }

    /// The oldest timestamp at which a replication slot may read; [`Timestamp::MAX`] without one.
    pub fn needed_by_replication_slots(&self) -> Result<Timestamp, EngineError> {
        Ok(self.oldest_replication_slot()?.0)
    }

    /// [`Storage::needed_by_replication_slots`], and the name of that slot.
    pub fn oldest_replication_slot(&self) -> Result<(Timestamp, String), EngineError> {
        let slots = self.replication_slots()?.into_iter().map(|slot| (slot.needed, slot.name));
        Ok(slots.fold((Timestamp::MAX, String::new()), Ord::min))
    }

    fn replication_slots(&self) -> Result<Vec<ReplicationSlot>, EngineError> {
        let (mut found, tau) = (Vec::new(), ReadStorage::watermark(self));
        let [start, end] =
            [PRIMARY_INDEX, PRIMARY_INDEX + 1].map(|index| prefix(SLOT_TABLE, index));
        let view = self.buffer.view_of(self.engine.as_ref(), (&start, &end), tau);
        let mut slots = view.live_range(&start, &end, Direction::Ascending, tau);
        while let Some((key, stored)) = slots.next()? {
            if let Some(row) = split_latest(stored)?.1
                && let Some(needed) = row.first_chunk()
            {
                let name = String::from_utf8_lossy(&key[PREFIX_BYTES..]).into_owned();
                let needed = Timestamp(u64::from_be_bytes(*needed));
                found.push(ReplicationSlot { name, needed, row: Bytes::copy_from_slice(row) });
            }
        }
        Ok(found)
    }

    /// Runs one step of garbage collection, and returns the number of items removed. Returns `None`
    /// if there is nothing to collect yet. The horizon does not pass `limit`, and outcomes expire up
    /// to `until`.
    fn collect_step(
        &self,
        collector: &mut Collector,
        skipped: &mut Skipped,
        limit: Timestamp,
        until: Timestamp,
    ) -> Result<Option<u64>, EngineError> {
        let (engine, horizon) = (self.engine.as_ref(), self.horizon.advance(limit));
        assert!(horizon <= self.buffer.merged(), "the horizon never passes a buffered commit");
        assert!(
            collector.undo_collected_to <= horizon,
            "no version above the horizon is collected"
        );
        let least = REMOVALS_PER_STEP.get();
        let most = self.buffer.slice_versions().clamp(least, STEP_FACTOR_MAX * least) as u64;
        if collector.versions.is_due(horizon) {
            let step = take_versions(engine, &mut collector.versions, (horizon, most));
            let removed = step.and_then(|step| match step.batch.is_empty() {
                true => Ok(0),
                false => self.write_with_horizon(step),
            });
            let restart = |_: &EngineError| collector.versions = Queue::new(Space::Garbage);
            return removed.inspect_err(restart).map(Some);
        }
        if collector.undo_collected_to < horizon && !skipped.undo {
            return skipped.after(self.collect_undo(collector, horizon), |it| it.undo = true);
        }
        let mut writer = self.writer.lock();
        if writer.outcomes.is_due(until) && !skipped.outcomes {
            let removed = writer.outcomes.step(engine, (until, most));
            MutexGuard::unlock_fair(writer);
            return skipped.after(removed, |it| it.outcomes = true);
        }
        drop(writer);
        if let Some((deletion, from)) = collector.purging.take() {
            let removed = self.purge(&deletion, &from).map(|(removed, next)| {
                collector.purging = next.map(|next| (Arc::clone(&deletion), next));
                removed
            });
            return skipped.after(removed, |it| it.deletions.push(deletion));
        }
        let horizon_of = |key: &[u8]| horizon.max(collector.tables.of_key(key));
        let Some(deletion) = self.deletions.due(horizon_of, &skipped.deletions) else {
            return Ok(None);
        };
        self.begin_purge(&deletion)?;
        collector.purging = Some((Arc::clone(&deletion), deletion.start.clone()));
        Ok(Some(0))
    }

    /// Stores the horizon in the same batch as the removals, so that reads below it are still rejected
    /// after a crash. It is read under the lock, because a repair may have raised and stored it.
    pub(super) fn write_with_horizon(&self, mut step: Step) -> Result<u64, EngineError> {
        let (engine, writer) = (self.engine.as_ref(), self.writer.lock());
        step.skip_replaced(engine)?;
        step.batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(self.horizon.get())]);
        let removed = step.write(engine)?;
        MutexGuard::unlock_fair(writer);
        Ok(removed)
    }

    /// Drops the pages of `Undo` that no read at `horizon` needs, and removes some of the remaining
    /// records. Returns about how many records are gone.
    fn collect_undo(
        &self,
        collector: &mut Collector,
        horizon: Timestamp,
    ) -> Result<u64, EngineError> {
        let (engine, mut step) = (self.engine.as_ref(), Step::default());
        let (taken, has_more) = take_undo(engine, horizon, &mut step.batch)?;
        if taken > 0 {
            self.write_with_horizon(step)?;
        }
        if !has_more {
            collector.undo_collected_to = horizon;
            return Ok(taken);
        }
        // The batch has stored the horizon, which must reach the disk no later than the drop.
        let end = encode_timestamp(horizon.next());
        let dropped = match engine.has_pages() {
            true => engine.drop_files(Space::Undo, &[], &end)?,
            false => 0,
        };
        Ok(taken + dropped)
    }

    /// Removes some of the rows under `deletion`. Returns their number, and the key at which to continue.
    fn purge(
        &self,
        deletion: &Arc<RangeDeletion>,
        from: &[u8],
    ) -> Result<(u64, Option<Bytes>), EngineError> {
        let (engine, mut step) = (self.engine.as_ref(), Step::default());
        let next = deletion.purge_step(engine, from, &mut step)?;
        let writer = self.writer.lock();
        if deletion.is_mixed() {
            step.skip_replaced(engine)?;
        }
        let removed = step.write(engine)?;
        if next.is_none() {
            self.deletions.remove(deletion);
        }
        MutexGuard::unlock_fair(writer);
        Ok((removed, next))
    }

    /// Starts to remove the rows that the range tombstone `deletion` covers, by dropping the pages
    /// or files that lie entirely within its range. Dropping files is durable at once, so the range
    /// tombstone and the horizon are made durable first.
    fn begin_purge(&self, deletion: &RangeDeletion) -> Result<(), EngineError> {
        assert!(
            self.check_horizon(&[&deletion.start], deletion.tau.previous()).is_err(),
            "no read can see the rows that are purged"
        );
        self.write_with_horizon(Step::default())?;
        if !self.engine.has_pages() {
            self.engine.persist()?;
        }
        deletion.drop_files(self.engine.as_ref()).or_else(EngineError::unless_bad_block)?;
        self.dirty.mark();
        Ok(())
    }

    /// Continues the engine's deferred work. Returns whether the caller should call this function
    /// again soon.
    pub fn compact(&self) -> Result<bool, EngineError> {
        let enabled = self.enable_pages(&mut self.writer.lock());
        enabled.and_then(|()| self.engine.compact()).inspect_err(|error| self.note(error))
    }

    /// Collects all garbage that is due and frees its disk space, which otherwise happens only when
    /// there is enough of it. Stops early if `proceed` returns `false`.
    pub fn reclaim(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        let most = COLLECT_PER_ROUND;
        self.merge_if_possible()?;
        while self.collect(most).or_else(EngineError::unless_full)? >= most && proceed() {}
        self.dirty.mark();
        self.engine.reclaim(proceed)
    }

    pub(crate) fn engine(&self) -> &dyn KvEngine {
        self.engine.as_ref()
    }

    pub(crate) fn shared_engine(&self) -> Arc<dyn KvEngine> {
        Arc::clone(&self.engine)
    }

    /// See [`KvEngine::is_congested`].
    pub fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }

    /// Whether large commits should wait, because compaction or the write buffer's merge is behind.
    pub fn has_backlog(&self) -> bool {
        self.engine.is_congested() || self.buffer.is_congested()
    }
}
