//! `to_char`, `to_date`, `to_timestamp` and `to_number`. This module parses date/time templates and
//! formats dates and times. The `reading` module parses date and time input, and the `numbers`
//! module handles numbers.

mod numbers;
mod reading;
mod template;

pub(crate) use numbers::*;
pub(crate) use reading::*;

use types::datetime::{self, Zone};
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::bodies::arguments::{check_length, interval, text, timestamp, timestamptz};
use crate::context::EvalContext;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const ROMAN: [&str; 12] =
    ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// Template keywords, longest first, so that a keyword is tried before its prefixes. Matching
/// ignores case.
const WORDS: &[&str] = &[
    "SSSSS", "Y,YYY", "MONTH", "SSSS", "YYYY", "IYYY", "HH24", "HH12", "A.D.", "B.C.", "A.M.",
    "P.M.", "IDDD", "YYY", "IYY", "MON", "DAY", "DDD", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6",
    "TZH", "TZM", "AD", "BC", "AM", "PM", "CC", "DD", "DY", "HH", "ID", "IW", "IY", "MI", "MM",
    "MS", "OF", "RM", "SS", "TZ", "US", "WW", "YY", "D", "I", "J", "Q", "W", "Y",
];

/// One element of a date and time format string, as used by `to_char` and `to_timestamp`.
enum Piece<'a> {
    /// A literal character of the template that is not inside double quotes.
    Bare(char),
    Quoted(char),
    /// The format modifier `FX`, which says that the fields of the input have fixed widths.
    Fixed,
    Word {
        word: &'static str,
        written: &'a str,
        fill: bool,
        ordinal: Option<&'a str>,
    },
}

/// Rejects a template that needs day or month names in a language other than English.
fn require_language(context: &dyn EvalContext, template: &str) -> SqlResult<()> {
    let supported = context.formats().require_locale(types::formats::LocaleSetting::Time);
    let translates = |bare: &str| {
        let bare = bare.to_ascii_uppercase();
        ["TMMON", "TMDAY", "TMDY"].iter().any(|word| bare.contains(word))
    };
    supported.or_else(|error| match template.split('"').step_by(2).any(translates) {
        true => Err(error),
        false => Ok(()),
    })
}

fn pieces(template: &str) -> Vec<Piece<'_>> {
    let mut list = Vec::new();
    let mut rest = template;
    let mut fill = true;
    'next: while let Some(first) = rest.chars().next() {
        limits::check();
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut characters = quoted.chars();
            while let Some(next) = characters.next().filter(|next| *next != '"') {
                limits::check();
                list.push(Piece::Quoted(if next == '\\' {
                    characters.next().unwrap_or(next)
                } else {
                    next
                }));
            }
            rest = characters.as_str();
            continue;
        }
        if let Some(after) = rest.strip_prefix("\\\"") {
            list.push(Piece::Bare('"'));
            rest = after;
            continue;
        }
        let starts =
            |word: &str| rest.get(..word.len()).is_some_and(|head| head.eq_ignore_ascii_case(word));
        if starts("FM") {
            fill = false;
            rest = &rest[2..];
            continue;
        }
        if starts("FX") || starts("TM") {
            list.extend(starts("FX").then_some(Piece::Fixed));
            // Localized (`TM`) names are never padded.
            if starts("TMMON") || starts("TMDAY") || starts("TMDY") {
                fill = false;
            }
            rest = &rest[2..];
            continue;
        }
        for word in WORDS {
            if starts(word) {
                let written = &rest[..word.len()];
                rest = &rest[word.len()..];
                let ordinal = rest.get(..2).filter(|tail| tail.eq_ignore_ascii_case("th"));
                if ordinal.is_some() {
                    rest = &rest[2..];
                }
                list.push(Piece::Word { word, written, fill, ordinal });
                fill = true;
                continue 'next;
            }
        }
        list.push(Piece::Bare(first));
        rest = &rest[first.len_utf8()..];
    }
    list
}

/// The fields of a timestamp or an interval that a template can print.
struct Fields {
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    microsecond: i64,
    /// The date as days since 2000-01-01; `None` for an interval.
    date: Option<i32>,
    /// Seconds east of UTC and the zone's abbreviation.
    zone: Option<(i32, String)>,
}

fn moment_fields(timestamp: i64) -> Fields {
    let date = timestamp.div_euclid(86_400_000_000);
    let time = timestamp.rem_euclid(86_400_000_000);
    let date = date as i32;
    let (year, month, day) = datetime::date_fields(date);
    Fields {
        year: i64::from(year),
        month: i64::from(month),
        day: i64::from(day),
        hour: time / 3_600_000_000,
        minute: time / 60_000_000 % 60,
        second: time / 1_000_000 % 60,
        microsecond: time % 1_000_000,
        date: Some(date),
        zone: None,
    }
}

fn cased(name: &str, written: &str) -> String {
    let mut letters = written.chars().filter(|letter| letter.is_alphabetic());
    match (letters.next().map(char::is_uppercase), letters.next().map(char::is_uppercase)) {
        (Some(true), Some(true) | None) => name.to_uppercase(),
        (Some(true), Some(false)) => name.to_owned(),
        _ => name.to_lowercase(),
    }
}

fn ordinal_suffix(number: i64, written: &str) -> String {
    let suffix = match (number.abs() % 10, number.abs() % 100) {
        (_, 11..=13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    if written == "TH" { suffix.to_uppercase() } else { suffix.to_owned() }
}

/// ISO year, week and weekday (Monday is 1).
fn iso_week(date: i32) -> (i64, i64, i64) {
    let weekday = i64::from((date + 5).rem_euclid(7)) + 1;
    let thursday = date - weekday as i32 + 4;
    let (year, _, _) = datetime::date_fields(thursday);
    let first = datetime::date_from_fields(year, 1, 1).unwrap_or(thursday);
    (i64::from(year), i64::from((thursday - first) / 7 + 1), weekday)
}

fn invalid_for_interval() -> SqlError {
    SqlError::new(
        sqlstate::INVALID_DATETIME_FORMAT,
        "invalid format specification for an interval value",
    )
    .hint("Intervals are not tied to specific calendar dates.")
}

impl Fields {
    /// The date of a timestamp. Fails for an interval, which has no date.
    fn calendar_date(&self) -> SqlResult<i32> {
        self.date.ok_or_else(invalid_for_interval)
    }

    /// Returns the date of a timestamp. For an interval, builds a date by using the interval's
    /// years, months and days as the year, month and day.
    fn equivalent_date(&self) -> SqlResult<i32> {
        let (year, month) = match self.month {
            0 => (self.year - 1, 12),
            month => (self.year, month),
        };
        let of_interval = || {
            let first = datetime::date_from_fields(year as i32, month as u32, 1)?;
            first.checked_add(self.day as i32)?.checked_sub(1)
        };
        self.date.or_else(of_interval).ok_or_else(invalid_for_interval)
    }

    /// Converts a year from astronomical numbering, in which 0 is 1 BC, to the number that is
    /// displayed. The years of an interval are unchanged.
    fn displayed_year(&self, year: i64) -> i64 {
        if self.date.is_some() && year <= 0 { 1 - year } else { year }
    }

    fn iso_year(&self) -> SqlResult<i64> {
        Ok(self.displayed_year(iso_week(self.equivalent_date()?).0))
    }

    fn century(&self) -> i64 {
        if self.date.is_none() {
            self.year / 100
        } else if self.year > 0 {
            (self.year - 1) / 100 + 1
        } else {
            self.year / 100 - 1
        }
    }

    fn month_name(&self) -> SqlResult<&'static str> {
        self.calendar_date()?;
        Ok(MONTHS[(self.month.clamp(1, 12) - 1) as usize])
    }

    /// The month as a Roman numeral; `None` for an interval without years and months. Negative
    /// intervals count back from December.
    fn roman_month(&self) -> Option<&'static str> {
        if self.year == 0 && self.month == 0 {
            return None;
        }
        let is_negative = self.date.is_none() && (self.year < 0 || self.month < 0);
        let index = if is_negative { self.month } else { self.month - 1 };
        Some(ROMAN[index.rem_euclid(12) as usize])
    }

    fn day_of_year(&self) -> i64 {
        let Some(date) = self.date else {
            return (self.year * 12 + self.month) * 30 + self.day;
        };
        let first = datetime::date_from_fields(self.year as i32, 1, 1).unwrap_or(date);
        i64::from(date - first) + 1
    }

    /// The day of the week, from 0 (Sunday) to 6.
    fn weekday(&self) -> SqlResult<i64> {
        Ok(i64::from((self.calendar_date()? + 6).rem_euclid(7)))
    }
}

/// Formats the date or time field that the template keyword `word` selects. Also returns the
/// field's numeric value, if it can take an ordinal suffix such as `th`.
fn write_word(
    fields: &Fields,
    word: &str,
    written: &str,
    fill: bool,
) -> SqlResult<(String, Option<i64>)> {
    let year = fields.displayed_year(fields.year);
    let padded = |name: &str, width: usize| {
        let name = cased(name, written);
        if fill { format!("{name:<width$}") } else { name }
    };
    let number = |value: i64, width: usize| {
        let width = width + usize::from(value < 0 && word != "DD");
        let text = if fill { format!("{value:0width$}") } else { value.to_string() };
        (text, Some(value))
    };
    if matches!(word, "AD" | "BC" | "A.D." | "B.C." | "TZ" | "TZH" | "TZM" | "OF") {
        fields.calendar_date()?;
    }
    Ok(match word {
        "YYYY" => number(year, 4),
        "Y,YYY" => (format!("{},{:03}", year / 1000, year % 1000), Some(year)),
        "YYY" => number(year % 1000, 3),
        "YY" => number(year % 100, 2),
        "Y" => number(year % 10, 1),
        "IYYY" => number(fields.iso_year()?, 4),
        "IYY" => number(fields.iso_year()? % 1000, 3),
        "IY" => number(fields.iso_year()? % 100, 2),
        "I" => number(fields.iso_year()? % 10, 1),
        "MM" => number(fields.month, 2),
        "MONTH" => (padded(fields.month_name()?, 9), None),
        "MON" => (cased(&fields.month_name()?[..3], written), None),
        "RM" => (fields.roman_month().map(|month| padded(month, 4)).unwrap_or_default(), None),
        "DD" => number(fields.day, 2),
        "DDD" => number(fields.day_of_year(), 3),
        "IDDD" => {
            let (_, week, day) = iso_week(fields.equivalent_date()?);
            number((week - 1) * 7 + day, 3)
        }
        "D" => number(fields.weekday()? + 1, 1),
        "ID" => number(iso_week(fields.calendar_date()?).2, 1),
        "DAY" => (padded(DAYS[fields.weekday()? as usize], 9), None),
        "DY" => (cased(&DAYS[fields.weekday()? as usize][..3], written), None),
        "WW" => number((fields.day_of_year() - 1) / 7 + 1, 2),
        "W" => number((fields.day - 1) / 7 + 1, 1),
        "IW" => number(iso_week(fields.equivalent_date()?).1, 2),
        "Q" => number((fields.month - 1) / 3 + 1, 1),
        "CC" => number(fields.century(), 2),
        "J" => number(i64::from(fields.equivalent_date()?) + 2_451_545, 1),
        "HH24" => number(fields.hour, 2),
        "HH" | "HH12" => number(if fields.hour % 12 == 0 { 12 } else { fields.hour % 12 }, 2),
        "MI" => number(fields.minute, 2),
        "SS" => number(fields.second, 2),
        "MS" | "FF3" => (format!("{:03}", fields.microsecond / 1000), None),
        "US" | "FF6" => (format!("{:06}", fields.microsecond), None),
        "FF1" => (format!("{:01}", fields.microsecond / 100_000), None),
        "FF2" => (format!("{:02}", fields.microsecond / 10_000), None),
        "FF4" => (format!("{:04}", fields.microsecond / 100), None),
        "FF5" => (format!("{:05}", fields.microsecond / 10), None),
        "SSSS" | "SSSSS" => number(fields.hour * 3600 + fields.minute * 60 + fields.second, 1),
        "AM" | "PM" => (cased(if fields.hour % 24 >= 12 { "PM" } else { "AM" }, written), None),
        "A.M." | "P.M." => {
            (cased(if fields.hour % 24 >= 12 { "P.M." } else { "A.M." }, written), None)
        }
        "AD" | "BC" => (cased(if fields.year <= 0 { "BC" } else { "AD" }, written), None),
        "A.D." | "B.C." => (cased(if fields.year <= 0 { "B.C." } else { "A.D." }, written), None),
        "TZ" => {
            let name = fields.zone.as_ref().map_or("", |zone| &zone.1);
            (if written == "tz" { name.to_lowercase() } else { name.to_owned() }, None)
        }
        "TZH" | "TZM" | "OF" => {
            (write_offset(fields.zone.as_ref().map_or(0, |zone| zone.0), word, fill), None)
        }
        _ => (written.to_owned(), None),
    })
}

/// Formats an offset in seconds east of UTC for the keyword `TZH`, `TZM` or `OF`.
fn write_offset(east: i32, word: &str, fill: bool) -> String {
    let sign = if east < 0 { '-' } else { '+' };
    let (hours, minutes) = (east.abs() / 3600, east.abs() / 60 % 60);
    let width: usize = if fill { 2 } else { 1 };
    match word {
        "TZH" => format!("{sign}{hours:02}"),
        "TZM" => format!("{minutes:02}"),
        _ if minutes == 0 => format!("{sign}{hours:0width$}"),
        _ => format!("{sign}{hours:0width$}:{minutes:02}"),
    }
}

fn write_fields(context: &dyn EvalContext, fields: &Fields, template: &str) -> SqlResult<Datum> {
    require_language(context, template)?;
    let mut out = String::new();
    for piece in pieces(template) {
        limits::check();
        match piece {
            Piece::Bare(literal) | Piece::Quoted(literal) => out.push(literal),
            Piece::Fixed => {}
            Piece::Word { word, written, fill, ordinal } => {
                let (text, number) = write_word(fields, word, written, fill)?;
                out.push_str(&text);
                if let (Some(ordinal), Some(number)) = (ordinal, number) {
                    out.push_str(&ordinal_suffix(number, ordinal));
                }
            }
        }
        check_length(context, out.len())?;
    }
    Ok(Datum::text(out))
}

fn is_infinite(timestamp: i64) -> bool {
    timestamp == i64::MIN || timestamp == i64::MAX
}

pub(crate) fn timestamp_to_char(
    context: &dyn EvalContext,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let value = timestamp(arguments, 0)?;
    if is_infinite(value) || text(arguments, 1)?.is_empty() {
        return Ok(Datum::Null);
    }
    write_fields(context, &moment_fields(value), text(arguments, 1)?)
}

pub(crate) fn timestamptz_to_char(
    context: &dyn EvalContext,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let value = timestamptz(arguments, 0)?;
    if is_infinite(value) || text(arguments, 1)?.is_empty() {
        return Ok(Datum::Null);
    }
    let zone = Zone::of(context.formats());
    let mut fields = moment_fields(datetime::timestamptz_to_timestamp(value, &zone)?);
    fields.zone = Some((zone.offset_at(value), zone.abbreviation_at(value)));
    write_fields(context, &fields, text(arguments, 1)?)
}

pub(crate) fn interval_to_char(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = interval(arguments, 0)?;
    if text(arguments, 1)?.is_empty() {
        return Ok(Datum::Null);
    }
    let time = value.microseconds;
    let fields = Fields {
        year: i64::from(value.months / 12),
        month: i64::from(value.months % 12),
        day: i64::from(value.days),
        hour: time / 3_600_000_000,
        minute: time / 60_000_000 % 60,
        second: time / 1_000_000 % 60,
        microsecond: time % 1_000_000,
        date: None,
        zone: None,
    };
    write_fields(context, &fields, text(arguments, 1)?)
}
