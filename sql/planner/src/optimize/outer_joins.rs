//! Turns an outer join into an inner join if a condition above it rejects the rows in which one
//! side is NULL-extended, and into an anti-join if it keeps only those. Also moves semi-joins
//! below the outer joins that remain.

use std::borrow::Cow;

use functions::FunctionKind;

use super::failures::Failure;
use super::fold::{boolean, truth};
use super::push::substituted;
use super::sublinks::{uses_any_of, uses_outer};
use crate::expression::{Expr, SubPlanKind};
use crate::families::Family;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

/// The most column references in conditions that pass a projection. Repeated substitution could otherwise
/// make them grow exponentially.
const INLINED_REFERENCES_MAX: usize = 256;

/// Reduces the outer joins of a tree, before the rewrites that depend on the kind of a join.
/// Predicate pushdown reduces more of them, by the conditions that it moves.
pub fn reduce(node: &mut Logical) {
    if has_outer_join(node) {
        reduce_below(node, Vec::new());
    }
}

fn has_outer_join(node: &mut Logical) -> bool {
    matches!(node, Logical::Join(join) if join.kind != JoinKind::Inner)
        || node.inputs_mut().into_iter().any(has_outer_join)
}

/// The parents of `node` drop each of its rows that has NULL in one of the columns `required`.
fn reduce_below(node: &mut Logical, mut required: Vec<ColumnId>) {
    limits::check();
    if let Logical::Filter { input, conditions } = node {
        reduce_by_join(input, conditions);
        required.extend(required_by(conditions));
        reduce_below(input, required);
    } else if let Logical::Project { input, items } = node {
        for (id, value) in &*items {
            if required.contains(id) && !any_may_fail(std::slice::from_ref(value)) {
                required.extend(columns_for_which(value, becomes_null));
            }
        }
        reduce_below(input, required);
    } else if let Logical::Join(join) = node {
        if !may_reveal_errors(&join.on) {
            reduce_join(join, &|side| required.iter().any(|id| side.makes(*id)));
        }
        let own = required_by(&join.on);
        let (left, right) = match join.kind {
            JoinKind::Inner => ([&required[..], &own].concat(), [required, own].concat()),
            JoinKind::Left => (required, own),
            JoinKind::Right => (own, required),
            JoinKind::Full | JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                (Vec::new(), Vec::new())
            }
        };
        reduce_below(&mut join.left, left);
        reduce_below(&mut join.right, right);
    } else {
        node.inputs_mut().into_iter().for_each(|input| reduce_below(input, Vec::new()));
    }
}

/// Inner joins are reordered, so a condition could then fail for a row that an outer join omits. As in
/// PostgreSQL, arithmetic on integers and times does not prevent that.
pub(super) fn may_reveal_errors(terms: &[Expr]) -> bool {
    terms.iter().any(|term| Failure::of(term) > Failure::Overflow)
}

pub(super) fn any_may_fail(terms: &[Expr]) -> bool {
    terms.iter().any(|term| Failure::of(term) > Failure::Negligible)
}

/// The columns that must not be NULL for the conditions to hold.
fn required_by(terms: &[Expr]) -> Vec<ColumnId> {
    if may_reveal_errors(terms) {
        return Vec::new();
    }
    usable(terms, &[]).iter().flat_map(|term| columns_for_which(term, rejects_nulls)).collect()
}

/// The `terms` by which to reduce a join on `on`. If either may fail, the parts that PostgreSQL does not
/// examine are replaced with a constant, so that no join is reduced that it keeps.
fn usable<'t>(terms: &'t [Expr], on: &[Expr]) -> Cow<'t, [Expr]> {
    let mut usable = Cow::Borrowed(terms);
    if any_may_fail(terms) || any_may_fail(on) {
        let hide = |part: &Expr| {
            let is_opaque = matches!(part, Expr::Case { .. } | Expr::NullIf { .. })
                || matches!(part, Expr::SubPlan(plan) if matches!(plan.kind, SubPlanKind::Quantified { .. }));
            is_opaque.then(|| boolean(Some(true)))
        };
        usable.to_mut().iter_mut().for_each(|term| walk::replace(term, &mut |part| hide(part)));
    }
    usable
}

fn columns_for_which(
    expr: &Expr,
    test: fn(&Expr, &dyn Fn(ColumnId) -> bool) -> bool,
) -> Vec<ColumnId> {
    let mut used = Vec::new();
    walk::columns(expr, &mut |id| used.push(id));
    used.sort_unstable();
    used.dedup();
    used.retain(|column| test(expr, &|id| id == *column));
    used
}

/// `rejects` tells whether the rows in which a side is NULL-extended are dropped above the join. A
/// LEFT or RIGHT join then becomes an inner join. A FULL join becomes a LEFT or RIGHT join, or an
/// inner join if this holds for both sides.
fn reduce_join(join: &mut Join, rejects: &dyn Fn(&Logical) -> bool) {
    let Join { kind, left, right, .. } = join;
    if matches!(kind, JoinKind::Left | JoinKind::Full) && rejects(right) {
        *kind = if *kind == JoinKind::Left { JoinKind::Inner } else { JoinKind::Right };
    }
    if matches!(kind, JoinKind::Right | JoinKind::Full) && rejects(left) {
        *kind = if *kind == JoinKind::Right { JoinKind::Inner } else { JoinKind::Left };
    }
}

/// Reduces a join by the `conditions` directly above it.
pub(super) fn reduce_by_filter(join: &mut Join, conditions: &[Expr]) {
    if !matches!(join.kind, JoinKind::Left | JoinKind::Right | JoinKind::Full) {
        return;
    }
    let usable = usable(conditions, &join.on);
    reduce_join(join, &|side| usable.iter().any(|term| rejects_nulls(term, &|id| side.makes(id))));
}

/// Reduces the outer joins in the input `side` of a join that drops the rows for which its
/// conditions `on` never hold.
pub(super) fn reduce_by_join(side: &mut Logical, on: &[Expr]) {
    limits::check();
    if let Logical::Filter { input, .. } = side {
        return reduce_by_join(input, on);
    }
    if let Logical::Project { input, items } = side {
        if has_outer_join(input) {
            let inlined: Vec<Expr> =
                on.iter().map(|term| substituted(term.clone(), items)).collect();
            let mut references = 0;
            inlined.iter().for_each(|term| walk::columns(term, &mut |_| references += 1));
            let is_usable = !matches!(**input, Logical::Project { .. })
                && references <= INLINED_REFERENCES_MAX
                && !may_reveal_errors(&inlined)
                && !inlined.iter().any(walk::is_volatile);
            reduce_by_join(input, if is_usable { &inlined } else { on });
        }
        return;
    }
    let Logical::Join(join) = side else { return };
    if may_reveal_errors(on) {
        return;
    }
    if !may_reveal_errors(&join.on) {
        reduce_by_filter(join, on);
    }
    if !matches!(join.kind, JoinKind::Right | JoinKind::Full) {
        reduce_by_join(&mut join.left, on);
    }
    if matches!(join.kind, JoinKind::Inner | JoinKind::Right) {
        reduce_by_join(&mut join.right, on);
    }
}

/// If one of the `conditions` above an outer join keeps only its rows without a match, removes that
/// condition and makes the join an anti-join. Returns whether it did.
pub(super) fn to_anti_join(join: &mut Join, conditions: &mut Vec<Expr>) -> bool {
    let nullable = match join.kind {
        JoinKind::Left => &join.right,
        JoinKind::Right => &join.left,
        _ => return false,
    };
    let own_filter = if let Logical::Table(table) = nullable { &table.filter[..] } else { &[] };
    let is_unmatched = |term: &Expr| {
        let Expr::IsNull { operand, negated: false } = term else { return false };
        let Expr::Column { index, ty } = **operand else { return false };
        let is_declared = matches!(nullable, Logical::Table(table)
            if index.checked_sub(table.first).and_then(|at| table.relation.columns.get(at)).is_some_and(|own| own.not_null));
        // A composite value whose fields are NULL also passes the test.
        Family::of(ty.oid).is_plainly_ordered()
            && nullable.makes(index)
            && (is_declared
                || join.on.iter().chain(own_filter).any(|on| rejects_nulls(on, &|id| id == index)))
    };
    let Some(place) = conditions.iter().position(is_unmatched) else { return false };
    conditions.remove(place);
    if join.kind == JoinKind::Right {
        std::mem::swap(&mut join.left, &mut join.right);
    }
    join.kind = JoinKind::Anti;
    true
}

/// Moves each semi- or anti-join below the outer joins whose nullable side it does not read, so
/// that they join fewer rows.
pub fn lower_semi_joins(node: &mut Logical) {
    for input in node.inputs_mut() {
        lower_semi_joins(input);
    }
    let mut node = node;
    while exchange_with_outer_join(node)
        && let Logical::Join(outer) = node
    {
        node = if outer.kind == JoinKind::Left { &mut outer.left } else { &mut outer.right };
    }
}

fn exchange_with_outer_join(node: &mut Logical) -> bool {
    let Logical::Join(filter) = node else { return false };
    let Join { kind: JoinKind::Semi | JoinKind::Anti, left, right, on, .. } = &mut **filter else {
        return false;
    };
    let Logical::Join(outer) = left else { return false };
    let Join { kind, left: first, right: second, on: outer_on, .. } = &mut **outer;
    let (preserved, nullable) = match kind {
        JoinKind::Left => (first, second),
        JoinKind::Right => (second, first),
        _ => return false,
    };
    let is_nullable = |id| nullable.makes(id);
    if on.iter().any(|term| uses_any_of(term, &is_nullable))
        || uses_outer(right, &is_nullable)
        || on.iter().chain(&*outer_on).any(walk::has_effects)
        || tree::is_volatile(right)
        || tree::is_volatile(nullable)
    {
        return false;
    }
    let is_left_join = *kind == JoinKind::Left;
    let filtered = std::mem::replace(preserved, Logical::one_row());
    let mut outer = std::mem::replace(left, filtered);
    if let Logical::Join(join) = &mut outer {
        std::mem::swap(if is_left_join { &mut join.left } else { &mut join.right }, node);
    }
    *node = outer;
    true
}

/// Whether the condition cannot be true for a row in which all the columns selected by `of` are
/// NULL.
pub(super) fn rejects_nulls(term: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    limits::check();
    match term {
        Expr::And(terms) => terms.iter().any(|term| rejects_nulls(term, of)),
        Expr::Or(terms) => terms.iter().all(|term| rejects_nulls(term, of)),
        Expr::IsNull { operand, negated: true } => becomes_null(operand, of),
        Expr::Not(test) => match &**test {
            Expr::IsNull { operand, negated: false }
            | Expr::BooleanTest { operand, value: Some(_), negated: true } => {
                becomes_null(operand, of)
            }
            other => becomes_null(other, of),
        },
        Expr::BooleanTest { operand, value: Some(_), negated: false } => becomes_null(operand, of),
        Expr::AnyAll { operand, function, all: false, .. } => {
            function.strict && becomes_null(operand, of)
        }
        Expr::InList { operand, list, negated, .. } => {
            let is_null = |item: &Expr| becomes_null(item, of);
            is_null(operand)
                || if *negated { list.iter().any(is_null) } else { list.iter().all(is_null) }
        }
        Expr::Case { branches, otherwise, .. } => {
            let rejects = |result: &Expr| {
                matches!(truth(result), Some(Some(false) | None)) || rejects_nulls(result, of)
            };
            branches
                .iter()
                .all(|(condition, result)| rejects(result) || rejects_nulls(condition, of))
                && otherwise.as_deref().is_none_or(rejects)
        }
        Expr::SubPlan(plan) => {
            matches!(&plan.kind, SubPlanKind::Quantified { left, tests, all: false, .. }
                if left.iter().zip(tests).any(|(value, test)| test.strict && becomes_null(value, of)))
        }
        other => becomes_null(other, of),
    }
}

/// Whether the expression is NULL whenever all the columns selected by `of` are NULL.
pub(super) fn becomes_null(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    limits::check();
    match expr {
        Expr::Column { index, .. } => of(*index),
        Expr::Call(call) => {
            call.function.strict
                && call.function.kind == FunctionKind::Scalar
                && call.arguments.iter().any(|argument| becomes_null(argument, of))
        }
        Expr::Cast(cast) => cast.path.is_strict() && becomes_null(&cast.operand, of),
        Expr::Not(operand) => becomes_null(operand, of),
        Expr::InList { operand, .. } | Expr::NullIf { left: operand, .. } => {
            becomes_null(operand, of)
        }
        Expr::Case { branches, otherwise, .. } => {
            let is_null = |(condition, result): &(Expr, Expr)| {
                rejects_nulls(condition, of) || becomes_null(result, of)
            };
            branches.iter().all(is_null)
                && otherwise.as_deref().is_none_or(|result| becomes_null(result, of))
        }
        Expr::And(terms) | Expr::Or(terms) | Expr::Coalesce { arguments: terms, .. } => {
            terms.iter().all(|term| becomes_null(term, of))
        }
        // All other expressions may be non-NULL. This includes `x op ANY (array)`, which is false
        // for an empty array even if `x` is NULL.
        _ => false,
    }
}
