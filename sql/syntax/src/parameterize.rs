//! Simple parameterization: replaces the constants of a statement with parameters, so that
//! statements that differ only in constants share a plan. The name and the idea come from SQL
//! Server. This module works on the statement's text, before it is parsed.

use std::fmt::Write;

/// Longer statements are not parameterized, because they rarely repeat.
const MAXIMUM_BYTES: usize = 4_096;
const MAXIMUM_CONSTANTS: usize = 64;
/// PostgreSQL truncates an identifier of this length or more, with a notice.
const LONG_IDENTIFIER: usize = 64;

/// A constant, with the type that PostgreSQL initially gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Constant {
    Int4(i32),
    Int8(i64),
    /// A string literal, whose type is resolved from its context.
    Unknown(String),
}

/// The type of the parameter that replaces a constant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConstantKind {
    Int4,
    Int8,
    Unknown,
}

impl Constant {
    pub fn kind(&self) -> ConstantKind {
        match self {
            Constant::Int4(_) => ConstantKind::Int4,
            Constant::Int8(_) => ConstantKind::Int8,
            Constant::Unknown(_) => ConstantKind::Unknown,
        }
    }
}

/// A statement with parameters in place of its constants. The caller must check that the meaning is
/// unchanged, because `$1` is not allowed everywhere that `1` is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Pattern {
    pub text: String,
    /// The types of `$1`, `$2`, ….
    pub kinds: Vec<ConstantKind>,
}

/// Extracts the constants. Returns `None` if the text has none, is too long, or needs the full
/// lexer: comments, parameters, escapes or several statements.
pub fn parameterize(sql: &str) -> Option<(Pattern, Vec<Constant>)> {
    if sql.len() > MAXIMUM_BYTES {
        return None;
    }
    let mut scan = Scan { sql, at: 0, copied: 0, text: String::new(), constants: Vec::new() };
    while scan.at < sql.len() {
        scan.step()?;
    }
    if scan.constants.is_empty() {
        return None;
    }
    scan.text.push_str(&sql[scan.copied..]);
    let kinds = scan.constants.iter().map(Constant::kind).collect();
    Some((Pattern { text: scan.text, kinds }, scan.constants))
}

struct Scan<'a> {
    sql: &'a str,
    at: usize,
    /// The input before this offset has been written to `text`.
    copied: usize,
    text: String,
    constants: Vec<Constant>,
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

impl Scan<'_> {
    fn byte(&self, at: usize) -> u8 {
        self.sql.as_bytes().get(at).copied().unwrap_or(b' ')
    }

    fn end_of(&self, from: usize, belongs: impl Fn(u8) -> bool) -> usize {
        let rest = &self.sql.as_bytes()[from..];
        rest.iter().position(|byte| !belongs(*byte)).map_or(self.sql.len(), |found| from + found)
    }

    fn step(&mut self) -> Option<()> {
        let next = self.byte(self.at + 1);
        match self.byte(self.at) {
            b'\'' => self.string(),
            b'"' => {
                let length = self.sql[self.at + 1..].find('"')?;
                self.at += length + 2;
                (length < LONG_IDENTIFIER).then_some(())
            }
            b'0'..=b'9' => self.number(),
            b'.' if next.is_ascii_digit() => {
                self.at = self.end_of_number(self.at);
                Some(())
            }
            b'$' | b'\\' => None,
            b'-' if next == b'-' => None,
            b'/' if next == b'*' => None,
            b'&' if matches!(next, b'\'' | b'"') => None,
            b';' => {
                let is_last =
                    self.sql[self.at + 1..].bytes().all(|byte| byte.is_ascii_whitespace());
                self.at = self.sql.len();
                is_last.then_some(())
            }
            byte if is_word(byte) => {
                let end = self.end_of(self.at, is_word);
                let is_long = end - self.at >= LONG_IDENTIFIER;
                self.at = end;
                // Do not parameterize the statement if this word is so long that PostgreSQL would
                // truncate it, if `$` continues the word, or if a quote makes the word a string
                // prefix, as in `E'…'`.
                (!is_long && !matches!(self.byte(end), b'\'' | b'$')).then_some(())
            }
            _ => {
                self.at += 1;
                Some(())
            }
        }
    }

    /// Returns the offset at which the numeric literal at `from` ends. The literal may have a
    /// fraction, an exponent, a radix prefix or underscores.
    fn end_of_number(&self, from: usize) -> usize {
        let mut end = self.end_of(from, |byte| is_word(byte) || byte == b'.');
        let has_exponent = matches!(self.byte(end - 1), b'e' | b'E');
        if has_exponent && matches!(self.byte(end), b'+' | b'-') {
            end = self.end_of(end + 1, is_word);
        }
        end
    }

    fn number(&mut self) -> Option<()> {
        let end = self.end_of_number(self.at);
        let digits = &self.sql[self.at..end];
        let value = match digits.bytes().all(|byte| byte.is_ascii_digit()) {
            true => digits.parse::<i64>().ok(),
            false => None,
        };
        let constant = match value.map(|value| (value, i32::try_from(value))) {
            // 2147483648 is left in the text: after a minus sign it is an int4, otherwise an int8.
            None | Some((0x8000_0000, _)) => {
                self.at = end;
                return Some(());
            }
            Some((_, Ok(value))) => Constant::Int4(value),
            Some((value, Err(_))) => Constant::Int8(value),
        };
        self.replace(end, constant)
    }

    fn string(&mut self) -> Option<()> {
        let mut value = String::new();
        let mut from = self.at + 1;
        loop {
            let end = from + self.sql[from..].find('\'')?;
            value.push_str(&self.sql[from..end]);
            if self.byte(end + 1) != b'\'' {
                // Give up on a string with a backslash, because its meaning depends on
                // `standard_conforming_strings`.
                return if value.contains('\\') {
                    None
                } else {
                    self.replace(end + 1, Constant::Unknown(value))
                };
            }
            value.push('\'');
            from = end + 2;
        }
    }

    fn replace(&mut self, end: usize, constant: Constant) -> Option<()> {
        if self.constants.len() == MAXIMUM_CONSTANTS {
            return None;
        }
        self.constants.push(constant);
        if self.text.capacity() == 0 {
            self.text.reserve(self.sql.len() + 16);
        }
        self.text.push_str(&self.sql[self.copied..self.at]);
        let _ = write!(self.text, "${}", self.constants.len());
        self.at = end;
        self.copied = end;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sql: &str, text: &str, constants: &[Constant]) {
        let (pattern, found) = parameterize(sql).unwrap_or_else(|| panic!("{sql}"));
        assert_eq!(pattern.text, text);
        assert_eq!(found, constants);
    }

    #[test]
    fn parameterize_extracts_integers_and_strings() {
        use Constant::{Int4, Int8, Unknown};
        check("select a1 from t2 where k=42", "select a1 from t2 where k=$1", &[Int4(42)]);
        check(
            "insert into t values (1, -3000000000,'it''s', 1.5, .5e-3, 1e+5, 0x1f, 10_000);",
            "insert into t values ($1, -$2,$3, 1.5, .5e-3, 1e+5, 0x1f, 10_000);",
            &[Int4(1), Int8(3_000_000_000), Unknown("it's".to_owned())],
        );
        check("select \"a 1\", '' ", "select \"a 1\", $1 ", &[Unknown(String::new())]);
        check("select -2147483648, 7", "select -2147483648, $1", &[Int4(7)]);
        let numbers: Vec<String> = (0..12).map(|number| number.to_string()).collect();
        let (pattern, _) = parameterize(&numbers.join(",")).expect("constants");
        assert_eq!(pattern.text, "$1,$2,$3,$4,$5,$6,$7,$8,$9,$10,$11,$12");
    }

    #[test]
    fn parameterize_skips_statements_that_need_the_full_lexer() {
        let texts = [
            "select 1 -- 2",
            "select /* 1 */ 2",
            "select $1, 2",
            "select $$1$$, 2",
            "select e'\\n', 1",
            "select u&'a', 1",
            "select b'1'",
            "select 'a\\b'",
            "select 1; select 2",
            "select 'open",
            "select a",
            "select a$1 from t where b = 1",
        ];
        for text in texts {
            assert_eq!(parameterize(text), None, "{text}");
        }
    }
}
