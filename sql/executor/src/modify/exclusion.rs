//! Exclusion constraints and deferrable unique keys.
//!
//! The backing index starts with the columns that must be equal. A new row is compared with the
//! rows in the index range that could conflict with it. At every isolation level, COMMIT checks
//! that range again, so that two transactions cannot miss each other's inserts. It fails with 40001
//! if another transaction has added an entry there. A concurrent removal also makes COMMIT fail,
//! except under READ COMMITTED.
//!
//! In locking mode, a writer announces its row and waits only for the uncommitted rows that conflict
//! with it. Its COMMIT locks the row's *group*, the equality values, and repeats the search, so that
//! rows added meanwhile cause no 40001. A writer that cannot announce locks the group at once.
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
use encoding::index_entry::indexed_part;
use encoding::spill;
use planner::plan::{Exclusion, Target};
use protocol::key::{prefix, prefix_end};
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use protocol::transaction::{Gap, RangeCheck};
use types::range::{Bound, Range};
use types::{Datum, Oid, Row, SqlError, SqlResult, sqlstate};

use super::errors;
use super::writer::index_values;
use crate::context::{internal, read_error};
use crate::environment::{CheckedRows, DeferredCheck, Environment, ReadRequest};
use crate::evaluate::{Scope, holds};
use crate::locking::{self, Mode};
use crate::rows::{RowCodec, split_entry};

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
    if !exclusion.keys.index.nulls_not_distinct && values.iter().any(Datum::is_null) {
        return Ok(None);
    }
    let index = codec.index(exclusion.index)?;
    let mut start = prefix(codec.relation().table_id, index.number).to_vec();
    for (value, column) in values.iter().zip(&index.columns).take(exclusion.equal) {
        column.encode(value, &mut start)?;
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
        index.columns[exclusion.equal].encode(&Datum::Range(from.into()), &mut key)?;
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

/// The range that the check of a row with these `values` scans, in descending order.
pub(super) fn checked_range(
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
) -> Option<(Bytes, Bytes)> {
    let range = search_range(codec, exclusion, values).ok()??;
    Some((range.start, range.end))
}

/// A key that stands for these `values` of the constraint. No index entry has it, because entries end
/// with their row's key. `None` if the values conflict with nothing, or are too long.
pub(super) fn values_key(
    codec: &RowCodec,
    exclusion: &Exclusion,
    values: &[Datum],
) -> Option<Bytes> {
    let (mut key, index) = (
        search_range(codec, exclusion, values).ok()??.lock.to_vec(),
        codec.index(exclusion.index).ok()?,
    );
    for (value, column) in values.iter().zip(&index.columns).skip(exclusion.equal) {
        column.encode(value, &mut key).ok()?;
    }
    (key.len() <= MAXIMUM_ANNOUNCED_BYTES).then(|| key.into())
}

/// The longest announcement. Larger values lock their group instead.
const MAXIMUM_ANNOUNCED_BYTES: usize = 2_048;

/// The check of one row against a constraint.
pub struct Search<'a> {
    pub env: &'a dyn Environment,
    pub codec: &'a RowCodec,
    pub exclusion: &'a Exclusion,
    /// The row's values in the constraint's index.
    pub values: &'a [Datum],
    /// The keys of the row being written, so that the row does not conflict with itself.
    pub own: &'a [&'a Bytes],
    pub scope: &'a Scope<'a>,
}

/// The key and the index values of a conflicting row.
type Conflict = Option<(Bytes, Row)>;

impl Search<'_> {
    fn range(&self) -> SqlResult<Option<SearchRange>> {
        search_range(self.codec, self.exclusion, self.values)
    }

    /// Finds a conflicting row. If there is none, the transaction cannot commit beside one.
    pub fn with_group_lock(&self) -> SqlResult<Conflict> {
        let Some(range) = self.range()? else { return Ok(None) };
        locking::lock_key(self.env, &range.lock, Mode::KeyWrite)?;
        let (found, start) = scan(self, &range)?;
        if found.is_none() {
            // COMMIT checks that the searched gap has stayed empty.
            self.env
                .guard(Gap { floor: range.start, range: RangeCheck { start, end: range.end } })?;
        }
        Ok(found)
    }

    /// Like [`Search::with_group_lock`], but does not make the writers of other rows in the group
    /// wait. `row_key` is the key under which the row is stored, or `None` if it is not written yet.
    pub fn run(&self, row_key: Option<&Bytes>) -> SqlResult<Conflict> {
        let locks = locking::for_writes(self.env).filter(|_| self.exclusion.condition.is_some());
        let Some(locks) = locks else { return self.with_group_lock() };
        let Some(range) = self.range()? else { return Ok(None) };
        let Some(row) = self.announcement().map(Bytes::from) else { return self.with_group_lock() };
        let (mut is_announced, mut found) = (false, None);
        locks.unlock_if(&mut || {
            let conflicts =
                |other: &[u8]| rows_conflict(self.exclusion, (&row[..], other), self.scope);
            is_announced = locks.announce(&range.lock, &row, &conflicts)?;
            if is_announced {
                let start;
                (found, start) = scan(self, &range)?;
                locks.note_search(AnnouncedSearch {
                    table: self.codec.relation().oid,
                    constraint: self.exclusion.constraint,
                    group: range.lock.clone(),
                    row: row.clone(),
                    range: RangeCheck { start, end: range.end.clone() },
                });
            }
            Ok(found.is_some())
        })?;
        if !is_announced {
            return self.with_group_lock();
        }
        if let (None, Some(row_key)) = (&found, row_key) {
            self.env.defer(DeferredCheck {
                constraint: self.exclusion.constraint,
                child: self.codec.relation().oid,
                values: Row::new(),
                row_key: row_key.clone(),
                rows: CheckedRows::One,
                trigger: None,
                group: Some(range.lock),
            })?;
        }
        Ok(found)
    }

    /// Encodes the row for other writers: a sort key, its values, and the length of the sort key.
    fn announcement(&self) -> Option<Vec<u8>> {
        let (index, mut bytes) = (self.codec.index(self.exclusion.index).ok()?, Vec::new());
        for (value, column) in self.values.iter().zip(&index.columns).skip(self.exclusion.equal) {
            column.encode(value, &mut bytes).ok()?;
        }
        let length = u16::try_from(bytes.len()).ok()?;
        self.values.iter().for_each(|value| spill::write_datum(value, &mut bytes));
        bytes.extend(length.to_be_bytes());
        let fits =
            bytes.len() <= MAXIMUM_ANNOUNCED_BYTES && self.values.iter().all(spill::is_decodable);
        fits.then_some(bytes)
    }
}

/// Whether two [announced](Search::announcement) rows conflict.
fn rows_conflict(
    exclusion: &Exclusion,
    (own, other): (&[u8], &[u8]),
    scope: &Scope<'_>,
) -> SqlResult<bool> {
    let (malformed, mut both) = (|| internal("malformed announcement of a row"), Row::new());
    for announcement in [own, other] {
        let (rest, length) = announcement.split_last_chunk().ok_or_else(malformed)?;
        let mut rest =
            rest.get(usize::from(u16::from_be_bytes(*length))..).ok_or_else(malformed)?;
        while !rest.is_empty() {
            both.push(spill::read_datum(&mut rest).map_err(|_| malformed())?);
        }
    }
    holds(exclusion.condition.as_ref(), &both, scope)
}

/// The search for the conflicts of an announced row.
pub struct AnnouncedSearch {
    table: Oid,
    constraint: Oid,
    pub group: Bytes,
    pub row: Bytes,
    /// The index entries on which the result depends.
    pub range: RangeCheck,
}

impl AnnouncedSearch {
    /// Whether the row may conflict with `other`, which was announced in the same group.
    pub fn may_conflict_with(&self, env: &dyn Environment, other: &[u8]) -> SqlResult<bool> {
        let target = env.target(self.table)?;
        let exclusion = target.exclusions.iter().find(|one| one.constraint == self.constraint);
        let Some(exclusion) = exclusion else { return Ok(true) };
        rows_conflict(exclusion, (&self.row[..], other), &Scope::detached(env, &[], &[]))
    }
}

/// Searches the index backwards. Also returns the key at which the search has ended.
fn scan(checked: &Search<'_>, search: &SearchRange) -> SqlResult<(Conflict, Bytes)> {
    let Search { env, codec, exclusion, values, own, scope } = *checked;
    let mut cursor = env.scan_latest(ReadRequest {
        start: search.start.clone(),
        end: search.end.clone(),
        direction: Direction::Descending,
        filter: None,
        limit: None,
    })?;
    let batch_entries = if search.last_decides { 1 } else { BATCH_ENTRIES.get() };
    loop {
        env.check_interrupts()?;
        let mut batch = Vec::new();
        let more = cursor.next_batch(&mut batch, batch_entries).map_err(read_error)?;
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
                return Ok((Some((row_key, other)), entry.key));
            }
            if search.last_decides {
                return Ok((None, entry.key.slice_ref(indexed_part(&entry.key, &entry.value)?)));
            }
        }
        if !more {
            return Ok((None, search.start.clone()));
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
    check: &DeferredCheck,
) -> SqlResult<()> {
    let row_key = &check.row_key;
    let Some(row) = env.get_latest(row_key)? else { return Ok(()) };
    let codec = RowCodec::cached(&target.relation)?;
    let row = codec.decode(&row)?;
    let scope = Scope::detached(env, &[], &[]);
    let bound = Some(&exclusion.keys);
    let Some(values) = index_values(&codec, bound, exclusion.index, &row, &scope)? else {
        return Ok(());
    };
    let search =
        Search { env, codec: &codec, exclusion, values: &values, own: &[row_key], scope: &scope };
    if check.group.is_some() {
        // A transaction that announced nothing got to its commit first.
        return search.with_group_lock()?.map_or(Ok(()), |_| Err(crate::locking::outdated()));
    }
    match search.run(Some(row_key))? {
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
