//! Time zones.

use std::cell::RefCell;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};

use super::abbreviations::{ABBREVIATIONS, defining_zone};
use super::tokens::{Failure, leading, offset};
use super::{SECOND_MICROSECONDS, UNIX_EPOCH_SECONDS};
use crate::error::{SqlError, SqlResult};
use crate::formats::Formats;
use crate::sqlstate;

/// A time zone's rules. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Zone {
    /// `None` for a zone that is only an offset.
    name: Option<Arc<str>>,
    rules: Rules,
}

#[derive(Clone, Debug)]
enum Rules {
    /// Seconds east of UTC.
    Fixed(i32),
    Table(TimeZone),
    /// An abbreviation whose offset has changed over time. At a given instant, its offset is the
    /// one that it most recently had in this zone.
    Abbreviation(TimeZone),
}

/// The zone names that were last looked up, oldest first, and their zones.
type Cache = RefCell<Vec<(String, Zone)>>;

const CACHED_ZONES: usize = 8;

thread_local! {
    static ARGUMENTS: Cache = const { RefCell::new(Vec::new()) };
    static SETTINGS: Cache = const { RefCell::new(Vec::new()) };
}

/// The length of 400 years, after which the Gregorian calendar repeats, weekdays included.
const CYCLE_MICROSECONDS: i64 = 146_097 * super::DAY_MICROSECONDS;
/// The largest number of hours in the offset of a POSIX zone: less than a week.
const MAX_POSIX_HOURS: i32 = 167;
/// The default transition dates for a POSIX zone that names daylight saving time without giving
/// dates. They are those of the US.
const DEFAULT_DAYLIGHT_RULE: &str = ",M3.2.0,M11.1.0";
/// The search limit for resolving an abbreviation such as `MSK` at an instant. The search checks at
/// most this many of the zone's offset changes before the instant, and as many after it.
const MAX_TRANSITIONS: usize = 4;

fn cached(cache: &Cache, name: &str, look_up: fn(&str) -> Option<Zone>) -> SqlResult<Zone> {
    if let Some((_, zone)) = cache.borrow().iter().rfind(|(key, _)| key == name) {
        return Ok(zone.clone());
    }
    /// PostgreSQL's `TZ_STRLEN_MAX`.
    const MAX_NAME_BYTES: usize = 255;
    let trimmed = Some(name.trim()).filter(|trimmed| trimmed.len() <= MAX_NAME_BYTES);
    let zone = trimmed.and_then(look_up).ok_or_else(|| not_recognized(name))?;
    // The cache outlives the statement, so it must not keep a name that is padded with blanks.
    if name.len() <= MAX_NAME_BYTES {
        let mut cache = cache.borrow_mut();
        if cache.len() == CACHED_ZONES {
            cache.remove(0);
        }
        cache.push((name.to_owned(), zone.clone()));
    }
    Ok(zone)
}

fn not_recognized(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"))
}

/// Splits a POSIX zone into its abbreviation, its offset in seconds east, and its daylight saving
/// part.
fn posix_parts(name: &str) -> Option<(&str, i32, &str)> {
    let (abbreviation, rest) = match name.strip_prefix('<') {
        Some(quoted) => quoted.split_once('>')?,
        None => name.split_at(name.find(|next: char| !next.is_ascii_alphabetic())?),
    };
    let sign = if rest.starts_with('-') { 1 } else { -1 };
    let digits = rest.strip_prefix(['+', '-']).unwrap_or(rest);
    let (hours, mut rest) = leading::<i32>(digits).ok().filter(|(_, rest)| *rest != digits)?;
    if hours > MAX_POSIX_HOURS || digits.len() - rest.len() > 3 {
        return Some((abbreviation, sign * offset(digits).ok()?, ""));
    }
    let mut seconds = hours * 3600;
    for unit in [60, 1] {
        if let Some(digits) = rest.strip_prefix(':') {
            let (count, after) = leading::<i32>(digits)
                .ok()
                .filter(|(count, after)| *count < 60 && *after != digits)?;
            (seconds, rest) = (seconds + count * unit, after);
        }
    }
    Some((abbreviation, sign * seconds, rest))
}

impl Zone {
    fn new(name: &str, rules: Rules) -> Zone {
        Zone { name: Some(name.into()), rules }
    }

    pub fn utc() -> Zone {
        Zone::new("UTC", Rules::Fixed(0))
    }

    pub fn fixed(seconds_east: i32) -> Zone {
        Zone { name: None, rules: Rules::Fixed(seconds_east) }
    }

    /// Parses a case-insensitive IANA name, an abbreviation, a POSIX zone or an offset such as
    /// `+05:30`. Fails with 22023.
    ///
    /// A positive bare offset is west of UTC, as in POSIX, because PostgreSQL reads `AT TIME ZONE
    /// '+5'` and `SET TimeZone = '+05:30'` that way.
    pub fn parse(name: &str) -> SqlResult<Zone> {
        ARGUMENTS.with(|cache| {
            cached(cache, name, |name| Zone::abbreviated(name).or_else(|| Zone::named(name)))
        })
    }

    /// Like [`Zone::parse`], but for the `TimeZone` setting, where an IANA name takes precedence
    /// over an abbreviation. So `CET` is the zone with summer time, not a fixed offset.
    pub fn parse_setting(name: &str) -> SqlResult<Zone> {
        SETTINGS.with(|cache| {
            cached(cache, name, |name| Zone::named(name).or_else(|| Zone::abbreviated(name)))
        })
    }

    /// As [`Zone::parse`], but a bare offset is positive to the east, as in a timestamp literal.
    pub fn parse_iso(name: &str) -> SqlResult<Zone> {
        let invalid = |message| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        if name.starts_with(|first: char| first.is_ascii_digit()) {
            return Err(invalid(format!(
                "invalid input syntax for type numeric time zone: \"{name}\""
            ))
            .hint("Numeric time zones must have \"-\" or \"+\" as first character."));
        }
        match name.strip_prefix(['+', '-']).map(offset) {
            Some(Ok(size)) => Ok(Zone::fixed(if name.starts_with('-') { -size } else { size })),
            Some(Err(Failure::Displacement)) => {
                Err(invalid(format!("numeric time zone \"{name}\" out of range")))
            }
            _ => Zone::parse(name),
        }
    }

    fn abbreviated(name: &str) -> Option<Zone> {
        let name = name.to_ascii_uppercase();
        let rules = match ABBREVIATIONS.binary_search_by_key(&name.as_str(), |row| row.0) {
            Ok(index) => Rules::Fixed(ABBREVIATIONS[index].1),
            Err(_) => Rules::Abbreviation(TimeZone::get(defining_zone(&name)?).ok()?),
        };
        Some(Zone::new(&name, rules))
    }

    fn named(name: &str) -> Option<Zone> {
        let name = name.to_ascii_uppercase();
        if name == "UTC" || name == "GMT" {
            return Some(Zone::new(&name, Rules::Fixed(0)));
        }
        if let Ok(zone) = TimeZone::get(&name) {
            let name = zone.iana_name().unwrap_or(&name);
            return Some(Zone::new(name, Rules::Table(zone.clone())));
        }
        let rules = match posix_parts(&name)? {
            (_, seconds, "") => Rules::Fixed(seconds),
            (.., daylight) if daylight.contains(',') => Rules::Table(TimeZone::posix(&name).ok()?),
            _ => Rules::Table(TimeZone::posix(&format!("{name}{DEFAULT_DAYLIGHT_RULE}")).ok()?),
        };
        Some(Zone::new(&name, rules))
    }

    /// Whether the zone's offset depends on the date, so that a time of day alone is not enough to
    /// determine it. Always false for an abbreviation, even one whose offset has changed over time.
    pub(super) fn needs_date(&self) -> bool {
        matches!(&self.rules, Rules::Table(zone) if zone.following(instant(i64::MIN)).next().is_some())
    }

    /// The session's time zone, or UTC if the `TimeZone` setting is invalid. A setting that is just
    /// a number, such as `5.5`, means hours east of UTC.
    pub fn of(formats: &Formats) -> Zone {
        if let Ok(hours) = formats.time_zone.trim().parse::<f64>()
            && (hours * 3600.0).abs() <= f64::from(super::MAX_ZONE_SECONDS)
        {
            return Zone::fixed((hours * 3600.0) as i32);
        }
        Zone::parse_setting(&formats.time_zone).unwrap_or_else(|_| Zone::utc())
    }

    /// Whether one offset holds at all times.
    pub fn is_fixed(&self) -> bool {
        matches!(self.rules, Rules::Fixed(_))
    }

    pub fn name(&self) -> String {
        if let Some(name) = &self.name {
            return name.to_string();
        }
        let seconds_east = self.offset_at(0);
        let sign = if seconds_east < 0 { '-' } else { '+' };
        let size = seconds_east.unsigned_abs();
        format!("{sign}{:02}:{:02}", size / 3600, size / 60 % 60)
    }

    /// Seconds east of UTC at an instant (microseconds since 2000-01-01 UTC).
    pub fn offset_at(&self, timestamptz: i64) -> i32 {
        match &self.rules {
            Rules::Fixed(seconds) => *seconds,
            Rules::Table(zone) => zone.to_offset(instant(timestamptz)).seconds(),
            Rules::Abbreviation(zone) => {
                let (at, name) = (instant(timestamptz), self.name.as_deref().unwrap_or_default());
                let current = zone.to_offset_info(at);
                if current.abbreviation() == name {
                    return current.offset().seconds();
                }
                let mut nearby = zone
                    .preceding(at)
                    .take(MAX_TRANSITIONS)
                    .chain(zone.following(at).take(MAX_TRANSITIONS));
                let last_use = nearby.find(|transition| transition.abbreviation() == name);
                last_use.map_or(current.offset(), |transition| transition.offset()).seconds()
            }
        }
    }

    /// Seconds east of UTC for a local time. As in PostgreSQL, an ambiguous time takes the offset
    /// after the transition, and a skipped time the offset before it.
    pub fn offset_of_local(&self, timestamp: i64) -> i32 {
        let zone = match &self.rules {
            Rules::Fixed(seconds) => return *seconds,
            Rules::Table(zone) | Rules::Abbreviation(zone) => zone,
        };
        let east = match zone.to_ambiguous_timestamp(civil(timestamp)).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset.seconds(),
            AmbiguousOffset::Gap { before, .. } => before.seconds(),
            AmbiguousOffset::Fold { after, .. } => after.seconds(),
        };
        match self.rules {
            Rules::Abbreviation(_) => {
                self.offset_at(timestamp.saturating_sub(i64::from(east) * SECOND_MICROSECONDS))
            }
            _ => east,
        }
    }

    /// The zone's abbreviation at an instant, such as `CET`, or a numeric offset if it has none.
    pub fn abbreviation_at(&self, timestamptz: i64) -> String {
        match &self.rules {
            Rules::Fixed(_) | Rules::Abbreviation(_) => {
                let name = self.name();
                posix_parts(&name).map_or(name.as_str(), |parts| parts.0).to_owned()
            }
            Rules::Table(zone) => {
                zone.to_offset_info(instant(timestamptz)).abbreviation().to_owned()
            }
        }
    }
}

/// Maps a timestamp to an instant that has the same zone rules and lies within the years that
/// `jiff` supports.
fn instant(timestamptz: i64) -> Timestamp {
    let near = match timestamptz {
        CYCLE_MICROSECONDS.. => CYCLE_MICROSECONDS + timestamptz % CYCLE_MICROSECONDS,
        _ => timestamptz.max(-CYCLE_MICROSECONDS),
    };
    Timestamp::from_second(near.div_euclid(SECOND_MICROSECONDS) + UNIX_EPOCH_SECONDS)
        .unwrap_or(Timestamp::UNIX_EPOCH)
}

fn civil(timestamp: i64) -> DateTime {
    jiff::tz::Offset::UTC.to_datetime(instant(timestamp))
}
