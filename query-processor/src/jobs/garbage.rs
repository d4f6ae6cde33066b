//! Deletes the rows of dropped or rewritten tables, dropped indexes and rolled-back bulk loads.
//!
//! A large key range is deleted with one range tombstone, and a small or temporary one row by row.
//! Either deletion waits until no snapshot in the cluster is older than the drop. After a crash,
//! the collector finds the remaining garbage by scanning storage for tables and indexes that no
//! catalog lists. It also checks the key ranges of this node's temporary tables.
//!
//! A live transaction on another node may have created a table and committed rows ahead to it. No
//! catalog lists that table yet, so the scan takes its rows for garbage. The transaction's snapshot
//! delays their deletion. If the other node is unreachable until the snapshot expires, the rows are
//! deleted. The transaction's commit then fails, because it conflicts with the deletion on
//! [`reclaim_key`].
//!
//! A standby deletes only its own temporary rows, and leaves all other deletions to the primary. A
//! standby scans for garbage when it is promoted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use commit::reclaim::{reclaim_key, remove};
use commit::staged::abandoned;
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, PREFIX_BYTES, STAGED_CONTENT_TABLE, is_temporary,
    prefix_end, table_of,
};
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::Write;

use crate::execution::large_objects::store::LARGE_OBJECT_TABLE;
use crate::services::catalogs::relations::RelationSummary;
use crate::services::{Services, temporary_tables};

/// How often the garbage collector checks the cluster's oldest snapshot, and whether the cluster is
/// a standby.
const POLL: Duration = Duration::from_secs(1);
/// The minimum delay before the rows of a dropped table or index are deleted. It leaves time for a
/// heartbeat, through which this node learns which snapshots other nodes still use.
const HEARTBEAT_DELAY: Duration = Duration::from_secs(5);
/// The rows of a dropped table or index are deleted after a delay. The delay is
/// `version_retention`, but at least `HEARTBEAT_DELAY` and at most this many milliseconds. An open
/// snapshot can postpone the deletion further. The limit does not break historical reads, because
/// they still see the old versions of the deleted rows.
const DELAY: Threshold = Threshold::new(60_000, 5_000..=6_000);

/// A key prefix whose rows are no longer used and wait to be deleted.
struct GarbageRange {
    prefix: Vec<u8>,
    since: Instant,
    /// The watermark when the collector first saw the prefix. Every transaction that wrote these
    /// rows has a snapshot older than this watermark. The rows are deleted only when no such
    /// snapshot remains.
    seen_at: Option<Timestamp>,
}

/// The queue of key ranges to delete.
#[derive(Default)]
pub struct GarbageCollector {
    waiting: Mutex<VecDeque<GarbageRange>>,
    /// The last time that many row versions became obsolete at once. `None` once storage has been
    /// prompted to garbage-collect them.
    superseded: Mutex<Option<Instant>>,
}

impl GarbageCollector {
    pub fn add(&self, prefixes: Vec<Vec<u8>>) {
        // Ignore the prefixes of system tables, whose rows must never be deleted as garbage. The
        // same holds for large objects and staged blocks, whose tables no catalog lists.
        let is_user_table = |prefix: &Vec<u8>| {
            table_of(prefix).is_some_and(|table| {
                table.0 >= FIRST_USER_TABLE
                    && ![LARGE_OBJECT_TABLE, STAGED_CONTENT_TABLE].contains(&table)
            })
        };
        let waiting = |prefix| GarbageRange { prefix, since: Instant::now(), seen_at: None };
        self.waiting.lock().extend(prefixes.into_iter().filter(is_user_table).map(waiting));
    }

    /// Schedules a dummy write, to be made once the current old row versions have passed their
    /// retention time. Storage garbage-collects old versions only when it applies a write, so an
    /// idle node would otherwise keep them.
    fn collect_versions_later(&self) {
        *self.superseded.lock() = Some(Instant::now());
    }

    /// Returns the garbage collector's main loop, which runs until the runtime shuts down. Call
    /// this before the first session begins, so that data left over from before a restart can be
    /// distinguished from the data of new sessions.
    pub fn run(self: Arc<Self>, services: Arc<Services>) -> impl Future<Output = ()> {
        let (committer, garbage) = (Arc::clone(&services.committer), Arc::clone(&self));
        let orphans = abandoned::orphans(&committer);
        services
            .spawn(abandoned::run(committer, orphans, move || garbage.collect_versions_later()));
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
                while let Some((prefix, since)) = self.next_due(&services)
                    && self.reclaim(&services, &prefix, since).await
                {
                    self.waiting.lock().pop_front();
                }
                self.trigger_version_collection(&services).await;
                runtime::ticks::next(POLL).await;
            }
        }
    }

    fn next_due(&self, services: &Services) -> Option<(Vec<u8>, Instant)> {
        let (mut waiting, watermark) = (self.waiting.lock(), services.storage.watermark());
        let unseen = waiting.iter_mut().rev().take_while(|one| one.seen_at.is_none());
        for range in unseen {
            range.seen_at = Some(watermark);
            services.temporary_tables.note_dropped(&range.prefix, range.since);
        }
        let first = waiting.front()?;
        let is_due = first.since.elapsed()
            >= services.config.version_retention.clamp(HEARTBEAT_DELAY, DELAY.duration())
            && services
                .storage
                .oldest_snapshot()
                .is_none_or(|oldest| Some(oldest) >= first.seen_at);
        is_due.then(|| (first.prefix.clone(), first.since))
    }

    /// Deletes the range if it is still garbage. Returns `false` if the caller should retry later.
    async fn reclaim(&self, services: &Arc<Services>, prefix: &[u8], since: Instant) -> bool {
        if services.node.is_standby() && !is_temporary(prefix) {
            return true;
        }
        // Take a fresh snapshot before checking the catalog again: a commit with an unknown outcome
        // may have added a table or index with this key range.
        let Ok(tau) = services.committer.fresh_snapshot(Timestamp::ZERO).await else {
            return false;
        };
        // A range of temporary tables is reused only when it has no rows.
        let is_reused = |table| services.temporary_tables.is_reused_since(table, since);
        if table_of(prefix).is_some_and(is_reused) || !self.still_garbage(services, prefix) {
            return true;
        }
        let is_removed = remove(&services.committer, prefix, tau).await;
        metrics::counter!("quorate_reclaimed_ranges_total").increment(u64::from(is_removed));
        self.collect_versions_later();
        is_removed
    }

    async fn trigger_version_collection(&self, services: &Services) {
        let retention = services.config.version_retention;
        let Some(since) = self.superseded.lock().filter(|since| since.elapsed() > retention) else {
            return;
        };
        let age = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let then = services.clock.now().earliest.minus_nanos(age);
        if services.storage.oldest_snapshot().is_some_and(|oldest| oldest < then) {
            return;
        }
        let dummy = Write { key: reclaim_key(&[]), value: None, class: None };
        if services
            .committer
            .run_internal_transaction(|_| Ok((vec![dummy.clone()], ())))
            .await
            .is_ok()
        {
            self.superseded.lock().take_if(|last| *last == since);
        }
    }

    /// Checks again that no descriptor refers to the key range. The id of a table without rows
    /// may have been reused. And a failed index build queues its range as garbage, but a retry of
    /// that build may have committed since.
    fn still_garbage(&self, services: &Services, prefix: &[u8]) -> bool {
        let table = protocol::key::table_of(prefix).expect("checked when it was added");
        // The new rows of a running table rewrite are not garbage, although no descriptor refers to
        // them yet. Read the jobs before the catalog: if a rewrite finishes between the two reads,
        // its new table is then found in the catalog.
        let has_no_job = crate::jobs::is_rewrite_target(services, table) == Ok(false);
        let is_garbage = services.with_relations(|all| {
            all.is_complete()
                && all.by_table(table).map_or(has_no_job, |relation| !has_index(relation, prefix))
        });
        is_garbage.unwrap_or(false)
    }

    /// Queues the tables and indexes that are in storage but in no database's catalog.
    fn find_leftovers(&self, services: &Services) {
        let _pin = services.storage.pin_snapshot(services.storage.watermark());
        let tau = services.storage.watermark();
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
            let Ok(relation) = services.with_relations(|all| all.by_table(table).cloned()) else {
                return;
            };
            let prefix = if relation.is_some() { index } else { &index[..size_of_val(&table)] };
            if relation.is_none_or(|relation| !has_index(&relation, prefix)) {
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

/// Whether `relation` still uses the key prefix `prefix`. That is the case if `prefix` is the
/// prefix of the whole relation, of its rows, of their large values, or of a current index.
fn has_index(relation: &RelationSummary, prefix: &[u8]) -> bool {
    let Some(number) = prefix.get(4..PREFIX_BYTES) else { return true };
    let number = u16::from_be_bytes(number.try_into().expect("two bytes"));
    matches!(number, protocol::key::PRIMARY_INDEX | protocol::key::LARGE_VALUE_INDEX)
        || relation.indexes.contains(&number)
}

/// Removes the temporary tables left by sessions from before this node's restart.
async fn remove_abandoned(services: &Services) {
    let Ok(ranges) = temporary_tables::abandoned(services) else { return };
    for range in ranges {
        // Stop at the first failure. The remaining key ranges are removed when the node next
        // starts.
        if !remove(&services.committer, &range.prefix, services.storage.watermark()).await
            || temporary_tables::give_back(services, &range).await.is_err()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_objects_and_staged_blocks_are_never_queued_as_garbage() {
        let collector = GarbageCollector::default();
        collector.add(vec![LARGE_OBJECT_TABLE.0.to_be_bytes().to_vec()]);
        collector.add(vec![STAGED_CONTENT_TABLE.0.to_be_bytes().to_vec()]);
        assert!(collector.waiting.lock().is_empty());
    }
}
