//! Describes one written row, as JSON and as SQL.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Relation, RelationKind};
use protocol::Timestamp;
use protocol::storage::StoredRow;
use protocol::transaction::Delta;
use types::SqlResult;
use types::formats::Formats;

use super::old_rows::{OldRow, OldRows};
use super::printer::{Fields, Printer};
use super::script::{Replay, Target};
use super::{Change, Columns, RowName, hex};
use crate::execution::expressions::describe_key;

#[derive(Clone, Copy)]
pub enum RowChange<'a> {
    Write(Option<&'a [u8]>),
    Add(&'a [Delta]),
}

fn by_name(fields: &Fields<'_>) -> Columns {
    fields.iter().map(|(column, value)| (column.name.clone(), value.clone())).collect()
}

/// Describes the change of one row, and adds the SQL for it to `replay`. Returns `None` for the
/// deletion of a row that did not exist.
pub fn describe(
    (printer, relation): (&Printer, &Arc<Relation>),
    (key, change, tau): (&[u8], RowChange<'_>, Timestamp),
    old_rows: &mut OldRows,
    replay: &mut Replay<'_>,
) -> SqlResult<Option<Change>> {
    let has_key = relation.primary_key().is_some();
    let old_row = old_rows.get(key, has_key, tau)?;
    let mut is_whole = true;
    let mut fields = |row: &[u8], at: Timestamp, is_needed: bool| {
        let retained = old_rows.storage_has_fork().then_some(at);
        let (row, is_found) = old_rows.large_values.load(key, row, retained)?;
        is_whole &= is_found || !is_needed;
        printer.row(relation, &row)
    };
    let new = match change {
        RowChange::Write(Some(row)) => Some(fields(row, tau, true)?),
        RowChange::Write(None) if matches!(old_row, OldRow::Absent) => return Ok(None),
        RowChange::Write(None) | RowChange::Add(_) => None,
    };
    let old = match &old_row {
        OldRow::Known(row) if !has_key || new.is_none() => {
            Some(fields(row, tau.minus_nanos(1), !has_key)?)
        }
        OldRow::Known(_) | OldRow::Absent | OldRow::UnderSameKey | OldRow::Unknown => None,
    };
    let key_fields = printer.key(relation, key, new.as_ref().or(old.as_ref()));
    let existed = !matches!(old_row, OldRow::Absent);
    // The replay gives the rows that it writes new row ids, so it finds those by their values.
    let is_from_fork = existed && !replay.dependencies().was_written(key);
    let is_under_same_key = matches!(old_row, OldRow::UnderSameKey);
    let ctid = (!has_key && (is_from_fork || is_under_same_key)).then(|| {
        let handle = types::tid::handle(key);
        format!("({},{})", handle >> 16, handle & 0xFFFF)
    });
    let table = printer.relation(relation);
    let target = (key_fields.as_ref().map(Target::Key))
        .or(ctid.as_deref().map(Target::Ctid))
        .or(old.as_ref().map(Target::Values));
    if relation.kind != RelationKind::Table {
        replay.stop(printer, &format!("the rows of materialized view {table} were written"))?;
    } else if existed && target.is_none() {
        replay.stop(printer, &format!("an old row of {table} cannot be identified"))?;
    } else if !is_whole {
        replay.stop(
            printer,
            &format!("a large value that an update of {table} kept is no longer known"),
        )?;
    }
    let target = target.filter(|_| existed);
    let name = RowName {
        key_columns: key_fields.as_ref().map(by_name),
        old: old.as_ref().filter(|_| !has_key).map(by_name),
        ctid: ctid.clone().filter(|_| old.is_none()),
        ..row_name(printer, relation, key)
    };
    Ok(Some(match change {
        RowChange::Write(row) => {
            if !has_key {
                old_rows.written(key, row)?;
            }
            replay.dependencies().write_row(key);
            if let Some(target) = target {
                replay.delete(printer, relation, target)?;
                // A DELETE that finds no row leaves no trace for the guard, unless an INSERT of
                // the same key follows.
                if ctid.is_some() || has_key && new.is_none() {
                    replay.require_not_deleted(printer, relation, key)?;
                }
            }
            let Some(new) = &new else { return Ok(Some(Change::Delete(name))) };
            let is_update = matches!(old_row, OldRow::Known(_));
            replay.dependencies().link_row(&printer.catalog, relation, new, is_update);
            replay.insert(printer, relation, new)?;
            Change::Upsert { name, row: by_name(new) }
        }
        RowChange::Add(deltas) => {
            let amount = |delta: &Delta| {
                let column = relation.columns.get(usize::from(delta.column))?;
                (!column.dropped).then(|| (column.name.clone(), delta.amount))
            };
            let by: BTreeMap<String, i64> = deltas.iter().filter_map(amount).collect();
            if !has_key && let OldRow::Known(row) = &old_row {
                old_rows.incremented(key, row, deltas)?;
            }
            if let Some(target) = target.filter(|_| !by.is_empty()) {
                replay.dependencies().increment_row(key);
                if ctid.is_some() {
                    replay.require_not_deleted(printer, relation, key)?;
                }
                let stamp = old_rows.stamp(key, &old_row)?;
                replay.increment(printer, relation, target, &by, stamp)?;
            }
            Change::Increment { name, by }
        }
    }))
}

/// Describes a bulk-loaded row, which has no previous version.
pub fn loaded(
    (printer, relation): (&Printer, &Arc<Relation>),
    stored: &StoredRow,
    replay: &mut Replay<'_>,
) -> SqlResult<Change> {
    let row = printer.row(relation, &stored.value)?;
    replay.dependencies().write_row(&stored.key);
    replay.dependencies().link_row(&printer.catalog, relation, &row, false);
    replay.insert(printer, relation, &row)?;
    let key_columns = printer.key(relation, &stored.key, Some(&row)).as_ref().map(by_name);
    let name = RowName { key_columns, ..row_name(printer, relation, &stored.key) };
    Ok(Change::Upsert { name, row: by_name(&row) })
}

fn row_name(printer: &Printer, relation: &Relation, key: &[u8]) -> RowName {
    let shown = describe_key(&printer.catalog, relation, key, &Formats::default());
    RowName {
        database: printer.database.clone(),
        table: printer.relation(relation),
        key: shown.unwrap_or_else(|| hex(key)),
        key_columns: None,
        old: None,
        ctid: None,
    }
}
