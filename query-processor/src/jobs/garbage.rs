//! Deletes the rows of dropped or rewritten tables, dropped indexes and rolled-back bulk loads.
//!
//! Deletion is delayed until no open snapshot can read them, and uses ordinary small transactions. After a crash, a scan of the
//! stored tables and of this node's temporary table ranges finds what was left.
//!
//! A standby deletes only its own temporary rows. The rest is the primary's to judge, and is scanned for after a promotion.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::{
    FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, PREFIX_BYTES, is_temporary, prefix_end,
};
use protocol::storage::{Direction, ScanRequest};
use protocol::transaction::{CommitRequest, Outcome, Write};
use protocol::{Timestamp, TransactionId};
use tokio::sync::Notify;
use uuid::Uuid;

use crate::services::{Services, temporary_tables};

/// Nobody reads a snapshot older than the transaction age limit and its margin.
const DELAY: Duration = Duration::from_secs(400);
/// How often the cluster's role is checked.
const ROLE_INTERVAL: Duration = Duration::from_secs(5);
/// Keys removed by one transaction.
const BATCH_KEYS: usize = 5_000;

/// Ranges that wait to be emptied.
#[derive(Default)]
pub struct GarbageCollector {
    waiting: Mutex<VecDeque<(Instant, Vec<u8>)>>,
    wake: Notify,
}

impl GarbageCollector {
    pub fn add(&self, prefixes: Vec<Vec<u8>>) {
        let due = Instant::now() + DELAY;
        let mut waiting = self.waiting.lock();
        for prefix in prefixes {
            // The system's own tables are never garbage.
            let table = prefix
                .get(..4)
                .map(|bytes| u32::from_be_bytes(bytes.try_into().expect("four bytes")));
            if table.is_some_and(|table| table >= FIRST_USER_TABLE) {
                waiting.push_back((due, prefix));
            }
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Runs until the runtime ends.
    pub async fn run(self: Arc<Self>, services: Arc<Services>) {
        remove_abandoned(&services).await;
        let mut scanned_epoch = None;
        loop {
            let (is_standby, epoch) = (services.node.is_standby(), Some(services.node.epoch()));
            if !is_standby && std::mem::replace(&mut scanned_epoch, epoch) != epoch {
                self.find_leftovers(&services);
            }
            let next = self.waiting.lock().front().cloned();
            match next {
                None => drop(tokio::time::timeout(ROLE_INTERVAL, self.wake.notified()).await),
                Some((due, _)) if due > Instant::now() => {
                    tokio::time::sleep_until(due.into()).await;
                }
                Some((_, prefix)) if is_standby && !is_temporary(&prefix) => {
                    self.waiting.lock().pop_front();
                }
                Some((_, prefix)) => {
                    // A commit whose outcome was unknown here may name the range, so the catalog must be current.
                    let is_current = services.fresh_snapshot(Timestamp::ZERO).await.is_ok();
                    if !is_current
                        || self.still_garbage(&services, &prefix)
                            && !remove(&services, &prefix).await
                    {
                        tokio::time::sleep(Duration::from_secs(10)).await;
                        continue;
                    }
                    self.waiting.lock().pop_front();
                }
            }
        }
    }

    /// A definition may have come to name the range after all (a table made again under the same number never happens,
    /// but an index build that committed after a retry does).
    fn still_garbage(&self, services: &Services, prefix: &[u8]) -> bool {
        let Ok(catalogs) = services.all_catalogs(services.storage.watermark()) else {
            return false;
        };
        if catalogs.iter().any(|catalog| catalog.check_complete().is_err()) {
            return false;
        }
        let table = protocol::key::table_of(prefix).expect("checked when it was added");
        match catalogs.iter().find_map(|catalog| catalog.relation_of_table(table)) {
            // Nobody knows of rows that a job makes before it has ended.
            None => crate::jobs::is_filled(services, table) == Ok(false),
            Some(relation) => match prefix.get(4..PREFIX_BYTES) {
                Some(number) => {
                    let number = u16::from_be_bytes(number.try_into().expect("two bytes"));
                    number != protocol::key::PRIMARY_INDEX
                        && !relation.indexes.iter().any(|index| index.number == number)
                }
                None => false,
            },
        }
    }

    /// Tables in storage that no database's catalog knows.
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
            let Some(table) = rows.first().and_then(|row| protocol::key::table_of(&row.key)) else {
                break;
            };
            if catalogs.iter().all(|catalog| catalog.relation_of_table(table).is_none()) {
                found.push(table.0.to_be_bytes().to_vec());
            }
            match prefix_end(&table.0.to_be_bytes()) {
                Some(next) => start = Bytes::from(next),
                None => break,
            }
        }
        if !found.is_empty() {
            self.add(found);
        }
    }
}

/// Removes the temporary tables of sessions that ended with an earlier start of this node. Nobody reads them.
async fn remove_abandoned(services: &Services) {
    let Ok(ranges) = temporary_tables::abandoned(services) else { return };
    for range in ranges {
        // What is left of it is found at the next start.
        if !remove(services, &range.prefix).await
            || temporary_tables::give_back(services, &range).await.is_err()
        {
            return;
        }
    }
}

/// Empties a range; `false` if it should be tried again later.
async fn remove(services: &Services, prefix: &[u8]) -> bool {
    let Some(end) = prefix_end(prefix) else { return true };
    loop {
        let tau = services.storage.watermark();
        let request = ScanRequest {
            start: Bytes::copy_from_slice(prefix),
            end: Bytes::copy_from_slice(&end),
            tau,
            direction: Direction::Ascending,
            filter: None,
            limit: Some(BATCH_KEYS as u64),
        };
        let mut rows = Vec::new();
        let Ok(mut cursor) = services.storage.scan(request) else { return false };
        loop {
            match cursor.next_batch(&mut rows, BATCH_KEYS) {
                Ok(true) if rows.len() < BATCH_KEYS => {}
                Ok(_) => break,
                Err(_) => return false,
            }
        }
        if rows.is_empty() {
            return true;
        }
        let writes =
            rows.into_iter().map(|row| Write { key: row.key, value: None, class: None }).collect();
        let request = CommitRequest {
            id: TransactionId(Uuid::now_v7()),
            tau_start: tau,
            writes,
            additions: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        };
        match services.commit.commit(request).await {
            Outcome::Committed { tau_commit } => {
                if services.storage.wait_for(tau_commit).await.is_err() {
                    return false;
                }
            }
            _ => return false,
        }
    }
}
