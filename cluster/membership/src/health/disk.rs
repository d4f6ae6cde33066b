//! Disk health. A disk that is full, stalled or slow is *sick*, and its node gives up its
//! leaderships.
//!
//! | module | job |
//! | --- | --- |
//! | `detector` | judges the disk from samples of its progress, and by comparison with the peers' disks |
//! | `monitor` | takes the samples; gives up leadership and stays out of elections while the disk is sick |
//! | `forwarding` | forwards drain and undrain commands to a peer with a healthy disk |
//!
//! Example: the leader's file system freezes. Its WAL writer finishes nothing for two seconds,
//! while the heartbeats of the followers report no such wait. The leader asks a follower to stand
//! for election. This needs no disk write on the leader, and the other followers elect that
//! follower. When the write returns, the node catches up, and ten seconds later it may lead again.

pub(crate) mod detector;
pub(crate) mod forwarding;
pub(crate) mod monitor;

use serde::{Deserialize, Serialize};

/// The condition of a node's disk. See [`crate::Member::disk_health`] and
/// [`crate::health::heartbeat::Heartbeats::disk_health`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskHealth {
    #[default]
    Healthy,
    /// The free space is less than twice the reserve (the free space that commits require). This is
    /// only a warning: commits are refused once the free space falls below the reserve itself.
    LowSpace,
    /// The free space is below the reserve that commits require, or the WAL cannot allocate a
    /// segment.
    Full,
    /// A write or an fsync of the WAL or of storage does not return.
    Stalled,
    /// WAL writes keep taking much longer than on the peers.
    Slow,
}

impl DiskHealth {
    /// Whether the disk is in so bad a state that the node should not be a Raft leader.
    pub fn is_sick(self) -> bool {
        match self {
            DiskHealth::Healthy | DiskHealth::LowSpace => false,
            DiskHealth::Full | DiskHealth::Stalled | DiskHealth::Slow => true,
        }
    }

    /// Whether a node with this disk cannot apply commits.
    pub fn is_unusable(self) -> bool {
        match self {
            DiskHealth::Healthy | DiskHealth::LowSpace | DiskHealth::Slow => false,
            DiskHealth::Full | DiskHealth::Stalled => true,
        }
    }

    /// The name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            DiskHealth::Healthy => "healthy",
            DiskHealth::LowSpace => "low-space",
            DiskHealth::Full => "full",
            DiskHealth::Stalled => "stalled",
            DiskHealth::Slow => "slow",
        }
    }
}

/// The free space of the data directory's file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreeSpace {
    Enough,
    /// The free space is less than twice the reserve (the free space that commits require). Commits
    /// are still accepted.
    Low,
    BelowReserve,
}
