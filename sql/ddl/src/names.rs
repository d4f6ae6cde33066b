//! Generates names for unnamed objects as PostgreSQL does, and checks that names are free.

use catalog::{Catalog, Relation};
use types::{Oid, SqlResult, sqlstate};

use crate::errors::error;

/// The longest name in bytes.
pub(crate) const NAME_BYTES: usize = 63;

/// Truncates a name to [`NAME_BYTES`].
pub(crate) fn truncate_name(text: &str) -> &str {
    truncate_to(text, NAME_BYTES)
}

/// Truncates to at most `bytes` bytes, at a character boundary.
fn truncate_to(text: &str, bytes: usize) -> &str {
    let mut end = bytes.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Builds `first_second_label`, truncating the longer of the first two parts until the name fits.
pub fn object_name(first: &str, second: &str, label: &str) -> String {
    let separators = usize::from(!second.is_empty()) + usize::from(!label.is_empty());
    let room = NAME_BYTES.saturating_sub(label.len() + separators);
    let (mut first_bytes, mut second_bytes) = (first.len(), second.len());
    while first_bytes + second_bytes > room {
        if first_bytes > second_bytes {
            first_bytes -= 1;
        } else {
            second_bytes -= 1;
        }
    }
    let mut name = truncate_to(first, first_bytes).to_owned();
    for part in [truncate_to(second, second_bytes), label] {
        if !part.is_empty() {
            name.push('_');
            name.push_str(part);
        }
    }
    name
}

/// Column names of an index, joined as PostgreSQL does for the index's name.
pub(crate) fn join_column_names(columns: &[String]) -> String {
    let mut text = String::new();
    for column in columns {
        if !text.is_empty() {
            text.push('_');
        }
        text.push_str(column);
        if text.len() > NAME_BYTES {
            break;
        }
    }
    text
}

/// Fails if a relation or a type of that name exists.
pub(crate) fn require_free(catalog: &Catalog, schema: Oid, name: &str) -> SqlResult<()> {
    if catalog.relation_name_taken(schema, name) {
        return Err(error(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists"),
        ));
    }
    if catalog.user_type_by_name(schema, name).is_some() {
        return Err(error(sqlstate::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))
            .hint(
                "A relation has an associated type of the same name, so you must use a name \
             that doesn't conflict with any existing type.",
            ));
    }
    Ok(())
}

/// Fails if a type or a relation's row type has this name. `place` ends the error message.
pub(crate) fn require_free_type_name(
    catalog: &Catalog,
    schema: Oid,
    name: &str,
    place: &str,
) -> SqlResult<()> {
    let is_row_type = catalog.relation_by_name(schema, name).is_some_and(|one| one.type_oid != 0);
    if is_row_type || catalog.user_type_by_name(schema, name).is_some() {
        let message = format!("type \"{name}\" already exists{place}");
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    Ok(())
}

/// Whether a relation or index in `schema` is called `name`. Also checks the names of `table` and
/// its indexes, because the current version of `table` is not in the catalog yet.
pub(crate) fn is_taken(
    catalog: &Catalog,
    schema: Oid,
    table: Option<&Relation>,
    name: &str,
) -> bool {
    catalog.relation_name_taken(schema, name)
        || table.is_some_and(|table| {
            table.name == name || table.indexes.iter().any(|index| index.name == name)
        })
}

fn is_constraint_name(
    catalog: &Catalog,
    schema: Oid,
    table: Option<&Relation>,
    name: &str,
) -> bool {
    let among =
        |relation: &Relation| relation.constraints.iter().any(|constraint| constraint.name == name);
    table.is_some_and(among) || catalog.has_constraint_named(schema, name)
}

/// Chooses an unused relation name of the form `{first}_{second}_{label}`, appending a number if
/// that name is taken.
pub(crate) fn choose_relation_name(
    catalog: &Catalog,
    schema: Oid,
    table: Option<&Relation>,
    first: &str,
    second: &str,
    label: &str,
    is_constraint: bool,
) -> String {
    choose_free_name(first, second, label, |name| {
        is_taken(catalog, schema, table, name)
            || is_constraint && is_constraint_name(catalog, schema, table, name)
    })
}

/// Chooses an unused name for a constraint that has no index.
pub(crate) fn choose_constraint_name(
    catalog: &Catalog,
    table: &Relation,
    column: &str,
    label: &str,
) -> String {
    choose_free_name(&table.name, column, label, |name| {
        is_constraint_name(catalog, table.schema, Some(table), name)
    })
}

/// A free name, in the table's schema, for a statistics object over these columns.
pub(crate) fn choose_statistics_name(catalog: &Catalog, table: &Relation, columns: &str) -> String {
    choose_free_name(&table.name, columns, "stat", |name| {
        catalog.statistics_by_name(table.schema, name).is_some()
    })
}

fn choose_free_name(
    first: &str,
    second: &str,
    label: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let mut name = object_name(first, second, label);
    let mut pass = 0_u32;
    while is_taken(&name) {
        limits::check();
        pass += 1;
        name = object_name(first, second, &format!("{label}{pass}"));
    }
    name
}
