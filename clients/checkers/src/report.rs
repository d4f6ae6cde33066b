//! The result of an isolation check: anomalies and coverage counters.

use std::collections::BTreeMap;
use std::fmt;

/// The kinds of isolation anomalies. The names are those of Adya's thesis on isolation levels and
/// of Elle, Jepsen's isolation checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// A cycle of write-write dependencies.
    G0,
    /// A read of an aborted write.
    G1a,
    /// A read of an intermediate write.
    G1b,
    /// A cycle of write-write and write-read dependencies.
    G1c,
    /// A cycle with exactly one read-write dependency.
    GSingle,
    /// A dependency cycle with several read-write edges, no two of which are adjacent.
    GNonadjacent,
    /// A cycle with adjacent read-write dependencies. Snapshot isolation allows it.
    G2Item,
    Internal,
    FutureRead,
    GarbageRead,
    DuplicateElements,
    IncompatibleOrder,
    DirtyUpdate,
    LostUpdate,
    LostAppend,
}

impl Class {
    pub fn name(self) -> &'static str {
        match self {
            Class::G0 => "G0",
            Class::G1a => "G1a",
            Class::G1b => "G1b",
            Class::G1c => "G1c",
            Class::GSingle => "G-single",
            Class::GNonadjacent => "G-nonadjacent",
            Class::G2Item => "G2-item",
            Class::Internal => "internal",
            Class::FutureRead => "future-read",
            Class::GarbageRead => "garbage-read",
            Class::DuplicateElements => "duplicate-elements",
            Class::IncompatibleOrder => "incompatible-order",
            Class::DirtyUpdate => "dirty-update",
            Class::LostUpdate => "lost-update",
            Class::LostAppend => "lost-append",
        }
    }

    /// A sentence for readers who do not know the name.
    pub fn meaning(self) -> &'static str {
        match self {
            Class::G0 => "Write cycle: writes took effect in contradictory orders.",
            Class::G1a => "Aborted read: a transaction saw a write of one that failed.",
            Class::G1b => "Intermediate read: a transaction saw only some of another's writes.",
            Class::G1c => "Circular information flow: a transaction saw a write of a later one.",
            Class::GSingle => "A transaction missed a write of one that came before it.",
            Class::GNonadjacent => "Long fork: transactions saw commits in different orders.",
            Class::G2Item => {
                "Write skew: concurrent transactions missed each other's writes. Snapshot \
                 isolation allows this, and serializability does not."
            }
            Class::Internal => "A read contradicts an earlier read or write of its transaction.",
            Class::FutureRead => "A transaction saw its own write before it made it.",
            Class::GarbageRead => "A read returned a value that no client wrote.",
            Class::DuplicateElements => "A write took effect twice.",
            Class::IncompatibleOrder => "Two reads disagree on the order of a key's writes.",
            Class::DirtyUpdate => "A write built on that of a transaction that failed.",
            Class::LostUpdate => "Two transactions changed the same version of a row.",
            Class::LostAppend => "Stale read: a read missed a write that was already acknowledged.",
        }
    }
}

/// The kind of edges that a cycle relies on: data dependencies alone, or also process order or
/// real-time order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Basis {
    Data,
    Process,
    RealTime,
}

/// One isolation anomaly that the checker has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub class: Class,
    pub basis: Basis,
    /// The transactions involved, as indexes into the history.
    pub transactions: Vec<usize>,
    /// An explanation of the anomaly, in prose.
    pub witness: String,
    /// If the anomaly is a cycle, the dependency from each of `transactions` to the next.
    pub cycle: Vec<Dependency>,
}

/// Why one transaction must be ordered before another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// For example, "read-write".
    pub kind: &'static str,
    /// `None` for session order and real-time order.
    pub key: Option<u64>,
    pub explanation: String,
}

impl Finding {
    /// The name that Elle, Jepsen's isolation checker, would print for the anomaly. It is the class
    /// name, with a suffix if the cycle depends on process order (the order within one client) or
    /// on real-time order.
    pub fn name(&self) -> String {
        match self.basis {
            Basis::Data => self.class.name().to_owned(),
            Basis::Process => format!("{}-process", self.class.name()),
            Basis::RealTime => format!("{}-realtime", self.class.name()),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.name(), self.witness)
    }
}

/// Coverage: how much a history exercised the checker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub committed: u64,
    pub failed: u64,
    pub unknown: u64,
    /// Transactions with an unknown outcome whose writes were later read.
    pub unknown_applied: u64,
    pub reads_with_content: u64,
    pub write_write: u64,
    pub write_read: u64,
    pub read_write: u64,
    /// The number of groups of transactions that have no serial order, as in write skew. Snapshot
    /// isolation allows such groups, and their presence shows that the workload had contention.
    pub skews: u64,
}

/// The minimum numbers of transactions, reads and dependencies that a history must contain. With
/// fewer, finding no anomaly proves little.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MinimumCoverage {
    pub committed: u64,
    pub reads_with_content: u64,
    pub write_write: u64,
    pub write_read: u64,
    pub read_write: u64,
    pub skews: u64,
    /// The minimum number of failed transactions, per thousand transactions with a known outcome.
    pub failed_per_mille: u64,
}

/// The number of findings kept per class. Further ones are only counted.
const MAX_KEPT: u64 = 16;

/// The result of [`check`](crate::check).
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    pub counters: Counters,
    found: BTreeMap<Class, u64>,
}

impl Report {
    pub fn is_valid(&self) -> bool {
        self.findings.is_empty()
    }

    pub fn has(&self, class: Class) -> bool {
        self.found.contains_key(&class)
    }

    pub(crate) fn add(
        &mut self,
        class: Class,
        basis: Basis,
        transactions: &[usize],
        witness: impl FnOnce() -> String,
    ) {
        self.add_cycle(class, basis, transactions, &[], witness);
    }

    pub(crate) fn add_cycle(
        &mut self,
        class: Class,
        basis: Basis,
        transactions: &[usize],
        cycle: &[Dependency],
        witness: impl FnOnce() -> String,
    ) {
        let count = self.found.entry(class).or_default();
        *count += 1;
        if *count <= MAX_KEPT {
            let (transactions, cycle) = (transactions.to_vec(), cycle.to_vec());
            self.findings.push(Finding { class, basis, transactions, witness: witness(), cycle });
        }
    }

    /// Describes each coverage counter that is below its minimum, which means that the history
    /// tested too little. The result is empty if all minimums are met.
    pub fn vacuity(&self, minimums: &MinimumCoverage) -> Vec<String> {
        let counters = &self.counters;
        let ended = counters.committed + counters.failed;
        let failed = (counters.failed * 1_000).checked_div(ended).unwrap_or(0);
        [
            ("committed transactions", counters.committed, minimums.committed),
            ("reads with content", counters.reads_with_content, minimums.reads_with_content),
            ("write-write dependencies", counters.write_write, minimums.write_write),
            ("write-read dependencies", counters.write_read, minimums.write_read),
            ("read-write dependencies", counters.read_write, minimums.read_write),
            ("write skews", counters.skews, minimums.skews),
            ("conflicts per mille", failed, minimums.failed_per_mille),
        ]
        .into_iter()
        .filter(|(_, found, minimum)| found < minimum)
        .map(|(what, found, minimum)| format!("{found} {what}, at least {minimum} are expected"))
        .collect()
    }
}
