//! Proves that the conditions of a query imply the predicate of a partial index, so that the index
//! has an entry for every row that the query needs.
//!
//! `term` implies `condition` if `condition` is TRUE wherever `term` is TRUE; FALSE and NULL do not
//! matter. The rules are those of PostgreSQL's predicate prover (`predtest.c`). They use the
//! structure of AND, OR and lists, comparisons of one expression with constants, and the fact that
//! a strict operator which yields TRUE had no NULL operand. The prover is conservative: if it
//! misses an implication, the index is not used, but the result is still correct.

use std::cmp::Ordering;

use functions::TypeCatalog;
use types::{Datum, Oid, oid};

use super::selectivity::{Comparison, comparison, stripped};
use crate::expression::Expr;
use crate::families::{Family, is_composite};
use crate::walk::{same, type_of};

/// Whether `condition` is TRUE wherever all `terms` are.
pub fn implied(types: &dyn TypeCatalog, condition: &Expr, terms: &[&Expr]) -> bool {
    limits::check();
    match condition {
        Expr::Constant { value: Datum::Bool(true), .. } => return true,
        Expr::And(parts) => return parts.iter().all(|part| implied(types, part, terms)),
        _ => {}
    }
    terms.iter().any(|term| implies(types, term, condition))
        || matches!(condition, Expr::Or(arms) if arms.iter().any(|arm| implied(types, arm, terms)))
}

fn implies(types: &dyn TypeCatalog, term: &Expr, condition: &Expr) -> bool {
    limits::check();
    if same(term, condition) {
        return true;
    }
    match term {
        // A term that is never TRUE implies anything.
        Expr::Constant { value: Datum::Bool(false) | Datum::Null, .. } => true,
        Expr::And(parts) => implied(types, condition, &parts.iter().collect::<Vec<_>>()),
        Expr::Or(arms) => arms.iter().all(|arm| implied(types, condition, &[arm])),
        _ => match one_of(term) {
            Some((operand, values)) if !values.is_empty() => {
                let all =
                    values.iter().all(|value| fact_implies(&equal_to(operand, *value), condition));
                all || atom_implies(types, term, condition)
            }
            _ => atom_implies(types, term, condition),
        },
    }
}

fn atom_implies(types: &dyn TypeCatalog, term: &Expr, condition: &Expr) -> bool {
    let (about, outcomes) = outcomes(term);
    let (wanted, allowed) = self::outcomes(condition);
    if same(about, wanted) && outcomes & !allowed == 0 {
        return true;
    }
    match condition {
        Expr::IsNull { operand, negated: true } if !is_composite(types, operand) => {
            excludes_null(term, operand)
        }
        _ => fact(term).is_some_and(|fact| fact_implies(&fact, condition)),
    }
}

/// A condition that compares the expression `operand` with the constant `value`.
struct Fact<'e> {
    operand: &'e Expr,
    kind: Comparison,
    value: &'e Datum,
    ty: Oid,
}

fn equal_to<'e>(operand: &'e Expr, (value, ty): (&'e Datum, Oid)) -> Fact<'e> {
    Fact { operand, kind: Comparison::Equal, value, ty }
}

fn fact(expr: &Expr) -> Option<Fact<'_>> {
    let (left, kind, right) = comparison(expr)?;
    let (operand, kind, (value, ty)) = match (constant(left), constant(right)) {
        (None, Some(value)) => (stripped(left), kind, value),
        (Some(value), None) => (stripped(right), kind.swapped(), value),
        _ => return None,
    };
    comparable(type_of(operand).oid, ty).then_some(Fact { operand, kind, value, ty })
}

fn constant(expr: &Expr) -> Option<(&Datum, Oid)> {
    match stripped(expr) {
        Expr::Constant { value, .. } => Some((value, type_of(expr).oid)),
        _ => None,
    }
}

/// If the expression is `operand IN (…)` or `operand = ANY (…)` over constants, returns the operand
/// and the constants with their types.
fn one_of(expr: &Expr) -> Option<(&Expr, Vec<(&Datum, Oid)>)> {
    let (operand, values) = match expr {
        Expr::InList { operand, list, equal, negated: false } if is_named(equal.oid, "=") => {
            (operand, constants(list)?)
        }
        Expr::AnyAll { operand, array, function, all: false } if is_named(function.oid, "=") => {
            (operand, elements(array)?)
        }
        _ => return None,
    };
    let operand = stripped(operand);
    let own = type_of(operand).oid;
    values.iter().all(|(_, ty)| comparable(own, *ty)).then_some((operand, values))
}

/// If the expression is `operand NOT IN (…)` or `operand <> ALL (…)` over constants, returns the
/// operand and the constants with their types.
fn none_of(expr: &Expr) -> Option<(&Expr, Vec<(&Datum, Oid)>)> {
    let (operand, values) = match expr {
        Expr::InList { operand, list, equal, negated: true } if is_named(equal.oid, "=") => {
            (operand, constants(list)?)
        }
        Expr::AnyAll { operand, array, function, all: true } if is_named(function.oid, "<>") => {
            (operand, elements(array)?)
        }
        _ => return None,
    };
    Some((stripped(operand), values))
}

fn is_named(function: Oid, name: &str) -> bool {
    crate::explain::deparse::operator_name(function) == Some(name)
}

fn constants(list: &[Expr]) -> Option<Vec<(&Datum, Oid)>> {
    list.iter().map(constant).collect()
}

fn elements(array: &Expr) -> Option<Vec<(&Datum, Oid)>> {
    match stripped(array) {
        Expr::Constant { value: Datum::Array(array), .. } => {
            Some(array.elements.iter().map(|value| (value, array.element)).collect())
        }
        Expr::Array { elements, nested: false, .. } => constants(elements),
        _ => None,
    }
}

/// Whether both types are built in and belong to the same type family, so that their values compare
/// without conversion. Row types are excluded, because IS NULL tests a row's fields. A row can
/// therefore equal a constant and still satisfy IS NULL.
fn comparable(left: Oid, right: Oid) -> bool {
    Family::of(left) == Family::of(right) && left < oid::FIRST_USER_OID && left != oid::RECORD
}

/// Whether the comparison `fact` implies the condition.
fn fact_implies(fact: &Fact<'_>, condition: &Expr) -> bool {
    limits::check();
    if fact.value.is_null() {
        // The known condition `fact` is a comparison with NULL. It is never TRUE, so it implies any
        // condition.
        return true;
    }
    if let Some((operand, values)) = one_of(condition) {
        let holds = |value: &(&Datum, Oid)| compared(fact, operand, Comparison::Equal, *value);
        return values.iter().any(holds);
    }
    if let Some((operand, values)) = none_of(condition) {
        let differs = |value: &(&Datum, Oid)| compared(fact, operand, Comparison::NotEqual, *value);
        return !values.is_empty() && values.iter().all(differs);
    }
    match condition {
        Expr::And(parts) => parts.iter().all(|part| fact_implies(fact, part)),
        Expr::Or(arms) => arms.iter().any(|arm| fact_implies(fact, arm)),
        Expr::IsNull { operand, negated: true } => same(fact.operand, stripped(operand)),
        _ => self::fact(condition).is_some_and(|wanted| {
            compared(fact, wanted.operand, wanted.kind, (wanted.value, wanted.ty))
        }),
    }
}

/// Whether the known comparison `fact` implies the condition `operand <kind> value`, where `kind`
/// is a comparison operator and `value` is a constant.
fn compared(fact: &Fact<'_>, operand: &Expr, kind: Comparison, (value, ty): (&Datum, Oid)) -> bool {
    if value.is_null() || !same(fact.operand, operand) || !comparable(fact.ty, ty) {
        return false;
    }
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
    let order = Family::of(ty).compare(fact.value, value);
    match (fact.kind, kind) {
        (Equal, Equal) | (NotEqual, NotEqual) => order.is_eq(),
        (Equal, NotEqual) => order.is_ne(),
        (Equal | Less | LessOrEqual, LessOrEqual) => order.is_le(),
        (Equal | Greater | GreaterOrEqual, GreaterOrEqual) => order.is_ge(),
        (Equal | LessOrEqual, Less) | (LessOrEqual, NotEqual) => order == Ordering::Less,
        (Equal | GreaterOrEqual, Greater) | (GreaterOrEqual, NotEqual) => {
            order == Ordering::Greater
        }
        (Less, Less | NotEqual) => order.is_le(),
        (Greater, Greater | NotEqual) => order.is_ge(),
        _ => false,
    }
}

const IS_TRUE: u8 = 1;
const IS_FALSE: u8 = 2;
const IS_NULL: u8 = 4;

/// Returns the boolean expression that a condition tests, and a bit set of the values for which the
/// condition is true. For `x IS NOT FALSE`, these are `x` and {TRUE, NULL}.
fn outcomes(condition: &Expr) -> (&Expr, u8) {
    match condition {
        Expr::Not(operand) => (operand, IS_FALSE),
        Expr::BooleanTest { operand, value, negated } => {
            let tested = match value {
                Some(true) => IS_TRUE,
                Some(false) => IS_FALSE,
                None => IS_NULL,
            };
            (operand, if *negated { !tested & 7 } else { tested })
        }
        Expr::IsNull { operand, negated } if type_of(operand).oid == oid::BOOL => {
            (operand, if *negated { IS_TRUE | IS_FALSE } else { IS_NULL })
        }
        // `flag = true` is equivalent to `flag`; `flag = false` and `flag <> true` are equivalent
        // to `NOT flag`.
        _ => match fact(condition) {
            Some(Fact { operand, kind, value: Datum::Bool(value), .. })
                if matches!(kind, Comparison::Equal | Comparison::NotEqual) =>
            {
                let truth = *value == (kind == Comparison::Equal);
                (operand, if truth { IS_TRUE } else { IS_FALSE })
            }
            _ => (condition, IS_TRUE),
        },
    }
}

/// Whether the term can be TRUE only if `operand` is not NULL.
fn excludes_null(term: &Expr, operand: &Expr) -> bool {
    let (about, outcomes) = outcomes(term);
    if outcomes & IS_NULL == 0 && needs(about, operand) {
        return true;
    }
    match term {
        Expr::InList { operand: of, .. } => needs(of, operand),
        Expr::AnyAll { operand: of, function, all: false, .. } => {
            function.strict && needs(of, operand)
        }
        Expr::IsNull { operand: of, negated: true } => needs(of, operand),
        _ => none_of(term).is_some_and(|(of, values)| !values.is_empty() && needs(of, operand)),
    }
}

/// Whether `expr` is known to be NULL whenever `operand` is NULL.
fn needs(expr: &Expr, operand: &Expr) -> bool {
    let (expr, operand) = (stripped(expr), stripped(operand));
    if same(expr, operand) {
        return true;
    }
    match expr {
        Expr::Call(call) => {
            call.function.strict && call.arguments.iter().any(|argument| needs(argument, operand))
        }
        Expr::Cast(cast) => cast.path.is_strict() && needs(&cast.operand, operand),
        Expr::Not(inner) => needs(inner, operand),
        _ => false,
    }
}
