//! Tracks how much tables have grown since their last ANALYZE, to improve row estimates and to
//! invalidate cached plans.
//!
//! The row counts have two sources. First, statements report the rows that they insert and delete,
//! even before they commit. This detects a transaction that fills a table. Second, full scans
//! report the rows that they read. This detects writes by other processes and nodes, so a plan that
//! scans a grown table invalidates itself. Rolled-back rows are not subtracted, since an
//! overestimate only makes the planner favour indexes.
//!
//! PostgreSQL asks the file system for a table's size whenever it plans. Here that would be a
//! request to storage, perhaps on another node, and would miss the transaction's own rows.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use limits::shared::RwLock;
use protocol::TableId;
use types::Oid;

/// The maximum number of tables that are tracked. When the limit is reached, an arbitrary eighth of
/// the entries is discarded. This also removes the entries of dropped tables.
const MAXIMUM_TABLES: usize = 100_000;
/// Cached plans are invalidated when a table has doubled and has gained at least this many rows.
const MINIMUM_GROWTH_ROWS: i64 = 64;
/// Special values of `outdated_at`. `NO_PLAN` means that no statement on the table has been planned
/// yet. `OUTDATED` means that the table's plans were invalidated, and no statement on it has been
/// planned since.
const NO_PLAN: i64 = i64::MAX;
const OUTDATED: i64 = i64::MAX - 1;

/// A relation's OID and its storage id, which TRUNCATE replaces.
pub type Table = (Oid, TableId);

#[derive(Default)]
pub struct TableGrowth {
    tables: RwLock<HashMap<Oid, Growth>>,
    epoch: AtomicU64,
}

struct Growth {
    storage: TableId,
    /// The number of rows that the last ANALYZE counted. The planner supplies it with each new
    /// plan.
    analyzed: AtomicI64,
    added: AtomicI64,
    /// When `added` (the rows added since ANALYZE) reaches this value, the table's cached plans are
    /// invalidated.
    outdated_at: AtomicI64,
}

impl TableGrowth {
    /// A counter that changes whenever cached plans become out of date, for example because a table
    /// has grown or has new statistics.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Returns the number of rows added since the last ANALYZE, which counted `analyzed` rows. Also
    /// records that a new plan depends on the table's current size.
    pub fn added_for_plan(&self, table: Table, analyzed: i64) -> i64 {
        self.with(table, |growth| {
            let added = growth.added.load(Ordering::Relaxed).max(0);
            let outdated_at = added + (analyzed + added).max(MINIMUM_GROWTH_ROWS);
            growth.analyzed.store(analyzed, Ordering::Relaxed);
            growth.outdated_at.fetch_min(outdated_at, Ordering::Relaxed);
            added
        })
    }

    /// The rows added since the last ANALYZE, less the deleted ones, as far as this process knows.
    pub fn added(&self, (relation, storage): Table) -> i64 {
        let tables = self.tables.read();
        let growth = tables.get(&relation).filter(|growth| growth.storage == storage);
        growth.map_or(0, |growth| growth.added.load(Ordering::Relaxed))
    }

    /// Records a statement's inserted rows minus its deleted rows.
    pub fn note_written(&self, table: Table, gained: i64) {
        self.with(table, |growth| {
            growth.added.fetch_add(gained, Ordering::Relaxed);
            self.check(growth);
        });
    }

    /// Records the number of rows that a full scan read.
    pub fn note_scanned(&self, table: Table, rows: i64) {
        self.with(table, |growth| {
            // Skip the table if no statement on it was planned since the last ANALYZE. In that case
            // `growth.analyzed`, the row count from the statistics, is not set.
            if growth.outdated_at.load(Ordering::Relaxed) != NO_PLAN {
                let added = rows - growth.analyzed.load(Ordering::Relaxed);
                growth.added.fetch_max(added, Ordering::Relaxed);
                self.check(growth);
            }
        });
    }

    /// Resets the growth count of a relation. Called when the relation has new statistics.
    pub fn forget(&self, relation: Oid) {
        self.tables.write().remove(&relation);
        self.epoch.fetch_add(1, Ordering::Relaxed);
    }

    fn check(&self, growth: &Growth) {
        if growth.added.load(Ordering::Relaxed) >= growth.outdated_at.load(Ordering::Relaxed) {
            growth.outdated_at.store(OUTDATED, Ordering::Relaxed);
            self.epoch.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn with<T>(&self, (relation, storage): Table, work: impl FnOnce(&Growth) -> T) -> T {
        let is_current = |growth: &&Growth| growth.storage == storage;
        if let Some(growth) = self.tables.read().get(&relation).filter(is_current) {
            return work(growth);
        }
        let mut tables = self.tables.write();
        if tables.len() >= MAXIMUM_TABLES {
            let mut places = (0..8).cycle();
            tables.retain(|_, _| places.next() != Some(0));
            self.epoch.fetch_add(1, Ordering::Relaxed);
        }
        let new = || Growth {
            storage,
            analyzed: AtomicI64::new(0),
            added: AtomicI64::new(0),
            outdated_at: AtomicI64::new(NO_PLAN),
        };
        let growth = tables.entry(relation).or_insert_with(new);
        if growth.storage != storage {
            *growth = new();
            self.epoch.fetch_add(1, Ordering::Relaxed);
        }
        work(growth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Table = (20_000, TableId(100));

    #[test]
    fn table_growth_invalidates_cached_plans_once_per_doubling() {
        let growth = TableGrowth::default();
        for row in 0..4_096 {
            assert_eq!(growth.added_for_plan(TABLE, 0), row);
            growth.note_written(TABLE, 1);
        }
        assert_eq!(growth.epoch(), 7, "at 64, 128 … 4,096 rows");
        assert_eq!(growth.added_for_plan((TABLE.0, TableId(101)), 0), 0, "truncated");
    }

    #[test]
    fn balanced_inserts_and_deletes_keep_cached_plans() {
        let growth = TableGrowth::default();
        growth.added_for_plan(TABLE, 10);
        for _ in 0..1_000 {
            growth.note_written(TABLE, 20);
            growth.note_written(TABLE, -20);
        }
        assert_eq!(growth.epoch(), 0);
    }

    #[test]
    fn full_scan_detects_table_growth_from_other_nodes() {
        let growth = TableGrowth::default();
        growth.note_scanned(TABLE, 1_000);
        assert_eq!(growth.added_for_plan(TABLE, 1_000), 0);
        growth.note_scanned(TABLE, 1_500);
        assert_eq!(growth.epoch(), 0);
        growth.note_scanned(TABLE, 2_000);
        growth.note_scanned(TABLE, 9_000);
        assert_eq!((growth.epoch(), growth.added_for_plan(TABLE, 1_000)), (1, 8_000));
        growth.forget(TABLE.0);
        assert_eq!(growth.added_for_plan(TABLE, 9_000), 0);
    }
}
