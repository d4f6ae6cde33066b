//! The benchmarks behind `docs/reference/benchmarks.md`. `cargo xtask bench` builds and runs this
//! program.
//!
//! [`scripts`], [`writes`], [`peers`], [`versus_postgres`], [`tpcc`], [`backup`], [`logical`], [`import`] and [`cluster`]
//! each describe their method. Progress goes to stderr, so that stdout holds only the report.
//! `cargo xtask release-check` copies the reports into the page.
#![expect(clippy::print_stdout, reason = "the figures are the program's output")]

mod backup;
mod cluster;
mod disk;
mod import;
mod logical;
mod peers;
mod replicas;
mod scripts;
mod servers;
mod soak;
mod systems;
mod tpcc;
mod versus_postgres;
mod writes;

use std::process::ExitCode;

use clap::Parser;
use versus_postgres::exchange;
#[cfg(test)]
use workspace_hack as _;

#[derive(Parser)]
#[command(bin_name = "cargo xtask bench")]
enum Benchmark {
    /// An application's SQL on PostgreSQL and on Quorate, in both concurrency modes.
    App(scripts::AppOptions),
    /// The CPU time of a real application that Quorate was not tuned on, beside PostgreSQL.
    Untuned(scripts::UntunedOptions),
    /// The CPU time of an application's writes, with the work that they defer, beside PostgreSQL.
    Writes(writes::Options),
    /// sysbench on three nodes, beside MariaDB Galera and PostgreSQL with two standbys.
    Peers(peers::Options),
    /// The CPU time to load rows with random keys and indexes, beside PostgreSQL.
    UuidLoad(scripts::UuidOptions),
    /// Compare the recall and the CPU time of an hnsw index with pgvector's.
    Vectors(scripts::VectorOptions),
    /// The queries of TPC-H on PostgreSQL and on Quorate.
    Tpch(scripts::TpchOptions),
    /// The same pgbench on PostgreSQL and on Quorate, in alternating runs on this machine.
    VsPostgres(versus_postgres::Options),
    /// TPC-C on PostgreSQL and on Quorate, in alternating runs on this machine.
    Tpcc(tpcc::Options),
    /// Backup lag, overhead and memory, and the time to restore and to clone.
    Backup(backup::Options),
    /// Logical replication: initial copy, lag, the pause of a cut-over, and commits with a feed.
    Logical(logical::Options),
    /// An import of a large table into three nodes, under writes and a memory limit.
    Import(import::Options),
    /// Clusters on this machine: latency, failover, shards, standby, overload.
    #[command(subcommand)]
    Cluster(cluster::Measurement),
    /// A mixed application on three nodes for a long time; `cargo xtask soak` starts it.
    #[command(hide = true)]
    Soak(soak::Options),
    /// A server that returns one fixed row; `vs-postgres` starts it.
    #[command(hide = true)]
    Exchange(exchange::Options),
}

fn main() -> ExitCode {
    let result = match Benchmark::parse() {
        Benchmark::App(options) => scripts::app(&options),
        Benchmark::Untuned(options) => scripts::untuned(&options),
        Benchmark::Writes(options) => writes::run(&options),
        Benchmark::Peers(options) => peers::run(&options),
        Benchmark::Vectors(options) => scripts::vectors(&options),
        Benchmark::UuidLoad(options) => scripts::uuid_load(&options),
        Benchmark::Tpch(options) => scripts::tpch(&options),
        Benchmark::VsPostgres(options) => versus_postgres::run(&options),
        Benchmark::Tpcc(options) => tpcc::run(&options),
        Benchmark::Backup(options) => backup::run(&options),
        Benchmark::Logical(options) => logical::run(&options),
        Benchmark::Import(options) => import::run(&options),
        Benchmark::Cluster(measurement) => cluster::run(&measurement),
        Benchmark::Soak(options) => soak::run(&options),
        Benchmark::Exchange(options) => exchange::serve(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("benchmarks: {message}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn command_line_definition_is_consistent() {
        super::Benchmark::command().debug_assert();
    }
}
