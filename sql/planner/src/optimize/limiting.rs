//! Plans LIMIT, including top-N sorts and limited scans, and the set operations.

use types::{Datum, SqlResult, SqlType, oid};

use super::Rule;
use super::append::plan_append;
use super::distinct::plan_distinct;
use super::failures::Failure;
use super::nearest::EnclosingLimit;
use super::partitioned::plan_partitioned_table;
use super::physical::{Need, Physical, Planner};
use crate::expression::{Expr, SortKey};
use crate::logical::{Limit, Logical};
use crate::plan::{Estimate, Operator, Plan, SetKind};
use crate::walk;

/// Rows assumed for a LIMIT that is not a constant.
pub const UNKNOWN_LIMIT_ROWS: f64 = 100.0;

pub(super) fn plan_limit(
    planner: &mut Planner<'_>,
    limit: Limit,
    need: &Need,
) -> SqlResult<Physical> {
    limits::check();
    let constant = |expr: &Option<Expr>| match expr {
        Some(Expr::Constant { value: Datum::Int8(count), .. }) => u64::try_from(*count).ok(),
        None => Some(0),
        _ => None,
    };
    let total = match (&limit.limit, constant(&limit.limit), constant(&limit.offset)) {
        (Some(_), Some(count), Some(offset)) => Some(count.saturating_add(offset)),
        _ => None,
    };
    let mut inner =
        need.unordered().with(limit.with_ties.iter().flatten().map(|key| &key.expression));
    inner.limit = match (&limit.limit, total) {
        (None | Some(Expr::Constant { value: Datum::Null, .. }), _) => None,
        (Some(_), Some(total)) => Some(total as f64),
        (Some(_), None) => Some(UNKNOWN_LIMIT_ROWS),
    };
    let own = inner.limit.map(|rows| EnclosingLimit { rows, is_constant: total.is_some() });
    let outer = std::mem::replace(&mut planner.enclosing_limit, own);
    let mut input = planner.plan(limit.input, &inner)?;
    planner.enclosing_limit = outer;
    let (mut count, mut offset) = (limit.limit, limit.offset);
    for expr in count.iter_mut().chain(&mut offset) {
        planner.finish(expr, &[])?;
    }
    let mut ties = limit.with_ties;
    if let Some(keys) = &mut ties {
        planner.finish_keys(keys, &input.layout)?;
    }
    let mut estimate = input.plan.estimate;
    let rows = estimate.rows.max(1.0);
    let unknown = inner.limit.map_or(rows, |goal| goal.min(rows * 0.1));
    let wanted = total.map_or(unknown, |total| total as f64).min(rows).max(1.0);
    estimate.total_cost =
        estimate.startup_cost + (estimate.total_cost - estimate.startup_cost) * wanted / rows;
    estimate.rows = wanted;
    if ties.is_none()
        && planner.uses(Rule::LimitScans)
        && let Some(total) = total
        && limit_scan(&mut input.plan, total)
    {
        planner.note(Rule::LimitScans);
    }
    let (layout, order) = (input.layout, input.order);
    let operator = match input.plan.operator {
        Operator::Sort { input: below, keys, presorted }
            if count.is_some()
                && planner.uses(Rule::SortFirstRows)
                && ties.as_deref().is_none_or(|ties| ties_alike(&keys, ties)) =>
        {
            planner.note(Rule::SortFirstRows);
            Operator::TopN {
                input: below,
                keys,
                presorted,
                limit: count.take().unwrap_or(Expr::Constant {
                    value: Datum::Int8(i64::MAX),
                    ty: SqlType::new(oid::INT8),
                }),
                offset,
                with_ties: ties.is_some(),
            }
        }
        other if ties.is_none() && has_fallible_projection(&other) => {
            below_projections(Plan { operator: other, ..input.plan }, count, offset, estimate)
        }
        other => Operator::Limit {
            input: Box::new(Plan { operator: other, ..input.plan }),
            limit: count,
            offset,
            with_ties: ties,
        },
    };
    Ok(planner.physical(operator, layout, estimate, order))
}

pub(super) fn plan_set_operation(
    planner: &mut Planner<'_>,
    mut operation: crate::logical::SetOperation,
    need: &Need,
) -> SqlResult<Physical> {
    if let Some(partitions) = operation.partitions.take() {
        return plan_partitioned_table(planner, *partitions, operation, need);
    }
    // UNION ALL compares no rows, so it computes only the needed columns.
    if operation.kind == SetKind::Union && operation.all {
        let wanted: Vec<bool> = operation.columns.iter().map(|id| need.has(*id)).collect();
        let of_inputs = operation.inputs.iter_mut().map(|input| &mut input.1);
        for columns in of_inputs.chain([&mut operation.columns]) {
            let mut wanted = wanted.iter();
            columns.retain(|_| wanted.next() == Some(&true));
        }
        return plan_append(planner, operation.inputs, operation.columns, None, need);
    }
    if operation.kind == SetKind::Union {
        let columns = operation.columns.clone();
        operation.all = true;
        return plan_distinct(planner, Logical::SetOperation(Box::new(operation)), columns, need);
    }
    let mut inputs = Vec::with_capacity(operation.inputs.len());
    let mut estimate = Estimate::default();
    for (input, columns) in operation.inputs {
        let planned = planner.plan(input, &Need::of(&columns))?;
        let planned = planner.project_to(planned, &columns)?;
        estimate.total_cost += planned.plan.estimate.total_cost;
        inputs.push(Box::new(planned.plan));
    }
    let (Some(right), Some(left)) = (inputs.pop(), inputs.pop()) else {
        return Err(types::SqlError::new(
            types::sqlstate::INTERNAL_ERROR,
            "a set operation requires two inputs",
        ));
    };
    estimate.rows = left.estimate.rows;
    let operator = Operator::SetOperation { left, right, kind: operation.kind, all: operation.all };
    Ok(planner.physical(operator, operation.columns, estimate, Vec::new()))
}

/// Whether rows that are equal in the keys `ties` are also equal in the keys `sorted`. `ties` are
/// the keys of WITH TIES, and `sorted` are the keys of the sort below the Limit operator. The
/// result can be false if the sort belongs to a subquery and has more keys.
fn ties_alike(sorted: &[SortKey], ties: &[SortKey]) -> bool {
    sorted
        .iter()
        .all(|key| ties.iter().any(|tie| walk::same_text(&key.expression, &tie.expression)))
}

/// Whether the plan begins with a chain of projections that can all be moved above a LIMIT, and of
/// which at least one may raise an error. A projection can be moved if it has no volatile
/// expression and no subplan.
fn has_fallible_projection(operator: &Operator) -> bool {
    limits::check();
    let Operator::Project { input, expressions } = operator else { return false };
    !expressions.iter().any(|value| walk::is_volatile(value) || walk::has_subplan(value))
        && (expressions.iter().any(|value| Failure::of(value) > Failure::Never)
            || has_fallible_projection(&input.operator))
}

/// Builds a Limit operator, and places it below any projections that may raise an error.
/// Projections compute whole batches, and must not fail for a row beyond the limit.
fn below_projections(
    plan: Plan,
    limit: Option<Expr>,
    offset: Option<Expr>,
    estimate: Estimate,
) -> Operator {
    let is_fallible = has_fallible_projection(&plan.operator);
    match plan.operator {
        Operator::Project { input, expressions } if is_fallible => {
            let columns = input.columns.clone();
            let operator = below_projections(*input, limit, offset, estimate);
            Operator::Project { input: Box::new(Plan { operator, columns, estimate }), expressions }
        }
        operator => {
            let input = Box::new(Plan { operator, ..plan });
            Operator::Limit { input, limit, offset, with_ties: None }
        }
    }
}

/// Passes a constant LIMIT down to the scan, if only projections lie between the two. Returns whether
/// it has.
fn limit_scan(plan: &mut Plan, total: u64) -> bool {
    match &mut plan.operator {
        Operator::Scan(scan) => {
            scan.limit = Some(scan.limit.map_or(total, |known| known.min(total)));
            true
        }
        Operator::Project { input, .. } => limit_scan(input, total),
        _ => false,
    }
}
