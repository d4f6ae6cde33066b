//! Chooses the node addresses for reads and writes from the results of probes. A state machine
//! without I/O.
//!
//! An address is usable if its last probe succeeded, its node is ready, and it reports the highest
//! epoch that the pool has seen. (The epoch rises with every switchover or failover.) Writes go to
//! the nearest usable addresses of the primary. So do reads, but they prefer read-only addresses.
//! Only with `max_lag` do reads also go to other clusters.

mod members;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use self::members::Members;
use crate::config::Config;
use crate::connector::Address;
use crate::probe::{Report, Role};

/// Addresses count as equally near if their round-trip time exceeds the shortest one by no more
/// than this.
const LATENCY_WINDOW: Duration = Duration::from_millis(15);
/// The number of recent round-trip times kept per address. Routing uses their minimum, because load
/// can only lengthen a round trip.
const ROUND_TRIP_SAMPLES: usize = 16;
const MAXIMUM_ADDRESSES: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Write,
    Read,
}

#[derive(Default)]
enum Health {
    #[default]
    Unprobed,
    Up(Report),
    Silent,
    Down(String),
    /// The node at this address belongs to a different global database than the one that the pool
    /// uses. A global database is a primary cluster and its standbys. The value is the id of the
    /// node's global database.
    Foreign(String),
}

#[derive(Default)]
struct Target {
    is_seed: bool,
    health: Health,
    round_trips: VecDeque<Duration>,
}

/// The state of the pool's initial probes of its hosts, for which `Pool::connect` waits.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Startup {
    Probing,
    Ready,
    Failed,
    MixedSeeds,
}

struct Candidate<'a> {
    address: &'a Address,
    report: &'a Report,
    round_trip: Duration,
}

pub(crate) struct Routing {
    region: Option<String>,
    max_lag: Option<Duration>,
    discovery: bool,
    global_id: Option<String>,
    members: Members,
    targets: BTreeMap<Address, Target>,
}

impl Routing {
    pub(crate) fn new(config: &Config, seeds: Vec<Address>) -> Routing {
        let seed = |address| (address, Target { is_seed: true, ..Target::default() });
        Routing {
            region: config.region.clone(),
            max_lag: config.max_lag,
            discovery: config.discovery,
            global_id: None,
            members: Members::default(),
            targets: seeds.into_iter().map(seed).collect(),
        }
    }

    /// The addresses to probe.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.targets.keys()
    }

    pub(crate) fn answered(&mut self, address: &Address, report: Report) {
        if *self.global_id.get_or_insert_with(|| report.global_id.clone()) != report.global_id {
            self.members.note_independent(&report.cluster_id, &report.global_id);
            return self.set_unusable(address, Health::Foreign(report.global_id));
        }
        let is_ready_primary = report.role == Role::Primary && report.is_ready;
        self.members.observe(&report.cluster_id, report.epoch, is_ready_primary, &report.clusters);
        for listed in &report.listed {
            if self.discovery && self.targets.len() < MAXIMUM_ADDRESSES {
                self.targets.entry(listed.clone()).or_default();
            }
        }
        let Some(target) = self.targets.get_mut(address) else { return };
        target.round_trips.push_front(report.round_trip);
        target.round_trips.truncate(ROUND_TRIP_SAMPLES);
        target.health = Health::Up(report);
    }

    /// Records that the address has failed. It is not used until its next probe succeeds.
    pub(crate) fn failed(&mut self, address: &Address, reason: String) {
        self.set_unusable(address, Health::Down(reason));
    }

    /// Records that the address could not be probed for lack of a password. That says nothing about
    /// its node, so an address that is in use stays in use.
    pub(crate) fn lacks_password(&mut self, address: &Address, reason: String) {
        if self.targets.get(address).is_some_and(|target| !matches!(target.health, Health::Up(_))) {
            self.failed(address, reason);
        }
    }

    pub(crate) fn fell_silent(&mut self, address: &Address) {
        if let Some(target) = self.targets.get_mut(address) {
            target.health = Health::Silent;
        }
    }

    /// Marks the address as unusable. If it is not a configured host (a seed), and no responding
    /// node lists it any more, forgets the address altogether.
    fn set_unusable(&mut self, address: &Address, health: Health) {
        let Some(target) = self.targets.get_mut(address) else { return };
        target.health = health;
        let is_seed = target.is_seed;
        let is_unlisted = self.reports().next().is_some()
            && self.reports().all(|report| !report.listed.contains(address));
        if !is_seed && is_unlisted {
            self.targets.remove(address);
        }
    }

    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.targets.values().filter_map(|target| match &target.health {
            Health::Up(report) => Some(report),
            _ => None,
        })
    }

    /// Returns how far the pool's initial probing has come. Startup waits for the probes of
    /// discovered addresses as well as configured ones, because the configured addresses may all
    /// belong to a former primary.
    pub(crate) fn startup(&self) -> Startup {
        let any = |wanted: fn(&Target) -> bool| self.targets.values().any(wanted);
        if any(|target| target.is_seed && matches!(target.health, Health::Foreign(_))) {
            Startup::MixedSeeds
        } else if any(|target| matches!(target.health, Health::Unprobed)) {
            Startup::Probing
        } else if self.global_id.is_some() {
            Startup::Ready
        } else if any(|target| matches!(target.health, Health::Silent)) {
            Startup::Probing
        } else {
            Startup::Failed
        }
    }

    pub(crate) fn choose(&self, access: Access) -> Vec<&Address> {
        let mut usable = self.usable();
        if access == Access::Write || self.max_lag.is_none() {
            let is_switching = usable.iter().any(|one| one.report.role == Role::Switching);
            usable.retain(|one| one.report.role == Role::Primary);
            usable.retain(|one| access == Access::Read || !one.report.is_read_only);
            // Choose no node during a switchover, since the next primary may already have commits.
            // Nor if several clusters claim to be the primary: two standbys that were promoted
            // independently can have the same epoch, and writes to either may be lost.
            let clusters: BTreeSet<_> = usable.iter().map(|one| &one.report.cluster_id).collect();
            if is_switching || clusters.len() > 1 {
                return Vec::new();
            }
        }
        let is_local = |one: &Candidate<'_>| Some(&one.report.region) == self.region.as_ref();
        if usable.iter().any(is_local) {
            usable.retain(is_local);
        } else if let Some(shortest) = usable.iter().map(|one| one.round_trip).min() {
            usable.retain(|one| one.round_trip <= shortest + LATENCY_WINDOW);
        }
        if usable.iter().any(|one| one.report.is_read_only) {
            usable.retain(|one| one.report.is_read_only);
        }
        usable.into_iter().map(|one| one.address).collect()
    }

    /// The usable addresses: at most one writable and one read-only address per node. An address
    /// that the node advertises is preferred to an address from the pool's configuration, which may
    /// be a load balancer.
    fn usable(&self) -> Vec<Candidate<'_>> {
        let (mut candidates, epoch) = (BTreeMap::new(), self.members.epoch());
        for (address, target) in &self.targets {
            let Health::Up(report) = &target.health else { continue };
            let is_current = report.epoch >= epoch && !self.members.is_removed(&report.cluster_id);
            if !report.is_ready || !is_current || !self.serves_reads(report) {
                continue;
            }
            let key = (&report.cluster_id, report.node_id, report.is_read_only);
            if !candidates.contains_key(&key) || report.listed.contains(address) {
                let round_trip = target.round_trips.iter().min().copied().unwrap_or_default();
                candidates.insert(key, Candidate { address, report, round_trip });
            }
        }
        candidates.into_values().collect()
    }

    fn serves_reads(&self, report: &Report) -> bool {
        match report.role {
            Role::Primary | Role::Switching => true,
            // A standby reports no lag value if it has diverged from the primary's history. It then
            // serves no reads.
            Role::Standby => report
                .lag_seconds
                .is_some_and(|lag| self.max_lag.is_some_and(|limit| lag <= limit.as_secs_f64())),
            Role::Unusable => false,
        }
    }

    /// The state of every address, for error messages.
    pub(crate) fn describe(&self) -> String {
        let describe = |(address, target): (&Address, &Target)| match &target.health {
            Health::Unprobed | Health::Silent => format!("{address}: no answer"),
            Health::Down(reason) => format!("{address}: {reason}"),
            Health::Foreign(id) => format!("{address}: belongs to global database {id}"),
            Health::Up(report) if self.members.is_removed(&report.cluster_id) => {
                format!("{address}: removed")
            }
            Health::Up(Report { is_ready: false, .. }) => format!("{address}: not ready"),
            Health::Up(Report { role, epoch, .. }) => {
                format!("{address}: {} in epoch {epoch}", format!("{role:?}").to_lowercase())
            }
        };
        self.targets.iter().map(describe).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests;
