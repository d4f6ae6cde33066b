//! Cumulative statistics: `pg_stat_statements`, `pg_stat_database`, `pg_stat_user_tables` and
//! `pg_stat_user_indexes`.
//!
//! They are kept in memory per node. A query processor process sends its counts to the node
//! periodically.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row};

use super::database::{Counts, DatabaseCounters};
use super::sizes::RecentSizes;

/// The maximum number of statements that are tracked, like `pg_stat_statements.max`. At this limit
/// the statements with the fewest calls are evicted.
const MAXIMUM_STATEMENTS: usize = 5_000;
/// The number of statements evicted at a time.
const EVICTION_BATCH: usize = MAXIMUM_STATEMENTS / 20;
/// The longest statement text that is kept. Longer texts are truncated.
const MAXIMUM_TEXT_BYTES: usize = 16 << 10;

/// The key of a `pg_stat_statements` entry. The text has placeholders in place of constants.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Statement {
    pub user: Oid,
    pub database: Oid,
    pub text: String,
}

impl Statement {
    /// `queryid`: FNV-1a of the text, the same on all nodes.
    fn number(&self) -> i64 {
        let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        self.text.bytes().fold(0xcbf2_9ce4_8422_2325, add).cast_signed()
    }
}

/// The call count, row count and execution times of a statement. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Times {
    calls: u64,
    rows: u64,
    total: f64,
    least: f64,
    most: f64,
    squares: f64,
}

impl Times {
    fn add(&mut self, other: &Times) {
        self.least = if self.calls == 0 { other.least } else { self.least.min(other.least) };
        self.most = self.most.max(other.most);
        self.calls += other.calls;
        self.rows += other.rows;
        self.total += other.total;
        self.squares += other.squares;
    }

    fn mean(&self) -> f64 {
        self.total / (self.calls.max(1) as f64)
    }

    fn deviation(&self) -> f64 {
        (self.squares / (self.calls.max(1) as f64) - self.mean().powi(2)).max(0.0).sqrt()
    }
}

/// The counters of one statement.
#[derive(Debug, Default)]
pub struct Counters(Mutex<Times>);

impl Counters {
    /// Records one execution.
    pub fn add(&self, took: Duration, rows: u64) {
        let millis = took.as_secs_f64() * 1_000.0;
        let (least, most, squares) = (millis, millis, millis * millis);
        self.0.lock().add(&Times { calls: 1, rows, total: millis, least, most, squares });
    }
}

/// The access counters of a table or an index. The write counters of an index stay zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelationUse {
    /// The number of scans. For a table, only sequential scans count.
    pub scans: u64,
    /// The scans that would have needed one slot if the index were placed by its leading column.
    pub leading_scans: u64,
    pub rows_read: u64,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    /// When the relation was last scanned, in microseconds since 2000-01-01 UTC; 0 means never.
    pub last_scan: i64,
}

impl RelationUse {
    fn add(&mut self, other: &RelationUse) {
        self.scans += other.scans;
        self.leading_scans += other.leading_scans;
        self.rows_read += other.rows_read;
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
        self.last_scan = self.last_scan.max(other.last_scan);
    }
}

/// All cumulative statistics of a process.
#[derive(Default)]
pub struct Usage {
    statements: DashMap<Statement, Arc<Counters>>,
    relations: DashMap<Oid, RelationUse>,
    databases: DashMap<Oid, Arc<DatabaseCounters>>,
    /// When `pg_stat_reset` last ran; 0 means never.
    databases_reset_at: AtomicI64,
    sizes: RecentSizes,
    /// Incremented when statements are removed. Callers that cache [`Counters`] must then look them
    /// up again.
    epoch: AtomicU64,
    evicted: AtomicU64,
    reset_at: AtomicI64,
}

/// The counts that a query processor process sends to its node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counted {
    statements: Vec<(Statement, Times)>,
    relations: Vec<(Oid, RelationUse)>,
    databases: Vec<(Oid, Counts)>,
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.statements.is_empty() && self.relations.is_empty() && self.databases.is_empty()
    }
}

impl Usage {
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Returns the counters of a statement. `text` is the original statement text; this function
    /// normalizes it.
    pub fn counters(&self, user: Oid, database: Oid, text: &str) -> Arc<Counters> {
        let text = text.trim_matches(|c: char| c.is_whitespace() || c == ';');
        let text = &text[..text.floor_char_boundary(MAXIMUM_TEXT_BYTES)];
        // Skip normalization for one-word statements such as BEGIN and COMMIT, which are frequent
        // and have no constants to replace.
        let is_one_word = text.bytes().all(|byte| byte.is_ascii_alphabetic());
        let text = if is_one_word { text.to_owned() } else { syntax::normalize::normalize(text) };
        self.counters_of(Statement { user, database, text })
    }

    fn counters_of(&self, statement: Statement) -> Arc<Counters> {
        if let Some(known) = self.statements.get(&statement) {
            return Arc::clone(&known);
        }
        if self.statements.len() >= MAXIMUM_STATEMENTS {
            self.evict_least_frequent();
        }
        Arc::clone(&self.statements.entry(statement).or_default())
    }

    fn evict_least_frequent(&self) {
        let calls = self.statements.iter().map(|one| one.value().0.lock().calls);
        let mut calls: Vec<u64> = calls.collect();
        let place = EVICTION_BATCH.min(calls.len().saturating_sub(1));
        let least = if calls.is_empty() { 0 } else { *calls.select_nth_unstable(place).1 };
        let before = self.statements.len();
        // Evict all statements with fewer than `least` calls, and then those with exactly `least`
        // calls until `EVICTION_BATCH` are gone.
        self.statements.retain(|_, counters| counters.0.lock().calls >= least);
        let mut left = EVICTION_BATCH.saturating_sub(before - self.statements.len());
        self.statements.retain(|_, counters| {
            let is_rare = left > 0 && counters.0.lock().calls == least;
            left -= usize::from(is_rare);
            !is_rare
        });
        let evicted = before.saturating_sub(self.statements.len());
        self.evicted.fetch_add(evicted as u64, Ordering::Relaxed);
        self.epoch.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds to the counters of a table or an index.
    pub fn add(&self, relation: Oid, more: &RelationUse) {
        self.relations.entry(relation).or_default().add(more);
    }

    /// Implements `pg_stat_statements_reset`: removes the statements with this user, database and
    /// query id. Zero matches all.
    pub fn forget_statements(&self, user: Oid, database: Oid, number: i64, now: i64) {
        let is_selected = |statement: &Statement| {
            (user == 0 || statement.user == user)
                && (database == 0 || statement.database == database)
                && (number == 0 || statement.number() == number)
        };
        self.statements.retain(|statement, _| !is_selected(statement));
        self.epoch.fetch_add(1, Ordering::Relaxed);
        if (user, database, number) == (0, 0, 0) {
            self.evicted.store(0, Ordering::Relaxed);
            self.reset_at.store(now, Ordering::Relaxed);
        }
    }

    pub fn forget_relations(&self, now: i64) {
        self.databases_reset_at.store(now, Ordering::Relaxed);
        self.relations.clear();
        for counts in &self.databases {
            counts.take();
        }
    }

    pub fn sizes(&self) -> &RecentSizes {
        &self.sizes
    }

    pub fn database(&self, database: Oid) -> Arc<DatabaseCounters> {
        Arc::clone(&self.databases.entry(database).or_default())
    }

    /// Returns the counts since the last call, and resets them. The caller sends them to the node.
    pub fn take(&self) -> Counted {
        let statements = self.statements.iter().filter_map(|one| {
            let times = std::mem::take(&mut *one.value().0.lock());
            (times.calls > 0).then(|| (one.key().clone(), times))
        });
        let statements = statements.collect();
        let mut relations = Vec::new();
        self.relations.retain(|relation, used| {
            relations.push((*relation, *used));
            false
        });
        let databases = self.databases.iter().map(|one| (*one.key(), one.take()));
        Counted {
            statements,
            relations,
            databases: databases.filter(|(_, counts)| *counts != Counts::default()).collect(),
        }
    }

    pub fn add_counted(&self, counted: Counted) {
        for (statement, times) in counted.statements {
            self.counters_of(statement).0.lock().add(&times);
        }
        for (database, counts) in counted.databases {
            self.database(database).merge(counts);
        }
        for (relation, more) in &counted.relations {
            self.add(*relation, more);
        }
    }

    /// The rows of a statistics view, or `None` if `relation` is not such a view.
    pub fn rows(&self, relation: &str) -> Option<Vec<Row>> {
        Some(match relation {
            "pg_stat_statements" => {
                let measured = self.statements.iter().filter_map(|one| {
                    let times = *one.value().0.lock();
                    // An entry has no calls while its first execution is still running.
                    (times.calls > 0).then(|| row(one.key(), &times))
                });
                measured.collect()
            }
            "pg_stat_statements_info" => {
                vec![vec![count(self.evicted.load(Ordering::Relaxed)), time(&self.reset_at)]]
            }
            "database_use" => {
                let rows = self.databases.iter().map(|one| {
                    let reset = time(&self.databases_reset_at);
                    [vec![Datum::Oid(*one.key())], one.columns(), vec![reset]].concat()
                });
                rows.collect()
            }
            "placement_use" => {
                let rows = self.relations.iter().map(|one| {
                    let written = one.inserted + one.updated + one.deleted;
                    let counts = [one.scans, one.leading_scans, one.inserted, written].map(count);
                    [Datum::Oid(*one.key())].into_iter().chain(counts).collect()
                });
                rows.collect()
            }
            "relation_use" => {
                let row = |one: dashmap::mapref::multiple::RefMulti<'_, Oid, RelationUse>| {
                    let RelationUse {
                        scans, rows_read, inserted, updated, deleted, last_scan, ..
                    } = *one.value();
                    let counts = [scans, rows_read, inserted, updated, deleted].map(count);
                    let mut row = vec![Datum::Oid(*one.key())];
                    row.extend(counts);
                    row.push(Datum::TimestampTz(last_scan));
                    row
                };
                self.relations.iter().map(row).collect()
            }
            _ => return None,
        })
    }
}

fn time(micros: &AtomicI64) -> Datum {
    match micros.load(Ordering::Relaxed) {
        0 => Datum::Null,
        micros => Datum::TimestampTz(micros),
    }
}

fn count(count: u64) -> Datum {
    Datum::Int8(i64::try_from(count).unwrap_or(i64::MAX))
}

/// A row of `pg_stat_statements`, with PostgreSQL 16's columns up to `rows`. Planning time is not
/// measured separately.
fn row(statement: &Statement, times: &Times) -> Row {
    let mut row = vec![
        Datum::Oid(statement.user),
        Datum::Oid(statement.database),
        Datum::Bool(true),
        Datum::Int8(statement.number()),
        Datum::text(statement.text.as_str()),
        count(0),
    ];
    row.extend(std::iter::repeat_n(Datum::Float8(0.0), 5));
    row.push(count(times.calls));
    let measured = [times.total, times.least, times.most, times.mean(), times.deviation()];
    row.extend(measured.map(Datum::Float8));
    row.push(count(times.rows));
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pg_stat_statements_groups_statements_that_differ_in_constants() {
        let usage = Usage::default();
        usage.counters(10, 5, "select 1").add(Duration::from_millis(2), 1);
        usage.counters(10, 5, "select 23").add(Duration::from_millis(4), 1);
        usage.counters(11, 5, "select 23").add(Duration::from_millis(4), 1);
        let rows = usage.rows("pg_stat_statements").expect("known");
        assert_eq!(rows.len(), 2);
        let own =
            rows.iter().find(|row| matches!(row[0], Datum::Oid(10))).expect("a row of user 10");
        assert!(matches!(&own[4], Datum::Text(text) if **text == *"select $1"));
        let number = |at: usize| match own[at] {
            Datum::Int8(value) => value as f64,
            Datum::Float8(value) => value,
            _ => panic!("{:?}", own[at]),
        };
        // The columns are: calls; total, minimum, maximum, mean and standard deviation of the time;
        // rows.
        assert_eq!([11, 12, 13, 14, 15, 16, 17].map(number), [2.0, 6.0, 2.0, 4.0, 3.0, 1.0, 2.0]);
        usage.forget_statements(11, 0, 0, 7);
        assert_eq!(usage.rows("pg_stat_statements").expect("known").len(), 1);
    }

    #[test]
    fn usage_counters_sent_by_a_child_process_are_not_counted_twice() {
        let (child, node) = (Usage::default(), Usage::default());
        let counters = child.counters(10, 5, "select 1");
        for _ in 0..3 {
            counters.add(Duration::from_millis(1), 1);
            child.add(77, &RelationUse { scans: 1, ..RelationUse::default() });
            node.add_counted(child.take());
        }
        assert!(child.take().is_empty());
        let statements = node.rows("pg_stat_statements").expect("known");
        assert!(matches!(statements[0][11], Datum::Int8(3)));
        let relations = node.rows("relation_use").expect("known");
        assert!(matches!(relations[0][..2], [Datum::Oid(77), Datum::Int8(3)]));
    }

    #[test]
    fn pg_stat_statements_evicts_the_least_frequent_statements() {
        let usage = Usage::default();
        for number in 0..MAXIMUM_STATEMENTS {
            let counters = usage.counters(10, 5, &format!("select a{number}"));
            let calls = if number == 17 { 1 } else { 2 };
            (0..calls).for_each(|_| counters.add(Duration::ZERO, 0));
        }
        let epoch = usage.epoch();
        usage.counters(10, 5, "select b");
        assert!(usage.epoch() > epoch);
        assert_eq!(usage.statements.len(), MAXIMUM_STATEMENTS - EVICTION_BATCH + 1);
        assert!(usage.statements.iter().all(|one| one.key().text != "select a17"));
    }
}
