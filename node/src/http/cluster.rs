//! The HTTP route for cluster commands.
//!
//! ```text
//! POST /api/v1/cluster     {"drain":{"node":3}}
//! ```

use std::sync::Arc;
use std::time::Duration;

use admin::api::{CLUSTER_PATH, StopCommand, UpgradeCommand};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use membership::health::stop_check;
use membership::{ChangeError, Command, Member};

pub fn router(member: Arc<Member>) -> Router {
    Router::new().route(CLUSTER_PATH, post(execute)).with_state(member)
}

async fn execute(State(member): State<Arc<Member>>, body: String) -> (StatusCode, String) {
    if let Ok(StopCommand::SafeToStop { wait_ms, allow_shutdown }) = serde_json::from_str(&body) {
        let wait = Duration::from_millis(wait_ms).min(StopCommand::WAIT_MAX);
        return match stop_check::check(&member, wait, allow_shutdown).await {
            Ok(()) => (StatusCode::OK, "the node may stop".to_owned()),
            Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason),
        };
    }
    let result = match (serde_json::from_str(&body), serde_json::from_str::<Command>(&body)) {
        (Ok(UpgradeCommand::Hold), _) => member.versions().hold(),
        (Ok(UpgradeCommand::Finalize), _) => member.versions().finalize().await,
        (_, Ok(command)) => member.changes().execute(&command).await,
        (_, Err(error)) => return (StatusCode::BAD_REQUEST, format!("no such command: {error}")),
    };
    match result {
        Ok(response) => {
            tracing::warn!(command = body, response, "cluster command accepted");
            (StatusCode::OK, response)
        }
        Err(ChangeError::Refused(reason)) => (StatusCode::CONFLICT, reason),
        Err(ChangeError::Unavailable(reason)) => (StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}
