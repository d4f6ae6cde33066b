//! Extensions in the system catalogs: the installed and the available ones, and their members.
//!
//! A type of a built-in extension is shown in the extension's schema, because drivers look for it
//! there. Its functions and operators stay in `pg_catalog`.

use functions::extensions::{is_usable, of_function, of_operator, of_type, required_by};
use types::builtin::TYPE_INFO;
use types::{Datum, Oid, Row, SqlResult, oid};

use super::constraints::{EXTENSION_CATALOG, TYPE_CATALOG};
use super::dependencies::dependency;
use super::routines::{AVAILABLE_EXTENSIONS, PLPGSQL_EXTENSION, UNTRUSTED_EXTENSIONS};
use crate::extensions::{Control, SqlExtension, Versions, by_name, is_built_in, member_class};
use crate::facts::text;
use crate::scope::{Scope, acl, array, letter, opt_text, text_array};
use crate::snapshot::{BOOTSTRAP_ROLE, Catalog, PG_CATALOG};

const PLPGSQL_VERSION: &str = "1.0";
const TYPE_NAMESPACE_COLUMN: usize = 2;

fn extension_of(row: &Row, owner: fn(Oid) -> Option<&'static str>) -> Option<&'static str> {
    if let Some(Datum::Oid(object)) = row.first() { owner(*object) } else { None }
}

/// Removes the rows of objects whose extension is not installed. Shows each type of an installed
/// extension in that extension's schema, and as a member of the extension.
pub(super) fn adapt(catalog: &Catalog, relation: &str, rows: &mut Vec<Row>) {
    let created = |name: Option<&str>| {
        name.and_then(|name| catalog.extensions().find(|known| known.name == name))
    };
    match relation {
        "pg_proc" => rows.retain(|row| is_usable(catalog, extension_of(row, of_function))),
        "pg_operator" => rows.retain(|row| is_usable(catalog, extension_of(row, of_operator))),
        "pg_type" => rows.retain_mut(|row| {
            let name = extension_of(row, of_type);
            if let Some(extension) = created(name) {
                row[TYPE_NAMESPACE_COLUMN] = Datum::Oid(extension.schema);
            }
            is_usable(catalog, name)
        }),
        // List the extension's types as its members, so that pg_dump does not dump them separately.
        "pg_depend" => rows.extend(TYPE_INFO.iter().filter_map(|member| {
            let extension = created(of_type(member.oid))?.oid;
            Some(dependency((TYPE_CATALOG, member.oid, 0), (EXTENSION_CATALOG, extension, 0), 'e'))
        })),
        _ => {}
    }
}

pub(super) fn pg_extension(scope: &Scope<'_>) -> Vec<Row> {
    let row = |oid, name: &str, schema, version: &str, sql: Option<&SqlExtension>| {
        let tables = sql.map(|sql| &sql.configuration).filter(|tables| !tables.is_empty());
        vec![
            Datum::Oid(oid),
            text(name),
            Datum::Oid(BOOTSTRAP_ROLE),
            Datum::Oid(schema),
            Datum::Bool(sql.map_or(oid != PLPGSQL_EXTENSION, |sql| sql.is_relocatable)),
            text(version),
            tables.map_or(Datum::Null, |all| {
                array(oid::OID, all.keys().copied().map(Datum::Oid).collect())
            }),
            tables.map_or(Datum::Null, |all| text_array(oid::TEXT, all.values())),
        ]
    };
    let created = scope.catalog.extensions().filter(|extension| extension.name != "plpgsql");
    std::iter::once(row(PLPGSQL_EXTENSION, "plpgsql", PG_CATALOG, PLPGSQL_VERSION, None))
        .chain(
            created.map(|one| row(one.oid, &one.name, one.schema, &one.version, one.sql.as_ref())),
        )
        .collect()
}

/// Adds the rows of `pg_depend` for the requirements of extensions, and for their scripts' objects.
pub(super) fn dependencies(scope: &Scope<'_>, rows: &mut Vec<Row>) {
    for extension in scope.catalog.extensions() {
        let own = (EXTENSION_CATALOG, extension.oid, 0);
        let required = crate::extensions::required_by(scope.catalog, extension).into_iter();
        rows.extend(required.map(|on| dependency(own, (EXTENSION_CATALOG, on, 0), 'n')));
        let Some(sql) = &extension.sql else { continue };
        let members: Vec<&Oid> = match scope.descriptors().filter(|all| !all.contains(&own.1)) {
            Some(wanted) => wanted.iter().filter(|oid| sql.members.contains(oid)).collect(),
            None => sql.members.iter().collect(),
        };
        rows.extend(members.into_iter().filter_map(|member| {
            Some(dependency((member_class(scope.catalog, *member)?, *member, 0), own, 'e'))
        }));
    }
}

/// The rows of `pg_init_privs` for members, without the grants of roles that were dropped.
pub(super) fn initial_grants(scope: &Scope<'_>) -> Vec<Row> {
    let catalog = scope.catalog;
    let exists = |role: Oid| role == 0 || catalog.role(role).is_some();
    let all = catalog.extensions().flat_map(|one| &one.sql).flat_map(|sql| &sql.initial_grants);
    let rows = all.filter_map(|(&(member, column), grants)| {
        let mut grants = grants.clone();
        grants.retain(|grant| exists(grant.grantee) && exists(grant.grantor));
        let (class, column) =
            (Datum::Oid(member_class(catalog, member)?), Datum::Int4(column.into()));
        Some(vec![Datum::Oid(member), class, column, letter('e'), acl(catalog, &grants)])
    });
    rows.collect()
}

fn installed_version<'a>(catalog: &'a Catalog, name: &Datum) -> Option<&'a str> {
    let Datum::Text(name) = name else { return None };
    let created = by_name(catalog, name).map(|extension| extension.version.as_str());
    created.or((&**name == "plpgsql").then_some(PLPGSQL_VERSION))
}

/// The rows of the function `pg_available_extensions`.
pub(crate) fn available(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let built_in = AVAILABLE_EXTENSIONS.iter();
    let built_in =
        built_in.map(|(name, version, comment)| vec![text(name), text(version), text(comment)]);
    let controls = scope.context.extension_host().map(Control::all).transpose()?;
    let others =
        controls.into_iter().flatten().map(|Control { name, default_version, comment, .. }| {
            vec![text(&name), opt_text(default_version.as_deref()), opt_text(comment.as_deref())]
        });
    Ok(built_in.chain(others).collect())
}

pub(super) fn pg_available_extensions(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let mut rows = available(scope)?;
    for row in &mut rows {
        row.insert(2, opt_text(installed_version(scope.catalog, &row[0])));
    }
    Ok(rows)
}

fn version_row(control: &Control, version: &str, is_trusted: bool) -> Row {
    let requires = Some(&control.requires).filter(|names| !names.is_empty());
    vec![
        text(&control.name),
        text(version),
        Datum::Bool(true),
        Datum::Bool(is_trusted),
        Datum::Bool(control.is_relocatable),
        opt_text(control.schema.as_deref()),
        requires.map_or(Datum::Null, |names| text_array(oid::NAME, names)),
        opt_text(control.comment.as_deref()),
    ]
}

/// The rows of the function `pg_available_extension_versions`.
pub(crate) fn available_versions(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let mut rows = Vec::new();
    for &(name, version, comment) in AVAILABLE_EXTENSIONS {
        let control = Control {
            name: name.to_owned(),
            comment: Some(comment.to_owned()),
            requires: Vec::from_iter(required_by(name).map(str::to_owned)),
            is_relocatable: name != "plpgsql",
            schema: (name == "plpgsql").then(|| "pg_catalog".to_owned()),
            ..Control::default()
        };
        rows.push(version_row(&control, version, !UNTRUSTED_EXTENSIONS.contains(&name)));
    }
    let Some(host) = scope.context.extension_host() else { return Ok(rows) };
    for control in Control::all(host)? {
        let versions = Versions::read(host, &control)?;
        for version in versions.all().filter(|one| versions.installation_path(one).is_some()) {
            rows.push(version_row(&control.of_version(host, version)?, version, false));
        }
    }
    Ok(rows)
}

pub(super) fn pg_available_extension_versions(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let mut rows = available_versions(scope)?;
    for row in &mut rows {
        let installed = installed_version(scope.catalog, &row[0]);
        let is_installed = matches!(&row[1], Datum::Text(version) if installed == Some(&**version));
        row.insert(2, Datum::Bool(is_installed));
    }
    Ok(rows)
}

/// The rows of `pg_extension_update_paths`. A built-in extension has one version, and so no paths.
pub(crate) fn update_paths(scope: &Scope<'_>, name: &str) -> SqlResult<Vec<Row>> {
    let mut rows = Vec::new();
    if let Some(host) = scope.context.extension_host().filter(|_| !is_built_in(name))
        && let Some(control) = Control::read(host, name)?
    {
        let versions = Versions::read(host, &control)?;
        for source in versions.all() {
            let paths = versions.paths_from(source);
            for target in versions.all().filter(|target| *target != source) {
                let path = paths.get(target).map(|path| path.join("--"));
                rows.push(vec![text(source), text(target), opt_text(path.as_deref())]);
            }
        }
    }
    Ok(rows)
}
