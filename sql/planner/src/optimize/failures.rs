//! Determines which expressions can raise an error. A rewrite must not cause such an expression to
//! be evaluated for rows that the query excludes.
//!
//! An expression counts as fallible unless it is known to succeed for all values. While a speculative
//! plan is made, all tests here also ignore overflow.

use functions::{CastPath, FunctionDef, leakproof};
use types::{Datum, oid};

use super::selectivity::Comparison;
use super::speculation;
use crate::explain::deparse::operator_name;
use crate::expression::{
    Aggregate, Call, Cast, Expr, FrameBound, SubPlan, SubPlanKind, WindowCall,
};
use crate::logical::{ColumnId, Logical};
use crate::walk;

/// Whether the expression can raise an error that depends on the value of a column for which `of`
/// returns true.
pub fn may_fail_for(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    walk::any(expr, &|part| !is_total(part) && !walk::all_columns(part, &|id| !of(id)))
}

/// As [`may_fail_for`], but ignores the parts that are [safe in practice](is_safe_in_practice).
pub fn may_fail_in_practice(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    may_fail_except(&|_| false, expr, of)
}

/// Whether a comparison must not become a hash key. One with integer `+`, `-` and `*` may.
pub fn may_fail_as_key(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    may_fail_except(&|part| is_exact_operation(part, &["+", "-", "*"]), expr, of)
}

/// As [`may_fail_in_practice`], but also ignores integer `+`, `-` and `abs`, and the shifting of times. They
/// overflow only near the limits of a type. This suffices for a rewrite that PostgreSQL makes too, or that
/// omits work.
pub fn may_fail_for_moderate_values(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    may_fail_except(
        &|part| is_exact_operation(part, &["+", "-", "abs"]) || shifts_time(part),
        expr,
        of,
    )
}

/// As [`may_fail_for_moderate_values`], but also ignores integer `*`.
pub fn may_fail_without_arithmetic(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    may_fail_except(
        &|part| is_exact_operation(part, &["+", "-", "*", "abs"]) || shifts_time(part),
        expr,
        of,
    )
}

fn may_fail_except(
    is_excepted: &dyn Fn(&Expr) -> bool,
    expr: &Expr,
    of: &dyn Fn(ColumnId) -> bool,
) -> bool {
    walk::any(expr, &|part| {
        !is_excepted(part) && !is_safe_in_practice(part) && !walk::all_columns(part, &|id| !of(id))
    })
}

fn is_exact_operation(part: &Expr, names: &[&str]) -> bool {
    arithmetic(part).is_some_and(|(name, call)| {
        names.contains(&name) && call.function.arguments.iter().all(is_exact)
    })
}

/// Whether this expression node adds to, or subtracts from, a date or a timestamp.
fn shifts_time(part: &Expr) -> bool {
    let is_time = |ty: &types::Oid| matches!(*ty, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    matches!(part, Expr::Call(call) if is_builtin(&call.function)
        && matches!(operator_name(call.function.oid), Some("+" | "-"))
        && is_time(&call.function.result))
}

/// Whether this expression node cannot fail, or only for a `numeric` with over 65,000 digits.
fn is_safe_in_practice(part: &Expr) -> bool {
    if let Expr::SubPlan(plan) = part {
        return !plan.may_fail || is_total(part);
    }
    let is_safe_arithmetic = |(name, call): (&str, &Call)| {
        let takes_only =
            |types: &[types::Oid]| call.function.arguments.iter().all(|ty| types.contains(ty));
        match name {
            "+" | "-" | "*" => takes_only(&[oid::NUMERIC]),
            "abs" => takes_only(&[oid::NUMERIC, oid::FLOAT4, oid::FLOAT8]),
            "round" => true,
            _ => false,
        }
    };
    is_total(part) || arithmetic(part).is_some_and(is_safe_arithmetic) || fits_its_type(part)
}

/// Whether the operands of an integer operation or cast are too narrow for it to overflow.
fn fits_its_type(part: &Expr) -> bool {
    let width = integer_bits(walk::type_of(part).oid);
    width.zip(computed_bits(part)).is_some_and(|(width, needed)| needed <= width)
}

fn integer_bits(ty: types::Oid) -> Option<u32> {
    [(oid::INT2, 16), (oid::INT4, 32), (oid::INT8, 64)]
        .into_iter()
        .find(|one| one.0 == ty)
        .map(|one| one.1)
}

/// The bits, with the sign, that the exact result of an integer operation or cast can need.
fn computed_bits(part: &Expr) -> Option<u32> {
    limits::check();
    let bits = |operand: &Expr| {
        let width = integer_bits(walk::type_of(operand).oid)?;
        let of_number = |number: i64| 65 - number.unsigned_abs().leading_zeros();
        let needed = match operand {
            Expr::Constant { value: Datum::Int4(number), .. } => Some(of_number((*number).into())),
            Expr::Constant { value: Datum::Int8(number), .. } => Some(of_number(*number)),
            other => computed_bits(other),
        };
        Some(needed.map_or(width, |needed| needed.min(width)))
    };
    if let Expr::Cast(cast) = part {
        return bits(&cast.operand).filter(|_| cast.path.user_defined_function().is_none());
    }
    let (name, call) = arithmetic(part)?;
    match (name, call.arguments.as_slice()) {
        ("+" | "-", [left, right]) => Some(bits(left)?.max(bits(right)?) + 1),
        ("*", [left, right]) => Some(bits(left)? + bits(right)?),
        ("-" | "abs", [operand]) => Some(bits(operand)? + 1),
        _ => None,
    }
}

/// The call and its name, if this expression node is a built-in `+`, `-`, `*`, `/`, `%`, `abs` or
/// `round` of numbers.
fn arithmetic(part: &Expr) -> Option<(&str, &Call)> {
    let Expr::Call(call) = part else { return None };
    let name = operator_name(call.function.oid).unwrap_or(&call.function.name);
    let is_arithmetic = is_builtin(&call.function)
        && matches!(name, "+" | "-" | "*" | "/" | "%" | "abs" | "round")
        && call.function.arguments.iter().all(is_number);
    is_arithmetic.then_some((name, call))
}

fn is_number(ty: &types::Oid) -> bool {
    is_exact(ty) || matches!(*ty, oid::FLOAT4 | oid::FLOAT8)
}

fn is_exact(ty: &types::Oid) -> bool {
    matches!(*ty, oid::INT2 | oid::INT4 | oid::INT8 | oid::NUMERIC)
}

/// Computes [`SubPlan::may_fail`] for the subquery `input`.
pub fn subquery_may_fail(plan: &SubPlan, input: &mut Logical) -> bool {
    fn has_one_row(node: &Logical) -> bool {
        match node {
            Logical::Project { input, .. } | Logical::Filter { input, .. } => has_one_row(input),
            other => {
                matches!(other, Logical::Aggregate(all) if all.keys.is_empty() && all.sets.len() == 1)
            }
        }
    }
    let is_safe_kind = match &plan.kind {
        SubPlanKind::Exists => true,
        SubPlanKind::Quantified { tests, .. } => tests.iter().all(|test| is_comparison(test)),
        SubPlanKind::Scalar => has_one_row(input),
        SubPlanKind::Array { .. } => false,
    };
    !is_safe_kind || plan.is_volatile || tree_may_fail(input)
}

/// Whether computing the tree, for any outer values, can raise an error in practice.
pub fn tree_may_fail(node: &mut Logical) -> bool {
    has_fallible_node(node, &mut Vec::new())
}

/// `counts` collects the results of `count`, which are taken to fit into an `integer`.
fn has_fallible_node(node: &mut Logical, counts: &mut Vec<ColumnId>) -> bool {
    if node.inputs_mut().into_iter().any(|input| has_fallible_node(input, counts)) {
        return true;
    }
    if let Logical::Aggregate(groups) = &*node {
        let calls = groups.aggregates.iter().filter(|call| &*call.1.function.name == "count");
        counts.extend(calls.map(|call| call.0));
    }
    let is_count = |count: &Expr| matches!(count, Expr::Constant { value: Datum::Int8(0..), .. });
    let mut fails = match &*node {
        Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Join(_)
        | Logical::Filter { .. }
        | Logical::Barrier { .. }
        | Logical::Project { .. }
        | Logical::Distinct { .. }
        | Logical::DistinctOn { .. }
        | Logical::Sort { .. }
        | Logical::SetOperation(_) => false,
        Logical::Aggregate(groups) => groups.aggregates.iter().any(|(_, call)| {
            !is_builtin(&call.function) || !call.direct.is_empty() || may_fail_to_accumulate(call)
        }),
        Logical::Limit(limit) => !limit.limit.iter().chain(&limit.offset).all(is_count),
        Logical::Window { calls, .. } => !calls.iter().all(|call| only_counts_rows(&call.1)),
        Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::ProjectSet { .. }
        | Logical::Recursive(_)
        | Logical::Lock { .. } => true,
    };
    let is_fallible = |part: &Expr| match part {
        Expr::SubPlan(plan) => plan.may_fail,
        Expr::Cast(cast)
            if cast.ty.oid == oid::INT4
                && matches!(cast.operand, Expr::Column { index, .. } if counts.contains(&index)) =>
        {
            false
        }
        other => !is_safe_in_practice(other),
    };
    node.expressions_mut(&mut |expr| fails = fails || walk::any(expr, &is_fallible));
    fails
}

/// Whether a window function ranks or counts rows, in a frame without an offset that could be invalid.
fn only_counts_rows(call: &WindowCall) -> bool {
    let has_offset =
        |end: &FrameBound| matches!(end, FrameBound::Preceding(..) | FrameBound::Following(..));
    is_builtin(&call.function)
        && matches!(&*call.function.name, "row_number" | "rank" | "dense_rank" | "count")
        && !has_offset(&call.frame.start)
        && !has_offset(&call.frame.end)
}

/// Whether the aggregate may raise an error while it adds a row. For example, sums of floats,
/// intervals and money can overflow, and `array_agg` rejects arrays of different dimensions.
pub fn may_fail_to_accumulate(call: &Aggregate) -> bool {
    match &*call.function.name {
        "count" | "min" | "max" | "bool_and" | "bool_or" | "every" | "string_agg" => false,
        "array_agg" => *call.function.arguments == [oid::ANYARRAY],
        _ => !call.function.arguments.iter().all(is_exact),
    }
}

/// Whether the expression can fail for some rows and not for others.
pub fn may_fail(expr: &Expr) -> bool {
    may_fail_for(expr, &|_| true)
}

/// Whether the expression raises no error for any row or parameter, and runs no subquery.
pub fn never_fails(expr: &Expr) -> bool {
    !walk::any(expr, &|part| !is_total(part) || matches!(part, Expr::SubPlan(_)))
}

/// Whether all parts of the expression are [safe in practice](is_safe_in_practice), for any row or parameter.
pub fn never_fails_in_practice(expr: &Expr) -> bool {
    !walk::any(expr, &|part| !is_safe_in_practice(part))
}

/// As [`never_fails`], but allows subqueries that do not fail in practice.
pub fn never_fails_outside_subqueries(expr: &Expr) -> bool {
    !walk::any(expr, &|part| match part {
        Expr::SubPlan(plan) => plan.may_fail,
        other => !is_total(other),
    })
}

/// Whether the expression may be computed for rows that the query excludes, or that row security
/// hides. Its cost is bounded by the size of the row, and it fails at most with a data error, which
/// the caller must defer.
pub fn may_compute_early(expr: &Expr) -> bool {
    // Comparing arrays, ranges or records fails once it reaches a part that has no comparison.
    let takes_parts = |function: &FunctionDef| {
        let types = [oid::RECORD, oid::ANYARRAY, oid::ANYRANGE, oid::ANYMULTIRANGE];
        function.arguments.iter().any(|ty| types.contains(ty))
    };
    !walk::any(expr, &|part| match part {
        Expr::SubPlan(_) => true,
        Expr::Call(call) if takes_parts(&call.function) => true,
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. }
            if takes_parts(function) =>
        {
            true
        }
        other => !has_bounded_cost(other),
    })
}

/// Whether this expression node is known to take no more time than the size of its operands implies.
pub fn has_bounded_cost(part: &Expr) -> bool {
    arithmetic(part).is_some()
        || shifts_time(part)
        || converts_number(part)
        || is_safe_in_practice(part)
}

/// Combines the conditions with AND, putting those that cannot raise an error first. The conditions
/// that can raise an error keep their relative order, because an earlier one may exclude the rows
/// for which a later one would fail. Subqueries are costly, so they come last, and correlated ones after
/// others, unless they may protect another condition from an error.
pub fn ordered_conjunction(mut terms: Vec<Expr>) -> Option<Expr> {
    if terms.len() > 1 {
        let is_safe = |term: &Expr| !walk::is_volatile(term) && never_fails_in_practice(term);
        let may_move = |is_costly: fn(&Expr) -> bool| {
            terms.iter().any(is_costly) && terms.iter().all(|term| is_costly(term) || is_safe(term))
        };
        let moves_correlated = may_move(walk::has_correlated_subplan);
        let moves_subqueries = may_move(walk::has_subplan);
        terms.sort_by_cached_key(|term| {
            let is_late = moves_subqueries && walk::has_subplan(term);
            (!never_fails(term), is_late, moves_correlated && walk::has_correlated_subplan(term))
        });
    }
    walk::conjunction(terms)
}

/// Whether a statement can continue without a rollback if evaluating the expression raises an
/// error. A failed user-defined function or subquery may leave state behind that only a rollback
/// undoes.
pub fn is_recoverable(expr: &Expr) -> bool {
    !walk::any(expr, &|part| match part {
        Expr::Call(call) => !is_builtin(&call.function),
        Expr::Cast(cast) => {
            cast.path.user_defined_function().is_some()
                || matches!(&cast.path, CastPath::Array { element, .. }
                    if matches!(**element, CastPath::Domain { .. }))
        }
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } => !is_builtin(function),
        Expr::SubPlan(_) => true,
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
        | Expr::Assign(_) => false,
    })
}

fn is_builtin(function: &FunctionDef) -> bool {
    function.oid < oid::FIRST_USER_OID
}

/// Whether this expression node cannot raise an error, whatever values its children have.
fn is_total(expr: &Expr) -> bool {
    match expr {
        Expr::Call(call) => is_total_call(call) || is_assumed_to_fit(expr),
        Expr::Cast(cast) => is_total_cast(cast) || is_assumed_to_fit(expr),
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } => is_comparison(function),
        // Only one kind of subquery counts as unable to fail: an uncorrelated IN, ANY or ALL whose
        // comparisons cannot fail. Its rows do not depend on the outer row, so evaluating it for
        // additional outer rows cannot cause a new error.
        Expr::SubPlan(plan) => match &plan.kind {
            SubPlanKind::Quantified { tests, .. } => {
                plan.parameters.is_empty() && tests.iter().all(|test| is_comparison(test))
            }
            SubPlanKind::Exists | SubPlanKind::Scalar | SubPlanKind::Array { .. } => false,
        },
        Expr::Array { nested, .. } => !nested,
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
        | Expr::Row { .. }
        | Expr::Field { .. }
        | Expr::RowCompare { .. } => true,
        Expr::Subscript(_) | Expr::Let { .. } | Expr::DomainCheck(_) | Expr::Assign(_) => false,
    }
}

/// Whether this expression node fails only by overflow, and is part of a [speculative](speculation) plan.
fn is_assumed_to_fit(part: &Expr) -> bool {
    let is_divisor = |value: &Expr| {
        matches!(value, Expr::Constant { value: Datum::Int4(1..) | Datum::Int8(1..), .. })
    };
    let only_overflows = match arithmetic(part) {
        Some(("/" | "%", call)) => call.arguments.last().is_some_and(is_divisor),
        Some(_) => true,
        None => shifts_time(part) || converts_number(part),
    };
    let varies = |value: &Expr| {
        matches!(value, Expr::Column { .. } | Expr::ExecParameter { .. } | Expr::SubPlan(_))
    };
    only_overflows && walk::any(part, &varies) && speculation::ignores_overflow()
}

fn converts_number(part: &Expr) -> bool {
    matches!(part, Expr::Cast(cast)
        if is_exact(&walk::type_of(&cast.operand).oid) && is_number(&cast.ty.oid)
            && cast.path.user_defined_function().is_none())
}

fn is_comparison(function: &FunctionDef) -> bool {
    operator_name(function.oid).and_then(Comparison::of).is_some()
}

fn is_total_call(call: &Call) -> bool {
    let function = &call.function;
    if !is_builtin(function) {
        return false;
    }
    if leakproof::is_listed(function.oid) || is_comparison(function) {
        return true;
    }
    match (operator_name(function.oid), &*function.arguments) {
        // A pattern match raises an error only if the pattern is malformed. With a constant
        // pattern, the error does not depend on the row, so the match counts as unable to fail.
        (Some("~~" | "!~~" | "~~*" | "!~~*" | "~" | "!~" | "~*" | "!~*"), [_, _]) => {
            call.arguments.last().is_some_and(walk::is_constant)
        }
        (Some("->" | "->>" | "#>" | "#>>" | "@>" | "?"), [oid::JSONB, _])
        | (Some("||"), [oid::TEXT, oid::TEXT]) => true,
        (None, [oid::TEXT]) => matches!(&*function.name, "lower" | "upper" | "length" | "btrim"),
        (None, [oid::TEXT, oid::INT4, oid::INT4]) => {
            matches!(&*function.name, "substr" | "substring")
                && matches!(call.arguments[2], Expr::Constant { value: Datum::Int4(0..), .. })
        }
        _ => false,
    }
}

fn is_total_cast(cast: &Cast) -> bool {
    let is_output = cast.ty.oid == oid::TEXT && cast.path.user_defined_function().is_none();
    cast.ty.modifier < 0 && (is_output || leakproof::cast(&cast.path))
}
