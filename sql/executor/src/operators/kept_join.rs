//! The hash join that keeps its table when the plan around it runs again; see
//! [`HashJoinMode::KeepsTable`].
//!
//! Most operators are created anew for each run, so the table belongs to the statement's context.
//! In the mode [`HashJoinMode::OnDemand`], it belongs to one run.

use std::sync::{Arc, Mutex, PoisonError};

use functions::Volatility;
use planner::plan::{HashJoin, HashJoinMode, JoinKind, Operator, Plan};
use planner::walk::volatility;
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::kept_rows::{KeptRows, Search};
use super::key_filter::{JoinFilter, KEYS_MAX};
use super::memo::Memo;
use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::{is_true, subplan};
use crate::inspect::{is_pure, mark_columns};
use crate::keys::key_of;
use crate::node::{BatchSize, Input, Node};

/// The number of runs that use the direct plan. Together they cost about as much as the table.
const DIRECT_RUNS: Threshold = Threshold::new(8, 1..=2);

/// A join remembers which left rows have a match once it has rejected this many pairs.
const MEMOIZED_FROM_PAIRS: Threshold = Threshold::new(4_096, 1..=2);

/// Once this many left rows had no match, the keys filter the joins that make these rows.
const FILTERED_FROM_MISSES: Threshold = Threshold::new(1_024, 1..=4);

pub struct KeptJoinState {
    left: Input,
    rows: Option<Arc<Mutex<KeptRows>>>,
    is_started: bool,
    /// The state of the direct plan, if this run uses it.
    direct: Option<Node>,
    current: Option<Probe>,
    expected_rows: Option<usize>,
    size: BatchSize,
    /// Whether earlier left rows had a match, by their `tested_columns`.
    memo: Option<Memo<bool>>,
    tested_columns: Vec<usize>,
    rejected_pairs: usize,
    /// The left rows of this run that had no match; `None` once the keys have been passed down.
    misses: Option<usize>,
    /// The keys of joins above, which this run's left and right rows must have.
    filters: [Vec<JoinFilter>; 2],
}

/// A left row whose matches are being read.
struct Probe {
    row: Row,
    /// `None` if the memo has decided `has_matched`.
    search: Option<Search>,
    has_matched: bool,
}

impl KeptJoinState {
    pub fn new(join: &HashJoin) -> KeptJoinState {
        KeptJoinState {
            left: Input::new(&join.left),
            rows: None,
            is_started: false,
            direct: None,
            current: None,
            expected_rows: None,
            size: BatchSize::default(),
            memo: None,
            tested_columns: Vec::new(),
            rejected_pairs: 0,
            misses: Some(0),
            filters: Default::default(),
        }
    }

    pub fn left(&mut self) -> &mut Node {
        &mut self.left.node
    }

    pub fn expect_rows(&mut self, join: &HashJoin, rows: usize) {
        (self.expected_rows, self.size) = (Some(rows), BatchSize::expecting(rows));
        self.left.node.expect_rows(&join.left, rows);
    }

    pub fn rescan(&mut self, join: &HashJoin, changed: bool) {
        self.left.rescan(&join.left, changed);
        (self.is_started, self.rows, self.direct, self.current) = (false, None, None, None);
        (self.expected_rows, self.size) = (None, BatchSize::default());
        (self.memo, self.rejected_pairs) = (None, 0);
        (self.misses, self.filters) = (Some(0), Default::default());
    }

    pub fn next(&mut self, join: &HashJoin, context: &Context) -> SqlResult<Option<Batch>> {
        let (shared, direct) = match &join.mode {
            HashJoinMode::KeepsTable { direct } => {
                (self.rows.get_or_insert_with(|| subplan::kept_rows(join, context)), direct)
            }
            HashJoinMode::OnDemand => {
                let own = || Arc::new(Mutex::new(KeptRows::new(join, context)));
                (self.rows.get_or_insert_with(own), &None)
            }
            HashJoinMode::Plain | HashJoinMode::RightSemi | HashJoinMode::RightAnti => {
                return Err(internal("a hash join does not keep its table"));
            }
        };
        let shared = Arc::clone(shared);
        let mut rows = shared.lock().unwrap_or_else(PoisonError::into_inner);
        if !std::mem::replace(&mut self.is_started, true) {
            rows.runs += 1;
            if let Some(direct) = direct {
                self.start_search(join, direct, rows.runs, context)?;
            } else if rows.runs == 1 && needs_match(join, context) {
                rows.peek(join, context)?;
            }
        }
        match (&mut self.direct, direct) {
            (Some(node), Some(direct)) => node.next(direct, context),
            _ => self.joined(join, &mut rows, context),
        }
    }

    /// Starts run number `run` of a join that has a direct plan, and so a single left row.
    fn start_search(
        &mut self,
        join: &HashJoin,
        direct: &Plan,
        run: usize,
        context: &Context,
    ) -> SqlResult<()> {
        if run > DIRECT_RUNS.get() {
            match self.next_probe(join, context) {
                // The direct plan raises this error only if a row reaches the key's condition.
                Err(error) if error.sqlstate().starts_with('2') => {}
                probe => {
                    self.current = probe?;
                    return Ok(());
                }
            }
        }
        let node = self.direct.insert(Node::new(direct));
        if let Some(rows) = self.expected_rows {
            node.expect_rows(direct, rows);
        }
        Ok(())
    }

    fn next_probe(&mut self, join: &HashJoin, context: &Context) -> SqlResult<Option<Probe>> {
        let row = loop {
            match self.left.next_row(&join.left, context)? {
                Some(row) if passes(&self.filters[0], &row, context)? => break row,
                Some(_) => {}
                None => return Ok(None),
            }
        };
        if let Some(has_matched) = self.known_match(join, &row, context)
            && !(has_matched && returns_pairs(join))
        {
            return Ok(Some(Probe { row, search: None, has_matched }));
        }
        let search = Some(Search::new(key_of(&join.left_keys, &row, &context.scope())?));
        Ok(Some(Probe { row, search, has_matched: false }))
    }

    /// Whether the left row has a match, if an earlier row was alike.
    fn known_match(&mut self, join: &HashJoin, row: &Row, context: &Context) -> Option<bool> {
        if self.memo.is_none() {
            let tests = || join.left_keys.iter().chain(&join.condition);
            if self.rejected_pairs < MEMOIZED_FROM_PAIRS.get() {
                return None;
            }
            self.rejected_pairs = 0;
            if !tests().all(|test| is_pure(test) && volatility(test) == Volatility::Immutable) {
                return None;
            }
            let mut is_read = vec![false; row.len()];
            tests().for_each(|test| mark_columns(test, &mut is_read));
            self.tested_columns = (0..row.len()).filter(|at| is_read[*at]).collect();
        }
        let tested: Row = self.tested_columns.iter().map(|at| row[*at].clone()).collect();
        self.memo.get_or_insert_with(|| Memo::new(&join.right, context)).find(&[], &tested, context)
    }

    fn joined(
        &mut self,
        join: &HashJoin,
        rows: &mut KeptRows,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let needs_match = needs_match(join, context);
        let size = context.pace().batch_rows(self.size.take());
        let (mut output, mut steps) = (Batch::new(), 0usize);
        while output.has_room(size) {
            steps += 1;
            if steps.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            if self.current.is_none() {
                if needs_match && rows.is_empty() {
                    break;
                }
                self.current = self.next_probe(join, context)?;
            }
            let Some(probe) = &mut self.current else { break };
            // The rows so far may be enough, and the next match may be far away.
            if self.expected_rows.is_some()
                && !output.is_empty()
                && probe.search.as_ref().is_some_and(|search| rows.must_read(search))
            {
                break;
            }
            if let Some(search) = &mut probe.search
                && let Some(right) = rows.next_match(search, join, context)?
            {
                if !passes(&self.filters[1], &right, context)?
                    || !satisfies(join, &mut probe.row, &right, context)?
                {
                    self.rejected_pairs += 1;
                    continue;
                }
                probe.has_matched = true;
                if returns_pairs(join) {
                    output.push_pair(&probe.row, &right);
                    continue;
                }
            }
            if let Some(memo) = self.memo.as_mut().filter(|memo| memo.is_recording()) {
                memo.store(probe.has_matched, 0, context);
            }
            match (join.kind, probe.has_matched) {
                (JoinKind::Left, false) => {
                    probe.row.resize(probe.row.len() + join.right.columns.len(), Datum::Null);
                    output.push_drained(&mut probe.row);
                }
                (JoinKind::Semi, true) | (JoinKind::Anti, false) => {
                    output.push_drained(&mut probe.row);
                }
                (JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti, _) => {}
                (JoinKind::Right | JoinKind::Full | JoinKind::NullAwareAnti, _) => {
                    return Err(internal("unsupported join type for a kept hash table"));
                }
            }
            if needs_match && !probe.has_matched {
                self.count_miss(join, rows, context);
            }
            self.current = None;
        }
        Ok((!output.is_empty()).then_some(output))
    }

    /// A plan for the first rows expects them soon. If this join drops them instead, the joins below
    /// should not go on multiplying rows in vain.
    fn count_miss(&mut self, join: &HashJoin, rows: &KeptRows, context: &Context) {
        let Some(misses) = &mut self.misses else { return };
        *misses += 1;
        if *misses >= FILTERED_FROM_MISSES.get()
            && let Some(keys) = rows.bloom_filter(KEYS_MAX.get().min(*misses))
        {
            self.misses = None;
            if !join.left_keys.is_empty() && JoinFilter::allows(&join.left_keys) {
                self.filter_left(join, &JoinFilter::new(keys, &join.left_keys, context));
            }
        }
    }

    /// Passes a filter of the left rows to the joins of this kind that make them. Other operators take
    /// no filter once they have started.
    fn filter_left(&mut self, join: &HashJoin, filter: &JoinFilter) {
        limits::check();
        let (Some(state), Operator::HashJoin(below)) =
            (self.left.node.kept_join(), &join.left.operator)
        else {
            return;
        };
        let width = below.left.columns.len();
        if let Some(filter) = filter.for_side(0..width) {
            state.filter_left(below, &filter);
            state.filters[0].push(filter);
        } else if below.kind == JoinKind::Inner {
            state.filters[1].extend(filter.for_side(width..usize::MAX));
        }
    }
}

fn passes(filters: &[JoinFilter], row: &[Datum], context: &Context) -> SqlResult<bool> {
    for filter in filters {
        if !filter.passes(row, &context.scope())? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn returns_pairs(join: &HashJoin) -> bool {
    matches!(join.kind, JoinKind::Inner | JoinKind::Left)
}

/// Whether the left side need not be read if the right side is empty.
fn needs_match(join: &HashJoin, context: &Context) -> bool {
    matches!(join.kind, JoinKind::Inner | JoinKind::Semi)
        && !context.statement().effects.is_volatile
}

/// Evaluates the join's condition for two rows. `left` serves as the buffer for the joined row.
fn satisfies(
    join: &HashJoin,
    left: &mut Row,
    right: &[Datum],
    context: &Context,
) -> SqlResult<bool> {
    let Some(condition) = &join.condition else { return Ok(true) };
    let width = left.len();
    left.extend_from_slice(right);
    let holds = is_true(condition, left, &context.scope());
    left.truncate(width);
    holds
}
