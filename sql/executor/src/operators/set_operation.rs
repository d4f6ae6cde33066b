//! UNION, INTERSECT and EXCEPT. A hash table counts how often each distinct row occurs in the left
//! and in the right input.
//!
//! Spilling works as in hash aggregation: once the table is full, new rows are partitioned to disk
//! by hash, each tagged with the input that it came from.

use planner::plan::{Plan, SetKind};
use types::{Datum, SqlResult};

use super::distinct_rows::DistinctRows;
use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::memory::Reservation;
use crate::node::{BATCH_ROWS, Node};
use crate::spill::{MAXIMUM_PARTITION_DEPTH, Partitions, SpillFile};

pub struct SetOperationState {
    left: Node,
    right: Node,
    left_is_done: bool,
    started: bool,
    rows: DistinctRows,
    /// How many more times each of `rows` is to be returned, and the position of the next one.
    copies: Vec<u64>,
    position: usize,
    reservation: Option<Reservation>,
    work: Vec<(SpillFile, u32)>,
}

struct Table {
    rows: DistinctRows,
    counts: Vec<[u64; 2]>,
    reservation: Reservation,
    overflow: Option<Partitions>,
    depth: u32,
}

impl Table {
    fn new(context: &Context, depth: u32) -> Table {
        Table {
            rows: DistinctRows::default(),
            counts: Vec::new(),
            reservation: Reservation::new(context.memory()),
            overflow: None,
            depth,
        }
    }

    fn add(&mut self, plan: &Plan, row: &[Datum], side: usize, context: &Context) -> SqlResult<()> {
        let (hash, known) = self.rows.find(row, plan);
        if let Some(position) = known {
            self.counts[position][side] += 1;
            return Ok(());
        }
        let full = self.overflow.is_some() || self.reservation.should_spill();
        if full && self.depth < MAXIMUM_PARTITION_DEPTH {
            let overflow = self.overflow.get_or_insert_with(|| Partitions::new(self.depth));
            let mut tagged = row.to_vec();
            tagged.push(Datum::Bool(side == 1));
            return overflow.append(context, hash, &tagged);
        }
        let bytes = DistinctRows::bytes_of(row) + 32;
        if self.depth < MAXIMUM_PARTITION_DEPTH {
            self.reservation.grow(bytes);
        } else {
            self.reservation.require(bytes)?;
        }
        let mut counts = [0; 2];
        counts[side] = 1;
        self.rows.insert(hash, row);
        self.counts.push(counts);
        Ok(())
    }
}

impl SetOperationState {
    pub fn new(left: &Plan, right: &Plan) -> SetOperationState {
        SetOperationState {
            left: Node::new(left),
            right: Node::new(right),
            left_is_done: false,
            started: false,
            rows: DistinctRows::default(),
            copies: Vec::new(),
            position: 0,
            reservation: None,
            work: Vec::new(),
        }
    }

    pub fn next(
        &mut self,
        left: &Plan,
        right: &Plan,
        kind: SetKind,
        all: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if kind == SetKind::Union && all {
            if !self.left_is_done {
                if let Some(batch) = self.left.next(left, context)? {
                    return Ok(Some(batch));
                }
                self.left_is_done = true;
            }
            return self.right.next(right, context);
        }
        loop {
            let mut batch = Batch::new();
            while batch.len() < BATCH_ROWS.get()
                && let Some(copies) = self.copies.get_mut(self.position)
            {
                if *copies == 0 {
                    self.position += 1;
                } else {
                    *copies -= 1;
                    batch.push_slice(self.rows.row(self.position, left.columns.len()));
                }
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            (self.rows, self.copies, self.reservation) = Default::default();
            if !self.started {
                self.started = true;
                let may_skip = kind != SetKind::Union && !context.statement().effects.is_volatile;
                if may_skip
                    && kind == SetKind::Intersect
                    && self.right.is_known_empty(right, left.estimate.total_cost, context)?
                {
                    return Ok(None);
                }
                let mut table = Table::new(context, 0);
                while let Some(rows) = self.left.next(left, context)? {
                    for row in &rows {
                        table.add(left, row, 0, context)?;
                    }
                }
                if may_skip && table.counts.is_empty() && table.overflow.is_none() {
                    return Ok(None);
                }
                while let Some(rows) = self.right.next(right, context)? {
                    for row in &rows {
                        table.add(left, row, 1, context)?;
                    }
                }
                self.take_table(table, kind, all)?;
            } else if let Some((file, depth)) = self.work.pop() {
                let mut table = Table::new(context, depth);
                let mut reader = file.reader();
                while let Some(mut row) = reader.next_row()? {
                    let Some(Datum::Bool(is_right)) = row.pop() else {
                        return Err(internal("a spilled row has no side"));
                    };
                    table.add(left, &row, usize::from(is_right), context)?;
                }
                self.take_table(table, kind, all)?;
            } else {
                return Ok(None);
            }
        }
    }

    fn take_table(&mut self, table: Table, kind: SetKind, all: bool) -> SqlResult<()> {
        if let Some(overflow) = table.overflow {
            let depth = overflow.depth() + 1;
            self.work.extend(overflow.finish()?.into_iter().flatten().map(|file| (file, depth)));
        }
        self.copies = table.counts.into_iter().map(|counts| copies(kind, all, counts)).collect();
        (self.rows, self.position) = (table.rows, 0);
        self.reservation = Some(table.reservation);
        Ok(())
    }
}

fn copies(kind: SetKind, all: bool, [left, right]: [u64; 2]) -> u64 {
    match (kind, all) {
        (SetKind::Union, true) => left + right,
        (SetKind::Union, false) => 1,
        (SetKind::Intersect, true) => left.min(right),
        (SetKind::Intersect, false) => u64::from(left > 0 && right > 0),
        (SetKind::Except, true) => left.saturating_sub(right),
        (SetKind::Except, false) => u64::from(left > 0 && right == 0),
    }
}
