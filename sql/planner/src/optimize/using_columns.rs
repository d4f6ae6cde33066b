//! Derives a filter for each side of a FULL JOIN from a condition on its USING column.
//!
//! The USING column is `COALESCE(l, r)`, and the join requires `l = r`. Suppose that a condition
//! gives the same result for all equal values, and that it rejects the key of some input row. Then
//! it rejects every joined row that contains this input row. Removing the input row may leave rows
//! of the other side unmatched, but they have an equal key, so the condition rejects them too. Each
//! side can therefore be filtered before the join, as long as the condition is also kept above the
//! join.

use functions::FunctionDef;

use super::index_conditions::unwidened;
use super::outer_joins::becomes_null;
use super::selectivity::{Comparison, comparison, stripped};
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::Logical;
use crate::walk;

/// Derives a filter for the left and for the right side of a FULL JOIN from `condition`, which
/// tests a USING column above the join.
pub fn side_filters(condition: &Expr, on: &[Expr], sides: [&Logical; 2]) -> Option<[Expr; 2]> {
    let merged = first_coalesce(condition)?;
    let Expr::Coalesce { arguments, .. } = merged else { return None };
    let [first, second] = arguments.as_slice() else { return None };
    let is_key_of = |key: &Expr, side: &Logical| {
        walk::all_columns(key, &|id| side.makes(id)) && becomes_null(key, &|id| side.makes(id))
    };
    let keys = [[first, second], [second, first]]
        .into_iter()
        .find(|[left, right]| is_key_of(left, sides[0]) && is_key_of(right, sides[1]))?;
    let family = on.iter().find_map(|term| equated_family(term, keys))?;
    only_compares(condition, merged, family).then(|| {
        keys.map(|key| {
            let mut filter = condition.clone();
            walk::replace(&mut filter, &mut |part| walk::same(part, merged).then(|| key.clone()));
            filter
        })
    })
}

/// Finds the first COALESCE in `expr` that refers to a column, searching from the outside in and
/// from left to right.
fn first_coalesce(expr: &Expr) -> Option<&Expr> {
    if matches!(expr, Expr::Coalesce { .. }) && !walk::all_columns(expr, &|_| false) {
        return Some(expr);
    }
    let mut found = None;
    walk::children(expr, &mut |child| found = found.or_else(|| first_coalesce(child)));
    found
}

/// If the join condition is an equality of `left` and `right`, returns the type family in which it
/// compares them.
fn equated_family(term: &Expr, [left, right]: [&Expr; 2]) -> Option<Family> {
    let (a, Comparison::Equal, b) = comparison(term)? else { return None };
    let is = |operand: &Expr, key: &Expr| {
        walk::same(unwidened(stripped(operand)), unwidened(stripped(key)))
    };
    Family::of_comparison(term)
        .filter(|_| is(a, left) && is(b, right) || is(a, right) && is(b, left))
}

/// Whether the condition only compares `key` with values that are the same for all rows, and only
/// by operators of the type family `family`. Such a condition gives the same result for equal keys,
/// and raises no error for any key.
fn only_compares(condition: &Expr, key: &Expr, family: Family) -> bool {
    limits::check();
    let is_key = |operand: &Expr| walk::same(unwidened(stripped(operand)), key);
    let is_value = |value: &Expr| {
        walk::all_columns(value, &|_| false)
            && !walk::is_volatile(value)
            && !walk::has_correlated_subplan(value)
    };
    let compares = |function: &FunctionDef, position: usize| {
        operator_name(function.oid).and_then(Comparison::of).is_some()
            && function.arguments.get(position).is_some_and(|ty| Family::of(*ty) == family)
    };
    match condition {
        Expr::And(terms) | Expr::Or(terms) => {
            terms.iter().all(|term| only_compares(term, key, family))
        }
        Expr::Not(operand) => only_compares(operand, key, family),
        Expr::IsNull { operand, .. } => is_key(operand),
        Expr::InList { operand, list, equal, .. } => {
            is_key(operand) && compares(equal, 0) && list.iter().all(is_value)
        }
        Expr::AnyAll { operand, array, function, .. } => {
            is_key(operand) && compares(function, 0) && is_value(array)
        }
        Expr::Call(call) => comparison(condition).is_some_and(|(left, _, right)| {
            is_key(left) && is_value(right) && compares(&call.function, 0)
                || is_key(right) && is_value(left) && compares(&call.function, 1)
        }),
        // Any other kind of condition is not copied to the join's inputs, and is evaluated only
        // above the join.
        _ => false,
    }
}
