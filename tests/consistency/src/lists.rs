//! The list-append workload: every value is appended once, so a read reveals the whole history of
//! its key.
//!
//! One text column holds the list, and every append rewrites it, so that appends conflict as they
//! must. Reads go by primary key, by secondary index, by range and by join. Keys retire after a
//! number of appends, so lists stay short.

use std::cell::RefCell;
use std::collections::BTreeMap;

use checkers::{
    Counters, History, Level, MinimumCoverage, Operation, Recorder, Report, Status, check,
};
use rand::Rng;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::session::{Failure, Outcome, Row, Session, number, rows};

/// The number of keys that the workload uses at any one time.
const KEYS: u64 = 8;
/// The average number of appends to a key before the workload stops using that key.
const APPENDS_PER_KEY: u64 = 12;
const MOST_OPERATIONS: usize = 4;
/// The number of keys that each final read transaction covers. Those transactions read all lists at
/// the end of a test run.
const FINAL_KEYS: u64 = 200;

/// The isolation level that transactions request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Snapshot,
    Serializable,
}

impl Isolation {
    pub fn begin(self) -> &'static str {
        match self {
            Isolation::Snapshot => "begin isolation level repeatable read",
            Isolation::Serializable => "begin isolation level serializable",
        }
    }

    /// The workload's table. Each isolation level has its own, so that the workloads for both
    /// levels can run at once.
    fn table(self) -> &'static str {
        match self {
            Isolation::Snapshot => "lists",
            Isolation::Serializable => "serial_lists",
        }
    }

    fn level(self) -> Level {
        match self {
            Isolation::Snapshot => Level::StrongSnapshot,
            Isolation::Serializable => Level::StrictSerializable,
        }
    }
}

pub fn schema(isolation: Isolation) -> String {
    let table = isolation.table();
    format!(
        "drop table if exists {table};
         create table {table} (k bigint primary key, g bigint not null, v text not null);
         create index {table}_g on {table} (g)"
    )
}

/// How a read finds its rows: by primary key, secondary index, range scan or join.
#[derive(Clone, Copy)]
enum AccessPath {
    Key,
    Index,
    Range,
    Join,
}

/// The list-append workload, with the history of transactions that it has recorded.
pub struct Lists {
    isolation: Isolation,
    recorder: RefCell<Recorder>,
    values: RefCell<u64>,
}

impl Lists {
    pub fn new(isolation: Isolation) -> Lists {
        Lists { isolation, recorder: RefCell::default(), values: RefCell::new(0) }
    }

    fn first_key(&self) -> u64 {
        *self.values.borrow() / (KEYS * APPENDS_PER_KEY) * KEYS
    }

    fn plan(&self, random: &mut StdRng) -> Vec<Operation> {
        let count = random.random_range(1..=MOST_OPERATIONS);
        let first = self.first_key();
        let mut steps = Vec::new();
        for _ in 0..count {
            // Taking the minimum of two draws skews the choice towards the lower keys.
            let key = first + random.random_range(0..KEYS).min(random.random_range(0..KEYS));
            if random.random_bool(0.5) {
                let mut values = self.values.borrow_mut();
                *values += 1;
                steps.push(Operation::Append { key, value: *values });
            } else {
                steps.push(Operation::Read { key, list: Box::default() });
            }
        }
        steps
    }

    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let plan = self.plan(random);
        let paths: Vec<AccessPath> = plan
            .iter()
            .map(|_| {
                [AccessPath::Key, AccessPath::Index, AccessPath::Range, AccessPath::Join]
                    [random.random_range(0..4)]
            })
            .collect();
        let autocommit = plan.len() == 1 && random.random_bool(0.5);
        self.execute(session, plan, &paths, autocommit).await;
    }

    /// Appends a value in `writer`, and reads the key in `reader` as soon as the append is
    /// acknowledged. Returns true if the read misses the value.
    pub(crate) async fn is_append_missed(
        &self,
        writer: &mut Session,
        reader: &mut Session,
    ) -> bool {
        let (key, value) = (self.first_key(), self.values.replace_with(|last| *last + 1) + 1);
        let append = vec![Operation::Append { key, value }];
        if self.execute(writer, append, &[AccessPath::Key], true).await.is_none() {
            return false;
        }
        let read = vec![Operation::Read { key, list: Box::default() }];
        let seen = self.execute(reader, read, &[AccessPath::Key], true).await;
        matches!(seen.as_deref(), Some([Operation::Read { list, .. }]) if !list.contains(&value))
    }

    /// Runs and records one transaction. Returns its operations with their results, if it
    /// committed.
    async fn execute(
        &self,
        session: &mut Session,
        plan: Vec<Operation>,
        paths: &[AccessPath],
        autocommit: bool,
    ) -> Option<Vec<Operation>> {
        let table = self.isolation.table();
        let noted = self.recorder.borrow_mut().invoke(session.process, plan.clone());
        let (outcome, seen) = if autocommit && self.isolation == Isolation::Snapshot {
            let (outcome, found) = session.autocommit(&statement(table, &plan[0], paths[0])).await;
            (outcome, found.map(|found| observed(&plan[0], paths[0], &found)))
        } else {
            let body = async |client: &Client| {
                let mut seen = Vec::new();
                for (step, path) in plan.iter().zip(paths) {
                    let found = rows(client, &statement(table, step, *path)).await?;
                    seen.extend(observed(step, *path, &found));
                }
                Ok::<_, Failure>(seen)
            };
            session.transact(self.isolation.begin(), body).await
        };
        let (status, steps) = match (outcome, seen) {
            (Outcome::Committed, Some(seen)) => (Status::Committed, seen),
            (Outcome::Failed(_), _) => (Status::Failed, plan),
            (Outcome::Committed | Outcome::Unknown, _) => (Status::Unknown, plan),
        };
        self.recorder.borrow_mut().complete(noted, status, steps.clone());
        (status == Status::Committed).then_some(steps)
    }

    /// Reads the final list of every key, which reveals the order of all appends.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let end = self.first_key() + KEYS;
        for first in (0..end).step_by(FINAL_KEYS as usize) {
            let keys = first..(first + FINAL_KEYS).min(end);
            let plan: Vec<Operation> =
                keys.clone().map(|key| Operation::Read { key, list: Box::default() }).collect();
            let noted = self.recorder.borrow_mut().invoke(session.process, plan.clone());
            let sql = format!(
                "select k, v from {} where k between {} and {}",
                self.isolation.table(),
                keys.start,
                keys.end - 1
            );
            let (outcome, found) = session
                .transact(self.isolation.begin(), async |client| rows(client, &sql).await)
                .await;
            let (Outcome::Committed, Some(found)) = (outcome, found) else {
                return Err(format!("the keys {keys:?} cannot be read in the end"));
            };
            let mut lists = by_key(&found);
            let steps = keys
                .map(|key| Operation::Read { key, list: lists.remove(&key).unwrap_or_default() })
                .collect();
            self.recorder.borrow_mut().complete(noted, Status::Committed, steps);
        }
        Ok(())
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        let history = self.recorder.borrow().clone().finish();
        will_reach(&check(&history, self.isolation.level()), floors(seconds, self.isolation))
    }

    pub fn evaluate(self, seconds: u64) -> (History, Report, Vec<String>) {
        let history = self.recorder.into_inner().finish();
        let report = check(&history, self.isolation.level());
        let floors = floors(seconds, self.isolation);
        let short = report.vacuity(&floors);
        (history, report, short)
    }
}

/// The minimum coverage of a valid test run: the required numbers of commits, reads, and
/// dependencies between transactions. They grow with `seconds`, the run's fault-free time.
fn floors(seconds: u64, isolation: Isolation) -> MinimumCoverage {
    MinimumCoverage {
        committed: seconds * 10,
        reads_with_content: seconds * 5,
        write_write: seconds * 2,
        write_read: seconds * 2,
        read_write: seconds * 2,
        // Under snapshot isolation, the test run must produce at least one write skew, unless it is
        // very short. Under SERIALIZABLE none is required, because a write skew would be an
        // anomaly.
        skews: if isolation == Isolation::Snapshot && seconds >= 10 { 1 } else { 0 },
        failed_per_mille: 5,
    }
}

/// Whether a run that is still in progress can be expected to end with the minimum coverage
/// `floors`. Counts, such as the number of commits, can only grow, so it is enough that they meet
/// their minimums now. The fraction of failed transactions can still fall, so it must be at least
/// twice its minimum now.
pub(crate) fn will_reach(report: &Report, floors: MinimumCoverage) -> bool {
    report
        .vacuity(&MinimumCoverage { failed_per_mille: 2 * floors.failed_per_mille, ..floors })
        .is_empty()
}

/// Formats the checker's counters for the report of a list or register workload.
pub fn summary(counters: &Counters) -> String {
    format!(
        "{} ww, {} wr, {} rw, {} skews, {} of {} unknown seen",
        counters.write_write,
        counters.write_read,
        counters.read_write,
        counters.skews,
        counters.unknown_applied,
        counters.unknown
    )
}

fn statement(table: &str, step: &Operation, path: AccessPath) -> String {
    match (step, path) {
        (Operation::Append { key, value }, _) => format!(
            "insert into {table} as t values ({key}, {key}, '{value}') \
             on conflict (k) do update set v = t.v || ',' || excluded.v"
        ),
        (Operation::Read { key, .. }, AccessPath::Key) => {
            format!("select k, v from {table} where k = {key}")
        }
        (Operation::Read { key, .. }, AccessPath::Index) => {
            format!("select k, v from {table} where g = {key}")
        }
        (Operation::Read { key, .. }, AccessPath::Range) => {
            format!(
                "select k, v from {table} where k between {key} and {} order by k desc",
                key + 1
            )
        }
        (Operation::Read { key, .. }, AccessPath::Join) => format!(
            "select one.k, other.v from {table} one join {table} other on other.g = one.k where one.k = {key}"
        ),
    }
}

/// Converts the rows that a statement returned into operations for the history. A range read covers
/// two adjacent keys, and is recorded as one read of each.
fn observed(step: &Operation, path: AccessPath, found: &[Row]) -> Vec<Operation> {
    match step {
        Operation::Append { .. } => vec![step.clone()],
        Operation::Read { key, .. } => {
            let mut lists = by_key(found);
            let last = if matches!(path, AccessPath::Range) { key + 1 } else { *key };
            let read = |key| Operation::Read { key, list: lists.remove(&key).unwrap_or_default() };
            (*key..=last).map(read).collect()
        }
    }
}

fn by_key(found: &[Row]) -> BTreeMap<u64, Box<[u64]>> {
    let list = |row: &Row| -> Box<[u64]> {
        let text = row[1].as_deref().unwrap_or_default();
        text.split(',').map(|value| value.parse().expect("only numbers are appended")).collect()
    };
    let lists: BTreeMap<u64, Box<[u64]>> =
        found.iter().map(|row| (number(row, 0), list(row))).collect();
    assert_eq!(lists.len(), found.len(), "a key was read twice: {found:?}");
    lists
}
