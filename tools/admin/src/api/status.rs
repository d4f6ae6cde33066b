//! The status document, which `quorate status --json` prints.

mod disk;
mod redundancy;

use archive::service as backup;
use membership::health::disk::DiskHealth;
use membership::health::fault_tolerance::FaultTolerance;
use membership::health::outages::Gap;
use membership::member::cluster_version::VersionStatus;
use membership::{ClusterSettings, Divide, NodeState, PlacementMode, Role};
use serde::{Deserialize, Serialize};

pub use self::disk::DiskStatus;
pub use self::redundancy::Redundancy;

/// The string with which the status document reports that storage has read a corrupt block. It
/// appears both as the node's state and as the condition of its storage.
pub const CORRUPT: &str = "corrupt";

/// The state of a node that is in service while some slots have no reachable copy.
pub const MISSING_ROWS: &str = "missing rows";

/// The response of `/api/v1/status`. Fields may be added, but never changed or removed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatusDocument {
    pub state: String,
    pub version: String,
    #[serde(default)]
    pub installed: InstalledBinary,
    #[serde(default)]
    pub cluster_version: VersionStatus,
    pub cluster_id: String,
    pub node_id: u32,
    pub pid: u32,
    pub uptime_seconds: u64,
    pub adjudicators: u32,
    pub secure: bool,
    pub sql_addr: String,
    /// The address for read-only clients, from `--reader-addr`.
    #[serde(default)]
    pub reader_addr: Option<String>,
    pub http_addr: String,
    pub data_dir: String,
    pub sessions: usize,
    #[serde(default)]
    pub processors: Vec<ProcessorEntry>,
    pub storage: StorageStatus,
    #[serde(default)]
    pub scrub: ScrubStatus,
    #[serde(default)]
    pub disk: DiskStatus,
    #[serde(default)]
    pub backup: backup::Status,
    #[serde(default)]
    pub replication: replication::Status,
    pub fault_tolerance: FaultTolerance,
    #[serde(default)]
    pub redundancy: Redundancy,
    pub settings: ClusterSettings,
    /// Who decides which node stores which rows.
    #[serde(default)]
    pub placement: PlacementMode,
    /// When automatic placement divides the rows and votes.
    #[serde(default)]
    pub divide: Divide,
    /// Why `auto` has divided them, in one sentence for each reason.
    #[serde(default)]
    pub division_reasons: Vec<String>,
    /// The least number of copies that automatic placement keeps of each slot.
    #[serde(default)]
    pub copies: usize,
    /// The number of slots that no reachable node holds.
    #[serde(default)]
    pub unreachable_slots: usize,
    /// Whether slots have yet to move between nodes.
    #[serde(default)]
    pub is_rebalancing: bool,
    /// What keeps slots from moving, in one sentence for each cause. They are also in `messages`.
    #[serde(default)]
    pub placement_waits: Vec<String>,
    /// The number of this node's slots that no other working node holds. Zero until the placer has
    /// divided the rows.
    #[serde(default)]
    pub sole_slots: usize,
    /// This node's view of the membership table.
    pub nodes: Vec<NodeEntry>,
    pub journals: Vec<JournalEntry>,
    /// The protections of this node that are not in force. Their messages are also in `messages`.
    #[serde(default)]
    pub protection_warnings: Vec<ProtectionWarning>,
    /// The nodes that have commits which the cluster has lost, until `quorate cluster clear-lost-commits`.
    #[serde(default)]
    pub lost_commits_on: Vec<u32>,
    /// The latest times at which this node had no quorum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quorum_gaps: Vec<Gap>,
    pub messages: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProtectionWarning {
    pub protection: String,
    /// What is wrong, and how to mend it.
    pub message: String,
}

/// One node of the membership table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeEntry {
    pub node_id: u32,
    /// `ready` for the reporting node. For any other node, `reachable` or `unreachable`, depending
    /// on the last connection attempt.
    pub state: String,
    pub node_addr: String,
    pub sql_addr: String,
    pub http_addr: String,
    pub locality: String,
    pub role: Role,
    #[serde(rename = "standing")]
    pub lifecycle: NodeState,
    pub version: String,
    /// The journals that the node leads.
    pub leads: Vec<u32>,
    #[serde(default)]
    pub tags: Vec<String>,
    /// Why the node does not count as [working](membership::health::working), such as `is stopping`.
    #[serde(default)]
    pub not_working: Option<String>,
    /// The connection error, if the node is unreachable.
    pub problem: Option<String>,
    /// If the direct link to this node is down, the id of the node that relays traffic to it.
    pub relayed_through: Option<u64>,
    /// The rows that the node holds: `all`, `none`, `K/N` or `N slots`.
    #[serde(default)]
    pub share: String,
    /// The number of slots that the node holds.
    #[serde(default)]
    pub slots: usize,
    /// The slots that the node has yet to copy from other nodes.
    #[serde(default)]
    pub slots_to_copy: usize,
    /// The slots that the node keeps only until other nodes have copied them.
    #[serde(default)]
    pub slots_to_drop: usize,
    /// The health of the node's disk. `None` while the node does not answer heartbeats.
    #[serde(default)]
    pub disk: Option<DiskHealth>,
    /// The round-trip time to the node. This field and the two clock fields are `None` while the
    /// node does not answer heartbeats.
    pub round_trip_ms: Option<f64>,
    /// The maximum error of the node's clock relative to cluster time, as the node itself reports
    /// it.
    pub clock_bound_ms: Option<f64>,
    /// How far the node's clock is ahead of the reporting node's.
    pub clock_offset_ms: Option<f64>,
}

/// One journal as this node sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JournalEntry {
    pub journal: u32,
    pub leader: Option<u64>,
    pub term: u64,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// Whether a membership change is in progress. Until the change commits, a quorum may also need
    /// the voters of the previous membership.
    pub is_changing: bool,
    /// Each lagging member and its lag in entries. Known only on the leader.
    #[serde(rename = "lacks")]
    pub lag: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StorageStatus {
    pub condition: String,
    pub size_bytes: u64,
    /// The storage's watermark, in nanoseconds since the Unix epoch.
    pub watermark: u64,
}

/// The last complete passes since the node started. Times are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ScrubStatus {
    pub files_verified_at: Option<u64>,
    pub replicas_compared_at: Option<u64>,
    pub differing_keys: u64,
    /// Whether a file has a bad block that is not repaired yet.
    pub is_repairing: bool,
}

impl std::fmt::Display for ScrubStatus {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let when = |done: &str, at: Option<u64>| match at {
            Some(nanos) => format!("{done} {} s ago", now.saturating_sub(nanos / 1_000_000_000)),
            None => format!("not {done} yet"),
        };
        let files = when("verified", self.files_verified_at);
        let replicas = when("compared", self.replicas_compared_at);
        let repair = if self.is_repairing { ", repairing a bad block" } else { "" };
        write!(formatter, "files {files}, replicas {replicas}{repair}")
    }
}

/// The file of `--qp-binary`, or else the one from which the node was started, as it is now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InstalledBinary {
    pub path: String,
    /// `None` if the file is missing or cannot be run.
    pub version: Option<String>,
    /// Whether it is another build than the node's own, even one of the same version.
    pub restart_needed: bool,
    /// Why the node does not use it.
    pub problem: Option<String>,
}

/// One query processor in the status document.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessorEntry {
    pub pid: u32,
    pub version: String,
    /// Whether it runs the same build as the installed binary.
    #[serde(default)]
    pub runs_installed: bool,
    /// `serving` or `draining`.
    pub state: String,
    pub sessions: usize,
    pub age_seconds: u64,
}
