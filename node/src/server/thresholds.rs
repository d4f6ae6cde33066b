//! Applies `--tiny-thresholds`, an option for tests, to the limits that the node passes to its
//! roles as configuration.

use membership::member::hooks::Hooks;
use protocol::threshold::Threshold;
use query_processor::Shortcut;
use storage::{DiskOptions, PageOptions};

pub const TRANSACTION_MEMORY: Threshold = Threshold::unlimited(1 << 10..=32 << 10);
pub const WRITE_BUFFER_BYTES: Threshold = Threshold::new(32 << 20, 8 << 10..=512 << 10);

const BLOCK_CACHE_BYTES: Threshold = Threshold::unlimited(64 << 10..=2 << 20);
const MEMTABLE_BYTES: Threshold = Threshold::unlimited(256 << 10..=4 << 20);
const FILE_BYTES: Threshold = Threshold::unlimited(64 << 10..=1 << 20);
const LARGE_VALUE_BYTES: Threshold = Threshold::unlimited(64 << 10..=256 << 10);
const INGEST_WRITES: Threshold = Threshold::unlimited(16..=256);

const PAGE_CACHE_BYTES: Threshold = Threshold::unlimited(64 << 10..=2 << 20);
const PAGE_BYTES: Threshold = Threshold::unlimited(256..=4 << 10);
const DELTA_BYTES: Threshold = Threshold::unlimited(64..=1 << 10);
const KEYS_PER_THREAD: Threshold = Threshold::unlimited(16..=128);
const FANOUT: Threshold = Threshold::unlimited(4..=16);
const CHECKPOINT_BYTES: Threshold = Threshold::unlimited(64 << 10..=1 << 20);

const CONFLICT_KEYS: Threshold = Threshold::unlimited(64..=512);
const CONFLICT_TABLES: Threshold = Threshold::unlimited(16..=64);
const CONFLICT_NANOS: Threshold = Threshold::unlimited(1_000_000_000..=4_000_000_000);
const OUTCOMES: Threshold = Threshold::unlimited(64..=1_024);
const BATCH_TRANSACTIONS: Threshold = Threshold::unlimited(1..=8);

pub fn disk(normal: DiskOptions) -> DiskOptions {
    DiskOptions {
        cache_bytes: BLOCK_CACHE_BYTES.cap(normal.cache_bytes),
        memtable_bytes: MEMTABLE_BYTES.cap(normal.memtable_bytes),
        file_bytes: FILE_BYTES.cap(normal.file_bytes),
        ingest_writes: INGEST_WRITES.get().min(normal.ingest_writes),
        large_value_bytes: LARGE_VALUE_BYTES.get().min(normal.large_value_bytes),
        ..normal
    }
}

pub fn pages(normal: PageOptions) -> PageOptions {
    PageOptions {
        cache_bytes: PAGE_CACHE_BYTES.get().min(normal.cache_bytes),
        page_bytes: PAGE_BYTES.get().min(normal.page_bytes),
        delta_bytes: DELTA_BYTES.get().min(normal.delta_bytes),
        fanout: FANOUT.get().min(normal.fanout),
        checkpoint_bytes: CHECKPOINT_BYTES.get().min(normal.checkpoint_bytes),
        keys_per_thread: KEYS_PER_THREAD.get().min(normal.keys_per_thread),
        copies_live_rows: Shortcut::LiveRowCopies.is_on(),
        large_value_bytes: LARGE_VALUE_BYTES.get().min(normal.large_value_bytes),
        ..normal
    }
}

/// Applies `--tiny-thresholds` and `--disable-shortcuts` to the configuration of the node's roles.
/// Without those options, the roles get their defaults.
pub struct ThresholdHooks;

impl Hooks for ThresholdHooks {
    fn adjudicator_config(&self) -> adjudicator::Config {
        let normal = adjudicator::Config::default();
        adjudicator::Config {
            max_keys: CONFLICT_KEYS.get().min(normal.max_keys),
            max_tables: CONFLICT_TABLES.get().min(normal.max_tables),
            history_age_nanos: CONFLICT_NANOS.cap(normal.history_age_nanos),
            max_outcomes: OUTCOMES.get().min(normal.max_outcomes),
            max_batch_transactions: match Shortcut::BatchedCommits.is_on() {
                true => BATCH_TRANSACTIONS.get().min(normal.max_batch_transactions),
                false => 1,
            },
            groups_commits: Shortcut::BatchedCommits.is_on(),
            ..normal
        }
    }

    fn delivers_inline(&self) -> bool {
        Shortcut::InlineCommits.is_on()
    }
}
