//! Nested loop joins: the right side runs once per left row.

mod pair_filter;
mod stored;
mod wanted;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::sync::Arc;

use planner::expression::Expr;
use planner::plan::{JoinKind, NestedLoop, Operator};
use types::{Datum, Row, SqlError, SqlResult};

use self::pair_filter::PairFilter;
use self::stored::{Found, StoredSearch};
use super::memo::Memo;
use crate::batch::{Batch, BatchReader};
use crate::context::Context;
use crate::evaluate::{evaluate, evaluate_borrowed};
use crate::lookahead;
use crate::memory::datum_bytes;
use crate::node::{BATCH_ROWS, BatchSize, Input, Node, is_data_error};
use crate::spill::{BufferCursor, RowBuffer};

const EARLY_RIGHT_FACTOR: f64 = 3.0;
/// A left side that is estimated at this many rows is unlikely to be empty.
const SURE_LEFT_ROWS: f64 = 16.0;

/// Whether the right side costs less than the first left row, or far less than all left rows. One that
/// may well be empty may cost somewhat more than they do.
fn is_right_tried_first(join: &NestedLoop) -> bool {
    let (left, right) = (join.left.estimate, join.right.estimate);
    let is_likelier_empty = right.rows <= 1.0 && left.rows >= SURE_LEFT_ROWS;
    let share = if is_likelier_empty { EARLY_RIGHT_FACTOR } else { 1.0 / EARLY_RIGHT_FACTOR };
    right.total_cost < left.startup_cost.max(left.total_cost * share)
}

fn pair_filter(join: &NestedLoop, context: &Context) -> Option<PairFilter> {
    PairFilter::new(join.condition.as_ref()?, join.left.columns.len(), join.is_memoized, context)
}

pub struct NestedLoopState {
    left: Input,
    right: RightSide,
    /// The current left row, and whether it has matched.
    current: Option<(Row, bool)>,
    kept: Option<BufferedRight>,
    size: BatchSize,
    /// Whether the consumer may stop before the last row.
    may_stop: bool,
    /// The error of a row whose predecessors were returned first.
    error: Option<SqlError>,
}

/// The right input, and its rows for earlier parameter values if the join is memoized.
struct RightSide {
    input: Input,
    is_fresh: bool,
    /// Whether a row that is computed and not read could have effects.
    is_exact: bool,
    /// The result of [`RightSide::ends_join`], once the input has been tried.
    ends_join: Option<bool>,
    memo: Option<Memo<Arc<[Row]>>>,
    /// The rows of the current run, while the memo records it.
    recorded: Vec<Row>,
    /// Set while the rows of a materialized input are searched in place.
    stored: Option<StoredSearch>,
    /// The condition of the filter above a left join.
    above: Option<Arc<Expr>>,
    /// For a right side with parameters, finds the left rows that cannot match, so that it need not run.
    left_filter: OnceCell<Option<PairFilter>>,
    /// The memo's rows for the current left row, and how many of them have been read.
    replayed: Option<(Arc<[Row]>, usize)>,
}

impl RightSide {
    /// Begins the run for a left row.
    fn start(&mut self, join: &NestedLoop, left: &Row, context: &Context) -> SqlResult<()> {
        if self.input.node.stored_rows().is_none() {
            self.stored = None;
        }
        if let Some(stored) = &mut self.stored {
            if std::mem::take(&mut self.is_fresh)
                && matches!(join.kind, JoinKind::Semi | JoinKind::Anti)
            {
                self.input.node.expect_rows(&join.right, 1);
            }
            return stored.start(join, left, context);
        }
        self.replayed = self.cannot_match(join, left, context)?.then(Default::default);
        if self.replayed.is_some() {
            return Ok(());
        }
        let scope = context.scope();
        for (id, expression) in &join.parameters {
            let value = evaluate(expression, left, &scope)?;
            context.set_exec_parameter(*id, value);
        }
        if join.is_memoized && !join.parameters.is_empty() {
            let memo = self.memo.get_or_insert_with(|| Memo::new(&join.right, context));
            self.recorded.clear();
            self.replayed = memo.find(&join.parameters, &[], context).map(|rows| (rows, 0));
            if self.replayed.is_some() {
                return Ok(());
            }
        }
        self.start_input(join);
        Ok(())
    }

    fn cannot_match(
        &mut self,
        join: &NestedLoop,
        left: &Row,
        context: &Context,
    ) -> SqlResult<bool> {
        self.left_filter.get_or_init(|| {
            let may_skip = !join.parameters.is_empty()
                && join.kind != JoinKind::NullAwareAnti
                && !context.statement().effects.is_volatile;
            may_skip.then(|| pair_filter(join, context)).flatten()
        });
        match self.left_filter.get_mut() {
            Some(Some(filter)) => Ok(!filter.start(left, context)?),
            Some(None) | None => Ok(false),
        }
    }

    fn start_input(&mut self, join: &NestedLoop) {
        if !std::mem::replace(&mut self.is_fresh, false) {
            self.input.rescan(&join.right, !join.parameters.is_empty());
        }
        if self.is_exact || matches!(join.kind, JoinKind::Semi | JoinKind::Anti) {
            self.input.node.expect_rows(&join.right, 1);
        }
    }

    /// Whether the join has no rows because its right side has none, or because it is an anti-join
    /// without a condition whose right side has one. Call it between two runs.
    fn ends_join(&mut self, join: &NestedLoop, context: &Context) -> SqlResult<bool> {
        let is_ended_by_row = join.kind == JoinKind::Anti && join.condition.is_none();
        if self.ends_join.is_none()
            && (is_ended_by_row || matches!(join.kind, JoinKind::Inner | JoinKind::Semi))
            && join.parameters.is_empty()
            && matches!(join.right.operator, Operator::Materialize { .. })
            && !context.statement().effects.is_volatile
            // Before the first left row, only a right side that is cheaper is read.
            && (!self.is_fresh || is_right_tried_first(join))
        {
            let is_early = self.is_fresh;
            self.start_input(join);
            let first = self.input.next_slice(&join.right, context);
            self.ends_join = Some(match first.map(|row| row.is_some() == is_ended_by_row) {
                // Bad data on the right side is an error only if the left side has a row.
                Err(error) if is_early && matches!(&error.sqlstate()[..2], "21" | "22" | "P0") => {
                    self.input = Input::new(&join.right);
                    self.is_fresh = true;
                    false
                }
                found => found?,
            });
        }
        Ok(self.ends_join == Some(true))
    }

    /// Returns the next right row, and whether it `matches` the current left row.
    fn next(
        &mut self,
        join: &NestedLoop,
        context: &Context,
        matches: impl FnOnce(&[Datum]) -> SqlResult<bool>,
    ) -> SqlResult<Option<(&[Datum], bool)>> {
        if let Some((rows, read)) = &mut self.replayed {
            *read += 1;
            let Some(row) = rows.get(*read - 1) else { return Ok(None) };
            return Ok(Some((row, matches(row)?)));
        }
        let tested = match self.input.next_slice(&join.right, context)? {
            Some(row) => Some((row, matches(row)?)),
            None => None,
        };
        let Some(memo) = self.memo.as_mut().filter(|memo| memo.is_recording()) else {
            return Ok(tested);
        };
        let records_only_matches = join.condition.is_none();
        if let Some((row, is_match)) = tested {
            if records_only_matches && !is_match {
                return Ok(tested);
            }
            if !memo.reserve(size_of::<Row>() + row.iter().map(datum_bytes).sum::<usize>(), context)
            {
                self.recorded = Vec::new();
                return Ok(tested);
            }
            self.recorded.push(row.to_vec());
        }
        // The first match is all that a semi- or anti-join reads.
        let needs_one =
            records_only_matches && !matches!(join.kind, JoinKind::Inner | JoinKind::Left);
        if tested.is_none() || needs_one {
            memo.store(self.recorded.drain(..).collect(), 0, context);
        }
        Ok(tested)
    }

    /// Joins a left row with the stored right rows until `output` has `size` rows. Returns whether the
    /// left row is finished.
    fn join_stored(
        &mut self,
        join: &NestedLoop,
        (left, matched): (&mut Row, &mut bool),
        (output, size): (&mut Batch, usize),
        context: &Context,
    ) -> SqlResult<bool> {
        while output.has_room(size)
            && let Some(stored) = &mut self.stored
        {
            match stored.next((join, &mut self.input), left, context)? {
                Found::Match(at) => {
                    *matched = true;
                    if !matches!(join.kind, JoinKind::Inner | JoinKind::Left) {
                        return Ok(true);
                    }
                    output.push_pair(left, &self.input.node.stored_rows().unwrap_or_default()[at]);
                }
                Found::End => return Ok(true),
                Found::Spilled => self.stored = None,
            }
        }
        Ok(false)
    }

    fn rescan(&mut self, join: &NestedLoop, changed: bool) {
        self.input.rescan(&join.right, changed || !join.parameters.is_empty());
        (self.is_fresh, self.ends_join, self.replayed) = (true, None, None);
        // The right side may also read the parameters of an enclosing plan.
        if changed {
            (self.memo, self.stored) = (None, StoredSearch::new(join, self.above.as_ref()));
        }
    }
}

/// The buffered right side of a RIGHT or FULL join, with a match flag per row.
struct BufferedRight {
    rows: RowBuffer,
    matched: Vec<bool>,
    cursor: BufferCursor,
    position: usize,
    pending: BatchReader,
    left_is_done: bool,
}

/// The three-valued result of the join condition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Truth {
    True,
    False,
    Unknown,
}

impl NestedLoopState {
    pub fn new(join: &NestedLoop) -> NestedLoopState {
        NestedLoopState {
            left: Input::new(&join.left),
            right: RightSide {
                input: Input::new(&join.right),
                is_fresh: true,
                is_exact: false,
                ends_join: None,
                memo: None,
                recorded: Vec::new(),
                stored: StoredSearch::new(join, None),
                above: None,
                left_filter: OnceCell::new(),
                replayed: None,
            },
            current: None,
            kept: None,
            size: BatchSize::default(),
            may_stop: false,
            error: None,
        }
    }

    pub fn left(&mut self) -> &mut Node {
        &mut self.left.node
    }

    pub fn right(&mut self) -> &mut Node {
        &mut self.right.input.node
    }

    /// Lets the join omit rows for which `condition` does not hold. Call it before the first batch.
    pub fn expect_filter(&mut self, join: &NestedLoop, condition: &Expr) {
        let has_effects = join.condition.as_ref().is_some_and(planner::walk::has_effects);
        if join.kind == JoinKind::Left && self.right.stored.is_some() && !has_effects {
            self.right.above = Some(Arc::new(condition.clone()));
            self.right.stored = StoredSearch::new(join, self.right.above.as_ref());
        }
    }

    /// Whether a look at the right side shows that the join has no rows. Call it before the first batch.
    pub fn is_ended_by_right(&mut self, join: &NestedLoop, context: &Context) -> SqlResult<bool> {
        self.right.ends_join(join, context)
    }

    pub fn expect_rows(&mut self, join: &NestedLoop, rows: usize) {
        if self.right.stored.is_some() {
            self.right.input.node.expect_rows(&join.right, rows);
        }
        (self.size, self.may_stop) = (BatchSize::expecting(rows), true);
        self.left.node.expect_rows(&join.left, rows);
    }

    pub fn rescan(&mut self, join: &NestedLoop, changed: bool) {
        self.left.rescan(&join.left, changed);
        self.right.rescan(join, changed);
        self.current = None;
        (self.kept, self.error) = (None, None);
    }

    pub fn next(&mut self, join: &NestedLoop, context: &Context) -> SqlResult<Option<Batch>> {
        if matches!(join.kind, JoinKind::Right | JoinKind::Full) {
            return self.next_buffered(join, context);
        }
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        // The input that drives the left side may be cheaper to try than the right side.
        let budget = join.right.estimate.total_cost;
        if self.right.is_fresh
            && self.right.stored.is_some()
            && is_right_tried_first(join)
            && self.left.node.is_known_empty(&join.left, budget, context)?
        {
            return Ok(None);
        }
        // A LATERAL right side may have side effects, so it normally runs for the next left row only
        // when the caller asks for more. But the operators above can prefetch only for whole batches.
        let statement = context.statement();
        let runs_ahead = !join.parameters.is_empty()
            && !self.may_stop
            && !statement.effects.is_volatile
            && statement.routines.is_empty()
            && context.env().reads_remotely();
        let mut output = Batch::new();
        match self.fill(join, runs_ahead, &mut output, context) {
            Err(error) if runs_ahead && !output.is_empty() && is_data_error(&error) => {
                self.error = Some(error);
            }
            filled => filled?,
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }

    fn fill(
        &mut self,
        join: &NestedLoop,
        runs_ahead: bool,
        output: &mut Batch,
        context: &Context,
    ) -> SqlResult<()> {
        let width = join.right.columns.len();
        self.right.is_exact = self.may_stop && context.statement().effects.calls_volatile;
        let size =
            if self.right.is_exact { 1 } else { context.pace().batch_rows(self.size.take()) };
        let mut steps = 0usize;
        // A match takes the values of the left row, and `moved` is then their number. They are copied
        // back from the output only if the row is needed again.
        let (mut moved, mut spare) = (None, Row::new());
        while output.has_room(size) {
            if self.current.is_none() {
                let begins_batch = self.left.is_between_batches();
                if !join.parameters.is_empty()
                    && !output.is_empty()
                    && (begins_batch || !runs_ahead)
                    || self.right.ends_join(join, context)?
                {
                    break;
                }
                let mut row = std::mem::take(&mut spare);
                row.reserve(join.left.columns.len() + width);
                if !self.left.read_into(&mut row, &join.left, context)? {
                    break;
                }
                if begins_batch && !join.parameters.is_empty() && !self.left.is_between_batches() {
                    let lefts = std::iter::once(row.as_slice()).chain(self.left.buffered());
                    lookahead::right_side(join, lefts, context)?;
                }
                self.right.start(join, &row, context)?;
                self.current = Some((row, false));
            }
            let Some((left, matched)) = &mut self.current else {
                break;
            };
            steps += 1;
            if steps.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            let finished = if self.right.stored.is_some() {
                self.right.join_stored(join, (left, matched), (output, size), context)?
            } else {
                let matches = |right: &[Datum]| {
                    if let Some(count) = moved.take() {
                        left.extend_from_slice(&output.last()[..count]);
                    }
                    let truth = test_pair(join, left, right, context)?;
                    Ok(truth == Truth::True
                        || truth == Truth::Unknown && join.kind == JoinKind::NullAwareAnti)
                };
                match self.right.next(join, context, matches)? {
                    Some((right, is_match)) => {
                        *matched |= is_match;
                        if is_match && matches!(join.kind, JoinKind::Inner | JoinKind::Left) {
                            moved = Some(left.len());
                            left.extend_from_slice(right);
                            output.push_drained(left);
                        }
                        // A semi- or anti-join needs no more right rows for this left row once one
                        // has matched.
                        *matched && !matches!(join.kind, JoinKind::Inner | JoinKind::Left)
                    }
                    None => true,
                }
            };
            if finished && let Some((mut left, matched)) = self.current.take() {
                match (join.kind, matched) {
                    (JoinKind::Left, false) => {
                        left.resize_with(left.len() + width, Datum::default);
                        output.push_drained(&mut left);
                    }
                    (JoinKind::Semi, true) | (JoinKind::Anti | JoinKind::NullAwareAnti, false) => {
                        output.push_drained(&mut left)
                    }
                    _ => {}
                }
                (moved, spare) = (None, left);
            }
        }
        if let (Some((left, _)), Some(count)) = (&mut self.current, moved) {
            left.extend_from_slice(&output.last()[..count]);
        }
        Ok(())
    }

    fn next_buffered(&mut self, join: &NestedLoop, context: &Context) -> SqlResult<Option<Batch>> {
        if self.kept.is_none() {
            let mut rows = RowBuffer::new(context);
            while let Some(row) = self.right.input.next_row(&join.right, context)? {
                rows.push(context, row)?;
            }
            rows.finish()?;
            let count = usize::try_from(rows.rows()).unwrap_or(usize::MAX);
            self.kept = Some(BufferedRight {
                rows,
                matched: vec![false; count],
                cursor: BufferCursor::default(),
                position: 0,
                pending: BatchReader::default(),
                left_is_done: false,
            });
        }
        let Some(kept) = &mut self.kept else {
            return Ok(None);
        };
        let left_width = join.left.columns.len();
        let right_width = join.right.columns.len();
        let mut output = Batch::new();
        let mut steps = 0usize;
        while output.has_room(BATCH_ROWS.get()) {
            steps += 1;
            if steps.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            if self.current.is_none() && !kept.left_is_done {
                kept.restart();
                match self.left.next_row(&join.left, context)? {
                    Some(row) => self.current = Some((row, false)),
                    None => kept.left_is_done = true,
                }
            }
            let next = kept.next_row()?;
            match (&mut self.current, next) {
                (Some((left, matched)), Some((number, right))) => {
                    if test_pair(join, left, &right, context)? == Truth::True {
                        *matched = true;
                        kept.matched[number] = true;
                        output.push_pair(left, &right);
                    }
                }
                (Some(_), None) => {
                    if let Some((mut left, false)) = self.current.take()
                        && join.kind == JoinKind::Full
                    {
                        left.resize(left.len() + right_width, Datum::Null);
                        output.push(left);
                    }
                }
                (None, Some((number, right))) => {
                    if !kept.matched[number] {
                        let mut row = vec![Datum::Null; left_width];
                        row.extend(right);
                        output.push(row);
                    }
                }
                (None, None) => break,
            }
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }
}

impl BufferedRight {
    fn restart(&mut self) {
        self.cursor = BufferCursor::default();
        self.pending = BatchReader::default();
        self.position = 0;
    }

    fn next_row(&mut self) -> SqlResult<Option<(usize, Row)>> {
        loop {
            if let Some(row) = self.pending.next() {
                self.position += 1;
                return Ok(Some((self.position - 1, row)));
            }
            match self.rows.read(&mut self.cursor, BATCH_ROWS.get())? {
                Some(batch) => self.pending = batch.into_iter(),
                None => return Ok(None),
            }
        }
    }
}

/// Evaluates the join condition for two rows. `left` also serves as the buffer for the joined row,
/// and is then restored.
fn test_pair(
    join: &NestedLoop,
    left: &mut Row,
    right: &[Datum],
    context: &Context,
) -> SqlResult<Truth> {
    let Some(condition) = &join.condition else {
        return Ok(Truth::True);
    };
    let width = left.len();
    left.extend_from_slice(right);
    let value = evaluate_borrowed(condition, left, &context.scope()).map(Cow::into_owned);
    left.truncate(width);
    Ok(match value? {
        Datum::Bool(true) => Truth::True,
        Datum::Bool(false) => Truth::False,
        _ => Truth::Unknown,
    })
}
