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

use super::selectivity::order_of;
use crate::expression::{Call, Expr};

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

pub fn present_value<'e>(
    expr: &'e Expr,
    parameters: &[Datum],
    context: &dyn EvalContext,
) -> Option<Cow<'e, Datum>> {
    match expr {
        Expr::Constant { value, .. } => Some(Cow::Borrowed(value)),
        other => evaluate(other, parameters, context).map(Cow::Owned),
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

fn evaluate(expr: &Expr, parameters: &[Datum], context: &dyn EvalContext) -> Option<Datum> {
    limits::check();
    let all = |list: &[Expr]| -> Option<Vec<Datum>> {
        list.iter().map(|item| evaluate(item, parameters, context)).collect()
    };
    match expr {
        Expr::Constant { value, .. } => Some(value.clone()),
        Expr::Parameter { number, .. } => parameters.get(*number).cloned(),
        Expr::Call(call) => {
            let arguments = all(&call.arguments)?;
            is_side_effect_free(call).then(|| invoke(call, &arguments, context))?
        }
        Expr::Cast(cast) if is_built_in(&cast.path) => {
            let value = evaluate(&cast.operand, parameters, context)?;
            apply_cast(context, &cast.path, &value, cast.ty.modifier, cast.explicit).ok()
        }
        Expr::Array { elements, element, nested: false } => {
            Some(Datum::Array(Array::from_elements(*element, all(elements)?).into()))
        }
        Expr::Coalesce { arguments, .. } => arguments
            .iter()
            .map(|argument| evaluate(argument, parameters, context))
            .find(|value| !matches!(value, Some(Datum::Null)))?,
        Expr::NullIf { left, right, .. } => {
            let (left, right) =
                (evaluate(left, parameters, context)?, evaluate(right, parameters, context)?);
            Some(if crate::walk::same_datum(&left, &right) { Datum::Null } else { left })
        }
        Expr::Extreme { greatest, arguments, .. } => {
            let wanted = if *greatest { Ordering::Greater } else { Ordering::Less };
            let present = all(arguments)?.into_iter().filter(|value| !value.is_null());
            present.reduce(|best, next| match order_of(&next, &best) == Some(wanted) {
                true => next,
                false => best,
            })
        }
        // Other expressions are not evaluated. Returning `None` is safe: the estimate falls back to
        // a default.
        _ => None,
    }
}

fn invoke(call: &Call, arguments: &[Datum], context: &dyn EvalContext) -> Option<Datum> {
    if call.function.strict && arguments.iter().any(Datum::is_null) {
        return Some(Datum::Null);
    }
    match call.function.body {
        FunctionBody::Scalar(function) => function(context, arguments).ok(),
        FunctionBody::TypedScalar(function) => {
            function(context, arguments, &call.argument_types, call.ty.oid).ok()
        }
        _ => None,
    }
}

/// Whether a call has no side effect. Being declared STABLE is not enough: `txid_current` assigns a
/// transaction id, and system functions may make RPCs.
fn is_side_effect_free(call: &Call) -> bool {
    let function: &FunctionDef = &call.function;
    let is_time = |ty: &types::Oid| matches!(*ty, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    let is_about_time = || {
        !function.name.starts_with("pg_")
            && (is_time(&call.ty.oid) || call.argument_types.iter().any(is_time))
    };
    function.oid < oid::FIRST_USER_OID
        && (function.volatility == Volatility::Immutable
            || SIDE_EFFECT_FREE.contains(&&*function.name)
            || function.volatility == Volatility::Stable && is_about_time())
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
