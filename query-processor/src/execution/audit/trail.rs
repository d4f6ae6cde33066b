//! A session's state for the audit log.
//!
//! The line about a rollback is held back until the session does something else, because an
//! automatic retry continues the same logged transaction.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use audit::{Actor, Class, Event};
use parking_lot::{Mutex, MutexGuard};
use session::SessionState;
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::grants::GrantCache;
use crate::services::Services;

/// Longer statements are cut off in the log.
const MAXIMUM_TEXT_BYTES: usize = 8 << 10;
/// A statement with more objects gets several lines.
const MAXIMUM_OBJECTS: usize = 100;
/// The capacity that the set of logged actions keeps between statements.
const KEPT_ACTIONS: usize = 64;

/// An action that is logged once in a statement.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Action {
    /// The client's statement itself, as one of this class.
    Statement(u8),
    Relation {
        oid: Oid,
        privilege: char,
        role: Oid,
    },
    /// A write that needs no line when its rows are counted.
    Announced {
        oid: Oid,
        privilege: char,
    },
    LargeObject {
        oid: Oid,
        privilege: char,
        role: Oid,
    },
    Call {
        oid: Oid,
        role: Oid,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    RolledBack,
    Unknown,
}

pub struct Trail {
    actor: Actor,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// The client's query string, and the running statement's part of it.
    text: Option<(Arc<str>, Option<Range<usize>>)>,
    masked_text: Option<String>,
    /// Which statement of the query string is running.
    position: usize,
    /// The text of the DDL that a function is about to run.
    pub(super) nested_ddl: Option<Arc<str>>,
    logged: HashSet<(usize, Action)>,
    statement_has_lines: bool,
    /// The id in the lines of the open transaction. It is the time of the first one, so that ids
    /// stay distinct when the session moves to another query processor.
    transaction: Option<i64>,
    last_transaction: i64,
    has_logged_change: bool,
    is_rolled_back: bool,
    /// The next commit only starts jobs, whose result is the outcome.
    awaits_jobs: bool,
    /// A write of the transaction has happened although its line was refused.
    has_unlogged_write: bool,
    pub(super) grants: GrantCache,
    /// For the committed catalog, if the statement has another.
    pub(super) committed_grants: GrantCache,
}

/// The locked state of a trail, in which no outcome is pending.
pub(super) struct Writer<'a> {
    services: &'a Services,
    actor: &'a Actor,
    pub(super) state: MutexGuard<'a, State>,
}

pub(super) fn masked(text: &str) -> Option<String> {
    limits::catch(|| SqlResult::Ok(syntax::normalize::mask(text, MAXIMUM_TEXT_BYTES))).ok()
}

fn unwritten() -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, audit::Unwritten.to_string())
        .hint("The node refuses audited statements until it can write the log again.")
}

impl Trail {
    pub fn new(state: &SessionState) -> Trail {
        let canonical = |client: SocketAddr| (client.ip().to_canonical(), client.port()).into();
        let actor = Actor {
            pid: Some(state.process_id),
            user: Some(state.session_user.clone()),
            identity: state.identity.clone(),
            address: state.client.map(canonical),
            database: Some(state.database.clone()),
        };
        Trail { actor, state: Mutex::default() }
    }

    /// The value of `system_user`.
    pub fn identity(&self) -> Option<&str> {
        self.actor.identity.as_deref()
    }

    pub(super) fn writer<'a>(&'a self, services: &'a Services) -> Writer<'a> {
        let mut writer = Writer { services, actor: &self.actor, state: self.state.lock() };
        if writer.state.is_rolled_back {
            writer.end_transaction("ROLLBACK");
        }
        writer
    }

    /// Ends the statements of a protocol message, after which they cannot be retried.
    pub fn end_message(&self, services: &Services, is_in_transaction: bool) {
        let state = &mut *self.writer(services).state;
        (state.text, state.masked_text, state.nested_ddl) = (None, None, None);
        (state.position, state.statement_has_lines) = (0, false);
        state.forget_actions();
        if !is_in_transaction && !state.has_logged_change {
            state.transaction = None;
        }
    }

    pub fn begin_statement(&self, text: &Arc<str>, range: Option<Range<usize>>, position: usize) {
        let mut state = self.state.lock();
        if state.position != position {
            state.statement_has_lines = false;
        }
        (state.text, state.masked_text) = (Some((Arc::clone(text), range)), None);
        state.position = position;
    }

    /// The transaction that was just rolled back runs again.
    pub fn retry(&self) {
        let mut state = self.state.lock();
        (state.is_rolled_back, state.has_unlogged_write) = (false, false);
    }

    /// The logged transaction continues after the next commit, which starts its jobs.
    pub fn await_jobs(&self) {
        self.state.lock().awaits_jobs = true;
    }

    /// The rows that DDL copies into `table` are not logged as inserts.
    pub fn announce_rewrite(&self, table: Oid) {
        self.state.lock().note(Action::Announced { oid: table, privilege: 'a' });
    }

    /// Fails if the transaction must not commit, because one of its writes is not in the log.
    pub fn check_complete(&self) -> SqlResult<()> {
        if self.state.lock().has_unlogged_write { Err(unwritten()) } else { Ok(()) }
    }

    pub fn transaction_ended(&self, services: &Services, outcome: Outcome) {
        let mut writer = self.writer(services);
        let awaits_jobs = std::mem::take(&mut writer.state.awaits_jobs);
        match outcome {
            Outcome::Committed if awaits_jobs => {}
            Outcome::Committed => writer.end_transaction("COMMIT"),
            Outcome::Unknown => writer.end_transaction("UNKNOWN"),
            Outcome::RolledBack => writer.state.is_rolled_back = true,
        }
    }

    /// Logs the error that a client gets, if it is a denial or ends a logged statement. `text` is
    /// used if no statement has begun, as during Parse.
    pub fn statement_failed(&self, services: &Services, role: &str, error: &SqlError, text: &str) {
        // The error precedes the rollback that it causes.
        let mut writer = Writer { services, actor: &self.actor, state: self.state.lock() };
        let (state, sqlstate) = (&writer.state, Some(error.sqlstate()));
        if error.sqlstate() == sqlstate::INSUFFICIENT_PRIVILEGE
            && services.config.audit.classes.has(Class::Denied)
        {
            let own = (state.text.is_none() && !text.is_empty()).then(|| masked(text)).flatten();
            // A function can raise this error too, with any values in its message.
            let detail = error.fields().context.is_none().then(|| error.message());
            let (role, statement) = (Some(role), own.as_deref());
            let event = Event::new(Class::Denied, "ERROR");
            drop(writer.write(Event { role, statement, sqlstate, detail, ..event }, []));
        } else if state.statement_has_lines || state.is_rolled_back && state.has_logged_change {
            writer.write_outcome(Event { sqlstate, ..Event::new(Class::Outcome, "ERROR") });
        }
    }
}

impl State {
    pub(super) fn note(&mut self, action: Action) {
        self.logged.insert((self.position, action));
    }

    fn forget_actions(&mut self) {
        if !self.logged.is_empty() {
            self.logged.clear();
            self.logged.shrink_to(KEPT_ACTIONS);
        }
    }
}

impl Writer<'_> {
    pub(super) fn has_logged(&self, action: Action) -> bool {
        self.state.logged.contains(&(self.state.position, action))
    }

    /// Writes an event of the running statement. Only then do `actions` count as logged, so that
    /// catching a refusal does not get the next attempt past the log.
    pub(super) fn write(
        &mut self,
        event: Event<'_>,
        actions: impl IntoIterator<Item = Action>,
    ) -> SqlResult<()> {
        let state = &mut *self.state;
        if state.transaction.is_none() {
            state.last_transaction = self.services.now().max(state.last_transaction + 1);
            state.transaction = Some(state.last_transaction);
        }
        let transaction = state.transaction;
        self.write_outside_transaction(Event { transaction, ..event })?;
        let state = &mut *self.state;
        state.has_logged_change |= matches!(event.class, Class::Write | Class::Role | Class::Ddl);
        actions.into_iter().for_each(|action| state.note(action));
        Ok(())
    }

    /// Writes an event that a rollback does not undo.
    pub(super) fn write_outside_transaction(&mut self, event: Event<'_>) -> SqlResult<()> {
        let (services, actor) = (self.services, Some(self.actor));
        // A refused line may still be written later, and then needs the line of its error.
        self.state.statement_has_lines = true;
        let statement =
            if event.statement.is_some() { event.statement } else { self.masked_text() };
        let no_objects = event.objects.is_empty().then_some(event.objects);
        for objects in event.objects.chunks(MAXIMUM_OBJECTS).chain(no_objects) {
            let line = Event { actor, statement, objects, ..event }.line();
            services.node.write_audit(line).map_err(|_| unwritten())?;
        }
        Ok(())
    }

    /// The client's running statement, as the log shows it.
    pub(super) fn masked_text(&mut self) -> Option<&str> {
        let state = &mut *self.state;
        if let (None, Some((text, range))) = (&state.masked_text, &state.text) {
            state.masked_text = masked(range.clone().and_then(|one| text.get(one)).unwrap_or(text));
        }
        state.masked_text.as_deref()
    }

    pub(super) fn refuse_commit(&mut self) {
        self.state.has_unlogged_write = true;
    }

    /// An outcome has happened already, so it cannot be refused.
    fn write_outcome(&self, event: Event<'_>) {
        let (actor, transaction) = (Some(self.actor), self.state.transaction);
        let _ = self.services.node.write_audit(Event { actor, transaction, ..event }.line());
    }

    fn end_transaction(&mut self, command: &str) {
        if self.state.has_logged_change {
            self.write_outcome(Event::new(Class::Outcome, command));
        }
        let state = &mut *self.state;
        (state.transaction, state.has_logged_change) = (None, false);
        (state.is_rolled_back, state.has_unlogged_write) = (false, false);
        state.forget_actions();
    }
}
