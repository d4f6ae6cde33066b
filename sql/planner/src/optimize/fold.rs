//! Constant folding: evaluates immutable functions whose arguments are constants, and simplifies
//! boolean expressions that contain TRUE, FALSE or NULL.

pub mod invariants;

use std::cmp::Ordering;

use functions::{EvalContext, FunctionBody, FunctionKind, FunctionRef, Volatility, apply_cast};
use types::compare::compare_as;
use types::{Datum, SqlType, oid};

use crate::expression::{Call, Cast, ExecParameter, Expr};
use crate::walk::{
    children_mut, has_subplan, is_constant, is_volatile, replace, same_datum, type_of,
};

pub(super) fn boolean(value: Option<bool>) -> Expr {
    Expr::Constant { value: value.map_or(Datum::Null, Datum::Bool), ty: SqlType::new(oid::BOOL) }
}

/// Returns the value of a boolean constant, with `Some(None)` for NULL. Returns `None` for any
/// other expression.
pub fn truth(expr: &Expr) -> Option<Option<bool>> {
    match expr {
        Expr::Constant { value: Datum::Bool(value), .. } => Some(Some(*value)),
        Expr::Constant { value: Datum::Null, .. } => Some(None),
        _ => None,
    }
}

/// Folds constant subexpressions, from the bottom up. An expression that raises an error is left
/// unfolded, so that it fails only if it is executed.
pub fn fold(expr: &mut Expr, context: &dyn EvalContext) {
    match expr {
        Expr::Constant { .. }
        | Expr::Column { .. }
        | Expr::Parameter { .. }
        | Expr::ExecParameter { .. } => return,
        _ => children_mut(expr, &mut |child| fold(child, context)),
    }
    let folded = match expr {
        Expr::Call(call) => fold_call(call, context),
        Expr::Cast(cast) => fold_cast(cast, context),
        Expr::And(terms) => logic(terms, true),
        Expr::Or(terms) => logic(terms, false),
        Expr::Not(operand) => match &mut **operand {
            Expr::Not(inner) => Some(std::mem::replace(&mut **inner, boolean(None))),
            inner => truth(inner).map(|value| boolean(value.map(|value| !value))),
        },
        Expr::IsNull { operand, negated } => match &**operand {
            // Do not fold IS NULL on a constant row here, because it tests the row's fields, not
            // the row itself.
            Expr::Constant { value: Datum::Record(_), .. } => None,
            Expr::Constant { value, .. } => Some(boolean(Some(value.is_null() != *negated))),
            _ => None,
        },
        Expr::BooleanTest { operand, value, negated } => {
            truth(operand).map(|known| boolean(Some((known == *value) != *negated)))
        }
        Expr::Case { branches, otherwise, ty } => {
            branches.retain(|branch| !matches!(truth(&branch.0), Some(Some(false) | None)));
            match branches.first() {
                Some((condition, result)) if truth(condition) == Some(Some(true)) => {
                    Some(result.clone())
                }
                None => Some(match otherwise {
                    Some(otherwise) => (**otherwise).clone(),
                    None => Expr::Constant { value: Datum::Null, ty: *ty },
                }),
                _ => None,
            }
        }
        Expr::Coalesce { arguments, ty } => {
            arguments
                .retain(|argument| !matches!(argument, Expr::Constant { value: Datum::Null, .. }));
            match arguments.first() {
                None => Some(Expr::Constant { value: Datum::Null, ty: *ty }),
                Some(first) if is_constant(first) || arguments.len() == 1 => Some(first.clone()),
                _ => None,
            }
        }
        Expr::InList { operand, list, equal, negated } => {
            fold_in_list(operand, list, equal, context)
                .map(|found| boolean(found.map(|found| found != *negated)))
        }
        Expr::Distinct { left, right, equal, negated } => {
            fold_distinct(left, right, equal, context)
                .map(|differs| boolean(Some(differs != *negated)))
        }
        Expr::NullIf { left, ty, .. } if is_null(left) => {
            Some(Expr::Constant { value: Datum::Null, ty: *ty })
        }
        Expr::NullIf { left, right, equal, ty }
            if is_null(right) && equal.strict && type_of(left) == *ty =>
        {
            Some((**left).clone())
        }
        Expr::NullIf { left, right, equal, ty } => match fold_equality(left, right, equal, context)
        {
            Some(Some(true)) => Some(Expr::Constant { value: Datum::Null, ty: *ty }),
            Some(_) if type_of(left) == *ty => Some((**left).clone()),
            _ => None,
        },
        Expr::Extreme { greatest, arguments, ty } => fold_extreme(*greatest, arguments, *ty),
        Expr::Array { elements, element, nested: false } if elements.iter().all(is_constant) => {
            let ty =
                type_of(&Expr::Array { elements: Vec::new(), element: *element, nested: false });
            (ty.oid != 0).then(|| {
                let values = elements
                    .iter()
                    .map(|item| match item {
                        Expr::Constant { value, .. } => value.clone(),
                        _ => Datum::Null,
                    })
                    .collect();
                let array = types::Array::from_elements(*element, values);
                Expr::Constant { value: Datum::Array(array.into()), ty }
            })
        }
        Expr::Let { slot, value, body } => between(*slot, value, body),
        _ => None,
    };
    if let Some(folded) = folded {
        *expr = folded;
        if let Expr::And(_) | Expr::Or(_) = expr {
            fold(expr, context);
        }
    }
    compare_as_dates(expr);
}

pub(super) fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Constant { value: Datum::Null, .. })
}

/// Builds `left = right` with the equality function of an IN list or of IS DISTINCT FROM.
pub(super) fn equality(equal: &FunctionRef, left: Expr, right: Expr) -> Call {
    Call {
        function: equal.clone(),
        argument_types: vec![type_of(&left).oid, type_of(&right).oid],
        arguments: vec![left, right],
        ty: SqlType::new(oid::BOOL),
        location: 0,
    }
}

/// The value of `left = right`, if both are constants.
fn fold_equality(
    left: &Expr,
    right: &Expr,
    equal: &FunctionRef,
    context: &dyn EvalContext,
) -> Option<Option<bool>> {
    let call = (is_constant(left) && is_constant(right))
        .then(|| equality(equal, left.clone(), right.clone()))?;
    truth(&fold_call(&call, context)?)
}

/// The value of `operand IN (list)`, if its constants decide it.
fn fold_in_list(
    operand: &Expr,
    list: &[Expr],
    equal: &FunctionRef,
    context: &dyn EvalContext,
) -> Option<Option<bool>> {
    let Expr::Constant { value, .. } = operand else { return None };
    if value.is_null() {
        return Some(None);
    }
    let (mut result, mut is_known) = (Some(false), true);
    for item in list {
        let is_same =
            matches!(item, Expr::Constant { value: other, .. } if same_datum(value, other));
        match if is_same { Some(Some(true)) } else { fold_equality(operand, item, equal, context) }
        {
            Some(Some(true)) => return Some(Some(true)),
            Some(Some(false)) => {}
            Some(None) => result = None,
            None => is_known = false,
        }
    }
    is_known.then_some(result)
}

/// The value of `left IS DISTINCT FROM right`, if both are constants.
fn fold_distinct(
    left: &Expr,
    right: &Expr,
    equal: &FunctionRef,
    context: &dyn EvalContext,
) -> Option<bool> {
    if is_constant(left) && is_constant(right) && (is_null(left) || is_null(right)) {
        return Some(is_null(left) != is_null(right));
    }
    fold_equality(left, right, equal, context)?.map(|is_equal| !is_equal)
}

/// The value of GREATEST or LEAST of constants. Of equal values, such as 1.0 and 1.00, it is the first.
fn fold_extreme(greatest: bool, arguments: &[Expr], ty: SqlType) -> Option<Expr> {
    let wanted = if greatest { Ordering::Greater } else { Ordering::Less };
    let mut best = &Datum::Null;
    for argument in arguments.iter().filter(|argument| !is_null(argument)) {
        let Expr::Constant { value, .. } = argument else { return None };
        if best.is_null() || compare_as(ty.oid, value, best) == wanted {
            best = value;
        }
    }
    Some(Expr::Constant { value: best.clone(), ty })
}

fn fold_call(call: &Call, context: &dyn EvalContext) -> Option<Expr> {
    let all_constant = call.arguments.iter().all(is_constant);
    let strict_null = call.function.strict
        && call
            .arguments
            .iter()
            .any(|argument| matches!(argument, Expr::Constant { value: Datum::Null, .. }));
    if call.function.kind != FunctionKind::Scalar
        || call.function.volatility == Volatility::Volatile
    {
        None
    } else if strict_null {
        Some(Expr::Constant { value: Datum::Null, ty: call.ty })
    } else if all_constant && call.function.volatility == Volatility::Immutable {
        let values: Vec<Datum> = call
            .arguments
            .iter()
            .map(|argument| match argument {
                Expr::Constant { value, .. } => value.clone(),
                _ => Datum::Null,
            })
            .collect();
        let result = match call.function.body {
            FunctionBody::Scalar(function) => function(context, &values).ok(),
            FunctionBody::TypedScalar(function) => {
                function(context, &values, &call.argument_types, call.ty.oid).ok()
            }
            _ => None,
        };
        result.map(|value| Expr::Constant { value, ty: call.ty })
    } else {
        None
    }
}

fn fold_cast(cast: &Cast, context: &dyn EvalContext) -> Option<Expr> {
    let Expr::Constant { value, .. } = &cast.operand else { return None };
    let immutable = match cast.path.user_defined_function() {
        Some(function) => function.volatility == Volatility::Immutable,
        None => match cast.path {
            // No setting changes the text of an exact number.
            functions::CastPath::InputOutput { source, .. } => {
                cast.ty.oid == oid::TEXT
                    && matches!(source, oid::INT2 | oid::INT4 | oid::INT8 | oid::NUMERIC)
            }
            _ => true,
        },
    };
    let from_literal =
        matches!(cast.path, functions::CastPath::InputOutput { source: oid::UNKNOWN, .. });
    (immutable || from_literal || value.is_null() && cast.path.is_strict())
        .then(|| apply_cast(context, &cast.path, value, cast.ty.modifier, cast.explicit).ok())
        .flatten()
        .map(|value| Expr::Constant { value, ty: cast.ty })
}

/// Expands `value BETWEEN low AND high` to two plain comparisons, which indexes and estimates can
/// use. `body` holds the two comparisons, and refers to `value` through the parameter `slot`.
fn between(slot: ExecParameter, value: &Expr, body: &Expr) -> Option<Expr> {
    let (Expr::And(sides) | Expr::Or(sides)) = body else { return None };
    let is_comparison = |side: &Expr| {
        is_null(side) || matches!(side, Expr::Call(call) if call.arguments.len() == 2)
    };
    if sides.len() != 2
        || !sides.iter().all(is_comparison)
        || is_volatile(value)
        || has_subplan(value)
    {
        return None;
    }
    let mut plain = body.clone();
    replace(&mut plain, &mut |part| match part {
        Expr::ExecParameter { id, .. } if *id == slot => Some(value.clone()),
        _ => None,
    });
    Some(plain)
}

/// Turns a comparison between a date and a constant timestamp at midnight into a comparison of two
/// dates, which is cheaper and can use an index. A date converts to the timestamp of its midnight,
/// so all six comparison operators keep their meaning.
fn compare_as_dates(expr: &mut Expr) {
    const DAY: i64 = 86_400_000_000;
    let Expr::Call(call) = expr else {
        return;
    };
    // Maps each (date, timestamp) comparison function to its (date, date) counterpart.
    let dates: types::Oid = match call.function.oid {
        2338 => 1087,
        2339 => 1088,
        2340 => 1086,
        2341 => 1089,
        2342 => 1090,
        2343 => 1091,
        _ => return,
    };
    let [_, Expr::Constant { value: Datum::Timestamp(micros), .. }] = call.arguments.as_slice()
    else {
        return;
    };
    let finite = *micros != i64::MIN && *micros != i64::MAX;
    let (Ok(day), Some(function), true) = (
        i32::try_from(micros / DAY),
        functions::tables::function(dates),
        finite && micros % DAY == 0,
    ) else {
        return;
    };
    call.function = function.into();
    call.argument_types = vec![oid::DATE, oid::DATE];
    call.arguments[1] = Expr::Constant { value: Datum::Date(day), ty: SqlType::new(oid::DATE) };
}

/// Simplifies an AND or OR. Flattens nested operations of the same kind, and drops TRUE from an AND
/// and FALSE from an OR. An AND that contains FALSE becomes FALSE, and an OR that contains TRUE
/// becomes TRUE.
pub(super) fn logic(terms: &mut Vec<Expr>, is_and: bool) -> Option<Expr> {
    let nested = |term: &Expr| match term {
        Expr::And(_) => is_and,
        Expr::Or(_) => !is_and,
        _ => false,
    };
    if terms.iter().any(nested) {
        let mut flat = Vec::with_capacity(terms.len() + 4);
        for term in terms.drain(..) {
            match term {
                Expr::And(inner) if is_and => flat.extend(inner),
                Expr::Or(inner) if !is_and => flat.extend(inner),
                other => flat.push(other),
            }
        }
        *terms = flat;
    }
    if terms.iter().any(|term| truth(term) == Some(Some(!is_and))) {
        return Some(boolean(Some(!is_and)));
    }
    terms.retain(|term| truth(term) != Some(Some(is_and)));
    match terms.len() {
        0 => Some(boolean(Some(is_and))),
        1 => terms.pop(),
        _ => None,
    }
}
