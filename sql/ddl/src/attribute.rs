//! ALTER TYPE … ADD, DROP and ALTER ATTRIBUTE: the fields of composite types.
//!
//! A stored value lists its fields by position, so adding or dropping a field rewrites the tables that store such values.

use catalog::{Descriptor, DescriptorChange, UserType, UserTypeKind};
use syntax::ast::{AlterTable, AlterTableAction, DropBehavior};
use types::{Oid, SqlResult, sqlstate};

use crate::names::undefined_relation;
use crate::run::{Run, error, unsupported};
use crate::table::constraints::undefined_column;
use crate::{FieldSources, Work};

impl Run<'_> {
    pub fn alter_attributes(&mut self, alter: &AlterTable) -> SqlResult<()> {
        let name = &alter.relation.name;
        let (schema, last) = self.split(name)?;
        let Some(found) = self.user_type(schema, last)? else {
            return Err(match self.find_quietly(name) {
                Some(_) => self.not_composite(last),
                None => undefined_relation(name),
            });
        };
        let mut user_type = (*found).clone();
        if !matches!(user_type.kind, UserTypeKind::Composite(_)) {
            return Err(undefined_relation(name));
        }
        self.require_type_owner(&user_type)?;
        let names = |run: &Self| -> Vec<String> {
            run.composite_fields(found.oid).into_iter().flatten().map(|field| field.0).collect()
        };
        let mut kept: Vec<(usize, String)> = names(self).into_iter().enumerate().collect();
        let width = kept.len();
        for action in &alter.actions {
            self.release_attribute(found.oid, action)?;
            self.alter_attribute(&mut user_type, action)?;
            if let AlterTableAction::DropAttribute { name, .. } = action {
                kept.retain(|field| field.1 != *name);
                user_type.rename_part(name, None);
            }
        }
        self.put_type(user_type);
        if kept.len() == width && names(self).len() == width {
            return Ok(());
        }
        self.rewrite_composites(FieldSources::from([(
            found.oid,
            kept.iter().map(|field| field.0).collect(),
        )]))
    }

    /// Converts stored values of the row types whose relations have gained or lost columns in this statement.
    pub fn rewrite_row_types(&mut self) -> SqlResult<()> {
        let mut sources = FieldSources::new();
        for change in &self.done.changes {
            let DescriptorChange::Put(Descriptor::Relation(new)) = change else { continue };
            let Some(old) = self.context.catalog().relation(new.oid) else { continue };
            let [old_numbers, new_numbers] = [&**old, &**new]
                .map(|of| of.live_columns().map(|column| column.number).collect::<Vec<_>>());
            if old_numbers != new_numbers {
                sources.insert(
                    new.type_oid,
                    new_numbers
                        .iter()
                        .filter_map(|number| old_numbers.binary_search(number).ok())
                        .collect(),
                );
            }
        }
        if sources.is_empty() { Ok(()) } else { self.rewrite_composites(sources) }
    }

    fn rewrite_composites(&mut self, sources: FieldSources) -> SqlResult<()> {
        let mut tables = std::collections::BTreeSet::new();
        for &composite in sources.keys() {
            for (table, column) in self.columns_storing(composite) {
                if self.before_rewrite(table.oid).is_some()
                    || self.partition_columns(table)?.contains(&column.name)
                {
                    return Err(self.in_use(composite, table, column));
                }
                tables.extend((!table.is_partitioned()).then_some(table.oid));
            }
        }
        for table in tables {
            let old = (*self.known_relation(table)?).clone();
            let (mut new, first) = (old.clone(), self.done.work.len());
            self.rewrite(&mut new, old, Vec::new())?;
            self.put_relation(new);
            for work in self.done.work.iter_mut().skip(first) {
                if let Work::Rewrite { old, .. } = work {
                    *work = Work::RewriteComposites { old: old.clone(), sources: sources.clone() };
                }
            }
        }
        Ok(())
    }

    /// Refuses to drop or retype a field that stored expressions read, or drops those with CASCADE.
    fn release_attribute(&mut self, composite: Oid, action: &AlterTableAction) -> SqlResult<()> {
        let (name, behavior) = match action {
            AlterTableAction::DropAttribute { name, behavior, .. } => (name, Some(*behavior)),
            AlterTableAction::AlterAttribute { name, .. } => (name, None),
            _ => return Ok(()),
        };
        let columns = self.composite_columns(composite).unwrap_or_default();
        let Some(column) = columns.iter().find(|column| column.name == *name) else {
            return Ok(());
        };
        let users = self.users_of(catalog::bound::Reference::Column(composite, column.number));
        let Some(user) = users.first().map(|user| self.described(user.0)) else { return Ok(()) };
        let field = format!("column {name} of composite type {}", self.type_name(composite));
        match behavior {
            Some(DropBehavior::Cascade) => {
                self.drop_all(users.iter().map(|user| user.0).collect(), DropBehavior::Cascade)
            }
            Some(DropBehavior::Restrict) => {
                let message = format!("cannot drop {field} because other objects depend on it");
                Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .detail(format!("{user} depends on {field}"))
                    .hint("Use DROP ... CASCADE to drop the dependent objects too."))
            }
            None => Err(unsupported(format!("cannot alter {field} because {user} uses it"))),
        }
    }

    fn not_composite(&self, name: &str) -> types::SqlError {
        error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a composite type"))
    }

    fn alter_attribute(
        &mut self,
        user_type: &mut UserType,
        action: &AlterTableAction,
    ) -> SqlResult<()> {
        let (oid, of) = (user_type.oid, user_type.name.clone());
        let collations = &mut user_type.collations;
        let UserTypeKind::Composite(fields) = &mut user_type.kind else {
            return Err(self.not_composite(&of));
        };
        let place = |fields: &[(String, u32, i32)], name: &str| {
            fields.iter().position(|(known, ..)| known == name)
        };
        match action {
            AlterTableAction::AddAttribute { column, .. } => {
                if place(fields, &column.name).is_some() {
                    return Err(error(
                        sqlstate::DUPLICATE_COLUMN,
                        format!("column \"{}\" of relation \"{of}\" already exists", column.name),
                    ));
                }
                let mut type_name = column
                    .type_name
                    .clone()
                    .ok_or_else(|| error(sqlstate::SYNTAX_ERROR, "an attribute needs a type"))?;
                let ty = self.column_type(&mut type_name, &column.name)?;
                self.require_acyclic(oid, ty.oid)?;
                let collation = self.type_part_collation(column.collation.as_ref(), ty.oid)?;
                collations.extend(collation.map(|known| (column.name.clone(), known)));
                fields.push((column.name.clone(), ty.oid, ty.modifier));
            }
            AlterTableAction::DropAttribute { name, if_exists, .. } => match place(fields, name) {
                Some(place) => {
                    collations.retain(|(of, _)| of != name);
                    fields.remove(place);
                }
                None if *if_exists => {
                    let message =
                        format!("column \"{name}\" of relation \"{of}\" does not exist, skipping");
                    self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                }
                None => return Err(undefined_column(name, &of)),
            },
            AlterTableAction::AlterAttribute { name, type_name, collation, .. } => {
                let place = place(fields, name).ok_or_else(|| undefined_column(name, &of))?;
                let ty = self.column_type(&mut type_name.clone(), name)?;
                self.require_acyclic(oid, ty.oid)?;
                if let Some((table, column)) = self.columns_storing(oid).next() {
                    return Err(self.in_use(oid, table, column));
                }
                let collation = self.type_part_collation(collation.as_ref(), ty.oid)?;
                collations.retain(|(of, _)| of != name);
                collations.extend(collation.map(|known| (name.clone(), known)));
                fields[place] = (name.clone(), ty.oid, ty.modifier);
            }
            _ => return Err(unsupported("this action cannot be applied to a type")),
        }
        Ok(())
    }

    fn require_acyclic(&self, composite: Oid, field: Oid) -> SqlResult<()> {
        if !self.contains_type(field, composite) {
            return Ok(());
        }
        let name = self.type_name(composite);
        Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("composite type {name} cannot be made a member of itself"),
        ))
    }

    /// The columns that store values of the type, also as a part of others.
    fn columns_storing(
        &self,
        ty: Oid,
    ) -> impl Iterator<Item = (&catalog::Relation, &catalog::Column)> {
        let tables = self.catalog.relations().filter(|known| catalog::is_stored(known.kind));
        let columns =
            tables.flat_map(|table| table.live_columns().map(move |column| (&**table, column)));
        columns.filter(move |(_, column)| self.contains_type(column.type_oid, ty))
    }

    fn in_use(
        &self,
        ty: Oid,
        table: &catalog::Relation,
        column: &catalog::Column,
    ) -> types::SqlError {
        let (name, user) = (self.type_name(ty), format!("{}.{}", table.name, column.name));
        unsupported(format!("cannot alter type \"{name}\" because column \"{user}\" uses it"))
    }
}
