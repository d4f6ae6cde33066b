//! Simulates a primary and its standbys. Each cluster has one node and runs the production
//! replication service.
//!
//! | property | holds |
//! | --- | --- |
//! | a cluster that is not making a full copy of its primary has the rows that some primary once had | always |
//! | no standby reports a divergence | until a data directory is rolled back |
//! | a standby has the rows of its primary, or reports an error | once faults stop |
//! | a standby that had diverged has the rows of its primary | after `rejoin` |

mod cluster;
mod directory;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use replication::{Command, Error, Operation, Outcome, Replication, Status};
use topology::ClusterRole;

use self::cluster::{Chain, read_chain};
use self::directory::Saved;
use super::scenarios::{A, B, Scenario, Step};
use super::{Provision, RECOVERY, World};
use crate::clock::{MILLI, SECOND};
use crate::plan::Mutant;

pub(super) const ROLLED_BACK_PRIMARY: Scenario =
    Scenario::new("rolled-back-primary", rolled_back_primary).with(|plan| {
        plan.set_nodes(2, 2);
        plan.has_standbys = true;
    });

/// The simulated time between two checks of the rows of all clusters.
const STEP: u64 = 100 * MILLI;
/// How long all clusters must look healthy before the simulation accepts that they are. A standby
/// reports no error until it has tried to reach its primary.
const SETTLED_FOR: u64 = SECOND;

#[derive(Default)]
struct Site {
    /// The machine's `incarnation` at the time when `service` was started. The incarnation changes
    /// whenever the machine's process restarts.
    incarnation: u64,
    service: Arc<OnceLock<Arc<Replication>>>,
    copy: Option<Saved>,
}

struct Run<'a> {
    world: &'a mut World,
    sites: Vec<Site>,
    last_write: Arc<AtomicU64>,
    has_rolled_back: bool,
}

impl World {
    pub(crate) fn run_standbys(&mut self) {
        let mutation = match self.plan.mutant {
            Some(Mutant::Replication(mutation)) => Some(mutation),
            _ => None,
        };
        replication::simulated::enter(mutation);
        if self.plan.scenario.is_some() {
            return self.run_scenario();
        }
        let mut run = Run::new(self);
        run.form();
        run.storm();
        run.settle();
    }
}

/// The primary goes back to a copy, and its journal passes the standby's position with other commits.
fn rolled_back_primary(world: &mut World) -> Step {
    let mut run = Run::new(world);
    run.form();
    run.write_times(3);
    let copy = run.world.copy_directory(A);
    run.write_times(3);
    run.require("Liveness: a standby does not follow", |run| run.follows(B));
    // The standby then has those commits also after its restart.
    (0..20).for_each(|_| run.step());
    run.world.kill(B);
    run.world.roll_back(A, &copy);
    run.has_rolled_back = true;
    run.require("Liveness: a primary does not restart", |run| run.status(A).is_some());
    run.write_times(60);
    run.world.start(B);
    run.settle();
    Ok(())
}

impl Run<'_> {
    fn new(world: &mut World) -> Run<'_> {
        let sites = world.machines.iter().map(|_| Site::default()).collect();
        Run { world, sites, last_write: Arc::default(), has_rolled_back: false }
    }

    fn write_times(&mut self, count: usize) {
        for _ in 0..count {
            self.write();
            self.step();
        }
    }

    fn form(&mut self) {
        self.world.tick = self.world.plan.tick;
        let global_id = self.world.wipe(0, None);
        for index in 0..self.sites.len() {
            if index > 0 {
                self.world.wipe(index, Some(global_id));
            }
            self.world.provision(index, Provision::InService);
        }
        self.require("Liveness: the standbys are not seeded", |run| {
            (1..run.sites.len())
                .all(|at| run.status(at).is_some_and(|one| one.role == ClusterRole::Standby))
        });
    }

    fn storm(&mut self) {
        self.world.trace.set_fault_phase(true);
        let end = self.world.now + self.world.plan.storm;
        // Leave many steps without a write. Idle periods are the hardest case, because journal
        // positions then advance without a commit.
        let write_chance = self.world.random.pick(&[100, 300, 700]);
        while self.world.now < end && self.world.trace.faults().is_empty() {
            if self.world.random.per_mille(write_chance) {
                self.write();
            }
            self.operate();
            self.step();
        }
        self.world.calm();
    }

    fn operate(&mut self) {
        let at = self.world.random.index(self.sites.len());
        let is_primary =
            |at: &usize| self.status(*at).is_some_and(|one| one.role == ClusterRole::Primary);
        let primary = (0..self.sites.len()).find(is_primary).unwrap_or(at);
        // `target` is the cluster whose data directory may be copied or rolled back below. Choose
        // the primary more often than the others, because the standbys depend on its data.
        let target = self.world.random.pick(&[at, primary]);
        match self.world.random.below(300) {
            0..8 => self.execute(at, Command::new(Operation::Switchover), "standbys: switchover"),
            8..11 => self.execute(at, Command::new(Operation::Failover), "standbys: failover"),
            11..13 => {
                let cluster = Some(self.world.cluster_id(at));
                let remove = Command { cluster, ..Command::new(Operation::RemoveStandby) };
                self.execute(primary, remove, "standbys: removed");
            }
            13..25 => self.sites[target].copy = Some(self.world.copy_directory(target)),
            25..32 => {
                let Some(copy) = &self.sites[target].copy else { return };
                self.world.roll_back(target, copy);
                self.has_rolled_back = true;
            }
            32 => {
                let global_id = self.status(primary).and_then(|one| one.global_id.parse().ok());
                let as_standby = self.world.random.per_mille(700);
                self.world.wipe(at, global_id.filter(|_| as_standby));
                self.world.trace.mark("standbys: wiped");
                self.world.start(at);
            }
            33..60 if self.status(at).is_some_and(|one| needs_rejoin(&one)) => self.rejoin(at),
            _ => {}
        }
    }

    fn settle(&mut self) {
        self.write();
        self.require_settled("History: a standby has neither its primary's rows nor an error");
        for at in 0..self.sites.len() {
            let Some(status) = self.status(at).filter(needs_rejoin) else { continue };
            let source = self.primary_of(&status);
            let knows_it = |source: Status| {
                let id = self.world.cluster_id(at).to_string();
                source.role == ClusterRole::Primary
                    && source.epoch == status.epoch
                    && source.standbys.iter().any(|one| one.cluster_id == id)
            };
            if source.and_then(|source| self.status(source)).is_some_and(knows_it) {
                self.rejoin(at);
                self.require("Liveness: a cluster does not rejoin", |run| run.follows(at));
            }
        }
    }

    fn require_settled(&mut self, violation: &str) {
        let is_settled = |run: &Run<'_>| {
            (0..run.sites.len()).all(|at| {
                run.status(at).is_some_and(|status| {
                    matches!(status.role, ClusterRole::Primary | ClusterRole::Switching)
                        || status.error.is_some()
                        || run.follows(at)
                })
            })
        };
        let mut since = self.world.now;
        self.require(violation, |run| {
            if !is_settled(run) {
                since = run.world.now;
            }
            run.world.now >= since + SETTLED_FOR
        });
    }

    fn require(&mut self, violation: &str, mut condition: impl FnMut(&Run<'_>) -> bool) {
        let end = self.world.now + RECOVERY;
        while self.world.trace.faults().is_empty() && !condition(self) {
            if self.world.now >= end {
                let all = Vec::from_iter((0..self.sites.len()).map(|at| self.status(at)));
                self.world.trace.fault(format!("{violation}: {all:?}"));
            }
            self.step();
        }
    }

    fn step(&mut self) {
        let end = self.world.now + STEP;
        while self.world.now < end {
            self.world.tick();
            (0..self.sites.len()).for_each(|at| self.attach(at));
        }
        let trace = &self.world.trace;
        for at in 0..self.sites.len() {
            if let Some(Chain::Broken(rows)) = self.chain(at) {
                trace.fault(format!(
                    "History: no primary ever had the rows of node {}: {rows}",
                    at + 1
                ));
            }
            if self.status(at).is_some_and(|status| has_diverged(&status)) {
                trace.mark("standbys: diverged");
                if !self.has_rolled_back {
                    trace.fault(format!("History: node {} reports a false divergence", at + 1));
                }
            }
        }
    }

    /// Starts the replication service in the machine's process, once its node has finished
    /// starting.
    fn attach(&mut self, at: usize) {
        let (machine, site) = (&self.world.machines[at], &mut self.sites[at]);
        if site.incarnation == machine.incarnation || machine.opened().is_none() {
            return;
        }
        (site.incarnation, site.service) = (machine.incarnation, Arc::default());
        let identity = machine.directory.lock().identity.clone().expect("it has opened");
        let (net, service) = (self.world.net.clone(), site.service.clone());
        machine.spawn(|node| cluster::replicate(node, identity, net, service));
    }

    fn service(&self, at: usize) -> Option<&Arc<Replication>> {
        let (machine, site) = (&self.world.machines[at], &self.sites[at]);
        site.service
            .get()
            .filter(|_| machine.opened().is_some() && site.incarnation == machine.incarnation)
    }

    fn status(&self, at: usize) -> Option<Status> {
        // Enter the process's tokio runtime, because the replication service reads that runtime's
        // clock.
        let _context = self.world.machines[at].running.as_ref()?.runtime.enter();
        Some(self.service(at)?.status())
    }

    fn chain(&self, at: usize) -> Option<Chain> {
        Some(read_chain(self.world.machines[at].opened()?.member.storage()))
    }

    fn primary_of(&self, status: &Status) -> Option<usize> {
        let id: uuid::Uuid = status.primary.as_ref()?.parse().ok()?;
        (0..self.sites.len()).find(|at| self.world.cluster_id(*at) == id)
    }

    /// Whether the cluster with index `at` is a standby that has all rows of its primary.
    fn follows(&self, at: usize) -> bool {
        let status =
            self.status(at).filter(|one| one.role == ClusterRole::Standby && one.error.is_none());
        let source = status.and_then(|status| self.primary_of(&status));
        source.is_some_and(|source| self.chain(source) == self.chain(at))
    }

    /// Attempts a write on every cluster. Clusters other than the primary reject it.
    fn write(&self) {
        for at in (0..self.sites.len()).filter(|at| self.service(*at).is_some()) {
            let id = self.last_write.fetch_add(1, Ordering::SeqCst) + 1;
            self.world.machines[at].spawn(|node| cluster::write(node, id));
        }
    }

    fn rejoin(&self, at: usize) {
        self.execute(at, Command::new(Operation::Rejoin), "standbys: rejoined");
    }

    fn execute(&self, at: usize, command: Command, mark: &'static str) {
        let Some(service) = self.service(at).cloned() else { return };
        self.world.machines[at].spawn(|node| async move {
            let command = Command { timeout_ms: Some(3_000), ..command };
            let outcome = service.execute(&command, &|_| {}).await.outcome;
            node.trace
                .line(format_args!("node {}: {:?}: {outcome:?}", node.number, command.operation));
            if outcome == Outcome::Done {
                node.trace.mark(mark);
            }
        });
    }
}

fn has_diverged(status: &Status) -> bool {
    status.error == Some(Error::Diverged.to_string())
}

/// Whether the cluster needs the `rejoin` command to follow the primary again. A diverged standby
/// needs it. In the simulator, a fenced former primary needs it too. In production, a former
/// primary would first export its lost commits, but the export needs SQL, which the simulator
/// lacks.
fn needs_rejoin(status: &Status) -> bool {
    let is_removed = status.error == Some(Error::Removed.to_string());
    has_diverged(status) || status.role == ClusterRole::Fenced && !is_removed
}
