//! `cargo xtask blackbox`: runs the consistency tests of `tests/consistency`.

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{debug_program, release_program, root, test_program};

#[derive(clap::Args)]
pub struct Options {
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    pub program: Option<PathBuf>,
    /// Build `quorate` in debug mode instead of with optimizations.
    #[arg(long)]
    pub debug: bool,
    /// Options of the consistency tests: --layouts, --workloads, --nemeses, --seconds, --clients,
    /// --seed, --pause, --apart, --nodes, --concurrency, --no-shortcuts, --histories, --bad-days,
    /// --loopback.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub rest: Vec<String>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let program = match &options.program {
        Some(program) => program.clone(),
        None if options.debug => debug_program()?,
        None => release_program()?,
    };
    let status = Command::new(test_program("consistency", &[])?)
        .current_dir(root())
        .args(&options.rest)
        .env("QUORATE_BIN", program)
        .status()
        .map_err(|error| format!("the consistency tests do not start: {error}"))?;
    if status.success() { Ok(()) } else { Err("a history is not valid".to_owned()) }
}
