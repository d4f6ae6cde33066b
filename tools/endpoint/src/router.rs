//! Turns the nodes' topology documents into routes. A state machine without I/O.
//!
//! A node's role and readiness are taken only from its own document. What it says about other nodes
//! serves to discover them. A node is *usable* if it answered the last poll, is ready, is in the
//! highest epoch ever seen (each switchover or failover starts a new one), and its cluster was not
//! removed.
//!
//! | service | is routed to the usable nodes |
//! | --- | --- |
//! | writer | of the primary, unless one of them reports a switchover; those with the role `reader` only if there are no others |
//! | reader | with a reader address, or of a standby; if there are none, those of the primary |
//! | tag | with that tag |
//!
//! If the preferred region has candidates, only they count.
//!
//! Example: A is primary in epoch 1 and loses its link to standby B, which is promoted to epoch 2.
//! A still reports itself as primary. After one answer from B, nothing goes to A. If B then
//! crashes, connections wait: the epoch never goes back, because commits on A would be lost when it
//! rejoins.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use topology::{Cluster, ClusterRole, Node, Topology};

use self::members::Members;
use crate::config::Preferences;
use crate::routes::{Backend, NodeKey, Routes, Service};

/// The endpoint closes its connections to a node once polls of that node have failed for this long.
const ABANDON_AFTER: Duration = Duration::from_secs(8);
/// How long the endpoint keeps polling an address that does not answer and that no node lists in
/// its topology.
const FORGET_AFTER: Duration = Duration::from_mins(10);
const MAXIMUM_ADDRESSES: usize = 1_024;

/// Why the router ignores the topology document that a node returned.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejected {
    #[error("the node belongs to another global database, {0}")]
    Foreign(String),
    #[error("the node is missing from its own topology")]
    Incomplete,
}

/// A node's own state, from its last topology document.
struct Report {
    received: Instant,
    epoch: u64,
    key: NodeKey,
    role: ClusterRole,
    lag_seconds: Option<f64>,
    node: Node,
    is_reader: bool,
    accepts_unknown_clients: bool,
    /// The HTTP addresses of all nodes that the reporting node knows.
    listed: Vec<String>,
}

/// The state of one HTTP address that the endpoint polls.
#[derive(Default)]
struct Target {
    is_seed: bool,
    report: Option<Report>,
    /// The times of the first and the last failed poll since the node last answered. The node's
    /// downtime is the span between the two. It is not measured up to the present, because a pause
    /// of the endpoint's own process would then count as downtime.
    failing: Option<(Instant, Instant)>,
}

impl Target {
    fn failing_for(&self) -> Option<Duration> {
        self.failing.map(|(first, last)| last.duration_since(first))
    }

    fn current_report(&self) -> Option<&Report> {
        self.report.as_ref().filter(|_| self.failing.is_none())
    }
}

pub(crate) struct Router {
    global_id: String,
    preferences: Preferences,
    members: Members,
    /// The ids of all clusters that have answered a poll as members of the current database. If
    /// that database was restored from a backup, the clusters of the original database are
    /// included.
    clusters: BTreeSet<String>,
    /// For each database that the router has switched away from because of a restore from backup,
    /// the members that it was known to have. The key is the database's global id.
    replaced: BTreeMap<String, Members>,
    targets: BTreeMap<String, Target>,
}

impl Router {
    pub(crate) fn new(global_id: String, seeds: &[String], preferences: Preferences) -> Router {
        let seed = |seed: &String| (seed.clone(), Target { is_seed: true, ..Target::default() });
        let targets = seeds.iter().map(seed).collect();
        let (members, clusters, replaced) = Default::default();
        Router { global_id, preferences, members, clusters, replaced, targets }
    }

    /// The HTTP addresses to poll.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.targets.keys()
    }

    /// Records the answer to a poll. A rejected document counts as a failed poll.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        address: &str,
        topology: &Topology,
    ) -> Result<(), Rejected> {
        if topology.global_id != self.global_id {
            self.members.note_independent(&topology.cluster_id, &topology.global_id);
            if self.is_restored_in_place(address, topology) {
                self.follow_restore(address, topology);
            }
        }
        let report =
            self.read(now, address, topology).inspect_err(|_| self.failed(now, address))?;
        if !self.clusters.contains(&report.key.cluster) && self.clusters.len() < MAXIMUM_ADDRESSES {
            self.clusters.insert(report.key.cluster.clone());
        }
        let clusters = topology.clusters.iter().map(|cluster| cluster.id.clone()).collect();
        // Trust the reported list of clusters only if the node serves SQL. A witness node reports
        // itself as ready before it knows which standbys exist.
        let serves_sql = report.node.ready && report.node.sql_addr.is_some();
        let is_ready_primary = report.role == ClusterRole::Primary && serves_sql;
        self.members.observe(&report.key.cluster, report.epoch, is_ready_primary, &clusters);
        for listed in &report.listed {
            if self.targets.len() < MAXIMUM_ADDRESSES && !self.targets.contains_key(listed) {
                self.targets.insert(listed.clone(), Target::default());
            }
        }
        if let Some(target) = self.targets.get_mut(address) {
            (target.report, target.failing) = (Some(report), None);
        }
        Ok(())
    }

    /// Called when a different database answers at `address`. Returns whether the router should
    /// switch to that database. Three conditions must hold: `address` belonged to the primary, no
    /// other node of the primary answers, and the answering database was restored from a backup of
    /// the current one.
    ///
    /// The third condition is also met by an original database that returns after a restore
    /// replaced it, because the restore may have been a trial. A new, empty database never meets
    /// it, because successful writes there would hide that the data is missing.
    fn is_restored_in_place(&self, address: &str, topology: &Topology) -> bool {
        let is_primary = |report: &Report| {
            matches!(report.role, ClusterRole::Primary | ClusterRole::Switching)
                && report.epoch == self.members.epoch()
                && !self.members.is_removed(&report.key.cluster)
        };
        let last = self.targets.get(address).and_then(|target| target.report.as_ref());
        let others = self.targets.iter().filter(|(other, _)| *other != address);
        let source = topology.restored_from.as_ref();
        (source.is_some_and(|source| self.clusters.contains(source))
            || self.replaced.contains_key(&topology.global_id))
            && last.is_some_and(is_primary)
            && !others.filter_map(|(_, target)| target.current_report()).any(is_primary)
    }

    fn follow_restore(&mut self, address: &str, topology: &Topology) {
        tracing::warn!(
            address,
            global_id = topology.global_id,
            "the primary was replaced by a restore of its database, or is back; following that"
        );
        let members = self.replaced.remove(&topology.global_id).unwrap_or_default();
        let global_id = std::mem::replace(&mut self.global_id, topology.global_id.clone());
        let members = std::mem::replace(&mut self.members, members);
        if self.replaced.len() < MAXIMUM_ADDRESSES {
            self.replaced.insert(global_id, members);
        }
        // Give the old database's nodes the role `Fenced` (a former primary) instead of forgetting
        // them, so that the proxy closes its open connections to them.
        for report in self.targets.values_mut().filter_map(|target| target.report.as_mut()) {
            report.role = ClusterRole::Fenced;
        }
    }

    pub(crate) fn failed(&mut self, now: Instant, address: &str) {
        let Some(target) = self.targets.get_mut(address) else { return };
        target.failing = Some((target.failing.map_or(now, |(first, _)| first), now));
        if target.is_seed || target.failing_for() < Some(FORGET_AFTER) {
            return;
        }
        // Forget the address if no answering node lists it. While no node answers, keep all
        // addresses, because any of them may come back.
        let mut reports = self.targets.values().filter_map(Target::current_report).peekable();
        if reports.peek().is_some() && !reports.any(|one| one.listed.iter().any(|a| a == address)) {
            self.targets.remove(address);
        }
    }

    fn read(&self, now: Instant, address: &str, topology: &Topology) -> Result<Report, Rejected> {
        if topology.global_id != self.global_id {
            return Err(Rejected::Foreign(topology.global_id.clone()));
        }
        let cluster: &Cluster = topology.own_cluster().ok_or(Rejected::Incomplete)?;
        let own = cluster.nodes.iter().find(|node| node.id == topology.node_id);
        let mut node = own.ok_or(Rejected::Incomplete)?.clone();
        for listener in [&mut node.sql_addr, &mut node.reader_addr].into_iter().flatten() {
            if let (Some(port), Some((host, _))) =
                (wildcard_port(listener), address.rsplit_once(':'))
            {
                *listener = format!("{host}:{port}");
            }
        }
        let nodes = topology.clusters.iter().flat_map(|cluster| &cluster.nodes);
        let listed = nodes.map(|node| node.http_addr.clone());
        Ok(Report {
            received: now,
            epoch: topology.epoch,
            key: NodeKey { cluster: cluster.id.clone(), id: node.id },
            role: cluster.role,
            lag_seconds: cluster.lag_seconds,
            node,
            is_reader: topology.is_reader,
            accepts_unknown_clients: topology.accepts_unknown_clients,
            listed: listed.filter(|one| !one.is_empty() && wildcard_port(one).is_none()).collect(),
        })
    }

    pub(crate) fn routes(&self) -> Routes {
        let mut routes = Routes { epoch: self.members.epoch(), ..Routes::default() };
        let mut cancel_addresses = BTreeMap::new();
        let mut usable = Vec::new();
        for (target, report) in self.nodes() {
            let is_removed = self.members.is_removed(&report.key.cluster);
            let is_silent = target.failing_for() >= Some(ABANDON_AFTER);
            if is_silent || is_removed || report.role == ClusterRole::Fenced {
                routes.abandoned.insert(report.key.clone());
            }
            for tag in &report.node.tags {
                routes.backends.entry(Service::Tag(tag.clone())).or_default();
            }
            let Some(sql_addr) = &report.node.sql_addr else { continue };
            if target.failing.is_none() && report.node.ready {
                cancel_addresses.entry(&report.key.cluster).or_insert(sql_addr);
                if report.epoch == routes.epoch && !is_removed && self.serves_reads(report) {
                    usable.push(report);
                }
            }
        }
        routes.cancel_addresses = cancel_addresses.into_values().cloned().collect();
        let writers = writers(&usable);
        routes.primary = writers.first().map(|report| report.key.cluster.clone());
        routes.backends.insert(Service::Writer, Vec::new());
        routes.backends.insert(Service::Reader, Vec::new());
        for (service, backends) in &mut routes.backends {
            let members = match service {
                Service::Writer => without_readers(&self.nearest(&writers)),
                Service::Reader => readers(&self.nearest(&usable)),
                Service::Tag(tag) => {
                    self.nearest(&select(&usable, |report| report.node.tags.contains(tag)))
                }
            };
            *backends = members.iter().filter_map(|one| one.backend(service)).collect();
        }
        routes
    }

    /// The latest report of each node. A node is polled at several addresses if a seed address
    /// differs from its advertised one; in that case, a report from an address that still answers
    /// is preferred.
    fn nodes(&self) -> impl Iterator<Item = (&Target, &Report)> {
        let rank = |target: &Target, report: &Report| (target.failing.is_none(), report.received);
        let mut nodes: BTreeMap<&NodeKey, (&Target, &Report)> = BTreeMap::new();
        for target in self.targets.values() {
            let Some(report) = &target.report else { continue };
            let best = nodes.entry(&report.key).or_insert((target, report));
            if rank(target, report) > rank(best.0, best.1) {
                *best = (target, report);
            }
        }
        nodes.into_values()
    }

    fn serves_reads(&self, report: &Report) -> bool {
        match report.role {
            ClusterRole::Primary | ClusterRole::Switching => true,
            // A standby reports no lag value if its history has diverged from the primary's. Such a
            // standby must not serve reads.
            ClusterRole::Standby => report.lag_seconds.is_some_and(|lag| {
                self.preferences.max_lag.is_none_or(|limit| lag <= limit.as_secs_f64())
            }),
            ClusterRole::Seeding | ClusterRole::Fenced => false,
        }
    }

    fn nearest<'a>(&self, reports: &[&'a Report]) -> Vec<&'a Report> {
        let region = self.preferences.region.as_ref();
        let local = select(reports, |report| Some(&report.node.region) == region);
        if local.is_empty() { reports.to_vec() } else { local }
    }
}

impl Report {
    fn backend(&self, service: &Service) -> Option<Backend> {
        let read_only = self.node.reader_addr.as_ref().filter(|_| *service != Service::Writer);
        let address = read_only.or(self.node.sql_addr.as_ref())?.clone();
        let accepts_unknown_clients = self.accepts_unknown_clients;
        Some(Backend { node: self.key.clone(), address, accepts_unknown_clients })
    }
}

fn select<'a>(reports: &[&'a Report], wanted: impl Fn(&Report) -> bool) -> Vec<&'a Report> {
    reports.iter().copied().filter(|report| wanted(report)).collect()
}

fn writers<'a>(usable: &[&'a Report]) -> Vec<&'a Report> {
    let writers = select(usable, |report| report.role == ClusterRole::Primary);
    let clusters: BTreeSet<&String> = writers.iter().map(|report| &report.key.cluster).collect();
    let is_switching = usable.iter().any(|report| report.role == ClusterRole::Switching);
    // Offer no writer if several clusters claim to be the primary. Two standbys that were promoted
    // independently can have the same epoch, and writes to either may be lost.
    if is_switching || clusters.len() > 1 { Vec::new() } else { writers }
}

/// Readers accept writes, but they are meant for other load, and an autoscaler stops them at any time.
fn without_readers<'a>(writers: &[&'a Report]) -> Vec<&'a Report> {
    let others = select(writers, |report| !report.is_reader);
    if others.is_empty() { writers.to_vec() } else { others }
}

fn readers<'a>(usable: &[&'a Report]) -> Vec<&'a Report> {
    let read_only = select(usable, |report| {
        report.role == ClusterRole::Standby || report.node.reader_addr.is_some()
    });
    if read_only.is_empty() { usable.to_vec() } else { read_only }
}

/// The port of `address` if its host is a wildcard, as in `0.0.0.0:5432`.
fn wildcard_port(address: &str) -> Option<u16> {
    let address = address.parse::<std::net::SocketAddr>().ok()?;
    address.ip().is_unspecified().then(|| address.port())
}

#[cfg(test)]
mod tests;
