//! The routes for health, readiness, the status document and metrics.

mod disk;
mod health_metrics;
mod scrub;

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use admin::api::STATUS_PATH;
use admin::api::status::{
    CORRUPT, DiskStatus, JournalEntry, MISSING_ROWS, NodeEntry, Redundancy, StatusDocument,
    StorageStatus,
};
use archive::service::{BackupService, Health};
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use data_directory::disk_space::SpaceGuard;
use exit::Exit;
use membership::health::disk::DiskHealth;
use membership::health::fault_tolerance::{FaultTolerance, slots_missing_from};
use membership::health::stop_check::sole_slots;
use membership::health::working::NotWorking;
use membership::{Member, NodeRecord, NodeState};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use protocol::storage::ReadStorage;
use query_processor::services::pressure;
use replication::Replication;
use session::CancelRegistry;
use storage::Condition;

pub use self::disk::DiskSamples;
use crate::binary::installed::Installed;
use crate::events::QuorumGaps;
use crate::inventory::{self, NodeInventory};
use crate::protections::{self, Protections};
use crate::server::access::Access;
use crate::sql::processors::Processors;
use crate::sql::slots::SlotKeeper;

/// The bucket bounds of histograms in `/metrics`, in seconds.
const BUCKETS: &[f64] = &[
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];
/// How often the metrics exporter folds its buffered histogram samples into buckets.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// The node's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Phase {
    Starting = 0,
    Serving = 1,
    Draining = 2,
    /// Drained by an operator, until `quorate node undrain`.
    Drained = 3,
}

/// The state from which the status routes are answered.
pub struct NodeStatus {
    pub phase: AtomicU8,
    pub started: Instant,
    pub cluster_id: String,
    pub node_id: u32,
    pub adjudicators: u32,
    pub secure: bool,
    pub sql_addr: String,
    pub reader_addr: Option<String>,
    pub http_addr: String,
    pub data_dir: String,
    pub member: Arc<Member>,
    pub quorum_gaps: Arc<QuorumGaps>,
    pub backup: Arc<BackupService>,
    pub replication: Arc<Replication>,
    pub slots: Arc<SlotKeeper>,
    pub access: Arc<Access>,
    pub space: Arc<SpaceGuard>,
    pub disk: DiskSamples,
    /// When the last complete pass over the storage files has ended; zero before the first.
    pub files_verified_at: AtomicU64,
    pub sessions: Arc<CancelRegistry>,
    /// Set when the node starts to serve SQL.
    pub processors: OnceLock<Arc<Processors>>,
    pub installed: Arc<Installed>,
    pub inventory: NodeInventory,
    pub protections: Protections,
    pub prometheus: PrometheusHandle,
    pub process: metrics_process::Collector,
}

impl NodeStatus {
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::SeqCst) {
            0 => Phase::Starting,
            1 => Phase::Serving,
            2 => Phase::Draining,
            _ => Phase::Drained,
        }
    }

    pub fn set_phase(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::SeqCst);
    }

    fn condition(&self) -> String {
        if self.member.storage().corruption().is_some()
            || self.member.missing_ranges().is_some()
            || self.member.wal_damage().is_some()
        {
            return CORRUPT.to_owned();
        }
        if self.space.is_full() {
            return "full".to_owned();
        }
        match self.member.storage().condition() {
            Condition::Healthy => "healthy".to_owned(),
            Condition::Full { .. } => "full".to_owned(),
            other => format!("{other:?}").to_lowercase(),
        }
    }

    pub fn is_ready(&self) -> bool {
        self.not_ready().is_none()
    }

    /// Why the node is not ready; `None` if it is.
    fn not_ready(&self) -> Option<String> {
        match self.phase() {
            _ if self.replication.is_seeding() => Some("seeding".to_owned()),
            Phase::Starting => Some("starting".to_owned()),
            Phase::Draining => Some("draining".to_owned()),
            Phase::Drained => Some("drained".to_owned()),
            Phase::Serving if self.is_too_damaged() => Some(CORRUPT.to_owned()),
            Phase::Serving if self.processors.get().is_some_and(|all| !all.fleet.can_serve()) => {
                Some("without a query processor".to_owned())
            }
            Phase::Serving => match self.member.disk_health() {
                health if health.is_unusable() && self.has_working_peer() => {
                    Some(format!("on a {} disk", health.name()))
                }
                _ if self.member.quorum().is_lost() => Some("without quorum".to_owned()),
                _ => self.member.lag().is_lagging().then(|| "lagging".to_owned()),
            },
        }
    }

    pub fn disk_status(&self) -> DiskStatus {
        self.disk.status(self.member.disk_health())
    }

    fn disk_of(&self, node: u32) -> Option<DiskHealth> {
        match node == self.node_id {
            true => Some(self.disk_status().health),
            false => self.member.heartbeats().disk_health(node),
        }
    }

    fn is_working(&self, node: u32) -> bool {
        self.member.heartbeats().not_working(node).is_none()
    }

    /// The nodes that count towards redundancy. The node of a single-node cluster always does, so that a
    /// full disk is reported as a disk problem, and not as lost redundancy.
    pub fn working_nodes(&self) -> Vec<NodeRecord> {
        let mut nodes = self.member.membership().nodes();
        if nodes.len() > 1 {
            nodes.retain(|one| self.is_working(one.node));
        }
        nodes
    }

    /// Whether another node that serves SQL is up and has a usable disk. A node with a full disk
    /// reports itself as not ready only if there is such a node. So if all disks are full, all
    /// nodes stay ready to serve reads.
    fn has_working_peer(&self) -> bool {
        self.member.membership().nodes().iter().any(|one| {
            one.node != self.node_id
                && one.state == NodeState::Member
                && one.role.serves_sql()
                && one.role.keeps_rows()
                && self.is_working(one.node)
        })
    }

    fn redundancy(&self, journals: &[JournalEntry]) -> Redundancy {
        let (nodes, working) = (self.member.membership().nodes(), self.working_nodes());
        let voters: Vec<&[u64]> = journals.iter().map(|one| &one.voters[..]).collect();
        Redundancy::of(&nodes, &working, &voters, &self.member.membership().settings())
    }

    /// The number of slots that no reachable node holds, and a message that names their holders.
    fn unreachable_slots(&self) -> (usize, Option<String>) {
        let (membership, heartbeats) = (self.member.membership(), self.member.heartbeats());
        let (running, down): (Vec<NodeRecord>, Vec<_>) =
            membership.nodes().into_iter().partition(|one| {
                membership.is_reachable(one.node) || heartbeats.last_response(one.node).is_some()
            });
        let missing = slots_missing_from(&running) - self.member.storage().slots().held();
        if missing.is_empty() || running.is_empty() {
            return (0, None);
        }
        let holders = down.iter().filter(|one| !(one.held_slots() & missing).is_empty());
        let holders: Vec<String> = holders.map(|one| one.node.to_string()).collect();
        let remedy = match holders.is_empty() {
            true => String::new(),
            false => format!("start their holders ({}), or else ", holders.join(", ")),
        };
        let count = missing.len();
        let message = format!(
            "The rows of {count} slots have no reachable replica, and scans fail: {remedy}restore a backup."
        );
        (count, Some(message))
    }

    fn quorum_warning(&self) -> Option<String> {
        let warning = "This node has no quorum: statements fail until it is restored.";
        self.member.quorum().is_lost().then(|| warning.to_owned())
    }

    fn lag_warning(&self) -> Option<String> {
        let seconds = self.member.lag().abnormal_time()?.as_secs();
        Some(format!("This node is {seconds} s behind its peers: its statements wait, or fail."))
    }

    /// The warnings that `/readyz` includes in a successful response.
    fn warnings(&self) -> Vec<String> {
        let redundancy = self.redundancy(&self.journal_entries());
        let services = self.processors.get().map(|all| &*all.services);
        self.disk_status()
            .warning()
            .into_iter()
            .chain(self.unreachable_slots().1)
            .chain(self.lag_warning())
            .chain(redundancy.warning())
            .chain(services.and_then(pressure::overload_warning))
            .chain(services.and_then(pressure::thread_warning))
            .chain(self.access.audit.warning())
            .collect()
    }

    /// The messages about replication slots and about this node's sessions.
    fn client_messages(&self) -> Vec<String> {
        let Some(services) = self.processors.get().map(|all| &all.services) else {
            return self.slots.warnings(Duration::MAX);
        };
        let retained = pressure::reported_age(services.config.version_retention);
        let mut messages = self.slots.warnings(retained);
        messages.extend(pressure::snapshot_warning(services));
        messages.extend(self.peer_snapshot_warning(retained));
        messages.extend(pressure::overload_warning(services));
        messages.extend(pressure::thread_warning(services));
        messages
    }

    /// Names the other node whose snapshot holds back garbage collection on this one.
    fn peer_snapshot_warning(&self, retained: Duration) -> Option<String> {
        let peers = self.member.membership().nodes().into_iter().map(|record| record.node);
        let snapshots = peers.filter(|node| *node != self.node_id).filter_map(|node| {
            Some((self.member.heartbeats().last_response(node)?.heartbeat.oldest_snapshot?, node))
        });
        let (oldest, node) = snapshots.min()?;
        let age =
            Duration::from_nanos(self.member.storage().watermark().0.saturating_sub(oldest.0));
        (age >= retained).then(|| {
            let seconds = age.as_secs();
            format!(
                "A snapshot on node {node} holds back garbage collection: it is {seconds} s old."
            )
        })
    }

    fn journal_entries(&self) -> Vec<JournalEntry> {
        let entry = |journal: u32| {
            let (journals, id) = (self.member.journals(), protocol::JournalId(journal));
            let mut status = journals.status(id).ok()?;
            if let Some((term, leader)) = journals.announced_leader(id)
                && term > status.term
            {
                (status.term, status.leader) = (term, Some(leader));
            }
            let members = |votes: bool| {
                let matching = status.members.iter().filter(move |member| member.is_voter == votes);
                matching.map(|member| member.node).collect()
            };
            let lag = status.members.iter().filter_map(|member| {
                let lacks = member.lag.filter(|lacks| *lacks > 0)?;
                Some((member.node, lacks))
            });
            Some(JournalEntry {
                journal,
                leader: status.leader,
                term: status.term,
                voters: members(true),
                learners: members(false),
                is_changing: status.is_changing || status.is_joint,
                lag: lag.collect(),
            })
        };
        (0..self.adjudicators).filter_map(entry).collect()
    }

    fn node_entries(&self, journals: &[JournalEntry]) -> Vec<NodeEntry> {
        let entries = self.member.membership().nodes().into_iter().map(|record| {
            let led = journals.iter().filter(|one| one.leader == Some(u64::from(record.node)));
            let leads = led.map(|one| one.journal).collect();
            let response = self.member.heartbeats().last_response(record.node);
            NodeEntry {
                share: record.held_slots().to_string(),
                slots: record.held_slots().len(),
                slots_to_copy: (record.wanted_slots() - record.held_slots()).len(),
                slots_to_drop: (record.kept_slots() - record.assigned_slots()).len(),
                disk: self.disk_of(record.node),
                round_trip_ms: response.map(|response| response.round_trip.as_secs_f64() * 1e3),
                clock_bound_ms: response
                    .map(|response| response.heartbeat.clock_error.as_secs_f64() * 1e3),
                clock_offset_ms: response
                    .and(self.member.clock_status(record.node))
                    .map(|clock| clock.offset_ms),
                node_id: record.node,
                state: self.member.membership().reachability(record.node).to_owned(),
                node_addr: record.node_addr,
                sql_addr: record.sql_addr,
                http_addr: record.http_addr,
                locality: record.locality.to_string(),
                role: record.role,
                lifecycle: record.state,
                version: record.version,
                leads,
                tags: record.tags,
                not_working: self
                    .member
                    .heartbeats()
                    .not_working(record.node)
                    .map(|why| why.to_string()),
                problem: self.member.membership().connection_error(record.node),
                relayed_through: self.member.membership().relay_to(record.node),
            }
        });
        entries.collect()
    }

    pub fn document(&self) -> StatusDocument {
        let condition = self.condition();
        let (mut messages, journals) = (self.loss_messages(), self.journal_entries());
        let leaderless = journals.iter().filter(|journal| journal.leader.is_none()).count();
        if leaderless > 0 {
            messages.push(format!(
                "{leaderless} journals have no leader: a majority of their voters must be running."
            ));
        }
        // The last move can end while the document is built, after the nodes' slots have been read.
        let was_rebalancing = self.member.placer().is_rebalancing();
        let nodes = self.node_entries(&journals);
        messages.extend(self.quorum_warning().or_else(|| self.lag_warning()));
        messages.extend(nodes.iter().filter_map(|one| {
            let (node, relay) = (one.node_id, one.relayed_through?);
            Some(format!("The link to node {node} is cut; node {relay} relays."))
        }));
        let voters: Vec<&[u64]> = journals.iter().map(|one| &one.voters[..]).collect();
        let (unreachable_slots, message) = self.unreachable_slots();
        messages.extend(message.into_iter().chain(self.access.certificate_warnings()));
        let protection_warnings = protections::warnings(self);
        messages.extend(protection_warnings.iter().map(|warning| warning.message.clone()));
        messages
            .extend(nodes.iter().filter_map(|one| self.member.clock_status(one.node_id)?.warning));
        messages.extend(self.damage_messages());
        let mut disk = self.disk_status();
        if condition == "full" && !disk.health.is_unusable() {
            disk.health = DiskHealth::Full;
        }
        messages.extend(disk.warning());
        let peers = nodes.iter().filter(|one| one.node_id != self.node_id);
        messages.extend(peers.filter_map(peer_disk_warning).chain(slow_node_warnings(self)));
        let redundancy = self.redundancy(&journals);
        messages.extend(redundancy.warning());
        messages.extend(nodes.iter().filter_map(|one| stop_notice(self, one.node_id)));
        let backup = self.backup.status();
        if matches!(backup.state, Health::Lagging | Health::Failing) {
            messages.push(format!("Backup is {}: see quorate backup status.", backup.state.name()));
        }
        messages.extend(backup.warnings.iter().map(|warning| format!("Backup: {warning}.")));
        let replication = self.replication.status();
        messages.extend(replication.warnings());
        messages.extend(self.client_messages());
        let processors = self.processors.get().map_or_else(Vec::new, |all| all.entries());
        let (installed, message) = self.installed.status(&processors);
        messages.extend(message);
        let placement_waits = self.member.placer().waits();
        messages.extend_from_slice(&placement_waits);
        // `/readyz` ignores missing rows: no other node could serve them, and the other rows are readable.
        let serving = if unreachable_slots > 0 { MISSING_ROWS } else { "ready" };
        let serving = if condition == CORRUPT { CORRUPT } else { serving };
        let membership = self.member.membership().snapshot();
        let settings = membership.settings.clone();
        StatusDocument {
            state: self.not_ready().unwrap_or_else(|| serving.to_owned()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            installed,
            cluster_version: self.member.versions().status(),
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
            pid: std::process::id(),
            uptime_seconds: self.started.elapsed().as_secs(),
            adjudicators: self.adjudicators,
            secure: self.secure,
            sql_addr: self.sql_addr.clone(),
            reader_addr: self.reader_addr.clone(),
            http_addr: self.http_addr.clone(),
            data_dir: self.data_dir.clone(),
            sessions: self.sessions.len(),
            processors,
            scrub: self.scrub_status(),
            storage: StorageStatus {
                condition,
                size_bytes: self.disk.storage_bytes(),
                watermark: self.member.storage().watermark().0,
            },
            disk,
            backup,
            replication,
            redundancy,
            fault_tolerance: FaultTolerance::of(&self.working_nodes(), &voters),
            placement: settings.placement,
            divide: settings.division.mode,
            division_reasons: settings.division.reasons.describe(),
            copies: settings.copies(),
            lost_commits_on: settings.lost_commits_on.iter().copied().collect(),
            settings,
            unreachable_slots,
            sole_slots: sole_slots(&membership, self.node_id, |node| self.is_working(node)).len(),
            quorum_gaps: self.quorum_gaps.all(),
            is_rebalancing: was_rebalancing || self.member.placer().is_rebalancing(),
            placement_waits,
            nodes,
            journals,
            protection_warnings,
            messages,
        }
    }
}

/// Explains why a node that looks healthy does not count. Silent nodes and disks have their own messages.
fn stop_notice(status: &NodeStatus, node: u32) -> Option<String> {
    let reason = status.member.heartbeats().not_working(node)?;
    matches!(reason, NotWorking::Stopping | NotWorking::ClearedToStop)
        .then(|| format!("Node {node} {reason}."))
}

fn slow_node_warnings(status: &NodeStatus) -> impl Iterator<Item = String> {
    status.member.heartbeats().slow_nodes().into_iter().map(|node| {
        format!("Node {node} is slow to answer its peers, and leads only if no other node can.")
    })
}

fn peer_disk_warning(peer: &NodeEntry) -> Option<String> {
    let (node, health) = (peer.node_id, peer.disk?);
    match health {
        DiskHealth::Healthy => None,
        DiskHealth::LowSpace => Some(format!("Disk space is low on node {node}.")),
        DiskHealth::Full | DiskHealth::Stalled | DiskHealth::Slow => {
            Some(format!("The disk of node {node} is {}.", health.name()))
        }
    }
}

pub fn router(status: Arc<NodeStatus>) -> Router {
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_text))
        .route(STATUS_PATH, get(status_document))
        .route(replication::inventory::PATH, get(inventory::show))
        .with_state(status)
}

/// The HTTP routes of a node that is replacing its storage with a new copy. They report the node as
/// alive, but not ready.
pub fn resync_router() -> Router {
    Router::new().route("/healthz", get(healthz)).fallback(|| async { not_ready("resyncing") })
}

fn not_ready(reason: &str) -> Response {
    let body = serde_json::json!({ "ready": false, "reason": reason });
    (StatusCode::SERVICE_UNAVAILABLE, axum::Json(body)).into_response()
}

pub fn install_metrics() -> Result<PrometheusHandle, Exit> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), BUCKETS)
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(|error| Exit::failure(format!("metrics: {error}")))?;
    crate::metric_list::describe();
    let upkeep = handle.clone();
    runtime::spawn(async move {
        loop {
            tokio::time::sleep(METRICS_UPKEEP).await;
            upkeep.run_upkeep();
        }
    });
    Ok(handle)
}

async fn healthz() -> &'static str {
    "ok\n"
}

async fn readyz(State(status): State<Arc<NodeStatus>>) -> Response {
    match status.not_ready() {
        None => {
            let warnings = status.warnings().into_iter().map(|text| format!("warning: {text}\n"));
            format!("ready\n{}", warnings.collect::<String>()).into_response()
        }
        Some(reason) => {
            let mut body = serde_json::json!({ "ready": false, "reason": reason });
            let waits = status.member.placer().waits();
            if status.phase() == Phase::Starting && !waits.is_empty() {
                body["placement_waits"] = waits.into();
            }
            if let Some(lag) = status.member.lag().abnormal_time() {
                body["lag_seconds"] = lag.as_secs().into();
            }
            (StatusCode::SERVICE_UNAVAILABLE, axum::Json(body)).into_response()
        }
    }
}

async fn status_document(State(status): State<Arc<NodeStatus>>) -> Response {
    axum::Json(status.document()).into_response()
}

async fn metrics_text(State(status): State<Arc<NodeStatus>>) -> Response {
    let head = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (head, render_metrics(&status)).into_response()
}

/// Updates the gauges, and returns all metrics in the format of Prometheus.
pub fn render_metrics(status: &NodeStatus) -> String {
    status.process.collect();
    query_processor::process::count_allocations();
    metrics::gauge!("quorate_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    let document = status.document();
    health_metrics::update(status, &document);
    let reachable = document.nodes.iter().filter(|node| node.state != "unreachable").count();
    let led = document.journals.iter().filter(|one| one.leader == Some(status.node_id.into()));
    let leaderless = document.journals.iter().filter(|one| one.leader.is_none());
    metrics::gauge!("quorate_cluster_nodes").set(document.nodes.len() as f64);
    metrics::gauge!("quorate_cluster_nodes_reachable").set(reachable as f64);
    let relayed = document.nodes.iter().filter(|node| node.relayed_through.is_some());
    metrics::gauge!("quorate_cluster_nodes_relayed").set(relayed.count() as f64);
    metrics::gauge!("quorate_cluster_quorum").set(f64::from(!status.member.quorum().is_lost()));
    metrics::gauge!("quorate_journals_led").set(led.count() as f64);
    metrics::gauge!("quorate_journals_leaderless").set(leaderless.count() as f64);
    metrics::gauge!("quorate_storage_size_bytes").set(document.storage.size_bytes as f64);
    let is_corrupt = document.storage.condition == CORRUPT;
    metrics::gauge!("quorate_storage_corrupt").set(f64::from(is_corrupt));
    let lag =
        status.member.clock().now().latest.0.saturating_sub(status.member.storage().watermark().0);
    metrics::gauge!("quorate_storage_watermark_lag_seconds").set(lag as f64 / 1e9);
    status.replication.record_metrics();
    status.prometheus.run_upkeep();
    status.prometheus.render()
}
