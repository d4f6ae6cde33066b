//! Parses durations and sizes on the command line, using `humantime` and `bytesize`.
//!
//! Two conventions differ from those libraries: a duration without a unit is in seconds, and `kB`,
//! `MB` and `GB` are powers of 1024, as in PostgreSQL.

use std::time::Duration;

use bytesize::ByteSize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("expected a duration such as 500ms, 30s, 1h30min or 35d")]
    Duration,
    #[error("expected a size such as 64MiB or 1.5GiB")]
    Size,
    #[error("value is out of range")]
    OutOfRange,
}

fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    (number.trim_end(), &text[number.len()..])
}

pub fn parse_duration(text: &str) -> Result<Duration, ParseError> {
    // humantime reads `5M` as five months, which is more likely a typo for minutes.
    if text.contains('M') {
        return Err(ParseError::Duration);
    }
    let parse = |text: &str| humantime::parse_duration(text).map_err(|_| ParseError::Duration);
    let (number, unit) = split_unit(text);
    // If the value has only one number, multiply that number by the unit instead of passing the
    // whole value to humantime. humantime would reject some fractions, such as `.5s` and `0.001h`.
    let Ok(number) = number.parse::<f64>() else { return parse(text) };
    let seconds = if unit.is_empty() { 1.0 } else { parse(&format!("1{unit}"))?.as_secs_f64() };
    Duration::try_from_secs_f64(number * seconds).map_err(|_| ParseError::OutOfRange)
}

/// Parses a size such as `64MiB`, and returns it in bytes.
pub fn parse_size(text: &str) -> Result<u64, ParseError> {
    let (number, unit) = split_unit(text);
    let binary = match unit.strip_suffix(['b', 'B']).unwrap_or(unit) {
        "" => return number.parse().map_err(|_| ParseError::Size),
        prefix if prefix.len() == 1 => format!("{number}{prefix}iB"),
        _ => format!("{number}{unit}"),
    };
    match binary.parse().map_err(|_| ParseError::Size)? {
        // `bytesize` returns `u64::MAX` on overflow.
        ByteSize(u64::MAX) => Err(ParseError::OutOfRange),
        ByteSize(bytes) => Ok(bytes),
    }
}

/// Returns a parser that accepts only durations from `shortest` to `longest`, inclusive.
pub fn time_between(
    shortest: &'static str,
    longest: &'static str,
) -> impl Fn(&str) -> Result<Duration, String> + Clone + Send + Sync + 'static {
    move |text: &str| {
        let parse = |text: &str| parse_duration(text).map_err(|error| error.to_string());
        let time = parse(text)?;
        (parse(shortest)?..=parse(longest)?)
            .contains(&time)
            .then_some(time)
            .ok_or_else(|| format!("expected {shortest} to {longest}"))
    }
}

/// Whether `text` is a word that turns off an option such as `--archive`. The words include
/// `false`, because YAML templates render an unquoted `off` as `false`.
pub fn is_off(text: &str) -> bool {
    let words = ["off", "none", "no", "false", "disabled"];
    words.iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_of_earlier_releases_parse_to_the_same_values() {
        let units = [
            ("ms", 0.001),
            ("", 1.0),
            ("s", 1.0),
            (" sec ", 1.0),
            ("m", 60.0),
            ("min", 60.0),
            ("h", 3_600.0),
        ];
        for (unit, seconds) in units {
            for number in ["0", "007", "1.", ".5", "0.001", "1.23456789012", "1e3", "+2"] {
                let expected = number.parse::<f64>().expect("a number") * seconds;
                let text = format!("{number}{unit}");
                assert_eq!(parse_duration(&text), Ok(Duration::from_secs_f64(expected)), "{text}");
            }
        }
        for (units, shift) in [(",b, B ", 0), ("k,kB,KiB", 10), ("M,mb, mib", 20), ("g,GB,GIB", 30)]
        {
            for unit in units.split(',') {
                for number in [0, 3, u64::MAX >> shift] {
                    let text = format!("{number}{unit}");
                    assert_eq!(parse_size(&text), Ok(number << shift), "{text}");
                }
            }
        }
    }

    #[test]
    fn durations_and_sizes_accept_fractions_sums_and_large_units() {
        assert_eq!(parse_duration("35d"), Ok(Duration::from_hours(840)));
        assert_eq!(parse_duration("1h30min"), Ok(Duration::from_mins(90)));
        assert_eq!(parse_size("1.5GiB"), Ok(3 << 29));
        assert_eq!(parse_size("2TB"), Ok(2 << 40));
    }

    #[test]
    fn invalid_and_overflowing_durations_and_sizes_are_rejected() {
        for text in ["", "s", "-1s", "inf", "nan s", "5M", "2 fortnights", "1e30h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5", "1x", "1bb", "17179869184GiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn duration_option_bounds_are_inclusive_and_named_in_the_error() {
        let parse = time_between("300ms", "1min");
        assert_eq!(parse("300ms"), Ok(Duration::from_millis(300)));
        assert_eq!(parse("60"), Ok(Duration::from_secs(60)));
        for outside in ["299ms", "61s"] {
            assert_eq!(parse(outside), Err("expected 300ms to 1min".to_owned()));
        }
    }
}
