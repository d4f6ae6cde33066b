//! The decisions of a rollout: a state machine that takes the time and observations and returns the
//! next step.
//!
//! ```text
//!           ┌──────────── next node ◀─────────────┐
//! pending ──┴▶ drain ──▶ restart ──▶ start ──▶ verify ──▶ baking ──▶ done
//!    └───────────┴──────────┴──────────┴──────────┴─────────┴──▶ rolling back ──▶ rolled back
//! ```
//!
//! - A *ring* is a group of clusters, such as test or production. Its upgrade begins only when
//!   every cluster of the rings before it is done.
//! - One node of one cluster is restarted at a time, and only while all other nodes are healthy.
//! - A node is drained only within a maintenance window. A rollback does not wait for one.
//! - Automatic finalization of the cluster version is turned off before the second node is
//!   upgraded. The version is finalized only after the last ring.
//! - While a cluster is *baking*, all of its nodes are upgraded and the rollout watches its health.

mod rollback;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeMap;

use topology::ClusterRole;

use self::upgrade::{Context, Upgrade};
use crate::observation::{Binary, ClusterView};
use crate::policy::{ClusterSpec, Policy};
use crate::progress::{ClusterProgress, Hold, Phase, Progress};
use crate::time::Time;

#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Hold,
    Finalize,
    Drain,
    Undrain,
    /// Restart on the new binary, and save the running one for a rollback.
    Upgrade(Binary),
    /// Restart on the previous binary.
    Restore(Binary),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The index of the cluster in the policy file's list of clusters.
    pub cluster: usize,
    pub node: u32,
    pub operation: Operation,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The caller must save the progress, perform the action, and pass the result to
    /// [`Rollout::completed`].
    Act(Action),
    /// The rollout is waiting for the given reason. The caller must observe the clusters again
    /// soon.
    Wait(String),
    /// No action is due before `until`, but the caller must keep checking the clusters' health.
    Idle {
        reason: String,
        until: Time,
    },
    /// The rollout's state has changed. The caller must observe the clusters again immediately.
    Advanced(String),
    Finished(Outcome),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Done,
    /// A health check failed and the rollout stopped. No cluster is left half upgraded.
    Stopped(String),
    /// An operator has to act; the command can then be repeated.
    Blocked(String),
}

/// The observed state of each cluster, keyed by the cluster's position in the policy file.
pub type Views = BTreeMap<usize, ClusterView>;

pub struct Rollout {
    policy: Policy,
    binary: Binary,
    /// The upgrade state of each cluster, in the order in which the policy lists the clusters.
    clusters: Vec<Upgrade>,
}

impl Rollout {
    /// Creates the state machine. `progress` must have an entry for each cluster of the policy.
    pub fn new(policy: Policy, mut progress: Progress) -> Rollout {
        let upgrade = |(position, spec): (usize, &ClusterSpec)| {
            let saved = progress.clusters.remove(&spec.name).expect("checked by the preflight");
            Upgrade::new(position, saved)
        };
        let clusters = policy.clusters.iter().enumerate().map(upgrade).collect();
        Rollout { policy, binary: progress.binary, clusters }
    }

    pub fn progress(&self) -> Progress {
        let clusters = self.policy.clusters.iter().zip(&self.clusters);
        let clusters = clusters.map(|(spec, one)| (spec.name.clone(), one.progress.clone()));
        Progress { binary: self.binary.clone(), clusters: clusters.collect() }
    }

    /// Starts to roll back the clusters that are partly upgraded, or still being watched after
    /// their upgrade (baking). Returns `false` if there are none.
    pub fn abort(&mut self) -> bool {
        for cluster in &mut self.clusters {
            let is_baking = matches!(cluster.progress.phase, Phase::Baking { .. });
            if is_baking || cluster.progress.is_unfinished() {
                cluster.fail("the rollout was aborted".to_owned());
            }
        }
        self.clusters.iter().any(|cluster| cluster.progress.is_unfinished())
    }

    /// The index of the first cluster that failed a health check, and the reason.
    fn failure(&self) -> Option<(usize, &str)> {
        self.clusters.iter().enumerate().find_map(|(position, one)| match &one.progress.phase {
            Phase::RollingBack { reason } | Phase::RolledBack { reason } => {
                Some((position, reason.as_str()))
            }
            _ => None,
        })
    }

    fn select(&self, wanted: impl Fn(&ClusterProgress) -> bool) -> Vec<usize> {
        (0..self.clusters.len()).filter(|at| wanted(&self.clusters[*at].progress)).collect()
    }

    /// Returns the index of the first unfinished ring (a group of clusters that are upgraded
    /// together), and the indexes of that ring's unfinished clusters.
    ///
    /// If a node is in the middle of its upgrade, this returns that node's ring instead, so that
    /// the node returns to service first. The two rings can differ if the clusters or the policy
    /// changed while the rollout was interrupted.
    fn current_ring(&self) -> Option<(usize, Vec<usize>)> {
        let mut clusters = self.clusters.iter().map(|cluster| &cluster.progress);
        let busy = clusters.find(|one| matches!(one.phase, Phase::Upgrading { .. }));
        let rings = self.policy.rings.iter().enumerate();
        rings.filter(|(_, ring)| busy.is_none_or(|one| one.tag == ring.tag)).find_map(
            |(position, ring)| {
                let open = self.select(|one| one.tag == ring.tag && one.phase != Phase::Done);
                (!open.is_empty()).then_some((position, open))
            },
        )
    }

    /// The clusters that the caller must observe before the next [`Rollout::step`].
    pub fn watched(&self) -> Vec<usize> {
        match (self.failure(), self.current_ring()) {
            (Some(_), _) => self.select(|one| one.is_unfinished()),
            (None, Some((_, clusters))) => clusters,
            (None, None) => self.select(|one| self.policy.finalize && one.hold != Hold::Unneeded),
        }
    }

    pub fn step(&mut self, now: Time, views: &Views) -> Step {
        if let Some((failed, reason)) = self.failure() {
            let reason = format!("cluster {}: {reason}", self.policy.clusters[failed].name);
            return self.roll_back(now, views, reason);
        }
        match self.current_ring() {
            Some((ring, clusters)) => self.advance(now, views, ring, &clusters),
            None => self.finalize(now, views),
        }
    }

    pub fn completed(&mut self, action: &Action, result: Result<(), String>) {
        self.clusters[action.cluster].completed(action, result);
    }

    fn with<T>(
        &mut self,
        (cluster, now, views): (usize, Time, &Views),
        decide: impl FnOnce(&mut Upgrade, &Context<'_>) -> T,
    ) -> T {
        let upgrade = &mut self.clusters[cluster];
        let ring = self.policy.rings.iter().find(|ring| ring.tag == upgrade.progress.tag);
        let context = Context {
            now,
            name: &self.policy.clusters[cluster].name,
            view: &views[&cluster],
            gates: &self.policy.gates,
            schedule: &ring.expect("checked by the preflight").schedule,
            binary: &self.binary,
        };
        decide(upgrade, &context)
    }

    fn advance(&mut self, now: Time, views: &Views, ring: usize, clusters: &[usize]) -> Step {
        let (mut working, mut unhealthy, mut last) = (Vec::new(), None, Time::default());
        for &cluster in clusters {
            let Phase::Baking { since } = self.clusters[cluster].progress.phase else {
                working.push(cluster);
                continue;
            };
            last = last.max(since);
            match self.with((cluster, now, views), Upgrade::watch) {
                Some(Step::Wait(problem)) => unhealthy = Some(problem),
                Some(step) => return step,
                None => {}
            }
        }
        // If a node is in the middle of its upgrade, continue with that node's cluster, so that the
        // node returns to service. Do so even if another cluster is unhealthy. Begin upgrading
        // another node only when all upgraded clusters of the ring (upgrade group) are healthy.
        let is_busy = |at: &&usize| self.clusters[**at].progress.phase != Phase::Pending;
        let next = working.iter().find(is_busy).or(working.first().filter(|_| unhealthy.is_none()));
        if let Some(&cluster) = next {
            return self.with((cluster, now, views), Upgrade::step);
        }
        if let Some(problem) = unhealthy {
            return Step::Wait(problem);
        }
        let ring = &self.policy.rings[ring];
        let until = last.plus(ring.bake);
        if now < until {
            return Step::Idle {
                reason: format!("ring {}: baking until {until}", ring.tag),
                until,
            };
        }
        clusters.iter().for_each(|cluster| self.clusters[*cluster].progress.phase = Phase::Done);
        Step::Advanced(format!("ring {}: done", ring.tag))
    }

    /// Takes the next step of the rollback after a failure. Every cluster whose upgrade is in
    /// progress is rolled back, not only the one that failed.
    fn roll_back(&mut self, now: Time, views: &Views, reason: String) -> Step {
        let Some(&cluster) = self.watched().first() else {
            return Step::Finished(Outcome::Stopped(reason));
        };
        for other in self.watched() {
            self.clusters[other].fail(reason.clone());
        }
        self.with((cluster, now, views), Upgrade::roll_back)
    }

    /// Takes the next step in finalizing the cluster version of the upgraded clusters, one cluster
    /// at a time. Standbys come first, because they must understand the formats that their primary
    /// writes.
    fn finalize(&mut self, now: Time, views: &Views) -> Step {
        let is_primary = |cluster: &usize| {
            let mut roles = views[cluster].statuses().filter_map(|one| one.replication.as_ref());
            roles.any(|replication| replication.role == ClusterRole::Primary)
        };
        match self.watched().into_iter().min_by_key(is_primary) {
            Some(cluster) => self.with((cluster, now, views), Upgrade::finalize),
            None => Step::Finished(Outcome::Done),
        }
    }
}
