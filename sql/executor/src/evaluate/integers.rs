//! Fast path for `integer` and `bigint` arithmetic, which creates no `Datum` for intermediate
//! results.
//!
//! It applies only if the operands have no side effects. On NULL or on an error such as overflow,
//! evaluation falls back to the built-in functions.

use planner::expression::{Call, Expr};
use types::{Datum, Oid};

/// The maximum depth of an expression for the integer fast path. The limit bounds the stack use,
/// and the work that is repeated if the fast path has to give up.
const DEPTH_MAX: u32 = 6;
/// The `pg_proc` OIDs of `abs(integer)` and `length(text)`.
const INT4_ABS: Oid = 1397;
const TEXT_LENGTH: Oid = 1317;

#[derive(Clone, Copy)]
pub enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// Maps a `pg_proc` OID to its operation, and to whether the result is a `bigint`.
#[inline]
pub fn operation_of(function: Oid) -> Option<(Operation, bool)> {
    let operation = match function {
        177 | 463 | 1274 | 1278 => Operation::Add,
        181 | 464 | 1275 | 1279 => Operation::Subtract,
        141 | 465 | 1276 | 1280 => Operation::Multiply,
        154 | 466 | 1277 | 1281 => Operation::Divide,
        156 | 945 => Operation::Remainder,
        _ => return None,
    };
    Some((operation, function > 181))
}

#[inline]
pub(super) fn evaluate(call: &Call, row: &[Datum], parameters: &[Datum]) -> Option<Datum> {
    let (_, is_wide) = operation_of(call.function.oid)?;
    let value = result(call, row, parameters, 0)?;
    Some(if is_wide { Datum::Int8(value) } else { Datum::Int4(value as i32) })
}

/// The value of `expression`, if it is arithmetic over constants and `parameters` to which the fast
/// path applies.
#[inline]
pub fn evaluate_integer(expression: &Expr, parameters: &[Datum]) -> Option<i64> {
    let Expr::Call(call) = expression else { return None };
    result(call, &[], parameters, 0)
}

fn result(call: &Call, row: &[Datum], parameters: &[Datum], depth: u32) -> Option<i64> {
    let (operation, is_wide) = operation_of(call.function.oid)?;
    let [left, right] = call.arguments.as_slice() else { return None };
    let value = |expression| operand(expression, row, parameters, depth);
    apply(operation, is_wide, value(left)?, value(right)?)
}

/// The value of an integer expression to which the fast path applies, at the given `depth` of nesting.
#[inline]
pub(super) fn operand(
    expression: &Expr,
    row: &[Datum],
    parameters: &[Datum],
    depth: u32,
) -> Option<i64> {
    let value = match expression {
        Expr::Constant { value, .. } => value,
        Expr::Column { index, .. } => row.get(*index)?,
        Expr::Parameter { number, .. } => parameters.get(*number)?,
        _ if depth < DEPTH_MAX => return computed(expression, row, parameters, depth + 1),
        _ => return None,
    };
    match *value {
        Datum::Int4(value) => Some(i64::from(value)),
        Datum::Int8(value) => Some(value),
        _ => None,
    }
}

fn computed(expression: &Expr, row: &[Datum], parameters: &[Datum], depth: u32) -> Option<i64> {
    let value = |expression| operand(expression, row, parameters, depth);
    match expression {
        Expr::Call(call) => match (call.function.oid, call.arguments.as_slice()) {
            (INT4_ABS, [only]) => i32::try_from(value(only)?).ok()?.checked_abs().map(i64::from),
            (TEXT_LENGTH, [Expr::Column { index, .. }]) => match row.get(*index)? {
                Datum::Text(text) => i64::try_from(text.chars().count()).ok(),
                _ => None,
            },
            _ => result(call, row, parameters, depth),
        },
        Expr::Coalesce { arguments, .. } => value(arguments.first()?),
        Expr::Extreme { greatest, arguments, .. } => {
            let [first, second] = arguments.as_slice() else { return None };
            let (first, second) = (value(first)?, value(second)?);
            Some(if *greatest { first.max(second) } else { first.min(second) })
        }
        // The general evaluator computes any other expression.
        _ => None,
    }
}

pub fn apply(operation: Operation, is_wide: bool, left: i64, right: i64) -> Option<i64> {
    let value = match operation {
        Operation::Add => left.checked_add(right),
        Operation::Subtract => left.checked_sub(right),
        Operation::Multiply => left.checked_mul(right),
        Operation::Divide => left.checked_div(right),
        Operation::Remainder => left.checked_rem(right),
    };
    value.filter(|value| is_wide || i32::try_from(*value).is_ok())
}
