//! Simplifies the conditions of filters and joins, which reject a row for NULL as they do for FALSE.
//!
//! Query builders and inlined views produce conditions that can never hold, such as `a <> a`, and
//! equalities in disguise, such as `NOT (a <> b)`. The former spare the work below them, and the
//! latter become join keys.

use std::cmp::Ordering;

use functions::{FunctionDef, tables};
use types::Datum;

use super::failures::Failure;
use super::fold::{boolean, equality, is_null, logic, truth};
use super::outer_joins::rejects_nulls;
use super::selectivity::{Comparison, comparison};
use crate::explain::deparse::operator_name;
use crate::expression::{Call, Expr, SubPlanKind};
use crate::families::Family;
use crate::logical::ColumnId;
use crate::walk;

/// In a longer list of conditions or values, the items are not compared with each other.
const COMPARED_MAX: usize = 8;

/// Simplifies the terms of a conjunction.
pub fn simplify(terms: &mut Vec<Expr>) {
    if simplify_each(terms) {
        for term in std::mem::take(terms) {
            walk::conjuncts(term, terms);
        }
    }
    combine(terms);
    if let Some(never) = terms.iter().position(|term| truth(term) == Some(Some(false))) {
        *terms = vec![terms.swap_remove(never)];
    }
}

/// Returns whether a condition has changed.
fn simplify_each(terms: &mut [Expr]) -> bool {
    limits::check();
    let mut has_changed = false;
    for term in terms {
        let simpler = match &mut *term {
            Expr::And(parts) => {
                let is_simpler = simplify_each(parts) | combine(parts);
                has_changed |= is_simpler;
                is_simpler.then(|| logic(parts, true)).flatten()
            }
            Expr::Or(parts) => {
                let is_simpler = simplify_each(parts);
                has_changed |= is_simpler;
                is_simpler.then(|| logic(parts, false)).flatten()
            }
            Expr::Not(operand) => simpler(operand, true),
            other => simpler(other, false),
        };
        if let Some(simpler) = simpler {
            (*term, has_changed) = (simpler, true);
        }
    }
    has_changed
}

/// A simpler form of `test`, or of its negation.
fn simpler(test: &Expr, is_negated: bool) -> Option<Expr> {
    let constant = |holds: bool| Some(boolean(Some(holds)));
    match test {
        Expr::Constant { .. } => match truth(test)? {
            Some(holds) if is_negated => constant(!holds),
            Some(_) => None,
            None => constant(false),
        },
        Expr::Distinct { left, right, equal, negated }
            if *negated != is_negated
                && is_plain(equal)
                && (is_value(left) || is_value(right))
                && !fails(test) =>
        {
            Some(Expr::Call(Box::new(equality(equal, (**left).clone(), (**right).clone()))))
        }
        Expr::Distinct { left, right, equal, negated } => (is_plain(equal)
            && is_itself(left, right))
        .then(|| boolean(Some(*negated != is_negated))),
        Expr::InList { operand, list, equal, negated } if list.len() <= COMPARED_MAX => {
            let is_excluding = *negated != is_negated;
            let decides = |item: &Expr| is_itself(operand, item) || is_excluding && is_null(item);
            if !list.is_empty() && list.iter().all(is_null) && is_plain(equal) && may_drop(test) {
                return constant(false);
            }
            let is_decided = list.iter().any(decides) && is_plain(equal) && may_drop(test);
            is_decided.then(|| if is_excluding { boolean(Some(false)) } else { not_null(operand) })
        }
        // `flag IS TRUE` stays, because the predicate of a partial index may have that form. So does a
        // test that may fail, because a part of it could then be computed for more rows.
        Expr::BooleanTest { operand, value: Some(true), negated }
            if *negated == is_negated
                && !matches!(**operand, Expr::Column { .. })
                && !fails(operand) =>
        {
            Some((**operand).clone())
        }
        Expr::SubPlan(plan) if !is_negated && !plan.may_fail => {
            let SubPlanKind::Quantified { left, tests, all: false, .. } = &plan.kind else {
                return None;
            };
            let never_holds =
                left.iter().zip(tests).any(|(value, test)| is_null(value) && test.strict);
            (never_holds && left.iter().all(may_drop)).then(|| boolean(Some(false)))
        }
        // For a composite value, IS NULL is not the negation of IS NOT NULL.
        Expr::IsNull { operand, negated: true }
            if is_negated && Family::of(walk::type_of(operand).oid).is_plainly_ordered() =>
        {
            Some(Expr::IsNull { operand: operand.clone(), negated: false })
        }
        Expr::Call(call) => match operator_name(call.function.oid) {
            Some(name @ ("!~~" | "!~~*" | "!~" | "!~*")) if is_negated => {
                with_operator(call, &name[1..])
            }
            _ => simpler_comparison(test, call, is_negated),
        },
        // Other conditions stay as they are.
        _ => None,
    }
}

fn simpler_comparison(test: &Expr, call: &Call, is_negated: bool) -> Option<Expr> {
    let (left, kind, right) = comparison(test).filter(|_| is_plain(&call.function))?;
    let kind = if is_negated { kind.negated() } else { kind };
    if (is_null(left) || is_null(right)) && may_drop(test) {
        return Some(boolean(Some(false)));
    }
    if let (Expr::Constant { value: left, .. }, Expr::Constant { value: right, .. }) = (left, right)
    {
        let order = Family::of_operator(&call.function)?.compare(left, right);
        return Some(boolean(Some(kind.accepts(order))));
    }
    if is_itself(left, right) {
        let holds = kind.accepts(Ordering::Equal);
        return Some(if holds { not_null(left) } else { boolean(Some(false)) });
    }
    (is_negated && kind == Comparison::Equal && !fails(test)).then(|| with_operator(call, "="))?
}

/// Finds contradictions among the terms of a conjunction, and equal lower and upper
/// bounds between columns. Returns whether there was one.
fn combine(terms: &mut Vec<Expr>) -> bool {
    if !(2..=COMPARED_MAX).contains(&terms.len()) {
        return false;
    }
    let is_contradicted = |term: &Expr| match term {
        Expr::Not(test) => terms.iter().any(|other| is_itself(test, other)),
        other => null_column(other).is_some_and(|column| excludes_null(terms, column)),
    };
    if terms.iter().any(is_contradicted) || has_two_values(terms) {
        *terms = vec![boolean(Some(false))];
        return true;
    }
    let reads_column = |value: &Expr| !walk::all_columns(value, &|_| false);
    let with_upper_bound = |(place, term): (usize, &Expr)| {
        let (Expr::Call(call), (value, Comparison::GreaterOrEqual, low)) =
            (term, comparison(term)?)
        else {
            return None;
        };
        let is_upper = |other: &Expr| {
            matches!((other, comparison(other)), (Expr::Call(upper), Some((same, Comparison::LessOrEqual, high)))
                if upper.function.arguments == call.function.arguments && is_itself(value, same) && is_itself(low, high))
        };
        let is_between_columns =
            reads_column(low) && reads_column(value) && is_plain(&call.function) && !fails(term);
        let upper = is_between_columns.then(|| terms.iter().position(is_upper))??;
        Some((place, with_operator(call, "=")?, upper))
    };
    let Some((lower, equality, upper)) = terms.iter().enumerate().find_map(with_upper_bound) else {
        return false;
    };
    terms[lower] = equality;
    terms.remove(upper);
    true
}

/// The column that `term` requires to be NULL. A composite value whose fields are NULL also passes
/// IS NULL, so it does not count.
fn null_column(term: &Expr) -> Option<ColumnId> {
    let Expr::IsNull { operand, negated: false } = term else { return None };
    let Expr::Column { index, ty } = **operand else { return None };
    Family::of(ty.oid).is_plainly_ordered().then_some(index)
}

fn excludes_null(terms: &[Expr], column: ColumnId) -> bool {
    terms.iter().any(|term| may_drop(term) && rejects_nulls(term, &|id| id == column))
}

/// Whether two terms equate one value with different constants.
fn has_two_values(terms: &[Expr]) -> bool {
    fn equated(term: &Expr) -> Option<(&Expr, &Datum, Family)> {
        let Expr::Call(call) = term else { return None };
        let ([value, Expr::Constant { value: constant, .. }]
        | [Expr::Constant { value: constant, .. }, value]) = call.arguments.as_slice()
        else {
            return None;
        };
        let is_equality = matches!(comparison(term), Some((_, Comparison::Equal, _)));
        let family = Family::of_operator(&call.function).filter(|one| one.is_plainly_ordered())?;
        (is_equality && !constant.is_null()).then_some((value, constant, family))
    }
    let known: Vec<_> = terms.iter().filter_map(equated).collect();
    known.iter().enumerate().any(|(place, (value, constant, family))| {
        known[..place].iter().any(|other| {
            other.2 == *family
                && is_itself(value, other.0)
                && family.compare(constant, other.1).is_ne()
        })
    })
}

/// Whether a comparison operator is one of a total order.
fn is_plain(function: &FunctionDef) -> bool {
    Family::of_operator(function).is_some_and(Family::is_plainly_ordered)
}

/// Whether the two values are the same, and need not both be computed.
fn is_itself(one: &Expr, other: &Expr) -> bool {
    std::mem::discriminant(one) == std::mem::discriminant(other)
        && walk::same(one, other)
        && may_drop(one)
}

fn is_value(expr: &Expr) -> bool {
    walk::is_constant(expr) && !is_null(expr)
}

fn may_drop(value: &Expr) -> bool {
    !walk::is_volatile(value)
        && !walk::has_subplan(value)
        && Failure::of(value) <= Failure::Overflow
}

fn fails(value: &Expr) -> bool {
    Failure::of(value) > Failure::Negligible
}

fn not_null(value: &Expr) -> Expr {
    Expr::IsNull { operand: Box::new(value.clone()), negated: true }
}

/// The call of the operator `name` on the same operands.
fn with_operator(call: &Call, name: &str) -> Option<Expr> {
    let operators = tables::operators_named(name);
    let found = operators.iter().find(|one| *call.function.arguments == [one.left, one.right])?;
    let function = tables::function(found.function)?.into();
    Some(Expr::Call(Box::new(Call { function, ..call.clone() })))
}
