//! Runs a program on a holder, for one page of a scan.

use std::collections::HashSet;

use bytes::{Bytes, BytesMut};
use encoding::{KeyColumn, RowView, read_datum};
use planner::expression::Expr;
use protocol::key::PREFIX_BYTES;
use protocol::paging::{PAGE_BYTES, Page};
use protocol::pushdown::{EvaluatedPage, PageBounds, Pushdown};
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::{ReadError, ScanCursor};
use protocol::threshold::Threshold;
use types::{Datum, Oid, Row, SqlResult};

use super::expression::Portable;
use super::program::{Program, Source, Stage};
use super::reducers::{Input, Place, Reducer};
use super::session::HolderSession;
use super::survey::Survey;
use crate::context::internal;
use crate::evaluate::{Caches, Scope, constant_sets, evaluate, is_true};
use crate::inspect::{expression_type, mark_columns};
use crate::keys::normalize;
use crate::operators::pushed::Comparison;
use crate::rows::{nth_column, split_entry};

/// A page ends when its groups or selected rows take this much memory.
const REDUCED_BYTES: Threshold = Threshold::new(8 << 20, 256..=4_096);
/// A page is declined if its last row takes it beyond this size, because computed values can be huge.
const REDUCED_BYTES_MAX: usize = 32 << 20;
/// How many rows are read from the cursor at once.
const STEP_ROWS: usize = 64;

/// The columns of a scan, and how to read them from stored rows or index entries.
struct Columns {
    sources: Vec<Source>,
    missing: Row,
    keys: [Vec<KeyColumn>; 2],
    /// The positions of the columns that come from a stored row, in ascending order.
    positions: Vec<usize>,
    trims: bool,
}

/// A stored row or an index entry. `view` is set if the scan reads a column of the row.
struct Stored<'a> {
    key: &'a [u8],
    value: &'a [u8],
    view: Option<RowView<'a>>,
}

struct Condition {
    expression: Expr,
    /// Set if the condition can usually be tested without decoding.
    comparison: Option<Comparison>,
    /// The columns of `expression` that an earlier condition has not certainly decoded.
    columns: Vec<usize>,
}

enum Step {
    Filter(Expr),
    Project(Vec<Expr>),
}

/// A [`Program`] whose functions have been looked up.
struct Resolved {
    columns: Columns,
    conditions: Vec<Condition>,
    /// The further columns that the reduction needs.
    reduced_columns: Vec<usize>,
    steps: Vec<Step>,
    values: Vec<Expr>,
    /// The types of the first `values`, which are compared.
    key_types: Vec<Oid>,
}

/// What becomes of a row.
enum Verdict {
    /// It fails the scan's filter.
    Removed,
    /// It fails the filter of this stage of the reduction.
    Dropped(usize),
    Passed,
}

/// Buffers for the row that is being evaluated.
#[derive(Default)]
struct Buffers {
    row: Row,
    values: Row,
}

impl Columns {
    fn decode(&self, columns: &[usize], stored: &Stored<'_>, row: &mut Row) -> SqlResult<()> {
        let Stored { key, value, view } = stored;
        for &column in columns {
            row[column] = match (&self.sources[column], view) {
                (&Source::Attribute { position, type_oid, .. }, Some(view))
                    if view.has(position) =>
                {
                    view.get_into(position, type_oid, &mut row[column])?;
                    continue;
                }
                (Source::Attribute { .. }, _) => self.missing[column].clone(),
                (Source::RowKey, _) => Datum::Bytea((*key).into()),
                (&Source::IndexKey(position), _) => nth_column(
                    key.get(PREFIX_BYTES..).unwrap_or_default(),
                    self.keys[0].iter().copied(),
                    position,
                )?,
                (&Source::PrimaryKey(position), _) => {
                    nth_column(split_entry(value)?.0, self.keys[1].iter().copied(), position)?
                }
                (&Source::Included { position, type_oid }, _) => {
                    RowView::new(split_entry(value)?.1)?.get(position, type_oid)?
                }
                (Source::Unavailable, _) => {
                    return Err(internal("only the reading node has this column"));
                }
            };
        }
        Ok(())
    }

    /// The stored row with NULL in the columns that the scan does not read. Returns `None` if the
    /// whole row is to be returned.
    fn trim(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.trims.then(|| RowView::new(value).ok()?.with_only(&self.positions).ok())?
    }
}

impl Step {
    fn expressions(&self) -> &[Expr] {
        match self {
            Step::Filter(condition) => std::slice::from_ref(condition),
            Step::Project(values) => values,
        }
    }
}

/// The columns that `expressions` read, apart from those that are decoded already.
fn undecoded<'a>(
    expressions: impl IntoIterator<Item = &'a Expr>,
    is_decoded: &[bool],
) -> Vec<usize> {
    let mut is_read = vec![false; is_decoded.len()];
    expressions.into_iter().for_each(|expression| mark_columns(expression, &mut is_read));
    (0..is_read.len()).filter(|&column| is_read[column] && !is_decoded[column]).collect()
}

impl Resolved {
    fn new(program: Program) -> Option<(Resolved, Option<Reducer>)> {
        let (mut missing, mut positions) = (vec![Datum::Null; program.columns.len()], Vec::new());
        for (source, value) in program.columns.iter().zip(&mut missing) {
            if let Source::Attribute { position, missing, .. } = source {
                *value = read_datum(&mut missing.as_slice()).ok()?;
                positions.push(*position);
            }
        }
        positions.sort_unstable();
        let attribute = |column: usize| match *program.columns.get(column)? {
            Source::Attribute { position, type_oid, .. } => Some((position, type_oid)),
            Source::RowKey
            | Source::IndexKey(_)
            | Source::PrimaryKey(_)
            | Source::Included { .. }
            | Source::Unavailable => None,
        };
        let (mut conditions, mut is_decoded) = (Vec::new(), vec![false; program.columns.len()]);
        for expression in Portable::resolve_all(&program.conditions)? {
            let comparison = Comparison::of(&expression, &attribute);
            let columns = undecoded([&expression], &is_decoded);
            columns.iter().for_each(|&column| is_decoded[column] = comparison.is_none());
            conditions.push(Condition { expression, comparison, columns });
        }
        let (keys, trims) = (program.key_columns(), program.trims);
        let columns = Columns { sources: program.columns, missing, keys, positions, trims };
        let (reduced_columns, steps, values, key_types) = Default::default();
        let mut resolved =
            Resolved { columns, conditions, reduced_columns, steps, values, key_types };
        let Some(reduction) = program.reduction else { return Some((resolved, None)) };
        for stage in &reduction.stages {
            resolved.steps.push(match stage {
                Stage::Filter(condition) => Step::Filter(condition.resolve()?),
                Stage::Project(values) => Step::Project(Portable::resolve_all(values)?),
            });
        }
        resolved.values = Portable::resolve_all(&reduction.values)?;
        let keys = resolved.values.iter().take(reduction.keys);
        resolved.key_types = keys.map(|key| expression_type(key).oid).collect();
        // The expressions after a projection read its results.
        let projection = resolved.steps.iter().position(|step| matches!(step, Step::Project(_)));
        let (steps, values) = match projection {
            Some(last) => (&resolved.steps[..=last], &[][..]),
            None => (&resolved.steps[..], &resolved.values[..]),
        };
        let on_scanned_row = steps.iter().flat_map(Step::expressions).chain(values);
        resolved.reduced_columns = undecoded(on_scanned_row, &is_decoded);
        Some((resolved, Some(Reducer::new(reduction)?)))
    }

    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let steps = self.steps.iter().flat_map(Step::expressions);
        self.conditions.iter().map(|one| &one.expression).chain(steps).chain(&self.values)
    }

    fn evaluate(
        &self,
        (key, value): (&[u8], &[u8]),
        Buffers { row, values }: &mut Buffers,
        scope: &Scope<'_>,
    ) -> SqlResult<Verdict> {
        row.resize(self.columns.sources.len(), Datum::Null);
        let has_view = !self.columns.positions.is_empty();
        let stored =
            Stored { key, value, view: if has_view { Some(RowView::new(value)?) } else { None } };
        for Condition { expression, comparison, columns } in &self.conditions {
            let known = match (comparison, &stored.view) {
                (Some(comparison), Some(view)) => comparison.holds(view, &[])?,
                _ => None,
            };
            let holds = match known {
                Some(holds) => holds,
                None => {
                    self.columns.decode(columns, &stored, row)?;
                    is_true(expression, row, scope)?
                }
            };
            if !holds {
                return Ok(Verdict::Removed);
            }
        }
        self.columns.decode(&self.reduced_columns, &stored, row)?;
        let mut projected: Option<Row> = None;
        for (number, step) in self.steps.iter().enumerate() {
            let input = projected.as_deref().unwrap_or(row);
            match step {
                Step::Filter(condition) if is_true(condition, input, scope)? => {}
                Step::Filter(_) => return Ok(Verdict::Dropped(number)),
                Step::Project(outputs) => {
                    let outputs = outputs.iter().map(|output| evaluate(output, input, scope));
                    projected = Some(outputs.collect::<SqlResult<_>>()?);
                }
            }
        }
        values.clear();
        for (number, expression) in self.values.iter().enumerate() {
            let value = evaluate(expression, projected.as_deref().unwrap_or(row), scope)?;
            values.push(match self.key_types.get(number) {
                Some(type_oid) => normalize(value, *type_oid),
                None => value,
            });
        }
        Ok(Verdict::Passed)
    }
}

/// The page that is being built.
struct Builder<'a> {
    program: &'a Resolved,
    scope: Scope<'a>,
    buffers: Buffers,
    reducer: Option<Reducer>,
    page: BytesMut,
    rows: usize,
    removed: u64,
}

impl Builder<'_> {
    /// `number` grows with each row. Returns `None` if the page must be declined.
    fn add(&mut self, number: usize, key: &[u8], value: &[u8]) -> Option<()> {
        let verdict = self.program.evaluate((key, value), &mut self.buffers, &self.scope);
        let place = || Place { number, key: key.to_vec() };
        let trimmed = || self.program.columns.trim(value);
        match (verdict, &mut self.reducer) {
            (Ok(Verdict::Removed), _) => self.removed += 1,
            (Ok(Verdict::Dropped(stage)), Some(reducer)) => reducer.absorb(stage, place),
            (Ok(Verdict::Passed), Some(reducer)) => {
                let value = || trimmed().unwrap_or_else(|| value.to_vec());
                let row = Input { place: &place, value: &value };
                reducer.add(&self.buffers.values, row, self.scope.session)?;
            }
            (Err(_), Some(reducer)) => reducer.keep(place(), value.to_vec()),
            (verdict, None) => {
                let trimmed = verdict.ok().and_then(|_| trimmed());
                Page::encode_row(key, trimmed.as_deref().unwrap_or(value), &mut self.page);
                self.rows += 1;
            }
        }
        Some(())
    }

    fn is_full(&self, bounds: &PageBounds) -> bool {
        match &self.reducer {
            Some(reducer) => reducer.size_bytes() >= REDUCED_BYTES.get(),
            None => self.rows >= bounds.rows || self.page.len() >= PAGE_BYTES.get(),
        }
    }
}

/// Runs a program on the first rows of `cursor`. The page also ends once `is_late` says so. Returns
/// `None` if this node cannot run the program.
pub fn serve(
    pushdown: &Pushdown,
    cursor: &mut dyn ScanCursor,
    bounds: PageBounds,
    is_late: &dyn Fn() -> bool,
) -> Result<Option<EvaluatedPage>, ReadError> {
    if let Some(survey) = Survey::decode(pushdown) {
        return survey.serve(pushdown, cursor, (bounds, is_late));
    }
    let resolved = Program::decode(&pushdown.program).and_then(|mut program| {
        program.reduction.take_if(|_| !pushdown.reduces);
        Resolved::new(program)
    });
    let Some((program, reducer)) = resolved else { return Ok(None) };
    let (session, caches) = (HolderSession::default(), Caches::default());
    let sets = constant_sets(program.expressions());
    let scope = Scope::detached(&session, &[], &[]).with_sets(&sets, &caches);
    let (buffers, page) = Default::default();
    let mut builder =
        Builder { program: &program, scope, buffers, reducer, page, rows: 0, removed: 0 };
    let mut is_declined = false;
    let last = read_page(pushdown, cursor, (bounds, is_late), |number, key, value| {
        is_declined = builder.add(number, key, value).is_none() || session.was_consulted();
        is_declined || builder.is_full(&bounds)
    })?;
    let Builder { reducer, mut page, removed, .. } = builder;
    is_declined |= reducer.as_ref().is_some_and(|reducer| reducer.size_bytes() > REDUCED_BYTES_MAX);
    if is_declined || reducer.is_some_and(|reducer| reducer.finish(&mut page).is_none()) {
        return Ok(None);
    }
    Ok(Some(EvaluatedPage { rows: page.freeze(), last, removed }))
}

/// Passes the rows of a page to `add`, each with a number that grows, until it says that the page is
/// full. Returns the last key examined, unless the range has ended.
pub(super) fn read_page(
    pushdown: &Pushdown,
    cursor: &mut dyn ScanCursor,
    (bounds, is_late): (PageBounds, &dyn Fn() -> bool),
    mut add: impl FnMut(usize, &[u8], &[u8]) -> bool,
) -> Result<Option<Bytes>, ReadError> {
    let skipped: HashSet<&[u8]> = pushdown.skipped.iter().map(|key| &key[..]).collect();
    let is_wanted = |key: &[u8]| {
        (bounds.slots == SlotSet::ALL || bounds.slots.contains(slot_of(key).unwrap_or(0)))
            && (skipped.is_empty() || !skipped.contains(key))
    };
    // `looked_at` also counts the rows that are newer than the snapshot.
    let (mut last, mut examined, mut looked_at, mut more) = (None, 0, 0, true);
    while more && last.is_none() {
        let visited = cursor.visit(STEP_ROWS, &mut |key, value| {
            if last.is_none() {
                examined += 1;
                let ends = is_wanted(key) && (add(examined, key, value) || is_late());
                last = (ends || examined >= bounds.examined).then(|| Bytes::copy_from_slice(key));
            }
            Ok(())
        })?;
        (more, looked_at) = (visited.more, looked_at + visited.looked_at);
        if more && last.is_none() && (looked_at >= bounds.examined || is_late()) {
            last = cursor.last_examined().map(Bytes::copy_from_slice);
        }
    }
    Ok(last)
}
