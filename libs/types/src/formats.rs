//! Settings that change how values are read and written.

use std::sync::Arc;

use crate::tid::SentHandles;
use crate::{SqlError, SqlResult, sqlstate};

/// A setting that names a locale for formatting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocaleSetting {
    Monetary,
    Numeric,
    Time,
}

impl LocaleSetting {
    pub const ALL: [LocaleSetting; 3] =
        [LocaleSetting::Monetary, LocaleSetting::Numeric, LocaleSetting::Time];

    pub fn name(self) -> &'static str {
        match self {
            LocaleSetting::Monetary => "lc_monetary",
            LocaleSetting::Numeric => "lc_numeric",
            LocaleSetting::Time => "lc_time",
        }
    }

    /// Whether Quorate's built-in formats for this setting match those of `locale`, so that the
    /// locale can be supported.
    pub fn supports(self, locale: &str) -> bool {
        let base = locale.split(['.', '@']).next().unwrap_or_default();
        matches!(base, "" | "C" | "POSIX" | "en_US")
            || self == LocaleSetting::Time && base.starts_with("en_")
    }
}

/// How dates are written: the first word of `DateStyle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DateFormat {
    #[default]
    Iso,
    Sql,
    Postgres,
    German,
}

/// The order of day, month and year: the second word of `DateStyle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DateOrder {
    #[default]
    MonthDayYear,
    DayMonthYear,
    YearMonthDay,
}

/// The values of the `IntervalStyle` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum IntervalFormat {
    #[default]
    Postgres,
    PostgresVerbose,
    SqlStandard,
    Iso8601,
}

/// The values of the `bytea_output` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ByteaFormat {
    #[default]
    Hex,
    Escape,
}

/// Settings that change how values are read and written; copied out of the session once per
/// statement.
#[derive(Clone, Debug)]
pub struct Formats {
    pub date_format: DateFormat,
    pub date_order: DateOrder,
    pub interval_format: IntervalFormat,
    pub bytea_format: ByteaFormat,
    /// With a value of 1 or more, floats print in the shortest exact form. With 0 or less, they are
    /// rounded as they were before PostgreSQL 12.
    pub extra_float_digits: i32,
    /// The zone as named by `TimeZone`: an IANA name or a POSIX form.
    pub time_zone: String,
    /// `array_nulls`: an unquoted NULL in an array literal is a null element.
    pub array_nulls: bool,
    /// `xmloption` is `document`.
    pub xml_documents_only: bool,
    pub quote_all_identifiers: bool,
    /// The locale settings, such as `lc_monetary`, that currently name a locale for which Quorate
    /// has no built-in formats.
    pub unsupported_locales: Vec<LocaleSetting>,
    pub sent_tids: Arc<SentHandles>,
}

impl Formats {
    /// Fails with 0A000 if `setting` names an unsupported locale.
    pub fn require_locale(&self, setting: LocaleSetting) -> SqlResult<()> {
        if !self.unsupported_locales.contains(&setting) {
            return Ok(());
        }
        let name = setting.name();
        let message = format!("formatting for the locale in {name} is not supported");
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint(format!("Set {name} to C or en_US.")))
    }
}

impl Default for Formats {
    fn default() -> Formats {
        Formats {
            date_format: DateFormat::default(),
            date_order: DateOrder::default(),
            interval_format: IntervalFormat::default(),
            bytea_format: ByteaFormat::default(),
            extra_float_digits: 1,
            time_zone: "UTC".to_owned(),
            array_nulls: true,
            xml_documents_only: false,
            quote_all_identifiers: false,
            unsupported_locales: Vec::new(),
            sent_tids: Arc::default(),
        }
    }
}
