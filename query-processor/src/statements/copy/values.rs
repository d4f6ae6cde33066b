//! Converts the text of a field to its stored form. The usual spellings of common types need no
//! allocation, and all other text goes through the type's input function.

use encoding::RowWriter;
use functions::input_output::names_an_object;
use types::datetime::{DAY_MICROSECONDS, SECOND_MICROSECONDS, date_from_fields};
use types::io::{InputContext, apply_modifier, parse_integer};
use types::numeric::Numeric;
use types::{Datum, Oid, SqlType, oid};
use uuid::Uuid;

/// The number of decimal digits that always fit in an `i64`.
const DIGITS_MAX: usize = 18;

/// Whether the type's input function needs only an [`InputContext`].
pub fn needs_no_session(type_oid: Oid) -> bool {
    let element = types::builtin::element_of(type_oid).unwrap_or(type_oid);
    type_oid < oid::FIRST_USER_OID
        && !names_an_object(element)
        && !matches!(element, oid::JSONPATH | oid::MONEY)
}

/// The length that a modifier gives to `char` or `varchar`, in characters.
pub fn declared_length(ty: SqlType) -> Option<usize> {
    (ty.modifier >= 0).then(|| (ty.modifier - 4).max(0) as usize)
}

/// Sets a column of `row` to the value of `field`. Returns `None` if the field is invalid.
pub fn store(
    row: &mut RowWriter,
    column: usize,
    ty: SqlType,
    field: &[u8],
    context: &InputContext<'_>,
) -> Option<()> {
    let text = std::str::from_utf8(field).ok().filter(|_| !field.contains(&0))?;
    if store_directly(row, column, ty, text).is_some() {
        return Some(());
    }
    let value = match parse_usual(ty.oid, text) {
        Some(value) => apply_modifier(ty.oid, value, ty.modifier, false),
        None => types::io::input(ty.oid, text, ty.modifier, context),
    };
    row.set(column, &value.ok().filter(encoding::is_decodable)?, ty.oid).ok()
}

/// Stores a value without building a [`Datum`]. Returns `None` if that is not possible.
fn store_directly(row: &mut RowWriter, column: usize, ty: SqlType, text: &str) -> Option<()> {
    let integer = |low: i64, high: i64| parse_integer(text, low, high, "").ok();
    let room = || match declared_length(ty) {
        Some(length) => length.checked_sub(text.chars().count()),
        None => Some(0),
    };
    match ty.oid {
        oid::INT2 => {
            row.set_raw(column, &integer(i16::MIN.into(), i16::MAX.into())?.to_le_bytes()[..2]);
        }
        oid::INT4 => {
            row.set_raw(column, &integer(i32::MIN.into(), i32::MAX.into())?.to_le_bytes()[..4]);
        }
        oid::INT8 => row.set_raw(column, &integer(i64::MIN, i64::MAX)?.to_le_bytes()),
        oid::TEXT => row.set_raw(column, text.as_bytes()),
        oid::VARCHAR if room().is_some() => row.set_raw(column, text.as_bytes()),
        oid::BPCHAR => row.set_padded(column, text.as_bytes(), room()?),
        oid::UUID if text.len() == 36 => {
            row.set_raw(column, Uuid::try_parse(text).ok()?.as_bytes())
        }
        _ => return None,
    }
    Some(())
}

/// Parses the form in which PostgreSQL writes the type by default. Returns `None` for other text.
fn parse_usual(type_oid: Oid, text: &str) -> Option<Datum> {
    let bytes = text.as_bytes();
    match type_oid {
        oid::BOOL if matches!(text, "t" | "true") => Some(Datum::Bool(true)),
        oid::BOOL if matches!(text, "f" | "false") => Some(Datum::Bool(false)),
        oid::NUMERIC => decimal(text).map(Datum::Numeric),
        oid::DATE => date(bytes).map(Datum::Date),
        oid::TIMESTAMP => {
            let (local, rest) = timestamp(bytes)?;
            rest.is_empty().then_some(Datum::Timestamp(local))
        }
        oid::TIMESTAMPTZ => {
            let (local, rest) = timestamp(bytes)?;
            Some(Datum::TimestampTz(local - seconds_east(rest)? * SECOND_MICROSECONDS))
        }
        _ => None,
    }
}

/// The value of at most [`DIGITS_MAX`] digits. No digits give 0.
fn digits(bytes: &[u8]) -> Option<i64> {
    bytes.iter().try_fold(0, |value: i64, byte| {
        byte.is_ascii_digit().then(|| value * 10 + i64::from(byte - b'0'))
    })
}

fn at_most(bytes: &[u8], maximum: i64) -> Option<i64> {
    digits(bytes).filter(|value| *value <= maximum)
}

fn decimal(text: &str) -> Option<Numeric> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if whole.is_empty() || whole.len() + fraction.len() > DIGITS_MAX {
        return None;
    }
    let shifted = digits(whole.as_bytes())? * 10_i64.pow(fraction.len() as u32);
    let mantissa = sign * (shifted + digits(fraction.as_bytes())?);
    Some(Numeric::from_short(mantissa, fraction.len() as u16))
}

/// Parses `YYYY-MM-DD` for the years from 1000 on, which no `DateStyle` reads differently.
fn date(bytes: &[u8]) -> Option<i32> {
    let [b'1'..=b'9', _, _, _, b'-', _, _, b'-', _, _] = bytes else { return None };
    let (year, month, day) = (digits(&bytes[..4])?, digits(&bytes[5..7])?, digits(&bytes[8..])?);
    date_from_fields(year as i32, month as u32, day as u32)
}

/// Parses a date and `HH:MM:SS` with up to six decimals. Also returns the bytes that follow.
fn timestamp(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let (day, rest) = bytes.split_at_checked(10)?;
    let (time, mut rest) = rest.split_at_checked(9)?;
    let [b' ', _, _, b':', _, _, b':', _, _] = time else { return None };
    let minutes = at_most(&time[1..3], 23)? * 60 + at_most(&time[4..6], 59)?;
    let mut microseconds = (minutes * 60 + at_most(&time[7..], 59)?) * SECOND_MICROSECONDS;
    if let [b'.', decimals @ ..] = rest {
        let count = decimals.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if !(1..=6).contains(&count) {
            return None;
        }
        microseconds += digits(&decimals[..count])? * 10_i64.pow(6 - count as u32);
        rest = &decimals[count..];
    }
    Some((i64::from(date(day)?) * DAY_MICROSECONDS + microseconds, rest))
}

/// Parses the offset `±HH` or `±HH:MM`.
fn seconds_east(bytes: &[u8]) -> Option<i64> {
    let minutes = match bytes {
        [b'+' | b'-', _, _] => 0,
        [b'+' | b'-', _, _, b':', _, _] => at_most(&bytes[4..], 59)?,
        _ => return None,
    };
    let seconds = (at_most(&bytes[1..3], 14)? * 60 + minutes) * 60;
    Some(if bytes[0] == b'-' { -seconds } else { seconds })
}

#[cfg(test)]
mod tests {
    use types::formats::{DateOrder, Formats};

    use super::*;

    const TEXTS: &str = "|0|-0|7|-32768|32768|+5| 5 |0x1F|1_0|2147483648|-9223372036854775808|t|true|\
        f|FALSE|tr|1.|.5|-0.00|12.345|-12.355|007.10|1e3|1.2.3|--1|NaN|999999999999999999|\
        99999999999999999.99|abc|abcd|abc  |é€|é€é€|a\0|2020-01-02|2020-02-30|2020-13-01|0099-01-02|\
        1000-01-01|1999-12-31 23:59:59.999999|1999-12-31 23:59:59.5|2020-01-02 24:00:00|\
        2020-01-02 03:04:60|2020-01-02 03:04:05.|2020-01-02 03:04:05.1234567|2020-01-02 03:04:05 BC|\
        2020-01-02 03:04:05+00|2020-01-02 03:04:05.25-03:30|9999-12-31 23:59:59-14|\
        2020-01-02 03:04:05-00:30|2020-01-02 03:04:05+16|A0EEBC99-9c0b-4ef8-bb6d-6bb9bd380a11|\
        a0eebc999-c0b-4ef8-bb6d-6bb9bd380a11|{a0eebc999c0b4ef8bb6d6bb9bd380a11}";

    #[test]
    fn stored_field_equals_the_result_of_the_input_function() {
        let simple = [oid::INT2, oid::INT4, oid::INT8, oid::BOOL, oid::TEXT, oid::UUID, oid::DATE];
        let modified = [
            (oid::FLOAT8, -1),
            (oid::VARCHAR, 7),
            (oid::BPCHAR, 7),
            (oid::NUMERIC, (5 << 16 | 2) + 4),
            (oid::TIMESTAMP, 0),
            (oid::TIMESTAMPTZ, 1),
        ];
        let unmodified = simple.into_iter().chain(modified.map(|(type_oid, _)| type_oid));
        let all: Vec<_> = unmodified.map(|type_oid| (type_oid, -1)).chain(modified).collect();
        let bytes = |row: &RowWriter| {
            let mut bytes = Vec::new();
            row.write(&mut bytes).expect("written");
            bytes
        };
        for date_order in
            [DateOrder::MonthDayYear, DateOrder::DayMonthYear, DateOrder::YearMonthDay]
        {
            let formats = Formats { date_order, ..Formats::default() };
            let context = InputContext { formats: &formats, now: 0 };
            for &(type_oid, modifier) in &all {
                for text in TEXTS.split('|') {
                    let (mut row, ty) =
                        (RowWriter::new(1), SqlType::with_modifier(type_oid, modifier));
                    let stored = store(&mut row, 0, ty, text.as_bytes(), &context);
                    let stored = stored.map(|()| bytes(&row));
                    let expected = types::io::input(type_oid, text, modifier, &context).ok();
                    let expected = expected.map(|value| {
                        row.set(0, &value, type_oid).expect("the type fits");
                        bytes(&row)
                    });
                    assert_eq!(stored, expected, "{text:?} as {type_oid}({modifier})");
                }
            }
        }
    }
}
