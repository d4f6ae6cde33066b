//! The node's HTTP routes: health, status, metrics, cluster commands, backup, data checks and the web console.

pub mod admin;
pub mod backup;
pub mod check;
pub mod console;
pub mod endpoints;
pub mod options;
pub mod recovery;
pub mod replication;
mod status;
pub mod transactions;

pub use self::status::{
    CORRUPT, DiskSamples, NodeEntry, NodeStatus, Phase, StatusDocument, install_metrics,
    resync_router, router,
};
