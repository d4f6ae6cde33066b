//! Runs the filters, projections and hash join probes between a scan and an aggregation in a single
//! loop.
//!
//! Once the hash tables are built, a [`Pipeline`] takes the place of these operators. It passes one
//! row at a time through its stages, each of which reuses one buffer. The statement's thread and
//! the helper threads of the scan share the pipeline. Its expressions can neither fail nor have a
//! side effect, so the order in which the threads evaluate them is not observable.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use planner::expression::Expr;
use planner::plan::{HashJoin, HashJoinMode, JoinKind, Operator, Plan};
use types::{Datum, Row, SqlResult};

use super::hash_join::Table;
use super::simple::project_row;
use crate::context::Context;
use crate::evaluate::{Scope, is_true};
use crate::inspect::{is_infallible, is_pushable};
use crate::keys::borrowed_keys;

/// The filters, projections and hash join probes above a scan, combined into one sequence of
/// stages. Each scanned row passes through the stages in order.
#[derive(Default)]
pub struct Pipeline {
    stages: Vec<Stage>,
}

struct Stage {
    step: Step,
    /// The address of the plan node whose work this pipeline stage does. EXPLAIN ANALYZE reports
    /// the stage's row counts for that node.
    node: usize,
    input_rows: AtomicU64,
    output_rows: AtomicU64,
}

pub enum Step {
    Filter(Expr),
    Project(Vec<Expr>),
    Probe(Probe),
}

/// A pipeline stage that joins each left row with its matches in the in-memory hash table of a hash
/// join.
pub struct Probe {
    pub(super) table: Arc<Table>,
    pub(super) keys: Vec<Expr>,
    pub(super) condition: Option<Expr>,
    pub(super) output: ProbeOutput,
    pub(super) right_width: usize,
}

/// The rows that a hash join outputs for one left row. This depends on the kind of join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProbeOutput {
    /// Inner join: outputs one row per match.
    Pairs,
    /// Left join: outputs one row per match. A left row without a match is padded with NULLs.
    PairsOrPadded,
    /// Semi-join: outputs the left row if it has a match.
    Matched,
    /// Anti-join: outputs the left row if it has no match.
    Unmatched,
}

impl ProbeOutput {
    /// Returns the output for this kind of join. Returns `None` if the join cannot be computed from
    /// each left row's matches alone, as for a RIGHT or FULL join or NOT IN.
    pub fn of(kind: JoinKind) -> Option<ProbeOutput> {
        match kind {
            JoinKind::Inner => Some(ProbeOutput::Pairs),
            JoinKind::Left => Some(ProbeOutput::PairsOrPadded),
            JoinKind::Semi => Some(ProbeOutput::Matched),
            JoinKind::Anti => Some(ProbeOutput::Unmatched),
            JoinKind::Right | JoinKind::Full | JoinKind::NullAwareAnti => None,
        }
    }
}

impl Probe {
    pub fn new(join: &HashJoin, output: ProbeOutput, table: Table) -> Probe {
        Probe {
            table: Arc::new(table),
            keys: join.left_keys.clone(),
            condition: join.condition.clone(),
            output,
            right_width: join.right.columns.len(),
        }
    }
}

/// Returns the scan at the bottom of `plan`, if all operators above the scan can run as one
/// `Pipeline` on the scan's helper threads.
pub fn scan_below<'a>(plan: &'a Plan, context: &Context) -> Option<&'a Plan> {
    let mut below = plan;
    loop {
        if let Operator::Scan(scan) = &below.operator {
            // A user-defined function may raise notices or depend on the session. So if the
            // statement calls one, the operators above the scan must not run on the scan's helper
            // threads.
            let allows_stages =
                || context.statement().routines.is_empty() && scan.filter.iter().all(is_pushable);
            let is_usable = scan.limit.is_none() && (std::ptr::eq(below, plan) || allows_stages());
            return is_usable.then_some(below);
        }
        below = match &below.operator {
            Operator::Filter { input, condition, one_time: false, .. }
                if is_infallible(condition) =>
            {
                input
            }
            Operator::Project { input, expressions } if expressions.iter().all(is_infallible) => {
                input
            }
            Operator::HashJoin(join)
                if ProbeOutput::of(join.kind).is_some()
                    && matches!(join.mode, HashJoinMode::Plain)
                    && join.left_keys.iter().chain(&join.condition).all(is_infallible) =>
            {
                &join.left
            }
            _ => return None,
        };
    }
}

impl Pipeline {
    /// Appends a stage to the pipeline. The stage performs `step`, which is the work of the plan
    /// node `plan`.
    pub fn then(mut self, plan: &Plan, step: Step) -> Pipeline {
        self.stages.push(Stage {
            step,
            node: std::ptr::from_ref(plan) as usize,
            input_rows: AtomicU64::new(0),
            output_rows: AtomicU64::new(0),
        });
        self
    }

    /// Returns all expressions that the pipeline's filters, projections and hash join probes
    /// evaluate.
    pub fn expressions(&self) -> Vec<&Expr> {
        let mut all: Vec<&Expr> = Vec::new();
        for stage in &self.stages {
            match &stage.step {
                Step::Filter(condition) => all.push(condition),
                Step::Project(expressions) => all.extend(expressions),
                Step::Probe(probe) => all.extend(probe.keys.iter().chain(&probe.condition)),
            }
        }
        all
    }

    /// Creates the state with which one thread passes rows through this pipeline. Processing stops
    /// early if the hash joins visit more than `visits_max` matching rows in total.
    pub fn run<'a>(&'a self, scope: &'a Scope<'a>, visits_max: u64) -> Run<'a> {
        Run {
            pipeline: self,
            scope,
            buffers: vec![Row::new(); self.stages.len()],
            rows: vec![0; self.stages.len() + 1],
            visits: 0,
            visits_max,
        }
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.stages.iter().map(|stage| &stage.step)
    }

    /// Adds to the row counts of the stages. Element `i` of `rows` counts the rows that have
    /// entered stage `i`, and the last element counts the rows that have left the pipeline.
    pub(super) fn count_rows(&self, rows: &[u64]) {
        for (stage, &[input, output]) in self.stages.iter().zip(rows.array_windows()) {
            stage.input_rows.fetch_add(input, Ordering::Relaxed);
            stage.output_rows.fetch_add(output, Ordering::Relaxed);
        }
    }

    /// Reports how many rows each stage of the pipeline has returned or filtered out, for EXPLAIN
    /// ANALYZE.
    pub fn report(&self, context: &Context) {
        for stage in &self.stages {
            let output = stage.output_rows.load(Ordering::Relaxed);
            let removed = match stage.step {
                Step::Filter(_) => stage.input_rows.load(Ordering::Relaxed) - output,
                Step::Project(_) | Step::Probe(_) => 0,
            };
            context.count_bypassed(stage.node, output, removed);
        }
    }
}

/// The state of one thread while it passes scanned rows through a `Pipeline`: its row buffers and
/// its counters.
pub struct Run<'a> {
    pipeline: &'a Pipeline,
    scope: &'a Scope<'a>,
    /// A reusable buffer for each stage of the pipeline, which holds the row that the stage
    /// outputs.
    buffers: Vec<Row>,
    /// Element `i` counts the rows that have entered stage `i`. One extra element at the end counts
    /// the rows that have left the last stage.
    rows: Vec<u64>,
    visits: u64,
    visits_max: u64,
}

impl Run<'_> {
    /// Passes a scanned row through the pipeline's stages, and calls `sink` with each resulting
    /// row. Returns `false` if processing stopped early. That happens if `sink` returns `false`, or
    /// if the hash joins have visited more than `visits_max` matching rows in total.
    pub fn push(
        &mut self,
        row: &[Datum],
        sink: &mut impl FnMut(&[Datum]) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        self.enter(0, row, sink)
    }

    /// Adds this thread's row counts to the pipeline's totals, for EXPLAIN ANALYZE. If the caller
    /// discards the rows that this `Run` produced, it must not call this function.
    pub fn finish(self) {
        self.pipeline.count_rows(&self.rows);
    }

    fn enter(
        &mut self,
        at: usize,
        row: &[Datum],
        sink: &mut impl FnMut(&[Datum]) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        self.rows[at] += 1;
        let pipeline = self.pipeline;
        let Some(stage) = pipeline.stages.get(at) else { return sink(row) };
        limits::check();
        let mut output = std::mem::take(&mut self.buffers[at]);
        output.clear();
        let continues = match &stage.step {
            Step::Filter(condition) => {
                !is_true(condition, row, self.scope)? || self.enter(at + 1, row, sink)?
            }
            Step::Project(expressions) => {
                project_row(expressions, row, self.scope, &mut output)?;
                self.enter(at + 1, &output, sink)?
            }
            Step::Probe(probe) => self.probe(probe, at + 1, row, &mut output, sink)?,
        };
        self.buffers[at] = output;
        Ok(continues)
    }

    /// Joins the row `left` with its matches in the hash table, and passes the results to the
    /// pipeline stage number `next`. `pair` is an empty buffer in which to build the joined rows.
    fn probe(
        &mut self,
        probe: &Probe,
        next: usize,
        left: &[Datum],
        pair: &mut Row,
        sink: &mut impl FnMut(&[Datum]) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        let scope = self.scope;
        let returns_pairs = matches!(probe.output, ProbeOutput::Pairs | ProbeOutput::PairsOrPadded);
        let rights = probe.table.matches(&borrowed_keys(&probe.keys, left, scope)?);
        let mut is_matched = false;
        for right in rights {
            self.visits += 1;
            if self.visits > self.visits_max {
                return Ok(false);
            }
            if self.visits.is_multiple_of(1024) {
                limits::check();
                scope.session.check_interrupts()?;
            }
            if returns_pairs || probe.condition.is_some() {
                if pair.is_empty() {
                    pair.extend_from_slice(left);
                }
                pair.truncate(left.len());
                pair.extend_from_slice(right);
            }
            if let Some(condition) = &probe.condition
                && !is_true(condition, pair, scope)?
            {
                continue;
            }
            is_matched = true;
            if !returns_pairs {
                break;
            }
            if !self.enter(next, pair, sink)? {
                return Ok(false);
            }
        }
        match (probe.output, is_matched) {
            (ProbeOutput::PairsOrPadded, false) => {
                pair.clear();
                pair.extend_from_slice(left);
                pair.resize(left.len() + probe.right_width, Datum::Null);
                self.enter(next, pair, sink)
            }
            (ProbeOutput::Matched, true) | (ProbeOutput::Unmatched, false) => {
                self.enter(next, left, sink)
            }
            (ProbeOutput::Pairs, _)
            | (ProbeOutput::PairsOrPadded | ProbeOutput::Unmatched, true)
            | (ProbeOutput::Matched, false) => Ok(true),
        }
    }
}
