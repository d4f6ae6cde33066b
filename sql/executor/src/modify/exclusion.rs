//! Exclusion constraints and deferrable unique keys.
//!
//! The backing index starts with the columns that must be equal. A new row is compared with the
//! rows in the index range that could conflict with it. At every isolation level, COMMIT checks
//! that range again, so that two transactions cannot miss each other's inserts. It fails with 40001
//! if another transaction has added an entry there. Transactions in locking mode avoid this failure
//! by locking the equality values. Removing an entry takes no such lock. A concurrent removal also
//! makes COMMIT fail, except under READ COMMITTED.
//!
//! One comparison is usually enough. With `=` columns and one `&&` on ranges, the stored ranges for
//! the same equality values never overlap. So only the last one that starts before the new range
//! ends needs to be checked:
//!
//! ```text
//! stored    [──a──)    [──b──)        [──c──)
//! new                      [───new───)
//!                      └── checked ──┘          only b is compared; a overlaps nothing that b does not
//! ```

use bytes::Bytes;
use encoding::key;
use planner::plan::{Exclusion, Target};
use protocol::key::{prefix, prefix_end};
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use protocol::transaction::{Gap, RangeCheck};
use types::range::{Bound, Range};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use super::errors;
use super::writer::index_values;
use crate::context::{internal, read_error};
use crate::environment::{Environment, ReadRequest};
use crate::evaluate::{Scope, holds};
use crate::locking::{self, Mode};
use crate::rows::{RowCodec, indexed_part, split_entry};

/// Index entries read per batch.
const BATCH_ENTRIES: Threshold = Threshold::new(64, 1..=4);

/// The range of index keys, `start..end`, to search when a new row is checked against an exclusion
/// constraint. It contains every index entry that could conflict with the row.
struct SearchRange {
    /// The encoded values of the columns that the constraint compares with `=`. In locking mode,
    /// the writer locks this key.
    lock: Bytes,
    start: Bytes,
    end: Bytes,
    /// Whether the new row needs to be compared only with the last index entry in `start..end`.
    last_decides: bool,
}

fn search_range(
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
) -> SqlResult<Option<SearchRange>> {
    let index = codec.index(exclusion.index)?;
    let mut start = prefix(codec.relation().table_id, index.number).to_vec();
    for (value, column) in values.iter().zip(&index.columns).take(exclusion.equal) {
        key::encode_column(value, column, &mut start)?;
    }
    let lock = Bytes::from(start);
    let end_of = |prefix: &[u8]| {
        prefix_end(prefix)
            .map(Bytes::from)
            .ok_or_else(|| internal("index range has no upper bound"))
    };
    if !exclusion.is_ordered {
        let (start, end) = (lock.clone(), end_of(&lock)?);
        return Ok(Some(SearchRange { lock, start, end, last_decides: false }));
    }
    let Some(Datum::Range(range)) = values.get(exclusion.equal) else {
        return Err(internal("an exclusion constraint is not over ranges"));
    };
    if range.is_empty {
        return Ok(None);
    }
    let first_from = |lower: Bound| -> SqlResult<Bytes> {
        let from =
            Range { element: range.element, is_empty: false, lower, upper: Bound::default() };
        let mut key = lock.to_vec();
        key::encode_column(&Datum::Range(from.into()), &index.columns[exclusion.equal], &mut key)?;
        // Remove the key's last byte, which encodes that the range has no upper bound. The
        // shortened key sorts before the keys of all ranges that have this lower bound.
        key.pop();
        Ok(key.into())
    };
    // Start the search after the index entries for empty ranges, because an empty range conflicts
    // with nothing. Entries whose range is NULL are also outside the searched keys.
    let start = first_from(Bound::default())?;
    let end = match &range.upper.value {
        // The new row's range has no upper bound, so search to the end of the index entries for
        // non-empty ranges. The keys of those entries all begin with `start` without its last byte.
        None => end_of(&start[..start.len() - 1])?,
        // Ranges that start after the new range ends cannot overlap it.
        Some(value) => {
            first_from(Bound { value: Some(value.clone()), inclusive: !range.upper.inclusive })?
        }
    };
    Ok(Some(SearchRange { lock, start, end, last_decides: true }))
}

/// Finds a row that conflicts with `values`, and returns its key and its index values. `own` holds
/// the keys of the row being written, so that the row does not conflict with itself.
pub fn conflicting(
    env: &dyn Environment,
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
    own: &[&Bytes],
    scope: &Scope<'_>,
) -> SqlResult<Option<(Bytes, Row)>> {
    if !exclusion.keys.index.nulls_not_distinct && values.iter().any(Datum::is_null) {
        return Ok(None);
    }
    let Some(search) = search_range(codec, exclusion, values)? else { return Ok(None) };
    locking::lock_key(env, &search.lock, Mode::KeyWrite)?;
    let guard_from = |start: Bytes| {
        let range = RangeCheck { start, end: search.end.clone() };
        env.guard(Gap { floor: search.start.clone(), range })
    };
    let mut cursor = env.scan_latest(ReadRequest {
        start: search.start.clone(),
        end: search.end.clone(),
        direction: Direction::Descending,
        filter: None,
        limit: None,
    })?;
    loop {
        env.check_interrupts()?;
        let mut batch = Vec::new();
        let more = cursor.next_batch(&mut batch, BATCH_ENTRIES.get()).map_err(read_error)?;
        for entry in batch {
            let row_key = codec.row_key_from_suffix(split_entry(&entry.value)?.0);
            if own.contains(&&row_key) {
                continue;
            }
            let Some(row) = env.get_latest(&row_key)? else { continue };
            let row = codec.decode(&row)?;
            let bound = Some(&exclusion.keys);
            let Some(other) = index_values(codec, bound, exclusion.index, &row, scope)? else {
                continue;
            };
            let both: Row = values.iter().chain(&other).cloned().collect();
            if holds(exclusion.condition.as_ref(), &both, scope)? {
                return Ok(Some((row_key, other)));
            }
            if search.last_decides {
                guard_from(indexed_part(&entry.key, &entry.value)?)?;
                return Ok(None);
            }
        }
        if !more {
            guard_from(search.start.clone())?;
            return Ok(None);
        }
    }
}

/// Runs a deferred exclusion check on the current version of a row, if the row still exists.
///
/// Until the deferred checks run, the index may hold overlapping ranges. It is still enough to
/// compare the row with the last index entry that starts before the row's range ends. If any two
/// ranges overlap, then some two adjacent index entries overlap. This transaction wrote one of
/// those two rows, and the check of that row finds the other.
pub fn run_deferred(
    env: &dyn Environment,
    target: &Target,
    exclusion: &Exclusion,
    row_key: &Bytes,
) -> SqlResult<()> {
    let Some(row) = env.get_latest(row_key)? else { return Ok(()) };
    let codec = RowCodec::cached(&target.relation)?;
    let row = codec.decode(&row)?;
    let scope = Scope::detached(env, &[], &[]);
    let bound = Some(&exclusion.keys);
    let Some(values) = index_values(&codec, bound, exclusion.index, &row, &scope)? else {
        return Ok(());
    };
    match conflicting(env, &codec, exclusion, &values, &[row_key], &scope)? {
        Some((_, other)) => Err(violation(env, &codec, exclusion, &values, &other)?),
        None => Ok(()),
    }
}

/// The error for a new row that conflicts with an existing row under an exclusion constraint.
pub fn violation(
    env: &dyn Environment,
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
    other: &[Datum],
) -> SqlResult<SqlError> {
    let relation = codec.relation();
    if exclusion.is_key {
        return errors::duplicate(env, relation, &relation.indexes[exclusion.index], values);
    }
    let (key, existing) = format_keys(env, codec, exclusion, values, other)?;
    let mut error = SqlError::new(
        sqlstate::EXCLUSION_VIOLATION,
        format!("conflicting key value violates exclusion constraint \"{}\"", exclusion.name),
    )
    .detail(format!("Key {key} conflicts with existing key {existing}."))
    .constraint(exclusion.name.as_str());
    errors::name_table(&mut error, env, relation);
    Ok(error)
}

/// The error for an exclusion constraint that cannot be created because two existing rows conflict.
pub fn creation_error(
    env: &dyn Environment,
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
    other: &[Datum],
) -> SqlResult<SqlError> {
    let (key, existing) = format_keys(env, codec, exclusion, values, other)?;
    let mut error = SqlError::new(
        sqlstate::EXCLUSION_VIOLATION,
        format!("could not create exclusion constraint \"{}\"", exclusion.name),
    )
    .detail(format!("Key {key} conflicts with key {existing}."))
    .constraint(exclusion.name.as_str());
    errors::name_table(&mut error, env, codec.relation());
    Ok(error)
}

/// Formats the new key and the conflicting key for the error message, with the columns in the order
/// of the constraint's definition.
fn format_keys(
    env: &dyn Environment,
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
    other: &[Datum],
) -> SqlResult<(String, String)> {
    let relation = codec.relation();
    let index = &relation.indexes[exclusion.index];
    let text = |values: &[Datum]| -> SqlResult<String> {
        let (mut names, mut texts) = (Vec::new(), Vec::new());
        for position in &exclusion.written {
            let (name, type_oid) = match &index.columns[*position].key {
                catalog::IndexKey::Column(number) => match relation.column_by_number(*number) {
                    Some(column) => (column.name.clone(), column.type_oid),
                    None => (String::new(), 0),
                },
                catalog::IndexKey::Expression { sql, type_oid, .. } => {
                    (errors::key_expression(sql), *type_oid)
                }
            };
            names.push(name);
            texts.push(errors::value_text(env, type_oid, &values[*position])?);
        }
        Ok(format!("({})=({})", names.join(", "), texts.join(", ")))
    };
    Ok((text(values)?, text(other)?))
}
