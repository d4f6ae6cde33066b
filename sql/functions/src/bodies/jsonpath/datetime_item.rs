//! The date and time items that the `jsonpath` method `.datetime()` produces.

use std::cmp::Ordering;
use std::fmt;

use types::datetime;
use types::formats::Formats;

use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::bodies::formatting;
use crate::context::EvalContext;

#[derive(Clone, Debug)]
pub(super) enum DatetimeItem {
    Date(i32),
    Time(i64),
    /// The time of day, and the zone's offset in seconds west of UTC, as in [`Datum::TimeTz`].
    TimeTz(i64, i32),
    Timestamp(i64),
    /// The instant, and the offset of the input in seconds *west* of UTC.
    TimestampTz(i64, i32),
}

fn not_recognized(text: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION,
        format!("datetime format is not recognized: \"{text}\""),
    )
    .hint("Use a datetime template argument to specify the input data format.")
}

impl DatetimeItem {
    /// Parses the argument of `.datetime()`. Without a template, any ISO 8601 form is accepted.
    pub(super) fn read(text: &str, template: Option<&str>) -> SqlResult<DatetimeItem> {
        if let Some(template) = template {
            return DatetimeItem::by_template(text, template);
        }
        let local = text.trim_end().strip_suffix(['Z', 'z']).filter(|local| local.contains(':'));
        if let Some(local) = local {
            let with_offset = format!("{}+00", local.trim_end());
            return DatetimeItem::read(&with_offset, None).map_err(|_| not_recognized(text));
        }
        let mut iso = String::from("YYYY-MM-DD");
        if let Some((head, clock)) = text.split_once(':') {
            match (head.contains('-'), head.contains('T')) {
                (false, _) => iso.clear(),
                (true, true) => iso.push_str("\"T\""),
                (true, false) => iso.push(' '),
            }
            iso.push_str(if clock.contains('.') { "HH24:MI:SS.US" } else { "HH24:MI:SS" });
            if let Some((_, zone)) = clock.trim_end().split_once(['+', '-', ' ']) {
                iso.push_str(if zone.contains(':') { "TZH:TZM" } else { "TZH" });
            }
        }
        DatetimeItem::by_template(text, &iso).map_err(|_| not_recognized(text))
    }

    /// Parses `text` with a template. The fields that the template contains determine the result
    /// type: date, time or timestamp, with or without a time zone.
    fn by_template(text: &str, template: &str) -> SqlResult<DatetimeItem> {
        let local =
            |date, time: i64| datetime::date_to_timestamp(date).map(|midnight| midnight + time);
        let invalid = |what| {
            SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, format!("datetime format is {what}"))
        };
        Ok(match formatting::read_standard(text, template)? {
            (Some(date), Some(time), Some(east)) => DatetimeItem::TimestampTz(
                datetime::timestamp_to_timestamptz(
                    local(date, time)?,
                    &datetime::Zone::fixed(east),
                )?,
                -east,
            ),
            (Some(date), Some(time), None) => DatetimeItem::Timestamp(local(date, time)?),
            (Some(date), None, None) => DatetimeItem::Date(date),
            (None, Some(time), Some(east)) => DatetimeItem::TimeTz(time, -east),
            (None, Some(time), None) => DatetimeItem::Time(time),
            (Some(_), None, Some(_)) => return Err(invalid("zoned but not timed")),
            (None, None, _) => return Err(invalid("not dated and not timed")),
        })
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            DatetimeItem::Date(_) => "date",
            DatetimeItem::Time(_) => "time without time zone",
            DatetimeItem::TimeTz(..) => "time with time zone",
            DatetimeItem::Timestamp(_) => "timestamp without time zone",
            DatetimeItem::TimestampTz(..) => "timestamp with time zone",
        }
    }

    /// Compares two date or time values. Returns `None` if one is a time of day and the other is a
    /// date or timestamp. If only one of the values has a time zone, the comparison is an error
    /// unless `zones` is true.
    pub(super) fn compare(
        &self,
        other: &DatetimeItem,
        context: &dyn EvalContext,
        zones: bool,
    ) -> SqlResult<Option<Ordering>> {
        use DatetimeItem::{Date, Time, TimeTz, Timestamp, TimestampTz};
        let with_zone = |item: &DatetimeItem, target: &'static str| {
            item.conversion_zone(target, context, zones)
        };
        let instant = |item: &DatetimeItem| -> SqlResult<i64> {
            match item {
                Date(date) => {
                    let zone = with_zone(item, "timestamptz")?;
                    datetime::date_to_timestamptz(*date, &zone)
                }
                Timestamp(local) => {
                    let zone = with_zone(item, "timestamptz")?;
                    datetime::timestamp_to_timestamptz(*local, &zone)
                }
                TimestampTz(instant, _) => Ok(*instant),
                _ => Ok(0),
            }
        };
        let order = match (self, other) {
            (Date(left), Date(right)) => left.cmp(right),
            (Time(left), Time(right)) | (Timestamp(left), Timestamp(right)) => left.cmp(right),
            (Date(left), Timestamp(right)) => (*left, 0).cmp(&datetime::split_timestamp(*right)),
            (Timestamp(left), Date(right)) => datetime::split_timestamp(*left).cmp(&(*right, 0)),
            (TimestampTz(..), Date(_) | Timestamp(_) | TimestampTz(..))
            | (Date(_) | Timestamp(_), TimestampTz(..)) => instant(self)?.cmp(&instant(other)?),
            (TimeTz(..) | Time(_), TimeTz(..) | Time(_)) => {
                let zoned = |item: &DatetimeItem| -> SqlResult<Datum> {
                    Ok(match item {
                        Time(time) => {
                            let zone = with_zone(item, "timetz")?;
                            let today = context.transaction_time();
                            let local = datetime::timestamptz_to_timestamp(today, &zone)?;
                            Datum::TimeTz(*time, ((today - local) / 1_000_000) as i32)
                        }
                        TimeTz(time, west) => Datum::TimeTz(*time, *west),
                        _ => Datum::Null,
                    })
                };
                types::compare::compare(&zoned(self)?, &zoned(other)?)
            }
            _ => return Ok(None),
        };
        Ok(Some(order))
    }

    /// The session's time zone, for a conversion to the type `target`. Fails unless `zones` is set.
    pub(super) fn conversion_zone(
        &self,
        target: &str,
        context: &dyn EvalContext,
        zones: bool,
    ) -> SqlResult<datetime::Zone> {
        if zones {
            return Ok(datetime::Zone::of(context.formats()));
        }
        let source = self.short_name();
        let message =
            format!("cannot convert value from {source} to {target} without time zone usage");
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint("Use *_tz() function for time zone support."))
    }

    fn short_name(&self) -> &'static str {
        match self {
            DatetimeItem::Date(_) => "date",
            DatetimeItem::Time(_) => "time",
            DatetimeItem::TimeTz(..) => "timetz",
            DatetimeItem::Timestamp(_) => "timestamp",
            DatetimeItem::TimestampTz(..) => "timestamptz",
        }
    }
}

impl fmt::Display for DatetimeItem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let formats = Formats::default();
        let mut out = String::new();
        match self {
            DatetimeItem::Date(date) => datetime::format_date(*date, &formats, &mut out),
            DatetimeItem::Time(time) => datetime::format_time(*time, &mut out),
            DatetimeItem::TimeTz(time, west) => {
                datetime::format_time(*time, &mut out);
                write_offset(*west, &mut out);
            }
            DatetimeItem::Timestamp(local) => {
                datetime::format_timestamp(*local, &formats, &mut out);
                out = out.replacen(' ', "T", 1);
            }
            DatetimeItem::TimestampTz(instant, west) => {
                let local = instant.saturating_sub(i64::from(*west) * 1_000_000);
                datetime::format_timestamp(local, &formats, &mut out);
                out = out.replacen(' ', "T", 1);
                write_offset(*west, &mut out);
            }
        }
        formatter.write_str(&out)
    }
}

fn write_offset(west: i32, out: &mut String) {
    let sign = if west > 0 { '-' } else { '+' };
    let seconds = west.abs();
    out.push_str(&format!("{sign}{:02}:{:02}", seconds / 3600, seconds / 60 % 60));
}
