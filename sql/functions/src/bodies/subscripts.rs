//! Subscripts of `jsonb`.

use types::{Datum, SqlResult};

use super::arguments::{jsonb, text};
use crate::context::EvalContext;

/// A subscript is a key of an object or a position in an array, whatever its SQL type.
pub(crate) fn jsonb_fetch(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(jsonb(arguments, 0)?
        .get_path(&[text(arguments, 1)?])
        .map_or(Datum::Null, |found| Datum::Jsonb(found.clone().into())))
}
