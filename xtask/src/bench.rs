//! `cargo xtask bench`: builds and runs the program of `tests/bench`.

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{release_program, test_program};

use crate::forward::Forwarded;

/// Optimizes the benchmark program, because it generates and times the load. The option is passed
/// here so that the program's unit tests stay unoptimized.
const OPTIMIZED: &[&str] = &["--config", "profile.dev.package.benchmarks.opt-level=1"];

#[derive(clap::Subcommand)]
pub enum Benchmark {
    /// The same pgbench on PostgreSQL and on Quorate, in alternating runs on this machine.
    VsPostgres(Forwarded),
    /// Backup lag, overhead and memory, and the time to restore and to clone.
    Backup(Forwarded),
    /// Clusters on this machine: latency, failover, shards, standby, peers.
    #[command(subcommand)]
    Cluster(Measurement),
}

#[derive(clap::Subcommand)]
pub enum Measurement {
    /// Commits and reads of one client, across zones and across regions.
    Latency(Options),
    /// Downtime after the leading node, zone or region fails.
    Failover(Options),
    /// Disjoint writes with 1, 2 and 4 adjudicator shards.
    Shards(Options),
    /// Lag, switchover and failover of a standby cluster at 80 ms.
    Standby(Options),
    /// Inserts and failover beside PostgreSQL with two standbys and MariaDB Galera.
    Peers(Forwarded),
}

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Options {
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    #[command(flatten)]
    forwarded: Forwarded,
}

pub fn run(benchmark: &Benchmark) -> Result<(), String> {
    let mut program = Command::new(test_program("benchmarks", OPTIMIZED)?);
    match benchmark {
        Benchmark::VsPostgres(forwarded) => forwarded.exec(program.arg("vs-postgres")),
        Benchmark::Backup(forwarded) => forwarded.exec(program.arg("backup")),
        Benchmark::Cluster(measurement) => measure_cluster(measurement, program.arg("cluster")),
    }
}

fn measure_cluster(measurement: &Measurement, program: &mut Command) -> Result<(), String> {
    let (name, options) = match measurement {
        Measurement::Latency(options) => ("latency", options),
        Measurement::Failover(options) => ("failover", options),
        Measurement::Shards(options) => ("shards", options),
        Measurement::Standby(options) => ("standby", options),
        Measurement::Peers(forwarded) => return forwarded.exec(program.arg("peers")),
    };
    // These benchmarks start nodes through the `tests/server` crate, which reads the binary's path
    // from `QUORATE_BIN`.
    if !options.forwarded.asks_for_help() {
        program.env("QUORATE_BIN", options.quorate.clone().map_or_else(release_program, Ok)?);
    }
    options.forwarded.exec(program.arg(name))
}
