//! Measures online schema changes under concurrent writers: client errors, client latency and the
//! final table contents. Each change is also interrupted once by `kill -9` of the node.
//!
//! ```sh
//! cargo build --release --package node
//! QUORATE_BIN=$PWD/target/release/quorate cargo run --package tests --example online_changes -- \
//!     --rows 1000000 --clients 16 --json
//! ```
//!
//! Exits with 1 if a client gets an error other than 40001 or stalls for over a second, or if a row
//! is wrong.

#![expect(clippy::print_stdout, reason = "the figures are what it is for")]

use std::process::ExitCode;
use std::time::Duration;

use tests::changes::{AfterKill, CHANGES, Outcome};
use tests::connect::connect;
use tests::writers::fill;
use tests::{Options, Server};

const STALL_MAX: Duration = Duration::from_secs(1);

struct Arguments {
    rows: i64,
    clients: i64,
    /// If set, only the schema change with this 1-based index runs. Otherwise all of them run.
    only: Option<i64>,
    json: bool,
}

fn arguments() -> Arguments {
    let mut found = Arguments { rows: 1_000_000, clients: 16, only: None, json: false };
    let mut given = std::env::args().skip(1);
    while let Some(name) = given.next() {
        let mut number = || {
            let value = given.next().and_then(|value| value.parse().ok());
            value.unwrap_or_else(|| panic!("{name} needs a number"))
        };
        match name.as_str() {
            "--rows" => found.rows = number(),
            "--clients" => found.clients = number(),
            "--only" => found.only = Some(number()),
            "--json" => found.json = true,
            _ => panic!("--rows N --clients N --only N --json, not {name}"),
        }
    }
    found
}

fn print(name: &str, outcome: &Outcome, after_kill: AfterKill, json: bool) {
    let Outcome { took, stats, refusals, wrong } = outcome;
    let (gap, statement) = (stats.longest_gap.as_millis(), stats.longest_statement.as_millis());
    let rate = stats.commits as f64 / (took.as_secs_f64() + 1.0);
    let after_kill = match after_kill {
        AfterKill::WasDone => "was done",
        AfterKill::Resumed => "resumed",
        AfterKill::RolledBack => "rolled back",
    };
    if json {
        println!(
            "{}",
            serde_json::json!({
                "change": name, "seconds": took.as_secs_f64(), "commits_per_second": rate,
                "conflicts": stats.conflicts, "change_refused": refusals, "longest_gap_ms": gap,
                "longest_statement_ms": statement, "after_kill": after_kill, "wrong": wrong,
            })
        );
        return;
    }
    println!(
        "{name:<24} {:>8.1} {rate:>10.0} {:>10} {gap:>8} {statement:>10}  {after_kill}",
        took.as_secs_f64(),
        stats.conflicts
    );
    wrong.iter().for_each(|wrong| println!("    WRONG: {wrong}"));
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { rows, clients, only, json } = arguments();
    let mut server = Server::start(Options::default());
    let mut model = fill(&connect(&server).await, rows).await;
    if !json {
        println!(
            "{:<24} {:>8} {:>10} {:>10} {:>8} {:>10}  after kill -9",
            format!("{rows} rows, {clients} clients"),
            "seconds",
            "commits/s",
            "conflicts",
            "gap ms",
            "longest ms"
        );
    }
    let mut is_right = true;
    let is_wanted = |number: i64| only.is_none_or(|only| only == number);
    for (_, change) in (1..).zip(&CHANGES).filter(|(number, _)| is_wanted(*number)) {
        let (after_kill, wrong, mut outcome);
        (model, after_kill, wrong) = change.make_with_crash(&mut server, model, clients).await;
        (model, outcome) = change.make(&server, model, clients).await;
        outcome.wrong.extend(wrong);
        let stats = &outcome.stats;
        if stats.longest_gap.max(stats.longest_statement) > STALL_MAX {
            outcome.wrong.push(format!("a client waited for too long: {}", stats.slowest));
        }
        is_right &= outcome.wrong.is_empty();
        print(change.name, &outcome, after_kill, json);
    }
    if is_right { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
