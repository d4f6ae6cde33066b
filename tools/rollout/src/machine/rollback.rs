//! Returns a cluster's upgraded nodes to their previous binaries.
//!
//! A rollback assumes that the cluster is unhealthy, so it restarts nodes in a different order than
//! an upgrade does. It first restarts all nodes that are down, without waiting between them,
//! because the quorum may need all of them. It then restarts the running nodes one at a time, and
//! only if the cluster keeps its quorum without that node. It tries to drain each running node
//! first. That can fail, because a broken binary may be unable to commit the drain.

use std::time::Duration;

use super::upgrade::{Context, Upgrade};
use super::{Operation, Outcome, Step};
use crate::health;
use crate::observation::{Binary, Observation};
use crate::progress::Phase;

/// The minimum timeout during a rollback. A policy may set a short `timeout` to detect a broken
/// binary quickly, but that must not make a rollback give up early.
const MINIMUM_TIMEOUT: Duration = Duration::from_mins(2);

impl Upgrade {
    /// The binary on which a rollback must restart the node, or `None` if the node needs no
    /// restart.
    fn restore_target(&self, node: &Observation) -> Option<&Binary> {
        let id = node.identity.node_id;
        let previous = self.progress.previous.get(&id);
        previous.filter(|previous| !node.runs(previous) && !self.restored.contains(&id))
    }

    fn restore(&self, node: &Observation) -> Option<Step> {
        let binary = self.restore_target(node)?.clone();
        Some(self.act(node.identity.node_id, Operation::Restore(binary)))
    }

    pub fn roll_back(&mut self, context: &Context<'_>) -> Step {
        let mut down = context.view.observed().filter(|node| !node.is_up());
        if let Some(step) = down.find_map(|node| self.restore(node)) {
            return step;
        }
        if let Some(error) = self.restore_error.clone() {
            return self.blocked(context, &error);
        }
        let elapsed = self.attempt.stage.elapsed(context.now);
        let is_late = elapsed
            > context.gates.timeout.max(MINIMUM_TIMEOUT).saturating_add(context.gates.drain);
        let remaining = context.view.observed().filter(|node| self.restore_target(node).is_some());
        let next = remaining.max_by_key(|node| node.is_drained());
        let drained = context.view.observed().find(|node| {
            self.progress.drained.contains(&node.identity.node_id)
                && node.is_drained()
                && self.restore_target(node).is_none()
        });
        let problem = match (drained, self.obstacle(context, next), next) {
            (Some(node), ..) if !is_late && (next.is_none() || elapsed < context.gates.drain) => {
                return self.act(node.identity.node_id, Operation::Undrain);
            }
            (_, Some(problem), _) => problem,
            (_, None, Some(node)) => return self.drain_and_restore(context, node),
            (Some(node), None, None) => format!("node {} is drained", node.identity.node_id),
            (None, None, None) => return self.finish(context),
        };
        if is_late { self.blocked(context, &problem) } else { context.wait(&problem) }
    }

    /// Returns the reason why the node `next` must not be stopped now. If no node is given, returns
    /// the reason why the rollback is not complete yet. The result is `None` if there is no such
    /// reason.
    fn obstacle(&self, context: &Context<'_>, next: Option<&Observation>) -> Option<String> {
        let view = context.view;
        let unobserved = || view.nodes.iter().find_map(|node| node.as_ref().err().cloned());
        for (id, previous) in &self.progress.previous {
            let Some(node) = view.node(*id) else {
                // This node was not observed. If all nodes in the policy were observed, this node
                // must have been removed from both the cluster and the policy. It then needs no
                // rollback.
                match unobserved() {
                    Some(reason) => return Some(reason),
                    None => continue,
                }
            };
            if !node.is_up() {
                return health::of_node(node);
            }
            if self.restore_target(node).is_none() && !node.runs(previous) {
                return Some(format!("node {id} does not run {previous}"));
            }
        }
        let status = next?.status.as_ref()?;
        let down = || view.observed().filter(|node| !node.is_up()).find_map(health::of_node);
        let not_working = || {
            let mut peers = status.nodes.iter().filter(|peer| peer.node_id != status.node_id);
            peers.find_map(|peer| {
                Some(format!("node {} {}", peer.node_id, peer.not_working.as_ref()?))
            })
        };
        let problem = unobserved().or_else(down).or_else(not_working)?;
        let missing = view.nodes.len() - view.observed().filter(|node| node.is_up()).count();
        let is_up = |id| view.node(id).is_some_and(Observation::is_up);
        let noticed =
            status.nodes.iter().filter(|peer| !peer.works() && !is_up(peer.node_id)).count();
        let is_safe = status.fault_tolerance.spare_nodes as usize > missing.saturating_sub(noticed);
        (!is_safe).then(|| format!("{problem}, so node {} cannot be spared", status.node_id))
    }

    fn drain_and_restore(&mut self, context: &Context<'_>, node: &Observation) -> Step {
        let id = node.identity.node_id;
        let is_within_drain_timeout = self.attempt.drain.elapsed(context.now) < context.gates.drain;
        match node.status.as_ref().filter(|_| is_within_drain_timeout) {
            Some(status) if status.is_drained() && !status.is_idle() => {
                context.wait(&format!("node {id} has sessions or leads journals"))
            }
            Some(status) if !status.is_drained() && status.can_drain() => {
                self.progress.drained.insert(id);
                self.act(id, Operation::Drain)
            }
            _ => self.restore(node).expect("the node is still to be restored"),
        }
    }

    fn reason(&self) -> &str {
        let Phase::RollingBack { reason } = &self.progress.phase else {
            unreachable!("only a failed cluster is rolled back")
        };
        reason
    }

    fn finish(&mut self, context: &Context<'_>) -> Step {
        self.enter(Phase::RolledBack { reason: self.reason().to_owned() });
        context.advanced(match self.progress.previous.is_empty() {
            true => "no node was restarted",
            false => "rolled back",
        })
    }

    fn blocked(&self, context: &Context<'_>, problem: &str) -> Step {
        let (name, reason) = (context.name, self.reason());
        Step::Finished(Outcome::Blocked(format!(
            "cluster {name}: {reason}; its rollback cannot continue: {problem}"
        )))
    }
}
