//! MVCC garbage collection: removes, in small steps, the versions that no read above the horizon
//! needs.
//!
//! A version superseded at τ is needed only by reads before τ, so it can be removed once the horizon
//! reaches τ. `Undo` is ordered by that timestamp, so its front is dropped. Tombstones and the
//! versions in `History` are listed in `Garbage`, a queue that is ordered in the same way. Garbage
//! therefore needs no search, and is still found after a restart.

use std::ops::Bound;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{OUTCOME_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix};
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::layout::{
    Garbage, GarbageKind, decode_garbage, encode_timestamp, history_key, split_latest,
    timed_key_tau,
};
use crate::sorted_reads;

/// The least number of removals at which a garbage collection batch ends. The writer lock is released
/// between batches.
pub const REMOVALS_PER_STEP: Threshold = Threshold::new(256, 2..=16);

/// A batch also ends once it has read old versions of this size, because merges wait for it.
const UNDO_BYTES_PER_STEP: usize = 1 << 20;

/// A garbage collection queue (`Garbage` or `OutcomeTimes`), and how far it has been collected.
/// Removed records leave LSM tombstones, so scanning from the start each time would become ever
/// slower.
pub struct Queue {
    space: Space,
    collected_to: Option<Bytes>,
    /// The timestamp of the first record that remains in the garbage collection queue; `None` if
    /// unknown.
    first: Option<Timestamp>,
}

impl Queue {
    pub fn new(space: Space) -> Queue {
        Queue { space, collected_to: None, first: None }
    }

    /// Writes a batch of removals to the engine. If that fails, the position in the queue is reset,
    /// so that collection starts again from the front.
    fn write(&mut self, engine: &dyn KvEngine, batch: &WriteBatch) -> Result<(), EngineError> {
        engine.write(batch).inspect_err(|_| *self = Queue::new(self.space))
    }

    /// Whether the queue may have records at or below `horizon`. This check does not read the
    /// engine.
    pub fn is_due(&self, horizon: Timestamp) -> bool {
        self.first.is_none_or(|first| first <= horizon)
    }

    /// Takes the records with timestamps at or below `horizon` from the front of this garbage
    /// collection queue, up to about `most` items, and adds their removal to `batch`.
    fn take(
        &mut self,
        engine: &dyn KvEngine,
        (horizon, most): (Timestamp, u64),
        batch: &mut WriteBatch,
        mut remove: impl FnMut(&[u8], &mut WriteBatch) -> Result<u64, EngineError>,
    ) -> Result<u64, EngineError> {
        let start = self.collected_to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let view = engine.view();
        let mut records = view.range(self.space, start, Bound::Unbounded, Direction::Ascending);
        let mut removed = 0;
        let mut last = None;
        // Assume that no record will remain in the queue. The loop below corrects `first` if it
        // leaves one. An empty queue need not be read again until the horizon advances: any record
        // added later is above the current watermark, and therefore above the current horizon.
        self.first = Some(horizon.next());
        while let Some((key, value)) = records.next()? {
            let tau = timed_key_tau(key)?;
            if tau > horizon || removed >= most {
                self.first = Some(tau);
                break;
            }
            removed += remove(value, batch)?;
            batch.remove(self.space, key);
            last = Some(Bytes::copy_from_slice(key));
        }
        self.collected_to = last.or(self.collected_to.take());
        Ok(removed)
    }
}

/// A version in `Latest` that no read needs.
pub struct DeadRow {
    pub key: Bytes,
    pub tau: Timestamp,
    pub is_deleted: bool,
}

/// The removals of one step. They are found without the writer lock, so that no merge waits for the reads.
#[derive(Default)]
pub struct Step {
    pub batch: WriteBatch,
    /// The number of items that `batch` removes.
    pub count: u64,
    /// Further removals, in key order. A merge may replace these versions until the writer lock is held.
    pub rows: Vec<DeadRow>,
}

impl Step {
    /// Like [`Step::skip_replaced`], for tombstones in any order.
    pub fn keep_newest_rows(&mut self, engine: &dyn KvEngine) -> Result<(), EngineError> {
        // Only the last tombstone of a key can be its newest version.
        self.rows.sort_by(|one, other| one.key.cmp(&other.key).then(other.tau.cmp(&one.tau)));
        self.rows.dedup_by(|older, newer| older.key == newer.key);
        self.skip_replaced(engine)
    }

    /// Keeps only the rows whose version is still the newest. Their pages are loaded together.
    pub fn skip_replaced(&mut self, engine: &dyn KvEngine) -> Result<(), EngineError> {
        let keys: Vec<&[u8]> = self.rows.iter().map(|row| &row.key[..]).collect();
        if let Some(lost) = sorted_reads::lost(engine, &keys)? {
            let mut lost = lost.into_iter();
            self.rows.retain(|_| lost.next() == Some(false));
        }
        let keys: Vec<&[u8]> = self.rows.iter().map(|row| &row.key[..]).collect();
        let mut found = Vec::with_capacity(keys.len());
        sorted_reads::visit(engine, &keys, |stored| {
            let newest = stored.map(split_latest).transpose()?;
            found.push(newest.map(|(tau, value)| (tau, value.is_none())));
            Ok(())
        })?;
        let mut found = found.into_iter();
        self.rows.retain(|row| found.next().flatten() == Some((row.tau, row.is_deleted)));
        Ok(())
    }

    /// Returns the number of items removed. The caller must hold the writer lock.
    pub fn write(mut self, engine: &dyn KvEngine) -> Result<u64, EngineError> {
        self.rows.iter().for_each(|row| self.batch.remove(Space::Latest, &row.key));
        engine.write(&self.batch)?;
        Ok(self.count + self.rows.len() as u64)
    }
}

/// Finds the row versions of one step. Once `queue.is_due(horizon)` is false, no garbage remains at or
/// below the horizon. If the step is not written, `queue` must be replaced.
pub fn take_versions(
    engine: &dyn KvEngine,
    queue: &mut Queue,
    (horizon, most): (Timestamp, u64),
) -> Result<Step, EngineError> {
    let (mut batch, mut rows) = (WriteBatch::new(), Vec::new());
    let taken = queue.take(engine, (horizon, most), &mut batch, |record, batch| {
        let items = decode_garbage(record)?;
        let count = items.len() as u64;
        for Garbage { kind, key, tau } in items {
            match kind {
                GarbageKind::Expiring => batch.remove(Space::Latest, &key),
                GarbageKind::Version => batch.remove(Space::History, &history_key(&key, tau)),
                GarbageKind::Tombstone => rows.push(DeadRow { key, tau, is_deleted: true }),
            }
        }
        Ok(count)
    })?;
    let count = taken - rows.len() as u64;
    let mut step = Step { batch, count, rows };
    step.keep_newest_rows(engine)?;
    Ok(step)
}

/// Adds removals of the first records of `Undo` to `batch`, for one step. They are not needed at
/// `horizon`. Returns their number, and whether more such records may follow.
pub fn take_undo(
    engine: &dyn KvEngine,
    horizon: Timestamp,
    batch: &mut WriteBatch,
) -> Result<(u64, bool), EngineError> {
    let end = encode_timestamp(horizon.next());
    let (start, end) = (Bound::Unbounded, Bound::Excluded(&end[..]));
    let mut records = engine.view().range(Space::Undo, start, end, Direction::Ascending);
    let (mut taken, mut bytes) = (0, 0);
    while taken < REMOVALS_PER_STEP.get() && bytes < UNDO_BYTES_PER_STEP {
        let Some((key, record)) = records.next()? else { return Ok((taken as u64, false)) };
        batch.remove(Space::Undo, key);
        (taken, bytes) = (taken + 1, bytes + record.len());
    }
    Ok((taken as u64, true))
}

/// Runs one step of garbage collection for the outcomes of transactions that committed at or before
/// `until`. Returns the number of outcomes removed.
pub fn collect_outcomes(
    engine: &dyn KvEngine,
    queue: &mut Queue,
    (until, most): (Timestamp, u64),
) -> Result<u64, EngineError> {
    let mut batch = WriteBatch::new();
    let mut key = [0; PREFIX_BYTES + 16];
    key[..PREFIX_BYTES].copy_from_slice(&prefix(OUTCOME_TABLE, PRIMARY_INDEX));
    let removed = queue.take(engine, (until, most), &mut batch, |record, batch| {
        let (ids, rest) = record.as_chunks::<16>();
        if !rest.is_empty() {
            return Err(EngineError::Corrupt("invalid outcome record".to_owned()));
        }
        let mut removed = 0;
        for id in ids {
            key[PREFIX_BYTES..].copy_from_slice(id);
            batch.remove(Space::Outcomes, &key);
            removed += 1;
        }
        Ok(removed)
    })?;
    if !batch.is_empty() {
        queue.write(engine, &batch)?;
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::memory::MemoryEngine;

    #[test]
    fn step_over_wide_old_versions_ends_by_their_size() {
        let (engine, mut batch) = (MemoryEngine::new(), WriteBatch::new());
        for tau in 1..=5 {
            let record = vec![0; UNDO_BYTES_PER_STEP / 2];
            batch.put(Space::Undo, &encode_timestamp(Timestamp(tau)), &[&record]);
        }
        engine.write(&batch).expect("written");
        let step = |horizon| take_undo(&engine, Timestamp(horizon), &mut WriteBatch::new());
        assert_eq!([step(1), step(5)], [Ok((1, false)), Ok((2, true))]);
    }
}
