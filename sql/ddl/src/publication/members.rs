//! Adds tables and schemas to a publication, and removes them.
//!
//! A new member refers to its publication, so it conflicts with a concurrent change of the
//! publication's descriptor. Statements that rely on the other members rewrite that descriptor.
//! Adding a table does not, so a parallel restore can add many at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::publications::{self, Member, Publication};
use catalog::{
    AttributeNumber, Catalog, Descriptor, DescriptorChange, Relation, RelationKind,
    TEMPORARY_SCHEMA,
};
use syntax::ast::{PublicationObject, PublicationTable};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::{require_superuser, row_filter};
use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, undefined_column, undefined_relation, without_position};
use crate::lookup::{self, RelationOrIndex};
use crate::table::columns::SYSTEM_COLUMNS;
use crate::{display, privileges};

/// What only a superuser may do in ALTER PUBLICATION.
pub(super) const ADD_SCHEMAS: &str = "add or set schemas";

/// The tables and schemas of a statement, without duplicates and with inheritance children.
#[derive(Default)]
struct Objects<'s> {
    tables: Vec<(Arc<Relation>, &'s PublicationTable)>,
    schemas: BTreeSet<Oid>,
}

fn invalid(message: String, detail: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_PARAMETER_VALUE, message).detail(detail.into())
}

fn resolve_table(scope: &Scope<'_>, table: &PublicationTable) -> SqlResult<Arc<Relation>> {
    let name = &table.relation.name;
    match lookup::find_relation_or_index(scope, name).map_err(without_position)? {
        Some(RelationOrIndex::Relation(relation)) => Ok(relation),
        Some(RelationOrIndex::Index(..)) => {
            let message = format!("cannot open relation \"{}\"", name.name());
            Err(error(sqlstate::WRONG_OBJECT_TYPE, message)
                .detail("This operation is not supported for indexes."))
        }
        None => Err(undefined_relation(name)),
    }
}

fn resolve_schema(scope: &Scope<'_>, name: Option<&str>) -> SqlResult<Oid> {
    match name {
        Some(name) => Ok(lookup::resolve_schema(scope.catalog(), name)?.oid),
        None => scope.explicit_search_path().first().copied().ok_or_else(|| {
            error(sqlstate::INVALID_SCHEMA_NAME, "no schema has been selected for CURRENT_SCHEMA")
        }),
    }
}

fn resolve<'s>(scope: &Scope<'_>, objects: &'s [PublicationObject]) -> SqlResult<Objects<'s>> {
    let mut resolved = Objects::default();
    let mut clauses = BTreeMap::new();
    for object in objects {
        limits::check();
        let table = match object {
            PublicationObject::Table(table) => table,
            PublicationObject::Schema(name) => {
                resolved.schemas.insert(resolve_schema(scope, name.as_deref())?);
                continue;
            }
        };
        let named = resolve_table(scope, table)?;
        let oids = match table.relation.only || named.is_partitioned() {
            true => vec![named.oid],
            false => scope.catalog().with_descendants(named.oid),
        };
        for oid in oids {
            let clause = (table.filter.as_ref().map(|_| "WHERE clauses"))
                .or((!table.columns.is_empty()).then_some("column lists"));
            match clauses.insert(oid, clause).map(|earlier| earlier.into_iter().chain(clause).min())
            {
                None => {
                    resolved.tables.push((lookup::relation_by_oid(scope.catalog(), oid)?, table));
                }
                Some(Some(what)) => {
                    let message =
                        format!("conflicting or redundant {what} for table \"{}\"", named.name);
                    return Err(error(sqlstate::DUPLICATE_OBJECT, message));
                }
                Some(None) => {}
            }
        }
    }
    Ok(resolved)
}

fn require_explicit_members(publication: &Publication, objects: &Objects<'_>) -> SqlResult<()> {
    if !publication.all_tables || objects.tables.is_empty() && objects.schemas.is_empty() {
        return Ok(());
    }
    let kind = if objects.schemas.is_empty() { "Tables" } else { "Schemas" };
    let message = format!("publication \"{}\" is defined as FOR ALL TABLES", publication.name);
    Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .detail(format!("{kind} cannot be added to or dropped from FOR ALL TABLES publications.")))
}

fn require_publishable(scope: &Scope<'_>, table: &Relation) -> SqlResult<()> {
    if !table.is_virtual() {
        privileges::require_relation_owner(scope, table)?;
    }
    let kind = match table.kind {
        RelationKind::Table if table.is_temporary() => "temporary table",
        RelationKind::Table if table.marks.unlogged => "unlogged table",
        RelationKind::Table => return Ok(()),
        RelationKind::Virtual => "system table",
        RelationKind::View
        | RelationKind::VirtualView
        | RelationKind::MaterializedView
        | RelationKind::Sequence => display::relation_kind_name(table.kind),
    };
    let message = format!("cannot add relation \"{}\" to publication", table.name);
    Err(invalid(message, format!("This operation is not supported for {kind}s.")))
}

fn column_numbers(table: &Relation, names: &[String]) -> SqlResult<Vec<AttributeNumber>> {
    let mut numbers = BTreeSet::new();
    for name in names {
        let refused = |kind| {
            let message = format!("cannot use {kind} column \"{name}\" in publication column list");
            error(sqlstate::INVALID_COLUMN_REFERENCE, message)
        };
        let column = match table.column(name) {
            Some(column) if column.is_generated() => return Err(refused("generated")),
            Some(column) => column,
            None if SYSTEM_COLUMNS.contains(&name.as_str()) => return Err(refused("system")),
            None => return Err(undefined_column(name, &table.name)),
        };
        if !numbers.insert(column.number) {
            let message = format!("duplicate column \"{name}\" in publication column list");
            return Err(error(sqlstate::DUPLICATE_OBJECT, message));
        }
    }
    Ok(numbers.into_iter().collect())
}

/// Checks the objects, and returns them as members that have no OID yet. `keeps_schemas` says
/// whether the publication has schemas besides those in `objects`.
fn new_members(
    scope: &Scope<'_>,
    publication: &Publication,
    objects: &Objects<'_>,
    keeps_schemas: bool,
) -> SqlResult<Vec<Member>> {
    let member = |object, is_schema, columns, filter| Member {
        oid: 0,
        publication: publication.oid,
        object,
        is_schema,
        columns,
        filter,
    };
    let mut members = Vec::new();
    for (table, written) in &objects.tables {
        let bind = |condition| row_filter::bind(scope, table, publication.via_root, condition);
        let filter = written.filter.as_deref().map(bind).transpose()?;
        let conflict = if keeps_schemas || !objects.schemas.is_empty() {
            Some("in publications containing FOR TABLES IN SCHEMA elements")
        } else {
            (table.is_partitioned() && !publication.via_root)
                .then_some("for partitioned tables when publish_via_partition_root is false")
        };
        if let Some(conflict) = conflict.filter(|_| !written.columns.is_empty()) {
            let message = format!(
                "cannot use column list for relation \"{}.{}\" in publication \"{}\"",
                display::schema_name(scope.catalog(), table.schema),
                table.name,
                publication.name
            );
            return Err(invalid(message, format!("Column lists cannot be specified {conflict}.")));
        }
        require_publishable(scope, table)?;
        members.push(member(table.oid, false, column_numbers(table, &written.columns)?, filter));
    }
    for &schema in &objects.schemas {
        if schema == TEMPORARY_SCHEMA || lookup::is_system_schema(schema) {
            let name = display::schema_name(scope.catalog(), schema);
            let detail = match schema {
                TEMPORARY_SCHEMA => "Temporary schemas cannot be replicated.",
                _ => "This operation is not supported for system schemas.",
            };
            return Err(invalid(format!("cannot add schema \"{name}\" to publication"), detail));
        }
        members.push(member(schema, true, Vec::new(), None));
    }
    Ok(members)
}

fn put_member(scope: &Scope<'_>, member: Member) -> SqlResult<DescriptorChange> {
    let oid = scope.allocate_oid()?;
    Ok(DescriptorChange::Put(Descriptor::PublicationMember(Member { oid, ..member })))
}

fn object_name(catalog: &Catalog, member: &Member) -> String {
    match catalog.relation(member.object) {
        Some(table) => table.name.clone(),
        None => display::schema_name(catalog, member.object),
    }
}

/// `schema_action` completes the error for a role that is not a superuser and names a schema.
pub(super) fn add(
    ddl: &mut DdlContext<'_>,
    publication: &Publication,
    objects: &[PublicationObject],
    schema_action: &str,
) -> SqlResult<()> {
    let (scope, catalog) = (ddl.scope(), ddl.catalog());
    let objects = resolve(scope, objects)?;
    let existing = || publications::members(catalog, publication.oid);
    let mut changes = Vec::new();
    if !objects.schemas.is_empty() {
        require_superuser(scope, schema_action)?;
        if existing().any(|member| !member.columns.is_empty()) {
            return Err(invalid(
                format!("cannot add schema to publication \"{}\"", publication.name),
                "Schemas cannot be added if any tables that specify a column list are already \
                 part of the publication.",
            ));
        }
        changes.push(DescriptorChange::Put(Descriptor::Publication(publication.clone())));
    }
    require_explicit_members(publication, &objects)?;
    let has_schemas = existing().any(|member| member.is_schema);
    for member in new_members(scope, publication, &objects, has_schemas)? {
        if publications::member(catalog, publication.oid, member.object).is_some() {
            let message = format!(
                "{} \"{}\" is already member of publication \"{}\"",
                if member.is_schema { "schema" } else { "relation" },
                object_name(catalog, &member),
                publication.name
            );
            return Err(error(sqlstate::DUPLICATE_OBJECT, message));
        }
        changes.push(put_member(scope, member)?);
    }
    ddl.apply(changes);
    Ok(())
}

/// Replaces all members. A member that does not change keeps its OID.
pub(super) fn set(
    ddl: &mut DdlContext<'_>,
    publication: &Publication,
    objects: &[PublicationObject],
) -> SqlResult<()> {
    let scope = ddl.scope();
    let objects = resolve(scope, objects)?;
    if !objects.schemas.is_empty() {
        require_superuser(scope, ADD_SCHEMAS)?;
    }
    require_explicit_members(publication, &objects)?;
    let mut wanted: BTreeMap<Oid, Member> = (new_members(scope, publication, &objects, false)?)
        .into_iter()
        .map(|member| (member.object, member))
        .collect();
    let mut changes = vec![DescriptorChange::Put(Descriptor::Publication(publication.clone()))];
    for old in publications::members(scope.catalog(), publication.oid) {
        let is_same = |new: &Member| new.columns == old.columns && new.filter == old.filter;
        if wanted.get(&old.object).is_some_and(is_same) {
            wanted.remove(&old.object);
        } else {
            changes.push(DescriptorChange::Remove(old.oid));
        }
    }
    for member in wanted.into_values() {
        changes.push(put_member(scope, member)?);
    }
    ddl.apply(changes);
    Ok(())
}

pub(super) fn remove(
    ddl: &mut DdlContext<'_>,
    publication: &Publication,
    objects: &[PublicationObject],
) -> SqlResult<()> {
    let catalog = ddl.catalog();
    let objects = resolve(ddl.scope(), objects)?;
    require_explicit_members(publication, &objects)?;
    let removal = |object, missing: String| {
        let member = publications::member(catalog, publication.oid, object);
        member.map(|member| DescriptorChange::Remove(member.oid)).ok_or_else(|| {
            error(sqlstate::UNDEFINED_OBJECT, format!("{missing} not part of the publication"))
        })
    };
    let mut changes = Vec::new();
    for (table, written) in &objects.tables {
        if !written.columns.is_empty() {
            let message = "column list must not be specified in ALTER PUBLICATION ... DROP";
            return Err(error(sqlstate::SYNTAX_ERROR, message));
        }
        changes.push(removal(table.oid, format!("relation \"{}\" is", table.name))?);
        if written.filter.is_some() {
            let message = "cannot use a WHERE clause when removing a table from a publication";
            return Err(error(sqlstate::SYNTAX_ERROR, message));
        }
    }
    for &schema in &objects.schemas {
        let name = display::schema_name(catalog, schema);
        changes.push(removal(schema, format!("tables from schema \"{name}\" are"))?);
    }
    ddl.apply(changes);
    Ok(())
}

/// Fails if a partitioned table has a column list or a row filter, but its changes are not sent under
/// it.
pub(super) fn check_via_root(catalog: &Catalog, publication: &Publication) -> SqlResult<()> {
    let partitioned = publications::members(catalog, publication.oid)
        .filter(|member| {
            !publication.via_root && (!member.columns.is_empty() || member.filter.is_some())
        })
        .filter_map(|member| Some((member, catalog.relation(member.object)?)))
        .find(|(_, table)| table.is_partitioned());
    let Some((member, table)) = partitioned else { return Ok(()) };
    let clause = if member.filter.is_some() { "WHERE clause" } else { "column list" };
    Err(invalid(
        format!(
            "cannot set parameter \"publish_via_partition_root\" to false for publication \"{}\"",
            publication.name
        ),
        format!(
            "The publication contains a {clause} for partitioned table \"{}\", which is not \
             allowed when \"publish_via_partition_root\" is false.",
            table.name
        ),
    ))
}

/// The members that are dropped with a table or schema.
pub(crate) fn members_of_object(catalog: &Catalog, object: Oid) -> Vec<(Object, bool)> {
    let members = publications::memberships(catalog, object);
    members.map(|member| (Object::PublicationMember(member.oid), true)).collect()
}

/// The members whose column list has the column. They are dropped only with CASCADE.
pub(crate) fn members_of_column(
    catalog: &Catalog,
    table: Oid,
    column: AttributeNumber,
) -> Vec<(Object, bool)> {
    let members = publications::memberships(catalog, table);
    let listing = members.filter(|member| member.columns.contains(&column));
    listing.map(|member| (Object::PublicationMember(member.oid), false)).collect()
}

pub(crate) fn describe_member(scope: &Scope<'_>, oid: Oid) -> Option<String> {
    let member = publications::member_by_oid(scope.catalog(), oid)?;
    let object = match member.is_schema {
        true => Object::Schema(member.object),
        false => Object::Relation(member.object),
    };
    let name = &scope.catalog().publication(member.publication)?.name;
    let object = display::describe_object(scope, object);
    Some(format!("publication of {object} in publication {name}"))
}
