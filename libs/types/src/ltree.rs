//! `ltree`, a path of labels such as `Top.Science.Astronomy`, and the two pattern types that match
//! it.
//!
//! `lquery` and `ltxtquery` values are [`crate::Datum::Text`] in canonical form.

mod path_query;
mod text_query;

use std::cmp::Ordering;
use std::fmt;

pub use path_query::PathQuery;
pub use text_query::TextQuery;

use crate::{SqlError, SqlResult, sqlstate};

const MAX_LEVELS: usize = 65_535;
const MAX_LABEL_CHARACTERS: usize = 1_000;

pub fn labels(path: &str) -> impl Iterator<Item = &str> {
    path.split_terminator('.')
}

/// Depth-first order: label by label, an ancestor before its descendants.
pub fn compare(left: &str, right: &str) -> Ordering {
    labels(left).cmp(labels(right))
}

/// Whether `path` is `ancestor` or below it.
pub fn is_ancestor(ancestor: &str, path: &str) -> bool {
    ancestor.is_empty()
        || path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

pub fn validate(text: &str) -> SqlResult<()> {
    let mut reader = Reader { type_name: "ltree", text, rest: text };
    check_limit("number of ltree labels", labels(text).take(2 * MAX_LEVELS).count())?;
    while !text.is_empty() && reader.label().map(|_| reader.take('.'))? {}
    reader.finish()
}

fn check_limit(what: &str, count: usize) -> SqlResult<usize> {
    if count > MAX_LEVELS {
        let message = format!("{what} ({count}) exceeds the maximum allowed ({MAX_LEVELS})");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(count)
}

struct Reader<'a> {
    type_name: &'static str,
    text: &'a str,
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn position(&self) -> usize {
        self.text[..self.text.len() - self.rest.len()].chars().count() + 1
    }

    fn error(&self) -> SqlError {
        let message = format!("{} syntax error", self.type_name);
        match self.rest {
            "" => SqlError::new(sqlstate::SYNTAX_ERROR, message).detail("Unexpected end of input."),
            _ => SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("{message} at character {}", self.position()),
            ),
        }
    }

    fn finish(&self) -> SqlResult<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.error()) }
    }

    fn take(&mut self, symbol: char) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn run(&mut self, accepts: fn(char) -> bool) -> &'a str {
        let rest = self.rest.trim_start_matches(|next| {
            limits::check();
            accepts(next)
        });
        let run = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        run
    }

    fn label(&mut self) -> SqlResult<&'a str> {
        let label =
            self.run(|next| crate::unicode::is_alphanumeric(next) || matches!(next, '_' | '-'));
        match label.chars().count() {
            0 => Err(self.error()),
            1..=MAX_LABEL_CHARACTERS => Ok(label),
            length => Err(SqlError::new(sqlstate::NAME_TOO_LONG, "label string is too long")
                .detail(format!("Label length is {length}, must be at most {MAX_LABEL_CHARACTERS}, at character {}.", self.position()))),
        }
    }

    fn pattern(&mut self) -> SqlResult<LabelPattern<'a>> {
        let label = self.label()?;
        let flags = self.run(|next| matches!(next, '%' | '@' | '*'));
        Ok(LabelPattern {
            label,
            by_words: flags.contains('%'),
            ignores_case: flags.contains('@'),
            is_prefix: flags.contains('*'),
        })
    }
}

/// A pattern for one label. The modifier `%` matches by words, `@` ignores case, and `*` matches a
/// prefix.
struct LabelPattern<'a> {
    label: &'a str,
    by_words: bool,
    ignores_case: bool,
    is_prefix: bool,
}

impl LabelPattern<'_> {
    fn matches(&self, label: &str) -> bool {
        let exact = |wanted: &str, found: &str| {
            if self.is_prefix { found.starts_with(wanted) } else { found == wanted }
        };
        let fits = |wanted: &str, found: &str| {
            limits::check();
            if self.ignores_case {
                exact(&crate::citext::fold(wanted), &crate::citext::fold(found))
            } else {
                exact(wanted, found)
            }
        };
        if !self.by_words {
            return fits(self.label, label);
        }
        self.label
            .split('_')
            .all(|wanted| wanted.is_empty() || label.split('_').any(|found| fits(wanted, found)))
    }
}

impl fmt::Display for LabelPattern<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        limits::check();
        out.write_str(self.label)?;
        let flags = [(self.by_words, "%"), (self.ignores_case, "@"), (self.is_prefix, "*")];
        flags.iter().filter(|flag| flag.0).try_for_each(|flag| out.write_str(flag.1))
    }
}
