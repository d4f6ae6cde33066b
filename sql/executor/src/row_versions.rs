//! `xmin`: a number that changes whenever another transaction writes the row.
//!
//! A transaction stamps the rows that it writes. The stamp is no transaction id, and has no order. Rows without a stamp, and
//! rows with delta counters, which storage changes in place, use a hash of their bytes.

use bytes::Bytes;
use encoding::RowView;
use types::tid::stable_hash;
use types::{Datum, SqlResult};

use crate::environment::Environment;
use crate::rows::RowCodec;

/// PostgreSQL reserves the transaction ids below this one.
const FIRST_NORMAL: u32 = 3;

/// Stamps fit `integer`, because clients compare `xmin` with integer literals and parameters.
fn to_stamp(hash: u64) -> u32 {
    ((hash >> 33) as u32).max(FIRST_NORMAL)
}

/// The stamp of the current transaction.
pub fn stamp(env: &dyn Environment) -> u32 {
    let identity = (i128::from(env.transaction_time()) << 32) ^ i128::from(env.backend_pid());
    to_stamp(stable_hash(&identity.to_le_bytes()))
}

pub fn xmin(codec: &RowCodec, row: &RowView<'_>) -> Datum {
    let has_counters = codec.relation().live_columns().any(|column| column.merges_deltas());
    let stamp = row.stamp().filter(|_| !has_counters);
    Datum::Oid(stamp.unwrap_or_else(|| to_stamp(stable_hash(&row.parts().concat()))))
}

/// The system columns of a stored row, in the order of [`planner::logical::SYSTEM_COLUMNS`]; `xmax` is 0.
pub fn system_values(codec: &RowCodec, key: &Bytes, value: &[u8]) -> SqlResult<[Datum; 4]> {
    let xmin = xmin(codec, &RowView::new(value)?);
    Ok([Datum::Bytea(key[..].into()), Datum::Oid(codec.relation().oid), xmin, Datum::Oid(0)])
}
