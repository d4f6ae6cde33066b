//! `cargo xtask soak`: one long run on three nodes.

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{release_program, step};

use crate::{bench, blackbox};

#[derive(clap::Args)]
pub struct Options {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
    /// Run the workloads of `blackbox` with one fault a minute, instead of the application.
    #[arg(long)]
    faults: bool,
    /// The application's requests per second.
    #[arg(long, default_value_t = 200, conflicts_with = "faults")]
    rate: u32,
}

pub fn run(options: &Options) -> Result<(), String> {
    let program = options.program.clone().map_or_else(release_program, Ok)?;
    if options.faults {
        return with_faults(program, options.minutes);
    }
    let mut soak = Command::new(bench::build()?);
    soak.arg("soak").arg(format!("--minutes={}", options.minutes));
    step(soak.arg(format!("--rate={}", options.rate)).env("QUORATE_BIN", program))
}

fn with_faults(program: PathBuf, minutes: u64) -> Result<(), String> {
    let seconds = (minutes * 60).to_string();
    let rest = ["--layouts", "three", "--nemeses", "mixed", "--pause", "60", "--seconds", &seconds];
    let rest = rest.into_iter().chain(["--folder", "target/soak"]).map(str::to_owned).collect();
    blackbox::run(&blackbox::Options { program: Some(program), debug: false, rest })
}
