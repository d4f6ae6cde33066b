//! Scenarios of recovery. Each leads a cluster step by step into a state that random faults do not reach,
//! and says what must hold after each step. The seed varies the timing, the leaders and the commits.
//!
//! Simulated storage has no blocks. So a node that cannot supply its rows lacks the service for them, and
//! the scenario calls the steps that the server takes after it has found damage.

mod commits;
mod rows;

use std::sync::Arc;

use futures::FutureExt;
use protocol::ServiceId;
use serde::Deserialize;
use simulation_core::plan::SECOND;
use transport::Service;

use super::World;
use crate::node::Node;

/// The longest wait for one step.
const PATIENCE: u64 = 30 * SECOND;
/// The mark of a run that has passed all steps.
pub const COMPLETE: &str = "scenario: complete";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    ReplaceStorage,
    LaggingDonor,
    Rejoin,
    LostCommits,
    ReusedTerm,
    WaitingHolder,
    FirstCopy,
}

impl Scenario {
    /// Whether the nodes end with different commits. Such a scenario has no clients, and no checks but its own.
    pub fn splits_history(self) -> bool {
        match self {
            Scenario::ReplaceStorage | Scenario::LaggingDonor | Scenario::Rejoin => false,
            Scenario::LostCommits
            | Scenario::ReusedTerm
            | Scenario::WaitingHolder
            | Scenario::FirstCopy => true,
        }
    }
}

/// The error is the violation that has ended the scenario.
type Step<T = ()> = Result<T, String>;

fn ensure(holds: bool, violation: &str) -> Step {
    if holds { Ok(()) } else { Err(violation.to_owned()) }
}

impl World {
    /// Runs the plan's scenario, if it has one.
    pub(super) fn run_scenario(&mut self) {
        let Some(scenario) = self.plan.scenario else { return };
        let run = match scenario {
            Scenario::ReplaceStorage => rows::replace_storage,
            Scenario::LaggingDonor => rows::lagging_donor,
            Scenario::Rejoin => rows::rejoin,
            Scenario::LostCommits => commits::lost_commits,
            Scenario::ReusedTerm => commits::reused_term,
            Scenario::WaitingHolder => commits::waiting_holder,
            Scenario::FirstCopy => commits::first_copy,
        };
        match self.pass(SECOND).and_then(|()| run(self)) {
            Ok(()) => self.trace.mark(COMPLETE),
            Err(violation) if self.trace.faults().is_empty() => {
                self.trace.fault(format!("Recovery: {violation}"));
            }
            Err(_) => {}
        }
    }

    fn pass(&mut self, nanos: u64) -> Step {
        self.tick_while(nanos, |_| true);
        ensure(self.trace.faults().is_empty(), "another check has failed")
    }

    fn until(&mut self, violation: &str, holds: impl Fn(&World) -> bool) -> Step {
        self.tick_while(PATIENCE, |world| !holds(world));
        ensure(holds(self), violation)
    }

    fn until_ready(&mut self, index: usize, violation: &str) -> Step {
        self.until(violation, |world| world.machines[index].opened().is_some_and(Node::is_ready))
    }

    fn node(&self, index: usize) -> Step<&Node> {
        self.machines[index].opened().ok_or_else(|| format!("node {} is down", index + 1))
    }

    /// Runs a task in a machine's process, and returns its result.
    fn call<F>(&mut self, index: usize, task: impl FnOnce(Arc<Node>) -> F) -> Step<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let ended = || format!("node {} has ended", index + 1);
        let task = self.machines[index].spawn(task).ok_or_else(ended)?;
        self.until("a task does not end", |_| task.is_finished())?;
        task.now_or_never().and_then(Result::ok).ok_or_else(ended)
    }

    /// Makes a running node refuse the requests to a service, until it restarts or gets the service back.
    fn withhold(&self, index: usize, id: ServiceId) -> Step<Arc<dyn Service>> {
        let services = &self.node(index)?.services;
        let service = services.get(id.number()).ok_or_else(|| format!("no service {id:?}"))?;
        services.remove(id);
        Ok(service)
    }
}
