//! This node's part of a support bundle. Values and secrets are removed here, so they never leave the
//! node.
//!
//! | part | why it has no rows, constants or secrets |
//! | --- | --- |
//! | status, metrics | they need no login, and so never have any; URLs lose their credentials |
//! | options | an option whose variable `--help` hides has no value; URLs lose their credentials |
//! | events | those of DDL and roles have only their time, kind and node |
//! | log | see [`recent_log`] |

pub mod recent_log;
pub mod redaction;

use std::sync::Arc;
use std::time::Duration;

use admin::api::support::NodeReport;
use archive::WallTime;
use membership::Member;
use protocol::storage::{ReadError, ReadStorage};
use query_processor::services::events::{Event, Log};
use query_processor::services::{micros_of, timestamp_of};
use serde_json::json;

use crate::http::{NodeStatus, render_metrics};

/// How many of the newest events of each [`Log`] a report has.
const MAXIMUM_EVENTS: usize = 2_000;
/// Only the events need the disk. If it has stalled, the report goes without them.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Reporter {
    pub status: Arc<NodeStatus>,
    /// The node's options, without secrets.
    pub options: String,
}

impl Reporter {
    pub async fn report(&self) -> NodeReport {
        let member = self.status.member.clone();
        let reading = runtime::spawn_blocking(move || events(&member));
        let events = match tokio::time::timeout(EVENTS_TIMEOUT, reading).await {
            Ok(Ok(read)) => read.map_err(|error| redaction::without_values(&error.to_string())),
            Ok(Err(_)) => Err("the task has failed".to_owned()),
            Err(_) => Err("timed out".to_owned()),
        };
        let mut status = json!(self.status.document());
        redaction::remove_credentials(&mut status);
        NodeReport {
            node_id: self.status.node_id,
            status: Some(status),
            options: Some(self.options.clone()),
            metrics: Some(render_metrics(&self.status)),
            log: Some(recent_log::text()),
            problem: events.as_ref().err().map(|why| format!("could not read the events: {why}")),
            events: events.ok(),
        }
    }
}

/// The events in this node's own storage, which can be read without a quorum.
fn events(member: &Member) -> Result<String, ReadError> {
    let (storage, now) = (member.storage(), micros_of(member.clock().time_of_day()));
    let mut lines = Vec::new();
    for log in Log::ALL {
        let events = log.read(&**storage, storage.watermark(), now)?;
        let older = events.len().saturating_sub(MAXIMUM_EVENTS);
        for Event { happened_at, kind, node, description, .. } in events.into_iter().skip(older) {
            let time = WallTime::from_nanos(timestamp_of(happened_at).0);
            let description = match log {
                Log::Cluster => redaction::without_values(&description),
                Log::Definitions => redaction::HIDDEN.to_owned(),
            };
            let line =
                json!({ "time": time, "kind": kind, "node": node, "description": description });
            lines.push((happened_at, format!("{line}\n")));
        }
    }
    lines.sort_by_key(|(time, _)| *time);
    Ok(lines.into_iter().map(|(_, line)| line).collect())
}
