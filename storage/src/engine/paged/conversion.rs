//! Converts an engine from the row layout to pages, in steps that survive a crash.
//!
//! The root record holds a *boundary*, a key space and a key. The pairs below the boundary are in
//! the trees, and the others are still rows of the base engine. While there is a boundary, each
//! write is also a checkpoint, so that the trees and the rows change in one atomic batch. Converted
//! rows are ignored. They are removed with whole files where possible, and the rest at the end.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use super::checkpoint::Checkpointing;
use super::{PagedEngine, Roots, Stage};
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::layout::APPLIED_KEY;

/// The size of one step. Writes wait while a step runs.
const STEP_BYTES: Threshold = Threshold::new(1 << 20, 4 << 10..=256 << 10);
/// The number of steps in one call of [`PagedEngine::convert`].
const STEPS: usize = 48;
/// A key above all keys that a table can have.
pub(super) const LAST_KEY: &[u8] = &[u8::MAX; 8];

impl PagedEngine {
    /// Leaves the row layout. `Meta` is converted at once, because the root record replaces one of
    /// its rows. An engine with few rows is converted entirely.
    ///
    /// An empty engine needs no write, because its first checkpoint stores the root record. So a node
    /// that stopped before that checkpoint can replay its journals on a full disk.
    pub(super) fn begin_conversion(&self) -> Result<(), EngineError> {
        let checkpointing = self.checkpointing.lock();
        if self.roots().stage != Stage::Rows {
            return Ok(());
        }
        let mut batch = WriteBatch::new();
        self.read_rows(Space::Meta, &[], usize::MAX, &mut batch)?;
        if batch.is_empty() && self.has_no_rows() {
            let _writer = self.writer.lock();
            self.publish(Roots { stage: Stage::Pages, ..Roots::clone(&self.roots()) });
            return Ok(());
        }
        let stage = Stage::Converting { space: Space::Latest, key: Bytes::new() };
        self.write_through(&batch, stage, &checkpointing)?;
        tracing::info!("storage is converting its rows to pages");
        // A failure is left to the background steps, which meet it again.
        let _ = self.convert_step(&checkpointing);
        Ok(())
    }

    /// An unreadable key space counts as one with rows.
    fn has_no_rows(&self) -> bool {
        let is_empty =
            |space| matches!(self.read_rows(space, &[], 0, &mut WriteBatch::new()), Ok(None));
        Space::ALL.into_iter().all(is_empty)
    }

    /// Continues the conversion for a while. Returns whether it should be called again soon.
    ///
    /// The conversion stops at a corrupt block, so that the other rows stay available. The base
    /// engine reports the corruption.
    pub(super) fn convert(&self) -> Result<bool, EngineError> {
        match self.convert_steps() {
            Err(EngineError::BadBlock { .. }) => Ok(false),
            other => other,
        }
    }

    fn convert_steps(&self) -> Result<bool, EngineError> {
        let base = &self.shared.base;
        if matches!(self.roots().stage, Stage::Rows | Stage::Pages) || base.corruption().is_some() {
            return Ok(false);
        }
        for _ in 0..STEPS {
            let checkpointing = self.checkpointing.lock();
            if base.is_congested() || !self.convert_step(&checkpointing)? {
                break;
            }
            MutexGuard::unlock_fair(checkpointing);
        }
        let stage = self.roots().stage.clone();
        // Another drop of files could discard the removals that were already written.
        if stage == Stage::Cleaning && self.is_removing_rows.swap(true, Ordering::Relaxed) {
            return self.remove_rows();
        }
        // Dropping files is durable at once, so the boundary is made durable first.
        base.persist()?;
        for space in Space::ALL.into_iter().filter(|space| *space != Space::Meta) {
            match &stage {
                Stage::Converting { space: next, .. } if space > *next => {}
                Stage::Converting { space: next, key } if space == *next && key.is_empty() => {}
                Stage::Converting { space: next, key } if space == *next => {
                    base.drop_files(space, &[], key).map(drop)?;
                }
                _ => base.drop_files(space, &[], LAST_KEY).map(drop)?,
            }
        }
        if stage == Stage::Cleaning { self.remove_rows() } else { Ok(true) }
    }

    /// Moves the boundary past the next rows. Returns `false` if there is no boundary.
    fn convert_step(&self, checkpointing: &Checkpointing<'_>) -> Result<bool, EngineError> {
        let Stage::Converting { space: first, key } = self.roots().stage.clone() else {
            return Ok(false);
        };
        let (mut batch, mut stage) = (WriteBatch::new(), Stage::Cleaning);
        for space in Space::ALL.into_iter().filter(|space| *space >= first) {
            let from = if space == first { &key[..] } else { &[] };
            let next = self.read_rows(space, from, STEP_BYTES.get(), &mut batch)?;
            self.verify_range(&KeyRange::all(space).within(from, next.as_deref()))?;
            if let Some(key) = next {
                stage = Stage::Converting { space, key };
                break;
            }
        }
        self.write_through(&batch, stage, checkpointing)?;
        metrics::counter!("quorate_storage_converted_bytes_total")
            .increment(batch.size_bytes() as u64);
        Ok(true)
    }

    /// Adds rows of the base engine to `batch`, beginning at the key `from`, until the batch has
    /// `bytes`. Returns the next key, or `None` at the end of the key space.
    pub(super) fn read_rows(
        &self,
        space: Space,
        from: &[u8],
        bytes: usize,
        batch: &mut WriteBatch,
    ) -> Result<Option<Bytes>, EngineError> {
        let (start, view) = (Bound::Included(from), self.shared.base.view());
        let mut rows = view.range(space, start, Bound::Unbounded, Direction::Ascending);
        while let Some((key, value)) = rows.next()? {
            if batch.size_bytes() >= bytes {
                return Ok(Some(Bytes::copy_from_slice(key)));
            }
            batch.put(space, key, &[value]);
        }
        Ok(None)
    }

    /// Removes some of the converted rows that remain. Returns whether there may be more.
    fn remove_rows(&self) -> Result<bool, EngineError> {
        let mut steps = 0;
        for space in Space::ALL {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let (mut rows, mut removals) = (WriteBatch::new(), WriteBatch::new());
                next = self.read_rows(space, &from, STEP_BYTES.get(), &mut rows)?;
                let keys = rows.writes().map(|row| row.key);
                keys.filter(|key| (space, *key) != (Space::Meta, APPLIED_KEY))
                    .for_each(|key| removals.remove(space, key));
                if removals.is_empty() {
                    continue;
                }
                let checkpointing = self.checkpointing.lock();
                self.shared.base.write(&removals)?;
                MutexGuard::unlock_fair(checkpointing);
                steps += 1;
                if steps == 4 * STEPS {
                    return Ok(true);
                }
            }
        }
        // An ordinary checkpoint stores most dirty nodes first, because commits do not wait for it.
        let checkpointing = self.checkpointing.lock();
        self.checkpoint(&checkpointing)?;
        self.write_through(&WriteBatch::new(), Stage::Pages, &checkpointing)?;
        tracing::info!("storage has converted its rows to pages");
        Ok(false)
    }
}
