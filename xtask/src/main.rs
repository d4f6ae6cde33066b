//! The chores of the project, one entry for all: `cargo xtask check | test | tidy | sim | blackbox | soak | docs-sql | diff-postgres | bench | dist | ci`.
//!
//! `.ci/run` runs the same steps as `ci`.
#![expect(clippy::print_stdout, reason = "a program whose output is its purpose")]

mod backup;
mod blackbox;
mod chores;
mod ci;
mod diff_postgres;
mod dist;
mod hosts;
mod peers;
mod rolling_upgrade;
mod rust_tests;
mod simulate;
mod speed;
mod test_report;
mod tidy;
mod tiers;
mod versus_postgres;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Build, test and benchmark tasks")]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// Check formatting, lints and project rules, without running tests.
    Check,
    /// Run the base tier, which needs only Rust: unit, simulator, SQL, wire and smoke tests. Options choose other tiers.
    Test(ci::Options),
    /// Check project rules: file headers and sizes, dependencies, wording and links.
    Tidy,
    /// Run every tier and check.
    Ci,
    /// Make a tarball and a Debian package.
    Dist(dist::Options),
    /// Regenerate the SQL reference in docs/reference/sql.
    DocsSql,
    /// The same statements on PostgreSQL 16 and on Quorate, and where the answers differ.
    DiffPostgres(diff_postgres::Options),
    /// Generated queries under their normal plans and their reference plans, and where the answers differ.
    ReferencePlan(diff_postgres::reference_plan::Options),
    /// The state machines of a cluster on a deterministic bus, under random faults (tests/simulation/core).
    Sim(simulate::Options),
    /// Workloads against real nodes under faults, their histories judged (tests/consistency).
    Blackbox(blackbox::Options),
    /// The same workloads for a long time, with a fault a minute, and what nodes use meanwhile.
    Soak(blackbox::SoakOptions),
    /// Upgrade three nodes from an earlier release under load, and roll them back.
    RollingUpgrade(rolling_upgrade::Options),
    /// Set up the manual's cluster in network namespaces, and run pgbench through drains, sick disks and expiry. Needs root.
    Hosts(hosts::Options),
    /// Measurements against goals and against other systems.
    Bench {
        #[command(subcommand)]
        bench: Bench,
    },
}

#[derive(Subcommand)]
enum Bench {
    /// The same pgbench on PostgreSQL and on Quorate, in alternating runs on this machine.
    VsPostgres(versus_postgres::Options),
    /// Backup lag, overhead and memory, and the time to restore and to clone.
    Backup(backup::Options),
    /// Clusters on this machine: latency, failover, shards, peers.
    #[command(subcommand)]
    Cluster(speed::Measurement),
    /// A server that knows one answer; `vs-postgres` starts it.
    #[command(hide = true)]
    Exchange(versus_postgres::exchange::Options),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().chore {
        Chore::Check => ci::check(),
        Chore::Test(options) => ci::test(&options),
        Chore::Tidy => chores::tidy(),
        Chore::Ci => ci::all(),
        Chore::Dist(options) => dist::run(&options),
        Chore::DocsSql => chores::docs_sql(),
        Chore::DiffPostgres(options) => diff_postgres::run(&options),
        Chore::ReferencePlan(options) => diff_postgres::reference_plan::run(&options),
        Chore::Sim(options) => simulate::run(&options),
        Chore::Blackbox(options) => blackbox::run(&options),
        Chore::Soak(options) => blackbox::soak(&options),
        Chore::RollingUpgrade(options) => rolling_upgrade::run(&options),
        Chore::Hosts(options) => hosts::run(&options),
        Chore::Bench { bench: Bench::VsPostgres(options) } => versus_postgres::run(&options),
        Chore::Bench { bench: Bench::Backup(options) } => backup::run(&options),
        Chore::Bench { bench: Bench::Cluster(measurement) } => speed::run(&measurement),
        Chore::Bench { bench: Bench::Exchange(options) } => {
            versus_postgres::exchange::serve(&options)
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_contradicts_itself_nowhere() {
        Arguments::command().debug_assert();
    }
}
