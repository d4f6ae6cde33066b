//! Splits a line of COPY's text or CSV format into fields.

use types::SqlResult;
use types::charset::Charset;

use crate::statements::copy::options::{CopyFormat, CopyOptions};

/// A table has no more columns than this, so a line with more fields is wrong whatever they hold.
pub const MAXIMUM_FIELDS: usize = 1_600;

/// One parsed field. `Default` is the marker given by the DEFAULT option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field<T = String> {
    Null,
    Default,
    Text(T),
}

/// The options that determine the fields of a line.
#[derive(Clone)]
pub struct FieldSyntax {
    options: CopyOptions,
    /// For each input column, whether FORCE_NOT_NULL and FORCE_NULL apply to it.
    forced: Vec<(bool, bool)>,
    /// The same for a field after the last column.
    forced_extra: (bool, bool),
}

impl FieldSyntax {
    /// `names` holds the names of the input columns.
    pub fn new(options: &CopyOptions, names: &[String]) -> FieldSyntax {
        let forced =
            |name: &str| (options.force_not_null.contains(name), options.force_null.contains(name));
        FieldSyntax {
            options: options.clone(),
            forced: names.iter().map(|name| forced(name)).collect(),
            forced_extra: forced(""),
        }
    }

    /// Reads the fields of `line` one at a time. `buffer` holds a field that has escapes or quotes.
    pub fn fields<'a>(&'a self, line: &'a [u8], buffer: &'a mut Vec<u8>) -> Fields<'a> {
        Fields { syntax: self, rest: Some(line), count: 0, buffer }
    }

    /// Returns the fields of `line`, up to one more than [`MAXIMUM_FIELDS`]. Fails if one is not
    /// valid UTF-8.
    pub fn parse(&self, line: &[u8]) -> SqlResult<Vec<Field>> {
        let (mut buffer, mut parsed) = (Vec::new(), Vec::with_capacity(self.forced.len()));
        let mut fields = self.fields(line, &mut buffer);
        while parsed.len() <= MAXIMUM_FIELDS
            && let Some(field) = fields.next_field()
        {
            parsed.push(match field {
                Field::Null => Field::Null,
                Field::Default => Field::Default,
                Field::Text(bytes) => Field::Text(Charset::UTF8.decode(bytes)?.into_owned()),
            });
        }
        Ok(parsed)
    }
}

/// A cursor over the fields of one line.
pub struct Fields<'a> {
    syntax: &'a FieldSyntax,
    /// The unread part of the line; `None` after the last field.
    rest: Option<&'a [u8]>,
    count: usize,
    buffer: &'a mut Vec<u8>,
}

impl Fields<'_> {
    /// Returns the next field, whose bytes may be invalid UTF-8.
    pub fn next_field(&mut self) -> Option<Field<&[u8]>> {
        let (rest, syntax) = (self.rest?, self.syntax);
        let options = &syntax.options;
        let is_csv = options.format == CopyFormat::Csv;
        let special = if is_csv { options.quote } else { b'\\' };
        let mut end = memchr::memchr2(options.delimiter, special, rest).unwrap_or(rest.len());
        let is_literal = rest.get(end).is_none_or(|byte| *byte == options.delimiter);
        if !is_literal {
            self.buffer.clear();
            self.buffer.extend_from_slice(&rest[..end]);
            end = match is_csv {
                true => unquote(rest, end, options, self.buffer),
                false => unescape(rest, end, options.delimiter, self.buffer),
            };
        }
        let (force_not_null, force_null) =
            syntax.forced.get(self.count).copied().unwrap_or(syntax.forced_extra);
        (self.rest, self.count) = (rest.get(end + 1..), self.count + 1);
        let raw = &rest[..end];
        let value = if is_literal { raw } else { &self.buffer[..] };
        let marker = match (is_csv, is_literal) {
            (false, _) => Some(raw),
            (true, true) => (!force_not_null).then_some(raw),
            (true, false) => force_null.then_some(value),
        };
        let default = options.default.as_ref().map(String::as_bytes);
        Some(match marker {
            Some(marker) if marker == options.null.as_bytes() => Field::Null,
            Some(_) if marker == default => Field::Default,
            Some(_) | None => Field::Text(value),
        })
    }
}

/// Decodes a field of the text format from `position` on into `value`. Returns where it ends.
fn unescape(line: &[u8], mut position: usize, delimiter: u8, value: &mut Vec<u8>) -> usize {
    while position < line.len() && line[position] != delimiter {
        let byte = line[position];
        position += 1;
        if byte != b'\\' || position >= line.len() {
            value.push(byte);
            continue;
        }
        let escaped = line[position];
        position += 1;
        value.push(match escaped {
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 11,
            b'0'..=b'7' => two_digits(line, &mut position, 8, u32::from(escaped - b'0')),
            b'x' if line.get(position).is_some_and(u8::is_ascii_hexdigit) => {
                two_digits(line, &mut position, 16, 0)
            }
            other => other,
        });
    }
    position
}

/// Appends up to two digits at `position` to `number`, and returns the low byte of the result.
fn two_digits(line: &[u8], position: &mut usize, radix: u32, mut number: u32) -> u8 {
    for _ in 0..2 {
        let digit = line.get(*position).and_then(|byte| char::from(*byte).to_digit(radix));
        let Some(digit) = digit else { break };
        number = number * radix + digit;
        *position += 1;
    }
    number as u8
}

/// Decodes a CSV field from `position` on into `value`. Returns where it ends.
fn unquote(line: &[u8], mut position: usize, options: &CopyOptions, value: &mut Vec<u8>) -> usize {
    let is_escapable = |next: &u8| *next == options.quote || *next == options.escape;
    let mut quoted = false;
    while let Some(&byte) = line.get(position) {
        if quoted && byte == options.escape && line.get(position + 1).is_some_and(is_escapable) {
            position += 1;
            value.push(line[position]);
        } else if !quoted && byte == options.delimiter {
            break;
        } else if byte == options.quote {
            quoted = !quoted;
        } else {
            value.push(byte);
        }
        position += 1;
    }
    position
}
