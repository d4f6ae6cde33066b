//! The extension pgstattuple, which reports the live rows of a table or the live entries of an
//! index.
//!
//! Dead tuples and free space are properties of heap pages. Quorate's storage has no heap pages, so
//! those columns are NULL.

use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use super::Arguments;
use crate::privileges::has_privileges_of;
use crate::scope::Scope;
use crate::system::Measurement;

/// The predefined role `pg_stat_scan_tables`.
const TABLE_SCANNERS: Oid = 3_377;

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let is_approximate = match name {
        "pgstattuple" => false,
        "pgstattuple_approx" => true,
        _ => return None,
    };
    Some(measure(scope, name, arguments.oid(0)).map(|found| record(found, is_approximate)))
}

fn measure(scope: &Scope<'_>, function: &str, oid: Oid) -> SqlResult<Measurement> {
    if !has_privileges_of(scope.catalog, scope.context.current_role(), TABLE_SCANNERS) {
        let message = format!("permission denied for function {function}");
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    let Some(table) = scope.catalog.relation(oid).or_else(|| scope.catalog.table_of_index(oid))
    else {
        let message = format!("could not open relation with OID {oid}");
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    };
    let index = table.index_by_oid(oid);
    if !crate::is_stored(table.kind) || table.is_partitioned() {
        let name = index.map_or(&table.name, |index| &index.name);
        let message = format!("cannot get tuple-level statistics for relation \"{name}\"");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .detail("The relation has no stored rows."));
    }
    let found = scope.context.measure(table.table_id, index.map(|index| index.number))?;
    Ok(match index.is_some_and(|index| !index.primary) {
        // A secondary index stores its columns in the entry's key, so count the key bytes as data.
        true => {
            Measurement { key_bytes: 0, value_bytes: found.key_bytes + found.value_bytes, ..found }
        }
        false => found,
    })
}

fn record(found: Measurement, is_approximate: bool) -> Datum {
    let integer = |value: u64| (oid::INT8, Datum::Int8(value.cast_signed()));
    let percent = |value: f64| (oid::FLOAT8, Datum::Float8((value * 100.0).round() / 100.0));
    let bytes = found.key_bytes + found.value_bytes;
    let mut fields = vec![integer(bytes)];
    fields.extend(is_approximate.then(|| percent(100.0)));
    fields.extend([
        integer(found.count),
        integer(found.value_bytes),
        percent(100.0 * found.value_bytes as f64 / bytes.max(1) as f64),
    ]);
    let absent = [oid::INT8, oid::INT8, oid::FLOAT8, oid::INT8, oid::FLOAT8];
    fields.extend(absent.map(|ty| (ty, Datum::Null)));
    Datum::record(fields)
}
