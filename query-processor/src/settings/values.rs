//! Validates parameter values and converts them to their canonical text, with units.

use audit::Classes;
use functions::context::{DateFormat, DateOrder};
use planner::optimize::Rules;
use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

use crate::settings::date_style::DateStyle;
use crate::settings::{Kind, Setting};

/// The `pgaudit.*` parameters are read again whenever any setting changes.
const MAXIMUM_AUDIT_BYTES: usize = 1_024;

fn invalid(setting: &Setting, value: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{}\": \"{value}\"", setting.name),
    )
}

/// The error for an invalid number, with a hint if it has an unknown unit.
fn invalid_number(setting: &Setting, value: &str) -> SqlError {
    let error = invalid(setting, value);
    let has_unit = value.trim().ends_with(|c: char| c.is_ascii_alphabetic())
        && value.trim().starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.'));
    match unit_factor(setting.unit) {
        Some((true, _)) if has_unit => error
            .hint("Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\"."),
        Some((false, _)) if has_unit => error.hint(
            "Valid units for this parameter are \"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\".",
        ),
        _ => error,
    }
}

/// Formats the minimum or maximum of a setting. A large number gets six significant digits, as with
/// C's `%g`.
fn short_number(number: f64) -> String {
    if number.abs() < 1e15 {
        return format!("{number}");
    }
    let text = format!("{number:.5e}");
    match text.split_once('e') {
        Some((digits, exponent)) => {
            format!("{}e+{exponent}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
        None => text,
    }
}

pub fn parse_bool(value: &str) -> Option<bool> {
    let lower = value.to_ascii_lowercase();
    let is_prefix = |word: &str, least: usize| lower.len() >= least && word.starts_with(&lower);
    if lower == "1" || lower == "on" || is_prefix("true", 1) || is_prefix("yes", 1) {
        Some(true)
    } else if lower == "0" || is_prefix("off", 2) || is_prefix("false", 1) || is_prefix("no", 1) {
        Some(false)
    } else {
        None
    }
}

/// Returns `true` and the size in bytes for a memory unit, or `false` and the length in
/// microseconds for a time unit.
fn unit_factor(unit: &str) -> Option<(bool, f64)> {
    Some(match unit {
        "B" => (true, 1.0),
        "kB" => (true, 1024.0),
        "8kB" => (true, 8192.0),
        "MB" => (true, 1024.0 * 1024.0),
        "GB" => (true, 1024.0 * 1024.0 * 1024.0),
        "TB" => (true, 1024.0 * 1024.0 * 1024.0 * 1024.0),
        "us" => (false, 1.0),
        "ms" => (false, 1_000.0),
        "s" => (false, 1_000_000.0),
        "min" => (false, 60_000_000.0),
        "h" => (false, 3_600_000_000.0),
        "d" => (false, 86_400_000_000.0),
        _ => return None,
    })
}

/// Parses a number with an optional unit, and converts it to the setting's base unit.
fn parse_number(setting: &Setting, value: &str) -> Option<f64> {
    let value = value.trim();
    let digits = value
        .find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '-' | '+' | 'e' | 'E' | 'x')))
        .unwrap_or(value.len());
    let (number, unit) = value.split_at(digits);
    let number = match number.strip_prefix("0x") {
        Some(hex) => i64::from_str_radix(hex, 16).ok()? as f64,
        None => number.parse::<f64>().ok()?,
    };
    let unit = unit.trim();
    if unit.is_empty() {
        return Some(number);
    }
    let (is_memory, factor) = unit_factor(unit)?;
    let (base_memory, base) = unit_factor(setting.unit)?;
    (is_memory == base_memory).then_some(number * factor / base)
}

fn out_of_range(setting: &Setting, value: &str, low: &str, high: &str) -> SqlError {
    let unit = if setting.unit.is_empty() { String::new() } else { format!(" {}", setting.unit) };
    SqlError::new(
        sqlstate::INVALID_PARAMETER_VALUE,
        format!(
            "{value}{unit} is outside the valid range for parameter \"{}\" ({low} .. {high})",
            setting.name
        ),
    )
}

/// Validates a value and returns its canonical text, as in PostgreSQL.
pub fn canonical(setting: &Setting, value: &str) -> SqlResult<String> {
    match setting.kind {
        Kind::Bool => match parse_bool(value) {
            Some(true) => Ok("on".to_owned()),
            Some(false) => Ok("off".to_owned()),
            None => Err(SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("parameter \"{}\" requires a Boolean value", setting.name),
            )),
        },
        Kind::Integer { minimum, maximum } => {
            let number =
                parse_number(setting, value).ok_or_else(|| invalid_number(setting, value))?;
            let number = number.round();
            if number.abs() > f64::from(i32::MAX) {
                return Err(invalid(setting, value).hint("Value exceeds integer range."));
            }
            if number < minimum as f64 || number > maximum as f64 {
                return Err(out_of_range(
                    setting,
                    &format!("{number}"),
                    &minimum.to_string(),
                    &maximum.to_string(),
                ));
            }
            Ok(format!("{}", number as i64))
        }
        Kind::Real { minimum, maximum } => {
            let number =
                parse_number(setting, value).ok_or_else(|| invalid_number(setting, value))?;
            if !(minimum..=maximum).contains(&number) {
                return Err(out_of_range(
                    setting,
                    &format!("{number}"),
                    &short_number(minimum),
                    &short_number(maximum),
                ));
            }
            Ok(format!("{number}"))
        }
        Kind::Enum(values) => canonical_enum(setting, values, value),
        Kind::Text => canonical_text(setting, value),
    }
}

fn canonical_enum(setting: &Setting, values: &[&str], value: &str) -> SqlResult<String> {
    if let Some(found) = values.iter().find(|known| known.eq_ignore_ascii_case(value)) {
        return Ok((*found).to_owned());
    }
    // Enum settings that used to be Boolean in PostgreSQL still accept Boolean spellings.
    if let Some(on) = parse_bool(value) {
        let word = if on { "on" } else { "off" };
        if values.contains(&word) {
            return Ok(word.to_owned());
        }
        if setting.name == "backslash_quote" || setting.name == "constraint_exclusion" {
            return Ok(word.to_owned());
        }
    }
    // Show the parameter's name in lower case. PostgreSQL reports it as the client wrote it, which
    // is normally in lower case.
    let message = format!(
        "invalid value for parameter \"{}\": \"{value}\"",
        setting.name.to_ascii_lowercase()
    );
    Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        .hint(format!("Available values: {}.", values.join(", "))))
}

fn canonical_text(setting: &Setting, value: &str) -> SqlResult<String> {
    match setting.name {
        "client_encoding" => {
            let charset = Charset::by_name(value).ok_or_else(|| invalid(setting, value))?;
            Ok(charset.supported()?.name().to_owned())
        }
        "default_table_access_method" | "timezone_abbreviations"
            if !value.eq_ignore_ascii_case(setting.default) =>
        {
            Err(invalid(setting, value)
                .detail(format!("Only \"{}\" is supported.", setting.default)))
        }
        "pgaudit.log" | "pgaudit.role" if value.len() > MAXIMUM_AUDIT_BYTES => {
            let name = setting.name;
            let message = format!("value for parameter \"{name}\" is too long");
            Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message))
        }
        "pgaudit.log" => match Classes::parse(value, Classes::OF_SESSIONS) {
            Ok(_) => Ok(value.to_owned()),
            Err(expected) => Err(invalid(setting, value).detail(expected)),
        },
        "quorate.disabled_rules" => Rules::parse(value).map(Rules::names).ok_or_else(|| {
            invalid(setting, value).hint(format!("Available values: all, {}.", Rules::ALL.names()))
        }),
        "restrict_nonsystem_relation_kind" => {
            let value = value.to_ascii_lowercase();
            let is_valid = limits::Checked::checked(value.split(','))
                .all(|kind| matches!(kind.trim(), "" | "view" | "foreign-table"));
            if is_valid { Ok(value) } else { Err(invalid(setting, &value)) }
        }
        // Add `pg_catalog.` only to the name of a built-in text search configuration. The name of a
        // user-defined one is kept as it is, and resolved when it is used.
        "default_text_search_config" => {
            let is_built_in = value == "simple"
                || functions::bodies::text_search::LANGUAGES
                    .iter()
                    .any(|language| language.name == value);
            Ok(if is_built_in { format!("pg_catalog.{value}") } else { value.to_owned() })
        }
        "DateStyle" => {
            let (format, order) = DateStyle::parse(value)
                .map_err(|why| invalid(setting, value).detail(why))?
                .with_defaults();
            let format = match format {
                DateFormat::Iso => "ISO",
                DateFormat::Sql => "SQL",
                DateFormat::Postgres => "Postgres",
                DateFormat::German => "German",
            };
            let order = match order {
                DateOrder::MonthDayYear => "MDY",
                DateOrder::DayMonthYear => "DMY",
                DateOrder::YearMonthDay => "YMD",
            };
            Ok(format!("{format}, {order}"))
        }
        "TimeZone" | "log_timezone" if is_plain_number(value) => {
            zone_of_hours(value).ok_or_else(|| invalid(setting, value))
        }
        "TimeZone" | "log_timezone" => types::datetime::Zone::parse_setting(value)
            .map(|zone| zone.name().to_owned())
            .map_err(|_| invalid(setting, value)),
        "application_name" | "cluster_name" => {
            // Keep the first 63 bytes, as PostgreSQL does. Replace each byte that is not printable
            // ASCII with a hexadecimal escape.
            let mut kept = String::new();
            for byte in value.bytes().take(63) {
                match byte {
                    32..=126 => kept.push(char::from(byte)),
                    _ => kept.push_str(&format!("\\x{byte:02x}")),
                }
            }
            Ok(kept)
        }
        "lc_messages" | "lc_monetary" | "lc_numeric" | "lc_time" if !is_locale(value) => {
            Err(invalid(setting, value))
        }
        // Tablespaces are not supported, so only PostgreSQL's built-in names are accepted.
        "default_tablespace" if !matches!(value, "" | "pg_default" | "pg_global") => {
            Err(invalid(setting, value).detail(format!("Tablespace \"{value}\" does not exist.")))
        }
        _ => Ok(value.to_owned()),
    }
}

/// Whether `value` looks like a locale name, such as `C` or `de_DE.UTF-8`. Messages are in English
/// whichever locale is set.
fn is_locale(value: &str) -> bool {
    let base = value.split(['.', '@']).next().unwrap_or_default();
    let (language, country) = base.split_once('_').unwrap_or((base, "XX"));
    matches!(base, "" | "C" | "POSIX")
        || (2..=3).contains(&language.len())
            && language.bytes().all(|byte| byte.is_ascii_lowercase())
            && country.len() == 2
            && country.bytes().all(|byte| byte.is_ascii_uppercase())
}

fn is_plain_number(value: &str) -> bool {
    value.trim().parse::<f64>().is_ok_and(f64::is_finite)
}

/// Converts an offset in hours east of UTC to the POSIX form that PostgreSQL shows: `-3` is
/// `<-03>+03`.
fn zone_of_hours(value: &str) -> Option<String> {
    let minutes = (value.trim().parse::<f64>().ok()? * 60.0).round() as i32;
    let size = minutes.unsigned_abs();
    let (hours, rest) = (size / 60, size % 60);
    if hours > 24 {
        return None;
    }
    let digits = if rest == 0 { format!("{hours:02}") } else { format!("{hours:02}:{rest:02}") };
    let (sign, opposite) = if minutes < 0 { ('-', '+') } else { ('+', '-') };
    Some(format!("<{sign}{digits}>{opposite}{digits}"))
}

/// Formats a setting's value in the largest unit that divides it evenly, as SHOW does.
pub fn with_unit(value: &str, unit: &str) -> String {
    let Ok(number) = value.parse::<i64>() else {
        return if unit.is_empty() { value.to_owned() } else { format!("{value}{unit}") };
    };
    let Some((is_memory, factor)) = unit_factor(unit) else { return value.to_owned() };
    if number <= 0 {
        return number.to_string();
    }
    let units: &[&str] = if is_memory {
        &["TB", "GB", "MB", "kB", "B"]
    } else {
        &["d", "h", "min", "s", "ms", "us"]
    };
    let base = number as f64 * factor;
    for candidate in units {
        let (_, size) = unit_factor(candidate).expect("a known unit");
        if base >= size && (base / size).fract() == 0.0 {
            return format!("{}{candidate}", (base / size) as i64);
        }
    }
    format!("{number}{}", printed_unit(unit))
}

/// The unit to print. PostgreSQL counts some settings in `8kB` but never prints that unit.
fn printed_unit(unit: &str) -> &str {
    if unit == "8kB" { "kB" } else { unit }
}
