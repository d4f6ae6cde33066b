//! Finds the pairs of rows that the filter above a left join may accept, so that the join need not
//! build the others. The filter still tests each row that it gets.

use std::sync::Arc;

use planner::expression::Expr;
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::pair_filter::PairFilter;
use crate::context::Context;

/// The filter's condition is examined after the join has returned this many pairs.
const EXAMINED_FROM_PAIRS: Threshold = Threshold::new(256, 1..=2);

pub(super) struct WantedPairs {
    condition: Arc<Expr>,
    pairs: usize,
    filter: Option<PairFilter>,
    /// Whether any pair with the current left row may be accepted, once that is known.
    has_candidates: Option<bool>,
}

impl WantedPairs {
    pub fn new(condition: Arc<Expr>) -> WantedPairs {
        WantedPairs { condition, pairs: 0, filter: None, has_candidates: None }
    }

    pub fn begin_left_row(&mut self) {
        self.has_candidates = None;
    }

    /// The first position from `from` on, among all right `rows`, whose pair with `left` may be accepted.
    pub fn find(
        &mut self,
        left: &[Datum],
        rows: &[Row],
        from: usize,
        context: &Context,
    ) -> SqlResult<Option<usize>> {
        self.pairs += 1;
        if self.pairs == EXAMINED_FROM_PAIRS.get() {
            self.filter = PairFilter::new(&self.condition, left.len(), false, context);
            if let Some(filter) = &mut self.filter
                && !filter.add_rows(rows, context)?
            {
                self.filter = None;
            }
        }
        let Some(filter) = &mut self.filter else { return Ok(Some(from)) };
        if self.has_candidates.is_none() {
            context.check_interrupts()?;
            self.has_candidates = Some(filter.start(left, context)?);
        }
        let found = (self.has_candidates == Some(true)).then(|| filter.find(from));
        Ok(found.flatten().map(|(at, _)| at))
    }
}
