//! All clients increment one row, either in a plain column or in one declared `WITH (merge =
//! delta)`.
//!
//! Each round measures both, in alternating order, so that changes in the machine's load affect
//! them equally. After each measurement the row must contain every acknowledged increment, and may
//! contain those with an unknown outcome. PostgreSQL has only the plain column.

use serde::{Serialize, Serializer};
use tokio_postgres::{Client, Statement};

use crate::checks::Tally;
use crate::driver::drive;
use crate::error::BenchError;
use crate::options::BenchOptions;
use crate::report::{Flattened, Measurement};
use crate::sites::Sites;
use crate::workload::{AttemptError, Workload, at_commit};

pub(crate) const TABLES: &[&str] = &["bench_counter_plain", "bench_counter_delta"];

pub(crate) const DEFINITIONS: &[&str] = &[
    "create table bench_counter_plain (id int primary key, n bigint not null)",
    "insert into bench_counter_plain values (1, 0)",
];

pub(crate) const DELTA_DEFINITIONS: &[&str] = &[
    "create table bench_counter_delta (id int primary key, \
     n bigint not null with (merge = delta))",
    "insert into bench_counter_delta values (1, 0)",
];

/// How the incremented column is declared: as a plain column, or with `merge = delta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counter {
    Plain,
    Delta,
}

impl Counter {
    fn table(self) -> &'static str {
        match self {
            Self::Plain => TABLES[0],
            Self::Delta => TABLES[1],
        }
    }

    pub(crate) fn statement(self) -> String {
        format!("update {} set n = n + 1 where id = 1", self.table())
    }

    pub(crate) fn tallies(self) -> &'static [Tally] {
        match self {
            Self::Plain => &[Tally {
                name: "the plain counter",
                query: "select n from bench_counter_plain where id = 1",
                operations: &["add"],
                step: 1,
            }],
            Self::Delta => &[Tally {
                name: "the delta counter",
                query: "select n from bench_counter_delta where id = 1",
                operations: &["add"],
                step: 1,
            }],
        }
    }
}

/// Increments the counter. The statement autocommits, so a lost connection leaves its outcome
/// unknown.
pub(crate) async fn add(client: &Client, prepared: &[Statement]) -> Result<(), AttemptError> {
    client.execute(&prepared[0], &[]).await.map_err(at_commit)?;
    Ok(())
}

/// The results of all rounds.
#[derive(Clone, Debug, Serialize)]
pub struct CounterReport {
    pub workload: &'static str,
    #[serde(serialize_with = "flatten_each")]
    pub plain: Vec<Measurement>,
    #[serde(serialize_with = "flatten_each")]
    pub delta: Vec<Measurement>,
    /// The median over the rounds, in committed transactions per second.
    pub plain_per_second: f64,
    /// `None` on PostgreSQL.
    pub delta_per_second: Option<f64>,
    pub ratio: Option<f64>,
    /// The number of times that the counter was verified.
    pub checks: u64,
    pub violations: Vec<String>,
}

pub(crate) fn flatten_each<S: Serializer>(
    runs: &[Measurement],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(runs.iter().map(Flattened))
}

impl CounterReport {
    /// Every measurement, with its name.
    pub(crate) fn rounds(&self) -> impl Iterator<Item = (String, &Measurement)> {
        [("plain", &self.plain), ("delta", &self.delta)].into_iter().flat_map(|(name, runs)| {
            (1..).zip(runs).map(move |(round, run)| (format!("{name} round {round}"), run))
        })
    }
}

/// Runs all rounds.
pub(crate) async fn alternate(
    options: &BenchOptions,
    sites: &Sites,
    mode: Option<&'static str>,
) -> Result<CounterReport, BenchError> {
    let (mut plain, mut delta) = (Vec::<Measurement>::new(), Vec::new());
    let mut order = vec![Counter::Plain];
    order.extend(sites.is_quorate.then_some(Counter::Delta));
    'rounds: for _ in 0..options.rounds {
        for counter in &order {
            let run = match drive(options, sites, &Workload::Counter(*counter), mode).await {
                Ok(run) => run,
                Err(error) => {
                    let Some(last) = plain.last_mut() else { return Err(error) };
                    last.note_later_failure(&error);
                    break 'rounds;
                }
            };
            match counter {
                Counter::Plain => plain.push(run),
                Counter::Delta => delta.push(run),
            }
        }
        order.reverse();
    }
    let (plain_per_second, delta_per_second) = (median(&plain).unwrap_or(0.0), median(&delta));
    Ok(CounterReport {
        workload: "counter",
        ratio: delta_per_second.map(|rate| rate / plain_per_second),
        plain_per_second,
        delta_per_second,
        checks: plain.iter().chain(&delta).map(|run| run.checks).sum(),
        violations: plain.iter().chain(&delta).flat_map(|run| run.violations.clone()).collect(),
        plain,
        delta,
    })
}

fn median(runs: &[Measurement]) -> Option<f64> {
    let mut rates: Vec<f64> = runs.iter().map(Measurement::committed_per_second).collect();
    rates.sort_by(f64::total_cmp);
    rates.get(rates.len() / 2).copied()
}
