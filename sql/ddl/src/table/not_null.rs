//! The names of NOT NULL constraints, as in PostgreSQL 18.
//!
//! PostgreSQL 16 accepts a name in a column's definition and forgets it. So a name counts only where
//! 16 would fail: any other constraint of that name wins, and `DROP CONSTRAINT IF EXISTS` finds only
//! a name that was declared in a table constraint. `pg_constraint` does not list them.

use catalog::{Column, NotNullName, Relation};
use syntax::ast::{self, AlterColumnAction, AlterTableAction, ColumnSelector, ConstraintKind};
use types::{SqlResult, sqlstate};

use crate::context::{DdlContext, Rows};
use crate::errors::{error, undefined_constraint};
use crate::names;

/// Records a name, unless the column's constraint has one.
fn record(table: &mut Relation, column: &str, name: &str, is_table_constraint: bool) {
    if let Some(column) = table.column(column).map(|column| column.number)
        && table.not_null_names.iter().all(|known| known.column != column)
    {
        table.not_null_names.push(NotNullName {
            column,
            name: name.to_owned(),
            is_table_constraint,
        });
    }
}

pub(crate) fn name_column_constraint(table: &mut Relation, definition: &ast::ColumnDefinition) {
    for constraint in &definition.constraints {
        if let (ConstraintKind::NotNull { .. }, Some(name)) = (&constraint.kind, &constraint.name) {
            record(table, &definition.name, name, false);
        }
    }
}

pub(crate) fn name_table_constraint(table: &mut Relation, constraint: &ast::Constraint) {
    if let (ConstraintKind::NotNull { column: Some(column) }, Some(name)) =
        (&constraint.kind, &constraint.name)
    {
        record(table, column, name, true);
    }
}

/// The column whose NOT NULL constraint has this name, given or implied, and whether the name was
/// declared in a table constraint.
fn find<'t>(table: &'t Relation, name: &str) -> Option<(&'t Column, bool)> {
    let mut columns = table.live_columns().filter(|column| column.not_null);
    let found = columns.find_map(|column| {
        match table.not_null_names.iter().find(|known| known.column == column.number) {
            Some(given) => (given.name == name).then_some((column, given.is_table_constraint)),
            None => {
                let implied = names::object_name(&table.name, &column.name, "not_null");
                (implied == name).then_some((column, false))
            }
        }
    });
    found.filter(|_| table.constraint(name).is_none())
}

/// Translates DROP CONSTRAINT or VALIDATE CONSTRAINT, if it names a NOT NULL constraint.
pub(crate) fn as_column_action(
    table: &Relation,
    action: &AlterTableAction,
) -> Option<AlterTableAction> {
    let (column, action) = match action {
        AlterTableAction::DropConstraint { name, if_exists, .. } => {
            let found = find(table, name).filter(|(_, is_declared)| *is_declared || !if_exists);
            (found?.0, AlterColumnAction::DropNotNull)
        }
        AlterTableAction::ValidateConstraint(name) => {
            (find(table, name)?.0, AlterColumnAction::SetNotNull)
        }
        _ => return None,
    };
    let column = ColumnSelector::Name(ast::Identifier { name: column.name.clone(), location: 0 });
    Some(AlterTableAction::AlterColumn { column, action })
}

pub(crate) fn rename(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    old: &str,
    new: &str,
) -> SqlResult<()> {
    let (column, _) = find(table, old).ok_or_else(|| undefined_constraint(old, &table.name))?;
    if table.constraint(new).is_some() || find(table, new).is_some() {
        let message =
            format!("constraint \"{new}\" for relation \"{}\" already exists", table.name);
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    let named =
        NotNullName { column: column.number, name: new.to_owned(), is_table_constraint: true };
    ddl.effects_mut().record_schema_change(table.oid, Rows::Unaffected);
    ddl.update_relation(table.oid, |table| {
        table.not_null_names.retain(|known| known.column != named.column);
        table.not_null_names.push(named);
    })
}
