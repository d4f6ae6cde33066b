//! Walks over expressions: children, columns used, equality, volatility.

use std::sync::Arc;

use functions::Volatility;
use types::Datum;

use crate::bind::text_casts::is_concatenation;
use crate::expression::{
    Aggregate, AssignmentTarget, Expr, FrameBound, SubPlanKind, SubscriptBounds, WindowCall,
};
use crate::logical::ColumnId;

fn bounds_mut(bounds: &mut [SubscriptBounds], visit: &mut dyn FnMut(&mut Expr)) {
    for bound in bounds {
        match bound {
            SubscriptBounds::Index(index) => visit(index),
            SubscriptBounds::Slice { lower, upper } => {
                lower.iter_mut().chain(upper).for_each(&mut *visit);
            }
        }
    }
}

fn bounds<'e>(bounds: &'e [SubscriptBounds], visit: &mut dyn FnMut(&'e Expr)) {
    for bound in bounds {
        match bound {
            SubscriptBounds::Index(index) => visit(index),
            SubscriptBounds::Slice { lower, upper } => {
                lower.iter().chain(upper).for_each(&mut *visit);
            }
        }
    }
}

/// Calls `visit` with each direct child, except the constants of an IN list.
pub fn children_mut(expr: &mut Expr, visit: &mut dyn FnMut(&mut Expr)) {
    limits::check();
    match expr {
        Expr::Constant { .. }
        | Expr::Column { .. }
        | Expr::Parameter { .. }
        | Expr::ExecParameter { .. } => {}
        Expr::Call(call) => call.arguments.iter_mut().for_each(visit),
        Expr::And(terms) | Expr::Or(terms) => terms.iter_mut().for_each(visit),
        Expr::Not(operand)
        | Expr::IsNull { operand, .. }
        | Expr::BooleanTest { operand, .. }
        | Expr::Field { operand, .. } => visit(operand),
        Expr::Distinct { left, right, .. } | Expr::NullIf { left, right, .. } => {
            visit(left);
            visit(right);
        }
        Expr::Case { branches, otherwise, .. } => {
            for (condition, result) in branches {
                visit(condition);
                visit(result);
            }
            if let Some(otherwise) = otherwise {
                visit(otherwise);
            }
        }
        Expr::Coalesce { arguments, .. } | Expr::Extreme { arguments, .. } => {
            arguments.iter_mut().for_each(visit);
        }
        Expr::Cast(cast) => visit(&mut cast.operand),
        Expr::InList { operand, list, .. } => {
            visit(operand);
            if list.iter().any(|item| !matches!(item, Expr::Constant { .. })) {
                let mut items = list.to_vec();
                items
                    .iter_mut()
                    .filter(|item| !matches!(item, Expr::Constant { .. }))
                    .for_each(visit);
                *list = items.into();
            }
        }
        Expr::AnyAll { operand, array, .. } => {
            visit(operand);
            visit(array);
        }
        Expr::Array { elements, .. } => elements.iter_mut().for_each(visit),
        Expr::Row { fields, .. } => fields.iter_mut().for_each(visit),
        Expr::Subscript(subscript) => {
            visit(&mut subscript.operand);
            bounds_mut(&mut subscript.subscripts, visit);
        }
        Expr::RowCompare { pairs, .. } => {
            for (left, right) in pairs {
                visit(left);
                visit(right);
            }
        }
        Expr::SubPlan(plan) => {
            plan.parameters.iter_mut().for_each(|parameter| visit(&mut parameter.1));
            if let SubPlanKind::Quantified { left, .. } = &mut plan.kind {
                left.iter_mut().for_each(visit);
            }
        }
        Expr::Let { value, body, .. } => {
            visit(value);
            visit(body);
        }
        Expr::DomainCheck(check) => {
            visit(&mut check.operand);
            check.checks.iter_mut().for_each(|check| visit(&mut check.1));
        }
        Expr::Assign(assignment) => {
            visit(&mut assignment.base);
            visit(&mut assignment.value);
            if let AssignmentTarget::Subscripts { subscripts, .. } = &mut assignment.target {
                bounds_mut(subscripts, visit);
            }
        }
    }
}

/// Calls `visit` with each direct child.
pub fn children<'e>(expr: &'e Expr, visit: &mut dyn FnMut(&'e Expr)) {
    limits::check();
    match expr {
        Expr::Constant { .. }
        | Expr::Column { .. }
        | Expr::Parameter { .. }
        | Expr::ExecParameter { .. } => {}
        Expr::Call(call) => call.arguments.iter().for_each(visit),
        Expr::And(terms) | Expr::Or(terms) => terms.iter().for_each(visit),
        Expr::Not(operand)
        | Expr::IsNull { operand, .. }
        | Expr::BooleanTest { operand, .. }
        | Expr::Field { operand, .. } => visit(operand),
        Expr::Distinct { left, right, .. } | Expr::NullIf { left, right, .. } => {
            visit(left);
            visit(right);
        }
        Expr::Case { branches, otherwise, .. } => {
            for (condition, result) in branches {
                visit(condition);
                visit(result);
            }
            if let Some(otherwise) = otherwise {
                visit(otherwise);
            }
        }
        Expr::Coalesce { arguments, .. } | Expr::Extreme { arguments, .. } => {
            arguments.iter().for_each(visit);
        }
        Expr::Cast(cast) => visit(&cast.operand),
        Expr::InList { operand, list, .. } => {
            visit(operand);
            list.iter().for_each(visit);
        }
        Expr::AnyAll { operand, array, .. } => {
            visit(operand);
            visit(array);
        }
        Expr::Array { elements, .. } => elements.iter().for_each(visit),
        Expr::Row { fields, .. } => fields.iter().for_each(visit),
        Expr::Subscript(subscript) => {
            visit(&subscript.operand);
            bounds(&subscript.subscripts, visit);
        }
        Expr::RowCompare { pairs, .. } => {
            for (left, right) in pairs {
                visit(left);
                visit(right);
            }
        }
        Expr::SubPlan(plan) => {
            plan.parameters.iter().for_each(|parameter| visit(&parameter.1));
            if let SubPlanKind::Quantified { left, .. } = &plan.kind {
                left.iter().for_each(visit);
            }
        }
        Expr::Let { value, body, .. } => {
            visit(value);
            visit(body);
        }
        Expr::DomainCheck(check) => {
            visit(&check.operand);
            check.checks.iter().for_each(|check| visit(&check.1));
        }
        Expr::Assign(assignment) => {
            visit(&assignment.base);
            visit(&assignment.value);
            if let AssignmentTarget::Subscripts { subscripts, .. } = &assignment.target {
                bounds(subscripts, visit);
            }
        }
    }
}

/// Calls `visit` with each expression of an aggregate call.
pub fn aggregate_mut(call: &mut Aggregate, visit: &mut dyn FnMut(&mut Expr)) {
    call.arguments.iter_mut().chain(&mut call.direct).chain(&mut call.filter).for_each(&mut *visit);
    call.order_by.iter_mut().for_each(|key| visit(&mut key.expression));
}

/// Calls `visit` with each expression of a window function call.
pub fn window_mut(call: &mut WindowCall, visit: &mut dyn FnMut(&mut Expr)) {
    call.arguments.iter_mut().chain(&mut call.filter).for_each(&mut *visit);
    for bound in [&mut call.frame.start, &mut call.frame.end] {
        if let FrameBound::Preceding(offset, _) | FrameBound::Following(offset, _) = bound {
            visit(offset);
        }
    }
}

/// Whether `test` holds for the expression or any subexpression.
pub fn any(expr: &Expr, test: &dyn Fn(&Expr) -> bool) -> bool {
    if test(expr) {
        return true;
    }
    let mut found = false;
    children(expr, &mut |child| found = found || any(child, test));
    found
}

/// Calls `visit` with each column used.
pub fn columns(expr: &Expr, visit: &mut dyn FnMut(ColumnId)) {
    if let Expr::Column { index, .. } = expr {
        visit(*index);
    } else {
        children(expr, &mut |child| columns(child, visit));
    }
}

/// Whether all columns used satisfy `test`.
pub fn all_columns(expr: &Expr, test: &dyn Fn(ColumnId) -> bool) -> bool {
    let mut all = true;
    columns(expr, &mut |id| all = all && test(id));
    all
}

/// Replaces subexpressions from the top down, wherever `with` returns `Some`. A replacement is not
/// visited.
pub fn replace(expr: &mut Expr, with: &mut dyn FnMut(&Expr) -> Option<Expr>) {
    if let Some(new) = with(expr) {
        *expr = new;
        return;
    }
    children_mut(expr, &mut |child| replace(child, with));
}

/// The highest volatility of any function in the expression.
pub fn volatility(expr: &Expr) -> Volatility {
    fn rank(volatility: Volatility) -> u8 {
        match volatility {
            Volatility::Immutable => 0,
            Volatility::Stable => 1,
            Volatility::Volatile => 2,
        }
    }
    let mut worst = own_volatility(expr);
    children(expr, &mut |child| {
        let this = volatility(child);
        if rank(this) > rank(worst) {
            worst = this;
        }
    });
    worst
}

/// The volatility of a node without its children.
fn own_volatility(expr: &Expr) -> Volatility {
    match expr {
        Expr::Call(call) => call.function.volatility,
        Expr::Cast(cast) => match cast.path.user_defined_function() {
            Some(function) => function.volatility,
            // A cast that converts the value to text and parses it again may depend on settings.
            None if matches!(cast.path, functions::CastPath::InputOutput { .. }) => {
                Volatility::Stable
            }
            None => Volatility::Immutable,
        },
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } => function.volatility,
        Expr::SubPlan(plan) if plan.is_volatile && !plan.parameters.is_empty() => {
            Volatility::Volatile
        }
        Expr::SubPlan(_) => Volatility::Stable,
        Expr::Constant { .. }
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
        | Expr::Assign(_) => Volatility::Immutable,
    }
}

/// Whether each evaluation of the expression may have an effect or give another value. A subquery
/// without parameters does not count, because it runs once and keeps its result.
pub fn is_volatile(expr: &Expr) -> bool {
    any(expr, &|part| own_volatility(part) == Volatility::Volatile)
}

/// Whether the expression calls a volatile function or locks rows, also in a subquery that runs
/// once. Such an expression must not be copied, or dropped while its value is in use.
pub fn has_effects(expr: &Expr) -> bool {
    any(expr, &|part| {
        own_volatility(part) == Volatility::Volatile
            || matches!(part, Expr::SubPlan(plan) if plan.is_volatile)
    })
}

/// Like [`is_volatile`], but ignores what subqueries call. As in PostgreSQL, such a value may be an
/// index key, which is computed once for each scan.
pub fn calls_volatile_function(expr: &Expr) -> bool {
    any(expr, &|part| {
        !matches!(part, Expr::SubPlan(_)) && own_volatility(part) == Volatility::Volatile
    })
}

/// Whether evaluating the expression could reveal column values other than through its result: by
/// an error, a message or a side effect. Corresponds to PostgreSQL's `contain_leaked_vars`.
pub fn leaks(expr: &Expr) -> bool {
    use functions::leakproof;
    let is_safe = match expr {
        Expr::Call(call) => leakproof::function(&call.function),
        Expr::Cast(cast) => leakproof::cast(&cast.path),
        Expr::Distinct { equal, .. } | Expr::NullIf { equal, .. } | Expr::InList { equal, .. } => {
            leakproof::function(equal)
        }
        Expr::AnyAll { function, .. } => leakproof::function(function),
        Expr::Constant { .. }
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
        | Expr::Array { .. }
        | Expr::Row { .. }
        | Expr::Field { .. } => true,
        Expr::Extreme { .. }
        | Expr::RowCompare { .. }
        | Expr::Subscript(_)
        | Expr::SubPlan(_)
        | Expr::Let { .. }
        | Expr::DomainCheck(_)
        | Expr::Assign(_) => false,
    };
    if !is_safe {
        return !all_columns(expr, &|_| false);
    }
    let mut found = false;
    children(expr, &mut |child| found = found || leaks(child));
    found
}

pub fn has_subplan(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::SubPlan(_)))
}

/// Whether some subquery runs for each row.
pub fn has_correlated_subplan(expr: &Expr) -> bool {
    any(expr, &|part| matches!(part, Expr::SubPlan(plan) if !plan.parameters.is_empty()))
}

pub fn is_constant(expr: &Expr) -> bool {
    matches!(expr, Expr::Constant { .. })
}

/// Whether two expressions are structurally equal and not volatile, so that they have the same
/// value.
pub fn same(left: &Expr, right: &Expr) -> bool {
    same_text(left, right) && !is_volatile(left)
}

/// Whether two expressions are structurally equal, even if they are volatile. ORDER BY and GROUP BY
/// items are matched to the select list this way. The collations of results are not compared,
/// because they do not change a value.
pub fn same_text(left: &Expr, right: &Expr) -> bool {
    limits::check();
    let heads = match (left, right) {
        (Expr::Constant { value: a, ty: x }, Expr::Constant { value: b, ty: y }) => {
            return x.is_like(*y) && same_datum(a, b);
        }
        (Expr::Column { index: a, .. }, Expr::Column { index: b, .. }) => return a == b,
        (Expr::Parameter { number: a, ty: x }, Expr::Parameter { number: b, ty: y }) => {
            return a == b && x == y;
        }
        (Expr::ExecParameter { id: a, .. }, Expr::ExecParameter { id: b, .. }) => return a == b,
        (Expr::Call(a), Expr::Call(b)) => match crate::sort_keys::is_same(left, right) {
            Some(is_same) => return is_same,
            None => {
                (a.function == b.function || is_concatenation(a) && is_concatenation(b))
                    && a.ty.is_like(b.ty)
            }
        },
        (Expr::And(_), Expr::And(_))
        | (Expr::Or(_), Expr::Or(_))
        | (Expr::Not(_), Expr::Not(_)) => true,
        (Expr::IsNull { negated: a, .. }, Expr::IsNull { negated: b, .. }) => a == b,
        (
            Expr::BooleanTest { value: a, negated: x, .. },
            Expr::BooleanTest { value: b, negated: y, .. },
        ) => a == b && x == y,
        (
            Expr::Distinct { equal: a, negated: x, .. },
            Expr::Distinct { equal: b, negated: y, .. },
        ) => a == b && x == y,
        (
            Expr::Case { branches: a, otherwise: x, .. },
            Expr::Case { branches: b, otherwise: y, .. },
        ) => a.len() == b.len() && x.is_some() == y.is_some(),
        (Expr::Coalesce { .. }, Expr::Coalesce { .. }) => true,
        (Expr::NullIf { equal: a, .. }, Expr::NullIf { equal: b, .. }) => a == b,
        (Expr::Extreme { greatest: a, .. }, Expr::Extreme { greatest: b, .. }) => a == b,
        (Expr::Cast(a), Expr::Cast(b)) => {
            a.ty.is_like(b.ty) && a.path.user_defined_function() == b.path.user_defined_function()
        }
        (
            Expr::InList { list: a, negated: x, equal: e, .. },
            Expr::InList { list: b, negated: y, equal: f, .. },
        ) => a.len() == b.len() && x == y && e == f,
        (Expr::AnyAll { function: a, all: x, .. }, Expr::AnyAll { function: b, all: y, .. }) => {
            a == b && x == y
        }
        (Expr::Array { element: a, .. }, Expr::Array { element: b, .. }) => a == b,
        (Expr::Row { ty: a, .. }, Expr::Row { ty: b, .. }) => a == b,
        (Expr::Field { index: a, .. }, Expr::Field { index: b, .. }) => a == b,
        (Expr::Subscript(a), Expr::Subscript(b)) => {
            a.subscripts.len() == b.subscripts.len()
                && a.subscripts.iter().zip(&b.subscripts).all(|pair| match pair {
                    (SubscriptBounds::Index(_), SubscriptBounds::Index(_)) => true,
                    (
                        SubscriptBounds::Slice { lower: a, upper: x },
                        SubscriptBounds::Slice { lower: b, upper: y },
                    ) => a.is_some() == b.is_some() && x.is_some() == y.is_some(),
                    _ => false,
                })
        }
        (
            Expr::RowCompare { operator: a, pairs: x },
            Expr::RowCompare { operator: b, pairs: y },
        ) => a == b && x.len() == y.len(),
        (Expr::SubPlan(a), Expr::SubPlan(b)) => return Arc::ptr_eq(&a.plan, &b.plan),
        // Binding the same SQL text twice gives `Let` expressions with different parameter slots.
        // So replace slot `b` with slot `a` in the right body before comparing the bodies.
        (
            Expr::Let { slot: a, value: x, body: left },
            Expr::Let { slot: b, value: y, body: right },
        ) => {
            let mut right = (**right).clone();
            replace(&mut right, &mut |part| match part {
                Expr::ExecParameter { id, ty } if id == b => {
                    Some(Expr::ExecParameter { id: *a, ty: *ty })
                }
                _ => None,
            });
            return same_text(x, y) && same_text(left, &right);
        }
        (Expr::DomainCheck(a), Expr::DomainCheck(b)) => {
            return a.domain == b.domain && same_text(&a.operand, &b.operand);
        }
        _ => false,
    };
    if !heads {
        return false;
    }
    let (mut first, mut second) = (Vec::new(), Vec::new());
    children(left, &mut |child| first.push(child));
    children(right, &mut |child| second.push(child));
    first.len() == second.len() && first.iter().zip(&second).all(|(a, b)| same_text(a, b))
}

/// Whether two values of one type are the same bit by bit.
pub fn same_datum(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Null, Datum::Null) => true,
        (Datum::Bool(a), Datum::Bool(b)) => a == b,
        (Datum::Int2(a), Datum::Int2(b)) => a == b,
        (Datum::Int4(a), Datum::Int4(b)) => a == b,
        (Datum::Int8(a), Datum::Int8(b)) => a == b,
        (Datum::Text(a), Datum::Text(b)) => a == b,
        (Datum::Oid(a), Datum::Oid(b)) => a == b,
        (Datum::Uuid(a), Datum::Uuid(b)) => a == b,
        _ => {
            std::mem::discriminant(left) == std::mem::discriminant(right)
                && format!("{left:?}") == format!("{right:?}")
        }
    }
}

/// Splits a condition into its AND terms.
pub fn conjuncts(condition: Expr, into: &mut Vec<Expr>) {
    limits::check();
    match condition {
        Expr::And(terms) => terms.into_iter().for_each(|term| conjuncts(term, into)),
        Expr::Constant { value: Datum::Bool(true), .. } => {}
        other => into.push(other),
    }
}

/// Combines the terms with AND, which is the inverse of [`conjuncts`]. Returns `None` if there are
/// no terms.
pub fn conjunction(mut terms: Vec<Expr>) -> Option<Expr> {
    match terms.len() {
        0 => None,
        1 => terms.pop(),
        _ => Some(Expr::And(terms)),
    }
}

/// The type of an expression's value.
pub fn type_of(expr: &Expr) -> types::SqlType {
    limits::check();
    use types::{SqlType, oid};
    match expr {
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
        Expr::Cast(cast) => cast.ty,
        Expr::Subscript(subscript) => subscript.ty,
        Expr::SubPlan(plan) => plan.ty,
        Expr::Assign(assignment) => assignment.ty,
        Expr::Let { body, .. } => type_of(body),
        Expr::DomainCheck(check) => {
            SqlType::new(check.domain).collated(type_of(&check.operand).collation)
        }
        Expr::Array { element, elements, .. } => {
            let array = functions::type_catalog::array_type(&functions::BuiltinTypes, *element);
            let collations = elements.iter().map(|element| type_of(element).collation);
            let collation = collations.max().unwrap_or(types::Collation::Default);
            SqlType::new(array).collated(collation)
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

/// Whether an expression can safely be evaluated twice instead of once. That is the case if it has
/// only columns, constants, casts and immutable calls.
pub fn is_repeatable(expr: &Expr) -> bool {
    !any(expr, &|part| match part {
        Expr::Call(call) => call.function.volatility != Volatility::Immutable,
        _ => !matches!(part, Expr::Column { .. } | Expr::Constant { .. } | Expr::Cast(_)),
    })
}
