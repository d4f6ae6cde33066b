//! Converts conditions on index columns to key ranges.
//!
//! If the IN lists on the columns of one index have many combinations, the scan first finds those
//! that the index holds, by seeking from one item to the next. Searching by the first list and
//! filtering by the others would read every entry of a frequent first value.

use bytes::Bytes;
use encoding::key;
use limits::Checked;
use planner::plan::{Bound, EqualTo, IndexRange, Scan};
use protocol::key::{PREFIX_BYTES, prefix, prefix_end};
use protocol::storage::{Direction, ExpectedRead};
use protocol::threshold::Threshold;
use smallvec::SmallVec;
use types::{Array, Datum, SqlResult};

use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::evaluate::{Scope, evaluate, evaluate_borrowed};
use crate::rows::{IndexCodec, KeyEncoder, RowCodec};

/// The maximum number of distinct values of the leading index column that a skip scan enumerates.
/// If there are more, the scan reads all index entries instead.
const SKIPPED_VALUES_MAX: Threshold = Threshold::new(4096, 1..=4);

/// Several IN lists on one index give a range for each combination of their items. Only the
/// combinations that the index holds are formed if there would be more than `COMBINATIONS_MAX`, and
/// more than `COMBINATIONS_PER_ITEM` for each item of the lists.
const COMBINATIONS_MAX: Threshold = Threshold::new(4096, 1..=8);
const COMBINATIONS_PER_ITEM: Threshold = Threshold::new(8, 1..=1);
/// The search for those combinations reads this many entries before it seeks again.
const ENTRIES_PER_SEEK: Threshold = Threshold::new(32, 1..=4);

/// One key or a range of keys for a scan to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// A single complete key.
    Point(Bytes),
    /// `start` inclusive, `end` exclusive.
    Range { start: Bytes, end: Bytes },
}

impl KeyRange {
    pub(crate) fn first_read(&self, direction: Direction) -> ExpectedRead {
        match self.clone() {
            KeyRange::Point(key) => ExpectedRead::of_key(key),
            KeyRange::Range { start, end } => ExpectedRead::of_range((start, end), direction),
        }
    }

    fn start(&self) -> &Bytes {
        match self {
            KeyRange::Point(key) | KeyRange::Range { start: key, .. } => key,
        }
    }
}

/// The key range of all entries of the index with this id. For the primary index, these are the
/// table's rows.
pub fn whole(codec: &RowCodec, number: u16) -> KeyRange {
    let start = prefix(codec.relation().table_id, number);
    KeyRange::Range { start: Bytes::copy_from_slice(&start), end: after(&start) }
}

/// Returns the first key after all keys that start with `prefix`. Such a key always exists if
/// `prefix` begins with a table prefix.
fn after(prefix: &[u8]) -> Bytes {
    prefix_end(prefix).map_or_else(|| Bytes::from_static(&[0xFF; 32]), Bytes::from)
}

/// The range of the keys that start with `prefix`. Both of its ends share the vector's buffer.
fn starting_with(mut prefix: Vec<u8>) -> KeyRange {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return KeyRange::Range { end: after(&prefix), start: prefix.into() };
    };
    let length = prefix.len();
    prefix.extend_from_within(..=last);
    prefix[length + last] += 1;
    let mut start = Bytes::from(prefix);
    KeyRange::Range { end: start.split_off(length), start }
}

/// Returns the disjoint ranges of a scan, in scan order.
pub fn scan_ranges(
    scan: &Scan,
    codec: &RowCodec,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Vec<KeyRange>> {
    let index = match scan.index {
        Some(position) => Some(codec.index(position)?),
        None => codec.primary(),
    };
    let number = index.map_or(protocol::key::PRIMARY_INDEX, |index| index.number);
    if scan.ranges.is_empty() {
        return Ok(vec![whole(codec, number)]);
    }
    if let [IndexRange { row: Some(key), .. }] = scan.ranges.as_slice() {
        let value = evaluate(key, row, scope)?;
        let keys = match &value {
            Datum::Array(array) => array.elements.as_slice(),
            single => std::slice::from_ref(single),
        };
        let points = keys.iter().filter_map(|key| match key {
            Datum::Bytea(key) if key.starts_with(&codec.row_prefix()) => {
                Some(KeyRange::Point(Bytes::copy_from_slice(key)))
            }
            // Skip a requested row key if it is NULL, or if it belongs to another table or
            // partition.
            _ => None,
        });
        return Ok(disjoint(points.collect()));
    }
    let index = index.ok_or_else(|| internal("range scan on a table without a primary key"))?;
    let mut ranges = index_ranges(&scan.ranges, codec, index, row, scope)?;
    if scan.direction == Direction::Descending {
        ranges.reverse();
    }
    Ok(ranges)
}

/// Returns the sorted key ranges of `index` that satisfy at least one of `conditions`.
pub fn index_ranges(
    conditions: &[IndexRange],
    codec: &RowCodec,
    index: &IndexCodec,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Vec<KeyRange>> {
    let mut ranges = Vec::with_capacity(conditions.len());
    for range in conditions {
        index_range(range, codec, index, row, scope, &mut ranges)?;
    }
    Ok(if ranges.len() > 1 { disjoint(ranges) } else { ranges })
}

/// Supports a skip scan, in which the query has no condition on a leading index column. Extends
/// each key prefix with every distinct value that the index holds for that `column`. Returns `None`
/// if there are too many values.
fn with_each_value(
    prefixes: &[Vec<u8>],
    column: &KeyEncoder,
    scope: &Scope<'_>,
) -> SqlResult<Option<Vec<Vec<u8>>>> {
    let Some(context) = scope.context else { return Ok(None) };
    let mut found = Vec::new();
    for prefix in prefixes {
        let (mut start, end) = (Bytes::copy_from_slice(prefix), after(prefix));
        while start < end {
            context.check_interrupts()?;
            let (direction, limit) = (Direction::Ascending, Some(1));
            let request = ReadRequest { start, end: end.clone(), direction, filter: None, limit };
            let (mut cursor, mut first) = (context.scan(request)?, Vec::new());
            while cursor.next_batch(&mut first, 1).map_err(read_error)? && first.is_empty() {}
            let Some(entry) = first.first() else { break };
            let mut rest = &entry.key[prefix.len()..];
            if found.len() >= SKIPPED_VALUES_MAX.get()
                || key::decode_column(&mut rest, &column.layout()).is_err()
            {
                return Ok(None);
            }
            let value = entry.key[..entry.key.len() - rest.len()].to_vec();
            start = after(&value);
            found.push(value);
        }
    }
    Ok(Some(found))
}

/// Extends each key prefix with those of the sorted `suffixes` that follow it in some entry of the
/// index. The work is bounded both by the number of combinations and by the entries that have the
/// prefixes.
fn with_stored_values(
    prefixes: &[Vec<u8>],
    suffixes: &[&[u8]],
    context: &Context,
) -> SqlResult<Vec<Vec<u8>>> {
    let (mut found, wanted) = (Vec::new(), ENTRIES_PER_SEEK.get());
    for prefix in prefixes {
        let mut unseen = suffixes;
        while let (Some(first), Some(last)) = (unseen.first(), unseen.last()) {
            let (start, end) =
                ([&prefix[..], *first].concat(), after(&[&prefix[..], *last].concat()));
            let (direction, limit) = (Direction::Ascending, Some(wanted as u64));
            let request = ReadRequest { start: start.into(), end, direction, filter: None, limit };
            let (mut cursor, mut read, mut more) = (context.scan(request)?, 0, true);
            while more && read < wanted {
                context.check_interrupts()?;
                let visited = cursor.visit(wanted - read, &mut |key, _| {
                    read += 1;
                    // No encoded value is a prefix of another.
                    let stored = &key[prefix.len()..];
                    unseen = &unseen[unseen.partition_point(|suffix| suffix[..] <= *stored)..];
                    let passed = suffixes[..suffixes.len() - unseen.len()].last();
                    if let Some(suffix) = passed.filter(|suffix| stored.starts_with(suffix)) {
                        let combination = &key[..prefix.len() + suffix.len()];
                        if found.last().is_none_or(|last: &Vec<u8>| last != combination) {
                            found.push(combination.to_vec());
                        }
                    }
                    Ok(())
                });
                more = visited.map_err(read_error)?.more;
            }
            if read < wanted {
                break;
            }
        }
    }
    Ok(found)
}

/// The encoded elements of an array, sorted and without NULLs and duplicates.
fn encoded_elements<'b>(
    array: &Array,
    index: &IndexCodec,
    column: &KeyEncoder,
    buffer: &'b mut Vec<u8>,
) -> SqlResult<Vec<&'b [u8]>> {
    let mut places = Vec::with_capacity(array.elements.len());
    for element in array.elements.iter().filter(|element| !element.is_null()) {
        let start = buffer.len();
        index.encode(element, column, buffer)?;
        places.push(start..buffer.len());
    }
    let buffer: &'b [u8] = buffer;
    let mut encoded: Vec<&[u8]> = places.into_iter().map(|place| &buffer[place]).collect();
    encoded.sort_unstable();
    encoded.dedup();
    Ok(encoded)
}

/// A key prefix with room for the end of its range; see [`starting_with`].
fn extended(prefix: &[u8], suffix: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(2 * (prefix.len() + suffix.len()));
    key.extend_from_slice(prefix);
    key.extend_from_slice(suffix);
    key
}

/// Recognizes a scan that reads a single key, which takes less work to compute than [`scan_ranges`]
/// does.
pub(crate) fn point_of<'a>(scan: &'a Scan, codec: &'a RowCodec) -> Option<Point<'a>> {
    let index = scan.index.map_or(codec.primary(), |position| codec.indexes().get(position))?;
    let [IndexRange { equal, low: None, high: None, not_null: false, row: None }] =
        scan.ranges.as_slice()
    else {
        return None;
    };
    let is_point = (index.primary || index.unique)
        && equal.len() == index.columns.len()
        && equal.iter().all(|to| matches!(to, EqualTo::Value(_)));
    let prefix = prefix(codec.relation().table_id, index.number);
    is_point.then_some(Point { prefix, range: &scan.ranges[0], columns: &index.columns })
}

/// The search for a single key of a unique index.
pub(crate) struct Point<'a> {
    prefix: [u8; PREFIX_BYTES],
    range: &'a IndexRange,
    columns: &'a [KeyEncoder],
}

impl Point<'_> {
    /// Replaces the contents of `key` with the key to look up for `row`. Returns `false` if a value is
    /// NULL, so that nothing matches.
    pub fn write(&self, row: &[Datum], scope: &Scope<'_>, key: &mut Vec<u8>) -> SqlResult<bool> {
        key.clear();
        key.extend_from_slice(&self.prefix);
        for (expression, column) in self.range.values().zip(self.columns) {
            let value = evaluate_borrowed(expression, row, scope)?;
            if value.is_null() {
                return Ok(false);
            }
            column.encode(&value, key)?;
        }
        Ok(true)
    }
}

/// Sorts ranges and merges those that overlap.
fn disjoint(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_by(|left, right| left.start().cmp(right.start()));
    let mut result: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match (result.last_mut(), &range) {
            (Some(KeyRange::Point(last)), KeyRange::Point(key)) if last == key => {}
            (Some(KeyRange::Range { end, .. }), KeyRange::Point(key)) if key < end => {}
            (Some(last @ KeyRange::Point(_)), KeyRange::Range { start, .. })
                if last.start() == start =>
            {
                *last = range;
            }
            (Some(KeyRange::Range { end, .. }), KeyRange::Range { start, end: next })
                if start < end =>
            {
                if next > end {
                    *end = next.clone();
                }
            }
            _ => result.push(range),
        }
    }
    result
}

/// Evaluates the conditions of `range` and appends the key ranges that they select to `out`.
/// Appends nothing if a compared value is NULL.
fn index_range(
    range: &IndexRange,
    codec: &RowCodec,
    index: &IndexCodec,
    row: &[Datum],
    scope: &Scope<'_>,
    out: &mut Vec<KeyRange>,
) -> SqlResult<()> {
    // There is room for the end of the range too; see `starting_with`.
    let mut start = Vec::with_capacity(2 * (PREFIX_BYTES + 24));
    start.extend_from_slice(&prefix(codec.relation().table_id, index.number));
    let (mut has_null, mut items) = (false, 0);
    let mut prefixes = SmallVec::<Vec<u8>, 1>::from([start]);
    for (equal, column) in range.equal.iter().zip(&index.columns) {
        match equal {
            EqualTo::Value(expression) => {
                let value = evaluate(expression, row, scope)?;
                if value.is_null() {
                    return Ok(());
                }
                for prefix in &mut prefixes {
                    index.encode(&value, column, prefix)?;
                }
            }
            EqualTo::IsNull => {
                has_null = true;
                for prefix in &mut prefixes {
                    column.encode(&Datum::Null, prefix)?;
                }
            }
            EqualTo::Each => {
                has_null = true;
                let Some(longer) = with_each_value(&prefixes, column, scope)? else {
                    out.extend(prefixes.into_iter().map(starting_with));
                    return Ok(());
                };
                prefixes = longer.into();
            }
            EqualTo::AnyOf(expression) => {
                let Datum::Array(array) = evaluate(expression, row, scope)? else {
                    return Ok(());
                };
                let mut buffer = Vec::new();
                let suffixes = encoded_elements(&array, index, column, &mut buffer)?;
                items += suffixes.len();
                let most = COMBINATIONS_MAX.get().max(items * COMBINATIONS_PER_ITEM.get());
                prefixes = match scope.context {
                    Some(context) if prefixes.len().saturating_mul(suffixes.len()) > most => {
                        with_stored_values(&prefixes, &suffixes, context)?.into()
                    }
                    _ => prefixes
                        .iter()
                        .flat_map(|prefix| {
                            suffixes.iter().checked().map(move |suffix| extended(prefix, suffix))
                        })
                        .collect(),
                };
            }
        }
    }
    let bounded = range.low.is_some() || range.high.is_some() || range.not_null;
    if !bounded {
        let complete = range.equal.len() == index.columns.len();
        let is_point =
            complete && (index.primary || index.unique && (index.nulls_not_distinct || !has_null));
        out.extend(prefixes.into_iter().checked().map(|prefix| {
            if is_point { KeyRange::Point(prefix.into()) } else { starting_with(prefix) }
        }));
        return Ok(());
    }
    let column = index
        .columns
        .get(range.equal.len())
        .ok_or_else(|| internal("scan bound has more columns than the index"))?;
    let Some((low, high)) = bounds(range, row, scope)? else {
        return Ok(());
    };
    // In a descending column, the key range starts at the upper bound and ends at the lower bound.
    let (first, last) = if column.layout().descending { (high, low) } else { (low, high) };
    for prefix in prefixes.into_iter().checked() {
        let start = first_key(&prefix, first.as_ref(), column)?;
        let end = end_key(&prefix, last.as_ref(), column)?;
        if start < end {
            out.push(KeyRange::Range { start, end });
        }
    }
    Ok(())
}

type BoundValue = (Datum, bool);

/// Evaluates the lower and upper bound of an index range. Returns `None` if a bound is NULL,
/// because the range is then empty.
fn bounds(
    range: &IndexRange,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Option<(Option<BoundValue>, Option<BoundValue>)>> {
    let value_of = |bound: &Option<Bound>| -> SqlResult<Option<BoundValue>> {
        match bound {
            None => Ok(None),
            Some(bound) => Ok(Some((evaluate(&bound.value, row, scope)?, bound.inclusive))),
        }
    };
    let (low, high) = (value_of(&range.low)?, value_of(&range.high)?);
    let is_null =
        |bound: &Option<BoundValue>| bound.as_ref().is_some_and(|(value, _)| value.is_null());
    Ok(if is_null(&low) || is_null(&high) { None } else { Some((low, high)) })
}

fn with_value(prefix: &[u8], value: &Datum, column: &KeyEncoder) -> SqlResult<Vec<u8>> {
    let mut bytes = prefix.to_vec();
    column.encode(value, &mut bytes)?;
    Ok(bytes)
}

fn first_key(prefix: &[u8], bound: Option<&BoundValue>, column: &KeyEncoder) -> SqlResult<Bytes> {
    Ok(match bound {
        Some((value, true)) => with_value(prefix, value, column)?.into(),
        Some((value, false)) => after(&with_value(prefix, value, column)?),
        // The range has no bound at its start. It must still exclude NULLs, because NULL cannot
        // satisfy the other bound. NULLs sort first in this column, so start after them.
        None if column.layout().nulls_first => after(&with_value(prefix, &Datum::Null, column)?),
        None => Bytes::copy_from_slice(prefix),
    })
}

fn end_key(prefix: &[u8], bound: Option<&BoundValue>, column: &KeyEncoder) -> SqlResult<Bytes> {
    Ok(match bound {
        Some((value, true)) => after(&with_value(prefix, value, column)?),
        Some((value, false)) => with_value(prefix, value, column)?.into(),
        None if column.layout().nulls_first => after(prefix),
        None => with_value(prefix, &Datum::Null, column)?.into(),
    })
}
