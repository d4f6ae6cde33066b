//! Rewrites a join with a LATERAL subquery as an ordinary join, if only the subquery's filter
//! conditions and its select list refer to the left row. The optimizer can then choose any order
//! and algorithm.

use types::{Datum, SqlType, oid};

use super::failures::{
    may_fail_for_moderate_values, may_fail_in_practice, never_fails, tree_may_fail,
};
use super::join_conditions::{equal_sides, has_keys};
use super::join_keys::key_of;
use super::join_order::free_columns;
use super::postpone::{self, Items};
use super::push::{substituted, take_gates};
use super::selectivity::{Comparison, as_column, comparison};
use super::sublinks::{extract, has_new_failures, may_fail_within, uses_any_of, uses_outer};
use super::{booleans, conditions, equal_values, lateral_values};
use crate::expression::Expr;
use crate::logical::{ColumnId, Columns, Join, Logical};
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

pub fn has_lateral(node: &mut Logical) -> bool {
    if let Logical::Join(join) = node {
        let Join { left, right, .. } = &mut **join;
        if !matches!(right, Logical::Table(_)) && uses_outer(right, &|id| left.makes(id)) {
            return true;
        }
    }
    node.inputs_mut().into_iter().any(has_lateral)
}

/// The columns that the conditions above a node may depend on.
#[derive(Default)]
struct Tested {
    all: Vec<ColumnId>,
    /// Those whose values can make such a condition fail.
    fallible: Vec<ColumnId>,
}

impl Tested {
    fn add(&mut self, node: &mut Logical) {
        let Tested { all, fallible } = self;
        let above = all.len();
        node.expressions_mut(&mut |expr| {
            walk::columns(expr, &mut |id| all.push(id));
            if may_fail_for_moderate_values(expr, &|_| true) {
                walk::columns(expr, &mut |id| fallible.push(id));
            }
        });
        if let Logical::SetOperation(operation) = node {
            all.extend(operation.inputs.iter().flat_map(|input| &input.1));
        }
        if let Logical::Project { items, .. } = node {
            for (id, value) in items {
                if fallible.contains(id) {
                    walk::columns(value, &mut |id| fallible.push(id));
                }
            }
        } else if matches!(node, Logical::SetOperation(_) | Logical::Aggregate(_))
            && fallible.iter().any(|id| node.makes(*id))
        {
            fallible.extend(&all[above..]);
        }
    }
}

pub fn flatten(node: &mut Logical, columns: &mut Columns) {
    flatten_tree(node, columns, &mut Tested::default());
}

/// Equalities of inner joins that have moved into LATERAL subqueries, each with the subquery's column.
type PassedKeys = Vec<(ColumnId, Expr)>;

fn flatten_tree(node: &mut Logical, columns: &mut Columns, tested: &mut Tested) -> PassedKeys {
    let above = (tested.all.len(), tested.fallible.len());
    if !tested.all.is_empty() || matches!(node, Logical::Filter { .. } | Logical::Join(_)) {
        tested.add(node);
    }
    let mut passed = PassedKeys::new();
    for input in node.inputs_mut() {
        passed.extend(flatten_tree(input, columns, tested));
    }
    // Other inputs can then be joined before the subquery runs.
    match node {
        Logical::Join(join) => equal_values::bypass(&mut join.on, &passed),
        Logical::Filter { conditions, .. } => equal_values::bypass(conditions, &passed),
        _ => passed.clear(),
    }
    flatten_join(node, columns, tested, &mut passed);
    tested.all.truncate(above.0);
    tested.fallible.truncate(above.1);
    passed
}

fn flatten_join(
    node: &mut Logical,
    columns: &mut Columns,
    tested: &Tested,
    passed: &mut PassedKeys,
) {
    let Logical::Join(join) = node else { return };
    lateral_values::lift(join, &tested.fallible);
    let Some(Parts { mut plain, on, mut lifted }) = divide(join, &tested.all) else {
        inline_left_values(join);
        pass_keys(join, passed);
        return lateral_values::lift_above_join(node, &tested.fallible);
    };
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

/// Rewrites the join conditions that read only values which a LATERAL subquery computes from the left
/// row. They can then be tested before the subquery runs.
fn inline_left_values(join: &mut Join) {
    let Join { kind: JoinKind::Inner | JoinKind::Left, left, right, on } = join else { return };
    let is_left = |id| left.makes(id);
    if !uses_outer(right, &is_left) || tree::is_volatile(right) {
        return;
    }
    for term in on {
        let (mut inlined, mut node) = (term.clone(), &*right);
        while let Logical::Project { input, items } = node {
            (inlined, node) = (substituted(inlined, items), input);
        }
        if walk::all_columns(&inlined, &is_left)
            && !walk::has_subplan(&inlined)
            && !may_fail_for_moderate_values(&inlined, &|_| true)
        {
            *term = inlined;
        }
    }
}

/// Moves the equalities of a join into a LATERAL subquery that groups a table's rows, so that each
/// run computes only the matching groups.
fn pass_keys(join: &mut Join, passed: &mut PassedKeys) {
    let Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, on } = join else {
        return;
    };
    let is_left = |id| left.makes(id);
    if only_filters(right) || !uses_outer(right, &is_left) || tree::is_volatile(right) {
        return;
    }
    // A key from an unrelated input would make the subquery run for each row of a cross join.
    let (mut read, mut source) = (Vec::new(), &*left);
    free_columns(right, &mut read);
    read.retain(|id| is_left(*id));
    while let Logical::Join(pair) = source
        && pair.kind == JoinKind::Inner
        && !has_keys(&pair.on, &pair.left, &pair.right)
        && let Some(side) =
            [&pair.left, &pair.right].into_iter().find(|side| read.iter().all(|id| side.makes(*id)))
    {
        source = side;
    }
    let is_key = |term: &mut Expr| {
        never_fails(term)
            && walk::all_columns(term, &|id| !is_left(id) || source.makes(id))
            && key_of(term, right).is_some_and(|(column, _)| reaches_table(right, column, &is_left))
    };
    let keys: Vec<Expr> = on.extract_if(.., is_key).collect();
    if *kind == JoinKind::Inner {
        // An outer join above makes both operands NULL only if both are columns of this join.
        let is_own = |operand: &Expr| as_column(operand).is_some_and(is_left);
        let of_columns = keys
            .iter()
            .filter(|key| comparison(key).is_some_and(|(a, _, b)| is_own(a) || is_own(b)));
        passed.extend(of_columns.filter_map(|key| Some((key_of(key, right)?.0, key.clone()))));
    }
    *right = std::mem::replace(right, Logical::one_row()).filtered(keys);
}

/// Whether a condition on `column` moves down to a table. It must not pass a grouping that is the
/// same for all left rows, because that one is computed only once.
fn reaches_table(node: &mut Logical, column: ColumnId, is_left: &dyn Fn(ColumnId) -> bool) -> bool {
    limits::check();
    let source = |items: &[(ColumnId, Expr)]| {
        items.iter().find(|item| item.0 == column).map_or(Some(column), |item| as_column(&item.1))
    };
    match node {
        Logical::Table(table) => (table.first..table.end()).contains(&column),
        Logical::Filter { input, .. } => reaches_table(input, column, is_left),
        Logical::Project { input, items } => {
            source(items).is_some_and(|column| reaches_table(input, column, is_left))
        }
        Logical::Distinct { input, .. } => {
            uses_outer(input, is_left) && reaches_table(input, column, is_left)
        }
        Logical::Aggregate(groups) => {
            groups.sets.len() == 1
                && uses_outer(&mut groups.input, is_left)
                && source(&groups.keys)
                    .is_some_and(|column| reaches_table(&mut groups.input, column, is_left))
        }
        // The condition then stays in the join.
        _ => false,
    }
}

/// Returns `None` if the right side is not LATERAL, or must run for each left row.
fn divide(join: &mut Join, tested: &[ColumnId]) -> Option<Parts> {
    let Join { kind: kind @ (JoinKind::Inner | JoinKind::Left), left, right, on } = join else {
        return None;
    };
    let (is_left, is_outer) = (|id| left.makes(id), *kind == JoinKind::Left);
    if !uses_outer(right, &is_left) || tree::is_volatile(right) || tree::is_ordered(right) {
        return None;
    }
    let (mut plain, mut correlation, mut lifted) = (right.clone(), Vec::new(), Vec::new());
    extract(&mut plain, &|term| uses_any_of(term, &is_left), &mut correlation);
    take_subquery_tests(&mut plain, &is_left, &mut correlation);
    let is_gate = |term: &Expr| {
        uses_any_of(term, &is_left) && walk::all_columns(term, &is_left) && !fails(term)
    };
    let is_fallible = tree_may_fail(&mut plain);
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
                    && !may_fail_for_moderate_values(term, &|_| true)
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
        let may_fail = |value: &Expr, of: &dyn Fn(ColumnId) -> bool| {
            let mut value = value.clone();
            postpone::inline(&mut value, &projections);
            may_fail_for_moderate_values(&value, of)
        };
        if outputs.any(|item| may_fail(&item.1, &|_| true))
            || on.iter().any(|term| may_fail(term, &|id| plain.makes(id)))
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
    may_fail_in_practice(expr, &|_| true)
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
