//! CREATE EXTENSION and ALTER EXTENSION. An extension is either built in, so that these statements
//! only record it, or it is written in SQL and has [`scripts`].

mod membership;
mod scripts;

use catalog::extensions::{by_name, by_oid};
use catalog::pg_catalog::routines::{AVAILABLE_EXTENSIONS, UNTRUSTED_EXTENSIONS};
use catalog::{Catalog, Descriptor, Extension, PUBLIC};
use functions::extensions::{of_function, of_operator, of_type, required_by};
use functions::tables;
use syntax::ast::CreateExtension;
use types::builtin::TYPE_INFO;
use types::{Oid, SqlError, SqlResult, sqlstate};

pub(crate) use self::membership::{
    alter_member, protecting, record_script_changes, require_droppable,
};
pub use self::scripts::Script;
use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, must_be_owner, unsupported};
use crate::{lookup, privileges, set_schema};

/// Fails unless the current role counts as the extension's owner. Any superuser does, and for a
/// built-in extension also any role with CREATE on the database.
pub(crate) fn require_extension_owner(scope: &Scope<'_>, name: &str) -> SqlResult<()> {
    let is_built_in = by_name(scope.catalog(), name).is_none_or(|found| found.sql.is_none());
    if privileges::is_superuser(scope) || is_built_in && privileges::can_create_in_database(scope) {
        Ok(())
    } else {
        Err(must_be_owner("extension", name))
    }
}

fn find(catalog: &Catalog, name: &str) -> SqlResult<Extension> {
    by_name(catalog, name).map(|found| (**found).clone()).ok_or_else(|| {
        error(sqlstate::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
    })
}

fn find_for_update(scope: &Scope<'_>, name: &str) -> SqlResult<Extension> {
    let found = find(scope.catalog(), name)?;
    require_extension_owner(scope, name).map(|()| found)
}

/// `DROP EXTENSION plpgsql`, which old dumps run before they create it again.
pub(crate) fn keep_plpgsql(ddl: &mut DdlContext<'_>) -> SqlResult<()> {
    require_extension_owner(ddl.scope(), "plpgsql")?;
    let message = "extension \"plpgsql\" is always installed, skipping";
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    Ok(())
}

/// The extension's member objects. Those of a built-in extension have no descriptors in the catalog,
/// but other objects can still depend on them.
pub(crate) fn members(catalog: &Catalog, extension: Oid) -> Vec<Object> {
    let Some(extension) = by_oid(catalog, extension) else { return Vec::new() };
    if let Some(sql) = &extension.sql {
        return sql.members.iter().filter_map(|oid| membership::object_of(catalog, *oid)).collect();
    }
    let name = Some(extension.name.as_str());
    let types = TYPE_INFO.iter().map(|known| known.oid).filter(|oid| of_type(*oid) == name);
    let functions =
        tables::all_functions().map(|known| known.oid).filter(|oid| of_function(*oid) == name);
    let operators =
        tables::all_operators().map(|known| known.oid).filter(|oid| of_operator(*oid) == name);
    let text_search = catalog::pg_catalog::text_search::members(extension)
        .into_iter()
        .map(|member| Object::TextSearch(member.oid));
    types
        .map(Object::Type)
        .chain(functions.map(Object::Routine))
        .chain(operators.map(Object::Operator))
        .chain(text_search)
        .collect()
}

pub(crate) fn set_extension_schema(
    ddl: &mut DdlContext<'_>,
    name: &str,
    schema: &str,
) -> SqlResult<()> {
    let found = find_for_update(ddl.scope(), name)?;
    let schema = lookup::resolve_schema(ddl.catalog(), schema)?;
    privileges::require_create(ddl.scope(), &schema)?;
    set_schema::require_same_persistence(found.schema, schema.oid)?;
    if found.schema == schema.oid {
        return Ok(());
    }
    let others = ddl.catalog().extensions().flat_map(|other| &other.sql);
    if others.flat_map(|other| &other.no_relocate).any(|fixed| *fixed == found.oid) {
        return Err(unsupported(format!(
            "cannot SET SCHEMA of extension \"{name}\" because other extensions prevent it"
        )));
    }
    if let Some(sql) = &found.sql {
        membership::move_members(ddl, &found, sql, &schema)?;
    }
    ddl.put(Descriptor::Extension(Extension { schema: schema.oid, ..found }));
    Ok(())
}

/// ALTER EXTENSION … UPDATE. Of a built-in extension, only the recorded version changes.
pub(crate) fn update_extension(
    ddl: &mut DdlContext<'_>,
    name: &str,
    version: Option<&str>,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER EXTENSION");
    if let Some(script) = membership::running_script(ddl.scope()) {
        let Some(version) = version.filter(|_| script.changes().has_ended) else {
            return Err(unsupported("nested ALTER EXTENSION is not supported"));
        };
        let extension = Extension { version: version.to_owned(), ..find(ddl.catalog(), name)? };
        membership::finish_script(ddl, &script, extension);
        return Ok(());
    }
    let latest =
        AVAILABLE_EXTENSIONS.iter().find(|known| known.0 == name).map_or("1.0", |one| one.1);
    let wanted = version.unwrap_or(latest);
    if name == "plpgsql" {
        require_extension_owner(ddl.scope(), name)?;
        return report_no_update(ddl, name, latest, wanted);
    }
    let found = find_for_update(ddl.scope(), name)?;
    if found.sql.is_some() {
        return scripts::update(ddl, &found, version);
    }
    if wanted == found.version || wanted != latest {
        return report_no_update(ddl, name, &found.version, wanted);
    }
    ddl.put(Descriptor::Extension(Extension { version: wanted.to_owned(), ..found }));
    Ok(())
}

/// Gives a notice if the `wanted` version is installed, and fails otherwise.
fn report_no_update(
    ddl: &mut DdlContext<'_>,
    name: &str,
    installed: &str,
    wanted: &str,
) -> SqlResult<()> {
    if wanted != installed {
        let message = format!(
            "extension \"{name}\" has no update path from version \"{installed}\" to version \"{wanted}\""
        );
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    let message = format!("version \"{wanted}\" of extension \"{name}\" is already installed");
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    Ok(())
}

fn exists(catalog: &Catalog, name: &str) -> bool {
    name == "plpgsql" || by_name(catalog, name).is_some()
}

fn not_installed(name: &str) -> SqlError {
    error(sqlstate::UNDEFINED_OBJECT, format!("required extension \"{name}\" is not installed"))
}

fn creation_denied(name: &str, needed: &str) -> SqlError {
    let message = format!("permission denied to create extension \"{name}\"");
    error(sqlstate::INSUFFICIENT_PRIVILEGE, message)
        .hint(format!("Must {needed} to create this extension."))
}

/// Creates the required extension `name`, if it is missing and the statement has CASCADE.
fn create_required(
    ddl: &mut DdlContext<'_>,
    create: &CreateExtension,
    name: &str,
    parents: &[&str],
) -> SqlResult<()> {
    limits::check();
    if exists(ddl.catalog(), name) {
        return Ok(());
    }
    if !create.cascade {
        return Err(not_installed(name)
            .hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
    }
    let parents = [parents, &[create.name.as_str()]].concat();
    if parents.contains(&name) {
        let own = &create.name;
        let message =
            format!("cyclic dependency detected between extensions \"{name}\" and \"{own}\"");
        return Err(error(sqlstate::INVALID_RECURSION, message));
    }
    let message = format!("installing required extension \"{name}\"");
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    let required = CreateExtension { name: name.to_owned(), version: None, ..create.clone() };
    install(ddl, &required, &parents)
}

/// The extensions that require this one.
pub(crate) fn requiring(catalog: &Catalog, extension: Oid) -> Vec<Object> {
    let requires =
        |other: &Extension| catalog::extensions::required_by(catalog, other).contains(&extension);
    catalog
        .extensions()
        .filter(|other| requires(other))
        .map(|other| Object::Extension(other.oid))
        .collect()
}

pub(crate) fn create_extension(
    ddl: &mut DdlContext<'_>,
    create: &CreateExtension,
) -> SqlResult<()> {
    install(ddl, create, &[])?;
    ddl.effects_mut().set_tag("CREATE EXTENSION");
    Ok(())
}

/// `parents` are the extensions for which CASCADE creates this one.
fn install(ddl: &mut DdlContext<'_>, create: &CreateExtension, parents: &[&str]) -> SqlResult<()> {
    let name = &create.name;
    if exists(ddl.catalog(), name) {
        let message = format!("extension \"{name}\" already exists");
        if create.if_not_exists {
            ddl.effects_mut().notice(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    if membership::running_script(ddl.scope()).is_some() {
        return Err(unsupported("nested CREATE EXTENSION is not supported"));
    }
    let mut available = AVAILABLE_EXTENSIONS.iter();
    let Some((_, version, comment)) = available.find(|(known, ..)| known == name) else {
        return scripts::create(ddl, create, parents);
    };
    let (is_allowed, needed) = match UNTRUSTED_EXTENSIONS.contains(&name.as_str()) {
        true => (false, "be superuser"),
        false => (
            privileges::can_create_in_database(ddl.scope()),
            "have CREATE privilege on current database",
        ),
    };
    if !is_allowed && !privileges::is_superuser(ddl.scope()) {
        return Err(creation_denied(name, needed));
    }
    let schema = match &create.schema {
        Some(schema) => lookup::resolve_schema(ddl.catalog(), schema)?.oid,
        None => ddl.environment().search_path().first().copied().unwrap_or(PUBLIC),
    };
    if let Some(required) = required_by(name) {
        create_required(ddl, create, required, parents)?;
    }
    let version = create.version.clone().unwrap_or_else(|| (*version).to_owned());
    let comment = Some((*comment).to_owned());
    let extension = Extension {
        oid: ddl.allocate_oid()?,
        name: name.clone(),
        schema,
        version,
        comment,
        sql: None,
    };
    ddl.put(Descriptor::Extension(extension));
    Ok(())
}
