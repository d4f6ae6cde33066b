//! Calls of built-in functions by name.

use functions::context::NoSession;
use functions::{FunctionDef, invoke, tables};
use types::{Datum, Oid, SqlResult};

/// The overload of `name` that is declared with these argument types.
pub fn builtin(name: &str, types: &[Oid]) -> &'static FunctionDef {
    let mut overloads = tables::functions_named(name).iter().copied();
    overloads.find(|function| *function.arguments == *types).expect(name)
}

/// Calls a scalar function that is not polymorphic.
pub fn call(name: &str, types: &[Oid], arguments: &[Datum]) -> SqlResult<Datum> {
    let function = builtin(name, types);
    invoke(function, arguments, types, function.result, &NoSession::default())
}

/// The string in a text result, or the debug output of any other value.
pub fn text(result: SqlResult<Datum>) -> String {
    match result.expect("the call succeeds") {
        Datum::Text(value) => value.to_string(),
        other => format!("{other:?}"),
    }
}
