//! The rows of a cursor or loop that must be computed when it is opened, and cannot use a
//! [lock pass](crate::lock_pass).
//!
//! PostgreSQL computes a row when it is fetched. Computing it early gives another result in two cases,
//! and both fail with 0A000:
//!
//! - The transaction changes a locked row before the fetch that depends on it. PostgreSQL would skip
//!   that row. So each result row is stored after the keys that were locked while it was computed, and a
//!   fetch tests them.
//! - A function has written something for a row that is never fetched. The transaction then cannot
//!   commit: see [`EarlyWrites`]. This also applies to a lock pass. An advisory lock that outlasts the
//!   transaction counts as a write.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use planner::plan::LockTarget;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::node::{BATCH_ROWS, Node};
use crate::pace::Pace;
use crate::spill::{BufferCursor, RowBuffer};

/// A transaction's record of the queries that have written for rows that are not fetched yet.
#[derive(Default)]
pub struct EarlyWrites {
    /// Advances with each write, and with each entry of `unfetched`. A rollback does not reset it.
    clock: AtomicU64,
    /// When each such query was run.
    unfetched: Mutex<BTreeSet<u64>>,
}

impl EarlyWrites {
    pub fn count_write(&self) {
        self.clock.fetch_add(1, Ordering::Relaxed);
    }

    pub fn mark(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    pub fn roll_back_to(&self, mark: u64) {
        self.unfetched.lock().split_off(&mark);
    }

    /// Keeps the transaction from committing the writes so far. Returns an entry for [`Self::release`].
    pub fn hold(&self) -> u64 {
        let entry = self.clock.fetch_add(1, Ordering::Relaxed);
        self.unfetched.lock().insert(entry);
        entry
    }

    pub fn release(&self, entry: u64) {
        self.unfetched.lock().remove(&entry);
    }

    /// Fails if a commit would store writes that PostgreSQL would not have made.
    pub fn check_fetched(&self) -> SqlResult<()> {
        if self.unfetched.lock().is_empty() {
            return Ok(());
        }
        let message = "cannot commit changes that a query has made for rows that were not fetched";
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .detail("The query of a cursor, loop or portal ran to its end when it was opened.")
            .hint("Fetch all rows, add a LIMIT, or make the changes after each fetch."))
    }
}

/// Counts the rows of an early run, and notes the last one for which it has written.
pub(crate) struct WriteWatch {
    mark: Option<u64>,
    rows: u64,
    last_writer: u64,
}

impl WriteWatch {
    pub fn new(context: &Context) -> WriteWatch {
        WriteWatch { mark: write_mark(context), rows: 0, last_writer: 0 }
    }

    /// Counts the next result of the query. Its end counts as a row. Returns whether it has not ended.
    pub fn count(&mut self, batch: Option<&Batch>, context: &Context) -> bool {
        self.rows += batch.map_or(1, Batch::len) as u64;
        let mark = write_mark(context);
        if std::mem::replace(&mut self.mark, mark) != mark {
            self.last_writer = self.rows;
        }
        batch.is_some()
    }

    pub fn has_written(&self) -> bool {
        self.last_writer > 0
    }

    /// If the run has written, keeps its transaction from committing until these rows are fetched.
    pub fn finish(self, context: &Context) -> Option<UnfetchedWrites> {
        let writes = context.env().early_writes().filter(|_| self.has_written())?;
        Some(UnfetchedWrites { entry: writes.hold(), rows: self.last_writer })
    }
}

fn write_mark(context: &Context) -> Option<u64> {
    context.env().early_writes().map(EarlyWrites::mark)
}

/// A query's entry in [`EarlyWrites`], and the number of rows that must be fetched to remove it.
pub(crate) struct UnfetchedWrites {
    entry: u64,
    rows: u64,
}

impl UnfetchedWrites {
    /// Counts the result of a fetch. Returns `None` once all writes are accounted for.
    pub fn after(self, fetched: Option<&Batch>, context: &Context) -> Option<UnfetchedWrites> {
        let rows = fetched.map_or(0, |batch| self.rows.saturating_sub(batch.len() as u64));
        if rows > 0 {
            return Some(UnfetchedWrites { rows, ..self });
        }
        context.env().early_writes()?.release(self.entry);
        None
    }
}

/// The result of a query that has run to its end.
pub(crate) struct EarlyRows {
    /// Each entry has one value more than a result row. It is either a result row and NULL, or NULLs and
    /// the key of a locked row.
    entries: RowBuffer,
    cursor: BufferCursor,
    /// The transaction's step at the end of the run.
    step: u64,
}

impl EarlyRows {
    pub fn compute(context: &Context, watch: &mut WriteWatch) -> SqlResult<EarlyRows> {
        let statement = context.statement();
        let (mut node, pace) = (Node::new(&statement.root), Pace::interleaved(statement));
        context.early_entries.replace(Some(RowBuffer::new(context)));
        loop {
            let batch = context.at_pace(pace, || node.next(&statement.root, context))?;
            if !watch.count(batch.as_ref(), context) {
                break;
            }
            for row in batch.into_iter().flatten() {
                add_entry(row, Datum::Null, context)?;
            }
        }
        let mut entries = context.early_entries.take().ok_or_else(|| internal("rows are lost"))?;
        entries.finish()?;
        let step = context.env().current_step();
        Ok(EarlyRows { entries, cursor: BufferCursor::default(), step })
    }

    /// Returns up to `max_rows` rows. It reads no entry of a later row.
    pub fn next(&mut self, max_rows: usize, context: &Context) -> SqlResult<Option<Batch>> {
        let (mut rows, size) = (Batch::new(), max_rows.min(BATCH_ROWS.get()));
        while rows.is_empty()
            && let Some(entries) = self.entries.read(&mut self.cursor, size)?
        {
            context.check_interrupts()?;
            for mut entry in entries {
                let Some(Datum::Bytea(key)) = entry.pop() else {
                    rows.push(entry);
                    continue;
                };
                if context.env().changed_by_transaction(&key, Some(self.step))? {
                    return Err(changed_row());
                }
            }
        }
        Ok(Some(rows).filter(|rows| !rows.is_empty()))
    }
}

/// Records the rows that a locking clause returns, if [`EarlyRows::compute`] is running.
pub(crate) fn note_locked(rows: &Batch, tables: &[LockTarget], context: &Context) -> SqlResult<()> {
    if context.early_entries.borrow().is_none() {
        return Ok(());
    }
    for row in rows {
        let keys = tables.iter().filter_map(|table| row.get(table.key_column));
        for key in keys.filter(|key| !key.is_null()) {
            add_entry(Vec::new(), key.clone(), context)?;
        }
    }
    Ok(())
}

fn add_entry(mut row: Vec<Datum>, key: Datum, context: &Context) -> SqlResult<()> {
    row.resize(context.statement().root.columns.len(), Datum::Null);
    row.push(key);
    context.early_entries.borrow_mut().as_mut().map_or(Ok(()), |all| all.push(context, row))
}

fn changed_row() -> SqlError {
    let message = "cannot skip a locked row that was changed after its query had run";
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .detail("The query of a cursor, loop or portal ran to its end when it was opened.")
        .hint("Put the locking clause in the outermost query, or call functions after each fetch.")
}
