//! The one definition of a working node: it answers heartbeats, is in service, can write to its disk,
//! and has not been told that it may stop.
//!
//! The status, the [check before a stop](crate::health::stop_check), rollouts and decommissions count
//! only such nodes. A drained node works, because it still votes and stores its rows.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::health::disk::DiskHealth;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Phase {
    Starting,
    #[default]
    InService,
    Stopping,
}

/// What a node says in its heartbeats about starting and stopping. The default is not sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Intent {
    pub phase: Phase,
    /// The node is checking whether it may stop.
    pub is_asking: bool,
    /// The node has recently been told that it may stop.
    pub is_cleared: bool,
    /// The node waits to stop, and would do so together with all others.
    pub awaits_shutdown: bool,
}

/// Why a node does not count as working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotWorking {
    Silent,
    Starting,
    Stopping,
    ClearedToStop,
    Disk(DiskHealth),
}

impl NotWorking {
    /// Judges a node that has answered.
    pub(crate) fn of(intent: Intent, disk: DiskHealth) -> Option<NotWorking> {
        match intent.phase {
            Phase::Stopping => Some(NotWorking::Stopping),
            Phase::Starting => Some(NotWorking::Starting),
            Phase::InService if intent.is_cleared => Some(NotWorking::ClearedToStop),
            Phase::InService => disk.is_unusable().then_some(NotWorking::Disk(disk)),
        }
    }
}

/// Completes a sentence that begins with the node, as in "node 3 is stopping".
impl fmt::Display for NotWorking {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotWorking::Silent => formatter.write_str("does not answer"),
            NotWorking::Starting => formatter.write_str("is starting"),
            NotWorking::Stopping => formatter.write_str("is stopping"),
            NotWorking::ClearedToStop => formatter.write_str("has been told that it may stop"),
            NotWorking::Disk(health) => write!(formatter, "has a {} disk", health.name()),
        }
    }
}
