//! The state of the simple query protocol while a query string runs.

use std::ops::Range;

/// Tracks which statement of a query string is running. The command tag of the last statement is
/// held here until the implicit transaction has committed.
#[derive(Default)]
pub struct SimpleQueryState {
    position: usize,
    /// The address of the query string, and the running statement's part of it.
    text_address: usize,
    range: Range<usize>,
    is_multi_statement: bool,
    is_last_statement: bool,
    deferred_tag: Option<String>,
}

impl SimpleQueryState {
    pub fn begin_statement(&mut self, index: usize, count: usize, text: &str, range: Range<usize>) {
        (self.text_address, self.range) = (text.as_ptr().addr(), range);
        self.position = index;
        self.is_multi_statement = count > 1;
        self.is_last_statement = index + 1 == count;
    }

    /// Which statement of the query string is running, from 0.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The running statement's part of `text`, if that is the query string and holds several.
    pub fn range_in(&self, text: &str) -> Option<Range<usize>> {
        (self.is_multi_statement && text.as_ptr().addr() == self.text_address)
            .then(|| self.range.clone())
    }

    /// Whether the statement shares an implicit transaction block with others.
    pub fn is_multi_statement(&self) -> bool {
        self.is_multi_statement
    }

    /// Holds back the command tag of the query string's last statement, which must not be sent
    /// before the commit. Returns whether the tag was held back.
    pub fn defer_tag(&mut self, tag: &str) -> bool {
        if self.is_last_statement {
            self.deferred_tag = Some(tag.to_owned());
        }
        self.is_last_statement
    }

    pub fn take_deferred_tag(&mut self) -> Option<String> {
        self.is_last_statement = false;
        self.deferred_tag.take()
    }

    pub fn end(&mut self) {
        *self = SimpleQueryState::default();
    }
}
