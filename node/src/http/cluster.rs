//! The HTTP route for cluster commands.
//!
//! ```text
//! POST /api/v1/cluster     Authorization: Bearer TOKEN     {"drain":{"node":3}}
//! ```

use std::sync::Arc;

use admin::api::{CLUSTER_PATH, UpgradeCommand};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use membership::{ChangeError, Command, Member};

use super::token::authorize;

struct AdminState {
    member: Arc<Member>,
    token: String,
}

pub fn router(member: Arc<Member>, token: String) -> Router {
    Router::new()
        .route(CLUSTER_PATH, post(execute))
        .with_state(Arc::new(AdminState { member, token }))
}

async fn execute(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    if let Err(refusal) = authorize(&headers, &state.token) {
        return refusal;
    }
    let result = match (serde_json::from_str(&body), serde_json::from_str::<Command>(&body)) {
        (Ok(UpgradeCommand::Hold), _) => state.member.versions().hold(),
        (Ok(UpgradeCommand::Finalize), _) => state.member.versions().finalize().await,
        (_, Ok(command)) => state.member.changes().execute(&command).await,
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
