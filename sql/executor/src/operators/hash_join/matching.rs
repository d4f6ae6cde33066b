//! Joins a left row with the right rows that have its key and satisfy the join's condition.
//!
//! If many right rows share each key, the matches are remembered for later left rows that have the
//! same values in the condition. The condition is then also tested only once for consecutive right rows
//! that have the same values in it.

use std::sync::Arc;

use planner::plan::{HashJoin, JoinKind};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::Table;
use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::{Scope, direct, evaluate_borrowed, is_true};
use crate::inspect::{is_pure, mark_columns};
use crate::operators::memo::Memo;

/// Matches are remembered if a key has this many rows on average.
const REMEMBERED_FROM_ROWS: Threshold = Threshold::new(64, 1..=4);

pub(super) fn is_worth_remembering(join: &HashJoin, table: &Table) -> bool {
    table.rows_per_key() >= REMEMBERED_FROM_ROWS.get()
        && join.condition.as_ref().is_some_and(is_pure)
}

/// Whether two values are known to be the same in every respect. Equal numerics may differ in scale.
fn is_identical(one: &Datum, other: &Datum) -> bool {
    one.is_null() && other.is_null()
        || !matches!(one, Datum::Numeric(_))
            && direct::order(one, other).is_some_and(|order| order.is_eq())
}

/// The state for one hash table.
#[derive(Default)]
pub(super) struct Matching {
    /// The left columns, then the right columns. Only those that the condition reads are filled in.
    row: Row,
    from_left: Vec<usize>,
    from_right: Vec<usize>,
    /// The positions of the matches, by the key's first row and the left columns of the condition.
    /// `None` until the first left row.
    memo: Option<Option<Memo<Arc<[u32]>>>>,
    /// The matches of the current left row.
    found: Vec<u32>,
}

impl Matching {
    pub fn new(join: &HashJoin) -> Matching {
        let Some(condition) = &join.condition else { return Matching::default() };
        let width = join.left.columns.len();
        let mut used = vec![false; width + join.right.columns.len()];
        mark_columns(condition, &mut used);
        let row = vec![Datum::Null; used.len()];
        let used = (0..used.len()).filter(|&column| used[column]);
        let (from_left, from_right) = used.partition(|&column| column < width);
        Matching { row, from_left, from_right, ..Matching::default() }
    }

    /// Joins a left row with the right rows whose list in `table` starts at `first`. Returns whether
    /// any row matched. The values of `left` move into the last joined row.
    pub fn join(
        &mut self,
        join: &HashJoin,
        left: &mut Row,
        first: u32,
        table: &mut Table,
        context: &Context,
        output: &mut Batch,
    ) -> SqlResult<bool> {
        let yields =
            !matches!(join.kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
        let memo = self.memo.get_or_insert_with(|| {
            is_worth_remembering(join, table).then(|| Memo::new(&join.right, context))
        });
        let known = memo.as_mut().and_then(|memo| {
            let tested = self.from_left.iter().map(|column| left[*column].clone());
            memo.find(&[], &tested.chain([Datum::Oid(first)]).collect::<Row>(), context)
        });
        if known.is_none() {
            self.search(join, (left, first), table, yields, context)?;
        }
        let Some((last, others)) = known.as_deref().unwrap_or(&self.found).split_last() else {
            return Ok(false);
        };
        if yields {
            others.iter().for_each(|at| output.push_pair(left, table.row(*at as usize)));
            left.extend_from_slice(table.row(*last as usize));
            output.push_drained(left);
        }
        Ok(true)
    }

    /// Fills `found`, and marks its rows as matched. Stops at the first match unless `needs_all`.
    fn search(
        &mut self,
        join: &HashJoin,
        (left, first): (&Row, u32),
        table: &mut Table,
        needs_all: bool,
        context: &Context,
    ) -> SqlResult<()> {
        let scope = context.scope();
        for &column in &self.from_left {
            self.row[column] = left[column].clone();
        }
        self.found.clear();
        let (mut next, mut count) = (Some(first), 0usize);
        let (may_reuse, mut last) = (matches!(self.memo, Some(Some(_))), None);
        while let Some(position) = next.filter(|_| needs_all || self.found.is_empty()) {
            next = table.next(position);
            count += 1;
            if count.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            let right = table.row(position as usize);
            let is_same = |column: &usize| {
                is_identical(&self.row[*column], &right[column - join.left.columns.len()])
            };
            let holds = match last {
                Some(holds) if may_reuse && self.from_right.iter().all(is_same) => holds,
                _ => *last.insert(self.holds(join, right, &scope)?),
            };
            if holds {
                table.entries[position as usize].is_matched = true;
                self.found.push(position);
            }
        }
        if let Some(Some(memo)) = &mut self.memo
            && memo.is_recording()
        {
            memo.store(self.found.as_slice().into(), size_of_val(&self.found[..]), context);
        }
        Ok(())
    }

    /// Evaluates the join condition for `right` and the left columns in `self.row`.
    fn holds(&mut self, join: &HashJoin, right: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
        let Some(condition) = &join.condition else {
            return Ok(true);
        };
        let width = join.left.columns.len();
        for &column in &self.from_right {
            self.row[column] = right[column - width].clone();
        }
        if join.kind == JoinKind::NullAwareAnti {
            // For NOT IN, a condition that evaluates to NULL counts as a match.
            let value = evaluate_borrowed(condition, &self.row, scope)?;
            return Ok(!matches!(*value, Datum::Bool(false)));
        }
        is_true(condition, &self.row, scope)
    }
}
