//! Conversion of the operands of a comparison to one type.

use std::cmp::Ordering;

use functions::context::NoSession;
use functions::{apply_cast, input_output, invoke, tables};
use planner::expression::Expr;
use planner::families::{CONVERSIONS, Family, as_one_type, converted};
use planner::walk::type_of;
use types::{Datum, Oid, SqlType, oid};

fn samples(ty: Oid) -> Vec<Expr> {
    let texts: &[&str] = match Family::of(ty) {
        Family::Integer => &["-1", "0", "32767"],
        Family::Float => &["-0", "0", "0.1", "0.5", "NaN", "-Infinity"],
        Family::Text | Family::Padded => &["", "a", "a ", "a\t", "B"],
        Family::Single(oid::DATE) => &["2024-01-01", "2024-01-02", "infinity", "300000-01-01"],
        Family::Single(_) => &["2024-01-01", "2024-01-01 12:00", "-infinity", "infinity"],
    };
    let read = |text: &&str| Expr::Constant {
        value: input_output::input(&NoSession::default(), ty, text, -1).expect("a literal"),
        ty: SqlType::new(ty),
    };
    texts.iter().map(read).collect()
}

fn value(expr: &Expr) -> Datum {
    let session = NoSession::default();
    let result = match expr {
        Expr::Constant { value, .. } => Ok(value.clone()),
        Expr::Cast(cast) => apply_cast(&session, &cast.path, &value(&cast.operand), -1, false),
        Expr::Call(call) => {
            invoke(&call.function, &[value(&call.arguments[0])], &[], call.ty.oid, &session)
        }
        _ => unreachable!("a conversion is a cast or a call"),
    };
    result.expect("a conversion does not fail")
}

#[test]
fn converting_comparison_operands_to_one_type_preserves_the_result() {
    let mut checked = 0;
    for (name, wanted) in [("=", Ordering::Equal), ("<", Ordering::Less)] {
        for operator in tables::operators_named(name) {
            let mut listed = CONVERSIONS.iter().flat_map(|list| list.iter());
            if operator.left != oid::BPCHAR && !listed.any(|ty| *ty == operator.left) {
                continue;
            }
            let function = tables::function(operator.function).expect("its function");
            for left in samples(operator.left) {
                for right in samples(operator.right) {
                    let (a, b) = as_one_type(&left, &right).expect("a common type");
                    let order = Family::of(type_of(&a).oid).compare(&value(&a), &value(&b));
                    let operands = [value(&left), value(&right)];
                    let holds = invoke(function, &operands, &[], oid::BOOL, &NoSession::default());
                    assert!(
                        matches!(holds, Ok(Datum::Bool(holds)) if holds == (order == wanted)),
                        "{function:?} of {operands:?}"
                    );
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 500, "{checked}");
}

#[test]
fn comparison_operand_conversion_rejects_lossy_type_pairs() {
    for (from, to) in [
        (oid::INT8, oid::INT4),
        (oid::FLOAT8, oid::FLOAT4),
        (oid::TIMESTAMP, oid::DATE),
        (oid::TIMESTAMPTZ, oid::TIMESTAMP),
        (oid::VARCHAR, oid::BPCHAR),
        (oid::INT8, oid::FLOAT8),
    ] {
        assert!(converted(&samples(from)[0], to).is_none(), "{from} to {to}");
    }
}
