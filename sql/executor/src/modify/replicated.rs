//! Applies a subscription's changes of single rows, without a plan.
//!
//! Constraints are checked, indexes are maintained and row triggers fire, as in a statement.
//! Statement triggers do not fire. Inheritance children are not searched.

use std::cell::RefCell;

use bytes::Bytes;
use catalog::IndexState;
use planner::plan::Target;
use protocol::key::prefix_end;
use protocol::storage::Direction;
use types::{Datum, Row, SqlResult};

use super::foreign_keys::{EventQueue, run_events};
use super::partitions::{Destination, Writers};
use super::triggers::Event;
use super::writer::identical::identical;
use crate::context::{internal, read_error};
use crate::environment::{Environment, ReadRequest};
use crate::evaluate::Scope;
use crate::rows::{IndexCodec, RowCodec, split_entry};

/// The maximum number of candidate rows that are read at a time.
const SEARCH_ROWS: usize = 256;

/// The values of some columns, each with its position in the table's row.
pub type Values = Vec<(usize, Datum)>;

pub enum Change {
    /// A complete row, with its defaults.
    Insert(Row),
    /// Changes one row that has the values `identity`.
    Update {
        identity: Values,
        assigned: Values,
    },
    Delete {
        identity: Values,
    },
}

/// Where the last search without a unique key found its row. The next one starts there: a statement
/// on the publisher changes rows mostly in the order of their insertion, so all its changes
/// together need about one scan.
#[derive(Default)]
pub struct SearchStart(Bytes);

/// Returns `false` if the row to update or delete does not exist.
pub fn apply(
    env: &dyn Environment,
    target: &Target,
    change: Change,
    start: &mut SearchStart,
) -> SqlResult<bool> {
    let events = RefCell::new(EventQueue::default());
    let writers = Writers::new(env, move || Scope::detached(env, &[], &[]), target, &events)?;
    match change {
        Change::Insert(row) => {
            let destination = writers.for_row(&row)?;
            let writer = destination.writer();
            if let Some(mut row) = writer.before_insert(destination.to_leaf_row(row))? {
                writer.complete(&mut row)?;
                writer.insert(&row)?;
                writers.changed(Event::Insert, None, Some(&destination.to_table_row(row)))?;
            }
        }
        Change::Update { identity, assigned } => {
            let Some((destination, key, old)) = find(env, &writers, identity, start)? else {
                return Ok(false);
            };
            let old = destination.to_table_row(old);
            let mut new = old.clone();
            if !destination.writer().relation().triggers.is_empty() {
                let numbers = assigned.iter().map(|(position, _)| *position as i16 + 1);
                writers.table.set_assigned_columns(numbers.collect());
            }
            assigned.into_iter().for_each(|(position, value)| new[position] = value);
            writers.update(&destination, &key, (&old[..], new), &[], &|_| Ok(()))?;
        }
        Change::Delete { identity } => {
            let Some((destination, key, old)) = find(env, &writers, identity, start)? else {
                return Ok(false);
            };
            if destination.writer().before_delete(&key, &old)? {
                destination.writer().delete(&key, &old)?;
            }
        }
    }
    drop(writers);
    run_events(env, &events).map(|()| true)
}

/// Finds a row with the given values. Returns its partition, its key, and the row in the column
/// order of that partition.
fn find<'w, 'a>(
    env: &dyn Environment,
    writers: &'w Writers<'a>,
    identity: Values,
    start: &mut SearchStart,
) -> SqlResult<Option<(Destination<'w, 'a>, Bytes, Row)>> {
    let width = writers.table.relation().columns.len();
    let (mut row, mut marks) = (vec![Datum::Null; width], vec![Datum::Null; width]);
    for (position, value) in identity {
        (row[position], marks[position]) = (value, Datum::Bool(true));
    }
    let destination = writers.for_row(&row)?;
    let is_known = destination.to_leaf_row(marks).into_iter().map(|mark| !mark.is_null());
    let wanted = Wanted { row: destination.to_leaf_row(row), is_known: is_known.collect() };
    let found = wanted.search(env, destination.writer().codec(), start)?;
    Ok(found.map(|(key, row)| (destination, key, row)))
}

/// The row to find, of which some columns are known.
struct Wanted {
    row: Row,
    is_known: Vec<bool>,
}

impl Wanted {
    /// The values of the leading columns of `index` that are known.
    fn leading(&self, index: &IndexCodec) -> Row {
        let known = |attribute: &Option<usize>| attribute.filter(|at| self.is_known[*at]);
        index.attributes.iter().map_while(known).map(|at| self.row[at].clone()).collect()
    }

    fn matches(&self, row: &Row) -> bool {
        let mut columns = self.row.iter().zip(row).zip(&self.is_known);
        columns.all(|((wanted, found), is_known)| !is_known || identical(wanted, found))
    }

    /// Uses a unique index if all its columns are known. Otherwise compares the rows that the index
    /// with the most known leading columns leads to, or all rows.
    fn search(
        &self,
        env: &dyn Environment,
        codec: &RowCodec,
        last: &mut SearchStart,
    ) -> SqlResult<Option<(Bytes, Row)>> {
        let mut best: Option<(usize, Row)> = None;
        for (position, index) in codec.relation().indexes.iter().enumerate() {
            let layout = codec.index(position)?;
            let is_ordered = layout.inverted.is_empty() && layout.vector.is_none();
            if !is_ordered || index.state != IndexState::Valid || index.predicate.is_some() {
                continue;
            }
            let values = self.leading(layout);
            if values.len() == layout.attributes.len() && layout.is_exclusive(&values) {
                let key = codec.unique_key(position, &values)?;
                let Some(value) = env.get(&key)? else { return Ok(None) };
                return stored_row(env, codec, layout.primary, key, value).map(Some);
            }
            if values.len() > best.as_ref().map_or(0, |(_, values)| values.len()) {
                best = Some((position, values));
            }
        }
        let (start, holds_rows) = match best {
            Some((position, values)) => {
                (codec.unique_key(position, &values)?, codec.index(position)?.primary)
            }
            None => (Bytes::copy_from_slice(&codec.row_prefix()), true),
        };
        let end = prefix_end(&start).ok_or_else(|| internal("a key range has no end"))?.into();
        let middle = if last.0.starts_with(&start) { last.0.clone() } else { start.clone() };
        for (start, end) in [(middle.clone(), end), (start, middle)] {
            let direction = Direction::Ascending;
            let mut cursor =
                env.scan(ReadRequest { start, end, direction, filter: None, limit: None })?;
            let (mut batch, mut has_more, mut wanted) = (Vec::new(), true, 2);
            while has_more {
                env.check_interrupts()?;
                has_more = cursor.next_batch(&mut batch, wanted).map_err(read_error)?;
                wanted = (wanted * 2).min(SEARCH_ROWS);
                for entry in batch.drain(..) {
                    let found = stored_row(env, codec, holds_rows, entry.key.clone(), entry.value)?;
                    if self.matches(&found.1) {
                        last.0 = Bytes::copy_from_slice(&entry.key);
                        return Ok(Some(found));
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Decodes a row, or reads the row that an index entry points to.
fn stored_row(
    env: &dyn Environment,
    codec: &RowCodec,
    is_row: bool,
    key: Bytes,
    value: Bytes,
) -> SqlResult<(Bytes, Row)> {
    if is_row {
        return Ok((key, codec.decode(&value)?));
    }
    let key = codec.row_key_from_suffix(split_entry(&value)?.0);
    let value = env.get(&key)?.ok_or_else(|| internal("an index entry has no row"))?;
    Ok((key, codec.decode(&value)?))
}
