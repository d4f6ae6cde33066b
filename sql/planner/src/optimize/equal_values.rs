//! Propagates a known value across a join's equality: given `a.id = 5`, the join condition `b.a_id
//! = a.id` becomes `b.a_id = 5`.
//!
//! Index searches, partition pruning and ordering of `b` can then use the condition without the
//! join. This applies only to equalities within one type family (types that compare without
//! conversion), because other equalities are not transitive.

use super::failures::Failure;
use super::fold::{equality, is_null};
use super::push::substituted;
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::{ColumnId, Logical};
use crate::plan::JoinKind;
use crate::walk::{self, type_of};

/// Only this many conditions are compared with each other.
const COMPARED_MAX: usize = 8;

/// Replaces join conditions with filters on the join input `side`. An equality `a = b` in `on` is
/// replaced if `b` is a column of `side`, `a` is not, and `known(a)` returns a condition `a =
/// value`. The function then removes `a = b` from `on`, and adds `b = value` to `conditions`.
pub fn transfer(
    on: &mut Vec<Expr>,
    known: &dyn Fn(ColumnId) -> Option<Expr>,
    (side, conditions): (&Logical, &mut Vec<Expr>),
) {
    on.retain(|term| {
        let Some((left, Comparison::Equal, right)) = comparison(term) else { return true };
        let derive = |from: &Expr, to: &Expr| {
            let (from, to) = (column_in(from)?, column_in(to)?);
            let (Expr::Column { index: source, .. }, Expr::Column { index: target, .. }) =
                (from, to)
            else {
                return None;
            };
            if type_of(from).oid != type_of(to).oid || !side.makes(*target) || side.makes(*source) {
                return None;
            }
            let family = Family::of_comparison(term)?;
            let equality =
                known(*source).filter(|one| Family::of_comparison(one) == Some(family))?;
            Some(substituted(equality, &[(*source, to.clone())]))
        };
        let Some(derived) = derive(left, right).or_else(|| derive(right, left)) else {
            return true;
        };
        if !conditions.iter().any(|other| walk::same(other, &derived)) {
            conditions.push(derived);
        }
        false
    });
}

/// Replaces `b = x` with `a = b` among the conditions of an inner join, if they also have `a = x`, and
/// `is_filter` accepts `a = b` as a condition on one side.
pub fn within_sides(on: &mut [Expr], is_filter: &dyn Fn(&Expr) -> bool) {
    shortcut(on, &|[first, second, derived], _| {
        !is_filter(first) && !is_filter(second) && is_filter(derived)
    });
}

/// Replaces `b = x` with `a = b` in a conjunction that also has `a = x` for a constant `a`.
pub fn by_constants(terms: &mut [Expr]) {
    shortcut(terms, &|_, [a, x, b]| {
        walk::is_constant(a)
            && !is_null(a)
            && !walk::is_constant(x)
            && !walk::is_constant(b)
            && Failure::of_all_parts(b) == Failure::Never
    });
}

/// Replaces `b = x` with `a = b` among the conditions of inner joins that also have `a = x`, if `x` reads
/// several of the `inputs`, and the other two read one each.
pub fn between_inputs(terms: &mut [Expr], inputs: &[Logical]) {
    let count = |value: &Expr| {
        inputs.iter().filter(|input| !walk::all_columns(value, &|id| !input.makes(id))).count()
    };
    let is_joining = |term: &Expr| count(term) > 1;
    shortcut(terms, &|[_, _, derived], [a, x, b]| {
        count(x) > 1 && count(a) == 1 && count(b) == 1 && is_joining(derived)
    });
}

/// Decides whether to replace a condition. It gets the conditions `a = x`, `b = x` and `a = b`, and then
/// the operands `a`, `x` and `b`.
type IsBetter<'f> = &'f dyn Fn([&Expr; 3], [&Expr; 3]) -> bool;

/// Replaces `b = x` with `a = b` in a conjunction that also has `a = x`, wherever that `is_better`.
fn shortcut(terms: &mut [Expr], is_better: IsBetter<'_>) {
    let derive = |first: &Expr, second: &Expr| {
        let (Expr::Call(one), Expr::Call(other)) = (first, second) else { return None };
        let (a, Comparison::Equal, x) =
            comparison(first).filter(|_| one.function == other.function)?
        else {
            return None;
        };
        let (b, _, y) = comparison(second)?;
        let operands = [(a, x, b, y), (a, x, y, b), (x, a, b, y), (x, a, y, b)];
        let (a, x, b, _) = operands.into_iter().find(|(_, x, _, y)| walk::same(x, y))?;
        let is_plain = Family::of_operator(&one.function)?.is_plainly_ordered()
            && one.function.arguments[0] == one.function.arguments[1];
        let equality = Expr::Call(Box::new(equality(&one.function, b.clone(), a.clone())));
        let is_safe = !walk::has_subplan(&equality)
            && Failure::of(&equality) <= Failure::Negligible
            && ![first, second].into_iter().any(walk::is_volatile);
        (is_plain && is_safe && is_better([first, second, &equality], [a, x, b]))
            .then_some(equality)
    };
    let compared = terms.len().min(COMPARED_MAX);
    for place in (0..compared).rev() {
        let mut others = (0..compared).filter(|other| *other != place);
        if let Some(equality) = others.find_map(|other| derive(&terms[other], &terms[place])) {
            terms[place] = equality;
        }
    }
}

fn column_in(operand: &Expr) -> Option<&Expr> {
    Some(super::selectivity::stripped(operand)).filter(|one| matches!(one, Expr::Column { .. }))
}

/// Finds a condition `column = value` among `terms`, where the value is the same for all rows.
pub fn among(terms: &[Expr], column: ColumnId) -> Option<Expr> {
    let is_column = |operand: &Expr| as_column(operand) == Some(column);
    let is_value = |operand: &Expr| {
        walk::all_columns(operand, &|_| false)
            && !walk::is_volatile(operand)
            && !walk::has_correlated_subplan(operand)
    };
    let found = terms.iter().find(|term| {
        matches!(comparison(term), Some((left, Comparison::Equal, right))
            if is_column(left) && is_value(right) || is_column(right) && is_value(left))
    });
    found.cloned()
}

/// Finds a condition `column = value` that holds for every output row of `node`. The value must be
/// the same for all rows. The search applies [`among`] to the filters in the tree.
pub fn within(node: &Logical, column: ColumnId) -> Option<Expr> {
    limits::check();
    match node {
        Logical::Table(table) => among(&table.filter, column).filter(|_| node.makes(column)),
        Logical::Filter { input, conditions } => among(conditions, column)
            .filter(|_| node.makes(column))
            .or_else(|| within(input, column)),
        Logical::Project { input, .. } | Logical::Barrier { input } => within(input, column),
        Logical::SetOperation(operation) => {
            among(&operation.partitions.as_ref()?.conditions, column).filter(|_| node.makes(column))
        }
        Logical::Join(join) => match join.kind {
            JoinKind::Inner => within(&join.left, column).or_else(|| within(&join.right, column)),
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                within(&join.left, column)
            }
            JoinKind::Right => within(&join.right, column),
            JoinKind::Full => None,
        },
        // No equality is known for other nodes. Returning `None` is always safe: the caller then
        // leaves the join condition as it is.
        _ => None,
    }
}
