//! CREATE and ALTER TYPE for enums and composite types, and code shared by all user-defined types.

use catalog::{UserType, UserTypeKind};
use syntax::ast::{AlterEnum, AlterEnumAction, CreateType, ObjectName, TypeDefinition};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::display::dotted_name;
use crate::errors::{error, undefined_column, undefined_type, unsupported};
use crate::names::NAME_BYTES;
use crate::{collation, lookup, privileges, range_type, type_names};

pub(crate) fn new_type(
    scope: &Scope<'_>,
    name: &ObjectName,
    kind: UserTypeKind,
) -> SqlResult<UserType> {
    let schema = lookup::creation_schema(scope, name)?;
    let last = name.name();
    let taken = scope.catalog().user_type_by_name(schema, last).is_some()
        || scope
            .catalog()
            .relation_by_name(schema, last)
            .is_some_and(|relation| relation.type_oid != 0);
    if taken {
        return Err(error(sqlstate::DUPLICATE_OBJECT, format!("type \"{last}\" already exists")));
    }
    Ok(UserType {
        oid: scope.allocate_oid_in(schema)?,
        array_oid: scope.allocate_oid_in(schema)?,
        name: last.to_owned(),
        schema,
        owner: scope.role(),
        kind,
        comment: None,
        grants: None,
        collations: Vec::new(),
        unvalidated: Vec::new(),
        part_comments: Vec::new(),
    })
}

/// Resolves the collation of a composite type's field. Whole values are compared under the database's
/// collation, so another one with a language order is rejected.
pub(crate) fn resolve_part_collation(
    scope: &Scope<'_>,
    collation: Option<&ObjectName>,
    type_oid: Oid,
) -> SqlResult<Option<String>> {
    let name = collation::resolve_for_type(scope, collation, type_oid)?;
    if collation::is_linguistic(scope.catalog(), name.as_deref()) {
        return Err(unsupported("ICU collations are not supported for composite types")
            .at(collation.map_or(0, |collation| collation.location)));
    }
    Ok(name)
}

pub(crate) fn create_type(ddl: &mut DdlContext<'_>, create: &CreateType) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE TYPE");
    let mut collations = Vec::new();
    let kind = match &create.definition {
        TypeDefinition::Enum(labels) => {
            let mut known: Vec<(String, f32)> = Vec::new();
            for label in labels {
                limits::check();
                require_label(label)?;
                if known.iter().any(|(other, _)| other == label) {
                    return Err(error(
                        sqlstate::DUPLICATE_OBJECT,
                        format!("enum label \"{label}\" used more than once"),
                    ));
                }
                known.push((label.clone(), known.len() as f32 + 1.0));
            }
            UserTypeKind::Enum(known)
        }
        TypeDefinition::Composite(columns) => {
            let mut fields: Vec<(String, Oid, i32)> = Vec::new();
            for column in columns {
                limits::check();
                if fields.iter().any(|(name, ..)| *name == column.name) {
                    return Err(error(
                        sqlstate::DUPLICATE_COLUMN,
                        format!("column \"{}\" specified more than once", column.name),
                    ));
                }
                let mut type_name = column
                    .type_name
                    .clone()
                    .ok_or_else(|| error(sqlstate::SYNTAX_ERROR, "an attribute needs a type"))?;
                let ty =
                    type_names::resolve_column_type(ddl.scope(), &mut type_name, &column.name)?;
                let collation =
                    resolve_part_collation(ddl.scope(), column.collation.as_ref(), ty.oid)?;
                collations.extend(collation.map(|name| (column.name.clone(), name)));
                fields.push((column.name.clone(), ty.oid, ty.modifier));
            }
            UserTypeKind::Composite(fields)
        }
        TypeDefinition::Shell => return Err(unsupported("shell types are not supported")),
        TypeDefinition::Range(options) => {
            return range_type::create_range_type(ddl, &create.name, options);
        }
        TypeDefinition::Base(_) => return Err(unsupported("base types are not supported")),
    };
    let user_type = UserType { collations, ..new_type(ddl.scope(), &create.name, kind)? };
    ddl.put_type(user_type);
    Ok(())
}

/// A copy of the user-defined type that a statement names, for modification.
pub(crate) fn find_for_update(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<UserType> {
    let (schema, last) = lookup::split_name(scope.environment(), name)?;
    let found = lookup::find_user_type(scope, schema, last)?;
    Ok((*found.ok_or_else(|| undefined_type(&dotted_name(name)))?).clone())
}

pub(crate) fn alter_enum(ddl: &mut DdlContext<'_>, alter: &AlterEnum) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER TYPE");
    let mut user_type = find_for_update(ddl.scope(), &alter.name)?;
    privileges::require_type_owner(ddl.scope(), &user_type)?;
    let UserTypeKind::Enum(labels) = &mut user_type.kind else {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{} is not an enum", dotted_name(&alter.name)),
        ));
    };
    match &alter.action {
        AlterEnumAction::AddValue { value, if_not_exists, before, after } => {
            require_label(value)?;
            if labels.iter().any(|(label, _)| label == value) {
                let message = format!("enum label \"{value}\" already exists");
                if *if_not_exists {
                    ddl.effects_mut()
                        .notice(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
                    return Ok(());
                }
                return Err(error(sqlstate::DUPLICATE_OBJECT, message));
            }
            let left = add_label(labels, value, before.as_deref(), after.as_deref())?;
            if left < LOW_SORT_POSITIONS {
                let message = format!(
                    "only {left} more labels may fit next to enum label \"{value}\", until the type is recreated"
                );
                ddl.effects_mut().warning(sqlstate::WARNING, message);
            }
        }
        AlterEnumAction::RenameValue { from, to } => {
            require_label(to)?;
            if [from, to].iter().all(|name| labels.iter().any(|(label, _)| label == *name)) {
                return Err(error(
                    sqlstate::DUPLICATE_OBJECT,
                    format!("enum label \"{to}\" already exists"),
                ));
            }
            let Some((label, _)) = labels.iter_mut().find(|(label, _)| label == from) else {
                return Err(error(
                    sqlstate::INVALID_PARAMETER_VALUE,
                    format!("\"{from}\" is not an existing enum label"),
                ));
            };
            label.clone_from(to);
        }
    }
    ddl.put_type(user_type);
    Ok(())
}

/// COMMENT on a domain's constraint or a composite type's field.
pub(crate) fn comment_type_part(
    ddl: &mut DdlContext<'_>,
    type_name: &ObjectName,
    part: &str,
    text: Option<String>,
) -> SqlResult<()> {
    let mut user_type = find_for_update(ddl.scope(), type_name)?;
    privileges::require_type_owner(ddl.scope(), &user_type)?;
    match &user_type.kind {
        UserTypeKind::Domain { checks, .. } if checks.iter().any(|check| check.0 == part) => {}
        UserTypeKind::Composite(fields) if fields.iter().any(|field| field.0 == part) => {}
        UserTypeKind::Composite(_) => {
            return Err(undefined_column(part, &user_type.name));
        }
        _ => {
            let message =
                format!("constraint \"{part}\" for domain {} does not exist", user_type.name);
            return Err(error(sqlstate::UNDEFINED_OBJECT, message));
        }
    }
    user_type.part_comments.retain(|(known, _)| known != part);
    user_type.part_comments.extend(text.map(|text| (part.to_owned(), text)));
    ddl.put_type(user_type);
    Ok(())
}

fn require_label(label: &str) -> SqlResult<()> {
    limits::check();
    if label.len() > NAME_BYTES {
        return Err(error(sqlstate::INVALID_NAME, format!("invalid enum label \"{label}\""))
            .detail(format!("Labels must be {NAME_BYTES} bytes or less.")));
    }
    Ok(())
}

/// Adding an enum label warns if fewer labels than this can be inserted next to it.
const LOW_SORT_POSITIONS: u32 = 5;

/// Returns how many further labels can be inserted between the new one's neighbours, in the worst order.
fn add_label(
    labels: &mut Vec<(String, f32)>,
    value: &str,
    before: Option<&str>,
    after: Option<&str>,
) -> SqlResult<u32> {
    labels.sort_by(|left, right| left.1.total_cmp(&right.1));
    let place = |neighbour: &str| {
        labels.iter().position(|(label, _)| label == neighbour).ok_or_else(|| {
            error(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("\"{neighbour}\" is not an existing enum label"),
            )
        })
    };
    let index = match (before, after) {
        (Some(before), _) => place(before)?,
        (None, Some(after)) => place(after)? + 1,
        (None, None) => labels.len(),
    };
    let low = index.checked_sub(1).map(|index| labels[index].1);
    let high = labels.get(index).map(|(_, position)| *position);
    let position = match (low, high) {
        (Some(low), Some(high)) => (low + high) / 2.0,
        (Some(low), None) => low + 1.0,
        (None, Some(high)) => high - 1.0,
        (None, None) => 1.0,
    };
    if Some(position) == low || Some(position) == high {
        return Err(error(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "no sort position is left for an enum label at that position",
        )
        .hint("Create a new type with all labels, and convert the columns to it."));
    }
    labels.insert(index, (value.to_owned(), position));
    let step = position.abs().next_up() - position.abs();
    let room = |neighbour: f32| ((position - neighbour).abs() / step).log2() as u32;
    Ok(low.into_iter().chain(high).map(room).min().unwrap_or(u32::MAX))
}
