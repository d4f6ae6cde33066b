//! Estimates the cost of producing only the first rows of a result. A *row goal* is the number of
//! rows that a LIMIT, an EXISTS or a cursor is expected to read.
//!
//! The goal is passed down the tree in [`super::physical::Need::limit`]. Each node scales it by the
//! factor by which the node reduces or multiplies its rows. The estimates are made on the logical
//! tree, so that the planner can choose between plans without building each of them.

use super::access::{Access, access_paths};
use super::cost::{DISABLED, Settings};
use super::join_order::{lookup_cost, size};
use super::nearest::{is_key_of, nearest_accesses};
use super::order::{grouping_order, provided};
use super::physical::Planner;
use super::push::{renamed, substituted};
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::{Expr, SortKey};
use crate::logical::{Aggregation, Join, Logical, SetOperation, Table};
use crate::plan::{EqualTo, Estimate, JoinKind, Operator, Plan, SetKind};
use crate::walk;

/// The maximum row goal of a cursor. The client waits only for a cursor's first rows, so the goal
/// stays small however large the result is.
const CURSOR_ROWS_MAX: f64 = 1_000.0;

pub(super) fn cursor_goal(planner: &Planner<'_>, query: &Logical) -> Option<f64> {
    let setting = planner.catalog.planner_setting("cursor_tuple_fraction");
    let fraction = setting.and_then(|text| text.parse().ok()).unwrap_or(0.1);
    (fraction < 1.0).then(|| (size(planner, query).0 * fraction).clamp(1.0, CURSOR_ROWS_MAX))
}

/// Estimates how many input rows a grouping node must read to produce `goal` groups when it groups
/// by `keys`. `goal` is the row goal: the number of rows that the parent node will read.
pub(super) fn goal_before_grouping<'e>(
    planner: &Planner<'_>,
    goal: Option<f64>,
    input: &Logical,
    keys: impl Iterator<Item = &'e Expr>,
) -> Option<f64> {
    goal.map(|goal| {
        let rows = size(planner, input).0;
        goal * rows / planner.estimator(rows).groups(keys)
    })
}

pub(super) fn groups_of(planner: &Planner<'_>, keys: &[SortKey], rows: f64) -> f64 {
    planner.estimator(rows).groups(keys.iter().map(|key| &key.expression))
}

/// The cost of an incremental sort of `rows` rows in `groups` presorted groups. With one group,
/// this is the cost of a full sort.
pub(super) fn sort_in_groups(settings: &Settings, rows: f64, groups: f64) -> f64 {
    let per_group = settings.sort_cost(rows / groups);
    if settings.sort { per_group * groups } else { per_group }
}

/// The cost of reading the first `fraction` of an access path's rows in `order`. Returns `None` if
/// all of the rows would have to be sorted first.
pub(super) fn first_rows_of_access(
    planner: &Planner<'_>,
    table: &Table,
    access: &Access,
    order: &[SortKey],
    fraction: f64,
) -> Option<f64> {
    let not_null = |expr: &Expr| {
        let attribute = as_column(expr).and_then(|id| id.checked_sub(table.first));
        attribute.and_then(|at| table.relation.columns.get(at)).is_some_and(|own| own.not_null)
    };
    let constant = |expr: &Expr| is_fixed(expr, table);
    let ready = provided(&access.order, order, &not_null, &constant);
    let Estimate { startup_cost, mut total_cost, rows, .. } = access.estimate;
    let mut fraction = fraction;
    if ready < order.len() {
        if order[..ready].iter().all(|key| constant(crate::sort_keys::without_key(&key.expression)))
        {
            return None;
        }
        let groups = groups_of(planner, &order[..ready], rows);
        total_cost += sort_in_groups(&planner.settings, rows, groups);
        fraction += 1.0 / groups;
    }
    Some(startup_cost + (total_cost - startup_cost) * fraction.min(1.0))
}

/// The cost of producing the first `fraction` of a tree's rows in `order`. Returns `None` if some
/// input must be read completely before the first row.
pub(super) fn first_rows_cost(
    planner: &Planner<'_>,
    node: &Logical,
    order: &[SortKey],
    fraction: f64,
) -> Option<f64> {
    limits::check();
    match node {
        Logical::Table(table) if !table.relation.is_virtual() => {
            let mut accesses = access_paths(planner, table, &[], &|_| true);
            let goal = fraction * accesses[0].estimate.rows;
            accesses.extend(nearest_accesses(planner, table, &accesses[0], (order, goal)));
            let cost = |access| first_rows_of_access(planner, table, access, order, fraction);
            accesses.iter().filter_map(cost).min_by(f64::total_cmp)
        }
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Lock { input, .. } => first_rows_cost(planner, input, order, fraction),
        Logical::Project { input, items } => {
            let order = mapped(order, |key| substituted(key, items));
            first_rows_cost(planner, input, &order, fraction)
        }
        Logical::Join(join) => first_rows_of_join(planner, join, order, fraction),
        Logical::SetOperation(operation) => {
            first_rows_of_union(planner, operation, order, fraction)
        }
        Logical::Aggregate(aggregation) => {
            let (order, serves) = input_order(planner, aggregation, order)?;
            let order: Vec<SortKey> = order.into_iter().map(|(_, key)| key).collect();
            first_rows_cost(planner, &aggregation.input, &order, fraction).filter(|_| serves)
        }
        Logical::Distinct { input, .. } => first_rows_cost(planner, input, order, fraction),
        Logical::DistinctOn { input, .. } => first_rows_cost(planner, input, order, fraction),
        Logical::Sort { input, keys } => {
            let first = &order[..order.len().min(1)];
            let serves = provided(keys, first, &|_| true, &|_| false) == first.len();
            first_rows_cost(planner, input, keys, fraction).filter(|_| serves)
        }
        Logical::Table(_)
        | Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. } => {
            order.is_empty().then(|| size(planner, node).1 * fraction.min(1.0))
        }
        Logical::ProjectSet { .. }
        | Logical::Window { .. }
        | Logical::Limit(_)
        | Logical::Recursive(_) => None,
    }
}

/// The cost of producing the first `fraction` of a join's rows in `order`. It assumes one index
/// lookup in the inner side for each outer row, unless reading the whole inner side costs less.
fn first_rows_of_join(
    planner: &Planner<'_>,
    join: &Join,
    order: &[SortKey],
    fraction: f64,
) -> Option<f64> {
    let driven_by = |outer: &Logical, inner: &Logical| {
        let is_own = |key: &SortKey| is_key_of(key, outer, [inner].into_iter());
        let own = order.iter().take_while(|key| is_own(key)).count();
        if own == 0 && !order.is_empty() {
            return None;
        }
        let cost = first_rows_cost(planner, outer, &order[..own], fraction)?;
        let lookups = size(planner, outer).0 * fraction.min(1.0) * lookup_cost(true, true, 1.0);
        Some(cost + lookups.min(size(planner, inner).1))
    };
    match join.kind {
        JoinKind::Inner => {
            driven_by(&join.left, &join.right).or_else(|| driven_by(&join.right, &join.left))
        }
        JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
            driven_by(&join.left, &join.right)
        }
        JoinKind::Right => driven_by(&join.right, &join.left),
        JoinKind::Full => None,
    }
}

/// The cost of producing the first `fraction` of a UNION ALL's rows in `order`, by a Merge Append.
/// An input that does not have that order must be sorted in full.
fn first_rows_of_union(
    planner: &Planner<'_>,
    operation: &SetOperation,
    order: &[SortKey],
    fraction: f64,
) -> Option<f64> {
    if operation.kind != SetKind::Union || !operation.all {
        return None;
    }
    let (mut total, mut streams) = (0.0, false);
    for (input, columns) in &operation.inputs {
        let order = mapped(order, |key| renamed(key, &operation.columns, columns));
        let cost = first_rows_cost(planner, input, &order, fraction);
        streams |= cost.is_some();
        total += cost.unwrap_or_else(|| {
            let (rows, cost) = size(planner, input);
            cost + planner.settings.sort_cost(rows)
        });
    }
    streams.then_some(total)
}

/// Drops an access path if another path searches the same index with more conditions. Under a
/// LIMIT, the cost model could otherwise prefer the wider scan, because it assumes that matching
/// rows are evenly spread. That assumption is wrong for a condition on the index key: its matching
/// rows are adjacent, and may be at the far end of the scan.
pub fn keep_narrowest(table: &Table, accesses: &mut Vec<Access>) {
    let primary = table.relation.indexes.iter().position(|index| index.primary);
    let is_narrower = |one: &Access, other: &Access| {
        let mut columns = one.ranges.iter().flat_map(|range| &range.equal);
        one.consumed.len() > other.consumed.len()
            && one.index.is_some()
            && one.index == other.index.or(primary.filter(|_| other.consumed.is_empty()))
            && one.estimate.total_cost < DISABLED
            && !columns.any(|to| matches!(to, EqualTo::Each))
            && other.consumed.iter().all(|term| one.consumed.iter().any(|t| walk::same(t, term)))
    };
    let is_dropped = |other: &Access| accesses.iter().any(|one| is_narrower(one, other));
    let mut dropped = accesses.iter().map(is_dropped).collect::<Vec<bool>>().into_iter();
    accesses.retain(|_| dropped.next() == Some(false));
}

/// Returns a sort order for the aggregation's input that makes the rows of each group adjacent; see
/// [`grouping_order`] for the form of the result. Returns `None` if the aggregation has grouping
/// sets or no keys.
pub fn input_order(
    planner: &Planner<'_>,
    aggregation: &Aggregation,
    wanted: &[SortKey],
) -> Option<(Vec<(usize, SortKey)>, bool)> {
    let Aggregation { keys, sets, .. } = aggregation;
    if keys.is_empty() || !matches!(sets.as_slice(), [only] if only.len() == keys.len()) {
        return None;
    }
    let outputs: Vec<Expr> = keys.iter().map(|key| planner.columns.column(key.0)).collect();
    let (mut order, serves) = grouping_order(&outputs, wanted);
    for (position, key) in &mut order {
        key.expression = crate::sort_keys::keyed_like(&key.expression, keys[*position].1.clone());
    }
    Some((order, serves))
}

pub fn mapped(order: &[SortKey], map: impl Fn(Expr) -> Expr) -> Vec<SortKey> {
    order.iter().map(|key| SortKey { expression: map(key.expression.clone()), ..*key }).collect()
}

/// Whether `expr` is a column that has one value throughout a scan of the table, because the filter
/// requires it to be NULL or to equal a value from outside the table.
pub fn is_fixed(expr: &Expr, table: &Table) -> bool {
    let Some(id) = as_column(expr) else { return false };
    let is_outside =
        |value: &Expr| walk::all_columns(value, &|id| !(table.first..table.end()).contains(&id));
    table.filter.iter().any(|term| {
        matches!(term, Expr::IsNull { operand, negated: false } if as_column(operand) == Some(id))
            || matches!(comparison(term), Some((left, Comparison::Equal, right))
            if as_column(left) == Some(id) && is_outside(right)
                || as_column(right) == Some(id) && is_outside(left))
    })
}

impl Plan {
    /// The cost of one run if no row passes the filter below a LIMIT, which then saves nothing.
    pub fn cost_without_match(&self) -> f64 {
        let mut plan = self;
        loop {
            plan = match &plan.operator {
                Operator::Limit { input, .. }
                | Operator::TopN { input, .. }
                | Operator::Project { input, .. }
                | Operator::Filter { input, one_time: true, .. } => input,
                Operator::Aggregate(node) => &node.input,
                Operator::Scan(scan) if scan.filter.is_none() => return self.estimate.total_cost,
                // Any other operator may drop rows.
                _ => return self.estimate.total_cost.max(plan.estimate.total_cost),
            };
        }
    }
}
