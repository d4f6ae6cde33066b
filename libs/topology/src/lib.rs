//! The topology document: one node's view of a global database, which is a primary cluster and its
//! standbys.
//!
//! Every node serves it at [`PATH`] without authentication. Fields are only ever added. A cluster
//! without standbys is a global database of one cluster.
//!
//! Views can be stale, so a client that looks for the writer asks several nodes and follows the
//! highest epoch.

use serde::{Deserialize, Serialize};

/// The HTTP path at which a node serves the topology document.
pub const PATH: &str = "/api/v1/topology";
/// The HTTP header that a `quorate endpoint` proxy sends when it polls the topology document. The
/// value has three parts, separated by spaces: the proxy's id, the latest epoch that the proxy
/// knows, and the cluster to which it routes writers (`-` for none). The epoch rises with each
/// switchover or failover.
pub const ENDPOINT_HEADER: &str = "quorate-endpoint";
/// With this HTTP header, a program reads a node's status routes under any host name. Browsers do
/// not let a web page send a header that begins with `Sec-`. The value does not matter.
pub const CLIENT_HEADER: &str = "sec-quorate-client";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topology {
    /// The id of the global database, which a primary and all its standbys share. It is the cluster
    /// id of the first primary.
    pub global_id: String,
    /// Rises with every switchover and failover. At most one cluster is primary in an epoch.
    pub epoch: u64,
    /// The cluster of the node that answered.
    pub cluster_id: String,
    /// The node that answered.
    pub node_id: u32,
    /// The answering node's own cluster, and its latest information about the others.
    pub clusters: Vec<Cluster>,
    /// If the answering node's data directory was restored or cloned from an archive, the cluster
    /// that wrote that archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// Whether the answering node has the role `reader`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reader: bool,
    /// Whether the answering node accepts the header `PROXY UNKNOWN` from any address.
    #[serde(default)]
    pub accepts_unknown_clients: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: String,
    pub role: ClusterRole,
    /// How far a standby is behind the primary. `None` for the primary, and for a standby that is
    /// still copying the primary's rows.
    pub lag_seconds: Option<f64>,
    /// Whether the answering node has had news of this cluster in the last few seconds. Always true
    /// for the answering node's own cluster.
    pub connected: bool,
    pub nodes: Vec<Node>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterRole {
    /// Accepts writes.
    #[default]
    Primary,
    /// A primary that has stopped writes for a switchover whose outcome is not yet known.
    Switching,
    /// Follows the primary, and serves consistent reads but no writes.
    Standby,
    /// A standby that is still copying rows, and serves no SQL.
    Seeding,
    /// A former primary that has learned that another cluster has replaced it. It accepts no
    /// writes, and may hold commits that the new primary lacks. A standby that was removed also has
    /// this role.
    Fenced,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: u32,
    pub region: String,
    pub zone: String,
    /// The address for SQL clients; `None` for a node that serves no SQL.
    pub sql_addr: Option<String>,
    /// The read-only SQL address, if the node has one.
    pub reader_addr: Option<String>,
    pub http_addr: String,
    pub node_addr: String,
    /// Whether the node is ready. For the node that answered, this is the result of `/readyz`.
    /// Another node counts as ready if it is reachable and not drained.
    pub ready: bool,
    /// The node's `--tags`.
    #[serde(default)]
    pub tags: Vec<String>,
}

impl ClusterRole {
    pub const ALL: [ClusterRole; 5] = [
        ClusterRole::Primary,
        ClusterRole::Switching,
        ClusterRole::Standby,
        ClusterRole::Seeding,
        ClusterRole::Fenced,
    ];

    /// The role's name as it appears in JSON.
    pub fn name(self) -> &'static str {
        match self {
            ClusterRole::Primary => "primary",
            ClusterRole::Switching => "switching",
            ClusterRole::Standby => "standby",
            ClusterRole::Seeding => "seeding",
            ClusterRole::Fenced => "fenced",
        }
    }
}

impl Topology {
    /// The cluster of the node that answered.
    pub fn own_cluster(&self) -> Option<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.id == self.cluster_id)
    }

    /// The cluster that accepts writes, according to this document.
    pub fn primary(&self) -> Option<&Cluster> {
        self.clusters.iter().find(|cluster| cluster.role == ClusterRole::Primary)
    }
}
