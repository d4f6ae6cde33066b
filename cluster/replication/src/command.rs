//! Operator commands and their reports, in the form that the admin HTTP route and the `--json`
//! output use.

use std::time::Duration;

use archive::WallTime;
use coordination::lost_ids::Summary;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    Switchover,
    Failover,
    RemoveStandby,
    Rejoin,
    SetRpoLimit,
    AcceptDifferences,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    pub operation: Operation,
    #[serde(default)]
    pub dry_run: bool,
    pub timeout_ms: Option<u64>,
    /// A switchover is refused if the standby lags by more than this many milliseconds.
    pub max_lag_ms: Option<u64>,
    /// A switchover is refused if the standby lacks a part of the primary's inventory other than these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_different: Vec<String>,
    /// How many values each sequence skips in a failover, in place of an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_sequences: Option<u32>,
    /// The standby to remove.
    pub cluster: Option<Uuid>,
    /// The new limit on replication lag (the recovery point objective), in milliseconds. `None`
    /// turns the limit off.
    pub rpo_limit_ms: Option<u64>,
}

impl Command {
    pub fn new(operation: Operation) -> Command {
        let (dry_run, timeout_ms, max_lag_ms, skip_sequences, cluster, rpo_limit_ms) =
            Default::default();
        Command {
            operation,
            dry_run,
            timeout_ms,
            max_lag_ms,
            allow_different: Vec::new(),
            skip_sequences,
            cluster,
            rpo_limit_ms,
        }
    }

    pub fn timeout(&self) -> Duration {
        self.timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis).min(MAX_TIMEOUT)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    /// The cluster was already in the requested state.
    Unchanged,
    /// The checks passed, and nothing was changed.
    DryRun,
    /// The command was refused, and nothing was changed.
    Refused,
    /// The command did not finish in time. It is safe to repeat it.
    TimedOut,
}

/// The commits that a failover lost. The old primary's commits that are later than `after` are
/// missing on the new primary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LossWindow {
    pub after: WallTime,
    /// The length of the period whose commits may have been lost: from `after` until the failover,
    /// in seconds.
    pub seconds: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub operation: Operation,
    pub outcome: Outcome,
    pub message: String,
    /// `epoch` and `primary` describe the state after the command. If no node answered, they are 0
    /// and `None`.
    pub epoch: u64,
    pub primary: Option<String>,
    pub previous_primary: Option<String>,
    pub lag_seconds: Option<f64>,
    /// An upper bound on the time in which neither cluster accepted writes.
    pub write_gap_seconds: Option<f64>,
    pub loss_window: Option<LossWindow>,
    /// What the sequences skip in a failover.
    #[serde(default)]
    pub skipped_ids: Option<Summary>,
    /// The replication slots that cannot be read on the new primary.
    #[serde(default)]
    pub lost_slots: Vec<String>,
    /// What the former primary has besides its rows, and this cluster lacks.
    #[serde(default)]
    pub missing: Vec<String>,
    /// The nodes that `missing` does not cover, because they are starting or down.
    #[serde(default)]
    pub uncompared_nodes: Vec<u32>,
}

impl Report {
    pub fn new(operation: Operation, outcome: Outcome, message: impl Into<String>) -> Report {
        Report {
            operation,
            outcome,
            message: message.into(),
            epoch: 0,
            primary: None,
            previous_primary: None,
            lag_seconds: None,
            write_gap_seconds: None,
            loss_window: None,
            skipped_ids: None,
            lost_slots: Vec::new(),
            missing: Vec::new(),
            uncompared_nodes: Vec::new(),
        }
    }
}
