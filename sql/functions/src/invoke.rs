//! Calls built-in and user-defined scalar functions.

use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::context::{EvalContext, RoutineCall};
use crate::definition::{FunctionBody, FunctionDef};

/// Calls a scalar function. A strict function returns NULL if any argument is NULL.
pub fn invoke(
    function: &FunctionDef,
    arguments: &[Datum],
    argument_types: &[Oid],
    result: Oid,
    session: &dyn EvalContext,
) -> SqlResult<Datum> {
    limits::check();
    if function.strict && arguments.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    match function.body {
        FunctionBody::Scalar(body) => body(session, arguments),
        FunctionBody::TypedScalar(body) => body(session, arguments, argument_types, result),
        FunctionBody::Catalog => session.catalog_function(&function.name, arguments),
        FunctionBody::Routine { set: false, collation, .. } => {
            let call = RoutineCall {
                routine: function.oid,
                arguments,
                argument_types,
                collation,
                result,
                columns: &[],
            };
            let row = session.call_routine(&call)?.into_iter().next();
            Ok(row.and_then(|mut row| row.pop()).unwrap_or_default())
        }
        FunctionBody::Routine { set: true, .. }
        | FunctionBody::Set(_)
        | FunctionBody::CatalogSet
        | FunctionBody::Aggregate(_)
        | FunctionBody::Window => {
            let message = format!("function {} was called as a scalar", function.name);
            Err(SqlError::new(sqlstate::INTERNAL_ERROR, message))
        }
    }
}
