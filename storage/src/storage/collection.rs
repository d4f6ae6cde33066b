//! The garbage collection of a [`Storage`], in steps between which transactions are applied.

use std::sync::Arc;

use parking_lot::MutexGuard;
use protocol::Timestamp;
use runtime::mischief::{Mark, reached};

use super::Storage;
use crate::collect::{collect_outcomes, collect_versions};
use crate::engine::{EngineError, Space, WriteBatch};
use crate::layout::{HORIZON_KEY, encode_timestamp};
use crate::range_deletions::RangeDeletion;

/// A batch that supersedes this much is a bulk change. Compaction keeps up with the garbage of smaller ones by itself.
const BULK_BYTES: u64 = 128 << 10;

/// The garbage of bulk changes and purges that the engine has not been told of.
#[derive(Default)]
pub(super) struct BulkGarbage {
    bytes: u64,
    /// All of it is collected when the horizon has come here.
    due_at: Timestamp,
}

impl BulkGarbage {
    pub(super) fn note_batch(&mut self, superseded_bytes: u64, tau: Timestamp) {
        if superseded_bytes >= BULK_BYTES {
            (self.bytes, self.due_at) = (self.bytes + superseded_bytes, tau);
        }
    }
}

impl Storage {
    /// Collects what has become due, until nothing is left or `most` pieces are removed. Returns how many were.
    pub fn collect(&self, most: u64) -> Result<u64, EngineError> {
        let mut removed = 0;
        while removed < most {
            let Some(step) = self.collect_step().inspect_err(|error| self.note(error))? else {
                break;
            };
            self.measure.collected_versions.increment(step);
            removed += step;
            if step > 0 {
                reached(Mark::VersionsCollected);
            }
        }
        Ok(removed)
    }

    /// `None` if nothing is due.
    fn collect_step(&self) -> Result<Option<u64>, EngineError> {
        let mut writer = self.writer.lock();
        let watermark = writer.applied.watermark;
        let until = watermark.minus_nanos(self.options.outcome_retention_nanos);
        let horizon = self.horizon.advance(watermark.minus_nanos(self.options.retention_nanos));
        let engine = self.engine.as_ref();
        let step = if writer.versions.is_due(horizon) {
            collect_versions(engine, &mut writer.versions, horizon)?
        } else if writer.outcomes.is_due(until) {
            collect_outcomes(engine, &mut writer.outcomes, until)?
        } else if let Some((deletion, from)) = writer.purging.clone() {
            let mut batch = WriteBatch::new();
            let (next, bytes) = deletion.purge_step(engine, &from, &mut batch)?;
            engine.write(&batch)?;
            if next.is_none() {
                self.row_cache.forget(&deletion.start, &deletion.end);
                self.deletions.remove(&deletion);
            }
            // Dropped files are deleted only by the next compaction, even if no pair was left.
            writer.bulk_garbage.bytes += bytes.max(1) as u64;
            writer.purging = next.map(|next| (deletion, next));
            batch.len() as u64
        } else if let Some(deletion) = self.deletions.due(horizon) {
            let mut batch = WriteBatch::new();
            batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(horizon)]);
            engine.write(&batch)?;
            drop(writer);
            return self.begin_purge(deletion).map(|()| Some(0));
        } else {
            return Ok(None);
        };
        MutexGuard::unlock_fair(writer);
        Ok(Some(step))
    }

    /// Dropping files is durable at once, so the range tombstone and the horizon must be durable before.
    fn begin_purge(&self, deletion: Arc<RangeDeletion>) -> Result<(), EngineError> {
        self.engine.persist()?;
        deletion.drop_files(self.engine.as_ref())?;
        let start = deletion.start.clone();
        self.writer.lock().purging = Some((deletion, start));
        Ok(())
    }

    /// Lets the engine compact, when [`Storage::collect`] has left nothing. Returns whether it should be called again soon.
    pub fn compact(&self) -> Result<bool, EngineError> {
        let mut writer = self.writer.lock();
        let is_collected = writer.bulk_garbage.due_at <= self.horizon.get();
        let bytes = if is_collected { std::mem::take(&mut writer.bulk_garbage.bytes) } else { 0 };
        drop(writer);
        self.engine.compact(bytes).inspect_err(|error| self.note(error))
    }

    /// See [`KvEngine::is_congested`](crate::KvEngine::is_congested).
    pub fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }
}
