//! Exports the node health metrics that the alert rules in `deploy/prometheus` need and that no
//! role exports itself.

use admin::api::status::StatusDocument;
use membership::health::disk::DiskHealth;
use metrics::{counter, gauge, histogram};

use super::NodeStatus;

/// Exports the metrics of rare events as zero from the start. Prometheus cannot compute an increase
/// for the first sample of a series, so alerts would otherwise miss the first event.
fn register_counters() {
    for name in [
        "quorate_query_processor_crashes_total",
        "quorate_query_processor_memory_kills_total",
        "quorate_session_panics_total",
        "quorate_slow_statements_total",
        "quorate_storage_repaired_files_total",
    ] {
        counter!(name).increment(0);
    }
    for kind in ["data", "schema", "early"] {
        counter!("quorate_txn_conflicts_total", "kind" => kind).increment(0);
    }
    for outcome in ["committed", "refused", "unknown"] {
        counter!("quorate_txn_total", "type" => "rw", "outcome" => outcome).increment(0);
    }
    for outcome in ["accepted", "refused"] {
        counter!("quorate_connections_total", "outcome" => outcome).increment(0);
    }
    for request in ["transaction", "login"] {
        counter!("quorate_overload_refusals_total", "request" => request).increment(0);
    }
    gauge!("quorate_sessions", "state" => "open").increment(0);
    drop(histogram!("quorate_txn_commit_seconds"));
}

/// Updates the gauges for a scrape.
pub fn update(status: &NodeStatus, document: &StatusDocument) {
    register_counters();
    crate::protections::record_metrics(&document.protection_warnings);
    gauge!("quorate_ready").set(f64::from(document.state == "ready"));
    gauge!("quorate_lag_seconds").set(status.member.lag().time());
    gauge!("quorate_lagging").set(f64::from(status.member.lag().is_lagging()));
    let tolerated = document.fault_tolerance.max_node_failures_without_losing_availability;
    gauge!("quorate_cluster_tolerated_failures").set(tolerated as f64);
    gauge!("quorate_cluster_missing_voters").set(document.redundancy.missing_voters() as f64);
    gauge!("quorate_cluster_missing_copies").set(document.redundancy.missing_copies() as f64);
    gauge!("quorate_cluster_slow_nodes").set(status.member.heartbeats().slow_nodes().len() as f64);
    gauge!("quorate_cluster_unreachable_slots").set(document.unreachable_slots as f64);
    gauge!("quorate_cluster_lost_commits").set(f64::from(!document.lost_commits_on.is_empty()));
    gauge!("quorate_cluster_rebalancing").set(f64::from(document.is_rebalancing));
    let to_copy: usize = document.nodes.iter().map(|node| node.slots_to_copy).sum();
    gauge!("quorate_cluster_slots_to_copy").set(to_copy as f64);
    let (scrub, seconds) = (document.scrub, |at: Option<u64>| at.unwrap_or(0) as f64 / 1e9);
    gauge!("quorate_scrub_files_timestamp_seconds").set(seconds(scrub.files_verified_at));
    gauge!("quorate_scrub_replicas_timestamp_seconds").set(seconds(scrub.replicas_compared_at));
    gauge!("quorate_scrub_differing_keys").set(scrub.differing_keys as f64);
    let disk = document.disk;
    for health in [DiskHealth::LowSpace, DiskHealth::Full, DiskHealth::Stalled, DiskHealth::Slow] {
        gauge!("quorate_disk_condition", "condition" => health.name())
            .set(f64::from(disk.health == health));
    }
    if disk.size_bytes > 0 {
        gauge!("quorate_disk_free_bytes").set(disk.free_bytes as f64);
        gauge!("quorate_disk_size_bytes").set(disk.size_bytes as f64);
        gauge!("quorate_disk_reserve_bytes").set(disk.reserve_bytes as f64);
    }
    if let Some(seconds) = status.access.certificate_seconds_left() {
        gauge!("quorate_certificate_remaining_seconds").set(seconds as f64);
    }
}
