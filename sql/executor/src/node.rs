//! The runtime state of a plan node, and the dispatch to its operator.
//!
//! Plans are immutable and shared. A [`Node`] holds only the state of one operator and receives its
//! plan in every call. Rows are pulled in batches, and a batch is never empty.

mod shortcuts;

use planner::expression::Expr;
use planner::plan::{HashJoinMode, Operator, Plan, StatementKind};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlError, SqlResult};

use crate::batch::{Batch, BatchReader, RowSlices};
use crate::context::{Context, internal};
use crate::evaluate::evaluate;
use crate::inspect::{calls_routine, is_pure};
use crate::lock_pass::LockRowsNode;
use crate::lookahead;
use crate::memory::Reservation;
use crate::modify::prefetch::COMPUTED_BYTES_MAX;
use crate::operators::aggregate::AggregateState;
use crate::operators::distinct::{DistinctOnState, DistinctState};
use crate::operators::functions::{FunctionScanState, ProjectSetState};
use crate::operators::hash_join::HashJoinState;
use crate::operators::index_join::IndexJoinState;
use crate::operators::kept_join::KeptJoinState;
use crate::operators::key_filter::JoinFilter;
use crate::operators::limit::LimitState;
use crate::operators::merge_append::MergeAppendState;
use crate::operators::merge_join::MergeJoinState;
use crate::operators::nested_loop::NestedLoopState;
use crate::operators::partial_aggregate::PartialGroup;
use crate::operators::pipeline::{Pipeline, Step};
use crate::operators::recursive::{BufferScanState, MaterializeState, RecursiveState};
use crate::operators::scan::ScanState;
use crate::operators::set_operation::SetOperationState;
use crate::operators::simple;
use crate::operators::sort::SortState;
use crate::operators::top_n::TopNState;
use crate::operators::virtual_scan::VirtualScanState;
use crate::operators::window::WindowState;
use crate::pace::{Pace, reads_input_first};
use crate::sequence_demand;

/// The number of rows in a full batch, the unit in which operators pass rows to each other.
pub const BATCH_ROWS: Threshold = Threshold::new(256, 1..=16);

/// Chooses an operator's batch sizes. Batches are full by default. If few rows are expected, they
/// start small and double.
#[derive(Clone, Copy, Default)]
pub(crate) struct BatchSize {
    small: Option<usize>,
}

impl BatchSize {
    pub fn expecting(rows: usize) -> BatchSize {
        BatchSize { small: Some(rows.max(1)) }
    }

    pub fn take(&mut self) -> usize {
        let full = BATCH_ROWS.get();
        let Some(rows) = self.small.filter(|rows| *rows < full) else { return full };
        self.small = Some(rows * 2);
        rows
    }
}

/// The runtime state of a plan node and its children.
pub struct Node {
    state: State,
    started: bool,
    /// The result for the following call of [`Node::next`], if it has been read ahead.
    peeked: Option<Box<SqlResult<Option<Batch>>>>,
    /// The filters of hash joins above this node that its operator could not pass on.
    key_filters: Vec<JoinFilter>,
}

pub(crate) enum State {
    Values(simple::ValuesState),
    Scan(Box<ScanState>),
    VirtualScan(VirtualScanState),
    Filter(Box<simple::FilterState>),
    Project(Box<Input>),
    ProjectSet(Box<ProjectSetState>),
    FunctionScan(Box<FunctionScanState>),
    Sort(Box<SortState>),
    TopN(Box<TopNState>),
    Limit(Box<LimitState>),
    Distinct(Box<DistinctState>),
    DistinctOn(Box<DistinctOnState>),
    Aggregate(Box<AggregateState>),
    Window(Box<WindowState>),
    NestedLoop(Box<NestedLoopState>),
    HashJoin(Box<HashJoinState>),
    KeptJoin(Box<KeptJoinState>),
    MergeJoin(Box<MergeJoinState>),
    IndexJoin(Box<IndexJoinState>),
    SetOperation(Box<SetOperationState>),
    Append(simple::AppendState),
    MergeAppend(Box<MergeAppendState>),
    Recursive(Box<RecursiveState>),
    BufferScan(BufferScanState),
    Materialize(Box<MaterializeState>),
    LockRows(Box<LockRowsNode>),
    Modify(Box<crate::modify::ModifyState>),
}

impl Node {
    pub fn new(plan: &Plan) -> Node {
        limits::check();
        let state = match &plan.operator {
            Operator::Values { .. } => State::Values(simple::ValuesState::default()),
            Operator::Scan(_) => State::Scan(Box::default()),
            Operator::VirtualScan { .. } => State::VirtualScan(VirtualScanState::default()),
            Operator::Filter { input, condition, one_time, .. } => {
                let mut filter = Box::new(simple::FilterState::new(input));
                if let (State::NestedLoop(state), Operator::NestedLoop(join), false) =
                    (&mut filter.input().state, &input.operator, one_time)
                {
                    state.expect_filter(join, condition);
                }
                State::Filter(filter)
            }
            Operator::Project { input, .. } => State::Project(Box::new(Input::new(input))),
            Operator::ProjectSet { input, .. } => {
                State::ProjectSet(Box::new(ProjectSetState::new(input)))
            }
            Operator::FunctionScan { .. } => State::FunctionScan(Box::default()),
            Operator::Sort { input, .. } => State::Sort(Box::new(SortState::new(input))),
            Operator::TopN { input, .. } => State::TopN(Box::new(TopNState::new(input))),
            Operator::Limit { input, .. } => State::Limit(Box::new(LimitState::new(input))),
            Operator::Distinct { input } => State::Distinct(Box::new(DistinctState::new(input))),
            Operator::DistinctOn { input, .. } => {
                State::DistinctOn(Box::new(DistinctOnState::new(input)))
            }
            Operator::Aggregate(node) => {
                State::Aggregate(Box::new(AggregateState::new(&node.input)))
            }
            Operator::Window { input, .. } => State::Window(Box::new(WindowState::new(input))),
            Operator::NestedLoop(node) => State::NestedLoop(Box::new(NestedLoopState::new(node))),
            Operator::HashJoin(node)
                if matches!(
                    node.mode,
                    HashJoinMode::KeepsTable { .. } | HashJoinMode::OnDemand
                ) =>
            {
                State::KeptJoin(Box::new(KeptJoinState::new(node)))
            }
            Operator::HashJoin(node) => State::HashJoin(Box::new(HashJoinState::new(node))),
            Operator::MergeJoin(node) => State::MergeJoin(Box::new(MergeJoinState::new(node))),
            Operator::IndexJoin(node) => {
                State::IndexJoin(Box::new(IndexJoinState::new(&node.left)))
            }
            Operator::SetOperation { left, right, .. } => {
                State::SetOperation(Box::new(SetOperationState::new(left, right)))
            }
            Operator::Append { inputs, order, .. } if !order.is_empty() => {
                State::MergeAppend(Box::new(MergeAppendState::new(inputs, order)))
            }
            Operator::Append { .. } => State::Append(simple::AppendState::default()),
            Operator::Recursive { start, .. } => {
                State::Recursive(Box::new(RecursiveState::new(start)))
            }
            Operator::WorkingTable { .. } | Operator::CteScan { .. } => {
                State::BufferScan(BufferScanState::default())
            }
            Operator::Materialize { input } => {
                State::Materialize(Box::new(MaterializeState::new(input)))
            }
            Operator::LockRows { input, .. } => State::LockRows(Box::new(LockRowsNode::new(input))),
            Operator::Insert(_)
            | Operator::Update(_)
            | Operator::Delete(_)
            | Operator::Merge(_) => State::Modify(Box::default()),
        };
        Node { state, started: false, peeked: None, key_filters: Vec::new() }
    }

    /// Returns the next batch; `None` at the end and on every later call.
    pub fn next(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        context.check_interrupts()?;
        if self.peeked.is_some() || !self.key_filters.is_empty() {
            return self.next_filtered(plan, context);
        }
        self.next_unfiltered(plan, context)
    }

    #[inline]
    fn next_unfiltered(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        if !context.instrumented {
            return self.advance(plan, context);
        }
        let result = self.measured(plan, context, |node| node.advance(plan, context));
        if let Ok(Some(batch)) = &result {
            let mut actuals = context.actuals.borrow_mut();
            actuals.entry(std::ptr::from_ref(plan) as usize).or_default().rows +=
                batch.len() as u64;
        }
        result
    }

    /// Runs `work`. Under EXPLAIN ANALYZE, the time and the reads of `work` are attributed to this
    /// plan node.
    fn measured<T>(
        &mut self,
        plan: &Plan,
        context: &Context,
        work: impl FnOnce(&mut Node) -> T,
    ) -> T {
        if !context.instrumented {
            return work(self);
        }
        let address = std::ptr::from_ref(plan) as usize;
        let around = context.running.replace(address);
        let before = context.env().clock_time();
        let result = work(self);
        let elapsed = context.env().clock_time() - before;
        context.running.set(around);
        let mut actuals = context.actuals.borrow_mut();
        let entry = actuals.entry(address).or_default();
        entry.microseconds += elapsed;
        if !self.started {
            entry.startup_microseconds += elapsed;
            entry.loops += 1;
            self.started = true;
        }
        result
    }

    #[inline]
    fn advance(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        if context.pace() != Pace::Batches && reads_input_first(plan) {
            let pace = Pace::within(context.statement()).min(context.pace());
            return context.at_pace(pace, || self.dispatch(plan, context));
        }
        self.dispatch(plan, context)
    }

    fn dispatch(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<Batch>> {
        match (&mut self.state, &plan.operator) {
            (State::Values(state), Operator::Values { rows }) => state.next(rows, context),
            (State::Scan(state), Operator::Scan(scan)) => state.next(scan, context),
            (
                State::VirtualScan(state),
                Operator::VirtualScan { relation, columns, equals, filter },
            ) => state.next(relation, columns, equals, filter.as_ref(), context),
            (
                State::Filter(state),
                Operator::Filter { input, condition, one_time, peek_budget },
            ) => state.next(input, condition, one_time.then_some(*peek_budget), context),
            (State::Project(node), Operator::Project { input, expressions }) => {
                simple::project(node, input, expressions, context)
            }
            (State::ProjectSet(state), Operator::ProjectSet { input, items }) => {
                state.next(input, items, context)
            }
            (State::FunctionScan(state), Operator::FunctionScan { functions, ordinality }) => {
                state.next(functions, *ordinality, context)
            }
            (State::Sort(state), Operator::Sort { input, keys, presorted }) => {
                state.next(input, keys, *presorted, context)
            }
            (
                State::TopN(state),
                Operator::TopN { input, keys, presorted, limit, offset, with_ties },
            ) => state.next(input, (keys, *presorted), limit, offset.as_ref(), *with_ties, context),
            (State::Limit(state), Operator::Limit { input, limit, offset, with_ties }) => {
                state.next(input, limit.as_ref(), offset.as_ref(), with_ties.as_deref(), context)
            }
            (State::Distinct(state), Operator::Distinct { input }) => state.next(input, context),
            (State::DistinctOn(state), Operator::DistinctOn { input, keys }) => {
                state.next(input, keys, context)
            }
            (State::Aggregate(state), Operator::Aggregate(node)) => state.next(node, context),
            (State::Window(state), Operator::Window { input, partition, order, calls }) => {
                state.next(input, partition, order, calls, context)
            }
            (State::NestedLoop(state), Operator::NestedLoop(node)) => state.next(node, context),
            (State::HashJoin(state), Operator::HashJoin(node)) => state.next(node, context),
            (State::KeptJoin(state), Operator::HashJoin(node)) => state.next(node, context),
            (State::MergeJoin(state), Operator::MergeJoin(node)) => state.next(node, context),
            (State::IndexJoin(state), Operator::IndexJoin(node)) => state.next(node, context),
            (State::SetOperation(state), Operator::SetOperation { left, right, kind, all }) => {
                state.next(left, right, *kind, *all, context)
            }
            (State::Append(state), Operator::Append { inputs, pruning, .. }) => {
                state.next(inputs, pruning.as_deref(), context)
            }
            (State::MergeAppend(state), Operator::Append { inputs, pruning, order }) => {
                state.next(inputs, pruning.as_deref(), order, context)
            }
            (
                State::Recursive(state),
                Operator::Recursive { id, start, step, distinct, distinct_formats, dependent_ctes },
            ) => state.next(
                *id,
                start,
                step,
                distinct.then_some(distinct_formats.as_slice()),
                dependent_ctes,
                context,
            ),
            (State::BufferScan(state), Operator::WorkingTable { id }) => {
                state.next_working(*id, context)
            }
            (State::BufferScan(state), Operator::CteScan { id }) => state.next_cte(*id, context),
            (State::Materialize(state), Operator::Materialize { input }) => {
                state.next(input, context)
            }
            (State::LockRows(state), Operator::LockRows { input, tables, is_limited, .. }) => {
                state.next((plan, input), tables, *is_limited, context)
            }
            (State::Modify(state), operator) => state.next(operator, context),
            _ => Err(internal("plan node does not match its operator")),
        }
    }

    /// Tells this plan node, before its first batch, that the consumer may need only `rows` rows.
    /// The hint lasts until the node is restarted by a rescan.
    pub(crate) fn expect_rows(&mut self, plan: &Plan, rows: usize) {
        limits::check();
        match (&mut self.state, &plan.operator) {
            (State::Scan(state), _) => state.expect_rows(rows),
            (State::Values(state), _) => state.expect_few_rows(),
            (State::Project(state), Operator::Project { input, .. }) => {
                state.expect_rows(input, rows)
            }
            (State::Filter(state), Operator::Filter { input, .. }) => {
                state.expect_rows(input, rows)
            }
            (State::Limit(state), _) => state.expect_rows(rows),
            (State::Sort(state), Operator::Sort { input, presorted: 1.., .. }) => {
                state.input().expect_rows(input, rows.saturating_add(1))
            }
            (State::Distinct(state), Operator::Distinct { input }) => {
                state.input().expect_rows(input, rows)
            }
            (State::DistinctOn(state), Operator::DistinctOn { input, .. }) => {
                state.expect_rows(input, rows)
            }
            (State::Aggregate(state), Operator::Aggregate(node)) if node.sorted => {
                state.expect_rows(&node.input, rows)
            }
            (State::Window(state), Operator::Window { input, calls, .. }) => {
                state.expect_rows(input, calls, rows)
            }
            (State::NestedLoop(state), Operator::NestedLoop(join)) => state.expect_rows(join, rows),
            (State::HashJoin(state), Operator::HashJoin(join)) => state.expect_rows(join, rows),
            (State::KeptJoin(state), Operator::HashJoin(join)) => state.expect_rows(join, rows),
            (State::Materialize(state), Operator::Materialize { input }) => {
                state.expect_rows(input, rows)
            }
            (State::IndexJoin(state), Operator::IndexJoin(join)) => state.expect_rows(join, rows),
            (State::Append(state), Operator::Append { inputs, .. }) => {
                state.expect_rows(inputs, rows)
            }
            (State::MergeAppend(state), Operator::Append { inputs, .. }) => {
                state.expect_rows(inputs, rows)
            }
            (State::LockRows(node), Operator::LockRows { input, .. }) => {
                node.state.expect_rows(input, rows)
            }
            // Other operators have no use for the expected number of rows.
            _ => {}
        }
    }

    /// Tells the projections at the top of this plan that the current fetch takes `count` rows.
    pub(crate) fn begin_fetch(&mut self, count: usize) {
        let mut node = self;
        while let State::Project(rows) = &mut node.state {
            rows.fetched_rows = count;
            node = &mut rows.node;
        }
    }

    /// Lets the projections at the top of this plan evaluate volatile functions for a whole batch,
    /// down to the first one that `allows` refuses.
    pub(crate) fn project_whole_batches(
        &mut self,
        plan: &Plan,
        allows: &mut dyn FnMut(&[Expr]) -> bool,
    ) {
        limits::check();
        if let (State::Project(rows), Operator::Project { input, expressions }) =
            (&mut self.state, &plan.operator)
            && allows(expressions)
        {
            rows.is_eager = true;
            rows.node.project_whole_batches(input, allows);
        }
    }

    /// A lower bound on the number of rows that this node has yet to return.
    fn rows_left(&self, plan: &Plan) -> usize {
        match (&self.state, &plan.operator) {
            (State::Values(state), Operator::Values { rows }) => state.rows_left(rows),
            (State::FunctionScan(state), _) => state.rows_left(),
            (State::Project(rows), Operator::Project { input, .. }) => {
                limits::check();
                rows.buffered().len().saturating_add(rows.node.rows_left(input))
            }
            _ => 0,
        }
    }

    /// Guesses the next rows of a projection that computes its rows one at a time, from the input that
    /// it has at hand. A value that cannot be computed twice is NULL.
    pub(crate) fn expected_rows(&self, plan: &Plan, context: &Context) -> Vec<Row> {
        limits::check();
        let (State::Project(rows), Operator::Project { input, expressions }) =
            (&self.state, &plan.operator)
        else {
            return Vec::new();
        };
        let below = match rows.is_between_batches() {
            true => rows.node.expected_rows(input, context),
            false => Vec::new(),
        };
        let (scope, mut expected, mut bytes) = (context.scope(), Vec::new(), 0);
        for row in rows.buffered().chain(below.iter().map(Vec::as_slice)) {
            let guess = |value: &Expr| is_pure(value).then(|| evaluate(value, row, &scope).ok());
            let values = expressions.iter().map(|value| guess(value).flatten().unwrap_or_default());
            let values: Row = values.collect();
            bytes += crate::memory::row_bytes(&values);
            expected.push(values);
            if bytes >= COMPUTED_BYTES_MAX {
                break;
            }
        }
        expected
    }

    /// If this node is a `Materialize` that has not spilled, the rows that it has read so far.
    pub(crate) fn stored_rows(&self) -> Option<&[Row]> {
        let State::Materialize(state) = &self.state else { return None };
        state.stored_rows()
    }

    /// Converts this node and the nodes below it, down to the scan, into a `Pipeline`. Call it
    /// before the first batch, and only if [`crate::operators::pipeline::scan_below`] accepts
    /// `plan`. It builds the hash tables of the joins in the same order as [`Node::next`] would,
    /// and moves their memory reservations to `held`.
    ///
    /// If the result is a pipeline, the caller reads its input rows with [`Node::next_scanned`]. If
    /// the result is `None`, the caller reads with [`Node::next`] as usual.
    pub(crate) fn open_pipeline(
        &mut self,
        plan: &Plan,
        held: &mut Vec<Reservation>,
        context: &Context,
    ) -> SqlResult<Option<Pipeline>> {
        context.check_interrupts()?;
        if self.peeked.is_some() {
            return Ok(None);
        }
        if matches!(self.state, State::Scan(_)) {
            return Ok(Some(Pipeline::default()));
        }
        let opened =
            self.measured(plan, context, |node| match (&mut node.state, &plan.operator) {
                (State::Filter(state), Operator::Filter { input, condition, .. }) => {
                    let below = state.input().open_pipeline(input, held, context)?;
                    Ok(below.map(|below| (below, Step::Filter(condition.clone()))))
                }
                (State::Project(rows), Operator::Project { input, expressions }) => {
                    let below = rows.node.open_pipeline(input, held, context)?;
                    Ok(below.map(|below| (below, Step::Project(expressions.clone()))))
                }
                (State::HashJoin(state), Operator::HashJoin(join)) => {
                    state.open_pipeline(join, held, context)
                }
                _ => Err(internal("plan node cannot be part of a pipeline")),
            })?;
        Ok(opened.map(|(below, step)| below.then(plan, step)))
    }

    /// Returns this plan node's input if the node processes it one row at a time: the input of a
    /// filter or a projection, or the left input of a hash join. Only these nodes can be part of a
    /// `Pipeline`.
    fn streamed_input<'a>(&mut self, plan: &'a Plan) -> Option<(&mut Node, &'a Plan)> {
        match (&mut self.state, &plan.operator) {
            (State::Filter(state), Operator::Filter { input, .. }) => {
                Some((state.input(), &**input))
            }
            (State::Project(rows), Operator::Project { input, .. }) => {
                Some((&mut rows.node, &**input))
            }
            (State::HashJoin(state), Operator::HashJoin(join)) => Some((state.left(), &join.left)),
            _ => None,
        }
    }

    /// Returns the state of the scan at the bottom of this plan, which may be this node itself.
    /// Returns `None` unless only filters, projections and hash joins lie above that scan.
    pub(crate) fn streamed_scan(&mut self, plan: &Plan) -> Option<&mut ScanState> {
        limits::check();
        if !matches!(self.state, State::Scan(_)) {
            let (node, input) = self.streamed_input(plan)?;
            return node.streamed_scan(input);
        }
        let State::Scan(state) = &mut self.state else { return None };
        Some(&mut **state)
    }

    /// Reads the next batch directly from the scan at the bottom of this plan, after
    /// `Node::open_pipeline`. Returns the groups that the scan's helper threads have partially
    /// aggregated, and the batch of unaggregated rows that follows those groups.
    pub(crate) fn next_scanned(
        &mut self,
        plan: &Plan,
        context: &Context,
    ) -> SqlResult<(Vec<PartialGroup>, Option<Batch>)> {
        limits::check();
        if !matches!(self.state, State::Scan(_)) {
            return self.measured(plan, context, |node| match node.streamed_input(plan) {
                Some((node, input)) => node.next_scanned(input, context),
                None => Err(internal("a pipeline does not begin with a scan")),
            });
        }
        let batch = self.next(plan, context)?;
        let scan = self.streamed_scan(plan);
        let (groups, rows) = scan.map(ScanState::partial_groups).unwrap_or_default();
        context.count_bypassed(std::ptr::from_ref(plan) as usize, rows as u64, 0);
        Ok((groups, batch))
    }

    /// Restarts the plan node from its first row. `changed` says that parameters, such as the outer
    /// values of a correlated subquery, may have new values, so cached rows must be discarded.
    pub fn rescan(&mut self, plan: &Plan, changed: bool) {
        limits::check();
        (self.started, self.peeked) = (false, None);
        self.key_filters.clear();
        match (&mut self.state, &plan.operator) {
            (State::Scan(state), _) => state.rescan(),
            (State::Project(node), Operator::Project { input, .. }) => node.rescan(input, changed),
            (State::Filter(state), Operator::Filter { input, .. }) => state.rescan(input, changed),
            (State::Limit(state), Operator::Limit { input, .. }) => state.rescan(input, changed),
            (State::Materialize(state), Operator::Materialize { input }) => {
                state.rescan(input, changed);
            }
            (State::NestedLoop(state), Operator::NestedLoop(node)) => state.rescan(node, changed),
            (State::KeptJoin(state), Operator::HashJoin(node)) => state.rescan(node, changed),
            (State::IndexJoin(state), Operator::IndexJoin(node)) => state.rescan(node),
            (State::Aggregate(state), Operator::Aggregate(node)) => state.rescan(node),
            _ => *self = Node::new(plan),
        }
    }
}

/// Whether an error comes from the values of a row, and has had no other effect. A cast of NaN to an
/// integer raises 0A000.
pub(crate) fn is_data_error(error: &SqlError) -> bool {
    (error.sqlstate().starts_with('2') || error.sqlstate() == "0A000")
        && error.fields().context.is_none()
}

/// Wraps a node so that its batches can be read one row at a time.
pub(crate) struct Input {
    pub node: Node,
    rows: BatchReader,
    /// Whether the consumer may stop before the last row.
    may_stop: bool,
    /// Whether any expression may be evaluated for a whole batch.
    is_eager: bool,
    /// Set if subqueries may run for more and more rows at a time, because nobody can tell.
    ahead: Option<BatchSize>,
    /// Whether only the [`Pace`] keeps `rows` from being evaluated together.
    is_paced: bool,
    /// The number of the next rows that are known to be needed by the current fetch.
    fetched_rows: usize,
    /// The error of a row whose predecessors were returned first.
    error: Option<SqlError>,
    /// The rows that the caller of [`Input::next_for`] had no room for. They precede `rows`.
    put_back: Option<Box<Batch>>,
}

impl Input {
    pub fn new(plan: &Plan) -> Input {
        let (node, rows) = (Node::new(plan), BatchReader::default());
        Input {
            node,
            rows,
            may_stop: false,
            is_eager: false,
            ahead: None,
            is_paced: false,
            fetched_rows: 1,
            error: None,
            put_back: None,
        }
    }

    pub fn expect_rows(&mut self, plan: &Plan, rows: usize) {
        self.may_stop = true;
        self.node.expect_rows(plan, rows);
    }

    /// Returns the next rows to evaluate `expressions` over. Rows are returned one at a time if a
    /// user could tell that rows beyond a LIMIT or a fetch were evaluated.
    pub fn next_for(
        &mut self,
        expressions: &[Expr],
        plan: &Plan,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if let Some(batch) = self.put_back.take() {
            return Ok(Some(*batch));
        }
        if self.rows.is_exhausted() {
            let may_stop = self.may_stop;
            let is_lazy = |expr: &Expr| {
                planner::walk::is_volatile(expr)
                    || planner::walk::has_correlated_subplan(expr)
                    || may_stop && calls_routine(expr, |_| true)
            };
            let batch = self.node.next(plan, context)?;
            // The input may itself return its rows one at a time, if it calls a volatile function.
            if let Some(batch) = &batch
                && !may_stop
                && context.env().draws_remotely()
            {
                let rows = batch.len().saturating_add(self.node.rows_left(plan));
                if rows > 1 {
                    sequence_demand::expect(context.env(), expressions.iter(), rows);
                }
            }
            match batch {
                Some(batch) if batch.len() > 1 && expressions.iter().any(is_lazy) => {
                    lookahead::subqueries(expressions.iter(), batch.iter(), context)?;
                    if self.is_eager {
                        return Ok(Some(batch));
                    }
                    let is_noticed =
                        |part: &Expr| matches!(part, Expr::SubPlan(plan) if plan.may_fail);
                    let statement = context.statement();
                    let runs_ahead = !may_stop
                        && context.pace() == Pace::Batches
                        && statement.kind == StatementKind::Select
                        && !statement.effects.is_volatile
                        && statement.routines.is_empty()
                        && !expressions.iter().any(|expr| planner::walk::any(expr, &is_noticed));
                    self.ahead = runs_ahead.then(|| self.ahead.unwrap_or(BatchSize::expecting(1)));
                    (self.rows, self.is_paced) = (batch.into_iter(), false)
                }
                Some(batch)
                    if batch.len() > self.fetched_rows
                        && expressions.iter().any(|expr| context.pace().defers(expr)) =>
                {
                    (self.rows, self.is_paced) = (batch.into_iter(), true)
                }
                batch => return Ok(batch),
            }
        }
        if self.is_paced {
            return Ok(self.rows.next_batch(self.fetched_rows));
        }
        Ok(self.rows.next_batch(self.ahead.as_mut().map_or(1, BatchSize::take)))
    }

    /// Makes the next call of [`Input::next_for`] return the unread rows of its last result.
    pub fn put_back(&mut self, mut rows: BatchReader) {
        self.put_back = rows.next_batch(usize::MAX).map(Box::new);
    }

    /// Keeps the error of a row until the next call of [`Input::next_for`], so that a consumer that
    /// stops before that row never sees it. An error of a nested statement, of the transaction or
    /// of the node is returned at once.
    pub fn postpone(&mut self, error: SqlError) -> SqlResult<()> {
        if !is_data_error(&error) {
            return Err(error);
        }
        self.error = Some(error);
        Ok(())
    }

    /// Whether the next row is the first of a batch.
    #[inline]
    pub fn is_between_batches(&self) -> bool {
        self.rows.is_exhausted()
    }

    /// Makes `batch` the current batch.
    pub fn continue_with(&mut self, batch: Batch) {
        self.rows = batch.into_iter();
    }

    /// The rows of the current batch that [`Input::next_row`] has yet to return.
    pub fn buffered(&self) -> RowSlices<'_> {
        self.rows.unread()
    }

    /// Pulls the next batch if the current one has been read. At the end, no row is buffered.
    #[inline]
    fn refill(&mut self, plan: &Plan, context: &Context) -> SqlResult<()> {
        while self.rows.is_exhausted() {
            // Free the old batch first, so that its memory can serve the next one.
            self.rows = BatchReader::default();
            let Some(batch) = self.node.next(plan, context)? else { break };
            self.rows = batch.into_iter();
        }
        Ok(())
    }

    /// Pulls the next batch, and prefetches for the subqueries that `expressions` will run on its rows.
    pub fn look_ahead<'e>(
        &mut self,
        expressions: impl Iterator<Item = &'e Expr> + Clone,
        plan: &Plan,
        context: &Context,
    ) -> SqlResult<()> {
        self.refill(plan, context)?;
        lookahead::subqueries(expressions, self.buffered(), context)
    }

    /// Returns the next row in a new vector, for a caller that keeps it.
    pub fn next_row(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<Row>> {
        self.refill(plan, context)?;
        Ok(self.rows.next())
    }

    /// Lends the next row until the following call.
    #[inline]
    pub fn next_slice(&mut self, plan: &Plan, context: &Context) -> SqlResult<Option<&[Datum]>> {
        self.refill(plan, context)?;
        Ok(self.rows.next_slice().map(|row| &*row))
    }

    /// Replaces the values of `row` with those of the next row. Returns `false` at the end.
    #[inline]
    pub fn read_into(&mut self, row: &mut Row, plan: &Plan, context: &Context) -> SqlResult<bool> {
        self.refill(plan, context)?;
        if self.rows.is_exhausted() {
            return Ok(false);
        }
        row.clear();
        Ok(self.rows.append_next(row))
    }

    pub fn rescan(&mut self, plan: &Plan, changed: bool) {
        (self.rows, self.may_stop, self.error) = (BatchReader::default(), false, None);
        (self.ahead, self.put_back) = (None, None);
        self.node.rescan(plan, changed);
    }
}
