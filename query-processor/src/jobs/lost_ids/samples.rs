//! Turns a stored expression into a function of one value, `$1`. Its other parts become constants: their
//! results if they can be evaluated here, and otherwise samples of their types.

use std::sync::Arc;

use catalog::user_values::under_domain;
use catalog::{Column, Relation};
use planner::CatalogView;
use planner::expression::Expr;
use planner::logical::column_type;
use planner::walk::{any, is_constant, replace, type_of};
use types::{Datum, SqlType, oid};

use super::catalog_only::CatalogOnly;
use crate::errors::guarded;
use crate::execution::expressions;

/// The modifier of `char(n)` is n plus this.
const LENGTH_HEADER: i32 = 4;
const WIDTH_MAX: i32 = 1_000;
/// The time of these functions grows with the value of an argument, so they are never called.
const SLOW: [&str; 9] = [
    "crypt",
    "exp",
    "factorial",
    "numeric_exp",
    "numeric_power",
    "pgp_sym_encrypt",
    "pgp_sym_encrypt_bytea",
    "pow",
    "power",
];

/// Whether the expression calls a function with one of these names.
pub fn calls(expression: &Expr, names: &[&str]) -> bool {
    any(
        expression,
        &|part| matches!(part, Expr::Call(call) if names.contains(&&*call.function.name)),
    )
}

pub fn reads(expression: &Expr, position: usize) -> bool {
    any(expression, &|part| matches!(part, Expr::Column { index, .. } if *index == position))
}

/// `None` if the expression cannot be bound without a session.
pub fn bind(
    context: &CatalogOnly<'_>,
    table: &Arc<Relation>,
    sql: &str,
    ty: SqlType,
) -> Option<Expr> {
    guarded(|| planner::bind_expression_for_relation(table, sql, Some(ty), context)).ok()
}

pub fn default_of(
    context: &CatalogOnly<'_>,
    table: &Arc<Relation>,
    column: &Column,
) -> Option<Expr> {
    guarded(|| expressions::default(table, column, context)).ok()?
}

/// An expression over a row of `table`, as a function of the column at `position`.
pub fn of_column(
    context: &CatalogOnly<'_>,
    (table, position): (&Arc<Relation>, usize),
    mut expression: Expr,
) -> Option<Expr> {
    replace(&mut expression, &mut |part| {
        let Expr::Column { index, ty } = *part else { return None };
        if index == position {
            return Some(Expr::Parameter { number: 0, ty });
        }
        let value = table.columns.get(index).and_then(|column| {
            let default = default_of(context, table, column).and_then(|one| result(context, &one));
            default.or_else(|| sample(context, column_type(column)))
        });
        Some(Expr::Constant { value: value.unwrap_or(Datum::Null), ty })
    });
    of_parameter(context, expression)
}

/// `None` if the expression passes `$1` to a slow function.
pub fn of_parameter(context: &CatalogOnly<'_>, mut expression: Expr) -> Option<Expr> {
    let varies = |part: &Expr| matches!(part, Expr::Parameter { .. } | Expr::ExecParameter { .. });
    replace(&mut expression, &mut |part| {
        if is_constant(part) || any(part, &varies) {
            return None;
        }
        let ty = type_of(part);
        let value = result(context, part).or_else(|| sample(context, ty));
        Some(Expr::Constant { value: value.unwrap_or(Datum::Null), ty })
    });
    (!calls(&expression, &SLOW)).then_some(expression)
}

/// The result of an expression without variables, unless it is NULL or cannot be evaluated here.
fn result(context: &CatalogOnly<'_>, expression: &Expr) -> Option<Datum> {
    let evaluate = || guarded(|| expressions::value(expression, &[], context)).ok();
    (!calls(expression, &SLOW)).then(evaluate)?.filter(|value| !value.is_null())
}

/// A small value, so that it gives no limit that the real ones lack.
fn sample(context: &CatalogOnly<'_>, ty: SqlType) -> Option<Datum> {
    let (base, modifier) = under_domain(context.catalog, ty.oid, ty.modifier);
    let text = match base {
        oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ => "now".to_owned(),
        oid::BPCHAR => "1".repeat((modifier - LENGTH_HEADER).clamp(1, WIDTH_MAX) as usize),
        _ => "1".to_owned(),
    };
    guarded(|| context.read_literal(base, &text, modifier)).ok()
}
