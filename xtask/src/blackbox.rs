//! `cargo xtask blackbox` and `cargo xtask soak`: run the consistency tests of `tests/consistency`.

use std::path::PathBuf;
use std::process::Command;

use launch::workspace::{debug_program, release_program, root, test_program};

#[derive(clap::Args)]
pub struct Options {
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
    /// Build `quorate` in debug mode instead of with optimizations.
    #[arg(long)]
    debug: bool,
    /// Options of the consistency tests: --layouts, --workloads, --nemeses, --seconds, --clients,
    /// --seed, --pause, --apart, --nodes, --concurrency, --no-shortcuts, --histories, --bad-days,
    /// --loopback.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Options of `cargo xtask soak`, which does one long test run instead of many short ones.
#[derive(clap::Args)]
pub struct SoakOptions {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// The `quorate` binary to test. Without this option, it is built with optimizations.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
}

/// Runs all workloads on three nodes, with a different kind of fault every minute. The report shows
/// client latencies and the nodes' resource use, which must stay bounded.
pub fn soak(options: &SoakOptions) -> Result<(), String> {
    let seconds = (options.minutes * 60).to_string();
    let rest = ["--layouts", "three", "--nemeses", "mixed", "--pause", "60", "--seconds", &seconds];
    let rest = rest.into_iter().chain(["--folder", "target/soak"]).map(str::to_owned).collect();
    run(&Options { program: options.program.clone(), debug: false, rest })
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
