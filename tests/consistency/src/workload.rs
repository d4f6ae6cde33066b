//! The list of workloads, and their common interface.

use std::time::{Duration, Instant};

use checkers::{Level, check};
use clap::ValueEnum;
use consistency_check::applications::{Application, Kind};
use consistency_check::bank::Bank;
use consistency_check::lists::Lists;
use consistency_check::registers::Registers;
use consistency_check::{Isolation, edn};
use rand::rngs::StdRng;

use crate::advisory::{self, Advisory};
use crate::bulk_updates::{self, BulkUpdates};
use crate::coverage;
use crate::indexes::{self, Indexes};
use crate::migrations::{Migration, Migrations};
use crate::row_locks::{self, RowLocks};
use crate::sequences::{self, Sequences};
use crate::session::Session;
use crate::unique::{self, Unique};

/// The pause between two attempts to read the final rows.
const FINISH_PAUSE: Duration = Duration::from_millis(250);

/// A workload: a kind of client transaction, together with the checker for its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Appends to lists and reads them, under snapshot isolation.
    Append,
    /// Appends to lists and reads them under SERIALIZABLE; checked for strict serializability.
    AppendSerializable,
    Register,
    Bank,
    Unique,
    Index,
    /// Adds a column, copies an old column into it and drops the old one, in one transaction, while
    /// other clients write to the table.
    CopyColumn,
    /// Replaces a table by a copy in one transaction, while other clients write to it.
    SwapTable,
    /// Changes a column's type online, while other clients write to the table.
    AlterType,
    /// Builds, rolls back and rebuilds indexes, while other clients write to the table.
    BuildIndex,
    Advisory,
    Sequence,
    /// Increments counters under row and table locks, at each isolation level.
    RowLock,
    /// Updates all rows of a table that covers all slots, while other clients read it.
    BulkUpdate,
    /// Books seats under each kind of lock, also in a trigger.
    Booking,
    /// Claims jobs with SKIP LOCKED.
    Queue,
    /// Draws ids under a lock, and reads them at `id > last`.
    Stream,
    /// Runs LISTEN and then a query, beside commits that notify.
    Listen,
    /// Writes into index ranges that other SERIALIZABLE transactions read.
    IndexSkew,
}

impl Workload {
    /// The workloads that use DDL, advisory locks or sequences.
    pub const COORDINATION: [Workload; 6] = [
        Workload::CopyColumn,
        Workload::SwapTable,
        Workload::AlterType,
        Workload::BuildIndex,
        Workload::Advisory,
        Workload::Sequence,
    ];

    /// The workloads that coordinate as applications do, and whose clients disconnect at random.
    pub const APPLICATIONS: [Workload; 5] = [
        Workload::Booking,
        Workload::Queue,
        Workload::Stream,
        Workload::Listen,
        Workload::IndexSkew,
    ];

    /// The workloads for a cluster that grows and shrinks.
    pub const SCALING: [Workload; 4] =
        [Workload::Bank, Workload::Append, Workload::AlterType, Workload::BulkUpdate];

    /// The workloads that only read and write rows.
    pub const TRANSACTIONS: [Workload; 6] = [
        Workload::Append,
        Workload::AppendSerializable,
        Workload::Register,
        Workload::Bank,
        Workload::Unique,
        Workload::Index,
    ];

    /// The SQL that creates the workload's tables. No two workloads share a table.
    pub fn schema(self) -> String {
        match self {
            Workload::Append => lists(Isolation::RepeatableRead).schema(),
            Workload::AppendSerializable => lists(Isolation::Serializable).schema(),
            Workload::Register => registers().schema(),
            Workload::Bank => bank().schema(),
            Workload::Unique => unique::SCHEMA.to_owned(),
            Workload::Index => indexes::SCHEMA.to_owned(),
            Workload::CopyColumn => Migration::CopyColumn.schema(),
            Workload::SwapTable => Migration::SwapTable.schema(),
            Workload::AlterType => Migration::AlterType.schema(),
            Workload::BuildIndex => Migration::BuildIndex.schema(),
            Workload::Advisory => advisory::SCHEMA.to_owned(),
            Workload::Sequence => sequences::SCHEMA.to_owned(),
            Workload::RowLock => row_locks::SCHEMA.to_owned(),
            Workload::BulkUpdate => bulk_updates::schema(),
            Workload::Booking => application(Kind::Booking).schema(),
            Workload::Queue => application(Kind::Queue).schema(),
            Workload::Stream => application(Kind::Stream).schema(),
            Workload::Listen => application(Kind::Listen).schema(),
            Workload::IndexSkew => application(Kind::IndexSkew).schema(),
        }
    }
}

/// Each isolation level has its own table, so that the workloads for both can run at once.
pub(crate) fn lists(isolation: Isolation) -> Lists {
    let table = if isolation == Isolation::Serializable { "serial_lists" } else { "lists" };
    Lists::new(table.to_owned(), isolation)
}

fn registers() -> Registers {
    Registers::new("registers".to_owned(), Isolation::RepeatableRead)
}

fn bank() -> Bank {
    Bank::new("", Isolation::RepeatableRead)
}

fn application(kind: Kind) -> Application {
    Application::new(kind, "")
}

/// A running workload, with the results that it has recorded for its checker.
pub enum Work {
    Lists(Lists),
    Registers(Registers),
    Bank(Bank),
    Unique(Unique),
    Indexes(Indexes),
    Migrations(Migrations),
    Advisory(Advisory),
    Sequences(Sequences),
    RowLocks(RowLocks),
    BulkUpdates(BulkUpdates),
    Application(Application),
}

/// The result of a workload's checker.
pub struct Evaluation {
    /// A summary of what the workload did and checked, as one line of the report.
    pub summary: String,
    /// The violations that the workload's checker found.
    pub findings: Vec<String>,
    /// The history in Elle's format, if the workload has one.
    pub history: Option<String>,
}

impl Work {
    pub fn new(workload: Workload) -> Work {
        match workload {
            Workload::Append => Work::Lists(lists(Isolation::RepeatableRead)),
            Workload::AppendSerializable => Work::Lists(lists(Isolation::Serializable)),
            Workload::Register => Work::Registers(registers()),
            Workload::Bank => Work::Bank(bank()),
            Workload::Unique => Work::Unique(Unique::default()),
            Workload::Index => Work::Indexes(Indexes::default()),
            Workload::CopyColumn => Work::Migrations(Migrations::new(Migration::CopyColumn)),
            Workload::SwapTable => Work::Migrations(Migrations::new(Migration::SwapTable)),
            Workload::AlterType => Work::Migrations(Migrations::new(Migration::AlterType)),
            Workload::BuildIndex => Work::Migrations(Migrations::new(Migration::BuildIndex)),
            Workload::Advisory => Work::Advisory(Advisory::default()),
            Workload::Sequence => Work::Sequences(Sequences::default()),
            Workload::RowLock => Work::RowLocks(RowLocks::default()),
            Workload::BulkUpdate => Work::BulkUpdates(BulkUpdates::default()),
            Workload::Booking => Work::Application(application(Kind::Booking)),
            Workload::Queue => Work::Application(application(Kind::Queue)),
            Workload::Stream => Work::Application(application(Kind::Stream)),
            Workload::Listen => Work::Application(application(Kind::Listen)),
            Workload::IndexSkew => Work::Application(application(Kind::IndexSkew)),
        }
    }

    /// Runs one step of the workload, which consists of one or a few transactions.
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        match self {
            Work::Lists(work) => work.step(session, random).await,
            Work::Registers(work) => work.step(session, random).await,
            Work::Bank(work) => work.step(session, random).await,
            Work::Unique(work) => work.step(session, random).await,
            Work::Indexes(work) => work.step(session, random).await,
            Work::Migrations(work) => work.step(session, random).await,
            Work::Advisory(work) => work.step(session, random).await,
            Work::RowLocks(work) => work.step(session, random).await,
            Work::BulkUpdates(work) => work.step(session).await,
            Work::Sequences(work) => work.step(session, random).await,
            Work::Application(work) => work.step(session, random).await,
        }
    }

    /// Reads the final state of the database for the checker, after the faults have ended.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        if !session.ready().await {
            return Err("no node takes connections after the faults".to_owned());
        }
        match self {
            Work::Lists(work) => work.finish(session).await,
            Work::Registers(work) => work.finish(session).await,
            Work::Bank(work) => work.finish(session).await,
            Work::Unique(work) => work.finish(session).await,
            Work::Indexes(work) => work.finish(session).await,
            Work::Migrations(work) => work.finish(session).await,
            Work::Advisory(work) => work.finish(session).await,
            Work::RowLocks(work) => work.finish(session).await,
            Work::BulkUpdates(work) => work.finish(session).await,
            // The locks of a node that was killed may last until their lease ends.
            Work::Application(work) => loop {
                let finished = work.finish(session).await;
                if finished.is_ok() || Instant::now() > session.until || !session.ready().await {
                    return finished;
                }
                tokio::time::sleep(FINISH_PAUSE).await;
            },
            // This workload needs no final read, because each result was checked when it arrived.
            Work::Sequences(_) => Ok(()),
        }
    }

    /// Whether this workload records a transaction history. If so, [`Work::has_enough`] is
    /// expensive, because it runs the checker on that history.
    pub fn has_history(&self) -> bool {
        matches!(self, Work::Lists(_) | Work::Registers(_))
    }

    /// Whether the workload has produced enough commits and conflicts for a valid test run. The
    /// required numbers grow with `seconds`, which estimates how long the work done in this test
    /// run would take without faults.
    pub fn has_enough(&self, seconds: u64) -> bool {
        match self {
            Work::Lists(work) => {
                let report = check(&work.record().history, work.isolation.model().level());
                coverage::will_reach(&report, coverage::of_lists(seconds, work.isolation))
            }
            Work::Registers(work) => {
                let report = check(&work.record().history, Level::StrongSnapshot);
                coverage::will_reach(&report, coverage::of_registers(seconds))
            }
            Work::Bank(work) => coverage::shortfall_of_bank(&work.record(), seconds).is_none(),
            Work::Unique(work) => work.has_enough(seconds),
            Work::Indexes(work) => work.has_enough(seconds),
            Work::Migrations(work) => work.has_enough(seconds),
            Work::Advisory(work) => work.has_enough(seconds),
            Work::RowLocks(work) => work.has_enough(seconds),
            Work::BulkUpdates(work) => work.has_enough(),
            Work::Sequences(work) => work.has_enough(seconds),
            Work::Application(work) => coverage::of_application(work, seconds).doubts.is_empty(),
        }
    }

    /// Runs the workload's checker. The checker also verifies that the workload produced enough
    /// commits and conflicts. The required numbers grow with `seconds`, which estimates how long
    /// the work done in this test run would take without faults.
    pub fn evaluate(self, seconds: u64) -> Evaluation {
        let (record, level, floors) = match self {
            Work::Lists(work) => {
                let floors = coverage::of_lists(seconds, work.isolation);
                (work.record(), work.isolation.model().level(), floors)
            }
            Work::Registers(work) => {
                (work.record(), Level::StrongSnapshot, coverage::of_registers(seconds))
            }
            Work::Bank(work) => {
                let record = work.record();
                let mut findings = record.wrong_reads(Level::StrongSnapshot);
                findings.extend(record.ledger_differences());
                findings.extend(coverage::shortfall_of_bank(&record, seconds));
                let summary = format!("{} reads of all accounts", record.reads.len());
                return without_history((summary, findings));
            }
            Work::Unique(work) => return without_history(work.evaluate(seconds)),
            Work::Indexes(work) => return without_history(work.evaluate(seconds)),
            Work::Migrations(work) => return without_history(work.evaluate(seconds)),
            Work::Advisory(work) => return without_history(work.evaluate(seconds)),
            Work::RowLocks(work) => return without_history(work.evaluate(seconds)),
            Work::BulkUpdates(work) => return without_history(work.evaluate()),
            Work::Sequences(work) => return without_history(work.evaluate(seconds)),
            Work::Application(work) => {
                let evidence = coverage::of_application(&work, seconds);
                let violations = work.kind.check(&work.history()).into_iter();
                let findings = violations.map(|one| format!("{}: {}", one.name, one.description));
                let findings = findings.chain(evidence.doubts).collect();
                return without_history((evidence.summary, findings));
            }
        };
        let report = check(&record.history, level);
        let mut findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
        findings.extend(record.violations);
        findings.extend(report.vacuity(&floors));
        let summary = coverage::summary(&report.counters);
        Evaluation { summary, findings, history: Some(edn::write(&record.history)) }
    }
}

fn without_history((summary, findings): (String, Vec<String>)) -> Evaluation {
    Evaluation { summary, findings, history: None }
}
