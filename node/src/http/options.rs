//! `GET /api/v1/options`: the options of this node that a blue/green deployment copies and
//! compares. They contain no secrets.

use admin::api::OPTIONS_PATH;
use axum::{Json, Router};
use rollout::options::Options;

pub fn router(options: Options) -> Router {
    Router::new()
        .route(OPTIONS_PATH, axum::routing::get(move || std::future::ready(Json(options.clone()))))
}
