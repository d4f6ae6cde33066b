//! Writes parts of a commit before its atomic batch, so that any commit fits in memory.
//!
//! A deletion or a delta takes a few bytes in the journal, however large its row is. Once a batch has
//! superseded [`BATCH_BYTES`](super::BATCH_BYTES), the rest of these two kinds of pairs is written early:
//!
//! | pair | why no read sees it | if the batch is then lost |
//! | --- | --- | --- |
//! | an undo record | only the version that superseded it leads to it | the replay overwrites it |
//! | the result of a delta, in `Latest` | it is above the watermark, and follows its undo record | [`revert_delta_results`] restores the row |
//!
//! Example with a crash: a commit at 20 adds 1 to 50,000 wide rows, and the power fails after 30,000.
//! Storage reopens at watermark 19, with 20 under [`EARLY_DELTAS_KEY`]. Reads at 19 find the old rows
//! in `Undo`. The next delivery first moves them back to `Latest`, so no delta is added twice.

use std::ops::Bound;

use protocol::Timestamp;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::layout::{
    EARLY_DELTAS_KEY, decode_timestamp, encode_timestamp, latest_header, split_latest,
};
use crate::progress::Operations;
use crate::undo::{Record, key_of_undo};

/// The size at which a part is written.
const PART_BYTES: Threshold = Threshold::new(2 << 20, 64..=2_048);

/// The pairs that are written before a batch.
pub struct EarlyWrites<'a> {
    engine: &'a dyn KvEngine,
    /// Each part counts as a step, so that a long commit is not taken for a stalled disk.
    pub(super) progress: &'a Operations,
    pub(super) part: WriteBatch,
    /// The timestamp of the results that were added.
    deltas_at: Option<Timestamp>,
}

impl<'a> EarlyWrites<'a> {
    pub(crate) fn new(engine: &'a dyn KvEngine, progress: &'a Operations) -> EarlyWrites<'a> {
        EarlyWrites { engine, progress, part: WriteBatch::new(), deltas_at: None }
    }

    /// Adds the row that a delta at `tau` results in. Its undo record must have been added.
    pub(super) fn put_delta_result(&mut self, key: &[u8], tau: Timestamp, row: &[u8]) {
        match self.deltas_at.replace(tau) {
            Some(earlier) => {
                assert_eq!(earlier, tau, "a slice with early writes has one timestamp")
            }
            None => self.part.put(Space::Meta, EARLY_DELTAS_KEY, &[&encode_timestamp(tau)]),
        }
        self.part.put(Space::Latest, key, &[&latest_header(tau, Some(row)), row]);
    }

    pub(super) fn write_if_full(&mut self) -> Result<(), EngineError> {
        if self.part.size_bytes() >= PART_BYTES.get() { self.write() } else { Ok(()) }
    }

    pub(super) fn write(&mut self) -> Result<(), EngineError> {
        if !self.part.is_empty() {
            self.engine.write(&std::mem::take(&mut self.part))?;
            self.progress.step();
        }
        Ok(())
    }

    /// Makes the early writes final once `batch` is written.
    pub(super) fn finish(self, batch: &mut WriteBatch) {
        assert!(self.part.is_empty(), "undo records are written before the rows that lead to them");
        if self.deltas_at.is_some() {
            batch.remove(Space::Meta, EARLY_DELTAS_KEY);
        }
    }
}

/// Restores the rows that deltas have changed early, if their batch was not written. It can be
/// interrupted and repeated.
pub(crate) fn revert_delta_results(
    engine: &dyn KvEngine,
    progress: &Operations,
) -> Result<(), EngineError> {
    let Some(start) = engine.get(Space::Meta, EARLY_DELTAS_KEY)? else { return Ok(()) };
    let tau = decode_timestamp(&start)?;
    let end = encode_timestamp(tau.next());
    let (start, end) = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
    let mut records = engine.view().range(Space::Undo, start, end, Direction::Ascending);
    let mut writes = EarlyWrites::new(engine, progress);
    while let Some((placed, stored)) = records.next()? {
        let key = key_of_undo(placed);
        // If a lost row comes back with its early result, its timestamp shows that it has the delta.
        if !engine.as_paged().map_or(Ok(false), |pages| pages.is_lost(Space::Latest, key))?
            && let Some(newest) = engine.get(Space::Latest, key)?
            && split_latest(&newest)?.0 == tau
        {
            let old = Record::decode(stored)?;
            let header = latest_header(old.tau, old.value);
            writes.part.put(Space::Latest, key, &[&header, old.value.unwrap_or_default()]);
            writes.write_if_full()?;
        }
    }
    writes.part.remove(Space::Meta, EARLY_DELTAS_KEY);
    writes.write()
}
