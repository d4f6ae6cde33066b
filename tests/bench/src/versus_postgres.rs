//! `cargo xtask bench vs-postgres`: the same pgbench on PostgreSQL and on Quorate, in alternating
//! runs.
//!
//! The speed of a shared machine and its disk varies over time, so figures taken far apart are not
//! comparable. Each round therefore runs every workload on both systems back to back, in
//! alternating order, and the medians over the rounds are compared. PostgreSQL has initdb's
//! durability settings (fsync, synchronous_commit and full_page_writes on); Quorate is always
//! durable. Both keep their data below one temporary folder, which must be on a real disk: use
//! `--folder` if the default is in memory.
//!
//! The rounds of the bulk workloads come after those of all others, because they leave compactions
//! behind that would slow the others down.

pub mod exchange;
pub mod pgbench;
pub mod report;
mod workloads;

use std::path::PathBuf;

use clap::Args;
use exchange::ExchangeServer;
use launch::workspace;
use pgbench::{Measurement, Pgbench};
use report::{Comparison, Report};
use workloads::{Kind, WORKLOADS, Workload};

use crate::disk::{median_fsync_millis, temporary_folder};
use crate::replicas;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target, peak_mib};

#[derive(Args)]
pub struct Options {
    /// pgbench's scale factor; each unit is 100,000 accounts.
    #[arg(long, default_value_t = 10)]
    scale: u32,
    /// How often each workload runs on each system.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of one run.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Only these workloads, such as select,tpcb; an unknown name lists them all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Use three replicas: PostgreSQL with two synchronous standbys (ANY 1), Quorate with three
    /// nodes. CPU time is that of the server that clients connect to.
    #[arg(long)]
    replicated: bool,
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
    /// One JSON document instead of a table. It also has latencies, retries, PostgreSQL's settings,
    /// and the CPU time of a server that answers every select with a fixed row.
    #[arg(long)]
    json: bool,
}

pub fn run(options: &Options) -> Result<(), String> {
    let chosen: Vec<&Workload> = WORKLOADS
        .iter()
        .filter(|workload| {
            options.only.is_empty() || options.only.iter().any(|name| name == workload.name)
        })
        .collect();
    if chosen.is_empty() || options.only.iter().any(|name| WORKLOADS.iter().all(|w| w.name != name))
    {
        let names: Vec<&str> = WORKLOADS.iter().map(|workload| workload.name).collect();
        return Err(format!("--only takes {}", names.join(", ")));
    }
    let program = match &options.quorate {
        Some(program) => program.clone(),
        None => workspace::release_program()?,
    };
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let folder = temporary_folder(options.folder.as_deref())?;
    let fsync_millis = median_fsync_millis(folder.path())?;

    let postgres = PostgresServer::start(&binaries, folder.path())?;
    let quorate = QuorateServer::start(&program, &binaries, &folder.path().join("quorate"), &[])?;
    let _replicas = match options.replicated {
        true => Some((
            replicas::of_postgres(&postgres, &binaries, folder.path())?,
            replicas::of_quorate(&quorate, &program, &binaries, folder.path(), &[])?,
        )),
        false => None,
    };
    let targets = [postgres.target(), quorate.target()];
    let mut pgbench = Pgbench::new(&binaries, folder.path(), options.scale);
    if chosen.iter().any(|workload| workload.kind != Kind::Load) {
        for target in targets {
            eprintln!("loading scale {} into {}", options.scale, target.name);
            pgbench.load(target)?;
        }
    }

    let exchange = ExchangeServer::start(&binaries, folder.path())?;

    let mut comparisons: Vec<Comparison<'_>> = chosen.iter().map(|w| Comparison::new(w)).collect();
    let rounds_of = |is_bulk: bool| (0..options.rounds).map(move |round| (is_bulk, round));
    for (is_bulk, round) in rounds_of(false).chain(rounds_of(true)) {
        for comparison in comparisons.iter_mut().filter(|one| one.workload.is_bulk() == is_bulk) {
            let (workload, seconds) = (comparison.workload, options.seconds);
            // Both systems get the same keys, but not those that an earlier run left in the cache.
            pgbench.seed += 1;
            // Alternate the order of the two databases between rounds, because the one measured
            // second finds the disk busy with the first one's background writes.
            let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
            for index in order {
                let target = targets[index];
                let measured = measure(&pgbench, &binaries, target, workload, seconds)?;
                eprintln!(
                    "round {} of {}: {:<13} {:<10} {:>9.1}/s, {:>6.1} µs of processor time each, {} failed, {} retried",
                    round + 1,
                    options.rounds,
                    comparison.workload.name,
                    target.name,
                    measured.per_second,
                    measured.processor_micros,
                    measured.failed,
                    measured.retried,
                );
                comparison.add(index, measured);
            }
            if options.json && workload.only_selects() {
                let script = workload.selects();
                let measured = pgbench.run_script(exchange.target(), workload, &script, seconds)?;
                comparison.exchange_micros.push(measured.processor_micros);
            }
        }
    }

    let report = Report {
        scale: options.scale,
        rounds: options.rounds,
        seconds: options.seconds,
        fsync_millis,
        postgres_settings: postgres.settings(&binaries)?,
        peak_mib: peak_mib(quorate.target().process),
        comparisons,
    };
    if options.json {
        println!("{}", report.to_json());
    } else {
        println!("{}", report.to_table());
    }
    Ok(())
}

fn measure(
    pgbench: &Pgbench<'_>,
    binaries: &Binaries,
    target: &Target,
    workload: &Workload,
    seconds: u32,
) -> Result<Measurement, String> {
    target.query(binaries, workload.before)?;
    let measured = match workload.kind {
        Kind::Builtin(name) => pgbench.run_builtin(target, workload, name, seconds),
        Kind::Script(sql) | Kind::Once(sql) => pgbench.run_script(target, workload, sql, seconds),
        Kind::TenSelects => pgbench.run_script(target, workload, &workload.selects(), seconds),
        Kind::Load => pgbench.load(target),
    }?;
    target.query(binaries, workload.after)?;
    if matches!(workload.kind, Kind::Builtin(_)) && !workload.only_selects() {
        expect_balance(binaries, target)?;
    }
    Ok(measured)
}

/// Checks that the sum of pgbench's account balances equals the sum of the deltas in its history
/// table. Each transaction adds the same amount to both.
fn expect_balance(binaries: &Binaries, target: &Target) -> Result<(), String> {
    let answer = target.query(
        binaries,
        "select (select coalesce(sum(abalance), 0) from pgbench_accounts) \
         = (select coalesce(sum(delta), 0) from pgbench_history)",
    )?;
    if answer == "t" {
        return Ok(());
    }
    Err(format!("{}: the accounts and the history do not agree", target.name))
}
