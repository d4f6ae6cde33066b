//! `cargo xtask bench cluster`: latency, failover and scaling of clusters of real nodes.
//!
//! | module | contents |
//! | --- | --- |
//! | [`latency`], [`failover`], [`shards`], [`standby`], [`overload`] | the measurements, each with its method |
//! | [`nodes`] | clusters in zones and regions, and their leaders |
//! | [`table`] | the benchmark table, and keys for a chosen shard |
//! | [`round_trip`] | the cost of a round trip without a database |
//! | [`report`] | the figures, as a table or as JSON |
//!
//! A slow figure is a result. A lost write, or a cluster that does not recover, is an error.

mod failover;
mod latency;
mod nodes;
mod overload;
pub mod report;
mod round_trip;
mod shards;
mod standby;
mod table;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use report::Report;
use tokio::signal::unix::{SignalKind, signal};

/// The result type of the cluster benchmarks. Any error ends the benchmark and is printed.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Subcommand)]
pub enum Measurement {
    /// Commits and reads of one client, across zones and across regions.
    Latency(Invocation<latency::Options>),
    /// Downtime after the leading node, zone or region fails.
    Failover(Invocation<failover::Options>),
    /// Disjoint writes with 1, 2 and 4 adjudicator shards.
    Shards(Invocation<shards::Options>),
    /// Lag, switchover and failover of a standby cluster at 80 ms.
    Standby(Invocation<standby::Options>),
    /// Goodput at three times the capacity, and the recovery from it.
    Overload(Invocation<overload::Options>),
    /// One end of a round trip through the relay; `latency` starts it.
    #[command(hide = true)]
    Ping(round_trip::Ping),
}

#[derive(Args)]
pub struct Invocation<Options: Args> {
    #[command(flatten)]
    options: Options,
    /// Directory for node data; must be on a real disk.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
    /// One JSON document instead of a table.
    #[arg(long)]
    json: bool,
}

pub fn run(measurement: &Measurement) -> std::result::Result<(), String> {
    let result = match measurement {
        Measurement::Latency(run) => measure(run.json, latency::run(&run.options, &run.folder)),
        Measurement::Failover(run) => measure(run.json, failover::run(&run.options, &run.folder)),
        Measurement::Shards(run) => measure(run.json, shards::run(&run.options, &run.folder)),
        Measurement::Standby(run) => measure(run.json, standby::run(&run.options, &run.folder)),
        Measurement::Overload(run) => measure(run.json, overload::run(&run.options, &run.folder)),
        Measurement::Ping(ping) => ping.median_millis().map(|millis| millis.to_string()),
    };
    result.map(|text| println!("{text}")).map_err(|error| {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        format!("{error}{cause}")
    })
}

/// Runs a measurement and formats its report.
fn measure(as_json: bool, measurement: impl Future<Output = Result<Report>>) -> Result<String> {
    // Use a single-threaded runtime, so that no measured latency includes a handoff between
    // threads.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = runtime.block_on(async {
        tokio::select! {
            biased;
            result = interrupted() => result,
            result = measurement => result,
        }
    })?;
    Ok(if as_json { report.to_json().to_string() } else { report.to_table() })
}

/// Turns SIGTERM and SIGINT into an error, so that nodes are stopped and their directories removed.
pub async fn interrupted<T>() -> Result<T> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => {}
        caught = tokio::signal::ctrl_c() => caught?,
    }
    Err("interrupted".into())
}
