//! Recursive WITH queries, scans of WITH results, and the Materialize operator.

use std::sync::Arc;

use functions::collations::KeyFormat;
use planner::plan::Plan;
use types::{Datum, Row, SqlResult};

use crate::batch::Batch;
use crate::context::Context;
use crate::keys::{HashKey, KeySet, normalize};
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Node};
use crate::pace::Pace;
use crate::spill::{BufferCursor, RowBuffer};

/// WITH RECURSIVE: runs the recursive step over the previous iteration's rows, until an iteration
/// produces none.
pub struct RecursiveState {
    start: Node,
    started: bool,
    /// The execution state of the query's recursive term, for the current iteration.
    step: Option<Node>,
    next: Option<RowBuffer>,
    seen: KeySet,
    reservation: Option<Reservation>,
    done: bool,
}

impl RecursiveState {
    pub fn new(start: &Plan) -> RecursiveState {
        RecursiveState {
            start: Node::new(start),
            started: false,
            step: None,
            next: None,
            seen: KeySet::default(),
            reservation: None,
            done: false,
        }
    }

    pub fn next(
        &mut self,
        id: usize,
        start: &Plan,
        step: &Plan,
        distinct: Option<&[Option<KeyFormat>]>,
        dependent_ctes: &[usize],
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        while !self.done {
            let batch = match &mut self.step {
                None if self.started => None,
                None => self.start.next(start, context)?,
                Some(node) => node.next(step, context)?,
            };
            if let Some(mut batch) = batch {
                batch.retain(|row| {
                    let is_kept = match distinct {
                        Some(formats) => self.is_new(start, row, formats, context)?,
                        None => true,
                    };
                    if is_kept {
                        let next = self.next.get_or_insert_with(|| RowBuffer::new(context));
                        next.push(context, row.to_vec())?;
                    }
                    Ok(is_kept)
                })?;
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
                continue;
            }
            // The iteration has ended, and its rows become the next working table.
            self.started = true;
            match self.next.take() {
                None => self.done = true,
                Some(mut buffer) => {
                    buffer.finish()?;
                    context.working_tables.borrow_mut().insert(id, Arc::new(buffer));
                    self.step = Some(Node::new(step));
                    context.reset_ctes(dependent_ctes);
                }
            }
        }
        context.working_tables.borrow_mut().remove(&id);
        Ok(None)
    }

    fn is_new(
        &mut self,
        plan: &Plan,
        row: &[Datum],
        formats: &[Option<KeyFormat>],
        context: &Context,
    ) -> SqlResult<bool> {
        let values: Row = row
            .iter()
            .zip(plan.columns.iter())
            .enumerate()
            .map(|(position, (value, column))| match formats.get(position) {
                Some(Some(format)) => format.keyed(value),
                Some(None) | None => Ok(normalize(value.clone(), column.ty.oid)),
            })
            .collect::<SqlResult<_>>()?;
        let bytes = row_bytes(&values) + 32;
        if !self.seen.insert(HashKey::new(values)) {
            return Ok(false);
        }
        let reservation =
            self.reservation.get_or_insert_with(|| Reservation::new(context.memory()));
        reservation.require(bytes)?;
        Ok(true)
    }
}

/// Reads the working table of a recursive query, or the buffered result of a WITH query.
#[derive(Default)]
pub struct BufferScanState {
    buffer: Option<Arc<RowBuffer>>,
    cursor: BufferCursor,
    /// For a WITH query, whose result is buffered in numbered chunks: the number of the chunk to
    /// read when `buffer` is exhausted.
    next_chunk: usize,
    /// The number of rows of that chunk that were already returned as they were computed.
    taken: usize,
}

impl BufferScanState {
    pub fn next_working(&mut self, id: usize, context: &Context) -> SqlResult<Option<Batch>> {
        if self.buffer.is_none() {
            self.buffer = context.working_tables.borrow().get(&id).cloned();
        }
        self.read()
    }

    pub fn next_cte(&mut self, id: usize, context: &Context) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(batch) = self.read()? {
                return Ok(Some(batch));
            }
            if (context.pace() != Pace::Batches || context.statement().effects.calls_volatile)
                && let Some(batch) = context.cte_batch(id, self.next_chunk, self.taken)?
            {
                self.taken += batch.len();
                return Ok(Some(batch));
            }
            self.buffer = context.cte_chunk(id, self.next_chunk)?;
            let Some(chunk) = &self.buffer else { return Ok(None) };
            self.cursor = BufferCursor::default();
            self.next_chunk += 1;
            while self.taken > 0
                && let Some(skipped) =
                    chunk.read(&mut self.cursor, self.taken.min(BATCH_ROWS.get()))?
            {
                self.taken -= skipped.len();
            }
        }
    }

    fn read(&mut self) -> SqlResult<Option<Batch>> {
        match &self.buffer {
            Some(buffer) => buffer.read(&mut self.cursor, BATCH_ROWS.get()),
            None => Ok(None),
        }
    }
}

/// Buffers its input, so that a rescan need not run it again.
pub struct MaterializeState {
    input: Node,
    buffer: Option<RowBuffer>,
    complete: bool,
    cursor: BufferCursor,
}

impl MaterializeState {
    pub fn new(input: &Plan) -> MaterializeState {
        MaterializeState {
            input: Node::new(input),
            buffer: None,
            complete: false,
            cursor: BufferCursor::default(),
        }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input
    }

    /// The rows that have been read so far, unless some have spilled.
    pub fn stored_rows(&self) -> Option<&[Row]> {
        self.buffer.as_ref().map_or(Some(&[]), RowBuffer::in_memory)
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        if self.buffer.is_none() {
            self.input.expect_rows(input, rows);
        }
    }

    pub fn rescan(&mut self, input: &Plan, changed: bool) {
        self.cursor = BufferCursor::default();
        // A semi-join stops at its first match. The next scan reads the rows so far, and then
        // continues the input. A spill file cannot be read while it is being written.
        if changed || !self.buffer.as_ref().is_some_and(RowBuffer::is_readable) {
            self.input.rescan(input, changed);
            self.buffer = None;
            self.complete = false;
        }
    }

    pub fn next(&mut self, input: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        let buffer = self.buffer.get_or_insert_with(|| RowBuffer::new(context));
        let buffered = buffer.read(&mut self.cursor, BATCH_ROWS.get())?;
        if self.complete || buffered.is_some() {
            return Ok(buffered);
        }
        // The buffer is not complete yet, so read from the input, and buffer the rows for later
        // scans.
        match self.input.next(input, context)? {
            Some(batch) => {
                for row in &batch {
                    buffer.push(context, row.to_vec())?;
                }
                self.cursor = BufferCursor::at_end(buffer);
                Ok(Some(batch))
            }
            None => {
                buffer.finish()?;
                self.complete = true;
                self.cursor = BufferCursor::at_end(buffer);
                Ok(None)
            }
        }
    }
}
