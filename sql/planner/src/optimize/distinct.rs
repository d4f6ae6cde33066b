//! Plans DISTINCT and DISTINCT ON.

use types::{Datum, SqlResult, SqlType, oid};

use super::Rule;
use super::order::{grouping_order, has_one_value};
use super::physical::{Need, Physical, Planner};
use super::row_goal::goal_before_grouping;
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Logical};
use crate::plan::{Estimate, Operator};

pub(super) fn plan_distinct(
    planner: &mut Planner<'_>,
    input: Logical,
    columns: Vec<ColumnId>,
    need: &Need,
) -> SqlResult<Physical> {
    let keys: Vec<Expr> = columns.iter().map(|id| planner.columns.column(*id)).collect();
    let mut inner = Need::of(&columns);
    inner.order.clone_from(&need.order);
    inner.limit = goal_before_grouping(planner, need.limit, &input, keys.iter());
    let mut input = planner.plan(input, &inner)?;
    // If the parent wants only the first rows in some order, try DISTINCT over sorted input. A
    // hash-based DISTINCT also yields rows early, but loses their order when it spills.
    if need.limit.is_some() && !need.order.is_empty() {
        let (order, serves) = grouping_order(&keys, &need.order);
        let order: Vec<SortKey> = order.into_iter().map(|(_, key)| key).collect();
        if serves && planner.presorted(&input, &order).streams() {
            input = planner.sorted(input, &order)?;
            let input = planner.project_to(input, &columns)?;
            return first_of_groups(planner, input, keys);
        }
    }
    let input = planner.project_to(input, &columns)?;
    let mut estimate = input.plan.estimate;
    // If all rows are equal, the first one is the result.
    if (0..columns.len()).all(|position| has_one_value(&input.plan, position))
        && planner.uses(Rule::LimitEqualRows)
        && !planner.columns.effects.is_volatile
    {
        let limit = Some(Expr::Constant { value: Datum::Int8(1), ty: SqlType::new(oid::INT8) });
        let operator =
            Operator::Limit { input: Box::new(input.plan), limit, offset: None, with_ties: None };
        return Ok(planner.physical(
            operator,
            columns,
            Estimate { rows: 1.0, ..estimate },
            Vec::new(),
        ));
    }
    estimate.total_cost += estimate.rows * planner.settings.cpu_operator * 2.0;
    estimate.rows = planner.estimator(estimate.rows).groups(keys.iter());
    let operator = Operator::Distinct { input: Box::new(input.plan) };
    Ok(planner.physical(operator, columns, estimate, Vec::new()))
}

/// Plans DISTINCT ON. The binder has already put a sort into `input`.
pub(super) fn plan_distinct_on(
    planner: &mut Planner<'_>,
    input: Logical,
    keys: Vec<Expr>,
    need: &Need,
) -> SqlResult<Physical> {
    let mut inner = need.clone().with(&keys);
    inner.limit = goal_before_grouping(planner, need.limit, &input, keys.iter());
    let input = planner.plan(input, &inner)?;
    first_of_groups(planner, input, keys)
}

/// Keeps the first row of each group. Rows with equal keys must be adjacent in the input.
fn first_of_groups(
    planner: &mut Planner<'_>,
    input: Physical,
    mut keys: Vec<Expr>,
) -> SqlResult<Physical> {
    let mut estimate = input.plan.estimate;
    estimate.rows = planner.estimator(estimate.rows).groups(keys.iter());
    for key in &mut keys {
        planner.finish(key, &input.layout)?;
    }
    let operator = Operator::DistinctOn { input: Box::new(input.plan), keys };
    Ok(planner.physical(operator, input.layout, estimate, input.order))
}
