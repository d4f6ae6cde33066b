//! A compiled pattern, and the search for its matches.

use std::cell::Cell;
use std::rc::Rc;

use types::SqlResult;

use super::automaton::{Input, Scan};
use super::captures::{Captures, Prefixes, Span};
use super::tree::{Node, Preference};
use super::{Flags, parser};

pub(crate) struct Pattern {
    root: Rc<Node>,
    groups: usize,
    ignores_case: bool,
    is_ascii: bool,
    is_anchored: bool,
    prefixes: Prefixes,
    allocated_bytes: Cell<usize>,
}

/// A match and its capture groups. Group 0 is the whole match.
pub(crate) struct Match<'t> {
    text: &'t str,
    groups: Vec<Option<Span>>,
}

impl<'t> Match<'t> {
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    pub fn range(&self, group: usize) -> Option<Span> {
        self.groups.get(group)?.clone()
    }

    pub fn group(&self, group: usize) -> Option<&'t str> {
        self.text.get(self.range(group)?)
    }
}

/// Returns the byte offset after the character at `at`. If `at` is the end of the text, returns the
/// text's length plus one.
fn after(text: &str, at: usize) -> usize {
    at + text[at..].chars().next().map_or(1, char::len_utf8)
}

impl Pattern {
    pub(super) fn new(pattern: &str, flags: Flags) -> SqlResult<Pattern> {
        let (root, groups, flags) = parser::parse(pattern, flags)?;
        Ok(Pattern {
            groups,
            ignores_case: flags.ignore_case,
            is_ascii: flags.is_ascii,
            is_anchored: root.is_anchored(),
            prefixes: Prefixes::default(),
            allocated_bytes: Cell::new(pattern.len() * size_of::<Node>()),
            root,
        })
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.allocated_bytes.get()
    }

    fn input<'a>(&'a self, text: &'a str) -> Input<'a> {
        Input { text, is_ascii: self.is_ascii, allocated_bytes: &self.allocated_bytes }
    }

    /// Returns a lower bound for the start of the first match at or after `from`; `None` if there
    /// is no match.
    fn earliest_start(&self, text: &str, from: usize) -> Option<usize> {
        let scan = if self.is_anchored { Scan::Forward } else { Scan::Search };
        text.get(from..).and_then(|_| self.input(text).find(&self.root, scan, from))
    }

    pub fn is_match(&self, text: &str) -> bool {
        if self.root.has_back_reference {
            self.find_at(text, 0).is_some()
        } else {
            self.earliest_start(text, 0).is_some()
        }
    }

    /// Finds the leftmost match that starts at or after byte `from`. Anchors and lookarounds still
    /// see the text before `from`.
    pub fn find_at<'t>(&self, text: &'t str, from: usize) -> Option<Match<'t>> {
        let mut start = self.earliest_start(text, from)?;
        let (input, root) = (self.input(text), &*self.root);
        let mut captures = Captures {
            input,
            ignores_case: self.ignores_case,
            prefixes: &self.prefixes,
            groups: vec![None; self.groups + 1],
        };
        while start <= text.len() {
            let mut chosen = None;
            if root.has_back_reference {
                let ends =
                    captures.ends(root, start..text.len()).into_iter().map(|end| end as usize);
                chosen = ends.rev().find(|end| captures.assign(root, start..*end));
            } else {
                input.scan(root, Scan::Forward, start, text.len(), |end| {
                    chosen = Some(end);
                    root.preference != Some(Preference::Shortest)
                });
                chosen = chosen.filter(|end| captures.assign(root, start..*end));
            }
            if let Some(end) = chosen {
                captures.groups[0] = Some(start..end);
                return Some(Match { text, groups: captures.groups });
            }
            start = after(text, start);
        }
        None
    }

    /// Returns the successive matches in `text`, starting at `from`. An empty match may directly
    /// follow a nonempty one.
    pub fn matches<'t>(&self, text: &'t str, mut from: usize) -> impl Iterator<Item = Match<'t>> {
        std::iter::from_fn(move || {
            let found = self.find_at(text, from)?;
            let span = found.range(0)?;
            from = if span.is_empty() { after(text, span.end) } else { span.end };
            Some(found)
        })
    }
}
