//! Input functions of dates, times and timestamps.

use super::calendar::join_timestamp;
use super::decode::{Special, Target, decode};
use super::tokens::Failure;
use super::{
    DAY_MICROSECONDS, MAX_DATE, MIN_DATE, SECOND_MICROSECONDS, UNIX_EPOCH_SECONDS, Zone,
    round_to_modifier, split_timestamp, timestamp_to_date, timestamptz_to_timestamp,
};
use crate::io::InputContext;
use crate::{SqlError, SqlResult, sqlstate};

fn report(failure: Failure, type_name: &str, text: &str) -> SqlError {
    let overflow = || {
        SqlError::new(
            sqlstate::DATETIME_FIELD_OVERFLOW,
            format!("date/time field value out of range: \"{text}\""),
        )
    };
    match failure {
        Failure::Syntax => SqlError::new(
            sqlstate::INVALID_DATETIME_FORMAT,
            format!("invalid input syntax for type {type_name}: \"{text}\""),
        ),
        Failure::Field => overflow(),
        Failure::MonthOrDay => {
            overflow().hint("Perhaps you need a different \"datestyle\" setting.")
        }
        Failure::Displacement => SqlError::new(
            sqlstate::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            format!("time zone displacement out of range: \"{text}\""),
        ),
        Failure::Other(error) => error,
    }
}

fn out_of_range(type_name: &str, text: &str) -> SqlError {
    SqlError::new(
        sqlstate::DATETIME_FIELD_OVERFLOW,
        format!("{type_name} out of range: \"{text}\""),
    )
}

pub(super) fn local_now(context: &InputContext<'_>) -> i64 {
    timestamptz_to_timestamp(context.now, &Zone::of(context.formats)).unwrap_or(context.now)
}

fn special_value(special: Special, now: i64) -> i64 {
    match special {
        Special::Infinity => i64::MAX,
        Special::NegativeInfinity => i64::MIN,
        Special::Epoch => -UNIX_EPOCH_SECONDS * SECOND_MICROSECONDS,
        Special::Now => now,
    }
}

pub fn parse_date(text: &str, context: &InputContext<'_>) -> SqlResult<i32> {
    let fail = |failure| report(failure, "date", text);
    let decoded = decode(text, Target::Date, context).map_err(fail)?;
    if let Some(special) = decoded.special {
        return Ok(timestamp_to_date(special_value(special, local_now(context))));
    }
    let days = i32::try_from(decoded.date.ok_or_else(|| fail(Failure::Syntax))?).ok();
    days.filter(|days| (MIN_DATE..=MAX_DATE).contains(days))
        .ok_or_else(|| out_of_range("date", text))
}

/// The time, and its offset in seconds east of UTC.
fn time_of(text: &str, context: &InputContext<'_>) -> Result<(i64, i32), Failure> {
    let decoded = decode(text, Target::Time, context)?;
    let (today, now) = split_timestamp(local_now(context));
    let zone = match decoded.zone {
        // A named zone's offset depends on the date, so the input must give one.
        Some(zone) if decoded.date.is_none() && zone.needs_date() => return Err(Failure::Syntax),
        Some(zone) => zone,
        None => Zone::of(context.formats),
    };
    if decoded.special == Some(Special::Now) {
        return Ok((now, zone.offset_at(context.now)));
    }
    let time = decoded.time.ok_or(Failure::Syntax)?;
    let local = join_timestamp(decoded.date.unwrap_or(today.into()), time).ok_or(Failure::Field)?;
    Ok((time, zone.offset_of_local(local)))
}

pub fn parse_time(text: &str, modifier: i32, context: &InputContext<'_>) -> SqlResult<i64> {
    let (time, _) = time_of(text, context).map_err(|failure| report(failure, "time", text))?;
    Ok(round_to_modifier(time, modifier))
}

pub fn parse_timetz(
    text: &str,
    modifier: i32,
    context: &InputContext<'_>,
) -> SqlResult<(i64, i32)> {
    let (time, east) =
        time_of(text, context).map_err(|failure| report(failure, "time with time zone", text))?;
    Ok((round_to_modifier(time, modifier), -east))
}

pub fn parse_timestamp(text: &str, modifier: i32, context: &InputContext<'_>) -> SqlResult<i64> {
    let fail = |failure| report(failure, "timestamp", text);
    let decoded = decode(text, Target::Date, context).map_err(fail)?;
    let local = match (decoded.special, decoded.date) {
        (Some(special), _) => Some(special_value(special, local_now(context))),
        (None, Some(date)) => join_timestamp(date, decoded.time.unwrap_or(0)),
        (None, None) => return Err(fail(Failure::Syntax)),
    };
    Ok(round_to_modifier(local.ok_or_else(|| out_of_range("timestamp", text))?, modifier))
}

pub fn parse_timestamptz(text: &str, modifier: i32, context: &InputContext<'_>) -> SqlResult<i64> {
    let fail = |failure| report(failure, "timestamp with time zone", text);
    let decoded = decode(text, Target::Date, context).map_err(fail)?;
    let instant = match (decoded.special, decoded.date) {
        (Some(special), _) => Some(special_value(special, context.now)),
        (None, Some(date)) => {
            // Apply the zone's offset before the range check: only the UTC instant has to be in
            // range, not the local time.
            let time = decoded.time.unwrap_or(0);
            let zone = decoded.zone.unwrap_or_else(|| Zone::of(context.formats));
            let east =
                zone.offset_of_local(date.saturating_mul(DAY_MICROSECONDS).saturating_add(time));
            join_timestamp(date, time - i64::from(east) * SECOND_MICROSECONDS)
        }
        (None, None) => return Err(fail(Failure::Syntax)),
    };
    Ok(round_to_modifier(instant.ok_or_else(|| out_of_range("timestamp", text))?, modifier))
}

/// The day number of a calendar date, for tests.
#[cfg(test)]
pub(super) fn date(year: i32, month: u32, day: u32) -> i32 {
    super::date_from_fields(year, month, day).expect("on the calendar")
}
