//! Shows the types, functions and operators of the built-in extensions in the system catalogs.
//!
//! A type is shown in the schema of its extension, because drivers look for it there. Functions and
//! operators stay in `pg_catalog`.

use functions::extensions::{is_usable, of_function, of_operator, of_type};
use types::builtin::TYPE_INFO;
use types::{Datum, Oid, Row};

use super::constraints::{EXTENSION_CATALOG, TYPE_CATALOG};
use super::dependencies::dependency;
use crate::snapshot::Catalog;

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
