//! Folds the constants of a logical tree, and passes those of a subquery's select list up to the
//! conditions and sort keys that use them.

use functions::{EvalContext, FunctionRef, Volatility};
use types::{Datum, SqlType, oid};

use super::failures::{Failure, is_recoverable};
use super::fold::{equality, fold};
use super::outer_joins::rejects_nulls;
use super::physical::Planner;
use super::push::substituted;
use super::sublinks::{uses_any_of, uses_outer};
use super::{booleans, conditions, disjunctions, extremes, known_subqueries};
use crate::expression::{Aggregate, Expr, SubPlanKind};
use crate::logical::{ColumnId, Columns, Join, Limit, Logical};
use crate::plan::{Effects, JoinKind, Operator};
use crate::{tree, walk};

/// The longest NOT IN list that is split into one condition for each item.
const SPLIT_ITEMS_MAX: usize = 8;
/// Finding the columns of an omitted join input takes quadratic time, so a statement with more columns
/// keeps its joins.
const OMITTED_COLUMNS_MAX: usize = 1_000;

/// Folds the expressions of a tree and of its subqueries.
pub(super) fn fold_tree(planner: &mut Planner<'_>, node: &mut Logical) {
    let context = planner.catalog.evaluation();
    node.expressions_mut(&mut |expr| {
        fold(expr, context);
        if !planner.columns.subqueries.is_empty()
            && walk::has_subplan(expr)
            && fold_subqueries(planner, expr)
        {
            fold(expr, context);
        }
    });
    if let Logical::Filter { conditions, .. } = node {
        simplify_conjunction(conditions, context);
    } else if let Logical::Join(join) = node {
        simplify_conjunction(&mut join.on, context);
    } else if let Logical::Table(table) = node {
        booleans::normalize_terms(&mut table.filter);
    }
    for input in node.inputs_mut() {
        fold_tree(planner, input);
    }
    omit_empty_side(node, &planner.columns);
}

/// Replaces an outer join in which no rows can match with its preserved side, and NULLs.
fn omit_empty_side(node: &mut Logical, columns: &Columns) {
    let Logical::Join(join) = node else { return };
    let (preserved, nullable) = match join.kind {
        JoinKind::Left => (&mut join.left, &mut join.right),
        JoinKind::Right => (&mut join.right, &mut join.left),
        JoinKind::Inner
        | JoinKind::Full
        | JoinKind::Semi
        | JoinKind::Anti
        | JoinKind::NullAwareAnti => {
            return;
        }
    };
    let has_no_match =
        known_subqueries::never_holds(&join.on) || known_subqueries::has_no_rows(nullable);
    if has_no_match && columns.facts.len() <= OMITTED_COLUMNS_MAX {
        let own = columns.facts.iter().enumerate().filter(|(id, _)| nullable.makes(*id));
        let nulls =
            own.map(|(id, facts)| (id, Expr::Constant { value: Datum::Null, ty: facts.ty }));
        *node = std::mem::replace(preserved, Logical::one_row()).projected(nulls.collect());
    }
}

/// Returns whether a subquery was replaced with its value.
fn fold_subqueries(planner: &mut Planner<'_>, expr: &mut Expr) -> bool {
    let mut has_changed = false;
    walk::children_mut(expr, &mut |child| has_changed |= fold_subqueries(planner, child));
    if let Expr::SubPlan(plan) = expr
        && let Operator::CteScan { id } = plan.plan.operator
        && let Some(mut subquery) = planner.columns.subqueries[id].take()
    {
        let input = &mut subquery.input;
        fold_tree(planner, input);
        plan.may_fail = Failure::of_subquery(plan, input) > Failure::Negligible;
        if planner.is_deterministic_tree(input) || !planner.settings_may_change {
            known_subqueries::drop_unread_parameters(plan, input);
        }
        let value = known_subqueries::known_value(plan, input, planner.columns.effects);
        planner.columns.subqueries[id] = Some(subquery);
        if let Some(value) = value {
            (*expr, has_changed) = (value, true);
        }
    }
    has_changed
}

/// Simplifies the conditions of a filter or join: splits them at AND, normalizes their boolean
/// structure, and factors common terms out of each OR.
fn simplify_conjunction(terms: &mut Vec<Expr>, context: &dyn EvalContext) {
    for term in std::mem::take(terms) {
        walk::conjuncts(term, terms);
    }
    booleans::normalize_terms(terms);
    for mut term in std::mem::take(terms) {
        if split_not_in(&mut term) {
            fold(&mut term, context);
        }
        walk::conjuncts(term, terms);
    }
    conditions::simplify(terms);
    disjunctions::factor(terms);
}

/// Turns `x NOT IN (a, b)` into `NOT x = a AND NOT x = b` if an item is a column, so that each
/// part is tested as soon as its columns are known. Returns whether it did.
fn split_not_in(term: &mut Expr) -> bool {
    let Expr::InList { operand, list, equal, negated: true } = &*term else { return false };
    let splits = list.len() <= SPLIT_ITEMS_MAX
        && list.iter().any(|item| !walk::all_columns(item, &|_| false))
        && is_recoverable(term)
        && !walk::is_volatile(term);
    if splits {
        let differs = |item: &Expr| {
            let call = equality(equal, (**operand).clone(), item.clone());
            Expr::Not(Box::new(Expr::Call(Box::new(call))))
        };
        *term = Expr::And(list.iter().map(differs).collect());
    }
    splits
}

/// The output columns of a node that have the same value in all rows of one run, each with that value if
/// it is a constant.
type Fixed = Vec<(ColumnId, Option<Datum>)>;

/// Replaces the columns that are constants with their values, and removes the sorting and grouping
/// by columns that have one value.
pub(super) fn propagate(planner: &Planner<'_>, node: &mut Logical) {
    propagate_constants(node, planner.columns.effects, planner.catalog.evaluation());
}

/// Returns the node's columns that have one value.
fn propagate_constants(node: &mut Logical, effects: Effects, context: &dyn EvalContext) -> Fixed {
    if let Logical::Join(join) = node {
        return propagate_through_join(join, effects, context);
    }
    let inputs = node.inputs_mut().into_iter();
    let mut fixed: Fixed =
        inputs.flat_map(|input| propagate_constants(input, effects, context)).collect();
    match node {
        Logical::Filter { conditions, .. } => {
            if conditions
                .iter_mut()
                .fold(false, |any, term| fill_condition(term, &fixed, context) | any)
            {
                simplify_conjunction(conditions, context);
            }
        }
        Logical::Project { input, items } => {
            for (id, value) in items {
                fill(value, &fixed, context);
                fixed.extend(value_of(value, &fixed, input).map(|value| (*id, value)));
            }
        }
        Logical::Aggregate(aggregation) if aggregation.keys.is_empty() => {
            let is_decided_by_one_row = |(_, call): &(ColumnId, Aggregate)| {
                extremes::is_greatest(call).is_some()
                    && call
                        .arguments
                        .iter()
                        .all(|value| value_of(value, &fixed, &aggregation.input).is_some())
            };
            if aggregation.aggregates.iter().all(is_decided_by_one_row)
                && !tree::causes_effects(&mut aggregation.input, effects)
            {
                aggregation.input = first_row(&mut aggregation.input);
            }
            fixed.clear();
        }
        Logical::Aggregate(aggregation) => {
            let keys = aggregation.keys.iter().enumerate();
            let in_all_sets =
                keys.filter(|(at, _)| aggregation.sets.iter().all(|set| set.contains(at)));
            return in_all_sets
                .filter_map(|(_, (id, key))| {
                    Some((*id, value_of(key, &fixed, &aggregation.input)?))
                })
                .collect();
        }
        Logical::Sort { input, keys } => {
            let unsorted =
                keys.extract_if(.., |key| value_of(&key.expression, &fixed, input).is_some());
            let unsorted = unsorted.map(|key| key.expression).collect();
            keep_computing(unsorted, input);
            if keys.is_empty() {
                *node = std::mem::replace(&mut **input, Logical::one_row());
            }
        }
        Logical::Distinct { input, columns } => {
            fixed.retain(|column| columns.contains(&column.0));
            let is_fixed = |id: &ColumnId| fixed.iter().any(|column| column.0 == *id);
            if columns.iter().all(is_fixed) && !tree::is_volatile(input) {
                *node = first_row(input);
            }
        }
        Logical::DistinctOn { input, keys, .. } => {
            if keys.iter().all(|key| value_of(key, &fixed, input).is_some())
                && !tree::is_volatile(input)
            {
                keep_computing(std::mem::take(keys), input);
                *node = first_row(input);
            }
        }
        Logical::Barrier { .. }
        | Logical::ProjectSet { .. }
        | Logical::Window { .. }
        | Logical::Limit(_)
        | Logical::Lock { .. } => {}
        Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Join(_)
        | Logical::SetOperation(_)
        | Logical::Recursive(_) => fixed.clear(),
    }
    fixed
}

fn propagate_through_join(join: &mut Join, effects: Effects, context: &dyn EvalContext) -> Fixed {
    let Join { kind, left, right, on, .. } = join;
    let of_left = propagate_constants(left, effects, context);
    // Without its references, a LATERAL side runs once, and possibly before the left side has a row.
    if of_left.iter().any(|column| column.1.is_some())
        && !tree::is_volatile(right)
        && Failure::of_tree(right) <= Failure::Negligible
    {
        fill_tree(right, &of_left, context);
    }
    let mut of_right = propagate_constants(right, effects, context);
    // A LATERAL side runs for each left row, and only its constants are the same in all runs.
    if of_right.iter().any(|column| column.1.is_none()) && uses_outer(right, &|id| left.makes(id)) {
        of_right.retain(|column| column.1.is_some());
    }
    // A column that is always NULL is also NULL in the rows that an outer join adds.
    let is_null = |column: &(ColumnId, Option<Datum>)| matches!(column.1, Some(Datum::Null));
    let (preserved, mut kept, other) = match kind {
        JoinKind::Right => (&*right, of_right, of_left),
        JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti => {
            (&*left, of_left, of_right)
        }
        // These joins need their equalities as they are.
        JoinKind::Full => return of_left.into_iter().chain(of_right).filter(is_null).collect(),
        JoinKind::NullAwareAnti => return Vec::new(),
    };
    if matches!(kind, JoinKind::Left | JoinKind::Right) {
        kept.extend(other.iter().filter(|column| is_null(column)).cloned());
    }
    let mut has_changed = false;
    for term in on.iter_mut() {
        has_changed |= fill_condition(term, &kept, context);
        // A condition on the preserved side alone would be tested for every pair of rows.
        if matches!(kind, JoinKind::Inner | JoinKind::Semi)
            || walk::all_columns(term, &|id| !preserved.makes(id))
        {
            has_changed |= fill_condition(term, &other, context);
        }
    }
    if has_changed {
        simplify_conjunction(on, context);
    }
    if *kind == JoinKind::Inner {
        kept.extend(other);
    }
    kept
}

/// Replaces the constant columns that a LATERAL input reads with their values.
fn fill_tree(node: &mut Logical, fixed: &Fixed, context: &dyn EvalContext) {
    node.expressions_mut(&mut |expr| {
        fill(expr, fixed, context);
    });
    node.inputs_mut().into_iter().for_each(|input| fill_tree(input, fixed, context));
}

/// As [`fill`], unless the condition may fail by its other columns. With fewer columns, it could be
/// tested before the joins that exclude such rows.
fn fill_condition(term: &mut Expr, fixed: &Fixed, context: &dyn EvalContext) -> bool {
    let is_variable = |id| !fixed.iter().any(|column| column.0 == id && column.1.is_some());
    let is_null =
        |id| fixed.iter().any(|column| matches!(column, (own, Some(Datum::Null)) if *own == id));
    // Arithmetic may overflow for the sake of a hash key, which a NULL does not give.
    let fails = |term: &Expr| {
        Failure::by_columns(term, &is_variable) > Failure::Overflow
            || uses_any_of(term, &is_null)
                && !rejects_nulls(term, &is_null)
                && Failure::by_columns(term, &is_variable) > Failure::Negligible
    };
    !fixed.is_empty() && !fails(term) && fill(term, fixed, context)
}

/// Replaces the constant columns in `expr` with their values. Returns whether there was one.
fn fill(expr: &mut Expr, fixed: &Fixed, context: &dyn EvalContext) -> bool {
    let mut has_changed = false;
    if !fixed.is_empty() {
        walk::replace(expr, &mut |part| {
            let Expr::Column { index, ty } = part else { return None };
            let value = fixed.iter().find(|column| column.0 == *index)?.1.clone()?;
            has_changed = true;
            Some(Expr::Constant { value, ty: *ty })
        });
    }
    if has_changed {
        fold(expr, context);
    }
    has_changed
}

/// Returns `Some` if the expression has the same value for all rows of `input`, with that value if
/// it is a constant.
fn value_of(expr: &Expr, fixed: &Fixed, input: &Logical) -> Option<Option<Datum>> {
    let find = |id: ColumnId| fixed.iter().find(|column| column.0 == id);
    if let Expr::Constant { value, .. } = expr {
        return Some(Some(value.clone()));
    }
    if let Expr::Column { index, .. } = expr
        && let Some((_, value)) = find(*index)
    {
        return Some(value.clone());
    }
    // A stable function may return another value after a setting has changed.
    let is_mutable = |function: &FunctionRef| function.volatility != Volatility::Immutable;
    let reads_setting = |part: &Expr| {
        matches!(part, Expr::Call(call) if is_mutable(&call.function))
            || matches!(part, Expr::SubPlan(plan)
                if matches!(&plan.kind, SubPlanKind::Quantified { tests, .. } if tests.iter().any(is_mutable)))
    };
    // A subquery that cannot fail calls only simple built-in functions.
    let is_opaque = |part: &Expr| matches!(part, Expr::SubPlan(plan) if plan.may_fail && !plan.parameters.is_empty());
    let is_fixed = walk::all_columns(expr, &|id| find(id).is_some() || !input.makes(id))
        && !walk::has_effects(expr)
        && !walk::any(expr, &is_opaque)
        && !walk::any(expr, &reads_setting);
    is_fixed.then_some(None)
}

/// Of the `values` that are no longer needed as keys, keeps those computed that may come from a
/// subquery that can fail, so that its errors are still raised.
fn keep_computing(values: Vec<Expr>, input: &mut Logical) {
    fn has_subquery(value: &Expr, node: &Logical) -> bool {
        limits::check();
        walk::any(value, &|part| matches!(part, Expr::SubPlan(plan) if plan.may_fail))
            || matches!(node, Logical::Project { input, items }
                if has_subquery(&substituted(value.clone(), items), input))
    }
    let always_true = |value: Expr| {
        let is_null = Expr::IsNull { operand: Box::new(value), negated: false };
        Expr::IsNull { operand: Box::new(is_null), negated: true }
    };
    let tests =
        values.into_iter().filter(|value| has_subquery(value, input)).map(always_true).collect();
    *input = std::mem::replace(input, Logical::one_row()).filtered(tests);
}

fn first_row(input: &mut Logical) -> Logical {
    let input = std::mem::replace(input, Logical::one_row());
    let limit = Some(Expr::Constant { value: Datum::Int8(1), ty: SqlType::new(oid::INT8) });
    Logical::Limit(Box::new(Limit { input, limit, offset: None, with_ties: None }))
}
