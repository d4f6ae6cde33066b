//! The node's side of `quorate node compact`: `POST /api/v1/compaction`.
//!
//! The response begins at once, and its body is the outcome. If the client goes away, the merge that
//! has begun continues in the background.

use std::convert::Infallible;
use std::sync::Arc;

use admin::api::{COMPACTION_PATH, CompactionOutcome};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use storage::{EngineError, Storage};
use tokio::sync::{Semaphore, mpsc};

use crate::http::{NodeStatus, Phase};
use crate::server::idle_collection::advance_watermark;

struct Service {
    status: Arc<NodeStatus>,
    /// One request runs at a time.
    permit: Arc<Semaphore>,
}

pub fn router(status: Arc<NodeStatus>) -> Router {
    let service = Service { status, permit: Arc::new(Semaphore::new(1)) };
    Router::new().route(COMPACTION_PATH, post(start)).with_state(Arc::new(service))
}

async fn start(State(service): State<Arc<Service>>) -> Result<Response, (StatusCode, String)> {
    let permit = Arc::clone(&service.permit).try_acquire_owned();
    let permit =
        permit.map_err(|_| (StatusCode::CONFLICT, "the node is already compacting".to_owned()))?;
    advance_watermark(&service.status.member).await;
    let (sender, mut receiver) = mpsc::channel(1);
    runtime::spawn_blocking(move || {
        let status = &service.status;
        let mut proceed = || !sender.is_closed() && status.phase() != Phase::Draining;
        let outcome = compact(status.member.storage(), &mut proceed);
        drop(permit);
        let line = serde_json::to_string(&outcome).expect("plain data") + "\n";
        // The send fails only if the client has gone.
        let _ = sender.try_send(Ok::<_, Infallible>(line));
    });
    let body = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response())
}

fn compact(storage: &Storage, proceed: &mut dyn FnMut() -> bool) -> CompactionOutcome {
    let bytes_before = storage.approximate_bytes();
    let Err(error) = storage.reclaim(proceed) else {
        if !proceed() {
            return CompactionOutcome::Failed { reason: "the node is stopping".to_owned() };
        }
        let bytes_after = storage.approximate_bytes();
        tracing::info!(bytes_before, bytes_after, "compacted storage on request");
        return CompactionOutcome::Finished { bytes_before, bytes_after };
    };
    let reason = error.to_string();
    match error {
        EngineError::Full { .. } => CompactionOutcome::DiskFull { reason },
        EngineError::Corrupt(_) | EngineError::BadBlock { .. } => {
            CompactionOutcome::Corrupt { reason }
        }
        _ => CompactionOutcome::Failed { reason },
    }
}
