//! The rows and index entries of one local table. They are a write set in which each commit is a step.

use bytes::Bytes;
use commit::overlay::{Change, Changes};
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use types::SqlResult;

use crate::errors;
use crate::services::temporary_rows::disk::SessionFile;
use crate::services::temporary_tables::local_keys;
use crate::write_set::{Size, Step, WriteSet};

/// A table is not compacted before it has gained this many versions, or [`COMPACTED_BYTES_MIN`].
const COMPACTED_VERSIONS_MIN: Threshold = Threshold::new(64, 1..=4);
const COMPACTED_BYTES_MIN: Threshold = Threshold::new(64 << 10, 16..=256);

#[derive(Default)]
pub struct Table {
    rows: WriteSet,
    /// The last commit that wrote the table. Its writes have the step `step`.
    commit: Option<u64>,
    step: Step,
    /// The size after the last compaction, or else after the first commit.
    base: Size,
    /// What was written since then. Any of it may have made an earlier version obsolete.
    added: Size,
}

impl Table {
    pub fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        Ok(self.rows.get(key, Step::MAX)?.flatten())
    }

    /// The newest version of each key in the range, which may be a deletion.
    pub fn scan(&self, range: (&Bytes, &Bytes), direction: Direction) -> Option<Changes> {
        self.rows.changes(range, direction, Step::MAX)
    }

    pub fn memory_bytes(&self) -> usize {
        self.rows.user_size().memory_bytes()
    }

    pub fn spill(&mut self, file: &mut SessionFile) -> SqlResult<()> {
        file.spill(&mut self.rows, self.base.bytes + self.added.bytes)
    }

    /// Writes `rows` as a part of `commit`. A compaction may come first, which spills to `file`
    /// above `bytes_max`.
    pub fn write(
        &mut self,
        commit: u64,
        rows: &[Change],
        file: &mut SessionFile,
        bytes_max: usize,
    ) -> SqlResult<()> {
        if self.commit != Some(commit) {
            if self.step == 1 {
                self.base = std::mem::take(&mut self.added);
            }
            if self.added.versions > self.base.versions / 2 + COMPACTED_VERSIONS_MIN.get()
                || self.added.bytes > self.base.bytes + COMPACTED_BYTES_MIN.get()
            {
                self.compact(file, bytes_max)?;
            }
            (self.commit, self.step) = (Some(commit), self.step + 1);
        }
        for (key, value) in rows {
            self.added.add(key, value.as_ref().map_or(0, Bytes::len));
            // A large value would otherwise keep the buffer that it is a slice of.
            self.rows.put(key.clone(), value.as_deref().map(Bytes::copy_from_slice), self.step);
        }
        Ok(())
    }

    /// Drops the deleted rows and the old versions. A failure changes nothing.
    fn compact(&mut self, file: &mut SessionFile, bytes_max: usize) -> SqlResult<()> {
        let (mut rows, mut size, (start, end)) =
            (WriteSet::default(), Size::default(), local_keys());
        for change in self.scan((&start, &end), Direction::Ascending).into_iter().flatten() {
            limits::check();
            let (key, Some(value)) = change.map_err(errors::from_read)? else { continue };
            size.add(&key, value.len());
            rows.put(key, Some(Bytes::copy_from_slice(&value)), self.step);
            if rows.user_size().memory_bytes() > bytes_max {
                file.spill(&mut rows, size.bytes)?;
            }
        }
        (self.rows, self.base, self.added) = (rows, size, Size::default());
        Ok(())
    }

    /// Undoes the writes of `commit`. Returns whether the table has had no others.
    pub fn undo(&mut self, commit: u64) -> bool {
        if self.commit.take_if(|last| *last == commit).is_none() {
            return false;
        }
        self.rows.roll_back_to(self.step);
        self.step == 1
    }

    pub fn remove_index(&mut self, prefix: &[u8]) {
        self.rows.remove_prefix(prefix);
    }

    #[cfg(test)]
    pub fn stored_versions(&self) -> usize {
        self.base.versions + self.added.versions
    }
}
