//! Splits SQL text into tokens by PostgreSQL's lexical rules.

mod scan;
mod strings;

use std::borrow::Cow;

use crate::error::SyntaxError;
use crate::keywords::{self, Keyword};

pub(crate) use scan::{Scanner, is_space, is_word_part};

/// PostgreSQL's NAMEDATALEN - 1.
pub const MAX_IDENTIFIER_BYTES: usize = 63;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// A quoted name, or a word that is not a keyword.
    Identifier,
    Keyword,
    /// An integer that fits `i32`.
    Integer,
    /// A number that has a fraction or an exponent, or that does not fit `i32`.
    Float,
    String,
    BitString,
    HexString,
    Parameter,
    /// An operator, `=>` included.
    Operator,
    /// `( ) [ ] , ; : . :: := ..` and any character that starts no other token.
    Symbol,
    /// A lexical error, which is in [`Tokens::error`].
    Invalid,
    End,
}

#[derive(Debug, Clone)]
pub struct Token<'a> {
    pub kind: TokenKind,
    pub keyword: Option<&'static Keyword>,
    /// The token's value: a name after case folding, a string after unescaping, or the digits of a
    /// number.
    pub text: Cow<'a, str>,
    pub start: u32,
    pub end: u32,
}

/// All tokens of a text, the last one `End` or `Invalid`.
pub struct Tokens<'a> {
    pub tokens: Vec<Token<'a>>,
    pub error: Option<SyntaxError>,
}

/// 1-based character position of a byte offset.
pub(crate) fn character_position(source: &str, offset: usize) -> u32 {
    let mut end = offset.min(source.len());
    while !source.is_char_boundary(end) {
        end -= 1;
    }
    u32::try_from(source[..end].chars().count()).unwrap_or(u32::MAX).saturating_add(1)
}

/// Folds an unquoted identifier as PostgreSQL does for UTF-8: ASCII only.
pub(crate) fn fold(word: &str) -> Cow<'_, str> {
    if word.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(word.to_ascii_lowercase())
    } else {
        Cow::Borrowed(word)
    }
}

/// Truncates an identifier to [`MAX_IDENTIFIER_BYTES`], at a character boundary.
pub(crate) fn truncate(mut name: Cow<'_, str>) -> Cow<'_, str> {
    if name.len() <= MAX_IDENTIFIER_BYTES {
        return name;
    }
    let mut end = MAX_IDENTIFIER_BYTES;
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    match &mut name {
        Cow::Borrowed(text) => Cow::Borrowed(&text[..end]),
        Cow::Owned(text) => {
            text.truncate(end);
            name
        }
    }
}

/// Splits a text into tokens. It stops at the first lexical error, which the parser reports only
/// if it finds no syntax error before that point.
pub fn tokenize(source: &str) -> Tokens<'_> {
    // Preallocate for typical SQL, which has about six bytes per token. Cap the allocation, because
    // a long text may be a single literal.
    const MAXIMUM_PREALLOCATED_TOKENS: usize = 4_096;
    let mut tokens = Vec::with_capacity((source.len() / 6 + 4).min(MAXIMUM_PREALLOCATED_TOKENS));
    let (mut scanner, mut error) = (Scanner::new(source), None);
    while scanner.position < source.len() && error.is_none() {
        limits::check();
        match scanner.next() {
            Ok(Some(token)) => tokens.push(token),
            Ok(None) => {}
            Err(invalid) => error = Some(invalid),
        }
    }
    let end = source.len() as u32;
    let kind = if error.is_some() { TokenKind::Invalid } else { TokenKind::End };
    tokens.push(Token { kind, keyword: None, text: Cow::Borrowed(""), start: end, end });
    Tokens { tokens, error }
}

fn word_token(source: &str, start: usize, end: usize) -> Token<'_> {
    let folded = fold(&source[start..end]);
    let keyword = keywords::find(&folded);
    let text = match keyword {
        Some(keyword) => Cow::Borrowed(keyword.word),
        None => truncate(folded),
    };
    let kind = if keyword.is_some() { TokenKind::Keyword } else { TokenKind::Identifier };
    Token { kind, keyword, text, start: start as u32, end: end as u32 }
}
