//! SQL text to syntax tree: PostgreSQL's lexical rules and grammar.
//!
//! ```text
//! text ─ lexer ─ recursive-descent parser ─ syntax tree
//! ```
//!
//! This crate uses no catalog, so names are left unresolved. The deparser prints a tree as SQL that
//! parses back to the same tree.

pub mod ast;
mod deparse;
mod error;
pub mod legacy_strings;
pub mod lexer;
pub mod normalize;
pub mod parameterize;
mod parser;

pub use deparse::{deparse, deparse_operand};
pub use error::SyntaxError;
pub use sql_text::{keywords, quote_always, quote_identifier, quote_literal};

/// One parsed statement of an SQL text that may contain several.
#[derive(Debug, Clone, PartialEq)]
pub struct ParsedStatement {
    pub statement: ast::Statement,
    /// The statement's byte range in the source text, without its semicolon.
    pub text_range: std::ops::Range<usize>,
}

use lexer::TokenKind;
use parser::{Parse, Parser};

/// Parses a text of any number of statements separated by semicolons; empty ones are left out.
pub fn parse(sql: &str) -> Result<Vec<ParsedStatement>, SyntaxError> {
    let mut parser = Parser::new(sql);
    let mut statements = Vec::new();
    loop {
        while parser.accept_symbol(";") {}
        if parser.kind() == TokenKind::End {
            return Ok(statements);
        }
        let start = parser.location() as usize;
        let statement = parser.deeper(Parser::statement)?;
        if parser.kind() != TokenKind::End && !parser.at_symbol(";") {
            return Err(parser.unexpected());
        }
        let end = parser.tokens[parser.position - 1].end as usize;
        let last = if parser.kind() == TokenKind::End && parser.position > 0 {
            end.max(start)
        } else {
            end
        };
        statements.push(ParsedStatement { statement, text_range: start..last });
    }
}

/// Parses exactly one expression.
pub fn parse_expression(sql: &str) -> Result<ast::Expr, SyntaxError> {
    whole(sql, |parser| parser.expression())
}

/// Parses exactly one type name.
pub fn parse_type_name(sql: &str) -> Result<ast::TypeName, SyntaxError> {
    whole(sql, |parser| parser.function_type())
}

fn whole<T>(sql: &str, rule: impl FnOnce(&mut Parser<'_>) -> Parse<T>) -> Parse<T> {
    let mut parser = Parser::new(sql);
    let value = rule(&mut parser)?;
    if parser.kind() == TokenKind::End { Ok(value) } else { Err(parser.unexpected()) }
}
