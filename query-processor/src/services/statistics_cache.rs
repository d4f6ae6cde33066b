//! Stores planner statistics as system rows and caches them.
//!
//! ```text
//! STATISTICS_TABLE, index 1:  relation OID (4)  →  statistics
//!                   index 2:  relation OID (4)  →  stamp (8)
//! ```
//!
//! A *stamp* identifies the ANALYZE that produced the statistics. Every [`AGE`] the node compares
//! the stamps that have changed with the cached ones, and evicts what another node has analyzed since. The
//! *epoch* counts such changes and makes cached plans check their statistics. A query processor process
//! has its own cache, and compares all of it whenever the node's epoch rises.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use catalog::databases::trailing_oid;
use limits::shared::Mutex;
use planner::Statistics;
use protocol::key::{PRIMARY_INDEX, STATISTICS_TABLE, SystemIndex, prefix};
use protocol::long_timers;
use protocol::storage::ChangeWatch;
use protocol::transaction::{ConflictClass, Write};
use types::{Oid, SqlResult};

use crate::errors;
use crate::services::Services;
use crate::services::byte_cache::{ByteCache, share_of_memory};
use crate::statistics::analyzed::{Analyzed, Cause, decode, encode};
use crate::statistics::growth::{Table, TableGrowth};

/// How long statistics are cached. After ANALYZE on another node, this process uses the new
/// statistics within this time.
pub const AGE: Duration = Duration::from_secs(10);
/// The statistics of a relation that is in no catalog are kept for this long after its ANALYZE,
/// because the transaction that creates the relation may still be open.
const UNCOMMITTED_MICROSECONDS: i64 = 3_600_000_000;
/// The cache takes at most this part of the node's memory.
const MEMORY_DIVISOR: usize = 16;
/// The estimated memory of statistics for each byte that they take in storage.
const BYTES_PER_STORED_BYTE: usize = 6;
/// The number of stamps that are read at a time.
const BATCH_STAMPS: usize = 1_000;

/// This process's cache of planner statistics.
#[derive(Default)]
pub struct StatisticsCache {
    /// The cached statistics by relation. The value is `None` for a relation that has no
    /// statistics.
    known: ByteCache<Oid, Option<Arc<Analyzed>>>,
    epoch: AtomicU64,
    /// Reports the stamps that change. Only the node has it, from its first comparison on.
    watch: Mutex<Option<Arc<dyn ChangeWatch>>>,
    /// With a `watch`, the relations that were cached since the last comparison. Their statistics may
    /// have been read before a change that this comparison has seen.
    unverified: Mutex<Option<BTreeSet<Oid>>>,
    pub growth: TableGrowth,
}

fn key(index: u16, relation: Oid) -> Bytes {
    let mut key = prefix(STATISTICS_TABLE, index).to_vec();
    key.put_u32(relation);
    key.into()
}

fn stamp_key(relation: Oid) -> Bytes {
    key(SystemIndex::StatisticsStamps.number(), relation)
}

fn capacity() -> usize {
    share_of_memory(MEMORY_DIVISOR, usize::MAX)
}

impl StatisticsCache {
    /// Rises whenever statistics are seen to change, even those that this process has not cached.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub fn of(&self, services: &Services, relation: Oid) -> Option<Arc<Analyzed>> {
        if let Some(known) = self.known.get(&relation) {
            return known;
        }
        let (found, stored_bytes) = match read(services, relation) {
            Ok(Some((found, stored_bytes))) => (Some(Arc::new(found)), stored_bytes),
            Ok(None) => (None, 0),
            // Log the error and plan without statistics, instead of failing the statement.
            Err(error) => {
                tracing::warn!(%error, relation, "could not read statistics");
                (None, 0)
            }
        };
        // An ANALYZE that ended during the read has cached newer statistics.
        let bytes = stored_bytes * BYTES_PER_STORED_BYTE;
        let known = self.known.get_or_insert(relation, found, bytes, capacity());
        self.note_cached(relation);
        known
    }

    fn note_cached(&self, relation: Oid) {
        if let Some(unverified) = &mut *self.unverified.lock() {
            unverified.insert(relation);
        }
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
        let bytes = encode(&analyzed).len() * BYTES_PER_STORED_BYTE;
        self.known.insert(relation, Some(Arc::new(analyzed)), bytes, capacity());
        self.note_cached(relation);
        self.growth.forget(relation);
        self.epoch.fetch_add(1, Ordering::Release);
        Ok(is_stored)
    }

    /// Evicts the cached statistics whose stamp differs from the stored one. Returns the relations whose
    /// stored statistics have changed since the last call, if these are known.
    pub fn compare(&self, services: &Services) -> SqlResult<Option<Vec<Oid>>> {
        let storage = &services.storage;
        // The watch is put back only on success, so that the comparison after an error is complete.
        let mut watch = self.watch.lock().take();
        let mut relations = self.unverified.lock().as_mut().map(std::mem::take).unwrap_or_default();
        let keys = watch.as_ref().and_then(|watch| watch.take(storage.watermark()));
        let changed: Option<Vec<Oid>> =
            keys.map(|keys| keys.iter().map(|key| trailing_oid(key)).collect());
        if let Some(changed) = &changed {
            relations.extend(changed);
        } else {
            watch = storage.watch(stamp_key(0), stamp_key(Oid::MAX));
            *self.unverified.lock() = watch.is_some().then(BTreeSet::new);
            relations.extend(self.known.keys());
        }
        let mut has_changed = changed.is_none();
        for batch in Vec::from_iter(relations).chunks(BATCH_STAMPS) {
            let keys: Vec<Bytes> = batch.iter().copied().map(stamp_key).collect();
            let stamps =
                storage.multi_get(&keys, storage.watermark()).map_err(errors::from_read)?;
            for (relation, stored) in batch.iter().zip(stamps) {
                let stored =
                    stored.and_then(|stamp| stamp.first_chunk().copied()).map(u64::from_be_bytes);
                let cached = self.known.peek(relation).map(|known| known.map(|known| known.stamp));
                if cached != Some(stored) {
                    self.known.remove(relation);
                    self.growth.forget(*relation);
                    has_changed = true;
                }
            }
        }
        self.epoch.fetch_add(has_changed.into(), Ordering::Release);
        *self.watch.lock() = watch;
        Ok(changed)
    }

    /// Deletes the statistics of relations that are in no catalog, unless they are recent or the cluster
    /// is a standby. Returns the relations that still have statistics.
    pub async fn remove(
        &self,
        services: &Services,
        missing: &BTreeSet<Oid>,
    ) -> SqlResult<BTreeSet<Oid>> {
        let recent = services.now() - long_timers::microseconds(UNCOMMITTED_MICROSECONDS);
        let (mut relations, mut kept) = (Vec::new(), BTreeSet::new());
        for &relation in missing {
            self.known.remove(&relation);
            if !is_analyzed(services, relation)? {
                continue;
            }
            let is_old =
                read(services, relation)?.is_none_or(|(stored, _)| stored.times.last < recent);
            match is_old && !services.node.is_standby() {
                true => relations.push(relation),
                false => kept.extend([relation]),
            }
        }
        if relations.is_empty() {
            return Ok(kept);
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
            .await?;
        Ok(kept)
    }
}

/// Whether the relation has stored statistics.
pub fn is_analyzed(services: &Services, relation: Oid) -> SqlResult<bool> {
    Ok(services.read_row(&stamp_key(relation), services.storage.watermark())?.is_some())
}

/// All relations that have stored statistics.
pub fn analyzed_relations(services: &Services) -> SqlResult<Vec<Oid>> {
    let start = SystemIndex::StatisticsStamps.prefix().to_vec();
    let rows = services.rows_with_prefix(start, services.storage.watermark())?;
    Ok(rows.iter().map(|row| trailing_oid(&row.key)).collect())
}

/// The stored statistics of a relation, and their size in storage.
fn read(services: &Services, relation: Oid) -> SqlResult<Option<(Analyzed, usize)>> {
    let stored = services.read_row(&key(PRIMARY_INDEX, relation), services.storage.watermark())?;
    Ok(stored.and_then(|bytes| Some((decode(&bytes)?, bytes.len()))))
}
