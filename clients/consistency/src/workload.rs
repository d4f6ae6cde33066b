//! The list of workloads, and their common interface.

use clap::ValueEnum;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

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
    #[value(alias = "append")]
    ListAppend,
    /// Reads, writes and compare-and-set on single rows
    Register,
    /// Transfers between accounts; the total must never change
    Bank,
    /// Inserts of distinct rows, and scans of the newest ones
    Set,
}

/// A running workload.
pub enum Work {
    Lists(Lists),
    Registers(Registers),
    Bank(Bank),
    Set(Set),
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
        }
    }

    pub fn schema(&self) -> String {
        match self {
            Work::Lists(lists) | Work::Set(Set { lists, .. }) => lists.schema(),
            Work::Registers(work) => work.schema(),
            Work::Bank(work) => work.schema(),
        }
    }

    /// Runs one transaction, which gets its place in the history before the first wait.
    pub async fn step(&self, session: &mut Session, random: &mut StdRng) {
        match self {
            Work::Lists(work) => work.step(session, random).await,
            Work::Registers(work) => work.step(session, random).await,
            Work::Bank(work) => work.step(session, random).await,
            Work::Set(work) => work.step(session, random).await,
        }
    }

    /// Reads the final state. Can be repeated after a failure.
    pub async fn finish(&self, session: &mut Session) -> Result<(), String> {
        match self {
            Work::Lists(work) => work.finish(session).await,
            Work::Registers(work) => work.finish(session).await,
            Work::Bank(work) => work.finish(session).await,
            Work::Set(work) => work.finish(session).await,
        }
    }

    pub fn observed(&self) -> Observed {
        match self {
            Work::Lists(lists) | Work::Set(Set { lists, .. }) => Observed::Lists(lists.record()),
            Work::Registers(work) => Observed::Lists(work.record()),
            Work::Bank(work) => Observed::Bank(work.record().clone()),
        }
    }
}
