//! The list of workloads, and their common interface.

use clap::ValueEnum;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use crate::applications::{Application, Kind};
use crate::bank::Bank;
use crate::levels::Isolation;
use crate::lists::Lists;
use crate::record::Observed;
use crate::registers::Registers;
use crate::session::Session;
use crate::set::Set;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Appends to lists, and reads them by key, index, range and join
    ListAppend,
    /// Reads, writes and compare-and-set on single rows
    Register,
    /// Transfers between accounts; the total must never change
    Bank,
    /// Inserts of distinct rows, and scans of the newest ones
    Set,
    /// Books seats under each kind of lock, also in a trigger; none may be booked twice
    Booking,
    /// Claims jobs with SKIP LOCKED; none may be done twice or lost
    Queue,
    /// Draws ids under a lock; a reader at id > last must miss none
    Stream,
    /// Runs LISTEN and then a query; each commit must be visible, or notified once and in order
    Listen,
    /// Reads through a secondary index under SERIALIZABLE, and writes into that range
    IndexSkew,
}

impl Workload {
    /// Whether it records a history of list appends.
    pub fn has_lists(self) -> bool {
        matches!(self, Workload::ListAppend | Workload::Register | Workload::Set)
    }

    /// Its kind, if it has a rule of its own instead of the model's.
    pub fn application(self) -> Option<Kind> {
        match self {
            Workload::ListAppend | Workload::Register | Workload::Bank | Workload::Set => None,
            Workload::Booking => Some(Kind::Booking),
            Workload::Queue => Some(Kind::Queue),
            Workload::Stream => Some(Kind::Stream),
            Workload::Listen => Some(Kind::Listen),
            Workload::IndexSkew => Some(Kind::IndexSkew),
        }
    }
}

/// A running workload.
pub enum Work {
    Lists(Lists),
    Registers(Registers),
    Bank(Bank),
    Set(Set),
    Application(Application),
}

impl Work {
    /// Every statement names `schema`. A `search_path` could get lost in a connection pooler, and
    /// the workload would then write to the user's tables.
    pub fn new(workload: Workload, schema: &str, isolation: Isolation) -> Work {
        let table = |name: &str| format!("{schema}.{name}");
        match workload {
            Workload::ListAppend => Work::Lists(Lists::new(table("lists"), isolation)),
            Workload::Register => Work::Registers(Registers::new(table("registers"), isolation)),
            Workload::Bank => Work::Bank(Bank::new(&table(""), isolation)),
            Workload::Set => Work::Set(Set::new(Lists::new(table("elements"), isolation))),
            Workload::Booking
            | Workload::Queue
            | Workload::Stream
            | Workload::Listen
            | Workload::IndexSkew => {
                let kind = workload.application().expect("these are applications");
                Work::Application(Application::new(kind, &table("")))
            }
        }
    }

    pub fn schema(&self) -> String {
        match self {
            Work::Lists(lists) | Work::Set(Set { lists, .. }) => lists.schema(),
            Work::Registers(work) => work.schema(),
            Work::Bank(work) => work.schema(),
            Work::Application(work) => work.schema(),
        }
    }

    /// Runs one transaction, which gets its place in the history before the first wait. An
    /// application may run several.
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        match self {
            Work::Lists(work) => work.step(session, random).await,
            Work::Registers(work) => work.step(session, random).await,
            Work::Bank(work) => work.step(session, random).await,
            Work::Set(work) => work.step(session, random).await,
            Work::Application(work) => work.step(session, random).await,
        }
    }

    /// Whether its clients wait for each other, so that a slow step says nothing about the server.
    pub fn queues_for_locks(&self) -> bool {
        matches!(self, Work::Application(Application { kind: Kind::Booking | Kind::Stream, .. }))
    }

    /// Reads the final state. Can be repeated after a failure.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        match self {
            Work::Lists(work) => work.finish(session).await,
            Work::Registers(work) => work.finish(session).await,
            Work::Bank(work) => work.finish(session).await,
            Work::Set(work) => work.finish(session).await,
            Work::Application(work) => work.finish(session).await,
        }
    }

    pub fn observed(&self) -> Observed {
        match self {
            Work::Lists(lists) | Work::Set(Set { lists, .. }) => Observed::Lists(lists.record()),
            Work::Registers(work) => Observed::Lists(work.record()),
            Work::Bank(work) => Observed::Bank(work.record().clone()),
            Work::Application(work) => Observed::Application(work.kind, work.history().clone()),
        }
    }
}
