//! The extension intarray: set operations, sorting and searching on arrays of integers. All
//! functions read an array of several dimensions as the list of its elements.

use std::collections::BTreeSet;
use std::sync::Arc;

use limits::Checked;
use types::{Array, Datum, SqlError, SqlResult, oid, query_int, sqlstate};

use crate::bodies::arguments::{
    array, int4, int4_result, invalid_parameter, scalar_functions, text, wrong_kind,
};
use crate::context::EvalContext;

fn list(arguments: &[Datum], position: usize) -> SqlResult<Vec<i32>> {
    let element = |value: &Datum| match value {
        Datum::Int4(value) => Ok(*value),
        Datum::Null => {
            Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
        }
        other => Err(wrong_kind("integer", other)),
    };
    array(arguments, position)?.elements.iter().checked().map(element).collect()
}

fn set(arguments: &[Datum], position: usize) -> SqlResult<BTreeSet<i32>> {
    list(arguments, position).map(BTreeSet::from_iter)
}

fn sorted(arguments: &[Datum], position: usize) -> SqlResult<Vec<i32>> {
    let mut values = list(arguments, position)?;
    values.sort_unstable();
    Ok(values)
}

fn from_values(values: impl IntoIterator<Item = i32>) -> Datum {
    let elements = values.into_iter().map(Datum::Int4).collect();
    Datum::Array(Arc::new(Array::from_elements(oid::INT4, elements)))
}

/// Builds an array of `values`. It has the bounds of `original` if the length is unchanged, and
/// otherwise keeps only the first lower bound.
fn with_bounds_of(original: &Array, values: Vec<i32>) -> Datum {
    let mut result = Array::from_elements(oid::INT4, values.into_iter().map(Datum::Int4).collect());
    if result.elements.len() == original.elements.len() {
        result.dimensions.clone_from(&original.dimensions);
    } else if let Some((new, old)) = result.dimensions.first_mut().zip(original.dimensions.first())
    {
        new.lower = old.lower;
    }
    Datum::Array(Arc::new(result))
}

fn sort_in_order(arguments: &[Datum], is_descending: bool) -> SqlResult<Datum> {
    let mut values = sorted(arguments, 0)?;
    if is_descending {
        values.reverse();
    }
    Ok(with_bounds_of(array(arguments, 0)?, values))
}

fn satisfies(values: &[i32], query: &str) -> SqlResult<Datum> {
    Ok(Datum::Bool(query_int::parse(query)?.holds(&|value| values.binary_search(value).is_ok())))
}

scalar_functions! {
    matches_query(arguments) => satisfies(&sorted(arguments, 0)?, text(arguments, 1)?)?;
    query_matches(arguments) => satisfies(&sorted(arguments, 1)?, text(arguments, 0)?)?;
    contains(arguments) => Datum::Bool(set(arguments, 0)?.is_superset(&set(arguments, 1)?));
    contained(arguments) => Datum::Bool(set(arguments, 0)?.is_subset(&set(arguments, 1)?));
    overlap(arguments) => Datum::Bool(!set(arguments, 0)?.is_disjoint(&set(arguments, 1)?));
    same(arguments) => Datum::Bool(sorted(arguments, 0)? == sorted(arguments, 1)?);
    different(arguments) => Datum::Bool(sorted(arguments, 0)? != sorted(arguments, 1)?);
    set_union(arguments) => from_values(&set(arguments, 0)? | &set(arguments, 1)?);
    intersection(arguments) => from_values(&set(arguments, 0)? & &set(arguments, 1)?);
    subtract(arguments) => from_values(&set(arguments, 0)? - &set(arguments, 1)?);
    union_element(arguments) =>
        from_values(&set(arguments, 0)? | &BTreeSet::from([int4(arguments, 1)?]));
    push_element(arguments) =>
        from_values(list(arguments, 0)?.into_iter().chain([int4(arguments, 1)?]));
    push_array(arguments) =>
        from_values(list(arguments, 0)?.into_iter().chain(list(arguments, 1)?));
    intset(arguments) => from_values([int4(arguments, 0)?]);
    sort_asc(arguments) => sort_in_order(arguments, false)?;
    sort_desc(arguments) => sort_in_order(arguments, true)?;
}

pub(crate) fn icount(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    int4_result(array(arguments, 0)?.elements.len())
}

pub(crate) fn sort(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    // PostgreSQL does not check the direction of an array that needs no sorting.
    let is_trivial = array(arguments, 0)?.elements.len() < 2;
    match text(arguments, 1)?.to_ascii_lowercase().as_str() {
        "desc" => sort_in_order(arguments, true),
        order if order == "asc" || is_trivial => sort_in_order(arguments, false),
        _ => Err(invalid_parameter("second parameter must be \"ASC\" or \"DESC\"")),
    }
}

/// Removes adjacent duplicates.
pub(crate) fn uniq(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let mut values = list(arguments, 0)?;
    values.dedup();
    Ok(with_bounds_of(array(arguments, 0)?, values))
}

/// The position of the first match, counted from 1, or 0 if there is none.
pub(crate) fn idx(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let wanted = int4(arguments, 1)?;
    let found = list(arguments, 0)?.into_iter().position(|value| value == wanted);
    int4_result(found.map_or(0, |position| position + 1))
}

pub(crate) fn delete_element(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (mut values, unwanted) = (list(arguments, 0)?, int4(arguments, 1)?);
    values.retain(|value| *value != unwanted);
    Ok(with_bounds_of(array(arguments, 0)?, values))
}

/// `subarray(array, start [, length])`. A negative start counts from the end. A negative length is
/// the number of elements to leave off the end, and a length of 0 takes all remaining elements.
pub(crate) fn subarray(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let values = list(arguments, 0)?;
    let count = values.len() as i64;
    let start = match i64::from(int4(arguments, 1)?) {
        negative @ ..0 => count + negative,
        start => (start - 1).max(0),
    };
    let length = if arguments.len() > 2 { i64::from(int4(arguments, 2)?) } else { 0 };
    let end = if length > 0 { start + length } else { count + length };
    let range = start.max(0) as usize..end.clamp(0, count) as usize;
    Ok(from_values(values.get(range).unwrap_or_default().iter().copied()))
}
