//! The tables, sequences and views that a statement has used so far.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use types::{Oid, Row};

use crate::services::sequences::Draws;

#[derive(Default)]
pub struct StatementUsage {
    /// The tables that the statement has already locked, and that it has registered with its
    /// transaction as tables that it writes.
    touched: Mutex<Vec<Oid>>,
    /// A lower bound on the bytes of bulk-loaded rows that this statement has already committed
    /// ahead of the transaction's COMMIT.
    flushed_bytes: AtomicUsize,
    /// For each sequence, how many values the statement has drawn. Only ordered values are counted,
    /// because the session's `fetched_values` fetches those ahead.
    sequence_draws: Mutex<HashMap<Oid, Draws>>,
    /// The rows of the views that ask all nodes, by view and role. A subquery may scan one many times.
    cluster_views: Mutex<Vec<((Oid, Oid), Vec<Row>)>>,
}

impl StatementUsage {
    pub fn is_touched(&self, table: Oid) -> bool {
        self.touched.lock().contains(&table)
    }

    pub fn touch(&self, table: Oid) {
        self.touched.lock().push(table);
    }

    /// Forgets which tables were locked and registered for writing, so that the next write
    /// registers its table again. Called after a rollback has removed the registrations.
    pub fn forget_touched(&self) {
        self.touched.lock().clear();
    }

    /// Forgets the tables and sequences that an earlier call of a function used.
    pub fn begin_call(&self) {
        self.forget_touched();
        self.sequence_draws.lock().clear();
        self.cluster_views.lock().clear();
    }

    pub fn view_rows(&self, view: (Oid, Oid)) -> Option<Vec<Row>> {
        self.cluster_views.lock().iter().find(|kept| kept.0 == view).map(|kept| kept.1.clone())
    }

    pub fn keep_view_rows(&self, view: (Oid, Oid), rows: Vec<Row>) {
        self.cluster_views.lock().push((view, rows));
    }

    pub fn flushed_bytes(&self) -> usize {
        self.flushed_bytes.load(Ordering::Relaxed)
    }

    pub fn add_flushed_bytes(&self, bytes: usize) {
        self.flushed_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn expect_draws(&self, sequence: Oid, count: i64) {
        self.sequence_draws.lock().entry(sequence).or_default().expected = count;
    }

    /// Counts a value drawn from `sequence`, and returns the counts from before it.
    pub fn count_draw(&self, sequence: Oid) -> Draws {
        let mut all = self.sequence_draws.lock();
        let draws = all.entry(sequence).or_default();
        let after = Draws { made: draws.made + 1, expected: (draws.expected - 1).max(0) };
        std::mem::replace(draws, after)
    }
}
