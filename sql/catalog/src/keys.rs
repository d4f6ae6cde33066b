//! The columns by which system catalogs can be read, and the estimated sizes of those catalogs.
//!
//! A condition on such a *key* selects a few descriptors from the snapshot, and the catalog's rows
//! are built from these alone. They may give more rows than match, so the executor checks every
//! condition again.

mod patterns;

use std::collections::BTreeSet;

use types::oid::FIRST_USER_OID;
use types::{Datum, Oid};

use self::Kind::{
    ConstraintName, Dependency, Name, OptionalOwn, Own, TypeKind, TypeName, Used, UsedName,
};
pub use self::patterns::NamePattern;
use crate::descriptor::Relation;
use crate::snapshot::{Catalog, INFORMATION_SCHEMA, PG_CATALOG};

/// Estimates assume at least this many relations, because a cached plan stays in use while tables
/// are created.
const RELATIONS_MIN: usize = 500;
/// The assumed rows of a catalog whose size does not follow from the number of objects.
pub const UNKNOWN_ROWS: f64 = 500.0;
/// The schemas that every database has.
const BUILT_IN_SCHEMAS: f64 = 6.0;
/// About how many built-in functions `pg_proc` lists.
const BUILT_IN_FUNCTIONS: usize = 3_000;

/// The `typtype` of a relation's row type, and of the array of that.
const RELATION_TYPE_KINDS: [u8; 2] = *b"cb";

/// How a condition compares a column with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    Equal,
    /// The value is an array, and the column equals one of its elements.
    AnyOf,
    Like,
    RegularExpression,
}

/// A condition on a column of a system catalog, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// The column's 0-based position.
    pub column: usize,
    pub test: Test,
}

/// What a scan needs of a system catalog. The default is all of it.
#[derive(Clone, Copy, Default)]
pub struct Search<'a> {
    /// Rows that fail one of these conditions may be left out.
    pub conditions: &'a [(Key, Datum)],
    /// The positions of the columns that the scan reads. Others may have arbitrary values.
    pub columns: Option<&'a [usize]>,
}

/// How the values of a key lead to the descriptors from which the matching rows are built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The OID of the descriptor, or of a part of it.
    Own,
    /// As `Own`, but 0 in some rows.
    OptionalOwn,
    /// An OID that the descriptor mentions.
    Used,
    /// As `Used`, or an object that the descriptor uses through a cast or a composite type.
    Dependency,
    /// The name of the descriptor, or of one of its indexes or constraints.
    Name,
    /// As `Name`, or the name of the descriptor's array type.
    TypeName,
    /// As `Name`, or the generated name of a NOT NULL constraint.
    ConstraintName,
    /// The name of the table, or of a table that it references.
    UsedName,
    /// `pg_type.typtype`. Only base and composite types can be made by a relation.
    TypeKind,
}

/// A key's column, its kind, and the typical number of rows with one value. Of several keys in a
/// query, the first usable one is searched.
pub type Keys = &'static [(&'static str, Kind, f64)];

/// The number of rows per value of a schema's OID, which depends on the number of schemas.
const PER_SCHEMA: f64 = 0.0;

/// The keys of a catalog, and its typical number of rows per relation.
pub fn layout(relation: &Relation) -> (Keys, f64) {
    match relation.schema {
        PG_CATALOG => layout_in_pg_catalog(&relation.name),
        INFORMATION_SCHEMA => layout_in_information_schema(&relation.name),
        _ => (&[], 0.0),
    }
}

fn layout_in_pg_catalog(name: &str) -> (Keys, f64) {
    match name {
        "pg_class" => {
            (&[("oid", Own, 1.0), ("relname", Name, 1.0), ("relnamespace", Used, PER_SCHEMA)], 2.0)
        }
        "pg_attribute" => (&[("attrelid", Own, 6.0)], 12.0),
        "pg_attrdef" => (&[("oid", Own, 1.0), ("adrelid", Own, 2.0)], 2.0),
        "pg_index" => (&[("indexrelid", Own, 1.0), ("indrelid", Own, 2.0)], 2.0),
        "pg_constraint" => (
            &[
                ("oid", Own, 1.0),
                ("conrelid", OptionalOwn, 2.0),
                ("contypid", OptionalOwn, 1.0),
                ("conname", Name, 1.0),
                ("conindid", Used, 2.0),
                ("confrelid", Used, 2.0),
            ],
            2.0,
        ),
        "pg_type" => (
            &[
                ("oid", Own, 1.0),
                ("typrelid", OptionalOwn, 1.0),
                ("typname", TypeName, 1.0),
                ("typelem", OptionalOwn, 1.0),
                ("typarray", OptionalOwn, 1.0),
                ("typtype", TypeKind, 20.0),
            ],
            2.0,
        ),
        "pg_description" => (&[("objoid", Own, 2.0)], 2.0),
        "pg_depend" => (&[("objid", Own, 2.0), ("refobjid", Dependency, 8.0)], 10.0),
        "pg_inherits" => (&[("inhrelid", Own, 1.0), ("inhparent", Used, 2.0)], 1.0),
        "pg_trigger" => (&[("oid", Own, 1.0), ("tgrelid", Own, 1.0), ("tgfoid", Used, 4.0)], 1.0),
        "pg_sequence" => (&[("seqrelid", Own, 1.0)], 1.0),
        "pg_rewrite" => (&[("oid", Own, 1.0), ("ev_class", Own, 1.0)], 1.0),
        "pg_partitioned_table" => (&[("partrelid", Own, 1.0)], 1.0),
        "pg_policy" => (&[("oid", Own, 1.0), ("polrelid", Used, 1.0)], 1.0),
        "pg_statistic_ext" => (&[("oid", Own, 1.0), ("stxrelid", Used, 1.0)], 0.0),
        "pg_enum" => (&[("oid", Own, 1.0), ("enumtypid", Own, 4.0)], 0.0),
        "pg_proc" => (&[("oid", Own, 1.0), ("proname", Name, 2.0)], 0.0),
        "pg_namespace" => (&[("oid", Own, 1.0), ("nspname", Name, 1.0)], 0.0),
        "pg_am" | "pg_collation" | "pg_opclass" => (&[("oid", Own, 1.0)], 0.0),
        "pg_tables" => (&[("tablename", Name, 1.0)], 1.0),
        "pg_views" => (&[("viewname", Name, 1.0)], 1.0),
        "pg_matviews" => (&[("matviewname", Name, 1.0)], 1.0),
        "pg_sequences" => (&[("sequencename", Name, 1.0)], 1.0),
        "pg_indexes" => (&[("indexname", Name, 1.0), ("tablename", Name, 2.0)], 2.0),
        "pg_stats" => (&[("tablename", Name, 6.0)], 6.0),
        "pg_policies" => (&[("tablename", UsedName, 1.0)], 1.0),
        // Each read of these gathers all counters, so a join must not read them once per row.
        "pg_stat_all_tables"
        | "pg_stat_user_tables"
        | "pg_statio_all_tables"
        | "pg_statio_user_tables"
        | "pg_stat_all_indexes"
        | "pg_stat_user_indexes"
        | "pg_statio_all_indexes"
        | "pg_statio_user_indexes" => (&[], 1.0),
        _ => (&[], 0.0),
    }
}

fn layout_in_information_schema(name: &str) -> (Keys, f64) {
    match name {
        "tables" | "views" => (&[("table_name", Name, 1.0)], 1.0),
        "columns"
        | "column_udt_usage"
        | "column_domain_usage"
        | "table_privileges"
        | "role_table_grants"
        | "column_privileges"
        | "role_column_grants" => (&[("table_name", Name, 6.0)], 6.0),
        "table_constraints" | "key_column_usage" => {
            (&[("constraint_name", ConstraintName, 1.0), ("table_name", Name, 3.0)], 3.0)
        }
        "constraint_column_usage" | "constraint_table_usage" => {
            (&[("constraint_name", Name, 1.0), ("table_name", UsedName, 3.0)], 3.0)
        }
        "referential_constraints" | "check_constraints" => {
            (&[("constraint_name", ConstraintName, 1.0)], 2.0)
        }
        "triggers" | "triggered_update_columns" => (&[("event_object_table", Name, 1.0)], 1.0),
        "sequences" => (&[("sequence_name", Name, 1.0)], 1.0),
        "element_types" => (&[("object_name", Name, 1.0)], 1.0),
        "view_table_usage" => (&[("view_name", Name, 2.0)], 1.0),
        _ => (&[], 0.0),
    }
}

fn key_at(relation: &Relation, column: usize) -> Option<(Kind, f64)> {
    let name = &relation.columns.get(column)?.name;
    let key = layout(relation).0.iter().find(|key| key.0 == name);
    key.map(|(_, kind, rows)| (*kind, *rows))
}

pub fn has_keys(relation: &Relation) -> bool {
    !layout(relation).0.is_empty()
}

/// Whether [`estimated_rows`] knows the catalog.
pub fn has_estimate(relation: &Relation) -> bool {
    has_keys(relation) || layout(relation).1 > 0.0
}

/// The estimated number of rows of a system catalog.
pub fn estimated_rows(catalog: &Catalog, relation: &Relation) -> f64 {
    let [schemas, relations, types, routines] = catalog.counts();
    let fixed = || crate::facts::rows(&relation.name).len();
    let others = match relation.name.as_str() {
        _ if relation.schema != PG_CATALOG => 0,
        "pg_namespace" => schemas,
        "pg_type" => fixed() + 2 * types,
        "pg_enum" => UNKNOWN_ROWS as usize + 4 * types,
        "pg_proc" => BUILT_IN_FUNCTIONS + routines,
        _ => fixed(),
    };
    let rows = others as f64 + layout(relation).1 * relations.max(RELATIONS_MIN) as f64;
    if rows > 0.0 { rows } else { UNKNOWN_ROWS }
}

/// The estimated number of rows that are built for one value of a key. `None` if the catalog cannot
/// be read by it.
pub fn rows_per_value(catalog: &Catalog, relation: &Relation, key: Key) -> Option<f64> {
    let (kind, rows) = key_at(relation, key.column)?;
    let is_pattern = matches!(key.test, Test::Like | Test::RegularExpression);
    let user_schemas = (catalog.counts()[0] as f64 - BUILT_IN_SCHEMAS).max(1.0);
    Some(match kind {
        // `pg_proc` finds a built-in function only by a single OID or name.
        _ if relation.name == "pg_proc" && key.test != Test::Equal => return None,
        Name if relation.name == "pg_namespace" => rows,
        // Schemas often have tables of the same names, one set per tenant.
        Name => rows * user_schemas.sqrt(),
        _ if is_pattern => return None,
        Used if rows == PER_SCHEMA => estimated_rows(catalog, relation) / user_schemas,
        TypeName | ConstraintName | UsedName => rows * user_schemas.sqrt(),
        TypeKind => rows + catalog.counts()[2] as f64,
        Own | OptionalOwn | Used | Dependency => rows,
    })
}

/// Whether a key has this value in far more rows than [`rows_per_value`] says, such as 0 in
/// `contypid`.
pub fn is_common(relation: &Relation, key: Key, value: &Datum) -> bool {
    key_at(relation, key.column).is_some_and(|(kind, rows)| match (kind, value) {
        (OptionalOwn, Datum::Oid(oid)) => *oid == 0,
        (TypeKind, Datum::Char(kind)) => RELATION_TYPE_KINDS.contains(kind),
        (Used | Dependency, Datum::Oid(oid)) => *oid < FIRST_USER_OID && rows != PER_SCHEMA,
        _ => false,
    })
}

/// Whether a condition selects the rows of a few objects, at a cost that is proportional to them.
pub fn is_direct(relation: &Relation, key: Key, value: &Datum) -> bool {
    key.test == Test::Equal
        && key_at(relation, key.column).is_some_and(|(kind, _)| match kind {
            Own | Name | TypeName | ConstraintName => true,
            OptionalOwn => !matches!(value, Datum::Oid(0)),
            Used | Dependency | UsedName | TypeKind => false,
        })
}

/// The descriptors that can give rows which satisfy `conditions`, in OID order. `None` if no
/// condition narrows them down.
pub(crate) fn descriptors(
    catalog: &Catalog,
    relation: &Relation,
    conditions: &[(Key, Datum)],
) -> Option<Vec<Oid>> {
    layout(relation).0.iter().find_map(|(name, kind, _)| {
        let is_on_key =
            |key: &Key| relation.columns.get(key.column).is_some_and(|one| one.name == *name);
        let mut on_key = conditions.iter().filter(|(key, _)| is_on_key(key));
        on_key.find_map(|(key, value)| {
            let mut found = BTreeSet::new();
            match (key.test, value) {
                (Test::Equal, value) => add_equal(catalog, *kind, value, &mut found)?,
                (Test::AnyOf, Datum::Array(values)) => {
                    for value in values.elements.iter().filter(|value| !value.is_null()) {
                        limits::check();
                        add_equal(catalog, *kind, value, &mut found)?;
                    }
                }
                (test, Datum::Text(pattern)) if *kind == Name => {
                    found.extend(NamePattern::of(test, pattern)?.descriptors(catalog));
                }
                _ => return None,
            }
            Some(found.into_iter().collect())
        })
    })
}

/// Adds the descriptors that can give a row with `value`. Returns `None` if all of them can.
fn add_equal(catalog: &Catalog, kind: Kind, value: &Datum, to: &mut BTreeSet<Oid>) -> Option<()> {
    match (kind, value) {
        (OptionalOwn, Datum::Oid(0)) => return None,
        (Own | OptionalOwn, Datum::Oid(oid)) => to.extend(catalog.holding(*oid)),
        (Used, Datum::Oid(oid)) if *oid >= FIRST_USER_OID => to.extend(catalog.mentioning(*oid)),
        (Dependency, Datum::Oid(oid)) if *oid >= FIRST_USER_OID => {
            let row_type = catalog.relation(*oid).map(|table| table.type_oid).filter(|ty| *ty != 0);
            let composites = catalog.types_holding(*oid).map(|composite| composite.oid);
            let casts = catalog.casts().filter(|cast| cast.function == *oid).map(|cast| cast.oid);
            let used = composites.chain(casts).chain(row_type).chain([*oid]);
            to.extend(used.flat_map(|used| catalog.mentioning(used)));
        }
        (Name, Datum::Text(name)) => to.extend(catalog.named(name)),
        (TypeName, Datum::Text(name)) => {
            let names = [&**name].into_iter().chain(crate::objects::element_names(catalog, name));
            to.extend(names.flat_map(|name| catalog.named(name)));
        }
        (ConstraintName, Datum::Text(name)) => {
            to.extend(catalog.named(name));
            to.extend(crate::information_schema::table_of_not_null(name));
        }
        (UsedName, Datum::Text(name)) => {
            to.extend(catalog.named(name).flat_map(|table| catalog.mentioning(table)));
        }
        (TypeKind, Datum::Char(kind)) if !RELATION_TYPE_KINDS.contains(kind) => {
            to.extend(catalog.user_types().map(|user_type| user_type.oid));
        }
        _ => return None,
    }
    Some(())
}

/// The equality conditions on keys, as pairs of a column's position and its value.
pub(crate) fn equalities<'a>(
    relation: &Relation,
    conditions: &'a [(Key, Datum)],
) -> Vec<(usize, &'a Datum)> {
    let is_wanted = |key: &Key| key.test == Test::Equal && key_at(relation, key.column).is_some();
    let wanted = conditions.iter().filter(|(key, _)| is_wanted(key));
    wanted.map(|(key, value)| (key.column, value)).collect()
}

/// Whether the row may satisfy all of [`equalities`].
pub(crate) fn may_match(row: &[Datum], equalities: &[(usize, &Datum)]) -> bool {
    equalities.iter().all(|(column, wanted)| match (row.get(*column), wanted) {
        (Some(Datum::Oid(found)), Datum::Oid(wanted)) => found == wanted,
        (Some(Datum::Text(found)), Datum::Text(wanted)) => found == wanted,
        _ => true,
    })
}
