//! The grammar: recursive descent for statements and clauses, precedence climbing for expressions.
//!
//! The parser never backtracks, so its time is linear in the number of tokens. Recursion is bounded
//! by [`MAX_DEPTH`], [`MAX_CHAIN`] and [`MAX_HEIGHT`]. Exceeding one of them fails with SQLSTATE
//! 54001, like exceeding `max_stack_depth` in PostgreSQL.

mod alter;
mod create;
mod create_other;
mod create_table;
mod data;
mod drop;
mod expression;
mod from;
mod function;
mod infix;
mod json_query;
mod json_xml;
mod names;
mod privileges;
mod publication;
mod query;
mod session;
mod statement;
mod subscription;
mod type_name;
mod utility;

use crate::ast::Location;
use crate::error::SyntaxError;
use crate::lexer::{self, Token, TokenKind, Tokens};

pub type Parse<T> = Result<T, SyntaxError>;

/// The maximum nesting depth of expressions, queries and joins.
pub const MAX_DEPTH: u32 = 500;

/// With less stack than this left, the parser continues on a new stack segment.
const STACK_RESERVE_BYTES: usize = 256 << 10;

const STACK_SEGMENT_BYTES: usize = 2 << 20;

/// The maximum number of terms in a left-deep chain (`1 + 1 + ...`, `a UNION b ...`, `x::int::int
/// ...`).
pub const MAX_CHAIN: u32 = 2_000;

/// The maximum height of the syntax tree. When left-deep chains such as `1 + 1 + ...` are nested
/// inside each other, this limits their combined height.
const MAX_HEIGHT: u32 = 10_000;

pub struct Parser<'a> {
    pub source: &'a str,
    pub tokens: Vec<Token<'a>>,
    lexer_error: Option<SyntaxError>,
    pub position: usize,
    depth: u32,
    /// An upper bound on the height of the subtrees parsed so far at the current depth.
    height: u32,
    /// The token range of the most recently examined sequence of consecutive `(`. It is cached so
    /// that each such sequence is scanned only once.
    parenthesis_run: (usize, usize),
    /// The depth of a call in FROM, after which FILTER and OVER are aliases.
    windowless_depth: Option<u32>,
}

impl<'a> Parser<'a> {
    pub fn new(source: &'a str) -> Parser<'a> {
        let Tokens { tokens, error } = lexer::tokenize(source);
        Parser {
            source,
            tokens,
            lexer_error: error,
            position: 0,
            depth: 0,
            height: 0,
            parenthesis_run: (0, 0),
            windowless_depth: None,
        }
    }

    // The following methods look at tokens without consuming them.

    pub fn token_at(&self, ahead: usize) -> &Token<'a> {
        let last = self.tokens.len() - 1;
        &self.tokens[(self.position + ahead).min(last)]
    }

    pub fn token(&self) -> &Token<'a> {
        self.token_at(0)
    }

    pub fn kind(&self) -> TokenKind {
        self.token().kind
    }

    pub fn location(&self) -> Location {
        self.token().start
    }

    pub fn at_ahead(&self, ahead: usize, word: &str) -> bool {
        let token = self.token_at(ahead);
        token.kind == TokenKind::Keyword && token.text == word
    }

    /// Whether the current token is this keyword.
    pub fn at(&self, word: &str) -> bool {
        self.at_ahead(0, word)
    }

    pub fn at_any(&self, words: &[&str]) -> bool {
        self.kind() == TokenKind::Keyword && words.contains(&&*self.token().text)
    }

    pub fn at_words(&self, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(ahead, word)| self.at_ahead(ahead, word))
    }

    pub fn symbol_ahead(&self, ahead: usize, symbol: &str) -> bool {
        let token = self.token_at(ahead);
        matches!(token.kind, TokenKind::Symbol | TokenKind::Operator) && token.text == symbol
    }

    /// Whether the current token is this punctuation or operator.
    pub fn at_symbol(&self, symbol: &str) -> bool {
        self.symbol_ahead(0, symbol)
    }

    // The following methods consume tokens.

    pub fn advance(&mut self) -> Token<'a> {
        limits::check();
        let token = self.token().clone();
        if self.position + 1 < self.tokens.len() {
            self.position += 1;
        }
        token
    }

    pub fn skip(&mut self, count: usize) {
        limits::check();
        self.position = (self.position + count).min(self.tokens.len() - 1);
    }

    pub fn accept(&mut self, word: &str) -> bool {
        let found = self.at(word);
        if found {
            self.skip(1);
        }
        found
    }

    pub fn accept_words(&mut self, words: &[&str]) -> bool {
        let found = self.at_words(words);
        if found {
            self.skip(words.len());
        }
        found
    }

    /// Consumes the current token and returns it, if it is one of these keywords.
    pub fn accept_any(&mut self, words: &[&'static str]) -> Option<&'static str> {
        let found = words.iter().copied().find(|word| self.at(word));
        if found.is_some() {
            self.skip(1);
        }
        found
    }

    pub fn accept_symbol(&mut self, symbol: &str) -> bool {
        let found = self.at_symbol(symbol);
        if found {
            self.skip(1);
        }
        found
    }

    pub fn expect(&mut self, word: &str) -> Parse<()> {
        if self.accept(word) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub fn expect_words(&mut self, words: &[&str]) -> Parse<()> {
        words.iter().try_for_each(|word| self.expect(word))
    }

    pub fn expect_any(&mut self, words: &[&'static str]) -> Parse<&'static str> {
        self.accept_any(words).ok_or_else(|| self.unexpected())
    }

    pub fn expect_symbol(&mut self, symbol: &str) -> Parse<()> {
        if self.accept_symbol(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Parses one or more items separated by commas.
    pub fn comma_list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept_symbol(",") {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses a non-empty, comma-separated list in parentheses.
    pub fn parenthesized_list<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Parse<T>,
    ) -> Parse<Vec<T>> {
        self.expect_symbol("(")?;
        let items = self.comma_list(item)?;
        self.expect_symbol(")")?;
        Ok(items)
    }

    pub fn parenthesized<T>(&mut self, item: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        self.expect_symbol("(")?;
        let value = item(self)?;
        self.expect_symbol(")")?;
        Ok(value)
    }

    // The following methods build errors and enforce the recursion limits.

    pub fn error_at(
        &self,
        sqlstate: &'static str,
        message: &str,
        location: Location,
    ) -> SyntaxError {
        SyntaxError {
            sqlstate,
            message: message.to_owned(),
            position: lexer::character_position(self.source, location as usize),
            detail: None,
            hint: None,
        }
    }

    /// PostgreSQL's syntax error at the current token.
    pub fn unexpected(&self) -> SyntaxError {
        self.unexpected_ahead(0)
    }

    pub fn unexpected_ahead(&self, ahead: usize) -> SyntaxError {
        let token = self.token_at(ahead);
        match token.kind {
            TokenKind::Invalid => match &self.lexer_error {
                Some(error) => error.clone(),
                None => self.error_at("42601", "syntax error", token.start),
            },
            TokenKind::End => self.error_at("42601", "syntax error at end of input", token.start),
            _ => {
                let near = &self.source[token.start as usize..token.end as usize];
                let message = format!("syntax error at or near \"{near}\"");
                self.error_at("42601", &message, token.start)
            }
        }
    }

    /// The error for valid PostgreSQL syntax that has no node in the syntax tree.
    pub fn unsupported(&self, what: &str, location: Location) -> SyntaxError {
        self.error_at("0A000", &format!("{what} is not supported"), location)
    }

    fn too_deep(&self) -> SyntaxError {
        let mut error = self.error_at("54001", "stack depth limit exceeded", self.location());
        error.position = 0;
        error.hint = Some(
            "Increase the configuration parameter \"max_stack_depth\" (currently 2048kB), \
             after ensuring the platform's stack depth limit is adequate."
                .to_owned(),
        );
        error
    }

    /// Increments the nesting depth, and fails if it exceeds `MAX_DEPTH`. The caller must call
    /// `leave` after parsing the nested part. It need not do so after an error, because an error
    /// aborts the whole parse.
    pub fn enter(&mut self) -> Parse<()> {
        limits::check();
        self.depth += 1;
        if self.depth > MAX_DEPTH { Err(self.too_deep()) } else { Ok(()) }
    }

    /// Runs a rule one nesting level deeper, growing the stack if necessary.
    pub fn deeper<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        self.enter()?;
        let siblings = std::mem::take(&mut self.height);
        let value = stacker::maybe_grow(STACK_RESERVE_BYTES, STACK_SEGMENT_BYTES, || rule(self))?;
        self.height = siblings.max(self.height + 1);
        self.leave();
        Ok(value)
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Counts one more operand of a left-deep chain such as `a + b + c`, and fails if the chain or
    /// the syntax tree exceeds its limit.
    pub fn extend_chain(&mut self, chain: &mut u32) -> Parse<()> {
        *chain += 1;
        self.height += 1;
        if *chain > MAX_CHAIN || self.height > MAX_HEIGHT { Err(self.too_deep()) } else { Ok(()) }
    }

    /// Whether the current token is `(`, and the first token after all consecutive `(` starts a
    /// query.
    pub fn parentheses_open_query(&mut self) -> bool {
        let (start, end) = self.parenthesis_run;
        if !(start <= self.position && self.position < end) {
            let mut end = self.position;
            while self.tokens[end].kind == TokenKind::Symbol && self.tokens[end].text == "(" {
                end += 1;
            }
            self.parenthesis_run = (self.position, end);
        }
        self.parenthesis_run.1 > self.position
            && self.starts_query(self.parenthesis_run.1 - self.position)
    }

    pub fn starts_query(&self, ahead: usize) -> bool {
        ["select", "with", "table"].iter().any(|word| self.at_ahead(ahead, word))
            || self.at_ahead(ahead, "values") && self.symbol_ahead(ahead + 1, "(")
    }
}
