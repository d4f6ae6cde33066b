//! `GET /api/v1/topology`, and the node's side of switchover and failover: `POST
//! /api/v1/replication`.
//!
//! A command is answered with JSON lines: its progress, then its report. The command continues if
//! the client disconnects.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::api::{Line, REPLICATION_PATH};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use futures::StreamExt;
use parking_lot::Mutex;
use replication::{Command, Replication};
use topology::Topology;

/// How long a request for the topology counts as recent. A `quorate endpoint` proxy polls the
/// topology several times a second, and drivers poll it every few seconds.
const POLLING_PERIOD: Duration = Duration::from_secs(5);

static LAST_POLL: Mutex<Option<Instant>> = Mutex::new(None);

/// Whether a `quorate endpoint` proxy or a driver has recently fetched this node's topology
/// document.
pub fn is_polled() -> bool {
    LAST_POLL.lock().is_some_and(|last| last.elapsed() < POLLING_PERIOD)
}

pub fn router(replication: Arc<Replication>) -> Router {
    Router::new()
        .route(topology::PATH, get(show))
        .route(REPLICATION_PATH, post(execute))
        .with_state(replication)
}

async fn show(State(replication): State<Arc<Replication>>) -> axum::Json<Topology> {
    *LAST_POLL.lock() = Some(Instant::now());
    axum::Json(replication.topology())
}

async fn execute(
    State(replication): State<Arc<Replication>>,
    body: String,
) -> Result<Body, (StatusCode, String)> {
    let command: Command = serde_json::from_str(&body)
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("invalid request: {error}")))?;
    let (sender, lines) = futures::channel::mpsc::unbounded();
    runtime::spawn(async move {
        let progress = |progress| drop(sender.unbounded_send(Line::Progress { progress }));
        let report = replication.execute(&command, &progress).await;
        if !command.dry_run {
            tracing::warn!(operation = ?command.operation, outcome = ?report.outcome, "{}", report.message);
        }
        drop(sender.unbounded_send(Line::Report(Box::new(report))));
    });
    let encode =
        |line| Ok::<_, Infallible>(serde_json::to_string(&line).expect("plain data") + "\n");
    Ok(Body::from_stream(lines.map(encode)))
}
