//! Boolean conditions on operands, written with `&`, `|`, `!` and parentheses: the grammar that
//! `ltxtquery` and `query_int` share.

use std::fmt;

use crate::{SqlError, SqlResult};

/// The maximum number of terms in a condition. This limit also bounds the height of its tree.
const MAX_TERMS: usize = 4_000;

pub enum Condition<T> {
    Operand(T),
    Not(Box<Condition<T>>),
    And(Box<[Condition<T>; 2]>),
    Or(Box<[Condition<T>; 2]>),
}

pub(crate) trait Tokens {
    type Operand;
    /// Skips blanks, and then `symbol` if it comes next.
    fn symbol(&mut self, symbol: char) -> bool;
    fn operand(&mut self) -> SqlResult<Self::Operand>;
    fn syntax_error(&self) -> SqlError;
}

/// Reads a condition, and leaves what follows it in `tokens`.
pub(crate) fn parse<T: Tokens>(tokens: &mut T) -> SqlResult<Condition<T::Operand>> {
    let mut parser = Parser { tokens, terms: 0 };
    let first = parser.term()?;
    parser.disjunction(first)
}

struct Parser<'a, T> {
    tokens: &'a mut T,
    terms: usize,
}

impl<T: Tokens> Parser<'_, T> {
    /// Reads the rest of a condition that begins with the term `first`.
    fn disjunction(&mut self, first: Condition<T::Operand>) -> SqlResult<Condition<T::Operand>> {
        let mut left = self.conjunction(first)?;
        while self.tokens.symbol('|') {
            let first = self.term()?;
            left = Condition::Or(Box::new([left, self.conjunction(first)?]));
        }
        Ok(left)
    }

    fn conjunction(&mut self, mut left: Condition<T::Operand>) -> SqlResult<Condition<T::Operand>> {
        while self.tokens.symbol('&') {
            left = Condition::And(Box::new([left, self.term()?]));
        }
        Ok(left)
    }

    /// Consecutive parentheses are counted, so that [`MAX_TERMS`] also bounds the recursion.
    fn term(&mut self) -> SqlResult<Condition<T::Operand>> {
        let mut open = 0usize;
        while self.tokens.symbol('(') {
            limits::check();
            open += 1;
        }
        let mut inner = self.operand_or_negation()?;
        for _ in 0..open {
            limits::check();
            inner = self.disjunction(inner)?;
            if !self.tokens.symbol(')') {
                return Err(self.tokens.syntax_error());
            }
        }
        Ok(inner)
    }

    fn operand_or_negation(&mut self) -> SqlResult<Condition<T::Operand>> {
        self.terms += 1;
        limits::check_depth(self.terms, MAX_TERMS);
        if self.tokens.symbol('!') {
            return Ok(Condition::Not(Box::new(self.term()?)));
        }
        self.tokens.operand().map(Condition::Operand)
    }
}

impl<T> Condition<T> {
    pub fn holds(&self, is_true: &dyn Fn(&T) -> bool) -> bool {
        limits::check();
        match self {
            Condition::Operand(operand) => is_true(operand),
            Condition::Not(inner) => !inner.holds(is_true),
            Condition::And(sides) => sides.iter().all(|side| side.holds(is_true)),
            Condition::Or(sides) => sides.iter().any(|side| side.holds(is_true)),
        }
    }
}

impl<T: fmt::Display> fmt::Display for Condition<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        limits::check();
        let (sides, operator) = match self {
            Condition::Operand(operand) => return write!(out, "{operand}"),
            Condition::Not(inner) if matches!(**inner, Condition::Operand(_)) => {
                return write!(out, "!{inner}");
            }
            Condition::Not(inner) => return write!(out, "!( {inner} )"),
            Condition::And(sides) => (sides, " & "),
            Condition::Or(sides) => (sides, " | "),
        };
        sides.iter().zip([operator, ""]).try_for_each(|(side, after)| match side {
            Condition::Or(_) => write!(out, "( {side} ){after}"),
            _ => write!(out, "{side}{after}"),
        })
    }
}
