//! Detects updates that can be committed as deltas. Here a *counter* is a column declared `WITH
//! (merge = delta)`.
//!
//! A delta commits regardless of concurrent deltas. That is safe only if nothing but the sum itself
//! depends on a counter. So the update must have the form `SET n = n + x` or `n - x`, and the table
//! must have no triggers. No counter may appear in `x`, WHERE, FROM, RETURNING, an index, a
//! constraint or a generated column. Any other update conflicts as usual.

use std::collections::BTreeSet;

use catalog::{IndexKey, Relation};

use crate::expression::Expr;
use crate::logical::{BoundUpdate, ColumnId, Logical};
use crate::plan::Target;
use crate::walk;

/// The functions that can update a `merge = delta` column by a delta. The functions in `SUMS` add a
/// `bigint` and any integer, in either order. Those in `DIFFERENCES` subtract any integer from a
/// `bigint`.
const SUMS: [&str; 5] = ["int8pl", "int84pl", "int82pl", "int48pl", "int28pl"];
const DIFFERENCES: [&str; 3] = ["int8mi", "int84mi", "int82mi"];

/// The positions of the `merge = delta` columns that the update only increments or decrements. The
/// result is empty if the update cannot commit as a delta.
pub fn delta_columns(update: &mut BoundUpdate) -> Vec<usize> {
    let relation = &update.target.relation;
    let counters: BTreeSet<usize> = relation
        .columns
        .iter()
        .enumerate()
        .filter(|(_, column)| !column.dropped && column.missing.is_none())
        .filter(|(_, column)| column.merges_deltas())
        .map(|(position, _)| position)
        .collect();
    let positions: Vec<usize> = update.assignments.iter().map(|assigned| assigned.0).collect();
    if counters.is_empty() || !positions.iter().all(|position| counters.contains(position)) {
        return Vec::new();
    }
    if !update.view_checks.is_empty() || !ignores_counters(&update.target, &counters) {
        return Vec::new();
    }
    // `xmin` changes whenever a `merge = delta` column (a counter) does. So an expression that
    // reads `xmin` also depends on the counters.
    let xmin = relation.columns.len() + 2;
    let depends = |expr: &Expr, first: ColumnId| {
        walk::has_subplan(expr)
            || !walk::all_columns(expr, &|id| {
                id < first || (!counters.contains(&(id - first)) && id - first != xmin)
            })
    };
    let (old, new) = (update.old, update.new);
    if update.policy_checks.iter().any(|check| depends(&check.condition, new)) {
        return Vec::new();
    }
    let sums = update.assignments.iter().all(|(position, value)| {
        delta_of(value, old + position).is_some_and(|amount| !depends(amount, old))
    });
    let returns_counter = update
        .returning
        .iter()
        .flat_map(|returning| &returning.expressions)
        .any(|expr| depends(expr, new) || depends(expr, old));
    let mut filters_by_counter = false;
    expressions(&mut update.input, &mut |expr| filters_by_counter |= depends(expr, old));
    if sums && !returns_counter && !filters_by_counter { positions } else { Vec::new() }
}

/// Returns `x` if `value` is `column + x`, `x + column` or `column - x`.
fn delta_of(value: &Expr, column: ColumnId) -> Option<&Expr> {
    let Expr::Call(call) = value else { return None };
    let [left, right] = call.arguments.as_slice() else { return None };
    let is_column = |expr: &Expr| matches!(expr, Expr::Column { index, .. } if *index == column);
    let name = &*call.function.name;
    if is_column(left) && (SUMS.contains(&name) || DIFFERENCES.contains(&name)) {
        Some(right)
    } else if is_column(right) && SUMS.contains(&name) {
        Some(left)
    } else {
        None
    }
}

/// Whether nothing in the table's definition depends on the `merge = delta` columns at the
/// positions `counters`. This holds if the table has no triggers, and no index, constraint or
/// generated column uses one of these columns.
fn ignores_counters(target: &Target, counters: &BTreeSet<usize>) -> bool {
    let relation: &Relation = &target.relation;
    let uses_counter = |expr: &Expr| !walk::all_columns(expr, &|id| !counters.contains(&id));
    let is_counter = |number: i16| counters.contains(&(number as usize - 1));
    let indexed = relation.indexes.iter().any(|index| {
        index.predicate.is_some()
            || index.columns.iter().any(|part| match &part.key {
                IndexKey::Column(number) => is_counter(*number),
                IndexKey::Expression { .. } => true,
            })
            || index.include.iter().any(|number| is_counter(*number))
    });
    let keyed = target.outgoing.iter().flat_map(|key| &key.columns);
    let keyed = keyed.chain(target.incoming.iter().flat_map(|key| &key.columns));
    relation.triggers.is_empty()
        && !indexed
        && !keyed.into_iter().any(|position| counters.contains(position))
        && !target.checks.iter().any(|check| uses_counter(&check.condition))
        && !target.generated.iter().any(|(_, expr)| uses_counter(expr))
}

/// Calls `visit` with every expression of a tree.
fn expressions(logical: &mut Logical, visit: &mut dyn FnMut(&Expr)) {
    logical.expressions_mut(&mut |expr| visit(expr));
    for input in logical.inputs_mut() {
        expressions(input, visit);
    }
}
