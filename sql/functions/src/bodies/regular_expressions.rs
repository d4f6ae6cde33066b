//! Regular expressions with PostgreSQL's matching rules.
//!
//! A match starts as early as possible and is then the longest or the shortest, as the pattern
//! prefers; the order of alternatives does not matter. Backtracking libraries follow other rules,
//! so the matcher is our own. It has two phases, like Henry Spencer's: an automaton finds the
//! extent of the match, which is then divided among the groups. Every loop in compilation and
//! matching can be cancelled.

mod automaton;
mod captures;
mod characters;
pub(crate) mod literals;
mod parser;
mod pattern;
mod tree;

pub(crate) use characters::{is_letter, is_mark};
pub(crate) use pattern::{Match, Pattern};

use std::cell::RefCell;
use std::rc::Rc;

use types::{SqlError, SqlResult, sqlstate};

use crate::bodies::arguments::invalid_parameter;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Syntax {
    #[default]
    Advanced,
    Extended,
    Basic,
    Literal,
}

/// The options that the `flags` argument of a regular expression function selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Flags {
    pub(crate) ignore_case: bool,
    /// Whether a newline is excluded from the characters that `.` and `[^…]` match.
    pub(crate) newline_stops: bool,
    /// `^` and `$` also match at line boundaries.
    pub(crate) newline_anchors: bool,
    pub(crate) expanded: bool,
    pub(crate) syntax: Syntax,
    pub(crate) global: bool,
    /// If set, non-ASCII characters have no case and belong to no character class.
    pub(crate) is_ascii: bool,
}

impl Flags {
    pub(crate) fn parse(text: &str) -> SqlResult<Flags> {
        let mut flags = Flags::default();
        for flag in text.chars() {
            if flag == 'g' { flags.global = true } else { flags.set(flag)? }
        }
        Ok(flags)
    }

    fn set(&mut self, flag: char) -> SqlResult<()> {
        match flag {
            'i' => self.ignore_case = true,
            'c' => self.ignore_case = false,
            'n' | 'm' => (self.newline_stops, self.newline_anchors) = (true, true),
            'p' => (self.newline_stops, self.newline_anchors) = (true, false),
            'w' => (self.newline_stops, self.newline_anchors) = (false, true),
            's' => (self.newline_stops, self.newline_anchors) = (false, false),
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'q' => self.syntax = Syntax::Literal,
            'b' => self.syntax = Syntax::Basic,
            'e' => self.syntax = Syntax::Extended,
            other => {
                return Err(invalid_parameter(format!(
                    "invalid regular expression option: \"{other}\""
                )));
            }
        }
        Ok(())
    }
}

pub(crate) fn invalid(reason: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_REGULAR_EXPRESSION,
        format!("invalid regular expression: {reason}"),
    )
}

/// The capacity of each thread's cache of compiled patterns.
const CACHED_PATTERNS: usize = 64;
/// The memory limit of each thread's cache of compiled patterns. The most recently used pattern
/// does not count towards it.
const CACHED_BYTES: usize = 8 << 20;
const PATTERN_BYTES: usize = 256 << 10;

fn too_complex() -> SqlError {
    invalid("regular expression is too complex")
}

thread_local! {
    static CACHE: RefCell<Vec<(String, Flags, Rc<Pattern>)>> = const { RefCell::new(Vec::new()) };
}

/// Compiles a pattern, using the thread's LRU cache.
pub(crate) fn compile(pattern: &str, mut flags: Flags) -> SqlResult<Rc<Pattern>> {
    flags.global = false;
    if pattern.len() > PATTERN_BYTES {
        return Err(too_complex());
    }
    CACHE.with_borrow_mut(|cache| {
        match cache.iter().position(|entry| entry.1 == flags && entry.0 == pattern) {
            Some(0) => return Ok(Rc::clone(&cache[0].2)),
            Some(found) => cache[..=found].rotate_right(1),
            None => {
                cache.insert(0, (pattern.to_owned(), flags, Rc::new(Pattern::new(pattern, flags)?)))
            }
        }
        let mut bytes = 0;
        let kept = cache[1..]
            .iter()
            .take_while(|entry| {
                bytes += entry.2.allocated_bytes();
                bytes <= CACHED_BYTES
            })
            .count();
        cache.truncate(CACHED_PATTERNS.min(kept + 1));
        Ok(Rc::clone(&cache[0].2))
    })
}
