//! Everything that a run has observed, and its file.
//!
//! The file has one JSON value per line, so neither the writer nor the reader holds it in memory.
//! The first line describes the run. Each workload has a line, followed by those of its
//! transactions. The last line is `"end"`, because a truncated history could look valid or invalid.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};
use std::time::Duration;

use checkers::applications::{self, notifications, stream};
use checkers::{History, Status, Transaction};
use serde::{Deserialize, Serialize};

use crate::applications::Kind;
use crate::bank::BankRecord;
use crate::levels::Model;
use crate::options::MAX_TRANSACTIONS;
use crate::timeline::{ErrorCount, Sample};
use crate::workload::Workload;

pub(crate) const FORMAT: u32 = 1;
const MAX_LINE_BYTES: u64 = 16 << 20;
/// A step of a workload has up to eight lines.
const MAX_LINES: u64 = 9 * MAX_TRANSACTIONS;

pub(crate) struct Record {
    pub run: Run,
    pub workloads: Vec<WorkloadRecord>,
    pub samples: Vec<Sample>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Run {
    pub format: u32,
    pub model: Model,
    /// Names and values for the report.
    pub facts: Vec<(String, String)>,
    /// A label for each URL. The clients are assigned to them in turn.
    pub servers: Vec<String>,
    /// The clients of all workloads.
    pub clients: usize,
    pub faults: Vec<Fault>,
    pub errors: BTreeMap<String, ErrorCount>,
    /// Why the run cannot count as valid, whatever its history is.
    pub doubts: Vec<String>,
}

impl Run {
    /// One more session than the clients' does the setup and the final reads.
    pub fn sessions(&self) -> usize {
        self.clients.saturating_add(1)
    }
}

/// A fault, with times measured from the start of the load.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub name: String,
    pub from: Duration,
    pub to: Duration,
}

pub(crate) struct WorkloadRecord {
    pub workload: Workload,
    pub observed: Observed,
    /// When each transaction before the final reads began, in milliseconds.
    pub starts: Vec<u32>,
}

pub(crate) enum Observed {
    Lists(ListRecord),
    Bank(BankRecord),
    Application(Kind, applications::History),
}

/// What the clients of a list, register or set workload saw.
pub struct ListRecord {
    pub history: History,
    /// The index of the first final read. `None` unless all final reads succeeded.
    pub final_reads: Option<usize>,
    /// Results that are wrong at every level, and that the history cannot express.
    pub violations: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line<'a> {
    Run(Cow<'a, Run>),
    Lists {
        workload: Workload,
        final_reads: Option<usize>,
        violations: Vec<String>,
    },
    /// With its start in milliseconds.
    Transaction(Option<u32>, Cow<'a, Transaction>),
    Bank {
        final_balances: Option<Vec<[i64; 2]>>,
    },
    Transfer(Status),
    Balances(Cow<'a, [[i64; 2]]>),
    Ledger([i64; 4]),
    Application {
        workload: Workload,
        has_final_rows: bool,
        disconnects: u64,
    },
    Write(Cow<'a, applications::Write>),
    Poll(Cow<'a, stream::Poll>),
    Listener(Cow<'a, notifications::Listener>),
    Row(applications::Row),
    /// A client, and the end and the latency of its transaction in microseconds.
    Sample(usize, u64, u64, Status),
    End,
}

impl Record {
    pub fn write(&self, file: &mut dyn Write) -> io::Result<()> {
        let mut put = |line: Line<'_>| {
            serde_json::to_writer(&mut *file, &line)?;
            file.write_all(b"\n")
        };
        put(Line::Run(Cow::Borrowed(&self.run)))?;
        for WorkloadRecord { workload, observed, starts } in &self.workloads {
            match observed {
                Observed::Lists(lists) => {
                    let (final_reads, violations) = (lists.final_reads, lists.violations.clone());
                    put(Line::Lists { workload: *workload, final_reads, violations })?;
                    for (index, one) in lists.history.transactions.iter().enumerate() {
                        put(Line::Transaction(starts.get(index).copied(), Cow::Borrowed(one)))?;
                    }
                }
                Observed::Bank(bank) => {
                    put(Line::Bank { final_balances: bank.final_balances.clone() })?;
                    bank.transfers.iter().try_for_each(|status| put(Line::Transfer(*status)))?;
                    bank.reads.iter().try_for_each(|read| put(Line::Balances(read.into())))?;
                    bank.ledger.iter().try_for_each(|row| put(Line::Ledger(*row)))?;
                }
                Observed::Application(_, history) => {
                    let applications::History { writes, polls, listeners, rows, .. } = history;
                    let (has_final_rows, disconnects) = (rows.is_some(), history.disconnects);
                    put(Line::Application { workload: *workload, has_final_rows, disconnects })?;
                    writes.iter().map(Cow::Borrowed).map(Line::Write).try_for_each(&mut put)?;
                    polls.iter().map(Cow::Borrowed).map(Line::Poll).try_for_each(&mut put)?;
                    listeners
                        .iter()
                        .map(Cow::Borrowed)
                        .map(Line::Listener)
                        .try_for_each(&mut put)?;
                    rows.iter().flatten().copied().map(Line::Row).try_for_each(&mut put)?;
                }
            }
        }
        for Sample { slot, at, took, status } in &self.samples {
            put(Line::Sample(*slot, at.as_micros() as u64, took.as_micros() as u64, *status))?;
        }
        put(Line::End)
    }

    pub fn read(mut file: impl BufRead) -> Result<Record, String> {
        let mut text = String::new();
        let run = match read_line(&mut file, &mut text) {
            Ok(Line::Run(run)) if run.format == FORMAT && !run.servers.is_empty() => run,
            _ => return Err(format!("it is not a saved history of format {FORMAT}")),
        };
        let mut record =
            Record { run: run.into_owned(), workloads: Vec::new(), samples: Vec::new() };
        for number in 2..MAX_LINES {
            let located = |error: String| format!("line {number}: {error}");
            match read_line(&mut file, &mut text).map_err(located)? {
                Line::End if file.fill_buf().is_ok_and(<[u8]>::is_empty) => {
                    return record.validated();
                }
                line => record.add(line).map_err(located)?,
            }
        }
        Err(format!("it has more than {MAX_LINES} lines"))
    }

    fn add(&mut self, line: Line<'_>) -> Result<(), String> {
        let current = self.workloads.last_mut().map(|one| (&mut one.observed, &mut one.starts));
        match (line, current) {
            (Line::Lists { workload, final_reads, violations }, _) => {
                let lists = ListRecord { history: History::default(), final_reads, violations };
                self.begin(workload, Observed::Lists(lists))?;
            }
            (Line::Bank { final_balances }, _) => {
                let bank = BankRecord { final_balances, ..BankRecord::default() };
                self.begin(Workload::Bank, Observed::Bank(bank))?;
            }
            (Line::Transaction(start, one), Some((Observed::Lists(lists), starts))) => {
                starts.extend(start);
                lists.history.transactions.push(one.into_owned());
            }
            (Line::Transfer(one), Some((Observed::Bank(bank), _))) => bank.transfers.push(one),
            (Line::Balances(one), Some((Observed::Bank(bank), _))) => bank.reads.push(one.into()),
            (Line::Ledger(one), Some((Observed::Bank(bank), _))) => bank.ledger.push(one),
            (Line::Application { workload, has_final_rows, disconnects }, _) => {
                let kind = workload.application().ok_or("this workload has other lines")?;
                let rows = has_final_rows.then(Vec::new);
                let history = applications::History { rows, disconnects, ..Default::default() };
                self.begin(workload, Observed::Application(kind, history))?;
            }
            (Line::Write(one), Some((Observed::Application(_, history), _))) => {
                history.writes.push(one.into_owned());
            }
            (Line::Poll(one), Some((Observed::Application(_, history), _))) => {
                history.polls.push(one.into_owned());
            }
            (Line::Listener(one), Some((Observed::Application(_, history), _))) => {
                history.listeners.push(one.into_owned());
            }
            (Line::Row(one), Some((Observed::Application(_, history), _))) => {
                history.rows.as_mut().ok_or("the final rows were not read")?.push(one);
            }
            (Line::Sample(slot, at, took, status), _) => {
                let [at, took] = [at, took].map(Duration::from_micros);
                self.samples.push(Sample { slot, at, took, status });
            }
            _ => return Err("this line is out of place".to_owned()),
        }
        Ok(())
    }

    fn begin(&mut self, workload: Workload, observed: Observed) -> Result<(), String> {
        if self.workloads.iter().any(|one| one.workload == workload) {
            return Err("this workload is there twice".to_owned());
        }
        self.workloads.push(WorkloadRecord { workload, observed, starts: Vec::new() });
        Ok(())
    }

    fn validated(mut self) -> Result<Record, String> {
        if self.workloads.is_empty() {
            return Err("it has no workload".to_owned());
        }
        for one in &mut self.workloads {
            if let Observed::Lists(ListRecord { history, .. }) = &mut one.observed {
                let transactions = std::mem::take(&mut history.transactions);
                *history = History::from_transactions(transactions).map_err(|error| error.0)?;
            }
        }
        Ok(self)
    }
}

fn read_line(file: &mut impl BufRead, text: &mut String) -> Result<Line<'static>, String> {
    text.clear();
    file.by_ref().take(MAX_LINE_BYTES).read_line(text).map_err(|error| error.to_string())?;
    serde_json::from_str(text).map_err(|error| match error.is_eof() {
        true => "the history is truncated".to_owned(),
        false => error.to_string(),
    })
}
