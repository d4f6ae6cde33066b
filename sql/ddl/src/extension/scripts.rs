//! Creates and updates an extension that is written in SQL.
//!
//! The statement itself only stores a descriptor, and schedules a [`Script`] for each version on its
//! path. The query processor runs each script, and then `ALTER EXTENSION … UPDATE TO` that script's
//! version, which stores the version and the members.

use catalog::extensions::{self, Control, ExtensionHost, SqlExtension, Versions, check_name};
use catalog::{Catalog, Descriptor, Extension, PG_CATALOG, TEMPORARY_SCHEMA, quote_identifier};
use syntax::ast::{CreateExtension, CreateSchema, ObjectName};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported};
use crate::{RowWork, display, lookup, privileges, schema};

/// Characters that could end a string or a quoted name in which a script has a placeholder.
const QUOTING: [char; 4] = ['"', '$', '\'', '\\'];

/// A script that installs a version of an extension, or updates to it.
#[derive(Clone, Debug, PartialEq)]
pub struct Script {
    pub extension: Oid,
    pub name: String,
    pub version: String,
    pub file: String,
    /// The file's text, with its placeholders replaced.
    pub sql: String,
    pub search_path: String,
}

fn invalid(message: String) -> SqlError {
    error(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn read_control<'a>(scope: &Scope<'a>, name: &str) -> SqlResult<(&'a dyn ExtensionHost, Control)> {
    let host = scope.environment().extension_host();
    let control = host.map(|host| Control::read(host, name)).transpose()?.flatten();
    host.zip(control).ok_or_else(|| {
        unsupported(format!("extension \"{name}\" is not available"))
            .detail(format!("Extension \"{name}\" is not built in."))
            .hint("Put the files of an extension that is written in SQL in this node's --extension-dir.")
    })
}

fn wanted_version<'a>(control: &'a Control, stated: Option<&'a str>) -> SqlResult<&'a str> {
    let version = stated.or(control.default_version.as_deref());
    let version = version.ok_or_else(|| invalid("version to install must be specified".into()))?;
    check_name("extension version", version).map(|()| version)
}

/// `parents` are the extensions for which CASCADE creates this one.
pub(super) fn create(
    ddl: &mut DdlContext<'_>,
    create: &CreateExtension,
    parents: &[&str],
) -> SqlResult<()> {
    let name = &create.name;
    let (host, control) = read_control(ddl.scope(), name)?;
    if !privileges::is_superuser(ddl.scope()) {
        return Err(super::creation_denied(name, "be superuser"));
    }
    let wanted = wanted_version(&control, create.version.as_deref())?;
    let versions = Versions::read(host, &control)?;
    let path = versions.installation_path(wanted).ok_or_else(|| {
        invalid(format!(
            "extension \"{name}\" has no installation script nor update path for version \"{wanted}\""
        ))
    })?;
    let first = control.of_version(host, path[0])?;
    let mut extension = Extension {
        schema: target_schema(ddl, create, &first)?,
        oid: ddl.allocate_oid()?,
        name: name.clone(),
        version: path[0].to_owned(),
        comment: first.comment,
        sql: Some(SqlExtension::default()),
    };
    let mut previous = None;
    for version in path {
        let control = control.of_version(host, version)?;
        for required in &control.requires {
            super::create_required(ddl, create, required, parents)?;
        }
        schedule(ddl, host, &control, &mut extension, (previous, version))?;
        previous = Some(version);
    }
    ddl.put(Descriptor::Extension(extension));
    Ok(())
}

pub(super) fn update(
    ddl: &mut DdlContext<'_>,
    old: &Extension,
    version: Option<&str>,
) -> SqlResult<()> {
    let (host, control) = read_control(ddl.scope(), &old.name)?;
    let wanted = wanted_version(&control, version)?;
    let versions = Versions::read(host, &control)?;
    let path = versions.paths_from(&old.version).remove(wanted).filter(|path| path.len() > 1);
    let Some(path) = path else {
        return super::report_no_update(ddl, &old.name, &old.version, wanted);
    };
    let mut extension = old.clone();
    for &[from, to] in path.array_windows() {
        let control = control.of_version(host, to)?;
        schedule(ddl, host, &control, &mut extension, (Some(from), to))?;
    }
    ddl.put(Descriptor::Extension(extension));
    Ok(())
}

/// Chooses the extension's schema. One that the control file names is created if it is missing.
fn target_schema(
    ddl: &mut DdlContext<'_>,
    create: &CreateExtension,
    control: &Control,
) -> SqlResult<Oid> {
    let stated = create.schema.as_ref().map(|name| lookup::resolve_schema(ddl.catalog(), name));
    let oid = match (&control.schema, stated.transpose()?) {
        (Some(fixed), Some(stated)) if *fixed != stated.name && !create.cascade => {
            let name = &create.name;
            return Err(unsupported(format!(
                "extension \"{name}\" must be installed in schema \"{fixed}\""
            )));
        }
        (Some(fixed), _) => {
            if ddl.catalog().schema_by_name(fixed).is_none() {
                let statement = CreateSchema {
                    name: Some(fixed.clone()),
                    authorization: None,
                    if_not_exists: false,
                    elements: Vec::new(),
                    location: 0,
                };
                schema::create_schema(ddl, &statement)?;
            }
            lookup::resolve_schema(ddl.catalog(), fixed)?.oid
        }
        (None, Some(stated)) => stated.oid,
        (None, None) => {
            let name = ObjectName { parts: vec![create.name.clone()], location: 0 };
            lookup::creation_schema(ddl.scope(), &name)?
        }
    };
    match oid {
        TEMPORARY_SCHEMA => Err(unsupported("cannot create an extension in a temporary schema")),
        oid => Ok(oid),
    }
}

fn schema_name(catalog: &Catalog, schema: Oid) -> String {
    catalog.schema(schema).map(|found| found.name.clone()).unwrap_or_default()
}

/// Schedules the script from `previous` to `version`, and gives `extension` that version's parameters.
fn schedule(
    ddl: &mut DdlContext<'_>,
    host: &dyn ExtensionHost,
    control: &Control,
    extension: &mut Extension,
    (previous, version): (Option<&str>, &str),
) -> SqlResult<()> {
    let (catalog, name) = (ddl.catalog(), &control.name);
    let own_schema = schema_name(catalog, extension.schema);
    let mut search_path = vec![quote_identifier(&own_schema)];
    let mut values = vec![("@extowner@".to_owned(), display::role_name(catalog, ddl.role()))];
    values.extend((!control.is_relocatable).then(|| ("@extschema@".to_owned(), own_schema)));
    let stored = extension.sql.get_or_insert_default();
    (stored.requires, stored.no_relocate) = (Vec::new(), Vec::new());
    stored.is_relocatable = control.is_relocatable;
    for required in control.requires.iter().filter(|required| *required != "plpgsql") {
        let found =
            extensions::by_name(catalog, required).ok_or_else(|| super::not_installed(required))?;
        let schema = schema_name(catalog, found.schema);
        // Listing `pg_catalog` would let the schemas before it hide built-in objects.
        search_path.extend((found.schema != PG_CATALOG).then(|| quote_identifier(&schema)));
        values.push((format!("@extschema:{required}@"), schema));
        stored.requires.push(found.oid);
        stored.no_relocate.extend(control.no_relocate.contains(required).then_some(found.oid));
    }
    let file = match previous {
        Some(previous) => format!("{name}--{previous}--{version}.sql"),
        None => format!("{name}--{version}.sql"),
    };
    let bytes = host.extension_file(control.directory.as_deref(), &file)?.ok_or_else(|| {
        error(sqlstate::UNDEFINED_FILE, format!("could not open extension script \"{file}\""))
    })?;
    let script = Script {
        extension: extension.oid,
        name: name.clone(),
        version: version.to_owned(),
        file,
        sql: expand(&control.encoding.supported()?.decode(&bytes)?, control, &values)?,
        search_path: search_path.join(", ") + ", pg_temp",
    };
    ddl.effects_mut().schedule(RowWork::RunExtensionScript(script));
    Ok(())
}

/// Replaces the placeholders, and empties the `\echo` lines with which a script stops psql.
fn expand(text: &str, control: &Control, values: &[(String, String)]) -> SqlResult<String> {
    let lines = text.split_inclusive('\n');
    let mut sql: String =
        lines.map(|line| if line.starts_with("\\echo") { "\n" } else { line }).collect();
    for (placeholder, value) in values {
        if value.contains(QUOTING) && sql.contains(placeholder) {
            let message = format!(
                "invalid character in the value of {placeholder} for extension \"{}\": must not contain any of \"{}\"",
                control.name,
                String::from_iter(QUOTING)
            );
            return Err(error(sqlstate::INVALID_TEXT_REPRESENTATION, message));
        }
        sql = sql.replace(placeholder, &quote_identifier(value));
    }
    Ok(match &control.module_pathname {
        Some(path) => sql.replace("MODULE_PATHNAME", path),
        None => sql,
    })
}
