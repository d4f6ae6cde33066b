//! How fast clusters of real nodes are, beside the goals: `cargo xtask bench cluster latency | failover | shards | standby`.
//!
//! | module | what it holds |
//! | --- | --- |
//! | [`latency`], [`failover`], [`shards`], [`standby`] | the measurements, each with its method |
//! | [`cores`] | what shards would do with more cores, simulated |
//! | [`cluster`] | nodes in zones and regions, and who leads |
//! | [`table`] | the rows that are written, and keys for a chosen shard |
//! | [`floors`] | what an fsync and a round trip cost without a database |
//! | [`report`] | figures and goals, as a table or as JSON |
//!
//! A goal that is missed is a result. A write that is lost, or a cluster that does not come back, is an error.
#![expect(clippy::print_stdout, reason = "the figures are what it is for")]

mod cluster;
mod cores;
mod failover;
mod floors;
mod latency;
mod report;
mod shards;
mod standby;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

/// Every failure ends the run, and is told to who started it.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Parser)]
#[command(bin_name = "cargo xtask bench cluster")]
struct Arguments {
    #[command(subcommand)]
    measurement: Measurement,
    /// Directory for node data; must be on a real disk.
    #[arg(long, global = true, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
    /// One JSON document instead of a table.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum Measurement {
    /// Commits and reads of one client, across zones and across regions.
    Latency(latency::Options),
    /// Downtime after the leading node, zone or region fails.
    Failover(failover::Options),
    /// Disjoint writes with 1, 2 and 4 adjudicator shards.
    Shards(shards::Options),
    /// Lag, switchover and failover of a standby cluster at 80 ms.
    Standby(standby::Options),
    /// One end of a round trip through the relay; `latency` starts it.
    #[command(hide = true)]
    Ping(floors::Ping),
}

async fn measure(arguments: &Arguments) -> Result<String> {
    let folder = &arguments.folder;
    let report = match &arguments.measurement {
        Measurement::Latency(options) => latency::run(options, folder).await?,
        Measurement::Failover(options) => failover::run(options, folder).await?,
        Measurement::Shards(options) => shards::run(options, folder).await?,
        Measurement::Standby(options) => standby::run(options, folder).await?,
        Measurement::Ping(ping) => return Ok(ping.median_millis()?.to_string()),
    };
    Ok(if arguments.json { report.to_json().to_string() } else { report.to_table() })
}

/// Signals are caught, so that nodes are ended and their directories removed.
async fn interrupted() -> Result<String> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => {}
        caught = tokio::signal::ctrl_c() => caught?,
    }
    Err("interrupted".into())
}

// One thread: no answer is handed from one to another while its time runs.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = tokio::select! {
        biased;
        result = interrupted() => result,
        result = measure(&arguments) => result,
    };
    match result {
        Ok(text) => {
            println!("{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
            eprintln!("speed: {error}{cause}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_command_line_contradicts_itself_nowhere() {
        super::Arguments::command().debug_assert();
    }
}
