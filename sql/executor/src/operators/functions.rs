//! Set-returning functions, in FROM and in select lists.

use functions::{FunctionBody, invoke};
use planner::plan::{Plan, ProjectSetItem, SetCall};
use types::{Datum, Row, SqlResult, oid};

use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::evaluate;
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Input};
use crate::operators::recursive::BufferScanState;
use crate::pace::Pace;
use crate::spill::{BufferCursor, RowBuffer};

/// Calls the function and passes each result row to `take`, until `take` returns `false`.
fn call(
    set: &SetCall,
    row: &[Datum],
    context: &Context,
    take: &mut dyn FnMut(Row) -> SqlResult<bool>,
) -> SqlResult<()> {
    let scope = context.scope();
    let mut arguments = Vec::with_capacity(set.arguments.len());
    for argument in &set.arguments {
        arguments.push(evaluate(argument, row, &scope)?);
    }
    let is_set = planner::bind::calls::is_table_function(&set.function.body);
    if is_set && set.function.strict && arguments.iter().any(Datum::is_null) {
        return Ok(());
    }
    match set.function.body {
        FunctionBody::Set(body) => {
            let mut count = 0usize;
            body(context.env(), &arguments, &mut |row| {
                limits::check();
                count += 1;
                if count.is_multiple_of(1024) {
                    context.check_interrupts()?;
                }
                take(row)
            })
        }
        FunctionBody::CatalogSet => {
            for row in context.env().catalog_set_function(&set.function.name, &arguments)? {
                if !take(row)? {
                    break;
                }
            }
            Ok(())
        }
        FunctionBody::Routine { collation, .. }
            if !set.function.strict || !arguments.iter().any(Datum::is_null) =>
        {
            let columns: Vec<types::SqlType> = set.columns.clone();
            let call = functions::RoutineCall {
                routine: set.function.oid,
                arguments: &arguments,
                argument_types: &set.argument_types,
                collation,
                result: set.function.result,
                columns: &columns,
            };
            for row in context.env().call_routine(&call)? {
                if !take(row)? {
                    break;
                }
            }
            Ok(())
        }
        _ => {
            let result = set.columns.first().map_or(set.function.result, |column| column.oid);
            let value =
                invoke(&set.function, &arguments, &set.argument_types, result, context.env())?;
            let row = match value {
                Datum::Record(fields)
                    if set.columns.len() > 1
                        || set.function.gives_row()
                        || set.function.result == oid::RECORD =>
                {
                    fields.iter().map(|(_, value)| value.clone()).collect()
                }
                value => vec![value],
            };
            take(row).map(|_| ())
        }
    }
}

#[derive(Default)]
pub struct FunctionScanState {
    /// Set if the only function is an integer `generate_series`, whose rows need no buffer.
    series: Option<Series>,
    /// Set if the function reads a WITH query: its id, and the reader's position.
    query: Option<(usize, BufferScanState)>,
    results: Option<Vec<(RowBuffer, BufferCursor)>>,
    ordinal: i64,
}

impl FunctionScanState {
    /// The number of rows that are still to come, or 0 before the first batch.
    pub fn rows_left(&self) -> usize {
        let left = match &self.series {
            Some(Series { next, stop, step, .. }) => (stop - next + step) / step,
            None => {
                let lengths = self.results.iter().flatten().map(|(buffer, _)| buffer.rows());
                i128::from(lengths.max().unwrap_or(0)) - i128::from(self.ordinal)
            }
        };
        usize::try_from(left).unwrap_or(0)
    }

    pub fn next(
        &mut self,
        functions: &[SetCall],
        ordinality: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if let ([only], None) = (functions, &self.query)
            && planner::intrinsics::reads_rows(only)
        {
            let handle = evaluate(&only.arguments[0], &[], &context.scope())?;
            self.query = Some((crate::ctes::id_of(&handle)?, BufferScanState::default()));
        }
        if let Some((id, reader)) = &mut self.query {
            return reader.next_cte(*id, context);
        }
        if self.results.is_none()
            && self.series.is_none()
            && let [only] = functions
        {
            self.series = Series::of(only, &[], context)?;
        }
        if let Some(series) = &mut self.series {
            context.check_interrupts()?;
            let mut batch = Batch::new();
            for value in series.take(BATCH_ROWS.get()) {
                self.ordinal += 1;
                let ordinal = ordinality.then_some(Datum::Int8(self.ordinal));
                batch.push_pair(&[value], ordinal.as_slice());
            }
            return Ok(if batch.is_empty() { None } else { Some(batch) });
        }
        if self.results.is_none() {
            let mut results = Vec::with_capacity(functions.len());
            for function in functions {
                let mut buffer = RowBuffer::new(context);
                let width = function.columns.len();
                call(function, &[], context, &mut |mut row| {
                    row.resize(width, Datum::Null);
                    buffer.push(context, row).map(|()| true)
                })?;
                buffer.finish()?;
                results.push((buffer, BufferCursor::default()));
            }
            self.results = Some(results);
        }
        let Some(results) = &mut self.results else {
            return Ok(None);
        };
        let mut parts = Vec::with_capacity(results.len());
        for (buffer, cursor) in results.iter_mut() {
            let mut rows = Vec::new();
            // Keep reading until the batch is full. One read may return fewer rows than requested,
            // because it stops at the boundary between the buffer's in-memory rows and its spilled
            // rows.
            while rows.len() < BATCH_ROWS.get() {
                match buffer.read(cursor, BATCH_ROWS.get() - rows.len())? {
                    Some(more) => rows.extend(more),
                    None => break,
                }
            }
            parts.push(rows.into_iter());
        }
        let count = parts.iter().map(std::vec::IntoIter::len).max().unwrap_or(0);
        let (mut batch, mut row) = (Batch::new(), Row::new());
        for _ in 0..count {
            for (part, function) in parts.iter_mut().zip(functions) {
                match part.next() {
                    Some(values) => row.extend(values),
                    None => row.resize(row.len() + function.columns.len(), Datum::Null),
                }
            }
            self.ordinal += 1;
            if ordinality {
                row.push(Datum::Int8(self.ordinal));
            }
            batch.push_drained(&mut row);
        }
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }
}

/// `generate_series` over integers, computed lazily.
struct Series {
    next: i128,
    stop: i128,
    step: i128,
    wide: bool,
}

impl Series {
    /// Returns a lazy series if the call is `generate_series` over integers, and otherwise `None`.
    /// A step of zero also gives `None`, so that the ordinary function runs and raises its error.
    fn of(set: &SetCall, row: &[Datum], context: &Context) -> SqlResult<Option<Series>> {
        let is_builtin =
            set.function.oid < oid::FIRST_USER_OID && set.function.name == "generate_series";
        if !is_builtin || !matches!(*set.function.arguments, [oid::INT4 | oid::INT8, ..]) {
            return Ok(None);
        }
        let scope = context.scope();
        let mut numbers = [0, 0, 1];
        let mut wide = false;
        for (position, argument) in set.arguments.iter().enumerate() {
            numbers[position] = match evaluate(argument, row, &scope)? {
                Datum::Int4(number) => i128::from(number),
                Datum::Int8(number) => {
                    wide = true;
                    i128::from(number)
                }
                _ => return Ok(None),
            };
        }
        let [next, stop, step] = numbers;
        Ok((step != 0).then_some(Series { next, stop, step, wide }))
    }
}

impl Iterator for Series {
    type Item = Datum;

    fn next(&mut self) -> Option<Datum> {
        let past = if self.step > 0 { self.next > self.stop } else { self.next < self.stop };
        if past {
            return None;
        }
        let value = self.next;
        self.next += self.step;
        Some(match self.wide {
            true => Datum::Int8(i64::try_from(value).ok()?),
            false => Datum::Int4(i32::try_from(value).ok()?),
        })
    }
}

pub struct ProjectSetState {
    input: Input,
    current: Option<Expansion>,
    yielded: usize,
}

/// The rows that the set-returning functions of a select list have yet to produce for one input
/// row.
struct Expansion {
    row: Row,
    columns: Vec<Column>,
    _reservation: Reservation,
}

enum Column {
    Plain,
    Set(std::vec::IntoIter<Datum>),
    Series(Series),
    Chunked(ChunkedSeries),
}

/// `generate_series` over timestamps or numerics. Such a series may be endless, so it is produced
/// in chunks: the function is called again for each chunk, starting at the next value.
struct ChunkedSeries {
    body: functions::definition::SetFn,
    /// The arguments of the `generate_series` call that produces the next chunk; `None` after the
    /// last chunk.
    arguments: Option<Row>,
    chunk: std::vec::IntoIter<Datum>,
}

impl ChunkedSeries {
    fn next(&mut self, context: &Context) -> SqlResult<Option<Datum>> {
        if self.chunk.len() == 0
            && let Some(mut arguments) = self.arguments.take()
        {
            let mut values = Vec::new();
            (self.body)(context.env(), &arguments, &mut |row| {
                values.extend(row);
                Ok(values.len() <= BATCH_ROWS.get())
            })?;
            if values.len() > BATCH_ROWS.get() {
                arguments[0] = values.remove(BATCH_ROWS.get());
                self.arguments = Some(arguments);
            }
            self.chunk = values.into_iter();
        }
        Ok(self.chunk.next())
    }
}

impl ProjectSetState {
    pub fn new(input: &Plan) -> ProjectSetState {
        ProjectSetState { input: Input::new(input), current: None, yielded: 0 }
    }

    pub fn next(
        &mut self,
        input: &Plan,
        items: &[ProjectSetItem],
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let (mut output, pace) = (Batch::new(), context.pace());
        let is_deferred = |item: &ProjectSetItem| match item {
            ProjectSetItem::Plain(value) => pace.defers(value),
            ProjectSetItem::Set(_) => false,
        };
        let size = if items.iter().any(is_deferred) { 1 } else { BATCH_ROWS.get() };
        while output.has_room(size) {
            let Some(current) = &mut self.current else {
                if !output.is_empty() && (pace != Pace::Batches || items.iter().any(has_effects)) {
                    break;
                }
                let Some(row) = self.input.next_row(input, context)? else {
                    break;
                };
                self.current = Some(expand(items, row, context)?);
                continue;
            };
            self.yielded += 1;
            if self.yielded.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            match current.next(items, context)? {
                Some(row) => output.push(row),
                None => self.current = None,
            }
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }
}

impl Expansion {
    /// Returns the next row, with the next value of each set-returning function. The function with
    /// the most values determines the number of rows, and the others are padded with NULL.
    fn next(&mut self, items: &[ProjectSetItem], context: &Context) -> SqlResult<Option<Row>> {
        let mut values = vec![Datum::Null; items.len()];
        let mut any = false;
        for (value, column) in values.iter_mut().zip(&mut self.columns) {
            let next = match column {
                Column::Plain => None,
                Column::Set(set) => set.next(),
                Column::Series(series) => series.next(),
                Column::Chunked(series) => series.next(context)?,
            };
            if let Some(next) = next {
                any = true;
                *value = next;
            }
        }
        if !any {
            return Ok(None);
        }
        let scope = context.scope();
        for (value, item) in values.iter_mut().zip(items) {
            if let ProjectSetItem::Plain(expression) = item {
                *value = evaluate(expression, &self.row, &scope)?;
            }
        }
        Ok(Some(values))
    }
}

/// Starts the set-returning functions of a select list for one input row.
fn expand(items: &[ProjectSetItem], row: Row, context: &Context) -> SqlResult<Expansion> {
    let mut reservation = Reservation::new(context.memory());
    let mut columns = Vec::with_capacity(items.len());
    for item in items {
        let ProjectSetItem::Set(set) = item else {
            columns.push(Column::Plain);
            continue;
        };
        if let Some(series) = Series::of(set, &row, context)? {
            columns.push(Column::Series(series));
            continue;
        }
        if let ("generate_series", FunctionBody::Set(body)) =
            (&*set.function.name, set.function.body)
        {
            let arguments =
                set.arguments.iter().map(|value| evaluate(value, &row, &context.scope()));
            let arguments = Some(arguments.collect::<SqlResult<Row>>()?)
                .filter(|all| !all.iter().any(Datum::is_null));
            columns.push(Column::Chunked(ChunkedSeries {
                body,
                arguments,
                chunk: Vec::new().into_iter(),
            }));
            continue;
        }
        let mut values = Vec::new();
        call(set, &row, context, &mut |row| {
            reservation.require(row_bytes(&row))?;
            values.push(one_value(set, row));
            Ok(true)
        })?;
        columns.push(Column::Set(values.into_iter()));
    }
    Ok(Expansion { row, columns, _reservation: reservation })
}

/// Converts a function's result row to one value: a record if it has several columns.
fn one_value(set: &SetCall, row: Row) -> Datum {
    if set.columns.len() <= 1 && !set.function.gives_row() {
        return row.into_iter().next().unwrap_or_default();
    }
    let type_of =
        |position: usize| set.columns.get(position).map_or(oid::TEXT, |column| column.oid);
    Datum::Record(
        row.into_iter().enumerate().map(|(position, value)| (type_of(position), value)).collect(),
    )
}

fn has_effects(item: &ProjectSetItem) -> bool {
    matches!(item, ProjectSetItem::Set(set) if set.function.volatility == functions::Volatility::Volatile)
}
