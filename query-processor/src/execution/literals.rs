//! Makes every plan of a prepared statement give its literals the values that they had when the
//! statement was prepared.
//!
//! PostgreSQL keeps the analyzed statement, with its literals already parsed. In Quorate, each new
//! plan starts from the syntax tree and parses the literals again. That parsing must ignore later
//! changes of `TimeZone`, `DateStyle`, `IntervalStyle`, `array_nulls` and the clock.

use std::sync::Arc;

use functions::context::{DateOrder, Formats, IntervalFormat};
use functions::input_output;
use parking_lot::Mutex;
use session::{LiteralDateOrder, LiteralSettings};
use types::{Datum, Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::environment::times::StatementTimes;

/// Words whose meaning in a date or time literal depends on the current time.
const RELATIVE_TIMES: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

/// The settings under which the literals of one plan are parsed. Also records whether any of those
/// literals may depend on the clock, as `'now'` does.
#[derive(Default)]
pub struct LiteralReading {
    /// The settings under which literals are parsed. `None` means the session's current settings.
    pub settings: Option<Arc<LiteralSettings>>,
    pub may_depend_on_clock: bool,
}

/// Supplies the settings for parsing literals while a statement is planned, and records whether any
/// literal may depend on the clock. The settings and that flag are kept in a [`LiteralReading`].
#[derive(Default)]
pub struct LiteralReader(Mutex<LiteralReading>);

impl LiteralReader {
    pub fn begin_plan(&self, settings: Option<Arc<LiteralSettings>>) {
        *self.0.lock() = LiteralReading { settings, may_depend_on_clock: false };
    }

    pub fn end_plan(&self) -> LiteralReading {
        std::mem::take(&mut *self.0.lock())
    }

    /// Notes whether the literal `text` contains a word such as `now` or `today`, whose value
    /// depends on the clock. Returns the settings with which to parse the literal.
    fn note_literal(&self, text: &str) -> Option<Arc<LiteralSettings>> {
        let is_relative =
            |word: &str| RELATIVE_TIMES.iter().any(|one| word.eq_ignore_ascii_case(one));
        let mut reading = self.0.lock();
        reading.may_depend_on_clock |=
            text.split(|c: char| !c.is_ascii_alphabetic()).any(is_relative);
        reading.settings.clone()
    }
}

/// The current values of everything that affects how a literal is parsed.
pub fn literal_settings(formats: &Formats, times: &StatementTimes) -> LiteralSettings {
    LiteralSettings {
        now: times.transaction(),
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
    environment: &StatementEnvironment,
    type_oid: Oid,
    text: &str,
    modifier: i32,
) -> SqlResult<Datum> {
    let Some(settings) = environment.literals.note_literal(text) else {
        return input_output::input(environment, type_oid, text, modifier);
    };
    let mut reader = environment.again();
    reader.times = StatementTimes::new(settings.now, environment.times.statement());
    reader.formats = Arc::new(Formats {
        time_zone: settings.time_zone.clone(),
        date_order: match settings.date_order {
            LiteralDateOrder::MonthDayYear => DateOrder::MonthDayYear,
            LiteralDateOrder::DayMonthYear => DateOrder::DayMonthYear,
            LiteralDateOrder::YearMonthDay => DateOrder::YearMonthDay,
        },
        // Only `sql_standard` changes how intervals are parsed. The other values of `IntervalStyle`
        // affect only output.
        interval_format: match settings.sql_standard_intervals {
            true => IntervalFormat::SqlStandard,
            false => IntervalFormat::Postgres,
        },
        array_nulls: settings.array_nulls,
        ..Formats::clone(&environment.formats)
    });
    input_output::input(&reader, type_oid, text, modifier)
}
