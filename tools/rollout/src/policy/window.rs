//! Weekly maintenance windows, such as `Mon-Fri 22:00-02:00`, in a time zone.
//!
//! A window is open while the local clock shows a time within it. On a day with a daylight saving
//! change it is therefore an hour shorter or longer.

use std::str::FromStr;

use jiff::ToSpan;
use jiff::tz::TimeZone;

use crate::time::Time;

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const DAY_MINUTES: u32 = 24 * 60;
/// How many days ahead to search for a window. Two weeks are needed, because a daylight saving
/// change can skip a weekly window once.
const SEARCH_DAYS: usize = 15;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The weekdays on which the window opens, starting with Monday.
    days: [bool; 7],
    start_minute: u32,
    length_minutes: u32,
}

impl FromStr for Window {
    type Err = String;

    fn from_str(text: &str) -> Result<Window, String> {
        let parse = || {
            let (days, times) = match text.trim().rsplit_once(' ') {
                Some((days, times)) => (parse_days(days)?, times),
                None => ([true; 7], text.trim()),
            };
            let (start, end) = times.split_once('-')?;
            let (start, end) = (parse_minute(start)?, parse_minute(end)?);
            let length = if end > start { end - start } else { end + DAY_MINUTES - start };
            let window = Window { days, start_minute: start, length_minutes: length };
            (start != end && start < DAY_MINUTES).then_some(window)
        };
        parse().ok_or_else(|| {
            format!(
                "invalid window \"{text}\": expected \"02:00-06:00\", \"Sat,Sun 00:00-24:00\" or \
                 \"Mon-Fri 22:00-02:00\""
            )
        })
    }
}

fn parse_days(text: &str) -> Option<[bool; 7]> {
    let day = |name: &str| DAYS.iter().position(|day| day.eq_ignore_ascii_case(name.trim()));
    let mut days = [false; 7];
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (day(first)?, day(last)?);
        (0..=(last + 7 - first) % 7).for_each(|offset| days[(first + offset) % 7] = true);
    }
    Some(days)
}

fn parse_minute(text: &str) -> Option<u32> {
    let (hour, minute) = text.split_once(':').filter(|(_, minute)| minute.len() == 2)?;
    let (hour, minute) = (hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?);
    Some(u32::from(hour) * 60 + u32::from(minute)).filter(|all| minute < 60 && *all <= DAY_MINUTES)
}

impl Window {
    fn contains(&self, day: usize, minute: u32) -> bool {
        let covers = |minute: u32| {
            (self.start_minute..self.start_minute + self.length_minutes).contains(&minute)
        };
        (self.days[day] && covers(minute))
            || (self.days[(day + 6) % 7] && covers(minute + DAY_MINUTES))
    }
}

/// The maintenance windows, during which nodes may be restarted. An empty list allows restarts at
/// any time.
#[derive(Clone, Debug)]
pub struct Schedule {
    pub windows: Vec<Window>,
    pub zone: TimeZone,
}

impl Schedule {
    pub fn is_open(&self, time: Time) -> bool {
        let local = self.zone.to_datetime(time.timestamp());
        let day = usize::from(local.weekday().to_monday_zero_offset().unsigned_abs());
        let minute =
            u32::from(local.hour().unsigned_abs()) * 60 + u32::from(local.minute().unsigned_abs());
        self.windows.is_empty() || self.windows.iter().any(|window| window.contains(day, minute))
    }

    /// The first time from `now` on at which a window is open.
    pub fn next_open(&self, now: Time) -> Time {
        if self.is_open(now) {
            return now;
        }
        // Collect the times at which a window can open. It opens at its start time, which occurs
        // twice if the clock is set back. It also opens if a clock change jumps into the window.
        let mut candidates = Vec::new();
        let today = self.zone.to_datetime(now.timestamp()).date();
        for day in today.series(1.day()).take(SEARCH_DAYS) {
            for start in self.windows.iter().map(|window| window.start_minute) {
                let local = day.at((start / 60) as i8, (start % 60) as i8, 0, 0);
                let ambiguous = self.zone.to_ambiguous_timestamp(local);
                candidates.extend(ambiguous.earlier().into_iter().chain(ambiguous.later()));
            }
        }
        candidates.extend(self.zone.following(now.timestamp()).next().map(|jump| jump.timestamp()));
        let times = candidates.iter().map(|at| Time(at.as_millisecond().unsigned_abs()));
        times.filter(|time| *time > now && self.is_open(*time)).min().unwrap_or(Time(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_open(window: &str, zone: &str, now: &str) -> String {
        let windows = vec![window.parse().expect("a window")];
        let schedule = Schedule { windows, zone: TimeZone::get(zone).expect("a zone") };
        let now: jiff::Timestamp = now.parse().expect("a timestamp");
        schedule.next_open(Time(now.as_millisecond().unsigned_abs())).to_string()
    }

    #[test]
    fn maintenance_windows_handle_weekdays_midnight_and_daylight_saving() {
        // 2026-03-27 is a Friday. Berlin skips 02:00 to 03:00 on the 29th.
        for (window, zone, now, expected) in [
            ("Mon-Fri 22:00-02:00", "UTC", "03-28T01:59:59", "03-28T01:59:59"),
            ("Mon-Fri 22:00-02:00", "UTC", "03-28T02:00:00", "03-30T22:00:00"),
            ("sun 23:00-01:00", "UTC", "03-30T00:30:00", "03-30T00:30:00"),
            ("Fri-Mon 00:00-24:00", "UTC", "03-31T00:00:00", "04-03T00:00:00"),
            ("Tue, Sat 9:00-10:00", "Asia/Kolkata", "03-27T12:00:30", "03-28T03:30:00"),
            ("04:00-05:00", "Europe/Berlin", "03-28T00:00:00", "03-28T03:00:00"),
            ("04:00-05:00", "Europe/Berlin", "03-29T00:00:00", "03-29T02:00:00"),
            ("02:30-04:00", "Europe/Berlin", "03-29T00:00:00", "03-29T01:00:00"),
            ("02:15-02:30", "Europe/Berlin", "10-25T00:40:00", "10-25T01:15:00"),
            ("Sun 02:00-03:00", "Europe/Berlin", "03-27T00:00:00", "04-05T00:00:00"),
        ] {
            let found = next_open(window, zone, &format!("2026-{now}Z"));
            assert_eq!(found, format!("2026-{expected}Z"), "{window} at {now}");
        }
    }

    #[test]
    fn malformed_maintenance_windows_are_refused() {
        for text in [
            "",
            "Sat",
            "Sat 2-6",
            "02:00-02:00",
            "24:00-01:00",
            "01:60-03:00",
            "01:00-24:01",
            "Caturday 01:00-02:00",
            "Mon- 01:00-02:00",
            "01:0-02:00",
        ] {
            assert!(text.parse::<Window>().is_err(), "{text}");
        }
    }
}
