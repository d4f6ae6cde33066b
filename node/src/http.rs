//! The node's HTTP routes: health, status, metrics, cluster commands, backup and data checks.

pub mod admin;
pub mod backup;
pub mod check;
pub mod replication;
mod status;

pub use self::status::{
    CORRUPT, NodeEntry, NodeStatus, Phase, StatusDocument, install_metrics, resync_router, router,
};
