//! `tsquery`: words combined with Boolean and phrase operators.

use std::fmt;

use super::vector::write_word;
use crate::error::{SqlError, SqlResult};
use crate::sqlstate;

/// The largest distance `N` in the phrase operator `<N>`.
const MAX_DISTANCE: i64 = 16_384;
/// How deep a query may be nested.
const MAX_DEPTH: usize = 500;

/// One word of a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operand {
    pub word: String,
    /// The weights that a matching lexeme may have: bits 0 to 3 stand for D to A. Zero accepts any
    /// weight.
    pub weights: u8,
    pub prefix: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Query {
    /// The query without words; matches nothing.
    Empty,
    /// A stop word that a dictionary dropped. It exists only while a query is being built.
    Stop,
    Word(Operand),
    Not(Box<Query>),
    And(Box<Query>, Box<Query>),
    Or(Box<Query>, Box<Query>),
    Phrase(Box<Query>, Box<Query>, u16),
}

impl Query {
    /// The maximum number of binary operators in a `tsquery`. It limits the depth of the tree that
    /// a chain such as `a & b & ...` produces.
    pub const MAX_OPERATORS: usize = 20_000;

    /// Parses the text form, without normalizing the words.
    pub fn parse(text: &str) -> SqlResult<Query> {
        parse_query(text, &mut |operand| Ok(Query::Word(operand)))
    }

    fn priority(&self) -> u8 {
        match self {
            Query::Or(..) => 1,
            Query::And(..) => 2,
            Query::Phrase(..) => 3,
            Query::Not(_) => 4,
            Query::Empty | Query::Stop | Query::Word(_) => 5,
        }
    }

    /// Removes stop words, and increases phrase distances to account for them.
    #[must_use]
    pub fn without_stop_words(self) -> Query {
        remove_stop_words(self).0.unwrap_or(Query::Empty)
    }

    fn write(&self, parent: u8, right_of_phrase: bool, out: &mut String) {
        limits::check();
        let own = self.priority();
        let brackets = own < parent || (right_of_phrase && matches!(self, Query::Phrase(..)));
        if brackets {
            out.push_str("( ");
        }
        let mut binary = |left: &Query, operator: &str, right: &Query, phrase: bool| {
            left.write(own, false, out);
            out.push_str(operator);
            right.write(own, phrase, out);
        };
        match self {
            Query::Empty | Query::Stop => {}
            Query::Word(operand) => {
                write_word(&operand.word, out);
                if operand.prefix || operand.weights != 0 {
                    out.push(':');
                }
                if operand.prefix {
                    out.push('*');
                }
                for (bit, letter) in [(8, 'A'), (4, 'B'), (2, 'C'), (1, 'D')] {
                    if operand.weights & bit != 0 {
                        out.push(letter);
                    }
                }
            }
            Query::Not(inner) => {
                out.push('!');
                inner.write(own, false, out);
            }
            Query::And(left, right) => binary(left, " & ", right, false),
            Query::Or(left, right) => binary(left, " | ", right, false),
            Query::Phrase(left, right, 1) => binary(left, " <-> ", right, true),
            Query::Phrase(left, right, distance) => {
                binary(left, &format!(" <{distance}> "), right, true);
            }
        }
        if brackets {
            out.push_str(" )");
        }
    }

    /// The number of words and operators.
    pub fn nodes(&self) -> usize {
        limits::check();
        match self {
            Query::Empty | Query::Stop => 0,
            Query::Word(_) => 1,
            Query::Not(inner) => 1 + inner.nodes(),
            Query::And(left, right) | Query::Or(left, right) | Query::Phrase(left, right, _) => {
                1 + left.nodes() + right.nodes()
            }
        }
    }

    /// All words, from left to right.
    pub fn operands<'a>(&'a self, list: &mut Vec<&'a Operand>) {
        limits::check();
        match self {
            Query::Empty | Query::Stop => {}
            Query::Word(operand) => list.push(operand),
            Query::Not(inner) => inner.operands(list),
            Query::And(left, right) | Query::Or(left, right) | Query::Phrase(left, right, _) => {
                left.operands(list);
                right.operands(list);
            }
        }
    }
}

impl Clone for Query {
    fn clone(&self) -> Query {
        limits::check();
        match self {
            Query::Empty => Query::Empty,
            Query::Stop => Query::Stop,
            Query::Word(inner) => Query::Word(inner.clone()),
            Query::Not(inner) => Query::Not(inner.clone()),
            Query::And(left, right) => Query::And(left.clone(), right.clone()),
            Query::Or(left, right) => Query::Or(left.clone(), right.clone()),
            Query::Phrase(left, right, distance) => {
                Query::Phrase(left.clone(), right.clone(), *distance)
            }
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(0, false, &mut out);
        formatter.write_str(&out)
    }
}

/// Removes stop words. Returns the remaining query, followed by the numbers of word positions that
/// were removed at the query's left end and at its right end. An enclosing phrase operator (`<N>`)
/// must add these numbers to its distance N.
fn remove_stop_words(query: Query) -> (Option<Query>, u16, u16) {
    limits::check();
    let (left, right, distance) = match query {
        Query::Empty | Query::Stop => return (None, 0, 0),
        Query::Word(operand) => return (Some(Query::Word(operand)), 0, 0),
        Query::Not(inner) => {
            let (inner, before, after) = remove_stop_words(*inner);
            return (inner.map(|inner| Query::Not(Box::new(inner))), before, after);
        }
        Query::Phrase(left, right, distance) => (left, right, Some(distance)),
        Query::And(left, right) => {
            return joined(*left, *right, Query::And);
        }
        Query::Or(left, right) => {
            return joined(*left, *right, Query::Or);
        }
    };
    let distance = distance.unwrap_or(0);
    let (left, left_before, left_after) = remove_stop_words(*left);
    let (right, right_before, right_after) = remove_stop_words(*right);
    match (left, right) {
        (None, None) => {
            let total = left_before.saturating_add(distance).saturating_add(right_before);
            (None, total, total)
        }
        (None, right) => {
            let before = left_before.saturating_add(distance).saturating_add(right_before);
            (right, before, right_after)
        }
        (left, None) => {
            let after = left_after.saturating_add(distance).saturating_add(right_after);
            (left, left_before, after)
        }
        (Some(left), Some(right)) => {
            let distance = distance.saturating_add(left_after).saturating_add(right_before);
            let whole = Query::Phrase(Box::new(left), Box::new(right), distance);
            (Some(whole), left_before, right_after)
        }
    }
}

fn joined(
    left: Query,
    right: Query,
    make: impl Fn(Box<Query>, Box<Query>) -> Query,
) -> (Option<Query>, u16, u16) {
    let (left, left_before, left_after) = remove_stop_words(left);
    let (right, right_before, right_after) = remove_stop_words(right);
    match (left, right) {
        (None, None) => {
            let most = left_before.max(right_before);
            (None, most, most)
        }
        (None, right) => (right, right_before, right_after),
        (left, None) => (left, left_before, left_after),
        (Some(left), Some(right)) => (Some(make(Box::new(left), Box::new(right))), 0, 0),
    }
}

/// Parses a query. `operand` converts each word to a subquery.
pub fn parse_query(
    text: &str,
    operand: &mut dyn FnMut(Operand) -> SqlResult<Query>,
) -> SqlResult<Query> {
    if text.trim().is_empty() {
        return Ok(Query::Empty);
    }
    let mut parser = Parser { text, rest: text, operand, depth: 0, operators: 0 };
    let query = parser.alternatives()?;
    parser.skip();
    if parser.rest.is_empty() { Ok(query) } else { Err(parser.fail()) }
}

struct Parser<'a, 'f> {
    text: &'a str,
    rest: &'a str,
    operand: &'f mut dyn FnMut(Operand) -> SqlResult<Query>,
    depth: usize,
    operators: usize,
}

impl Parser<'_, '_> {
    fn fail(&self) -> SqlError {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("syntax error in tsquery: \"{}\"", self.text))
    }

    fn count_operator(&mut self) -> SqlResult<()> {
        self.operators += 1;
        if self.operators > Query::MAX_OPERATORS {
            return Err(limits::Exceeded::Depth.into());
        }
        Ok(())
    }

    fn skip(&mut self) {
        self.rest = self.rest.trim_start();
    }

    fn take(&mut self, symbol: char) -> bool {
        self.skip();
        match self.rest.strip_prefix(symbol) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn alternatives(&mut self) -> SqlResult<Query> {
        let mut left = self.conjunction()?;
        while self.take('|') {
            self.count_operator()?;
            left = Query::Or(Box::new(left), Box::new(self.conjunction()?));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> SqlResult<Query> {
        let mut left = self.phrase()?;
        while self.take('&') {
            self.count_operator()?;
            left = Query::And(Box::new(left), Box::new(self.phrase()?));
        }
        Ok(left)
    }

    fn phrase(&mut self) -> SqlResult<Query> {
        let mut left = self.unary()?;
        while self.take('<') {
            self.count_operator()?;
            let (inside, rest) = self.rest.split_once('>').ok_or_else(|| self.fail())?;
            let distance = if inside == "-" {
                1
            } else {
                let distance: i64 = inside.parse().map_err(|_| self.fail())?;
                if !(0..=MAX_DISTANCE).contains(&distance) {
                    return Err(SqlError::new(
                        sqlstate::INVALID_PARAMETER_VALUE,
                        format!(
                            "distance in phrase operator must be an integer value between zero \
                             and {MAX_DISTANCE} inclusive"
                        ),
                    ));
                }
                distance as u16
            };
            self.rest = rest;
            left = Query::Phrase(Box::new(left), Box::new(self.unary()?), distance);
        }
        Ok(left)
    }

    fn unary(&mut self) -> SqlResult<Query> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(SqlError::new(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
            ));
        }
        let query = if self.take('!') {
            Query::Not(Box::new(self.unary()?))
        } else if self.take('(') {
            let inner = self.alternatives()?;
            if !self.take(')') {
                return Err(self.fail());
            }
            inner
        } else {
            let operand = self.word()?;
            (self.operand)(operand)?
        };
        self.depth -= 1;
        Ok(query)
    }

    fn word(&mut self) -> SqlResult<Operand> {
        self.skip();
        let mut characters = self.rest.char_indices().peekable();
        let mut word = String::new();
        let mut end = self.rest.len();
        if self.rest.starts_with('\'') {
            characters.next();
            let mut closed = false;
            while let Some((position, character)) = characters.next() {
                limits::check();
                match character {
                    '\'' if characters.next_if(|next| next.1 == '\'').is_some() => word.push('\''),
                    '\'' => {
                        end = position + 1;
                        closed = true;
                        break;
                    }
                    '\\' => word.push(characters.next().ok_or_else(|| self.fail())?.1),
                    other => word.push(other),
                }
            }
            if !closed || word.is_empty() {
                return Err(self.fail());
            }
        } else {
            while let Some((position, character)) = characters.next() {
                limits::check();
                if character.is_whitespace() || "!&|()<:".contains(character) {
                    end = position;
                    break;
                }
                word.push(if character == '\\' {
                    characters.next().ok_or_else(|| self.fail())?.1
                } else {
                    character
                });
            }
            if word.is_empty() {
                let message = if self.rest.is_empty() {
                    format!("no operand in tsquery: \"{}\"", self.text)
                } else {
                    return Err(self.fail());
                };
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
            }
        }
        self.rest = &self.rest[end..];
        let mut operand = Operand { word, weights: 0, prefix: false };
        if let Some(rest) = self.rest.strip_prefix(':') {
            let count = rest.bytes().take_while(|byte| b"*abcdABCD".contains(byte)).count();
            for letter in rest[..count].chars() {
                match letter.to_ascii_lowercase() {
                    '*' => operand.prefix = true,
                    'a' => operand.weights |= 8,
                    'b' => operand.weights |= 4,
                    'c' => operand.weights |= 2,
                    _ => operand.weights |= 1,
                }
            }
            self.rest = &rest[count..];
        }
        Ok(operand)
    }
}
