//! `standard_conforming_strings = off`: a backslash is an escape in ordinary string literals too.
//!
//! Such literals are rewritten to `E'…'` when a query arrives or a function is called, so a
//! prepared statement keeps its meaning if the setting changes.

use crate::lexer::{TokenKind, tokenize};

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

/// Prefixes with `E` each ordinary literal that contains a backslash.
pub fn to_escape_strings(sql: &str) -> String {
    let (mut converted, mut rest) = (String::with_capacity(sql.len()), sql);
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest).unwrap_or(rest.len()));
        let literal = token.strip_prefix(['n', 'N']).unwrap_or(token);
        match literal.starts_with('\'') && literal.contains('\\') {
            true => converted.extend([" E", literal]),
            false => converted.push_str(token),
        }
        rest = after;
    }
    converted
}

/// The offset of the first `E'…'` literal that writes a quote as `\'`, for `backslash_quote`.
pub fn find_escaped_quote(sql: &str) -> Option<u32> {
    if !sql.contains(r"\'") {
        return None;
    }
    let escapes_quote = |literal: &str| {
        let mut bytes = literal.bytes();
        while bytes.any(|byte| byte == b'\\') {
            if bytes.next() == Some(b'\'') {
                return true;
            }
        }
        false
    };
    let found = tokenize(sql).tokens.into_iter().find(|token| {
        let written = &sql[token.start as usize..token.end as usize];
        token.kind == TokenKind::String && written.starts_with(['e', 'E']) && escapes_quote(written)
    });
    found.map(|token| token.start)
}

/// The length of the first token; `None` if it reaches the end of the text.
fn token_length(text: &str) -> Option<usize> {
    let through = |start: usize, end: &str| Some(start + text[start..].find(end)? + end.len());
    match text.as_bytes() {
        [b'\'', ..] => literal_end(text, 1),
        [b'e' | b'E' | b'n' | b'N', b'\'', ..] => literal_end(text, 2),
        [b'u' | b'U', b'&', b'\'', ..] => through(3, "'"),
        [b'"', ..] => through(1, "\""),
        [b'-', b'-', ..] => text.find(['\n', '\r']),
        [b'/', b'*', ..] => comment_end(text.as_bytes()),
        [b'$', tag @ ..] => {
            let length = tag.iter().position(|byte| !is_word(*byte))?;
            match tag[length] == b'$' && !tag[0].is_ascii_digit() {
                true => through(length + 2, &text[..length + 2]),
                false => Some(1),
            }
        }
        [first, ..] if is_word(*first) => {
            text.bytes().position(|byte| !is_word(byte) && byte != b'$')
        }
        _ => Some(1),
    }
}

fn literal_end(text: &str, mut position: usize) -> Option<usize> {
    loop {
        position += match text.as_bytes().get(position..)? {
            [b'\\', ..] | [b'\'', b'\'', ..] => 2,
            [b'\'', after @ ..] => {
                // Two literals that are separated only by white space with a line break form one
                // literal.
                let gap = after.len() - after.trim_ascii_start().len();
                if !after[..gap].contains(&b'\n') || after.get(gap) != Some(&b'\'') {
                    return Some(position + 1);
                }
                gap + 2
            }
            _ => 1,
        };
    }
}

fn comment_end(text: &[u8]) -> Option<usize> {
    let (mut position, mut depth) = (2, 1);
    while depth > 0 {
        (position, depth) = match text.get(position..)? {
            [b'/', b'*', ..] => (position + 2, depth + 1),
            [b'*', b'/', ..] => (position + 2, depth - 1),
            _ => (position + 1, depth),
        };
    }
    Some(position)
}
