//! `cargo xtask bench vs-postgres`: the same pgbench on PostgreSQL and on Quorate, in alternating runs.
//!
//! Machines are shared, disks have moods. A ratio of two numbers that were taken an hour apart says nothing, so each round
//! runs every workload on both systems one after the other, and every second round in the other order; what is compared
//! are medians over the rounds. PostgreSQL runs with the durability that initdb gives it (fsync, synchronous_commit and
//! full_page_writes on), Quorate with its own only mode. Both keep their data below the same temporary folder, so on the
//! same disk, which has to be a real one: point `--folder` elsewhere if the default is in memory.

pub mod exchange;
mod pgbench;
pub mod report;
mod workloads;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::replicas;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target};
use clap::Args;
use exchange::ExchangeServer;
use launch::workspace;
use pgbench::{Measurement, Pgbench};
use report::{Comparison, Report};
use workloads::{Kind, WORKLOADS, Workload};

#[derive(Args)]
pub struct Options {
    /// pgbench's scale: 100,000 accounts each.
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
    /// Three copies on each side: PostgreSQL with two standbys, one of which must have a commit before it is answered
    /// (ANY 1), Quorate with three nodes. Processor time is that of the server which clients talk to.
    #[arg(long)]
    replicated: bool,
    /// Folder with initdb, postgres, psql and pgbench; else the path, else /usr/lib/postgresql/*/bin.
    #[arg(long, env = "PG_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate program; else it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Where both keep their data; has to be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// One JSON document instead of a table.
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
            replicas::of_quorate(&quorate, &program, &binaries, folder.path())?,
        )),
        false => None,
    };
    let targets = [postgres.target(), quorate.target()];
    let pgbench = Pgbench::new(&binaries, folder.path(), options.scale);
    for target in targets {
        progress(&format!("loading scale {} into {}", options.scale, target.name));
        pgbench.load(target)?;
    }

    let exchange = ExchangeServer::start(&binaries, folder.path())?;

    let mut comparisons: Vec<Comparison<'_>> = chosen.iter().map(|w| Comparison::new(w)).collect();
    for round in 0..options.rounds {
        for comparison in &mut comparisons {
            let (workload, seconds) = (comparison.workload, options.seconds);
            // Whoever comes second finds the disk busy with the first's leftovers: take turns.
            let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
            for index in order {
                let target = targets[index];
                let measured = measure(&pgbench, &binaries, target, workload, seconds)?;
                progress(&format!(
                    "round {} of {}: {:<13} {:<10} {:>9.1}/s, {:>6.1} µs of processor time each, {} failed, {} retried",
                    round + 1,
                    options.rounds,
                    comparison.workload.name,
                    target.name,
                    measured.per_second,
                    measured.processor_micros,
                    measured.failed,
                    measured.retried,
                ));
                comparison.add(index, measured);
            }
            if workload.only_selects() {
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

/// Every update adds its delta to an account and to the history, in one transaction: the sums have to agree.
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

/// A folder that other users may enter, because PostgreSQL does not run as root.
pub fn temporary_folder(parent: Option<&Path>) -> Result<tempfile::TempDir, String> {
    use std::os::unix::fs::PermissionsExt;
    let mut builder = tempfile::Builder::new();
    builder.prefix("quorate-versus-").permissions(fs::Permissions::from_mode(0o755));
    let folder = match parent {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir(),
    };
    folder.map_err(|error| format!("temporary folder: {error}"))
}

/// What one small append and fdatasync cost on this disk: the floor under every durable commit.
pub fn median_fsync_millis(folder: &Path) -> Result<f64, String> {
    const TRIES: usize = 200;
    let path = folder.join("fsync-probe");
    let measure = || -> std::io::Result<Vec<f64>> {
        let mut file = File::create(&path)?;
        // Space that is there already: as in a prepared log segment, only data has to reach the disk.
        file.write_all(&vec![0; TRIES * 512])?;
        file.sync_all()?;
        std::io::Seek::rewind(&mut file)?;
        let mut millis = Vec::with_capacity(TRIES);
        for _ in 0..TRIES {
            let begun = Instant::now();
            file.write_all(&[7; 512])?;
            file.sync_data()?;
            millis.push(begun.elapsed().as_secs_f64() * 1_000.0);
        }
        fs::remove_file(&path)?;
        Ok(millis)
    };
    let millis = measure().map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(report::median(millis).expect("TRIES is not zero"))
}

/// Progress goes beside the report, so that `--json` stays one document.
pub fn progress(line: &str) {
    eprintln!("{line}");
}
