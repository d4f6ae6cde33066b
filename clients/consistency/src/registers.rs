//! The register workload: read, write, and compare-and-set. Each row counts its versions, so the
//! order of values is known.
//!
//! With a known order, a register is equivalent to a list: reading version *n* is reading the
//! values of versions 1 to *n*. So the list checker applies, and finds lost updates, stale reads
//! and versions written twice.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use checkers::{Operation, Recorder, Status};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use crate::levels::Isolation;
use crate::lists::FinalReads;
use crate::record::ListRecord;
use crate::session::{Failure, Outcome, Row, Session, number, rows};

const KEYS: u64 = 6;
const WRITES_PER_KEY: u64 = 12;
const MAX_VIOLATIONS: usize = 100;

/// A transaction's access to a register, with the result that the server returned.
#[derive(Clone, Copy, Debug)]
enum Access {
    Wrote {
        key: u64,
        value: u64,
        version: u64,
    },
    /// The transaction read this version of the register. Version 0 means that the row did not
    /// exist.
    Saw {
        key: u64,
        value: u64,
        version: u64,
    },
}

#[derive(Debug)]
struct Done {
    index: usize,
    status: Status,
    accesses: Vec<Access>,
}

/// The register workload, with the history of transactions that it has recorded.
pub struct Registers {
    table: String,
    isolation: Isolation,
    recorder: RefCell<Recorder>,
    /// The finished transactions, in order of completion. The `index` of each is its position in
    /// `recorder`.
    done: RefCell<Vec<Done>>,
    values: RefCell<u64>,
    final_reads: FinalReads,
}

impl Registers {
    /// `table` is SQL, and may name a schema.
    pub fn new(table: String, isolation: Isolation) -> Registers {
        Registers {
            table,
            isolation,
            recorder: RefCell::default(),
            done: RefCell::default(),
            values: RefCell::new(0),
            final_reads: FinalReads::default(),
        }
    }

    /// The SQL that creates the table.
    pub fn schema(&self) -> String {
        let table = &self.table;
        format!(
            "drop table if exists {table};
             create table {table} (k bigint primary key, v bigint not null, version bigint not null)"
        )
    }

    fn first_key(&self) -> u64 {
        *self.values.borrow() / (KEYS * WRITES_PER_KEY) * KEYS
    }

    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        let (table, first) = (&self.table, self.first_key());
        let kinds = if session.is_read_only { 1 } else { 3 };
        let mut steps = Vec::new();
        for _ in 0..random.random_range(1..=3) {
            let value = {
                let mut values = self.values.borrow_mut();
                *values += u64::from(!session.is_read_only);
                *values
            };
            steps.push((
                first + random.random_range(0..KEYS),
                random.random_range(0..kinds),
                value,
            ));
        }
        let index = self.recorder.borrow_mut().invoke(session.process, Vec::new());
        let accesses = RefCell::new(Vec::new());
        let body = async |client: &Client| {
            for (key, kind, value) in &steps {
                let access = match kind {
                    0 => see(client, table, *key).await?,
                    1 => write(client, table, *key, *value, "").await?,
                    _ => {
                        let seen = see(client, table, *key).await?;
                        accesses.borrow_mut().push(seen);
                        let Access::Saw { value: old, version, .. } = seen else { continue };
                        let only =
                            if version > 0 { format!("where t.v = {old}") } else { String::new() };
                        write(client, table, *key, *value, &only).await?
                    }
                };
                accesses.borrow_mut().push(access);
            }
            Ok::<_, Failure>(())
        };
        let (outcome, _) = session.transact(self.isolation.begin_in(session), body).await;
        if steps.iter().any(|(_, kind, _)| *kind != 0) {
            session.count_write(outcome.status());
        }
        self.end(index, outcome.status(), accesses.into_inner());
    }

    fn end(&self, index: usize, status: Status, accesses: Vec<Access>) {
        self.recorder.borrow_mut().complete(index, status, Vec::new());
        self.done.borrow_mut().push(Done { index, status, accesses });
    }

    /// Reads the final version of every register.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        let read = async |keys: Range<u64>| {
            let index = self.recorder.borrow_mut().invoke(session.process, Vec::new());
            let (table, first, last) = (&self.table, keys.start, keys.end - 1);
            let sql =
                format!("select k, v, version from {table} where k between {first} and {last}");
            let body = async |client: &Client| rows(client, &sql).await;
            let (outcome, found) = session.transact(self.isolation.begin(), body).await;
            let seen: BTreeMap<u64, Access> =
                found.iter().flatten().map(|row| (number(row, 0), saw(row))).collect();
            let absent = |key| Access::Saw { key, value: 0, version: 0 };
            let all = keys.map(|key| seen.get(&key).copied().unwrap_or(absent(key))).collect();
            self.end(index, outcome.status(), all);
            outcome == Outcome::Committed
        };
        self.final_reads.run(&self.recorder, self.first_key() + KEYS, read).await
    }

    /// Converts the register transactions so far into a list-append history for the checker: a
    /// write becomes an append, and a read returns the register's values up to the version that it
    /// saw.
    pub fn record(&self) -> ListRecord {
        let mut violations = Vec::new();
        let mut history = self.recorder.borrow().clone().finish();
        let done = self.done.borrow();
        let orders = orders(&done, &mut violations);
        violations.truncate(MAX_VIOLATIONS);
        for one in done.iter() {
            let of_reads = |key: u64, value: u64, version: u64| {
                let order = orders.get(&key);
                // Leave out the versions whose value is not known. They were written by
                // transactions of unknown outcome.
                let earlier = order.into_iter().flat_map(|order| order.range(..version));
                let mut list: Vec<u64> = earlier.map(|(_, value)| *value).collect();
                if version > 0 {
                    list.push(value);
                }
                Operation::Read { key, list: list.into() }
            };
            let operations = one.accesses.iter().map(|access| match *access {
                Access::Wrote { key, value, .. } => Operation::Append { key, value },
                Access::Saw { key, value, version } => of_reads(key, value, version),
            });
            history.transactions[one.index].operations = operations.collect();
            history.transactions[one.index].status = one.status;
        }
        ListRecord { history, final_reads: self.final_reads.first(), violations }
    }
}

/// Reconstructs the version order of each register: a map from key to version number to value. It
/// uses the results of committed transactions and of those with an unknown outcome.
fn orders(done: &[Done], findings: &mut Vec<String>) -> BTreeMap<u64, BTreeMap<u64, u64>> {
    let mut orders: BTreeMap<u64, BTreeMap<u64, u64>> = BTreeMap::new();
    let all =
        || done.iter().flat_map(|one| one.accesses.iter().map(move |access| (one.status, access)));
    for (status, access) in all() {
        if let Access::Wrote { key, value, version } = *access
            && status == Status::Committed
            && let Some(other) = orders.entry(key).or_default().insert(version, value)
        {
            findings.push(format!("version {version} of register {key} is {other} and {value}"));
        }
    }
    // Add the versions that committed transactions read. These reads reveal which transactions with
    // an unknown outcome actually committed.
    for (status, access) in all() {
        if let Access::Saw { key, value, version } = *access
            && status == Status::Committed
            && version > 0
        {
            let held = *orders.entry(key).or_default().entry(version).or_insert(value);
            if held != value {
                findings.push(format!(
                    "register {key} was read as {value}, its version {version} is {held}"
                ));
            }
        }
    }
    fill_holes(&mut orders, done);
    orders
}

/// Infers the values of register versions that no committed transaction is known to have written or
/// read. Every version below a known version must have existed, so a transaction with an unknown
/// outcome must have written it. If there is only one candidate transaction, its value is used. If
/// there are several, and exactly one of them made another write that is known to have taken
/// effect, that transaction's value is used. Otherwise the version stays unknown.
fn fill_holes(orders: &mut BTreeMap<u64, BTreeMap<u64, u64>>, done: &[Done]) {
    let unknown: Vec<Vec<(u64, u64, u64)>> = done
        .iter()
        .filter(|one| one.status == Status::Unknown)
        .map(|one| {
            let wrote = one.accesses.iter().filter_map(|access| match *access {
                Access::Wrote { key, value, version } => Some((key, version, value)),
                Access::Saw { .. } => None,
            });
            wrote.collect()
        })
        .collect();
    loop {
        let mut candidates: BTreeMap<(u64, u64), Vec<(bool, u64)>> = BTreeMap::new();
        for wrote in &unknown {
            let held = |(key, version, value): &(u64, u64, u64)| {
                orders.get(key).and_then(|order| order.get(version)) == Some(value)
            };
            let seen = wrote.iter().any(held);
            for (key, version, value) in wrote {
                let order = orders.get(key);
                let last = order.and_then(|order| order.keys().next_back()).copied().unwrap_or(0);
                if *version < last && order.is_some_and(|order| !order.contains_key(version)) {
                    candidates.entry((*key, *version)).or_default().push((seen, *value));
                }
            }
        }
        let mut filled = false;
        for ((key, version), of_it) in candidates {
            let seen: Vec<u64> =
                of_it.iter().filter(|(seen, _)| *seen).map(|(_, value)| *value).collect();
            let value = match (of_it.as_slice(), seen.as_slice()) {
                ([(_, only)], _) | (_, [only]) => *only,
                _ => continue,
            };
            orders.entry(key).or_default().insert(version, value);
            filled = true;
        }
        if !filled {
            return;
        }
    }
}

async fn see(client: &Client, table: &str, key: u64) -> Result<Access, Failure> {
    let found = rows(client, &format!("select k, v, version from {table} where k = {key}")).await?;
    Ok(found.first().map_or(Access::Saw { key, value: 0, version: 0 }, saw))
}

fn saw(row: &Row) -> Access {
    Access::Saw { key: number(row, 0), value: number(row, 1), version: number(row, 2) }
}

async fn write(
    client: &Client,
    table: &str,
    key: u64,
    value: u64,
    only: &str,
) -> Result<Access, Failure> {
    let sql = format!(
        "insert into {table} as t values ({key}, {value}, 1) on conflict (k) do update \
         set v = excluded.v, version = t.version + 1 {only} returning version"
    );
    let found = rows(client, &sql).await?;
    match found.first() {
        Some(row) => Ok(Access::Wrote { key, value, version: number(row, 0) }),
        None => Err(Failure::Client("the value that was just read is not there to be replaced")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(index: usize, status: Status, accesses: Vec<Access>) -> Done {
        Done { index, status, accesses }
    }

    #[test]
    fn register_checker_attributes_an_unread_version_to_its_only_possible_writer() {
        let wrote = |key, value, version| Access::Wrote { key, value, version };
        let all = [
            done(0, Status::Unknown, vec![wrote(1, 10, 1), wrote(2, 11, 1)]),
            done(1, Status::Committed, vec![wrote(1, 12, 2)]),
            done(2, Status::Committed, vec![wrote(2, 13, 2)]),
            done(3, Status::Unknown, vec![wrote(2, 14, 1)]),
        ];
        let mut findings = Vec::new();
        let orders = orders(&all, &mut findings);
        assert_eq!(findings, Vec::<String>::new());
        assert_eq!(orders[&1], BTreeMap::from([(1, 10), (2, 12)]));
        // Two transactions with unknown outcomes each wrote version 1 of key 2. One of them also
        // made a write that is known to have taken effect, so the checker attributes the version to
        // that transaction.
        assert_eq!(orders[&2], BTreeMap::from([(1, 11), (2, 13)]));
    }

    #[test]
    fn register_checker_reports_a_version_with_two_committed_writers() {
        let wrote = |value| vec![Access::Wrote { key: 1, value, version: 1 }];
        let all = [done(0, Status::Committed, wrote(5)), done(1, Status::Committed, wrote(6))];
        let mut findings = Vec::new();
        orders(&all, &mut findings);
        assert_eq!(findings, ["version 1 of register 1 is 5 and 6"]);
    }
}
