//! DROP: resolves the named objects, then removes them and their dependents.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{Column, ConstraintKind, DescriptorChange, Generated, UserTypeKind};
use syntax::ast::{DropBehavior, DropObjects, ObjectName, ObjectReference, ObjectType};
use types::{Oid, Severity, SqlResult, sqlstate};

use crate::context::{DdlContext, EffectLog, Rows, Scope};
use crate::dependents::{self, Object};
use crate::descriptors::constraint_index;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner};
use crate::lookup::{self, RelationOrIndex, is_system_schema, referenced_name};
use crate::privileges::Intent;
use crate::table::rewrite;
use crate::{
    RowWork, cast, collation, composite_type, extension, operator, policy, privileges, publication,
    routine_alter, statistics, text_search, trigger,
};

/// The maximum number of dependent objects that an error or notice of DROP lists.
const MAXIMUM_LISTED: usize = 100;

fn format_detail(lines: &[String]) -> String {
    let mut text = lines[..lines.len().min(MAXIMUM_LISTED)].join("\n");
    if lines.len() > MAXIMUM_LISTED {
        text.push_str(&format!(
            "\nand {} other objects (see server log for list)",
            lines.len() - MAXIMUM_LISTED
        ));
    }
    text
}

pub(crate) fn drop_objects(ddl: &mut DdlContext<'_>, drop: &DropObjects) -> SqlResult<()> {
    ddl.effects_mut().set_tag(&format!("DROP {}", display::object_type_tag(drop.object_type)));
    let mut targets = Vec::new();
    for object in &drop.objects {
        limits::check();
        let target = resolve_target(ddl, drop, object)?;
        if let Some(target) = target
            && !targets.contains(&target)
        {
            if let Object::Relation(relation) = target {
                ddl.effects_mut().record_named_table(relation);
            }
            targets.push(target);
        }
    }
    drop_with_dependents(ddl, targets, drop.behavior)
}

/// Resolves one name of the statement; `None` if IF EXISTS skips it.
pub(crate) fn resolve_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    object: &ObjectReference,
) -> SqlResult<Option<Object>> {
    let found = match drop.object_type {
        ObjectType::Function
        | ObjectType::Procedure
        | ObjectType::Routine
        | ObjectType::Aggregate => routine_alter::resolve_drop_target(ddl, drop, object),
        ObjectType::Operator => operator::resolve_drop_target(ddl, drop, object),
        ObjectType::Collation => collation::resolve_drop_target(ddl.scope(), object),
        ObjectType::Publication => publication::resolve_drop_target(ddl.scope(), object),
        ObjectType::Cast => cast::resolve_drop_target(ddl, drop, object),
        ObjectType::TextSearchConfiguration | ObjectType::TextSearchDictionary => {
            text_search::resolve_drop_target(ddl.scope(), drop, object)
        }
        ObjectType::Trigger => return trigger::resolve_drop_target(ddl, drop, object),
        ObjectType::Policy => return policy::resolve_drop_target(ddl, drop, object),
        ObjectType::Statistics => {
            return statistics::resolve_drop_target(ddl, drop, &referenced_name(object)?);
        }
        ObjectType::Rule | ObjectType::OperatorClass | ObjectType::OperatorFamily => {
            return report_unsupported_target(ddl, drop, object);
        }
        _ => return resolve_named_target(ddl, drop, &referenced_name(object)?),
    };
    // IF EXISTS also skips an object whose schema or argument type does not exist.
    let absent = [sqlstate::UNDEFINED_OBJECT, sqlstate::INVALID_SCHEMA_NAME];
    match found {
        Err(failure) if drop.if_exists && absent.contains(&failure.sqlstate()) => {
            report_missing(ddl.effects_mut(), drop, failure.message().to_owned(), absent[0])
                .map(|()| None)
        }
        found => found,
    }
}

/// Reports a missing object: as a notice with IF EXISTS, otherwise as an error.
fn report_missing(
    effects: &mut EffectLog,
    drop: &DropObjects,
    message: String,
    state: &'static str,
) -> SqlResult<()> {
    if drop.if_exists {
        effects.notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
        return Ok(());
    }
    Err(error(state, message))
}

/// Handles DROP of object types that Quorate cannot create, so the object never exists.
fn report_unsupported_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    let word = display::object_type_name(drop.object_type);
    let message = match reference {
        ObjectReference::OnTable { name, table } => {
            let found = match lookup::resolve_relation_unlocated(ddl.scope(), table) {
                Err(_) if drop.if_exists => None,
                found => Some(found?),
            };
            match found {
                Some(relation) => {
                    format!("{word} \"{name}\" for relation \"{}\" does not exist", relation.name)
                }
                None => format!("relation \"{}\" does not exist", dotted_name(table)),
            }
        }
        ObjectReference::UsingMethod { name, method } => format!(
            "{word} \"{}\" does not exist for access method \"{method}\"",
            dotted_name(name)
        ),
        other => format!("{word} \"{}\" does not exist", dotted_name(&referenced_name(other)?)),
    };
    report_missing(ddl.effects_mut(), drop, message, sqlstate::UNDEFINED_OBJECT)?;
    Ok(None)
}

fn resolve_named_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    name: &ObjectName,
) -> SqlResult<Option<Object>> {
    let word = display::object_type_name(drop.object_type);
    match drop.object_type {
        ObjectType::Table
        | ObjectType::View
        | ObjectType::MaterializedView
        | ObjectType::Sequence
        | ObjectType::Index => resolve_relation_target(ddl, drop, name),
        ObjectType::Schema => {
            let found = ddl.catalog().schema_by_name(name.name()).cloned();
            let Some(schema) = found.filter(|schema| schema.name == name.name()) else {
                let message = format!("schema \"{}\" does not exist", name.name());
                report_missing(ddl.effects_mut(), drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
                return Ok(None);
            };
            privileges::require_schema_owner(ddl.scope(), &schema)?;
            if is_system_schema(schema.oid) {
                return Err(error(
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!(
                        "cannot drop schema {} because it is required by the database system",
                        schema.name
                    ),
                ));
            }
            Ok(Some(Object::Schema(schema.oid)))
        }
        ObjectType::Type | ObjectType::Domain => {
            if let (Some(schema), _) = lookup::split_name(ddl.environment(), name)?
                && drop.if_exists
                && ddl.catalog().schema_by_name(schema).is_none()
            {
                let message = format!("schema \"{schema}\" does not exist");
                report_missing(ddl.effects_mut(), drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
                return Ok(None);
            }
            let (schema, last) = lookup::split_name(ddl.environment(), name)?;
            let Some(found) = lookup::find_user_type(ddl.scope(), schema, last)? else {
                let message = format!("type \"{}\" does not exist", dotted_name(name));
                report_missing(ddl.effects_mut(), drop, message, sqlstate::UNDEFINED_OBJECT)?;
                return Ok(None);
            };
            let is_domain = matches!(found.kind, UserTypeKind::Domain { .. });
            if drop.object_type == ObjectType::Domain && !is_domain {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a domain", dotted_name(name)),
                ));
            }
            if !privileges::owns_schema(ddl.scope(), found.schema) {
                privileges::require_type_owner(ddl.scope(), &found)?;
            }
            if let UserTypeKind::Multirange { range } = found.kind {
                let range = display::describe_object(ddl.scope(), Object::Type(range));
                let multirange = display::describe_object(ddl.scope(), Object::Type(found.oid));
                let message = format!("cannot drop {multirange} because {range} requires it");
                return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .hint(format!("You can drop {range} instead.")));
            }
            Ok(Some(Object::Type(found.oid)))
        }
        ObjectType::Extension if name.name() == "plpgsql" => {
            extension::keep_plpgsql(ddl).map(|()| None)
        }
        ObjectType::Extension => {
            let found = ddl.catalog().extensions().find(|known| known.name == name.name());
            let found = found.map(|extension| extension.oid);
            if found.is_none() {
                let message = format!("extension \"{}\" does not exist", name.name());
                report_missing(ddl.effects_mut(), drop, message, sqlstate::UNDEFINED_OBJECT)?;
            }
            found
                .map(|oid| {
                    extension::require_extension_owner(ddl.scope(), name.name())
                        .map(|()| Object::Extension(oid))
                })
                .transpose()
        }
        _ if drop.if_exists => {
            ddl.effects_mut().notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                format!("{word} \"{}\" does not exist, skipping", dotted_name(name)),
            );
            Ok(None)
        }
        _ => Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("{word} \"{}\" does not exist", dotted_name(name)),
        )),
    }
}

fn resolve_relation_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    name: &ObjectName,
) -> SqlResult<Option<Object>> {
    let word = display::object_type_name(drop.object_type);
    if let (Some(schema), _) = lookup::split_name(ddl.environment(), name)?
        && drop.if_exists
        && ddl.catalog().schema_by_name(schema).is_none()
    {
        let message = format!("schema \"{schema}\" does not exist");
        report_missing(ddl.effects_mut(), drop, message, sqlstate::INVALID_SCHEMA_NAME)?;
        return Ok(None);
    }
    match lookup::find_relation_or_index(ddl.scope(), name)? {
        None => {
            let message = format!("{word} \"{}\" does not exist", dotted_name(name));
            let state = match drop.object_type {
                ObjectType::Index => sqlstate::UNDEFINED_OBJECT,
                _ => sqlstate::UNDEFINED_TABLE,
            };
            report_missing(ddl.effects_mut(), drop, message, state)?;
            Ok(None)
        }
        Some(RelationOrIndex::Relation(relation)) => {
            lookup::require_relation_kind(drop.object_type, &relation).map_err(|failure| {
                let is = display::relation_kind_name(relation.kind);
                failure.hint(format!("Use DROP {} to remove a {is}.", is.to_uppercase()))
            })?;
            if relation.is_virtual() || !privileges::owns_schema(ddl.scope(), relation.schema) {
                privileges::require_relation_owner(ddl.scope(), &relation)?;
            }
            if let Some((table, number)) =
                dependents::owning_identity_column(ddl.catalog(), &relation)
            {
                let column = display::describe_object(ddl.scope(), Object::Column(table, number));
                return Err(error(
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!(
                        "cannot drop {} because {column} requires it",
                        display::describe_object(ddl.scope(), Object::Relation(relation.oid))
                    ),
                )
                .hint(format!("You can drop {column} instead.")));
            }
            Ok(Some(Object::Relation(relation.oid)))
        }
        Some(RelationOrIndex::Index(table, index)) => {
            if drop.object_type != ObjectType::Index {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("\"{}\" is not a {word}", name.name()),
                )
                .hint("Use DROP INDEX to remove an index."));
            }
            if !privileges::may_change(ddl.scope(), Intent::Drop, table.owner, table.schema) {
                return Err(must_be_owner("index", name.name()));
            }
            let above = table.partition.as_ref().and_then(|of| {
                let (_, above) = of.indexes.iter().find(|(own, _)| *own == index)?;
                Some(Object::Index(of.parent, *above))
            });
            if let Some(above) = above {
                let above = display::describe_object(ddl.scope(), above);
                return Err(error(
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!(
                        "cannot drop {} because {above} requires it",
                        display::describe_object(ddl.scope(), Object::Index(table.oid, index))
                    ),
                )
                .hint(format!("You can drop {above} instead.")));
            }
            let owning_constraint = table
                .constraints
                .iter()
                .find(|constraint| constraint_index(constraint) == Some(index));
            if let Some(constraint) = owning_constraint {
                let constraint = display::describe_object(
                    ddl.scope(),
                    Object::Constraint(table.oid, constraint.oid),
                );
                return Err(error(
                    sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                    format!(
                        "cannot drop {} because {constraint} requires it",
                        display::describe_object(ddl.scope(), Object::Index(table.oid, index))
                    ),
                )
                .hint(format!("You can drop {constraint} instead.")));
            }
            Ok(Some(Object::Index(table.oid, index)))
        }
    }
}

/// Drops the targets and their dependents. RESTRICT fails if any dependent needs CASCADE.
pub(crate) fn drop_with_dependents(
    ddl: &mut DdlContext<'_>,
    targets: Vec<Object>,
    behavior: DropBehavior,
) -> SqlResult<()> {
    extension::require_droppable(ddl.scope(), &targets)?;
    let reached = dependents::find_all(ddl.scope(), &targets)?;
    let all: Vec<Object> = reached.iter().map(|found| found.object).collect();
    // Collect the dependent objects that can be dropped only with CASCADE. Leave out objects that
    // are dropped automatically, and the parts of a table or column that is itself dropped. Error
    // messages and notices do not list the objects that are left out.
    let mut cascaded: Vec<(Object, Object)> = Vec::new();
    for found in &reached {
        limits::check();
        let whole = match found.object {
            Object::Attribute(composite, _) => Some(Object::Type(composite)),
            part => part.table().map(Object::Relation),
        };
        let is_default_of_dropped_column = matches!(found.object,
            Object::Default(table, number) if all.contains(&Object::Column(table, number)));
        if let Some(on) = found.on
            && !is_default_of_dropped_column
            && !found.is_automatic
            && !targets.contains(&found.object)
            && !whole.is_some_and(|whole| all.contains(&whole))
        {
            cascaded.push((found.object, on));
        }
    }
    if !cascaded.is_empty() && behavior == DropBehavior::Restrict {
        return Err(dependents_exist_error(ddl.scope(), &targets, &cascaded));
    }
    match cascaded.as_slice() {
        [] => {}
        [(only, _)] => {
            let message =
                format!("drop cascades to {}", display::describe_object(ddl.scope(), *only));
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        }
        several => {
            let lines: Vec<String> = several
                .iter()
                .map(|(object, _)| {
                    format!("drop cascades to {}", display::describe_object(ddl.scope(), *object))
                })
                .collect();
            let message = format!("drop cascades to {} other objects", several.len());
            let notice = error(sqlstate::SUCCESSFUL_COMPLETION, message);
            ddl.effects_mut().report(Severity::Notice, notice.detail(format_detail(&lines)));
        }
    }
    remove_objects(ddl, &all)
}

fn dependents_exist_error(
    scope: &Scope<'_>,
    targets: &[Object],
    cascaded: &[(Object, Object)],
) -> types::SqlError {
    let what = match targets {
        [only] => display::describe_object(scope, *only),
        _ => "desired object(s)".to_owned(),
    };
    let lines: Vec<String> = cascaded
        .iter()
        .map(|(object, on)| {
            let on = match on {
                // When a foreign key depends on a key constraint, name the key's index in the
                // message, as PostgreSQL does.
                Object::Constraint(table, constraint)
                    if matches!(object, Object::Constraint(..)) =>
                {
                    scope
                        .catalog()
                        .relation(*table)
                        .and_then(|table| {
                            table.constraints.iter().find(|known| known.oid == *constraint)
                        })
                        .and_then(constraint_index)
                        .map_or(*on, |index| Object::Index(*table, index))
                }
                other => *other,
            };
            format!(
                "{} depends on {}",
                display::describe_object(scope, *object),
                display::describe_object(scope, on)
            )
        })
        .collect();
    error(
        sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
        format!("cannot drop {what} because other objects depend on it").replace(
            "(s) because other objects depend on it",
            "(s) because other objects depend on them",
        ),
    )
    .detail(format_detail(&lines))
    .hint("Use DROP ... CASCADE to drop the dependent objects too.")
}

fn remove_objects(ddl: &mut DdlContext<'_>, all: &[Object]) -> SqlResult<()> {
    let is_dropped = |oid: Oid| all.contains(&Object::Relation(oid));
    let mut changes = Vec::new();
    let mut tables: BTreeMap<Oid, Vec<Object>> = BTreeMap::new();
    let mut policies: BTreeMap<Oid, Vec<Oid>> = BTreeMap::new();
    let mut domain_checks = BTreeSet::new();
    let mut attributes: BTreeMap<Oid, Vec<i16>> = BTreeMap::new();
    let mut operators = Vec::new();
    for object in all {
        match *object {
            Object::Relation(oid) => {
                let relation = lookup::relation_by_oid(ddl.catalog(), oid)?;
                if catalog::is_stored(relation.kind) {
                    ddl.effects_mut().schedule(RowWork::DropRows { table: relation.table_id });
                }
                ddl.effects_mut().record_schema_change(oid, Rows::Unaffected);
                changes.push(DescriptorChange::Remove(oid));
                if let Some(security) = ddl.catalog().row_security(oid) {
                    changes.push(DescriptorChange::Remove(security.oid));
                }
                for constraint in &relation.constraints {
                    if let ConstraintKind::ForeignKey(key) = &constraint.kind
                        && !is_dropped(key.parent)
                    {
                        tables.entry(key.parent).or_default();
                    }
                }
                if let Some(of) = &relation.partition
                    && !is_dropped(of.parent)
                {
                    tables.entry(of.parent).or_default();
                }
            }
            // A routine, operator or text search object with a built-in OID belongs to an
            // extension. It has no descriptor to remove.
            Object::Routine(oid) | Object::Operator(oid) | Object::TextSearch(oid)
                if oid < types::oid::FIRST_USER_OID => {}
            // A type without a descriptor needs no removal. It is an array type or a row type,
            // which is stored in the descriptor of its element type or relation.
            Object::Type(oid) if ddl.catalog().user_type(oid).is_none() => {}
            Object::Type(oid)
            | Object::Schema(oid)
            | Object::Extension(oid)
            | Object::Statistics(oid)
            | Object::Collation(oid)
            | Object::Publication(oid)
            | Object::PublicationMember(oid)
            | Object::Cast(oid)
            | Object::TextSearch(oid)
            | Object::Routine(oid) => {
                changes.push(DescriptorChange::Remove(oid));
            }
            Object::Operator(oid) => {
                changes.push(DescriptorChange::Remove(oid));
                operators.push(oid);
            }
            Object::DomainCheck(domain, position) => {
                domain_checks.insert((domain, position));
            }
            Object::Attribute(composite, number) => {
                attributes.entry(composite).or_default().push(number);
            }
            Object::Policy(table, policy) => {
                if !is_dropped(table) {
                    policies.entry(table).or_default().push(policy);
                }
            }
            part => {
                if let Some(table) = part.table()
                    && !is_dropped(table)
                {
                    tables.entry(table).or_default().push(part);
                }
            }
        }
    }
    ddl.apply(changes);
    operators.into_iter().for_each(|operator| operator::unlink_operator(ddl, operator));
    remove_domain_checks(ddl, domain_checks);
    for (composite, numbers) in attributes {
        composite_type::remove_attributes(ddl, composite, &numbers);
    }
    for (table, dropped) in policies {
        policy::remove_policies(ddl, table, &dropped)?;
    }
    for (table, parts) in tables {
        remove_table_parts(ddl, table, &parts)?;
    }
    Ok(())
}

/// Removes checks, each given by its domain and position, from the domains that still exist.
fn remove_domain_checks(ddl: &mut DdlContext<'_>, dropped: BTreeSet<(Oid, usize)>) {
    for (domain, position) in dropped.into_iter().rev() {
        let Some(mut domain) = ddl.catalog().user_type(domain).map(|domain| (**domain).clone())
        else {
            continue;
        };
        if let UserTypeKind::Domain { checks, .. } = &mut domain.kind {
            let (name, _) = checks.remove(position);
            domain.rename_part(&name, None);
        }
        ddl.put_type(domain);
    }
}

/// Removes columns, indexes, constraints and other parts from a table. Also removes the table's
/// references to tables that were dropped.
fn remove_table_parts(ddl: &mut DdlContext<'_>, oid: Oid, parts: &[Object]) -> SqlResult<()> {
    let old = (*lookup::relation_by_oid(ddl.catalog(), oid)?).clone();
    let mut table = old.clone();
    let mut indexes: Vec<Oid> = Vec::new();
    for part in parts {
        match *part {
            Object::Index(_, index) => indexes.push(index),
            Object::Trigger(_, trigger) => {
                table.triggers.retain(|known| known.oid != trigger);
            }
            Object::Constraint(_, constraint) => {
                let found = old.constraints.iter().find(|known| known.oid == constraint);
                indexes.extend(found.and_then(constraint_index));
                table.constraints.retain(|known| known.oid != constraint);
            }
            Object::Column(_, number) => {
                for column in &mut table.columns {
                    if column.number == number {
                        mark_dropped(column);
                    }
                }
            }
            Object::Default(_, number) => {
                for column in &mut table.columns {
                    if column.number == number {
                        column.default = None;
                        column.owned_sequence = None;
                    }
                }
            }
            _ => {}
        }
    }
    if let Some(of) = &mut table.partition {
        let dropped = |own: Oid| {
            indexes.contains(&own)
                || parts.contains(&Object::Constraint(oid, own))
                || parts.contains(&Object::Trigger(oid, own))
        };
        of.indexes.retain(|(own, _)| !dropped(*own));
        of.inherited.retain(|(own, _)| !dropped(*own));
    }
    table.inheritance.columns.retain(|own| !parts.contains(&Object::Column(oid, *own)));
    table.inheritance.checks.retain(|own| !parts.contains(&Object::Constraint(oid, *own)));
    table.index_statistics.retain(|(index, ..)| !indexes.contains(index));
    let loses_primary = old.primary_key().is_some_and(|key| indexes.contains(&key.oid));
    table.indexes.retain(|index| !indexes.contains(&index.oid));
    let catalog = ddl.catalog();
    table.referenced_by.retain(|child| *child == oid || catalog.relation(*child).is_some());
    table.partitions.retain(|partition| catalog.relation(*partition).is_some());
    let referenced_tables: Vec<Oid> = old
        .constraints
        .iter()
        .filter(|known| !table.constraints.iter().any(|kept| kept.oid == known.oid))
        .filter_map(|constraint| match &constraint.kind {
            ConstraintKind::ForeignKey(key) => Some(key.parent),
            _ => None,
        })
        .collect();
    if loses_primary {
        let columns = vec![None; table.columns.len()];
        rewrite::rewrite_table(ddl, &mut table, old.clone(), columns)?;
    } else {
        for index in old.indexes.iter().filter(|index| indexes.contains(&index.oid)) {
            ddl.effects_mut()
                .schedule(RowWork::DropIndexRows { table: old.table_id, index: index.number });
        }
    }
    ddl.effects_mut().record_schema_change(oid, Rows::Unaffected);
    let refers = |parent: Oid| {
        table.constraints.iter().any(|constraint| {
            matches!(&constraint.kind, ConstraintKind::ForeignKey(key) if key.parent == parent)
        })
    };
    let unreferenced: Vec<Oid> =
        referenced_tables.into_iter().filter(|parent| !refers(*parent)).collect();
    if unreferenced.contains(&oid) {
        table.referenced_by.retain(|child| *child != oid);
    }
    ddl.put_relation(table);
    for parent in unreferenced.into_iter().filter(|parent| *parent != oid) {
        if ddl.catalog().relation(parent).is_some() {
            ddl.effects_mut().record_schema_change(parent, Rows::Unaffected);
            ddl.update_relation(parent, |parent| {
                parent.referenced_by.retain(|child| *child != oid)
            })?;
        }
    }
    Ok(())
}

/// Marks a column as dropped. It keeps its number and its type, so that old rows can still be
/// decoded.
fn mark_dropped(column: &mut Column) {
    column.dropped = true;
    column.name = format!("........pg.dropped.{}........", column.number);
    column.not_null = false;
    column.default = None;
    column.generated = Generated::No;
    column.owned_sequence = None;
    column.comment = None;
    column.grants = None;
}
