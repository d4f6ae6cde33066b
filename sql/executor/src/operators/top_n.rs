//! ORDER BY with LIMIT: returns the first rows without sorting the whole input.
//!
//! Input rows are collected in a buffer. Whenever the buffer holds twice as many rows as the limit,
//! it is sorted and truncated to the limit. WITH TIES also keeps the rows that tie with the last
//! kept row. Rows that exceed the memory budget are spilled as sorted runs. The operator can share
//! a [`TopBound`] with the scan below it, so that the scan itself discards the rows that sort too
//! late to be in the result.

use std::sync::Arc;

use planner::expression::{Expr, SortKey};
use planner::plan::Plan;
use protocol::threshold::Threshold;
use types::{Row, SqlResult};

use super::limit::row_count;
use super::pushdown::Reduction;
use super::sort::{Keyed, RowMerge, merge_runs, write_run};
use super::top_bound::TopBound;
use crate::batch::Batch;
use crate::context::Context;
use crate::keys::SortOrder;
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Node};

/// The buffer is not truncated before it has this many rows, or [`SMALLEST_CUT_BYTES`].
const SMALLEST_CUT: Threshold = Threshold::new(64, 1..=8);
const SMALLEST_CUT_BYTES: usize = 128 << 10;

pub struct TopNState {
    input: Node,
    ready: Option<Ready>,
}

enum Ready {
    Memory(std::vec::IntoIter<Keyed>),
    Runs(Box<Runs>),
}

/// The state of a top-N sort that has spilled to disk and is merging its sorted files. Together the
/// files may hold more rows than the LIMIT.
struct Runs {
    merge: RowMerge,
    order: SortOrder,
    /// The number of rows still to return before the LIMIT is reached. Extra rows for WITH TIES do
    /// not count.
    left: usize,
    with_ties: bool,
    /// For WITH TIES, the last row within the limit.
    last: Option<Keyed>,
}

impl Ready {
    fn next_row(&mut self) -> SqlResult<Option<Row>> {
        match self {
            Ready::Memory(rows) => Ok(rows.next().map(|(_, row)| row)),
            Ready::Runs(runs) => runs.next_row(),
        }
    }
}

impl Runs {
    fn next_row(&mut self) -> SqlResult<Option<Row>> {
        let Some(keyed) = self.merge.next(&self.order)? else { return Ok(None) };
        if self.left > 0 {
            self.left -= 1;
            self.last = (self.left == 0 && self.with_ties).then(|| keyed.clone());
            return Ok(Some(keyed.1));
        }
        let is_tie = self.last.as_ref().is_some_and(|last| {
            self.order.compare_keyed((&last.0, &last.1), (&keyed.0, &keyed.1)).is_eq()
        });
        Ok(is_tie.then_some(keyed.1))
    }
}

impl TopNState {
    pub fn new(input: &Plan) -> TopNState {
        TopNState { input: Node::new(input), ready: None }
    }

    pub fn next(
        &mut self,
        input: &Plan,
        (keys, presorted): (&[SortKey], usize),
        limit: &Expr,
        offset: Option<&Expr>,
        with_ties: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let rows = match &mut self.ready {
            Some(rows) => rows,
            None => {
                let offset = row_count(offset, context, true)?.unwrap_or(0);
                let limit = row_count(Some(limit), context, false)?;
                let count = limit.map_or(usize::MAX, |limit| {
                    usize::try_from(limit.saturating_add(offset)).unwrap_or(usize::MAX)
                });
                let mut rows = if limit == Some(0) {
                    Ready::Memory(Vec::new().into_iter())
                } else {
                    self.collect(input, (keys, presorted), count, with_ties, context)?
                };
                for _ in 0..offset {
                    context.check_interrupts()?;
                    if rows.next_row()?.is_none() {
                        break;
                    }
                }
                self.ready.insert(rows)
            }
        };
        let batch = Batch::filled(BATCH_ROWS.get(), || rows.next_row())?;
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }

    /// Lets the scan below this top-N sort discard rows that sort too late to be in the result.
    /// Returns the bound that the sort and the scan share, or `None` if the plan does not allow
    /// this.
    fn push_bound(
        &mut self,
        input: &Plan,
        keys: &[SortKey],
        count: usize,
        with_ties: bool,
    ) -> Option<Arc<TopBound>> {
        let bound = Arc::new(TopBound::new(input, keys, count, with_ties)?);
        self.input.streamed_scan(input)?.set_top_bound(&bound);
        Some(bound)
    }

    fn collect(
        &mut self,
        input: &Plan,
        (keys, presorted): (&[SortKey], usize),
        count: usize,
        with_ties: bool,
        context: &Context,
    ) -> SqlResult<Ready> {
        let order = SortOrder::new(keys);
        let scope = context.scope();
        let (mut rows, mut runs): (Vec<Keyed>, _) = (Vec::new(), Vec::new());
        let mut reservation = Reservation::new(context.memory());
        let mut cut_at = count.saturating_mul(2);
        // The `count`th smallest row so far. Any row that sorts after it can be discarded.
        let mut worst: Option<Keyed> = None;
        // If the input is already sorted by the first `presorted` sort keys, reading can stop
        // early. Once `count` rows have been read, `last_group` holds the sort keys of the last of
        // them. Reading stops at the next row that differs from `last_group` in the first
        // `presorted` keys.
        let (mut read, mut last_group): (usize, Option<Row>) = (0, None);
        if presorted > 0 {
            self.input.expect_rows(input, count.saturating_add(1));
        }
        if presorted == 0
            && context.env().reads_remotely()
            && let Some(reduction) = Reduction::top(input, keys, (count, with_ties), context)
            && let Some(scan) = self.input.streamed_scan(input)
        {
            scan.set_reduction(reduction);
        }
        let bound = match presorted {
            0 => self.push_bound(input, keys, count, with_ties),
            _ => None,
        };
        'input: while let Some(batch) = self.input.next(input, context)? {
            let mut batch = batch.into_iter();
            while let Some(row) = batch.next_slice() {
                let key = order.keys(keys, row, &scope)?;
                if presorted > 0 {
                    let values = if order.is_plain() { &*row } else { key.as_slice() };
                    let is_later =
                        |last: &Row| order.compare_prefix(last, values, presorted).is_ne();
                    if last_group.as_ref().is_some_and(is_later) {
                        break 'input;
                    }
                    read += 1;
                    if read == count {
                        last_group = Some(values.to_vec());
                    }
                }
                if let Some(worst) = &worst {
                    let relation = order.compare_keyed((&key, &*row), (&worst.0, &worst.1));
                    if relation.is_gt() || relation.is_eq() && !with_ties {
                        continue;
                    }
                }
                let row: Row = row.iter_mut().map(std::mem::take).collect();
                reservation.grow(row_bytes(&key) + row_bytes(&row));
                rows.push((key, row));
                let spills = reservation.should_spill();
                let is_small =
                    rows.len() < SMALLEST_CUT.get() && reservation.bytes() < SMALLEST_CUT_BYTES;
                if spills || rows.len() >= cut_at && !is_small {
                    cut(&mut rows, &order, count, with_ties);
                    worst = count.checked_sub(1).and_then(|last| rows.get(last)).cloned().or(worst);
                    if let (Some(bound), Some((_, row))) = (&bound, &worst) {
                        bound.publish(row);
                    }
                    if spills {
                        runs.push(write_run(&mut rows, &order, context)?);
                    }
                    reservation.clear();
                    reservation
                        .grow(rows.iter().map(|(key, row)| row_bytes(key) + row_bytes(row)).sum());
                    cut_at = rows.len().max(count).saturating_mul(2);
                }
            }
        }
        if let Some(bound) = bound {
            bound.report(context);
        }
        cut(&mut rows, &order, count, with_ties);
        if runs.is_empty() {
            return Ok(Ready::Memory(rows.into_iter()));
        }
        if !rows.is_empty() {
            runs.push(write_run(&mut rows, &order, context)?);
        }
        let merge = merge_runs(runs, keys, &order, context)?;
        Ok(Ready::Runs(Box::new(Runs { merge, order, left: count, with_ties, last: None })))
    }
}

fn cut(rows: &mut Vec<(Row, Row)>, order: &SortOrder, count: usize, with_ties: bool) {
    let compare = |left: &(Row, Row), right: &(Row, Row)| {
        order.compare_keyed((&left.0, &left.1), (&right.0, &right.1))
    };
    rows.sort_by(compare);
    let mut end = count.min(rows.len());
    if with_ties && end > 0 {
        while end < rows.len() && compare(&rows[end - 1], &rows[end]).is_eq() {
            end += 1;
        }
    }
    rows.truncate(end);
}
