//! The schema history: when each table's definition and rows last changed. Every shard has its own
//! copy.

use std::collections::BTreeMap;

use protocol::transaction::SchemaUse;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::classes::Relation;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Changes {
    definition: Timestamp,
    rows: Timestamp,
}

/// One table's last changes, in the form that is sent to the next leader in a planned leader
/// transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TableHistory(TableId, Changes);

/// How this transaction's use of a table (`mine`) is affected by another transaction's use
/// (`other`). The other transaction has committed, or received a yes vote, since this transaction's
/// snapshot.
///
/// A schema change that does not depend on the table's rows does not conflict with a concurrent row
/// write. It must only commit with a later timestamp than that write.
pub fn relation(mine: SchemaUse, other: SchemaUse) -> Relation {
    use SchemaUse::{Definition, DefinitionAndRows, Rows};
    match (mine, other) {
        _ if mine.table() != other.table() => Relation::Free,
        (Rows(_), Rows(_)) => Relation::Free,
        (Definition(_), Rows(_)) => Relation::Later,
        (DefinitionAndRows(_), Rows(_)) => Relation::Conflict,
        (_, Definition(_) | DefinitionAndRows(_)) => Relation::Conflict,
    }
}

/// The schema history: for each table, when its definition and its rows last changed. It holds a
/// bounded number of tables.
#[derive(Clone, Debug, Hash)]
pub struct SchemaHistory {
    tables: BTreeMap<TableId, Changes>,
    maximum: usize,
}

impl SchemaHistory {
    pub fn new(maximum: usize) -> SchemaHistory {
        SchemaHistory { tables: BTreeMap::new(), maximum }
    }

    pub fn clear(&mut self) {
        self.tables.clear();
    }

    pub fn history(&self) -> Vec<TableHistory> {
        self.tables.iter().map(|(table, changes)| TableHistory(*table, *changes)).collect()
    }

    /// Replaces the recorded table changes with `history`. If not all tables fit, returns the time
    /// of the latest change that was dropped; the caller must raise its floor to that time.
    pub fn restore(&mut self, history: Vec<TableHistory>) -> Timestamp {
        self.clear();
        let mut floor = None;
        for TableHistory(table, changes) in history {
            floor = floor.max(self.record(SchemaUse::Definition(table), changes.definition));
            floor = floor.max(self.record(SchemaUse::Rows(table), changes.rows));
        }
        floor.unwrap_or_default()
    }

    /// Whether `mine`, a transaction's use of one table, conflicts with a change of that table that
    /// committed after `tau_start`.
    pub fn conflicts(&self, mine: SchemaUse, tau_start: Timestamp) -> bool {
        let Some(changes) = self.tables.get(&mine.table()) else {
            return false;
        };
        let rows = matches!(mine, SchemaUse::DefinitionAndRows(_)) && changes.rows > tau_start;
        rows || changes.definition > tau_start
    }

    /// Records a commit's use of a table. If the history is full, another table may be evicted to
    /// make room. The method then returns the time of the evicted table's last change, and the
    /// caller must raise its floor to that time.
    pub fn record(&mut self, used: SchemaUse, tau_commit: Timestamp) -> Option<Timestamp> {
        let mut floor = None;
        if self.tables.len() >= self.maximum && !self.tables.contains_key(&used.table()) {
            let oldest =
                self.tables.iter().min_by_key(|(_, changes)| changes.definition.max(changes.rows));
            if let Some((table, changes)) = oldest.map(|(table, changes)| (*table, *changes)) {
                floor = Some(changes.definition.max(changes.rows));
                self.tables.remove(&table);
            }
        }
        let changes = self.tables.entry(used.table()).or_default();
        match used {
            SchemaUse::Rows(_) => changes.rows = changes.rows.max(tau_commit),
            SchemaUse::Definition(_) | SchemaUse::DefinitionAndRows(_) => {
                changes.definition = changes.definition.max(tau_commit);
            }
        }
        floor
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SchemaUse::{Definition, DefinitionAndRows, Rows};

    const T: TableId = TableId(1_000);

    #[test]
    fn schema_change_conflicts_only_within_its_table() {
        let mut history = SchemaHistory::new(8);
        history.record(Definition(T), Timestamp(10));
        for mine in [Rows(T), Definition(T), DefinitionAndRows(T)] {
            assert!(history.conflicts(mine, Timestamp(9)));
            assert!(!history.conflicts(mine, Timestamp(10)));
        }
        assert!(!history.conflicts(Rows(TableId(7)), Timestamp(0)));
    }

    #[test]
    fn row_writes_conflict_only_with_ddl_that_depends_on_the_rows() {
        let mut history = SchemaHistory::new(8);
        history.record(Rows(T), Timestamp(10));
        assert!(!history.conflicts(Rows(T), Timestamp(1)));
        assert!(!history.conflicts(Definition(T), Timestamp(1)));
        assert!(history.conflicts(DefinitionAndRows(T), Timestamp(9)));
        assert_eq!(relation(Definition(T), Rows(T)), Relation::Later);
    }

    /// The adjudicator raises its floor to the returned timestamp.
    #[test]
    fn evicting_a_table_from_schema_history_returns_its_last_change_time() {
        let mut history = SchemaHistory::new(2);
        assert_eq!(history.record(Rows(TableId(1)), Timestamp(5)), None);
        assert_eq!(history.record(Rows(TableId(2)), Timestamp(6)), None);
        assert_eq!(history.record(Rows(TableId(3)), Timestamp(7)), Some(Timestamp(5)));
    }
}
