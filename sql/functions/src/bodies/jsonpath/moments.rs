//! Dates and times inside a `jsonpath`: what `.datetime()` makes.

use std::cmp::Ordering;
use std::fmt;

use types::datetime;
use types::formats::Formats;

use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::bodies::formatting;
use crate::context::EvalContext;

#[derive(Clone, Debug)]
pub(super) enum Moment {
    Date(i32),
    Time(i64),
    /// Seconds west of UTC, as in [`Datum::TimeTz`].
    TimeTz(i64, i32),
    Timestamp(i64),
    /// With the seconds *west* of UTC it was written with.
    TimestampTz(i64, i32),
}

fn not_recognized(text: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION,
        format!("datetime format is not recognized: \"{text}\""),
    )
    .hint("Use a datetime template argument to specify the input data format.")
}

impl Moment {
    /// Without a template, any ISO 8601 form is accepted.
    pub(super) fn read(text: &str, template: Option<&str>) -> SqlResult<Moment> {
        if let Some(template) = template {
            return Moment::by_template(text, template);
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
        Moment::by_template(text, &iso).map_err(|_| not_recognized(text))
    }

    /// The fields of the template decide the type.
    fn by_template(text: &str, template: &str) -> SqlResult<Moment> {
        let local =
            |date, time: i64| datetime::date_to_timestamp(date).map(|midnight| midnight + time);
        let invalid = |what| {
            SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, format!("datetime format is {what}"))
        };
        Ok(match formatting::read_standard(text, template)? {
            (Some(date), Some(time), Some(east)) => Moment::TimestampTz(
                datetime::timestamp_to_timestamptz(
                    local(date, time)?,
                    &datetime::Zone::fixed(east),
                )?,
                -east,
            ),
            (Some(date), Some(time), None) => Moment::Timestamp(local(date, time)?),
            (Some(date), None, None) => Moment::Date(date),
            (None, Some(time), Some(east)) => Moment::TimeTz(time, -east),
            (None, Some(time), None) => Moment::Time(time),
            (Some(_), None, Some(_)) => return Err(invalid("zoned but not timed")),
            (None, None, _) => return Err(invalid("not dated and not timed")),
        })
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Moment::Date(_) => "date",
            Moment::Time(_) => "time without time zone",
            Moment::TimeTz(..) => "time with time zone",
            Moment::Timestamp(_) => "timestamp without time zone",
            Moment::TimestampTz(..) => "timestamp with time zone",
        }
    }

    /// The order; `None` if a date is compared with a time. Crossing between zones and none needs `zones`.
    pub(super) fn compare(
        &self,
        other: &Moment,
        context: &dyn EvalContext,
        zones: bool,
    ) -> SqlResult<Option<Ordering>> {
        use Moment::{Date, Time, TimeTz, Timestamp, TimestampTz};
        let with_zone = |moment: &Moment, target: &'static str| {
            if !zones {
                return Err(SqlError::new(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    format!(
                        "cannot convert value from {} to {target} without time zone usage",
                        moment.short_name()
                    ),
                )
                .hint("Use *_tz() function for time zone support."));
            }
            Ok(datetime::Zone::of(context.formats()))
        };
        let instant = |moment: &Moment| -> SqlResult<i64> {
            match moment {
                Date(date) => {
                    let zone = with_zone(moment, "timestamptz")?;
                    datetime::date_to_timestamptz(*date, &zone)
                }
                Timestamp(local) => {
                    let zone = with_zone(moment, "timestamptz")?;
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
                let zoned = |moment: &Moment| -> SqlResult<Datum> {
                    Ok(match moment {
                        Time(time) => {
                            let zone = with_zone(moment, "timetz")?;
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

    fn short_name(&self) -> &'static str {
        match self {
            Moment::Date(_) => "date",
            Moment::Time(_) => "time",
            Moment::TimeTz(..) => "timetz",
            Moment::Timestamp(_) => "timestamp",
            Moment::TimestampTz(..) => "timestamptz",
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let formats = Formats::default();
        let mut out = String::new();
        match self {
            Moment::Date(date) => datetime::format_date(*date, &formats, &mut out),
            Moment::Time(time) => datetime::format_time(*time, &mut out),
            Moment::TimeTz(time, west) => {
                datetime::format_time(*time, &mut out);
                write_offset(*west, &mut out);
            }
            Moment::Timestamp(local) => {
                datetime::format_timestamp(*local, &formats, &mut out);
                out = out.replacen(' ', "T", 1);
            }
            Moment::TimestampTz(instant, west) => {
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
