//! `GET /api/v1/transactions`: the age of this node's oldest open transaction, for the safety
//! checks of a blue/green deployment.

use std::sync::{Arc, OnceLock};

use admin::api::{OpenTransactions, TRANSACTIONS_PATH};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Json, Router};
use query_processor::Services;
use query_processor::peers::{self, Request, Response, SessionFilter};

/// Builds the route. `services` is never set on a node that serves no SQL.
pub fn router(services: Arc<OnceLock<Arc<Services>>>) -> Router {
    Router::new().route(TRANSACTIONS_PATH, axum::routing::get(answer)).with_state(services)
}

async fn answer(
    State(services): State<Arc<OnceLock<Arc<Services>>>>,
) -> Result<Json<OpenTransactions>, StatusCode> {
    let Some(services) = services.get() else {
        return Ok(Json(OpenTransactions { oldest_ms: None }));
    };
    let listed = peers::answer(services.clone(), Request::Sessions(SessionFilter::All)).await;
    let Some(Response::Sessions(sessions)) = listed else {
        return Err(StatusCode::SERVICE_UNAVAILABLE);
    };
    let oldest = sessions.iter().filter_map(|session| session.transaction_started_at).min();
    let age_ms = |started: i64| u64::try_from(services.now() - started).unwrap_or(0) / 1_000;
    Ok(Json(OpenTransactions { oldest_ms: oldest.map(age_ms) }))
}
