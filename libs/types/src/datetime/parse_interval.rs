//! Parses intervals in PostgreSQL's format, the SQL standard's format and ISO 8601.

use super::calendar::interval_out_of_range;
use super::tokens::{Failure, Token, clock, fraction, leading, tokens};
use super::units::Unit;
use super::{
    DAY_MICROSECONDS, HOUR_MICROSECONDS, MINUTE_MICROSECONDS, SECOND_MICROSECONDS,
    apply_interval_modifier,
};
use crate::formats::IntervalFormat;
use crate::{Interval, SqlError, SqlResult, sqlstate};

const MAX_LENGTH: usize = 1_000;
/// Each field of an `interval` and its bit position in the type modifier, from seconds to years.
const FIELD_BITS: [(i32, Unit); 6] = [
    (12, Unit::Second),
    (11, Unit::Minute),
    (10, Unit::Hour),
    (3, Unit::Day),
    (1, Unit::Month),
    (2, Unit::Year),
];
const MINUTE_TO_SECOND: i32 = 1 << 11 | 1 << 12;
const SECONDS: [Unit; 3] = [Unit::Second, Unit::Millisecond, Unit::Microsecond];

#[derive(Default)]
struct Sum {
    years: i32,
    months: i32,
    days: i32,
    microseconds: i64,
    /// A bit set of the units, such as days or hours, that the input has specified so far.
    seen: u32,
}

fn increase<T: Copy + Into<i128> + TryFrom<i128>>(field: &mut T, by: i128) -> Result<(), Failure> {
    T::try_from(by).map_err(|_| Failure::Field)?;
    *field = T::try_from((*field).into() + by).map_err(|_| Failure::Field)?;
    Ok(())
}

impl Sum {
    fn note(&mut self, units: &[Unit]) -> Result<(), Failure> {
        let bits = units.iter().fold(0, |bits, unit| bits | 1 << *unit as u32);
        let is_repeated = self.seen & bits != 0;
        self.seen |= bits;
        if is_repeated { Err(Failure::Syntax) } else { Ok(()) }
    }

    /// Adds `whole + fraction` of `unit`. The fraction carries into the smaller fields.
    fn add(&mut self, whole: i64, fraction: f64, unit: Unit) -> Result<(), Failure> {
        let (field, scale) = match unit {
            Unit::Millennium => (Unit::Year, 1000),
            Unit::Century => (Unit::Year, 100),
            Unit::Decade => (Unit::Year, 10),
            Unit::Week => (Unit::Day, 7),
            Unit::Hour => (Unit::Microsecond, HOUR_MICROSECONDS),
            Unit::Minute => (Unit::Microsecond, MINUTE_MICROSECONDS),
            Unit::Second => (Unit::Microsecond, SECOND_MICROSECONDS),
            Unit::Millisecond => (Unit::Microsecond, 1000),
            other => (other, 1),
        };
        let (whole, fraction) = (i128::from(whole) * i128::from(scale), fraction * scale as f64);
        match field {
            Unit::Year => {
                increase(&mut self.years, whole)?;
                increase(&mut self.months, (fraction * 12.0).round_ties_even() as i128)
            }
            Unit::Month => {
                increase(&mut self.months, whole)?;
                self.add(0, fraction * 30.0, Unit::Day)
            }
            Unit::Day => {
                increase(&mut self.days, whole + fraction as i128)?;
                self.add(0, fraction.fract() * DAY_MICROSECONDS as f64, Unit::Microsecond)
            }
            Unit::Microsecond => {
                let rounded = fraction.trunc() + fraction.fract().round_ties_even();
                increase(&mut self.microseconds, whole + rounded as i128)
            }
            _ => Err(Failure::Syntax),
        }
    }

    fn negated(&self) -> Option<Sum> {
        Some(Sum {
            years: self.years.checked_neg()?,
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            microseconds: self.microseconds.checked_neg()?,
            seen: self.seen,
        })
    }

    /// Adds `text`, which is either a number of `unit`s or a pair such as `2-3` (years and months).
    /// Returns the unit that was used.
    fn add_number(&mut self, sign: i32, text: &str, mut unit: Unit) -> Result<Unit, Failure> {
        let (whole, mut rest) = leading::<u64>(text)?;
        let mut whole = i128::from(whole);
        if let Some(months) = rest.strip_prefix('-') {
            whole = match leading::<i128>(months)? {
                (12.., _) => return Err(Failure::Field),
                (months, "") => whole * 12 + months,
                _ => return Err(Failure::Syntax),
            };
            (unit, rest) = (Unit::Month, "");
        }
        let whole = i64::try_from(whole * i128::from(sign)).map_err(|_| Failure::Field)?;
        let fraction = fraction(rest)? * f64::from(sign);
        self.add(whole, fraction, unit)?;
        match unit {
            Unit::Second if fraction != 0.0 => self.note(&SECONDS)?,
            _ => self.note(&[unit])?,
        }
        Ok(unit)
    }
}

pub fn parse_interval(text: &str, modifier: i32, format: IntervalFormat) -> SqlResult<Interval> {
    let body = text.trim().to_ascii_lowercase();
    let sum = match body.strip_prefix('p') {
        _ if body.len() > MAX_LENGTH => Err(Failure::Syntax),
        Some(duration) => parse_iso(duration),
        None => parse_units(&body, modifier >> 16 & 0x7fff, format),
    };
    let sum = sum.map_err(|failure| match failure {
        Failure::Field => SqlError::new(
            sqlstate::INTERVAL_FIELD_OVERFLOW,
            format!("interval field value out of range: \"{text}\""),
        ),
        _ => SqlError::new(
            sqlstate::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type interval: \"{text}\""),
        ),
    })?;
    let months = i32::try_from(i64::from(sum.years) * 12 + i64::from(sum.months))
        .map_err(|_| interval_out_of_range())?;
    apply_interval_modifier(
        &Interval { months, days: sum.days, microseconds: sum.microseconds },
        modifier,
    )
}

/// Parses an interval in PostgreSQL's own format, such as `@ 1 year 2-3 4 days 05:06:07.8 ago`. The
/// tokens are read backwards, because a unit follows its number.
fn parse_units(text: &str, field_bits: i32, format: IntervalFormat) -> Result<Sum, Failure> {
    let mut list = tokens(text, |_, _| false)?;
    let is_ago = list.last() == Some(&Token::Word("ago"));
    list.truncate(list.len() - usize::from(is_ago));
    // In SQL's style a leading minus applies to every field, unless another field has a sign.
    let is_signed = |token: &Token<'_>| matches!(token, Token::Signed(..));
    let default_sign = match &list[..] {
        [Token::Signed(sign, _), rest @ ..]
            if format == IntervalFormat::SqlStandard && !rest.iter().any(is_signed) =>
        {
            *sign
        }
        _ => 1,
    };
    let smallest = FIELD_BITS.iter().find(|(bit, _)| field_bits >> bit & 1 == 1);
    let mut unit = smallest.map_or(Unit::Second, |found| found.1);
    let mut sum = Sum::default();
    for token in list.iter().rev() {
        let (sign, text) = match *token {
            Token::Word(word) => {
                unit = Unit::parse(word).ok_or(Failure::Syntax)?;
                continue;
            }
            Token::Signed(sign, text) => (sign, text),
            Token::Number(text) | Token::Clock(text) | Token::Compound(text) => {
                (default_sign, text)
            }
        };
        if text.contains(':') {
            let lacks_hours = field_bits == MINUTE_TO_SECOND && text.matches(':').count() == 1;
            let time = if lacks_hours { clock(&format!("0:{text}")) } else { clock(text) };
            let time =
                time.map_err(|failure| if is_signed(token) { Failure::Syntax } else { failure })?;
            sum.note(&[Unit::Hour, Unit::Minute]).and(sum.note(&SECONDS))?;
            sum.add(time * i64::from(sign), 0.0, Unit::Microsecond)?;
            unit = Unit::Hour;
        } else {
            unit = sum.add_number(sign, text, unit)?;
        }
        if unit == Unit::Hour {
            unit = Unit::Day;
        }
    }
    match (sum.seen, is_ago) {
        (0, _) => Err(Failure::Syntax),
        (_, true) => sum.negated().ok_or(Failure::Field),
        (_, false) => Ok(sum),
    }
}

/// A signed decimal number with an optional exponent, and the rest of the text.
fn iso_number(text: &str) -> Result<(f64, &str), Failure> {
    let mut previous = b'e';
    let is_part = |byte: &u8| {
        let allows_sign = std::mem::replace(&mut previous, *byte) == b'e';
        matches!(byte, b'0'..=b'9' | b'.' | b'e') || (allows_sign && matches!(byte, b'+' | b'-'))
    };
    let (number, rest) = text.split_at(text.bytes().take_while(is_part).count());
    let number: f64 = number.parse().map_err(|_| Failure::Syntax)?;
    if number.abs() > 1e15 { Err(Failure::Field) } else { Ok((number, rest)) }
}

/// The syntax of one part of an ISO 8601 duration: the date part before the `T`, or the time part
/// after it.
struct IsoPart {
    designators: &'static [(char, Unit)],
    separator: char,
    packed_digits: usize,
    packed_fraction: Unit,
}

const ISO_DATE: IsoPart = IsoPart {
    designators: &[('y', Unit::Year), ('m', Unit::Month), ('d', Unit::Day), ('w', Unit::Week)],
    separator: '-',
    packed_digits: 8,
    packed_fraction: Unit::Day,
};
const ISO_TIME: IsoPart = IsoPart {
    designators: &[('h', Unit::Hour), ('m', Unit::Minute), ('s', Unit::Second)],
    separator: ':',
    packed_digits: 6,
    packed_fraction: Unit::Microsecond,
};

impl IsoPart {
    fn read(&self, text: &str, sum: &mut Sum) -> Result<(), Failure> {
        let mut rest = text;
        while !rest.is_empty() {
            let (value, after) = iso_number(rest)?;
            match self.designators.iter().find(|(letter, _)| after.starts_with(*letter)) {
                Some((_, unit)) => sum.add(value as i64, value.fract(), *unit)?,
                None if rest.len() == text.len() => return self.read_positional(text, sum),
                None => return Err(Failure::Syntax),
            }
            rest = &after[1..];
        }
        Ok(())
    }

    fn read_positional(&self, mut text: &str, sum: &mut Sum) -> Result<(), Failure> {
        let units = self.designators[..3].iter().map(|(_, unit)| *unit);
        let digits = text.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
        if let (value, "") = iso_number(text)?
            && digits == self.packed_digits
        {
            let whole = value as i64;
            for (unit, part) in units.zip([whole / 10_000, whole / 100 % 100, whole % 100]) {
                sum.add(part, 0.0, unit)?;
            }
            return sum.add(0, value.fract(), self.packed_fraction);
        }
        for unit in units {
            let (value, after) = iso_number(text)?;
            sum.add(value as i64, value.fract(), unit)?;
            if after.is_empty() {
                return Ok(());
            }
            text = after.strip_prefix(self.separator).ok_or(Failure::Syntax)?;
        }
        Err(Failure::Syntax)
    }
}

/// Parses the text after the `P` of `P1Y2M3DT4H5M6.7S`, `P0001-02-03T04:05:06` or
/// `P00010203T040506`.
fn parse_iso(text: &str) -> Result<Sum, Failure> {
    let (date, time) = text.split_once('t').unwrap_or((text, ""));
    let mut sum = Sum::default();
    ISO_DATE.read(date, &mut sum)?;
    ISO_TIME.read(time, &mut sum)?;
    if text.is_empty() { Err(Failure::Syntax) } else { Ok(sum) }
}
