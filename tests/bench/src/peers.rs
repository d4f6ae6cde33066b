//! `cargo xtask bench cluster peers`: compares three-node clusters of Quorate, PostgreSQL and
//! MariaDB Galera, all on one machine and disk.
//!
//! The same sysbench script drives each system. It sends prepared one-row inserts in autocommit
//! mode to one node. Each round runs every system, in rotating order.
//!
//! The benchmark then kills the node that receives the writes, several times, for Quorate and
//! Galera. It measures the time until a new client has written to a surviving node, including the
//! client's startup. At the end, each table must have as many rows as were acknowledged.

mod galera;
mod report;
mod sysbench;
mod systems;

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use launch::workspace::release_program;

use galera::Galera;
use report::{Figures, Report};
use sysbench::Sysbench;
use systems::{AutomaticFailover, Postgres, Quorate, System};

use crate::disk::{median_fsync_millis, temporary_folder};
use crate::replicas::await_answer;
use crate::servers::Binaries;

/// The pause before each benchmark run and before each kill of a node. It lets the previously
/// measured database finish its background work, and lets a restarted node catch up.
const REST: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(5);
const FAILOVER_LIMIT: Duration = Duration::from_secs(60);
/// The number of rows in the INSERT that measures how long a failover takes. With this many random
/// keys, the INSERT almost certainly writes to the shards that the killed node led.
const PROBE_ROWS: u64 = 32;

#[derive(clap::Args)]
pub struct Options {
    /// How often the inserts run on each system.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of one run.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,
    /// Clients that insert at the same time.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=90))]
    clients: u32,
    /// How often a node of Quorate and one of Galera are killed.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=100))]
    kills: u32,
    /// Folder with PostgreSQL's programs; else the path, else /usr/lib/postgresql/*/bin.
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

pub fn run(options: &Options) -> Result<(), String> {
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let directory = temporary_folder(options.folder.as_deref())?;
    let folder = directory.path();
    let sysbench = Sysbench::new(folder, options.clients, options.seconds)?;
    let installation = galera::Installation::find()?;
    let program = options.quorate.clone().map_or_else(release_program, Ok)?;
    let method = format!(
        "Durable one-row inserts of {} clients, medians of {} alternating rounds of {} s; {} kills. \
         Write + fdatasync: {:.2} ms.",
        options.clients,
        options.rounds,
        options.seconds,
        options.kills,
        median_fsync_millis(folder)?
    );
    let mut galera = Galera::start(installation, folder)?;
    let postgres = Postgres::start(&binaries, folder)?;
    let mut quorate = Quorate::start(&program, &binaries, folder)?;

    let mut figures = inserts([&quorate, &postgres, &galera], &sysbench, options.rounds)?;
    drop(postgres);
    let [of_quorate, _, of_galera] = &mut figures;
    for kill in 0..options.kills {
        fail_over(&mut quorate, of_quorate, kill)?;
        fail_over(&mut galera, of_galera, kill)?;
    }
    let report = Report { method, figures };
    println!("{}", if options.json { report.to_json().to_string() } else { report.to_table() });
    Ok(())
}

fn inserts(
    systems: [&dyn System; 3],
    sysbench: &Sysbench,
    rounds: u32,
) -> Result<[Figures; 3], String> {
    let mut figures = systems.map(|system| Figures { name: system.name(), ..Figures::default() });
    for (system, figures) in systems.iter().zip(&mut figures) {
        system.query("create table inserted (id bigint primary key, note varchar(20) not null)")?;
        system.query("create table probes (id bigint primary key)")?;
        figures.settings = system.settings()?;
    }
    for round in 0..rounds {
        for index in (0..systems.len()).cycle().skip(round as usize).take(systems.len()) {
            sleep(REST);
            let run = sysbench.run(systems[index], round)?;
            eprintln!(
                "round {} of {rounds}: {:<10} {:>6.0}/s, {:>4.0} µs of processor time each",
                round + 1,
                figures[index].name,
                run.per_second,
                run.processor_micros
            );
            figures[index].runs.push(run);
        }
    }
    for (system, figures) in systems.iter().zip(&figures) {
        expect_rows(*system, figures)?;
    }
    Ok(figures)
}

fn fail_over(
    system: &mut impl AutomaticFailover,
    figures: &mut Figures,
    kill: u32,
) -> Result<(), String> {
    system.restore_nodes()?;
    sleep(REST);
    system.query(&probe())?;
    let begun = Instant::now();
    system.kill_write_target();
    while let Err(message) = system.query(&probe()) {
        if begun.elapsed() > FAILOVER_LIMIT {
            return Err(format!("no write in {FAILOVER_LIMIT:?} after a kill: {message}"));
        }
        sleep(RETRY);
    }
    let millis = begun.elapsed().as_secs_f64() * 1_000.0;
    eprintln!("kill {}: {:<10} writes after {millis:.0} ms", kill + 1, figures.name);
    figures.failover_millis.push(millis);
    expect_rows(system, figures)
}

/// Builds the INSERT that tests whether writes work again after a kill. Each call uses new random
/// keys, because an earlier attempt may have committed although it reported a failure.
fn probe() -> String {
    let row = |_| format!("({})", rand::random_range(0..i64::MAX));
    format!("insert into probes values {}", (0..PROBE_ROWS).map(row).collect::<Vec<_>>().join(","))
}

fn expect_rows(system: &dyn System, figures: &Figures) -> Result<(), String> {
    let commits: u64 = figures.runs.iter().map(|run| run.commits).sum();
    await_answer(|sql| system.query(sql), "select count(*) from inserted", &commits.to_string())
        .map_err(|message| format!("{}: {message}", figures.name))
}

/// Finds a program or library, or returns an error that names its package.
fn installed(name: &str, package: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let beside = ["/usr/sbin", "/usr/lib/galera", "/usr/lib64/galera-4"].map(PathBuf::from);
    let mut places = std::env::split_paths(&path).chain(beside).map(|folder| folder.join(name));
    places
        .find(|place| place.exists())
        .ok_or_else(|| format!("{name} is missing; on Debian: apt install {package}"))
}
