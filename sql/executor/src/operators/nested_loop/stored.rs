//! Searches the materialized right side of a nested loop in place, as long as it fits into memory.
//!
//! The right side is read only as far as the searches need.

use std::sync::Arc;

use planner::expression::Expr;
use planner::plan::{JoinKind, NestedLoop, Operator};
use protocol::threshold::Threshold;
use types::{Row, SqlResult};

use super::pair_filter::{PairFilter, Verdict};
use super::wanted::WantedPairs;
use super::{Truth, pair_filter, test_pair};
use crate::context::Context;
use crate::inspect::mark_columns;
use crate::node::Input;
use crate::operators::memo::Memo;

/// A [`PairFilter`] is made after the condition has been evaluated for this many pairs.
const FILTERED_FROM_PAIRS: Threshold = Threshold::new(64, 1..=4);
/// One unit of the right side's estimated cost counts as this many pairs.
const PAIRS_PER_COST: f64 = 4.0;
/// Matches are remembered once a search has passed this many right rows.
const MEMOIZED_FROM_POSITION: Threshold = Threshold::new(8, 1..=2);
/// Testing this many right rows costs as much as returning one match.
const ROWS_PER_MATCH: usize = 16;

#[derive(Default)]
pub(super) struct StoredSearch {
    /// The next right row to test, or the next one of `replayed`.
    position: usize,
    is_complete: bool,
    has_searched_far: bool,
    /// The number of pairs for which the condition was evaluated. `None` once the filter was made.
    pairs: Option<usize>,
    filter: Option<PairFilter>,
    /// The positions of the matches of earlier left rows, by their values in `tested_columns`.
    memo: Option<Memo<Arc<[usize]>>>,
    tested_columns: Vec<usize>,
    recorded: Vec<usize>,
    /// The matches of the current left row, if they are already known.
    replayed: Option<Arc<[usize]>>,
    /// The current left row cannot match.
    is_rejected: bool,
    settings_version: u64,
    wanted: Option<WantedPairs>,
    /// The position of the current left row's last match.
    last_match: Option<usize>,
}

pub(super) enum Found {
    /// The position of a matching right row.
    Match(usize),
    End,
    /// The right side has outgrown its memory. Its input continues with the first untested row.
    Spilled,
}

impl StoredSearch {
    /// `above` is the condition of a filter that reads the join's rows.
    pub fn new(join: &NestedLoop, above: Option<&Arc<Expr>>) -> Option<StoredSearch> {
        let is_stored = matches!(join.right.operator, Operator::Materialize { .. })
            && join.parameters.is_empty()
            && join.kind != JoinKind::NullAwareAnti;
        let mut tested_columns = Vec::new();
        if let Some(condition) = join.condition.as_ref().filter(|_| is_stored && join.is_memoized) {
            let mut is_read = vec![false; join.left.columns.len()];
            mark_columns(condition, &mut is_read);
            tested_columns.extend((0..is_read.len()).filter(|at| is_read[*at]));
        }
        let pairs_of_cost = join.right.estimate.total_cost * PAIRS_PER_COST;
        is_stored.then(|| StoredSearch {
            // The first left row alone may be tested against all right rows, or save computing them.
            pairs: Some((join.right.estimate.rows / 4.0).max(pairs_of_cost) as usize),
            tested_columns,
            wanted: above.cloned().map(WantedPairs::new),
            ..StoredSearch::default()
        })
    }

    /// Begins the search for a left row.
    pub fn start(&mut self, join: &NestedLoop, left: &Row, context: &Context) -> SqlResult<()> {
        self.has_searched_far |= self.position >= MEMOIZED_FROM_POSITION.get();
        (self.position, self.replayed, self.last_match) = (0, None, None);
        self.recorded.clear();
        let version = context.env().settings_version();
        if std::mem::replace(&mut self.settings_version, version) != version
            && self.filter.is_some()
        {
            (self.pairs, self.filter) = (Some(0), None);
        }
        if self.pairs.take_if(|pairs| *pairs >= FILTERED_FROM_PAIRS.get()).is_some() {
            self.filter = pair_filter(join, context);
        }
        self.is_rejected = match &mut self.filter {
            Some(filter) => !filter.start(left, context)?,
            None => false,
        };
        if join.is_memoized && self.has_searched_far && !self.is_rejected && self.pairs.is_none() {
            let memo = self.memo.get_or_insert_with(|| Memo::new(&join.right, context));
            let tested: Row = self.tested_columns.iter().map(|at| left[*at].clone()).collect();
            self.replayed = memo.find(&[], &tested, context);
        } else if let Some(memo) = &mut self.memo {
            memo.skip();
        }
        Ok(())
    }

    /// Finds the next match of the left row. `left` serves as the buffer for joined rows.
    ///
    /// A left join must know whether the row has a match at all. After the first one, it may omit those
    /// that the filter above would drop.
    pub fn next(
        &mut self,
        (join, right): (&NestedLoop, &mut Input),
        left: &mut Row,
        context: &Context,
    ) -> SqlResult<Found> {
        if let (Some(wanted), Some(last)) = (&mut self.wanted, self.last_match)
            && self.is_complete
            && !self.memo.as_ref().is_some_and(Memo::is_recording)
            && let Some(rows) = right.node.stored_rows()
            // A search among all right rows costs more than a few matches do.
            && self.replayed.as_ref().is_none_or(|known| known.len() * ROWS_PER_MATCH > rows.len())
        {
            let Some(next) = wanted.find(left, rows, last + 1, context)? else {
                return Ok(Found::End);
            };
            self.position = match &self.replayed {
                Some(matches) => matches.partition_point(|at| *at < next),
                None => next,
            };
        }
        let found = self.next_match((join, right), left, context)?;
        if let (Found::Match(at), Some(wanted)) = (&found, &mut self.wanted)
            && self.last_match.replace(*at).is_none()
        {
            wanted.begin_left_row();
        }
        Ok(found)
    }

    fn next_match(
        &mut self,
        (join, right): (&NestedLoop, &mut Input),
        left: &mut Row,
        context: &Context,
    ) -> SqlResult<Found> {
        if let Some(matches) = &self.replayed {
            self.position += 1;
            return Ok(matches.get(self.position - 1).map_or(Found::End, |at| Found::Match(*at)));
        }
        let found = self.search((join, right), left, context)?;
        let Some(memo) = self.memo.as_mut().filter(|memo| memo.is_recording()) else {
            return Ok(found);
        };
        let is_last = match found {
            Found::Match(at) => {
                self.recorded.push(at);
                matches!(join.kind, JoinKind::Semi | JoinKind::Anti)
            }
            Found::End => true,
            Found::Spilled => false,
        };
        if is_last {
            memo.store(self.recorded.as_slice().into(), size_of_val(&self.recorded[..]), context);
        }
        Ok(found)
    }

    fn search(
        &mut self,
        (join, right): (&NestedLoop, &mut Input),
        left: &mut Row,
        context: &Context,
    ) -> SqlResult<Found> {
        while !self.is_rejected {
            let rows = right.node.stored_rows().unwrap_or_default();
            if let Some(at) = self.search_rows(join, rows, left, context)? {
                return Ok(Found::Match(at));
            }
            if self.is_complete || self.is_rejected {
                break;
            }
            match right.node.next(&join.right, context)? {
                Some(batch) if right.node.stored_rows().is_none() => {
                    right.continue_with(batch);
                    return Ok(Found::Spilled);
                }
                batch => self.is_complete = batch.is_none(),
            }
        }
        Ok(Found::End)
    }

    fn search_rows(
        &mut self,
        join: &NestedLoop,
        rows: &[Row],
        left: &mut Row,
        context: &Context,
    ) -> SqlResult<Option<usize>> {
        if let Some(filter) = &mut self.filter
            && !filter.add_rows(rows, context)?
        {
            self.filter = None;
        }
        while self.position < rows.len() {
            let (at, verdict) = match &self.filter {
                Some(filter) => {
                    filter.find(self.position).unwrap_or((rows.len() - 1, Verdict::Fails))
                }
                None if join.condition.is_none() => (self.position, Verdict::Holds),
                None => (self.position, Verdict::Undecided),
            };
            if (at + 1) / 1024 != self.position / 1024 {
                context.check_interrupts()?;
            }
            self.position = at + 1;
            let is_match = match (verdict, &mut self.filter) {
                (Verdict::Fails, _) => false,
                (Verdict::Holds, None) => true,
                (Verdict::Holds, Some(filter)) => {
                    self.is_rejected = !filter.subqueries_hold(left, context)?;
                    return Ok((!self.is_rejected).then_some(at));
                }
                (Verdict::Undecided, _) => {
                    self.pairs = self.pairs.map(|pairs| pairs + 1);
                    test_pair(join, left, &rows[at], context)? == Truth::True
                }
            };
            if is_match {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }
}
