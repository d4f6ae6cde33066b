//! Counts the size of a transaction's writes, and enforces its limits.

use executor::environment::ReplacedRows;
use types::SqlResult;

use crate::errors;
use crate::services::node::TransactionLimits;
use crate::write_set::{WriteSet, is_system_key};

/// The maximum numbers of bytes and keys in one journal entry. For a transaction that cannot spill
/// to disk, both limits apply to all of its writes. For any other transaction, only the byte limit
/// applies, and only to the system rows that it writes.
const ENTRY_BYTES: usize = 64 << 20;
const ENTRY_KEYS: usize = 1_000_000;

#[derive(Default)]
pub(super) struct WrittenSize {
    /// The bytes that the finished statements have written.
    pub finished: usize,
    pub statement: usize,
    pub largest_write: usize,
    /// A rollback does not lower this.
    pub replaced: ReplacedRows,
}

impl WrittenSize {
    pub fn total(&self) -> usize {
        self.finished + self.statement
    }

    pub fn finish_statement(&mut self) {
        self.finished += std::mem::take(&mut self.statement);
    }

    /// Counts a write of `size` bytes that is about to be added to `writes`.
    pub fn add(
        &mut self,
        (key, size): (&[u8], usize),
        writes: &WriteSet,
        limits: &TransactionLimits,
    ) -> SqlResult<()> {
        self.statement += size;
        self.largest_write = self.largest_write.max(size);
        // A transaction that cannot spill to disk may exceed the size limit by the size of its
        // largest write, because a background job must be able to copy one row of any size.
        let (limit, excess) = match limits.may_spill {
            true => (limits.written_bytes, 0),
            false => (ENTRY_BYTES, self.largest_write),
        };
        if self.total().saturating_sub(excess) > limit {
            return Err(errors::transaction_too_large(self.total(), limit, limits.may_spill));
        }
        if is_system_key(key) && writes.system_size().bytes + size > ENTRY_BYTES {
            return Err(errors::system_writes_too_large(ENTRY_BYTES));
        }
        if !limits.may_spill && writes.keys_in_memory() >= ENTRY_KEYS {
            return Err(errors::too_many_keys(ENTRY_KEYS));
        }
        Ok(())
    }
}
