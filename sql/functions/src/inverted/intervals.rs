//! Entries of inverted indexes that are searched by key range: those of scalars, ranges and network
//! addresses.
//!
//! A range is mapped to a closed interval of 64-bit integers. Its entry consists of its *level*,
//! which is the number of hexadecimal digits in the interval's length, followed by the interval's
//! start. An interval of level `l` is shorter than 16^l, so it can overlap `[a, b]` only if it
//! starts in `(a − 16^l, b]`. A search for overlaps therefore reads one key range for each of the
//! 17 levels.

use encoding::{KeyColumn, key};
use types::range::Range;
use types::{Datum, Oid, SqlResult};

use super::{CUT_ENTRY_BYTES, EntryQuery};

const LEVEL_BITS: u32 = 4;
/// The index entry of an empty range value.
const EMPTY: u8 = 0xFF;
/// The tag byte that starts the index entry of a scalar value.
const SCALAR: u8 = 1;

/// Maps a value monotonically to a 64-bit position; `None` for types without such a mapping.
fn position(value: &Datum) -> Option<u64> {
    let signed = |number: i64| number.cast_unsigned() ^ (1 << 63);
    let float = |number: f64| match (number + 0.0).to_bits() {
        _ if number.is_nan() => u64::MAX,
        bits if bits >> 63 == 0 => bits | (1 << 63),
        bits => !bits,
    };
    Some(match value {
        Datum::Int2(number) => signed(i64::from(*number)),
        Datum::Int4(number) | Datum::Date(number) => signed(i64::from(*number)),
        Datum::Int8(number)
        | Datum::Money(number)
        | Datum::Time(number)
        | Datum::Timestamp(number)
        | Datum::TimestampTz(number) => signed(*number),
        Datum::Float4(number) | Datum::Enum(number) => float(f64::from(*number)),
        Datum::Float8(number) => float(*number),
        Datum::Numeric(number) => float(number.to_string().parse().ok()?),
        _ => return None,
    })
}

pub(super) fn scalar_entry(value: &Datum, type_oid: Oid) -> SqlResult<Vec<u8>> {
    let mut entry = vec![SCALAR];
    match position(value) {
        Some(position) => entry.extend(position.to_be_bytes()),
        None => key::encode_column(value, &KeyColumn::ascending(type_oid), &mut entry)?,
    }
    entry.truncate(CUT_ENTRY_BYTES);
    Ok(entry)
}

/// The index search for a comparison with the scalar whose index entry is `entry`. Different values
/// can share an entry, so even `<` and `>` include `entry` itself.
pub(super) fn scalar_query(operator: &str, entry: Vec<u8>) -> EntryQuery {
    match operator {
        "=" => EntryQuery::Entry(entry),
        "<" | "<=" => EntryQuery::Between(vec![SCALAR], entry),
        ">" | ">=" => EntryQuery::Between(entry, vec![SCALAR + 1]),
        _ => EntryQuery::All,
    }
}

/// The closed interval of 64-bit positions that a range, multirange, network or single value maps
/// to in the index. Returns `None` for an empty value.
fn interval(value: &Datum) -> Option<(u64, u64)> {
    let between = |low: Option<&Datum>, high: Option<&Datum>| {
        (low.and_then(position).unwrap_or(0), high.and_then(position).unwrap_or(u64::MAX))
    };
    let hull = |first: &Range, last: &Range| {
        between(first.lower.value.as_ref(), last.upper.value.as_ref())
    };
    match value {
        Datum::Range(range) => (!range.is_empty).then(|| hull(range, range)),
        Datum::Multirange(multi) => Some(hull(multi.ranges.first()?, multi.ranges.last()?)),
        Datum::Inet(network) => {
            let address = (u128::from_be_bytes(network.address) >> 64) as u64;
            let hosts = u64::MAX.checked_shr(network.bits.into()).unwrap_or(0);
            Some((address & !hosts, address | hosts))
        }
        point => Some(between(Some(point), Some(point))),
    }
}

fn at_level(level: u32, start: u64) -> Vec<u8> {
    [&[level as u8][..], &start.to_be_bytes()].concat()
}

pub(super) fn entry(value: &Datum) -> Vec<u8> {
    let Some((start, end)) = interval(value) else { return vec![EMPTY] };
    let length_bits = u64::BITS - end.saturating_sub(start).leading_zeros();
    at_level(length_bits.div_ceil(LEVEL_BITS), start)
}

/// Translates a range or network operator into a search of the index entries. The search looks for
/// overlapping intervals: unless a range is empty, every supported operator can be true only if its
/// operands overlap as closed intervals.
pub(super) fn query(operator: &str, argument: &Datum) -> EntryQuery {
    let empty = EntryQuery::Entry(vec![EMPTY]);
    match (operator, interval(argument)) {
        ("=", _) => EntryQuery::Entry(entry(argument)),
        ("@>", None) => EntryQuery::All,
        (_, None) => empty,
        (_, Some((start, end))) => {
            let levels = (0..=u64::BITS / LEVEL_BITS).map(|level| {
                let longest = !u64::MAX.checked_shl(level * LEVEL_BITS).unwrap_or(0);
                let earliest = start.saturating_sub(longest);
                EntryQuery::Between(at_level(level, earliest), at_level(level, end))
            });
            EntryQuery::Or(levels.chain((operator == "<@").then_some(empty)).collect())
        }
    }
}
