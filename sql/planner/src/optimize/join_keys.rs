//! Pushes a join's keys into a right side that is not a plain table, such as a grouped view or a
//! partitioned table.
//!
//! The right side then runs once for each left row, with that row's join keys as parameters,
//! instead of being computed in full.

use catalog::IndexState;

use super::access::table_size;
use super::index_shape::index_shape;
use super::join_order::{lookup_cost, size};
use super::physical::Planner;
use super::push::{collated_keys, push};
use super::row_goal::is_fixed;
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::{ExecParameter, Expr};
use crate::logical::{ColumnId, Logical, PartitionedTable, SetOperation, Table};
use crate::sort_keys::without_key;
use crate::{tree, walk};

/// The cost of restarting a join's right side that runs once per left row.
pub const RESTART_COST: f64 = 1.0;

/// The right input of a join, rewritten so that it filters by the join keys of one left row, which
/// it receives as execution parameters.
pub struct ParameterizedSide {
    pub right: Logical,
    /// The execution parameters of `right`, each with its value as an expression over the left row.
    pub parameters: Vec<(ExecParameter, Expr)>,
    /// The join conditions that were not pushed into `right`.
    pub on: Vec<Expr>,
}

/// Checks whether `term` equates a column of the join input `side` with a value that does not come
/// from `side`. If so, returns the column, and the position of the value among the operands (0 or
/// 1).
pub fn key_of(term: &Expr, side: &Logical) -> Option<(ColumnId, usize)> {
    let (left, Comparison::Equal, right) = comparison(term)? else { return None };
    if walk::is_volatile(term) {
        return None;
    }
    [(left, right, 1), (right, left, 0)].into_iter().find_map(|(own, other, position)| {
        let column = as_column(without_key(own)).filter(|id| side.makes(*id))?;
        walk::all_columns(other, &|id| !side.makes(id)).then_some((column, position))
    })
}

/// Rewrites the right input of a join to filter by the join keys of one left row. Returns `None`
/// unless `runs` executions of the rewritten input are estimated to cost less than reading the
/// whole input once.
pub(super) fn parameterized_by_keys(
    planner: &mut Planner<'_>,
    right: &mut Logical,
    on: &[Expr],
    runs: f64,
) -> Option<ParameterizedSide> {
    if matches!(right, Logical::Table(table) if !table.relation.is_virtual())
        || runs * cost_by_keys(planner, right, on)? >= size(planner, right).1
        || tree::is_volatile(right)
    {
        return None;
    }
    let (mut parameters, mut pushed, mut others) = (Vec::new(), Vec::new(), Vec::new());
    // A key with a subquery is computed for every left row, so it is pushed only if it is needed.
    let plain: Vec<Expr> = on.iter().filter(|term| !walk::has_subplan(term)).cloned().collect();
    let needs_subqueries = plain.len() < on.len() && cost_by_keys(planner, right, &plain).is_none();
    for mut term in on.iter().cloned() {
        let key = key_of(&term, right).filter(|_| needs_subqueries || !walk::has_subplan(&term));
        if let (Some((_, position)), Expr::Call(call)) = (key, &mut term) {
            let (id, value) = (planner.columns.slot(), &mut call.arguments[position]);
            let parameter = Expr::ExecParameter { id, ty: walk::type_of(value) };
            parameters.push((id, std::mem::replace(value, parameter)));
            pushed.push(term);
        } else {
            others.push(term);
        }
    }
    Some(ParameterizedSide {
        right: push(right.clone(), pushed, planner.settings.rules),
        parameters,
        on: others,
    })
}

/// The cost of finding the rows of `side` that match one row of the join's other side, using the
/// equalities in `on`. Returns `None` if no equality can use an index or prune partitions.
pub(super) fn cost_by_keys(planner: &Planner<'_>, side: &Logical, on: &[Expr]) -> Option<f64> {
    let columns = on.iter().filter_map(|term| key_of(term, side));
    let costs = columns.filter_map(|(column, _)| cost_by_column(planner, side, column));
    costs.min_by(f64::total_cmp).map(|cost| cost + RESTART_COST)
}

/// Estimates the cost of finding the rows of `node` in which `column` equals a given value. This
/// function visits the same plan nodes that [`push`] would visit to push down that equality.
fn cost_by_column(planner: &Planner<'_>, node: &Logical, column: ColumnId) -> Option<f64> {
    limits::check();
    let is_among =
        |keys: &[Expr]| keys.iter().any(|key| as_column(without_key(key)) == Some(column));
    let source = |items: &[(ColumnId, Expr)]| match items.iter().find(|item| item.0 == column) {
        Some(item) => as_column(&item.1),
        None => Some(column),
    };
    match node {
        Logical::Table(table) if table.relation.is_virtual() => {
            super::system_catalogs::lookup_cost(planner, table, column)
        }
        Logical::Table(table) => cost_by_index(planner, table, column),
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Sort { input, .. }
        | Logical::Distinct { input, .. }
        | Logical::ProjectSet { input, .. } => cost_by_column(planner, input, column),
        Logical::Project { input, items } => cost_by_column(planner, input, source(items)?),
        Logical::Aggregate(aggregation) if aggregation.sets.len() == 1 => {
            let keys = [aggregation.keys.clone(), collated_keys(aggregation)].concat();
            cost_by_column(planner, &aggregation.input, source(&keys)?)
        }
        Logical::Window { input, partition: keys, .. }
        | Logical::DistinctOn { input, keys, .. } => {
            is_among(keys).then(|| cost_by_column(planner, input, column))?
        }
        // For each row found in one input of this join, the other input needs a lookup too. So
        // double the cost.
        Logical::Join(join) => {
            let side = if join.left.makes(column) { &join.left } else { &join.right };
            cost_by_column(planner, side, column).map(|cost| cost * 2.0)
        }
        Logical::SetOperation(operation) => cost_by_union_column(planner, operation, column),
        Logical::Aggregate(_)
        | Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Limit(_)
        | Logical::Recursive(_)
        | Logical::Lock { .. } => None,
    }
}

fn cost_by_index(planner: &Planner<'_>, table: &Table, column: ColumnId) -> Option<f64> {
    let terms: Vec<&Expr> = table.filter.iter().collect();
    let indexes = table.relation.indexes.iter().enumerate().filter(|(position, index)| {
        let is_usable =
            index.state == IndexState::Valid && !index.is_inverted() && !index.is_vector();
        let shape = is_usable.then(|| index_shape(planner, table, *position)).flatten();
        shape.is_some_and(|shape| {
            let mut open = shape.keys.iter().filter(|key| !is_fixed(&key.expression, table));
            open.next().is_some_and(|key| as_column(&key.expression) == Some(column))
                && shape.contains_all_rows(planner, &terms)
        })
    });
    let costs = indexes.map(|(_, index)| {
        let rows = table_size(planner, table).0;
        let found = (rows / planner.estimator(rows).distinct(column)).max(1.0);
        lookup_cost(index.unique && index.columns.len() == 1, index.primary, found)
    });
    costs.min_by(f64::total_cmp)
}

fn cost_by_union_column(
    planner: &Planner<'_>,
    operation: &SetOperation,
    column: ColumnId,
) -> Option<f64> {
    let position = operation.columns.iter().position(|id| *id == column)?;
    let prunes = operation.partitions.as_ref().is_some_and(|table| is_partition_key(table, column));
    let (mut total, mut searches) = (0.0, false);
    for (input, columns) in &operation.inputs {
        let cost = cost_by_column(planner, input, columns[position]);
        searches |= cost.is_some();
        total += cost.unwrap_or_else(|| size(planner, input).1);
    }
    let read = if prunes { total / operation.inputs.len().max(1) as f64 } else { total };
    (searches || prunes).then_some(read)
}

/// Whether the table's top-level partition key consists of just this column, so that one value of
/// the column selects one partition.
pub fn is_partition_key(table: &PartitionedTable, column: ColumnId) -> bool {
    table.levels.first().is_some_and(
        |level| matches!(level.key.as_slice(), [only] if as_column(only) == Some(column)),
    )
}
