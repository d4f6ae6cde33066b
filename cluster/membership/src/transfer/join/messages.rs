//! The join request and its response.
//!
//! Fields marked `serde(skip)` are still sent. They are appended after the serialized message, in
//! the order of their declaration.

use bytes::Bytes;
use protocol::ClusterVersion;
use protocol::storage_shard::StorageShard;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::wire::{decode, encode};
use crate::{Locality, NodeRecord, NodeState, Role};

/// How a node describes itself when it joins or restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    pub format: u32,
    pub version: String,
    pub secure: bool,
    /// The node id from the joining node's certificate, or the id that it was assigned in an
    /// earlier attempt to join.
    pub node: Option<u32>,
    pub node_addr: String,
    pub sql_addr: String,
    pub http_addr: String,
    pub locality: Locality,
    #[serde(skip)]
    pub role: Role,
    #[serde(skip)]
    pub tags: Vec<String>,
    #[serde(skip)]
    pub share: StorageShard,
    /// The newest cluster version that the joining node's binary supports.
    #[serde(skip)]
    pub supported: ClusterVersion,
}

impl JoinRequest {
    pub(super) fn encode(&self) -> Bytes {
        encode(&(self, self.role, &self.tags, self.share, self.supported))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<JoinRequest, String> {
        let (request, role, tags, share, supported) = decode(bytes)?;
        Ok(JoinRequest { role, tags, share, supported, ..request })
    }

    /// The node's row in the membership table.
    pub fn record(&self, node: u32) -> NodeRecord {
        NodeRecord {
            node,
            node_addr: self.node_addr.clone(),
            sql_addr: self.sql_addr.clone(),
            http_addr: self.http_addr.clone(),
            locality: self.locality.clone(),
            version: self.version.clone(),
            role: self.role,
            state: NodeState::Joining,
            tags: self.tags.clone(),
            share: self.share,
            ..NodeRecord::default()
        }
    }
}

/// The cluster's description, sent to an admitted node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinResponse {
    pub cluster_id: Uuid,
    pub node: u32,
    pub adjudicators: u32,
    pub nodes: Vec<NodeRecord>,
    /// Not serialized here; sent in `Reply::AcceptedWithHomes`.
    #[serde(skip)]
    pub home_regions: Vec<String>,
    /// The cluster's active version, and the version that it has prepared to activate. The two
    /// differ only while an upgrade is being finalized.
    #[serde(skip)]
    pub versions: (ClusterVersion, ClusterVersion),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    Accepted(JoinResponse),
    Retry(String),
    Rejected(String),
    /// Like `Accepted`, but also carries the names of the cluster's home regions (regions that have
    /// a shard of their own). It is sent only if the cluster has any.
    AcceptedWithHomes(JoinResponse, Vec<String>),
}

impl Reply {
    /// Serializes the reply, and appends two things that its serde encoding omits: the complete
    /// membership row of each node, and the cluster versions.
    pub(super) fn encode(&self) -> Bytes {
        let (rows, versions): (Vec<Vec<u8>>, _) = match self {
            Reply::Accepted(response) | Reply::AcceptedWithHomes(response, _) => {
                (response.nodes.iter().map(NodeRecord::encode).collect(), response.versions)
            }
            Reply::Retry(_) | Reply::Rejected(_) => Default::default(),
        };
        encode(&(self, rows, versions))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Reply, String> {
        let (mut reply, rows, versions): (Reply, Vec<Vec<u8>>, _) = decode(bytes)?;
        if let Reply::Accepted(response) | Reply::AcceptedWithHomes(response, _) = &mut reply {
            response.nodes = rows.iter().filter_map(|row| NodeRecord::decode(row)).collect();
            response.versions = versions;
        }
        Ok(reply)
    }
}
