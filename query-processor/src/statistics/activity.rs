//! The state of each session, for `pg_stat_activity`.

use std::sync::Arc;

use catalog::SessionActivity;
use dashmap::DashMap;
use parking_lot::Mutex;
use session::LastStatement;

use super::database::{Counter, DatabaseCounters};

/// Bytes of a statement's text that are shown (`track_activity_query_size`).
const SHOWN_QUERY_BYTES: usize = 1_024;

/// A session as others see it; cheap to update with every statement.
pub struct LiveSession {
    fixed: SessionActivity,
    changing: Mutex<Changing>,
    counters: Arc<DatabaseCounters>,
}

struct Changing {
    state: &'static str,
    query: Arc<str>,
    application_name: String,
    transaction_started_at: Option<i64>,
    query_started_at: Option<i64>,
    state_changed_at: i64,
    /// The session's time up to here is in its database's counters.
    counted_until: i64,
    transaction_number: Option<i64>,
    awaited_lock: Option<&'static str>,
}

impl Changing {
    fn shown_query(&self) -> String {
        self.query[..self.query.floor_char_boundary(SHOWN_QUERY_BYTES)].to_owned()
    }
}

impl LiveSession {
    pub fn new(fixed: SessionActivity, counters: Arc<DatabaseCounters>, now: i64) -> LiveSession {
        LiveSession {
            changing: Mutex::new(Changing {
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
        }
    }

    /// The counters of the session's database.
    pub fn counters(&self) -> &DatabaseCounters {
        &self.counters
    }

    /// Counts the time in the current state.
    fn count_time(&self, changing: &mut Changing, now: i64) {
        let since = std::mem::replace(&mut changing.counted_until, now);
        let micros = u64::try_from(now - since).unwrap_or(0);
        self.counters.add(Counter::SessionMicros, micros);
        match changing.state {
            "idle" => {}
            "active" => self.counters.add(Counter::ActiveMicros, micros),
            _ => self.counters.add(Counter::IdleInTransactionMicros, micros),
        }
    }

    /// The session ends, or moves to another query processor.
    pub fn ended(&self, now: i64) {
        self.count_time(&mut self.changing.lock(), now);
    }

    pub fn statement_started(&self, query: &Arc<str>, now: i64, transaction_started_at: i64) {
        let mut changing = self.changing.lock();
        self.count_time(&mut changing, now);
        changing.state = "active";
        changing.query = Arc::clone(query);
        changing.query_started_at = Some(now);
        changing.state_changed_at = now;
        changing.transaction_started_at = Some(transaction_started_at);
    }

    /// The text of the statement that runs or ran last.
    pub fn text(&self) -> Arc<str> {
        Arc::clone(&self.changing.lock().query)
    }

    pub fn became(&self, state: &'static str, now: i64) {
        let mut changing = self.changing.lock();
        if changing.state != state {
            self.count_time(&mut changing, now);
            changing.state = state;
            changing.state_changed_at = now;
        }
        if state == "idle" {
            changing.transaction_started_at = None;
        }
    }

    pub fn set_application_name(&self, name: &str) {
        let mut changing = self.changing.lock();
        if changing.application_name != name {
            changing.application_name = name.to_owned();
        }
    }

    pub fn set_transaction_number(&self, number: Option<i64>) {
        self.changing.lock().transaction_number = number;
    }

    /// `kind` is the `wait_event` of `pg_stat_activity`.
    pub fn set_awaited_lock(&self, kind: Option<&'static str>) {
        self.changing.lock().awaited_lock = kind;
    }

    /// For the next query processor. The session is idle, or about to be.
    pub fn last_statement(&self, now: i64) -> Option<LastStatement> {
        let changing = self.changing.lock();
        let ended_at = if changing.state == "idle" { changing.state_changed_at } else { now };
        Some(LastStatement {
            started_at: changing.query_started_at?,
            text: changing.shown_query(),
            ended_at,
        })
    }

    pub fn restore(&self, last: LastStatement) {
        let mut changing = self.changing.lock();
        changing.query = last.text.into();
        changing.query_started_at = Some(last.started_at);
        changing.state_changed_at = last.ended_at;
    }

    pub fn shown(&self) -> SessionActivity {
        let changing = self.changing.lock();
        SessionActivity {
            state: changing.state.to_owned(),
            query: changing.shown_query(),
            transaction_number: changing.transaction_number,
            awaited_lock: changing.awaited_lock.map(str::to_owned),
            application_name: changing.application_name.clone(),
            transaction_started_at: changing.transaction_started_at,
            query_started_at: changing.query_started_at,
            state_changed_at: changing.state_changed_at,
            ..self.fixed.clone()
        }
    }
}

/// The sessions that this process serves, by process id.
#[derive(Default)]
pub struct SessionList(DashMap<i32, Arc<LiveSession>>);

impl SessionList {
    pub fn insert(&self, process_id: i32, session: Arc<LiveSession>) {
        self.0.insert(process_id, session);
    }

    pub fn remove(&self, process_id: i32) {
        self.0.remove(&process_id);
    }

    pub fn get(&self, process_id: i32) -> Option<Arc<LiveSession>> {
        self.0.get(&process_id).map(|session| Arc::clone(&session))
    }

    pub fn shown(&self) -> Vec<SessionActivity> {
        self.0.iter().map(|session| session.value().shown()).collect()
    }
}
