//! Scenarios: scripts that lead a cluster into a state that random faults seldom reach.
//!
//! Each step waits for a condition, or for much longer than it needs. So a scenario takes the same
//! course with any order of tasks, and with any seed, which varies the timing and the size limits.
//! The [`table`] says which mutants each scenario must detect.

mod adjudication;
mod commits;
pub(crate) mod distant;
mod gains;
mod members;
mod old_copies;
mod rows;
mod short_logs;
mod steps;
pub mod table;
mod wal_repair;
mod workload;

use super::World;
use crate::clock::SECOND;
use crate::plan::Plan;

/// The mark of a run that has passed all steps.
pub const COMPLETE: &str = "scenario: complete";

/// The indexes of the first three machines.
pub(crate) const A: usize = 0;
pub(crate) const B: usize = 1;
pub(crate) const C: usize = 2;

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name of its plan.
    pub name: &'static str,
    pub(crate) clients: Clients,
    pub(crate) adjust: fn(&mut Plan),
    run: fn(&mut World) -> Step,
}

/// When the simulated clients run. The checks of every simulation follow them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clients {
    During,
    After,
    /// The nodes end with different commits, so only the scenario's own checks apply.
    Never,
}

impl Scenario {
    pub(crate) const fn new(name: &'static str, run: fn(&mut World) -> Step) -> Scenario {
        Scenario { name, clients: Clients::After, adjust: |_| {}, run }
    }

    pub(crate) const fn clients(self, clients: Clients) -> Scenario {
        Scenario { clients, ..self }
    }

    pub(crate) const fn with(self, adjust: fn(&mut Plan)) -> Scenario {
        Scenario { adjust, ..self }
    }
}

/// The error is the violation that has ended the scenario.
pub(crate) type Step<T = ()> = Result<T, String>;

pub(crate) fn ensure(holds: bool, violation: &str) -> Step {
    if holds { Ok(()) } else { Err(violation.to_owned()) }
}

impl World {
    /// Runs the plan's scenario, if it has one.
    pub(super) fn run_scenario(&mut self) {
        let Some(scenario) = self.plan.scenario else { return };
        match self.pass(SECOND).and_then(|()| (scenario.run)(self)) {
            Ok(()) => self.trace.mark(COMPLETE),
            Err(violation) if self.trace.faults().is_empty() => {
                self.trace.fault(format!("Scenario: {violation}"));
            }
            Err(_) => {}
        }
    }
}
