//! `cargo xtask sim`: runs the simulators of `tests/simulation`, replays a seed, and writes the
//! tables of mutants in `docs/internals/evidence.md`.

use std::fs;
use std::process::Stdio;

use launch::workspace::{cargo, root};

/// The HTML comments in `docs/internals/evidence.md` that enclose the generated table of the core
/// simulator's deliberate bugs (mutants).
const MARKERS: (&str, &str) =
    ("<!-- mutants: written by `cargo xtask sim --mutants` -->", "<!-- mutants: end -->");
/// The HTML comments in `docs/internals/evidence.md` that enclose the generated table of the
/// cluster simulator's deliberate bugs (mutants).
const CLUSTER_MARKERS: (&str, &str) = (
    "<!-- cluster mutants: written by `cargo xtask sim --cluster --mutants` -->",
    "<!-- cluster mutants: end -->",
);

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
    /// Simulate whole nodes (tests/simulation/cluster) instead of only the commit protocol's state
    /// machines.
    #[arg(long)]
    cluster: bool,
    /// With --cluster: the mix of faults to inject, as a name from tests/simulation/plans or as a
    /// path.
    #[arg(long, requires = "cluster")]
    plan: Option<String>,
    /// With --cluster: run each seed twice and compare the event traces, to check determinism.
    #[arg(long, requires = "cluster")]
    twice: bool,
    /// Enable each mutant (a deliberately injected bug) in turn, and record in
    /// docs/internals/evidence.md which checker detects it.
    #[arg(long)]
    mutants: bool,
}

pub fn run(options: &Options) -> Result<(), String> {
    let mut program = cargo();
    let package = if options.cluster { "simulation-cluster" } else { "simulation-core" };
    program.args(["run", "--quiet", "--package", package]);
    if options.cluster && options.seed.is_none() {
        // Use the optimized profile, except for the replay of a single seed. A seed produces the
        // same events in both profiles, so a replay need not wait for the optimized build.
        program.args(["--profile", "simulation"]);
    }
    program.arg("--");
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
    if !options.mutants {
        let status = program.status().map_err(|error| format!("cargo does not start: {error}"))?;
        return if status.success() { Ok(()) } else { Err("a property does not hold".to_owned()) };
    }
    let output = program
        .arg("--mutants")
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cargo does not start: {error}"))?;
    let table = String::from_utf8_lossy(&output.stdout).into_owned();
    let markers = if options.cluster { CLUSTER_MARKERS } else { MARKERS };
    write_table(&table, markers)?;
    if output.status.success() { Ok(()) } else { Err("a mutant was not noticed".to_owned()) }
}

fn write_table(table: &str, markers: (&str, &str)) -> Result<(), String> {
    let path = root().join("docs/internals/evidence.md");
    let text = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let text = replace_table(&text, table, markers)
        .ok_or_else(|| format!("{} has no place for the table", path.display()))?;
    fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
}

fn replace_table(text: &str, table: &str, (begins, ends): (&str, &str)) -> Option<String> {
    let (before, rest) = text.split_once(begins)?;
    let (_, after) = rest.split_once(ends)?;
    Some(format!("{before}{begins}\n\n{}\n\n{ends}{after}", table.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_docs_table_replaces_only_the_text_between_its_markers() {
        let text = format!("a\n{}\nold\n{}\nb\n", MARKERS.0, MARKERS.1);
        let expected = format!("a\n{}\n\nnew\n\n{}\nb\n", MARKERS.0, MARKERS.1);
        assert_eq!(replace_table(&text, "new\n", MARKERS), Some(expected));
        assert_eq!(replace_table("nothing", "new", MARKERS), None);
    }
}
