//! Counts the bytes of old row versions that bulk changes have left behind since the last full
//! compaction. The count is stored, so a restart does not lose it.

use protocol::Timestamp;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::layout::{BULK_GARBAGE_KEY, decode_timestamp, encode_timestamp};

/// A batch that supersedes at least this many bytes counts as a bulk change. Ordinary compaction
/// keeps up with the garbage of smaller batches.
const BULK_BYTES: Threshold = Threshold::new(128 << 10, 256..=8_192);
/// The size of the files at the two ends of a dropped range. The files between them are dropped too,
/// and leave no garbage.
const END_FILES_BYTES: u64 = 128 << 20;

#[derive(Default)]
pub(super) struct BulkGarbage {
    bytes: u64,
    /// All the counted garbage is collectable once the horizon reaches this timestamp.
    due_at: Timestamp,
    /// The value of `bytes` when the engine last declined to run a full compaction.
    declined_bytes: u64,
}

impl BulkGarbage {
    pub(super) fn load(engine: &dyn KvEngine) -> Result<BulkGarbage, EngineError> {
        let Some(stored) = engine.get(Space::Meta, BULK_GARBAGE_KEY)? else {
            return Ok(BulkGarbage::default());
        };
        let invalid = || EngineError::Corrupt("invalid garbage count".to_owned());
        let (bytes, due_at) = stored.split_first_chunk().ok_or_else(invalid)?;
        let (bytes, due_at) = (u64::from_be_bytes(*bytes), decode_timestamp(due_at)?);
        Ok(BulkGarbage { bytes, due_at, declined_bytes: 0 })
    }

    fn store(&self, batch: &mut WriteBatch) {
        let (bytes, due_at) = (self.bytes.to_be_bytes(), encode_timestamp(self.due_at));
        batch.put(Space::Meta, BULK_GARBAGE_KEY, &[&bytes, &due_at]);
    }

    /// Adds the garbage that `batch` creates to the count, if the batch is a bulk change.
    /// `superseded_bytes` is the size of the old row versions that the batch replaces, and must
    /// reach `BULK_BYTES` to be counted. The new count is stored as part of `batch`. `tau` is the
    /// batch's last commit timestamp.
    pub(super) fn note_batch(
        &mut self,
        superseded_bytes: u64,
        tau: Timestamp,
        batch: &mut WriteBatch,
    ) {
        if superseded_bytes >= BULK_BYTES.get() as u64 {
            (self.bytes, self.due_at) = (self.bytes + superseded_bytes, tau);
            self.store(batch);
        }
    }

    /// Counts the dropped pages of one key range. The purge's next step stores the count.
    pub(super) fn note_dropped(&mut self, bytes: u64) {
        self.bytes += bytes.min(END_FILES_BYTES);
    }

    pub(super) fn note_purge(&mut self, bytes: u64, batch: &mut WriteBatch) {
        self.bytes += bytes;
        self.store(batch);
    }

    /// If a full compaction is due, returns the size of the old row versions that bulk changes have
    /// left behind. It is due once all those versions are collectable at `horizon`. If the storage
    /// engine has declined a full compaction, their size must also have grown since then.
    pub(super) fn due(&self, horizon: Timestamp) -> Option<u64> {
        (self.bytes > self.declined_bytes && self.due_at <= horizon).then_some(self.bytes)
    }

    pub(super) fn note_declined(&mut self, bytes: u64) {
        self.declined_bytes = bytes;
    }

    pub(super) fn note_reclaimed(&mut self, bytes: u64, batch: &mut WriteBatch) {
        (self.bytes, self.declined_bytes) = (self.bytes.saturating_sub(bytes), 0);
        self.store(batch);
    }
}
