//! `GET /api/v1/endpoints`: lists the `quorate endpoint` proxies that poll this node, and the
//! primary cluster to which each of them routes writers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::api::{ENDPOINTS_PATH, EndpointReport};
use axum::extract::{Request, State};
use axum::routing::get;
use axum::{Json, Router};
use parking_lot::Mutex;

/// How long the last report of a `quorate endpoint` proxy is kept. A live proxy polls four times a
/// second, and gives up on a poll after two seconds.
const FORGET_AFTER: Duration = Duration::from_secs(5);
const MAXIMUM_ENDPOINTS: usize = 4_096;
const MAXIMUM_HEADER_BYTES: usize = 128;

/// The last report of each `quorate endpoint` proxy and the time at which it arrived, by the
/// proxy's id.
#[derive(Default)]
struct Endpoints(BTreeMap<String, (EndpointReport, Instant)>);

type Shared = Arc<Mutex<Endpoints>>;

fn parse(header: &str) -> Option<EndpointReport> {
    let mut words = Some(header).filter(|text| text.len() <= MAXIMUM_HEADER_BYTES)?.split(' ');
    let (id, epoch, primary) = (words.next()?, words.next()?.parse().ok()?, words.next()?);
    let primary = (primary != "-").then(|| primary.to_owned());
    Some(EndpointReport { id: id.to_owned(), epoch, primary })
}

impl Endpoints {
    fn forget_silent(&mut self, now: Instant) {
        self.0.retain(|_, (_, received)| now.saturating_duration_since(*received) < FORGET_AFTER);
    }

    fn record(&mut self, report: EndpointReport, now: Instant) {
        if !self.0.contains_key(&report.id) {
            self.forget_silent(now);
            if self.0.len() >= MAXIMUM_ENDPOINTS {
                return;
            }
        }
        self.0.insert(report.id.clone(), (report, now));
    }

    fn current(&mut self, now: Instant) -> Vec<EndpointReport> {
        self.forget_silent(now);
        self.0.values().map(|(report, _)| report.clone()).collect()
    }
}

/// Tracks the running `quorate endpoint` proxies. Each proxy attaches a report about itself to its
/// requests. This function makes the existing routes of `router` record those reports, and adds
/// `GET /api/v1/endpoints`, which lists them.
pub fn track(router: Router) -> Router {
    let endpoints = Shared::default();
    router
        .route_layer(axum::middleware::map_request_with_state(Arc::clone(&endpoints), record))
        .merge(Router::new().route(ENDPOINTS_PATH, get(list)).with_state(endpoints))
}

async fn record(State(endpoints): State<Shared>, request: Request) -> Request {
    let header = request.headers().get(topology::ENDPOINT_HEADER);
    if let Some(report) = header.and_then(|header| parse(header.to_str().ok()?)) {
        endpoints.lock().record(report, Instant::now());
    }
    request
}

async fn list(State(endpoints): State<Shared>) -> Json<Vec<EndpointReport>> {
    Json(endpoints.lock().current(Instant::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_report_of_each_endpoint_proxy_is_kept_until_it_expires() {
        let (mut endpoints, start) = (Endpoints::default(), Instant::now());
        let report = |header| parse(header).expect("valid");
        endpoints.record(report("a 1 blue"), start);
        endpoints.record(report("b 1 blue"), start);
        endpoints.record(report("a 2 -"), start + FORGET_AFTER / 2);
        let holding = EndpointReport { id: "a".to_owned(), epoch: 2, primary: None };
        assert_eq!(endpoints.current(start + FORGET_AFTER), [holding]);
        assert_eq!((parse("a"), parse("a b c")), (None, None));
    }
}
