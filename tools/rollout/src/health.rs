//! The health checks (gates) of a rollout. Each function describes the first problem that it finds.
//! The description stays the same while the problem lasts, so that it is printed only once.

use topology::ClusterRole;

use crate::observation::{ClusterView, Observation, Status};
use crate::policy::Gates;
use crate::time;

/// Describes a health problem of the node itself, if it has one. Being drained does not count as a
/// problem.
pub fn of_node(node: &Observation) -> Option<String> {
    let id = node.identity.node_id;
    match (&node.process, &node.exit, &node.status) {
        (None, Some(log), _) if log.is_empty() => Some(format!("node {id} exited")),
        (None, Some(log), _) => Some(format!("node {id} exited: {log}")),
        (None, None, _) => Some(format!("node {id} is not running")),
        (Some(_), _, None) => Some(format!("node {id} does not answer")),
        (Some(_), _, Some(status)) => of_status(status),
    }
}

pub fn of_status(status: &Status) -> Option<String> {
    let (id, condition) = (status.node_id, &status.storage.condition);
    if !status.is_up() {
        return Some(format!("node {id} is {}", status.state));
    }
    (condition != "healthy").then(|| format!("the storage of node {id} is {condition}"))
}

/// Describes the first cluster health problem that appears in one node's `status`, if any. A
/// drained node counts as a problem, unless it is the node `exempt`.
pub fn of_peers(status: &Status, max_journal_lag: u64, exempt: Option<u32>) -> Option<String> {
    for peer in &status.nodes {
        if peer.state == "unreachable" {
            return Some(format!("node {} cannot reach node {}", status.node_id, peer.node_id));
        }
        if let Some(reason) = &peer.not_working {
            return Some(format!("node {} {reason}", peer.node_id));
        }
        if peer.lifecycle != "member" && exempt != Some(peer.node_id) {
            return Some(format!("node {} is {}", peer.node_id, peer.lifecycle));
        }
    }
    if status.journals.iter().any(|journal| journal.leader.is_none()) {
        return Some("a journal has no leader".to_owned());
    }
    let mut lags = status.journals.iter().flat_map(|journal| &journal.lag);
    let (node, _) = lags.find(|(_, entries)| *entries > max_journal_lag)?;
    Some(format!("node {node} is more than {max_journal_lag} journal entries behind"))
}

fn of_replication(status: &Status, gates: &Gates) -> Option<String> {
    let replication = status.replication.as_ref()?;
    let limit = gates.max_standby_lag;
    match replication.role {
        ClusterRole::Primary => None,
        ClusterRole::Standby => (replication.lag_seconds? > limit.as_secs_f64())
            .then(|| format!("the standby is more than {} behind", time::format(limit))),
        ClusterRole::Switching => Some("a switchover is in progress".to_owned()),
        ClusterRole::Seeding => Some("the standby is being seeded".to_owned()),
        ClusterRole::Fenced => Some("the cluster is fenced".to_owned()),
    }
}

/// Describes the first health check that the cluster fails, if any. A drained node fails the
/// checks, unless it is the node `exempt`. The limit on crashes is not checked here.
pub fn of_cluster(view: &ClusterView, gates: &Gates, exempt: Option<u32>) -> Option<String> {
    let own = |node: &Result<Observation, String>| match node {
        Ok(node) => of_node(node),
        Err(reason) => Some(reason.clone()),
    };
    let unlisted = |status: &Status| {
        let peer = status.nodes.iter().find(|peer| view.node(peer.node_id).is_none())?;
        Some(format!("node {} is not in the policy", peer.node_id))
    };
    let shared = |status: &Status| {
        unlisted(status)
            .or_else(|| of_peers(status, gates.max_journal_lag, exempt))
            .or_else(|| of_replication(status, gates))
    };
    (view.nodes.iter().find_map(own))
        .or_else(|| view.statuses().find_map(shared))
        .or_else(|| Some(format!("the check failed: {}", view.check_failure.as_ref()?)))
}
