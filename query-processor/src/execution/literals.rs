//! Reads the literals of a prepared statement as they were read when it was prepared.
//!
//! PostgreSQL keeps the analyzed statement. Here each new plan starts from the syntax tree, so it must not follow later
//! values of `TimeZone`, `DateStyle`, `IntervalStyle` and `array_nulls`, or the clock.

use std::sync::Arc;

use functions::context::{DateOrder, Formats, IntervalFormat};
use functions::input_output;
use session::{LiteralDateOrder, LiteralSettings};
use types::{Datum, Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;

/// Words in a date or time whose meaning depends on when they are read.
const RELATIVE_TIMES: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

/// The state of reading literals for one plan.
#[derive(Default)]
pub struct LiteralReading {
    /// `None`: the session's present settings apply.
    pub settings: Option<Arc<LiteralSettings>>,
    pub may_depend_on_clock: bool,
}

impl StatementEnvironment {
    /// The current values of everything that affects how a literal is parsed.
    pub fn literal_settings(&self) -> LiteralSettings {
        let formats = &self.formats;
        LiteralSettings {
            now: self.transaction_time,
            time_zone: formats.time_zone.clone(),
            date_order: match formats.date_order {
                DateOrder::MonthDayYear => LiteralDateOrder::MonthDayYear,
                DateOrder::DayMonthYear => LiteralDateOrder::DayMonthYear,
                DateOrder::YearMonthDay => LiteralDateOrder::YearMonthDay,
            },
            sql_standard_intervals: formats.interval_format == IntervalFormat::SqlStandard,
            array_nulls: formats.array_nulls,
        }
    }

    /// Reads a literal in the text of the statement that is being planned.
    pub(super) fn read_statement_literal(
        &self,
        type_oid: Oid,
        text: &str,
        modifier: i32,
    ) -> SqlResult<Datum> {
        let is_relative =
            |word: &str| RELATIVE_TIMES.iter().any(|one| word.eq_ignore_ascii_case(one));
        let settings = {
            let mut reading = self.literal_reading.lock();
            reading.may_depend_on_clock |=
                text.split(|c: char| !c.is_ascii_alphabetic()).any(is_relative);
            reading.settings.clone()
        };
        let Some(settings) = settings else {
            return input_output::input(self, type_oid, text, modifier);
        };
        let mut reader = self.again();
        reader.transaction_time = settings.now;
        reader.formats = Arc::new(Formats {
            time_zone: settings.time_zone.clone(),
            date_order: match settings.date_order {
                LiteralDateOrder::MonthDayYear => DateOrder::MonthDayYear,
                LiteralDateOrder::DayMonthYear => DateOrder::DayMonthYear,
                LiteralDateOrder::YearMonthDay => DateOrder::YearMonthDay,
            },
            // The other styles differ only in output.
            interval_format: match settings.sql_standard_intervals {
                true => IntervalFormat::SqlStandard,
                false => IntervalFormat::Postgres,
            },
            array_nulls: settings.array_nulls,
            ..Formats::clone(&self.formats)
        });
        input_output::input(&reader, type_oid, text, modifier)
    }
}
