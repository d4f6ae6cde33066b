//! Subscript limits of the functions that build arrays. The expected results are PostgreSQL 16's.

use functions::context::NoSession;
use functions::{invoke, tables};
use types::{Array, ArrayDimension, Datum, Oid, SqlResult, oid};

const MAX: i32 = i32::MAX;

/// Calls the overload of `name` that takes this many arguments.
fn call(name: &str, arguments: &[Datum], types: &[Oid], result: Oid) -> SqlResult<Datum> {
    let mut overloads = tables::functions_named(name).iter();
    let function = overloads.find(|one| one.arguments.len() == types.len()).expect(name);
    invoke(function, arguments, types, result, &NoSession::default())
}

/// An integer array with these (lower bound, length) pairs.
fn integers(bounds: &[(i32, i32)]) -> Datum {
    let dimensions =
        bounds.iter().map(|&(lower, length)| ArrayDimension { length, lower }).collect();
    let count: i32 = bounds.iter().map(|bound| bound.1).product();
    let elements = (0..count).map(Datum::Int4).collect();
    Datum::Array(Array { element: oid::INT4, dimensions, elements }.into())
}

/// The bounds of the result as `array_dims` prints them, or the error's SQLSTATE and message.
fn outcome(result: SqlResult<Datum>) -> String {
    match result.and_then(|array| call("array_dims", &[array], &[oid::INT4_ARRAY], oid::TEXT)) {
        Ok(Datum::Text(bounds)) => bounds.to_string(),
        Ok(other) => format!("{other:?}"),
        Err(error) => format!("{} {}", error.sqlstate(), error.message()),
    }
}

fn too_large(lower: i32) -> String {
    format!("54000 array lower bound is too large: {lower}")
}

#[test]
fn array_append_rejects_subscript_overflow() {
    let append = |lower, length| {
        let arguments = [integers(&[(lower, length)]), Datum::Int4(2)];
        let types = [oid::INT4_ARRAY, oid::INT4];
        outcome(call("array_append", &arguments, &types, oid::INT4_ARRAY))
    };
    assert_eq!(append(MAX - 2, 1), "[2147483645:2147483646]");
    assert_eq!(append(MAX - 1, 1), too_large(MAX - 1));
    assert_eq!(append(MAX - 1, 2), "22003 integer out of range");
}

#[test]
fn array_prepend_rejects_subscript_overflow() {
    let prepend = |lower, length| {
        let arguments = [Datum::Int4(2), integers(&[(lower, length)])];
        let types = [oid::INT4, oid::INT4_ARRAY];
        outcome(call("array_prepend", &arguments, &types, oid::INT4_ARRAY))
    };
    assert_eq!(prepend(MAX - 1, 1), "[2147483646:2147483647]");
    assert_eq!(prepend(MAX - 1, 2), "54000 array size exceeds the maximum allowed (134217727)");
    assert_eq!(prepend(i32::MIN + 1, 1), "[-2147483647:-2147483646]");
    assert_eq!(prepend(i32::MIN, 1), "22003 integer out of range");
}

#[test]
fn array_cat_rejects_subscript_overflow() {
    let concatenate = |left: &[(i32, i32)], right: &[(i32, i32)]| {
        let arguments = [integers(left), integers(right)];
        outcome(call("array_cat", &arguments, &[oid::INT4_ARRAY; 2], oid::INT4_ARRAY))
    };
    assert_eq!(concatenate(&[(MAX - 2, 1)], &[(1, 1)]), "[2147483645:2147483646]");
    assert_eq!(concatenate(&[(1, 1)], &[(MAX - 1, 1)]), "[1:2]");
    assert_eq!(concatenate(&[(MAX - 1, 1)], &[(1, 2)]), too_large(MAX - 1));
    assert_eq!(concatenate(&[(MAX - 1, 1), (1, 1)], &[(1, 1)]), too_large(MAX - 1));
    assert_eq!(concatenate(&[(1, 1)], &[(MAX - 1, 1), (1, 1)]), too_large(MAX - 1));
}

#[test]
fn array_fill_rejects_subscript_overflow() {
    let list =
        |value: i32| Datum::Array(Array::from_elements(oid::INT4, vec![Datum::Int4(value)]).into());
    let fill = |lower, length| {
        let arguments = [Datum::Int4(2), list(length), list(lower)];
        let types = [oid::INT4, oid::INT4_ARRAY, oid::INT4_ARRAY];
        outcome(call("array_fill", &arguments, &types, oid::INT4_ARRAY))
    };
    assert_eq!(fill(MAX - 1, 1), "[2147483646:2147483646]");
    assert_eq!(fill(MAX - 1, 2), too_large(MAX - 1));
}
