//! The last step of planning an expression: replaces column ids with positions in the input row,
//! outer columns with execution parameters, and subqueries with their plans.

use std::collections::HashMap;
use std::sync::Arc;

use functions::Volatility;
use types::{SqlResult, SqlType};

use super::Rule;
use super::invariants::UNKNOWN_EVALUATIONS;
use super::physical::{Need, Physical, Planner};
use crate::expression::{ExecParameter, Expr, SubPlan, SubPlanKind};
use crate::logical::{ColumnId, Subquery};
use crate::plan::{Operator, Plan};
use crate::walk;

/// Tracks which outer columns are used by the right side of a join that runs its right side once
/// per left row. Such joins can nest, so there is one frame for each right side being planned,
/// innermost last. A frame lists the outer columns, each with the parameter slot that passes its
/// value.
#[derive(Default)]
pub(super) struct OuterReferences {
    frames: Vec<Vec<(ColumnId, ExecParameter)>>,
}

impl OuterReferences {
    /// Starts collecting the outer columns that the right input of a join refers to.
    pub(super) fn open_frame(&mut self) {
        self.frames.push(Vec::new());
    }

    /// Stops collecting the outer columns that a join's right input refers to. Returns the columns
    /// used since the matching [`Self::open_frame`], each with its parameter slot.
    pub(super) fn close_frame(&mut self) -> Vec<(ColumnId, ExecParameter)> {
        self.frames.pop().unwrap_or_default()
    }
}

/// The plans of the subqueries that have no parameters, keyed by their position in
/// [`crate::logical::Columns::subqueries`].
#[derive(Default)]
pub(super) struct InitPlans(HashMap<usize, Arc<Plan>>);

impl Planner<'_> {
    /// Projects the input to exactly these columns, in this order.
    pub fn project_to(&mut self, input: Physical, columns: &[ColumnId]) -> SqlResult<Physical> {
        if input.layout == columns {
            return Ok(input);
        }
        let mut expressions = Vec::with_capacity(columns.len());
        for &id in columns {
            let mut expr = self.columns.column(id);
            self.finish(&mut expr, &input.layout)?;
            expressions.push(expr);
        }
        let mut estimate = input.plan.estimate;
        estimate.width = 0;
        let order = input.order;
        let plan = match input.plan.operator {
            // Merge two projections if the upper one only selects columns.
            Operator::Project { input: below, expressions: lower }
                if can_pick(&expressions, &lower)
                    && expressions.iter().all(|expr| matches!(expr, Expr::Column { .. })) =>
            {
                let picked = pick(&expressions, &lower);
                Operator::Project { input: below, expressions: picked }
            }
            Operator::Values { rows }
                if rows.iter().all(|row| can_pick(&expressions, row))
                    && expressions.iter().all(|expr| matches!(expr, Expr::Column { .. })) =>
            {
                let rows = rows.iter().map(|row| pick(&expressions, row)).collect();
                Operator::Values { rows }
            }
            Operator::Scan(mut scan)
                if scan.filter.is_none()
                    && scan.nearest.is_none()
                    && expressions.iter().all(|expr| matches!(expr, Expr::Column { .. })) =>
            {
                scan.columns = expressions
                    .iter()
                    .filter_map(|expr| match expr {
                        Expr::Column { index, .. } => scan.columns.get(*index).copied(),
                        _ => None,
                    })
                    .collect();
                Operator::Scan(scan)
            }
            other => Operator::Project {
                input: Box::new(Plan { operator: other, ..input.plan }),
                expressions,
            },
        };
        Ok(self.physical(plan, columns.to_vec(), estimate, order))
    }

    /// Turns column ids into positions in `layout`, turns other columns into execution parameters,
    /// and plans subqueries.
    pub fn finish(&mut self, expr: &mut Expr, layout: &[ColumnId]) -> SqlResult<()> {
        limits::check();
        match expr {
            Expr::Column { index, ty } => {
                match layout.iter().position(|id| id == index) {
                    Some(position) => *index = position,
                    None => {
                        let (id, ty) = (*index, *ty);
                        *expr = self.from_outside(id, ty)?;
                    }
                }
                return Ok(());
            }
            Expr::SubPlan(plan) => {
                // Reuse the plan of a subquery without parameters. The executor runs such a plan
                // once, so all copies of the expression get the same value.
                if let Operator::CteScan { id } = plan.plan.operator
                    && let Some(known) =
                        self.init_plans.0.get(&id).filter(|_| plan.parameters.is_empty())
                {
                    plan.plan = Arc::clone(known);
                } else if let Operator::CteScan { id } = plan.plan.operator
                    && let Some(subquery) = self.columns.subqueries[id].take()
                {
                    self.plan_subquery(plan, &subquery, layout)?;
                    if plan.parameters.is_empty() {
                        self.init_plans.0.insert(id, Arc::clone(&plan.plan));
                    }
                    // Put the unplanned subquery back, because other copies of this expression may
                    // need it: if it has parameters, each copy is planned separately.
                    self.columns.subqueries[id] = Some(subquery);
                }
            }
            _ => {}
        }
        let mut failure = Ok(());
        walk::children_mut(expr, &mut |child| {
            if failure.is_ok() {
                failure = self.finish(child, layout);
            }
        });
        failure
    }

    /// As [`Planner::finish`], for an expression that is evaluated for about `rows` rows.
    pub(super) fn finish_for_rows(
        &mut self,
        expr: &mut Expr,
        layout: &[ColumnId],
        rows: f64,
    ) -> SqlResult<()> {
        let outer = std::mem::replace(&mut self.evaluations, rows);
        let finished = self.finish(expr, layout);
        self.evaluations = outer;
        finished
    }

    /// Plans a subquery in an expression over rows with the columns `layout`.
    fn plan_subquery(
        &mut self,
        plan: &mut SubPlan,
        subquery: &Subquery,
        layout: &[ColumnId],
    ) -> SqlResult<()> {
        // EXISTS does not compute its select list.
        let columns = if subquery.first_row_only { &[][..] } else { &subquery.columns };
        let mut need = Need::of(columns);
        need.limit = subquery.first_row_only.then_some(1.0);
        let mut input = subquery.input.clone();
        let is_correlated = !plan.parameters.is_empty();
        let tests = match &plan.kind {
            SubPlanKind::Quantified { tests, .. } => tests.as_slice(),
            SubPlanKind::Exists
            | SubPlanKind::Scalar
            | SubPlanKind::Array { .. }
            | SubPlanKind::Rows => &[],
        };
        let may_memoize = is_correlated
            && self.uses(Rule::MemoizeSubqueries)
            && tests.iter().all(|test| test.volatility == Volatility::Immutable)
            && self.is_deterministic_tree(&mut input);
        // A subquery that reads only the values of a query further out is the same for all rows.
        let is_outer = |id| !layout.contains(&id);
        let is_same_for_rows = may_memoize
            && tests.is_empty()
            && !layout.is_empty()
            && plan.parameters.iter().all(|(_, value)| walk::all_columns(value, &is_outer));
        let references = std::mem::take(&mut self.outer_references);
        let evaluations = std::mem::replace(&mut self.evaluations, UNKNOWN_EVALUATIONS);
        let runs = self.runs;
        let is_set = matches!(plan.kind, SubPlanKind::Exists | SubPlanKind::Quantified { .. });
        let planned = if is_correlated {
            let times = if is_same_for_rows { 1.0 } else { evaluations };
            self.repeating(times, |planner| planner.plan_rows(input, &need, is_set))?
        } else {
            self.runs = 1.0;
            self.plan_rows(input, &need, is_set)?
        };
        let planned = self.project_to(planned, columns)?.plan;
        (self.outer_references, self.evaluations, self.runs) = (references, evaluations, runs);
        plan.is_memoized = is_same_for_rows || may_memoize && self.is_worth_memoizing(&planned);
        if plan.is_memoized {
            self.note(Rule::MemoizeSubqueries);
        }
        plan.plan = Arc::new(planned);
        Ok(())
    }

    fn from_outside(&mut self, id: ColumnId, ty: SqlType) -> SqlResult<Expr> {
        let slots = &mut self.columns.exec_parameters;
        let Some(frame) = self.outer_references.frames.last_mut() else {
            return Err(types::SqlError::new(
                types::sqlstate::INTERNAL_ERROR,
                format!(
                    "column {} ({}) is not available where it is used",
                    id, self.columns.facts[id].name
                ),
            ));
        };
        let slot = match frame.iter().find(|known| known.0 == id) {
            Some(known) => known.1,
            None => {
                let slot = *slots;
                *slots += 1;
                frame.push((id, slot));
                slot
            }
        };
        Ok(Expr::ExecParameter { id: slot, ty })
    }
}

/// Whether a projection that selects the columns `wanted` can be merged with the projection `from`
/// below it. Merging must not change how often a volatile function is called. A subquery may call
/// such a function, so merging must not change how often a subquery runs either.
fn can_pick(wanted: &[Expr], from: &[Expr]) -> bool {
    let times = |position: usize| {
        let is_it = |expr: &&Expr| matches!(expr, Expr::Column { index, .. } if *index == position);
        wanted.iter().filter(is_it).count()
    };
    from.iter().enumerate().all(|(position, value)| {
        !walk::is_volatile(value) && (!walk::has_subplan(value) || times(position) == 1)
    })
}

fn pick(wanted: &[Expr], from: &[Expr]) -> Vec<Expr> {
    wanted
        .iter()
        .filter_map(|expr| match expr {
            Expr::Column { index, .. } => from.get(*index).cloned(),
            _ => None,
        })
        .collect()
}
