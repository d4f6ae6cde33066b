//! Checks that a sequence behaves as a single object across all nodes.
//!
//! - `nextval` never returns a value twice.
//! - After `setval` has returned, `nextval` on any node continues above its value.
//! - `last_value`, which `pg_dump` saves, is at least every value that was returned before it was
//!   read.
//!
//! The workload runs one `setval` at a time, and each moves the sequence forward. An unacknowledged
//! `setval` could still take effect after a later one, so the workload then uses a new sequence.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::session::{Outcome, Session, number};

/// How far each `setval` advances the sequence. The jump is larger than the range that `nextval`
/// and the nodes' reserved blocks can use up between two `setval` calls. So the sequence never
/// moves backwards.
const JUMP: u64 = 1 << 32;
/// Sets the minimum success rate. Each kind of sequence operation must succeed at least once per
/// `SECONDS_PER_OPERATION` seconds of fault-free time.
const SECONDS_PER_OPERATION: u64 = 10;
const THINK_TIME_MS: u64 = 20;

pub const SCHEMA: &str =
    "drop schema if exists counters cascade; create schema counters; create sequence counters.s0";

/// What the clients know about one sequence from the calls that the server has acknowledged.
#[derive(Default)]
struct Sequence {
    number: u64,
    /// The value of the last acknowledged `setval`.
    floor: Cell<u64>,
    highest: Cell<u64>,
    returned: RefCell<HashSet<u64>>,
    has_unknown_setval: Cell<bool>,
}

/// The sequence workload, with the violations that it has found.
#[derive(Default)]
pub struct Sequences {
    current: RefCell<Rc<Sequence>>,
    is_setting: Cell<bool>,
    nextvals: Cell<u64>,
    setvals: Cell<u64>,
    reads: Cell<u64>,
    findings: RefCell<Vec<String>>,
}

impl Sequences {
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let sequence = self.current.borrow().clone();
        let name = format!("s{}", sequence.number);
        match random.random_range(0..10) {
            0 if !self.is_setting.replace(true) => {
                self.set(session, &sequence).await;
                self.is_setting.set(false);
            }
            1 => self.read(session, &sequence, &format!("counters.{name}")).await,
            2 => {
                let from = format!(
                    "pg_sequences where schemaname = 'counters' and sequencename = '{name}'"
                );
                self.read(session, &sequence, &from).await;
            }
            _ => self.next(session, &sequence).await,
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..THINK_TIME_MS))).await;
    }

    async fn next(&self, session: &mut Session, sequence: &Sequence) {
        let floor = sequence.floor.get();
        let sql = format!("select nextval('counters.s{}')", sequence.number);
        let Some(value) = value_of(session, &sql, &self.nextvals).await else { return };
        sequence.highest.update(|highest| highest.max(value));
        if value <= floor {
            self.findings.borrow_mut().push(format!("nextval is {value} after setval({floor})"));
        }
        if !sequence.returned.borrow_mut().insert(value) {
            self.findings.borrow_mut().push(format!("nextval returned {value} twice"));
        }
    }

    async fn read(&self, session: &mut Session, sequence: &Sequence, from: &str) {
        let highest = sequence.highest.get().max(sequence.floor.get());
        let sql = format!("select coalesce(last_value, 0) from {from}");
        if let Some(value) = value_of(session, &sql, &self.reads).await
            && value < highest
        {
            let finding = format!("last_value is {value} after {highest} was returned ({from})");
            self.findings.borrow_mut().push(finding);
        }
    }

    async fn set(&self, session: &mut Session, sequence: &Sequence) {
        if sequence.has_unknown_setval.get() {
            let number = sequence.number + 1;
            let sql = format!("create sequence if not exists counters.s{number}");
            if session.autocommit(&sql).await.0 == Outcome::Committed {
                self.current.replace(Rc::new(Sequence { number, ..Sequence::default() }));
            }
            return;
        }
        let target = sequence.floor.get() + JUMP;
        let sql = format!("select setval('counters.s{}', {target})", sequence.number);
        match value_of(session, &sql, &self.setvals).await {
            Some(_) => sequence.floor.set(target),
            None => sequence.has_unknown_setval.set(true),
        }
    }

    fn counts(&self) -> [u64; 3] {
        [&self.nextvals, &self.setvals, &self.reads].map(Cell::get)
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        self.counts().iter().all(|count| *count > seconds / SECONDS_PER_OPERATION)
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let [nextvals, setvals, reads] = self.counts();
        let summary = format!("{nextvals} nextval, {setvals} setval, {reads} last_value");
        let too_few = (!self.has_enough(seconds)).then(|| format!("too few: {summary}"));
        (summary, self.findings.into_inner().into_iter().chain(too_few).collect())
    }
}

/// Runs `sql`. If it succeeds, increments `count` and returns the number in its first row.
async fn value_of(session: &mut Session, sql: &str, count: &Cell<u64>) -> Option<u64> {
    let rows = session.autocommit(sql).await.1?;
    count.update(|count| count + 1);
    Some(number(rows.first().unwrap_or_else(|| panic!("no row from {sql}")), 0))
}
