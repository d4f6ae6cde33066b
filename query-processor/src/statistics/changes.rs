//! Counts the rows written to each table, to trigger auto-analyze and the maintenance of vector
//! indexes.
//!
//! Each node counts only its own commits. With n writing nodes, an ANALYZE can therefore take n
//! times as many changes, but no election is needed.

use std::collections::HashSet;

use limits::shared::Mutex;
use protocol::TableId;
use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, PREFIX_BYTES, PRIMARY_INDEX, table_of,
};
use protocol::transaction::CommitRequest;

use crate::governor::counted_map::CountedMap;

/// Whether changes to the table are counted for auto-analyze. System tables are not counted, nor
/// are temporary tables, which only their session can analyze.
fn is_counted(table: TableId) -> bool {
    (FIRST_USER_TABLE..FIRST_TEMPORARY_TABLE).contains(&table.0)
}

/// A background job that visits the tables that were written.
#[derive(Clone, Copy)]
pub enum Follower {
    Analyze,
    VectorIndexes,
}

const FOLLOWERS: usize = 2;

#[derive(Default)]
struct Count {
    rows: u64,
    /// For each [`Follower`], whether the table is in its list.
    is_listed: [bool; FOLLOWERS],
}

/// Rows written through this node to each table since its last ANALYZE.
#[derive(Default)]
pub struct ChangeCounts {
    changes: CountedMap<TableId, Count>,
    /// For each [`Follower`], the tables that were written since it last asked.
    written: [Mutex<HashSet<TableId>>; FOLLOWERS],
}

impl ChangeCounts {
    /// Counts the rows written by a transaction that is about to commit.
    pub fn count(&self, request: &CommitRequest) {
        let mut run: Option<(TableId, u64)> = None;
        for write in &request.writes {
            let index = write.key.get(4..PREFIX_BYTES);
            let Some(table) = table_of(write.key).filter(|table| is_counted(*table)) else {
                continue;
            };
            if index != Some(&PRIMARY_INDEX.to_be_bytes()[..]) {
                continue;
            }
            run = match run {
                Some((same, rows)) if same == table => Some((table, rows + 1)),
                other => {
                    self.add_changes(other);
                    Some((table, 1))
                }
            };
        }
        self.add_changes(run);
    }

    fn add_changes(&self, run: Option<(TableId, u64)>) {
        let Some((table, rows)) = run else { return };
        let was_listed = {
            let changes = self.changes.held();
            let mut count = changes.entry(table).or_default();
            count.rows += rows;
            std::mem::replace(&mut count.is_listed, [true; FOLLOWERS])
        };
        for (written, _) in
            self.written.iter().zip(was_listed).filter(|(_, was_listed)| !was_listed)
        {
            written.lock().insert(table);
        }
    }

    /// The tables that were written since the last call for `follower`. The commits may not be
    /// decided yet.
    pub fn take_written(&self, follower: Follower) -> HashSet<TableId> {
        let written = std::mem::take(&mut *self.written[follower as usize].lock());
        for table in &written {
            self.changes
                .held()
                .entry(*table)
                .and_modify(|count| count.is_listed[follower as usize] = false);
        }
        written
    }

    /// Rows written through this node since the table was analyzed.
    pub fn changes(&self, table: TableId) -> u64 {
        self.changes.held().get(&table).map_or(0, |count| count.rows)
    }

    /// Subtracts `rows` from the table's count of changed rows. `rows` is the number of changes
    /// that a finished ANALYZE has taken into account.
    pub fn forget_changes(&self, table: TableId, rows: u64) {
        self.changes.held().remove_if_mut(&table, |_, count| {
            count.rows -= rows.min(count.rows);
            count.rows == 0
        });
    }
}
