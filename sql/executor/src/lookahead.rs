//! Prefetches from other nodes what a correlated subquery or a LATERAL join will read for a batch of
//! outer rows.
//!
//! The subquery's plan is followed once for the whole batch. Each index scan in it costs one request
//! for the ranges of all outer rows, and one for their rows. Those rows are the outer rows of the joins
//! and subqueries above the scan, so the round trips follow the depth of the plan.
//!
//! All this is a guess that only fills the transaction's cache. It evaluates only [pure](is_pure)
//! expressions and ignores their errors, and it reads stored rows that the transaction may not see.
//! The subquery then runs for each outer row as usual.

pub mod bitmaps;

use std::rc::Rc;

use bytes::Bytes;
use encoding::RowView;
use planner::expression::{ExecParameter, Expr, SubPlanKind};
use planner::plan::{
    AggregateNode, EqualTo, IndexRange, JoinKind, NestedLoop, Operator, Plan, Scan, ScanColumn,
};
use planner::walk::{self, has_correlated_subplan};
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::StoredRow;
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use self::bitmaps::Searches;
use crate::context::Context;
use crate::evaluate::subplan::begin_batch;
use crate::evaluate::{Scope, evaluate};
use crate::inspect::is_pure;
use crate::modify::prefetch::RANGES;
use crate::operators::scan::{column_of, reads_rows};
use crate::ranges::{KeyRange, scan_ranges};
use crate::rows::{RowCodec, split_entry};

/// The most ranges, and the most rows, that are prefetched for one scan.
const ROWS_MAX: Threshold = Threshold::new(4_096, 2..=16);
/// Up to this LIMIT, only the start of each range is prefetched.
const FIRST_ROWS_MAX: u64 = 64;

/// A row that the statement will probably meet, and the execution parameters at that time.
#[derive(Clone)]
struct Expected {
    parameters: Rc<[Datum]>,
    row: Row,
}

/// What the operator above a plan needs of it.
#[derive(Clone, Copy, Default)]
struct Demand {
    /// The number of rows after which each run ends.
    first_rows: Option<u64>,
    /// Whether the rows lead to further reads.
    has_reader: bool,
}

impl Demand {
    fn all_rows(has_reader: bool) -> Demand {
        Demand { first_rows: None, has_reader }
    }
}

/// Prefetches for the subqueries that `expressions` will run on `rows`.
pub fn subqueries<'e, 'r>(
    expressions: impl Iterator<Item = &'e Expr> + Clone,
    rows: impl ExactSizeIterator<Item = &'r [Datum]>,
    context: &Context,
) -> SqlResult<()> {
    if rows.len() < 2
        || !expressions.clone().any(has_correlated_subplan)
        || !context.env().reads_remotely()
    {
        return Ok(());
    }
    let ahead = Lookahead { context, is_nested: false };
    ahead.expressions(expressions, &ahead.outer(rows.map(<[Datum]>::to_vec)))
}

/// Prefetches for the subqueries in the filter of `scan`, which will test these rows or entries.
pub fn scan_filter<'r>(
    scan: &Scan,
    codec: &RowCodec,
    stored: impl Iterator<Item = (&'r Bytes, &'r Bytes)>,
    context: &Context,
) -> SqlResult<()> {
    if !scan.filter.as_ref().is_some_and(has_correlated_subplan) || !context.env().reads_remotely()
    {
        return Ok(());
    }
    let rows: Vec<Row> = stored.map(|(key, value)| decode(scan, codec, key, value)).collect();
    subqueries(scan.filter.iter(), rows.iter().map(Vec::as_slice), context)
}

/// Prefetches for the runs of a join's right side.
pub fn right_side<'r>(
    join: &NestedLoop,
    lefts: impl Iterator<Item = &'r [Datum]>,
    context: &Context,
) -> SqlResult<()> {
    if !context.env().reads_remotely() {
        return Ok(());
    }
    let ahead = Lookahead { context, is_nested: true };
    ahead.join(join, &ahead.outer(lefts.map(<[Datum]>::to_vec)), false).map(drop)
}

/// The expressions that an aggregation evaluates for each input row.
pub fn inputs_of(node: &AggregateNode) -> impl Iterator<Item = &Expr> + Clone {
    let arguments = node.aggregates.iter().flat_map(|one| one.filter.iter().chain(&one.arguments));
    node.keys.iter().chain(arguments)
}

/// Decodes a row or an entry of `scan`. Large values, which are not loaded, become NULL.
fn decode(scan: &Scan, codec: &RowCodec, key: &[u8], value: &[u8]) -> Row {
    let index = scan.index.filter(|_| scan.index_only && !reads_rows(scan, codec).unwrap_or(true));
    let column = |column: &ScanColumn| match (index, *column) {
        (Some(index), ScanColumn::Attribute(at)) => codec.entry_column(index, at, key, value).ok(),
        (Some(_), _) => None,
        (None, column) if crate::large_values::needs_loading(value, &[column]) => None,
        (None, column) => column_of(column, codec, &RowView::new(value).ok()?, key).ok(),
    };
    scan.columns.iter().map(|one| column(one).unwrap_or_default()).collect()
}

fn is_computable(range: &IndexRange) -> bool {
    range.values().all(is_pure) && !range.equal.iter().any(|to| matches!(to, EqualTo::Each))
}

fn first_row_if_enough(kind: JoinKind, condition: Option<&Expr>) -> Option<u64> {
    (matches!(kind, JoinKind::Semi | JoinKind::Anti) && condition.is_none()).then_some(1)
}

/// What a join appends to each of its `lefts` rows, given the rows of its right side.
fn joined(
    kind: JoinKind,
    lefts: usize,
    mut rights: Vec<(usize, Row)>,
    width: usize,
) -> Vec<(usize, Row)> {
    if matches!(kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti) {
        return (0..lefts).map(|left| (left, Row::new())).collect();
    }
    let mut is_matched = vec![false; lefts];
    rights.iter().for_each(|(left, _)| is_matched[*left] = true);
    // The right side may have rows that were not guessed, such as those of an aggregate.
    let unmatched = (0..lefts).filter(|left| !is_matched[*left]);
    rights.extend(unmatched.map(|left| (left, vec![Datum::Null; width])));
    rights
}

#[derive(Clone, Copy)]
struct Lookahead<'a> {
    context: &'a Context,
    /// Whether the rows are themselves a guess.
    is_nested: bool,
}

impl Lookahead<'_> {
    fn outer(self, rows: impl Iterator<Item = Row>) -> Vec<Expected> {
        let parameters: Rc<[Datum]> = self.context.exec_parameters.borrow().as_slice().into();
        rows.map(|row| Expected { parameters: Rc::clone(&parameters), row }).collect()
    }

    fn with_scope<T>(self, at: &Expected, work: impl FnOnce(&Scope<'_>) -> T) -> T {
        work(&Scope::detached(self.context.env(), self.context.parameters(), &at.parameters))
    }

    /// The value of a pure expression, or NULL if it fails.
    fn value(self, expression: &Expr, at: &Expected) -> Datum {
        self.with_scope(at, |scope| evaluate(expression, &at.row, scope)).unwrap_or_default()
    }

    /// One run of a plan with these `parameters` for each of `rows`.
    fn runs(self, parameters: &[(ExecParameter, Expr)], rows: &[Expected]) -> Vec<Expected> {
        let run = |at: &Expected| {
            let mut values = at.parameters.to_vec();
            for (slot, expression) in parameters {
                values.resize(values.len().max(slot + 1), Datum::Null);
                values[*slot] =
                    if is_pure(expression) { self.value(expression, at) } else { Datum::Null };
            }
            Expected { parameters: values.into(), row: Row::new() }
        };
        rows.iter().map(run).collect()
    }

    fn expressions<'e>(
        self,
        expressions: impl Iterator<Item = &'e Expr>,
        rows: &[Expected],
    ) -> SqlResult<()> {
        let mut with_subqueries = expressions.filter(|one| has_correlated_subplan(one));
        with_subqueries.try_for_each(|expression| self.expression(expression, rows))
    }

    fn expression(self, expression: &Expr, rows: &[Expected]) -> SqlResult<()> {
        limits::check();
        if let Expr::And(terms) | Expr::Or(terms) = expression {
            // A term is not evaluated for the rows that an earlier one has decided.
            let (decides, mut open) = (matches!(expression, Expr::Or(_)), rows.to_vec());
            let leading = terms.iter().take_while(|term| is_pure(term));
            for term in leading {
                open.retain(|at| !matches!(self.value(term, at), Datum::Bool(is) if is == decides));
            }
            return self.expressions(terms.iter(), &open);
        }
        if let Expr::SubPlan(subplan) = expression
            && !subplan.parameters.is_empty()
            && (self.is_nested || begin_batch(subplan, rows.len(), self.context))
        {
            let first_rows = matches!(subplan.kind, SubPlanKind::Exists).then_some(1);
            let (runs, nested) =
                (self.runs(&subplan.parameters, rows), Lookahead { is_nested: true, ..self });
            nested.plan(&subplan.plan, &runs, Demand { first_rows, has_reader: false })?;
        }
        let mut parts = Vec::new();
        walk::children(expression, &mut |part| parts.push(part));
        self.expressions(parts.into_iter(), rows)
    }

    /// Prefetches for `runs` of a plan. If the demand has a reader, returns some of the rows that the
    /// plan may produce, each with the position of its run.
    fn plan(self, plan: &Plan, runs: &[Expected], demand: Demand) -> SqlResult<Vec<(usize, Row)>> {
        limits::check();
        let Some(any_run) = runs.first() else { return Ok(Vec::new()) };
        let all_rows = Demand::all_rows(demand.has_reader);
        match &plan.operator {
            Operator::Scan(scan) => self.scan(scan, runs, demand),
            Operator::Project { input, expressions } => {
                let rows = self.below(input, expressions.iter(), runs, demand)?;
                let project = |row: &Row, expression: &Expr| match expression {
                    Expr::Column { index, .. } => row.get(*index).cloned().unwrap_or_default(),
                    _ => Datum::Null,
                };
                let projected =
                    |row: Row| expressions.iter().map(|one| project(&row, one)).collect();
                Ok(rows.into_iter().map(|(run, row)| (run, projected(row))).collect())
            }
            Operator::Filter { input, condition, .. } => {
                self.below(input, std::iter::once(condition), runs, all_rows)
            }
            Operator::Aggregate(node) => self
                .below(&node.input, inputs_of(node), runs, Demand::default())
                .map(|_| Vec::new()),
            Operator::Limit { input, limit: Some(limit), offset: None, with_ties: None }
                if is_pure(limit) =>
            {
                let limit = match self.value(limit, any_run) {
                    Datum::Int8(count) => u64::try_from(count).ok(),
                    Datum::Int4(count) => u64::try_from(count).ok(),
                    _ => None,
                };
                let first_rows = limit.into_iter().chain(demand.first_rows).min();
                self.plan(input, runs, Demand { first_rows, ..demand })
            }
            Operator::Limit { input, .. }
            | Operator::Sort { input, .. }
            | Operator::TopN { input, .. }
            | Operator::Distinct { input }
            | Operator::DistinctOn { input, .. }
            | Operator::Materialize { input }
            | Operator::LockRows { input, .. } => self.plan(input, runs, all_rows),
            Operator::Window { input, .. } | Operator::ProjectSet { input, .. } => {
                self.each([&**input], runs)
            }
            Operator::Append { inputs, pruning: None, .. } => self.each(inputs, runs),
            Operator::SetOperation { left, right, .. } => self.each([&**left, &**right], runs),
            Operator::HashJoin(join) => self.each([&join.left, &join.right], runs),
            Operator::MergeJoin(join) => self.each([&join.left, &join.right], runs),
            Operator::NestedLoop(join) => {
                self.over_left(&join.left, runs, |lefts| self.join(join, lefts, demand.has_reader))
            }
            Operator::IndexJoin(join) => self.over_left(&join.left, runs, |lefts| {
                let first_rows = first_row_if_enough(join.kind, join.condition.as_ref());
                let rights = self.scan(&join.scan, lefts, Demand { first_rows, ..demand })?;
                Ok(joined(join.kind, lefts.len(), rights, join.scan.columns.len()))
            }),
            // The reads of other operators are not prefetched.
            _ => Ok(Vec::new()),
        }
    }

    fn each<'p>(
        self,
        plans: impl IntoIterator<Item = &'p Plan>,
        runs: &[Expected],
    ) -> SqlResult<Vec<(usize, Row)>> {
        for plan in plans {
            self.plan(plan, runs, Demand::default())?;
        }
        Ok(Vec::new())
    }

    /// Prefetches for `input`, and for the `expressions` that are evaluated on its rows.
    fn below<'e>(
        self,
        input: &Plan,
        expressions: impl Iterator<Item = &'e Expr> + Clone,
        runs: &[Expected],
        demand: Demand,
    ) -> SqlResult<Vec<(usize, Row)>> {
        let has_subquery = expressions.clone().any(has_correlated_subplan);
        let rows = self.plan(
            input,
            runs,
            Demand { has_reader: demand.has_reader || has_subquery, ..demand },
        )?;
        if has_subquery {
            self.expressions(expressions, &within(runs, &rows))?;
        }
        Ok(rows)
    }

    /// Prefetches for a join. `right` returns what it appends to each of the left rows.
    fn over_left(
        self,
        left: &Plan,
        runs: &[Expected],
        right: impl FnOnce(&[Expected]) -> SqlResult<Vec<(usize, Row)>>,
    ) -> SqlResult<Vec<(usize, Row)>> {
        let lefts = self.plan(left, runs, Demand::all_rows(true))?;
        let pair =
            |(left, right): (usize, Row)| (lefts[left].0, [&lefts[left].1[..], &right].concat());
        Ok(right(&within(runs, &lefts))?.into_iter().map(pair).collect())
    }

    fn join(
        self,
        join: &NestedLoop,
        lefts: &[Expected],
        has_reader: bool,
    ) -> SqlResult<Vec<(usize, Row)>> {
        let first_rows = first_row_if_enough(join.kind, join.condition.as_ref());
        let rights = self.plan(
            &join.right,
            &self.runs(&join.parameters, lefts),
            Demand { first_rows, has_reader },
        )?;
        Ok(joined(join.kind, lefts.len(), rights, join.right.columns.len()))
    }

    fn scan(self, scan: &Scan, runs: &[Expected], demand: Demand) -> SqlResult<Vec<(usize, Row)>> {
        let codec = self.context.codec(&scan.relation)?;
        let found = if let Some(bitmap) = &scan.bitmap {
            let mut searches = Searches::new(&codec, self.context.env());
            for at in runs {
                self.with_scope(at, |scope| searches.add(&bitmap.source, scope));
            }
            self.values(searches.candidates()?)?
        } else if scan.ranges.is_empty() || !scan.ranges.iter().all(is_computable) {
            return Ok(Vec::new());
        } else if scan.index_only || reads_rows(scan, &codec)? {
            self.entries(scan, &codec, runs, (demand, None))?
        } else {
            let row_key = |(run, entry): (usize, StoredRow)| {
                Ok((run, codec.row_key_from_suffix(split_entry(&entry.value)?.0)))
            };
            let entries = self.entries(scan, &codec, runs, (demand, Some(Columns::All)))?;
            self.values(entries.into_iter().map(row_key).collect::<SqlResult<_>>()?)?
        };
        let has_subquery = scan.filter.as_ref().is_some_and(has_correlated_subplan);
        if !demand.has_reader && !has_subquery {
            return Ok(Vec::new());
        }
        let decoded =
            |(run, row): (usize, StoredRow)| (run, decode(scan, &codec, &row.key, &row.value));
        let rows: Vec<(usize, Row)> = found.into_iter().map(decoded).collect();
        if has_subquery {
            self.expressions(scan.filter.iter(), &within(runs, &rows))?;
        }
        Ok(rows)
    }

    /// Prefetches `keys`, each of which has the position of its run, and returns those that exist.
    fn values(self, keys: Vec<(usize, Bytes)>) -> SqlResult<Vec<(usize, StoredRow)>> {
        let env = self.context.env();
        env.prefetch_rows(keys.iter().map(|(_, key)| key.clone()).collect(), false)?;
        let found = |(run, key): (usize, Bytes)| {
            Some((run, StoredRow { value: env.prefetched(&key)?, key }))
        };
        Ok(keys.into_iter().filter_map(found).collect())
    }

    /// Prefetches the keys and ranges of a scan's index, and returns their entries.
    fn entries(
        self,
        scan: &Scan,
        codec: &RowCodec,
        runs: &[Expected],
        (demand, then_reads): (Demand, Option<Columns>),
    ) -> SqlResult<Vec<(usize, StoredRow)>> {
        let (env, mut points, mut ranges) = (self.context.env(), Vec::new(), Vec::new());
        for (run, at) in runs.iter().enumerate() {
            let wanted = self.with_scope(at, |scope| scan_ranges(scan, codec, &at.row, scope));
            if points.len() + ranges.len() + wanted.as_ref().map_or(0, Vec::len) > ROWS_MAX.get() {
                break;
            }
            for range in wanted.unwrap_or_default() {
                match range {
                    KeyRange::Point(key) => points.push((run, key)),
                    KeyRange::Range { start, end } => ranges.push((run, (start, end))),
                }
            }
        }
        let mut found = self.values(points)?;
        let first_rows = demand.first_rows.filter(|rows| *rows <= FIRST_ROWS_MAX);
        let limit =
            first_rows.into_iter().chain(scan.limit).min().filter(|_| scan.filter.is_none());
        for batch in ranges.chunks(RANGES.get()) {
            if found.len() >= ROWS_MAX.get() {
                break;
            }
            let ranges = batch.iter().map(|(_, range)| range.clone()).collect();
            let (direction, then_reads) = (scan.direction, then_reads.clone());
            let read = env.prefetch_ranges(RangeReads { ranges, direction, limit, then_reads })?;
            for ((run, _), entries) in batch.iter().zip(read) {
                found.extend(entries.into_iter().map(|entry| (*run, entry)));
            }
        }
        found.truncate(ROWS_MAX.get());
        Ok(found)
    }
}

/// Gives each row the parameters of its run.
fn within(runs: &[Expected], rows: &[(usize, Row)]) -> Vec<Expected> {
    let expected = |(run, row): &(usize, Row)| Expected {
        parameters: Rc::clone(&runs[*run].parameters),
        row: row.clone(),
    };
    rows.iter().map(expected).collect()
}
