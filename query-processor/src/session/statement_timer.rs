//! Execution times and row counts for `pg_stat_statements`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use crate::statistics::usage::Counters;

/// Times the running statement for `pg_stat_statements`.
#[derive(Default)]
pub struct StatementTimer {
    began: Option<Instant>,
    range: Option<Range<usize>>,
    counters: Option<Arc<Counters>>,
}

impl StatementTimer {
    pub fn start(&mut self) {
        *self = StatementTimer { began: Some(Instant::now()), range: None, counters: None };
    }

    /// Sets the range of the query string that holds this statement. `range` is `None` if the
    /// string has only one statement.
    pub fn set_range(&mut self, range: Option<Range<usize>>) {
        self.range = range;
    }

    /// Chooses the `pg_stat_statements` entry to which the running statement's time and rows are
    /// added. Only the first call after `start` has an effect, so a nested statement does not
    /// replace the entry of the statement that runs it.
    pub fn count_as(&mut self, counters: impl FnOnce(Option<Range<usize>>) -> Arc<Counters>) {
        if self.began.is_some() && self.counters.is_none() {
            self.counters = Some(counters(self.range.take()));
        }
    }

    pub fn finish(&mut self, tag: &str) {
        if let Some((began, counters)) = self.began.take().zip(self.counters.take()) {
            let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
            counters.add(began.elapsed(), rows.unwrap_or(0));
        }
    }
}
