//! A node's durable identity: its cluster, id, role and data format. Stored as JSON in the data
//! directory.

use std::collections::BTreeSet;

use protocol::ClusterVersion;
use protocol::key::ShardMap;
use protocol::storage_shard::StorageShard;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Role;

/// The lowest format number of a data directory, and the format that a join request names. A
/// directory gets this number plus its cluster version.
pub const FORMAT: u32 = 3;
pub const NEWEST_FORMAT: u32 = FORMAT + ClusterVersion::LATEST.0;

/// The contents of `quorate.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub product: String,
    pub format: u32,
    pub cluster_id: Uuid,
    pub node_id: u32,
    /// The number of adjudicator shards, each with its journal. The additional shard of each region
    /// in `home_regions` is not counted.
    pub adjudicators: u32,
    /// The names of the home regions. A home region has a shard of its own, whose leader is placed
    /// in that region. These shards are not counted in `adjudicators`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub home_regions: Vec<String>,
    /// Whether the cluster uses TLS and passwords.
    pub secure: bool,
    /// How far this node has got in joining its cluster. `None` on the node that initialized the
    /// cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<JoinProgress>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: Role,
    #[serde(default, skip_serializing_if = "is_default")]
    pub share: StorageShard,
    /// The node was removed from its cluster and must never serve again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gone: bool,
    /// The active cluster version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster_version: ClusterVersion,
    /// Whether an operator has turned off the automatic finalization of a new cluster version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hold_version: bool,
    /// If this cluster was created as a standby, the id of the global database (a primary and its
    /// standbys) that it was meant to join. Set only on the cluster's first node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_of: Option<Uuid>,
    /// The nodes that a quorum recovery has declared lost. They count as decommissioned even before
    /// their removal has been committed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost_nodes: BTreeSet<u32>,
    /// Whether the node has joined or resynced, and may still lack some of its slots. It is not ready
    /// until it has gained them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub may_lack_slots: bool,
    /// Whether the directory has reached [`ClusterVersion::OLDEST`] by itself, without a finalization.
    /// Other members may then still be below that version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub may_have_older_peers: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The progress of a joining node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]

pub enum JoinProgress {
    /// The cluster has assigned the node an id, but the node may not have finished copying its
    /// initial rows.
    #[serde(rename = "halfway")]
    Admitted,
    #[serde(rename = "wholly")]
    Complete,
}

/// The settings that are fixed when a cluster is initialized.
#[derive(Clone, Debug, Default)]
pub struct ClusterConfig {
    /// The number of adjudicator shards. Defaults to 4.
    pub adjudicators: Option<u32>,
    pub home_regions: Vec<String>,
    pub secure: bool,
}

impl Identity {
    /// The identity of the first node of a new cluster.
    pub fn new_cluster(config: &ClusterConfig) -> Identity {
        Identity::at_version(config, ClusterVersion::LATEST)
    }

    /// The identity of the first node of a new cluster that starts at the cluster version
    /// `version`.
    pub fn at_version(config: &ClusterConfig, version: ClusterVersion) -> Identity {
        Identity {
            product: "quorate".to_owned(),
            format: FORMAT + version.0,
            cluster_id: Uuid::new_v4(),
            node_id: 1,
            adjudicators: config.adjudicators.unwrap_or(4),
            home_regions: config.home_regions.clone(),
            secure: config.secure,
            joined: None,
            role: Role::Full,
            share: StorageShard::ALL,
            gone: false,
            cluster_version: version,
            hold_version: false,
            standby_of: None,
            lost_nodes: BTreeSet::new(),
            may_lack_slots: false,
            may_have_older_peers: false,
        }
    }

    /// The cluster version that this node has prepared for, as encoded in `format`. A binary must
    /// support this version to open the data directory.
    pub fn prepared_version(&self) -> ClusterVersion {
        ClusterVersion(self.format.saturating_sub(FORMAT))
    }

    /// Prepares for the cluster version `version` by raising the data directory's format number, so
    /// that binaries that do not support that version reject the directory.
    pub fn prepare(&mut self, version: ClusterVersion) {
        if version > self.prepared_version() {
            self.format = FORMAT + version.0;
        }
    }

    pub fn activate(&mut self, version: ClusterVersion) {
        self.prepare(version);
        self.cluster_version = self.cluster_version.max(version);
        self.hold_version = false;
        self.may_have_older_peers &= version <= ClusterVersion::OLDEST;
    }

    pub fn shards(&self) -> ShardMap {
        ShardMap::new(self.adjudicators).with_homes(self.home_regions.len() as u32)
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data")
    }
}
