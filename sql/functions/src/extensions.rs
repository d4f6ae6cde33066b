//! Maps built-in objects to the extensions that provide them in PostgreSQL. Quorate has all these
//! objects built in. It needs the mapping because users and dumps qualify the objects' names with
//! the extension's schema, as PostgreSQL requires.

use types::{Oid, oid};

use crate::{TypeCatalog, tables};

const CITEXT: &str = "citext";
const VECTOR: &str = "vector";
const TRIGRAMS: &str = "pg_trgm";
const HSTORE: &str = "hstore";
const FUZZY: &str = "fuzzystrmatch";
const LTREE: &str = "ltree";
const TUPLES: &str = "pgstattuple";
const INTARRAY: &str = "intarray";
const TABLEFUNC: &str = "tablefunc";
const MODDATETIME: &str = "moddatetime";
const LO: &str = "lo";
pub const BLOOM: &str = "bloom";
pub const CUBE: &str = "cube";
pub const EARTHDISTANCE: &str = "earthdistance";
pub const SYSTEM_ROWS: &str = "tsm_system_rows";
pub const UNACCENT: &str = "unaccent";

/// Whether the extension's objects exist only after CREATE EXTENSION. The objects of other
/// extensions are always usable.
pub fn needs_creation(extension: &str) -> bool {
    matches!(
        extension,
        BLOOM
            | CUBE
            | EARTHDISTANCE
            | FUZZY
            | HSTORE
            | INTARRAY
            | LO
            | LTREE
            | MODDATETIME
            | SYSTEM_ROWS
            | TABLEFUNC
            | TUPLES
            | UNACCENT
    )
}

/// The extension that must be created before this one.
pub fn required_by(extension: &str) -> Option<&'static str> {
    (extension == EARTHDISTANCE).then_some(CUBE)
}

/// Whether the built-in functions of this name are in the schema `sys`.
pub fn is_in_sys(name: &str) -> bool {
    matches!(
        name,
        "current_row"
            | "current_session_id"
            | "dsql_major_version"
            | "replay_begin"
            | "replay_finish"
            | "replay_is_due"
            | "replay_not_deleted"
            | "replay_sequence"
            | "replay_table"
            | "resolve_lost_commit"
            | "transaction_id"
            | "transaction_status"
            | "wait_for_job"
    )
}

/// Whether the function is one that replays lost commits, which nodes know from cluster version 7.
pub fn replays_lost_commits(function: Oid) -> bool {
    matches!(function, 9_040..=9_047)
}

/// Whether name resolution may use an object of this extension. `None` means a core object, which
/// is always usable.
pub fn is_usable(catalog: &dyn TypeCatalog, extension: Option<&str>) -> bool {
    extension.is_none_or(|extension| !needs_creation(extension) || catalog.is_installed(extension))
}

/// Whether the OID of a built-in function or operator is beyond those of PostgreSQL 16's
/// `pg_catalog`. Such an object belongs to an extension, to a later release or to Quorate.
pub fn is_addition(object: Oid) -> bool {
    (6_400..oid::FIRST_USER_OID).contains(&object)
}

pub fn of_type(type_oid: Oid) -> Option<&'static str> {
    match type_oid {
        oid::CITEXT | oid::CITEXT_ARRAY => Some(CITEXT),
        oid::VECTOR | oid::VECTOR_ARRAY | oid::HALFVEC..=oid::SPARSEVEC_ARRAY => Some(VECTOR),
        oid::CUBE | oid::CUBE_ARRAY => Some(CUBE),
        oid::EARTH | oid::EARTH_ARRAY => Some(EARTHDISTANCE),
        oid::LO | oid::LO_ARRAY => Some(LO),
        oid::HSTORE | oid::HSTORE_ARRAY => Some(HSTORE),
        oid::LTREE..=oid::LTXTQUERY_ARRAY => Some(LTREE),
        oid::QUERY_INT | oid::QUERY_INT_ARRAY => Some(INTARRAY),
        _ => None,
    }
}

/// The extension of a function. Quorate assigns each extension's functions and operators fixed
/// ranges of OIDs.
pub fn of_function(function: Oid) -> Option<&'static str> {
    match function {
        9_710..=9_719 | 15_680..=15_709 => Some("pgcrypto"),
        // 9001 is uuid_generate_v4.
        9_001 | 9_720..=9_729 => Some("uuid-ossp"),
        9_730..=9_739 | 15_480..=15_489 => Some(TRIGRAMS),
        9_810..=9_849 | 15_710..=15_819 => Some(VECTOR),
        9_872..=9_924 => Some(CITEXT),
        15_022..=15_023 => Some(UNACCENT),
        15_100..=15_199 => Some(HSTORE),
        15_200..=15_299 => Some(LTREE),
        15_500..=15_519 => Some(FUZZY),
        15_530..=15_539 => Some(TUPLES),
        15_600..=15_649 => Some(INTARRAY),
        15_650..=15_669 => Some(TABLEFUNC),
        15_670 => Some(MODDATETIME),
        15_960..=15_999 => Some(CUBE),
        16_000..=16_009 => Some(EARTHDISTANCE),
        16_010..=16_011 => Some(LO),
        _ => None,
    }
}

pub fn of_operator(operator: Oid) -> Option<&'static str> {
    match operator {
        9_731..=9_739 | 15_480..=15_489 => Some(TRIGRAMS),
        9_850..=9_869 | 15_710..=15_819 => Some(VECTOR),
        9_925..=9_969 => Some(CITEXT),
        15_300..=15_349 => Some(HSTORE),
        15_350..=15_419 => Some(LTREE),
        15_960..=15_999 => Some(CUBE),
        16_000 => Some(EARTHDISTANCE),
        15_600..=15_649 => Some(INTARRAY),
        _ => None,
    }
}

pub fn of_operator_class(method: &str, name: &str) -> Option<&'static str> {
    if let Some(listed) = crate::inverted::OperatorClass::named(method, name) {
        return listed.extension;
    }
    match name {
        "citext_ops" | "citext_pattern_ops" => Some(CITEXT),
        _ if name.ends_with("_hstore_ops") => Some(HSTORE),
        _ if name.ends_with("ltree_ops") => Some(LTREE),
        "vector_ops" | "halfvec_ops" | "sparsevec_ops" => Some(VECTOR),
        _ => crate::vector_index::VectorClass::named(name).map(|_| VECTOR),
    }
}

/// The extension that provides the functions with this name, if any.
pub fn of_function_name(name: &str) -> Option<&'static str> {
    tables::functions_named(name).iter().find_map(|function| of_function(function.oid))
}

/// The extensions that provide operators with this name.
pub fn of_operator_name(name: &str) -> impl Iterator<Item = &'static str> {
    tables::operators_named(name).iter().filter_map(|operator| of_operator(operator.oid))
}
