//! Rewrites EXISTS and IN subqueries as semi-joins and anti-joins.
//!
//! A subquery stays in [`Columns::subqueries`] when it becomes a join, because another copy of its
//! expression may still run it.

use types::{Datum, SqlType};

use super::failures::Failure;
use super::fold::equality;
use super::index_conditions::unwidened;
use super::join_order::free_columns;
use super::physical::Planner;
use super::row_order::{RowOrder, rewrite_nodes};
use super::selectivity::{Comparison, as_column, comparison};
use super::{Rule, decorrelate, outer_joins, postpone};
use crate::expression::{Expr, SubPlan, SubPlanKind};
use crate::logical::{ColumnId, Columns, Join, Logical};
use crate::plan::{JoinKind, Operator};
use crate::{tree, walk};

/// Turns the EXISTS and IN subqueries of filters into joins.
pub(super) fn to_joins(planner: &mut Planner<'_>, node: &mut Logical, is_order_visible: bool) {
    if may_add_joins(&planner.columns) {
        rewrite_nodes(node, is_order_visible, &mut |node, is_order_visible| {
            filter_to_joins(planner, node, is_order_visible);
        });
    }
}

/// Rewrites the subqueries within a subquery that becomes the input of a join.
pub(super) fn rewrite_nested(
    planner: &mut Planner<'_>,
    node: &mut Logical,
    is_order_visible: bool,
) {
    if planner.uses(Rule::SubqueriesToJoins) {
        to_joins(planner, node, is_order_visible);
    }
    if planner.uses(Rule::DecorrelateAggregates) {
        decorrelate::to_joins(planner, node, is_order_visible);
    }
}

/// Each subquery that becomes a join adds a level to the tree, which must not get too high.
pub(super) fn may_add_joins(columns: &Columns) -> bool {
    (1..=crate::bind::MAXIMUM_HEIGHT).contains(&columns.subqueries.len())
}

fn filter_to_joins(planner: &mut Planner<'_>, node: &mut Logical, is_order_visible: bool) {
    if let Logical::Join(join) = node
        && join.kind == JoinKind::Inner
        && join.on.iter().any(|term| sublink(term).is_some())
    {
        let conditions = std::mem::take(&mut join.on);
        *node = std::mem::replace(node, Logical::one_row()).filtered(conditions);
    }
    let Logical::Filter { input, conditions } = node else { return };
    if repeated(conditions.iter()) {
        return;
    }
    let keeps_order = is_order_visible && RowOrder::of(input) == RowOrder::Written;
    let (mut current, mut kept) = (std::mem::replace(&mut **input, Logical::one_row()), Vec::new());
    for term in std::mem::take(conditions) {
        // A join that keeps its order may read only a part of the subquery.
        let plan = sublink(&term).filter(|plan| !(keeps_order && plan.is_volatile));
        let negated = matches!(term, Expr::Not(_));
        match plan.and_then(|plan| as_join(planner, plan, negated, &current)) {
            Some((kind, right, on)) => {
                current = by_row_keys(Join { kind, left: current, right, on, keeps_order });
            }
            None => kept.push(term),
        }
    }
    *node = current.filtered(kept);
}

fn sublink(term: &Expr) -> Option<&SubPlan> {
    let test = if let Expr::Not(inner) = term { &**inner } else { term };
    if let Expr::SubPlan(plan) = test { Some(plan) } else { None }
}

/// Whether the same subquery occurs more than once in the expressions, as happens when it is an
/// operand of BETWEEN. It cannot become a join then, because its column ids would be duplicated.
pub(super) fn repeated<'e>(expressions: impl Iterator<Item = &'e Expr>) -> bool {
    let mut found = Vec::new();
    for expr in expressions {
        tree::subquery_ids(expr, &mut found);
    }
    let all = found.len();
    found.sort_unstable();
    found.dedup();
    found.len() < all
}

fn as_join(
    planner: &mut Planner<'_>,
    plan: &SubPlan,
    negated: bool,
    outer: &Logical,
) -> Option<(JoinKind, Logical, Vec<Expr>)> {
    let columns = &planner.columns;
    let Operator::CteScan { id } = plan.plan.operator else { return None };
    let mut on = Vec::new();
    match &plan.kind {
        SubPlanKind::Exists => {}
        SubPlanKind::Quantified { left, tests, all: false, hashable } if !negated => {
            let subquery = columns.subqueries[id].as_ref()?;
            let is_outer_value = |value: &Expr| {
                let varies =
                    |part: &Expr| matches!(part, Expr::Column { .. } | Expr::ExecParameter { .. });
                walk::any(value, &varies) && !uses_any_of(value, &|id| outer.makes(id))
            };
            let is_hashed_once =
                *hashable && plan.parameters.is_empty() && left.iter().all(is_outer_value);
            // Without an index, a join would compare every pair of rows, or read the subquery again
            // for each row of a query further out.
            if (plan.is_decided_by_extremes() || is_hashed_once)
                && !decorrelate::has_index(&subquery.input, subquery.columns[0])
            {
                return None;
            }
            for ((left, test), &column) in left.iter().zip(tests).zip(&subquery.columns) {
                let fails = fails_without_match(left, &subquery.input, column);
                if fails || walk::is_volatile(left) || walk::has_subplan(left) {
                    return None;
                }
                on.push(Expr::Call(Box::new(equality(test, left.clone(), columns.column(column)))));
            }
        }
        _ => return None,
    }
    let is_exists = matches!(plan.kind, SubPlanKind::Exists);
    let passes_only =
        |test: fn(&Expr) -> bool| plan.parameters.iter().all(|(_, value)| test(value));
    // A subquery that reads only the values of a query further out is not correlated with `outer`.
    let correlated = !passes_only(|value| matches!(value, Expr::ExecParameter { .. }));
    if correlated && !passes_only(|value| matches!(value, Expr::Column { .. })) {
        return None;
    }
    let mut input = columns.subqueries[id].as_ref()?.input.clone();
    // Whether the conditions that link the subquery to the outer row must be evaluated before its
    // other expressions. Those expressions then cannot raise an error for a row that does not match
    // the outer row. IN needs this order, and so does an EXISTS with LIMIT or DISTINCT.
    let is_grouped_view =
        is_exists && filters_groups(&input) && Failure::of_tree(&mut input) <= Failure::Negligible;
    let is_protected = !is_exists || !is_plain(&input) && !is_grouped_view;
    if correlated {
        if is_exists {
            input = any_rows(input);
        }
        // PostgreSQL runs all but a plain EXISTS for each row, with the settings of that moment.
        if !is_plain(&input) && !is_grouped_view
            || tree::is_volatile(&mut input)
            || (!is_exists || is_grouped_view) && !planner.is_deterministic_tree(&mut input)
        {
            return None;
        }
        substitute(&mut input, plan);
        if planner.uses(Rule::ReduceOuterJoins) {
            outer_joins::reduce(&mut input);
        }
        let is_outer = |id: ColumnId| outer.makes(id);
        if is_exists {
            extract(&mut input, &|term| uses_any_of(term, &is_outer), &mut on);
            let fails =
                |term: &Expr| Failure::by_columns(term, &|id| !is_outer(id)) > Failure::Overflow;
            if is_protected && on.iter().any(fails) {
                return None;
            }
        } else {
            on = correlated_in(&mut input, on, &is_outer);
        }
        if uses_outer(&mut input, &is_outer) {
            return None;
        }
    } else if is_exists {
        // Do not turn an uncorrelated EXISTS into a join: as a subquery it is computed only once.
        return None;
    } else if !plan.parameters.is_empty() {
        if plan.is_volatile {
            return None;
        }
        substitute(&mut input, plan);
    }
    rewrite_nested(planner, &mut input, false);
    if correlated && is_protected && may_fail_within(&mut input) {
        return None;
    }
    Some((if negated { JoinKind::Anti } else { JoinKind::Semi }, input, on))
}

/// Whether the operand `left` may fail, and the subquery's `output` reads none of its columns. A join
/// would then test their comparison for all outer rows, also those for which the subquery is empty.
fn fails_without_match(left: &Expr, subquery: &Logical, output: ColumnId) -> bool {
    let Logical::Project { items, .. } = subquery else { return false };
    items.iter().any(|(id, value)| *id == output && !uses_any_of(value, &|_| true))
        && Failure::of(left) > Failure::Negligible
}

/// Whether the subquery only filters and projects the rows of a GROUP BY.
fn filters_groups(mut node: &Logical) -> bool {
    while let Logical::Filter { input, .. } | Logical::Project { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Aggregate(groups) if !groups.keys.is_empty())
}

/// Strips DISTINCT, ORDER BY and a LIMIT of at least one row from an EXISTS subquery. None of them
/// changes whether it has a row.
fn any_rows(subquery: Logical) -> Logical {
    match subquery {
        Logical::Limit(limit)
            if limit.offset.is_none() && limit.limit.as_ref().is_some_and(is_positive) =>
        {
            any_rows(limit.input)
        }
        Logical::Distinct { input, .. } | Logical::Sort { input, .. } => any_rows(*input),
        Logical::Project { input, items } => any_rows(*input).projected(items),
        other => other,
    }
}

fn is_positive(count: &Expr) -> bool {
    matches!(unwidened(count), Expr::Constant { value: Datum::Int4(1..) | Datum::Int8(1..), .. })
}

/// Builds the join conditions for a correlated IN subquery. `tests` are the comparisons of the IN
/// operand with the subquery's output. Conditions that may raise an error must be evaluated only
/// for the rows that match the outer row. So they are wrapped in a CASE, which keeps them from
/// becoming hash keys or filters of the inner table.
fn correlated_in(
    input: &mut Logical,
    mut tests: Vec<Expr>,
    is_outer: &dyn Fn(ColumnId) -> bool,
) -> Vec<Expr> {
    let projections = postpone::detach(input);
    tests.iter_mut().for_each(|test| postpone::inline(test, &projections));
    let fails = |term: &Expr| Failure::by_columns(term, &|id| !is_outer(id)) > Failure::Never;
    let mut terms = Vec::new();
    extract(input, &|term| uses_any_of(term, is_outer) || is_fallible_filter(term), &mut terms);
    let (mut fallible, correlation): (Vec<Expr>, Vec<Expr>) = terms.into_iter().partition(fails);
    // Move the comparisons that may raise an error to `fallible`. Keep those that can fail only by
    // integer overflow in `on`, so that they stay usable as hash keys. Without these keys, the
    // join's cost would be quadratic in the number of rows that match the same outer values.
    let (fallible_tests, mut on): (Vec<Expr>, Vec<Expr>) = tests
        .into_iter()
        .partition(|test| Failure::by_columns(test, &|id| !is_outer(id)) > Failure::Overflow);
    fallible.extend(fallible_tests);
    if !correlation.is_empty() && !fallible.is_empty() {
        let ty = SqlType::new(types::oid::BOOL);
        let all = Expr::And(correlation.iter().cloned().chain(fallible).collect());
        let branches = vec![(all, Expr::Constant { value: Datum::Bool(true), ty })];
        fallible = vec![Expr::Case { branches, otherwise: None, ty }];
    }
    on.extend(correlation);
    on.extend(fallible);
    on
}

/// Whether the condition may raise an error. An equality with columns on both sides is treated as
/// safe, because a join within the subquery may need that equality as its join key.
pub fn is_fallible_filter(term: &Expr) -> bool {
    let is_variable = |operand: &Expr| uses_any_of(operand, &|_| true);
    Failure::of(term) > Failure::Never
        && !matches!(comparison(term), Some((left, Comparison::Equal, right))
            if is_variable(left) && is_variable(right))
}

/// Whether turning the subquery into a join could raise a new error. A join computes all rows of
/// the subquery, not only those that match one outer row.
pub fn may_fail_within(node: &mut Logical) -> bool {
    has_new_failures(node, &|expr| Failure::of(expr) > Failure::Never)
}

/// As [`may_fail_within`], for the expressions that `fails` accepts.
pub fn has_new_failures(node: &mut Logical, fails: &dyn Fn(&Expr) -> bool) -> bool {
    match node {
        // A table scan adds no risk of errors. Predicate pushdown has not run yet, so its filter
        // holds only row-level security policies, and these are evaluated for all rows whether or
        // not the subquery becomes a join.
        Logical::Table(_) => false,
        Logical::Filter { .. }
        | Logical::Barrier { .. }
        | Logical::Project { .. }
        | Logical::Sort { .. }
        | Logical::Join(_) => {
            let mut found = false;
            node.expressions_mut(&mut |expr| found = found || fails(expr));
            found || node.inputs_mut().into_iter().any(|input| has_new_failures(input, fails))
        }
        // The nodes below are computed in full whether or not the subquery becomes a join, so the
        // rewrite cannot make them raise new errors. The exception is a node with LATERAL
        // references.
        Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::ProjectSet { .. }
        | Logical::Aggregate(_)
        | Logical::Window { .. }
        | Logical::Distinct { .. }
        | Logical::DistinctOn { .. }
        | Logical::Limit(_)
        | Logical::SetOperation(_)
        | Logical::Recursive(_)
        | Logical::Lock { .. } => {
            let mut lateral = Vec::new();
            free_columns(node, &mut lateral);
            !lateral.is_empty()
        }
    }
}

/// Whether the subquery only scans, joins, filters, projects and sorts. Its conditions can then be
/// pulled out of it, because no output row depends on other rows, as it would under GROUP BY or
/// LIMIT.
pub fn is_plain(node: &Logical) -> bool {
    match node {
        Logical::Table(_)
        | Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. } => true,
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::Sort { input, .. } => is_plain(input),
        Logical::Join(_) => true,
        _ => false,
    }
}

/// Replaces each execution parameter in a subquery's tree with the outer column that `plan` binds
/// to it. A nested subquery keeps its own parameters: only the list of values passed to it is
/// rewritten.
pub fn substitute(node: &mut Logical, plan: &SubPlan) {
    node.expressions_mut(&mut |expr| {
        walk::replace(expr, &mut |part| match part {
            Expr::ExecParameter { id, .. } => plan
                .parameters
                .iter()
                .find(|parameter| parameter.0 == *id)
                .map(|parameter| parameter.1.clone()),
            _ => None,
        });
    });
    for input in node.inputs_mut() {
        substitute(input, plan);
    }
}

/// Moves the conditions for which `wanted` is true from the tree's filters and inner joins to
/// `taken`. Conditions that are lower in the tree come first.
pub fn extract(node: &mut Logical, wanted: &dyn Fn(&Expr) -> bool, taken: &mut Vec<Expr>) {
    limits::check();
    match node {
        Logical::Filter { input, conditions } => {
            extract(input, wanted, taken);
            taken
                .extend(conditions.extract_if(.., |term| wanted(term) && !walk::has_subplan(term)));
        }
        Logical::Project { input, .. } | Logical::Sort { input, .. } => {
            extract(input, wanted, taken);
        }
        Logical::Join(join) if join.kind == JoinKind::Inner => {
            extract(&mut join.left, wanted, taken);
            extract(&mut join.right, wanted, taken);
            taken.extend(join.on.extract_if(.., |term| wanted(term)));
        }
        _ => {}
    }
}

pub fn uses_any_of(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    !walk::all_columns(expr, &|id| !of(id))
}

pub fn uses_outer(node: &mut Logical, is_outer: &dyn Fn(ColumnId) -> bool) -> bool {
    let mut used = Vec::new();
    tree::used_columns(node, &mut used);
    used.into_iter().any(is_outer)
}

/// Rewrites the semi-join for `ctid IN (SELECT … LIMIT n)` to look up each `ctid` that the subquery
/// returns, instead of scanning the table. Returns any other join unchanged.
fn by_row_keys(join: Join) -> Logical {
    if let (JoinKind::Semi, Logical::Table(table), Logical::Limit(_), [term]) =
        (join.kind, &join.left, &join.right, join.on.as_slice())
        && let Some((left, Comparison::Equal, right)) = comparison(term)
        && as_column(left) == Some(table.row_key())
        && let Some(key) = as_column(right)
    {
        let left = Logical::Distinct { input: Box::new(join.right), columns: vec![key] };
        let right = join.left.filtered(join.on);
        return Logical::Join(Box::new(Join::new(JoinKind::Inner, left, right, Vec::new())));
    }
    Logical::Join(Box::new(join))
}
