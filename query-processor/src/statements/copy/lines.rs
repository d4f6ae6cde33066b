//! Finds and writes the lines of COPY's text and CSV formats.

use std::ops::Range;

use types::{SqlError, SqlResult, sqlstate};

use crate::statements::copy::options::{CopyFormat, CopyOptions};

/// Splits incoming bytes into lines.
pub struct LineReader {
    options: CopyOptions,
    buffer: Vec<u8>,
    start: usize,
    line_number: u64,
    finished: bool,
    /// The last byte of the first line's terminator. All lines must end in the same byte; LF and
    /// CRLF both end in LF, so they may be mixed.
    terminator: Option<u8>,
}

fn bad(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message)
}

/// The maximum length of a line, in bytes.
pub const MAXIMUM_LINE_BYTES: usize = 520 << 20;

impl LineReader {
    pub fn new(options: CopyOptions) -> LineReader {
        LineReader {
            options,
            buffer: Vec::new(),
            start: 0,
            line_number: 0,
            finished: false,
            terminator: None,
        }
    }

    /// The buffer to append input to.
    pub fn input(&mut self) -> &mut Vec<u8> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        &mut self.buffer
    }

    pub fn line_number(&self) -> u64 {
        self.line_number
    }

    /// The bytes of a line that [`LineReader::next_line`] has returned since input was last added.
    pub fn line(&self, range: Range<usize>) -> &[u8] {
        &self.buffer[range]
    }

    /// Locates the next line; `None` if more bytes are needed. `last` marks the end of the input.
    pub fn next_line(&mut self, last: bool) -> SqlResult<Option<Range<usize>>> {
        if self.finished {
            self.start = self.buffer.len();
            return Ok(None);
        }
        let Some((end, next)) = self.line_end(last).inspect_err(|_| self.line_number += 1)? else {
            return Ok(None);
        };
        let line = &self.buffer[self.start..end];
        self.line_number += 1;
        if line == b"\\." {
            self.finished = true;
            self.start = self.buffer.len();
            return Ok(None);
        }
        Ok(Some(std::mem::replace(&mut self.start, next)..end))
    }

    /// Where the current line ends, and where the next begins.
    fn line_end(&mut self, last: bool) -> SqlResult<Option<(usize, usize)>> {
        let rest = &self.buffer[self.start..];
        if rest.is_empty() {
            return Ok(None);
        }
        let csv = self.options.format == CopyFormat::Csv;
        let mut quoted = false;
        let mut position = 0;
        while position < rest.len() {
            if !csv {
                let Some(plain) = memchr::memchr3(b'\\', b'\n', b'\r', &rest[position..]) else {
                    break;
                };
                position += plain;
            }
            let byte = rest[position];
            if csv {
                if quoted
                    && byte == self.options.escape
                    && self.options.escape != self.options.quote
                {
                    position += 1;
                } else if byte == self.options.quote {
                    quoted = !quoted;
                }
            } else if byte == b'\\' {
                // An escaped newline belongs to the field.
                position += 2;
                continue;
            }
            if matches!(byte, b'\n' | b'\r') && !quoted {
                let length = match rest[position..] {
                    [b'\r'] if !last => return Ok(None),
                    [b'\r', b'\n', ..] => 2,
                    _ => 1,
                };
                let (next, terminator) = (position + length, rest[position + length - 1]);
                // All lines must end in the same byte, so LF and CRLF may be mixed. The last line
                // of the input and the line with the end marker `\.` are exempt, because clients
                // append their own terminator to those lines.
                let is_final = last && next == rest.len() || &rest[..position] == b"\\.";
                if *self.terminator.get_or_insert(terminator) != terminator && !is_final {
                    return Err(stray_line_end(terminator, self.options.format));
                }
                return Ok(Some((self.start + position, self.start + next)));
            }
            position += 1;
        }
        if last {
            if quoted {
                return Err(bad("unterminated CSV quoted field"));
            }
            return Ok(Some((self.buffer.len(), self.buffer.len())));
        }
        if rest.len() > MAXIMUM_LINE_BYTES {
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "COPY line is too long"));
        }
        Ok(None)
    }
}

fn stray_line_end(byte: u8, format: CopyFormat) -> SqlError {
    let (name, escape) = if byte == b'\n' { ("newline", 'n') } else { ("carriage return", 'r') };
    match format {
        CopyFormat::Csv => bad(format!("unquoted {name} found in data"))
            .hint(format!("Use quoted CSV field to represent {name}.")),
        _ => bad(format!("literal {name} found in data"))
            .hint(format!("Use \"\\{escape}\" to represent {name}.")),
    }
}

/// Writes one row; a `None` field is NULL. `names` holds the column names, which are matched
/// against the FORCE_QUOTE option. Pass an empty `names` for the header row, because FORCE_QUOTE
/// does not apply to the header.
pub fn write_row(
    out: &mut Vec<u8>,
    row: &[Option<String>],
    options: &CopyOptions,
    names: &[String],
) {
    for (position, field) in row.iter().enumerate() {
        if position > 0 {
            out.push(options.delimiter);
        }
        match field {
            None => out.extend_from_slice(options.null.as_bytes()),
            Some(text) if options.format == CopyFormat::Csv => {
                let forced =
                    names.get(position).is_some_and(|name| options.force_quote.contains(name));
                write_csv(out, text, options, forced || (row.len() == 1 && text == "\\."));
            }
            Some(text) => write_escaped(out, text, options.delimiter),
        }
    }
    out.push(b'\n');
}

fn write_csv(out: &mut Vec<u8>, text: &str, options: &CopyOptions, forced: bool) {
    let needs_quotes = forced
        || text == options.null
        || looks_like_mark(out, text)
        || text.bytes().any(|byte| {
            byte == options.delimiter || byte == options.quote || matches!(byte, b'\n' | b'\r')
        });
    if !needs_quotes {
        out.extend_from_slice(text.as_bytes());
        return;
    }
    out.push(options.quote);
    for byte in text.bytes() {
        if byte == options.quote || byte == options.escape {
            out.push(options.escape);
        }
        out.push(byte);
    }
    out.push(options.quote);
}

/// Whether `text` starts the line and begins with U+FEFF. Such a text would be mistaken for a byte
/// order mark when the output is loaded again.
fn looks_like_mark(line: &[u8], text: &str) -> bool {
    line.is_empty() && text.starts_with('\u{feff}')
}

fn write_escaped(out: &mut Vec<u8>, text: &str, delimiter: u8) {
    if looks_like_mark(out, text) {
        out.push(b'\\');
    }
    for byte in text.bytes() {
        let escape = match byte {
            8 => b'b',
            12 => b'f',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            11 => b'v',
            b'\\' => b'\\',
            byte if byte == delimiter => byte,
            _ => {
                out.push(byte);
                continue;
            }
        };
        out.extend_from_slice(&[b'\\', escape]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statements::copy::fields::{Field, FieldSyntax};

    fn read(format: &str, input: &[u8]) -> SqlResult<Vec<Vec<Field>>> {
        let item = syntax::ast::OptionItem {
            namespace: None,
            name: "format".to_owned(),
            value: Some(syntax::ast::OptionValue::Word(format.to_owned())),
            location: 0,
        };
        let options = CopyOptions::read(&[item], true)?;
        let syntax = FieldSyntax::new(&options, &[]);
        let mut reader = LineReader::new(options);
        let mut rows = Vec::new();
        // Feed single bytes, to show that rows do not depend on how the input is split.
        for byte in input {
            reader.input().extend_from_slice(&[*byte]);
            while let Some(line) = reader.next_line(false)? {
                rows.push(syntax.parse(reader.line(line))?);
            }
        }
        while let Some(line) = reader.next_line(true)? {
            rows.push(syntax.parse(reader.line(line))?);
        }
        Ok(rows)
    }

    fn text(value: &str) -> Field {
        Field::Text(value.to_owned())
    }

    #[test]
    fn copy_text_reader_handles_escapes_and_split_input() {
        let rows =
            read("text", b"1\ta\\tb\\\\\n\\N\t\\x41\\101\r\nx\ty\n\\.\nrest").expect("valid");
        assert_eq!(rows[0], [text("1"), text("a\tb\\")]);
        assert_eq!(rows[1], [Field::Null, text("AA")]);
        assert_eq!(rows.len(), 3);
    }

    #[test]
    fn copy_csv_reader_keeps_quoted_newlines_and_distinguishes_empty_from_null() {
        let rows = read("csv", b"1,\"a\n\"\"b\"\"\",\n\"\",x,y\n").expect("valid");
        assert_eq!(rows[0], [text("1"), text("a\n\"b\""), Field::Null]);
        assert_eq!(rows[1], [text(""), text("x"), text("y")]);
        assert!(read("csv", b"\"open").is_err());
        assert!(read("text", b"\xff\n").is_err());
    }

    #[test]
    fn copy_text_and_csv_rows_round_trip() {
        for format in ["text", "csv"] {
            let item = syntax::ast::OptionItem {
                namespace: None,
                name: "format".to_owned(),
                value: Some(syntax::ast::OptionValue::Word(format.to_owned())),
                location: 0,
            };
            let options = CopyOptions::read(&[item], false).expect("valid");
            let row = vec![Some("a,\t\"\\\n".to_owned()), None, Some(String::new())];
            let mut out = Vec::new();
            write_row(&mut out, &row, &options, &[]);
            let rows = read(format, &out).expect("readable");
            assert_eq!(rows, [vec![text("a,\t\"\\\n"), Field::Null, text("")]], "{format}");
        }
    }
}
