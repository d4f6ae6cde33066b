//! Finds the names that a LIKE pattern or a regular expression may match. JDBC asks for a table
//! with LIKE, and psql with a regular expression.

use types::Oid;

use super::Test;
use crate::snapshot::Catalog;

/// The first characters of all names that a pattern matches.
#[derive(Debug, PartialEq)]
pub struct NamePattern {
    /// `None` stands for any character. The first is never `None`.
    start: Vec<Option<char>>,
    /// Whether more characters may follow.
    pub is_open: bool,
}

impl NamePattern {
    /// Returns `None` unless the pattern has a fixed first character.
    pub fn of(test: Test, pattern: &str) -> Option<NamePattern> {
        let found = match test {
            Test::Like => NamePattern::of_like(pattern),
            Test::RegularExpression => NamePattern::of_regular_expression(pattern)?,
            Test::Equal | Test::AnyOf => return None,
        };
        matches!(found.start.first(), Some(Some(_))).then_some(found)
    }

    fn of_like(pattern: &str) -> NamePattern {
        let (mut start, mut rest) = (Vec::new(), pattern.chars());
        while let Some(character) = rest.next() {
            start.push(match character {
                '%' => return NamePattern { start, is_open: true },
                '_' => None,
                '\\' => rest.next(),
                plain => Some(plain),
            });
        }
        NamePattern { start, is_open: false }
    }

    /// Understands `^name…` and `^(name…)$`, without alternatives.
    fn of_regular_expression(pattern: &str) -> Option<NamePattern> {
        let body = pattern.strip_prefix('^').filter(|body| !body.contains('|'))?;
        let (body, is_anchored) = match body.strip_prefix('(') {
            Some(group) => (group.strip_suffix(")$").filter(|inner| !inner.contains(')'))?, true),
            None => (body, false),
        };
        let rest = body.trim_start_matches(|one: char| one.is_alphanumeric() || one == '_');
        let mut start: Vec<_> = body[..body.len() - rest.len()].chars().map(Some).collect();
        let is_open = !(rest == "$" || is_anchored && rest.is_empty());
        // A quantifier can make the last character optional, even after a comment in parentheses.
        if rest.starts_with(['*', '?', '{', '(']) {
            start.pop();
        }
        Some(NamePattern { start, is_open })
    }

    pub fn may_match(&self, name: &str) -> bool {
        let mut rest = name.chars();
        let fits = |wanted: &Option<char>| {
            rest.next().is_some_and(|found| wanted.is_none_or(|wanted| wanted == found))
        };
        self.start.iter().all(fits) && (self.is_open || rest.next().is_none())
    }

    /// The descriptors that have a name which the pattern may match.
    pub(super) fn descriptors(&self, catalog: &Catalog) -> Vec<Oid> {
        let prefix: String = self.start.iter().map_while(|character| *character).collect();
        if !self.is_open && self.start.iter().all(Option::is_some) {
            return catalog.named(&prefix).collect();
        }
        let names = catalog.named_with_prefix(&prefix);
        names.filter(|(name, _)| self.may_match(name)).map(|(_, descriptor)| descriptor).collect()
    }
}
