//! The node's side of `quorate support-bundle`: `POST /api/v1/support` streams every node's report.
//!
//! The reports travel over the node transport, because the HTTP ports may be loopback-only, and a
//! witness or a drained node cannot check a role. The request is the console's, with a trailing field.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use admin::api::SUPPORT_PATH;
use admin::api::support::NodeReport;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use futures::{StreamExt, stream};
use protocol::ServiceId;
use serde::Serialize;
use transport::{Class, Route};

use crate::support::{Reporter, redaction};

const PEER_TIMEOUT: Duration = Duration::from_secs(15);
/// How many reports are in memory at a time.
const CONCURRENT_REPORTS: usize = 8;

pub fn router(reporter: Arc<Reporter>) -> Router {
    Router::new().route(SUPPORT_PATH, post(collect)).with_state(reporter)
}

async fn collect(State(reporter): State<Arc<Reporter>>) -> Body {
    let mut nodes =
        Vec::from_iter(reporter.status.member.membership().nodes().iter().map(|one| one.node));
    // A node that is still joining may not be in its own membership table.
    nodes.retain(|node| *node != reporter.status.node_id);
    nodes.insert(0, reporter.status.node_id);
    let first = stream::iter([line(&nodes)]);
    let reports = stream::iter(nodes).map(move |node| report_of(reporter.clone(), node));
    let reports = reports.buffer_unordered(CONCURRENT_REPORTS).map(|report| line(&report));
    Body::from_stream(first.chain(reports))
}

fn line(value: &impl Serialize) -> Result<String, Infallible> {
    Ok(serde_json::to_string(value).expect("plain data") + "\n")
}

async fn report_of(reporter: Arc<Reporter>, node_id: u32) -> NodeReport {
    if node_id == reporter.status.node_id {
        return reporter.report().await;
    }
    let route = Route { node: node_id.into(), class: Class::Bulk, service: ServiceId::Console };
    let (known_slot, wants_support) = (0_u64, true);
    let (membership, request) = (reporter.status.member.membership(), (known_slot, wants_support));
    let json = membership.call::<String>(route, &request, PEER_TIMEOUT).await;
    let parse = |json: String| serde_json::from_str(&json).map_err(|error| error.to_string());
    let report: NodeReport = json.and_then(parse).unwrap_or_else(|reason| {
        let problem = format!("no answer ({})", redaction::without_values(&reason));
        NodeReport { problem: Some(problem), ..NodeReport::default() }
    });
    NodeReport { node_id, ..report }
}
