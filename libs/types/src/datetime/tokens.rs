//! Splits date, time and interval input into tokens, as in appendix B.1 of PostgreSQL's manual.

use smallvec::SmallVec;

use super::{HOUR_MICROSECONDS, MINUTE_MICROSECONDS, SECOND_MICROSECONDS};
use crate::error::SqlError;

/// Why the input was rejected. Each type turns this into its own error message.
pub(super) enum Failure {
    Syntax,
    Field,
    MonthOrDay,
    Displacement,
    Other(SqlError),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Token<'a> {
    /// Digits with at most one decimal point.
    Number(&'a str),
    /// A time written as digits with colons, such as `12:30:00`.
    Clock(&'a str),
    /// Parts joined by punctuation. Examples are the date `2024-01-08`, the zone name
    /// `America/New_York`, and `040506-08`, which is a time without colons followed by a zone
    /// offset.
    Compound(&'a str),
    Word(&'a str),
    /// A sign (1 or -1) and the number, time or word that follows it.
    Signed(i32, &'a str),
}

/// Splits `text`, which must be in lower case, into tokens. `continues` is called with each word
/// and the byte after it. If it returns true, the word begins a `Token::Compound`, such as a zone
/// name.
pub(super) fn tokens(
    text: &str,
    continues: fn(&str, u8) -> bool,
) -> Result<SmallVec<Token<'_>, 8>, Failure> {
    let at = |position: usize| text.as_bytes().get(position).copied().unwrap_or(0);
    let run = |mut end: usize, class: fn(&u8) -> bool, extra: &[u8]| {
        while class(&at(end)) || extra.contains(&at(end)) {
            end += 1;
        }
        end
    };
    let digits = |from: usize, extra: &[u8]| run(from, u8::is_ascii_digit, extra);
    let letters = |from: usize| run(from, u8::is_ascii_alphabetic, b"");
    let mut list = SmallVec::new();
    let mut start = 0;
    while start < text.len() {
        let (make, end): (fn(_) -> _, usize) = match at(start) {
            b'0'..=b'9' => {
                let end = digits(start, b"");
                match at(end) {
                    b':' => (Token::Clock, digits(end, b":.")),
                    mark @ (b'-' | b'/' | b'.') => match digits(end + 1, b"") {
                        next if next == end + 1 => {
                            (Token::Compound, run(next, u8::is_ascii_alphanumeric, &[mark]))
                        }
                        next if mark == b'.' && at(next) != mark => (Token::Number, next),
                        next => (Token::Compound, digits(next, &[mark])),
                    },
                    _ => (Token::Number, end),
                }
            }
            b'.' => (Token::Number, digits(start + 1, b"")),
            b'a'..=b'z' => match letters(start) {
                end if continues(&text[start..end], at(end)) => {
                    (Token::Compound, run(end, u8::is_ascii_alphanumeric, b"+-/_.:"))
                }
                end => (Token::Word, end),
            },
            sign @ (b'+' | b'-') => {
                let from = run(start + 1, u8::is_ascii_whitespace, b"");
                start = match at(from) {
                    b'0'..=b'9' | b'.' => digits(from, b":.-"),
                    b'a'..=b'z' => letters(from),
                    _ => return Err(Failure::Syntax),
                };
                list.push(Token::Signed(if sign == b'-' { -1 } else { 1 }, &text[from..start]));
                continue;
            }
            other if other.is_ascii_whitespace() || other.is_ascii_punctuation() => {
                start += 1;
                continue;
            }
            _ => return Err(Failure::Syntax),
        };
        list.push(make(&text[start..end]));
        start = end;
    }
    Ok(list)
}

/// Splits `text` into the number formed by its leading digits (0 if there are none) and the
/// remaining text.
pub(super) fn leading<T: std::str::FromStr + Default>(text: &str) -> Result<(T, &str), Failure> {
    match text.split_at(text.bytes().take_while(u8::is_ascii_digit).count()) {
        ("", rest) => Ok((T::default(), rest)),
        (digits, rest) => Ok((digits.parse().map_err(|_| Failure::Field)?, rest)),
    }
}

/// Parses a fraction: an empty string, or a decimal point followed by any number of digits.
pub(super) fn fraction(text: &str) -> Result<f64, Failure> {
    match text {
        "" | "." => Ok(0.0),
        _ if text.starts_with('.') => text.parse().map_err(|_| Failure::Syntax),
        _ => Err(Failure::Syntax),
    }
}

/// Converts hours, minutes, seconds and the fraction in `rest` to microseconds. Hours have no upper
/// limit.
pub(super) fn clock_value([hours, minutes, seconds]: [i64; 3], rest: &str) -> Result<i64, Failure> {
    let fraction = (fraction(rest)? * 1e6).round_ties_even() as i64;
    if minutes > 59 || seconds > 60 {
        return Err(Failure::Field);
    }
    let below = minutes * MINUTE_MICROSECONDS + seconds * SECOND_MICROSECONDS + fraction;
    hours
        .checked_mul(HOUR_MICROSECONDS)
        .and_then(|time| time.checked_add(below))
        .ok_or(Failure::Field)
}

/// Parses `hh:mm`, `hh:mm:ss[.f]` or `mm:ss.f`, and returns it in microseconds.
pub(super) fn clock(text: &str) -> Result<i64, Failure> {
    let (first, rest) = leading(text)?;
    let (second, rest) = leading(rest.strip_prefix(':').ok_or(Failure::Syntax)?)?;
    match rest.strip_prefix(':').map(leading).transpose()? {
        Some((third, rest)) => clock_value([first, second, third], rest),
        None if rest.is_empty() => clock_value([first, second, 0], rest),
        None => clock_value([0, first, second], rest),
    }
}

/// Parses an ISO zone offset without its sign, and returns it in seconds. The forms are `h`,
/// `hhmm`, `hhmmss`, `h:m` and `h:m:s`.
pub(super) fn offset(text: &str) -> Result<i32, Failure> {
    let number = |text| leading::<i32>(text).map_err(|_| Failure::Displacement);
    let (first, mut rest) = number(text)?;
    let mut parts = match (rest, text.len()) {
        ("", 6) => [first / 10_000, first / 100 % 100, first % 100],
        ("", 3..) => [first / 100, first % 100, 0],
        _ => [first, 0, 0],
    };
    for part in &mut parts[1..] {
        if let Some(after) = rest.strip_prefix(':') {
            (*part, rest) = number(after)?;
        }
    }
    match parts {
        [hours, minutes, seconds] if hours > 15 || minutes.max(seconds) > 59 => {
            Err(Failure::Displacement)
        }
        _ if !rest.is_empty() => Err(Failure::Syntax),
        [hours, minutes, seconds] => Ok(hours * 3600 + minutes * 60 + seconds),
    }
}
