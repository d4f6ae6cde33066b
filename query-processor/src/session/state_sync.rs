//! Reports changes of a session's state to the node. An idle session can then survive the exit of
//! the query processor process that runs it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use session::state::Executions;
use session::{
    HeldCursor, LastStatement, PreparedStatement, SessionState, StopReason, TemporaryState,
};
use types::Oid;

use crate::execution::prepared::Prepared;
use crate::session::Session;
use crate::session::handover::{is_at_boundary, saved_cursor};
use crate::session::portal::Portals;

/// Tracks the state last reported to the node, so that only changes are sent.
pub struct StateReporter {
    slot: Arc<Slot>,
    taken: Option<u64>,
    settings: Option<(u64, types::Oid)>,
    sequences: u64,
    temporary: u64,
    /// The WITH HOLD cursors whose rows were already sent to the node, keyed by cursor name. Each
    /// value points to the cursor's statement. This pointer distinguishes the cursor from a later
    /// one of the same name.
    cursors: BTreeMap<String, Weak<Prepared>>,
}

impl StateReporter {
    pub fn new(slot: Arc<Slot>) -> StateReporter {
        StateReporter {
            slot,
            taken: None,
            settings: None,
            sequences: 0,
            temporary: 0,
            cursors: BTreeMap::new(),
        }
    }

    fn cursor_updates(
        &mut self,
        portals: &Portals,
        has_named_records: bool,
    ) -> Vec<(String, CursorUpdate)> {
        let mut updates = Vec::new();
        for (name, portal, buffer) in portals.held() {
            let reported = self.cursors.get(name).map(Weak::as_ptr);
            let update = match reported == Some(Arc::as_ptr(&portal.prepared)) {
                true => CursorUpdate::Position(portal.position),
                false => CursorUpdate::Declared(Box::new(saved_cursor(
                    portal,
                    buffer,
                    has_named_records,
                ))),
            };
            updates.push((name.to_owned(), update));
        }
        self.mark_cursors_reported(portals);
        updates
    }

    fn mark_cursors_reported(&mut self, portals: &Portals) {
        self.cursors.clear();
        for (name, portal, _) in portals.held() {
            self.cursors.insert(name.to_owned(), Arc::downgrade(&portal.prepared));
        }
    }
}

/// Marks the restored state as reported, since it came from the node.
pub fn assume_state_reported(session: &mut Session) {
    session.prepared.mark_reported();
    if let Some(reporter) = &mut session.reporter {
        reporter.mark_cursors_reported(&session.portals);
    }
}

/// Whether all of the session's temporary tables have been reported to the node. If so, the node
/// discards their rows when the session ends. A query processor that runs as a child process must
/// not discard the rows itself, because it cannot tell whether a session is ending or moving to
/// another process.
pub fn node_tracks_temporary_tables(session: &Session) -> bool {
    let is_current =
        |reporter: &StateReporter| session.cell.temporary.since(reporter.temporary).1.is_none();
    session.reporter.as_ref().is_some_and(is_current)
}

/// Queues an update of the session state, which is sent to the node with the next output. Called
/// when the session is between transactions. See [`StateUpdate`] for the arguments.
pub fn report_state(session: &mut Session, idle_since: Option<i64>, is_last: bool) {
    let is_complete = is_last || is_at_boundary(session);
    let Some(reporter) = &mut session.reporter else { return };
    // The update must not leave with the reply to an earlier message.
    session.client.recall_queued();
    let taken = reporter.slot.received() - session.client.unread() as u64;
    if reporter.taken.replace(taken) == Some(taken) && !is_last {
        return;
    }
    let ready_at = session.cell.mailbox().taken_at();
    if !is_complete {
        let update = StateUpdate { taken, ready_at, is_withheld: true, ..StateUpdate::default() };
        return reporter.slot.put(update);
    }
    let user = session.cell.current_user();
    let settings = (session.cell.settings_epoch(), user.0);
    let settings = (reporter.settings.replace(settings) != Some(settings)).then(|| {
        session.cell.with_settings(|settings| ChangedSettings {
            settings: settings.values().clone(),
            reset_settings: session.initial_state.reset_settings.clone(),
            current_user: user.1.to_string(),
            current_user_oid: user.0,
        })
    });
    let (used, sequences) = session.cell.sequences_since(reporter.sequences);
    reporter.sequences = used;
    let (changes, temporary) = session.cell.temporary.since(reporter.temporary);
    reporter.temporary = changes;
    let cursors =
        reporter.cursor_updates(&session.portals, session.cell.returned_records.has_named_rows());
    reporter.slot.put(StateUpdate {
        taken,
        last_commit: session.block.last_commit(),
        // This is a placeholder. The connection to the node fills in the number of commits when it
        // sends the update.
        commits: 0,
        settings,
        prepared: session.prepared.take_changed(),
        executed: session.prepared.take_executed(),
        sequences,
        temporary,
        cursors,
        unnamed_cursors: session.portals.generated_names(),
        random: session.cell.random_state(),
        last_statement: session.live.last_statement(session.services.now()),
        idle_since,
        is_last,
        ready_at,
        is_withheld: false,
    });
}

/// The changes of an idle session's state since its previous report.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateUpdate {
    /// The number of bytes of client input that the session has consumed since it came to this
    /// query processor.
    pub taken: u64,
    pub last_commit: Timestamp,
    /// How many commits the query processor's process had submitted, for all of its sessions, when
    /// it sent this update. The count includes every commit that this session had made by then.
    pub commits: u64,
    pub settings: Option<ChangedSettings>,
    /// The changed prepared statements. `None` marks a removed one.
    pub prepared: Vec<(String, Option<PreparedStatement>)>,
    pub executed: Vec<(String, Executions)>,
    pub sequences: Option<(BTreeMap<Oid, i64>, Option<Oid>)>,
    pub temporary: Option<TemporaryState>,
    /// All WITH HOLD cursors. A cursor that is missing from this list has been closed.
    pub cursors: Vec<(String, CursorUpdate)>,
    pub unnamed_cursors: u64,
    pub random: u64,
    pub last_statement: Option<LastStatement>,
    /// See [`SessionState::idle_since`].
    pub idle_since: Option<i64>,
    /// Whether the session leaves its draining query processor, and ignores all input after `taken`.
    pub is_last: bool,
    /// The notifications that had arrived by this time precede the ReadyForQuery of this report.
    pub ready_at: Option<Timestamp>,
    /// Whether the session's cursors are too large to report. It can then get notifications but cannot move,
    /// and only `taken` and `ready_at` are set.
    pub is_withheld: bool,
}

/// How a WITH HOLD cursor has changed, as part of a session state report to the node. The first
/// report sends the cursor with its rows; later ones send only its position.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorUpdate {
    Declared(Box<HeldCursor>),
    Position(u64),
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedSettings {
    pub settings: BTreeMap<String, String>,
    pub reset_settings: BTreeMap<String, String>,
    pub current_user: String,
    pub current_user_oid: Oid,
}

impl StateUpdate {
    /// Applies the update to the node's copy of the state.
    pub fn apply(self, state: &mut SessionState) {
        state.last_commit = self.last_commit;
        if let Some(changed) = self.settings {
            state.settings = changed.settings;
            state.reset_settings = changed.reset_settings;
            state.current_user = changed.current_user;
            state.current_user_oid = changed.current_user_oid;
        }
        for (name, prepared) in self.prepared {
            match prepared {
                Some(prepared) => drop(state.prepared.insert(name, prepared)),
                None => drop(state.prepared.remove(&name)),
            }
        }
        for (name, executions) in self.executed {
            if let Some(prepared) = state.prepared.get_mut(&name) {
                prepared.executions = executions;
            }
        }
        if let Some((values, last)) = self.sequences {
            (state.sequence_values, state.last_sequence) = (values, last);
        }
        if let Some(temporary) = self.temporary {
            state.temporary = temporary;
        }
        let mut before = std::mem::take(&mut state.cursors);
        for (name, update) in self.cursors {
            let cursor = match update {
                CursorUpdate::Declared(cursor) => Some(*cursor),
                CursorUpdate::Position(position) => {
                    before.remove(&name).map(|cursor| HeldCursor { position, ..cursor })
                }
            };
            state.cursors.extend(cursor.map(|cursor| (name, cursor)));
        }
        state.unnamed_cursors = self.unnamed_cursors;
        state.random = Some(self.random);
        state.last_statement = self.last_statement;
        state.idle_since = self.idle_since;
    }
}

/// State shared between a session and its connection to the node. The session stores its state
/// updates here, and the connection sends them. The session also reads here how many bytes the
/// connection has received.
#[derive(Default)]
pub struct Slot(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    update: Option<StateUpdate>,
    received: u64,
    released: Option<StopReason>,
}

impl Slot {
    pub fn release(&self, reason: StopReason) {
        self.0.lock().released = Some(reason);
    }

    pub fn put(&self, update: StateUpdate) {
        self.0.lock().update = Some(update);
    }

    /// The number of bytes of client input received so far.
    pub fn received(&self) -> u64 {
        self.0.lock().received
    }

    pub fn add_received(&self, bytes: usize) {
        self.0.lock().received += bytes as u64;
    }

    pub fn take(&self) -> Option<StateUpdate> {
        self.0.lock().update.take()
    }
}

/// Why the node has taken the idle session from this process, if it has. The reason is
/// [`StopReason::None`] for a session that moves to another process.
pub fn release_reason(session: &Session) -> Option<StopReason> {
    session.reporter.as_ref()?.slot.0.lock().released
}
