//! `xmin`: a number that changes whenever another transaction writes the row.
//!
//! A transaction stores a 32-bit stamp in each row that it writes, and `xmin` reports that stamp.
//! The stamp is not a transaction id, and stamps are not ordered. For rows without a stamp, and for
//! rows with delta columns, which storage changes in place, `xmin` is a hash of the row's bytes.
//! For the computed rows of a system catalog, it is a hash of the row's values.

use bytes::Bytes;
use catalog::Relation;
use encoding::RowView;
use planner::intrinsics::{stamp_of, transaction_stamp};
use types::{Datum, Row, SqlResult};

use crate::environment::Environment;
use crate::keys::hash_values;
use crate::rows::RowCodec;

/// The version stamp that the current transaction stores in the rows it writes, and that `xmin`
/// reports.
pub fn stamp(env: &dyn Environment) -> u32 {
    transaction_stamp(env)
}

/// Whether the current transaction wrote this stored row, judging by its version stamp. A false
/// positive is possible but rare, because two transactions can have the same stamp.
pub fn is_own(env: &dyn Environment, value: &[u8]) -> SqlResult<bool> {
    Ok(RowView::new(value)?.stamp() == Some(stamp(env)))
}

pub fn xmin(codec: &RowCodec, row: &RowView<'_>) -> Datum {
    let has_counters = codec.relation().live_columns().any(|column| column.merges_deltas());
    let stamp = row.stamp().filter(|_| !has_counters);
    Datum::Oid(stamp.unwrap_or_else(|| stamp_of(&row.version_bytes())))
}

/// The system columns of a stored row, in the order of [`planner::logical::SYSTEM_COLUMNS`]; `xmax`
/// is 0.
pub fn system_values(codec: &RowCodec, key: &Bytes, value: &[u8]) -> SqlResult<[Datum; 4]> {
    let xmin = xmin(codec, &RowView::new(value)?);
    Ok([Datum::Bytea(key[..].into()), Datum::Oid(codec.relation().oid), xmin, Datum::Oid(0)])
}

/// Appends the system columns to a row of a virtual relation, in the order of
/// [`planner::logical::SYSTEM_COLUMNS`]. Such a row has no key, so its `ctid` is NULL.
pub fn append_computed_system_values(relation: &Relation, row: &mut Row) {
    row.resize(relation.columns.len(), Datum::Null);
    let xmin = stamp_of(&hash_values(row).to_le_bytes());
    row.extend([Datum::Null, Datum::Oid(relation.oid), Datum::Oid(xmin), Datum::Oid(0)]);
}
