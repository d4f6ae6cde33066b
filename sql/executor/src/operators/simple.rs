//! Streaming operators: Values, Filter, Project and Append.

use planner::expression::Expr;
use planner::partitions::Pruning;
use planner::plan::Plan;
use planner::walk::{has_subplan, is_constant};
use smallvec::SmallVec;
use types::{Datum, SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::{Scope, evaluate, is_true};
use crate::inspect::calls_volatile_routine;
use crate::node::{BATCH_ROWS, Input, Node, is_data_error};
use crate::sequence_demand;

#[derive(Default)]
pub struct ValuesState {
    position: usize,
    may_stop: bool,
}

impl ValuesState {
    pub fn expect_few_rows(&mut self) {
        self.may_stop = true;
    }

    pub fn rows_left(&self, rows: &[Vec<Expr>]) -> usize {
        rows.len().saturating_sub(self.position)
    }

    pub fn next(&mut self, rows: &[Vec<Expr>], context: &Context) -> SqlResult<Option<Batch>> {
        if self.position >= rows.len() {
            return Ok(None);
        }
        if self.position == 0 && rows.len() > 1 && !self.may_stop && context.env().draws_remotely()
        {
            sequence_demand::expect(context.env(), rows.iter().flatten(), 1);
        }
        let scope = context.scope();
        let end = (self.position + BATCH_ROWS.get()).min(rows.len());
        let mut batch = Batch::with_capacity(end - self.position, rows[self.position].len());
        // End the batch before a row that may call a volatile user-defined function, because such a
        // function must see the rows that the statement has written so far. This check does not
        // look inside subqueries. If the statement calls any user-defined function
        // (`has_routines`), it assumes that every subquery calls a volatile one.
        let has_routines = !context.statement().routines.is_empty();
        let sees_earlier_rows = |expression: &Expr| {
            calls_volatile_routine(expression) || has_routines && has_subplan(expression)
        };
        for expressions in &rows[self.position..end] {
            // If the consumer may stop, only constants are computed ahead.
            let is_computed = |expression: &Expr| {
                self.may_stop && !is_constant(expression) || context.pace().defers(expression)
            };
            if !batch.is_empty()
                && (!batch.has_room(usize::MAX)
                    || expressions.iter().any(|one| is_computed(one) || sees_earlier_rows(one)))
            {
                break;
            }
            batch.push_with(|values| project_row(expressions, &[], &scope, values))?;
        }
        self.position += batch.len();
        Ok(Some(batch))
    }
}

pub struct FilterState {
    input: Input,
    /// The result of the condition, once it is known to be the same for all rows.
    passes: Option<bool>,
    /// The error of a condition that was tested early.
    error: Option<SqlError>,
}

impl FilterState {
    pub fn new(input: &Plan) -> FilterState {
        FilterState { input: Input::new(input), passes: None, error: None }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input.node
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        self.input.expect_rows(input, rows);
    }

    pub fn rescan(&mut self, input: &Plan, changed: bool) {
        (self.passes, self.error) = (None, None);
        self.input.rescan(input, changed);
    }

    /// Whether a condition that is tested once holds. It counts as false if the input shows within the
    /// `budget` that it has no rows.
    fn passes_once(
        &mut self,
        input: &Plan,
        condition: &Expr,
        budget: f64,
        context: &Context,
    ) -> SqlResult<bool> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if let Some(passes) = self.passes {
            return Ok(passes);
        }
        let is_empty = budget > 0.0 && self.input.node.is_known_empty(input, budget, context)?;
        Ok(*self.passes.insert(!is_empty && is_true(condition, &[], &context.scope())?))
    }

    /// Tests such a condition before any row is asked for. An error from bad data waits until one is.
    pub fn is_known_false(
        &mut self,
        input: &Plan,
        condition: &Expr,
        budget: f64,
        context: &Context,
    ) -> SqlResult<bool> {
        match self.passes_once(input, condition, budget, context) {
            Err(error) if is_data_error(&error) => {
                self.error = Some(error);
                Ok(false)
            }
            passes => Ok(!passes?),
        }
    }

    /// `one_time` is set for a condition that is tested once, and holds its `peek_budget`.
    pub fn next(
        &mut self,
        input: &Plan,
        condition: &Expr,
        one_time: Option<f64>,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let scope = context.scope();
        if let Some(budget) = one_time {
            let passes = self.passes_once(input, condition, budget, context)?;
            return if passes { self.input.node.next(input, context) } else { Ok(None) };
        }
        while self.passes.is_none()
            && let Some(mut batch) =
                self.input.next_for(std::slice::from_ref(condition), input, context)?
        {
            let looked_at = batch.len();
            if let Err(error) = batch.retain(|row| is_true(condition, row, &scope)) {
                self.input.postpone(error)?;
            }
            context.count_removed(looked_at - batch.len());
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            if crate::evaluate::subplan::rejects_all_rows(condition, context) {
                self.passes = Some(false);
            }
        }
        Ok(None)
    }
}

pub(crate) fn project(
    rows: &mut Input,
    input: &Plan,
    expressions: &[Expr],
    context: &Context,
) -> SqlResult<Option<Batch>> {
    let Some(batch) = rows.next_for(expressions, input, context)? else {
        return Ok(None);
    };
    let is_in_place = |(position, expression): (usize, &Expr)| {
        let Expr::Column { index, .. } = expression else { return false };
        *index == position
    };
    if expressions.len() == batch.width() && expressions.iter().enumerate().all(is_in_place) {
        return Ok(Some(batch));
    }
    let scope = context.scope();
    let mut projected = Batch::with_capacity(batch.len(), expressions.len());
    // The first use of each input column takes its value, after all else has been computed.
    let mut is_used: SmallVec<bool, 128> = std::iter::repeat_n(false, batch.width()).collect();
    let source = |expression: &Expr| {
        let Expr::Column { index, .. } = expression else { return None };
        (!std::mem::replace(is_used.get_mut(*index)?, true)).then_some(*index)
    };
    let sources: SmallVec<Option<usize>, 32> = expressions.iter().map(source).collect();
    let may_grow = batch.len() > 1 && sources.contains(&None);
    let mut batch = batch.into_iter();
    while let Some(row) = batch.next_slice() {
        let fill = |values: &mut Vec<Datum>| {
            let start = values.len();
            for (expression, source) in expressions.iter().zip(&sources) {
                values.push(match source {
                    Some(_) => Datum::Null,
                    None => evaluate(expression, row, &scope)?,
                });
            }
            for (value, source) in values[start..].iter_mut().zip(&sources) {
                if let Some(column) = source {
                    std::mem::swap(value, &mut row[*column]);
                }
            }
            Ok(())
        };
        match projected.push_with(fill) {
            Ok(()) => {}
            Err(error) if projected.is_empty() => return Err(error),
            Err(error) => return rows.postpone(error).map(|()| Some(projected)),
        }
        if may_grow && !projected.has_room(usize::MAX) {
            rows.put_back(batch);
            break;
        }
    }
    Ok(Some(projected))
}

/// Evaluates `expressions` over `row`, and appends the results to `output`.
#[inline]
pub(super) fn project_row(
    expressions: &[Expr],
    row: &[Datum],
    scope: &Scope<'_>,
    output: &mut Vec<Datum>,
) -> SqlResult<()> {
    for expression in expressions {
        if let Expr::Column { index, .. } = expression
            && let Some(value) = row.get(*index)
        {
            output.push(value.clone());
        } else {
            output.push(evaluate(expression, row, scope)?);
        }
    }
    Ok(())
}

#[derive(Default)]
pub struct AppendState {
    /// The state of the input at `current`, once that has been started.
    node: Option<Box<Node>>,
    current: usize,
    expected_rows: Option<usize>,
    /// For each input, whether run-time partition pruning kept it. `None` until the pruning has
    /// run.
    kept: Option<Vec<bool>>,
}

impl AppendState {
    pub fn expect_rows(&mut self, inputs: &[Plan], rows: usize) {
        self.expected_rows = Some(rows);
        if let (Some(node), Some(plan)) = (&mut self.node, inputs.get(self.current)) {
            node.expect_rows(plan, rows);
        }
    }

    pub fn next(
        &mut self,
        inputs: &[Plan],
        pruning: Option<&Pruning>,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if let (None, Some(pruning)) = (&self.kept, pruning) {
            let scope = context.scope();
            self.kept = Some(pruning.kept(&|value| evaluate(value, &[], &scope).map(Some))?);
        }
        while let Some(plan) = inputs.get(self.current) {
            if self.kept.as_ref().is_none_or(|kept| kept[self.current]) {
                let node = self.node.get_or_insert_with(|| {
                    let mut node = Box::new(Node::new(plan));
                    if let Some(rows) = self.expected_rows {
                        node.expect_rows(plan, rows);
                    }
                    node
                });
                if let Some(batch) = node.next(plan, context)? {
                    return Ok(Some(batch));
                }
            }
            (self.node, self.current) = (None, self.current + 1);
        }
        Ok(None)
    }
}
