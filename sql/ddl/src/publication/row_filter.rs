//! Binds the WHERE clause of a table in a publication.
//!
//! The change feed evaluates it on past rows, so its result must depend on the row alone.

use catalog::bound::{Owner, Reference, Usage};
use catalog::publications::RowFilter;
use catalog::{Generated, Relation};
use functions::Volatility;
use planner::bind::stored::BoundDefinition;
use syntax::ast::Expr;
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::Scope;
use crate::errors::{error, unsupported};
use crate::stored;

const SYSTEM_COLUMN: &str = "System columns are not allowed.";
const USER_TYPE: &str = "User-defined types are not allowed.";
const MUTABLE: &str = "User-defined or built-in mutable functions are not allowed.";
const NOT_SIMPLE: &str = "Only columns, constants, built-in operators, built-in data types, \
                          built-in collations, and immutable built-in functions are allowed.";

/// `location` is that of the whole condition.
fn invalid(detail: &str, location: u32) -> SqlError {
    unsupported("invalid publication WHERE expression").detail(detail.to_owned()).at(location)
}

/// The condition is bound like a check constraint, which the binder's errors then name.
fn reworded(mut failure: SqlError, location: u32) -> SqlError {
    let message = failure.message();
    let message = if message.ends_with("subquery in check constraint") {
        return invalid(NOT_SIMPLE, location);
    } else if message.ends_with("reference in check constraint is invalid") {
        return invalid(SYSTEM_COLUMN, location);
    } else if let Some(start) = message.strip_suffix(" in check constraints") {
        format!("{start} in WHERE")
    } else if let Some(rest) = message.strip_prefix("argument of CHECK ") {
        format!("argument of PUBLICATION WHERE {rest}")
    } else {
        return failure;
    };
    failure.fields_mut().message = message;
    failure
}

fn is_user_defined(type_oid: Oid) -> bool {
    type_oid >= oid::FIRST_USER_OID || functions::extensions::of_type(type_oid).is_some()
}

/// Why the condition is not allowed, if it is not.
fn refusal(table: &Relation, bound: &BoundDefinition) -> Option<&'static str> {
    let of_column = |name| match table.column(name) {
        None => Some(SYSTEM_COLUMN),
        Some(column) if column.generated == Generated::Virtual => {
            Some("Virtual generated columns are not allowed.")
        }
        Some(column) => is_user_defined(column.type_oid).then_some(USER_TYPE),
    };
    let of_reference = |reference: &Reference| match reference {
        Reference::Type(_) | Reference::WholeRow => Some(USER_TYPE),
        Reference::Routine(_) | Reference::Cast(_) | Reference::Object(_) => Some(MUTABLE),
        Reference::Operator(_) => Some("User-defined operators are not allowed."),
        Reference::Collation(_) => Some("User-defined collations are not allowed."),
        Reference::Relation(_) | Reference::Column(..) | Reference::Constraint(_) => {
            Some(NOT_SIMPLE)
        }
        Reference::Field(_) | Reference::InheritedCollations => None,
    };
    let is_mutable = bound.properties.reads_session
        || bound.properties.functions.iter().any(|one| one.volatility != Volatility::Immutable);
    (bound.tree.own_columns().find_map(of_column))
        .or_else(|| bound.tree.references.iter().rev().find_map(of_reference))
        .or(is_mutable.then_some(MUTABLE))
}

pub(super) fn bind(
    scope: &Scope<'_>,
    table: &Relation,
    via_root: bool,
    condition: &Expr,
) -> SqlResult<RowFilter> {
    if table.is_partitioned() && !via_root {
        let message =
            format!("cannot use publication WHERE clause for relation \"{}\"", table.name);
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message).detail(
            "WHERE clause cannot be used for a partitioned table when publish_via_partition_root \
             is false.",
        ));
    }
    let location = planner::location_of(condition);
    let (condition, bound) = stored::bind(scope, Owner::Relation(table), Usage::Check, condition)
        .map_err(|failure| reworded(failure, location))?;
    if let Some(detail) = refusal(table, &bound) {
        return Err(invalid(detail, location));
    }
    scope.record_references([table.oid]);
    let columns = bound.tree.own_columns().filter_map(|name| table.column(name));
    Ok(RowFilter { condition, columns: columns.map(|column| column.number).collect() })
}
