//! LIKE and ILIKE. In a pattern, `%` matches any sequence of characters, `_` matches one character,
//! and a backslash makes the next character literal.

use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::bodies::arguments::{bytes, text};
use crate::bodies::strings::folded;
use crate::context::EvalContext;

fn dangling_escape() -> SqlError {
    SqlError::new(
        sqlstate::INVALID_ESCAPE_SEQUENCE,
        "LIKE pattern must not end with escape character",
    )
}

/// The number of bytes at the start of `value` that the LIKE wildcard `_` matches: one UTF-8
/// character if `by_characters` is set, and otherwise one byte.
fn step(value: &[u8], by_characters: bool) -> usize {
    if !by_characters {
        return 1;
    }
    let continuation = value[1..].iter().take_while(|&&byte| byte & 0xC0 == 0x80).count();
    1 + continuation
}

/// The first position in `value` that has the literal bytes with which `pattern` begins.
fn find_start(value: &[u8], pattern: &[u8]) -> Option<usize> {
    const SEARCHED_BYTES: usize = 32;
    let literal = pattern.iter().take(SEARCHED_BYTES).take_while(|byte| !b"%_\\".contains(byte));
    match &pattern[..literal.count()] {
        [] => Some(0),
        [byte] => memchr::memchr(*byte, value),
        bytes => memchr::memmem::find(value, bytes),
    }
}

/// Whether `value` matches the LIKE `pattern`. On a mismatch, the most recent `%` takes one more
/// character and matching resumes there. An earlier `%` never needs a retry, so the time is bounded
/// by the product of the two lengths.
pub(crate) fn like(value: &[u8], pattern: &[u8], by_characters: bool) -> SqlResult<bool> {
    let (mut at, mut wanted) = (0, 0);
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if wanted % 4096 == 4095 {
            limits::check();
        }
        let matched = match pattern.get(wanted) {
            Some(b'%') => {
                retry = Some((at, wanted + 1));
                wanted += 1;
                if wanted == pattern.len() {
                    return Ok(true);
                }
                continue;
            }
            Some(b'_') if at < value.len() => {
                at += step(&value[at..], by_characters);
                wanted += 1;
                continue;
            }
            // If the value has ended, the match fails without validating the rest of the pattern. A
            // trailing escape character then raises no error.
            Some(_) if at >= value.len() => false,
            Some(&byte) => {
                let (literal, length) = if byte == b'\\' {
                    (*pattern.get(wanted + 1).ok_or_else(dangling_escape)?, 2)
                } else {
                    (byte, 1)
                };
                if value.get(at) == Some(&literal) {
                    at += 1;
                    wanted += length;
                    continue;
                }
                false
            }
            None => at == value.len(),
        };
        if matched {
            return Ok(true);
        }
        limits::check();
        match retry {
            Some((from, resume)) if from < value.len() => {
                at = from + step(&value[from..], by_characters);
                let Some(skipped) = find_start(&value[at..], &pattern[resume..]) else {
                    return Ok(false);
                };
                at += skipped;
                retry = Some((at, resume));
                wanted = resume;
            }
            _ => return Ok(false),
        }
    }
}

macro_rules! like_functions {
    ($($name:ident: $fold:literal $negated:literal;)*) => {$(
        pub(crate) fn $name(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let (value, pattern) = (text(arguments, 0)?, text(arguments, 1)?);
            let matched = if $fold {
                like(folded(context, value).as_bytes(), folded(context, pattern).as_bytes(), true)?
            } else {
                like(value.as_bytes(), pattern.as_bytes(), true)?
            };
            Ok(Datum::Bool(matched != $negated))
        }
    )*};
}

like_functions! {
    textlike: false false;
    textnlike: false true;
    texticlike: true false;
    texticnlike: true true;
    namelike: false false;
    namenlike: false true;
    nameiclike: true false;
    nameicnlike: true true;
}

pub(crate) fn bytealike(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    like(bytes(arguments, 0)?, bytes(arguments, 1)?, false).map(Datum::Bool)
}

pub(crate) fn byteanlike(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    like(bytes(arguments, 0)?, bytes(arguments, 1)?, false).map(|matched| Datum::Bool(!matched))
}

/// `LIKE pattern ESCAPE escape`: rewrites the pattern to use backslash as its escape character.
pub(crate) fn like_escape(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (pattern, escape) = (text(arguments, 0)?, text(arguments, 1)?);
    let mut characters = escape.chars();
    let escape = match (characters.next(), characters.next()) {
        (None, _) => None,
        (Some(single), None) => Some(single),
        _ => {
            return Err(SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
                .hint("Escape string must be empty or one character."));
        }
    };
    let mut result = String::with_capacity(pattern.len());
    let mut escaped = false;
    for character in pattern.chars() {
        limits::check();
        if Some(character) == escape && !escaped {
            result.push('\\');
            escaped = true;
        } else {
            if character == '\\' && !escaped {
                result.push('\\');
            }
            result.push(character);
            escaped = false;
        }
    }
    Ok(Datum::text(result))
}

pub(crate) fn like_escape_bytea(
    context: &dyn EvalContext,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let widened = |position| {
        bytes(arguments, position).map(|value| {
            Datum::text(
                super::binary::pieces(value)
                    .flatten()
                    .map(|byte| char::from(*byte))
                    .collect::<String>(),
            )
        })
    };
    let escaped = [like_escape(context, &[widened(0)?, widened(1)?])?];
    Ok(Datum::Bytea(text(&escaped, 0)?.chars().map(|narrow| narrow as u8).collect()))
}
