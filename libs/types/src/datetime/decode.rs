//! Assigns the tokens of a date or time literal to fields such as year and hour. Each field may be
//! given only once.

use super::calendar::days_from_fields;
use super::format::{DAYS, MONTHS};
use super::tokens::{Failure, Token, clock, clock_value, fraction, leading, offset, tokens};
use super::{
    DAY_MICROSECONDS, EPOCH_JULIAN_DAY, HOUR_MICROSECONDS, Zone, date_fields, days_in_month,
    timestamp_to_date,
};
use crate::formats::DateOrder;
use crate::io::InputContext;

const MAX_LENGTH: usize = 256;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Special {
    Infinity,
    NegativeInfinity,
    Epoch,
    Now,
}

/// Whether a bare number is read as part of a date or as a time.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Target {
    Date,
    Time,
}

pub(super) struct Decoded {
    /// A special value such as `infinity`. If it is set, all other fields are absent.
    pub special: Option<Special>,
    /// Days since 2000-01-01.
    pub date: Option<i64>,
    pub time: Option<i64>,
    pub zone: Option<Zone>,
}

#[derive(Clone, Copy)]
enum Keyword {
    Month(i32),
    Weekday,
    Special(Special),
    /// A word such as `tomorrow`, as the number of days from today.
    Relative(i32),
    Midnight,
    /// `AM` or `PM`, as the number of hours to add to a time on the 12-hour clock.
    Meridiem(i64),
    Era {
        is_bc: bool,
    },
    Daylight,
    Julian,
    Time,
    Noise,
}

fn keyword(word: &str) -> Option<Keyword> {
    let index = |names: &[&str], short: &str| {
        names.iter().position(|name| name.eq_ignore_ascii_case(short))
    };
    Some(match word {
        "t" => Keyword::Time,
        "infinity" | "inf" => Keyword::Special(Special::Infinity),
        "epoch" => Keyword::Special(Special::Epoch),
        "now" => Keyword::Special(Special::Now),
        "yesterday" => Keyword::Relative(-1),
        "today" => Keyword::Relative(0),
        "tomorrow" => Keyword::Relative(1),
        "allballs" => Keyword::Midnight,
        "am" => Keyword::Meridiem(0),
        "pm" => Keyword::Meridiem(12),
        "ad" | "ce" | "bc" | "bce" => Keyword::Era { is_bc: word.starts_with('b') },
        "dst" => Keyword::Daylight,
        "j" | "jd" | "julian" => Keyword::Julian,
        "at" | "on" | "of" => Keyword::Noise,
        "sunday" | "monday" | "tuesday" | "wednesday" | "thursday" | "friday" | "saturday"
        | "tues" | "weds" | "thur" | "thurs" => Keyword::Weekday,
        "january" | "february" | "march" | "april" | "june" | "july" | "august" | "sept"
        | "september" | "october" | "november" | "december" => return keyword(&word[..3]),
        _ if index(&DAYS, word).is_some() => Keyword::Weekday,
        _ => Keyword::Month(index(&MONTHS, word)? as i32 + 1),
    })
}

#[derive(Clone, Copy, PartialEq)]
enum Year {
    /// A year written with one or two digits, which stands for 1970 to 2069.
    Short(i32),
    Full(i32),
    /// A year that was computed rather than written, in astronomical numbering: 0 is 1 BC.
    Astronomical(i32),
}

#[derive(Default)]
struct Fields {
    order: DateOrder,
    special: Option<Special>,
    year: Option<Year>,
    month: Option<i32>,
    day: Option<i32>,
    /// Days to add to the date, if it was given as a day of the year.
    extra_days: i64,
    has_month_name: bool,
    weekday: Option<()>,
    is_bc: Option<bool>,
    time: Option<i64>,
    meridiem: Option<i64>,
    zone: Option<Zone>,
    daylight: Option<()>,
    /// A preceding `T` or `J`, which determines how the next token is read.
    prefix: Option<Keyword>,
}

fn once<T>(field: &mut Option<T>, value: T) -> Result<(), Failure> {
    field.replace(value).map_or(Ok(()), |_| Err(Failure::Syntax))
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

impl Fields {
    fn date_parts(&self) -> usize {
        usize::from(self.year.is_some()) + self.month.iter().chain(&self.day).count()
    }

    fn set_date(&mut self, year: Year, month: i32, day: i32) -> Result<(), Failure> {
        once(&mut self.year, year)?;
        once(&mut self.month, month)?;
        once(&mut self.day, day)
    }

    fn set_days(&mut self, days: i32) -> Result<(), Failure> {
        let (year, month, day) = date_fields(days);
        self.set_date(Year::Astronomical(year), month as i32, day as i32)
    }

    fn set_offset(&mut self, sign: i32, text: &str) -> Result<(), Failure> {
        once(&mut self.zone, Zone::fixed(sign * offset(text)?))
    }

    /// Parses a time written without separators, `hhmm` or `hhmmss`, with an optional fraction.
    fn packed_time(&mut self, text: &str) -> Result<(), Failure> {
        let (value, rest) = leading::<i64>(text).map_err(|_| Failure::Syntax)?;
        let value = match text.len() - rest.len() {
            4 => value * 100,
            6 => value,
            _ => return Err(Failure::Syntax),
        };
        once(&mut self.time, clock_value([value / 10_000, value / 100 % 100, value % 100], rest)?)
    }

    /// Parses a date written without separators: a year of two or more digits, then `mmdd`.
    fn packed_date(&mut self, text: &str) -> Result<(), Failure> {
        let (year, rest) = text.split_at(text.len() - 4);
        let kind = if year.len() == 2 { Year::Short } else { Year::Full };
        let (rest, _) = leading::<i32>(rest)?;
        self.set_date(kind(leading(year)?.0), rest / 100, rest % 100)
    }

    /// Assigns one number of a date to the year, month or day, depending on which of them are
    /// already set and on `DateStyle`.
    fn date_number(&mut self, text: &str) -> Result<(), Failure> {
        let (value, "") = leading::<i32>(text)? else { return Err(Failure::Syntax) };
        let is_long = text.len() > 2;
        let year = Some(if is_long { Year::Full(value) } else { Year::Short(value) });
        let is_year = is_long || self.order == DateOrder::YearMonthDay;
        match (self.year, self.month, self.day) {
            (Some(_), None, None) if text.len() == 3 && (1..=366).contains(&value) => {
                (self.month, self.day, self.extra_days) = (Some(1), Some(1), i64::from(value) - 1);
            }
            (None, None, None) if is_year => self.year = year,
            (None, None, None) if self.order == DateOrder::DayMonthYear => self.day = Some(value),
            (_, None, None) | (None, None, Some(_)) => self.month = Some(value),
            (None, Some(_), None) if self.has_month_name && is_year => self.year = year,
            (Some(Year::Short(day)), Some(_), None) if self.has_month_name && is_long => {
                (self.year, self.day) = (year, Some(day))
            }
            (_, Some(_), None) => self.day = Some(value),
            (None, Some(_), Some(_)) => self.year = year,
            (Some(_), _, Some(_)) => return Err(Failure::Syntax),
        }
        Ok(())
    }

    /// Parses a complete date whose fields are joined by punctuation, such as `2024-01-08`.
    fn joined_date(&mut self, text: &str) -> Result<(), Failure> {
        let parts =
            text.split(|next: char| !next.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
        for word in parts.clone().filter(|part| !starts_with_digit(part)) {
            let Some(Keyword::Month(month)) = keyword(word) else { return Err(Failure::Syntax) };
            once(&mut self.month, month)?;
            self.has_month_name = true;
        }
        parts.filter(|part| starts_with_digit(part)).try_for_each(|part| self.date_number(part))?;
        if self.date_parts() == 3 { Ok(()) } else { Err(Failure::Syntax) }
    }

    fn julian(&mut self, text: &str) -> Result<(), Failure> {
        let (day, rest) = leading::<i32>(text)?;
        self.set_days(day - EPOCH_JULIAN_DAY)?;
        match rest.strip_prefix('-') {
            Some(zone) => self.set_offset(-1, zone),
            None if rest.is_empty() => Ok(()),
            None => once(&mut self.time, (fraction(rest)? * DAY_MICROSECONDS as f64) as i64),
        }
    }

    fn word(&mut self, word: &str, context: &InputContext<'_>) -> Result<(), Failure> {
        let Some(keyword) = keyword(word) else {
            return once(&mut self.zone, Zone::parse(word).map_err(|_| Failure::Syntax)?);
        };
        match keyword {
            Keyword::Month(month) => {
                // In `8 January`, the 8 was first read as the month. The month name shows that it
                // is the day.
                if !self.has_month_name && self.day.is_none() && matches!(self.month, Some(1..=31))
                {
                    self.day = self.month.take();
                }
                self.has_month_name = true;
                once(&mut self.month, month)
            }
            Keyword::Weekday => once(&mut self.weekday, ()),
            Keyword::Special(special) => once(&mut self.special, special),
            Keyword::Relative(days) => {
                self.set_days(timestamp_to_date(super::parse::local_now(context)) + days)
            }
            Keyword::Midnight => once(&mut self.time, 0).and(once(&mut self.zone, Zone::utc())),
            Keyword::Meridiem(hours) => once(&mut self.meridiem, hours),
            Keyword::Era { is_bc } => once(&mut self.is_bc, is_bc),
            Keyword::Daylight => once(&mut self.daylight, ()),
            Keyword::Julian | Keyword::Time => once(&mut self.prefix, keyword),
            Keyword::Noise => Ok(()),
        }
    }

    fn token(
        &mut self,
        token: Token<'_>,
        target: Target,
        context: &InputContext<'_>,
    ) -> Result<(), Failure> {
        let prefix = self.prefix.take();
        let is_time = prefix.is_some() || target == Target::Time || self.date_parts() == 3;
        match (token, prefix) {
            (Token::Number(text) | Token::Compound(text), Some(Keyword::Julian)) => {
                self.julian(text)
            }
            (_, Some(Keyword::Julian)) | (Token::Word(_) | Token::Signed(..), Some(_)) => {
                Err(Failure::Syntax)
            }
            (Token::Word(word), _) => self.word(word, context),
            (Token::Signed(1, "infinity" | "inf"), _) => once(&mut self.special, Special::Infinity),
            (Token::Signed(_, "infinity" | "inf"), _) => {
                once(&mut self.special, Special::NegativeInfinity)
            }
            (Token::Signed(sign, text), _) => self.set_offset(sign, text),
            (Token::Clock(text), _) => once(&mut self.time, clock(text)?),
            (Token::Number(text), _) if is_time => self.packed_time(text),
            (Token::Number(text), _) if text.contains('.') => match self.date_parts() {
                0 => self.joined_date(text),
                _ => self.packed_time(text),
            },
            (Token::Number(text), _) if text.len() >= 6 && self.date_parts() == 0 => {
                self.packed_date(text)
            }
            (Token::Number(text), _) => self.date_number(text),
            (Token::Compound(text), _) if !is_time && self.month.and(self.day).is_none() => {
                self.joined_date(text)
            }
            (Token::Compound(text), _) if starts_with_digit(text) => {
                let (time, zone) =
                    text.split_once('-').filter(|_| self.time.is_none()).ok_or(Failure::Syntax)?;
                self.set_offset(-1, zone)?;
                self.packed_time(time)
            }
            (Token::Compound(name), _) => {
                once(&mut self.zone, Zone::parse(name).map_err(Failure::Other)?)
            }
        }
    }

    fn date(&self) -> Result<Option<i64>, Failure> {
        let year = match (self.year, self.is_bc == Some(true)) {
            (None, _) => None,
            (Some(Year::Full(0)), _) | (Some(Year::Short(0)), true) => return Err(Failure::Field),
            (Some(Year::Short(year) | Year::Full(year)), true) => Some(1 - year),
            (Some(Year::Short(year)), false) => Some(year + if year < 70 { 2000 } else { 1900 }),
            (Some(Year::Full(year) | Year::Astronomical(year)), _) => Some(year),
        };
        match (year, self.month, self.day) {
            (_, Some(0 | 13..), _) | (_, _, Some(0 | 32..)) => Err(Failure::MonthOrDay),
            (Some(year), Some(month), Some(day))
                if day as u32 > days_in_month(year, month as u32) =>
            {
                Err(Failure::Field)
            }
            (Some(year), Some(month), Some(day)) => {
                Ok(Some(days_from_fields(year.into(), month as u32, day as u32) + self.extra_days))
            }
            (None, None, None) => Ok(None),
            _ => Err(Failure::Syntax),
        }
    }

    fn finish(self) -> Result<Decoded, Failure> {
        const NOON: i64 = 12 * HOUR_MICROSECONDS;
        let has_fields = self.date_parts() > 0 || self.time.is_some() || self.zone.is_some();
        if self.prefix.is_some() || (self.special.is_some() && has_fields) {
            return Err(Failure::Syntax);
        }
        let time = match (self.time, self.meridiem) {
            (Some(time), _) if time > DAY_MICROSECONDS => return Err(Failure::Field),
            (Some(time), Some(_)) if time >= NOON + HOUR_MICROSECONDS => {
                return Err(Failure::Field);
            }
            (Some(time), Some(hours)) => Some(time % NOON + hours * HOUR_MICROSECONDS),
            (time, _) => time,
        };
        let date = self.date()?;
        let zone = match (self.zone, self.daylight) {
            (zone, None) => zone,
            (Some(zone), _) if zone.is_fixed() => Some(Zone::fixed(zone.offset_at(0) + 3600)),
            _ => return Err(Failure::Syntax),
        };
        Ok(Decoded { special: self.special, date, time, zone })
    }
}

pub(super) fn decode(
    text: &str,
    target: Target,
    context: &InputContext<'_>,
) -> Result<Decoded, Failure> {
    let text = text.trim();
    if text.len() > MAX_LENGTH {
        return Err(Failure::Syntax);
    }
    let lower = text.to_ascii_lowercase();
    let list = tokens(&lower, |word, next| match next {
        b'-' | b'/' | b'.' => true,
        b'+' | b'0'..=b'9' => word.len() >= 3 && keyword(word).is_none(),
        _ => false,
    })?;
    let starts_with_date = matches!(
        list[..],
        [Token::Compound(_), Token::Clock(_) | Token::Word("t"), ..]
            | [Token::Compound(_), .., Token::Compound(_)]
    );
    let target = if starts_with_date { Target::Date } else { target };
    let mut fields = Fields { order: context.formats.date_order, ..Fields::default() };
    list.iter().try_for_each(|token| fields.token(*token, target, context))?;
    fields.finish()
}
