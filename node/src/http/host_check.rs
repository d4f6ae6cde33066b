//! Keeps web pages from reading the routes that need no login, by the console's check of `Host`.
//!
//! | route | under a host name that the check refuses |
//! | --- | --- |
//! | `/healthz` | answers, because it shows nothing |
//! | `/readyz` | has its status code and no details, so that any load balancer can use it |
//! | `/metrics` | answers Prometheus, and otherwise 403 |
//! | every other GET | 403 |
//!
//! The check is a layer over all routes, so a new route cannot lack it. Commands need credentials,
//! which a web page does not have.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use web_console::Console;

pub fn protect(router: Router, console: Console) -> Router {
    router.route_layer(axum::middleware::from_fn_with_state(console, check))
}

async fn check(State(console): State<Console>, request: Request, next: Next) -> Response {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return next.run(request).await;
    }
    let Err(refusal) = console.check_status_request(request.headers()) else {
        return next.run(request).await;
    };
    match request.uri().path() {
        "/healthz" => next.run(request).await,
        "/metrics" if is_from_scraper(request.headers()) => next.run(request).await,
        "/readyz" => {
            let status = next.run(request).await.status();
            let text = if status.is_success() { "ready\n" } else { "{\"ready\":false}" };
            (status, text).into_response()
        }
        _ => refusal.into_response(),
    }
}

/// Prometheus and the scrapers that derive from it accept `gzip`, but not `deflate`. Browsers accept
/// both or neither, and do not let a page set this header.
fn is_from_scraper(headers: &HeaderMap) -> bool {
    let encodings = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    encodings.is_some_and(|all| all.contains("gzip") && !all.contains("deflate"))
}
