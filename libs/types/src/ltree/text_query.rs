//! `ltxtquery`: a Boolean condition on the labels of a path, such as `Europe & Russia*@ &
//! !Transportation`.

use std::fmt;

use super::{LabelPattern, Reader, labels};
use crate::SqlResult;

/// The maximum number of terms in an `ltxtquery`. This limit also bounds the height of the query's
/// tree.
const MAX_TERMS: usize = 4_000;

pub struct TextQuery<'a>(Node<'a>);

enum Node<'a> {
    Label(LabelPattern<'a>),
    Not(Box<Node<'a>>),
    And(Box<[Node<'a>; 2]>),
    Or(Box<[Node<'a>; 2]>),
}

struct Parser<'a> {
    reader: Reader<'a>,
    terms: usize,
}

impl<'a> Parser<'a> {
    fn take(&mut self, symbol: char) -> bool {
        self.reader.run(char::is_whitespace);
        self.reader.take(symbol)
    }

    fn disjunction(&mut self) -> SqlResult<Node<'a>> {
        let mut left = self.conjunction()?;
        while self.take('|') {
            left = Node::Or(Box::new([left, self.conjunction()?]));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> SqlResult<Node<'a>> {
        let mut left = self.term()?;
        while self.take('&') {
            left = Node::And(Box::new([left, self.term()?]));
        }
        Ok(left)
    }

    fn term(&mut self) -> SqlResult<Node<'a>> {
        if self.take('(') {
            let inner = self.disjunction()?;
            return if self.take(')') { Ok(inner) } else { Err(self.reader.error()) };
        }
        self.terms += 1;
        limits::check_depth(self.terms, MAX_TERMS);
        if self.take('!') {
            return Ok(Node::Not(Box::new(self.term()?)));
        }
        self.reader.pattern().map(Node::Label)
    }
}

impl<'a> TextQuery<'a> {
    pub fn parse(text: &'a str) -> SqlResult<TextQuery<'a>> {
        let mut parser =
            Parser { reader: Reader { type_name: "ltxtquery", text, rest: text }, terms: 0 };
        let root = parser.disjunction()?;
        parser.reader.finish().map(|()| TextQuery(root))
    }

    pub fn matches(&self, path: &str) -> bool {
        self.0.matches(path)
    }
}

impl Node<'_> {
    fn matches(&self, path: &str) -> bool {
        limits::check();
        match self {
            Node::Label(pattern) => labels(path).any(|label| pattern.matches(label)),
            Node::Not(inner) => !inner.matches(path),
            Node::And(sides) => sides.iter().all(|side| side.matches(path)),
            Node::Or(sides) => sides.iter().any(|side| side.matches(path)),
        }
    }
}

impl fmt::Display for Node<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        limits::check();
        let (sides, operator) = match self {
            Node::Label(pattern) => return write!(out, "{pattern}"),
            Node::Not(inner) if matches!(**inner, Node::Label(_)) => {
                return write!(out, "!{inner}");
            }
            Node::Not(inner) => return write!(out, "!( {inner} )"),
            Node::And(sides) => (sides, " & "),
            Node::Or(sides) => (sides, " | "),
        };
        sides.iter().zip([operator, ""]).try_for_each(|(side, after)| match side {
            Node::Or(_) => write!(out, "( {side} ){after}"),
            _ => write!(out, "{side}{after}"),
        })
    }
}

impl fmt::Display for TextQuery<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}
