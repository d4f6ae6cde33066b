//! Saves and restores the prepared statements and WITH HOLD cursors of a session that moves to
//! another query processor.
//!
//! Restoring them reads no catalog and needs no quorum, because the saved state includes the
//! parameter and result types that were described to the client. A statement is parsed as it was by
//! Parse or PREPARE, so it shares its plans with other sessions as before.

use std::collections::HashSet;
use std::sync::Arc;

use encoding::{read_datum, write_datum};
use planner::plan::OutputColumn;
use session::{HeldCursor, PreparedStatement, ResultColumn, SessionState};
use syntax::ast::Statement;
use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::admission::memory::Kept;
use crate::errors::{self, guarded, warning};
use crate::execution::current_of::CursorPosition;
use crate::execution::literals::Literals;
use crate::execution::prepared::{Prepared, type_oids};
use crate::services::Services;
use crate::session::Session;
use crate::session::admission::count_channels;
use crate::session::portal::{CursorRows, Portal, PortalState};
use crate::session::state_sync::assume_state_reported;

/// A session whose WITH HOLD cursors exceed this size cannot move between query processor
/// processes, because its state is sent as one message.
pub const MAXIMUM_MOVED_CURSOR_BYTES: usize = 192 << 20;

/// A session that has received more input than this, as in the middle of a large message, moves
/// between processes only after it has used that input.
const MAXIMUM_MOVED_INPUT_BYTES: usize = 8 << 20;

/// Each saved statement has its own copy of its query string. Of a string longer than this, only the
/// statement's own part is saved.
const MAXIMUM_SAVED_STRING_BYTES: usize = 16 << 10;

/// The query strings of the restored statements, which share those that are equal.
type Texts = HashSet<Arc<str>>;

impl Prepared {
    pub fn saved(&self) -> PreparedStatement {
        let column = |column: &OutputColumn| ResultColumn {
            name: column.name.clone(),
            type_oid: column.ty.oid,
            modifier: column.ty.modifier,
            table: column.table,
            attribute: column.attribute,
        };
        let range = self.range.clone().filter(|_| self.text.len() > MAXIMUM_SAVED_STRING_BYTES);
        let (text, position) = match range.and_then(|range| self.text.get(range)) {
            Some(own) => (own, 0),
            None => (&*self.text, self.position),
        };
        PreparedStatement {
            text: text.to_owned(),
            given_types: self.given_types.clone(),
            from_sql: self.from_sql,
            position,
            prepared_at: self.prepared_at,
            parameters: self.parameters.iter().map(|ty| (ty.oid, ty.modifier)).collect(),
            columns: self.columns.as_ref().map(|columns| columns.iter().map(column).collect()),
            literal_settings: self.literals.lock().settings.as_deref().cloned(),
            executions: self.executions(),
        }
    }

    /// The statement of a held cursor, which never runs again.
    fn without_tree(text: Arc<str>, saved: &PreparedStatement) -> Prepared {
        Prepared::new(text, None, saved.given_types.clone(), saved.from_sql, saved.prepared_at)
    }

    /// Adds what the analysis and the executions of the statement had recorded.
    fn restored(mut self, saved: PreparedStatement) -> Prepared {
        let PreparedStatement {
            text: _,
            given_types: _,
            from_sql: _,
            position,
            prepared_at,
            parameters,
            columns,
            literal_settings,
            executions,
        } = saved;
        let column = |ResultColumn { name, type_oid, modifier, table, attribute }| OutputColumn {
            name,
            ty: SqlType::with_modifier(type_oid, modifier),
            table,
            attribute,
        };
        let parameter = |(oid, modifier)| SqlType::with_modifier(oid, modifier);
        (self.position, self.prepared_at) = (position, prepared_at);
        *self.literals.get_mut() = Literals::new(literal_settings.map(Arc::new));
        self.parameters = parameters.into_iter().map(parameter).collect();
        self.described = Some(type_oids(&self.parameters));
        self.columns = columns.map(|columns| columns.into_iter().map(column).collect());
        self.set_executions(executions);
        self
    }
}

fn shared_text(saved: &PreparedStatement, texts: &mut Texts) -> Arc<str> {
    let text = texts.get(saved.text.as_str()).cloned().unwrap_or_else(|| saved.text[..].into());
    texts.insert(Arc::clone(&text));
    text
}

/// Parses a saved statement again. The text of a PREPARE may hold several statements, of which
/// `saved.position` selects one.
fn parse_prepared(
    services: &Services,
    text: &Arc<str>,
    saved: &PreparedStatement,
) -> SqlResult<Prepared> {
    let types = saved.given_types.clone();
    if !saved.from_sql {
        return match Prepared::from_shared_text(services, text, &types)? {
            Some(shared) => Ok(shared),
            None => Prepared::from_own_text(services, text, types),
        };
    }
    let all = guarded(|| syntax::parse(text).map_err(|error| errors::from_syntax(error, text)))?;
    let own = all.get(saved.position).map(|own| (&own.statement, own.text_range.clone()));
    let Some((Statement::Prepare(prepare), range)) = own else {
        return Err(SqlError::new(sqlstate::INTERNAL_ERROR, "its text is not a PREPARE"));
    };
    let range = (all.len() > 1).then_some(range);
    Prepared::from_prepare(services, (text, range), &prepare.statement, types)
}

pub fn saved_cursor(portal: &Portal, buffer: &CursorRows, has_named_records: bool) -> HeldCursor {
    let mut values = Vec::new();
    buffer.rows.iter().flatten().for_each(|value| write_datum(value, &mut values));
    HeldCursor {
        statement: portal.prepared.saved(),
        formats: portal.formats.clone(),
        tables: portal.tables.clone(),
        scrolls: buffer.scrolls,
        created_at: portal.created_at,
        position: portal.position,
        row_count: buffer.rows.len(),
        has_named_records,
        row_width: buffer.rows.first().map_or(0, Vec::len),
        values: values.into(),
    }
}

fn restored_cursor(
    saved: HeldCursor,
    texts: &mut Texts,
) -> Result<Portal, encoding::EncodingError> {
    let mut values = &saved.values[..];
    let row = |_| (0..saved.row_width).map(|_| read_datum(&mut values)).collect::<Result<Row, _>>();
    let rows: Vec<Row> = (0..saved.row_count).map(row).collect::<Result<_, _>>()?;
    let bytes = rows.iter().map(|row| executor::memory::row_bytes(row)).sum();
    let text = shared_text(&saved.statement, texts);
    Ok(Portal {
        prepared: Arc::new(
            Prepared::without_tree(text, &saved.statement).restored(saved.statement),
        ),
        parameters: Vec::new(),
        formats: saved.formats,
        state: PortalState::Finished,
        created_at: saved.created_at,
        is_cursor: true,
        position: saved.position,
        buffer: Some(CursorRows {
            rows,
            bytes,
            scrolls: saved.scrolls,
            hold: true,
            committed: true,
            ..CursorRows::default()
        }),
        tables: saved.tables,
        savepoint_depth: 0,
        charge: None,
    })
}

/// The `record` columns of a cursor in which field names may be lost: the position of each, and whether
/// its type still gives the outermost names. A type modifier identifies them only within one process.
fn columns_with_lost_names(saved: &mut HeldCursor, is_new_process: bool) -> Vec<(usize, bool)> {
    let mut found = Vec::new();
    for (position, column) in saved.statement.columns.iter_mut().flatten().enumerate() {
        if matches!(column.type_oid, oid::RECORD | oid::RECORD_ARRAY)
            && (saved.has_named_records || column.modifier >= 0)
        {
            if is_new_process {
                column.modifier = -1;
            }
            found.push((position, column.modifier >= 0));
        }
    }
    found
}

/// Gives nested rows the plain type `record`, since their shapes belong to another process.
fn forget_shapes(value: &mut Datum) {
    let plain = |ty: Oid| if ty >= oid::FIRST_RECORD_SHAPE { oid::RECORD } else { ty };
    if let Datum::Array(array) = value {
        let array = Arc::make_mut(array);
        array.element = plain(array.element);
        array.elements.iter_mut().for_each(forget_shapes);
    } else if let Datum::Record(row) = value {
        for (ty, field) in Arc::make_mut(row) {
            *ty = if matches!(field, Datum::Array(_)) && plain(*ty) != *ty {
                oid::RECORD_ARRAY
            } else {
                plain(*ty)
            };
            forget_shapes(field);
        }
    }
}

/// Whether the session is between transactions, with a state that can be saved.
pub fn is_at_boundary(session: &Session) -> bool {
    !session.block.is_open() && can_save_cursors(session)
}

fn can_save_cursors(session: &Session) -> bool {
    let held_bytes = || session.portals.held().map(|(_, _, buffer)| buffer.bytes).sum::<usize>();
    !is_isolated(session) || held_bytes() <= MAXIMUM_MOVED_CURSOR_BYTES
}

/// Whether the session's cursors and unread input are small enough to move with it.
pub fn is_small_enough(session: &Session) -> bool {
    can_save_cursors(session)
        && (!is_isolated(session) || session.client.unread() <= MAXIMUM_MOVED_INPUT_BYTES)
}

/// Whether the session runs in a child process.
pub fn is_isolated(session: &Session) -> bool {
    session.reporter.is_some()
}

/// The time at which the session became idle in its previous query processor, if it was moved while idle.
pub fn restored_idle_since(session: &Session) -> Option<i64> {
    session.initial_state.idle_since
}

/// Serializes the session for the next query processor. Requires [`is_at_boundary`].
pub fn take_state(session: &mut Session, idle_since: Option<i64>) -> Box<SessionState> {
    let mut state = session.initial_state.clone();
    state.idle_since = idle_since;
    session.cell.save(&mut state);
    state.last_commit = session.block.last_commit();
    let prepared = session.prepared.iter();
    state.prepared = prepared.map(|(name, one)| (name.clone(), one.saved())).collect();
    let has_named_records = session.cell.returned_records.has_named_rows();
    for (name, portal, buffer) in session.portals.held() {
        state.cursors.insert(name.to_owned(), saved_cursor(portal, buffer, has_named_records));
    }
    state.unnamed_cursors = session.portals.generated_names();
    state.last_statement = session.live.last_statement(session.services.now());
    state
}

/// Restores the prepared statements and WITH HOLD cursors of a session that has moved to this query
/// processor.
pub fn restore_state(session: &mut Session) {
    let mut texts = Texts::new();
    for (name, saved) in std::mem::take(&mut session.initial_state.prepared) {
        let text = shared_text(&saved, &mut texts);
        let mut prepared = match parse_prepared(&session.services, &text, &saved) {
            Ok(prepared) => prepared.restored(saved),
            Err(error) => {
                let message =
                    format!("prepared statement \"{name}\" could not be restored: {error}");
                session.cell.notice(warning(sqlstate::WARNING, &message));
                continue;
            }
        };
        if !prepared.from_sql {
            prepared.syntax_bytes += name.len();
        }
        let kept = if name.is_empty() { Kept::Transient } else { Kept::Lasting };
        prepared.keep_regardless(&session.cell.resources.memory, kept);
        session.prepared.insert(name, Arc::new(prepared));
    }
    for (name, mut saved) in std::mem::take(&mut session.initial_state.cursors) {
        let columns = columns_with_lost_names(&mut saved, session.reporter.is_some());
        match restored_cursor(saved, &mut texts) {
            Ok(mut portal) => {
                for (position, has_names) in columns {
                    let rows = portal.buffer.iter_mut().flat_map(|buffer| &mut buffer.rows);
                    for value in rows.filter_map(|row| row.get_mut(position)) {
                        if session.reporter.is_some() {
                            forget_shapes(value);
                        }
                        session.cell.returned_records.add_unknown(value, has_names);
                    }
                }
                portal.prepared.keep_regardless(&session.cell.resources.memory, Kept::Lasting);
                let cursor_position = CursorPosition::before(&portal.tables).into_held();
                session.cell.set_cursor_position(&name, Some(cursor_position));
                session.portals.insert(name, Box::new(portal));
            }
            Err(error) => {
                let message = format!("cursor \"{name}\" could not be restored: {error}");
                session.cell.notice(warning(sqlstate::WARNING, &message));
            }
        }
    }
    session.portals.restore_generated_names(session.initial_state.unnamed_cursors);
    if let Some(last) = session.initial_state.last_statement.take() {
        session.live.restore(last);
    }
    count_channels(session);
    assume_state_reported(session);
}
