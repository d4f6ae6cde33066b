//! Properties of expressions: their type, the columns they read, and whether they can be pushed
//! down.

use functions::{FunctionBody, Volatility};
use planner::expression::{Expr, SubPlanKind};
use types::{SqlType, builtin, oid};

/// The type of an expression's value.
pub fn expression_type(expression: &Expr) -> SqlType {
    limits::check();
    match expression {
        Expr::Constant { ty, .. }
        | Expr::Column { ty, .. }
        | Expr::Parameter { ty, .. }
        | Expr::ExecParameter { ty, .. }
        | Expr::Case { ty, .. }
        | Expr::Coalesce { ty, .. }
        | Expr::NullIf { ty, .. }
        | Expr::Extreme { ty, .. }
        | Expr::Row { ty, .. }
        | Expr::Field { ty, .. } => *ty,
        Expr::Call(call) => call.ty,
        Expr::Let { body, .. } => expression_type(body),
        Expr::DomainCheck(check) => SqlType::new(check.domain),
        Expr::Assign(assignment) => assignment.ty,
        Expr::Cast(cast) => cast.ty,
        Expr::Subscript(subscript) => subscript.ty,
        Expr::SubPlan(subplan) => match subplan.kind {
            SubPlanKind::Exists | SubPlanKind::Quantified { .. } => SqlType::new(oid::BOOL),
            SubPlanKind::Scalar | SubPlanKind::Array { .. } | SubPlanKind::Rows => subplan.ty,
        },
        Expr::Array { element, .. } => {
            SqlType::new(builtin::array_of(*element).unwrap_or(oid::ANYARRAY))
        }
        Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::BooleanTest { .. }
        | Expr::Distinct { .. }
        | Expr::InList { .. }
        | Expr::AnyAll { .. }
        | Expr::RowCompare { .. } => SqlType::new(oid::BOOL),
    }
}

/// Calls `visit` for the expression and all its subexpressions, but not for the plans of
/// subqueries.
pub fn walk<'a>(expression: &'a Expr, visit: &mut dyn FnMut(&'a Expr)) {
    limits::check();
    visit(expression);
    planner::walk::children(expression, &mut |child| walk(child, visit));
}

/// Sets `used[i]` for each column `i` that the expression reads.
pub fn mark_columns(expression: &Expr, used: &mut [bool]) {
    walk(expression, &mut |part| {
        if let Expr::Column { index, .. } = part
            && let Some(mark) = used.get_mut(*index)
        {
            *mark = true;
        }
    });
}

/// Whether an expression calls a volatile user-defined function outside its subqueries. Such a
/// function sees the rows that its statement has written so far.
pub fn calls_volatile_routine(expression: &Expr) -> bool {
    calls_routine(expression, |volatility| volatility == Volatility::Volatile)
}

/// Whether the expression, without its subqueries, calls a user-defined function of a volatility
/// that `counts`.
pub fn calls_routine(expression: &Expr, counts: impl Fn(Volatility) -> bool) -> bool {
    planner::walk::any(expression, &|part| {
        let function = match part {
            Expr::Call(call) => Some(&call.function),
            Expr::Cast(cast) => cast.path.user_defined_function(),
            Expr::Distinct { equal: function, .. }
            | Expr::NullIf { equal: function, .. }
            | Expr::InList { equal: function, .. }
            | Expr::AnyAll { function, .. } => Some(function),
            Expr::SubPlan(_)
            | Expr::Constant { .. }
            | Expr::Column { .. }
            | Expr::Parameter { .. }
            | Expr::ExecParameter { .. }
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::BooleanTest { .. }
            | Expr::Case { .. }
            | Expr::Coalesce { .. }
            | Expr::Extreme { .. }
            | Expr::Array { .. }
            | Expr::Row { .. }
            | Expr::Field { .. }
            | Expr::Subscript(_)
            | Expr::RowCompare { .. }
            | Expr::Let { .. }
            | Expr::DomainCheck(_)
            | Expr::Assign(_) => None,
        };
        function.is_some_and(|function| {
            counts(function.volatility) && matches!(function.body, FunctionBody::Routine { .. })
        })
    })
}

/// Whether an expression can be evaluated in storage or on a helper thread: it is not volatile, and
/// needs no subquery or catalog function.
pub fn is_pushable(expression: &Expr) -> bool {
    let needs_session = |part: &Expr| {
        matches!(part, Expr::SubPlan(_))
            || matches!(part, Expr::Call(call) if matches!(call.function.body, FunctionBody::Catalog))
    };
    !planner::walk::is_volatile(expression) && !planner::walk::any(expression, &needs_session)
}

/// Whether an expression may be evaluated an additional time, with its errors ignored, to find out
/// what to prefetch.
pub fn is_pure(expression: &Expr) -> bool {
    is_pushable(expression) && !calls_routine(expression, |_| true)
}

/// Whether an expression can be evaluated in storage or on a helper thread (see `is_pushable`), and
/// also raises no error for any row.
pub fn is_infallible(expression: &Expr) -> bool {
    // `planner::walk::leaks` finds the subexpressions that can raise an error, but it ignores a
    // computation that reads no column, such as `1 / $1`. Look for such computations separately.
    let computes_without_columns = |part: &Expr| {
        !matches!(part, Expr::Constant { .. } | Expr::Parameter { .. } | Expr::ExecParameter { .. })
            && planner::walk::all_columns(part, &|_| false)
    };
    is_pushable(expression)
        && !planner::walk::leaks(expression)
        && !planner::walk::any(expression, &computes_without_columns)
}
