//! Plans Append and Merge Append, for the inputs of a UNION ALL or the partitions of a table.
//! Append reads the inputs one after the other; Merge Append merges them in a wanted order.

use types::SqlResult;

use super::Rule;
use super::kept_joins;
use super::nearest::is_distance;
use super::physical::{Need, Physical, Planner};
use super::push::renamed;
use super::row_goal::mapped;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::partitions::Pruning;
use crate::plan::{Estimate, Operator};

/// Plans an Append or a Merge Append. `columns` are the output columns. Each input is paired with
/// its own columns, in the same order.
pub(super) fn plan_append(
    planner: &mut Planner<'_>,
    mut inputs: Vec<(Logical, Vec<ColumnId>)>,
    columns: Vec<ColumnId>,
    pruning: Option<Box<Pruning>>,
    need: &Need,
) -> SqlResult<Physical> {
    let mut need = need.clone();
    need.keep_order_while(|key| match crate::sort_keys::without_key(&key.expression) {
        Expr::Column { index, .. } => columns.contains(index),
        other => planner.enclosing_limit.is_some() && is_distance(other),
    });
    let mut planned = Vec::with_capacity(inputs.len());
    let (mut streamed, mut unordered) = (0.0, 0.0);
    // If all inputs are invariant, a parent keeps the whole result.
    let keeps_inputs = kept_joins::may_keep(planner)
        && !inputs.iter_mut().all(|input| planner.is_invariant_tree(&mut input.0));
    for (mut input, own) in inputs {
        let order = mapped(&need.order, |key| renamed(key, &columns, &own));
        let inner = Need { order, limit: need.limit, ..Need::of(&own) };
        let is_kept = keeps_inputs && planner.is_invariant_input(&mut input, &inner);
        let input = planner.plan(input, &inner)?;
        let input = if is_kept { kept_joins::kept_if_blocking(planner, input)? } else { input };
        match planner.presorted(&input, &inner.order).streams() {
            true => streamed += input.plan.estimate.rows,
            false => unordered += input.plan.estimate.rows,
        }
        planned.push((input, own, inner.order));
    }
    // Use a Merge Append in two cases: no input needs a full sort, or there is a LIMIT and the
    // inputs that need a full sort hold at most half of the rows. Otherwise, use an Append with a
    // single sort above it. Under a LIMIT, a single sort has to keep only the first rows, whereas a
    // separate sort of each input keeps all rows.
    let merges = !need.order.is_empty()
        && planner.uses(Rule::MergeSortedInputs)
        && (unordered == 0.0 || need.limit.is_some() && streamed >= unordered);
    let mut estimate = Estimate::default();
    let mut plans = Vec::with_capacity(planned.len());
    for (input, own, order) in planned {
        let input = if merges { planner.sorted(input, &order)? } else { input };
        let plan = planner.project_to(input, &own)?.plan;
        if merges || plans.is_empty() {
            estimate.startup_cost += plan.estimate.startup_cost;
        }
        estimate.total_cost += plan.estimate.total_cost;
        estimate.rows += plan.estimate.rows;
        plans.push(plan);
    }
    let order = if merges { need.order } else { Vec::new() };
    let mut finished = order.clone();
    planner.finish_keys(&mut finished, &columns)?;
    let operator = Operator::Append { inputs: plans, pruning, order: finished };
    Ok(planner.physical(operator, columns, estimate, order))
}
