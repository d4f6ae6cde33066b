//! Typed tables (`CREATE TABLE … OF type`), whose columns follow a composite type.

use catalog::{Column, Relation, UserTypeKind};
use protocol::ClusterVersion;
use syntax::ast::{
    AlterColumnAction, AlterTable, AlterTableAction, ColumnSelector, DropBehavior, Identifier,
    ObjectName, TypeName,
};
use types::{Oid, SqlResult, SqlType, sqlstate};

use crate::inheritance::{mismatch, wrong_type};
use crate::run::{Run, error, without_place};
use crate::sequence::new_column;

/// Refuses an action that would make a typed table differ from its type.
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

/// The table action that corresponds to an action of ALTER TYPE.
fn for_tables(action: AlterTableAction) -> Option<(AlterTableAction, DropBehavior)> {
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

impl Run<'_> {
    /// The fields of a type made by CREATE TYPE … AS, as columns.
    pub fn composite_columns(&self, type_oid: Oid) -> Option<Vec<Column>> {
        let user_type = self.catalog.user_type(type_oid)?;
        let UserTypeKind::Composite(fields) = &user_type.kind else { return None };
        let columns = (1..).zip(fields).map(|(number, (name, type_oid, modifier))| Column {
            collation: user_type.collation_of(name).map(str::to_owned),
            ..new_column(number, name, SqlType::with_modifier(*type_oid, *modifier))
        });
        Some(columns.collect())
    }

    /// The type that `OF` names, and its columns.
    pub fn table_type(&self, name: &TypeName) -> SqlResult<(Oid, Vec<Column>)> {
        self.context.require_version(ClusterVersion::V2, "a typed table")?;
        let oid = self.resolve_type(&mut name.clone()).map_err(without_place)?.oid;
        self.require_usage(oid)?;
        match self.composite_columns(oid) {
            Some(columns) => Ok((oid, columns)),
            None => wrong_type(format!("type {} is not a composite type", self.type_name(oid))),
        }
    }

    /// `ALTER TABLE … OF`.
    pub fn set_table_type(&mut self, table: &Relation, name: &TypeName) -> SqlResult<()> {
        let (oid, fields) = self.table_type(name)?;
        if table.parents().next().is_some() {
            return wrong_type("typed tables cannot inherit");
        }
        let type_of =
            |column: &Column| (column.type_oid, column.modifier, column.collation.clone());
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
        self.alter(table.oid, |table| table.of_type = oid)
    }

    pub fn typed_tables(&self, type_oid: Oid) -> Vec<Oid> {
        let tables = self.catalog.relations().filter(|table| table.of_type == type_oid);
        tables.map(|table| table.oid).collect()
    }

    /// The typed tables that must change with a composite type.
    pub fn tables_following(
        &self,
        name: &ObjectName,
        behavior: DropBehavior,
    ) -> SqlResult<Vec<Oid>> {
        let (schema, name) = self.split(name)?;
        let found = self.user_type(schema, name)?;
        let tables = found.map(|found| self.typed_tables(found.oid)).unwrap_or_default();
        if behavior == DropBehavior::Restrict && !tables.is_empty() {
            let message =
                format!("cannot alter type \"{name}\" because it is the type of a typed table");
            return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint("Use ALTER ... CASCADE to alter the typed tables too."));
        }
        for table in &tables {
            self.require_relation_owner(&*self.known_relation(*table)?)?;
        }
        Ok(tables)
    }

    /// Repeats ALTER TYPE on the type's tables.
    pub fn alter_typed_tables(&mut self, alter: &AlterTable) -> SqlResult<()> {
        for (action, behavior) in alter.actions.iter().cloned().filter_map(for_tables) {
            for table in self.tables_following(&alter.relation.name, behavior)? {
                self.alter_hierarchy(table, &action, false)?;
                self.recheck_foreign_keys(table, &action)?;
            }
        }
        Ok(())
    }
}
