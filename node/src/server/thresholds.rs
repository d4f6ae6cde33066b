//! Applies `--tiny-thresholds`, an option for tests, to the limits that the node passes to its
//! roles as configuration.

use membership::hooks::Hooks;
use protocol::threshold::Threshold;
use storage::{DiskOptions, RowCacheOptions};

pub const TRANSACTION_MEMORY: Threshold = Threshold::unlimited(1 << 10..=32 << 10);

const BLOCK_CACHE_BYTES: Threshold = Threshold::unlimited(64 << 10..=2 << 20);
const MEMTABLE_BYTES: Threshold = Threshold::unlimited(256 << 10..=4 << 20);
const INGEST_WRITES: Threshold = Threshold::unlimited(16..=256);

const ROW_CACHE_BYTES: Threshold = Threshold::unlimited(32 << 10..=1 << 20);
const SPAN_ROWS: Threshold = Threshold::unlimited(4..=32);
const SPAN_BYTES: Threshold = Threshold::unlimited(512..=8 << 10);
const COPY_AFTER_ROWS: Threshold = Threshold::unlimited(1..=8);
const TOMBSTONES_PER_STEP: Threshold = Threshold::unlimited(1..=4);

const CONFLICT_KEYS: Threshold = Threshold::unlimited(64..=512);
const CONFLICT_TABLES: Threshold = Threshold::unlimited(16..=64);
const CONFLICT_NANOS: Threshold = Threshold::unlimited(1_000_000_000..=4_000_000_000);
const OUTCOMES: Threshold = Threshold::unlimited(64..=1_024);
const BATCH_TRANSACTIONS: Threshold = Threshold::unlimited(1..=8);

pub fn disk(normal: DiskOptions) -> DiskOptions {
    DiskOptions {
        cache_bytes: BLOCK_CACHE_BYTES.cap(normal.cache_bytes),
        memtable_bytes: MEMTABLE_BYTES.cap(normal.memtable_bytes),
        ingest_writes: INGEST_WRITES.get().min(normal.ingest_writes),
        ..normal
    }
}

pub fn row_cache(normal: RowCacheOptions) -> RowCacheOptions {
    RowCacheOptions {
        bytes: ROW_CACHE_BYTES.get().min(normal.bytes),
        span_rows: SPAN_ROWS.get().min(normal.span_rows),
        span_bytes: SPAN_BYTES.get().min(normal.span_bytes),
        copy_after_rows: COPY_AFTER_ROWS.get().min(normal.copy_after_rows),
        tombstones_per_step: TOMBSTONES_PER_STEP.get().min(normal.tombstones_per_step),
        ..normal
    }
}

/// Applies `--tiny-thresholds` to the configuration of the node's roles. Without that option, the
/// roles get their defaults.
pub struct ThresholdHooks;

impl Hooks for ThresholdHooks {
    fn adjudicator_config(&self) -> adjudicator::Config {
        let normal = adjudicator::Config::default();
        adjudicator::Config {
            max_keys: CONFLICT_KEYS.get().min(normal.max_keys),
            max_tables: CONFLICT_TABLES.get().min(normal.max_tables),
            history_age_nanos: CONFLICT_NANOS.cap(normal.history_age_nanos),
            max_outcomes: OUTCOMES.get().min(normal.max_outcomes),
            max_batch_transactions: BATCH_TRANSACTIONS.get().min(normal.max_batch_transactions),
            ..normal
        }
    }
}
