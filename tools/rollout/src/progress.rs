//! The durable state of a rollout: the contents of the state file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::observation::{Binary, ProcessId};
use crate::time::Time;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    pub binary: Binary,
    /// The rollout's progress in each cluster, keyed by cluster name.
    pub clusters: BTreeMap<String, ClusterProgress>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterProgress {
    pub id: String,
    pub tag: String,
    pub phase: Phase,
    pub hold: Hold,
    /// The binary that each restarted node ran before this rollout restarted it.
    pub previous: BTreeMap<u32, Binary>,
    /// Nodes that this rollout may have drained.
    pub drained: BTreeSet<u32>,
    /// The process that each upgraded node runs, recorded so that the rollout notices if it exits.
    pub processes: BTreeMap<u32, ProcessId>,
    pub exits: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No node of the cluster is being upgraded at the moment. Some may have been upgraded already.
    #[default]
    Pending,
    Upgrading {
        node: u32,
        stage: Stage,
    },
    Baking {
        since: Time,
    },
    Done,
    RollingBack {
        reason: String,
    },
    RolledBack {
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    Drain,
    Restart,
    Start,
    Verify,
}

/// Whether the rollout must hold the cluster at its current cluster version. Until the new binary's
/// cluster version is finalized, the nodes can be rolled back to the old binary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// The cluster version need not be held back, because the new binary has no newer cluster
    /// version, or that version has already been finalized.
    #[default]
    Unneeded,
    Needed,
    Held,
}

impl ClusterProgress {
    /// Whether this rollout may have left nodes of the cluster drained, stopped or on different
    /// binaries.
    pub fn is_unfinished(&self) -> bool {
        match self.phase {
            Phase::Pending => !self.previous.is_empty(),
            Phase::Upgrading { .. } | Phase::RollingBack { .. } => true,
            Phase::Baking { .. } | Phase::Done | Phase::RolledBack { .. } => false,
        }
    }

    /// The name under which reports show the cluster's upgrade phase.
    pub fn state(&self) -> &'static str {
        match self.phase {
            Phase::Pending if self.previous.is_empty() => "pending",
            Phase::Pending | Phase::Upgrading { .. } => "upgrading",
            Phase::Baking { .. } => "baking",
            Phase::Done => "done",
            Phase::RollingBack { .. } => "rolling_back",
            Phase::RolledBack { .. } if self.previous.is_empty() => "unchanged",
            Phase::RolledBack { .. } => "rolled_back",
        }
    }
}
