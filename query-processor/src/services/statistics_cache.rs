//! Stores planner statistics as system rows and caches them.
//!
//! ```text
//! STATISTICS_TABLE, index 1:  relation OID (4)  →  statistics
//!                   index 2:  relation OID (4)  →  stamp (8)
//! ```
//!
//! A *stamp* identifies the ANALYZE that produced the statistics. Every [`AGE`] the node compares
//! the cached stamps with the stored ones, and evicts what another node has analyzed since. The
//! *epoch* counts such changes and invalidates cached plans. A query processor process has its own
//! cache, and compares it whenever the node's *version* rises.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use planner::Statistics;
use protocol::Timestamp;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, STATISTICS_TABLE, SystemIndex, prefix};
use protocol::storage::StoredRow;
use protocol::transaction::{ConflictClass, Write};
use types::{Oid, SqlResult};

use crate::governor::counted_map::CountedMap;
use crate::services::Services;
use crate::statistics::analyzed::{Analyzed, Cause, decode, encode};
use crate::statistics::growth::{Table, TableGrowth};

/// How long statistics are cached. After ANALYZE on another node, this process uses the new
/// statistics within this time.
pub const AGE: Duration = Duration::from_secs(10);
/// The statistics of a relation that is in no catalog are kept for this long after its ANALYZE,
/// because the transaction that creates the relation may still be open.
const UNCOMMITTED_MICROSECONDS: i64 = 3_600_000_000;

/// This process's cache of planner statistics.
#[derive(Default)]
pub struct StatisticsCache {
    /// The cached statistics by relation. The value is `None` for a relation that has no
    /// statistics.
    known: CountedMap<Oid, Option<Arc<Analyzed>>>,
    epoch: AtomicU64,
    /// A checksum of the stored stamps at the last comparison.
    checksum: AtomicU64,
    /// How many comparisons have found another checksum.
    stored_changes: AtomicU64,
    pub growth: TableGrowth,
}

fn key(index: u16, relation: Oid) -> Bytes {
    let mut key = prefix(STATISTICS_TABLE, index).to_vec();
    key.put_u32(relation);
    key.into()
}

impl StatisticsCache {
    /// Rises whenever cached statistics change.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Rises whenever stored statistics are seen to change, even those that this process has not cached.
    pub fn version(&self) -> u64 {
        self.epoch() + self.stored_changes.load(Ordering::Acquire)
    }

    pub fn of(&self, services: &Services, relation: Oid) -> Option<Arc<Analyzed>> {
        if let Some(known) = self.known.held().get(&relation) {
            return known.clone();
        }
        let found = match read(services, relation) {
            Ok(found) => found.map(Arc::new),
            // Log the error and plan without statistics, instead of failing the statement.
            Err(error) => {
                tracing::warn!(%error, relation, "could not read statistics");
                None
            }
        };
        // An ANALYZE that ended during the read has cached newer statistics.
        self.known.held().entry(relation).or_insert(found).clone()
    }

    /// Stores the result of an ANALYZE, and waits for the commit. Returns `false` if the result of
    /// another ANALYZE [was kept instead](Analyzed::next).
    pub async fn keep(
        &self,
        services: &Services,
        (relation, storage): Table,
        statistics: Statistics,
        cause: Cause,
    ) -> SqlResult<bool> {
        let statistics = Arc::new(statistics);
        let now = services.now();
        let analyzed = services
            .committer
            .run_internal_transaction(|tau| {
                let stored = services.read_row(&key(PRIMARY_INDEX, relation), tau)?;
                let stored = stored.and_then(|bytes| decode(&bytes));
                let analyzed =
                    Analyzed::next(stored, (Arc::clone(&statistics), storage), cause, now);
                let write = |index, value: Vec<u8>| Write {
                    key: key(index, relation),
                    value: Some(value.into()),
                    class: Some(ConflictClass::Exclusive),
                };
                let stamps = write(
                    SystemIndex::StatisticsStamps.number(),
                    analyzed.stamp.to_be_bytes().to_vec(),
                );
                Ok((vec![write(PRIMARY_INDEX, encode(&analyzed)), stamps], analyzed))
            })
            .await?;
        let is_stored = Arc::ptr_eq(&analyzed.statistics, &statistics);
        self.known.held().insert(relation, Some(Arc::new(analyzed)));
        self.growth.forget(relation);
        self.epoch.fetch_add(1, Ordering::Relaxed);
        Ok(is_stored)
    }

    /// Evicts the cached statistics whose version stamp differs from the stored one. Returns the
    /// relations that have stored statistics.
    pub fn compare(&self, services: &Services) -> SqlResult<Vec<Oid>> {
        let mut stored = std::collections::HashMap::new();
        for row in
            rows(services, SystemIndex::StatisticsStamps.number(), services.storage.watermark())?
        {
            let (mut relation, mut stamp) = (&row.key[PREFIX_BYTES..], &row.value[..]);
            if relation.len() == 4 && stamp.len() == 8 {
                stored.insert(relation.get_u32(), stamp.get_u64());
            }
        }
        let checksum = stored.values().fold(0, |sum: u64, stamp| sum.wrapping_add(*stamp));
        if self.checksum.swap(checksum, Ordering::Relaxed) != checksum {
            self.stored_changes.fetch_add(1, Ordering::Release);
        }
        let mut has_evicted = false;
        self.known.held().retain(|relation, known| {
            let is_same = known.as_ref().map(|known| known.stamp) == stored.get(relation).copied();
            if !is_same {
                self.growth.forget(*relation);
                has_evicted = true;
            }
            is_same
        });
        if has_evicted {
            self.epoch.fetch_add(1, Ordering::Relaxed);
        }
        Ok(stored.into_keys().collect())
    }

    /// Deletes the statistics of relations that are in no catalog, unless they are recent.
    pub async fn remove(&self, services: &Services, missing: Vec<Oid>) -> SqlResult<()> {
        let recent = services.now() - UNCOMMITTED_MICROSECONDS;
        let mut relations = Vec::new();
        for relation in missing {
            self.known.held().remove(&relation);
            if read(services, relation)?.is_none_or(|stored| stored.times.last < recent) {
                relations.push(relation);
            }
            tokio::task::yield_now().await;
        }
        if relations.is_empty() {
            return Ok(());
        }
        let remove =
            |index, relation| Write { key: key(index, relation), value: None, class: None };
        services
            .committer
            .run_internal_transaction(|_| {
                let of = |relation: &Oid| {
                    [
                        remove(PRIMARY_INDEX, *relation),
                        remove(SystemIndex::StatisticsStamps.number(), *relation),
                    ]
                };
                Ok((relations.iter().flat_map(of).collect(), ()))
            })
            .await
    }
}

fn rows(services: &Services, index: u16, tau: Timestamp) -> SqlResult<Vec<StoredRow>> {
    services.rows_with_prefix(prefix(STATISTICS_TABLE, index).to_vec(), tau)
}

fn read(services: &Services, relation: Oid) -> SqlResult<Option<Analyzed>> {
    let stored = services.read_row(&key(PRIMARY_INDEX, relation), services.storage.watermark())?;
    Ok(stored.and_then(|bytes| decode(&bytes)))
}
