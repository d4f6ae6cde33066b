//! The differential tester: two runs of the same SQL must give the same results.
//!
//! | command | compares |
//! | --- | --- |
//! | [`diff_postgres`] | Quorate with PostgreSQL 16, on the corpus or on [`random`] statements |
//! | [`reference_plan`] | Quorate's optimized plans with its unoptimized reference plans |
//! | [`imports`] | a generated PostgreSQL database with its import into Quorate |
//! | [`concurrent_ddl`] | interleaved schema changes on Quorate with their replay on PostgreSQL |
//! | [`costs`] | Quorate's CPU time with PostgreSQL's, on large inputs |
#![expect(clippy::print_stdout, reason = "the report is the program's output")]

mod answer_file;
mod answers;
mod canonical;
mod compare;
mod concurrent_ddl;
mod contexts;
mod corpus;
mod costs;
mod diff_postgres;
mod imports;
mod known;
mod no_shortcuts;
mod random;
mod reference_plan;
mod report;
mod runner;
mod servers;
mod side;
mod tiny_thresholds;
mod wire;

use std::process::ExitCode;

use clap::Parser;
#[cfg(test)]
use workspace_hack as _;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Command {
    /// Run the same statements on PostgreSQL 16 and on Quorate, and report the differences.
    DiffPostgres(diff_postgres::Options),
    /// Run generated queries with their optimized plans and with unoptimized reference plans, and
    /// report the differences in the results.
    ReferencePlan(reference_plan::Options),
    /// Import generated PostgreSQL databases under writes and schema changes, and compare both sides.
    Imports(imports::Options),
    /// Run generated schema changes in two sessions at once, and compare with PostgreSQL 16.
    ConcurrentDdl(concurrent_ddl::Options),
    /// Report the statements that take over ten times the CPU time that they take on PostgreSQL 16.
    #[command(bin_name = "cargo xtask bench costs")]
    Costs(costs::Options),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::DiffPostgres(options) => diff_postgres::run(&options),
        Command::ReferencePlan(options) => reference_plan::run(&options),
        Command::Imports(options) => imports::run(&options),
        Command::ConcurrentDdl(options) => concurrent_ddl::run(&options),
        Command::Costs(options) => costs::run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("differential: {message}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn command_line_definition_is_consistent() {
        super::Command::command().debug_assert();
    }
}
