//! The node's HTTP routes: health, status, metrics, cluster commands, backup, data checks and the
//! web console.

pub mod audit;
pub mod backup;
pub mod check;
pub mod cluster;
pub mod commands;
pub mod compaction;
pub mod console;
pub mod endpoints;
pub mod host_check;
pub mod options;
pub mod recovery;
pub mod replication;
mod status;
pub mod support;
pub mod token;
pub mod transactions;

pub use self::status::{
    DiskSamples, NodeStatus, Phase, install_metrics, render_metrics, resync_router, router,
};
