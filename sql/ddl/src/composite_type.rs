//! ALTER TYPE … ADD, DROP and ALTER ATTRIBUTE: the fields of composite types.
//!
//! A stored value lists its fields by position, so adding or dropping a field rewrites the tables
//! that store such values.

use catalog::{Catalog, Descriptor, DescriptorChange, UserType, UserTypeKind};
use syntax::ast::{AlterTable, AlterTableAction, DropBehavior};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, undefined_column, undefined_relation, unsupported};
use crate::table::{retype, rewrite, typed};
use crate::{
    FieldSources, display, drop, lookup, partition, privileges, type_names, user_type, uses,
};

pub(crate) fn alter_attributes(ddl: &mut DdlContext<'_>, alter: &AlterTable) -> SqlResult<()> {
    let name = &alter.relation.name;
    let (schema, last) = lookup::split_name(ddl.environment(), name)?;
    let Some(found) = lookup::find_user_type(ddl.scope(), schema, last)? else {
        return Err(match lookup::find_ignoring_errors(ddl.scope(), name) {
            Some(_) => not_composite_error(last),
            None => undefined_relation(name),
        });
    };
    let mut user_type = (*found).clone();
    if !matches!(user_type.kind, UserTypeKind::Composite(_)) {
        return Err(undefined_relation(name));
    }
    privileges::require_type_owner(ddl.scope(), &user_type)?;
    let field_names = |catalog: &Catalog| -> Vec<String> {
        let fields = type_names::composite_fields(catalog, found.oid);
        fields.into_iter().flatten().map(|field| field.0).collect()
    };
    let mut kept: Vec<(usize, String)> =
        field_names(ddl.catalog()).into_iter().enumerate().collect();
    let width = kept.len();
    for action in &alter.actions {
        limits::check();
        release_field_dependents(ddl, found.oid, action)?;
        alter_attribute(ddl, &mut user_type, action)?;
        if let AlterTableAction::DropAttribute { name, .. } = action {
            kept.retain(|field| field.1 != *name);
            user_type.rename_part(name, None);
        }
    }
    if ddl.catalog().user_type(found.oid) != Some(&found) {
        let message = format!("cannot alter type \"{last}\" because the drop cascades back to it");
        return Err(unsupported(message).hint("Drop the dependent objects first."));
    }
    ddl.put_type(user_type);
    if kept.len() == width && field_names(ddl.catalog()).len() == width {
        return Ok(());
    }
    rewrite_composites(
        ddl,
        FieldSources::from([(found.oid, kept.iter().map(|field| field.0).collect())]),
    )
}

/// Removes the fields that a DROP has cascaded to, unless the whole type was dropped.
pub(crate) fn remove_attributes(ddl: &mut DdlContext<'_>, composite: Oid, numbers: &[i16]) {
    let Some(old) = ddl.catalog().user_type(composite).cloned() else { return };
    let UserTypeKind::Composite(old_fields) = &old.kind else { return };
    let (mut new, mut fields, mut kept) = ((*old).clone(), Vec::new(), Vec::new());
    for (number, (position, field)) in (1..).zip(old_fields.iter().enumerate()) {
        if numbers.contains(&number) {
            new.collations.retain(|(of, _)| *of != field.0);
            new.rename_part(&field.0, None);
        } else {
            fields.push(field.clone());
            kept.push(position);
        }
    }
    ddl.put_type(UserType { kind: UserTypeKind::Composite(fields), ..new });
    ddl.effects_mut().record_kept_fields(composite, kept);
}

/// If this statement added or dropped columns of a relation, converts the stored values of that
/// relation's row type to the new list of fields. Does the same for [`remove_attributes`].
pub(crate) fn rewrite_row_types(ddl: &mut DdlContext<'_>) -> SqlResult<()> {
    let mut sources = ddl.effects_mut().take_kept_fields();
    for change in ddl.scope().changes() {
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { continue };
        let Some(old) = ddl.environment().catalog().relation(new.oid) else { continue };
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
    if sources.is_empty() { Ok(()) } else { rewrite_composites(ddl, sources) }
}

fn rewrite_composites(ddl: &mut DdlContext<'_>, sources: FieldSources) -> SqlResult<()> {
    let mut tables = std::collections::BTreeSet::new();
    for &composite in sources.keys() {
        for (table, column) in columns_storing(ddl.catalog(), composite) {
            if ddl.effects().relation_before_rewrite(table.oid).is_some()
                || partition::key_column_names(ddl.catalog(), table)?.contains(&column.name)
            {
                return Err(type_in_use_error(ddl.scope(), composite, table, column));
            }
            tables.extend((!table.is_partitioned()).then_some(table.oid));
        }
    }
    for table in tables {
        let old = (*lookup::relation_by_oid(ddl.catalog(), table)?).clone();
        let mut new = old.clone();
        rewrite::rewrite_table(ddl, &mut new, old, Vec::new())?;
        ddl.put_relation(new);
        ddl.effects_mut().convert_composites_in_rewrite(table, &sources);
    }
    Ok(())
}

/// Refuses to drop a field or change its type if stored expressions read the field. DROP ATTRIBUTE
/// with CASCADE instead drops the objects that hold those expressions.
fn release_field_dependents(
    ddl: &mut DdlContext<'_>,
    composite: Oid,
    action: &AlterTableAction,
) -> SqlResult<()> {
    let (name, behavior) = match action {
        AlterTableAction::DropAttribute { name, behavior, .. } => (name, Some(*behavior)),
        AlterTableAction::AlterAttribute { name, .. } => (name, None),
        _ => return Ok(()),
    };
    let columns = typed::composite_columns(ddl.catalog(), composite).unwrap_or_default();
    let Some(column) = columns.iter().find(|column| column.name == *name) else {
        return Ok(());
    };
    let users =
        uses::users_of(ddl.scope(), catalog::bound::Reference::Column(composite, column.number));
    let Some(user) = users.first().map(|user| display::describe_object(ddl.scope(), user.0)) else {
        return Ok(());
    };
    let field = display::describe_object(ddl.scope(), Object::Attribute(composite, column.number));
    match behavior {
        Some(DropBehavior::Cascade) => drop::drop_with_dependents(
            ddl,
            users.iter().map(|user| user.0).collect(),
            DropBehavior::Cascade,
        ),
        Some(DropBehavior::Restrict) => {
            let message = format!("cannot drop {field} because other objects depend on it");
            Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .detail(format!("{user} depends on {field}"))
                .hint("Use DROP ... CASCADE to drop the dependent objects too."))
        }
        None => Err(unsupported(format!("cannot alter {field} because {user} uses it"))),
    }
}

fn not_composite_error(name: &str) -> types::SqlError {
    error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a composite type"))
}

fn alter_attribute(
    ddl: &mut DdlContext<'_>,
    user_type: &mut UserType,
    action: &AlterTableAction,
) -> SqlResult<()> {
    let (oid, of) = (user_type.oid, user_type.name.clone());
    let collations = &mut user_type.collations;
    let UserTypeKind::Composite(fields) = &mut user_type.kind else {
        return Err(not_composite_error(&of));
    };
    let position = |fields: &[(String, u32, i32)], name: &str| {
        fields.iter().position(|(known, ..)| known == name)
    };
    match action {
        AlterTableAction::AddAttribute { column, .. } => {
            if position(fields, &column.name).is_some() {
                return Err(error(
                    sqlstate::DUPLICATE_COLUMN,
                    format!("column \"{}\" of relation \"{of}\" already exists", column.name),
                ));
            }
            let mut type_name = column
                .type_name
                .clone()
                .ok_or_else(|| error(sqlstate::SYNTAX_ERROR, "an attribute needs a type"))?;
            let ty = type_names::resolve_column_type(ddl.scope(), &mut type_name, &column.name)?;
            require_acyclic(ddl.scope(), oid, ty.oid)?;
            let collation =
                user_type::resolve_part_collation(ddl.scope(), column.collation.as_ref(), ty.oid)?;
            collations.extend(collation.map(|known| (column.name.clone(), known)));
            fields.push((column.name.clone(), ty.oid, ty.modifier));
        }
        AlterTableAction::DropAttribute { name, if_exists, .. } => match position(fields, name) {
            Some(position) => {
                collations.retain(|(of, _)| of != name);
                fields.remove(position);
            }
            None if *if_exists => {
                let message =
                    format!("column \"{name}\" of relation \"{of}\" does not exist, skipping");
                ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            }
            None => return Err(undefined_column(name, &of)),
        },
        AlterTableAction::AlterAttribute { name, type_name, collation, .. } => {
            let position = position(fields, name).ok_or_else(|| undefined_column(name, &of))?;
            let ty = type_names::resolve_column_type(ddl.scope(), &mut type_name.clone(), name)?;
            require_acyclic(ddl.scope(), oid, ty.oid)?;
            if let Some((table, column)) = columns_storing(ddl.catalog(), oid).next() {
                return Err(type_in_use_error(ddl.scope(), oid, table, column));
            }
            let collation =
                user_type::resolve_part_collation(ddl.scope(), collation.as_ref(), ty.oid)?;
            collations.retain(|(of, _)| of != name);
            collations.extend(collation.map(|known| (name.clone(), known)));
            fields[position] = (name.clone(), ty.oid, ty.modifier);
        }
        _ => return Err(unsupported("this action cannot be applied to a type")),
    }
    Ok(())
}

fn require_acyclic(scope: &Scope<'_>, composite: Oid, field: Oid) -> SqlResult<()> {
    if !retype::contains_type(scope.catalog(), field, composite) {
        return Ok(());
    }
    let name = display::type_name(scope, composite);
    Err(error(
        sqlstate::INVALID_TABLE_DEFINITION,
        format!("composite type {name} cannot be made a member of itself"),
    ))
}

/// The table columns that store values of the type, directly or nested in another type.
fn columns_storing(
    catalog: &Catalog,
    ty: Oid,
) -> impl Iterator<Item = (&catalog::Relation, &catalog::Column)> {
    let tables = retype::tables_storing(catalog, ty);
    let columns =
        tables.flat_map(|table| table.live_columns().map(move |column| (&**table, column)));
    columns.filter(move |(_, column)| retype::contains_type(catalog, column.type_oid, ty))
}

fn type_in_use_error(
    scope: &Scope<'_>,
    ty: Oid,
    table: &catalog::Relation,
    column: &catalog::Column,
) -> types::SqlError {
    let (name, user) = (display::type_name(scope, ty), format!("{}.{}", table.name, column.name));
    unsupported(format!("cannot alter type \"{name}\" because column \"{user}\" uses it"))
}
