//! `--tiny-thresholds`: starts Quorate so that a few rows exercise the code paths for large data.

use std::num::NonZeroU64;

use clap::Args;

#[derive(Args)]
#[group(id = "tiny_options")]
pub struct Options {
    /// Start Quorate with very small thresholds for spilling, batches and caches, so that small
    /// inputs take the code paths for large data. The thresholds are derived from this seed.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["quorate", "update_answers", "record"])]
    tiny_thresholds: Option<NonZeroU64>,
}

impl Options {
    /// Further arguments of `quorate start`.
    pub fn server_arguments(&self) -> Vec<String> {
        let Some(seed) = self.tiny_thresholds else { return Vec::new() };
        vec![
            format!("--tiny-thresholds={seed}"),
            // No statement in these tests reads as of a past time, so old row versions can be
            // garbage collected almost at once.
            "--version-retention=1s".to_owned(),
            // Use long leases, so that a stall of the machine does not abort a transaction.
            "--lease=1min".to_owned(),
        ]
    }

    /// Appends to `failure` the `--tiny-thresholds` flag that is needed to replay the run.
    pub fn explain(&self, failure: String) -> String {
        match self.tiny_thresholds {
            Some(seed) => format!("{failure}\nreplay with --tiny-thresholds {seed}"),
            None => failure,
        }
    }
}
