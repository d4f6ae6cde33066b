//! Tests of the lexer, the parser and the rewriting of statement texts.

mod corpus;
mod grammar;
mod keywords;
mod legacy_strings;
mod lexer;
mod normalize;
mod parameterize;
mod sqlparser;
