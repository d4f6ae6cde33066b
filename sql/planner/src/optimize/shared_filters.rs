//! Estimates a join between tables that have the same filter, as in `a.tenant = 7 AND b.tenant = 7`.
//!
//! Such filters are not independent: a row refers to a row of its own tenant. So if the join matches
//! a key of one table, every row of the other table is assumed to find its match among the filtered
//! rows.

use catalog::IndexKey;

use super::access::table_size;
use super::physical::Planner;
use super::selectivity::{Comparison, as_column, comparison, is_alike};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Table};
use crate::walk;

/// A joined table whose filter gives some columns a single value.
pub(super) struct FilteredTable {
    /// The table, without its filter.
    table: Table,
    values: Vec<(ColumnId, Expr)>,
}

/// Records the filtered tables that are below a join.
pub(super) fn collect(node: &mut Logical, is_joined: bool, found: &mut Vec<FilteredTable>) {
    let Logical::Table(table) = node else {
        let is_joined = is_joined || matches!(node, Logical::Join(_));
        return node.inputs_mut().into_iter().for_each(|input| collect(input, is_joined, found));
    };
    let single_value = |term: &Expr| {
        let (left, Comparison::Equal, right) = comparison(term)? else { return None };
        let pair = |column: &Expr, value: &Expr| {
            let is_value = walk::all_columns(value, &|_| false) && !walk::has_subplan(value);
            as_column(column).filter(|_| is_value).map(|id| (id, value.clone()))
        };
        pair(left, right).or_else(|| pair(right, left))
    };
    let values: Vec<_> =
        table.filter.iter().filter(|_| is_joined).filter_map(single_value).collect();
    if !values.is_empty() {
        let (relation, first) = (table.relation.clone(), table.first);
        let table =
            Table { relation, alias: String::new(), first, filter: Vec::new(), guarded: false };
        found.push(FilteredTable { table, values });
    }
}

/// The factor, at least 1, by which shared filters raise the selectivity of the join conditions `on`.
pub(super) fn correlation<'e>(
    planner: &Planner<'_>,
    on: impl IntoIterator<Item = &'e Expr>,
) -> f64 {
    let table_of = |id: ColumnId| {
        let mut tables = planner.filtered_tables.iter();
        tables.find(|one| (one.table.first..one.table.row_key()).contains(&id))
    };
    let of_term = |term: &Expr| {
        let (left, Comparison::Equal, right) = comparison(term)? else { return None };
        let (a, b) = (as_column(left)?, as_column(right)?);
        let (of_a, of_b) = (table_of(a)?, table_of(b)?);
        let keys =
            [filtered_keys(planner, (of_a, a), of_b), filtered_keys(planner, (of_b, b), of_a)];
        let keys = keys.into_iter().flatten().reduce(f64::max)?;
        let estimator = planner.estimator(keys);
        Some(estimator.distinct(a).max(estimator.distinct(b)) / keys)
    };
    on.into_iter().filter_map(of_term).fold(1.0, f64::max)
}

/// The number of rows of `own` that pass the filters which it shares with `other`. `None` if there
/// is no such filter, or if `column` is not unique among these rows.
fn filtered_keys(
    planner: &Planner<'_>,
    (own, column): (&FilteredTable, ColumnId),
    other: &FilteredTable,
) -> Option<f64> {
    let (rows, facts) = (table_size(planner, &own.table).0, &planner.columns.facts);
    let estimator = planner.estimator(rows);
    let is_shared = |(id, value): &&(ColumnId, Expr)| {
        other.values.iter().any(|(other_id, other_value)| {
            // An ORM sends the tenant once for each table, so unknown values count as equal.
            facts[*id].name == facts[*other_id].name
                && id != other_id
                && (estimator.value(value).zip(estimator.value(other_value)))
                    .is_none_or(|(one, other)| is_alike(&one, &other))
        })
    };
    let shared: Vec<_> = own.values.iter().filter(is_shared).collect();
    let is_known = |key: &IndexKey| {
        let mut ids = shared.iter().map(|one| one.0).chain([column]);
        ids.any(|id| *key == IndexKey::Column(facts[id].attribute))
    };
    let is_key = own.table.relation.indexes.iter().any(|index| {
        index.unique
            && index.predicate.is_none()
            && index.columns.iter().all(|part| is_known(&part.key))
            && index
                .columns
                .iter()
                .any(|part| part.key == IndexKey::Column(facts[column].attribute))
    });
    let kept =
        shared.iter().map(|(id, value)| estimator.equal(*id, estimator.value(value).as_deref()));
    (is_key && !shared.is_empty()).then(|| (rows * kept.product::<f64>()).max(1.0))
}
