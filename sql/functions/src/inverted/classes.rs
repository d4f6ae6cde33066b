//! The operator classes of `gin`, `gist`, `spgist` and `brin`, and the entries that each stores.

use types::{Oid, oid};

use super::InvertedClass;
use crate::static_tables::StaticTable;

pub struct OperatorClass {
    pub method: &'static str,
    pub name: String,
    pub input: Oid,
    pub is_default: bool,
    /// The extension that provides this operator class, if any.
    pub extension: Option<&'static str>,
    pub class: InvertedClass,
}

/// The definition of an operator class: its access method, its name, its input type, whether it is
/// the default for that type, its extension, and the kind of entries that it stores.
type Row = (&'static str, &'static str, Oid, bool, Option<&'static str>, InvertedClass);

const CLASSES: &[Row] = &[
    ("gin", "array_ops", oid::ANYARRAY, true, None, InvertedClass::Array),
    ("gin", "jsonb_ops", oid::JSONB, true, None, InvertedClass::Jsonb),
    ("gin", "jsonb_path_ops", oid::JSONB, false, None, InvertedClass::JsonbPath),
    ("gin", "tsvector_ops", oid::TSVECTOR, true, None, InvertedClass::TextSearch),
    ("gin", "gin_trgm_ops", oid::TEXT, false, Some("pg_trgm"), InvertedClass::Trigram),
    ("gist", "gist_trgm_ops", oid::TEXT, false, Some("pg_trgm"), InvertedClass::Trigram),
    ("gin", "gin_hstore_ops", oid::HSTORE, true, Some("hstore"), InvertedClass::Hstore),
    ("gist", "gist_hstore_ops", oid::HSTORE, true, Some("hstore"), InvertedClass::Hstore),
    ("gist", "gist_ltree_ops", oid::LTREE, true, Some("ltree"), InvertedClass::Ltree),
    ("gist", "gist__ltree_ops", oid::LTREE_ARRAY, true, Some("ltree"), InvertedClass::Opaque),
    ("gist", "tsvector_ops", oid::TSVECTOR, true, None, InvertedClass::TextSearch),
    ("gist", "tsquery_ops", oid::TSQUERY, true, None, InvertedClass::Opaque),
    ("gist", "point_ops", oid::POINT, true, None, InvertedClass::Opaque),
    ("gist", "range_ops", oid::ANYRANGE, true, None, InvertedClass::Range),
    ("gist", "multirange_ops", oid::ANYMULTIRANGE, true, None, InvertedClass::Range),
    ("gist", "inet_ops", oid::INET, false, None, InvertedClass::Network),
    ("spgist", "range_ops", oid::ANYRANGE, true, None, InvertedClass::Range),
    ("spgist", "inet_ops", oid::INET, true, None, InvertedClass::Network),
    ("spgist", "text_ops", oid::TEXT, true, None, InvertedClass::Scalar(oid::TEXT)),
    ("brin", "range_inclusion_ops", oid::ANYRANGE, true, None, InvertedClass::Range),
    ("brin", "inet_inclusion_ops", oid::INET, true, None, InvertedClass::Network),
];

/// These classes are listed after all others, because the position of a class determines its OID.
const LATER_CLASSES: &[Row] = &[
    ("gin", "gin__int_ops", oid::INT4_ARRAY, false, Some("intarray"), InvertedClass::Array),
    ("gist", "gist__int_ops", oid::INT4_ARRAY, true, Some("intarray"), InvertedClass::Array),
    ("gist", "gist__intbig_ops", oid::INT4_ARRAY, false, Some("intarray"), InvertedClass::Array),
    ("gist", "gist_cube_ops", oid::CUBE, true, Some("cube"), InvertedClass::Cube),
    ("bloom", "int4_ops", oid::INT4, true, Some("bloom"), InvertedClass::Scalar(oid::INT4)),
    ("bloom", "text_ops", oid::TEXT, true, Some("bloom"), InvertedClass::Scalar(oid::TEXT)),
];

/// The types supported by btree_gin, by btree_gist, and by BRIN's minmax and bloom operator
/// classes. Each entry pairs the type's name, as it is spelled in the operator class names, with
/// its OID.
const SCALARS: &[(&str, Oid)] = &[
    ("bit", oid::BIT),
    ("bool", oid::BOOL),
    ("bpchar", oid::BPCHAR),
    ("bytea", oid::BYTEA),
    ("char", oid::CHAR),
    ("date", oid::DATE),
    ("enum", oid::ANYENUM),
    ("float4", oid::FLOAT4),
    ("float8", oid::FLOAT8),
    ("inet", oid::INET),
    ("int2", oid::INT2),
    ("int4", oid::INT4),
    ("int8", oid::INT8),
    ("interval", oid::INTERVAL),
    ("macaddr", oid::MACADDR),
    ("macaddr8", oid::MACADDR8),
    ("money", oid::MONEY),
    ("name", oid::NAME),
    ("numeric", oid::NUMERIC),
    ("oid", oid::OID),
    ("pg_lsn", oid::PG_LSN),
    ("text", oid::TEXT),
    ("time", oid::TIME),
    ("timestamp", oid::TIMESTAMP),
    ("timestamptz", oid::TIMESTAMPTZ),
    ("timetz", oid::TIMETZ),
    ("uuid", oid::UUID),
    ("varbit", oid::VARBIT),
];

static ALL: StaticTable<Vec<OperatorClass>> = StaticTable::new(|| {
    let listed = |&(method, name, input, is_default, extension, class): &Row| OperatorClass {
        method,
        name: name.to_owned(),
        input,
        is_default,
        extension,
        class,
    };
    let scalar = SCALARS.iter().flat_map(|&(ty, input)| {
        let variants = [
            ("gin", format!("{ty}_ops"), true, Some("btree_gin")),
            ("gist", format!("gist_{ty}_ops"), true, Some("btree_gist")),
            ("brin", format!("{ty}_minmax_ops"), input != oid::INET, None),
            ("brin", format!("{ty}_minmax_multi_ops"), false, None),
            ("brin", format!("{ty}_bloom_ops"), false, None),
        ];
        variants.map(|(method, name, is_default, extension)| {
            let class = InvertedClass::Scalar(input);
            OperatorClass { method, name, input, is_default, extension, class }
        })
    });
    CLASSES.iter().map(listed).chain(scalar).chain(LATER_CLASSES.iter().map(listed)).collect()
});

impl OperatorClass {
    pub fn all() -> &'static [OperatorClass] {
        &ALL
    }

    /// Looks up an operator class by access method and name. A schema in `name` is ignored.
    pub fn named(method: &str, name: &str) -> Option<&'static OperatorClass> {
        // PostgreSQL has these further classes, which store the same entries.
        let name = match (method, name.rsplit('.').next().unwrap_or(name)) {
            ("gin", "cidr_ops") => "inet_ops",
            ("gin", "varchar_ops") => "text_ops",
            ("gist", "gist_cash_ops") => "gist_money_ops",
            ("gist", "gist_cidr_ops") => "gist_inet_ops",
            ("gist", "gist_vbit_ops") => "gist_varbit_ops",
            (_, name) => name,
        };
        ALL.iter().find(|class| class.method == method && class.name == name)
    }

    pub fn default_of(method: &str, input: Oid) -> Option<&'static OperatorClass> {
        ALL.iter().find(|class| class.method == method && class.input == input && class.is_default)
    }
}
