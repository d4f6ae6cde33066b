//! The HTTP route for cluster commands.
//!
//! ```text
//! POST /api/v1/cluster     Authorization: Bearer TOKEN     {"drain":{"node":3}}
//! ```
//!
//! The token is generated at each start and stored in `running.json`, so only users who can read the data directory can send
//! commands.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use membership::{ChangeError, Command, Member};
use serde::{Deserialize, Serialize};

pub const PATH: &str = "/api/v1/cluster";

/// Generates a random command token.
pub fn new_token() -> String {
    uuid::Uuid::new_v4().simple().to_string() + &uuid::Uuid::new_v4().simple().to_string()
}

/// Commands about the cluster version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeCommand {
    Hold,
    Finalize,
}

struct AdminState {
    member: Arc<Member>,
    token: String,
}

pub fn router(member: Arc<Member>, token: String) -> Router {
    Router::new().route(PATH, post(execute)).with_state(Arc::new(AdminState { member, token }))
}

fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).fold(0, |all, (one, other)| all | (one ^ other));
    one.len() == other.len() && differences == 0
}

/// Requires the command token.
pub fn authorize(headers: &HeaderMap, expected: &str) -> Result<(), (StatusCode, String)> {
    let value = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
    let token = value.and_then(|value| value.strip_prefix(b"Bearer "));
    if token.is_some_and(|token| constant_time_eq(token, expected.as_bytes())) {
        return Ok(());
    }
    let reason = "missing or wrong token; see running.json in the node's data directory";
    Err((StatusCode::UNAUTHORIZED, reason.to_owned()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_unique_and_compared_in_full() {
        let (one, other) = (new_token(), new_token());
        assert_eq!(one.len(), 64);
        assert!(constant_time_eq(one.as_bytes(), one.as_bytes()));
        for wrong in [&other[..], &one[..63], ""] {
            assert!(!constant_time_eq(one.as_bytes(), wrong.as_bytes()), "{wrong}");
        }
    }
}
