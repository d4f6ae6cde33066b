//! Storage options.

use std::time::Duration;

use protocol::storage_shard::StorageShard;
use protocol::transaction::outcome_retention_nanos;

/// How long superseded versions are kept without a snapshot that pins them: 5.5 minutes
/// (`docs/reference/limits.md`).
const RETENTION_NANOS: u64 = 330 * 1_000_000_000;

/// The configuration of a [`Storage`](crate::Storage).
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// A superseded version stays readable until the watermark is this far past the commit that
    /// superseded it.
    pub retention_nanos: u64,
    /// Storage keeps the record that a transaction has committed for at least this long.
    pub outcome_retention_nanos: u64,
    /// The interval at which garbage is collected and a checkpoint is considered, while transactions
    /// are being applied. After a crash, the journals redeliver those after the last checkpoint.
    pub persist_every: Duration,
    /// A checkpoint is due when the journal entries since the last one have this size.
    pub journal_bytes: u64,
    /// The rows that this replica holds until it first gains or drops a slot. It must not change for an
    /// existing engine.
    pub share: StorageShard,
    /// The memory of the write buffer. With zero, each delivery is merged before its `apply` returns.
    pub buffer_bytes: usize,
}

impl Default for StorageOptions {
    fn default() -> StorageOptions {
        StorageOptions {
            retention_nanos: RETENTION_NANOS,
            outcome_retention_nanos: outcome_retention_nanos(),
            persist_every: Duration::from_secs(1),
            journal_bytes: 128 << 20,
            share: StorageShard::ALL,
            buffer_bytes: 0,
        }
    }
}
