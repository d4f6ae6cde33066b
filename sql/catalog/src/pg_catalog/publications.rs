//! The catalogs of publications, and the tables that a subscriber copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::{Datum, Oid, Row, SqlError, SqlResult, oid, sqlstate};

use super::constraints::{CLASS_CATALOG, NAMESPACE_CATALOG};
use super::dependencies::dependency;
use crate::descriptor::Relation;
use crate::facts::text;
use crate::publications::{
    self, Member, Publication, is_publishable, lineage, row_condition, sent_columns,
};
use crate::scope::{Scope, int2_vector, opt_text, text_array};
use crate::snapshot::Catalog;

pub const PUBLICATION_CATALOG: Oid = 6_104;
pub const PUBLICATION_REL_CATALOG: Oid = 6_106;
pub const PUBLICATION_NAMESPACE_CATALOG: Oid = 6_237;

pub fn pg_publication(catalog: &Catalog) -> Vec<Row> {
    let rows = catalog.publications().map(|one| {
        vec![
            Datum::Oid(one.oid),
            text(&one.name),
            Datum::Oid(one.owner),
            Datum::Bool(one.all_tables),
            Datum::Bool(one.operations.insert),
            Datum::Bool(one.operations.update),
            Datum::Bool(one.operations.delete),
            Datum::Bool(one.operations.truncate),
            Datum::Bool(one.via_root),
        ]
    });
    rows.collect()
}

fn member_row(member: &Member) -> Row {
    [member.oid, member.publication, member.object].map(Datum::Oid).into()
}

fn column_vector(columns: &[i16]) -> Datum {
    if columns.is_empty() { Datum::Null } else { int2_vector(columns.iter().copied()) }
}

pub fn pg_publication_rel(catalog: &Catalog) -> Vec<Row> {
    let tables = publications::all_members(catalog).filter(|member| !member.is_schema);
    let rows = tables.map(|member| {
        let mut row = member_row(member);
        let condition = opt_text(member.filter.as_ref().map(|filter| &*filter.condition));
        row.extend([condition, column_vector(&member.columns)]);
        row
    });
    rows.collect()
}

pub fn pg_publication_namespace(catalog: &Catalog) -> Vec<Row> {
    let schemas = publications::all_members(catalog).filter(|member| member.is_schema);
    schemas.map(|member| member_row(member)).collect()
}

/// The tables that a publication covers. A partitioned table stands for its leaf partitions, unless
/// the publication sends changes under the root.
fn covered<'c>(catalog: &'c Catalog, publication: &Publication) -> Vec<&'c Arc<Relation>> {
    let has = |object| publications::member(catalog, publication.oid, object).is_some();
    let named = catalog.relations().filter(|table| {
        is_publishable(table) && (publication.all_tables || has(table.oid) || has(table.schema))
    });
    let mut found = BTreeMap::new();
    for table in named {
        limits::check();
        if publication.via_root || !table.is_partitioned() {
            found.insert(table.oid, table);
            continue;
        }
        let below = catalog.with_descendants(table.oid).into_iter();
        let leaves = below.filter_map(|oid| catalog.relation(oid));
        let leaves = leaves.filter(|leaf| !leaf.is_partitioned() && is_publishable(leaf));
        found.extend(leaves.map(|leaf| (leaf.oid, leaf)));
    }
    found.into_values().collect()
}

/// The tables that a subscriber of all of `wanted` receives, each with a publication that sends it.
/// A partition is left out if one of its ancestors is in the result.
fn subscribed<'c, 'p>(
    catalog: &'c Catalog,
    wanted: &'p [Arc<Publication>],
) -> Vec<(&'p Publication, &'c Arc<Relation>)> {
    let mut found = Vec::new();
    for publication in wanted {
        found.extend(covered(catalog, publication).into_iter().map(|one| (&**publication, one)));
    }
    let oids: BTreeSet<Oid> = found.iter().map(|(_, table)| table.oid).collect();
    found.retain(|(_, table)| lineage(catalog, table).skip(1).all(|up| !oids.contains(&up.oid)));
    found
}

pub fn pg_get_publication_tables(catalog: &Catalog, names: &[Datum]) -> SqlResult<Vec<Row>> {
    let wanted = names.iter().map(|name| match name {
        Datum::Text(name) => publications::find(catalog, name),
        _ => Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "null array element not allowed in this context",
        )),
    });
    let wanted = wanted.collect::<SqlResult<Vec<_>>>()?;
    let rows = subscribed(catalog, &wanted).into_iter().map(|(publication, table)| {
        let columns = column_vector(&sent_columns(catalog, publication, table));
        let condition = opt_text(row_condition(catalog, publication, table));
        vec![Datum::Oid(publication.oid), Datum::Oid(table.oid), columns, condition]
    });
    Ok(rows.collect())
}

pub fn pg_publication_tables(scope: &Scope<'_>) -> Vec<Row> {
    let (catalog, wanted) = (scope.catalog, scope.equal_text("pubname"));
    let mut rows = Vec::new();
    for one in catalog.publications().filter(|one| wanted.is_none_or(|name| one.name == name)) {
        for (_, table) in subscribed(catalog, std::slice::from_ref(one)) {
            let numbers = sent_columns(catalog, one, table);
            let columns = numbers.iter().filter_map(|number| table.column_by_number(*number));
            let names = match numbers.is_empty() {
                true => Datum::Null,
                false => text_array(oid::NAME, columns.map(|column| &column.name)),
            };
            let schema = text(&scope.schema_name(table.schema));
            let condition = row_condition(catalog, one, table).map_or(Datum::Null, |stored| {
                text(&crate::definitions::expression(scope, Some(table), stored, false))
            });
            rows.push(vec![text(&one.name), schema, text(&table.name), names, condition]);
        }
    }
    rows
}

/// Adds the rows of `pg_depend` for the members of publications.
pub(super) fn dependencies(catalog: &Catalog, rows: &mut Vec<Row>) {
    for member in publications::all_members(catalog) {
        let (class, of_object) = match member.is_schema {
            true => (PUBLICATION_NAMESPACE_CATALOG, NAMESPACE_CATALOG),
            false => (PUBLICATION_REL_CATALOG, CLASS_CATALOG),
        };
        let own = (class, member.oid, 0);
        rows.push(dependency(own, (PUBLICATION_CATALOG, member.publication, 0), 'a'));
        rows.push(dependency(own, (of_object, member.object, 0), 'a'));
        for column in &member.columns {
            rows.push(dependency(own, (CLASS_CATALOG, member.object, (*column).into()), 'n'));
        }
    }
}

/// The member in the catalog `class` with this OID, and the name of its publication.
pub(crate) fn member_at(catalog: &Catalog, class: Oid, oid: Oid) -> Option<(&Member, &str)> {
    let member = publications::member_by_oid(catalog, oid)?;
    let name = &catalog.publication(member.publication)?.name;
    (member.is_schema == (class == PUBLICATION_NAMESPACE_CATALOG)).then_some((&**member, &**name))
}
