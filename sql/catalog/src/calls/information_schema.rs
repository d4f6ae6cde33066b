//! The `_pg_*` functions, with which PostgreSQL defines its `information_schema` views. Tools call
//! them in their own copies of those definitions.

use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use super::Arguments;
use crate::descriptor::IndexKey;
use crate::facts::text;
use crate::scope::Scope;
use crate::snapshot::PG_CATALOG;

/// The largest size of a UTF-8 character in bytes.
const MAXIMUM_CHARACTER_BYTES: i32 = 4;

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let (ty, modifier) = (arguments.oid(0), arguments.integer(1) as i32);
    let number = match name {
        "_pg_truetypid" => return Some(declared(scope, arguments, "atttypid", "typbasetype")),
        "_pg_truetypmod" => return Some(declared(scope, arguments, "atttypmod", "typtypmod")),
        "_pg_interval_type" => return Some(Ok(interval_fields(ty, modifier))),
        "_pg_index_position" => index_position(scope, arguments.oid(0), arguments.integer(1)),
        "_pg_char_max_length" => character_length(ty, modifier),
        "_pg_char_octet_length" => octet_length(ty, modifier),
        "_pg_numeric_precision" => numeric_precision(ty, modifier),
        "_pg_numeric_precision_radix" => match ty {
            oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 => Some(2),
            oid::NUMERIC => Some(10),
            _ => None,
        },
        "_pg_numeric_scale" => match ty {
            oid::INT2 | oid::INT4 | oid::INT8 => Some(0),
            oid::NUMERIC => without_header(modifier).map(|packed| packed & 0xFFFF),
            _ => None,
        },
        "_pg_datetime_precision" => datetime_precision(ty, modifier),
        _ => return None,
    };
    Some(Ok(number.map_or(Datum::Null, Datum::Int4)))
}

/// The arguments are a row of `pg_attribute` and a row of `pg_type`. Returns the column `of_domain`
/// of the type if it is a domain, and otherwise the column `of_attribute` of the attribute.
fn declared(
    scope: &Scope<'_>,
    arguments: &Arguments<'_>,
    of_attribute: &str,
    of_domain: &str,
) -> SqlResult<Datum> {
    let of_type = |column| field(scope, arguments.0.get(1), "pg_type", column);
    let own = field(scope, arguments.0.first(), "pg_attribute", of_attribute)?;
    match of_type("typtype")? {
        Datum::Char(b'd') => of_type(of_domain),
        _ => Ok(own),
    }
}

/// Reads a column from `row`, which must have the column types of the system catalog `relation`.
fn field(scope: &Scope<'_>, row: Option<&Datum>, relation: &str, column: &str) -> SqlResult<Datum> {
    let read = || {
        let Some(Datum::Record(fields)) = row else { return None };
        let columns = &scope.catalog.relation_by_name(PG_CATALOG, relation)?.columns;
        let position = columns.iter().position(|known| known.name == column)?;
        let (ty, value) = fields.get(position)?;
        (fields.len() == columns.len() && *ty == columns[position].type_oid).then(|| value.clone())
    };
    read().ok_or_else(|| {
        SqlError::new(sqlstate::DATATYPE_MISMATCH, format!("argument must be a row of {relation}"))
    })
}

/// The 1-based position of a table's column in an index.
fn index_position(scope: &Scope<'_>, index: Oid, column: i64) -> Option<i32> {
    let index = scope.catalog.table_of_index(index)?.index_by_oid(index)?;
    let keys = index.columns.iter().map(|one| match &one.key {
        IndexKey::Column(number) => *number,
        IndexKey::Expression { .. } => 0,
    });
    let mut numbered = keys.chain(index.include.iter().copied()).zip(1..);
    numbered.find(|(number, _)| i64::from(*number) == column).map(|(_, position)| position)
}

/// Subtracts the four header bytes that the modifiers of strings and of `numeric` count. Returns
/// `None` if the type has no modifier.
fn without_header(modifier: i32) -> Option<i32> {
    modifier.checked_sub(4).filter(|_| modifier != -1)
}

fn character_length(ty: Oid, modifier: i32) -> Option<i32> {
    match ty {
        oid::BPCHAR | oid::VARCHAR => without_header(modifier),
        oid::BIT | oid::VARBIT if modifier != -1 => Some(modifier),
        _ => None,
    }
}

fn octet_length(ty: Oid, modifier: i32) -> Option<i32> {
    match ty {
        oid::TEXT | oid::BPCHAR | oid::VARCHAR if modifier == -1 => Some(1 << 30),
        oid::BPCHAR | oid::VARCHAR => {
            without_header(modifier)?.checked_mul(MAXIMUM_CHARACTER_BYTES)
        }
        _ => None,
    }
}

fn numeric_precision(ty: Oid, modifier: i32) -> Option<i32> {
    match ty {
        oid::INT2 => Some(16),
        oid::INT4 => Some(32),
        oid::INT8 => Some(64),
        oid::FLOAT4 => Some(24),
        oid::FLOAT8 => Some(53),
        oid::NUMERIC => without_header(modifier).map(|packed| (packed >> 16) & 0xFFFF),
        _ => None,
    }
}

fn datetime_precision(ty: Oid, modifier: i32) -> Option<i32> {
    match ty {
        oid::DATE => Some(0),
        oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ => {
            Some(if modifier < 0 { 6 } else { modifier })
        }
        oid::INTERVAL if modifier < 0 || modifier & 0xFFFF == 0xFFFF => Some(6),
        oid::INTERVAL => Some(modifier & 0xFFFF),
        _ => None,
    }
}

/// The fields of an interval type, such as `DAY TO SECOND(3)`; NULL if it has all fields.
fn interval_fields(ty: Oid, modifier: i32) -> Datum {
    let name = types::builtin::format_type(ty, modifier).filter(|_| ty == oid::INTERVAL);
    let fields = name.as_deref().and_then(|name| name.split_once(' '));
    fields.map_or(Datum::Null, |(_, fields)| text(&fields.to_ascii_uppercase()))
}
