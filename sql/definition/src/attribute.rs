//! ALTER TYPE … ADD, DROP and ALTER ATTRIBUTE: the fields of composite types.
//!
//! A stored value has the fields that its type had then, so that a type cannot change while a table keeps values of it.

use catalog::{UserType, UserTypeKind};
use syntax::ast::{AlterTable, AlterTableAction};
use types::{SqlResult, sqlstate};

use crate::names::undefined_relation;
use crate::run::{Run, error, unsupported};
use crate::table::constraints::undefined_column;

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
        self.require_unstored(&user_type)?;
        for action in &alter.actions {
            self.alter_attribute(&mut user_type, action)?;
        }
        self.put_type(user_type);
        Ok(())
    }

    fn not_composite(&self, name: &str) -> types::SqlError {
        error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a composite type"))
    }

    fn alter_attribute(
        &mut self,
        user_type: &mut UserType,
        action: &AlterTableAction,
    ) -> SqlResult<()> {
        let of = user_type.name.clone();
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
                let collation = self.type_part_collation(collation.as_ref(), ty.oid)?;
                collations.retain(|(of, _)| of != name);
                collations.extend(collation.map(|known| (name.clone(), known)));
                fields[place] = (name.clone(), ty.oid, ty.modifier);
            }
            _ => return Err(unsupported("this action cannot be applied to a type")),
        }
        Ok(())
    }

    /// Fails if a table keeps values of the type, also as a part of others.
    fn require_unstored(&self, user_type: &UserType) -> SqlResult<()> {
        let mut types = vec![user_type.oid, user_type.array_oid];
        let mut next = 0;
        while next < types.len() {
            let ty = types[next];
            next += 1;
            for other in self.catalog.user_types() {
                let contains = match &other.kind {
                    UserTypeKind::Composite(fields) => fields.iter().any(|field| field.1 == ty),
                    UserTypeKind::Domain { base, .. } => *base == ty,
                    UserTypeKind::Range(parts) => parts.subtype == ty || parts.multirange == ty,
                    UserTypeKind::Multirange { range } => *range == ty,
                    UserTypeKind::Enum(_) => false,
                };
                if contains && !types.contains(&other.oid) {
                    types.extend([other.oid, other.array_oid]);
                }
            }
            for relation in self.catalog.relations().filter(|relation| relation.type_oid != 0) {
                let contains = relation.live_columns().any(|column| column.type_oid == ty);
                if contains && !types.contains(&relation.type_oid) {
                    types.extend([relation.type_oid, relation.array_type_oid]);
                }
            }
        }
        for relation in self.catalog.relations().filter(|known| catalog::is_stored(known.kind)) {
            let column = relation.live_columns().find(|column| types.contains(&column.type_oid));
            if let Some(column) = column {
                return Err(unsupported(format!(
                    "cannot alter type \"{}\" because column \"{}.{}\" uses it",
                    user_type.name, relation.name, column.name
                )));
            }
        }
        Ok(())
    }
}
