//! Plans `key IN (SELECT …)` when the subquery is small. Instead of scanning the outer table, the
//! plan looks up each distinct value of the subquery in an index of that table.

use types::SqlResult;

use super::access::{Access, access_paths};
use super::index_joins::{index_join, lookup};
use super::join_conditions::equal_sides;
use super::join_keys::cost_by_keys;
use super::join_methods::{plan_pair, side_need};
use super::join_order::{free_columns, joined_rows, lookup_cost, search_cost, size};
use super::physical::{Need, Physical, Planner};
use super::row_goal::first_rows_cost;
use super::row_order::restoring_keys;
use super::selectivity::{as_column, comparison};
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::walk;

/// The minimum cost assumed for a full scan. A table that is used as a queue may have been analyzed
/// while it was empty, and a scan also reads the tombstones of its deleted rows.
const SCAN_COST_MIN: f64 = 64.0;

pub fn plan(planner: &mut Planner<'_>, mut join: Join, need: &Need) -> SqlResult<Physical> {
    let mut free = Vec::new();
    free_columns(&mut join.right, &mut free);
    let keys: Option<Vec<ColumnId>> = join.on.iter().map(|term| right_key(term, &join)).collect();
    let (Logical::Table(table), Some(mut keys), true) = (&join.left, keys, free.is_empty()) else {
        return plan_pair(planner, join, need);
    };
    let table_need = side_need(&need.clone().with(&join.on), &join.left);
    let is_allowed = planner.settings.nested_loop && !table.relation.is_virtual();
    let found = is_allowed.then(|| lookup(planner, table, &join.right, &join.on, &table_need));
    let Some((access, residual)) = found.flatten() else { return plan_pair(planner, join, need) };
    let per_row = search_cost(planner, table, &access, access.read);
    let cost_alone = |access: Access| match access.ranges.is_empty() && access.bitmap.is_none() {
        false => access.estimate.total_cost,
        true => access.estimate.total_cost.max(SCAN_COST_MIN),
    };
    let alone =
        access_paths(planner, table, &[], &|id| table_need.has(id)).into_iter().map(cost_alone);
    let alone = alone.chain(row_goal_cost(planner, &join, need)).fold(f64::INFINITY, f64::min);
    if size(planner, &join.right).0 * per_row >= alone {
        return plan_pair(planner, join, need);
    }
    keys.sort_unstable();
    keys.dedup();
    let wanted = Need::of(&keys);
    let values =
        planner.plan(Logical::Distinct { input: Box::new(join.right), columns: keys }, &wanted)?;
    let estimate = values.plan.estimate;
    let cost = estimate.total_cost + planner.settings.round_trip + estimate.rows * per_row;
    index_join(planner, JoinKind::Inner, values, table, access, residual, &table_need, cost, 1.0)
}

/// Turns a semi-join into an inner join with the distinct values of its subquery, so that the plan
/// can look up each value in the join's left input. This is done only if the lookups are cheaper
/// than reading the whole left input. A join whose left input is a single table is not changed
/// here.
pub fn drive_by_subqueries(planner: &Planner<'_>, node: &mut Logical) {
    for input in node.inputs_mut() {
        drive_by_subqueries(planner, input);
    }
    let Logical::Join(join) = node else { return };
    if join.kind != JoinKind::Semi
        || matches!(&join.left, Logical::Table(table) if !table.relation.is_virtual())
    {
        return;
    }
    let mut free = Vec::new();
    free_columns(&mut join.right, &mut free);
    let keys: Option<Vec<ColumnId>> = join.on.iter().map(|term| right_key(term, join)).collect();
    let per_row = cost_by_keys(planner, &join.left, &join.on);
    let (Some(mut keys), Some(per_row), true) = (keys, per_row, free.is_empty()) else { return };
    if size(planner, &join.right).0 * per_row < size(planner, &join.left).1 {
        let order = restoring_keys(&join.left).filter(|keys| {
            join.keeps_order && !keys.iter().any(|key| walk::is_volatile(&key.expression))
        });
        if join.keeps_order && order.is_none() {
            return;
        }
        keys.sort_unstable();
        keys.dedup();
        let input = Box::new(std::mem::replace(&mut join.right, Logical::one_row()));
        join.right = Logical::Distinct { input, columns: keys };
        (join.kind, join.keeps_order) = (JoinKind::Inner, false);
        if let Some(keys) = order {
            let input = Box::new(std::mem::replace(node, Logical::one_row()));
            *node = Logical::Sort { input, keys };
        }
    }
}

/// The cost of a semi-join whose parent node reads only the join's first rows, as under a LIMIT.
/// The estimate assumes a plan that reads the left side in the required order, and looks up each
/// row's match in the subquery's table.
fn row_goal_cost(planner: &Planner<'_>, join: &Join, need: &Need) -> Option<f64> {
    let (limit, Logical::Table(subquery)) = (need.limit?, &join.right) else { return None };
    lookup(planner, subquery, &join.left, &join.on, &Need::default())?;
    let sides = (size(planner, &join.left).0, size(planner, &join.right).0);
    let fraction =
        (limit / joined_rows(planner, join.kind, (&join.right, &join.on), sides)).min(1.0);
    let lookups = sides.0 * fraction * lookup_cost(false, true, 1.0);
    Some(first_rows_cost(planner, &join.left, &need.order, fraction)? + lookups)
}

/// For an equality condition of a semi-join, returns the operand that is a column of the subquery.
/// The operator must be the same equality that DISTINCT uses for that column. Each left row then
/// matches at most one of the column's distinct values, and no match is lost.
fn right_key(term: &Expr, join: &Join) -> Option<ColumnId> {
    equal_sides(term, &join.left, &join.right)?;
    Family::of_comparison(term)?;
    let (first, _, second) = comparison(term)?;
    [first, second].into_iter().filter_map(as_column).find(|id| join.right.makes(*id))
}
