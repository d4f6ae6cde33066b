//! Passes the history of the clients to the checkers.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use checkers::counts::{self, Change, CounterRead};
use checkers::durability::{self, Reported};
use checkers::oracle::{self, ClientEvent, Commit, Observation};
use checkers::registers::{Access, RegisterTransaction, as_lists};
use checkers::{Class, Counters, History, Level, Operation, Status, invariants};
use protocol::Timestamp;
use protocol::journal::JournalEntry;

use super::work::{self, Step};
pub use super::work::{Intents, Kind};

/// The checker that found a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Checker {
    /// Checks the isolation of the transactions that read lists and append to them.
    Lists,
    /// Checks the isolation of the transactions that read and overwrite single values (registers).
    Registers,
    /// Checks that no two conflicting transactions both committed.
    Commits,
    /// Compares each read with the rows that the commit history implies.
    Reads,
    /// Checks that a transaction sees every commit that was acknowledged before it began.
    RealTime,
    Durability,
    Bank,
    Duty,
    /// Checks that no increment of a counter is lost or applied twice.
    Counts,
}

/// A violation that a checker has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub checker: Checker,
    pub what: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}: {}", self.checker, self.what)
    }
}

/// The client's record of one transaction.
pub struct TransactionRecord<'a> {
    pub client: u32,
    pub kind: &'a Kind,
    pub seen: &'a BTreeMap<u64, Bytes>,
    pub intents: &'a Intents,
    pub reported: Reported,
    pub status: Status,
    pub invoked: u32,
    pub completed: Option<u32>,
}

/// Everything that the checkers need from one simulation.
pub struct Evidence<'a> {
    /// The timestamp of the initial rows.
    pub start: Timestamp,
    /// All client transactions. A transaction's index in this list is also its id in the journals.
    pub transactions: Vec<TransactionRecord<'a>>,
    /// All entries of all journals.
    pub entries: Vec<&'a JournalEntry>,
    pub observations: &'a [Observation],
    pub client_events: &'a [ClientEvent],
    /// The number of events in the history. Each start and each completion of a transaction is one
    /// event.
    pub events: u32,
    /// Whether each transaction must see all commits acknowledged before it began.
    pub strong: bool,
}

impl Evidence<'_> {
    /// The client events, in which a read-only transaction is acknowledged at the last commit that it
    /// could see. Its node reports only an upper bound of that timestamp.
    pub fn events_at_commits(&self, commits: &[Commit]) -> Vec<ClientEvent> {
        let mut times: Vec<u64> = commits.iter().map(|commit| commit.tau_commit).collect();
        times.sort_unstable();
        let mut events = self.client_events.to_vec();
        for event in &mut events {
            if let ClientEvent::Acknowledged { transaction, tau_commit } = event
                && self.transactions[*transaction as usize].intents.only_reads()
            {
                let seen = &times[..times.partition_point(|time| time <= tau_commit)];
                *tau_commit = seen.last().copied().unwrap_or(0);
            }
        }
        events
    }

    /// Runs all checkers on the client histories and the journals.
    pub fn judge(&self, faults: &mut Vec<Fault>, counters: &mut Counters) {
        let mut commits = self.commits();
        let held: Vec<(u64, u64)> = commits
            .iter()
            .filter(|commit| commit.transaction != OPENING)
            .map(|commit| (commit.transaction, commit.tau_commit))
            .collect();
        let reported: BTreeMap<u64, Reported> = self
            .transactions
            .iter()
            .enumerate()
            .filter(|(_, one)| !one.intents.only_reads())
            .map(|(number, one)| (number as u64, one.reported))
            .collect();
        let mut add = |checker, what: String| faults.push(Fault { checker, what });
        for fault in durability::check(&reported, &held) {
            add(Checker::Durability, fault.to_string());
        }
        for fault in oracle::check_commits(&commits) {
            add(Checker::Commits, fault.to_string());
        }
        commits.iter_mut().for_each(|commit| commit.reads.clear());
        for fault in oracle::check_reads(&commits, self.observations) {
            add(Checker::Reads, fault.to_string());
        }
        if self.strong {
            for fault in oracle::check_real_time(&self.events_at_commits(&commits)) {
                add(Checker::RealTime, fault.to_string());
            }
        }
        let (changes, reads) = self.counts();
        for fault in counts::check(work::OPENING_COUNT, &changes, &reads, self.strong) {
            add(Checker::Counts, fault.to_string());
        }
        let level = if self.strong { Level::StrongSnapshot } else { Level::Snapshot };
        let lists = self.lists();
        let registers = self.registers(&held);
        for (checker, history) in [(Checker::Lists, lists), (Checker::Registers, registers)] {
            let report = checkers::check(&history, level);
            add_counters(counters, &report.counters);
            for finding in &report.findings {
                // Ignore the register checker's `GarbageRead` findings, which say that a read
                // returned a value that no client wrote. They may be false, because the history
                // leaves out some writes whose outcome was unknown. `oracle::check_reads` checks
                // the same reads against the journals.
                if !(checker == Checker::Registers && finding.class == Class::GarbageRead) {
                    add(checker, finding.to_string());
                }
            }
        }
    }

    /// The initial rows as one commit, followed by the commits in the journals.
    pub fn commits(&self) -> Vec<Commit> {
        let opening = work::opening_rows();
        let writes = opening.iter().map(|(key, value)| (*key, Some(work::decode(*key, value))));
        let start = self.start.0;
        let mut commits = vec![Commit {
            transaction: OPENING,
            tau_start: start - 1,
            tau_commit: start,
            writes: writes.collect(),
            row_deltas: Vec::new(),
            reads: Vec::new(),
        }];
        for entry in &self.entries {
            let JournalEntry::Transactions(all) = entry else { continue };
            for one in all {
                let number = one.id.0.as_u128() as usize;
                let writes = one.writes.iter().map(|write| {
                    let key = work::decode_key(write.key);
                    (key, write.value.map(|value| work::decode(key, value)))
                });
                let row_deltas = one.row_deltas.iter().flat_map(|row_delta| {
                    let key = work::decode_key(&row_delta.key);
                    row_delta.deltas.iter().map(move |delta| (key, delta.amount))
                });
                commits.push(Commit {
                    transaction: number as u64,
                    tau_start: one.tau_start.0,
                    tau_commit: one.tau_commit.0,
                    writes: writes.collect(),
                    row_deltas: row_deltas.collect(),
                    reads: self
                        .transactions
                        .get(number)
                        .map_or_else(Vec::new, |one| one.intents.dependencies()),
                });
            }
        }
        commits
    }

    /// Returns the clients' counter changes and counter reads. Reads at a past timestamp are left
    /// out, because they do not see later changes.
    fn counts(&self) -> (Vec<Change>, Vec<CounterRead>) {
        let (mut changes, mut reads) = (Vec::new(), Vec::new());
        for (number, one) in self.transactions.iter().enumerate() {
            let transaction = number as u64;
            let (status, invoked) = (one.status, one.invoked);
            let completed = one.completed.unwrap_or(u32::MAX);
            let mut change = |key, amount| {
                changes.push(Change { transaction, key, amount, status, invoked, completed })
            };
            match one.kind {
                Kind::Add { amounts, .. } => {
                    amounts.iter().for_each(|(key, amount)| change(*key, *amount));
                }
                Kind::ReadAndAdd { key, amount } => change(*key, *amount),
                Kind::ReadAll { age } if *age > 0 => continue,
                _ => {}
            }
            for (key, value) in one.seen.range(work::COUNTERS.0..=work::COUNTERS.1) {
                let (key, value) = (*key, work::decode(*key, value) as i64);
                reads.push(CounterRead { transaction, key, value, invoked, completed });
            }
        }
        (changes, reads)
    }

    fn lists(&self) -> History {
        let transactions = self.transactions.iter().filter_map(|one| {
            let Kind::Lists(steps) = one.kind else { return None };
            let mut lists: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
            for (key, value) in one.seen {
                lists.insert(*key, work::elements(value));
            }
            let operations = steps.iter().map(|step| match step {
                Step::Read { key } => {
                    let list = lists.get(key).cloned().unwrap_or_default();
                    Operation::Read { key: *key, list: list.into() }
                }
                Step::Write { key, value } => {
                    lists.entry(*key).or_default().push(*value);
                    Operation::Append { key: *key, value: *value }
                }
            });
            Some(checkers::Transaction {
                process: one.client,
                status: one.status,
                invoked: one.invoked,
                completed: one.completed,
                operations: operations.collect(),
            })
        });
        History { transactions: transactions.collect(), events: self.events }
    }

    fn registers(&self, held: &[(u64, u64)]) -> History {
        let taus: BTreeMap<u64, u64> = held.iter().copied().collect();
        let transactions: Vec<RegisterTransaction> = self
            .transactions
            .iter()
            .enumerate()
            .filter_map(|(number, one)| {
                let Kind::Registers(steps) = one.kind else { return None };
                let mut own: BTreeMap<u64, u64> = BTreeMap::new();
                let mut last: BTreeMap<u64, u64> = BTreeMap::new();
                for step in steps {
                    if let Step::Write { key, value } = step {
                        last.insert(*key, *value);
                    }
                }
                let accesses = steps.iter().filter_map(|step| match step {
                    // Only a transaction's last write of a key creates a version. Reads of its own
                    // writes are left out, because they say nothing about isolation.
                    Step::Write { key, value } if last.get(key) == Some(value) => {
                        own.insert(*key, *value);
                        Some(Access::Write { key: *key, value: *value })
                    }
                    Step::Write { .. } => None,
                    Step::Read { key } if own.contains_key(key) => None,
                    Step::Read { key } => Some(Access::Read {
                        key: *key,
                        value: one.seen.get(key).map(|value| work::decode(*key, value)),
                    }),
                });
                Some(RegisterTransaction {
                    process: one.client,
                    status: one.status,
                    invoked: one.invoked,
                    completed: one.completed,
                    accesses: accesses.collect(),
                    tau_commit: taus.get(&(number as u64)).copied(),
                })
            })
            .collect();
        as_lists(&transactions, self.events)
    }
}

/// Checks the workloads' invariants on the rows of one read: the account balances add up to the
/// initial total, and at least one person of each pair is on duty.
pub fn check_snapshot(observation: &Observation, faults: &mut Vec<Fault>) {
    let part = |(first, last): (u64, u64)| {
        let rows = observation.rows.iter().filter(move |(key, _)| (first..=last).contains(key));
        rows.copied().collect::<Vec<(u64, u64)>>()
    };
    let covers = |keys: (u64, u64)| observation.first <= keys.0 && observation.last >= keys.1;
    if covers(work::ACCOUNTS) {
        let accounts = work::ACCOUNTS.1 - work::ACCOUNTS.0 + 1;
        let total = accounts * work::OPENING_BALANCE;
        if let Err(what) = invariants::bank(&part(work::ACCOUNTS), accounts, total) {
            faults.push(Fault { checker: Checker::Bank, what });
        }
    }
    if covers(work::DUTIES) {
        let rows = part(work::DUTIES);
        let pairs: Vec<_> = rows.as_chunks::<2>().0.iter().map(|pair| (pair[0], pair[1])).collect();
        if let Err(what) = invariants::on_duty(&pairs) {
            faults.push(Fault { checker: Checker::Duty, what });
        }
    }
}

/// The id of the imaginary transaction that wrote the initial rows.
const OPENING: u64 = u64::MAX;

fn add_counters(sum: &mut Counters, one: &Counters) {
    sum.committed += one.committed;
    sum.failed += one.failed;
    sum.unknown += one.unknown;
    sum.unknown_applied += one.unknown_applied;
    sum.reads_with_content += one.reads_with_content;
    sum.write_write += one.write_write;
    sum.write_read += one.write_read;
    sum.read_write += one.read_write;
    sum.skews += one.skews;
}
