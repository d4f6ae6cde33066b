//! Printing `jsonb`.

use std::fmt;
use std::fmt::Write;

use super::binary::{Reader, Token, number, text};
use super::{Json, JsonbRef};

/// Appends `text` as a JSON string with its quotes.
pub fn write_string(text: &str, out: &mut String) {
    let needs_escape = |byte: u8| byte < 0x20 || byte == b'"' || byte == b'\\';
    limits::reserve(text.len());
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.bytes().position(needs_escape) {
        limits::check();
        out.push_str(&rest[..at]);
        match rest.as_bytes()[at] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            0x08 => out.push_str("\\b"),
            0x0c => out.push_str("\\f"),
            byte => {
                // Writing to a string cannot fail.
                let _ = write!(out, "\\u{byte:04x}");
            }
        }
        rest = &rest[at + 1..];
    }
    out.push_str(rest);
    out.push('"');
}

impl JsonbRef<'_> {
    /// Writes the value as PostgreSQL prints `jsonb`: `{"a": 1, "b": [1, 2]}`.
    pub fn write(self, out: &mut String) {
        // The text is usually a little longer than the stored form.
        let expected = self.bytes.len() + self.bytes.len() / 4;
        limits::reserve(expected);
        out.reserve(expected);
        write_next(&mut Reader(self.bytes), out);
    }
}

fn write_next(reader: &mut Reader<'_>, out: &mut String) {
    limits::check();
    match reader.token() {
        Token::Null => out.push_str("null"),
        Token::Bool(value) => out.push_str(if value { "true" } else { "false" }),
        Token::Number(bytes) => number(bytes).write(out),
        Token::String(bytes) => write_string(text(bytes), out),
        Token::Array(count) => {
            out.push('[');
            for index in 0..count {
                out.push_str(if index > 0 { ", " } else { "" });
                write_next(reader, out);
            }
            out.push(']');
        }
        Token::Object(count) => {
            out.push('{');
            for index in 0..count {
                out.push_str(if index > 0 { ", " } else { "" });
                write_string(text(reader.counted()), out);
                out.push_str(": ");
                write_next(reader, out);
            }
            out.push('}');
        }
    }
}

impl fmt::Display for JsonbRef<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        formatter.write_str(&text)
    }
}

impl Json {
    /// Writes the same text as [`JsonbRef::write`].
    pub fn write(&self, out: &mut String) {
        limits::check();
        match self {
            Json::Array(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    out.push_str(if index > 0 { ", " } else { "" });
                    element.write(out);
                }
                out.push(']');
            }
            Json::Object(pairs) => {
                out.push('{');
                for (index, (key, value)) in pairs.iter().enumerate() {
                    out.push_str(if index > 0 { ", " } else { "" });
                    write_string(key, out);
                    out.push_str(": ");
                    value.write(out);
                }
                out.push('}');
            }
            _ => self.write_scalar(out),
        }
    }

    fn write_scalar(&self, out: &mut String) {
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(true) => out.push_str("true"),
            Json::Bool(false) => out.push_str("false"),
            Json::Number(number) => number.write(out),
            Json::String(text) => write_string(text, out),
            Json::Array(_) | Json::Object(_) => {}
        }
    }

    /// Writes the value with indentation, as `jsonb_pretty` does.
    pub fn write_pretty(&self, out: &mut String) {
        self.write_indented(0, out);
    }

    fn write_indented(&self, level: usize, out: &mut String) {
        limits::check();
        let line = |level: usize, out: &mut String| {
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', level * 4));
        };
        match self {
            Json::Array(elements) => {
                out.push('[');
                for (index, element) in elements.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    line(level + 1, out);
                    element.write_indented(level + 1, out);
                }
                line(level, out);
                out.push(']');
            }
            Json::Object(pairs) => {
                out.push('{');
                for (index, (key, value)) in pairs.iter().enumerate() {
                    out.push_str(if index > 0 { "," } else { "" });
                    line(level + 1, out);
                    write_string(key, out);
                    out.push_str(": ");
                    value.write_indented(level + 1, out);
                }
                line(level, out);
                out.push('}');
            }
            _ => self.write_scalar(out),
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.write(&mut text);
        formatter.write_str(&text)
    }
}
