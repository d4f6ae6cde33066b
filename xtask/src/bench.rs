//! `cargo xtask bench`: builds and runs the program of `tests/bench`, or for `costs` that of
//! `tests/differential`.

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{release_program, test_program};

use crate::forward::{Forwarded, to_differential};

/// A cargo option that optimizes the benchmark program, which generates and times the load. It is
/// passed on the command line, not set in the profile, so that the program's unit tests stay
/// unoptimized.
const OPTIMIZED: &[&str] = &["--config", "profile.dev.package.benchmarks.opt-level=1"];

#[derive(clap::Subcommand)]
pub enum Benchmark {
    /// Run an application's SQL on PostgreSQL and on Quorate, in both concurrency modes.
    App(Forwarded),
    /// Measure the CPU time of a real application that Quorate was not tuned on, beside PostgreSQL.
    Untuned(Forwarded),
    /// Run sysbench on three nodes, beside MariaDB Galera and PostgreSQL with two standbys.
    Peers(Forwarded),
    /// Report the statements that take over ten times the CPU time that they take on PostgreSQL.
    Costs(Forwarded),
    /// Measure the CPU time of an application's writes, with the work that they defer, beside PostgreSQL.
    Writes(Forwarded),
    /// Measure the CPU time to load rows with random keys and indexes, beside PostgreSQL.
    UuidLoad(Forwarded),
    /// Compare the recall and the CPU time of an hnsw index with pgvector's.
    Vectors(Forwarded),
    /// Run the queries of TPC-H on PostgreSQL and on Quorate.
    Tpch(Forwarded),
    /// Run the same pgbench workload on PostgreSQL and on Quorate, alternately, on this machine.
    VsPostgres(Forwarded),
    /// Run TPC-C on PostgreSQL and on Quorate, alternately, on this machine.
    Tpcc(Forwarded),
    /// Measure the lag, overhead and memory use of backup, and the time to restore and to clone.
    Backup(Forwarded),
    /// Measure logical replication: initial copy, lag, the pause of a cut-over, and commits with a
    /// feed.
    Logical(Forwarded),
    /// Measure an import of ten million rows into three nodes, under writes and a memory limit.
    Import(Forwarded),
    /// Run a benchmark of clusters on this machine: latency, failover, shards, standby or overload.
    #[command(subcommand)]
    Cluster(Measurement),
}

#[derive(clap::Subcommand)]
pub enum Measurement {
    /// Measure one client's commit and read latency, in clusters that span zones or regions.
    Latency(Options),
    /// Measure the downtime after the leader's node, zone or region fails.
    Failover(Options),
    /// Measure the CPU cost per commit with 1, 2 and 4 adjudicator shards, for writes that do not
    /// conflict.
    Shards(Options),
    /// Measure the lag, switchover and failover of a standby cluster that is 80 ms from its
    /// primary.
    Standby(Options),
    /// Check the goodput at three times the capacity, and the recovery from it.
    Overload(Options),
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
    match benchmark {
        Benchmark::App(forwarded) => forwarded.exec(&mut program("app")?),
        Benchmark::Untuned(forwarded) => forwarded.exec(&mut program("untuned")?),
        Benchmark::Peers(forwarded) => forwarded.exec(&mut program("peers")?),
        Benchmark::Costs(forwarded) => to_differential("costs", forwarded),
        Benchmark::Writes(forwarded) => forwarded.exec(&mut program("writes")?),
        Benchmark::Vectors(forwarded) => forwarded.exec(&mut program("vectors")?),
        Benchmark::UuidLoad(forwarded) => forwarded.exec(&mut program("uuid-load")?),
        Benchmark::Tpch(forwarded) => forwarded.exec(&mut program("tpch")?),
        Benchmark::VsPostgres(forwarded) => forwarded.exec(&mut program("vs-postgres")?),
        Benchmark::Tpcc(forwarded) => forwarded.exec(&mut program("tpcc")?),
        Benchmark::Backup(forwarded) => forwarded.exec(&mut program("backup")?),
        Benchmark::Logical(forwarded) => forwarded.exec(&mut program("logical")?),
        Benchmark::Import(forwarded) => forwarded.exec(&mut program("import")?),
        Benchmark::Cluster(measurement) => measure_cluster(measurement, &mut program("cluster")?),
    }
}

pub fn build() -> Result<PathBuf, String> {
    test_program("benchmarks", OPTIMIZED)
}

/// Builds the program of `tests/bench`, and returns the command that runs one of its benchmarks.
fn program(benchmark: &str) -> Result<Command, String> {
    let mut program = Command::new(build()?);
    program.arg(benchmark);
    Ok(program)
}

fn measure_cluster(measurement: &Measurement, program: &mut Command) -> Result<(), String> {
    let (name, options) = match measurement {
        Measurement::Latency(options) => ("latency", options),
        Measurement::Failover(options) => ("failover", options),
        Measurement::Shards(options) => ("shards", options),
        Measurement::Standby(options) => ("standby", options),
        Measurement::Overload(options) => ("overload", options),
    };
    // These benchmarks start nodes through the `tests/server` crate, which reads the binary's path
    // from `QUORATE_BIN`.
    if !options.forwarded.asks_for_help() {
        program.env("QUORATE_BIN", options.quorate.clone().map_or_else(release_program, Ok)?);
    }
    options.forwarded.exec(program.arg(name))
}
