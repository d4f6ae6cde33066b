//! LIMIT, OFFSET and FETCH … WITH TIES.

use planner::expression::{Expr, SortKey};
use planner::plan::Plan;
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::evaluate;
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

impl LimitState {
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
        if self.counts.is_none() {
            let skip = row_count(offset, context, true)?.unwrap_or(0);
            let left = row_count(limit, context, false)?;
            self.counts = Some(Counts { skip, left });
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
            let Some(mut batch) = self.input.next(input, context)? else {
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
