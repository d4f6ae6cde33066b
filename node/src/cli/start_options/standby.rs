//! The options of `quorate start` for a standby cluster.

use clap::Args;

use crate::cli::address;

/// Options of `quorate start`.
#[derive(Clone, Debug, Args)]
pub struct StandbyOptions {
    /// Start a new cluster as a standby of the one with these node addresses.
    #[arg(long, env = "QUORATE_STANDBY_OF", value_delimiter = ',', value_parser = address::peer(7432), value_name = "HOST:PORT,...", help_heading = "Cluster")]
    standby_of: Vec<String>,
    /// Load a new standby's rows from the primary's archive: a directory or s3://BUCKET/PREFIX.
    #[arg(
        long,
        env = "QUORATE_SEED_FROM",
        requires = "standby_of",
        value_name = "URL",
        help_heading = "Cluster"
    )]
    pub seed_from: Option<String>,
}

impl StandbyOptions {
    /// The `--standby-of` addresses, without the empty items that a blank variable or a trailing
    /// comma leaves.
    pub fn addresses(&self) -> Vec<String> {
        self.standby_of.iter().filter(|address| !address.is_empty()).cloned().collect()
    }
}
