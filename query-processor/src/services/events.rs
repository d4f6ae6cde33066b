//! The stored form of the event log, `sys.events`, and its limits.
//!
//! ```text
//!  table ‖ 1 ‖ time ‖ unique number    a format byte, then the event
//! ```
//!
//! Every event has a key of its own and is written without a conflict check, so it conflicts with
//! nothing.
//!
//! The events of one role and one kind form a *series*, as do all events of the cluster itself. Each
//! series has its own limit, so a role cannot evict the events of another.
//!
//! The log is a table, because a file on each node would be lost with the node that it is about. A
//! DDL event commits with its statement. It describes descriptors, because statements can hold
//! passwords.

use std::collections::HashMap;

use bytes::{BufMut, Bytes};
use protocol::key::{CLUSTER_EVENT_TABLE, DEFINITION_EVENT_TABLE, PRIMARY_INDEX, prefix};
use protocol::long_timers;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::transaction::Write;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use types::Oid;

const FORMAT: u8 = 1;
/// How many events of each series are shown.
const KEPT_EVENTS: usize = 10_000;
/// How many events of each [`Log`] are shown. Beyond that, the longest series are shortened.
const KEPT_IN_ALL: usize = 100_000;
/// How long an event is shown: 90 days.
const KEPT_MICROSECONDS: i64 = 90 * 24 * 3_600 * 1_000_000;
/// The longest event description. Longer ones are truncated.
const DESCRIPTION_BYTES: usize = 1_000;
/// The maximum number of expired events that one transaction deletes.
pub const EXPIRY_BATCH: usize = 1_000;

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
        let value = postcard::serialize_with_flavor(&event, vec![FORMAT]).expect("plain data");
        Write { key: self.key(event.happened_at, unique), value: Some(value.into()), class: None }
    }

    pub fn deletion(self, happened_at: i64, unique: u64) -> Write {
        Write { key: self.key(happened_at, unique), value: None, class: None }
    }

    /// Visits the newest `limit` event rows as of `tau`, newest first.
    fn scan(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        limit: Option<u64>,
        mut visit: impl FnMut(StoredRow) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let bound = |index| Bytes::copy_from_slice(&prefix(self.table(), index));
        let mut cursor = storage.scan(ScanRequest {
            start: bound(PRIMARY_INDEX),
            end: bound(PRIMARY_INDEX + 1),
            tau,
            direction: Direction::Descending,
            filter: None,
            limit,
        })?;
        let (mut rows, mut has_more) = (Vec::new(), true);
        while has_more {
            has_more = cursor.next_batch(&mut rows, EXPIRY_BATCH)?;
            rows.drain(..).try_for_each(&mut visit)?;
        }
        Ok(())
    }

    /// Visits the events, newest first, each with its key and with whether it is within the limits.
    fn classify(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        now: i64,
        mut visit: impl FnMut(&[u8], Event, bool),
    ) -> Result<(), ReadError> {
        let _pin = storage.pin_snapshot(tau);
        let mut retention = Retention::new(now);
        self.scan(storage, tau, None, |row| decode(&row).map(|event| retention.count(&event)))?;
        retention.apply_limits();
        self.scan(storage, tau, None, |row| {
            let event = decode(&row)?;
            let is_kept = retention.keeps(&event);
            visit(&row.key, event, is_kept);
            Ok(())
        })
    }

    /// The key of the newest event as of `tau`. Callers compare it with an earlier result to detect
    /// that an event was added.
    pub fn newest_key(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
    ) -> Result<Option<Bytes>, ReadError> {
        let mut newest = None;
        self.scan(storage, tau, Some(1), |row| {
            newest.get_or_insert(row.key);
            Ok(())
        })?;
        Ok(newest)
    }

    /// Reads the events that are within the log's limits on age and count, oldest first. Other
    /// events are left out even if they have not been deleted yet.
    pub fn read(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        now: i64,
    ) -> Result<Vec<Event>, ReadError> {
        let mut events = Vec::new();
        self.classify(storage, tau, now, |_, event, is_kept| {
            events.extend(is_kept.then_some(event))
        })?;
        events.reverse();
        Ok(events)
    }

    /// The writes that delete events beyond the log's limits on age and count: all of them, or
    /// [`KEPT_IN_ALL`]. Empty if there are no such events.
    pub fn expired(
        self,
        storage: &dyn ReadStorage,
        tau: Timestamp,
        now: i64,
    ) -> Result<Vec<Write>, ReadError> {
        let mut writes = Vec::new();
        self.classify(storage, tau, now, |key, _, is_kept| {
            if !is_kept && writes.len() < KEPT_IN_ALL {
                writes.push(Write { key: Bytes::copy_from_slice(key), value: None, class: None });
            }
        })?;
        writes.reverse();
        Ok(writes)
    }
}

fn decode(row: &StoredRow) -> Result<Event, ReadError> {
    let encoded = row.value.strip_prefix(&[FORMAT]);
    let event = encoded.and_then(|encoded| postcard::from_bytes(encoded).ok());
    event.ok_or_else(|| ReadError::Corrupt("invalid row in the event log".to_owned()))
}

/// Decides which events of a log are kept. It first counts them all, then applies the limits, and
/// is then asked about each event, newest first.
struct Retention {
    oldest: i64,
    /// The length of each series; after [`Retention::apply_limits`], how many more of it are kept.
    counts: HashMap<Option<(Oid, String)>, usize>,
}

impl Retention {
    fn new(now: i64) -> Retention {
        Retention {
            oldest: now - long_timers::microseconds(KEPT_MICROSECONDS),
            counts: HashMap::new(),
        }
    }

    /// The count of the event's series; `None` if the event is too old.
    fn count_of(&mut self, event: &Event) -> Option<&mut usize> {
        let series = event.author.as_ref().map(|author| (author.role, event.kind.clone()));
        (event.happened_at >= self.oldest).then(|| self.counts.entry(series).or_default())
    }

    fn count(&mut self, event: &Event) {
        if let Some(count) = self.count_of(event) {
            *count += 1;
        }
    }

    /// Gives each series an equal share of the room that the shorter ones have left.
    fn apply_limits(&mut self) {
        let mut counts: Vec<_> = self.counts.iter_mut().collect();
        counts.sort_by(|left, right| (&left.1, left.0).cmp(&(&right.1, right.0)));
        let (mut room, all) = (KEPT_IN_ALL, counts.len());
        for (done, (_, count)) in counts.into_iter().enumerate() {
            *count = (room / (all - done)).min(KEPT_EVENTS).min(*count);
            room -= *count;
        }
    }

    fn keeps(&mut self, event: &Event) -> bool {
        self.count_of(event).filter(|left| **left > 0).map(|left| *left -= 1).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many events are kept of each series. The series are given oldest first, as a role, a kind
    /// and a length; their events are a microsecond apart, from time 1 on.
    fn kept(series: &[(Oid, &str, i64)], now: i64) -> Vec<usize> {
        let mut events = Vec::new();
        for (position, &(role, kind, length)) in series.iter().enumerate() {
            for _ in 0..length {
                let (role_name, database_name, description) = Default::default();
                let author = Some(Author { role, role_name, database_name });
                let (happened_at, kind) = (events.len() as i64 + 1, kind.to_owned());
                events
                    .push((position, Event { happened_at, kind, node: None, author, description }));
            }
        }
        let (mut retention, mut kept) = (Retention::new(now), vec![0; series.len()]);
        events.iter().for_each(|(_, event)| retention.count(event));
        retention.apply_limits();
        for (position, event) in events.iter().rev() {
            kept[*position] += usize::from(retention.keeps(event));
        }
        kept
    }

    #[test]
    fn role_cannot_evict_the_events_of_another_role_or_kind() {
        let series = [(10, "role", 1), (20, "role", 2), (20, "ddl", 10_050), (30, "role", 10_050)];
        assert_eq!(kept(&series, 0), [1, 2, KEPT_EVENTS, KEPT_EVENTS]);
        let mut series = vec![(10, "role", 20)];
        series.extend((20..40).map(|role| (role, "ddl", 5_100)));
        assert_eq!(kept(&series, 0), [&[20][..], &[4_999; 20]].concat());
    }

    #[test]
    fn event_log_is_bounded_in_count_age_and_size() {
        let series = [(10, "ddl", 12_000)];
        assert_eq!(kept(&series, 12_000), [KEPT_EVENTS]);
        assert_eq!(kept(&series, KEPT_MICROSECONDS + 11_991), [10]);
        assert_eq!(kept(&series, KEPT_MICROSECONDS + 12_001), [0]);

        let (kind, description) = ("ddl".to_owned(), "€".repeat(5_000));
        let event = Event { happened_at: 1, kind, node: None, author: None, description };
        let write = Log::Definitions.insertion(event, 0);
        assert!(write.value.is_some_and(|value| value.len() < DESCRIPTION_BYTES + 20));
        assert_eq!(write.class, None);
    }
}
