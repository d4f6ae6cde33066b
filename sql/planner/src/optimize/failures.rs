//! Classifies how an expression can fail. A rewrite must not cause an error for a row that the query
//! excludes, so each one names the worst [`Failure`] that it accepts.
//!
//! Expressions that can fail get these rules:
//!
//! | place | rule |
//! | --- | --- |
//! | AND in a filter or join | terms that cannot fail come first, and the rest keep their order |
//! | column of a plain view or derived table | computed above joins and filters; on the nullable side of an outer join only if it is strict |
//! | such a column that nothing reads | not computed, unless it is volatile |
//! | select list under LIMIT | computed after the limit, unless a sort or DISTINCT comes between |
//! | OR | a term that can fail is not moved ahead of the terms that precede it in its branch |
//! | EXCEPT | only plain comparisons are pushed into its inputs |
//! | correlated IN as a semi-join | evaluated only for the pairs that the correlation selects, except those that can only overflow, which stay hash keys |
//! | correlated aggregate as a join | a group that fails is marked, and an outer row that meets it runs the subquery as written |
//!
//! Restricting those groups to the outer query's keys would compute that query twice, and still
//! fail for rows that a later join drops. An aggregate over a user-defined function or a nested
//! subquery runs once per outer row, because a statement cannot continue after an error in those.

use functions::{CastPath, FunctionDef, leakproof};
use types::{Datum, oid};

use super::selectivity::Comparison;
use crate::explain::deparse::operator_name;
use crate::expression::{
    Aggregate, Call, Cast, Expr, FrameBound, SubPlan, SubPlanKind, WindowCall,
};
use crate::logical::{ColumnId, Logical};
use crate::walk;

/// How an evaluation can raise an error, from the safest class to the least safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// It succeeds for all values, like `a < b` or `lower(a)`.
    Never,
    /// It fails only for a `numeric` with over 65,000 digits, like `price * quantity`. A subquery that
    /// is as safe is in this class. Most rewrites accept it.
    Negligible,
    /// It fails only if an integer or a time overflows, like `id + 1`. That is accepted for the sake
    /// of a hash key, by rewrites that omit work, and by those that PostgreSQL makes too.
    Overflow,
    /// Anything that is not known to be safer, like `a / b`, `word::int` or a user-defined function.
    Possible,
}

impl Failure {
    /// How the expression can fail for some rows and not for others.
    pub fn of(expr: &Expr) -> Failure {
        Failure::by_columns(expr, &|_| true)
    }

    /// How the expression can fail by the values of the columns that `of` accepts.
    pub fn by_columns(expr: &Expr, of: &dyn Fn(ColumnId) -> bool) -> Failure {
        worst_part(expr, &|part| match of_part(part) {
            Failure::Never => Failure::Never,
            _ if walk::all_columns(part, &|id| !of(id)) => Failure::Never,
            failure => failure,
        })
    }

    /// How the expression can fail at all: also by a constant, a parameter or a subquery's own rows.
    pub fn of_all_parts(expr: &Expr) -> Failure {
        worst_part(expr, &of_part_or_subquery)
    }

    /// How computing the tree can fail, for any outer values.
    pub fn of_tree(node: &mut Logical) -> Failure {
        of_nodes(node, &mut Vec::new())
    }

    /// How the use `plan` of the subquery `input` can fail.
    pub fn of_subquery(plan: &SubPlan, input: &mut Logical) -> Failure {
        let is_safe_kind = match &plan.kind {
            SubPlanKind::Exists => true,
            SubPlanKind::Quantified { tests, .. } => tests.iter().all(|test| is_comparison(test)),
            SubPlanKind::Scalar => has_one_row(input),
            SubPlanKind::Array { .. } | SubPlanKind::Rows => false,
        };
        if is_safe_kind && !plan.is_volatile { Failure::of_tree(input) } else { Failure::Possible }
    }

    /// How the aggregate can fail while it adds a row. Sums of floats, intervals and money can
    /// overflow, and `array_agg` rejects arrays of different dimensions.
    pub fn of_aggregate(call: &Aggregate) -> Failure {
        let is_safe = match &*call.function.name {
            _ if !is_builtin(&call.function) || !call.direct.is_empty() => false,
            "count" | "min" | "max" | "bool_and" | "bool_or" | "every" | "string_agg" => true,
            "any_value" => true,
            "array_agg" => *call.function.arguments != [oid::ANYARRAY],
            _ => call.function.arguments.iter().all(is_exact),
        };
        if is_safe { Failure::Never } else { Failure::Possible }
    }
}

fn worst_part(expr: &Expr, of_part: &dyn Fn(&Expr) -> Failure) -> Failure {
    let mut worst = of_part(expr);
    walk::children(expr, &mut |child| {
        if worst < Failure::Possible {
            worst = worst.max(worst_part(child, of_part));
        }
    });
    worst
}

/// Classifies one expression node, whatever values its children have.
fn of_part(part: &Expr) -> Failure {
    if is_total(part) {
        return Failure::Never;
    }
    if matches!(part, Expr::SubPlan(plan) if !plan.may_fail) || fits_its_type(part) {
        return Failure::Negligible;
    }
    let Some((name, call)) = arithmetic(part) else {
        return if shifts_time(part) { Failure::Overflow } else { Failure::Possible };
    };
    let types = &call.function.arguments;
    match name {
        "round" => Failure::Negligible,
        "+" | "-" | "*" if types.iter().all(|ty| *ty == oid::NUMERIC) => Failure::Negligible,
        "abs" if integer_bits(types[0]).is_none() => Failure::Negligible,
        "+" | "-" | "*" | "abs" if types.iter().all(is_exact) => Failure::Overflow,
        _ => Failure::Possible,
    }
}

/// As [`of_part`], but includes the errors of a subquery that do not depend on the outer row.
fn of_part_or_subquery(part: &Expr) -> Failure {
    match part {
        Expr::SubPlan(plan) if plan.may_fail => Failure::Possible,
        Expr::SubPlan(_) => Failure::Negligible,
        other => of_part(other),
    }
}

/// Whether this expression node adds to, or subtracts from, a date or a timestamp.
fn shifts_time(part: &Expr) -> bool {
    let is_time = |ty: &types::Oid| matches!(*ty, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    matches!(part, Expr::Call(call) if is_builtin(&call.function)
        && matches!(operator_name(call.function.oid), Some("+" | "-"))
        && is_time(&call.function.result))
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

fn has_one_row(mut node: &Logical) -> bool {
    while let Logical::Project { input, .. } | Logical::Filter { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Aggregate(all) if all.keys.is_empty() && all.sets.len() == 1)
}

/// `counts` collects the results of `count`, which are taken to fit into an `integer`.
fn of_nodes(node: &mut Logical, counts: &mut Vec<ColumnId>) -> Failure {
    let inputs = node.inputs_mut().into_iter().map(|input| of_nodes(input, counts));
    let mut worst = inputs.max().unwrap_or(Failure::Never);
    if let Logical::Aggregate(groups) = &*node {
        let calls = groups.aggregates.iter().filter(|call| &*call.1.function.name == "count");
        counts.extend(calls.map(|call| call.0));
    }
    let is_count = |count: &Expr| matches!(count, Expr::Constant { value: Datum::Int8(0..), .. });
    let fails = match &*node {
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
        Logical::Aggregate(groups) => {
            groups.aggregates.iter().any(|(_, call)| Failure::of_aggregate(call) > Failure::Never)
        }
        Logical::Limit(limit) => !limit.limit.iter().chain(&limit.offset).all(is_count),
        Logical::Window { calls, .. } => !calls.iter().all(|call| only_counts_rows(&call.1)),
        Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::ProjectSet { .. }
        | Logical::Recursive(_)
        | Logical::Lock { .. } => true,
    };
    if fails || worst == Failure::Possible {
        return Failure::Possible;
    }
    let classify = |part: &Expr| {
        let narrows_count = matches!(part, Expr::Cast(cast) if cast.ty.oid == oid::INT4
            && matches!(cast.operand, Expr::Column { index, .. } if counts.contains(&index)));
        if narrows_count { Failure::Negligible } else { of_part_or_subquery(part) }
    };
    node.expressions_mut(&mut |expr| worst = worst.max(worst_part(expr, &classify)));
    worst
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
    arithmetic(part).is_some() || converts_number(part) || of_part(part) <= Failure::Overflow
}

/// Combines the conditions with AND, putting those that cannot raise an error first. The conditions
/// that can raise an error keep their relative order, because an earlier one may exclude the rows
/// for which a later one would fail. Subqueries are costly, so they come last, and correlated ones after
/// others, unless they may protect another condition from an error.
pub fn ordered_conjunction(mut terms: Vec<Expr>) -> Option<Expr> {
    if terms.len() > 1 {
        let is_safe = |term: &Expr| {
            !walk::is_volatile(term) && worst_part(term, &of_part) <= Failure::Negligible
        };
        let may_move = |is_costly: fn(&Expr) -> bool| {
            terms.iter().any(is_costly) && terms.iter().all(|term| is_costly(term) || is_safe(term))
        };
        let moves_correlated = may_move(walk::has_correlated_subplan);
        let moves_subqueries = may_move(walk::has_subplan);
        terms.sort_by_cached_key(|term| {
            let is_late = moves_subqueries && walk::has_subplan(term);
            let may_fail = Failure::of_all_parts(term) > Failure::Never;
            (may_fail, is_late, moves_correlated && walk::has_correlated_subplan(term))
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
        Expr::Call(call) => is_total_call(call),
        Expr::Cast(cast) => is_total_cast(cast),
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
            SubPlanKind::Exists
            | SubPlanKind::Scalar
            | SubPlanKind::Array { .. }
            | SubPlanKind::Rows => false,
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
    let is_sort_key = function.oid == functions::collations::KEY.oid;
    if leakproof::is_listed(function.oid) || is_sort_key || is_comparison(function) {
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
