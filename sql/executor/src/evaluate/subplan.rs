//! Subqueries in expressions.
//!
//! An uncorrelated subquery runs once per statement; under `IN`, `ANY` and `ALL`, its rows are hashed
//! or reduced to their extremes if the comparison allows it, and read only as far as needed. A
//! correlated subquery runs for each outer row, whose values are passed in execution parameters,
//! unless a [`Memo`] has its value. While these values stay the same, it is treated as uncorrelated.

use std::sync::{Arc, Mutex};

use encoding::write_datum;
use planner::expression::{Expr, SubPlan, SubPlanKind};
use planner::optimize::failures::is_recoverable;
use planner::plan::{HashJoin, StatementKind};
use protocol::threshold::Threshold;
use types::compare::compare;
use types::{Array, Datum, Row, SqlError, SqlResult, builtin, sqlstate};

use super::{call_test, evaluate as evaluate_expression, test_borrowed};
use crate::context::{Context, internal};
use crate::inspect::expression_type;
use crate::keys::{HashKey, normalize};
use crate::memory::{Reservation, datum_bytes, row_bytes};
use crate::node::{BatchSize, Node, is_data_error};
use crate::operators::kept_rows::KeptRows;
use crate::operators::memo::Memo;
use crate::operators::row_set::{RowSet, RowSetBuilder};
use crate::spill::{BufferCursor, RowBuffer};

/// A correlated `IN` subquery is hashed after this many runs in a row with the same outer values.
const HASHED_AFTER_RUNS: Threshold = Threshold::new(8, 1..=2);
/// The same, for a subquery that is then read only as far as needed.
const KEPT_AFTER_RUNS: usize = 2;

/// A subquery that runs for fewer outer rows than one in this many is not prefetched for.
const ROWS_PER_RUN_MAX: usize = 16;

/// The state kept between evaluations of one subquery, or between runs of one hash join.
#[derive(Default)]
pub(crate) struct SubPlanState {
    node: Option<Node>,
    memo: Option<Memo<Datum>>,
    result: Option<CachedResult>,
    extremes: Option<Extremes>,
    /// The set of an `IN` subquery that has not been read to its end.
    partial: Option<Box<PartialSet>>,
    repeats: Repeats,
    /// The outer rows of the last batch, and the runs of the subquery since it arrived.
    batch_rows: usize,
    runs: usize,
    kept_rows: Option<Arc<Mutex<KeptRows>>>,
}

/// Returns the table that a hash join keeps. Like the results of subqueries, it is discarded when a
/// WITH query that it may read is computed again.
pub(crate) fn kept_rows(join: &HashJoin, context: &Context) -> Arc<Mutex<KeptRows>> {
    let mut states = context.subplans.borrow_mut();
    let kept = &mut states.entry(std::ptr::from_ref(join) as usize).or_default().kept_rows;
    Arc::clone(kept.get_or_insert_with(|| Arc::new(Mutex::new(KeptRows::new(join, context)))))
}

/// Discards the kept hash tables, so that the next run of each join reads its input again.
pub(crate) fn discard_kept_rows(context: &Context) {
    context.subplans.borrow_mut().values_mut().for_each(|state| state.kept_rows = None);
}

/// The outer values and the settings of a subquery's last run, and how many runs in a row had them.
#[derive(Default)]
struct Repeats {
    key: Vec<u8>,
    runs: usize,
}

/// The least and the greatest value among the rows that have been read of a subquery, and whether
/// one was NULL; see [`SubPlan::is_decided_by_extremes`].
struct Extremes {
    /// The subquery, until it has been read to its end.
    rest: Option<Node>,
    range: Option<[Datum; 2]>,
    has_null: bool,
}

impl Extremes {
    fn new(subplan: &SubPlan) -> Extremes {
        let mut node = Node::new(&subplan.plan);
        node.expect_rows(&subplan.plan, 1);
        Extremes { rest: Some(node), range: None, has_null: false }
    }

    /// Evaluates ANY or ALL. It reads more rows only while those so far do not decide the result.
    fn quantify(&mut self, subplan: &SubPlan, left: Row, context: &Context) -> SqlResult<Datum> {
        let mut quantifier = Quantifier::new(subplan, left)?;
        let is_null = quantifier.left.iter().any(Datum::is_null);
        loop {
            if is_null && (self.has_null || self.range.is_some()) {
                return Ok(Datum::Null);
            }
            for value in self.range.iter().flatten() {
                if let Some(result) = quantifier.add(std::slice::from_ref(value), context)? {
                    return Ok(result);
                }
            }
            let Some(node) = &mut self.rest else {
                return Ok(if self.has_null { Datum::Null } else { quantifier.finish() });
            };
            match node.next(&subplan.plan, context)? {
                Some(batch) => batch.into_iter().for_each(|row| self.add(scalar(row))),
                None => self.rest = None,
            }
        }
    }

    fn add(&mut self, value: Datum) {
        match &mut self.range {
            _ if value.is_null() => self.has_null = true,
            None => self.range = Some([value.clone(), value]),
            Some([least, _]) if compare(&value, least).is_lt() => *least = value,
            Some([_, greatest]) if compare(&value, greatest).is_gt() => *greatest = value,
            Some(_) => {}
        }
    }
}

#[derive(Clone)]
enum CachedResult {
    Value(Datum),
    Rows(Arc<RowBuffer>),
    Set(Arc<HashedRows>),
}

struct HashedRows {
    keys: RowSet,
    is_empty: bool,
    /// Whether any row of the subquery contains a NULL. If the subquery has a single column, this
    /// flag is enough and such rows are not stored.
    has_null: bool,
    /// The subquery's rows that contain a NULL. They are stored only if the subquery returns
    /// several columns.
    with_nulls: RowSet,
}

/// The hashed rows of an `IN` subquery while it is being read.
struct PartialSet {
    rest: Node,
    keys: RowSetBuilder,
    with_nulls: RowSetBuilder,
    is_empty: bool,
    has_null: bool,
}

impl PartialSet {
    fn new(subplan: &SubPlan, context: &Context) -> PartialSet {
        let (keys, with_nulls) = (RowSetBuilder::new(context), RowSetBuilder::new(context));
        let rest = Node::new(&subplan.plan);
        PartialSet { rest, keys, with_nulls, is_empty: true, has_null: false }
    }

    /// Adds a batch of rows. Returns `false` at the end.
    fn read(&mut self, subplan: &SubPlan, left: &[Expr], context: &Context) -> SqlResult<bool> {
        let Some(batch) = self.rest.next(&subplan.plan, context)? else { return Ok(false) };
        for row in batch {
            self.is_empty = false;
            let row = normalize_row(row, left);
            if !row.iter().any(Datum::is_null) {
                self.keys.insert(row, context)?;
                continue;
            }
            self.has_null = true;
            if left.len() > 1 {
                self.with_nulls.insert(row, context)?;
            }
        }
        Ok(true)
    }

    /// Reads rows until they decide the result for the operand `left`, of one column. Returns `None`
    /// if all rows have been read.
    fn search(
        &mut self,
        subplan: &SubPlan,
        (left, all): (&[Expr], bool),
        row: &[Datum],
        context: &Context,
    ) -> SqlResult<Option<Datum>> {
        if self.is_empty && !self.read(subplan, left, context)? {
            return Ok(None);
        }
        let key = HashKey::new(normalize_row(left_values(subplan, row, context)?, left));
        if key.has_null() {
            return Ok(Some(Datum::Null));
        }
        while !self.keys.holds(&key) {
            if !self.read(subplan, left, context)? {
                return Ok(None);
            }
        }
        Ok(Some(Datum::Bool(!all)))
    }

    fn finish(self, context: &Context) -> SqlResult<CachedResult> {
        let PartialSet { keys, with_nulls, is_empty, has_null, .. } = self;
        let (keys, with_nulls) = (keys.finish(context)?, with_nulls.finish(context)?);
        Ok(CachedResult::Set(Arc::new(HashedRows { keys, is_empty, has_null, with_nulls })))
    }
}

/// Whether nobody can tell when, and how far, the subquery is read.
fn may_pause(subplan: &SubPlan, context: &Context) -> bool {
    let statement = context.statement();
    !subplan.may_fail
        && !statement.effects.is_volatile
        && statement.kind == StatementKind::Select
        && statement.ctes.iter().all(|cte| !cte.modifies)
}

/// The key of a subquery's state. One plan can appear in subquery expressions of different kinds, so
/// it combines the plan's address with the kind.
fn slot_of(subplan: &SubPlan) -> usize {
    Arc::as_ptr(&subplan.plan) as usize ^ kind_number(&subplan.kind)
}

/// Whether the condition is known to hold for no row, because it needs a match in an uncorrelated
/// subquery that has turned out to be empty.
pub(crate) fn rejects_all_rows(condition: &Expr, context: &Context) -> bool {
    let terms =
        if let Expr::And(terms) = condition { terms } else { std::slice::from_ref(condition) };
    let is_empty = |state: &SubPlanState| {
        matches!(state.extremes, Some(Extremes { rest: None, range: None, .. }))
            || matches!(&state.result, Some(CachedResult::Set(set)) if set.is_empty)
    };
    terms.iter().any(|term| {
        matches!(term, Expr::SubPlan(subplan)
            if matches!(subplan.kind, SubPlanKind::Quantified { all: false, .. })
                && subplan.parameters.is_empty()
                && may_pause(subplan, context)
                && context.subplans.borrow().get(&slot_of(subplan)).is_some_and(|state| is_empty(state)))
    })
}

/// Notes that a batch of outer `rows` has arrived. Returns whether the subquery will probably run
/// for many of them, judging by the last batch.
pub(crate) fn begin_batch(subplan: &SubPlan, rows: usize, context: &Context) -> bool {
    let mut states = context.subplans.borrow_mut();
    let state = states.entry(slot_of(subplan)).or_default();
    std::mem::take(&mut state.runs) * ROWS_PER_RUN_MAX
        >= std::mem::replace(&mut state.batch_rows, rows)
}

pub(super) fn evaluate(subplan: &SubPlan, row: &[Datum], context: &Context) -> SqlResult<Datum> {
    let (slot, scope) = (slot_of(subplan), context.scope());
    for (id, expression) in &subplan.parameters {
        context.set_exec_parameter(*id, evaluate_expression(expression, row, &scope)?);
        if let Expr::ExecParameter { id: outer, .. } = expression {
            let mut origins = context.parameter_origins.borrow_mut();
            origins[*id] = origins[*outer];
        }
    }
    if matches!(subplan.kind, SubPlanKind::Rows) {
        return Ok(context.start_rows(subplan));
    }
    let known = || context.subplans.borrow().get(&slot).and_then(|state| state.result.clone());
    if subplan.parameters.is_empty()
        && let Some(known) = known()
    {
        return known.value(subplan, row, context);
    }
    // Take the subquery's execution state out of the map while it runs, so that a recursive
    // evaluation of the same subquery creates its own state.
    let mut state = context.subplans.borrow_mut().remove(&slot).unwrap_or_default();
    let result = match subplan.parameters.is_empty() {
        true => state.run_uncorrelated(subplan, row, context),
        false => state.run_correlated(subplan, row, context),
    };
    context.subplans.borrow_mut().insert(slot, state);
    result
}

impl CachedResult {
    fn value(&self, subplan: &SubPlan, row: &[Datum], context: &Context) -> SqlResult<Datum> {
        match self {
            CachedResult::Value(value) => Ok(value.clone()),
            CachedResult::Rows(rows) => quantify_buffer(subplan, rows, row, context),
            CachedResult::Set(set) => {
                let negates = matches!(subplan.kind, SubPlanKind::Quantified { all: true, .. });
                Ok(match is_member(subplan, set, row, context)? {
                    Datum::Bool(found) => Datum::Bool(found != negates),
                    unknown => unknown,
                })
            }
        }
    }
}

impl SubPlanState {
    fn run_uncorrelated(
        &mut self,
        subplan: &SubPlan,
        row: &[Datum],
        context: &Context,
    ) -> SqlResult<Datum> {
        if let Some(result) = &self.result {
            return result.value(subplan, row, context);
        }
        if let SubPlanKind::Quantified { left, all, hashable: true, .. } = &subplan.kind
            && left.len() == 1
            && may_pause(subplan, context)
        {
            let mut set =
                self.partial.take().unwrap_or_else(|| Box::new(PartialSet::new(subplan, context)));
            if let Some(value) = set.search(subplan, (left, *all), row, context)? {
                self.partial = Some(set);
                return Ok(value);
            }
            return self.result.insert(set.finish(context)?).value(subplan, row, context);
        }
        if self.extremes.is_none() && !subplan.compares_with_extremes() {
            return self
                .result
                .insert(compute_cached(subplan, context)?)
                .value(subplan, row, context);
        }
        if let Some(Extremes { rest: None, range: None, has_null: false }) = self.extremes {
            return Ok(Quantifier::new(subplan, Row::new())?.finish());
        }
        let left = early_left_values(subplan, row, context)?;
        let extremes = self.extremes.get_or_insert_with(|| Extremes::new(subplan));
        extremes.quantify(subplan, left, context).inspect_err(|_| self.extremes = None)
    }

    fn run_correlated(
        &mut self,
        subplan: &SubPlan,
        row: &[Datum],
        context: &Context,
    ) -> SqlResult<Datum> {
        let is_hashed = matches!(subplan.kind, SubPlanKind::Quantified { hashable: true, .. })
            && subplan.is_same_for_rows();
        if is_hashed && self.has_repeated(subplan, HASHED_AFTER_RUNS.get(), context) {
            return self.run_uncorrelated(subplan, row, context);
        }
        let left = early_left_values(subplan, row, context)?;
        if subplan.is_memoized {
            let memo = self.memo.get_or_insert_with(|| Memo::new(&subplan.plan, context));
            if let Some(value) = memo.find(&subplan.parameters, &left, context) {
                return Ok(value);
            }
        }
        let is_searched = matches!(&subplan.kind, SubPlanKind::Quantified { hashable, left, .. }
            if *hashable && left.len() == 1 || subplan.compares_with_extremes());
        if is_searched
            && !is_hashed
            && may_pause(subplan, context)
            && self.has_repeated(subplan, KEPT_AFTER_RUNS, context)
        {
            return self.run_uncorrelated(subplan, row, context);
        }
        self.runs += 1;
        if let Some(node) = &mut self.node {
            node.rescan(&subplan.plan, true);
        }
        let node = self.node.get_or_insert_with(|| Node::new(&subplan.plan));
        let value = run(subplan, node, left, context)?;
        if let Some(memo) = self.memo.as_mut().filter(|memo| memo.is_recording()) {
            memo.store(value.clone(), datum_bytes(&value), context);
        }
        Ok(value)
    }

    /// Whether the subquery's outer values have been the same for more than `runs` calls. If they have
    /// changed, this discards the rows that were kept for the earlier ones.
    fn has_repeated(&mut self, subplan: &SubPlan, runs: usize, context: &Context) -> bool {
        if !subplan.is_memoized {
            return false;
        }
        let mut key = context.env().settings_version().to_le_bytes().to_vec();
        for (slot, _) in &subplan.parameters {
            write_datum(&context.exec_parameters.borrow()[*slot], &mut key);
        }
        if key != self.repeats.key {
            self.repeats = Repeats { key, runs: 0 };
            (self.result, self.partial, self.extremes) = (None, None, None);
        }
        self.repeats.runs += 1;
        self.repeats.runs > runs
    }
}

/// The left operands of ANY or ALL. Other subqueries have none.
fn left_values(subplan: &SubPlan, row: &[Datum], context: &Context) -> SqlResult<Row> {
    let SubPlanKind::Quantified { left, .. } = &subplan.kind else { return Ok(Row::new()) };
    let scope = context.scope();
    left.iter().map(|expression| evaluate_expression(expression, row, &scope)).collect()
}

/// The left operands, before the subquery has returned a row. PostgreSQL does not evaluate them if
/// it has none, so their error is then dropped.
fn early_left_values(subplan: &SubPlan, row: &[Datum], context: &Context) -> SqlResult<Row> {
    let SubPlanKind::Quantified { left, .. } = &subplan.kind else { return Ok(Row::new()) };
    left_values(subplan, row, context).or_else(|error| {
        let is_unused = is_data_error(&error)
            && left.iter().all(is_recoverable)
            && !subplan.is_volatile
            && Node::new(&subplan.plan).next(&subplan.plan, context)?.is_none();
        if is_unused { Ok(left.iter().map(|_| Datum::Null).collect()) } else { Err(error) }
    })
}

fn kind_number(kind: &SubPlanKind) -> usize {
    match kind {
        SubPlanKind::Exists => 1,
        SubPlanKind::Scalar => 2,
        SubPlanKind::Array { .. } => 3,
        SubPlanKind::Quantified { hashable, .. } => 4 + usize::from(*hashable),
        SubPlanKind::Rows => 6,
    }
}

/// Runs the plan once with the current parameters.
fn run(subplan: &SubPlan, node: &mut Node, left: Row, context: &Context) -> SqlResult<Datum> {
    let plan = &*subplan.plan;
    match &subplan.kind {
        SubPlanKind::Rows => Err(internal("a WITH query is run by its readers")),
        SubPlanKind::Exists => {
            node.expect_rows(plan, 1);
            Ok(Datum::Bool(node.next(plan, context)?.is_some()))
        }
        SubPlanKind::Scalar => {
            let mut found = None;
            while let Some(batch) = node.next(plan, context)? {
                for row in batch {
                    if found.is_some() {
                        return Err(SqlError::new(
                            sqlstate::CARDINALITY_VIOLATION,
                            "more than one row returned by a subquery used as an expression",
                        ));
                    }
                    found = Some(scalar(row));
                }
            }
            Ok(found.unwrap_or_default())
        }
        SubPlanKind::Array { element } => {
            let mut elements = Vec::new();
            let mut reservation = Reservation::new(context.memory());
            while let Some(batch) = node.next(plan, context)? {
                for row in batch {
                    reservation.require(row_bytes(&row))?;
                    let value = scalar(row);
                    if value.is_null() && builtin::element_of(*element).is_some() {
                        return Err(SqlError::new(
                            sqlstate::NULL_VALUE_NOT_ALLOWED,
                            "cannot accumulate null arrays",
                        ));
                    }
                    elements.push(value);
                }
            }
            let nested = elements.iter().any(|value| matches!(value, Datum::Array(_)))
                && builtin::element_of(*element).is_some();
            let array = if nested {
                let inner = builtin::element_of(*element).unwrap_or(*element);
                super::collections::nest(inner, elements)?
            } else {
                Array::from_elements(*element, elements)
            };
            Ok(Datum::Array(array.into()))
        }
        SubPlanKind::Quantified { .. } => {
            let mut quantifier = Quantifier::new(subplan, left)?;
            let is_null =
                matches!(&quantifier.left[..], [Datum::Null]) && quantifier.tests[0].strict;
            node.expect_rows(plan, 1);
            while let Some(batch) = node.next(plan, context)? {
                if is_null && !subplan.is_volatile {
                    return Ok(Datum::Null);
                }
                for row in &batch {
                    if let Some(result) = quantifier.add(row, context)? {
                        return Ok(result);
                    }
                }
            }
            Ok(quantifier.finish())
        }
    }
}

fn scalar(row: Row) -> Datum {
    row.into_iter().next().unwrap_or_default()
}

fn compute_cached(subplan: &SubPlan, context: &Context) -> SqlResult<CachedResult> {
    match &subplan.kind {
        SubPlanKind::Quantified { left, hashable: true, .. } => {
            let mut set = PartialSet::new(subplan, context);
            while set.read(subplan, left, context)? {}
            set.finish(context)
        }
        SubPlanKind::Quantified { .. } => {
            Ok(CachedResult::Rows(Arc::new(context.collect(&subplan.plan)?)))
        }
        _ => {
            let mut node = Node::new(&subplan.plan);
            Ok(CachedResult::Value(run(subplan, &mut node, Row::new(), context)?))
        }
    }
}

fn normalize_row(row: Row, left: &[Expr]) -> Row {
    row.into_iter()
        .zip(left)
        .map(|(value, left)| normalize(value, expression_type(left).oid))
        .collect()
}

fn quantify_buffer(
    subplan: &SubPlan,
    rows: &RowBuffer,
    row: &[Datum],
    context: &Context,
) -> SqlResult<Datum> {
    let mut quantifier = Quantifier::new(subplan, Row::new())?;
    let (mut cursor, mut size) = (BufferCursor::default(), BatchSize::expecting(1));
    while let Some(batch) = rows.read(&mut cursor, size.take())? {
        context.check_interrupts()?;
        if quantifier.left.is_empty() {
            quantifier.left = left_values(subplan, row, context)?;
        }
        for row in &batch {
            if let Some(result) = quantifier.add(row, context)? {
                return Ok(result);
            }
        }
    }
    Ok(quantifier.finish())
}

/// The value of `IN` for a hashed subquery. `<> ALL` is its negation, and has one column.
fn is_member(
    subplan: &SubPlan,
    set: &HashedRows,
    row: &[Datum],
    context: &Context,
) -> SqlResult<Datum> {
    if set.is_empty {
        return Ok(Datum::Bool(false));
    }
    let mut quantifier = Quantifier::new(subplan, left_values(subplan, row, context)?)?;
    if !quantifier.left.iter().any(Datum::is_null) {
        let SubPlanKind::Quantified { left, .. } = &subplan.kind else {
            return Err(internal("a hashed subquery is not quantified"));
        };
        let key = HashKey::new(normalize_row(quantifier.left.clone(), left));
        if set.keys.contains(&key)? {
            return Ok(Datum::Bool(true));
        }
        if quantifier.left.len() == 1 {
            return Ok(if set.has_null { Datum::Null } else { Datum::Bool(false) });
        }
    } else if quantifier.left.len() == 1 {
        return Ok(Datum::Null);
    } else if let Some(result) = set.keys.find_map(|row| quantifier.add(row, context))? {
        return Ok(result);
    }
    let result = set.with_nulls.find_map(|row| quantifier.add(row, context))?;
    Ok(result.unwrap_or_else(|| quantifier.finish()))
}

/// The state of evaluating `left op ANY (subquery)` or `ALL (subquery)`, which is updated with each
/// row of the subquery.
struct Quantifier<'a> {
    left: Row,
    tests: &'a [functions::FunctionRef],
    all: bool,
    unknown: bool,
}

impl<'a> Quantifier<'a> {
    fn new(subplan: &'a SubPlan, left: Row) -> SqlResult<Quantifier<'a>> {
        let SubPlanKind::Quantified { tests, all, .. } = &subplan.kind else {
            return Err(internal("a subquery is not quantified"));
        };
        Ok(Quantifier { left, tests, all: *all, unknown: false })
    }

    /// Compares the left operand with one more row of the subquery. Returns the result of ANY or
    /// ALL if this row decides it. If the rows have several columns, ANY tests row equality, so all
    /// column tests must be true. ALL tests row inequality, so one true column test is enough.
    fn add(&mut self, row: &[Datum], context: &Context) -> SqlResult<Option<Datum>> {
        let scope = context.scope();
        let decisive = self.all && self.tests.len() > 1;
        let mut result = Some(!decisive);
        for ((left, right), test) in self.left.iter().zip(row).zip(self.tests) {
            let holds = match left.is_null() || right.is_null() {
                true => call_test(test, left.clone(), right.clone(), &scope)?,
                false => test_borrowed(test, left, right, &scope)?,
            };
            match holds {
                Some(value) if value == decisive => {
                    result = Some(decisive);
                    break;
                }
                Some(_) => {}
                None => result = None,
            }
        }
        match result {
            Some(value) if value != self.all => Ok(Some(Datum::Bool(!self.all))),
            Some(_) => Ok(None),
            None => {
                self.unknown = true;
                Ok(None)
            }
        }
    }

    fn finish(&self) -> Datum {
        if self.unknown { Datum::Null } else { Datum::Bool(self.all) }
    }
}
