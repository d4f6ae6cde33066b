//! Storage metrics.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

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
    pub watermark_seconds: Gauge,
    pub horizon_seconds: Gauge,
    pub pins: Gauge,
}

impl StorageMetrics {
    pub fn new() -> StorageMetrics {
        describe_counter!("quorate_storage_applied_transactions_total", "Transactions applied");
        describe_counter!("quorate_storage_written_bytes_total", "Bytes written to the engine");
        describe_counter!(
            "quorate_storage_written_keys_total",
            "Keys written to or removed from the engine"
        );
        describe_counter!(
            "quorate_storage_ingested_writes_total",
            "Writes that went straight into pages or a storage file"
        );
        describe_counter!(
            "quorate_storage_file_written_bytes_total",
            "Bytes that flushes and compactions wrote to storage files"
        );
        describe_gauge!("quorate_storage_garbage_bytes", "Bytes that a compaction would free");
        describe_counter!("quorate_storage_read_bytes_total", "Bytes of rows read");
        describe_counter!("quorate_storage_collected_versions_total", "Old versions collected");
        describe_counter!(
            "quorate_storage_refused_writes_total",
            "Batches refused because the disk was full"
        );
        describe_counter!("quorate_storage_persists_total", "Storage flushes to disk");
        describe_counter!("quorate_slots_copied_bytes_total", "Bytes stored for gained slots");
        describe_counter!("quorate_slots_deleted_bytes_total", "Bytes deleted for dropped slots");
        describe_gauge!("quorate_slots_held", "Slots whose rows this node serves");
        describe_gauge!("quorate_slots_gaining", "Slots whose rows this node is copying");
        describe_gauge!("quorate_slots_dropping", "Slots whose rows this node is deleting");
        describe_gauge!("quorate_storage_size_bytes", "Bytes in use");
        describe_gauge!(
            "quorate_storage_watermark_seconds",
            "Timestamp up to which all commits are applied"
        );
        describe_gauge!("quorate_storage_horizon_seconds", "Oldest readable timestamp");
        describe_gauge!("quorate_storage_holds", "Snapshot pins that delay garbage collection");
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
