//! Proofs that one condition implies another, checked by evaluating both.

use functions::{BuiltinTypes, FunctionRef, tables};
use planner::expression::{Call, Expr};
use planner::optimize::implied::implied;
use planner::walk::type_of;
use types::{Datum, Oid, SqlType, oid};

const X: usize = 0;
const FLAG: usize = 1;

fn column(index: usize) -> Expr {
    Expr::Column { index, ty: SqlType::new(if index == X { oid::INT4 } else { oid::BOOL }) }
}

fn number(value: Option<i32>) -> Expr {
    Expr::Constant { value: value.map_or(Datum::Null, Datum::Int4), ty: SqlType::new(oid::INT4) }
}

fn function(name: &str, ty: Oid) -> FunctionRef {
    let named = tables::operators_named(name);
    let operator = named.iter().find(|operator| operator.left == ty && operator.right == ty);
    tables::function(operator.expect("an operator").function).expect("its function").into()
}

fn call(name: &str, left: Expr, right: Expr) -> Expr {
    let ty = type_of(&left).oid;
    Expr::Call(Box::new(Call {
        function: function(name, ty),
        arguments: vec![left, right],
        argument_types: vec![ty, ty],
        ty: SqlType::new(oid::BOOL),
        location: 0,
    }))
}

fn not(inner: Expr) -> Expr {
    Expr::Not(Box::new(inner))
}

fn null_test(operand: Expr, negated: bool) -> Expr {
    Expr::IsNull { operand: Box::new(operand), negated }
}

fn list(values: &[Option<i32>], negated: bool) -> Expr {
    let list: Vec<Expr> = values.iter().map(|value| number(*value)).collect();
    let equal = function("=", oid::INT4);
    Expr::InList { operand: Box::new(column(X)), list: list.into(), equal, negated }
}

fn any(name: &str, values: &[i32], all: bool) -> Expr {
    let elements = values.iter().map(|value| number(Some(*value))).collect();
    Expr::AnyAll {
        operand: Box::new(column(X)),
        array: Box::new(Expr::Array { elements, element: oid::INT4, nested: false }),
        function: function(name, oid::INT4),
        all,
    }
}

/// Builds the simple conditions for the tests: those that contain neither AND nor OR.
fn simple() -> Vec<Expr> {
    let mut found = Vec::new();
    for name in ["=", "<>", "<", "<=", ">", ">="] {
        for value in [None, Some(1), Some(2), Some(3)] {
            found.push(call(name, column(X), number(value)));
            found.push(call(name, number(value), column(X)));
        }
        for values in [&[][..], &[2], &[1, 3]] {
            found.extend([any(name, values, false), any(name, values, true)]);
        }
    }
    for values in [&[Some(1)][..], &[Some(1), Some(2)], &[Some(2), None], &[Some(1), Some(3)]] {
        found.extend([list(values, false), list(values, true)]);
    }
    let truth = |value| Expr::Constant { value: Datum::Bool(value), ty: SqlType::new(oid::BOOL) };
    for operand in [column(FLAG), call("<", column(X), number(Some(2)))] {
        for value in [Some(true), Some(false), None] {
            for negated in [false, true] {
                let operand = Box::new(operand.clone());
                found.push(Expr::BooleanTest { operand, value, negated });
            }
        }
        for value in [true, false] {
            found.push(call("=", operand.clone(), truth(value)));
            found.push(call("<>", operand.clone(), truth(value)));
            found.push(null_test(operand.clone(), value));
        }
        found.extend([operand.clone(), not(operand)]);
    }
    found.extend([null_test(column(X), false), null_test(column(X), true)]);
    found.extend([truth(true), truth(false)]);
    found
}

fn text(expr: &Expr) -> String {
    planner::explain::deparse::expression(expr, &["x".to_owned(), "flag".to_owned()])
}

fn value(expr: &Expr, row: [Option<i32>; 2]) -> Option<i32> {
    let of = |expr: &Expr| value(expr, row);
    let as_bool = |value: Option<bool>| value.map(i32::from);
    let compare = |name: &str, left: Option<i32>, right: Option<i32>| {
        let (left, right) = (left?, right?);
        Some(match name {
            "=" => left == right,
            "<>" => left != right,
            "<" => left < right,
            "<=" => left <= right,
            ">" => left > right,
            _ => left >= right,
        })
    };
    // Three-valued OR of the results, or AND if `all` is set.
    let over = |results: Vec<Option<bool>>, all: bool| {
        if results.contains(&Some(!all)) {
            Some(!all)
        } else if results.contains(&None) {
            None
        } else {
            Some(all)
        }
    };
    match expr {
        Expr::Constant { value, .. } => match value {
            Datum::Int4(value) => Some(*value),
            Datum::Bool(value) => Some(i32::from(*value)),
            _ => None,
        },
        Expr::Column { index, .. } => row[*index],
        Expr::Call(call) => {
            let name = planner::explain::deparse::operator_name(call.function.oid);
            let [left, right] = [0, 1].map(|at| of(&call.arguments[at]));
            as_bool(compare(name.expect("an operator"), left, right))
        }
        Expr::And(parts) | Expr::Or(parts) => {
            let parts = parts.iter().map(|part| of(part).map(|value| value == 1)).collect();
            as_bool(over(parts, matches!(expr, Expr::And(_))))
        }
        Expr::Not(inner) => of(inner).map(|value| 1 - value),
        Expr::IsNull { operand, negated } => Some(i32::from(of(operand).is_none() != *negated)),
        Expr::BooleanTest { operand, value, negated } => {
            let is = of(operand) == value.map(i32::from);
            Some(i32::from(is != *negated))
        }
        Expr::InList { operand, list, negated, .. } => {
            let operand = of(operand);
            let results = list.iter().map(|item| compare("=", operand, of(item))).collect();
            as_bool(over(results, false).map(|found| found != *negated))
        }
        Expr::AnyAll { operand, array, function, all } => {
            let Expr::Array { elements, .. } = &**array else { unreachable!() };
            let name = planner::explain::deparse::operator_name(function.oid);
            let name = name.expect("an operator");
            let operand = of(operand);
            let results = elements.iter().map(|item| compare(name, operand, of(item)));
            as_bool(over(results.collect(), *all))
        }
        other => unreachable!("no test makes {}", text(other)),
    }
}

/// Whether `condition` is TRUE for every test row for which `term` is TRUE, checked by
/// evaluating both.
fn holds(term: &Expr, condition: &Expr) -> bool {
    let numbers = [None, Some(0), Some(1), Some(2), Some(3), Some(4)];
    let flags = [None, Some(0), Some(1)];
    numbers
        .iter()
        .flat_map(|x| flags.map(|flag| [*x, flag]))
        .all(|row| value(term, row) != Some(1) || value(condition, row) == Some(1))
}

fn check(term: &Expr, condition: &Expr) -> bool {
    let proven = implied(&BuiltinTypes, condition, &[term]);
    assert!(!proven || holds(term, condition), "{} does not imply {}", text(term), text(condition));
    proven
}

#[test]
fn predicate_prover_proves_only_true_implications_of_simple_conditions() {
    // Leave out conditions that are always or never true, because the planner never passes them
    // to the implication prover.
    let always = call("=", number(Some(1)), number(Some(1)));
    let never = not(always.clone());
    let mut simple = simple();
    simple.retain(|one| !holds(one, &never) && !holds(&always, one));
    let pairs = simple.iter().flat_map(|term| simple.iter().map(move |other| (term, other)));
    let proven = pairs.filter(|(term, condition)| check(term, condition)).count();
    // Check that the prover finds at least 750 of the roughly 2,000 implications that hold. It
    // misses implications in which IS TRUE or a similar test is applied to a comparison. It
    // also misses those with quantifiers other than `= ANY` and `<> ALL`.
    assert!(proven >= 750, "{proven} proven");
}

/// Each compound condition joins two simple conditions with AND or OR.
#[test]
fn predicate_prover_is_sound_for_compound_conditions() {
    let simple: Vec<Expr> = simple().into_iter().step_by(3).collect();
    for first in &simple {
        for second in &simple {
            let pair = vec![first.clone(), second.clone()];
            for combined in [Expr::And(pair.clone()), Expr::Or(pair)] {
                for third in simple.iter().step_by(2) {
                    check(&combined, third);
                    check(third, &combined);
                }
            }
        }
    }
}

#[test]
fn predicate_prover_proves_typical_partial_index_predicates() {
    let x = |name: &str, value| call(name, column(X), number(Some(value)));
    let present = null_test(column(X), true);
    let proven = [
        (x("=", 3), x(">", 1)),
        (x(">", 2), x(">=", 2)),
        (x("<", 2), x("<>", 2)),
        (x("=", 1), present.clone()),
        (list(&[Some(1), Some(2)], false), x("<", 3)),
        (x("=", 2), list(&[Some(1), Some(2)], false)),
        (any("=", &[1, 2], false), list(&[Some(2), Some(1)], false)),
        (Expr::And(vec![x(">", 1), column(FLAG)]), column(FLAG)),
        (Expr::Or(vec![x("=", 1), x("=", 2)]), x("<=", 2)),
        (column(FLAG), Expr::Or(vec![x("=", 1), column(FLAG)])),
        (not(column(FLAG)), null_test(column(FLAG), true)),
    ];
    for (term, condition) in &proven {
        assert!(check(term, condition), "{} implies {}", text(term), text(condition));
    }
    let not_proven = [
        (x(">", 1), x(">", 2)),
        (column(FLAG), present),
        (x("<", 3), null_test(column(FLAG), true)),
    ];
    for (term, condition) in &not_proven {
        assert!(!check(term, condition), "{} does not imply {}", text(term), text(condition));
    }
}
