//! CREATE EXTENSION, ALTER EXTENSION, and the members of an extension.

use catalog::pg_catalog::routines::AVAILABLE_EXTENSIONS;
use catalog::{Catalog, Descriptor, Extension, PUBLIC};
use functions::extensions::{of_function, of_operator, of_type, required_by};
use functions::tables;
use protocol::Feature;
use syntax::ast::CreateExtension;
use types::builtin::TYPE_INFO;
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, must_be_owner, unsupported};
use crate::{lookup, privileges, set_schema};

/// The extensions that only a superuser can create, as in PostgreSQL. `vector` is not among them:
/// it is built in, and applications create it in their migrations.
const UNTRUSTED: [&str; 6] =
    ["bloom", "earthdistance", "moddatetime", "pg_stat_statements", "pgaudit", "pgstattuple"];

/// Fails unless the current role counts as the extension's owner. Any superuser, and any role with
/// CREATE on the database, counts as the owner.
pub(crate) fn require_extension_owner(scope: &Scope<'_>, name: &str) -> SqlResult<()> {
    if privileges::is_superuser(scope) || privileges::can_create_in_database(scope) {
        Ok(())
    } else {
        Err(must_be_owner("extension", name))
    }
}

/// The extension's member objects. They are built in, so they have no descriptors in the catalog.
/// Other objects can still depend on them.
pub(crate) fn members(catalog: &Catalog, extension: Oid) -> Vec<Object> {
    let Some(extension) = catalog.extensions().find(|known| known.oid == extension) else {
        return Vec::new();
    };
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
    let found = ddl.catalog().extensions().find(|known| known.name == name);
    let found = found.ok_or_else(|| {
        error(sqlstate::UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist"))
    })?;
    require_extension_owner(ddl.scope(), name)?;
    let schema = lookup::resolve_schema(ddl.catalog(), schema)?;
    privileges::require_create(ddl.scope(), &schema)?;
    set_schema::require_same_persistence(found.schema, schema.oid)?;
    ddl.put(Descriptor::Extension(Extension { schema: schema.oid, ..(**found).clone() }));
    Ok(())
}

/// ALTER EXTENSION … UPDATE. An extension is built in, so only its recorded version changes.
pub(crate) fn update_extension(
    ddl: &mut DdlContext<'_>,
    name: &str,
    version: Option<&str>,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER EXTENSION");
    let found = ddl.catalog().extensions().find(|known| known.name == name).cloned();
    if found.is_none() && name != "plpgsql" {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("extension \"{name}\" does not exist"),
        ));
    }
    require_extension_owner(ddl.scope(), name)?;
    let latest =
        AVAILABLE_EXTENSIONS.iter().find(|known| known.0 == name).map_or("1.0", |one| one.1);
    let installed = found.as_ref().map_or(latest, |extension| &extension.version);
    let wanted = version.unwrap_or(latest);
    let Some(extension) = found.as_ref().filter(|_| wanted != installed && wanted == latest) else {
        if wanted != installed {
            let message = format!(
                "extension \"{name}\" has no update path from version \"{installed}\" to version \"{wanted}\""
            );
            return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        let message = format!("version \"{wanted}\" of extension \"{name}\" is already installed");
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        return Ok(());
    };
    ddl.put(Descriptor::Extension(Extension {
        version: wanted.to_owned(),
        ..(**extension).clone()
    }));
    Ok(())
}

/// Creates the extension that this one requires, if it is missing and the statement has CASCADE.
fn create_required(ddl: &mut DdlContext<'_>, create: &CreateExtension) -> SqlResult<()> {
    let is_missing = |name: &&str| ddl.catalog().extensions().all(|known| known.name != *name);
    let Some(name) = required_by(&create.name).filter(is_missing) else { return Ok(()) };
    if !create.cascade {
        let message = format!("required extension \"{name}\" is not installed");
        return Err(error(sqlstate::UNDEFINED_OBJECT, message)
            .hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
    }
    let message = format!("installing required extension \"{name}\"");
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    let required = CreateExtension { name: name.to_owned(), version: None, ..create.clone() };
    create_extension(ddl, &required)
}

/// The extensions that require this one.
pub(crate) fn requiring(catalog: &Catalog, extension: Oid) -> Vec<Object> {
    let own = catalog.extensions().find(|known| known.oid == extension);
    let requires =
        |other: &str| own.is_some_and(|own| required_by(other) == Some(own.name.as_str()));
    let others = catalog.extensions().filter(|other| requires(&other.name));
    others.map(|other| Object::Extension(other.oid)).collect()
}

pub(crate) fn create_extension(
    ddl: &mut DdlContext<'_>,
    create: &CreateExtension,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE EXTENSION");
    let name = &create.name;
    let exists =
        name == "plpgsql" || ddl.catalog().extensions().any(|extension| extension.name == *name);
    if exists {
        let message = format!("extension \"{name}\" already exists");
        if create.if_not_exists {
            ddl.effects_mut().notice(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    let mut available = AVAILABLE_EXTENSIONS.iter();
    let Some((_, version, comment)) = available.find(|(known, ..)| known == name) else {
        return Err(unsupported(format!("extension \"{name}\" is not available"))
            .detail(format!("Extension \"{name}\" is not built in."))
            .hint(
                "The extension must first be installed on the system where PostgreSQL is running.",
            ));
    };
    let (is_allowed, needed) = match UNTRUSTED.contains(&name.as_str()) {
        true => (false, "be superuser"),
        false => (
            privileges::can_create_in_database(ddl.scope()),
            "have CREATE privilege on current database",
        ),
    };
    if !is_allowed && !privileges::is_superuser(ddl.scope()) {
        return Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied to create extension \"{name}\""),
        )
        .hint(format!("Must {needed} to create this extension.")));
    }
    let schema = match &create.schema {
        Some(schema) => lookup::resolve_schema(ddl.catalog(), schema)?.oid,
        None => ddl.environment().search_path().first().copied().unwrap_or(PUBLIC),
    };
    if functions::extensions::needs_creation(name) {
        let feature = match functions::extensions::needs_version_3(name) {
            _ if functions::extensions::needs_version_4(name) => Feature::SmallExtensions,
            true => Feature::MoreExtensions,
            false => Feature::CreatedExtensions,
        };
        ddl.environment().require_version(feature, &format!("extension \"{name}\""))?;
    }
    create_required(ddl, create)?;
    let version = create.version.clone().unwrap_or_else(|| (*version).to_owned());
    let comment = Some((*comment).to_owned());
    let extension =
        Extension { oid: ddl.allocate_oid()?, name: name.clone(), schema, version, comment };
    ddl.put(Descriptor::Extension(extension));
    Ok(())
}
