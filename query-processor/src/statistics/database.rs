//! The counters of one database on this node, for `pg_stat_database`.

use std::sync::atomic::{AtomicU64, Ordering};

use types::{Datum, Row, Severity, SqlError, sqlstate};

#[derive(Clone, Copy)]
pub enum Counter {
    Commits,
    Rollbacks,
    /// The pages that were loaded into the page cache.
    PagesLoaded,
    /// The accesses that found their page in the page cache.
    PageHits,
    /// The number of rows that sequential scans have read, plus the entries that index scans have
    /// read.
    RowsReturned,
    /// The number of rows that index scans have read.
    RowsFetched,
    RowsInserted,
    RowsUpdated,
    RowsDeleted,
    TemporaryFiles,
    TemporaryBytes,
    Deadlocks,
    SessionMicros,
    ActiveMicros,
    IdleInTransactionMicros,
    Sessions,
    SessionsAbandoned,
    SessionsFatal,
    SessionsKilled,
}

const COUNTERS: usize = Counter::SessionsKilled as usize + 1;

/// The values of all counters, as a query processor process sends them to its node.
pub type Counts = [u64; COUNTERS];

#[derive(Default)]
pub struct DatabaseCounters([AtomicU64; COUNTERS]);

impl DatabaseCounters {
    pub fn add(&self, counter: Counter, amount: u64) {
        if amount > 0 {
            self.0[counter as usize].fetch_add(amount, Ordering::Relaxed);
        }
    }

    /// Counts an error that is sent to the client.
    pub fn add_error(&self, error: &SqlError) {
        if error.sqlstate() == sqlstate::DEADLOCK_DETECTED {
            self.add(Counter::Deadlocks, 1);
        }
        if matches!(error.fields().severity, Severity::Fatal | Severity::Panic) {
            let is_killed = error.sqlstate() == sqlstate::ADMIN_SHUTDOWN;
            self.add(if is_killed { Counter::SessionsKilled } else { Counter::SessionsFatal }, 1);
        }
    }

    /// Returns the counts and resets them.
    pub(super) fn take(&self) -> Counts {
        self.0.each_ref().map(|counter| counter.swap(0, Ordering::Relaxed))
    }

    pub(super) fn merge(&self, counts: Counts) {
        for (counter, amount) in self.0.iter().zip(counts) {
            counter.fetch_add(amount, Ordering::Relaxed);
        }
    }

    /// The columns of `pg_stat_database` from `xact_commit` to `sessions_killed`. There is no
    /// WAL replay that cancels queries, so `conflicts` is zero.
    pub(super) fn columns(&self) -> Row {
        use Counter::*;
        let load = |counter: Counter| self.0[counter as usize].load(Ordering::Relaxed);
        let count = |counter| Datum::Int8(i64::try_from(load(counter)).unwrap_or(i64::MAX));
        let millis = |counter| Datum::Float8(load(counter) as f64 / 1_000.0);
        let mut row = Vec::from([Commits, Rollbacks, PagesLoaded, PageHits].map(count));
        row.extend([RowsReturned, RowsFetched, RowsInserted, RowsUpdated, RowsDeleted].map(count));
        row.push(Datum::Int8(0));
        row.extend([TemporaryFiles, TemporaryBytes, Deadlocks].map(count));
        row.extend([Datum::Null, Datum::Null, Datum::Float8(0.0), Datum::Float8(0.0)]);
        row.extend([SessionMicros, ActiveMicros, IdleInTransactionMicros].map(millis));
        row.extend([Sessions, SessionsAbandoned, SessionsFatal, SessionsKilled].map(count));
        row
    }
}
