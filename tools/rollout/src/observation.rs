//! The data that the rollout agent reports about a node. The agent is a helper that runs on each
//! node's host.
//!
//! [`Status`] is the part of a node's status document that a rollout needs. It must also parse the
//! document of the previous release.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// An executable file. Two binaries count as the same if their hashes are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binary {
    pub path: PathBuf,
    pub sha256: String,
    /// The file's device, inode, size and modification time. While they are unchanged, the file is
    /// not hashed again.
    pub fingerprint: String,
}

impl std::fmt::Display for Binary {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} (sha256 {:.12})", self.path.display(), self.sha256)
    }
}

/// The version of a binary, and the cluster versions and data formats that it supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub version: String,
    pub oldest_cluster_version: u32,
    pub latest_cluster_version: u32,
    pub newest_format: u32,
}

impl Release {
    /// Returns why this release cannot run the node that `identity` describes, or `None` if it can.
    pub fn incompatibility(&self, identity: &Identity) -> Option<String> {
        let (oldest, latest) = (self.oldest_cluster_version, self.latest_cluster_version);
        let (active, format) = (identity.cluster_version, identity.format);
        if !(oldest..=latest).contains(&active) {
            return Some(format!(
                "the binary supports cluster versions {oldest} to {latest}, but the cluster is at {active}"
            ));
        }
        let newest = self.newest_format;
        (format > newest).then(|| {
            format!(
                "the binary reads data formats up to {newest}, but the node has format {format}"
            )
        })
    }
}

/// A node's identity. It comes from `quorate.json`, so it is known while the node is down.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Identity {
    pub cluster_id: String,
    pub node_id: u32,
    pub format: u32,
    pub cluster_version: u32,
}

/// Identifies a process. It includes the start time, because the operating system reuses process
/// ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: u32,
    pub start_ticks: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Process {
    pub id: ProcessId,
    pub binary: Binary,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Observation {
    pub identity: Identity,
    pub process: Option<Process>,
    /// The last lines of the node's log. Set only if the rollout agent started the node's process,
    /// and that process has exited.
    pub exit: Option<String>,
    /// The status that the node reports. `None` while the node does not answer.
    pub status: Option<Status>,
    /// Session panics and query processor crashes since the process started.
    pub crashes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    pub state: String,
    pub version: String,
    pub cluster_id: String,
    pub node_id: u32,
    pub sql_addr: String,
    pub sessions: u64,
    pub storage: Storage,
    pub fault_tolerance: FaultTolerance,
    pub nodes: Vec<Member>,
    pub journals: Vec<Journal>,
    pub cluster_version: ClusterVersion,
    pub replication: Option<Replication>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Storage {
    pub condition: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FaultTolerance {
    #[serde(rename = "max_node_failures_without_losing_availability")]
    pub spare_nodes: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    pub node_id: u32,
    pub state: String,
    pub sql_addr: String,
    #[serde(rename = "standing")]
    pub lifecycle: String,
    #[serde(default)]
    pub tags: Vec<String>,
    /// Why the reporting node does not count this one as working.
    pub not_working: Option<String>,
}

impl Member {
    pub fn works(&self) -> bool {
        self.state != "unreachable" && self.not_working.is_none()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    pub leader: Option<u32>,
    /// How many entries each member lags behind. Only the journal's leader reports this.
    #[serde(rename = "lacks")]
    pub lag: Vec<(u32, u64)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterVersion {
    pub active: u32,
    pub supported: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replication {
    pub role: topology::ClusterRole,
    pub lag_seconds: Option<f64>,
    pub error: Option<String>,
}

impl Status {
    pub fn is_drained(&self) -> bool {
        self.nodes.iter().any(|one| one.node_id == self.node_id && one.lifecycle == "drained")
    }

    /// Whether this node can be drained. That requires another node that serves SQL.
    pub fn can_drain(&self) -> bool {
        let serves = |one: &Member| one.lifecycle == "member" && !one.sql_addr.is_empty();
        self.nodes.iter().any(|one| one.node_id != self.node_id && serves(one))
    }

    /// Whether the node has no sessions and leads no journal.
    pub fn is_idle(&self) -> bool {
        self.sessions == 0 && self.journals.iter().all(|one| one.leader != Some(self.node_id))
    }

    /// Whether the node takes part in the cluster, even if it is drained.
    pub fn is_up(&self) -> bool {
        self.state == "ready" || self.state == "drained"
    }
}

impl Observation {
    pub fn runs(&self, binary: &Binary) -> bool {
        self.process.as_ref().is_some_and(|process| process.binary.sha256 == binary.sha256)
    }

    pub fn is_up(&self) -> bool {
        self.status.as_ref().is_some_and(Status::is_up)
    }

    pub fn is_drained(&self) -> bool {
        self.status.as_ref().is_some_and(Status::is_drained)
    }
}

/// The state of a cluster's nodes, as observed in one round of polling.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The observed state of each node, in the order in which the policy file lists the nodes. An
    /// error means that the rollout agent on the node's host failed.
    pub nodes: Vec<Result<Observation, String>>,
    /// Why the policy's health check command failed, or `None` if it did not fail.
    pub check_failure: Option<String>,
}

impl ClusterView {
    pub fn observed(&self) -> impl DoubleEndedIterator<Item = &Observation> {
        self.nodes.iter().flatten()
    }

    pub fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.observed().filter_map(|node| node.status.as_ref())
    }

    pub fn position(&self, node: u32) -> Option<usize> {
        self.nodes.iter().position(|one| one.as_ref().is_ok_and(|one| one.identity.node_id == node))
    }

    pub fn node(&self, node: u32) -> Option<&Observation> {
        self.nodes[self.position(node)?].as_ref().ok()
    }
}
