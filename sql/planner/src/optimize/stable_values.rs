//! Computes the current value of an expression such as `now() - interval '1 hour'`, for use in
//! selectivity estimates.
//!
//! The value may be approximate, because the plan does not store it: each execution evaluates the
//! expression again. Computing the value must have no side effect, so only built-in functions are
//! called. An error just means that the value is unknown.

use std::borrow::Cow;
use std::cmp::Ordering;

use functions::{CastPath, EvalContext, FunctionBody, FunctionDef, Volatility, apply_cast};
use types::{Array, Datum, oid};

use super::selectivity::{is_alike, order_of};
use crate::expression::{Call, Expr};
use crate::logical::ColumnId;

/// Functions that have no side effect, although they may read the clock, a setting or the session's
/// role.
const SIDE_EFFECT_FREE: &[&str] = &[
    "clock_timestamp",
    "concat",
    "concat_ws",
    "current_setting",
    "current_user",
    "format",
    "session_user",
];

/// The limits on the arguments of a call.
const TEXT_BYTES_MAX: usize = 4 << 10;
const SCALE_MAX: u16 = 100;

pub fn present_value<'e>(
    expr: &'e Expr,
    parameters: &[Datum],
    context: &dyn EvalContext,
) -> Option<Cow<'e, Datum>> {
    match expr {
        Expr::Constant { value, .. } => Some(Cow::Borrowed(value)),
        other => Evaluator { parameters, column: &|_| None, context }.value(other).map(Cow::Owned),
    }
}

/// The value of `now()`: the start of the transaction.
pub fn now(context: &dyn EvalContext) -> Option<Datum> {
    const NOW: types::Oid = 1299;
    match functions::tables::function(NOW)?.body {
        FunctionBody::Scalar(function) => function(context, &[]).ok(),
        _ => None,
    }
}

pub struct Evaluator<'a> {
    pub parameters: &'a [Datum],
    /// The value of a column, if it is known.
    pub column: &'a dyn Fn(ColumnId) -> Option<Datum>,
    pub context: &'a dyn EvalContext,
}

impl Evaluator<'_> {
    pub fn value(&self, expr: &Expr) -> Option<Datum> {
        limits::check();
        let all = |list: &[Expr]| -> Option<Vec<Datum>> {
            list.iter().map(|item| self.value(item)).collect()
        };
        let boolean = |truth: Option<bool>| Some(truth.map_or(Datum::Null, Datum::Bool));
        match expr {
            Expr::Constant { value, .. } => Some(value.clone()),
            Expr::Column { index, .. } => (self.column)(*index),
            Expr::Parameter { number, .. } => self.parameters.get(*number).cloned(),
            Expr::Call(call) => match call.arguments.as_slice() {
                [left, right] => self.invoke(call, &[self.value(left)?, self.value(right)?]),
                arguments => self.invoke(call, &all(arguments)?),
            },
            Expr::Cast(cast) if is_built_in(&cast.path) => {
                let value = self.value(&cast.operand)?;
                apply_cast(self.context, &cast.path, &value, cast.ty.modifier, cast.explicit).ok()
            }
            Expr::Array { elements, element, nested: false } => {
                Some(Datum::Array(Array::from_elements(*element, all(elements)?).into()))
            }
            Expr::Coalesce { arguments, .. } => arguments
                .iter()
                .map(|argument| self.value(argument))
                .find(|value| !matches!(value, Some(Datum::Null)))
                .unwrap_or(Some(Datum::Null)),
            Expr::NullIf { left, right, .. } => {
                let (left, right) = (self.value(left)?, self.value(right)?);
                Some(if is_equal(&left, &right) == Some(true) { Datum::Null } else { left })
            }
            Expr::Extreme { greatest, arguments, .. } => {
                let wanted = if *greatest { Ordering::Greater } else { Ordering::Less };
                let present = all(arguments)?.into_iter().filter(|value| !value.is_null());
                let best =
                    present.reduce(|best, next| match order_of(&next, &best) == Some(wanted) {
                        true => next,
                        false => best,
                    });
                Some(best.unwrap_or(Datum::Null))
            }
            Expr::And(terms) | Expr::Or(terms) => {
                let truths = terms.iter().map(|term| self.truth(term));
                boolean(decided_by(matches!(expr, Expr::Or(_)), truths)?)
            }
            Expr::Not(operand) => boolean(self.truth(operand)?.map(|truth| !truth)),
            Expr::IsNull { operand, negated } => {
                boolean(Some(self.value(operand)?.is_null() != *negated))
            }
            Expr::BooleanTest { operand, value, negated } => {
                boolean(Some((self.truth(operand)? == *value) != *negated))
            }
            Expr::Distinct { left, right, negated, .. } => {
                let (left, right) = (self.value(left)?, self.value(right)?);
                let is_same = is_equal(&left, &right).unwrap_or(left.is_null() == right.is_null());
                boolean(Some(is_same == *negated))
            }
            Expr::InList { operand, list, negated, .. } => {
                let operand = self.value(operand)?;
                let truths = list.iter().map(|item| Some(is_equal(&operand, &self.value(item)?)));
                boolean(decided_by(true, truths)?.map(|is_found| is_found != *negated))
            }
            Expr::Case { branches, otherwise, .. } => {
                for (condition, result) in branches {
                    if self.truth(condition)? == Some(true) {
                        return self.value(result);
                    }
                }
                otherwise.as_ref().map_or(Some(Datum::Null), |result| self.value(result))
            }
            // Other expressions are not evaluated. Returning `None` is safe: the estimate falls back
            // to a default.
            _ => None,
        }
    }

    /// The value of a condition, with `Some(None)` for NULL.
    fn truth(&self, condition: &Expr) -> Option<Option<bool>> {
        let value = self.value(condition)?;
        Some((!value.is_null()).then_some(matches!(value, Datum::Bool(true))))
    }

    fn invoke(&self, call: &Call, arguments: &[Datum]) -> Option<Datum> {
        if !is_side_effect_free(call) || arguments.iter().any(is_large) {
            return None;
        }
        if call.function.strict && arguments.iter().any(Datum::is_null) {
            return Some(Datum::Null);
        }
        match call.function.body {
            FunctionBody::Scalar(function) => function(self.context, arguments).ok(),
            FunctionBody::TypedScalar(function) => {
                function(self.context, arguments, &call.argument_types, call.ty.oid).ok()
            }
            _ => None,
        }
    }
}

/// Whether a calculation with this value may take too long for an estimate.
fn is_large(value: &Datum) -> bool {
    matches!(value, Datum::Text(text) if text.len() > TEXT_BYTES_MAX)
        || matches!(value, Datum::Numeric(number) if number.as_parts().is_none_or(|parts| parts.1 > SCALE_MAX))
}

/// The result of `=`, which is `None` for a NULL operand.
fn is_equal(left: &Datum, right: &Datum) -> Option<bool> {
    (!left.is_null() && !right.is_null()).then(|| is_alike(left, right))
}

/// Combines truth values by OR if `deciding` is true, and otherwise by AND.
fn decided_by(
    deciding: bool,
    truths: impl Iterator<Item = Option<Option<bool>>>,
) -> Option<Option<bool>> {
    let mut result = Some(!deciding);
    for truth in truths {
        match truth? {
            Some(truth) if truth == deciding => return Some(Some(deciding)),
            Some(_) => {}
            None => result = None,
        }
    }
    Some(result)
}

/// Whether a call has no side effect. Being declared STABLE is not enough: `txid_current` assigns a
/// transaction id, and system functions may make RPCs.
fn is_side_effect_free(call: &Call) -> bool {
    let function: &FunctionDef = &call.function;
    function.oid < oid::FIRST_USER_OID
        && (function.volatility == Volatility::Immutable
            || SIDE_EFFECT_FREE.contains(&&*function.name)
            || function.volatility == Volatility::Stable && is_about_time(call))
}

pub fn is_about_time(call: &Call) -> bool {
    let is_time = |ty: &types::Oid| matches!(*ty, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    !call.function.name.starts_with("pg_")
        && (is_time(&call.ty.oid) || call.argument_types.iter().any(is_time))
}

/// Whether the cast runs no user-defined code, such as a domain's check.
fn is_built_in(path: &CastPath) -> bool {
    match path {
        CastPath::Relabel { .. } => true,
        CastPath::Function { .. } => path.user_defined_function().is_none(),
        CastPath::InputOutput { target, .. } => *target < oid::FIRST_USER_OID,
        CastPath::Array { element, .. } => is_built_in(element),
        CastPath::Domain { .. } => false,
    }
}
