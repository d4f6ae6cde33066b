//! ALTER … SET SCHEMA.

use catalog::TEMPORARY_SCHEMA;
use syntax::ast::{AlterObjectSchema, ObjectType};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows};
use crate::errors::{error, unsupported};
use crate::lookup::{self, RelationOrIndex, referenced_name};
use crate::{
    collation, display, extension, operator, privileges, routine_alter, statistics, user_type,
};

pub(crate) fn alter_object_schema(
    ddl: &mut DdlContext<'_>,
    alter: &AlterObjectSchema,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag(&format!("ALTER {}", display::object_type_tag(alter.object_type)));
    if routine_alter::is_routine(alter.object_type) {
        return routine_alter::set_routine_schema(
            ddl,
            alter.object_type,
            &alter.object,
            &alter.schema,
        );
    }
    if alter.object_type == ObjectType::Operator {
        return operator::set_operator_schema(ddl, &alter.object, &alter.schema);
    }
    let name = referenced_name(&alter.object)?;
    if matches!(alter.object_type, ObjectType::Type | ObjectType::Domain) {
        let mut user_type = user_type::find_for_update(ddl.scope(), &name)?;
        let schema = lookup::resolve_schema(ddl.catalog(), &alter.schema)?;
        privileges::require_type_owner(ddl.scope(), &user_type)?;
        privileges::require_create(ddl.scope(), &schema)?;
        require_same_persistence(user_type.schema, schema.oid)?;
        if user_type.schema != schema.oid {
            require_free_type_name(ddl.catalog(), &schema, &user_type.name)?;
        }
        user_type.schema = schema.oid;
        ddl.put_type(user_type);
        return Ok(());
    }
    if alter.object_type == ObjectType::Extension {
        return extension::set_extension_schema(ddl, name.name(), &alter.schema);
    }
    if alter.object_type == ObjectType::Collation {
        let schema = lookup::resolve_schema(ddl.catalog(), &alter.schema)?.oid;
        return collation::alter_collation(ddl, &alter.object, |one| one.schema = schema);
    }
    if alter.object_type == ObjectType::Statistics {
        return statistics::set_statistics_schema(ddl, &name, &alter.schema);
    }
    let relation = match lookup::find_relation_or_index(ddl.scope(), &name) {
        Ok(Some(RelationOrIndex::Relation(relation))) => relation,
        Ok(Some(RelationOrIndex::Index(..))) => {
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is an index", name.name()),
            ));
        }
        Err(failure) if !alter.if_exists => return Err(failure),
        _ => return lookup::report_missing_relation(ddl.effects_mut(), &name, alter.if_exists),
    };
    if alter.object_type != ObjectType::Table {
        lookup::require_relation_kind(alter.object_type, &relation)?;
    }
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    let schema = lookup::resolve_schema(ddl.catalog(), &alter.schema)?;
    privileges::require_create(ddl.scope(), &schema)?;
    require_same_persistence(relation.schema, schema.oid)?;
    if relation.schema == schema.oid {
        return Ok(());
    }
    let mut moved = vec![relation.clone()];
    moved.extend(ddl.catalog().relations_mentioning(relation.oid).filter_map(|other| {
        let (table, _) = other.sequence.as_ref()?.owned_by?;
        (table == relation.oid).then(|| other.clone())
    }));
    for relation in moved {
        let mut names =
            [&relation.name].into_iter().chain(relation.indexes.iter().map(|of| &of.name));
        if let Some(name) = names.find(|name| ddl.catalog().relation_name_taken(schema.oid, name)) {
            return Err(error(
                sqlstate::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists in schema \"{}\"", schema.name),
            ));
        }
        if relation.type_oid != 0 {
            require_free_type_name(ddl.catalog(), &schema, &relation.name)?;
        }
        ddl.update_relation(relation.oid, |relation| relation.schema = schema.oid)?;
        ddl.effects_mut().record_schema_change(relation.oid, Rows::Unaffected);
    }
    Ok(())
}

pub(crate) fn require_free_type_name(
    catalog: &catalog::Catalog,
    schema: &catalog::Schema,
    name: &str,
) -> SqlResult<()> {
    let place = format!(" in schema \"{}\"", schema.name);
    crate::names::require_free_type_name(catalog, schema.oid, name, &place)
}

/// Fails if an object would move into or out of the temporary schema.
pub(crate) fn require_same_persistence(from: Oid, to: Oid) -> SqlResult<()> {
    match (from == TEMPORARY_SCHEMA) == (to == TEMPORARY_SCHEMA) {
        true => Ok(()),
        false => Err(unsupported("cannot move objects into or out of temporary schemas")),
    }
}
