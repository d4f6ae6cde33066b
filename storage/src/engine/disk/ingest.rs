//! Writes sorted key-value pairs directly to an SSTable, bypassing the journal and the memtable of
//! fjall, the key-value engine.
//!
//! Such an *ingestion* first flushes the memtables, and then becomes visible and durable
//! atomically. So the batches that survive a crash are still a prefix of those written. Each
//! ingestion adds a run to level 0, which [`load_compaction`] compacts.

use std::sync::atomic::Ordering;

use fjall::AbstractTree;
use protocol::threshold::Threshold;

use super::{DiskEngine, guarded, load_compaction, translate, with_spaced_key};
use crate::engine::{BatchWrite, EngineError, KvEngine, PairStream, Space, WriteBatch, long_keys};

/// The size limit of one ingestion. An ingestion writes part of a sorted stream directly to an
/// SSTable, and becomes durable atomically.
const STREAM_BYTES: Threshold = Threshold::new(60 << 20, 16_384..=262_144);
/// When level 0 of the LSM tree has this many sorted runs, bulk loads should wait for compaction.
pub(super) const CONGESTED_RUNS: usize = 20;
/// When level 0 of the LSM tree has this many sorted runs, batches are written to the memtable
/// instead of being ingested as SSTables. At 30 runs, fjall would stop all writes.
const RUNS_MAX: usize = 24;
/// A batch with too few writes to reach `ingest_writes` is still ingested as an SSTable if it has
/// at least `WIDE_BATCH_BYTES` bytes and at least `WIDE_BATCH_WRITES` writes.
const WIDE_BATCH_BYTES: usize = 2 << 20;
const WIDE_BATCH_WRITES: usize = 64;
/// Replaces `WIDE_BATCH_BYTES` for a checkpoint of pages. Each compaction of level 0 rewrites level 1,
/// so smaller files cost more than a pass through the memtable.
const WIDE_CHECKPOINT_BYTES: usize = 8 << 20;
/// A batch of this size shows that a load continues, even if it is not ingested.
pub(super) const LOAD_BATCH_BYTES: usize = 4 << 20;

impl DiskEngine {
    /// Durably writes the next part of `pairs` as an SSTable. The keys must be in ascending order.
    /// Returns whether the stream may have more pairs.
    pub(crate) fn ingest(
        &self,
        space: Space,
        pairs: &mut dyn PairStream,
    ) -> Result<bool, EngineError> {
        self.check_space(STREAM_BYTES.get() as u64)?;
        guarded(|| {
            let mut ingestion = self.tree.start_ingestion().map_err(translate)?;
            let (mut keys, mut bytes, mut long) = (0, 0, WriteBatch::new());
            while bytes < STREAM_BYTES.get()
                && let Some((key, value)) = pairs.next()?
            {
                if long_keys::is_long(key) {
                    long.put(space, key, &[value]);
                    break;
                }
                keys += 1;
                bytes += key.len() + value.len();
                with_spaced_key(space, key, |key| ingestion.write(key, value))
                    .map_err(translate)?;
            }
            ingestion.finish().map_err(translate)?;
            self.written_keys.increment(keys);
            if !long.is_empty() {
                self.write(&long)?;
                self.persist()?;
            }
            Ok(bytes >= STREAM_BYTES.get() || !long.is_empty())
        })
    }

    pub(super) fn should_ingest(&self, batch: &WriteBatch) -> bool {
        let is_checkpoint = batch.writes().next().is_some_and(|write| write.space == Space::Pages);
        let wide = if is_checkpoint { WIDE_CHECKPOINT_BYTES } else { WIDE_BATCH_BYTES };
        (batch.len() >= self.ingest_writes
            || batch.len() >= WIDE_BATCH_WRITES && batch.size_bytes() >= wide)
            && self.tree.tree.l0_run_count() < RUNS_MAX
            && !batch.writes().any(|write| long_keys::is_long(write.key))
    }

    /// Writes `batch` directly as an SSTable. The caller must hold the write lock, because an
    /// ingestion flushes the memtable, which must not contain half of another batch at that moment.
    pub(super) fn ingest_batch(&self, batch: &WriteBatch) -> Result<(), fjall::Error> {
        let mut spaces: [Vec<BatchWrite<'_>>; Space::COUNT] = Default::default();
        batch.writes().for_each(|write| spaces[write.space.index()].push(write));
        let mut ingestion = self.tree.tree.ingestion()?;
        for writes in &mut spaces {
            // The sort must be stable, because the last write to a key wins.
            writes.sort_by_key(|write| write.key);
            for same in writes.chunk_by(|left, right| left.key == right.key) {
                let BatchWrite { spaced_key, value, .. } = same[same.len() - 1];
                match value {
                    Some(value) => ingestion.write(spaced_key, value)?,
                    None => ingestion.write_tombstone(spaced_key)?,
                }
            }
        }
        ingestion.finish()?;
        metrics::counter!("quorate_storage_ingested_writes_total").increment(batch.len() as u64);
        self.is_loading.store(true, Ordering::Relaxed);
        // `request_compaction` seals the memtable, which makes fjall delete the files that earlier
        // compactions have replaced.
        if load_compaction::is_due(&self.tree) && self.load_compaction.request() {
            self.request_compaction()?;
        }
        self.needs_compaction.store(true, Ordering::Relaxed);
        Ok(())
    }
}
