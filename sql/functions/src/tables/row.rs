//! Shorthand for declaring rows of `pg_proc`.

use types::Oid;

pub(super) use crate::definition::RowVolatility::{Immutable as I, Stable as S, Volatile as V};
use crate::definition::{FunctionBody, FunctionKind, FunctionRow, RowVolatility};

pub(super) const STRICT: bool = true;
/// The value of `strict` for a function that is not strict, that is, one that is also called with
/// NULL arguments.
pub(super) const LAX: bool = false;

/// A scalar function without argument names, defaults, a variadic argument or output columns.
pub(super) const fn row(
    oid: Oid,
    name: &'static str,
    arguments: &'static [Oid],
    result: Oid,
    strict: bool,
    volatility: RowVolatility,
    body: FunctionBody,
) -> FunctionRow {
    FunctionRow {
        oid,
        name,
        arguments,
        argument_names: &[],
        defaults: &[],
        variadic: 0,
        result,
        columns: &[],
        kind: FunctionKind::Scalar,
        strict,
        volatility,
        body,
    }
}
