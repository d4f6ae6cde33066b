//! Cumulative statistics: `pg_stat_statements`, `pg_stat_database`, `pg_stat_user_tables` and
//! `pg_stat_user_indexes`.
//!
//! They are kept in memory per node. A query processor process sends its counts to the node
//! periodically.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use limits::shared::Mutex;
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row};

use super::database::{Counts, DatabaseCounters};
use super::sizes::RecentSizes;
use crate::governor::counted_map::CountedMap;

/// The maximum number of statements that are tracked, like `pg_stat_statements.max`. At this limit
/// the statements with the fewest calls are evicted.
const MAXIMUM_STATEMENTS: usize = 5_000;
/// The number of statements evicted at a time.
const EVICTION_BATCH: usize = MAXIMUM_STATEMENTS / 20;
/// The longest statement text that is kept. Longer texts are truncated.
const MAXIMUM_TEXT_BYTES: usize = 16 << 10;
/// The longest text that is sent to another node.
const REPORTED_TEXT_BYTES: usize = 2 << 10;
/// The number of statements whose last logged plan is kept, and how much of a plan.
const MAXIMUM_PLANS: usize = 100;
const MAXIMUM_PLAN_BYTES: usize = 8 << 10;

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

/// A role and a `queryid`, which identify a statement within a database. Zero means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatementId {
    pub role: Oid,
    pub number: i64,
}

/// A statement's statistics. They are sent between nodes, so a change needs a cluster version.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    pub database: Oid,
    pub id: StatementId,
    pub text: String,
    pub times: Times,
}

/// A plan that was logged under `auto_explain.log_min_duration`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowPlan {
    pub statement: (Oid, StatementId),
    pub at: i64,
    pub took: Duration,
    pub text: String,
}

/// The counters that `sys.statements` adds to `pg_stat_statements`. They include failed executions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Costs {
    pub rows_read: u64,
    pub errors: u64,
    pub failed_time: Duration,
    pub conflicts: u64,
    pub retries: u64,
    pub lock_wait: Duration,
    pub snapshot_wait: Duration,
    pub commit_wait: Duration,
    pub cross_region_waits: u64,
    pub cross_region_wait: Duration,
}

impl Costs {
    fn add(&mut self, other: &Costs) {
        self.rows_read += other.rows_read;
        self.errors += other.errors;
        self.failed_time += other.failed_time;
        self.conflicts += other.conflicts;
        self.retries += other.retries;
        self.lock_wait += other.lock_wait;
        self.snapshot_wait += other.snapshot_wait;
        self.commit_wait += other.commit_wait;
        self.cross_region_waits += other.cross_region_waits;
        self.cross_region_wait += other.cross_region_wait;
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
    pub costs: Costs,
}

impl Times {
    fn add(&mut self, other: &Times) {
        self.costs.add(&other.costs);
        if other.calls == 0 {
            return;
        }
        self.least = if self.calls == 0 { other.least } else { self.least.min(other.least) };
        self.most = self.most.max(other.most);
        self.calls += other.calls;
        self.rows += other.rows;
        self.total += other.total;
        self.squares += other.squares;
    }

    /// The calls, their total, mean and longest time, and their rows.
    pub fn summary(&self) -> [Datum; 5] {
        let [total, mean, most] = [self.total, self.mean(), self.most].map(Datum::Float8);
        [count(self.calls), total, mean, most, count(self.rows)]
    }

    fn attempts(&self) -> u64 {
        self.calls + self.costs.errors
    }

    fn mean(&self) -> f64 {
        self.total / (self.calls.max(1) as f64)
    }

    fn deviation(&self) -> f64 {
        (self.squares / (self.calls.max(1) as f64) - self.mean().powi(2)).max(0.0).sqrt()
    }
}

/// The counters of one statement.
#[derive(Debug)]
pub struct Counters(Mutex<Times>, StatementId);

impl Counters {
    pub fn id(&self) -> StatementId {
        self.1
    }

    pub fn add_costs(&self, costs: &Costs) {
        self.0.lock().costs.add(costs);
    }

    /// Records one execution.
    pub fn add(&self, took: Duration, rows: u64, costs: Costs) {
        let millis = took.as_secs_f64() * 1_000.0;
        let (least, most, squares) = (millis, millis, millis * millis);
        self.0.lock().add(&Times { calls: 1, rows, total: millis, least, most, squares, costs });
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
    statements: CountedMap<Statement, Arc<Counters>>,
    relations: CountedMap<Oid, RelationUse>,
    databases: CountedMap<Oid, Arc<DatabaseCounters>>,
    /// When `pg_stat_reset` last ran; 0 means never.
    databases_reset_at: AtomicI64,
    sizes: RecentSizes,
    plans: Mutex<VecDeque<SlowPlan>>,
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
    plans: VecDeque<SlowPlan>,
}

impl Counted {
    pub fn is_empty(&self) -> bool {
        self.statements.is_empty()
            && self.relations.is_empty()
            && self.databases.is_empty()
            && self.plans.is_empty()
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
        if let Some(known) = self.statements.held().get(&statement) {
            return Arc::clone(&known);
        }
        if self.statements.held().len() >= MAXIMUM_STATEMENTS {
            self.evict_least_frequent();
        }
        let id = StatementId { role: statement.user, number: statement.number() };
        let new = || Arc::new(Counters(Mutex::default(), id));
        Arc::clone(&self.statements.held().entry(statement).or_insert_with(new))
    }

    fn evict_least_frequent(&self) {
        let mut calls: Vec<u64> =
            self.statements.held().iter().map(|one| one.value().0.lock().attempts()).collect();
        let place = EVICTION_BATCH.min(calls.len().saturating_sub(1));
        let least = if calls.is_empty() { 0 } else { *calls.select_nth_unstable(place).1 };
        let before = self.statements.held().len();
        // Evict all statements with fewer than `least` calls, and then those with exactly `least`
        // calls until `EVICTION_BATCH` are gone.
        self.statements.held().retain(|_, counters| counters.0.lock().attempts() >= least);
        let mut left = EVICTION_BATCH.saturating_sub(before - self.statements.held().len());
        self.statements.held().retain(|_, counters| {
            let is_rare = left > 0 && counters.0.lock().attempts() == least;
            left -= usize::from(is_rare);
            !is_rare
        });
        let evicted = before.saturating_sub(self.statements.held().len());
        self.evicted.fetch_add(evicted as u64, Ordering::Relaxed);
        self.epoch.fetch_add(1, Ordering::Relaxed);
    }

    /// Adds to the counters of a table or an index.
    pub fn add(&self, relation: Oid, more: &RelationUse) {
        self.relations.held().entry(relation).or_default().add(more);
    }

    /// Implements `pg_stat_statements_reset`: removes the statements with this user, database and
    /// query id. Zero matches all.
    pub fn forget_statements(&self, user: Oid, database: Oid, number: i64, now: i64) {
        let is_selected = |(of, id): (Oid, StatementId)| {
            (user == 0 || id.role == user)
                && (database == 0 || of == database)
                && (number == 0 || id.number == number)
        };
        self.statements
            .held()
            .retain(|statement, counters| !is_selected((statement.database, counters.id())));
        self.plans.lock().retain(|plan| !is_selected(plan.statement));
        self.epoch.fetch_add(1, Ordering::Relaxed);
        if (user, database, number) == (0, 0, 0) {
            self.evicted.store(0, Ordering::Relaxed);
            self.reset_at.store(now, Ordering::Relaxed);
        }
    }

    pub fn forget_relations(&self, now: i64) {
        self.databases_reset_at.store(now, Ordering::Relaxed);
        self.relations.held().clear();
        for counts in self.databases.held().iter() {
            counts.take();
        }
    }

    pub fn sizes(&self) -> &RecentSizes {
        &self.sizes
    }

    pub fn database(&self, database: Oid) -> Arc<DatabaseCounters> {
        Arc::clone(&self.databases.held().entry(database).or_default())
    }

    /// Returns the counts since the last call, and resets them. The caller sends them to the node.
    pub fn take(&self) -> Counted {
        let (statements, databases) = (self.statements.held(), self.databases.held());
        let statements = statements.iter().filter_map(|one| {
            let times = std::mem::take(&mut *one.value().0.lock());
            (times != Times::default()).then(|| (one.key().clone(), times))
        });
        let statements = statements.collect();
        let mut relations = Vec::new();
        self.relations.held().retain(|relation, used| {
            relations.push((*relation, *used));
            false
        });
        let databases = databases.iter().map(|one| (*one.key(), one.take()));
        Counted {
            statements,
            relations,
            plans: std::mem::take(&mut *self.plans.lock()),
            databases: databases.filter(|(_, counts)| *counts != Counts::default()).collect(),
        }
    }

    pub fn add_counted(&self, counted: Counted) {
        counted.plans.into_iter().for_each(|plan| self.add_plan(plan));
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

    pub fn add_plan(&self, mut plan: SlowPlan) {
        plan.text = plan.text[..plan.text.floor_char_boundary(MAXIMUM_PLAN_BYTES)].to_owned();
        let mut plans = self.plans.lock();
        plans.retain(|known| known.statement != plan.statement);
        plans.truncate(MAXIMUM_PLANS - 1);
        plans.push_front(plan);
    }

    pub fn plans(&self) -> Vec<SlowPlan> {
        self.plans.lock().iter().cloned().collect()
    }

    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    /// The statements that have run, and whose database and id `is_wanted` accepts.
    pub fn entries(&self, is_wanted: impl Fn(Oid, StatementId) -> bool) -> Vec<Entry> {
        let statements = self.statements.held();
        let wanted = statements.iter().filter(|one| is_wanted(one.key().database, one.id()));
        let entries = wanted.map(|one| {
            let Statement { database, text, .. } = one.key();
            let text = text[..text.floor_char_boundary(REPORTED_TEXT_BYTES)].to_owned();
            Entry { database: *database, id: one.id(), text, times: *one.value().0.lock() }
        });
        entries.filter(|entry| entry.times != Times::default()).collect()
    }

    /// The rows of a statistics view, or `None` if `relation` is not such a view.
    pub fn rows(&self, relation: &str) -> Option<Vec<Row>> {
        Some(match relation {
            "pg_stat_statements" => {
                let measured = Vec::from_iter(self.statements.held().iter().filter_map(|one| {
                    let times = *one.value().0.lock();
                    // An entry has no calls while its first execution is still running.
                    (times.calls > 0).then(|| (one.key().clone(), times))
                }));
                // Making a row checks limits, so the map is released first.
                measured.into_iter().map(|(statement, times)| row(&statement, &times)).collect()
            }
            "pg_stat_statements_info" => {
                vec![vec![count(self.evicted()), time(&self.reset_at)]]
            }
            "database_use" => {
                let databases = self.databases.held();
                let rows = databases.iter().map(|one| {
                    let reset = time(&self.databases_reset_at);
                    [vec![Datum::Oid(*one.key())], one.columns(), vec![reset]].concat()
                });
                rows.collect()
            }
            "placement_use" => {
                let relations = self.relations.held();
                let rows = relations.iter().map(|one| {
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
                self.relations.held().iter().map(row).collect()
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

pub fn count(count: u64) -> Datum {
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
    use std::assert_matches;

    use super::*;

    #[test]
    fn pg_stat_statements_groups_statements_that_differ_in_constants() {
        let usage = Usage::default();
        usage.counters(10, 5, "select 1").add(Duration::from_millis(2), 1, Costs::default());
        usage.counters(10, 5, "select 23").add(Duration::from_millis(4), 1, Costs::default());
        usage.counters(11, 5, "select 23").add(Duration::from_millis(4), 1, Costs::default());
        let rows = usage.rows("pg_stat_statements").expect("known");
        assert_eq!(rows.len(), 2);
        let own =
            rows.iter().find(|row| matches!(row[0], Datum::Oid(10))).expect("a row of user 10");
        assert_matches!(&own[4], Datum::Text(text) if **text == *"select $1");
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
            counters.add(Duration::from_millis(1), 1, Costs::default());
            child.add(77, &RelationUse { scans: 1, ..RelationUse::default() });
            node.add_counted(child.take());
        }
        assert!(child.take().is_empty());
        let statements = node.rows("pg_stat_statements").expect("known");
        assert_matches!(statements[0][11], Datum::Int8(3));
        let relations = node.rows("relation_use").expect("known");
        assert_matches!(relations[0][..2], [Datum::Oid(77), Datum::Int8(3)]);
    }

    #[test]
    fn pg_stat_statements_evicts_the_least_frequent_statements() {
        let usage = Usage::default();
        for number in 0..MAXIMUM_STATEMENTS {
            let counters = usage.counters(10, 5, &format!("select a{number}"));
            let calls = if number == 17 { 1 } else { 2 };
            (0..calls).for_each(|_| counters.add(Duration::ZERO, 0, Costs::default()));
        }
        let epoch = usage.epoch();
        usage.counters(10, 5, "select b");
        assert!(usage.epoch() > epoch);
        assert_eq!(usage.statements.held().len(), MAXIMUM_STATEMENTS - EVICTION_BATCH + 1);
        assert!(usage.statements.held().iter().all(|one| one.key().text != "select a17"));
    }
}
