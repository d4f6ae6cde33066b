//! Constructors of the errors that several DDL statements raise.

use catalog::Relation;
use syntax::ast::ObjectName;
use types::{SqlError, SqlResult, sqlstate};

use crate::display::{self, dotted_name};

pub(crate) fn error(state: &'static str, message: impl Into<String>) -> SqlError {
    SqlError::new(state, message)
}

pub(crate) fn unsupported(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

pub(crate) fn mismatch(message: impl Into<String>) -> SqlError {
    error(sqlstate::DATATYPE_MISMATCH, message)
}

pub(crate) fn wrong_type<T>(message: impl Into<String>) -> SqlResult<T> {
    Err(error(sqlstate::WRONG_OBJECT_TYPE, message))
}

pub(crate) fn invalid_table<T>(message: impl Into<String>) -> SqlResult<T> {
    Err(error(sqlstate::INVALID_TABLE_DEFINITION, message))
}

/// Removes the position from an error that PostgreSQL reports without one.
pub(crate) fn without_position(mut failure: SqlError) -> SqlError {
    failure.fields_mut().location = None;
    failure
}

pub(crate) fn undefined_relation(name: &ObjectName) -> SqlError {
    error(sqlstate::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", dotted_name(name)))
}

pub(crate) fn undefined_column(column: &str, table: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_COLUMN,
        format!("column \"{column}\" of relation \"{table}\" does not exist"),
    )
}

pub(crate) fn undefined_constraint(name: &str, table: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!("constraint \"{name}\" of relation \"{table}\" does not exist"),
    )
}

pub(crate) fn undefined_type(name: &str) -> SqlError {
    error(sqlstate::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

pub(crate) fn must_be_owner(kind: &str, name: &str) -> SqlError {
    error(sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be owner of {kind} {name}"))
}

/// The error for an ALTER TABLE action on a kind of relation that does not support it.
pub(crate) fn unsupported_action(action: &str, relation: &Relation) -> SqlError {
    let (name, kind) = (&relation.name, display::relation_kind_name(relation.kind));
    let message = format!("ALTER action {action} cannot be performed on relation \"{name}\"");
    error(sqlstate::WRONG_OBJECT_TYPE, message)
        .detail(format!("This operation is not supported for {kind}s."))
}
