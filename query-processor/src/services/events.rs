//! The stored form of the event log, `sys.events`, and its limits.
//!
//! ```text
//!  table ‖ 1 ‖ time ‖ unique number    a format byte, then the event
//! ```
//!
//! Every event has a key of its own and is written without a conflict check, so it conflicts with
//! nothing. Events are written from cluster version 3 on.

use bytes::{BufMut, Bytes};
use protocol::key::{
    CLUSTER_EVENT_TABLE, DEFINITION_EVENT_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix,
};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::transaction::Write;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use types::Oid;

const FORMAT: u8 = 1;
/// How many events of each [`Log`] are shown.
const KEPT_EVENTS: usize = 10_000;
/// How long an event is shown: 90 days.
const KEPT_MICROSECONDS: i64 = 90 * 24 * 3_600 * 1_000_000;
/// The longest event description. Longer ones are truncated.
const DESCRIPTION_BYTES: usize = 1_000;
/// The maximum number of expired events that one transaction deletes.
const EXPIRY_BATCH: usize = 1_000;

/// The two parts of the event log. Each has its own size limit, so that the many DDL events of a
/// migration do not evict the record of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Log {
    /// Events about DDL and roles. They are included in backups and replicated to standbys.
    Definitions,
    /// Events about nodes, journals and disks. They are local to each cluster.
    Cluster,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When the event happened, in microseconds since 2000-01-01 UTC.
    pub happened_at: i64,
    pub kind: String,
    /// The node that the event concerns, or that ran the statement.
    pub node: Option<u32>,
    pub author: Option<Author>,
    pub description: String,
}

/// The role that ran a statement, with the names that the role and the database had at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub role: Oid,
    pub role_name: String,
    pub database_name: String,
}

impl Log {
    pub const ALL: [Log; 2] = [Log::Definitions, Log::Cluster];

    fn table(self) -> TableId {
        match self {
            Log::Definitions => DEFINITION_EVENT_TABLE,
            Log::Cluster => CLUSTER_EVENT_TABLE,
        }
    }

    fn key(self, happened_at: i64, unique: u64) -> Bytes {
        let mut key = prefix(self.table(), PRIMARY_INDEX).to_vec();
        key.put_i64(happened_at.max(0));
        key.put_u64(unique);
        key.into()
    }

    /// The write that stores an event. `unique` distinguishes and orders the events of one
    /// microsecond.
    pub fn insertion(self, mut event: Event, unique: u64) -> Write {
        if event.description.len() > DESCRIPTION_BYTES {
            event.description.truncate(event.description.floor_char_boundary(DESCRIPTION_BYTES));
            event.description.push('…');
        }
        let value = postcard::to_extend(&event, vec![FORMAT]).expect("plain data");
        Write { key: self.key(event.happened_at, unique), value: Some(value.into()), class: None }
    }

    pub fn deletion(self, happened_at: i64, unique: u64) -> Write {
        Write { key: self.key(happened_at, unique), value: None, class: None }
    }

    /// Reads the newest `limit` event rows as of `tau`, newest first.
    fn newest_rows(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        limit: usize,
    ) -> Result<Vec<StoredRow>, ReadError> {
        let bound = |index| Bytes::copy_from_slice(&prefix(self.table(), index));
        let mut cursor = storage.scan(ScanRequest {
            start: bound(PRIMARY_INDEX),
            end: bound(PRIMARY_INDEX + 1),
            tau,
            direction: Direction::Descending,
            filter: None,
            limit: Some(limit as u64),
        })?;
        let mut rows = Vec::new();
        while cursor.next_batch(&mut rows, EXPIRY_BATCH)? {}
        Ok(rows)
    }

    /// The key of the newest event as of `tau`. Callers compare it with an earlier result to detect
    /// that an event was added.
    pub fn newest_key(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
    ) -> Result<Option<Bytes>, ReadError> {
        Ok(self.newest_rows(storage, tau, 1)?.pop().map(|row| row.key))
    }

    /// Reads the events that are within the log's limits on age and count, oldest first. Other
    /// events are left out even if they have not been deleted yet.
    pub fn read(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        now: i64,
    ) -> Result<Vec<Event>, ReadError> {
        let rows = self.newest_rows(storage, tau, KEPT_EVENTS)?;
        let decode = |row: &StoredRow| {
            let encoded = row.value.strip_prefix(&[FORMAT]);
            let event = encoded.and_then(|encoded| postcard::from_bytes(encoded).ok());
            event.ok_or_else(|| ReadError::Corrupt("invalid row in the event log".to_owned()))
        };
        rows[..kept(&rows, now)].iter().rev().map(decode).collect()
    }

    /// The writes that delete the next batch of events beyond the log's limits on age and count.
    /// Empty if there are no such events.
    pub fn expiry_batch(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        now: i64,
    ) -> Result<Vec<Write>, ReadError> {
        let rows = self.newest_rows(storage, tau, KEPT_EVENTS + EXPIRY_BATCH)?;
        let expired = rows[kept(&rows, now)..].iter().take(EXPIRY_BATCH).rev();
        Ok(expired.map(|row| Write { key: row.key.clone(), value: None, class: None }).collect())
    }
}

/// How many of the event rows, given newest first, are within the event log's limits on age and
/// count.
fn kept(rows: &[StoredRow], now: i64) -> usize {
    let is_recent = |row: &StoredRow| {
        let time = row.key.get(PREFIX_BYTES..).and_then(|columns| columns.first_chunk());
        time.is_some_and(|time| i64::from_be_bytes(*time) >= now - KEPT_MICROSECONDS)
    };
    rows.partition_point(is_recent).min(KEPT_EVENTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_log_is_bounded_in_count_age_and_size() {
        let row = |time| StoredRow { key: Log::Cluster.key(time, 0), value: Bytes::new() };
        let rows: Vec<StoredRow> = (1..=12_000).rev().map(row).collect();
        assert_eq!(kept(&rows, 12_000), KEPT_EVENTS);
        assert_eq!(kept(&rows, KEPT_MICROSECONDS + 11_991), 10);
        assert_eq!(kept(&rows, KEPT_MICROSECONDS + 12_001), 0);

        let (kind, description) = ("ddl".to_owned(), "€".repeat(5_000));
        let event = Event { happened_at: 1, kind, node: None, author: None, description };
        let write = Log::Definitions.insertion(event, 0);
        assert!(write.value.is_some_and(|value| value.len() < DESCRIPTION_BYTES + 20));
        assert_eq!(write.class, None);
    }
}
