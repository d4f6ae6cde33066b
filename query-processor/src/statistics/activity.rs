//! The state of each session, for `pg_stat_activity`.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use catalog::SessionActivity;
use limits::shared::Mutex;
use serde::{Deserialize, Serialize};
use session::LastStatement;

use super::database::{Counter, DatabaseCounters};
use crate::governor::counted_map::CountedMap;

/// Bytes of a statement's text that are shown (`track_activity_query_size`).
const SHOWN_QUERY_BYTES: usize = 1_024;
/// An idle session keeps only the shown part of a text that is longer than this.
const KEPT_QUERY_BYTES: usize = 16 << 10;
const NO_SNAPSHOT: i64 = i64::MAX;

/// A transaction that retains old row versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSnapshot {
    pub process_id: i32,
    pub role: String,
    pub database: String,
    /// The time as of which the transaction reads, in microseconds since 2000-01-01 UTC.
    pub since: i64,
}

/// A session's entry in `pg_stat_activity`. It is cheap enough to update for every statement.
pub struct LiveSession {
    fixed: SessionActivity,
    current: Mutex<CurrentActivity>,
    counters: Arc<DatabaseCounters>,
    snapshot_time: AtomicI64,
}

#[derive(Clone)]
struct CurrentActivity {
    state: &'static str,
    query: Arc<str>,
    application_name: String,
    transaction_started_at: Option<i64>,
    query_started_at: Option<i64>,
    state_changed_at: i64,
    /// The session's time up to this instant has already been added to the `pg_stat_database`
    /// counters.
    counted_until: i64,
    transaction_number: Option<i64>,
    awaited_lock: Option<&'static str>,
}

/// A text that may have a subscription's password is shown without its constants. Removing them checks
/// limits, so the caller must hold no lock.
fn shown_query(query: &str) -> String {
    let shown = &query[..query.floor_char_boundary(SHOWN_QUERY_BYTES)];
    let lower = shown.to_ascii_lowercase();
    let has_secret =
        ["password", "postgres://", "postgresql://"].iter().any(|word| lower.contains(word));
    match has_secret && lower.contains("subscription") {
        true => syntax::normalize::redact(shown, false),
        false => shown.to_owned(),
    }
}

impl LiveSession {
    pub fn new(fixed: SessionActivity, counters: Arc<DatabaseCounters>, now: i64) -> LiveSession {
        LiveSession {
            current: Mutex::new(CurrentActivity {
                state: "idle",
                query: Arc::from(""),
                application_name: fixed.application_name.clone(),
                transaction_started_at: None,
                query_started_at: None,
                state_changed_at: fixed.started_at,
                counted_until: now,
                transaction_number: None,
                awaited_lock: None,
            }),
            fixed,
            counters,
            snapshot_time: AtomicI64::new(NO_SNAPSHOT),
        }
    }

    /// The counters of the session's database.
    pub fn counters(&self) -> &DatabaseCounters {
        &self.counters
    }

    /// Adds the time spent in the current state to the database's counters.
    fn count_time(&self, current: &mut CurrentActivity, now: i64) {
        let since = std::mem::replace(&mut current.counted_until, now);
        let micros = u64::try_from(now - since).unwrap_or(0);
        self.counters.add(Counter::SessionMicros, micros);
        match current.state {
            "idle" => {}
            "active" => self.counters.add(Counter::ActiveMicros, micros),
            _ => self.counters.add(Counter::IdleInTransactionMicros, micros),
        }
    }

    /// Adds the session's remaining time to its database's counters. Called when the session ends
    /// or moves to another query processor.
    pub fn ended(&self, now: i64) {
        self.count_time(&mut self.current.lock(), now);
    }

    pub fn statement_started(&self, query: &Arc<str>, now: i64, transaction_started_at: i64) {
        let mut current = self.current.lock();
        self.count_time(&mut current, now);
        current.state = "active";
        current.query = Arc::clone(query);
        current.query_started_at = Some(now);
        current.state_changed_at = now;
        current.transaction_started_at = Some(transaction_started_at);
    }

    /// Records that a procedure has begun another transaction.
    pub fn transaction_started(&self, started_at: i64) {
        self.current.lock().transaction_started_at = Some(started_at);
    }

    /// The text of the current or most recent statement.
    pub fn text(&self) -> Arc<str> {
        Arc::clone(&self.current.lock().query)
    }

    pub fn became(&self, state: &'static str, now: i64) {
        let mut current = self.current.lock();
        if current.state != state {
            self.count_time(&mut current, now);
            current.state = state;
            current.state_changed_at = now;
        }
        if state == "idle" {
            current.transaction_started_at = None;
        }
        if state != "active" && current.query.len() > KEPT_QUERY_BYTES {
            let shown = current.query.floor_char_boundary(SHOWN_QUERY_BYTES);
            current.query = current.query[..shown].into();
        }
    }

    /// Records the time as of which the open transaction reads, or that it has ended.
    pub fn set_snapshot_time(&self, time: Option<i64>) {
        self.snapshot_time.store(time.unwrap_or(NO_SNAPSHOT), Ordering::Relaxed);
    }

    pub fn set_application_name(&self, name: &str) {
        let mut current = self.current.lock();
        if current.application_name != name {
            current.application_name = name.to_owned();
        }
    }

    pub fn set_transaction_number(&self, number: Option<i64>) {
        self.current.lock().transaction_number = number;
    }

    /// Records the kind of lock that the session is waiting for, which `pg_stat_activity` shows as
    /// `wait_event`.
    pub fn set_awaited_lock(&self, kind: Option<&'static str>) {
        self.current.lock().awaited_lock = kind;
    }

    /// The last statement, for a handover to another query processor. The session is idle or about
    /// to be.
    pub fn last_statement(&self, now: i64) -> Option<LastStatement> {
        let current = self.current.lock();
        let ended_at = if current.state == "idle" { current.state_changed_at } else { now };
        let (started_at, query) = (current.query_started_at?, Arc::clone(&current.query));
        drop(current);
        Some(LastStatement { started_at, text: shown_query(&query), ended_at })
    }

    pub fn restore(&self, last: LastStatement) {
        let mut current = self.current.lock();
        current.query = last.text.into();
        current.query_started_at = Some(last.started_at);
        current.state_changed_at = last.ended_at;
    }

    pub fn shown(&self) -> SessionActivity {
        let current = self.current.lock().clone();
        SessionActivity {
            state: current.state.to_owned(),
            query: shown_query(&current.query),
            transaction_number: current.transaction_number,
            awaited_lock: current.awaited_lock.map(str::to_owned),
            application_name: current.application_name,
            transaction_started_at: current.transaction_started_at,
            query_started_at: current.query_started_at,
            state_changed_at: current.state_changed_at,
            ..self.fixed.clone()
        }
    }
}

/// The sessions that this process serves, by process id.
#[derive(Default)]
pub struct SessionList(CountedMap<i32, Arc<LiveSession>>);

impl SessionList {
    pub fn insert(&self, process_id: i32, session: Arc<LiveSession>) {
        self.0.held().insert(process_id, session);
    }

    pub fn remove(&self, process_id: i32) {
        self.0.held().remove(&process_id);
    }

    pub fn get(&self, process_id: i32) -> Option<Arc<LiveSession>> {
        self.0.held().get(&process_id).map(|session| Arc::clone(&session))
    }

    /// The transaction with the oldest snapshot. With `counts_begin`, a transaction counts from its
    /// first statement, even if that took no snapshot.
    pub fn oldest_snapshot(&self, counts_begin: bool) -> Option<OpenSnapshot> {
        let sessions = self.0.held();
        let times = sessions.iter().map(|session| {
            let begun = counts_begin.then(|| session.current.lock().transaction_started_at);
            let snapshot = session.snapshot_time.load(Ordering::Relaxed);
            (snapshot.min(begun.flatten().unwrap_or(NO_SNAPSHOT)), *session.key())
        });
        let (since, process_id) = times.min().filter(|(since, _)| *since != NO_SNAPSHOT)?;
        let session = self.get(process_id)?;
        let (role, database) = (session.fixed.user.clone(), session.fixed.database.clone());
        Some(OpenSnapshot { process_id, role, database, since })
    }

    pub fn shown(&self) -> Vec<SessionActivity> {
        let sessions = Vec::from_iter(self.0.held().iter().map(|one| Arc::clone(one.value())));
        sessions.iter().map(|session| session.shown()).collect()
    }
}
