//! The built-in types: their `pg_type` rows and their SQL names.

mod table;

use crate::datetime::interval_modifier_name;
use crate::numeric::precision_and_scale;
use crate::oid::{self, Oid};
pub use table::TYPE_INFO;

/// One built-in type, with the `pg_type` columns that Quorate uses.
#[derive(Clone, Copy, Debug)]
pub struct TypeInfo {
    pub oid: Oid,
    pub name: &'static str,
    /// The array type whose elements have this type; 0 if there is none.
    pub array: Oid,
    /// `typelem`: the element type of an array type; otherwise usually 0.
    pub element: Oid,
    /// `typlen`: the size in bytes, −1 for a variable-length type, or −2 for a C string.
    pub length: i16,
    pub by_value: bool,
    pub category: char,
    pub preferred: bool,
    pub alignment: char,
    /// The default storage strategy, as in `pg_type.typstorage`.
    pub storage: char,
    pub delimiter: char,
    /// `pg_type.typtype`: `b` for a base type, `p` for a pseudo-type.
    pub typtype: char,
}

/// SQL spellings that differ from the type's name in `pg_type`.
const SQL_NAMES: &[(&str, Oid)] = &[
    ("boolean", oid::BOOL),
    ("smallint", oid::INT2),
    ("integer", oid::INT4),
    ("int", oid::INT4),
    ("bigint", oid::INT8),
    ("real", oid::FLOAT4),
    ("double precision", oid::FLOAT8),
    ("float", oid::FLOAT8),
    ("decimal", oid::NUMERIC),
    ("dec", oid::NUMERIC),
    ("character varying", oid::VARCHAR),
    ("character", oid::BPCHAR),
    ("char", oid::BPCHAR),
    ("\"char\"", oid::CHAR),
    ("bit varying", oid::VARBIT),
    ("time without time zone", oid::TIME),
    ("time with time zone", oid::TIMETZ),
    ("timestamp without time zone", oid::TIMESTAMP),
    ("timestamp with time zone", oid::TIMESTAMPTZ),
];

/// The position in [`TYPE_INFO`] of each OID below 4,096, which includes every common type.
static POSITIONS: [u16; 4_096] = {
    let mut positions = [u16::MAX; 4_096];
    let mut index = 0;
    while index < TYPE_INFO.len() && (TYPE_INFO[index].oid as usize) < positions.len() {
        positions[TYPE_INFO[index].oid as usize] = index as u16;
        index += 1;
    }
    positions
};

pub fn type_info(type_oid: Oid) -> Option<&'static TypeInfo> {
    if let Some(position) = POSITIONS.get(type_oid as usize) {
        return TYPE_INFO.get(usize::from(*position));
    }
    let index = TYPE_INFO.binary_search_by_key(&type_oid, |info| info.oid).ok()?;
    TYPE_INFO.get(index)
}

/// Looks up a type by its name in `pg_type` (`int4`, `_int4`), not by its SQL spelling.
pub fn type_by_name(name: &str) -> Option<&'static TypeInfo> {
    TYPE_INFO.iter().find(|info| info.name == name)
}

/// Looks up a type by its `pg_type` name or its SQL spelling, such as `integer`, `double
/// precision`, `timestamp with time zone` or `int[]`.
pub fn type_by_sql_name(name: &str) -> Option<Oid> {
    let name = name.trim();
    if let Some(element) = element_name(name) {
        return array_of(type_by_sql_name(element)?);
    }
    let lower = name.to_ascii_lowercase();
    let lower = lower.trim_prefix("pg_catalog.");
    SQL_NAMES
        .iter()
        .find(|(spelling, _)| *spelling == lower)
        .map(|(_, type_oid)| *type_oid)
        .or_else(|| type_by_name(lower).map(|info| info.oid))
}

/// The element's name in the name of an array type, such as `int[] []`. `None` for other names.
pub fn element_name(name: &str) -> Option<&str> {
    let mut element = name.trim_end().strip_suffix("[]")?.trim_end();
    while let Some(shorter) = element.strip_suffix("[]") {
        limits::check();
        element = shorter.trim_end();
    }
    Some(element)
}

/// The array type whose elements have the built-in type `element`.
pub fn array_of(element: Oid) -> Option<Oid> {
    type_info(element).map(|info| info.array).filter(|&array| array != 0)
}

/// The element type of a built-in array type. Types such as `oidvector` and `name` have a `typelem`
/// but are not arrays.
pub fn element_of(array: Oid) -> Option<Oid> {
    let info = type_info(array)?;
    let element = info.element;
    (element != 0 && type_info(element).is_some_and(|info| info.array == array)).then_some(element)
}

/// The rows of `pg_range`: range type, subtype and multirange type.
pub const RANGES: [(Oid, Oid, Oid); 6] = [
    (oid::INT4RANGE, oid::INT4, oid::INT4MULTIRANGE),
    (oid::NUMRANGE, oid::NUMERIC, oid::NUMMULTIRANGE),
    (oid::TSRANGE, oid::TIMESTAMP, oid::TSMULTIRANGE),
    (oid::TSTZRANGE, oid::TIMESTAMPTZ, oid::TSTZMULTIRANGE),
    (oid::DATERANGE, oid::DATE, oid::DATEMULTIRANGE),
    (oid::INT8RANGE, oid::INT8, oid::INT8MULTIRANGE),
];

/// The element type (PostgreSQL's *subtype*) of a built-in range type.
pub fn range_of(range: Oid) -> Option<Oid> {
    RANGES.iter().find(|row| row.0 == range).map(|row| row.1)
}

/// The element type (PostgreSQL's *subtype*) of a built-in multirange type.
pub fn multirange_of(multirange: Oid) -> Option<Oid> {
    RANGES.iter().find(|row| row.2 == multirange).map(|row| row.1)
}

/// Formats a type as PostgreSQL's `format_type` does, such as `character varying(10)` or
/// `integer[]`. Returns `None` if the type is not built in.
pub fn format_type(type_oid: Oid, modifier: i32) -> Option<String> {
    if let Some(element) = element_of(type_oid) {
        return format_type(element, modifier).map(|name| name + "[]");
    }
    let info = type_info(type_oid)?;
    let with_length = |name: &str, offset: i32| {
        if modifier >= offset { format!("{name}({})", modifier - offset) } else { name.to_owned() }
    };
    let with_precision = |name: &str, zone: &str| {
        if modifier >= 0 { format!("{name}({modifier}){zone}") } else { format!("{name}{zone}") }
    };
    Some(match type_oid {
        oid::BOOL => "boolean".to_owned(),
        oid::INT2 => "smallint".to_owned(),
        oid::INT4 => "integer".to_owned(),
        oid::INT8 => "bigint".to_owned(),
        oid::FLOAT4 => "real".to_owned(),
        oid::FLOAT8 => "double precision".to_owned(),
        oid::CHAR => "\"char\"".to_owned(),
        oid::ANY => "\"any\"".to_owned(),
        oid::NUMERIC => match precision_and_scale(modifier) {
            Some((precision, scale)) => format!("numeric({precision},{scale})"),
            None => "numeric".to_owned(),
        },
        oid::VARCHAR => with_length("character varying", 4),
        // The SQL spelling of `bpchar` is `character`, followed by the length if the modifier has
        // one.
        oid::BPCHAR if modifier >= 4 => with_length("character", 4),
        oid::BPCHAR if modifier == -1 => "character".to_owned(),
        oid::BIT if modifier >= 0 => with_length("bit", 0),
        oid::VECTOR => with_length("vector", 0),
        oid::HALFVEC => with_length("halfvec", 0),
        oid::SPARSEVEC => with_length("sparsevec", 0),
        oid::VARBIT => with_length("bit varying", 0),
        oid::TIME => with_precision("time", " without time zone"),
        oid::TIMETZ => with_precision("time", " with time zone"),
        oid::TIMESTAMP => with_precision("timestamp", " without time zone"),
        oid::TIMESTAMPTZ => with_precision("timestamp", " with time zone"),
        oid::INTERVAL => format!("interval{}", interval_modifier_name(modifier)),
        _ => info.name.to_owned(),
    })
}

/// The type's SQL name without a modifier, for use in messages. Returns `???` if the type is not
/// built in.
pub fn type_name(type_oid: Oid) -> String {
    format_type(type_oid, -1).unwrap_or_else(|| "???".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builtin_types_are_sorted_by_oid_and_array_types_name_their_element_type() {
        assert!(TYPE_INFO.windows(2).all(|pair| pair[0].oid < pair[1].oid));
        for info in TYPE_INFO {
            if let Some(array) = type_info(info.array) {
                assert_eq!(array.element, info.oid, "{}", info.name);
            }
        }
    }

    #[test]
    fn type_names_match_postgresql_format_type() {
        for (type_oid, modifier, expected) in [
            (oid::INT4, -1, "integer"),
            (oid::INT4_ARRAY, -1, "integer[]"),
            (oid::VARCHAR, 14, "character varying(10)"),
            (oid::VARCHAR_ARRAY, 14, "character varying(10)[]"),
            (oid::BPCHAR, 5, "character(1)"),
            (oid::NUMERIC, crate::numeric::numeric_modifier(10, 2), "numeric(10,2)"),
            (oid::TIMESTAMPTZ, 3, "timestamp(3) with time zone"),
            (oid::TIME, -1, "time without time zone"),
            (oid::TEXT, -1, "text"),
            (oid::JSONB, -1, "jsonb"),
        ] {
            assert_eq!(format_type(type_oid, modifier).as_deref(), Some(expected));
        }
        assert_eq!(type_by_sql_name("Timestamp With Time Zone"), Some(oid::TIMESTAMPTZ));
        assert_eq!(type_by_sql_name("int[]"), Some(oid::INT4_ARRAY));
        assert_eq!(element_of(oid::OIDVECTOR), None);
    }
}
