//! Exclusion constraints, and keys that are deferrable.
//!
//! Their rows have entries in an index that begins with what must be equal. A new row is compared with those whose entries lie
//! where a conflicting one would. So that two transactions cannot each miss what the other inserts, the part of the
//! index that was looked at is checked again at COMMIT, whatever the isolation level: an entry that another transaction
//! has added there since is a conflict (40001). Locking transactions avoid that by locking the values that must be equal.
//! Removing an entry takes no such lock; only READ COMMITTED tells it from adding one.
//!
//! Mostly one entry is enough. With `=` and one `&&` of ranges, the ranges of rows that are equal otherwise never
//! overlap, so the last that begins before the new one ends is the only one that can:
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

/// Entries looked at in one go.
const BATCH_ENTRIES: Threshold = Threshold::new(64, 1..=4);

/// Where conflicting entries are: from here up to there.
struct Place {
    /// The key of the values that must be equal.
    lock: Bytes,
    start: Bytes,
    end: Bytes,
    /// The last entry decides alone.
    last_decides: bool,
}

fn place(codec: &RowCodec, exclusion: &Exclusion, values: &[Datum]) -> SqlResult<Option<Place>> {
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
        return Ok(Some(Place { lock, start, end, last_decides: false }));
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
        // Without its upper bound, which is the last byte, it comes before all that begin where it does.
        key.pop();
        Ok(key.into())
    };
    // Empty ranges and NULL conflict with nothing, and are left out.
    let start = first_from(Bound::default())?;
    let end = match &range.upper.value {
        // All other ranges have the same bytes before their lower bound.
        None => end_of(&start[..start.len() - 1])?,
        // Ranges that begin there or later do not overlap.
        Some(value) => {
            first_from(Bound { value: Some(value.clone()), inclusive: !range.upper.inclusive })?
        }
    };
    Ok(Some(Place { lock, start, end, last_decides: true }))
}

/// The key and the values of a row that excludes one with these values; `own` are keys of the row itself.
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
    let Some(place) = place(codec, exclusion, values)? else { return Ok(None) };
    locking::lock_key(env, &place.lock, Mode::KeyWrite)?;
    let guard_from = |start: Bytes| {
        let range = RangeCheck { start, end: place.end.clone() };
        env.guard(Gap { floor: place.start.clone(), range })
    };
    let mut cursor = env.scan_latest(ReadRequest {
        start: place.start.clone(),
        end: place.end.clone(),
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
            if place.last_decides {
                guard_from(indexed_part(&entry.key, &entry.value)?)?;
                return Ok(None);
            }
        }
        if !more {
            guard_from(place.start.clone())?;
            return Ok(None);
        }
    }
}

/// A deferred constraint, for one row that the transaction has written: as it is now, if it is still there.
///
/// Rows that conflict may both be stored until then. The last entry decides all the same: of the ranges in their order, two neighbours
/// overlap if any two do, one of the two was written by this transaction, and so the other is found when that one is looked at.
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

/// A new row conflicts with one that is there.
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
    let (key, existing) = described(env, codec, exclusion, values, other)?;
    let mut error = SqlError::new(
        sqlstate::EXCLUSION_VIOLATION,
        format!("conflicting key value violates exclusion constraint \"{}\"", exclusion.name),
    )
    .detail(format!("Key {key} conflicts with existing key {existing}."))
    .constraint(exclusion.name.as_str());
    errors::name_table(&mut error, env, relation);
    Ok(error)
}

/// The constraint cannot be made, because two rows conflict already.
pub fn impossible(
    env: &dyn Environment,
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
    other: &[Datum],
) -> SqlResult<SqlError> {
    let (key, existing) = described(env, codec, exclusion, values, other)?;
    let mut error = SqlError::new(
        sqlstate::EXCLUSION_VIOLATION,
        format!("could not create exclusion constraint \"{}\"", exclusion.name),
    )
    .detail(format!("Key {key} conflicts with key {existing}."))
    .constraint(exclusion.name.as_str());
    errors::name_table(&mut error, env, codec.relation());
    Ok(error)
}

/// Both keys with the columns in the order in which the constraint names them.
fn described(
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
        for place in &exclusion.written {
            let (name, type_oid) = match &index.columns[*place].key {
                catalog::IndexKey::Column(number) => match relation.column_by_number(*number) {
                    Some(column) => (column.name.clone(), column.type_oid),
                    None => (String::new(), 0),
                },
                catalog::IndexKey::Expression { sql, type_oid, .. } => {
                    (errors::key_expression(sql), *type_oid)
                }
            };
            names.push(name);
            texts.push(errors::value_text(env, type_oid, &values[*place])?);
        }
        Ok(format!("({})=({})", names.join(", "), texts.join(", ")))
    };
    Ok((text(values)?, text(other)?))
}
