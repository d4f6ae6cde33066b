//! `cargo xtask`: the entry point for checks, tests, simulations, benchmarks and packaging.
//!
//! The tests, simulators and benchmarks are in `tests/`; this program builds and runs them.
//! `.ci/run` runs the same steps as `cargo xtask ci`.
#![expect(clippy::print_stdout, reason = "findings and paths are the program's output")]

mod bench;
mod blackbox;
mod book;
mod campaign;
mod ci;
mod dist;
mod forward;
mod hosts;
mod release_check;
mod rolling_upgrade;
mod runner;
mod rust_tests;
mod simulate;
mod soak;
mod test_report;
mod tidy;
mod tiers;
mod timings;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use forward::Forwarded;
use launch::workspace::{cargo, step};
#[cfg(test)]
use workspace_hack as _;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Build, test and benchmark tasks")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run `quorate demo` from the quick, unoptimized build that the tests use.
    Demo(Forwarded),
    /// Check formatting, lints and project rules, without running tests.
    Check,
    /// Run the base tier of tests, which needs only Rust: SQL, wire protocol, stored formats, a
    /// failover and a simulation. The options select other tiers instead.
    Test(ci::Options),
    /// Check project rules: file headers and sizes, dependencies, wording and links.
    Tidy,
    /// Run the base, unit, faults and compat tiers, and the checks of `cargo xtask check`.
    Ci,
    /// Run the tests, the upgrade, the applications and the benchmarks on one optimized binary with
    /// fixed seeds, and write their figures into the manual. A second call resumes.
    ReleaseCheck(release_check::Options),
    /// Search for faults with new seeds, and print a replay command for each finding.
    Campaign(campaign::Options),
    /// Make a tarball and a Debian package.
    Dist(dist::Options),
    /// Build the manual as HTML with search, in target/book. Needs mdbook.
    Docs,
    /// Regenerate the SQL reference in docs/reference/sql.
    DocsSql,
    /// Run the same statements on PostgreSQL 16 and on Quorate, and report the differences
    /// (tests/differential).
    DiffPostgres(Forwarded),
    /// Run generated queries with their optimized plans and with unoptimized reference plans, and
    /// report the differences in the results.
    ReferencePlan(Forwarded),
    /// Import generated PostgreSQL databases under writes and schema changes, and compare both sides.
    Imports(Forwarded),
    /// Run generated schema changes in two sessions at once, and compare with PostgreSQL 16.
    ConcurrentDdl(Forwarded),
    /// Simulate a cluster deterministically, under random faults (tests/simulation).
    Sim(simulate::Options),
    /// Run workloads on real nodes under faults, and check their histories (tests/consistency).
    Blackbox(blackbox::Options),
    /// Run a mixed application on three nodes for a long time, and check that their use of
    /// resources does not grow.
    Soak(soak::Options),
    /// Run generated workloads on nodes with little memory and a small disk, and check the
    /// resources that they use (tests/shapes).
    Shapes(Forwarded),
    /// Upgrade three nodes from an earlier release under load, and roll them back.
    RollingUpgrade(rolling_upgrade::Options),
    /// Set up a cluster as the documentation describes, with network namespaces as hosts. Run
    /// pgbench on it during node drains, disk faults and certificate expiry. Needs root.
    Hosts(hosts::Options),
    /// Run a benchmark (tests/bench).
    #[command(subcommand)]
    Bench(bench::Benchmark),
}

/// Regenerates the SQL reference pages. It runs the test that normally compares the pages with the
/// tables of built-in functions. With `UPDATE_SQL_REFERENCE` set, that test rewrites the pages.
fn docs_sql() -> Result<(), String> {
    let mut tests = cargo();
    tests.args(["test", "--package", "ddl", "--test", "ddl", "reference"]);
    step(tests.env("UPDATE_SQL_REFERENCE", "1"))
}

fn main() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Demo(forwarded) => forward::to_demo(&forwarded),
        Task::Check => ci::check(),
        Task::Test(options) => ci::test(&options),
        Task::Tidy => tidy::run(),
        Task::Ci => ci::all(),
        Task::ReleaseCheck(options) => release_check::run(&options),
        Task::Campaign(options) => campaign::run(&options),
        Task::Dist(options) => dist::run(&options),
        Task::Docs => book::run(),
        Task::DocsSql => docs_sql(),
        Task::DiffPostgres(forwarded) => forward::to_differential("diff-postgres", &forwarded),
        Task::ReferencePlan(forwarded) => forward::to_differential("reference-plan", &forwarded),
        Task::ConcurrentDdl(forwarded) => forward::to_differential("concurrent-ddl", &forwarded),
        Task::Imports(forwarded) => forward::to_differential("imports", &forwarded),
        Task::Sim(options) => simulate::run(&options),
        Task::Blackbox(options) => blackbox::run(&options),
        Task::Soak(options) => soak::run(&options),
        Task::Shapes(forwarded) => forward::to_shapes(&forwarded),
        Task::RollingUpgrade(options) => rolling_upgrade::run(&options),
        Task::Hosts(options) => hosts::run(&options),
        Task::Bench(benchmark) => bench::run(&benchmark),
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

    /// Checks the arguments of a shell command, if it calls this program.
    pub fn assert_parses(command: &str) {
        if command.starts_with("cargo xtask ") {
            assert!(Arguments::try_parse_from(command.split(' ').skip(1)).is_ok(), "{command}");
        }
    }

    #[test]
    fn xtask_command_line_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn help_flag_is_forwarded_to_test_programs() {
        for command in ["diff-postgres", "reference-plan", "bench backup", "bench cluster latency"]
        {
            for options in ["--help", "--seed=1 --rounds 2 -h", ""] {
                let line = format!("xtask {command} {options}");
                assert!(Arguments::try_parse_from(line.split_whitespace()).is_ok(), "{line}");
            }
        }
    }
}
