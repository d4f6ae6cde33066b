//! What can be set.

use std::time::Duration;

use protocol::storage_shard::StorageShard;
use protocol::transaction::OUTCOME_RETENTION_NANOS;

use crate::row_cache::RowCacheOptions;

/// How long superseded versions are kept without a snapshot that pins them: 5.5 minutes (`docs/reference/limits.md`).
const RETENTION_NANOS: u64 = 330 * 1_000_000_000;

/// How storage behaves.
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// Superseded versions stay readable for this long behind the watermark.
    pub retention_nanos: u64,
    /// Outcomes can be asked for at least this long.
    pub outcome_retention_nanos: u64,
    /// How often what is applied is made durable, while anything is applied. What is lost in between the journals
    /// deliver again.
    pub persist_every: Duration,
    /// Rows kept in memory.
    pub row_cache: RowCacheOptions,
    /// Rows that are kept; others are not found here. The same for as long as the engine exists.
    pub share: StorageShard,
}

impl Default for StorageOptions {
    fn default() -> StorageOptions {
        StorageOptions {
            retention_nanos: RETENTION_NANOS,
            outcome_retention_nanos: OUTCOME_RETENTION_NANOS,
            persist_every: Duration::from_secs(1),
            row_cache: RowCacheOptions::default(),
            share: StorageShard::ALL,
        }
    }
}
