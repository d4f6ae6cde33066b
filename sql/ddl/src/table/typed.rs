//! Typed tables (`CREATE TABLE … OF type`), whose columns follow a composite type.

use catalog::{Catalog, Column, Relation, UserTypeKind};
use syntax::ast::{
    AlterColumnAction, AlterTable, AlterTableAction, ColumnSelector, DropBehavior, Identifier,
    ObjectName, TypeName,
};
use types::{Oid, SqlResult, SqlType, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::descriptors::new_column;
use crate::errors::{error, mismatch, without_position, wrong_type};
use crate::inheritance::recursion;
use crate::table::retype;
use crate::{display, lookup, privileges, type_names};

/// Rejects an action that would make a typed table differ from its type.
pub(crate) fn require_untyped(table: &Relation, action: &AlterTableAction) -> SqlResult<()> {
    let what = match action {
        _ if table.of_type == 0 => return Ok(()),
        AlterTableAction::AddColumn { .. } => "add column to",
        AlterTableAction::DropColumn { .. } => "drop column from",
        AlterTableAction::AlterColumn { action: AlterColumnAction::SetType { .. }, .. } => {
            "alter column type of"
        }
        AlterTableAction::Inherit { remove: false, .. } => "change inheritance of",
        _ => return Ok(()),
    };
    wrong_type(format!("cannot {what} typed table"))
}

/// Converts an action of ALTER TYPE to the equivalent ALTER TABLE action, for the tables that were
/// created `OF` that type.
fn as_table_action(action: AlterTableAction) -> Option<(AlterTableAction, DropBehavior)> {
    Some(match action {
        AlterTableAction::AddAttribute { column, behavior } => {
            (AlterTableAction::AddColumn { column, if_not_exists: false }, behavior)
        }
        AlterTableAction::DropAttribute { name, if_exists, behavior } => {
            (AlterTableAction::DropColumn { name, if_exists, behavior }, behavior)
        }
        AlterTableAction::AlterAttribute { name, type_name, collation, behavior } => {
            let column = ColumnSelector::Name(Identifier { name, location: 0 });
            let action = AlterColumnAction::SetType { type_name, collation, using: None };
            (AlterTableAction::AlterColumn { column, action }, behavior)
        }
        _ => return None,
    })
}

/// The fields of a standalone composite type, as columns.
pub(crate) fn composite_columns(catalog: &Catalog, type_oid: Oid) -> Option<Vec<Column>> {
    let user_type = catalog.user_type(type_oid)?;
    let UserTypeKind::Composite(fields) = &user_type.kind else { return None };
    let columns = (1..).zip(fields).map(|(number, (name, type_oid, modifier))| Column {
        collation: user_type.collation_of(name).map(str::to_owned),
        ..new_column(number, name, SqlType::with_modifier(*type_oid, *modifier))
    });
    Some(columns.collect())
}

/// Resolves the type in `CREATE TABLE … OF type`, and returns its OID and its fields as columns.
pub(crate) fn resolve_table_type(
    scope: &Scope<'_>,
    name: &TypeName,
) -> SqlResult<(Oid, Vec<Column>)> {
    let oid = type_names::resolve_type(scope, &mut name.clone()).map_err(without_position)?.oid;
    type_names::require_usage(scope, oid)?;
    match composite_columns(scope.catalog(), oid) {
        Some(columns) => Ok((oid, columns)),
        None => {
            wrong_type(format!("type {} is not a composite type", display::type_name(scope, oid)))
        }
    }
}

/// `ALTER TABLE … OF`.
pub(crate) fn set_table_type(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    name: &TypeName,
) -> SqlResult<()> {
    let (oid, fields) = resolve_table_type(ddl.scope(), name)?;
    if table.parents().next().is_some() {
        return wrong_type("typed tables cannot inherit");
    }
    let type_of = |column: &Column| (column.type_oid, column.modifier, column.collation.clone());
    let mut columns = table.live_columns();
    for field in &fields {
        let name = &field.name;
        return Err(mismatch(match columns.next() {
            None => format!("table is missing column \"{name}\""),
            Some(column) if column.name != *name => {
                format!("table has column \"{}\" where type requires \"{name}\"", column.name)
            }
            Some(column) if type_of(column) != type_of(field) => {
                format!("table \"{}\" has different type for column \"{name}\"", table.name)
            }
            Some(_) => continue,
        }));
    }
    if let Some(extra) = columns.next() {
        return Err(mismatch(format!("table has extra column \"{}\"", extra.name)));
    }
    ddl.update_relation(table.oid, |table| table.of_type = oid)
}

pub(crate) fn typed_tables(catalog: &Catalog, type_oid: Oid) -> Vec<Oid> {
    let tables = catalog.relations_mentioning(type_oid).filter(|table| table.of_type == type_oid);
    tables.map(|table| table.oid).collect()
}

/// Returns the tables that were created with `CREATE TABLE … OF` the composite type `name`, and
/// must therefore be altered with it.
pub(crate) fn tables_to_alter(
    scope: &Scope<'_>,
    name: &ObjectName,
    behavior: DropBehavior,
) -> SqlResult<Vec<Oid>> {
    let (schema, name) = lookup::split_name(scope.environment(), name)?;
    let found = lookup::find_user_type(scope, schema, name)?;
    let tables = found.map(|found| typed_tables(scope.catalog(), found.oid)).unwrap_or_default();
    if behavior == DropBehavior::Restrict && !tables.is_empty() {
        let message =
            format!("cannot alter type \"{name}\" because it is the type of a typed table");
        return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .hint("Use ALTER ... CASCADE to alter the typed tables too."));
    }
    for table in &tables {
        privileges::require_relation_owner(
            scope,
            &*lookup::relation_by_oid(scope.catalog(), *table)?,
        )?;
    }
    Ok(tables)
}

/// Applies an ALTER TYPE statement to each table that was created with `CREATE TABLE … OF` that
/// type.
pub(crate) fn alter_typed_tables(ddl: &mut DdlContext<'_>, alter: &AlterTable) -> SqlResult<()> {
    for (action, behavior) in alter.actions.iter().cloned().filter_map(as_table_action) {
        for table in tables_to_alter(ddl.scope(), &alter.relation.name, behavior)? {
            recursion::alter_hierarchy(ddl, table, &action, false)?;
            retype::recheck_foreign_keys(ddl, table, &action)?;
        }
    }
    Ok(())
}
