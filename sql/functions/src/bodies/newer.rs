//! The small functions that PostgreSQL 17 and 18 have added.

use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use icu_casemap::CaseMapper;
use icu_properties::CodePointMapData;
use icu_properties::props::GeneralCategory;
use limits::Checked;
use types::datetime::{self, Zone};
use types::numeric::Numeric;
use types::{Array, Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::bodies::arguments::{
    array, bytes, float8, integer, invalid_parameter, numeric, scalar_functions, text, wrong_kind,
};
use crate::bodies::arithmetic::{float_overflow, float_underflow};
use crate::context::{EvalContext, TypeLayout};

/// The microseconds from 1970 to 2000, and from the start of the Gregorian calendar to 2000.
const UNIX_EPOCH: i64 = 946_684_800_000_000;
const GREGORIAN_EPOCH: i64 = 13_165_977_600_000_000;

scalar_functions! {
    to_bin(a) => Datum::text(format!("{:b}", twos_complement(&a[0])?));
    to_oct(a) => Datum::text(format!("{:o}", twos_complement(&a[0])?));
    crc32(a) => Datum::Int8(crc32fast::hash(bytes(a, 0)?).into());
    crc32c(a) => Datum::Int8(crc32c::crc32c(bytes(a, 0)?).into());
    reverse_bytes(a) => Datum::Bytea(bytes(a, 0)?.iter().rev().copied().collect());
    gamma(a) => checked_gamma(float8(a, 0)?)?;
    lgamma(a) => {
        let (argument, result) = (float8(a, 0)?, libm::lgamma(float8(a, 0)?));
        if result.is_infinite() && argument.is_finite() {
            return Err(float_overflow());
        }
        Datum::Float8(result)
    };
    unicode_version(_arguments) => Datum::text(types::unicode::VERSION);
    unicode_assigned(a) => {
        let categories = CodePointMapData::<GeneralCategory>::new();
        let mut characters = text(a, 0)?.chars().checked();
        Datum::Bool(characters.all(|one| categories.get(one) != GeneralCategory::Unassigned))
    };
    uuid_extract_version(a) => uuid_parts(&a[0]).map_or(Datum::Null, |one| Datum::Int2(one.0));
    uuid_extract_timestamp(a) => match uuid_parts(&a[0]) {
        Some((1, high)) => {
            let ticks = (high & 0xFFF) << 48 | (high >> 16 & 0xFFFF) << 32 | high >> 32;
            Datum::TimestampTz((ticks / 10) as i64 - GREGORIAN_EPOCH)
        }
        Some((7, high)) => Datum::TimestampTz((high >> 16) as i64 * 1_000 - UNIX_EPOCH),
        _ => Datum::Null,
    };
    array_reverse(a) => rearranged(array(a, 0)?, |slices| slices.reverse());
}

fn twos_complement(value: &Datum) -> SqlResult<u64> {
    match value {
        Datum::Int4(value) => Ok(value.cast_unsigned().into()),
        value => integer(value).map(i64::cast_unsigned),
    }
}

fn checked_gamma(argument: f64) -> SqlResult<Datum> {
    let result = libm::tgamma(argument);
    match result {
        _ if argument.is_nan() || argument == f64::INFINITY => Ok(Datum::Float8(argument)),
        _ if !result.is_finite() => Err(float_overflow()),
        0.0 => Err(float_underflow()),
        _ => Ok(Datum::Float8(result)),
    }
}

/// The version and the first 64 bits of a UUID of the standard variant.
fn uuid_parts(value: &Datum) -> Option<(i16, u64)> {
    let Datum::Uuid(value) = value else { return None };
    let is_standard = value.get_variant() == uuid::Variant::RFC4122;
    is_standard.then(|| (value.get_version_num() as i16, value.as_u64_pair().0))
}

/// A new UUID of version 7, whose time is moved by the interval `shift`. The 12 bits after the
/// milliseconds count quarters of a microsecond. No two calls in a process use the same quarter, so
/// the values ascend even if the clock stands still or is set back.
pub(crate) fn ascending_uuid(
    context: &dyn EvalContext,
    shift: Option<&Datum>,
) -> SqlResult<uuid::Uuid> {
    const TICKS_PER_MICROSECOND: i64 = 4;
    static NEXT_TICK: AtomicI64 = AtomicI64::new(i64::MIN);
    NEXT_TICK.fetch_max(context.clock_time() * TICKS_PER_MICROSECOND, Relaxed);
    let tick = NEXT_TICK.fetch_add(1, Relaxed);
    let mut time = tick.div_euclid(TICKS_PER_MICROSECOND);
    if let Some(Datum::Interval(shift)) = shift {
        time = datetime::timestamptz_plus_interval(time, shift, &Zone::of(context.formats()))?;
    }
    let milliseconds = u64::try_from(time.saturating_add(UNIX_EPOCH).div_euclid(1_000))
        .ok()
        .filter(|value| value >> 48 == 0)
        .ok_or_else(|| SqlError::new("22008", "timestamp out of range for UUID version 7"))?;
    let fraction =
        time.rem_euclid(1_000) * TICKS_PER_MICROSECOND + tick.rem_euclid(TICKS_PER_MICROSECOND);
    let (version, variant, random) = (7 << 12, 0b10 << 62, rand::random::<u64>() >> 2);
    Ok(uuid::Uuid::from_u64_pair(
        (milliseconds << 16) | version | fraction as u64,
        variant | random,
    ))
}

/// `value AT LOCAL`.
pub(crate) fn at_local(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let zone = Zone::of(context.formats());
    match &arguments[0] {
        Datum::Timestamp(at) => {
            datetime::timestamp_to_timestamptz(*at, &zone).map(Datum::TimestampTz)
        }
        Datum::TimestampTz(at) => {
            datetime::timestamptz_to_timestamp(*at, &zone).map(Datum::Timestamp)
        }
        Datum::TimeTz(at, west) => {
            let (at, west) =
                datetime::timetz_at_zone(*at, *west, &zone, context.transaction_time());
            Ok(Datum::TimeTz(at, west))
        }
        other => Err(wrong_kind("timestamp", other)),
    }
}

pub(crate) fn casefold(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (value, mapper) = (text(arguments, 0)?, CaseMapper::new());
    Ok(Datum::text(match context.is_ascii_locale() {
        true => value.to_ascii_lowercase(),
        false => value.chars().checked().map(|one| mapper.simple_fold(one)).collect(),
    }))
}

pub(crate) fn pg_basetype(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let mut ty = integer(&arguments[0])? as Oid;
    while let Some(TypeLayout::Domain { base, .. }) = context.type_layout(ty) {
        ty = base;
    }
    Ok(context.object_name(oid::REGTYPE, ty).map_or(Datum::Null, |_| Datum::Oid(ty)))
}

/// Reorders the slices of an array along its first dimension.
fn rearranged(value: &Array, reorder: impl FnOnce(&mut Vec<&[Datum]>)) -> Datum {
    let length = value.dimensions.first().map_or(1, |first| first.length.max(1) as usize);
    let mut slices = value.elements.chunks((value.elements.len() / length).max(1)).collect();
    reorder(&mut slices);
    let (element, dimensions) = (value.element, value.dimensions.clone());
    Datum::Array(Arc::new(Array { element, dimensions, elements: slices.concat() }))
}

/// `array_sort(array [, descending [, nulls_first]])`.
pub(crate) fn array_sort(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = array(arguments, 0)?;
    let is_unordered = matches!(value.element, oid::JSON | oid::XML | oid::JSONPATH)
        || types::geometry::is_geometric(value.element);
    if is_unordered && value.elements.len() > 1 {
        let name = types::builtin::type_name(value.element);
        let message = format!("could not identify a comparison function for type {name}");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let flag = |at: usize| arguments.get(at).map(|flag| matches!(flag, Datum::Bool(true)));
    let descending = flag(1).unwrap_or(false);
    // A slice of several dimensions is not NULL itself, and sorts as an array does.
    let nulls_first = flag(2).filter(|_| value.dimensions.len() == 1).unwrap_or(descending);
    let order = |(left, right): (&Datum, &Datum)| {
        limits::check();
        let (order, is_reversed) = match (left.is_null(), right.is_null()) {
            (false, false) => (types::compare::compare_as(value.element, left, right), descending),
            (left, right) => (left.cmp(&right), nulls_first),
        };
        if is_reversed { order.reverse() } else { order }
    };
    Ok(rearranged(value, |slices| {
        slices.sort_by(|left, right| {
            let mut orders = left.iter().zip(right.iter()).map(order);
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
    }))
}

fn reversed_bounds() -> SqlError {
    invalid_parameter("lower bound must be less than or equal to upper bound")
}

/// A uniformly distributed number from 0 to `most`.
fn random_up_to(context: &dyn EvalContext, most: u64) -> u64 {
    let draw = u128::from(context.random()) << 64 | u128::from(context.random());
    (draw % (u128::from(most) + 1)) as u64
}

pub(crate) fn random_integer(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (least, most) = (integer(&arguments[0])?, integer(&arguments[1])?);
    if least > most {
        return Err(reversed_bounds());
    }
    let value = least.wrapping_add_unsigned(random_up_to(context, most.abs_diff(least)));
    Ok(if let Datum::Int4(_) = arguments[0] {
        Datum::Int4(value as i32)
    } else {
        Datum::Int8(value)
    })
}

pub(crate) fn random_numeric(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (least, most) = (numeric(arguments, 0)?, numeric(arguments, 1)?);
    for (which, bound) in [("lower", &least), ("upper", &most)] {
        if !bound.is_finite() {
            let what = if bound.is_nan() { "NaN" } else { "infinity" };
            return Err(invalid_parameter(format!("{which} bound cannot be {what}")));
        }
    }
    let width = most.sub(&least)?;
    if width.signum() < 0 {
        return Err(reversed_bounds());
    }
    // Draw digits in the places of the width's digits until the number is not above it. At least half
    // of the draws succeed, because the first significant digit is at most the width's.
    let pattern = width.to_string();
    loop {
        context.check_interrupts()?;
        let mut is_significant = false;
        let digits = pattern.chars().map(|place| match place.to_digit(10) {
            Some(own) if own > 0 || is_significant => {
                let most = if std::mem::replace(&mut is_significant, true) { 9 } else { own };
                char::from(b'0' + random_up_to(context, most.into()) as u8)
            }
            _ => place,
        });
        let offset = Numeric::parse(&digits.collect::<String>())?;
        if offset <= width {
            return least.add(&offset).map(Datum::Numeric);
        }
    }
}
