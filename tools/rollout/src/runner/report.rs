//! The output of `quorate rollout`: the plan, and the result as text or JSON.

use serde::Serialize;

use crate::health;
use crate::observation::{Binary, ClusterView};
use crate::policy::Policy;
use crate::progress::{Hold, Phase, Progress};
use crate::time::{self, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Conclusion {
    Done,
    DryRun,
    /// The policy is malformed.
    Invalid,
    /// The rollout was refused before it changed anything.
    Refused,
    /// The rollout stopped because a health check failed.
    Stopped,
    Aborted,
    Blocked,
    Interrupted,
}

#[derive(Debug, Serialize)]
pub struct Report {
    operation: &'static str,
    pub outcome: Conclusion,
    pub message: String,
    sha256: Option<String>,
    clusters: Vec<ClusterReport>,
    /// The steps that the rollout would take. Filled only in a dry run.
    pub plan: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ClusterReport {
    name: String,
    id: String,
    tag: String,
    state: &'static str,
    held: bool,
}

impl Report {
    pub fn new(outcome: Conclusion, message: String) -> Report {
        let (clusters, plan) = Default::default();
        Report { operation: "rollout", outcome, message, sha256: None, clusters, plan }
    }

    /// Adds each cluster's progress to the report, ordered by ring (a group of clusters that are
    /// upgraded together).
    pub(super) fn with(mut self, policy: &Policy, progress: &Progress) -> Report {
        for ring in &policy.rings {
            self.clusters.extend(policy.clusters.iter().filter_map(|spec| {
                let cluster =
                    progress.clusters.get(&spec.name).filter(|one| one.tag == ring.tag)?;
                Some(ClusterReport {
                    name: spec.name.clone(),
                    id: cluster.id.clone(),
                    tag: cluster.tag.clone(),
                    state: cluster.state(),
                    held: cluster.hold == Hold::Held,
                })
            }));
        }
        Report { sha256: Some(progress.binary.sha256.clone()), ..self }
    }

    /// The report as text, with one line per cluster.
    pub fn summary(&self) -> Vec<String> {
        let line = |cluster: &ClusterReport| {
            let hold = if cluster.held { "; held until quorate cluster finalize" } else { "" };
            format!("{} ({}): {}{hold}", cluster.name, cluster.tag, cluster.state.replace('_', " "))
        };
        self.clusters.iter().map(line).collect()
    }
}

/// Describes the steps that the rollout would take, in order, for a dry run. The times given for
/// maintenance windows assume that restarts take no time.
pub fn plan(
    policy: &Policy,
    progress: &Progress,
    views: &[ClusterView],
    mut now: Time,
) -> Vec<String> {
    let failed =
        progress.clusters.iter().filter(|(_, one)| matches!(one.phase, Phase::RollingBack { .. }));
    let mut lines: Vec<String> = failed.map(|(name, _)| format!("{name}: roll back")).collect();
    if !lines.is_empty() {
        return lines;
    }
    for ring in &policy.rings {
        let first = lines.len();
        for (spec, view) in policy.clusters.iter().zip(views) {
            let cluster = &progress.clusters[&spec.name];
            if cluster.tag != ring.tag || cluster.phase == Phase::Done {
                continue;
            }
            let mut steps = restarts(view, &progress.binary);
            if cluster.hold == Hold::Needed && !steps.is_empty() {
                steps.insert(0, "hold the cluster version".to_owned());
            }
            if !steps.is_empty() && !ring.schedule.is_open(now) {
                now = ring.schedule.next_open(now);
                steps.insert(0, format!("wait for the maintenance window at {now}"));
            }
            if steps.is_empty() {
                steps.push("all nodes run this binary".to_owned());
            }
            let problem = health::of_cluster(view, &policy.gates, None);
            steps.extend(problem.map(|problem| format!("warning: {problem}")));
            lines.extend(steps.iter().map(|step| format!("{}: {step}", spec.name)));
        }
        if lines.len() > first && !ring.bake.is_zero() {
            lines.push(format!("ring {}: bake for {}", ring.tag, time::format(ring.bake)));
            now = now.plus(ring.bake);
        }
    }
    let held = progress.clusters.iter().filter(|(_, one)| one.hold != Hold::Unneeded);
    lines.extend(held.filter(|_| policy.finalize).map(|(name, _)| format!("{name}: finalize")));
    lines
}

fn restarts(view: &ClusterView, binary: &Binary) -> Vec<String> {
    let is_fragile = view.statuses().any(|status| status.fault_tolerance.spare_nodes == 0);
    let note = if is_fragile { "; the cluster may be unavailable meanwhile" } else { "" };
    let nodes = view.observed().filter(|node| !node.runs(binary));
    nodes.map(|node| format!("restart node {}{note}", node.identity.node_id)).collect()
}
