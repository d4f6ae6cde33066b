//! Resolves the names of schemas, relations, types and roles.

use std::sync::Arc;

use catalog::{Catalog, PG_CATALOG, Relation, RelationKind, Schema, TEMPORARY_SCHEMA, UserType};
use planner::CatalogView;
use syntax::ast::{ObjectName, ObjectReference, ObjectType, Persistence, RoleName};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{EffectLog, Scope};
use crate::display::{self, dotted_name};
use crate::errors::{error, undefined_relation, unsupported, without_position};
use crate::{DdlEnvironment, privileges};

/// Returns the name in a reference to an object that is identified by name alone, such as a table
/// or type. Fails for other references, such as a function with argument types.
pub(crate) fn referenced_name(object: &ObjectReference) -> SqlResult<ObjectName> {
    match object {
        ObjectReference::Name(name) => Ok(name.clone()),
        ObjectReference::Type(name) => {
            Ok(ObjectName { parts: name.names.clone(), location: name.location })
        }
        _ => Err(unsupported("objects of this kind are not supported")),
    }
}

/// The result of a lookup in the namespace that relations and indexes share.
#[derive(Clone)]
pub(crate) enum RelationOrIndex {
    Relation(Arc<Relation>),
    Index(Arc<Relation>, Oid),
}

/// Splits a name into schema and object name. A database qualifier must name the current database.
pub(crate) fn split_name<'n>(
    environment: &dyn DdlEnvironment,
    name: &'n ObjectName,
) -> SqlResult<(Option<&'n str>, &'n str)> {
    match name.parts.as_slice() {
        [last] => Ok((None, last)),
        [schema, last] => Ok((Some(schema), last)),
        [database, schema, last] => {
            if *database != CatalogView::database_name(environment) {
                return Err(unsupported(format!(
                    "cross-database references are not implemented: \"{}\"",
                    dotted_name(name)
                ))
                .at(name.location));
            }
            Ok((Some(schema), last))
        }
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("improper qualified name (too many dotted names): {}", dotted_name(name)),
        )
        .at(name.location)),
    }
}

pub(crate) fn resolve_schema(catalog: &Catalog, name: &str) -> SqlResult<Arc<Schema>> {
    catalog.schema_by_name(name).cloned().ok_or_else(|| {
        error(sqlstate::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
    })
}

fn find_in_schema(catalog: &Catalog, schema: Oid, name: &str) -> Option<RelationOrIndex> {
    if let Some(relation) = catalog.relation_by_name(schema, name) {
        return Some(RelationOrIndex::Relation(Arc::clone(relation)));
    }
    let (table, index) = catalog.index_by_name(schema, name)?;
    Some(RelationOrIndex::Index(Arc::clone(table), index))
}

/// Looks up a relation or index. Fails only for an invalid qualifier, such as a missing or
/// inaccessible schema.
pub(crate) fn find_relation_or_index(
    scope: &Scope<'_>,
    name: &ObjectName,
) -> SqlResult<Option<RelationOrIndex>> {
    let (schema, last) = split_name(scope.environment(), name)?;
    privileges::check_schema_usage(scope, schema)?;
    if let Some(schema) = schema {
        let schema =
            resolve_schema(scope.catalog(), schema).map_err(|failure| failure.at(name.location))?;
        return Ok(find_in_schema(scope.catalog(), schema.oid, last));
    }
    Ok(catalog::visibility::path_for_relation(scope.search_path(), last)
        .into_iter()
        .find_map(|schema| find_in_schema(scope.catalog(), schema, last)))
}

/// As [`find_relation_or_index`], but returns `None` instead of an error.
pub(crate) fn find_ignoring_errors(
    scope: &Scope<'_>,
    name: &ObjectName,
) -> Option<RelationOrIndex> {
    find_relation_or_index(scope, name).ok().flatten()
}

/// Resolves the name of a table, view or sequence. Fails if it does not exist or names an index.
pub(crate) fn resolve_relation(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<Arc<Relation>> {
    match find_relation_or_index(scope, name)? {
        Some(RelationOrIndex::Relation(relation)) => Ok(relation),
        Some(RelationOrIndex::Index(..)) => {
            Err(error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{}\" is an index", name.name())))
        }
        None => Err(undefined_relation(name).at(name.location)),
    }
}

/// As [`resolve_relation`], for statements in which PostgreSQL reports the error without a
/// position.
pub(crate) fn resolve_relation_unlocated(
    scope: &Scope<'_>,
    name: &ObjectName,
) -> SqlResult<Arc<Relation>> {
    resolve_relation(scope, name).map_err(without_position)
}

pub(crate) fn find_user_type(
    scope: &Scope<'_>,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<Arc<UserType>>> {
    privileges::check_schema_usage(scope, schema)?;
    if let Some(schema) = schema {
        let schema = resolve_schema(scope.catalog(), schema)?;
        return Ok(scope.catalog().user_type_by_name(schema.oid, name).cloned());
    }
    Ok(scope
        .search_path()
        .into_iter()
        .find_map(|schema| scope.catalog().user_type_by_name(schema, name))
        .cloned())
}

/// The relation whose row type has this name.
pub(crate) fn find_row_type(scope: &Scope<'_>, name: &ObjectName) -> Option<Arc<Relation>> {
    match find_ignoring_errors(scope, name)? {
        RelationOrIndex::Relation(relation) => (relation.type_oid != 0).then_some(relation),
        RelationOrIndex::Index(..) => None,
    }
}

/// Returns the schema in which to create a relation, as [`creation_schema`] does for other objects.
/// A temporary relation must go into the temporary schema, and an unlogged one must not.
pub(crate) fn relation_creation_schema(
    scope: &Scope<'_>,
    name: &ObjectName,
    persistence: Persistence,
) -> SqlResult<Oid> {
    let wants_temporary = persistence == Persistence::Temporary;
    if wants_temporary && split_name(scope.environment(), name)?.0.is_none() {
        return temporary_schema(scope);
    }
    let schema = creation_schema(scope, name)?;
    let invalid = |message| error(sqlstate::INVALID_TABLE_DEFINITION, message).at(name.location);
    match (schema == TEMPORARY_SCHEMA, persistence) {
        (false, Persistence::Temporary) => {
            Err(invalid("cannot create temporary relation in non-temporary schema"))
        }
        (true, Persistence::Unlogged) => {
            Err(invalid("only temporary relations may be created in temporary schemas"))
        }
        _ => Ok(schema),
    }
}

fn temporary_schema(scope: &Scope<'_>) -> SqlResult<Oid> {
    let schema = resolve_schema(scope.catalog(), "pg_temp")?;
    if catalog::privileges::has_schema_privilege(scope.catalog(), scope.role(), &schema, 'C', false)
    {
        return Ok(schema.oid);
    }
    let database = CatalogView::database_name(scope.environment());
    Err(error(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!("permission denied to create temporary tables in database \"{database}\""),
    ))
}

/// The schema in which to create an object of this name. Checks the CREATE privilege.
pub(crate) fn creation_schema(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<Oid> {
    let (schema, last) = split_name(scope.environment(), name)?;
    let schema = match schema {
        Some(schema) => {
            resolve_schema(scope.catalog(), schema).map_err(|failure| failure.at(name.location))?
        }
        None => {
            let first = scope.environment().search_path().first().copied();
            let found = first.and_then(|first| scope.catalog().schema(first)).cloned();
            found.ok_or_else(|| {
                error(sqlstate::INVALID_SCHEMA_NAME, "no schema has been selected to create in")
                    .at(name.location)
            })?
        }
    };
    if schema.oid == TEMPORARY_SCHEMA {
        return temporary_schema(scope);
    }
    if is_system_schema(schema.oid) {
        return Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied to create \"{}.{last}\"", schema.name),
        )
        .detail("System catalog modifications are currently disallowed."));
    }
    privileges::require_create(scope, &schema)?;
    Ok(schema.oid)
}

pub(crate) fn is_system_schema(schema: Oid) -> bool {
    matches!(schema, PG_CATALOG | catalog::INFORMATION_SCHEMA | catalog::PG_TOAST | catalog::SYS)
}

/// Resolves a role name. PUBLIC is an error.
pub(crate) fn resolve_role(scope: &Scope<'_>, role: &RoleName) -> SqlResult<Oid> {
    match role {
        RoleName::CurrentRole | RoleName::CurrentUser => Ok(scope.role()),
        RoleName::SessionUser => {
            let name = scope.environment().evaluation().session_user();
            Ok(scope.catalog().role_by_name(&name).map_or(scope.role(), |role| role.oid))
        }
        RoleName::Public => {
            Err(error(sqlstate::UNDEFINED_OBJECT, "role \"public\" does not exist"))
        }
        RoleName::Name(name) if name.name == "public" => {
            Err(error(sqlstate::UNDEFINED_OBJECT, "role \"public\" does not exist"))
        }
        RoleName::Name(name) => {
            scope.catalog().role_by_name(&name.name).map(|role| role.oid).ok_or_else(|| {
                error(sqlstate::UNDEFINED_OBJECT, format!("role \"{}\" does not exist", name.name))
            })
        }
    }
}

/// As [`resolve_role`], but returns 0 for PUBLIC.
pub(crate) fn resolve_grantee(scope: &Scope<'_>, role: &RoleName) -> SqlResult<Oid> {
    match role {
        RoleName::Public => Ok(0),
        RoleName::Name(name) if name.name == "public" => Ok(0),
        other => resolve_role(scope, other),
    }
}

/// Fails if the relation is not of the object type that the statement names.
pub(crate) fn require_relation_kind(object_type: ObjectType, relation: &Relation) -> SqlResult<()> {
    let fits = match relation.kind {
        RelationKind::Table | RelationKind::Virtual => object_type == ObjectType::Table,
        RelationKind::View | RelationKind::VirtualView => object_type == ObjectType::View,
        RelationKind::MaterializedView => object_type == ObjectType::MaterializedView,
        RelationKind::Sequence => object_type == ObjectType::Sequence,
    };
    if fits {
        return Ok(());
    }
    let word = display::object_type_name(object_type);
    let article = if word.starts_with('i') { "an" } else { "a" };
    let message = format!("\"{}\" is not {article} {word}", relation.name);
    Err(error(sqlstate::WRONG_OBJECT_TYPE, message))
}

pub(crate) fn report_missing_relation(
    effects: &mut EffectLog,
    name: &ObjectName,
    if_exists: bool,
) -> SqlResult<()> {
    if !if_exists {
        return Err(undefined_relation(name));
    }
    effects.notice(
        sqlstate::SUCCESSFUL_COMPLETION,
        format!("relation \"{}\" does not exist, skipping", dotted_name(name)),
    );
    Ok(())
}

/// Returns the relation with this OID, which the caller took from another descriptor. Fails if it
/// does not exist.
pub(crate) fn relation_by_oid(catalog: &Catalog, relation: Oid) -> SqlResult<Arc<Relation>> {
    catalog.relation(relation).cloned().ok_or_else(|| {
        error(sqlstate::UNDEFINED_TABLE, format!("relation with OID {relation} does not exist"))
    })
}
