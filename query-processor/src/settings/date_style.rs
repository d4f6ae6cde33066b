//! Parses the `DateStyle` parameter.

use functions::context::{DateFormat, DateOrder};

/// A parsed value of `DateStyle`. Either part may be omitted.
#[derive(Default)]
pub struct DateStyle {
    pub format: Option<DateFormat>,
    pub order: Option<DateOrder>,
    /// Whether the value contains `default`, which resets the omitted parts.
    pub has_default: bool,
}

impl DateStyle {
    /// Parses `ISO, MDY` and its alternative spellings. The error is the text for the DETAIL field.
    pub fn parse(value: &str) -> Result<DateStyle, String> {
        let mut style = DateStyle::default();
        let conflicting = || "Conflicting \"datestyle\" specifications.".to_owned();
        let is_empty = value.trim().is_empty();
        for (place, word) in value.split(',').map(str::trim).filter(|_| !is_empty).enumerate() {
            // A stored value has two words, and reading it must not fail.
            if place > 1 {
                limits::check();
            }
            if word.is_empty() || word.contains(char::is_whitespace) {
                return Err("List syntax is invalid.".to_owned());
            }
            let word = word.trim_matches('"').to_ascii_lowercase();
            let (format, order) = match word.as_str() {
                "default" => {
                    style.has_default = true;
                    continue;
                }
                "iso" => (Some(DateFormat::Iso), None),
                "sql" => (Some(DateFormat::Sql), None),
                "german" => (Some(DateFormat::German), None),
                word if word.starts_with("postgres") => (Some(DateFormat::Postgres), None),
                "mdy" | "us" | "noneuro" | "noneuropean" => (None, Some(DateOrder::MonthDayYear)),
                "dmy" | "euro" | "european" => (None, Some(DateOrder::DayMonthYear)),
                "ymd" => (None, Some(DateOrder::YearMonthDay)),
                _ => return Err(format!("Unrecognized key word: \"{word}\".")),
            };
            if format.is_some() {
                if style.format.is_some() && style.format != format {
                    return Err(conflicting());
                }
                style.format = format;
            }
            if order.is_some() {
                if style.order.is_some() && style.order != order {
                    return Err(conflicting());
                }
                style.order = order;
            }
        }
        // The German format implies day-first order unless an order is given.
        if style.format == Some(DateFormat::German) && style.order.is_none() {
            style.order = Some(DateOrder::DayMonthYear);
        }
        Ok(style)
    }

    pub fn with_defaults(&self) -> (DateFormat, DateOrder) {
        (self.format.unwrap_or(DateFormat::Iso), self.order.unwrap_or(DateOrder::MonthDayYear))
    }
}
