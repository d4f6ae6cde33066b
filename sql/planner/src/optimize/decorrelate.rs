//! Rewrites correlated aggregate subqueries as joins.
//!
//! `x < (SELECT avg(y) FROM t WHERE t.k = outer.k)` computes the aggregate once per outer row.
//! Without an index on `k`, it is cheaper to compute all groups once, by an outer join with `SELECT
//! k, avg(y) … GROUP BY k`. An outer row without a group gets NULL, which is what these aggregates
//! return for no rows; `count` is coalesced to 0.
//!
//! An error in a group that matches no outer row must not fail the query. So conditions that may
//! raise an error are moved into the aggregates' FILTER clauses, and the aggregation marks a group
//! as failed instead of raising its error. An outer row that matches a failed group runs the
//! original subquery.

use types::{Datum, SqlType, oid};

use super::failures::{Failure, is_recoverable};
use super::physical::Planner;
use super::postpone;
use super::push::substituted;
use super::row_order::{RowOrder, is_sorted, rewrite_nodes};
use super::selectivity::{Comparison, as_column, comparison};
use super::sublinks::{self, uses_any_of};
use crate::expression::{Aggregate, Call, Expr, SubPlan, SubPlanKind};
use crate::families::{self, Family};
use crate::logical::{Aggregation, ColumnId, Columns, Join, Logical};
use crate::plan::{JoinKind, Operator};
use crate::sort_keys::without_key;
use crate::walk;

/// Aggregates that are NULL over no rows.
const NULL_FOR_EMPTY_INPUT: &[&str] = &[
    "sum",
    "avg",
    "min",
    "max",
    "bool_and",
    "bool_or",
    "every",
    "stddev",
    "variance",
    "stddev_pop",
    "stddev_samp",
    "var_pop",
    "var_samp",
    "array_agg",
    "string_agg",
];

/// Turns the correlated aggregates of filters and select lists into joins.
pub(super) fn to_joins(planner: &mut Planner<'_>, node: &mut Logical, is_order_visible: bool) {
    if !sublinks::may_add_joins(&planner.columns) {
        return;
    }
    rewrite_nodes(node, is_order_visible, &mut |node, is_order_visible| {
        let (input, values): (_, Vec<&mut Expr>) = match node {
            Logical::Filter { input, conditions } => (input, conditions.iter_mut().collect()),
            // Sorted rows are usually one short page, which needs only a few of the groups.
            Logical::Project { input, items } if !is_sorted(input) => {
                (input, items.iter_mut().map(|item| &mut item.1).collect())
            }
            // Elsewhere, the subqueries stay as they are written.
            _ => return,
        };
        if !sublinks::repeated(values.iter().map(|value| &**value)) {
            let keeps_order = is_order_visible && RowOrder::of(input) > RowOrder::Arbitrary;
            values.into_iter().for_each(|value| within(planner, value, input, keeps_order));
        }
    });
}

/// Decorrelates the aggregate subqueries in `expr`, an expression over the rows of `current`. For
/// each one, `current` is joined with the grouped subquery, and `expr` is changed to read the
/// joined result.
fn within(planner: &mut Planner<'_>, expr: &mut Expr, current: &mut Logical, keeps_order: bool) {
    match expr {
        // Do not turn a subquery inside CASE, COALESCE or OR into a join, because it may be
        // evaluated for only some rows.
        Expr::Case { .. } | Expr::Coalesce { .. } | Expr::Or(_) => {}
        Expr::SubPlan(plan) => {
            if let Some(value) = joined(planner, plan, current, keeps_order) {
                *expr = value;
            }
        }
        other => {
            walk::children_mut(other, &mut |child| within(planner, child, current, keeps_order))
        }
    }
}

fn joined(
    planner: &mut Planner<'_>,
    plan: &SubPlan,
    current: &mut Logical,
    keeps_order: bool,
) -> Option<Expr> {
    let is_outer = |id: ColumnId| current.makes(id);
    let (mut groups, mut value) = plain_aggregate(planner, plan, &is_outer)?;
    let projections = postpone::detach(&mut groups.input);
    let mut correlation = Vec::new();
    sublinks::extract(&mut groups.input, &|term| uses_any_of(term, &is_outer), &mut correlation);
    let mut left_over =
        correlation.is_empty() || sublinks::uses_outer(&mut groups.input, &is_outer);
    for (_, call) in &mut groups.aggregates {
        walk::aggregate_mut(call, &mut |expr| {
            postpone::inline(expr, &projections);
            left_over = left_over || uses_any_of(expr, &is_outer);
        });
    }
    if left_over {
        return None;
    }
    let on = group_by(&mut groups, &correlation, &is_outer, &mut planner.columns)?;
    defer_failures(planner, &mut groups)?;
    let is_count = |id: ColumnId| {
        groups.aggregates.iter().any(|(own, call)| *own == id && call.function.name == "count")
    };
    walk::replace(&mut value, &mut |part| match part {
        Expr::Column { index, ty } if is_count(*index) => Some(Expr::Coalesce {
            arguments: vec![
                part.clone(),
                Expr::Constant { value: Datum::Int8(0), ty: SqlType::new(oid::INT8) },
            ],
            ty: *ty,
        }),
        _ => None,
    });
    if let Some(failed) = groups.failed {
        let branches =
            vec![(planner.columns.column(failed), Expr::SubPlan(Box::new(plan.clone())))];
        value = Expr::Case { branches, otherwise: Some(Box::new(value)), ty: plan.ty };
    }
    let left = std::mem::replace(current, Logical::one_row());
    let right = Logical::Aggregate(Box::new(groups));
    *current = Logical::Join(Box::new(Join { kind: JoinKind::Left, left, right, on, keeps_order }));
    Some(value)
}

/// Matches a correlated scalar subquery that computes aggregates, such as `(SELECT avg(y) + 1 FROM
/// t WHERE t.k = outer.k)`. Returns two things. The first is a copy of the subquery's aggregation,
/// in which outer columns replace the parameters. The second is the subquery's result as an
/// expression over the aggregates.
fn plain_aggregate(
    planner: &Planner<'_>,
    plan: &SubPlan,
    is_outer: &dyn Fn(ColumnId) -> bool,
) -> Option<(Aggregation, Expr)> {
    let Operator::CteScan { id } = plan.plan.operator else {
        return None;
    };
    let ours = plan
        .parameters
        .iter()
        .all(|parameter| matches!(parameter.1, Expr::Column { index, .. } if is_outer(index)));
    if !matches!(plan.kind, SubPlanKind::Scalar) || plan.parameters.is_empty() || !ours {
        return None;
    }
    let subquery = planner.columns.subqueries[id].as_ref()?;
    let [output] = subquery.columns.as_slice() else {
        return None;
    };
    let mut value = planner.columns.column(*output);
    let mut node = subquery.input.clone();
    if !planner.is_deterministic_tree(&mut node) {
        return None;
    }
    sublinks::substitute(&mut node, plan);
    let aggregation = loop {
        match node {
            Logical::Project { input, items } => {
                value = substituted(value, &items);
                node = *input;
            }
            Logical::Aggregate(aggregation) => break *aggregation,
            _ => return None,
        }
    };
    let is_known = |(_, call): &(ColumnId, Aggregate)| {
        let name = &*call.function.name;
        call.function.oid < oid::FIRST_USER_OID
            && (name == "count" || NULL_FOR_EMPTY_INPUT.contains(&name))
    };
    let plain = aggregation.keys.is_empty()
        && aggregation.sets.len() == 1
        && aggregation.mask.is_none()
        && aggregation.aggregates.iter().all(is_known)
        && sublinks::is_plain(&aggregation.input)
        && !walk::has_subplan(&value);
    plain.then_some((aggregation, value))
}

/// Decorrelates an aggregate subquery. `correlation` holds the equalities that link the subquery to
/// the outer query, and the subquery's side of each equality becomes a grouping key. Returns the
/// join conditions that match an outer row to its group.
fn group_by(
    groups: &mut Aggregation,
    correlation: &[Expr],
    is_outer: &dyn Fn(ColumnId) -> bool,
    columns: &mut Columns,
) -> Option<Vec<Expr>> {
    let mut on = Vec::with_capacity(correlation.len());
    for term in correlation {
        let (Expr::Call(call), (left, Comparison::Equal, right)) = (term, comparison(term)?) else {
            return None;
        };
        let is_correlation = |inner: &Expr, outer: &Expr| {
            !uses_any_of(inner, is_outer) && walk::all_columns(outer, is_outer)
        };
        let side = [(left, right), (right, left)]
            .into_iter()
            .position(|(inner, outer)| is_correlation(inner, outer))?;
        let inner = &call.arguments[side];
        // After the rewrite, the grouping key is evaluated for all rows of the subquery. So if the
        // key may raise an error, rewrite only if the original subquery also evaluates the key for
        // all rows. The original does so if it has no other condition that could be evaluated
        // first.
        if Failure::of(inner) > Failure::Never
            && (correlation.len() > 1 || sublinks::may_fail_within(&mut groups.input))
        {
            return None;
        }
        if as_column(without_key(inner)).is_some_and(|column| has_index(&groups.input, column)) {
            return None;
        }
        let mut call = in_one_family(call)?;
        let inner = &mut call.arguments[side];
        let key = columns.add("key", walk::type_of(inner));
        groups.keys.push((key, std::mem::replace(inner, columns.column(key))));
        on.push(Expr::Call(Box::new(call)));
    }
    groups.sets = vec![(0..groups.keys.len()).collect()];
    Some(on)
}

/// If the aggregation may raise an error, rewrites the aggregation so that it marks the affected
/// group as failed instead. An error in one group then does not abort the statement. Returns `None`
/// if an error could occur outside any group, or if the statement could not continue after the
/// error.
fn defer_failures(planner: &mut Planner<'_>, groups: &mut Aggregation) -> Option<()> {
    let mut filters = Vec::new();
    sublinks::extract(&mut groups.input, &sublinks::is_fallible_filter, &mut filters);
    sublinks::rewrite_nested(planner, &mut groups.input, true);
    if sublinks::may_fail_within(&mut groups.input) {
        return None;
    }
    let (mut fails, mut recovers) = (false, true);
    for (_, call) in &mut groups.aggregates {
        let own = call.filter.take();
        call.filter = walk::conjunction(filters.iter().cloned().chain(own).collect());
        fails = fails || Failure::of_aggregate(call) > Failure::Never;
        walk::aggregate_mut(call, &mut |expr| {
            fails = fails || Failure::of(expr) > Failure::Never;
            recovers = recovers && is_recoverable(expr);
        });
    }
    if fails {
        groups.failed = Some(planner.columns.add("failed", SqlType::new(oid::BOOL)));
    }
    (!fails || recovers).then_some(())
}

/// Rewrites an equality so that both operands belong to one type family, that is, they can be
/// compared without conversion. An outer row then matches at most one group of the subquery.
fn in_one_family(equality: &Call) -> Option<Call> {
    if Family::of_operator(&equality.function).is_some() {
        return Some(equality.clone());
    }
    let (left, right) = families::as_one_type(&equality.arguments[0], &equality.arguments[1])?;
    let ty = walk::type_of(&left).oid;
    Some(Call {
        function: families::equality(ty)?.into(),
        arguments: vec![left, right],
        argument_types: vec![ty; 2],
        ty: equality.ty,
        location: equality.location,
    })
}

/// Whether `column` is the first column of an index on its table. Partial, inverted and vector
/// indexes do not count.
pub(super) fn has_index(node: &Logical, column: ColumnId) -> bool {
    match node {
        Logical::Table(table) => {
            column >= table.first
                && column < table.row_key()
                && table.relation.indexes.iter().any(|index| {
                    let number = table.relation.columns[column - table.first].number;
                    index.predicate.is_none()
                        && !index.is_inverted()
                        && !index.is_vector()
                        && index
                            .columns
                            .first()
                            .is_some_and(|first| first.key == catalog::IndexKey::Column(number))
                })
        }
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::Sort { input, .. } => has_index(input, column),
        Logical::Join(join) => has_index(&join.left, column) || has_index(&join.right, column),
        _ => false,
    }
}
