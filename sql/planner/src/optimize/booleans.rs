//! Normalizes the boolean structure of conditions, so that indexes, partitions and joins see the
//! comparisons inside it.
//!
//! NOT moves through AND and OR by De Morgan's laws, and `(a = 1) = true` becomes `a = 1`. Each
//! rewrite is exact in three-valued logic, and keeps the order in which operands are evaluated.

use types::Datum;

use super::selectivity::{Comparison, comparison};
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::walk;

/// Normalizes each term of a conjunction. A term that becomes an AND is replaced by its operands.
pub fn normalize_terms(terms: &mut Vec<Expr>) {
    if !terms.iter().any(needs_rewrite) {
        return;
    }
    for term in std::mem::take(terms) {
        walk::conjuncts(normalized(term), terms);
    }
}

/// Whether [`normalized`] would change the condition.
fn needs_rewrite(condition: &Expr) -> bool {
    limits::check();
    match condition {
        Expr::And(terms) | Expr::Or(terms) => terms.iter().any(needs_rewrite),
        Expr::Not(operand) => absorbs_negation(operand) || needs_rewrite(operand),
        other => compared_with_truth(other).is_some(),
    }
}

pub fn normalized(condition: Expr) -> Expr {
    limits::check();
    let truth_test = compared_with_truth(&condition);
    match (condition, truth_test) {
        (Expr::And(terms), _) => and(terms.into_iter().map(normalized)),
        (Expr::Or(terms), _) => or(terms.into_iter().map(normalized)),
        (Expr::Not(operand), _) => negated(normalized(*operand)),
        (Expr::Call(mut call), Some((position, holds))) => {
            let operand = normalized(call.arguments.swap_remove(position));
            if holds { operand } else { negated(operand) }
        }
        (other, _) => other,
    }
}

/// Whether [`negated`] does more than put NOT in front of the condition.
fn absorbs_negation(condition: &Expr) -> bool {
    matches!(
        condition,
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::InList { negated: true, .. }
    )
}

/// The negation of a normalized condition. `NOT (a IS NULL)` is not rewritten to `a IS NOT NULL`,
/// because the two differ if `a` is a row value.
fn negated(condition: Expr) -> Expr {
    limits::check();
    match condition {
        Expr::And(terms) => or(terms.into_iter().map(negated)),
        Expr::Or(terms) => and(terms.into_iter().map(negated)),
        Expr::Not(operand) => *operand,
        Expr::InList { operand, list, equal, negated: true } => {
            Expr::InList { operand, list, equal, negated: false }
        }
        other => Expr::Not(Box::new(other)),
    }
}

fn and(terms: impl Iterator<Item = Expr>) -> Expr {
    let flat = terms.flat_map(|term| if let Expr::And(parts) = term { parts } else { vec![term] });
    Expr::And(flat.collect())
}

fn or(terms: impl Iterator<Item = Expr>) -> Expr {
    let flat = terms.flat_map(|term| if let Expr::Or(parts) = term { parts } else { vec![term] });
    Expr::Or(flat.collect())
}

/// Matches a comparison of a boolean expression with TRUE or FALSE, by `=` or `<>`. An example is
/// `(a < b) = true`. Returns the position of the expression among the operands (0 or 1), and a
/// flag. The flag is true if the whole comparison is equivalent to the expression, and false if it
/// is equivalent to the expression's negation.
fn compared_with_truth(condition: &Expr) -> Option<(usize, bool)> {
    let (left, kind, right) = comparison(condition)?;
    let (position, operand, truth) = match (left, right) {
        (operand, Expr::Constant { value: Datum::Bool(truth), .. }) => (0, operand, *truth),
        (Expr::Constant { value: Datum::Bool(truth), .. }, operand) => (1, operand, *truth),
        _ => return None,
    };
    (matches!(kind, Comparison::Equal | Comparison::NotEqual) && is_predicate(operand))
        .then_some((position, truth == (kind == Comparison::Equal)))
}

/// Whether a boolean expression is a predicate, such as a comparison. `predicate = true` is
/// simplified to `predicate`. A plain boolean column does not count, because `flag = true` is
/// already the form that indexes, partitions and statistics use.
fn is_predicate(value: &Expr) -> bool {
    matches!(value, Expr::Call(call) if operator_name(call.function.oid).is_some())
        || matches!(
            value,
            Expr::And(_)
                | Expr::Or(_)
                | Expr::Not(_)
                | Expr::IsNull { .. }
                | Expr::BooleanTest { .. }
                | Expr::InList { .. }
                | Expr::AnyAll { .. }
                | Expr::RowCompare { .. }
                | Expr::SubPlan(_)
        )
}
