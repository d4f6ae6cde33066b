//! The list-append workload: every value is appended once, so a read reveals the whole history of
//! its key.
//!
//! One text column holds the list, and every append rewrites it, so that appends conflict as they
//! must. Reads go by primary key, by secondary index, by range and by join. Keys retire after a
//! number of appends, so lists stay short.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use checkers::{Operation, Recorder, Status};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::levels::Isolation;
use crate::record::ListRecord;
use crate::session::{Failure, Outcome, Row, Session, number, rows};

/// The number of keys that the workload uses at any one time.
const KEYS: u64 = 8;
/// The average number of appends to a key before the workload stops using that key.
const APPENDS_PER_KEY: u64 = 12;
const MOST_OPERATIONS: usize = 4;
/// The number of keys that each final read transaction covers. Those transactions read all lists at
/// the end of a run.
const FINAL_KEYS: u64 = 500;

/// The progress of a workload's final reads, which continue after a failure where they stopped.
#[derive(Default)]
pub(crate) struct FinalReads {
    first: OnceCell<usize>,
    next_key: Cell<u64>,
    is_done: Cell<bool>,
}

impl FinalReads {
    /// Reads the remaining keys below `end`. `read` returns whether its transaction committed.
    pub async fn run(
        &self,
        recorder: &RefCell<Recorder>,
        end: u64,
        mut read: impl AsyncFnMut(Range<u64>) -> bool,
    ) -> Result<(), String> {
        self.first.get_or_init(|| recorder.borrow().count());
        while self.next_key.get() < end {
            let keys = self.next_key.get()..end.min(self.next_key.get() + FINAL_KEYS);
            if !read(keys.clone()).await {
                return Err(format!("the keys {keys:?} cannot be read in the end"));
            }
            self.next_key.set(keys.end);
        }
        self.is_done.set(true);
        Ok(())
    }

    /// The index of the first final read, once all keys have been read.
    pub fn first(&self) -> Option<usize> {
        self.first.get().copied().filter(|_| self.is_done.get())
    }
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
    table: String,
    pub isolation: Isolation,
    recorder: RefCell<Recorder>,
    values: RefCell<u64>,
    final_reads: FinalReads,
    /// The first result that the history cannot express.
    malformed: RefCell<Option<String>>,
}

impl Lists {
    /// `table` is SQL, and may name a schema.
    pub fn new(table: String, isolation: Isolation) -> Lists {
        Lists {
            table,
            isolation,
            recorder: RefCell::default(),
            values: RefCell::new(0),
            final_reads: FinalReads::default(),
            malformed: RefCell::default(),
        }
    }

    /// The SQL that creates the table.
    pub fn schema(&self) -> String {
        let table = &self.table;
        format!(
            "drop table if exists {table};
             create table {table} (k bigint primary key, g bigint not null, v text not null);
             create index on {table} (g)"
        )
    }

    fn first_key(&self) -> u64 {
        *self.values.borrow() / (KEYS * APPENDS_PER_KEY) * KEYS
    }

    fn plan(&self, is_read_only: bool, random: &mut StdRng) -> Vec<Operation> {
        let count = random.random_range(1..=MOST_OPERATIONS);
        let first = self.first_key();
        let mut steps = Vec::new();
        for _ in 0..count {
            // Taking the minimum of two draws skews the choice towards the lower keys.
            let key = first + random.random_range(0..KEYS).min(random.random_range(0..KEYS));
            if !is_read_only && random.random_bool(0.5) {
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
        let plan = self.plan(session.is_read_only, random);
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
    pub async fn is_append_missed(&self, writer: &mut Session, reader: &mut Session) -> bool {
        let (key, value) = (self.first_key(), self.values.replace_with(|last| *last + 1) + 1);
        if !self.append(writer, key, value).await {
            return false;
        }
        let read = vec![Operation::Read { key, list: Box::default() }];
        let seen = self.execute(reader, read, &[AccessPath::Key], true).await;
        matches!(seen.as_deref(), Some([Operation::Read { list, .. }]) if !list.contains(&value))
    }

    /// Appends one value in a transaction of its own. Returns whether it was acknowledged.
    pub(crate) async fn append(&self, session: &mut Session, key: u64, value: u64) -> bool {
        let plan = vec![Operation::Append { key, value }];
        self.execute(session, plan, &[AccessPath::Key], true).await.is_some()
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
        let table = &self.table;
        let noted = self.recorder.borrow_mut().invoke(session.process, plan.clone());
        let (outcome, seen) = if autocommit && self.isolation != Isolation::Serializable {
            let (outcome, found) = session.autocommit(&statement(table, &plan[0], paths[0])).await;
            (outcome, found.map(|found| self.observed(&plan[0], paths[0], &found)))
        } else {
            let body = async |client: &Client| {
                let mut seen = Vec::new();
                for (step, path) in plan.iter().zip(paths) {
                    let found = rows(client, &statement(table, step, *path)).await?;
                    seen.extend(self.observed(step, *path, &found));
                }
                Ok::<_, Failure>(seen)
            };
            session.transact(self.isolation.begin_in(session), body).await
        };
        if plan.iter().any(|step| matches!(step, Operation::Append { .. })) {
            session.count_write(outcome.status());
        }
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
        self.read_all(session, self.first_key() + KEYS).await
    }

    /// Makes the final reads of the keys below `end`.
    pub(crate) async fn read_all(&self, session: &mut Session, end: u64) -> Result<(), String> {
        let read = async |keys| self.read_range(session, keys).await;
        self.final_reads.run(&self.recorder, end, read).await
    }

    /// Reads `keys` with one statement. Returns whether its transaction committed.
    pub(crate) async fn read_range(&self, session: &mut Session, keys: Range<u64>) -> bool {
        let noted = self.recorder.borrow_mut().invoke(session.process, Vec::new());
        let (table, first, last) = (&self.table, keys.start, keys.end - 1);
        let sql = format!("select k, v from {table} where k between {first} and {last}");
        let begin = self.isolation.begin_in(session);
        let (outcome, found) =
            session.transact(begin, async |client| rows(client, &sql).await).await;
        let steps = self.reads(keys, &found.unwrap_or_default());
        self.recorder.borrow_mut().complete(noted, outcome.status(), steps);
        outcome == Outcome::Committed
    }

    /// Converts the rows that a statement returned into operations for the history. A range read
    /// covers two adjacent keys, and is recorded as one read of each.
    fn observed(&self, step: &Operation, path: AccessPath, found: &[Row]) -> Vec<Operation> {
        match (step, path) {
            (Operation::Append { .. }, _) => vec![step.clone()],
            (Operation::Read { key, .. }, AccessPath::Range) => self.reads(*key..key + 2, found),
            (Operation::Read { key, .. }, _) => self.reads(*key..key + 1, found),
        }
    }

    fn reads(&self, keys: Range<u64>, found: &[Row]) -> Vec<Operation> {
        let mut lists: BTreeMap<u64, Box<[u64]>> = BTreeMap::new();
        for row in found {
            let (key, text) = (number(row, 0), row[1].as_deref().unwrap_or_default());
            let list: Result<Box<[u64]>, _> = text.split(',').map(str::parse).collect();
            let problem = match list.map(|list| lists.insert(key, list)) {
                Ok(None) => continue,
                Ok(Some(_)) => format!("one statement returned key {key} twice"),
                Err(_) => format!("key {key} was read as {text:?}, which no transaction wrote"),
            };
            self.malformed.borrow_mut().get_or_insert(problem);
        }
        keys.map(|key| Operation::Read { key, list: lists.remove(&key).unwrap_or_default() })
            .collect()
    }

    /// What the workload has recorded so far.
    pub fn record(&self) -> ListRecord {
        ListRecord {
            history: self.recorder.borrow().clone().finish(),
            final_reads: self.final_reads.first(),
            violations: Vec::from_iter(self.malformed.borrow().clone()),
        }
    }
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
