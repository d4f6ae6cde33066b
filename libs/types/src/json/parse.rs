//! Reading JSON, with PostgreSQL's messages.

use std::borrow::Cow;

use super::{Builder, Json, Jsonb};
use crate::byte_search::plain_length;
use crate::error::{SqlError, SqlResult};
use crate::numeric::Numeric;
use crate::sqlstate;

/// The maximum nesting depth of arrays and objects.
pub const MAX_DEPTH: usize = 1_000;
/// Longest excerpt of the text in an error's context.
const CONTEXT_BYTES: usize = 50;

/// Checks that `text` is valid JSON without building a value. This is enough for the type `json`,
/// which stores the input text.
pub fn validate(text: &str) -> SqlResult<()> {
    let mut parser = Parser { text, position: 0, build: false };
    parser.document().map(|_| ())
}

pub(super) fn parse(text: &str) -> SqlResult<Json> {
    let mut parser = Parser { text, position: 0, build: true };
    parser.document()
}

pub(super) fn encode(text: &str) -> SqlResult<Jsonb> {
    let mut parser = Parser { text, position: 0, build: true };
    let mut builder = Builder::new();
    parser.encode(0, "JSON value", &mut builder)?;
    parser.finish()?;
    Ok(builder.finish())
}

pub(super) struct Parser<'a> {
    pub(super) text: &'a str,
    pub(super) position: usize,
    /// Whether to build the value. If so, escapes that cannot be converted to text are errors.
    pub(super) build: bool,
}

impl<'a> Parser<'a> {
    fn bytes(&self) -> &'a [u8] {
        self.text.as_bytes()
    }

    pub(super) fn peek(&self) -> Option<u8> {
        self.bytes().get(self.position).copied()
    }

    pub(super) fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.position += 1;
        }
    }

    fn document(&mut self) -> SqlResult<Json> {
        let value = self.value(0, "JSON value")?;
        self.finish()?;
        Ok(value)
    }

    /// Checks that only white space remains.
    pub(super) fn finish(&mut self) -> SqlResult<()> {
        self.skip_space();
        if self.position < self.text.len() {
            return Err(self.unexpected("end of input"));
        }
        Ok(())
    }

    /// The end of the token that an error message shows: a word, a string or one character.
    fn token_end(&self) -> usize {
        let rest = &self.text[self.position..];
        let word = |character: char| {
            character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
        };
        let Some(first) = rest.chars().next() else {
            return self.position;
        };
        let length = if word(first) {
            rest.find(|character| !word(character)).unwrap_or(rest.len())
        } else if first == '"' {
            let mut escaped = false;
            rest[1..]
                .bytes()
                .position(|byte| {
                    let end = byte == b'"' && !escaped;
                    escaped = byte == b'\\' && !escaped;
                    end
                })
                .map_or(rest.len(), |end| end + 2)
        } else if first == '-' {
            rest[1..].find(|character| !word(character)).map_or(rest.len(), |end| end + 1)
        } else {
            first.len_utf8()
        };
        self.position + length
    }

    fn unexpected(&self, expected: &str) -> SqlError {
        let end = self.token_end();
        if end == self.position {
            return self.error("The input string ended unexpectedly.".to_owned(), end);
        }
        let token = &self.text[self.position..end];
        let first = token.bytes().next().unwrap_or(b' ');
        // A token that is not valid JSON gets its own message, which does not mention what was
        // expected.
        let known = matches!(first, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"' | b'-')
            || first.is_ascii_digit()
            || matches!(token, "true" | "false" | "null");
        if !known {
            return self.error(format!("Token \"{token}\" is invalid."), end);
        }
        self.error(format!("Expected {expected}, but found \"{token}\"."), end)
    }

    fn error(&self, detail: String, end: usize) -> SqlError {
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type json")
            .detail(detail)
            .context(self.context(end))
    }

    /// The error's CONTEXT: the current line up to `end`, shortened at its start if it is long.
    fn context(&self, end: usize) -> String {
        let before = &self.text[..self.position.min(end)];
        let line = before.bytes().filter(|&byte| byte == b'\n').count() + 1;
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let mut start = line_start;
        if end - start >= CONTEXT_BYTES {
            start = end - CONTEXT_BYTES + 1;
            while !self.text.is_char_boundary(start) {
                start += 1;
            }
        }
        let prefix = if start > line_start { "..." } else { "" };
        let more =
            self.text[end..].bytes().next().is_some_and(|byte| byte != b'\n' && byte != b'\r');
        let suffix = if more { "..." } else { "" };
        format!("JSON data, line {line}: {prefix}{}{suffix}", &self.text[start..end])
    }

    pub(super) fn value(&mut self, depth: usize, expected: &str) -> SqlResult<Json> {
        limits::check();
        self.skip_space();
        match self.peek() {
            Some(b'{') => self.object(depth + 1),
            Some(b'[') => self.array(depth + 1),
            Some(b'"') if !self.build => self.string().map(|_| Json::Null),
            Some(b'"') => self.string().map(|text| Json::String(text.into_owned())),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => {
                let end = self.token_end();
                let value = match &self.text[self.position..end] {
                    "true" => Json::Bool(true),
                    "false" => Json::Bool(false),
                    "null" => Json::Null,
                    _ => return Err(self.unexpected(expected)),
                };
                self.position = end;
                Ok(value)
            }
        }
    }

    /// Like [`Parser::value`], but appends the value to `out`.
    fn encode(&mut self, depth: usize, expected: &str, out: &mut Builder) -> SqlResult<()> {
        self.skip_space();
        match self.peek() {
            Some(b'{') => {
                let object = out.open();
                self.members(depth + 1, &mut |parser, key| {
                    out.key(&key);
                    parser.encode(depth + 1, "JSON value", out)
                })?;
                out.close_object(object);
            }
            Some(b'[') => {
                let array = out.open();
                self.elements(depth + 1, &mut |parser, expected| {
                    parser.encode(depth + 1, expected, out)
                })?;
                out.close_array(array);
            }
            Some(b'"') => out.string(&self.string()?),
            _ => out.tree(&self.value(depth, expected)?),
        }
        Ok(())
    }

    /// Checks the next value, and returns its source text.
    fn part(&mut self, depth: usize, expected: &str) -> SqlResult<&'a str> {
        let start = self.position;
        self.value(depth, expected)?;
        Ok(&self.text[start..self.position])
    }

    fn check_depth(&self, depth: usize) -> SqlResult<()> {
        if depth > MAX_DEPTH {
            return Err(SqlError::new(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
            )
            .detail(format!("JSON may be nested {MAX_DEPTH} levels deep.")));
        }
        Ok(())
    }

    fn array(&mut self, depth: usize) -> SqlResult<Json> {
        if !self.build {
            return self.array_parts(depth, &mut |_| ()).map(|()| Json::Null);
        }
        let mut elements = Vec::new();
        self.elements(depth, &mut |parser, expected| {
            parser.value(depth, expected).map(|element| elements.push(element))
        })?;
        Ok(Json::Array(elements))
    }

    /// Calls `emit` with the source text of each element.
    pub(super) fn array_parts(
        &mut self,
        depth: usize,
        emit: &mut dyn FnMut(&'a str),
    ) -> SqlResult<()> {
        self.elements(depth, &mut |parser, expected| parser.part(depth, expected).map(&mut *emit))
    }

    /// Parses an array. `element` parses each element, given the words for what is expected there.
    fn elements(
        &mut self,
        depth: usize,
        element: &mut dyn FnMut(&mut Self, &str) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.check_depth(depth)?;
        self.position += 1;
        self.skip_space();
        if self.peek() == Some(b']') {
            self.position += 1;
            return Ok(());
        }
        let mut expected = "array element or \"]\"";
        loop {
            self.skip_space();
            element(self, expected)?;
            expected = "JSON value";
            self.skip_space();
            match self.peek() {
                Some(b',') => self.position += 1,
                Some(b']') => {
                    self.position += 1;
                    return Ok(());
                }
                _ => return Err(self.unexpected("\",\" or \"]\"")),
            }
        }
    }

    fn object(&mut self, depth: usize) -> SqlResult<Json> {
        if !self.build {
            return self.object_parts(depth, &mut |_, _| ()).map(|()| Json::Null);
        }
        let mut pairs = Vec::new();
        self.members(depth, &mut |parser, key| {
            parser.value(depth, "JSON value").map(|value| pairs.push((key.into_owned(), value)))
        })?;
        Ok(Json::object(pairs))
    }

    /// Calls `emit` with each key and the source text of its value.
    pub(super) fn object_parts(
        &mut self,
        depth: usize,
        emit: &mut dyn FnMut(Cow<'a, str>, &'a str),
    ) -> SqlResult<()> {
        self.members(depth, &mut |parser, key| {
            parser.part(depth, "JSON value").map(|part| emit(key, part))
        })
    }

    /// Parses an object. `value` parses the value after each key.
    fn members(
        &mut self,
        depth: usize,
        value: &mut dyn FnMut(&mut Self, Cow<'a, str>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.check_depth(depth)?;
        self.position += 1;
        self.skip_space();
        if self.peek() == Some(b'}') {
            self.position += 1;
            return Ok(());
        }
        let mut expected = "string or \"}\"";
        loop {
            self.skip_space();
            if self.peek() != Some(b'"') {
                return Err(self.unexpected(expected));
            }
            expected = "string";
            let key = self.string()?;
            self.skip_space();
            if self.peek() != Some(b':') {
                return Err(self.unexpected("\":\""));
            }
            self.position += 1;
            self.skip_space();
            value(self, key)?;
            self.skip_space();
            match self.peek() {
                Some(b',') => self.position += 1,
                Some(b'}') => {
                    self.position += 1;
                    return Ok(());
                }
                _ => return Err(self.unexpected("\",\" or \"}\"")),
            }
        }
    }

    fn number(&mut self) -> SqlResult<Json> {
        let bytes = self.bytes();
        let start = self.position;
        let mut end = start;
        let digits = |end: &mut usize| {
            let first = *end;
            while bytes.get(*end).is_some_and(u8::is_ascii_digit) {
                *end += 1;
            }
            *end > first
        };
        if bytes.get(end) == Some(&b'-') {
            end += 1;
        }
        let mut valid = if bytes.get(end) == Some(&b'0') {
            end += 1;
            true
        } else {
            digits(&mut end)
        };
        if bytes.get(end) == Some(&b'.') {
            end += 1;
            valid &= digits(&mut end);
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            end += 1;
            if matches!(bytes.get(end), Some(b'+' | b'-')) {
                end += 1;
            }
            valid &= digits(&mut end);
        }
        let rest = &self.text[end..];
        let junk = |character: char| {
            character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
        };
        let after = rest.find(|character| !junk(character)).unwrap_or(rest.len());
        if !valid || after > 0 {
            let end = end + after;
            let token = &self.text[start..end];
            return Err(self.error(format!("Token \"{token}\" is invalid."), end));
        }
        self.position = end;
        if !self.build {
            return Ok(Json::Null);
        }
        Numeric::parse(&self.text[start..end]).map(Json::Number)
    }

    fn string(&mut self) -> SqlResult<Cow<'a, str>> {
        let start = self.position;
        let mut position = start + 1;
        let mut value = String::new();
        let mut copied = position;
        loop {
            limits::check();
            let is_special = |byte: u8| (byte == b'"') | (byte == b'\\') | (byte < 0x20);
            position += plain_length(&self.bytes()[position..], is_special);
            let Some(&byte) = self.bytes().get(position) else {
                let token = &self.text[start..];
                let detail = format!("Token \"{token}\" is invalid.");
                return Err(self.error(detail, self.text.len()));
            };
            match byte {
                b'"' => break,
                0..=0x1f => {
                    let detail = format!("Character with value 0x{byte:02x} must be escaped.");
                    return Err(self.error(detail, position));
                }
                _ => {
                    value.push_str(&self.text[copied..position]);
                    position = self.escape(position + 1, &mut value)?;
                    copied = position;
                }
            }
        }
        self.position = position + 1;
        let last = &self.text[copied..position];
        Ok(if value.is_empty() { last.into() } else { (value + last).into() })
    }

    /// Decodes the escape after a backslash, and returns the offset after it.
    fn escape(&self, position: usize, value: &mut String) -> SqlResult<usize> {
        let Some(character) = self.text[position..].chars().next() else {
            let token = &self.text[self.position..];
            let detail = format!("Token \"{token}\" is invalid.");
            return Err(self.error(detail, self.text.len()));
        };
        value.push(match character {
            '"' | '\\' | '/' => character,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => return self.unicode_escape(position + 1, value),
            _ => {
                let end = position + character.len_utf8();
                return Err(
                    self.error(format!("Escape sequence \"\\{character}\" is invalid."), end)
                );
            }
        });
        Ok(position + 1)
    }

    fn hexadecimal(&self, position: usize) -> SqlResult<u32> {
        let digits = self.bytes().get(position..position + 4);
        digits
            .filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u32::from_str_radix(digits, 16).ok())
            .ok_or_else(|| {
                let good = self.bytes()[position..]
                    .iter()
                    .take(4)
                    .take_while(|byte| byte.is_ascii_hexdigit())
                    .count();
                let wrong = self.text[position + good..].chars().next().map_or(0, char::len_utf8);
                let detail = "\"\\u\" must be followed by four hexadecimal digits.".to_owned();
                self.error(detail, position + good + wrong)
            })
    }

    fn unicode_escape(&self, position: usize, value: &mut String) -> SqlResult<usize> {
        let unit = self.hexadecimal(position)?;
        let after = position + 4;
        let low_expected = "Unicode low surrogate must follow a high surrogate.";
        let (code, end) = match unit {
            0 if self.build => {
                return Err(SqlError::new(
                    sqlstate::UNTRANSLATABLE_CHARACTER,
                    "unsupported Unicode escape sequence",
                )
                .detail("\\u0000 cannot be converted to text.")
                .context(self.context(after)));
            }
            0xD800..=0xDBFF => {
                if self.bytes().get(after..after + 2) != Some(b"\\u") {
                    if !self.build {
                        return Ok(after);
                    }
                    return Err(self.error(low_expected.to_owned(), after));
                }
                let low = self.hexadecimal(after + 2)?;
                if !(0xDC00..=0xDFFF).contains(&low) {
                    if !self.build {
                        return Ok(after);
                    }
                    return Err(self.error(low_expected.to_owned(), after + 6));
                }
                (0x10000 + ((unit - 0xD800) << 10) + (low - 0xDC00), after + 6)
            }
            0xDC00..=0xDFFF if self.build => {
                return Err(self.error(low_expected.to_owned(), after));
            }
            _ => (unit, after),
        };
        value.push(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
        Ok(end)
    }
}
