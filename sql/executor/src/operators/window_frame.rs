//! Computes the window frame of each row in a partition.

use std::cmp::Ordering;
use std::ops::Range;

use functions::invoke;
use planner::expression::{Frame, FrameBound, FrameExclusion, FrameMode, RangeOffset};
use types::{Datum, Row, SqlError, SqlResult, compare, sqlstate};

use super::paged::Paged;
use crate::context::Context;
use crate::evaluate::evaluate;

const DAY_MICROSECONDS: i64 = 86_400_000_000;

/// The rows of one window partition in sort order, with their peer groups (rows with equal ORDER BY
/// keys).
pub struct Partition {
    pub rows: Paged<Row>,
    /// The value of the first ORDER BY key for each row. It is used to find the bounds of a RANGE
    /// frame with an offset.
    pub keys: Paged<Datum>,
    /// For each row, the number of its peer group (the rows with equal ORDER BY keys).
    pub group_of: Paged<usize>,
    /// The index of the first row of each peer group, followed by the total number of rows as an
    /// end marker.
    pub starts: Paged<usize>,
    pub descending: bool,
}

impl Partition {
    fn groups(&self) -> usize {
        self.starts.count() - 1
    }

    fn group(&self, group: usize) -> SqlResult<Range<usize>> {
        Ok(*self.starts.get(group)?..*self.starts.get(group + 1)?)
    }

    /// Returns the positions of the row's peers: the rows that are equal to it under the window's
    /// ORDER BY.
    pub fn peers(&self, row: usize) -> SqlResult<Range<usize>> {
        self.group(*self.group_of.get(row)?)
    }
}

/// Computes the window frames of one window function call for the rows of one partition.
pub struct Frames<'a> {
    frame: &'a Frame,
    start: Offset,
    end: Offset,
}

enum Offset {
    None,
    Count(usize),
    Value(Datum, RangeOffset),
}

impl<'a> Frames<'a> {
    /// Evaluates the frame's start and end offsets. This is done only once, because offsets cannot
    /// refer to columns.
    pub fn new(frame: &'a Frame, context: &Context) -> SqlResult<Frames<'a>> {
        Ok(Frames {
            frame,
            start: offset_of(frame.mode, &frame.start, "starting", context)?,
            end: offset_of(frame.mode, &frame.end, "ending", context)?,
        })
    }

    pub fn excludes(&self) -> bool {
        self.frame.exclusion != FrameExclusion::NoOthers
    }

    /// The window frame of a row, before the EXCLUDE clause is applied.
    pub fn whole(
        &self,
        partition: &Partition,
        row: usize,
        context: &Context,
    ) -> SqlResult<Range<usize>> {
        let start = self.edge(partition, row, true, context)?;
        let end = self.edge(partition, row, false, context)?;
        Ok(start..end.max(start))
    }

    /// Returns the row's window frame `whole` without the rows that the EXCLUDE clause removes, as
    /// a list of ranges.
    pub fn parts(
        &self,
        partition: &Partition,
        row: usize,
        whole: &Range<usize>,
    ) -> SqlResult<Vec<Range<usize>>> {
        let group = partition.peers(row)?;
        let cuts = match self.frame.exclusion {
            FrameExclusion::NoOthers => return Ok(vec![whole.clone()]),
            FrameExclusion::CurrentRow => std::iter::once(row..row + 1).collect(),
            FrameExclusion::Group => vec![group],
            FrameExclusion::Ties => vec![group.start..row, row + 1..group.end],
        };
        let mut parts = Vec::with_capacity(3);
        let mut from = whole.start;
        for cut in cuts {
            if cut.is_empty() {
                continue;
            }
            let to = cut.start.clamp(from, whole.end.max(from));
            if from < to {
                parts.push(from..to);
            }
            from = from.max(cut.end);
        }
        if from < whole.end {
            parts.push(from..whole.end);
        }
        Ok(parts)
    }

    /// Returns the position of the frame's first row if `is_start`, and otherwise the position
    /// after its last row.
    fn edge(
        &self,
        partition: &Partition,
        row: usize,
        is_start: bool,
        context: &Context,
    ) -> SqlResult<usize> {
        let count = partition.rows.count();
        let (bound, offset) =
            if is_start { (&self.frame.start, &self.start) } else { (&self.frame.end, &self.end) };
        let group = *partition.group_of.get(row)?;
        let edge_of =
            |group: usize| partition.starts.get(group + usize::from(!is_start)).map(|edge| *edge);
        let behind = usize::from(!is_start);
        let following = matches!(bound, FrameBound::Following(..));
        Ok(match (bound, offset) {
            (FrameBound::UnboundedPreceding, _) => 0,
            (FrameBound::UnboundedFollowing, _) => count,
            (FrameBound::CurrentRow, _) => match self.frame.mode {
                FrameMode::Rows => row + behind,
                FrameMode::Range | FrameMode::Groups => edge_of(group)?,
            },
            (_, Offset::Count(offset)) => match (self.frame.mode, following) {
                (FrameMode::Rows, true) => {
                    row.saturating_add(*offset).saturating_add(behind).min(count)
                }
                (FrameMode::Rows, false) => (row + behind).saturating_sub(*offset),
                (_, true) => {
                    let target = group.saturating_add(*offset);
                    if target < partition.groups() { edge_of(target)? } else { count }
                }
                (_, false) => group.checked_sub(*offset).map_or(Ok(0), edge_of)?,
            },
            (_, Offset::Value(offset, functions)) => {
                range_edge(partition, row, is_start, following, offset, functions, context)?
            }
            (_, Offset::None) => row + behind,
        })
    }
}

fn offset_of(
    mode: FrameMode,
    bound: &FrameBound,
    word: &str,
    context: &Context,
) -> SqlResult<Offset> {
    let (expression, functions) = match bound {
        FrameBound::Preceding(expression, functions)
        | FrameBound::Following(expression, functions) => (expression, functions),
        FrameBound::UnboundedPreceding
        | FrameBound::CurrentRow
        | FrameBound::UnboundedFollowing => return Ok(Offset::None),
    };
    let value = evaluate(expression, &[], &context.scope())?;
    if value.is_null() {
        return Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            format!("frame {word} offset must not be null"),
        ));
    }
    let negative = || {
        SqlError::new(
            sqlstate::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
            format!("frame {word} offset must not be negative"),
        )
    };
    if mode == FrameMode::Range {
        let is_negative = match &value {
            Datum::Int2(value) => *value < 0,
            Datum::Int4(value) => *value < 0,
            Datum::Int8(value) => *value < 0,
            Datum::Float4(value) => *value < 0.0 || value.is_nan(),
            Datum::Float8(value) => *value < 0.0 || value.is_nan(),
            Datum::Numeric(value) => value.signum() < 0 || value.is_nan(),
            Datum::Interval(value) => {
                (i128::from(value.months) * 30 + i128::from(value.days)) * 86_400_000_000
                    + i128::from(value.microseconds)
                    < 0
            }
            _ => false,
        };
        if is_negative {
            return Err(SqlError::new(
                sqlstate::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
                "invalid preceding or following size in window function",
            ));
        }
        return Ok(match functions {
            Some(functions) => Offset::Value(value, functions.clone()),
            None => Offset::None,
        });
    }
    let count = match value {
        Datum::Int2(count) => i64::from(count),
        Datum::Int4(count) => i64::from(count),
        Datum::Int8(count) => count,
        _ => 0,
    };
    if count < 0 {
        return Err(negative());
    }
    Ok(Offset::Count(usize::try_from(count).unwrap_or(usize::MAX)))
}

/// Returns the row position at which a RANGE window frame starts or ends. That boundary lies
/// `offset` before or after the sort key of `row`.
fn range_edge(
    partition: &Partition,
    row: usize,
    is_start: bool,
    following: bool,
    offset: &Datum,
    functions: &RangeOffset,
    context: &Context,
) -> SqlResult<usize> {
    let key = &*partition.keys.get(row)?;
    let peers = partition.peers(row)?;
    if key.is_null() {
        // If the current row's ORDER BY key is NULL, this bound of its frame is the start or end of
        // its peer group, whatever the offset.
        return Ok(if is_start { peers.start } else { peers.end });
    }
    let grows = following != partition.descending;
    let function = if grows { &functions.add } else { &functions.subtract };
    let arguments = [key.clone(), offset.clone()];
    // Add the offset to a time of day without the usual wraparound at midnight, because a frame
    // must not wrap.
    let shifted = |time: i64, by: &types::Interval| {
        let by = by.microseconds.clamp(-2 * DAY_MICROSECONDS, 2 * DAY_MICROSECONDS);
        if grows { time + by } else { time - by }
    };
    let bound = match (key, offset) {
        (Datum::Time(time), Datum::Interval(by)) => Ok(Datum::Time(shifted(*time, by))),
        (Datum::TimeTz(time, zone), Datum::Interval(by)) => {
            Ok(Datum::TimeTz(shifted(*time, by), *zone))
        }
        _ => invoke(function, &arguments, &function.arguments, functions.result, context.env()),
    };
    let bound = match bound {
        Ok(bound) => Some(bound),
        // If adding the offset overflows, the frame's bound lies beyond all values.
        Err(error)
            if [sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, sqlstate::DATETIME_FIELD_OVERFLOW]
                .contains(&error.sqlstate()) =>
        {
            None
        }
        Err(error) => return Err(error),
    };
    let (keys, count) = (&partition.keys, partition.keys.count());
    let first = if keys.get(0)?.is_null() { partition.peers(0)?.end } else { 0 };
    let last =
        if keys.get(count - 1)?.is_null() { partition.peers(count - 1)?.start } else { count };
    let Some(bound) = bound else {
        return Ok(if following { last } else { first });
    };
    if is_nan(&bound) && !is_nan(key) {
        // The frame's bound was computed as infinity minus infinity, which is NaN. The offset is
        // therefore infinite, and every number lies within it. So extend this end of the frame over
        // all numeric keys, but not over NaN keys, which sort above all numbers.
        let edge = keys.partition_point(first..last, |key| is_nan(key) == partition.descending)?;
        let numbers = if partition.descending { edge..last } else { first..edge };
        return Ok(if is_start { numbers.start } else { numbers.end });
    }
    let before = |key: &Datum| {
        let order = compare_to_bound(key, &bound);
        let order = if partition.descending { order.reverse() } else { order };
        if is_start { order == Ordering::Less } else { order != Ordering::Greater }
    };
    keys.partition_point(first..last, before)
}

/// Compares an ORDER BY key with a bound of a RANGE frame. The bound can have a wider type than the
/// key, because `date ± interval` is a timestamp.
fn compare_to_bound(key: &Datum, bound: &Datum) -> Ordering {
    match (key, bound) {
        (Datum::Date(days), Datum::Timestamp(bound) | Datum::TimestampTz(bound)) => {
            let key = match *days {
                i32::MIN => i64::MIN,
                i32::MAX => i64::MAX,
                days => i64::from(days).saturating_mul(DAY_MICROSECONDS),
            };
            key.cmp(bound)
        }
        (Datum::Float4(key), Datum::Float8(bound)) => {
            compare::compare_float8(f64::from(*key), *bound)
        }
        _ => compare::compare(key, bound),
    }
}

fn is_nan(value: &Datum) -> bool {
    match value {
        Datum::Float4(value) => value.is_nan(),
        Datum::Float8(value) => value.is_nan(),
        Datum::Numeric(value) => value.is_nan(),
        _ => false,
    }
}
