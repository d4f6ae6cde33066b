//! A step of `release-check`, and the order of all steps.

use super::benchmarks::BENCHMARKS;
use super::checks::{CHECKS, TIMED_CHECKS};
use super::pages::Figure;

pub struct Step {
    pub name: &'static str,
    /// The seconds that the step should take on 2 cores.
    pub budget: u64,
    /// A shell command, which finds the binary in `QUORATE_BIN`.
    pub command: &'static str,
    pub figures: &'static [Figure],
}

impl Step {
    pub const fn gives(self, figures: &'static [Figure]) -> Step {
        Step { figures, ..self }
    }
}

pub const fn step(name: &'static str, budget: u64, command: &'static str) -> Step {
    Step { name, budget, command, figures: &[] }
}

/// Steps that all end before the next phase begins.
pub struct Phase<'a> {
    pub steps: &'a [Step],
    /// How many steps run at the same time.
    pub workers: usize,
    /// Shell commands that precede each step's own.
    pub prelude: &'static str,
}

const WITH_POSTGRES_16: &str = "PG_BIN=$(tests/setup --path postgres-16); export PG_BIN; ";

pub const PHASES: &[Phase<'_>] = &[
    Phase { steps: CHECKS, workers: 2, prelude: "" },
    Phase { steps: TIMED_CHECKS, workers: 1, prelude: WITH_POSTGRES_16 },
    Phase { steps: BENCHMARKS, workers: 1, prelude: WITH_POSTGRES_16 },
];

pub fn all<'a>(phases: &[Phase<'a>]) -> impl Iterator<Item = &'a Step> {
    phases.iter().flat_map(|phase| phase.steps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::assert_parses;

    #[test]
    fn release_check_steps_have_distinct_names_and_valid_xtask_commands() {
        for step in all(PHASES) {
            assert_eq!(all(PHASES).filter(|other| other.name == step.name).count(), 1);
            assert!(!step.command.contains('|'), "{} would break a table row", step.name);
            assert_parses(step.command);
        }
    }

    #[test]
    fn release_check_gives_a_seed_to_each_program_that_would_draw_one() {
        let drawing = ["blackbox", "--count", "diff-postgres --", "oversized", "bench costs"];
        let runs_corpus =
            |command: &str| command.contains("--stored") || command.contains("--contexts");
        for Step { command, .. } in all(PHASES).filter(|step| !runs_corpus(step.command)) {
            let draws = drawing.iter().any(|word| command.contains(word));
            assert!(!draws || command.contains("--seed "), "{command}");
        }
    }
}
