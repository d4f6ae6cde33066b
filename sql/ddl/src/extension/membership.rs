//! The members of an extension that is written in SQL: how objects join and leave it, and how they
//! are dropped and moved with it.

use std::collections::HashSet;
use std::sync::Arc;

use catalog::extensions::{self, RunningScript, SqlExtension, member_class};
use catalog::{Catalog, Descriptor, DescriptorChange, Extension, Schema};
use syntax::ast::{
    AlterExtensionMember, DropBehavior, DropObjects, ObjectName, ObjectType, Persistence, Statement,
};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::dependents::Object;
use crate::errors::{error, unsupported};
use crate::{display, drop, lookup, set_schema};

pub(super) fn running_script(scope: &Scope<'_>) -> Option<Arc<RunningScript>> {
    scope.environment().extension_host()?.running_script()
}

/// The object with this OID, if it exists and is of a kind that can be a member.
pub(super) fn object_of(catalog: &Catalog, oid: Oid) -> Option<Object> {
    (catalog.routine(oid).map(|_| Object::Routine(oid)))
        .or_else(|| catalog.relation(oid).map(|_| Object::Relation(oid)))
        .or_else(|| catalog.user_type(oid).map(|_| Object::Type(oid)))
        .or_else(|| catalog.schema(oid).map(|_| Object::Schema(oid)))
        .or_else(|| catalog.operator(oid).map(|_| Object::Operator(oid)))
        .or_else(|| catalog.cast(oid).map(|_| Object::Cast(oid)))
        .or_else(|| catalog.collation(oid).map(|_| Object::Collation(oid)))
        .or_else(|| catalog.text_search_object(oid).map(|_| Object::TextSearch(oid)))
}

fn describe(scope: &Scope<'_>, oid: Oid) -> String {
    let object = object_of(scope.catalog(), oid);
    object.map(|object| display::describe_object(scope, object)).unwrap_or_default()
}

fn wrong_state(message: String) -> SqlError {
    error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// The extension without which the object cannot be dropped. Its own scripts may drop its members.
pub(crate) fn protecting(scope: &Scope<'_>, object: Object) -> Option<Object> {
    let (oid, _) = object.creation_order();
    let extension = extensions::of_member(scope.catalog(), oid)?.oid;
    let is_own_script = running_script(scope).is_some_and(|script| script.extension == extension);
    (object_of(scope.catalog(), oid) == Some(object) && !is_own_script)
        .then_some(Object::Extension(extension))
}

/// Fails if one of the objects that a DROP names is a member.
pub(crate) fn require_droppable(scope: &Scope<'_>, targets: &[Object]) -> SqlResult<()> {
    for target in targets {
        if let Some(extension) = protecting(scope, *target) {
            let [member, extension] =
                [*target, extension].map(|object| display::describe_object(scope, object));
            let message = format!("cannot drop {member} because {extension} requires it");
            return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .hint(format!("You can drop {extension} instead.")));
        }
    }
    Ok(())
}

/// If the statement belongs to a script, records the objects that it has created or granted.
pub(crate) fn record_script_changes(scope: &Scope<'_>, statement: &Statement) -> SqlResult<()> {
    let Some(script) = running_script(scope) else { return Ok(()) };
    let (before, catalog) = (scope.environment().catalog(), scope.catalog());
    let Some(extension) = extensions::by_oid(catalog, script.extension) else {
        return Err(wrong_state("cannot drop an extension while its script is running".into()));
    };
    let changed = scope.changes().iter().map(DescriptorChange::oid);
    let (altered, created): (Vec<Oid>, Vec<Oid>) = changed.partition(|oid| before.contains(*oid));
    // Another role could have created such an object in advance, and would still own it.
    if let Some(reused) = reused_object(scope, statement, &altered)
        && !script.has_member(catalog, reused)
    {
        let (object, name) = (describe(scope, reused), &extension.name);
        return Err(wrong_state(format!("{object} is not a member of extension \"{name}\""))
            .detail("An extension can use OR REPLACE and IF NOT EXISTS only on its own objects."));
    }
    script.changes().created.extend(created);
    if matches!(statement, Statement::Grant(_)) {
        script.changes().granted.extend(altered);
    }
    Ok(())
}

/// The existing object that CREATE OR REPLACE has replaced, or that IF NOT EXISTS has found.
fn reused_object(scope: &Scope<'_>, statement: &Statement, altered: &[Oid]) -> Option<Oid> {
    let before = scope.environment().catalog();
    let relation = |name: &ObjectName, persistence: Persistence| {
        let schema = lookup::relation_creation_schema(scope, name, persistence).ok()?;
        before.relation_by_name(schema, name.name()).map(|found| found.oid)
    };
    match statement {
        Statement::CreateFunction(_) | Statement::CreateDefinition(_) => {
            altered.iter().copied().find(|oid| before.routine(*oid).is_some())
        }
        Statement::CreateView(create) => relation(&create.name, create.persistence),
        Statement::CreateTable(create) => relation(&create.name, create.persistence),
        Statement::CreateTableAs(create) => relation(&create.name, create.persistence),
        Statement::CreateSequence(create) => relation(&create.name, create.persistence),
        Statement::CreateSchema(create) => Some(before.schema_by_name(create.name.as_ref()?)?.oid),
        _ => None,
    }
}

/// Stores the version that a script has reached, and what it has changed.
pub(super) fn finish_script(
    ddl: &mut DdlContext<'_>,
    script: &RunningScript,
    mut extension: Extension,
) {
    let (changes, sql) = (script.changes(), extension.sql.get_or_insert_default());
    sql.members.extend(&changes.created);
    sql.configuration.extend(changes.configuration.clone());
    changes.granted.iter().for_each(|object| record_grants(ddl.catalog(), sql, *object));
    forget_former_members(ddl.catalog(), sql);
    ddl.put(Descriptor::Extension(extension));
}

fn record_grants(catalog: &Catalog, sql: &mut SqlExtension, object: Oid) {
    let relation = catalog.relation(object);
    let whole = (relation.map(|found| &found.grants))
        .or_else(|| catalog.routine(object).map(|found| &found.grants))
        .or_else(|| catalog.user_type(object).map(|found| &found.grants))
        .or_else(|| catalog.schema(object).map(|found| &found.grants));
    let columns = relation.into_iter().flat_map(|found| &found.columns);
    let parts = columns.map(|column| (column.number, &column.grants));
    for (part, grants) in parts.chain(whole.map(|grants| (0, grants))) {
        match grants {
            Some(grants) => sql.initial_grants.insert((object, part), grants.clone()),
            None => sql.initial_grants.remove(&(object, part)),
        };
    }
}

fn forget_former_members(catalog: &Catalog, sql: &mut SqlExtension) {
    sql.members.retain(|member| member_class(catalog, *member).is_some());
    sql.configuration.retain(|table, _| sql.members.contains(table));
    sql.initial_grants.retain(|(object, _), _| sql.members.contains(object));
}

/// ALTER EXTENSION … ADD and DROP.
pub(crate) fn alter_member(
    ddl: &mut DdlContext<'_>,
    alter: &AlterExtensionMember,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER EXTENSION");
    let name = &alter.name;
    let mut extension = super::find_for_update(ddl.scope(), name)?;
    let Some(sql) = &mut extension.sql else {
        return Err(unsupported(format!(
            "cannot change the members of built-in extension \"{name}\""
        )));
    };
    let oid = resolve_member(ddl, alter)?;
    let (catalog, shown) = (ddl.catalog(), describe(ddl.scope(), oid));
    let script = running_script(ddl.scope()).filter(|script| script.has_member(catalog, oid));
    let owner = match &script {
        Some(script) => extensions::by_oid(catalog, script.extension),
        None => extensions::of_member(catalog, oid),
    };
    match (alter.is_add, owner) {
        (true, Some(owner)) => {
            let owner = &owner.name;
            return Err(wrong_state(format!(
                "{shown} is already a member of extension \"{owner}\""
            )));
        }
        (true, None) if oid == extension.schema => {
            return Err(wrong_state(format!(
                "cannot add {shown} to extension \"{name}\" because the schema contains the extension"
            )));
        }
        (true, None) => {
            sql.members.insert(oid);
            record_grants(catalog, sql, oid);
        }
        (false, Some(owner)) if owner.oid == extension.oid => {
            sql.members.remove(&oid);
            forget_former_members(catalog, sql);
            if let Some(script) = script {
                script.changes().created.remove(&oid);
            }
        }
        (false, _) => {
            return Err(wrong_state(format!("{shown} is not a member of extension \"{name}\"")));
        }
    }
    ddl.put(Descriptor::Extension(extension));
    Ok(())
}

fn resolve_member(ddl: &mut DdlContext<'_>, alter: &AlterExtensionMember) -> SqlResult<Oid> {
    let found = if alter.object_type == ObjectType::Sequence {
        // DROP would refuse the sequence of an identity column.
        let name = lookup::referenced_name(&alter.object)?;
        let sequence = lookup::resolve_relation_unlocated(ddl.scope(), &name)?;
        lookup::require_relation_kind(alter.object_type, &sequence)?;
        Some(sequence.oid)
    } else {
        let as_drop = DropObjects {
            object_type: alter.object_type,
            objects: Vec::new(),
            if_exists: false,
            behavior: DropBehavior::Restrict,
            concurrently: false,
            location: 0,
        };
        drop::resolve_target(ddl, &as_drop, &alter.object)?.map(|object| object.creation_order().0)
    };
    found.filter(|oid| member_class(ddl.catalog(), *oid).is_some()).ok_or_else(|| {
        let message = "cannot add an object of this type to an extension";
        error(sqlstate::INVALID_OBJECT_DEFINITION, message)
    })
}

/// Moves the members for ALTER EXTENSION … SET SCHEMA.
pub(super) fn move_members(
    ddl: &mut DdlContext<'_>,
    extension: &Extension,
    sql: &SqlExtension,
    schema: &Schema,
) -> SqlResult<()> {
    let (catalog, name) = (ddl.catalog(), &extension.name);
    let fixed = || unsupported(format!("extension \"{name}\" does not support SET SCHEMA"));
    if !sql.is_relocatable {
        return Err(fixed());
    }
    if sql.members.contains(&schema.oid) {
        return Err(wrong_state(format!(
            "cannot move extension \"{name}\" into schema \"{}\" because the extension contains the schema",
            schema.name
        )));
    }
    let present =
        catalog.mentioning(schema.oid).into_iter().filter_map(|oid| catalog.descriptor(oid));
    let taken: HashSet<_> = present.flat_map(|descriptor| descriptor.name_keys()).collect();
    let (mut changes, mut relations) = (Vec::new(), Vec::new());
    for mut member in sql.members.iter().filter_map(|oid| catalog.descriptor(*oid)) {
        let oid = member.oid();
        let Some(place) = schema_mut(&mut member) else { continue };
        if std::mem::replace(place, schema.oid) != extension.schema {
            let shown = describe(ddl.scope(), oid);
            return Err(fixed().detail(format!("{shown} is not in the extension's schema")));
        }
        if member.name_keys().iter().any(|key| taken.contains(key)) {
            let code = (catalog.relation(oid).map(|_| sqlstate::DUPLICATE_TABLE))
                .or(catalog.routine(oid).map(|_| crate::routine::DUPLICATE_FUNCTION));
            let shown = describe(ddl.scope(), oid);
            let message = format!("a name of {shown} already exists in schema \"{}\"", schema.name);
            return Err(error(code.unwrap_or(sqlstate::DUPLICATE_OBJECT), message));
        }
        let row_type = catalog.relation(oid).filter(|one| one.type_oid != 0).map(|one| &one.name);
        if let Some(type_name) = row_type.or(catalog.user_type(oid).map(|one| &one.name)) {
            set_schema::require_free_type_name(catalog, schema, type_name)?;
        }
        relations.extend(catalog.relation(oid).map(|_| oid));
        changes.push(DescriptorChange::Put(member));
    }
    ddl.apply(changes);
    for relation in relations {
        ddl.effects_mut().record_schema_change(relation, Rows::Unaffected);
    }
    Ok(())
}

fn schema_mut(descriptor: &mut Descriptor) -> Option<&mut Oid> {
    match descriptor {
        Descriptor::Relation(relation) => Some(&mut relation.schema),
        Descriptor::Type(user_type) => Some(&mut user_type.schema),
        Descriptor::Extension(extension) => Some(&mut extension.schema),
        Descriptor::Routine(routine) => Some(&mut routine.schema),
        Descriptor::Statistics(statistics) => Some(&mut statistics.schema),
        Descriptor::Collation(collation) => Some(&mut collation.schema),
        Descriptor::TextSearch(object) => Some(&mut object.schema),
        Descriptor::Operator(operator) => Some(&mut operator.schema),
        Descriptor::Database(_)
        | Descriptor::Schema(_)
        | Descriptor::Role(_)
        | Descriptor::Subscription(_)
        | Descriptor::RowSecurity(_)
        | Descriptor::Publication(_)
        | Descriptor::PublicationMember(_)
        | Descriptor::Cast(_) => None,
    }
}
