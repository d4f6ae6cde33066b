//! COMMENT ON.

use catalog::Descriptor;
use catalog::pg_catalog::routines::AVAILABLE_EXTENSIONS;
use syntax::ast::{Comment, ObjectReference, ObjectType};
use types::{SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, must_be_owner, undefined_column, undefined_relation, unsupported};
use crate::lookup::{self, RelationOrIndex, referenced_name};
use crate::role::membership;
use crate::table::typed;
use crate::{
    cast, collation, display, large_object, operator, policy, privileges, publication,
    routine_alter, statistics, user_type,
};

pub(crate) fn set_comment(ddl: &mut DdlContext<'_>, comment: &Comment) -> SqlResult<()> {
    ddl.effects_mut().set_tag("COMMENT");
    let text = comment.text.clone().filter(|text| !text.is_empty());
    if let ObjectReference::OnDomain { name, domain } = &comment.object {
        return user_type::comment_type_part(ddl, domain, name, text);
    }
    match comment.object_type {
        ObjectType::Table
        | ObjectType::View
        | ObjectType::MaterializedView
        | ObjectType::Sequence
        | ObjectType::Index => {
            let name = referenced_name(&comment.object)?;
            let Some(found) = lookup::find_relation_or_index(ddl.scope(), &name)? else {
                return Err(undefined_relation(&name));
            };
            comment_relation(ddl, comment.object_type, found, text)
        }
        ObjectType::Column => comment_column(ddl, &comment.object, text),
        ObjectType::Constraint => comment_constraint(ddl, &comment.object, text),
        ObjectType::Operator => operator::comment_operator(ddl, &comment.object, text),
        ObjectType::Collation => {
            collation::alter_collation(ddl, &comment.object, |one| one.comment = text)
        }
        ObjectType::Publication => publication::set_comment(ddl, &comment.object, text),
        ObjectType::Cast => cast::comment_cast(ddl, &comment.object, text),
        ObjectType::Function
        | ObjectType::Procedure
        | ObjectType::Routine
        | ObjectType::Aggregate => {
            let routine = routine_alter::find_owned_routine(
                ddl.scope(),
                comment.object_type,
                &comment.object,
            )?;
            ddl.put(Descriptor::Routine(Box::new(catalog::Routine {
                comment: text,
                ..(*routine).clone()
            })));
            Ok(())
        }
        ObjectType::LargeObject => large_object::set_comment(ddl, &comment.object, text),
        ObjectType::Trigger => comment_trigger(ddl, &comment.object, text),
        ObjectType::Policy => policy::comment_policy(ddl, &comment.object, text),
        _ => comment_other(ddl, comment, text),
    }
}

fn comment_relation(
    ddl: &mut DdlContext<'_>,
    object_type: ObjectType,
    found: RelationOrIndex,
    text: Option<String>,
) -> SqlResult<()> {
    match found {
        RelationOrIndex::Relation(relation) => {
            lookup::require_relation_kind(object_type, &relation)?;
            privileges::require_relation_owner(ddl.scope(), &relation)?;
            ddl.update_relation(relation.oid, |relation| relation.comment = text)
        }
        RelationOrIndex::Index(table, index) => {
            if object_type != ObjectType::Index {
                let name = table.index_by_oid(index).map_or("", |index| index.name.as_str());
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{name}\" is not a table"),
                ));
            }
            privileges::require_relation_owner(ddl.scope(), &table)?;
            ddl.update_relation(table.oid, |table| {
                for known in &mut table.indexes {
                    if known.oid == index {
                        known.comment.clone_from(&text);
                    }
                }
            })
        }
    }
}

fn comment_column(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    text: Option<String>,
) -> SqlResult<()> {
    let mut name = referenced_name(object)?;
    let column = name.parts.pop().unwrap_or_default();
    if name.parts.is_empty() {
        return Err(error(sqlstate::SYNTAX_ERROR, "column name must be qualified"));
    }
    if lookup::find_ignoring_errors(ddl.scope(), &name).is_none()
        && user_type::find_for_update(ddl.scope(), &name)
            .is_ok_and(|found| typed::composite_columns(ddl.catalog(), found.oid).is_some())
    {
        return user_type::comment_type_part(ddl, &name, &column, text);
    }
    let relation = lookup::resolve_relation(ddl.scope(), &name)?;
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    let Some(number) = relation.column(&column).map(|column| column.number) else {
        return Err(undefined_column(&column, &relation.name));
    };
    ddl.update_relation(relation.oid, |relation| {
        for column in &mut relation.columns {
            if column.number == number {
                column.comment.clone_from(&text);
            }
        }
    })
}

fn comment_constraint(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    text: Option<String>,
) -> SqlResult<()> {
    let ObjectReference::OnTable { name, table } = object else {
        return Err(unsupported("comments on this constraint are not supported"));
    };
    let relation = lookup::resolve_relation(ddl.scope(), table)?;
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    if !relation.constraints.iter().any(|constraint| constraint.name == *name) {
        if relation.triggers.iter().any(|trigger| trigger.constraint && trigger.name == *name) {
            return refuse_comment(text, "the constraint of a constraint trigger", "TRIGGER");
        }
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("constraint \"{name}\" for table \"{}\" does not exist", relation.name),
        ));
    }
    ddl.update_relation(relation.oid, |relation| {
        for constraint in &mut relation.constraints {
            if constraint.name == *name {
                constraint.comment.clone_from(&text);
            }
        }
    })
}

/// Fails unless the statement removes the comment of an object that cannot have one.
fn refuse_comment(text: Option<String>, object: &str, instead: &str) -> SqlResult<()> {
    text.map_or(Ok(()), |_| {
        Err(unsupported(format!("comments on {object} are not supported"))
            .hint(format!("Use COMMENT ON {instead} instead.")))
    })
}

fn comment_trigger(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    text: Option<String>,
) -> SqlResult<()> {
    let ObjectReference::OnTable { name, table } = object else {
        return Err(unsupported("comments on this trigger are not supported"));
    };
    let relation = lookup::resolve_relation(ddl.scope(), table)?;
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    if !relation.triggers.iter().any(|trigger| trigger.name == *name) {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("trigger \"{name}\" for table \"{}\" does not exist", relation.name),
        ));
    }
    ddl.update_relation(relation.oid, |relation| {
        for trigger in relation.triggers.iter_mut().filter(|known| known.name == *name) {
            trigger.comment.clone_from(&text);
        }
    })
}

fn comment_extension(ddl: &mut DdlContext<'_>, name: &str, text: Option<String>) -> SqlResult<()> {
    let found = ddl.catalog().extensions().find(|known| known.name == name).cloned();
    if let Some(extension) = found {
        crate::extension::require_extension_owner(ddl.scope(), name)?;
        let changed = catalog::Extension { comment: text, ..(*extension).clone() };
        ddl.put(Descriptor::Extension(changed));
        return Ok(());
    }
    // Dumps from old PostgreSQL servers set the comment on `plpgsql` to its built-in text. Accept
    // that as a no-op.
    match AVAILABLE_EXTENSIONS.iter().find(|(known, ..)| *known == name) {
        Some(("plpgsql", _, comment)) if text.as_deref() == Some(comment) => Ok(()),
        Some(("plpgsql", ..)) => Err(must_be_owner("extension", name)),
        _ => Err(error(sqlstate::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))),
    }
}

fn comment_other(
    ddl: &mut DdlContext<'_>,
    comment: &Comment,
    text: Option<String>,
) -> SqlResult<()> {
    let name = referenced_name(&comment.object)?;
    match comment.object_type {
        ObjectType::Schema => {
            let schema = lookup::resolve_schema(ddl.catalog(), name.name())?;
            privileges::require_schema_owner(ddl.scope(), &schema)?;
            let changed = catalog::Schema { comment: text, ..(*schema).clone() };
            ddl.put(Descriptor::Schema(changed));
        }
        ObjectType::Type | ObjectType::Domain => {
            let found = user_type::find_for_update(ddl.scope(), &name);
            if found.is_err()
                && comment.object_type == ObjectType::Type
                && let Some(relation) = lookup::find_row_type(ddl.scope(), &name)
            {
                privileges::require_relation_owner(ddl.scope(), &relation)?;
                let instead = display::relation_kind_name(relation.kind).to_uppercase();
                return refuse_comment(text, "the row type of a relation", &instead);
            }
            let mut user_type = found?;
            privileges::require_type_owner(ddl.scope(), &user_type)?;
            user_type.comment = text;
            ddl.put_type(user_type);
        }
        ObjectType::Role => {
            let Some(role) = ddl.catalog().role_by_name(name.name()).cloned() else {
                return Err(error(
                    sqlstate::UNDEFINED_OBJECT,
                    format!("role \"{}\" does not exist", name.name()),
                ));
            };
            if !membership::can_administer(ddl.scope(), role.oid) && role.oid != ddl.role() {
                return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied").detail(
                    format!(
                        "The current user must have the ADMIN option on role \"{}\".",
                        role.name
                    ),
                ));
            }
            let changed = catalog::Role { comment: text, ..(*role).clone() };
            ddl.put(Descriptor::Role(changed));
        }
        ObjectType::Database => {
            let Some(database) = ddl.catalog().database_by_name(name.name()).cloned() else {
                ddl.effects_mut().warning(
                    sqlstate::INVALID_CATALOG_NAME,
                    format!("database \"{}\" does not exist", name.name()),
                );
                return Ok(());
            };
            if !privileges::has_rights_of(ddl.scope(), database.owner) {
                return Err(must_be_owner("database", &database.name));
            }
            let changed = catalog::Database { comment: text, ..(*database).clone() };
            ddl.put(Descriptor::Database(changed));
        }
        ObjectType::Statistics => statistics::comment_statistics(ddl, &name, text)?,
        ObjectType::Extension => comment_extension(ddl, name.name(), text)?,
        _ => return Err(unsupported("comments on objects of this kind are not supported")),
    }
    Ok(())
}
