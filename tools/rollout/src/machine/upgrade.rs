//! The upgrade of one cluster, node by node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Action, Operation, Outcome, Step};
use crate::health;
use crate::observation::{Binary, ClusterView, Observation};
use crate::policy::{Gates, Schedule};
use crate::progress::{ClusterProgress, Hold, Phase, Stage};
use crate::time::{self, Time};

pub struct Context<'a> {
    pub now: Time,
    pub name: &'a str,
    pub view: &'a ClusterView,
    pub gates: &'a Gates,
    pub schedule: &'a Schedule,
    pub binary: &'a Binary,
}

impl Context<'_> {
    pub fn wait(&self, reason: &str) -> Step {
        Step::Wait(format!("{}: waiting: {reason}", self.name))
    }

    pub fn advanced(&self, message: &str) -> Step {
        Step::Advanced(format!("{}: {message}", self.name))
    }
}

/// A timer that starts at the first call of `elapsed`.
#[derive(Default)]
pub struct Timer(Option<Time>);

impl Timer {
    pub fn elapsed(&mut self, now: Time) -> Duration {
        now.since(*self.0.get_or_insert(now))
    }
}

/// The timers and the last error of a cluster's current upgrade stage. They are reset whenever the
/// upgrade moves to another phase or stage. They are kept only in memory, so an interrupted rollout
/// loses them.
#[derive(Default)]
pub struct Attempt {
    pub stage: Timer,
    pub drain: Timer,
    healthy: Timer,
    unhealthy: Timer,
    /// Why the last action failed.
    pub error: Option<String>,
}

pub struct Upgrade {
    position: usize,
    pub(super) progress: ClusterProgress,
    pub(super) attempt: Attempt,
    /// The nodes that the rollback has restarted since this command started.
    pub(super) restored: BTreeSet<u32>,
    pub(super) restore_error: Option<String>,
}

impl Upgrade {
    pub fn new(position: usize, progress: ClusterProgress) -> Upgrade {
        let (attempt, restored) = Default::default();
        Upgrade { position, progress, attempt, restored, restore_error: None }
    }

    pub fn act(&self, node: u32, operation: Operation) -> Step {
        Step::Act(Action { cluster: self.position, node, operation })
    }

    pub fn enter(&mut self, phase: Phase) {
        (self.progress.phase, self.attempt) = (phase, Attempt::default());
    }

    /// Marks the cluster's upgrade as failed and starts its rollback. Does nothing if the rollback
    /// has already started.
    pub fn fail(&mut self, reason: String) {
        if !matches!(self.progress.phase, Phase::RollingBack { .. }) {
            self.enter(Phase::RollingBack { reason });
        }
    }

    fn failed(&mut self, context: &Context<'_>, reason: String) -> Step {
        let step = context.advanced(&format!("gate failed: {reason}"));
        self.fail(reason);
        step
    }

    pub fn completed(&mut self, action: &Action, result: Result<(), String>) {
        let node = action.node;
        let result = result.map_err(|error| format!("node {node}: {error}"));
        self.attempt.error = result.clone().err();
        match (&action.operation, result) {
            (Operation::Hold, Ok(())) => self.progress.hold = Hold::Held,
            (Operation::Finalize, Ok(())) => self.progress.hold = Hold::Unneeded,
            (Operation::Upgrade(_), Ok(())) => {
                self.enter(Phase::Upgrading { node, stage: Stage::Start });
            }
            (Operation::Upgrade(_), Err(error)) => self.fail(error),
            (Operation::Restore(_), result) => {
                self.attempt = Attempt::default();
                self.restored.insert(node);
                self.restore_error = self.restore_error.take().or(result.err());
            }
            // Nothing to record: these operations are retried until an observation shows their
            // effect or the stage times out.
            (Operation::Hold | Operation::Finalize, Err(_))
            | (Operation::Drain | Operation::Undrain, _) => {}
        }
    }

    /// Counts the crashes of the upgraded nodes: process exits, session crashes and query processor
    /// crashes. If the total exceeds `max_crashes`, returns a description of the cause.
    fn crashes(&mut self, context: &Context<'_>) -> Option<String> {
        let (mut crashes, mut cause) = (0, None);
        for node in context.view.observed() {
            let id = node.identity.node_id;
            let is_upgraded = self.progress.previous.contains_key(&id) && node.runs(context.binary);
            let process = node.process.as_ref().filter(|_| is_upgraded).map(|process| process.id);
            let known = match process {
                Some(process) => self.progress.processes.insert(id, process),
                None => self.progress.processes.remove(&id),
            };
            if known.is_some() && known != process {
                self.progress.exits += 1;
                let exit = node.process.is_none().then(|| health::of_node(node)).flatten();
                cause = exit.or(Some(format!("node {id} was restarted")));
            }
            if is_upgraded && node.crashes > 0 {
                crashes += node.crashes;
                cause.get_or_insert(format!("a session or query processor crashed on node {id}"));
            }
        }
        (crashes + self.progress.exits > context.gates.max_crashes)
            .then(|| cause.unwrap_or_else(|| "too many nodes exited".to_owned()))
    }

    /// Runs the health checks while no node is being restarted. Returns `None` if they pass.
    pub fn watch(&mut self, context: &Context<'_>) -> Option<Step> {
        if let Some(reason) = self.crashes(context) {
            return Some(self.failed(context, reason));
        }
        let Some(problem) = health::of_cluster(context.view, context.gates, None) else {
            self.attempt.unhealthy = Timer::default();
            return None;
        };
        Some(match self.attempt.unhealthy.elapsed(context.now) >= context.gates.grace {
            true => self.failed(context, problem),
            false => context.wait(&problem),
        })
    }

    pub fn step(&mut self, context: &Context<'_>) -> Step {
        let Phase::Upgrading { node, stage } = self.progress.phase else {
            return self.choose_node(context);
        };
        if let Some(reason) = self.crashes(context) {
            return self.failed(context, reason);
        }
        let pending = match (context.view.node(node), stage) {
            (None, _) => Err(health::of_cluster(context.view, context.gates, None)
                .unwrap_or_else(|| format!("node {node} has left the cluster"))),
            (Some(node), Stage::Drain) => self.drain(context, node),
            (Some(node), Stage::Restart) => Ok(self.restart(context, node)),
            (Some(node), Stage::Start) => self.start(context, node),
            (Some(node), Stage::Verify) => self.verify(context, node),
        };
        let limit = match stage {
            Stage::Drain => context.gates.timeout.saturating_add(context.gates.drain),
            Stage::Restart | Stage::Start | Stage::Verify => context.gates.timeout,
        };
        let is_late = self.attempt.stage.elapsed(context.now) > limit;
        let problem = match pending {
            Err(problem) if !is_late => return context.wait(&problem),
            Err(problem) => problem,
            Ok(step) => match self.attempt.error.take().filter(|_| is_late) {
                Some(error) => error,
                None => return step,
            },
        };
        self.failed(context, format!("{problem}, after {}", time::format(limit)))
    }

    fn choose_node(&mut self, context: &Context<'_>) -> Step {
        let next = context.view.observed().find(|node| !node.runs(context.binary));
        let until = context.schedule.next_open(context.now);
        let closed = (next.is_some() && until > context.now).then(|| Step::Idle {
            reason: format!("{}: waiting for the maintenance window at {until}", context.name),
            until,
        });
        // If no node has been upgraded yet and no maintenance window is open, wait without running
        // the health checks. Until a node is upgraded, the cluster's health says nothing about the
        // new binary.
        if let Some(closed) = closed.clone().filter(|_| self.progress.previous.is_empty()) {
            self.attempt = Attempt::default();
            return closed;
        }
        if let Some(step) = self.watch(context).or(closed) {
            return step;
        }
        let Some(node) = next.map(|node| node.identity.node_id) else {
            self.enter(Phase::Baking { since: context.now });
            return context.advanced("all nodes run the new binary");
        };
        self.progress.drained.insert(node);
        self.enter(Phase::Upgrading { node, stage: Stage::Drain });
        context.advanced(&format!("upgrading node {node}"))
    }

    fn hold(&self, node: &Observation) -> Option<Step> {
        (self.progress.hold == Hold::Needed)
            .then(|| self.act(node.identity.node_id, Operation::Hold))
    }

    /// Runs the stage that drains a node before its restart. As in the other stages, an error means
    /// a transient problem, and the stage is retried until its timeout.
    fn drain(&mut self, context: &Context<'_>, node: &Observation) -> Result<Step, String> {
        let id = node.identity.node_id;
        if let Some(problem) = health::of_cluster(context.view, context.gates, Some(id)) {
            return Err(problem);
        }
        let (status, process) = node.status.as_ref().zip(node.process.as_ref()).expect("healthy");
        if let Some(hold) = self.hold(node) {
            return Ok(hold);
        }
        if status.can_drain() && !status.is_drained() {
            return Ok(self.act(id, Operation::Drain));
        }
        let is_within_drain_timeout = self.attempt.drain.elapsed(context.now) < context.gates.drain;
        if status.is_drained() && !status.is_idle() && is_within_drain_timeout {
            return Ok(context.wait(&format!("node {id} has sessions or leads journals")));
        }
        self.progress.previous.entry(id).or_insert_with(|| process.binary.clone());
        self.enter(Phase::Upgrading { node: id, stage: Stage::Restart });
        Ok(self.restart(context, node))
    }

    fn restart(&mut self, context: &Context<'_>, node: &Observation) -> Step {
        let id = node.identity.node_id;
        if node.runs(context.binary) {
            self.enter(Phase::Upgrading { node: id, stage: Stage::Start });
            return context.advanced(&format!("node {id} has been restarted"));
        }
        self.act(id, Operation::Upgrade(context.binary.clone()))
    }

    fn start(&mut self, context: &Context<'_>, node: &Observation) -> Result<Step, String> {
        let id = node.identity.node_id;
        if let Some(other) = node.process.as_ref().filter(|_| !node.runs(context.binary)) {
            return Err(format!("node {id} runs {}", other.binary));
        }
        match health::of_node(node) {
            // The node has exited, so fail at once. The agent started this process, and no service
            // manager will restart it.
            Some(problem) if node.exit.is_some() => return Ok(self.failed(context, problem)),
            Some(problem) => return Err(problem),
            None => {}
        }
        Ok(self.hold(node).unwrap_or_else(|| {
            self.enter(Phase::Upgrading { node: id, stage: Stage::Verify });
            context.advanced(&format!("node {id} runs the new binary"))
        }))
    }

    fn verify(&mut self, context: &Context<'_>, node: &Observation) -> Result<Step, String> {
        let id = node.identity.node_id;
        if node.is_drained() {
            return Ok(self.act(id, Operation::Undrain));
        }
        self.attempt.error = None;
        if let Some(problem) = health::of_cluster(context.view, context.gates, None) {
            self.attempt.healthy = Timer::default();
            return Err(problem);
        }
        if self.attempt.healthy.elapsed(context.now) < context.gates.settle {
            let settle = time::format(context.gates.settle);
            return Ok(context.wait(&format!("the cluster must stay healthy for {settle}")));
        }
        self.progress.drained.remove(&id);
        self.enter(Phase::Pending);
        Ok(context.advanced(&format!("node {id} passed the gates")))
    }

    pub fn finalize(&mut self, context: &Context<'_>) -> Step {
        let node = context.view.observed().find(|node| node.is_up());
        if self.attempt.stage.elapsed(context.now) > context.gates.timeout {
            let reason = self.attempt.error.as_deref().unwrap_or("no node is up");
            let reason =
                format!("cluster {} is upgraded, but not finalized: {reason}", context.name);
            return Step::Finished(Outcome::Blocked(reason));
        }
        match node {
            Some(node) => self.act(node.identity.node_id, Operation::Finalize),
            None => context.wait("no node is up"),
        }
    }
}
