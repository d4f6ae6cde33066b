//! PostgreSQL's type I/O, comparison and aggregate transition functions. Users can call them, or
//! use them to define operators and aggregates.

use std::cmp::Ordering;

use types::compare::compare;
use types::snapshot::Snapshot;
use types::{Array, Datum, Oid, Row, SqlError, SqlResult, oid, sqlstate};

use super::arguments::{
    array, boolean, float, integer, invalid_parameter, out_of_range, scalar_functions, text,
    wrong_kind,
};
use super::arithmetic::float_overflow;
use crate::context::EvalContext;
use crate::input_output;

pub(crate) fn input(
    context: &dyn EvalContext,
    arguments: &[Datum],
    _: &[Oid],
    result: Oid,
) -> SqlResult<Datum> {
    let modifier = arguments.get(2).map_or(Ok(-1), integer)?;
    input_output::input(context, result, text(arguments, 0)?, modifier as i32)
}

pub(crate) fn output(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    input_output::output(context, types[0], &arguments[0]).map(Datum::text)
}

pub(crate) fn send(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let labelled = input_output::sendable(context, types[0], &arguments[0])?;
    let mut bytes = Default::default();
    types::io::send(
        types[0],
        labelled.as_ref().unwrap_or(&arguments[0]),
        context.formats(),
        &mut bytes,
    )?;
    Ok(Datum::Bytea(bytes[..].into()))
}

/// Orders two records so that only identical ones are equal. Fields whose values compare equal are
/// ordered by their encoded bytes, so `1.0` differs from `1.00`.
fn compare_images(arguments: &[Datum]) -> SqlResult<Ordering> {
    let [Datum::Record(left), Datum::Record(right)] = arguments else {
        return Err(wrong_kind("record", &arguments[0]));
    };
    let mismatch = |message| Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    let image = |value: &Datum| {
        let mut bytes = Vec::new();
        encoding::spill::write_datum(value, &mut bytes);
        bytes
    };
    for (((left_type, left), (right_type, right)), column) in left.iter().zip(right.iter()).zip(1..)
    {
        if left_type != right_type && *left_type.max(right_type) < oid::FIRST_RECORD_SHAPE {
            let [left, right] = [*left_type, *right_type].map(types::builtin::type_name);
            return mismatch(format!(
                "cannot compare dissimilar column types {left} and {right} at record column {column}"
            ));
        }
        let order = match (integer(left), integer(right)) {
            (Ok(left), Ok(right)) => (left as u64).cmp(&(right as u64)),
            _ => compare(left, right).then_with(|| image(left).cmp(&image(right))),
        };
        if order.is_ne() {
            return Ok(order);
        }
    }
    if left.len() != right.len() {
        return mismatch(
            "cannot compare record types with different numbers of columns".to_owned(),
        );
    }
    Ok(Ordering::Equal)
}

scalar_functions! {
    eq(a) => Datum::Bool(compare(&a[0], &a[1]).is_eq());
    ne(a) => Datum::Bool(compare(&a[0], &a[1]).is_ne());
    lt(a) => Datum::Bool(compare(&a[0], &a[1]).is_lt());
    le(a) => Datum::Bool(compare(&a[0], &a[1]).is_le());
    gt(a) => Datum::Bool(compare(&a[0], &a[1]).is_gt());
    ge(a) => Datum::Bool(compare(&a[0], &a[1]).is_ge());
    cmp(a) => Datum::Int4(compare(&a[0], &a[1]) as i32);
    image_eq(a) => Datum::Bool(compare_images(a)?.is_eq());
    image_ne(a) => Datum::Bool(compare_images(a)?.is_ne());
    image_lt(a) => Datum::Bool(compare_images(a)?.is_lt());
    image_le(a) => Datum::Bool(compare_images(a)?.is_le());
    image_gt(a) => Datum::Bool(compare_images(a)?.is_gt());
    image_ge(a) => Datum::Bool(compare_images(a)?.is_ge());
    both(a) => Datum::Bool(boolean(a, 0)? && boolean(a, 1)?);
    either(a) => Datum::Bool(boolean(a, 0)? || boolean(a, 1)?);
    integer_sum(a) => match a {
        [sum, Datum::Null] => sum.clone(),
        [Datum::Null, first] => Datum::Int8(integer(first)?),
        _ => {
            let sum = integer(&a[0])?.checked_add(integer(&a[1])?);
            Datum::Int8(sum.ok_or_else(|| out_of_range("bigint"))?)
        }
    };
    float_accum(a) => merged(moments(a, 0)?, [1.0, float(&a[1])?, float(&a[1])? * 0.0 + 0.0])?;
    float_combine(a) => merged::<3>(moments(a, 0)?, moments(a, 1)?)?;
    regr_accum(a) => merged(moments(a, 0)?, [1.0, float(&a[2])?, 0.0, float(&a[1])?, 0.0, 0.0])?;
    regr_combine(a) => merged::<6>(moments(a, 0)?, moments(a, 1)?)?;
    float_avg(a) => match moments::<3>(a, 0)? {
        [0.0, ..] => Datum::Null,
        [count, sum, _] => Datum::Float8(sum / count),
    };
    txid_xmin(a) => Datum::Int8(Snapshot::parse(text(a, 0)?)?.xmin as i64);
    txid_xmax(a) => Datum::Int8(Snapshot::parse(text(a, 0)?)?.xmax as i64);
    snapshot_xmin(a) => Datum::Unsigned(Snapshot::parse(text(a, 0)?)?.xmin);
    snapshot_xmax(a) => Datum::Unsigned(Snapshot::parse(text(a, 0)?)?.xmax);
    visible_in_snapshot(a) => Datum::Bool(Snapshot::parse(text(a, 1)?)?.sees(match &a[0] {
        Datum::Unsigned(id) => *id,
        other => integer(other)? as u64,
    }));
}

/// Reads the `float8[]` state of a statistical aggregate. The array holds the row count, then each
/// variable's sum and sum of squared deviations, then the sum of the products of deviations.
fn moments<const N: usize>(arguments: &[Datum], position: usize) -> SqlResult<[f64; N]> {
    let values: Option<Vec<f64>> =
        array(arguments, position)?.elements.iter().map(|value| float(value).ok()).collect();
    values
        .and_then(|values| values.try_into().ok())
        .ok_or_else(|| invalid_parameter(format!("expected {N}-element float8 array")))
}

/// Merges two aggregate states with the pairwise formula of Chan, Golub and LeVeque.
fn merged<const N: usize>(left: [f64; N], right: [f64; N]) -> SqlResult<Datum> {
    let mut sums: Vec<f64> = left.iter().zip(right).map(|(left, right)| left + right).collect();
    let (weight, count) = (left[0] * right[0], sums[0]);
    let gap = |sum: usize| left[sum] / left[0] - right[sum] / right[0];
    for (target, x, y) in [(2, 1, 1), (4, 3, 3), (5, 1, 3)] {
        if target < N && weight != 0.0 {
            sums[target] += weight * gap(x) * gap(y) / count;
        }
    }
    if sums.iter().any(|sum| sum.is_infinite())
        && left.iter().chain(&right).all(|value| value.is_finite())
    {
        return Err(float_overflow());
    }
    Ok(Datum::Array(
        Array::from_elements(oid::FLOAT8, sums.into_iter().map(Datum::Float8).collect()).into(),
    ))
}

type Emit<'a> = &'a mut dyn FnMut(Row) -> SqlResult<bool>;

pub(crate) fn txid_xip(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let running = Snapshot::parse(text(arguments, 0)?)?.running.into_iter();
    super::json_values::rows(context, running.map(|id| Ok(vec![Datum::Int8(id as i64)])), emit)
}

pub(crate) fn snapshot_xip(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let running = Snapshot::parse(text(arguments, 0)?)?.running.into_iter();
    super::json_values::rows(context, running.map(|id| Ok(vec![Datum::Unsigned(id)])), emit)
}
