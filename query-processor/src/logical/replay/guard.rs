//! Checks that a replayed transaction replaces nothing that was written after the failover.
//!
//! The guard reads the transaction's write set, so it covers whatever the script has done. A stored
//! row or descriptor is *newer* if its commit timestamp is after the failover, unless the replay
//! wrote it. That shows in the row's version stamp, or in a [`Mark`].
//!
//! | the transaction | conflicts if |
//! | --- | --- |
//! | replaces or deletes a row or a descriptor | that is newer |
//! | inserts a row | the key was deleted after the failover |
//! | only adds to a row's counters | a client has written the row since, other than by adding to them |
//! | drops, truncates or rewrites a table, or drops a column | any row of the table is newer |
//!
//! It also checks foreign keys, which the script has turned off to keep their actions from running.

use std::collections::HashSet;

use bytes::Bytes;
use catalog::{ConstraintKind, Descriptor, Relation, RelationKind};
use encoding::RowView;
use executor::environment::ReadRequest;
use executor::modify::foreign_keys::unchecked::{self, WrittenRow};
use protocol::TableId;
use protocol::key::{
    DESCRIPTOR_TABLE, FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, PRIMARY_INDEX, prefix, prefix_end,
    table_of,
};
use protocol::storage::{Direction, ScanCursor, ScanRequest, StoredRow};
use types::SqlResult;

use super::deletions::Deletions;
use super::rows::Mark;
use super::{is_new, name_of, refused, row_name};
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::transaction::Transaction;
use crate::transaction::state::Replayed;

/// The number of rows that are checked together.
const BATCH_ROWS: usize = 256;
/// The most rows that one transaction marks, because system rows must fit in one commit. A later
/// lost commit may take the others for newer ones.
const MARKED_ROWS_MAX: usize = 10_000;

/// The keys that start with `start`.
pub fn range_of(start: &[u8]) -> (Bytes, Bytes) {
    let end = prefix_end(start).expect("not the last key");
    (Bytes::copy_from_slice(start), end.into())
}

/// Reads `keys` at the transaction's snapshot, without its own writes.
pub fn read_committed(transaction: &Transaction, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
    transaction.storage().multi_get(keys, transaction.tau_start()).map_err(errors::from_read)
}

/// Like [`read_committed`], for the keys that start with `start`.
pub fn scan_committed(
    transaction: &Transaction,
    start: &[u8],
    visit: impl FnMut(&[StoredRow]) -> SqlResult<()>,
) -> SqlResult<()> {
    let (start, end) = range_of(start);
    let tau = transaction.tau_start();
    let direction = Direction::Ascending;
    let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    each_batch(transaction.storage().scan(request).map_err(errors::from_read)?, visit)
}

fn each_batch(
    mut cursor: Box<dyn ScanCursor>,
    mut visit: impl FnMut(&[StoredRow]) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut has_more = true;
    while has_more {
        limits::check();
        let mut batch = Vec::new();
        has_more = cursor.next_batch(&mut batch, BATCH_ROWS).map_err(errors::from_read)?;
        visit(&batch)?;
    }
    Ok(())
}

/// The version stamp of a stored row, or 0, which no transaction has, if it lacks one.
pub fn stamp_in(row: &[u8]) -> SqlResult<u32> {
    Ok(RowView::new(row)?.stamp().unwrap_or(0))
}

fn has_counters(table: &Relation) -> bool {
    table.live_columns().any(|column| column.merges_deltas())
}

/// Whether the replay marks the table's rows. A delta leaves a row's stamp as it is. Without a
/// primary key, the script may pick an equal row that an unrelated lost commit wrote.
fn needs_marks(table: &Relation) -> bool {
    has_counters(table) || table.primary_key().is_none()
}

fn has_foreign_keys(table: &Relation) -> bool {
    table.constraints.iter().any(|one| matches!(one.kind, ConstraintKind::ForeignKey(_)))
}

fn table_in(descriptor: Option<&[u8]>) -> Option<Relation> {
    match descriptor.and_then(Descriptor::decode) {
        Some(Descriptor::Relation(table)) if table.kind == RelationKind::Table => Some(*table),
        _ => None,
    }
}

/// Whether the change of a table's definition discards stored values.
pub fn discards_values(before: &Relation, after: Option<&Relation>) -> bool {
    let Some(after) = after else { return true };
    let is_kept = |number| after.column_by_number(number).is_some_and(|column| !column.dropped);
    before.table_id != after.table_id || !before.live_columns().all(|one| is_kept(one.number))
}

struct Guard<'a> {
    environment: &'a StatementEnvironment,
    transaction: &'a Transaction,
    replayed: Replayed,
    /// The version stamps of the replayed commits that this one builds on.
    stamps: HashSet<u32>,
    /// The stamps that the old primary had in the rows to whose counters this commit adds.
    counted: HashSet<u32>,
    deletions: Deletions<'a>,
    /// The marks of this transaction's writes. They replace those that the checks read.
    marks: Vec<Mark>,
}

/// Checks the transaction's writes, and marks them as the replay's.
pub fn check(
    environment: &StatementEnvironment,
    replayed: Replayed,
    stamps: HashSet<u32>,
    counted: HashSet<u32>,
) -> SqlResult<()> {
    let mut guard = Guard {
        environment,
        transaction: &environment.transaction,
        replayed,
        stamps,
        counted,
        deletions: Deletions::since(environment, replayed.failover)?,
        marks: Vec::new(),
    };
    guard.check_written_rows()?;
    let descriptors = range_of(&prefix(DESCRIPTOR_TABLE, PRIMARY_INDEX));
    for write in environment.transaction.writes_in(&descriptors).into_iter().flatten() {
        let (key, new) = write.map_err(errors::from_read)?;
        guard.check_descriptor(key, new)?;
    }
    guard.marks.into_iter().try_for_each(|mark| mark.write(&environment.transaction))
}

impl Guard<'_> {
    fn written_since_failover(&self, keys: &[Bytes]) -> SqlResult<Vec<bool>> {
        let (start, tau) = (self.replayed.failover.start, self.transaction.tau_start());
        self.transaction.storage().written_after(keys, start, tau).map_err(errors::from_read)
    }

    /// The mark of the values of `row` with the stamp of `stamped`.
    fn row_mark(&self, key: &[u8], row: &[u8], stamped: &[u8]) -> SqlResult<Mark> {
        let view = RowView::new(row)?;
        let mut bytes = view.version_bytes();
        bytes.truncate(bytes.len() - view.stamp().map_or(0, |stamp| size_of_val(&stamp)));
        bytes.extend(RowView::new(stamped)?.stamp().into_iter().flat_map(u32::to_le_bytes));
        Ok(Mark::new(self.replayed.failover, key, &bytes))
    }

    fn is_own_row(&self, table: &Relation, key: &[u8], row: &[u8]) -> SqlResult<bool> {
        let stamp = RowView::new(row)?.stamp();
        if !has_counters(table) && stamp.is_some_and(|stamp| self.stamps.contains(&stamp)) {
            return Ok(true);
        }
        Ok(needs_marks(table) && self.row_mark(key, row, row)?.exists(self.transaction)?)
    }

    /// Whether clients have only added to the counters of `row`. Any other write replaces its stamp.
    fn has_only_increments(&self, row: &[u8]) -> SqlResult<bool> {
        let stamp = stamp_in(row)?;
        Ok(self.counted.contains(&stamp) || self.stamps.contains(&stamp))
    }

    fn conflict<T>(&self, table: &Relation, key: &[u8]) -> SqlResult<T> {
        let row = row_name(self.environment, table, key);
        Err(refused(&format!("{row} was written after the failover")))
    }

    fn check_written_rows(&mut self) -> SqlResult<()> {
        let bound = |table| Bytes::copy_from_slice(&prefix(TableId(table), 0));
        let range = (bound(FIRST_USER_TABLE), bound(FIRST_TEMPORARY_TABLE));
        let mut batch: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        for write in self.transaction.writes_in(&range).into_iter().flatten() {
            limits::check();
            let (key, value) = write.map_err(errors::from_read)?;
            let table = table_of(&key);
            if table.is_none_or(|table| !key.starts_with(&prefix(table, PRIMARY_INDEX))) {
                continue;
            }
            let is_next_table = batch.first().is_some_and(|(first, _)| table_of(first) != table);
            if is_next_table || batch.len() >= BATCH_ROWS {
                self.check_batch(std::mem::take(&mut batch))?;
            }
            batch.push((key, value));
        }
        self.check_batch(batch)
    }

    /// Checks writes to one table.
    fn check_batch(&mut self, writes: Vec<(Bytes, Option<Bytes>)>) -> SqlResult<()> {
        let environment = self.environment;
        let id = writes.first().and_then(|(key, _)| table_of(key));
        // `check_descriptor` covers the tables that the transaction has dropped or created.
        let table = id.and_then(|id| environment.catalog.relation_of_table(id));
        let Some(table) = table.filter(|table| !is_new(environment, table)) else { return Ok(()) };
        let keys = Vec::from_iter(writes.iter().map(|(key, _)| key.clone()));
        let stored = read_committed(self.transaction, &keys)?;
        let rows = writes.into_iter().zip(stored);
        let rows = Vec::from_iter(rows.map(|((key, new), old)| WrittenRow { key, old, new }));
        let mut not_deleted = Vec::new();
        for (row, is_written) in rows.iter().zip(self.written_since_failover(&keys)?) {
            let WrittenRow { key, old, new } = row;
            let is_delta = self.transaction.has_only_added_to(key);
            match old {
                _ if self.replayed.overwrites => {}
                Some(old) if is_written && !self.is_own_row(table, key, old)? => {
                    if !is_delta || !self.has_only_increments(old)? {
                        return self.conflict(table, key);
                    }
                    // The row stays a newer one, even if the delta restores the marked values.
                    Mark::remove(self.transaction, key)?;
                    continue;
                }
                None if new.is_some() => not_deleted.push(key.clone()),
                Some(_) | None => {}
            }
            if is_delta && self.marks.len() >= MARKED_ROWS_MAX {
                // A client's delta could restore the values that are marked now.
                Mark::remove(self.transaction, key)?;
            } else if let Some(new) = new {
                let stamped = if is_delta { old.as_ref().unwrap_or(new) } else { new };
                self.mark_row(table, key, new, stamped)?;
            }
        }
        self.deletions.check_rows(table, &not_deleted)?;
        if has_foreign_keys(table) || !environment.catalog.foreign_keys_into(table.oid).is_empty() {
            unchecked::check(environment, table.oid, &rows)?;
        }
        Ok(())
    }

    fn mark_row(
        &mut self,
        table: &Relation,
        key: &[u8],
        row: &[u8],
        stamped: &[u8],
    ) -> SqlResult<()> {
        if needs_marks(table) && self.marks.len() < MARKED_ROWS_MAX {
            self.marks.push(self.row_mark(key, row, stamped)?);
        }
        Ok(())
    }

    fn check_descriptor(&mut self, key: Bytes, new: Option<Bytes>) -> SqlResult<()> {
        let failover = self.replayed.failover;
        let keys = std::slice::from_ref(&key);
        let old = read_committed(self.transaction, keys)?.pop().flatten();
        let before = table_in(old.as_deref());
        let after = table_in(new.as_deref());
        if let Some(stored) = &old
            && !self.replayed.overwrites
            && self.written_since_failover(keys)? == [true]
            && !Mark::new(failover, &key, stored).exists(self.transaction)?
        {
            // The script has only disabled triggers and enabled them again.
            if old == new {
                return Ok(());
            }
            let name = match Descriptor::decode(stored) {
                Some(Descriptor::Relation(one)) => name_of(self.environment, &one),
                Some(Descriptor::Schema(one)) => format!("schema {}", one.name),
                Some(Descriptor::Type(one)) => format!("type {}", one.name),
                Some(Descriptor::Routine(one)) => format!("routine {}", one.name),
                _ => "an object".to_owned(),
            };
            return Err(refused(&format!("the definition of {name} changed after the failover")));
        }
        if let Some(before) = &before
            && !self.replayed.overwrites
            && discards_values(before, after.as_ref())
        {
            self.check_all_rows(before)?;
        }
        if let Some(after) = after.filter(|after| is_new(self.environment, after)) {
            self.check_new_table(&after)?;
        }
        self.marks.extend(new.map(|new| Mark::new(failover, &key, &new)));
        Ok(())
    }

    /// Fails if any stored row of `table` is newer, or is written before COMMIT.
    fn check_all_rows(&self, table: &Relation) -> SqlResult<()> {
        let rows = prefix(table.table_id, PRIMARY_INDEX);
        let (start, end) = range_of(&rows);
        self.transaction.guard(start, end);
        scan_committed(self.transaction, &rows, |rows| {
            let keys = Vec::from_iter(rows.iter().map(|row| row.key.clone()));
            for (row, is_written) in rows.iter().zip(self.written_since_failover(&keys)?) {
                if is_written && !self.is_own_row(table, &row.key, &row.value)? {
                    return self.conflict(table, &row.key);
                }
            }
            Ok(())
        })
    }

    /// The rows of a new table replace none. They are scanned, because the write set lacks those
    /// that were committed ahead.
    fn check_new_table(&mut self, table: &Relation) -> SqlResult<()> {
        if has_foreign_keys(table) || needs_marks(table) {
            let (start, end) = range_of(&prefix(table.table_id, PRIMARY_INDEX));
            let direction = Direction::Ascending;
            let request = ReadRequest { start, end, direction, filter: None, limit: None };
            each_batch(self.transaction.scan(request, false)?, |rows| {
                let mut written = Vec::with_capacity(rows.len());
                for StoredRow { key, value } in rows {
                    self.mark_row(table, key, value, value)?;
                    written.push(WrittenRow {
                        key: key.clone(),
                        old: None,
                        new: Some(value.clone()),
                    });
                }
                match has_foreign_keys(table) {
                    true => unchecked::check(self.environment, table.oid, &written),
                    false => Ok(()),
                }
            })?;
        }
        self.marks.push(Mark::of_table(self.replayed.failover, table.table_id));
        Ok(())
    }
}
