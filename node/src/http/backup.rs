//! Serves `POST /api/v1/backup`, which `quorate backup` and `quorate cluster set --archive` call.
//!
//! A command can take long, because computing a digest of the data reads the whole database. So the
//! response headers are sent at once, and the JSON result follows when it is ready.

use std::convert::Infallible;
use std::sync::Arc;

use admin::api::BACKUP_PATH;
use admin::api::backup::{ClusterDigest, Operation, Request};
use archive::service::{BackupService, IfUnavailable, blocking};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Extension, Router};
use exit::Exit;
use serde_json::{Value, json};

use super::commands::Sender;
use super::{NodeStatus, Phase};

pub fn router(status: Arc<NodeStatus>) -> Router {
    Router::new().route(BACKUP_PATH, post(accept)).with_state(status)
}

async fn accept(
    State(status): State<Arc<NodeStatus>>,
    Extension(sender): Extension<Sender>,
    body: String,
) -> Result<Body, (StatusCode, String)> {
    let request = serde_json::from_str(&body)
        .map_err(|error| (StatusCode::BAD_REQUEST, format!("invalid request: {error}")))?;
    if sender != Sender::Local && names_key_source(&request) {
        let reason =
            "only a command on the node's machine may ask for the source of the archive's key";
        return Err((StatusCode::FORBIDDEN, reason.to_owned()));
    }
    if status.phase() == Phase::Starting {
        return Err((StatusCode::SERVICE_UNAVAILABLE, "the node is starting".to_owned()));
    }
    Ok(Body::from_stream(futures::stream::once(async move {
        let result = answer(&status.backup, request).await.map_err(Exit::from);
        Ok::<_, Infallible>(json!(result).to_string())
    })))
}

/// Whether the response says where the node gets its key. A key command may contain a secret.
fn names_key_source(request: &Request) -> bool {
    match request {
        Request::Digest | Request::KeyFile => true,
        Request::Configure(_) | Request::Flush | Request::Run(_) => false,
    }
}

async fn answer(service: &BackupService, request: Request) -> archive::Result<Value> {
    match request {
        Request::Configure(change) => {
            service.configure(&change, IfUnavailable::Fail).await?;
            service.wait_started().await;
            tracing::warn!(backup = %service.status(), "backup settings changed");
            Ok(json!(service.status()))
        }
        Request::Digest => {
            let ((archive, key), (at, digest)) = (service.access()?, service.digest().await?);
            Ok(json!(ClusterDigest { archive, key, at, digest }))
        }
        Request::KeyFile => Ok(json!(service.access()?.1)),
        Request::Flush => Ok(json!(service.flush().await?)),
        Request::Run(operation) => {
            let now = match operation {
                Operation::Create { .. } => Some(service.flush().await?),
                Operation::List | Operation::Delete { .. } => None,
            };
            let (archive, is_change) = (service.archive().await?, operation != Operation::List);
            let summary = blocking(move || operation.run(&archive, now)).await?;
            if is_change {
                // Flush so that `sys.backups` shows the change by the time the command returns. A
                // failure of the flush is ignored.
                let _ = service.flush().await;
            }
            Ok(json!(summary))
        }
    }
}
