//! Deletes the rows of dropped or rewritten tables, dropped indexes and rolled-back bulk loads.
//!
//! A large range is deleted with one range tombstone, and a small or temporary one row by row. Both wait until no snapshot in the
//! cluster is older than the drop. After a crash, a scan of the stored tables and indexes and of this node's temporary table ranges
//! finds what was left.
//!
//! That scan also finds rows that a live transaction on another node has committed ahead, and its snapshot protects them. If that
//! node is unreachable for so long that its snapshot is forgotten, the deletion's lock makes its commit fail.
//!
//! A standby deletes only its own temporary rows. The rest is the primary's to judge, and is scanned for after a promotion.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, PREFIX_BYTES, is_temporary, prefix_end,
    range_deletion_key, table_of,
};
use protocol::storage::{Direction, ReadError, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, Outcome, Write};
use protocol::{ClusterVersion, Timestamp, TransactionId};
use uuid::Uuid;

use crate::jobs::staged;
use crate::services::commit::submit::request_at;
use crate::services::{Services, reclaim_key, temporary_tables};

/// How often the cluster's role and its oldest snapshot are checked.
const POLL: Duration = Duration::from_secs(1);
/// The least delay. The snapshots of other nodes are known after a heartbeat.
const HEARTBEAT_DELAY: Duration = Duration::from_secs(5);
/// The longest delay, in milliseconds. Reads of the past do not need one, because they see old versions of the deleted rows.
const DELAY: Threshold = Threshold::new(60_000, 5_000..=6_000);
/// Keys removed by one transaction.
const BATCH_KEYS: Threshold = Threshold::new(5_000, 4..=64);
const BATCH_BYTES: Threshold = Threshold::new(8 << 20, 128..=4_096);

/// A prefix whose rows are garbage.
struct Waiting {
    prefix: Vec<u8>,
    since: Instant,
    /// The watermark when the collector first saw it. Only older snapshots can belong to its writer.
    seen_at: Option<Timestamp>,
}

/// Ranges that wait to be emptied.
#[derive(Default)]
pub struct GarbageCollector {
    waiting: Mutex<VecDeque<Waiting>>,
    /// When many row versions were last superseded, if they may not be collected yet.
    superseded: Mutex<Option<Instant>>,
}

impl GarbageCollector {
    pub fn add(&self, prefixes: Vec<Vec<u8>>) {
        // The system's own tables are never garbage.
        let is_users =
            |prefix: &Vec<u8>| table_of(prefix).is_some_and(|table| table.0 >= FIRST_USER_TABLE);
        let waiting = |prefix| Waiting { prefix, since: Instant::now(), seen_at: None };
        self.waiting.lock().extend(prefixes.into_iter().filter(is_users).map(waiting));
    }

    /// Storage collects old versions only while something is written. This makes sure that something is, once they are due.
    pub(crate) fn collect_versions_later(&self) {
        *self.superseded.lock() = Some(Instant::now());
    }

    /// Must be called before the first session begins. The future runs until the runtime ends.
    pub fn run(self: Arc<Self>, services: Arc<Services>) -> impl Future<Output = ()> {
        services.spawn(staged::run(
            Arc::clone(&services),
            Arc::clone(&self),
            staged::orphans(&services),
        ));
        async move {
            remove_abandoned(&services).await;
            let mut scanned_epoch = None;
            loop {
                let epoch = Some(services.node.epoch());
                if !services.node.is_standby()
                    && std::mem::replace(&mut scanned_epoch, epoch) != epoch
                {
                    self.find_leftovers(&services);
                }
                while let Some(prefix) = self.next_due(&services)
                    && self.reclaim(&services, &prefix).await
                {
                    self.waiting.lock().pop_front();
                }
                self.wake_storage(&services).await;
                tokio::time::sleep(POLL).await;
            }
        }
    }

    fn next_due(&self, services: &Services) -> Option<Vec<u8>> {
        let (mut waiting, watermark) = (self.waiting.lock(), services.storage.watermark());
        let unseen = waiting.iter_mut().rev().take_while(|one| one.seen_at.is_none());
        unseen.for_each(|one| one.seen_at = Some(watermark));
        let first = waiting.front()?;
        let is_due = first.since.elapsed()
            >= services.config.version_retention.clamp(HEARTBEAT_DELAY, DELAY.duration())
            && services
                .storage
                .oldest_snapshot()
                .is_none_or(|oldest| Some(oldest) >= first.seen_at);
        is_due.then(|| first.prefix.clone())
    }

    /// `false` if it should be tried again later.
    async fn reclaim(&self, services: &Services, prefix: &[u8]) -> bool {
        if services.node.is_standby() && !is_temporary(prefix) {
            return true;
        }
        // A commit whose outcome was unknown here may name the range, so the catalog must be current.
        let Ok(tau) = services.fresh_snapshot(Timestamp::ZERO).await else { return false };
        if !self.still_garbage(services, prefix) {
            return true;
        }
        let is_removed = remove(services, prefix, tau).await;
        metrics::counter!("quorate_reclaimed_ranges_total").increment(u64::from(is_removed));
        self.collect_versions_later();
        is_removed
    }

    async fn wake_storage(&self, services: &Services) {
        let retention = services.config.version_retention;
        let Some(since) = self.superseded.lock().filter(|since| since.elapsed() > retention) else {
            return;
        };
        let age = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let then = services.clock.now().earliest.minus_nanos(age);
        if services.storage.oldest_snapshot().is_some_and(|oldest| oldest < then) {
            return;
        }
        let nothing = Write { key: reclaim_key(&[]), value: None, class: None };
        if services.run_internal_transaction(|_| Ok((vec![nothing.clone()], ()))).await.is_ok() {
            self.superseded.lock().take_if(|last| *last == since);
        }
    }

    /// A definition may have come to name the range after all (a table made again under the same number never happens,
    /// but an index build that committed after a retry does).
    fn still_garbage(&self, services: &Services, prefix: &[u8]) -> bool {
        let table = protocol::key::table_of(prefix).expect("checked when it was added");
        // No definition names the rows of a running job. Jobs are read first, so that one that ends meanwhile is in the catalog.
        let has_no_job = crate::jobs::is_filled(services, table) == Ok(false);
        let Ok(catalogs) = services.all_catalogs(services.storage.watermark()) else {
            return false;
        };
        if catalogs.iter().any(|catalog| catalog.check_complete().is_err()) {
            return false;
        }
        match catalogs.iter().find_map(|catalog| catalog.relation_of_table(table)) {
            None => has_no_job,
            Some(relation) => !has_index(relation, prefix),
        }
    }

    /// Tables and indexes in storage that no database's catalog knows.
    fn find_leftovers(&self, services: &Services) {
        let tau = services.storage.watermark();
        let Ok(catalogs) = services.all_catalogs(tau) else { return };
        let mut start = Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes());
        let mut found = Vec::new();
        loop {
            let request = ScanRequest {
                start: start.clone(),
                end: Bytes::copy_from_slice(&FIRST_TEMPORARY_TABLE.to_be_bytes()),
                tau,
                direction: Direction::Ascending,
                filter: None,
                limit: Some(1),
            };
            let mut rows = Vec::new();
            let Ok(mut cursor) = services.storage.scan(request) else { return };
            if cursor.next_batch(&mut rows, 1).is_err() {
                return;
            }
            let Some((table, index)) =
                rows.first().and_then(|row| table_of(&row.key).zip(row.key.get(..PREFIX_BYTES)))
            else {
                break;
            };
            let relation = catalogs.iter().find_map(|catalog| catalog.relation_of_table(table));
            let prefix = if relation.is_some() { index } else { &index[..size_of_val(&table)] };
            if relation.is_none_or(|relation| !has_index(relation, prefix)) {
                found.push(prefix.to_vec());
            }
            match prefix_end(prefix) {
                Some(next) => start = Bytes::from(next),
                None => break,
            }
        }
        if !found.is_empty() {
            self.add(found);
        }
    }
}

/// Whether `prefix` is that of the whole relation, or of one of its indexes.
fn has_index(relation: &catalog::Relation, prefix: &[u8]) -> bool {
    let Some(number) = prefix.get(4..PREFIX_BYTES) else { return true };
    let number = u16::from_be_bytes(number.try_into().expect("two bytes"));
    number == protocol::key::PRIMARY_INDEX
        || relation.indexes.iter().any(|index| index.number == number)
}

/// Removes the temporary tables of sessions that ended with an earlier start of this node. Nobody reads them.
async fn remove_abandoned(services: &Services) {
    let Ok(ranges) = temporary_tables::abandoned(services) else { return };
    for range in ranges {
        // What is left of it is found at the next start.
        if !remove(services, &range.prefix, services.storage.watermark()).await
            || temporary_tables::give_back(services, &range).await.is_err()
        {
            return;
        }
    }
}

/// Empties a range that was garbage at `tau`; `false` if it should be tried again later.
async fn remove(services: &Services, prefix: &[u8], mut tau: Timestamp) -> bool {
    let Some(end) = prefix_end(prefix).map(Bytes::from) else { return true };
    // Each scan continues after the last one, and does not walk over its tombstones.
    let (mut start, mut has_tombstone) = (Bytes::copy_from_slice(prefix), false);
    loop {
        let (direction, limit) = (Direction::Ascending, Some(BATCH_KEYS.get() as u64));
        let scan = ScanRequest { start, end: end.clone(), tau, direction, filter: None, limit };
        let Ok((mut writes, is_full)) = deletions(services, scan) else { return false };
        let Some(last) = writes.last() else { return true };
        start = [&last.key[..], &[0]].concat().into();
        if is_full && !is_temporary(prefix) && services.allows(ClusterVersion::V2) {
            // What is left after a range tombstone comes from a large transaction that is still being resolved.
            if std::mem::replace(&mut has_tombstone, true) {
                return false;
            }
            let key = range_deletion_key(prefix).into();
            writes = vec![Write { key, value: Some(Bytes::new()), class: None }];
            start = Bytes::copy_from_slice(prefix);
        }
        let mut request = request_at(TransactionId(Uuid::now_v7()), tau, writes);
        if !is_temporary(prefix) {
            request
                .checks
                .push(Check { key: reclaim_key(prefix), class: ConflictClass::Exclusive });
        }
        let Outcome::Committed { tau_commit } = services.commit.commit(request).await else {
            return false;
        };
        if services.storage.wait_for(tau_commit).await.is_err() {
            return false;
        }
        tau = tau_commit;
    }
}

/// Storage copies each deleted row to its history, so a batch is bounded in bytes too. Also returns whether it is full.
fn deletions(services: &Services, scan: ScanRequest) -> Result<(Vec<Write>, bool), ReadError> {
    let (mut cursor, mut writes, mut bytes) = (services.storage.scan(scan)?, Vec::new(), 0);
    while bytes < BATCH_BYTES.get() {
        let visited = cursor.visit(16, &mut |key, value| {
            bytes += value.len();
            writes.push(Write { key: Bytes::copy_from_slice(key), value: None, class: None });
            Ok(())
        })?;
        if !visited.more {
            break;
        }
    }
    let is_full = writes.len() >= BATCH_KEYS.get() || bytes >= BATCH_BYTES.get();
    Ok((writes, is_full))
}
