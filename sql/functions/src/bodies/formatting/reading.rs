//! `to_date` and `to_timestamp`: parses dates and times according to a template.

use types::datetime::{self, Zone};
use types::{Datum, SqlError, SqlResult, sqlstate};

use super::{DAYS, MONTHS, Piece, ROMAN, pieces};
use crate::bodies::arguments::text;
use crate::context::EvalContext;

/// The fields parsed from the input. 0 means that a field was not given.
#[derive(Default)]
struct Read {
    year: i64,
    year_digits: usize,
    century: i64,
    is_bc: i64,
    month: i64,
    day: i64,
    day_of_year: i64,
    julian: i64,
    week: i64,
    week_of_month: i64,
    /// The day of the week, where 1 is Sunday.
    weekday: i64,
    is_iso: bool,
    hour: i64,
    is_twelve_hour: bool,
    is_pm: i64,
    minute: i64,
    second: i64,
    second_of_day: i64,
    millisecond: i64,
    microsecond: i64,
    /// The number of fractional digits to round seconds to, if the template has one of `FF1` to
    /// `FF6`.
    precision: Option<i32>,
    zone_sign: Option<i64>,
    zone_hours: i64,
    zone_minutes: i64,
    has_date: bool,
    has_time: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// The default mode: spaces and separators in the input need not match the template exactly.
    Free,
    /// The format has the prefix `FX` (fixed format): each character of the template consumes
    /// exactly one input character.
    Fixed,
    /// The mode of SQL/JSON's `.datetime()`: the input must match the template exactly.
    Standard,
}

fn bad_format(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message)
}

fn bad_value(word: &str, value: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_DATETIME_FORMAT,
        format!("invalid value \"{value}\" for \"{word}\""),
    )
}

/// The width of a numeric field of the input, in characters. If `exact` is set, the number must
/// fill the whole width. That is needed when more digits follow it without a separator.
#[derive(Clone, Copy)]
struct Width {
    characters: usize,
    exact: bool,
}

/// Reads a number. Also returns its length in bytes, excluding leading blanks.
fn take_digits(rest: &mut &str, word: &str, width: Width) -> SqlResult<(i64, usize)> {
    let trimmed = rest.trim_start();
    let shown: String = trimmed.chars().take(width.characters).collect();
    let fixed_hint = |error: SqlError| {
        error.hint("If your source string is not fixed-width, try using the \"FM\" modifier.")
    };
    let given = shown.chars().count();
    if width.exact && given < width.characters {
        return Err(fixed_hint(
            SqlError::new(
                sqlstate::INVALID_DATETIME_FORMAT,
                format!("source string too short for \"{word}\" formatting field"),
            )
            .detail(format!(
                "Field requires {} characters, but only {given} remain.",
                width.characters
            )),
        ));
    }
    let within = if width.exact { shown.as_str() } else { trimmed };
    let signed = usize::from(within.starts_with(['-', '+']));
    let digits = within[signed..].bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return Err(bad_value(word, &shown).detail("Value must be an integer."));
    }
    let used = signed + digits;
    if width.exact && used < width.characters {
        return Err(fixed_hint(bad_value(word, &shown).detail(format!(
            "Field requires {} characters, but only {used} could be parsed.",
            width.characters
        ))));
    }
    let (number, after) = trimmed.split_at(used);
    *rest = after;
    let number: i32 = number.parse().map_err(|_| {
        SqlError::new(
            sqlstate::DATETIME_FIELD_OVERFLOW,
            format!("value for \"{word}\" in source string is out of range"),
        )
        .detail(format!("Value must be in the range {} to {}.", i32::MIN, i32::MAX))
    })?;
    Ok((number.into(), used))
}

/// Whether a template keyword stands for a numeric field. If such a field directly follows another
/// number, that number must be read with a fixed width.
fn is_digits(word: &str) -> bool {
    !matches!(
        word,
        "AM" | "PM"
            | "A.M."
            | "P.M."
            | "AD"
            | "BC"
            | "A.D."
            | "B.C."
            | "MONTH"
            | "MON"
            | "DAY"
            | "DY"
            | "RM"
            | "TZ"
            | "TZH"
            | "OF"
    )
}

fn take_name(rest: &mut &str, word: &str, names: &[&str], short: bool) -> SqlResult<usize> {
    let trimmed = rest.trim_start();
    for (index, name) in names.iter().enumerate() {
        let name = if short { &name[..3] } else { name };
        if trimmed.get(..name.len()).is_some_and(|head| head.eq_ignore_ascii_case(name)) {
            *rest = &trimmed[name.len()..];
            return Ok(index);
        }
    }
    let shown = trimmed.split(char::is_whitespace).next().unwrap_or("");
    Err(bad_value(word, shown)
        .detail("The given value did not match any of the allowed values for this field."))
}

/// Whether the template uses the ISO week calendar (`true`) or the Gregorian one (`false`); `None`
/// if no field decides it. Mixing the two calendars is an error.
fn calendar_of(list: &[Piece<'_>]) -> SqlResult<Option<bool>> {
    let mut seen = None;
    for piece in list {
        let Piece::Word { word, .. } = piece else { continue };
        let iso = match *word {
            "IYYY" | "IYY" | "IY" | "I" | "IDDD" | "ID" | "IW" => true,
            "YYYY" | "Y,YYY" | "YYY" | "YY" | "Y" | "MM" | "MON" | "MONTH" | "RM" | "DDD"
            | "DD" | "D" | "WW" | "W" => false,
            _ => continue,
        };
        if seen.replace(iso).is_some_and(|before| before != iso) {
            return Err(SqlError::new(
                sqlstate::INVALID_DATETIME_FORMAT,
                "invalid combination of date conventions",
            )
            .hint("Do not mix Gregorian and ISO week date conventions in a formatting template."));
        }
    }
    Ok(seen)
}

/// Expands a year of fewer than four digits to the matching year nearest to 2020.
fn full_year(year: i64) -> i64 {
    match year {
        ..70 | 100..520 => year + 2000,
        70..100 => year + 1900,
        520..1000 => year + 1000,
        _ => year,
    }
}

impl Read {
    /// Parses one date or time field, selected by the template keyword `word`, from the start of
    /// `rest`. If `exact` is set, a number must have the field's full width.
    fn field(&mut self, rest: &mut &str, word: &str, written: &str, exact: bool) -> SqlResult<()> {
        let digits =
            |rest: &mut &str, characters| take_digits(rest, word, Width { characters, exact });
        let number = |rest: &mut &str| digits(rest, word.len()).map(|found| found.0);
        let name = |rest: &mut &str, names: &[&str]| {
            take_name(rest, written, names, matches!(word, "MON" | "DY")).map(|index| index as i64)
        };
        let fraction = |(value, length): (i64, usize), places: usize| {
            value * 10_i64.pow(places.saturating_sub(length) as u32)
        };
        let is_meridiem = matches!(word, "AM" | "PM" | "A.M." | "P.M.");
        let is_time = is_meridiem
            || ["HH", "MI", "SS", "MS", "US", "FF"].iter().any(|head| word.starts_with(head));
        self.is_twelve_hour |= is_meridiem || matches!(word, "HH" | "HH12");
        self.has_time |= is_time;
        self.has_date |= !is_time && !word.starts_with("TZ");
        let (field, value) = match word {
            "YYYY" | "IYYY" | "YYY" | "YY" | "Y" | "IYY" | "IY" | "I" => {
                let (year, length) = digits(rest, word.len())?;
                self.year_digits = word.len();
                (&mut self.year, if length.max(word.len()) < 4 { full_year(year) } else { year })
            }
            "Y,YYY" => {
                let part = Width { characters: 3, exact: false };
                let (thousands, _) = take_digits(rest, word, part)?;
                *rest = rest.trim_prefix(',');
                self.year_digits = 4;
                (&mut self.year, thousands * 1000 + take_digits(rest, word, part)?.0)
            }
            "CC" => (&mut self.century, number(rest)?),
            "AD" | "BC" => (&mut self.is_bc, name(rest, &["AD", "BC"])?),
            "A.D." | "B.C." => (&mut self.is_bc, name(rest, &["A.D.", "B.C."])?),
            "Q" => return number(rest).map(drop),
            "MM" => (&mut self.month, number(rest)?),
            "MONTH" | "MON" => (&mut self.month, name(rest, &MONTHS)? + 1),
            "RM" => {
                (&mut self.month, 12 - name(rest, &ROMAN.into_iter().rev().collect::<Vec<_>>())?)
            }
            "WW" | "IW" => (&mut self.week, number(rest)?),
            "W" => (&mut self.week_of_month, number(rest)?),
            "DAY" | "DY" => (&mut self.weekday, name(rest, &DAYS)? + 1),
            "D" => (&mut self.weekday, number(rest)?),
            "ID" => (&mut self.weekday, digits(rest, 1)?.0.min(7) % 7 + 1),
            "DD" => (&mut self.day, number(rest)?),
            "DDD" | "IDDD" => (&mut self.day_of_year, digits(rest, 3)?.0),
            "J" => (&mut self.julian, number(rest)?),
            "HH24" | "HH12" | "HH" => (&mut self.hour, digits(rest, 2)?.0),
            "AM" | "PM" => (&mut self.is_pm, name(rest, &["AM", "PM"])?),
            "A.M." | "P.M." => (&mut self.is_pm, name(rest, &["A.M.", "P.M."])?),
            "MI" => (&mut self.minute, number(rest)?),
            "SS" => (&mut self.second, number(rest)?),
            "SSSS" | "SSSSS" => (&mut self.second_of_day, number(rest)?),
            "MS" => (&mut self.millisecond, fraction(digits(rest, 3)?, 3)),
            "US" | "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6" => {
                self.precision = word[2..].parse().ok();
                (
                    &mut self.microsecond,
                    fraction(digits(rest, self.precision.unwrap_or(6) as usize)?, 6),
                )
            }
            "TZH" => (&mut self.zone_hours, digits(rest, 2)?.0),
            "TZM" => {
                self.zone_sign.get_or_insert(1);
                (&mut self.zone_minutes, digits(rest, 2)?.0)
            }
            _ => {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    format!("formatting field \"{written}\" is only supported in to_char"),
                ));
            }
        };
        if ![0, value].contains(&std::mem::replace(field, value)) {
            return Err(bad_format(format!(
                "conflicting values for \"{written}\" field in formatting string"
            ))
            .detail("This value contradicts a previous setting for the same field type."));
        }
        Ok(())
    }

    /// The year in astronomical numbering, in which 0 is 1 BC.
    fn astronomical_year(&self) -> i64 {
        let sign = if self.is_bc == 1 { -1 } else { 1 };
        let year = match (self.century, self.year) {
            (century, year) if century == 0 || (year != 0 && self.year_digits > 2) => year,
            (century, year) => {
                let within = if year != 0 {
                    (year - 1) % 100 + 1
                } else if century * sign > 0 {
                    1
                } else {
                    100
                };
                century.signum() * ((century.abs() - 1) * 100 + within)
            }
        };
        year * sign + i64::from(year * sign < 0)
    }

    fn date(&self, value: &str) -> SqlResult<i32> {
        let range = || out_of_field_range(value);
        let plus =
            |date, days: i64| datetime::date_plus_days(date, days.try_into().map_err(|_| range())?);
        if self.julian != 0 {
            return plus(datetime::MIN_DATE, self.julian);
        }
        let year = self.astronomical_year();
        if !(-4713..5_874_898).contains(&year) {
            return Err(SqlError::new(
                sqlstate::DATETIME_FIELD_OVERFLOW,
                format!("date out of range: \"{value}\""),
            ));
        }
        let or_first = |field: i64| if field == 0 { 1 } else { u32::try_from(field).unwrap_or(0) };
        let date = |month, day| {
            datetime::date_from_fields(year as i32, or_first(month), or_first(day))
                .ok_or_else(range)
        };
        let week_start = |week, otherwise| if week == 0 { otherwise } else { week * 7 - 6 };
        let (day, day_of_year) =
            (week_start(self.week_of_month, self.day), week_start(self.week, self.day_of_year));
        if day_of_year == 0 || (self.month > 1 && day > 1) {
            return date(self.month, day);
        }
        if year == 0 && self.is_bc == 0 && !(self.is_iso && self.week != 0) {
            return Err(bad_format("cannot calculate day of year without year information"));
        }
        if self.is_iso {
            let fourth = date(1, 4)?;
            let into_week =
                if self.week != 0 && self.weekday != 0 { (self.weekday + 5) % 7 } else { 0 };
            return plus(fourth - (fourth + 5).rem_euclid(7), day_of_year - 1 + into_week);
        }
        let (counted_year, counted_month, counted_day) =
            datetime::date_fields(plus(date(1, 1)?, day_of_year - 1)?);
        if i64::from(counted_year) != year {
            return Err(range());
        }
        date(
            if self.month > 1 { self.month } else { counted_month.into() },
            if day > 1 { day } else { counted_day.into() },
        )
    }

    /// The parsed time of day, in microseconds since midnight.
    fn time(&self, value: &str) -> SqlResult<i64> {
        let or = |given: i64, counted| if given == 0 { counted } else { given };
        let mut hour = or(self.hour, self.second_of_day / 3600);
        if self.is_twelve_hour {
            if !(1..=12).contains(&hour) {
                return Err(bad_format(format!(
                    "hour \"{hour}\" is invalid for the 12-hour clock"
                ))
                .hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = hour % 12 + 12 * self.is_pm;
        }
        let parts = [
            (hour, 24),
            (or(self.minute, self.second_of_day / 60 % 60), 60),
            (or(self.second, self.second_of_day % 60), 60),
            (self.millisecond * 1000 + self.microsecond, 1_000_000),
        ];
        parts
            .into_iter()
            .try_fold(0, |time, (part, limit)| {
                (0..limit).contains(&part).then_some(time * limit + part)
            })
            .ok_or_else(|| out_of_field_range(value))
    }

    /// The parsed time zone offset, in seconds east of UTC; `None` if the input has none.
    fn offset(&self, value: &str) -> SqlResult<Option<i32>> {
        if !(0..16).contains(&self.zone_hours) || !(0..60).contains(&self.zone_minutes) {
            return Err(SqlError::new(
                sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{value}\""),
            ));
        }
        Ok(self
            .zone_sign
            .map(|sign| (sign * (self.zone_hours * 3600 + self.zone_minutes * 60)) as i32))
    }
}

fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || character.is_ascii_punctuation()
}

fn skip_spaces(rest: &mut &str, mode: Mode) -> isize {
    let before = rest.len();
    if mode == Mode::Free {
        *rest = rest.trim_ascii_start();
    }
    (before - rest.len()) as isize
}

fn skip_character(rest: &mut &str) {
    *rest = rest.strip_prefix(|_| true).unwrap_or("");
}

fn read_template(value: &str, template: &str, mut mode: Mode) -> SqlResult<Read> {
    let list = pieces(template);
    let mut read = Read { is_iso: calendar_of(&list)? == Some(true), ..Read::default() };
    let mut rest = value;
    // `skipped` counts the spaces skipped in the input. Each skipped space can later stand in for
    // one literal character of the template, which then consumes no input.
    let mut skipped =
        if matches!(list.first(), Some(Piece::Fixed)) { 0 } else { skip_spaces(&mut rest, mode) };
    for (position, piece) in list.iter().enumerate() {
        limits::check();
        match (piece, mode) {
            (_, Mode::Standard) if rest.is_empty() => {
                return Err(bad_format("input string is too short for datetime format"));
            }
            _ if rest.is_empty() => break,
            (Piece::Fixed, Mode::Standard) => {}
            (Piece::Fixed, _) => mode = Mode::Fixed,
            (Piece::Bare(other), Mode::Standard) if !"-./,':; ".contains(*other) => {
                return Err(bad_format(format!("invalid datetime format separator: \"{other}\"")));
            }
            (Piece::Bare(wanted) | Piece::Quoted(wanted), Mode::Standard)
                if !rest.starts_with(*wanted) =>
            {
                let kind = if matches!(piece, Piece::Bare(_)) { "separator" } else { "character" };
                return Err(bad_format(format!("unmatched format {kind} \"{wanted}\"")));
            }
            (Piece::Bare(wanted), Mode::Free) if is_separator(*wanted) => {
                match rest.strip_prefix(is_separator) {
                    Some(after) => rest = after,
                    None => skipped -= 1,
                }
            }
            (Piece::Bare(_) | Piece::Quoted(_), Mode::Free) if skipped > 0 => skipped -= 1,
            (Piece::Bare(_) | Piece::Quoted(_), _) => skip_character(&mut rest),
            (&Piece::Word { word, written, fill, ordinal }, _) => {
                skipped += skip_spaces(&mut rest, mode);
                if word == "TZH" {
                    let lost_minus =
                        skipped > 0 && value[..value.len() - rest.len()].ends_with('-');
                    read.zone_sign = Some(if rest.starts_with('-') || lost_minus { -1 } else { 1 });
                    rest = rest.strip_prefix(['+', '-', ' ']).unwrap_or(rest);
                }
                let digits_follow = match list.get(position + 1) {
                    Some(Piece::Word { word, .. }) => is_digits(word),
                    Some(Piece::Bare(next) | Piece::Quoted(next)) => next.is_ascii_digit(),
                    Some(Piece::Fixed) | None => false,
                };
                read.field(&mut rest, word, written, fill && ordinal.is_none() && digits_follow)?;
                ordinal.unwrap_or("").chars().for_each(|_| skip_character(&mut rest));
                skipped = skip_spaces(&mut rest, mode);
            }
        }
    }
    if mode == Mode::Standard && !rest.trim_ascii().is_empty() {
        return Err(bad_format("trailing characters remain in input string after datetime format"));
    }
    Ok(read)
}

fn out_of_field_range(value: &str) -> SqlError {
    SqlError::new(
        sqlstate::DATETIME_FIELD_OVERFLOW,
        format!("date/time field value out of range: \"{value}\""),
    )
}

/// Parses a date or time by the rules of SQL/JSON's `.datetime()`. Returns the date, the time and
/// the offset east of UTC. Each is `None` if the template has no field for it.
pub(crate) fn read_standard(
    value: &str,
    template: &str,
) -> SqlResult<(Option<i32>, Option<i64>, Option<i32>)> {
    let read = read_template(value, template, Mode::Standard)?;
    Ok((
        read.has_date.then_some(read.date(value)?),
        read.has_time.then_some(read.time(value)?),
        read.offset(value)?,
    ))
}

pub(crate) fn to_date(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    super::require_language(context, text(arguments, 1)?)?;
    let read = read_template(value, text(arguments, 1)?, Mode::Free)?;
    read.time(value).and(read.date(value)).map(Datum::Date)
}

pub(crate) fn to_timestamp(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    super::require_language(context, text(arguments, 1)?)?;
    let read = read_template(value, text(arguments, 1)?, Mode::Free)?;
    let local = read.time(value)? + datetime::date_to_timestamp(read.date(value)?)?;
    let zone = read.offset(value)?.map_or_else(|| Zone::of(context.formats()), Zone::fixed);
    let instant = datetime::timestamp_to_timestamptz(local, &zone)?;
    Ok(Datum::TimestampTz(datetime::round_to_modifier(instant, read.precision.unwrap_or(-1))))
}
