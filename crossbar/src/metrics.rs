//! Metrics of the crossbar.

use metrics::{Counter, Gauge, counter, gauge};

/// The crossbar's metric handles. They are registered once, because its main loop updates them in
/// every iteration.
pub struct Metrics {
    pub deliveries: Counter,
    pub transactions: Counter,
    pub close_requests: Counter,
    pub close_failures: Counter,
    pub retries: Counter,
    pub backlog_bytes: Gauge,
    pub watermark_seconds: Gauge,
    pub waiters: Gauge,
}

impl Metrics {
    pub fn new() -> Metrics {
        Metrics {
            deliveries: counter!("quorate_crossbar_deliveries_total"),
            transactions: counter!("quorate_crossbar_transactions_total"),
            close_requests: counter!("quorate_crossbar_bumps_total"),
            close_failures: counter!("quorate_crossbar_bump_failures_total"),
            retries: counter!("quorate_crossbar_apply_retries_total"),
            backlog_bytes: gauge!("quorate_crossbar_backlog_bytes"),
            watermark_seconds: gauge!("quorate_crossbar_watermark_seconds"),
            waiters: gauge!("quorate_crossbar_waiters"),
        }
    }
}
