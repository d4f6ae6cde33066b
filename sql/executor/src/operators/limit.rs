//! LIMIT, OFFSET and FETCH … WITH TIES.

use planner::expression::{Expr, SortKey};
use planner::plan::{Operator, Plan};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::evaluate;
use crate::inspect::{calls_routine, is_pushable};
use crate::keys::SortOrder;
use crate::node::Node;

pub struct LimitState {
    input: Node,
    counts: Option<Counts>,
    /// For WITH TIES: the last row within the limit, as a pair of its sort keys and the row itself.
    last: Option<(Row, Row)>,
    done: bool,
    expected_rows: Option<usize>,
}

struct Counts {
    skip: u64,
    left: Option<u64>,
}

/// Evaluates a LIMIT or OFFSET expression. `None` means that there is no limit or offset.
pub(crate) fn row_count(
    expression: Option<&Expr>,
    context: &Context,
    is_offset: bool,
) -> SqlResult<Option<u64>> {
    let Some(expression) = expression else {
        return Ok(None);
    };
    let count = match evaluate(expression, &[], &context.scope())? {
        Datum::Int2(count) => i64::from(count),
        Datum::Int4(count) => i64::from(count),
        Datum::Int8(count) => count,
        _ => return Ok(None),
    };
    u64::try_from(count).map(Some).map_err(|_| {
        if is_offset {
            SqlError::new(
                sqlstate::INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE,
                "OFFSET must not be negative",
            )
        } else {
            SqlError::new(sqlstate::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT must not be negative")
        }
    })
}

/// Whether `plan` is a scan, possibly below projections that need not be computed for skipped rows.
/// The planner puts a projection that can fail above the limit.
fn is_plain_scan(mut plan: &Plan) -> bool {
    let has_no_effect = |value: &Expr| is_pushable(value) && !calls_routine(value, |_| true);
    loop {
        plan = match &plan.operator {
            Operator::Project { input, expressions } if expressions.iter().all(has_no_effect) => {
                input
            }
            other => return matches!(other, Operator::Scan(_)),
        };
    }
}

impl LimitState {
    /// Under EXPLAIN ANALYZE, counts the rows that the scan has skipped as output of the scan and of
    /// the projections above it.
    fn count_skipped(input: &mut Node, mut plan: &Plan, context: &Context) {
        let rows = input.streamed_scan(plan).map_or(0, |scan| scan.skipped_rows());
        loop {
            context.count_bypassed(std::ptr::from_ref(plan) as usize, rows, 0);
            let Operator::Project { input, .. } = &plan.operator else { return };
            plan = input;
        }
    }

    pub fn new(input: &Plan) -> LimitState {
        LimitState {
            input: Node::new(input),
            counts: None,
            last: None,
            done: false,
            expected_rows: None,
        }
    }

    pub fn expect_rows(&mut self, rows: usize) {
        self.expected_rows = Some(rows);
    }

    pub fn rescan(&mut self, input: &Plan, changed: bool) {
        self.input.rescan(input, changed);
        self.counts = None;
        self.last = None;
        self.done = false;
    }

    pub fn next(
        &mut self,
        input: &Plan,
        limit: Option<&Expr>,
        offset: Option<&Expr>,
        with_ties: Option<&[SortKey]>,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if self.done {
            return Ok(None);
        }
        let mut scan_skips = false;
        if self.counts.is_none() {
            let skip = row_count(offset, context, true)?.unwrap_or(0);
            let left = row_count(limit, context, false)?;
            scan_skips = skip > 0
                && with_ties.is_none()
                && is_plain_scan(input)
                && self.input.streamed_scan(input).is_some_and(|scan| scan.set_offset(skip));
            self.counts = Some(Counts { skip: if scan_skips { 0 } else { skip }, left });
            let expected = self.expected_rows.take().map(|rows| rows as u64);
            if let Some(rows) = left.into_iter().chain(expected).min() {
                let rows = usize::try_from(rows.saturating_add(skip)).unwrap_or(usize::MAX);
                self.input.expect_rows(input, rows);
            }
        }
        let Some(counts) = &mut self.counts else {
            return Ok(None);
        };
        let scope = context.scope();
        let order = with_ties.map(SortOrder::new);
        if counts.left == Some(0) && self.last.is_none() {
            self.done = true;
            return Ok(None);
        }
        loop {
            let batch = self.input.next(input, context)?;
            if std::mem::take(&mut scan_skips) {
                LimitState::count_skipped(&mut self.input, input, context);
            }
            let Some(mut batch) = batch else {
                self.done = true;
                return Ok(None);
            };
            batch.retain(|row| {
                if self.done {
                    return Ok(false);
                }
                if counts.skip > 0 {
                    counts.skip -= 1;
                    return Ok(false);
                }
                let ties = order.as_ref().zip(with_ties);
                match (&mut counts.left, ties) {
                    (None, _) => Ok(true),
                    (Some(0), _) => {
                        self.done = match (ties, &self.last) {
                            (Some((order, keys)), Some(last)) => {
                                let key = order.keys(keys, row, &scope)?;
                                order.compare_keyed((&last.0, &last.1), (&key, row)).is_ne()
                            }
                            _ => true,
                        };
                        Ok(!self.done)
                    }
                    (Some(left), Some((order, keys))) => {
                        *left -= 1;
                        if *left == 0 {
                            self.last = Some((order.keys(keys, row, &scope)?, row.to_vec()));
                        }
                        Ok(true)
                    }
                    (Some(left), None) => {
                        *left -= 1;
                        self.done = *left == 0;
                        Ok(true)
                    }
                }
            })?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            if self.done {
                return Ok(None);
            }
        }
    }
}
