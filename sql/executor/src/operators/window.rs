//! Window functions. Normally each partition is read completely, and then every call is computed
//! for each row. If few result rows are expected, and each call reads only a bounded number of rows
//! past the current one, the calls are instead computed over growing prefixes of the partition.
//!
//! An aggregate over a frame with a fixed start accumulates incrementally. For a moving start, rows
//! are removed from the accumulator if it supports that; otherwise each frame is recomputed. Data
//! above the memory budget is spilled.

use std::ops::Range;

use functions::FunctionBody;
use functions::definition::{Accumulator, AggregateDef};
use planner::expression::{Expr, SortKey, WindowCall};
use planner::lookahead::{Lookahead, lookahead};
use planner::plan::Plan;
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use super::paged::{Drain, Paged, PagedBuilder};
use super::window_frame::{Frames, Partition};
use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::{evaluate, holds};
use crate::inspect::expression_type;
use crate::keys::{HashKey, SortOrder, key_of, normalize};
use crate::node::{BATCH_ROWS, Input};
use crate::pace::Pace;

pub struct WindowState {
    input: Input,
    ahead: Option<(HashKey, Row)>,
    /// The rows of one window partition that are ready to be returned, and each window function's
    /// results for these rows.
    ready: Option<(Drain<Row>, Vec<Drain<Datum>>)>,
    done: bool,
    /// Set if the window functions are computed over growing prefixes of a partition, so that
    /// results can be returned before the whole partition has been read. The first value says how
    /// far past the current row the functions read. The second is the length of the next prefix.
    early: Option<(Lookahead, usize)>,
    prefix: Option<PartitionPrefix>,
    /// The number of rows returned, if they are only numbered, one at a time.
    numbered: Option<usize>,
    has_begun: bool,
}

/// The beginning of a window partition: the rows that have been read so far, while more may follow.
struct PartitionPrefix {
    key: HashKey,
    rows: Paged<Row>,
    yielded: usize,
}

/// When window functions are computed over growing prefixes of a partition, the prefix length is
/// multiplied by this factor at each step.
const GROWTH: usize = 8;

impl WindowState {
    pub fn new(input: &Plan) -> WindowState {
        WindowState {
            input: Input::new(input),
            ahead: None,
            ready: None,
            done: false,
            early: None,
            prefix: None,
            numbered: None,
            has_begun: false,
        }
    }

    pub fn expect_rows(&mut self, input: &Plan, calls: &[WindowCall], rows: usize) {
        self.early = lookahead(calls)
            .map(|ahead| (ahead, rows.saturating_add(ahead.rows).saturating_add(1)));
        self.input.node.expect_rows(input, self.early.map_or(rows, |(_, length)| length));
    }

    pub fn next(
        &mut self,
        input: &Plan,
        partition_by: &[Expr],
        order_by: &[SortKey],
        calls: &[WindowCall],
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        // A locking clause skips the rows that are changed before they are read. PostgreSQL reads all
        // rows to sort them for a window, and none ahead for `row_number() OVER ()`.
        if !std::mem::replace(&mut self.has_begun, true) && context.pace() == Pace::SingleRows {
            if !order_by.is_empty() {
                self.early = None;
            } else if partition_by.is_empty() && calls.iter().all(is_row_number) {
                self.numbered = Some(0);
            }
        }
        if let Some(count) = &mut self.numbered {
            let Some(mut row) = self.input.next_row(input, context)? else { return Ok(None) };
            *count += 1;
            row.resize(row.len() + calls.len(), int8(*count));
            return Ok(Some(Batch::from_iter(vec![row])));
        }
        loop {
            let batch = self.next_ready()?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            self.ready = None;
            if self.done {
                return Ok(None);
            }
            let yielded = self.prefix.as_ref().map_or(0, |prefix| prefix.yielded);
            let Some((key, rows)) = self.read_partition(input, partition_by, context)? else {
                return Ok(None);
            };
            let partition = find_peer_groups(rows, order_by, context)?;
            let results = calls.iter().map(|call| compute(call, &partition, context));
            let results: Vec<Paged<Datum>> = results.collect::<SqlResult<_>>()?;
            let count = partition.rows.count();
            let is_whole = self.done || self.ahead.is_some();
            if is_whole && yielded == 0 {
                let results = results.into_iter().map(Paged::drain).collect();
                self.ready = Some((partition.rows.drain(), results));
                continue;
            }
            let mut end = count;
            if let Some((ahead, length)) = self.early.as_mut().filter(|_| !is_whole) {
                *length = length.saturating_mul(GROWTH);
                end = count.saturating_sub(ahead.rows);
                if ahead.has_peers {
                    end = end.min(partition.peers(count - 1)?.start);
                }
            }
            let rows = Paged::from_fn(end.saturating_sub(yielded), context, |number| {
                let mut row = Row::clone(&*partition.rows.get(yielded + number)?);
                for result in &results {
                    row.push(Datum::clone(&*result.get(yielded + number)?));
                }
                Ok(row)
            })?;
            self.ready = Some((rows.drain(), Vec::new()));
            let yielded = end.max(yielded);
            self.prefix =
                (!is_whole).then_some(PartitionPrefix { key, rows: partition.rows, yielded });
        }
    }

    fn next_ready(&mut self) -> SqlResult<Batch> {
        let mut batch = Batch::new();
        let Some((rows, results)) = &mut self.ready else { return Ok(batch) };
        while batch.has_room(BATCH_ROWS.get())
            && let Some(mut row) = rows.take()?
        {
            for result in results.iter_mut() {
                row.push(result.take()?.unwrap_or_default());
            }
            batch.push(row);
        }
        Ok(batch)
    }

    fn read_partition(
        &mut self,
        input: &Plan,
        partition_by: &[Expr],
        context: &Context,
    ) -> SqlResult<Option<(HashKey, Paged<Row>)>> {
        let scope = context.scope();
        let (mut rows, mut current) = (PagedBuilder::new(context), None);
        if let Some(prefix) = self.prefix.take() {
            let mut earlier = prefix.rows.drain();
            while let Some(row) = earlier.take()? {
                rows.push(row, context)?;
            }
            current = Some(prefix.key);
        }
        if let Some((key, row)) = self.ahead.take() {
            rows.push(row, context)?;
            current = Some(key);
        }
        while self.early.is_none_or(|(_, length)| rows.count() < length) {
            let Some(row) = self.input.next_row(input, context)? else {
                self.done = true;
                break;
            };
            let key = key_of(partition_by, &row, &scope)?;
            if current.as_ref().is_some_and(|current| *current != key) {
                self.ahead = Some((key, row));
                break;
            }
            current.get_or_insert(key);
            rows.push(row, context)?;
        }
        current.map(|key| Ok((key, rows.finish()?))).transpose()
    }
}

/// Divides the rows of a window partition into peer groups, which are the rows with equal ORDER BY
/// keys.
fn find_peer_groups(
    rows: Paged<Row>,
    order_by: &[SortKey],
    context: &Context,
) -> SqlResult<Partition> {
    let scope = context.scope();
    let order = SortOrder::over_keys(order_by);
    let mut keys = PagedBuilder::new(context);
    let (mut group_of, mut starts) = (PagedBuilder::new(context), PagedBuilder::new(context));
    let mut last: Option<Row> = None;
    for number in 0..rows.count() {
        let (row, mut values) = (rows.get(number)?, Vec::with_capacity(order_by.len()));
        for key in order_by {
            let value = evaluate(&key.expression, &row, &scope)?;
            values.push(normalize(value, expression_type(&key.expression).oid));
        }
        keys.push(values.first().cloned().unwrap_or_default(), context)?;
        if last.as_ref().is_none_or(|last| order.compare(last, &values).is_ne()) {
            starts.push(number, context)?;
        }
        group_of.push(starts.count() - 1, context)?;
        last = Some(values);
    }
    starts.push(rows.count(), context)?;
    let descending = order_by.first().is_some_and(|key| key.descending);
    let (keys, group_of, starts) = (keys.finish()?, group_of.finish()?, starts.finish()?);
    Ok(Partition { rows, keys, group_of, starts, descending })
}

/// Computes one window function call for each row of the partition.
fn compute(call: &WindowCall, partition: &Partition, context: &Context) -> SqlResult<Paged<Datum>> {
    if let FunctionBody::Aggregate(definition) = call.function.body {
        return aggregate(call, definition, partition, context);
    }
    let count = partition.rows.count();
    let each = |value: &dyn Fn(usize) -> SqlResult<Datum>| Paged::from_fn(count, context, value);
    match &*call.function.name {
        "row_number" => each(&|row| Ok(int8(row + 1))),
        "rank" => each(&|row| Ok(int8(partition.peers(row)?.start + 1))),
        "dense_rank" => each(&|row| Ok(int8(*partition.group_of.get(row)? + 1))),
        "percent_rank" => each(&|row| {
            let before = partition.peers(row)?.start as f64;
            Ok(Datum::Float8(if count > 1 { before / (count - 1) as f64 } else { 0.0 }))
        }),
        "cume_dist" => {
            each(&|row| Ok(Datum::Float8(partition.peers(row)?.end as f64 / count as f64)))
        }
        "ntile" => ntile(call, partition, context),
        "lag" => shift(call, partition, false, context),
        "lead" => shift(call, partition, true, context),
        "first_value" | "last_value" | "nth_value" => pick(call, partition, context),
        name => Err(internal(&format!("window function {name} is not known"))),
    }
}

fn is_row_number(call: &WindowCall) -> bool {
    !matches!(call.function.body, FunctionBody::Aggregate(_))
        && &*call.function.name == "row_number"
}

fn int8(value: usize) -> Datum {
    Datum::Int8(i64::try_from(value).unwrap_or(i64::MAX))
}

fn integer(value: &Datum) -> Option<i64> {
    match *value {
        Datum::Int2(value) => Some(i64::from(value)),
        Datum::Int4(value) => Some(i64::from(value)),
        Datum::Int8(value) => Some(value),
        _ => None,
    }
}

fn argument(call: &WindowCall, number: usize, row: &Row, context: &Context) -> SqlResult<Datum> {
    match call.arguments.get(number) {
        Some(expression) => evaluate(expression, row, &context.scope()),
        None => Ok(Datum::Null),
    }
}

/// Evaluates the first argument of a window function call for each row of the partition.
fn first_arguments(
    call: &WindowCall,
    partition: &Partition,
    context: &Context,
) -> SqlResult<Paged<Datum>> {
    let rows = &partition.rows;
    Paged::from_fn(rows.count(), context, |row| argument(call, 0, &*rows.get(row)?, context))
}

fn ntile(call: &WindowCall, partition: &Partition, context: &Context) -> SqlResult<Paged<Datum>> {
    let count = partition.rows.count();
    let buckets = argument(call, 0, &*partition.rows.get(0)?, context)?;
    let Some(buckets) = integer(&buckets) else {
        return Paged::from_fn(count, context, |_| Ok(Datum::Null));
    };
    if buckets <= 0 {
        return Err(SqlError::new(
            sqlstate::INVALID_ARGUMENT_FOR_NTILE_FUNCTION,
            "argument of ntile must be greater than zero",
        ));
    }
    let buckets = usize::try_from(buckets).unwrap_or(usize::MAX);
    let (size, larger) = (count / buckets, count % buckets);
    let edge = larger * (size + 1);
    Paged::from_fn(count, context, |row| {
        let bucket =
            if row < edge { row / (size + 1) } else { larger + (row - edge) / size.max(1) };
        Ok(Datum::Int4(i32::try_from(bucket + 1).unwrap_or(i32::MAX)))
    })
}

/// Computes `lead` (if `forward`) or `lag` for each row of the partition.
fn shift(
    call: &WindowCall,
    partition: &Partition,
    forward: bool,
    context: &Context,
) -> SqlResult<Paged<Datum>> {
    let values = first_arguments(call, partition, context)?;
    Paged::from_fn(values.count(), context, |number| {
        let argument = |position| argument(call, position, &*partition.rows.get(number)?, context);
        let offset = if call.arguments.len() > 1 { integer(&argument(1)?) } else { Some(1) };
        let Some(offset) = offset else { return Ok(Datum::Null) };
        let offset = if forward { offset } else { offset.saturating_neg() };
        let place = if call.ignore_nulls && offset != 0 {
            skip_nulls(&values, number, offset)?
        } else {
            isize::try_from(offset).ok().and_then(|offset| number.checked_add_signed(offset))
        };
        match place.filter(|place| *place < values.count()) {
            Some(place) => Ok(values.get(place)?.clone()),
            None if call.arguments.len() > 2 => argument(2),
            None => Ok(Datum::Null),
        }
    })
}

/// Returns the position of the `offset`th non-NULL value after `from`, or before it if `offset` is
/// negative.
fn skip_nulls(values: &Paged<Datum>, from: usize, offset: i64) -> SqlResult<Option<usize>> {
    let skipped = usize::try_from(offset.unsigned_abs() - 1).unwrap_or(usize::MAX);
    match offset > 0 {
        true => nth_not_null(values, from + 1..values.count(), skipped),
        false => nth_not_null(values, (0..from).rev(), skipped),
    }
}

fn nth_not_null(
    values: &Paged<Datum>,
    places: impl Iterator<Item = usize>,
    mut skipped: usize,
) -> SqlResult<Option<usize>> {
    for place in places {
        if !values.get(place)?.is_null() {
            let Some(left) = skipped.checked_sub(1) else { return Ok(Some(place)) };
            skipped = left;
        }
    }
    Ok(None)
}

/// Computes `first_value`, `last_value` or `nth_value` for each row of the partition.
fn pick(call: &WindowCall, partition: &Partition, context: &Context) -> SqlResult<Paged<Datum>> {
    let frames = Frames::new(&call.frame, context)?;
    let values = first_arguments(call, partition, context)?;
    let nth = |places: &mut dyn Iterator<Item = usize>, skipped| match call.ignore_nulls {
        true => nth_not_null(&values, places, skipped),
        false => Ok(places.nth(skipped)),
    };
    Paged::from_fn(values.count(), context, |number| {
        context.check_interrupts()?;
        let whole = frames.whole(partition, number, context)?;
        let mut places = frames.parts(partition, number, &whole)?.into_iter().flatten();
        let place = match &*call.function.name {
            "first_value" => nth(&mut places, 0)?,
            "last_value" => nth(&mut places.rev(), 0)?,
            _ => match integer(&argument(call, 1, &*partition.rows.get(number)?, context)?) {
                None => None,
                Some(..=0) => {
                    return Err(SqlError::new(
                        sqlstate::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION,
                        "argument of nth_value must be greater than zero",
                    ));
                }
                Some(wanted) => {
                    nth(&mut places, usize::try_from(wanted - 1).unwrap_or(usize::MAX))?
                }
            },
        };
        place.map_or(Ok(Datum::Null), |place| Ok(values.get(place)?.clone()))
    })
}

/// Evaluates a window aggregate's arguments for each row of the partition. The entry is `None` for
/// a row that the aggregate skips.
fn aggregate_inputs(
    call: &WindowCall,
    definition: &AggregateDef,
    partition: &Partition,
    context: &Context,
) -> SqlResult<Paged<Option<Row>>> {
    let scope = context.scope();
    Paged::from_fn(partition.rows.count(), context, |number| {
        let row = partition.rows.get(number)?;
        if !holds(call.filter.as_ref(), &row, &scope)? {
            return Ok(None);
        }
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for expression in &call.arguments {
            arguments.push(evaluate(expression, &row, &scope)?);
        }
        let skipped = definition.skips_null && arguments.iter().any(Datum::is_null);
        Ok((!skipped).then_some(arguments))
    })
}

/// The state of an aggregate used as a window function, updated incrementally as the frame moves.
struct MovingAggregate<'a> {
    call: &'a WindowCall,
    definition: &'static AggregateDef,
    inputs: Paged<Option<Row>>,
    accumulator: Box<dyn Accumulator>,
    held: Range<usize>,
}

impl MovingAggregate<'_> {
    fn restart(&mut self, at: usize) {
        self.accumulator =
            self.call.function.accumulator(self.definition, &self.call.argument_types);
        self.held = at..at;
    }

    fn add(&mut self, range: Range<usize>, context: &Context) -> SqlResult<()> {
        for (count, place) in range.enumerate() {
            if count % 4096 == 4095 {
                context.check_interrupts()?;
            }
            if let Some(arguments) = &*self.inputs.get(place)? {
                self.accumulator.add(context.env(), arguments)?;
            }
        }
        Ok(())
    }

    /// Updates the accumulator to cover `frame`, incrementally if the frame has only moved forward.
    fn move_to(&mut self, frame: &Range<usize>, context: &Context) -> SqlResult<()> {
        let disjoint = frame.start >= self.held.end;
        if frame.start < self.held.start || frame.end < self.held.end || disjoint {
            self.restart(frame.start);
        }
        while self.held.start < frame.start {
            let place = self.held.start;
            let removed = match &*self.inputs.get(place)? {
                None => true,
                Some(arguments) => self.accumulator.remove(context.env(), arguments)?,
            };
            if !removed {
                self.restart(frame.start);
                break;
            }
            self.held.start += 1;
        }
        self.add(self.held.end.max(frame.start)..frame.end, context)?;
        self.held = frame.clone();
        Ok(())
    }
}

fn aggregate(
    call: &WindowCall,
    definition: &'static AggregateDef,
    partition: &Partition,
    context: &Context,
) -> SqlResult<Paged<Datum>> {
    let frames = Frames::new(&call.frame, context)?;
    let mut moving = MovingAggregate {
        call,
        definition,
        inputs: aggregate_inputs(call, definition, partition, context)?,
        accumulator: call.function.accumulator(definition, &call.argument_types),
        held: 0..0,
    };
    let mut last: Option<(Range<usize>, Datum)> = None;
    Paged::from_fn(partition.rows.count(), context, |number| {
        context.check_interrupts()?;
        let whole = frames.whole(partition, number, context)?;
        if frames.excludes() {
            moving.restart(0);
            for part in frames.parts(partition, number, &whole)? {
                moving.add(part, context)?;
            }
            return moving.accumulator.result(context.env());
        }
        // Reuse the previous result if the frame is unchanged, as it often is for rows with equal
        // ORDER BY keys.
        if let Some((_, value)) = last.as_ref().filter(|(frame, _)| *frame == whole) {
            return Ok(value.clone());
        }
        moving.move_to(&whole, context)?;
        let value = moving.accumulator.result(context.env())?;
        last = Some((whole, value.clone()));
        Ok(value)
    })
}
