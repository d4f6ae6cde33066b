//! Checks that row and table locks prevent lost updates, in both concurrency modes and at each
//! isolation level.
//!
//! A transaction locks one or two counters and increments each. It also inserts each new value into
//! a second table, as a *ticket*. Tickets have no constraint and cause no write conflict. A lost
//! update therefore shows as a ticket that was issued twice, or as a counter that differs from the
//! number of its tickets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_postgres::Client;

use crate::concurrency::Mode;
use crate::session::{Failure, Outcome, Session, number, rows};

const COUNTERS: u64 = 4;
/// The number of rows that are only locked and never updated. Their keys come after the keys of the
/// counters.
const MUTEXES: u64 = 2;
/// The pause between the read and the write, so that faults often occur while a lock is held.
const HOLD: Duration = Duration::from_millis(3);
/// Each combination of concurrency mode and isolation level must average at least one commit per
/// this many seconds. Only time without injected faults counts.
const SECONDS_PER_COMMIT: u64 = 5;
/// The minimum number of commits that this workload must make in any test run. In addition, each
/// concurrency mode must commit at least once at READ COMMITTED.
const MIN_COMMITS: u64 = 15;

pub const SCHEMA: &str =
    "drop table if exists counter_tickets; drop table if exists counters;
    create table counters (key int primary key, value bigint not null);
    create table counter_tickets (attempt bigint, key int, ticket bigint not null, primary key (key, attempt));
    create index on counter_tickets (key, ticket);
    insert into counters select key, 0 from generate_series(0, 5) as key";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Level {
    const ALL: [Level; 3] = [Level::ReadCommitted, Level::RepeatableRead, Level::Serializable];

    fn begin(self) -> &'static str {
        match self {
            Level::ReadCommitted => "begin isolation level read committed",
            Level::RepeatableRead => "begin isolation level repeatable read",
            Level::Serializable => "begin isolation level serializable",
        }
    }
}

/// The ways in which a transaction can lock a counter and compute its next value. The transaction
/// also inserts that value into a table of tickets, where a duplicate reveals a lost update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// SELECT with this locking clause, then UPDATE to the value read plus one.
    Select(&'static str),
    /// The row is read before it is locked, so the transaction may have seen an older version.
    AfterRead,
    /// The lock is taken, released by ROLLBACK TO SAVEPOINT, and taken again.
    AfterRollback,
    WithLockTimeout,
    /// Runs `SET value = value + 1`, which the server must evaluate on the latest version of the
    /// row.
    Increment,
    /// LOCK TABLE, then a SELECT without a locking clause.
    TableLock,
    /// Uses a row as a mutex: locks it with FOR UPDATE, but never updates it. Then reads the
    /// highest counter value (ticket) issued so far.
    Mutex,
}

const FORMS: [Form; 11] = [
    Form::Select("for update"),
    Form::Select("for no key update"),
    Form::Select("for share"),
    Form::Select("for update nowait"),
    Form::Select("for update skip locked"),
    Form::AfterRead,
    Form::AfterRollback,
    Form::WithLockTimeout,
    Form::Increment,
    Form::TableLock,
    Form::Mutex,
];

#[derive(Clone, Debug)]
struct Attempt {
    mode: Mode,
    level: Level,
    form: Form,
    keys: Vec<u64>,
    outcome: Outcome,
}

#[derive(Clone, Copy, Debug)]
struct Ticket {
    attempt: u64,
    key: u64,
    number: u64,
}

/// The row lock workload, with the transactions that it has attempted and their outcomes.
#[derive(Default)]
pub struct RowLocks {
    attempts: RefCell<Vec<Attempt>>,
    /// The contents of the tables after the run.
    tickets: RefCell<Vec<Ticket>>,
    counters: RefCell<Vec<u64>>,
}

impl RowLocks {
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let attempt = Attempt::choose(session.mode, random);
        let id = self.attempts.borrow().len();
        self.attempts.borrow_mut().push(attempt.clone());
        let body = async |client: &Client| {
            for key in &attempt.keys {
                let ticket = attempt.form.next_ticket(client, *key).await?;
                let insert = format!("insert into counter_tickets values ({id}, {key}, {ticket})");
                client.batch_execute(&insert).await?;
            }
            Ok(())
        };
        let (outcome, _) = session.transact(attempt.level.begin(), body).await;
        self.attempts.borrow_mut()[id].outcome = outcome;
    }

    /// Reads the final tickets and counters. One statement reads both tables, so that they share a
    /// snapshot even if a commit of unknown outcome takes effect late.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let sql = format!(
            "select attempt, key, ticket from counter_tickets
             union all select null, key, value from counters where key < {COUNTERS} order by 2"
        );
        for row in session.read(&sql).await? {
            if row[0].is_none() {
                self.counters.borrow_mut().push(number(&row, 2));
            } else {
                let [attempt, key, number] = [0, 1, 2].map(|column| number(&row, column));
                self.tickets.borrow_mut().push(Ticket { attempt, key, number });
            }
        }
        Ok(())
    }

    /// The numbers of commits and of serialization failures, by concurrency mode and isolation
    /// level. A concurrency mode in which no transaction ran is left out.
    fn counts(&self) -> BTreeMap<(Mode, Level), (u64, u64)> {
        let mut counts: BTreeMap<_, (u64, u64)> = BTreeMap::new();
        let conflict = Outcome::Failed(Some("40001".to_owned()));
        for attempt in self.attempts.borrow().iter() {
            for level in Level::ALL {
                counts.entry((attempt.mode, level)).or_default();
            }
            let count = counts.entry((attempt.mode, attempt.level)).or_default();
            count.0 += u64::from(attempt.outcome == Outcome::Committed);
            count.1 += u64::from(attempt.outcome == conflict);
        }
        counts
    }

    pub fn has_enough(&self, seconds: u64) -> bool {
        let counts = self.counts();
        let floor = |level| seconds / SECONDS_PER_COMMIT + u64::from(level == Level::ReadCommitted);
        counts.values().map(|(commits, _)| commits).sum::<u64>() >= MIN_COMMITS
            && counts.iter().all(|((_, level), (commits, _))| *commits >= floor(*level))
    }

    pub fn evaluate(self, seconds: u64) -> (String, Vec<String>) {
        let counts = self.counts().into_iter().map(|((mode, level), (commits, conflicts))| {
            format!("{mode:?} {level:?} {commits}/{conflicts}")
        });
        let summary = format!("commits/40001s: {}", counts.collect::<Vec<_>>().join(", "));
        let mut findings =
            violations(&self.attempts.borrow(), &self.tickets.borrow(), &self.counters.borrow());
        findings.extend((!self.has_enough(seconds)).then(|| format!("too few {summary}")));
        (summary, findings)
    }
}

impl Attempt {
    fn choose(mode: Mode, random: &mut StdRng) -> Attempt {
        let form = *FORMS.choose(random).expect("there are forms");
        // A transaction that uses a row lock as a mutex (`Form::Mutex`) must run at READ COMMITTED.
        // As in PostgreSQL, only that level takes a new snapshot after waiting for a lock.
        let level = match form == Form::Mutex || random.random_bool(0.4) {
            true => Level::ReadCommitted,
            false => *Level::ALL.choose(random).expect("there are levels"),
        };
        let (first, count) = if form == Form::Mutex { (COUNTERS, MUTEXES) } else { (0, COUNTERS) };
        let key = random.random_range(0..count);
        let mut keys = vec![first + key];
        if random.random_bool(0.25) {
            keys.push(first + (key + random.random_range(1..count)) % count);
        }
        Attempt { mode, level, form, keys, outcome: Outcome::Unknown }
    }
}

impl Form {
    async fn next_ticket(self, client: &Client, key: u64) -> Result<u64, Failure> {
        let select = format!("select value from counters where key = {key}");
        let lock = format!("{select} for update");
        let (before, read) = match self {
            Form::Select(clause) => (None, format!("{select} {clause}")),
            Form::AfterRead => (Some(select), lock),
            Form::AfterRollback => (Some(format!("savepoint s; {lock}; rollback to s")), lock),
            Form::WithLockTimeout => (Some("set local lock_timeout = '10ms'".to_owned()), lock),
            Form::TableLock => (Some("lock table counters in exclusive mode".to_owned()), select),
            Form::Increment => {
                let update = "update counters set value = value + 1";
                (None, format!("{update} where key = {key} returning value - 1"))
            }
            Form::Mutex => {
                let highest = format!(
                    "select ticket from counter_tickets where key = {key} order by ticket desc limit 1"
                );
                (Some(lock), format!("select coalesce(({highest}), 0)"))
            }
        };
        if let Some(before) = before {
            client.batch_execute(&before).await?;
        }
        let found = rows(client, &read).await?;
        let ticket = number(found.first().ok_or(Failure::Client("the row was skipped"))?, 0) + 1;
        tokio::time::sleep(HOLD).await;
        if !matches!(self, Form::Increment | Form::Mutex) {
            let update = format!("update counters set value = {ticket} where key = {key}");
            client.batch_execute(&update).await?;
        }
        Ok(ticket)
    }
}

fn violations(attempts: &[Attempt], tickets: &[Ticket], counters: &[u64]) -> Vec<String> {
    let mut findings = Vec::new();
    let mut holders = BTreeMap::new();
    let mut stored = vec![0; attempts.len()];
    for Ticket { attempt: id, key, number } in tickets {
        let holder = (id, &attempts[*id as usize]);
        stored[*id as usize] += 1;
        if let Some(other) = holders.insert((key, number), holder) {
            findings.push(format!("ticket {number} of key {key} went to {other:?} and {holder:?}"));
        }
    }
    for (key, value) in (0..).zip(counters) {
        let issued = tickets.iter().filter(|ticket| ticket.key == key).count() as u64;
        if issued != *value {
            findings.push(format!("counter {key} is {value} after {issued} increments"));
        }
    }
    for (id, (attempt, stored)) in attempts.iter().zip(stored).enumerate() {
        let is_right = match attempt.outcome {
            Outcome::Committed => stored == attempt.keys.len(),
            Outcome::Failed(_) => stored == 0,
            Outcome::Unknown => stored == attempt.keys.len() || stored == 0,
        };
        if !is_right {
            findings.push(format!("attempt {id} has {stored} tickets: {attempt:?}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_lock_checker_finds_lost_updates_and_non_atomic_commits() {
        let attempt = |keys: &[u64], outcome| Attempt {
            mode: Mode::Locking,
            level: Level::ReadCommitted,
            form: Form::Increment,
            keys: keys.to_vec(),
            outcome,
        };
        let attempts = [
            attempt(&[0], Outcome::Committed),
            attempt(&[0, 1], Outcome::Unknown),
            attempt(&[0], Outcome::Failed(Some("40P01".to_owned()))),
        ];
        let count = |tickets: &[[u64; 3]], counters: [u64; 2]| {
            let ticket = |&[attempt, key, number]: &[u64; 3]| Ticket { attempt, key, number };
            violations(&attempts, &tickets.iter().map(ticket).collect::<Vec<_>>(), &counters).len()
        };
        assert_eq!(count(&[[0, 0, 1]], [1, 0]), 0);
        assert_eq!(count(&[[0, 0, 1], [1, 0, 2], [1, 1, 1]], [2, 1]), 0);
        assert_eq!(count(&[[0, 0, 1], [1, 0, 1], [1, 1, 1]], [1, 1]), 2, "a lost update");
        assert_eq!(count(&[], [0, 0]), 1, "a lost commit");
        assert_eq!(count(&[[0, 0, 1], [1, 0, 2]], [2, 0]), 1, "half a commit");
        assert_eq!(count(&[[0, 0, 1], [2, 0, 2]], [2, 0]), 1, "an abort that took effect");
    }
}
