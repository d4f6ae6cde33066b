//! Times as users write them, and how they map to commit timestamps.

use std::fmt;

use protocol::Timestamp;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

const MAX_NAME_BYTES: usize = 63;
/// The archive records a change in the offset between commit timestamps and wall time only if the
/// change is larger than this, or if the offset returns to zero.
const OFFSET_TOLERANCE_NANOS: u64 = 10_000_000;
/// The threshold that distinguishes a gradual clock correction (slewing) from a clock jump. During
/// slewing, the offset between commit timestamps and wall time shrinks, and the archive records it
/// in small steps. Each step leaves a gap of wall times that correspond to no timestamp. A gap
/// shorter than this threshold counts as slewing, and a longer one as a jump.
const SLEW_NANOS: u64 = 1_000_000_000;

/// A wall-clock date and time with the precision of `timestamptz`. Displayed and serialized as RFC
/// 3339.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WallTime(jiff::Timestamp);

impl WallTime {
    /// Converts nanoseconds since the Unix epoch, rounding down to a microsecond.
    pub fn from_nanos(nanos: u64) -> WallTime {
        WallTime(
            jiff::Timestamp::from_microsecond((nanos / 1_000).cast_signed())
                .expect("before the year 2555"),
        )
    }

    pub fn now() -> WallTime {
        WallTime::from_nanos(runtime::clock::machine_time().0)
    }

    /// Nanoseconds since the Unix epoch, clamped to the range of `u64`.
    pub fn nanos(self) -> u64 {
        u64::try_from(self.0.as_nanosecond().max(0)).unwrap_or(u64::MAX)
    }

    pub fn seconds_since(self, earlier: WallTime) -> f64 {
        self.0.duration_since(earlier.0).as_secs_f64()
    }
}

impl fmt::Display for WallTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.6}", self.0)
    }
}

impl TryFrom<String> for WallTime {
    type Error = jiff::Error;

    fn try_from(text: String) -> std::result::Result<WallTime, jiff::Error> {
        text.parse().map(WallTime)
    }
}

impl From<WallTime> for String {
    fn from(time: WallTime) -> String {
        time.to_string()
    }
}

/// The point in time to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    Latest,
    Time(WallTime),
    Name(String),
}

impl Target {
    /// Parses `latest`, a name, a time with a UTC offset, or a negative duration from `now`.
    pub fn parse(text: &str, now: WallTime) -> Result<Target> {
        let text = text.trim();
        let time = match text.strip_prefix('-') {
            _ if text == "latest" => return Ok(Target::Latest),
            _ if check_name(text).is_ok() => return Ok(Target::Name(text.to_owned())),
            Some(ago) => {
                humantime::parse_duration(ago).ok().and_then(|ago| now.0.checked_sub(ago).ok())
            }
            None => parse_time(text),
        };
        time.map(|time| Target::Time(WallTime(time))).ok_or_else(|| {
            Error::Invalid(format!(
                "invalid time \"{text}\": expected latest, a backup's name, a duration such as -10m, or a time with a \
                 UTC offset such as 2027-01-31T12:00:00Z, \"2027-01-31 12:00 UTC\" or \"2027-01-31 13:00:00.5+01\""
            ))
        })
    }
}

/// Parses a time in RFC 3339 format, or a date and a time of day followed by a zone: an offset,
/// `UTC`, or a name such as `Europe/Berlin`. Returns `None` for two kinds of ambiguous input. One
/// is a zone abbreviation without an offset, unless it means UTC, as `GMT` and `Z` do. The other is
/// a local time that a daylight saving change skips or repeats.
fn parse_time(text: &str) -> Option<jiff::Timestamp> {
    let is_letter = |one: char| one.is_ascii_alphabetic();
    let is_offset = |zone: &str| zone.starts_with(['+', '-']);
    let mut words: Vec<&str> = text.split_whitespace().collect();
    // Drop a zone abbreviation that follows the offset, as in the times that Go programs print.
    if let [_, _, offset, name] = words[..]
        && is_offset(offset)
        && (name.chars().all(is_letter) || is_offset(name) && offset.starts_with(name))
    {
        words.pop();
    }
    if let [local @ .., zone] = &words[..]
        && (is_offset(zone) || zone.starts_with(is_letter) && zone.contains('/'))
    {
        let local = local.join(" ");
        if is_offset(zone) {
            return format!("{local}{zone}").parse().ok();
        }
        // Reject a date without a time, because jiff would read it as midnight. Also reject a time
        // that has both an offset and a zone name, because jiff would ignore the offset.
        if !local.contains(':') || local.parse::<jiff::Timestamp>().is_ok() {
            return None;
        }
        let zone = jiff::tz::TimeZone::get(zone).ok()?;
        return zone.to_ambiguous_timestamp(local.parse().ok()?).unambiguous().ok();
    }
    let text = words.join(" ");
    let local = text.trim_end_matches(is_letter);
    match text[local.len()..].to_ascii_uppercase().as_str() {
        "" => text.parse().ok(),
        "Z" | "UTC" | "GMT" | "ZULU" => format!("{}Z", local.trim_end()).parse().ok(),
        _ => None,
    }
}

/// Validates a snapshot name. It must not be parsable as another kind of [`Target`], such as
/// `latest`.
pub fn check_name(name: &str) -> Result<()> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        && name.len() <= MAX_NAME_BYTES
        && name != "latest";
    is_valid.then_some(()).ok_or_else(|| {
        Error::Invalid(format!(
            "invalid backup name \"{name}\": use up to {MAX_NAME_BYTES} letters, digits, - _ and ., beginning with a \
             letter; \"latest\" is reserved"
        ))
    })
}

/// The history of the offset between commit timestamps and the wall-clock time that SQL's `now()`
/// shows. The two differ after a wall clock has been set back. Each element holds a timestamp, and
/// the offset in nanoseconds that applies after it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClockHistory(Vec<(Timestamp, u64)>);

impl ClockHistory {
    fn offset_at(&self, tau: Timestamp) -> u64 {
        self.0.iter().rfind(|(after, _)| *after < tau).map_or(0, |(_, offset)| *offset)
    }

    pub fn is_outdated_by(&self, offset: u64) -> bool {
        let last = self.offset_at(Timestamp::MAX);
        last.abs_diff(offset) > OFFSET_TOLERANCE_NANOS || offset == 0 && last != 0
    }

    pub fn set_offset(&mut self, after: Timestamp, offset: u64) {
        self.0.pop_if(|last| last.0 == after);
        self.0.push((after, offset));
    }

    pub fn forget_before(&mut self, tau: Timestamp) {
        self.0.drain(..self.0.partition_point(|(after, _)| *after < tau).saturating_sub(1));
    }

    /// The commit timestamps after which the offset between cluster time and wall-clock time
    /// changes.
    pub fn changes(&self) -> impl Iterator<Item = Timestamp> {
        self.0.iter().map(|(after, _)| *after)
    }

    pub fn wall_time(&self, tau: Timestamp) -> WallTime {
        WallTime::from_nanos(tau.minus_nanos(self.offset_at(tau)).0)
    }

    /// Converts a wall time to a commit timestamp. A time that occurred twice maps to its later
    /// occurrence, and a time that a clock jump skipped maps to the moment of the jump.
    pub fn timestamp(&self, time: WallTime) -> Timestamp {
        let (wall, mut end) = (Timestamp(time.nanos()), Timestamp::MAX);
        let mut jump = None;
        for &(after, offset) in self.0.iter().rev() {
            match wall.plus_nanos(offset) {
                tau if tau > end && tau.nanos_since(end) < SLEW_NANOS => return end,
                // Each iteration examines one period in which the clock offset was constant. `time`
                // is later than every wall time in this period, so a forward clock jump at its end
                // may have skipped `time`. Remember that jump as a fallback, but keep searching:
                // the clock may have shown `time` in an earlier period, before it was set back.
                tau if tau > end => jump = jump.or(Some(end)),
                tau if tau > after => return tau,
                _ => {}
            }
            end = after;
        }
        if wall <= end { wall } else { jump.unwrap_or(end) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn restore_target_parses_as_a_timestamp_a_relative_time_or_a_name() {
        let parse = |text| Target::parse(text, WallTime::from_nanos(4_200 * SECOND + SECOND / 2));
        let expected = Target::Time(WallTime::from_nanos(3_600 * SECOND + SECOND / 2));
        for text in [
            "-10m",
            "-9min 60s",
            "1970-01-01T01:00:00.5Z",
            " 1970-01-01 01:00:00.5+00",
            "1970-01-01 06:30:00.5+05:30",
        ] {
            assert_eq!(parse(text).as_ref(), Ok(&expected), "{text}");
        }
        assert_eq!(parse("v1.2"), Ok(Target::Name("v1.2".to_owned())));
        for text in ["", "10m", "-", "1970-01-01", "1970-01-01 01:00:00", "../x", "-99999years"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn restore_target_accepts_only_unambiguous_time_zones() {
        let parse = |text| Target::parse(text, WallTime::from_nanos(0));
        let expected = Ok(Target::Time(WallTime("2027-01-31T12:00:00Z".parse().unwrap())));
        for text in [
            "2027-01-31 12:00:00 UTC",
            "2027-01-31  12:00:00.000  utc",
            "2027-01-31T12:00:00UTC",
            "2027-01-31T12:00:00z",
            "2027-01-31 12:00 GMT",
            "2027-01-31 12:00:00 Z",
            "2027-01-31 12:00:00 +00:00",
            "2027-01-31T13:00:00 +01",
            "2027-01-31 06:30:00 -0530",
            "2027-01-31 12:00:00 +0000 UTC",
            "2027-01-31 13:00:00 +0100 CET",
            "2027-01-31 09:00:00 -0300 -03",
            "2027-01-31 13:00:00 Europe/Berlin",
            "2027-01-31T13:00:00+01:00[Europe/Berlin]",
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        for text in [
            "2027-01-31 UTC",
            "2027-01-31 +01",
            "2027-01-31 Europe/Berlin",
            "2027-01-31 12:00:00 CST",
            "2027-01-31 12:00:00 UTC+1",
            "2027-01-31 12:00:00+01 UTC",
            "2027-01-31 12:00:00 +01 +02",
            "2027-01-31 12:00:00+05 Europe/Berlin",
            "2027-01-31 12:00:00 Nowhere/Else",
            "2027-03-28 02:30:00 Europe/Berlin",
            "2027-10-31 02:30:00 Europe/Berlin",
            "+01",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn archive_maps_wall_times_to_commit_timestamps_across_clock_jumps() {
        let mut history = ClockHistory::default();
        history.set_offset(Timestamp(100 * SECOND), 30 * SECOND);
        history.set_offset(Timestamp(200 * SECOND), 0);
        for (wall, tau) in [(50, 50), (80, 110), (170, 200), (210, 210)] {
            let (wall, tau) = (WallTime::from_nanos(wall * SECOND), Timestamp(tau * SECOND));
            assert_eq!((history.timestamp(wall), history.wall_time(tau)), (tau, wall));
        }
        assert_eq!(history.timestamp(WallTime::from_nanos(180 * SECOND)), Timestamp(200 * SECOND));
    }
}
