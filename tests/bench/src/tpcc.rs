//! `cargo xtask bench tpcc`: `quorate bench tpcc` on PostgreSQL and on Quorate, in alternating
//! runs. The consistency conditions are checked on both systems afterwards.

mod client;

use std::path::PathBuf;

use clap::{Args, value_parser};
use launch::process::output;
use launch::workspace;
use serde_json::json;

use self::client::{Client, Outcome};
use crate::disk::temporary_folder;
use crate::servers::{Binaries, PostgresServer, QuorateServer};
use crate::versus_postgres::report::median;

#[derive(Args)]
pub struct Options {
    /// Warehouses, each with its stock, ten districts and their customers.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=10_000))]
    warehouses: u32,
    /// Clients that run transactions at the same time.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=80))]
    clients: u32,
    /// How often the transactions run on each system.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of one run.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Folder with initdb, postgres, psql and pgbench; else the path, else
    /// /usr/lib/postgresql/*/bin.
    #[arg(long, env = "PG_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// One JSON document instead of a table.
    #[arg(long)]
    json: bool,
}

/// The results of one system over all rounds.
#[derive(serde::Serialize)]
struct Totals {
    /// The median of the rounds.
    new_orders_per_minute: f64,
    retries: u64,
    gave_up: u64,
}

impl Totals {
    fn of(runs: &[Outcome]) -> Totals {
        let rates = runs.iter().map(|run| run.new_orders_per_minute).collect();
        Totals {
            new_orders_per_minute: median(rates).unwrap_or(f64::NAN),
            retries: runs.iter().map(|run| run.retries).sum(),
            gave_up: runs.iter().map(|run| run.gave_up).sum(),
        }
    }
}

pub fn run(options: &Options) -> Result<(), String> {
    let Options { warehouses, clients, rounds, seconds, .. } = *options;
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let folder = temporary_folder(options.folder.as_deref())?;
    let postgres = PostgresServer::start(&binaries, folder.path())?;
    let quorate = QuorateServer::start(&program, &binaries, &folder.path().join("quorate"), &[])?;
    let sides = [postgres.target(), quorate.target()].map(|target| Client {
        program: &program,
        target,
        warehouses,
    });
    sides.iter().try_for_each(Client::load)?;

    let mut runs = [Vec::new(), Vec::new()];
    for side in (0..rounds as usize).flat_map(|round| [round % 2, 1 - round % 2]) {
        let name = sides[side].target.name;
        let seed = 1_000 * (runs[side].len() + 1);
        let text = output(&mut sides[side].run_command(clients, seconds, seed), name)?;
        let outcome = Outcome::parse(&text).map_err(|error| format!("{name}: {error}"))?;
        eprintln!("{name:<10} {:>8.0} tpmC", outcome.new_orders_per_minute);
        runs[side].push(outcome);
    }
    sides.iter().try_for_each(Client::check)?;

    let method = format!(
        "{warehouses} warehouses and {clients} clients, medians of {rounds} alternating rounds of \
         {seconds} s. {}.",
        binaries.version()?
    );
    let [theirs, ours] = runs.map(|runs| Totals::of(&runs));
    let ratio = ours.new_orders_per_minute / theirs.new_orders_per_minute;
    if options.json {
        let report =
            json!({ "method": method, "postgres": theirs, "quorate": ours, "ratio": ratio });
        println!("{report}");
        return Ok(());
    }
    println!("{method}\n\n| | PostgreSQL | Quorate | ratio |\n| --- | --- | --- | --- |");
    let rates = [&theirs, &ours].map(|totals| format!("{:.0}", totals.new_orders_per_minute));
    println!("| tpmC | {} | {ratio:.2} |", rates.join(" | "));
    println!("| retries in all rounds | {} | {} | |", theirs.retries, ours.retries);
    println!("| transactions that gave up | {} | {} | |", theirs.gave_up, ours.gave_up);
    Ok(())
}
