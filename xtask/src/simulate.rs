//! `cargo xtask sim`: runs the cluster simulator, or replays a seed.

use std::process::Command;

use launch::workspace::{cargo, root, test_program};

#[derive(clap::Args)]
pub struct Options {
    /// The number of seeds to simulate.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Replay this seed alone and print every event.
    #[arg(long)]
    seed: Option<u64>,
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// A scenario, or the mix of faults to inject, as a name from tests/simulation/plans or as a
    /// path.
    #[arg(long)]
    plan: Option<String>,
    /// Run each seed twice and compare the event traces, to check determinism.
    #[arg(long)]
    twice: bool,
    /// Use the tests' build instead of an optimized one, which is slow to compile.
    #[arg(long)]
    debug: bool,
    /// Run every scenario, with and without each of its mutants.
    #[arg(long)]
    scenarios: bool,
    /// Enable each mutant (a deliberately injected bug) in turn, and print which checkers detect it.
    #[arg(long)]
    mutants: bool,
}

pub fn run(options: &Options) -> Result<(), String> {
    let package = "simulation-cluster";
    // A seed produces the same events in both profiles, so a replay need not wait for the optimized
    // build.
    let mut program = if options.seed.is_none() && !options.debug {
        let mut optimized = cargo();
        optimized.args(["run", "--quiet", "--package", package, "--profile", "simulation", "--"]);
        optimized
    } else {
        Command::new(test_program(package, &[])?)
    };
    program.current_dir(root());
    if let Some(plan) = &options.plan {
        program.arg("--plan").arg(plan);
    }
    if options.twice {
        program.arg("--twice");
    }
    program.arg("--threads").arg(options.threads.to_string());
    if let Some(seed) = options.seed {
        program.arg("--seed").arg(seed.to_string()).arg("--trace");
    } else {
        program.arg("--seeds").arg(options.seeds.to_string());
        program.arg("--first").arg(options.first.to_string());
    }
    if options.scenarios {
        program.arg("--scenarios");
    }
    if options.mutants {
        program.arg("--mutants");
    }
    let status = program.status().map_err(|error| format!("{package} does not start: {error}"))?;
    let problem =
        if options.mutants { "a mutant was not noticed" } else { "a property does not hold" };
    if status.success() { Ok(()) } else { Err(problem.to_owned()) }
}
