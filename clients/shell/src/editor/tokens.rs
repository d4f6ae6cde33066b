//! sqlparser's tokens, with byte ranges and PostgreSQL's keywords.

use std::ops::Range;

use sql_text::keywords::{self, Category, Keyword};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, Tokenizer, Whitespace};

/// Longer input is neither highlighted nor completed, because each key press tokenizes it again.
pub(super) const MAXIMUM_BYTES: usize = 64 << 10;

/// A token other than white space or a comment.
pub(super) struct Lexeme {
    pub(super) token: Token,
    pub(super) range: Range<usize>,
    /// The PostgreSQL keyword that this token spells. `None` if the token is quoted, follows a
    /// period, or is no keyword.
    pub(super) keyword: Option<&'static Keyword>,
}

impl Lexeme {
    /// The keyword in lower case, or an empty string.
    pub(super) fn word(&self) -> &'static str {
        self.keyword.map_or("", |keyword| keyword.word)
    }

    /// The name that this token denotes, if it can be a table or column name.
    pub(super) fn name(&self) -> Option<String> {
        let Token::Word(word) = &self.token else { return None };
        let is_name = self.keyword.is_none_or(|keyword| {
            matches!(keyword.category, Category::Unreserved | Category::ColumnName)
        });
        is_name.then(|| fold(&word.value, word.quote_style))
    }

    pub(super) fn is_string(&self) -> bool {
        matches!(
            self.token,
            Token::SingleQuotedString(_)
                | Token::EscapedStringLiteral(_)
                | Token::DollarQuotedString(_)
                | Token::UnicodeStringLiteral(_)
                | Token::NationalStringLiteral(_)
                | Token::HexStringLiteral(_)
                | Token::SingleQuotedByteStringLiteral(_)
        )
    }
}

/// Folds an unquoted identifier to lower case, as the server does.
pub(super) fn fold(identifier: &str, quote: Option<char>) -> String {
    if quote.is_some() { identifier.to_owned() } else { identifier.to_ascii_lowercase() }
}

pub(super) struct Tokens {
    pub(super) lexemes: Vec<Lexeme>,
    pub(super) comments: Vec<Range<usize>>,
    /// The offset where tokenizing stopped: the end of the text, or the start of an invalid token
    /// such as an unterminated string.
    pub(super) end: usize,
}

pub(super) fn tokenize(text: &str) -> Tokens {
    let mut spans = Vec::new();
    // The error can be ignored: `spans` then holds the tokens before the invalid one.
    let _ = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location_into_buf(&mut spans);
    let mut tokens = Tokens { lexemes: Vec::new(), comments: Vec::new(), end: 0 };
    // sqlparser locates tokens by line and character, both counted from 1.
    let (mut characters, mut line, mut column) = (text.chars(), 1, 1);
    for entry in spans {
        while (line, column) < (entry.span.end.line, entry.span.end.column) {
            match characters.next() {
                Some('\n') => (line, column) = (line + 1, 1),
                Some(_) => column += 1,
                None => break,
            }
        }
        let range = tokens.end..text.len() - characters.as_str().len();
        tokens.end = range.end;
        let is_qualified = tokens.lexemes.last().is_some_and(|last| last.token == Token::Period);
        let keyword = match &entry.token {
            Token::Whitespace(Whitespace::Space | Whitespace::Tab | Whitespace::Newline) => {
                continue;
            }
            Token::Whitespace(_) => {
                tokens.comments.push(range);
                continue;
            }
            Token::Word(word) if word.quote_style.is_none() && !is_qualified => {
                keywords::find(&word.value.to_ascii_lowercase())
            }
            _ => None,
        };
        tokens.lexemes.push(Lexeme { token: entry.token, range, keyword });
    }
    tokens
}
