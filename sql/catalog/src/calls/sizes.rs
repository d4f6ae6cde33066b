//! `pg_relation_size` and related functions: the estimated bytes of committed keys and values,
//! before compression and replication.

use types::{Datum, SqlError, SqlResult, sqlstate};

use super::Arguments;
use crate::privileges::{has_database_privilege, reads_all_statistics};
use crate::scope::Scope;
use crate::{Database, Relation};

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let bytes = match name {
        "pg_relation_size" | "pg_table_size" | "pg_indexes_size" | "pg_total_relation_size" => {
            relation_size(scope, name, arguments)
        }
        "pg_database_size" => database_size(scope, arguments),
        "pg_tablespace_size" => tablespace_size(scope, arguments),
        _ => return None,
    };
    Some(bytes.map(|bytes| bytes.map_or(Datum::Null, |bytes| Datum::Int8(bytes.cast_signed()))))
}

fn row_bytes(scope: &Scope<'_>, relation: &Relation) -> SqlResult<u64> {
    match crate::is_stored(relation.kind) {
        true => scope.context.recent_bytes(relation.table_id, None),
        false => Ok(0),
    }
}

/// The bytes of the secondary indexes. The primary key index is the table itself, and is not
/// counted again.
fn index_bytes(scope: &Scope<'_>, relation: &Relation) -> SqlResult<u64> {
    let secondary =
        relation.indexes.iter().filter(|index| !index.primary && crate::is_stored(relation.kind));
    secondary.map(|index| scope.context.recent_bytes(relation.table_id, Some(index.number))).sum()
}

fn total_bytes(scope: &Scope<'_>, relation: &Relation) -> SqlResult<u64> {
    Ok(row_bytes(scope, relation)? + index_bytes(scope, relation)?)
}

fn database_bytes(scope: &Scope<'_>, database: &Database) -> SqlResult<u64> {
    let catalog = scope.context.database_catalog(database.oid)?;
    let relations = catalog.as_deref().unwrap_or(scope.catalog).relations();
    let parts = relations.filter(|relation| crate::is_stored(relation.kind)).flat_map(|relation| {
        let secondary = relation.indexes.iter().filter(|index| !index.primary);
        let parts = secondary.map(|index| Some(index.number)).chain([None]);
        parts.map(|index| scope.context.recent_bytes(relation.table_id, index))
    });
    parts.sum()
}

fn relation_size(
    scope: &Scope<'_>,
    function: &str,
    arguments: &Arguments<'_>,
) -> SqlResult<Option<u64>> {
    let oid = arguments.oid(0);
    let Some(relation) = scope.catalog.relation(oid).or_else(|| scope.catalog.table_of_index(oid))
    else {
        return Ok(None);
    };
    match if arguments.len() < 2 { "main" } else { arguments.text(1) } {
        "main" => {}
        "fsm" | "vm" | "init" => return Ok(Some(0)),
        _ => return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "invalid fork name")),
    }
    Ok(Some(match (function, relation.index_by_oid(oid)) {
        ("pg_indexes_size", Some(_)) => 0,
        (_, Some(index)) => scope.context.recent_bytes(relation.table_id, Some(index.number))?,
        ("pg_indexes_size", None) => index_bytes(scope, relation)?,
        ("pg_total_relation_size", None) => total_bytes(scope, relation)?,
        (_, None) => row_bytes(scope, relation)?,
    }))
}

fn database_size(scope: &Scope<'_>, arguments: &Arguments<'_>) -> SqlResult<Option<u64>> {
    let (catalog, role, name) = (scope.catalog, scope.context.current_role(), arguments.text(0));
    let Some(database) =
        catalog.databases().find(|one| one.oid == arguments.oid(0) || one.name == name)
    else {
        return missing(arguments, sqlstate::INVALID_CATALOG_NAME, "database");
    };
    if !has_database_privilege(catalog, role, database, 'c', false)
        && !reads_all_statistics(catalog, role)
    {
        let message = format!("permission denied for database {}", database.name);
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    database_bytes(scope, database).map(Some)
}

fn tablespace_size(scope: &Scope<'_>, arguments: &Arguments<'_>) -> SqlResult<Option<u64>> {
    match (arguments.text(0), arguments.oid(0)) {
        ("pg_default", _) | (_, 1_663) => scope
            .catalog
            .databases()
            .map(|one| database_bytes(scope, one))
            .sum::<SqlResult<u64>>()
            .map(Some),
        ("pg_global", _) | (_, 1_664) => Ok(Some(0)),
        _ => missing(arguments, sqlstate::UNDEFINED_OBJECT, "tablespace"),
    }
}

/// The result for an object that does not exist: an error if the argument is a name, and NULL if it
/// is an OID.
fn missing(arguments: &Arguments<'_>, code: &'static str, kind: &str) -> SqlResult<Option<u64>> {
    match arguments.is_text(0) {
        true => {
            Err(SqlError::new(code, format!("{kind} \"{}\" does not exist", arguments.text(0))))
        }
        false => Ok(None),
    }
}
