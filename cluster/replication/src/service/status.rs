//! Builds a node's view of the primary and its standby clusters: the topology document and the
//! replication status. Both are available without a quorum.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use archive::stream::StreamPosition;
use protocol::storage::ReadStorage;
use protocol::{ClusterVersion, Timestamp};
use serde::{Deserialize, Serialize};
use topology::{ClusterRole, Topology};

use super::Replication;
use crate::error::Error;
use crate::peers::Summary;
use crate::state::State;
use crate::store::Record;
use crate::timeline::TimelineId;

/// The `replication` field of the status document.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub global_id: String,
    pub epoch: u64,
    pub role: ClusterRole,
    pub primary: Option<String>,
    /// This cluster's lag, if it is a standby.
    pub lag_seconds: Option<f64>,
    pub rpo_limit_seconds: Option<f64>,
    pub commits_paused: bool,
    /// Whether the data directory was copied from another cluster and the operator has not resolved
    /// this yet. The operator either makes the copy independent, or confirms that the original
    /// cluster was moved here.
    pub is_copy: bool,
    /// The error that keeps this standby from following the primary, if any.
    pub error: Option<String>,
    /// The number of transactions that this cluster lost in its last failover. They were exported
    /// to `lost_transactions_file` on the node `lost_transactions_node`.
    pub lost_transactions: Option<u64>,
    pub lost_transactions_file: Option<PathBuf>,
    pub lost_transactions_node: Option<u32>,
    /// All clusters except the primary.
    pub standbys: Vec<StandbyStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StandbyStatus {
    pub cluster_id: String,
    pub role: ClusterRole,
    pub connected: bool,
    pub lag_seconds: Option<f64>,
}

impl Status {
    /// Warnings about replication, as sentences for the `messages` of the status document.
    pub fn warnings(&self) -> Vec<String> {
        let silent = self.standbys.iter().filter(|standby| !standby.connected);
        let paused = "Commits are paused: all standbys lag by more than the RPO limit.";
        let error = self.error.iter().map(|error| format!("Replication is interrupted: {error}."));
        error
            .chain(self.is_copy.then(|| super::COPY_ADVICE.to_owned()))
            .chain(self.commits_paused.then(|| paused.to_owned()))
            .chain(
                silent.map(|standby| format!("Standby {} is not connected.", standby.cluster_id)),
            )
            .collect()
    }
}

/// One line, such as `standby in epoch 2, lag 0.051 s`.
impl std::fmt::Display for Status {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} in epoch {}", self.role.name(), self.epoch)?;
        self.lag_seconds.map_or(Ok(()), |lag| write!(formatter, ", lag {lag:.3} s"))
    }
}

impl Replication {
    /// The timestamp up to which this standby has applied all commits. Only progress on the
    /// timeline of the standby's stored checkpoint counts.
    pub(super) fn complete(&self, state: &State) -> Option<Timestamp> {
        let stored = state.checkpoint()?;
        let progress = self
            .memory
            .lock()
            .progress
            .filter(|(progress, _)| progress.timeline == stored.timeline);
        Some(
            progress
                .map_or(Timestamp::ZERO, |(progress, _)| progress.complete)
                .max(stored.position.watermark),
        )
    }

    /// Builds the status summary that this cluster sends to another cluster. `known` is the latest
    /// timeline that the other cluster is known to have reached.
    pub(super) fn summary(&self, record: &Record, known: TimelineId) -> Summary {
        let complete = self.complete(&record.state);
        Summary {
            announcement: record.state.announce(known),
            nodes: self.own_nodes(),
            complete,
            lag_seconds: complete
                .filter(|_| !record.state.has_diverged())
                .map(|at| Duration::from_nanos(self.now().nanos_since(at)).as_secs_f64()),
            active_version: self.active_version(),
            supported_version: ClusterVersion::LATEST,
        }
    }

    fn shown_record(&self) -> Arc<Record> {
        self.record().unwrap_or_else(|| Arc::new(self.lone_record(StreamPosition::default())))
    }

    pub fn topology(&self) -> Topology {
        self.topology_of(&self.shown_record())
    }

    /// The topology for `sys.topology`. Drivers ask it before a read whether this cluster is still
    /// the primary. The cached record can be a tick old, and by then the next primary can have
    /// commits. So the end of that role is read from storage.
    pub fn topology_for_sql(&self) -> Topology {
        let storage = &*self.store.source.storage;
        if !self.is_read_only()
            && let Ok(Some(stored)) = crate::store::read(storage, storage.watermark())
            && !stored.state.is_writable()
        {
            return self.topology_of(&self.own_view(stored));
        }
        self.topology()
    }

    fn topology_of(&self, record: &Record) -> Topology {
        let own = self.summary(record, record.state.timeline());
        let (latest, clusters) = self.memory.lock().peers.clusters(record, &own, self.uptime());
        Topology {
            global_id: record.directory.global_id.to_string(),
            epoch: latest.epoch,
            cluster_id: self.cluster_id().to_string(),
            node_id: self.config.identity.node_id,
            clusters,
            restored_from: self.config.restored_from.map(|cluster| cluster.to_string()),
            is_reader: self.config.identity.role == membership::Role::Reader,
            accepts_unknown_clients: true,
        }
    }

    pub fn status(&self) -> Status {
        let (record, topology) = (self.shown_record(), self.topology());
        let primary = Some(record.state.timeline().primary)
            .filter(|id| !id.is_nil())
            .map(|id| id.to_string());
        let standbys =
            topology.clusters.iter().filter(|cluster| Some(&cluster.id) != primary.as_ref());
        let standbys = standbys.map(|cluster| StandbyStatus {
            cluster_id: cluster.id.clone(),
            role: cluster.role,
            connected: cluster.connected,
            lag_seconds: cluster.lag_seconds,
        });
        let error = match record.is_removed() {
            true => Some(Error::Removed),
            // Hide the `Removed` error until this cluster's removal from its global database is
            // durable. A removed cluster that fails over starts a separate global database, with a
            // new global id. An operator who sees the removal in the status must be able to rely on
            // that.
            false => self.memory.lock().error.clone().filter(|error| *error != Error::Removed),
        };
        let error = error.filter(|_| !record.state.is_writable());
        let export = record.state.export();
        Status {
            standbys: standbys.collect(),
            global_id: topology.global_id.clone(),
            epoch: record.state.timeline().epoch,
            role: record.state.role(),
            primary,
            lag_seconds: topology.own_cluster().and_then(|own| own.lag_seconds),
            rpo_limit_seconds: record.directory.rpo_limit().map(|limit| limit.as_secs_f64()),
            commits_paused: self.is_paused(),
            is_copy: self.config.is_copy || self.has_inherited_record(),
            error: error.map(|error| error.to_string()),
            lost_transactions: export.map(|export| export.transactions),
            lost_transactions_file: export.map(|export| export.file.clone()),
            lost_transactions_node: export.map(|export| export.node),
        }
    }
}
