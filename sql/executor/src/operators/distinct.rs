//! DISTINCT by hashing, and DISTINCT ON over sorted rows.

use planner::expression::Expr;
use planner::plan::Plan;
use types::{Datum, SqlResult};

use super::distinct_rows::DistinctRows;
use crate::batch::Batch;
use crate::context::Context;
use crate::keys::{HashKey, key_of};
use crate::memory::Reservation;
use crate::node::{BatchSize, Input, Node};
use crate::operators::pushdown::Reduction;
use crate::spill::{MAXIMUM_PARTITION_DEPTH, Partitions, SpillFile, SpillReader};

/// Returns each row when it is first seen. Once the hash table is full, unseen rows are partitioned
/// to disk by hash, and each partition is processed separately afterwards.
pub struct DistinctState {
    input: Node,
    seen: DistinctRows,
    reservation: Option<Reservation>,
    overflow: Option<Partitions>,
    work: Vec<(SpillFile, u32)>,
    reader: Option<(SpillReader, u32)>,
    started: bool,
    input_is_done: bool,
}

impl DistinctState {
    pub fn new(input: &Plan) -> DistinctState {
        DistinctState {
            input: Node::new(input),
            seen: DistinctRows::default(),
            reservation: None,
            overflow: None,
            work: Vec::new(),
            reader: None,
            started: false,
            input_is_done: false,
        }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input
    }

    pub fn next(&mut self, input: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        if !std::mem::replace(&mut self.started, true)
            && context.env().reads_remotely()
            && let Some(reduction) = Reduction::distinct_rows(input, context)
            && let Some(scan) = self.input.streamed_scan(input)
        {
            scan.set_reduction(reduction);
        }
        loop {
            let Some((mut batch, depth)) = self.read(input, context)? else {
                self.finish_pass()?;
                if self.work.is_empty() && self.reader.is_none() {
                    return Ok(None);
                }
                continue;
            };
            batch.retain(|row| self.is_new(input, row, depth, context))?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    fn read(&mut self, input: &Plan, context: &Context) -> SqlResult<Option<(Batch, u32)>> {
        if !self.input_is_done {
            let batch = self.input.next(input, context)?;
            self.input_is_done = batch.is_none();
            return Ok(batch.map(|batch| (batch, 0)));
        }
        if self.reader.is_none() {
            self.reader = self.work.pop().map(|(file, depth)| (file.reader(), depth));
        }
        let Some((reader, depth)) = &mut self.reader else {
            return Ok(None);
        };
        context.check_interrupts()?;
        let batch = Batch::filled(256, || reader.next_row())?;
        if batch.is_empty() {
            self.reader = None;
            return Ok(None);
        }
        Ok(Some((batch, *depth)))
    }

    fn finish_pass(&mut self) -> SqlResult<()> {
        if let Some(overflow) = self.overflow.take() {
            let depth = overflow.depth() + 1;
            self.work.extend(overflow.finish()?.into_iter().flatten().map(|file| (file, depth)));
        }
        self.seen = DistinctRows::default();
        self.reservation = None;
        Ok(())
    }

    fn is_new(
        &mut self,
        input: &Plan,
        row: &[Datum],
        depth: u32,
        context: &Context,
    ) -> SqlResult<bool> {
        let (hash, known) = self.seen.find(row, input);
        if known.is_some() {
            return Ok(false);
        }
        let reservation =
            self.reservation.get_or_insert_with(|| Reservation::new(context.memory()));
        if let Some(overflow) = &mut self.overflow {
            overflow.append(context, hash, row)?;
            return Ok(false);
        }
        let bytes = DistinctRows::bytes_of(row);
        if depth >= MAXIMUM_PARTITION_DEPTH {
            reservation.require(bytes)?;
        } else {
            reservation.grow(bytes);
            if reservation.should_spill() {
                let mut overflow = Partitions::new(depth);
                overflow.append(context, hash, row)?;
                self.overflow = Some(overflow);
                return Ok(false);
            }
        }
        self.seen.insert(hash, row);
        Ok(true)
    }
}

pub struct DistinctOnState {
    input: Input,
    last: Option<HashKey>,
    size: BatchSize,
}

impl DistinctOnState {
    pub fn new(input: &Plan) -> DistinctOnState {
        DistinctOnState { input: Input::new(input), last: None, size: BatchSize::default() }
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        self.size = BatchSize::expecting(rows);
        self.input.node.expect_rows(input, rows);
    }

    pub fn next(
        &mut self,
        input: &Plan,
        keys: &[Expr],
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let scope = context.scope();
        let (mut output, size) = (Batch::new(), self.size.take());
        while output.has_room(size)
            && let Some(row) = self.input.next_slice(input, context)?
        {
            let key = key_of(keys, row, &scope)?;
            if self.last.as_ref() != Some(&key) {
                self.last = Some(key);
                output.push_slice(row);
            }
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }
}
