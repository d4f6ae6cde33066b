//! `ltxtquery`: a Boolean condition on the labels of a path, such as `Europe & Russia*@ &
//! !Transportation`.

use std::fmt;

use super::{LabelPattern, Reader, labels};
use crate::boolean_query::{self, Condition, Tokens};
use crate::{SqlError, SqlResult};

pub struct TextQuery<'a>(Condition<LabelPattern<'a>>);

/// The input of the parser.
struct Labels<'a>(Reader<'a>);

impl<'a> Tokens for Labels<'a> {
    type Operand = LabelPattern<'a>;

    fn symbol(&mut self, symbol: char) -> bool {
        self.0.run(char::is_whitespace);
        self.0.take(symbol)
    }

    fn operand(&mut self) -> SqlResult<LabelPattern<'a>> {
        self.0.pattern()
    }

    fn syntax_error(&self) -> SqlError {
        self.0.error()
    }
}

impl<'a> TextQuery<'a> {
    pub fn parse(text: &'a str) -> SqlResult<TextQuery<'a>> {
        let mut tokens = Labels(Reader { type_name: "ltxtquery", text, rest: text });
        let root = boolean_query::parse(&mut tokens)?;
        tokens.0.finish().map(|()| TextQuery(root))
    }

    pub fn matches(&self, path: &str) -> bool {
        self.0.holds(&|pattern| labels(path).any(|label| pattern.matches(label)))
    }
}

impl fmt::Display for TextQuery<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.0)
    }
}
