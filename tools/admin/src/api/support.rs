//! The response from [`super::SUPPORT_PATH`]: JSON lines. The first is the list of the cluster's node
//! ids, and a [`NodeReport`] follows for each.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One node's part of a support bundle. The node has already removed values and secrets from it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub node_id: u32,
    pub status: Option<Value>,
    /// In the format of `--config`.
    pub options: Option<String>,
    /// JSON lines, oldest first.
    pub events: Option<String>,
    /// In the format of `/metrics`.
    pub metrics: Option<String>,
    /// JSON lines, oldest first.
    pub log: Option<String>,
    /// Why parts are missing.
    pub problem: Option<String>,
}
