//! Nodes of both isolations whose query processors a test replaces, and their metrics.

use std::time::Duration;

use rustix::process::Signal;

use crate::server::{http_get, metric, processors, wait_for_increase};
use crate::wait::poll;
use crate::wire::Wire;
use crate::{Options, Server};

const LIMIT: Duration = Duration::from_secs(60);
/// A rollback marks the report of a child process that includes all that it has counted before.
const ROLLBACKS: &str = r#"quorate_txn_total{type="any",outcome="rolled back"}"#;
/// A little more than the time between two such reports.
const REPORT_PERIOD: Duration = Duration::from_millis(300);

/// A node of each isolation, one after the other. Query processors that are threads are recycled
/// all the time, and processes only by [`replace`].
pub fn servers(arguments: &[&str]) -> impl Iterator<Item = Server> {
    let modes: [&[&str]; 2] = [
        &["--qp-isolation=thread", "--qp-max-age=200ms"],
        &["--qp-isolation=process", "--recycle-on-signal"],
    ];
    modes.into_iter().map(|mode| Server::start(Options::default().with(mode).with(arguments)))
}

/// Whether the query processors are child processes.
pub fn is_isolated(server: &Server) -> bool {
    processors(server)[0] != server.process_id()
}

/// Replaces the serving query processor, without waiting for its sessions.
pub fn replace(server: &Server) {
    if !is_isolated(server) {
        return wait_for_increase(server, "quorate_query_processor_starts_total", 1);
    }
    let old = processors(server)[0];
    server.signal(Signal::USR1);
    let replaced = poll(LIMIT, || (processors(server)[0] != old).then_some(()));
    assert!(replaced.is_some(), "the old query processor still serves");
}

/// Moves every session to a new query processor three times.
pub fn recycle(server: &Server) {
    for _ in 0..3 {
        replace(server);
        let drained = poll(LIMIT, || (processors(server).len() == 1).then_some(()));
        assert!(drained.is_some(), "a session stays on an old query processor");
    }
}

/// Waits until the node's metrics include all that its child processes have counted so far.
pub fn wait_for_metrics(server: &Server) {
    if !is_isolated(server) {
        return;
    }
    // A report may have been collected, or may be applied, while the first rollback is counted.
    let rollbacks = || metric(server, ROLLBACKS);
    let mut marker = Wire::start(server);
    for _ in 0..2 {
        let before = rollbacks();
        marker.run("begin; rollback");
        assert!(poll(LIMIT, || (rollbacks() > before).then_some(())).is_some());
    }
}

/// Returns a function that gives the allocations of the node and its children so far. Each reading
/// of the metrics allocates too, so it waits for a child's report with as few as possible.
pub fn allocation_counter(server: &Server) -> impl FnMut() -> f64 {
    wait_for_metrics(server);
    let mut marker = is_isolated(server).then(|| Wire::start(server));
    let mut rollbacks = metric(server, ROLLBACKS).unwrap_or(0.0);
    move || {
        if let Some(marker) = &mut marker {
            marker.run("begin; rollback");
            rollbacks += 1.0;
        }
        let reported = poll(LIMIT, || {
            if marker.is_some() {
                std::thread::sleep(REPORT_PERIOD);
            }
            let (_, page) = http_get(server.http_address(), "/metrics").ok()?;
            let value = |name: &str| -> Option<f64> {
                page.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok()
            };
            let is_complete = value(ROLLBACKS).unwrap_or(0.0) >= rollbacks;
            value("quorate_allocations_total").filter(|_| is_complete)
        });
        reported.expect("the node counts allocations")
    }
}
