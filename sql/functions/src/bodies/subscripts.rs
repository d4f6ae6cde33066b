//! Subscripts of `jsonb` and `hstore`.

use types::{Datum, SqlError, SqlResult, sqlstate};

use super::arguments::{jsonb, text};
use crate::context::EvalContext;

/// `jsonb[subscript]`. The subscript is an object key or an array index, regardless of its SQL
/// type.
pub(crate) fn jsonb_fetch(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let found = jsonb(arguments, 0)?.for_search().get_step(text(arguments, 1)?);
    Ok(found.map_or(Datum::Null, |found| Datum::Jsonb(found.to_jsonb())))
}

/// Implements the `hstore` assignment `map[key] = value`. A NULL map counts as empty.
pub(crate) fn hstore_assign(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    match (&arguments[0], super::hstore::from_pair(context, &arguments[1..])?) {
        (_, Datum::Null) => Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "hstore subscript in assignment must not be null",
        )),
        (Datum::Null, pair) => Ok(pair),
        (map, pair) => super::hstore::concat(context, &[map.clone(), pair]),
    }
}
