//! CREATE, ALTER, COMMENT ON and DROP PUBLICATION.

mod members;
mod row_filter;

use catalog::publications::{self, Operations, Publication};
use catalog::{Catalog, Descriptor};
use syntax::ast::{
    AlterPublication, CreatePublication, ObjectReference, OptionItem, PublicationChange,
};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, must_be_owner};
use crate::lookup::referenced_name;
use crate::option_values::{parse_boolean, parse_text};
use crate::privileges;

pub(crate) use members::{describe_member, members_of_column, members_of_object};

pub(crate) fn create_publication(
    ddl: &mut DdlContext<'_>,
    create: &CreatePublication,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE PUBLICATION");
    require_create_in_database(ddl.catalog(), ddl.role())?;
    if create.all_tables {
        require_superuser(ddl.scope(), "create FOR ALL TABLES publication")?;
    }
    require_free_name(ddl.catalog(), &create.name)?;
    let mut publication = Publication {
        oid: ddl.allocate_oid()?,
        name: create.name.clone(),
        owner: ddl.role(),
        all_tables: create.all_tables,
        operations: Operations::ALL,
        via_root: false,
        comment: None,
    };
    set_options(&mut publication, &create.options)?;
    ddl.put(Descriptor::Publication(publication.clone()));
    members::add(ddl, &publication, &create.objects, "create FOR TABLES IN SCHEMA publication")
}

pub(crate) fn alter_publication(
    ddl: &mut DdlContext<'_>,
    alter: &AlterPublication,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER PUBLICATION");
    let mut publication = find_owned(ddl.scope(), &alter.name)?;
    match &alter.change {
        PublicationChange::Options(options) => {
            set_options(&mut publication, options)?;
            members::check_via_root(ddl.catalog(), &publication)?;
            ddl.put(Descriptor::Publication(publication));
            Ok(())
        }
        PublicationChange::Add(objects) => {
            members::add(ddl, &publication, objects, members::ADD_SCHEMAS)
        }
        PublicationChange::Set(objects) => members::set(ddl, &publication, objects),
        PublicationChange::Drop(objects) => members::remove(ddl, &publication, objects),
    }
}

fn set_options(publication: &mut Publication, options: &[OptionItem]) -> SqlResult<()> {
    for (position, option) in options.iter().enumerate() {
        if options[..position].iter().any(|earlier| earlier.name == option.name) {
            let message = "conflicting or redundant options";
            return Err(error(sqlstate::SYNTAX_ERROR, message).at(option.location));
        }
        match option.name.as_str() {
            "publish" => publication.operations = parse_operations(&parse_text(option)?)?,
            "publish_via_partition_root" => publication.via_root = parse_boolean(option)?,
            other => {
                let message = format!("unrecognized publication parameter: \"{other}\"");
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
        }
    }
    Ok(())
}

/// Parses the option `publish`, a list of identifiers that are separated by commas.
fn parse_operations(list: &str) -> SqlResult<Operations> {
    let mut operations = Operations::default();
    let is_empty = list.trim().is_empty();
    for item in list.split(',').filter(|_| !is_empty) {
        limits::check();
        let Some(parts) = catalog::objects::parse_name(item) else {
            let message = "invalid list syntax in parameter \"publish\"";
            return Err(error(sqlstate::SYNTAX_ERROR, message));
        };
        match parts.join(".").as_str() {
            "insert" => operations.insert = true,
            "update" => operations.update = true,
            "delete" => operations.delete = true,
            "truncate" => operations.truncate = true,
            other => {
                let message =
                    format!("unrecognized value for publication option \"publish\": \"{other}\"");
                return Err(error(sqlstate::SYNTAX_ERROR, message));
            }
        }
    }
    Ok(operations)
}

fn require_superuser(scope: &Scope<'_>, action: &str) -> SqlResult<()> {
    if privileges::is_superuser(scope) {
        return Ok(());
    }
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be superuser to {action}")))
}

fn require_create_in_database(catalog: &Catalog, role: Oid) -> SqlResult<()> {
    let database = catalog.own_database();
    if database.is_some_and(|one| {
        privileges::has_privilege(catalog, one.grants.as_deref(), one.owner, 'C', role)
    }) {
        return Ok(());
    }
    let name = database.map_or("", |database| &database.name);
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, format!("permission denied for database {name}")))
}

fn require_free_name(catalog: &Catalog, name: &str) -> SqlResult<()> {
    if catalog.publication_by_name(name).is_none() {
        return Ok(());
    }
    Err(error(sqlstate::DUPLICATE_OBJECT, format!("publication \"{name}\" already exists")))
}

fn find_owned(scope: &Scope<'_>, name: &str) -> SqlResult<Publication> {
    let found = publications::find(scope.catalog(), name)?;
    match privileges::has_rights_of(scope, found.owner) {
        true => Ok((*found).clone()),
        false => Err(must_be_owner("publication", name)),
    }
}

pub(crate) fn rename(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    new: &str,
) -> SqlResult<()> {
    let old = find_owned(ddl.scope(), referenced_name(object)?.name())?;
    require_free_name(ddl.catalog(), new)?;
    ddl.put(Descriptor::Publication(Publication { name: new.to_owned(), ..old }));
    Ok(())
}

pub(crate) fn set_comment(
    ddl: &mut DdlContext<'_>,
    object: &ObjectReference,
    comment: Option<String>,
) -> SqlResult<()> {
    let old = find_owned(ddl.scope(), referenced_name(object)?.name())?;
    ddl.put(Descriptor::Publication(Publication { comment, ..old }));
    Ok(())
}

pub(crate) fn set_owner(ddl: &mut DdlContext<'_>, name: &str, owner: Oid) -> SqlResult<()> {
    if publications::find(ddl.catalog(), name)?.owner == owner {
        return Ok(());
    }
    let old = find_owned(ddl.scope(), name)?;
    require_may_transfer(ddl.scope(), &old, owner)?;
    ddl.put(Descriptor::Publication(Publication { owner, ..old }));
    Ok(())
}

/// Fails unless the current role may give the publication to `owner`.
pub(crate) fn require_may_transfer(
    scope: &Scope<'_>,
    old: &Publication,
    owner: Oid,
) -> SqlResult<()> {
    if privileges::is_superuser(scope) {
        return Ok(());
    }
    let (catalog, name) = (scope.catalog(), &old.name);
    privileges::require_can_set_role(scope, owner)?;
    require_create_in_database(catalog, owner)?;
    let has_schemas = publications::members(catalog, old.oid).any(|member| member.is_schema);
    let is_superuser = catalog.role(owner).is_some_and(|role| role.superuser);
    if (old.all_tables || has_schemas) && !is_superuser {
        let kind = if old.all_tables { "ALL TABLES" } else { "TABLES IN SCHEMA" };
        let message = format!("permission denied to change owner of publication \"{name}\"");
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .hint(format!("The owner of a FOR {kind} publication must be a superuser.")));
    }
    Ok(())
}

pub(crate) fn resolve_drop_target(
    scope: &Scope<'_>,
    object: &ObjectReference,
) -> SqlResult<Option<Object>> {
    Ok(Some(Object::Publication(find_owned(scope, referenced_name(object)?.name())?.oid)))
}
