//! Rewrites a join with a LATERAL subquery as an ordinary join, if only the subquery's filter
//! conditions and its select list refer to the left row. The optimizer can then choose any order
//! and algorithm.

use types::{Datum, SqlType, oid};

use super::failures::Failure;
use super::join_conditions::equal_sides;
use super::join_keys::key_of;
use super::physical::Planner;
use super::postpone::{self, Items};
use super::push::take_gates;
use super::row_order::is_sorted;
use super::selectivity::{Comparison, comparison};
use super::sublinks::{extract, has_new_failures, may_fail_within, uses_any_of, uses_outer};
use super::{Rule, booleans, conditions, simplify};
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

/// A LATERAL subquery, divided into the parts that refer to the left row and the rest.
struct Parts {
    plain: Logical,
    /// The conditions of the join, followed by those of the subquery that refer to the left row.
    on: Vec<Expr>,
    /// The projections that move above the join, outermost first.
    lifted: Vec<Items>,
}

fn has_lateral(node: &mut Logical) -> bool {
    if let Logical::Join(join) = node {
        let Join { left, right, .. } = &mut **join;
        if !matches!(right, Logical::Table(_)) && uses_outer(right, &|id| left.makes(id)) {
            return true;
        }
    }
    node.inputs_mut().into_iter().any(has_lateral)
}

pub(super) fn flatten(planner: &mut Planner<'_>, node: &mut Logical) {
    // The subquery's select list must not fail for the rows that the join drops.
    if planner.uses(Rule::PostponeProjections) && has_lateral(node) {
        if planner.uses(Rule::PropagateConstants) {
            simplify::propagate(planner, node);
        }
        flatten_tree(planner, node, &mut Vec::new());
    }
}

/// `tested` has the columns that the conditions above `node` may depend on.
fn flatten_tree(planner: &mut Planner<'_>, node: &mut Logical, tested: &mut Vec<ColumnId>) {
    let above = tested.len();
    if above > 0 || matches!(node, Logical::Filter { .. } | Logical::Join(_)) {
        node.expressions_mut(&mut |expr| walk::columns(expr, &mut |id| tested.push(id)));
        if let Logical::SetOperation(operation) = node {
            tested.extend(operation.inputs.iter().flat_map(|input| &input.1));
        }
    }
    node.inputs_mut().into_iter().for_each(|input| flatten_tree(planner, input, tested));
    flatten_join(planner, node, tested);
    tested.truncate(above);
}

fn flatten_join(planner: &mut Planner<'_>, node: &mut Logical, tested: &[ColumnId]) {
    let Logical::Join(join) = node else { return };
    // PostgreSQL runs any other subquery for each row, with the settings of that moment.
    if !only_filters(&join.right) && !planner.is_deterministic_tree(&mut join.right) {
        return;
    }
    let Some(Parts { mut plain, on, mut lifted }) = divide(join, tested) else { return };
    let columns = &mut planner.columns;
    if join.kind == JoinKind::Left && !lifted.is_empty() {
        // The subquery's columns must be NULL for a left row without a match.
        let ty = SqlType::new(oid::BOOL);
        let marker = columns.add("matched", ty);
        plain = plain.projected(vec![(marker, Expr::Constant { value: Datum::Bool(true), ty })]);
        for (id, value) in lifted.iter_mut().flatten() {
            let branches = vec![(columns.column(marker), value.clone())];
            *value = Expr::Case { branches, otherwise: None, ty: columns.facts[*id].ty };
        }
    }
    (join.right, join.on) = (plain, on);
    for items in lifted.into_iter().rev() {
        *node = std::mem::replace(node, Logical::one_row()).projected(items);
    }
}

/// Returns `None` if the right side is not LATERAL, or must run for each left row.
fn divide(join: &mut Join, tested: &[ColumnId]) -> Option<Parts> {
    let Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, on, .. } = join else {
        return None;
    };
    let (is_left, is_outer) = (|id| left.makes(id), *kind == JoinKind::Left);
    if !uses_outer(right, &is_left) || tree::is_volatile(right) || is_sorted(right) {
        return None;
    }
    let (mut plain, mut correlation, mut lifted) = (right.clone(), Vec::new(), Vec::new());
    extract(&mut plain, &|term| uses_any_of(term, &is_left), &mut correlation);
    take_subquery_tests(&mut plain, &is_left, &mut correlation);
    let is_gate = |term: &Expr| {
        uses_any_of(term, &is_left) && walk::all_columns(term, &is_left) && !fails(term)
    };
    let is_fallible = Failure::of_tree(&mut plain) > Failure::Negligible;
    if !is_fallible {
        take_gates(&mut plain, &is_gate, &mut correlation);
    }
    while uses_outer(&mut plain, &is_left)
        && let Logical::Project { input, items } = plain
    {
        lifted.push(items);
        plain = *input;
    }
    let is_left_test = |term: &Expr| walk::all_columns(term, &is_left);
    // A subquery without FROM gains nothing.
    if uses_outer(&mut plain, &is_left) || reads_no_table(&plain) {
        return None;
    }
    let mut on = on.clone();
    for term in on.iter_mut().chain(&mut correlation) {
        let had_subquery = walk::has_correlated_subplan(term);
        postpone::inline(term, &lifted);
        if !had_subquery && walk::has_correlated_subplan(term) {
            return None;
        }
    }
    let has_key = |terms: &[Expr]| terms.iter().any(|on| equal_sides(on, left, &plain).is_some());
    let (joins_by_key, filters_by_key) = (has_key(&on), has_key(&correlation));
    // A subquery that groups its rows is better searched by the values of each left row, unless the
    // join has the only keys.
    let is_searched = filters_by_key || !joins_by_key && !correlation.iter().all(is_left_test);
    if is_searched && !only_filters(&plain) {
        return None;
    }
    if !correlation.is_empty() && (is_outer || may_fail_within(&mut plain)) {
        // Only plain keys can search an index through the projections that may stay in the
        // subquery. The others are computed above the join, for the matching rows.
        let mut rest = plain.clone();
        postpone::remove_postponed(&mut rest, is_outer);
        let is_suitable = |term: &Expr| {
            is_left_test(term)
                || key_of(term, &plain).is_some()
                || joins_by_key && !filters_by_key
                || !matches!(comparison(term), Some((_, Comparison::Equal, _)))
                    && Failure::of(term) <= Failure::Negligible
        };
        if is_fallible && has_new_failures(&mut rest, &fails)
            || !correlation.iter().all(is_suitable)
        {
            return None;
        }
    }
    // No other condition may fail for a row that the subquery's conditions exclude.
    if !correlation.is_empty() {
        let projections = [&lifted[..], &postpone::detach(&mut plain.clone())].concat();
        let mut outputs = projections.iter().flatten().filter(|item| tested.contains(&item.0));
        let fails_by = |value: &Expr, of: &dyn Fn(ColumnId) -> bool| {
            let mut value = value.clone();
            postpone::inline(&mut value, &projections);
            Failure::by_columns(&value, of) > Failure::Negligible
        };
        if outputs.any(|item| fails_by(&item.1, &|_| true))
            || on.iter().any(|term| fails_by(term, &|id| plain.makes(id)))
        {
            return None;
        }
    }
    on.extend(correlation);
    booleans::normalize_terms(&mut on);
    conditions::simplify(&mut on);
    Some(Parts { plain, on, lifted })
}

fn fails(expr: &Expr) -> bool {
    Failure::of(expr) > Failure::Negligible
}

/// Moves the conditions that [`extract`] leaves, because they have subqueries, from the filters at the
/// top of the tree to `taken`. They must read only the left row, or read it and be unable to fail.
fn take_subquery_tests(
    node: &mut Logical,
    is_left: &dyn Fn(ColumnId) -> bool,
    taken: &mut Vec<Expr>,
) {
    limits::check();
    if let Logical::Filter { conditions, .. } = node {
        let is_test = |term: &mut Expr| {
            uses_any_of(term, is_left) && (walk::all_columns(term, is_left) || !fails(term))
        };
        taken.extend(conditions.extract_if(.., is_test));
    }
    if let Logical::Filter { input, .. } | Logical::Project { input, .. } = node {
        take_subquery_tests(input, is_left, taken);
    }
}

fn reads_no_table(mut node: &Logical) -> bool {
    while let Logical::Filter { input, .. } | Logical::Project { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Values { .. })
}

/// Whether the tree consists only of table scans, inner joins, filters and projections.
fn only_filters(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Table(_) => true,
        Logical::Filter { input, .. } => only_filters(input),
        Logical::Project { input, items } => {
            !items.iter().any(|item| walk::has_correlated_subplan(&item.1)) && only_filters(input)
        }
        Logical::Join(join) => {
            join.kind == JoinKind::Inner && only_filters(&join.left) && only_filters(&join.right)
        }
        // Any other node keeps a subquery that is filtered by the left row LATERAL.
        _ => false,
    }
}
