//! Storage metrics.

use metrics::{Counter, Gauge, counter, gauge};

use crate::slots::Slots;

/// The metric handles, which are looked up once.
pub struct StorageMetrics {
    pub applied_transactions: Counter,
    pub written_bytes: Counter,
    pub read_bytes: Counter,
    pub collected_versions: Counter,
    pub refused_writes: Counter,
    pub persists: Counter,
    pub copied_bytes: Counter,
    pub deleted_bytes: Counter,
    pub size_bytes: Gauge,
    pub buffer_bytes: Gauge,
    pub watermark_seconds: Gauge,
    pub horizon_seconds: Gauge,
    pub pins: Gauge,
}

impl StorageMetrics {
    pub fn new() -> StorageMetrics {
        StorageMetrics {
            applied_transactions: counter!("quorate_storage_applied_transactions_total"),
            written_bytes: counter!("quorate_storage_written_bytes_total"),
            read_bytes: counter!("quorate_storage_read_bytes_total"),
            collected_versions: counter!("quorate_storage_collected_versions_total"),
            refused_writes: counter!("quorate_storage_refused_writes_total"),
            persists: counter!("quorate_storage_persists_total"),
            copied_bytes: counter!("quorate_slots_copied_bytes_total"),
            deleted_bytes: counter!("quorate_slots_deleted_bytes_total"),
            size_bytes: gauge!("quorate_storage_size_bytes"),
            buffer_bytes: gauge!("quorate_storage_buffer_bytes"),
            watermark_seconds: gauge!("quorate_storage_watermark_seconds"),
            horizon_seconds: gauge!("quorate_storage_horizon_seconds"),
            pins: gauge!("quorate_storage_holds"),
        }
    }

    pub fn report_slots(&self, slots: &Slots) {
        gauge!("quorate_slots_held").set(slots.held().len() as f64);
        gauge!("quorate_slots_gaining").set(slots.gaining().len() as f64);
        gauge!("quorate_slots_dropping").set(slots.dropping().len() as f64);
    }
}
