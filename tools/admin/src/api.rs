//! The paths and JSON bodies of a node's HTTP API, shared by the commands and the node's routes.
//!
//! A command may talk to a node of another release, so fields can be added but not changed.

pub mod backup;
pub mod login;
pub mod status;
pub mod support;

use std::collections::BTreeSet;
use std::time::Duration;

use replication::Report;
use serde::{Deserialize, Serialize};

pub const STATUS_PATH: &str = "/api/v1/status";
pub const CLUSTER_PATH: &str = "/api/v1/cluster";
pub const BACKUP_PATH: &str = "/api/v1/backup";
pub const CHECK_PATH: &str = "/api/v1/check";
pub const COMPACTION_PATH: &str = "/api/v1/compaction";
pub const RECOVERY_PATH: &str = "/api/v1/recovery";
pub const REPLICATION_PATH: &str = "/api/v1/replication";
pub const ENDPOINTS_PATH: &str = "/api/v1/endpoints";
pub const OPTIONS_PATH: &str = "/api/v1/options";
pub const SUPPORT_PATH: &str = "/api/v1/support";
pub const TRANSACTIONS_PATH: &str = "/api/v1/transactions";
/// The HTTP route from which `quorate demo` fetches a node's status and metrics for the web
/// console. A request must carry the node's secret command token. The request also names the newest
/// metrics sample that the caller already has.
pub const REPORT_PATH: &str = "/console/report";
/// The HTTP route at which `quorate demo` checks a sign-in of its console, with the same token.
pub const LOGIN_STATE_PATH: &str = "/console/login-state";

/// A command that keeps the cluster at its current cluster version (`Hold`), or activates the new
/// one (`Finalize`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeCommand {
    Hold,
    Finalize,
}

/// A request to [`CLUSTER_PATH`] about the node that receives it. The node answers with 200 if it may stop,
/// and otherwise with 503 and the reason.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopCommand {
    SafeToStop { wait_ms: u64, allow_shutdown: bool },
}

impl StopCommand {
    /// The longest wait of one request, which leaves time to answer before the client gives up.
    pub const WAIT_MAX: Duration = Duration::from_secs(10);
}

/// The response from [`COMPACTION_PATH`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum CompactionOutcome {
    Finished { bytes_before: u64, bytes_after: u64 },
    DiskFull { reason: String },
    Corrupt { reason: String },
    Failed { reason: String },
}

/// The body of a request to [`RECOVERY_PATH`].
#[derive(Serialize, Deserialize)]
pub struct RecoveryRequest {
    pub lost: BTreeSet<u32>,
    #[serde(default)]
    pub allow_data_loss: bool,
    #[serde(default)]
    pub keep_later_commits: bool,
    /// How many values each sequence skips, in place of an estimate.
    #[serde(default)]
    pub skip_sequences: Option<u32>,
}

/// One line of the response from [`REPLICATION_PATH`].
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Line {
    Progress { progress: String },
    Report(Box<Report>),
}

/// One endpoint in the response from [`ENDPOINTS_PATH`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointReport {
    pub id: String,
    pub epoch: u64,
    /// The id of the cluster to which the endpoint routes writers. `None` while the endpoint knows
    /// no primary and queues new writer connections.
    pub primary: Option<String>,
}

/// The response from [`TRANSACTIONS_PATH`].
#[derive(Debug, Serialize, Deserialize)]
pub struct OpenTransactions {
    pub oldest_ms: Option<u64>,
}
