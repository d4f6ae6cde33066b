//! Finds the rows whose unique value passes to another existing row within one transaction.
//!
//! A commit does not record the order of its updates, and a subscriber checks its unique indexes
//! after each one. No order at all works for two rows that swap their values. So such a *displaced*
//! row is sent as a delete before all updates, and an insert after them.
//!
//! Which rows an exclusion constraint sets against each other is not worked out. Of the rows whose
//! constrained columns change, all but the first are displaced.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use encoding::references::references;
use executor::rows::split_entry;
use protocol::TableId;
use protocol::key::table_of;
use protocol::threshold::Threshold;
use types::SqlResult;

use super::tables::Table;

/// The limit on the bytes of remembered keys. Beyond it, all rows of a table count as displaced.
/// It is the same on every node, so that a transaction is always sent in the same way.
const MAXIMUM_KEY_BYTES: Threshold = Threshold::new(8 << 20, 256..=256);

#[derive(Default)]
pub struct Displaced {
    rows: HashSet<Bytes>,
    key_bytes: usize,
    whole_tables: HashSet<TableId>,
    /// The tables in which an update has changed a column of an exclusion constraint.
    with_moved_row: HashSet<TableId>,
}

/// Whether two stored rows may differ in one of `columns`. Large values are not compared.
fn may_differ(old: &[u8], new: &[u8], columns: &[usize]) -> SqlResult<bool> {
    if references(old).chain(references(new)).any(|(column, _)| columns.contains(&column)) {
        return Ok(true);
    }
    let (old, new) = (RowView::new(old)?, RowView::new(new)?);
    for column in columns {
        if old.raw(*column)? != new.raw(*column)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Displaced {
    pub fn contains(&self, row: &[u8]) -> bool {
        self.rows.contains(row) || table_of(row).is_some_and(|id| self.whole_tables.contains(&id))
    }

    /// Examines the keys and values of unique index entries that the transaction writes. `earlier`
    /// reads keys as of just before its commit.
    pub fn note(
        &mut self,
        entries: Vec<(Arc<Table>, Bytes, Bytes)>,
        earlier: impl Fn(&[Bytes]) -> SqlResult<Vec<Option<Bytes>>>,
    ) -> SqlResult<()> {
        let keys: Vec<Bytes> = entries.iter().map(|(_, key, _)| key.clone()).collect();
        for ((table, _, new), old) in entries.iter().zip(earlier(&keys)?) {
            let Some(old) = old else { continue };
            let (giver, taker) = (split_entry(&old)?.0, split_entry(new)?.0);
            // An inserted row can take the value, because inserts are sent last.
            if giver == taker || earlier(&[table.codec.row_key_from_suffix(taker)])? == [None] {
                continue;
            }
            self.add(table.codec.row_key_from_suffix(giver));
        }
        Ok(())
    }

    /// Examines an update of a table with exclusion constraints.
    pub fn note_update(
        &mut self,
        table: &Table,
        key: Bytes,
        old: &[u8],
        new: &[u8],
    ) -> SqlResult<()> {
        if may_differ(old, new, &table.excluding_columns)?
            && !self.with_moved_row.insert(table.stored().table_id)
        {
            self.add(key);
        }
        Ok(())
    }

    pub fn add_table(&mut self, table: &Table) {
        self.whole_tables.insert(table.stored().table_id);
    }

    fn add(&mut self, row: Bytes) {
        self.key_bytes += row.len();
        if self.key_bytes > MAXIMUM_KEY_BYTES.get() {
            self.whole_tables.extend(table_of(&row));
        } else {
            self.rows.insert(row);
        }
    }
}
