//! `cargo xtask hosts`: sets up a cluster on separate hosts as the documentation describes, and
//! tests it under load and faults (`tests/deploy/test_hosts.py`).

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{release_program, root, step};

#[derive(clap::Args)]
pub struct Options {
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let program = options.program.clone().map_or_else(release_program, Ok)?;
    let script = root().join("tests/deploy/test_hosts.py");
    step(Command::new("python3").arg("-B").arg(script).env("QUORATE_BIN", program))
}
