//! Finds the rows that reference a parent row through a foreign key. The search sees the running
//! statement's writes. The rows that it finds may spill, and have only the large values that are used.

use std::sync::Arc;

use bytes::Bytes;
use catalog::triggers::{DELETE, UPDATE};
use catalog::{ConstraintKind, IndexState, Relation};
use encoding::references::has_references;
use functions::collations::KeyFormat;
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, StoredRow};
use types::{Datum, Oid, Row, SqlResult, compare};

use super::values::{convert, is_one_to_one, references};
use super::{ParentChange, named_child};
use crate::context::{Context, internal, read_error};
use crate::environment::{CheckedRows, Environment, ReadRequest};
use crate::large_values::{Wanted, used_columns};
use crate::locking::{self, Mode};
use crate::operators::scan::row_keys;
use crate::ranges::{KeyRange, whole};
use crate::row_versions::is_own;
use crate::rows::{RowCodec, split_entry};
use crate::spill::{BufferCursor, RowBuffer};

/// The number of rows that are read at a time.
const SEARCH_ROWS: usize = 256;

/// Rows of the referencing table, each with its key.
#[derive(Default)]
pub(super) struct Children(Option<RowBuffer>);

impl Children {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn push(&mut self, env: &dyn Environment, key: &[u8], mut row: Row) -> SqlResult<()> {
        row.reserve_exact(1);
        row.push(Datum::Bytea(key.into()));
        self.0.get_or_insert_with(|| RowBuffer::detached(env)).push_detached(env, row)
    }

    pub fn into_rows(self) -> impl Iterator<Item = SqlResult<(Bytes, Row)>> {
        self.0.into_iter().flat_map(RowBuffer::into_rows).map(|row| {
            let mut row = row?;
            let key = key_of(&row)?;
            row.pop();
            Ok((key, row))
        })
    }

    /// Adds stored rows, with the large values of `wanted`.
    fn load(
        &mut self,
        env: &dyn Environment,
        codec: &RowCodec,
        mut rows: Vec<StoredRow>,
        wanted: &Wanted,
    ) -> SqlResult<()> {
        // The writer looks for a skipped value among the rows as of the statement's start.
        let is_written = |row: &StoredRow| {
            env.written_by_statement(&row.key) || env.written_by_nested_statement(&row.key)
        };
        let wanted = if rows.iter().any(is_written) { &Wanted::All } else { wanted };
        while !rows.is_empty() {
            let count = env.large_values(true).load_first(&mut rows, wanted)?;
            for row in rows.drain(..count) {
                self.push(env, &row.key, codec.decode(&row.value)?)?;
            }
        }
        Ok(())
    }
}

/// The key that follows the columns of a buffered row.
fn key_of(row: &[Datum]) -> SqlResult<Bytes> {
    let key = Context::row_key(row.last().unwrap_or(&Datum::Null))?;
    key.ok_or_else(|| internal("a referencing row has no key"))
}

/// The large values that a referential action reads when it deletes or updates a row.
fn used_by_action(
    env: &dyn Environment,
    change: &ParentChange,
    deletes: bool,
) -> SqlResult<Wanted> {
    let (child, table) = (&change.key.child, named_child(env, &change.key)?);
    let target = env.target(child.oid)?;
    let may_change = |column: usize| {
        change.key.child_columns.contains(&column) || child.columns[column].is_generated()
    };
    let primary = target.indexes.iter().filter(|bound| bound.index.primary);
    // A row that gets another key takes its large values along.
    let may_move =
        table.is_partitioned() || primary.flat_map(used_columns::of_index).any(may_change);
    let (mut used, event) = match deletes {
        true => (used_columns::of_delete(&target), DELETE),
        false => (used_columns::of_update(&target), UPDATE),
    };
    let reads_all = !deletes && may_move || env.trigger_columns(&table, event).is_none();
    let Some(triggered) = env.trigger_columns(child, event).filter(|_| !reads_all) else {
        return Ok(Wanted::All);
    };
    used.extend(triggered);
    Ok(Wanted::whole_rows(child, |at| used.contains(&at)))
}

/// What the caller does with the rows that it searches for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It only tests whether there is one.
    Probe,
    /// It reads their referencing columns.
    Check,
    Delete,
    Update,
}

/// Decodes a stored row, with the large values of only `columns`.
fn decode_columns(
    env: &dyn Environment,
    codec: &RowCodec,
    (key, stored): (&[u8], &Bytes),
    columns: &[usize],
) -> SqlResult<Row> {
    if !has_references(stored) {
        return codec.decode(stored);
    }
    let wanted = Wanted::columns(columns.iter().copied());
    codec.decode(&env.large_values(true).load(key, stored.clone(), &wanted)?)
}

/// A search for the rows that reference a given key through a foreign key. It uses an index or a
/// full scan.
struct Search<'a> {
    codec: &'a RowCodec,
    /// The index to search, as a position in the relation's index list. Its leading columns are
    /// among `columns`. `None` means a full scan.
    index: Option<usize>,
    columns: &'a [usize],
    /// The values to search for, in the order of `columns`. There may be fewer values than columns.
    wanted: &'a [Datum],
}

/// Whether a row of the referencing table `child` has `values` in `columns`. `rows` selects the
/// rows to search: only the row at `row_key`, the rows that this transaction wrote, or all rows.
/// `row_key` is the key of the row for which the caller's foreign key check was queued. That row
/// had `values` at that time.
pub(super) fn has_children(
    env: &dyn Environment,
    child: &Arc<Relation>,
    columns: &[usize],
    values: &[Datum],
    (rows, row_key): (CheckedRows, &Bytes),
) -> SqlResult<bool> {
    let codec = RowCodec::cached(child)?;
    let has_values = |row: &Row| {
        columns.iter().zip(values).all(|(&column, value)| {
            row.get(column).is_some_and(|actual| !actual.is_null() && compare::equal(actual, value))
        })
    };
    let remains = || -> SqlResult<bool> {
        let Some(stored) = env.get_stored(row_key, true)? else { return Ok(false) };
        Ok(has_values(&decode_columns(env, &codec, (row_key, &stored), columns)?))
    };
    let find_one = || {
        let search =
            Search { codec: &codec, index: best_index(&codec, columns), columns, wanted: values };
        search.run(env, Purpose::Probe, None, |row, stored| {
            Ok(has_values(row) && (rows == CheckedRows::All || is_own(env, stored)?))
        })
    };
    match rows {
        CheckedRows::One => remains(),
        CheckedRows::Written => Ok(remains()? || !find_one()?.is_empty()),
        CheckedRows::All => Ok(!lock_found(env, child, Mode::Probe, find_one)?.is_empty()),
    }
}

/// Whether a queued foreign key check can be skipped, because none of the rows to check still has
/// `values` in `columns`. Returns `false` without searching if the check applies to all rows, or if
/// the search would need a table scan.
pub(super) fn is_obsolete(
    env: &dyn Environment,
    child: &Arc<Relation>,
    columns: &[usize],
    values: &[Datum],
    rows: (CheckedRows, &Bytes),
) -> SqlResult<bool> {
    let is_cheap = match rows.0 {
        CheckedRows::One => true,
        CheckedRows::Written => best_index(&*RowCodec::cached(child)?, columns).is_some(),
        CheckedRows::All => false,
    };
    Ok(is_cheap && !has_children(env, child, columns, values, rows)?)
}

/// Chooses the index for a search by `columns`, and returns its position. The best index is the one
/// whose key begins with the most of these columns.
fn best_index(codec: &RowCodec, columns: &[usize]) -> Option<usize> {
    let is_wanted = |attribute: &&Option<usize>| attribute.is_some_and(|at| columns.contains(&at));
    let indexes = codec.relation().indexes.iter().zip(codec.indexes()).enumerate();
    indexes
        .filter(|(_, (index, _))| {
            index.predicate.is_none() && index.is_ordered() && index.state == IndexState::Valid
        })
        .map(|(position, (_, layout))| {
            (layout.attributes.iter().take_while(is_wanted).count(), position)
        })
        .max()
        .and_then(|(leading, position)| (leading > 0).then_some(position))
}

/// Finds the rows that reference the changed parent row, as [`find_children`] does. In locking
/// mode, it also locks them.
pub(super) fn lock_children(
    env: &dyn Environment,
    change: &ParentChange,
    purpose: Purpose,
) -> SqlResult<Children> {
    let mode = match purpose {
        Purpose::Probe | Purpose::Check => Mode::Probe,
        Purpose::Delete => Mode::KeyWrite,
        Purpose::Update => Mode::NoKeyWrite,
    };
    lock_found(env, &change.key.child, mode, || find_children(env, change, purpose))
}

fn lock_found(
    env: &dyn Environment,
    child: &Relation,
    mode: Mode,
    find: impl Fn() -> SqlResult<Children>,
) -> SqlResult<Children> {
    let Some(locks) = locking::for_writes(env) else { return find() };
    locks.lock_relation(child, Mode::RowShare)?;
    loop {
        let children = find()?;
        let (mut cursor, mut keys) = (BufferCursor::default(), Vec::new());
        while let Some(buffer) = &children.0
            && let Some(rows) = buffer.read(&mut cursor, SEARCH_ROWS)?
        {
            for row in &rows {
                keys.push(key_of(row)?);
            }
        }
        if !locks.lock_keys(&keys, mode)? {
            return Ok(children);
        }
    }
}

/// Finds the rows of the referencing table whose foreign key matches the old values of the changed
/// parent row.
pub(super) fn find_children(
    env: &dyn Environment,
    change: &ParentChange,
    purpose: Purpose,
) -> SqlResult<Children> {
    let (child, columns) = (&change.key.child, &change.key.child_columns[..]);
    let codec = RowCodec::cached(child)?;
    let types = column_types(change);
    let Some(wanted) = wanted_values(env, change, &types) else { return Ok(Children::default()) };
    let search = Search { codec: &codec, index: change.key.child_index, columns, wanted: &wanted };
    let action = matches!(purpose, Purpose::Delete | Purpose::Update).then_some(change);
    search.run(env, purpose, action, |row, _| {
        for (place, (column, (own, referenced))) in columns.iter().zip(&types).enumerate() {
            let (value, old) = (&row[*column], &change.old[place]);
            let is_equal = match nondeterministic_format(change, place) {
                Some(format) if !value.is_null() => format.key(value)? == format.key(old)?,
                _ => references(env, (value, *own), (old, *referenced)),
            };
            if !is_equal {
                return Ok(false);
            }
        }
        Ok(true)
    })
}

/// The format of the sort keys by which the foreign key's column at `place` is compared, if the
/// referenced column has a nondeterministic collation.
fn nondeterministic_format(change: &ParentChange, place: usize) -> Option<&KeyFormat> {
    let ConstraintKind::ForeignKey(key) = &change.key.constraint.kind else { return None };
    let index = change.parent.index_by_oid(key.parent_index)?;
    index.key_column(*key.parent_columns.get(place)?)?.nondeterministic_format()
}

/// The types of each referencing column and of the column that it references.
fn column_types(change: &ParentChange) -> Vec<(Oid, Oid)> {
    let pairs = change.key.child_columns.iter().zip(&change.key.columns);
    let types = |(own, referenced): (&usize, &usize)| {
        (change.key.child.columns[*own].type_oid, change.parent.columns[*referenced].type_oid)
    };
    pairs.map(types).collect()
}

/// The values by which the children can be searched; `None` if no row can have them.
fn wanted_values(
    env: &dyn Environment,
    change: &ParentChange,
    types: &[(Oid, Oid)],
) -> Option<Row> {
    let searchable =
        types.iter().take_while(|(own, referenced)| is_one_to_one(env, *own, *referenced));
    let pairs = change.old.iter().zip(searchable);
    pairs.map(|(value, (own, referenced))| convert(env, value, *referenced, *own)).collect()
}

/// The index range that [`find_children`] scans, if it uses an index.
pub(super) fn index_range(env: &dyn Environment, change: &ParentChange) -> Option<(Bytes, Bytes)> {
    let (index, columns) = (Some(change.key.child_index?), &change.key.child_columns[..]);
    let codec = RowCodec::cached(&change.key.child).ok()?;
    let wanted = wanted_values(env, change, &column_types(change))?;
    let search = Search { codec: &codec, index, columns, wanted: &wanted };
    let KeyRange::Range { start, end } = search.range().ok()?.0 else { return None };
    Some((start, end))
}

impl Search<'_> {
    /// Returns the rows accepted by `matches`, which receives each row both decoded and encoded. They
    /// have the large values of the searched columns, and those that the action for `change` reads.
    fn run(
        &self,
        env: &dyn Environment,
        purpose: Purpose,
        change: Option<&ParentChange>,
        matches: impl Fn(&Row, &[u8]) -> SqlResult<bool>,
    ) -> SqlResult<Children> {
        let (range, through_index) = self.range()?;
        let KeyRange::Range { start, end } = range else {
            return Err(internal("expected a key range for referencing rows"));
        };
        let request =
            ReadRequest { start, end, direction: Direction::Ascending, filter: None, limit: None };
        let mut cursor = env.scan_stored(request, true)?;
        let (mut found, mut more, needs_one) =
            (Children::default(), true, purpose == Purpose::Probe);
        while more {
            env.check_interrupts()?;
            let (mut batch, mut unloaded): (Vec<StoredRow>, _) = (Vec::new(), Vec::new());
            more = cursor.next_batch(&mut batch, SEARCH_ROWS).map_err(read_error)?;
            if through_index && !needs_one && batch.len() > 1 {
                super::prefetch::rows(env, || row_keys(self.codec, batch.iter()))?;
            }
            for stored in batch {
                let (key, value) = if through_index {
                    let key = self.codec.row_key_from_suffix(split_entry(&stored.value)?.0);
                    match env.get_stored(&key, true)? {
                        Some(value) => (key, value),
                        None => continue,
                    }
                } else {
                    (stored.key, stored.value)
                };
                let row = decode_columns(env, self.codec, (&key, &value), self.columns)?;
                if !matches(&row, &value[..])? {
                    continue;
                }
                if change.is_some() && has_references(&value) || !unloaded.is_empty() {
                    unloaded.push(StoredRow { key, value });
                } else {
                    found.push(env, &key, row)?;
                }
                if needs_one {
                    more = false;
                    break;
                }
            }
            if let Some(change) = change.filter(|_| !unloaded.is_empty()) {
                let wanted = used_by_action(env, change, purpose == Purpose::Delete)?;
                found.load(env, self.codec, unloaded, &wanted)?;
            }
        }
        found.0.as_mut().map_or(Ok(()), RowBuffer::finish)?;
        Ok(found)
    }

    /// Returns the key range to scan, and whether it belongs to a secondary index.
    fn range(&self) -> SqlResult<(KeyRange, bool)> {
        let Search { codec, columns, wanted, .. } = *self;
        let Some(position) = self.index else {
            return Ok((whole(codec, PRIMARY_INDEX), false));
        };
        let index = codec.index(position)?;
        let mut start = prefix(codec.relation().table_id, index.number).to_vec();
        for (attribute, column) in index.attributes.iter().zip(&index.columns).take(wanted.len()) {
            let place = columns.iter().position(|child| Some(*child) == *attribute);
            let Some(value) = place.and_then(|place| wanted.get(place)) else {
                break;
            };
            column.encode(value, &mut start)?;
        }
        let end = prefix_end(&start).ok_or_else(|| internal("key prefix has no upper bound"))?;
        Ok((KeyRange::Range { start: start.into(), end: end.into() }, !index.primary))
    }
}
