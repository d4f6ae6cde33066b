//! `cargo xtask bench cluster`: clusters measured beside their goals (`tests/speed`), and beside other systems.

use std::path::PathBuf;

use crate::chores::{cargo, release_program};
use crate::peers;

#[derive(clap::Subcommand)]
pub enum Measurement {
    /// Commits and reads of one client, across zones and across regions.
    Latency(Options),
    /// How long nothing is served after the leading node, zone or region is lost.
    Failover(Options),
    /// Disjoint writes with 1, 2 and 4 adjudicator shards.
    Shards(Options),
    /// Lag, switchover and failover of a standby cluster at 80 ms.
    Standby(Options),
    /// Inserts and failover beside PostgreSQL with two standbys and MariaDB Galera.
    Peers(peers::Options),
}

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Options {
    /// The quorate program; else it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// What the measurement is told; its --help lists that.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

pub fn run(measurement: &Measurement) -> Result<(), String> {
    let (name, options) = match measurement {
        Measurement::Latency(options) => ("latency", options),
        Measurement::Failover(options) => ("failover", options),
        Measurement::Shards(options) => ("shards", options),
        Measurement::Standby(options) => ("standby", options),
        Measurement::Peers(options) => return peers::run(options),
    };
    let mut command = cargo();
    command.args(["run", "--quiet", "--package", "speed", "--", name]).args(&options.rest);
    if !options.rest.iter().any(|option| option == "--help" || option == "-h") {
        command.env("QUORATE_BIN", options.quorate.clone().map_or_else(release_program, Ok)?);
    }
    let status = command.status().map_err(|error| format!("cargo does not start: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{name} was not measured")) }
}
