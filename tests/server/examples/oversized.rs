//! Calls every function, operator, type and setting of a node with oversized arguments, and lists
//! those that pass its limits. `tests::oversized` describes the method.
//!
//! ```sh
//! cargo build --release --package node
//! QUORATE_BIN=$PWD/target/release/quorate cargo run -p tests --example oversized -- --seed 1
//! ```

#![expect(clippy::print_stdout, reason = "the findings are what it is for")]

use std::process::ExitCode;
use std::time::Duration;

use tests::oversized::{self, Plan};

const USAGE: &str = "usage: oversized [OPTION VALUE]...
  --seed N      the seed; random by default
  --count N     stop after N targets
  --seconds N   go on with further seeds, and stop after N seconds; one pass by default
  --only TEXT   only the targets whose names contain TEXT; may be repeated
  --probe N     only this probe of each target
  --slowdown N  multiply the time limits, as by 5 for a debug build
QUORATE_BIN names the program to test.";

fn parse(mut arguments: impl Iterator<Item = String>) -> Option<Plan> {
    let mut plan = Plan::new(rand::random::<u32>().into());
    while let Some(option) = arguments.next() {
        let value = arguments.next()?;
        match option.as_str() {
            "--seed" => plan.seed = value.parse().ok()?,
            "--count" => plan.count = Some(value.parse().ok()?),
            "--seconds" => plan.duration = Some(Duration::from_secs(value.parse().ok()?)),
            "--only" => plan.only.push(value),
            "--probe" => plan.probe = Some(value.parse().ok()?),
            "--slowdown" => plan.slowdown = value.parse().ok().filter(|factor| *factor > 0)?,
            _ => return None,
        }
    }
    Some(plan)
}

fn main() -> ExitCode {
    let Some(plan) = parse(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    println!("seed {}", plan.seed);
    let report = oversized::run(&plan);
    println!(
        "{} targets, {} statements, {} of them large: {} findings",
        report.targets,
        report.statements,
        report.large_statements,
        report.findings.len()
    );
    for finding in &report.findings {
        println!("  {}: {}", finding.target, finding.violation);
    }
    if report.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
