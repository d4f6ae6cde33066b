//! The domains of `information_schema`.
//!
//! Each name is an alias of the domain's base type, which is also the type of the columns of the
//! `information_schema` views. No descriptor therefore refers to a domain that is not stored.

use types::{SqlType, oid};

/// Resolves a type name that is qualified with `information_schema`. Returns `None` for any other
/// name.
pub fn information_schema_type(names: &[String]) -> Option<SqlType> {
    match names {
        [.., schema, name] if schema == "information_schema" => base_type(name),
        _ => None,
    }
}

/// The base type and modifier of the domain `name`.
pub(crate) fn base_type(name: &str) -> Option<SqlType> {
    Some(match name {
        "cardinal_number" => SqlType::new(oid::INT4),
        "character_data" => SqlType::new(oid::VARCHAR),
        "sql_identifier" => SqlType::new(oid::NAME),
        "time_stamp" => SqlType::with_modifier(oid::TIMESTAMPTZ, 2),
        // The modifier of `varchar(3)` counts four header bytes.
        "yes_or_no" => SqlType::with_modifier(oid::VARCHAR, 7),
        _ => return None,
    })
}
