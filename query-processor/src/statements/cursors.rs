//! DECLARE, FETCH, MOVE and CLOSE. A cursor is a named portal.
//!
//! Execution only goes forward, so a cursor moves backward within its buffered rows: all rows with
//! SCROLL, otherwise a window. A WITH HOLD cursor must have read all its rows to outlive its
//! transaction. It reads them at DECLARE or, if it calls a volatile function, at FETCH and COMMIT.

use std::collections::VecDeque;
use std::sync::Arc;

use executor::memory::{out_of_memory, row_bytes};
use planner::plan::{OutputColumn, StatementKind};
use procedures::Rows;
use syntax::ast::{self, LockStrength, Statement};
use types::{Row, SqlError, SqlResult, SqlType, sqlstate};

use crate::admission::memory::Kept;
use crate::errors::{self, guarded, no_cursor};
use crate::execution::current_of::{CursorPosition, visible_columns, with_keys};
use crate::execution::prepared::Prepared;
use crate::execution::routines::queries::OpenedCursor;
use crate::execution::session_cell::SessionCell;
use crate::session::Session;
use crate::session::cursor_rows::read_rows;
use crate::session::execute::start_plan;
use crate::session::portal::{CursorRows, Portal, PortalState, Portals, Running, Source};
use crate::session::snapshot::statement_environment;
use crate::session::thread_choice::ThreadChoice;
use crate::statements::arguments::Arguments;
use crate::statements::{UtilityResult, tag};
use crate::wire::Format;

pub async fn declare_cursor(
    session: &mut Session,
    declare: &ast::DeclareCursor,
    text: &Arc<str>,
    arguments: Arguments,
) -> SqlResult<UtilityResult> {
    if !declare.hold && !session.in_transaction_block() {
        session.block.require_explicit("DECLARE CURSOR")?;
    }
    check_read_only(declare)?;
    if session.portals.contains(&declare.name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_CURSOR,
            format!("cursor \"{}\" already exists", declare.name),
        ));
    }
    let mut environment = statement_environment(session).await?;
    if let Some(environment) = Arc::get_mut(&mut environment) {
        // Clear the timeout, because functions that the query calls during a later FETCH would
        // otherwise inherit the deadline of this DECLARE.
        environment.interrupts.set_statement_timeout(None);
    }
    environment.freeze();
    let options = planner::PlanOptions {
        parameter_types: &arguments.types,
        ..planner::PlanOptions::default()
    };
    let keyed = with_keys(&declare.query, &environment, |statement| {
        planner::plan_statement(statement, &*environment, &options).is_ok()
    });
    let (plain, syntax_bytes) = limits::measure(|| declare.query.clone());
    let (query, tables) = keyed.unwrap_or((plain, Vec::new()));
    let mut prepared =
        arguments.prepare(text, Statement::Query(Box::new(query)), session.services.now());
    prepared.is_cursor = wants_first_rows_early(declare);
    prepared.is_interleaved = session.in_transaction_block() || !declare.hold;
    let plan = guarded(|| prepared.plan_for(&arguments.values, &environment))?;
    if plan.ctes.iter().any(|cte| cte.modifies) {
        let message = "DECLARE CURSOR must not contain data-modifying statements in WITH";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let reads_now = declare.hold && !(prepared.is_interleaved && plan.effects.calls_volatile);
    let formats = vec![i16::from(declare.binary)];
    let running =
        start_plan(session, &prepared, environment, plan, arguments.values, &formats).await?;
    prepared.columns = Some(Arc::clone(&running.columns));
    prepared.range = session.simple_query.range_in(&prepared.text);
    prepared.syntax_bytes = syntax_bytes;
    let kept = if declare.hold { Kept::Lasting } else { Kept::Transient };
    prepared.keep(&session.cell.resources.memory, kept)?;
    let buffer = CursorRows {
        scrolls: declare.scroll.unwrap_or(declare.query.locking.is_empty()),
        hold: declare.hold,
        is_window: !declare.hold && declare.scroll != Some(true),
        snapshot: running.environment.snapshot(),
        opened: session.cell.count_cursor_use(),
        ..CursorRows::default()
    };
    let mut portal = Box::new(Portal {
        prepared: Arc::new(prepared),
        parameters: Vec::new(),
        formats,
        state: PortalState::Running(running),
        created_at: session.services.now(),
        is_cursor: true,
        position: 0,
        buffer: Some(buffer),
        tables,
        savepoint_depth: session.block.savepoint_depth(),
        charge: None,
    });
    if reads_now {
        read_rows(session, &mut portal, 1, i64::MAX).await?;
    }
    session.portals.admit(&declare.name, &mut portal)?;
    session.cell.set_cursor_position(&declare.name, Some(CursorPosition::before(&portal.tables)));
    session.portals.insert(declare.name.clone(), portal);
    tag("DECLARE CURSOR")
}

/// Whether the cursor's plan should favour its first rows. Such a plan would lock the rows of a
/// locking query one at a time.
pub(super) fn wants_first_rows_early(declare: &ast::DeclareCursor) -> bool {
    !declare.hold && declare.query.locking.is_empty()
}

pub async fn fetch_cursor(session: &mut Session, fetch: &ast::Fetch) -> SqlResult<UtilityResult> {
    if session.portals.is_active(&fetch.cursor) {
        return Err(errors::failed_portal(&fetch.cursor));
    }
    let mut portal =
        session.portals.remove(&fetch.cursor).ok_or_else(|| no_cursor(&fetch.cursor))?;
    if !portal.is_cursor {
        // Earlier Execute messages may have fetched rows from this portal without buffering them.
        // Start with an empty buffer, and treat those rows as already evicted from it.
        portal.buffer = Some(CursorRows {
            is_window: true,
            evicted: portal.position as i64,
            ..CursorRows::default()
        });
    }
    portal.buffer.iter_mut().for_each(|buffer| buffer.moved = session.cell.count_cursor_use());
    if let Some(write) = portal.buffer.as_mut().and_then(|buffer| buffer.early_write.take()) {
        write.release();
    }
    let answer = fetch_from(session, &mut portal, fetch).await;
    session.portals.insert(fetch.cursor.clone(), portal);
    answer
}

async fn fetch_from(
    session: &mut Session,
    portal: &mut Portal,
    fetch: &ast::Fetch,
) -> SqlResult<UtilityResult> {
    if matches!(portal.state, PortalState::Failed) {
        return Err(errors::failed_portal(&fetch.cursor));
    }
    let from = portal.position as i64;
    let (first, last) = needed_rows(fetch.direction, from);
    let buffer = portal.buffer.as_ref().expect("a cursor has rows");
    let stays_off_rows = first == from && !(1..=buffer.count()).contains(&from);
    if first <= from && !stays_off_rows && (!buffer.scrolls || buffer.evicted >= first.max(1)) {
        return Err(forward_only());
    }
    let skips = fetch.is_move && first > from;
    let known = buffer.count();
    read_rows(session, portal, if skips { last } else { first }, last).await?;
    if last > known
        && let Err(error) = session.portals.admit(&fetch.cursor, portal)
    {
        portal.state = PortalState::Failed;
        portal.buffer.iter_mut().for_each(|buffer| buffer.evict_before(i64::MAX));
        return Err(error);
    }

    let buffer = portal.buffer.as_ref().expect("a cursor has rows");
    let row =
        |number: i64| buffer.rows.get(usize::try_from(number - 1 - buffer.evicted).ok()?).cloned();
    let (numbers, to) = walk(fetch.direction, from, buffer.count());
    portal.position = to as u64;
    let position =
        CursorPosition::at(row(to).as_ref(), &portal.tables, buffer.snapshot, buffer.committed);
    session.cell.set_cursor_position(&fetch.cursor, Some(position));
    if fetch.is_move {
        return Ok(UtilityResult::Tag(format!("MOVE {}", numbers.count())));
    }
    let columns: Arc<[OutputColumn]> =
        visible_columns(portal.prepared.columns.as_deref().unwrap_or_default(), &portal.tables)
            .into();
    let mut rows: VecDeque<Row> =
        numbers.map(row).collect::<Option<_>>().ok_or_else(forward_only)?;
    rows.iter_mut().for_each(|row| row.truncate(columns.len()));
    Ok(UtilityResult::Rows { columns, tag: format!("FETCH {}", rows.len()), rows, counts: false })
}

/// Opens a cursor on behalf of a function. The result has no rows and one column. The column's name
/// tells the caller the name of the cursor.
pub fn open_for_function(session: &mut Session, opened: OpenedCursor) -> SqlResult<Rows> {
    let OpenedCursor { cursor, query, tables, snapshot, early_write } = opened;
    let name = cursor.name.unwrap_or_else(|| session.portals.generate_name());
    if session.portals.contains(&name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_CURSOR,
            format!("cursor \"{name}\" already in use"),
        ));
    }
    let column = |(name, ty)| OutputColumn { name, ty, table: 0, attribute: 0 };
    let columns: Arc<[OutputColumn]> = query.columns.into_iter().map(column).collect();
    let rows = Vec::from(query.rows);
    let bytes = rows.iter().map(|row| row_bytes(row)).sum::<usize>();
    let budget = session.services.config.query_memory;
    if bytes > budget {
        return Err(out_of_memory(budget));
    }
    let state = query.running.map_or(PortalState::Finished, |(execution, environment)| {
        let (execution, thread_choice) = (Box::new(execution.into()), ThreadChoice::default());
        let source =
            Source::Plan { execution, kind: StatementKind::Select, thread_choice, watched: None };
        let (columns, formats) = (Arc::clone(&columns), vec![Format::Text; columns.len()]);
        PortalState::Running(Box::new(Running { columns, formats, environment, source }))
    });
    let now = session.services.now();
    let mut prepared = Prepared::new(Arc::from(cursor.query), None, Vec::new(), true, now);
    prepared.columns = Some(columns);
    let buffer = CursorRows {
        rows,
        bytes,
        scrolls: cursor.scrolls,
        is_window: !cursor.scrolls || cursor.is_in_loop,
        snapshot,
        is_in_loop: cursor.is_in_loop,
        early_write: Some(early_write),
        opened: session.cell.count_cursor_use(),
        ..CursorRows::default()
    };
    prepared.keep(&session.cell.resources.memory, Kept::Transient)?;
    let mut portal = Box::new(Portal {
        prepared: Arc::new(prepared),
        parameters: Vec::new(),
        formats: vec![0],
        state,
        created_at: now,
        is_cursor: true,
        position: 0,
        buffer: Some(buffer),
        tables,
        savepoint_depth: session.block.savepoint_depth(),
        charge: None,
    });
    session.portals.admit(&name, &mut portal)?;
    session.cell.set_cursor_position(&name, Some(CursorPosition::before(&portal.tables)));
    session.portals.insert(name.clone(), portal);
    let columns = vec![(name, SqlType::new(types::oid::REFCURSOR))];
    Ok(Rows { columns, ..Rows::default() })
}

/// Before a procedure's COMMIT or ROLLBACK, reads the rest of each cursor that a FOR loop is
/// reading, and makes it outlive the transaction.
pub async fn hold_loop_cursors(session: &mut Session) -> SqlResult<()> {
    let needs_hold =
        |portal: &Portal| portal.buffer.as_ref().is_some_and(|rows| rows.is_in_loop && !rows.hold);
    let names = session.portals.iter().filter(|(_, portal)| needs_hold(portal));
    for name in names.map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
        let Some(mut portal) = session.portals.remove(&name) else { continue };
        portal.buffer.iter_mut().for_each(|buffer| buffer.is_window = false);
        read_rows(session, &mut portal, 1, i64::MAX).await?;
        session.portals.admit(&name, &mut portal)?;
        portal.buffer.iter_mut().for_each(|buffer| (buffer.hold, buffer.committed) = (true, true));
        session.portals.insert(name, portal);
    }
    Ok(())
}

/// Runs a function's FETCH or MOVE on any cursor of the session.
pub async fn fetch_for_function(
    session: &mut Session,
    cursor: String,
    direction: ast::FetchDirection,
    is_move: bool,
) -> SqlResult<Rows> {
    let fetch = ast::Fetch { is_move: false, cursor, direction, location: 0 };
    let UtilityResult::Rows { columns, rows, .. } = fetch_cursor(session, &fetch).await? else {
        return Ok(Rows::default());
    };
    let columns = columns.iter().map(|column| (column.name.clone(), column.ty)).collect();
    let count = rows.len() as u64;
    let rows = if is_move { Vec::new() } else { rows.into() };
    Ok(Rows { columns, rows, count })
}

pub fn close_cursor(
    cell: &SessionCell,
    portals: &mut Portals,
    name: Option<&str>,
) -> SqlResult<UtilityResult> {
    match name {
        None => {
            portals.close_cursors(cell);
            tag("CLOSE CURSOR ALL")
        }
        Some(name) if portals.is_active(name) => Err(SqlError::new(
            sqlstate::INVALID_CURSOR_STATE,
            format!("cannot drop active portal \"{name}\""),
        )),
        Some(name) => match portals.remove(name) {
            Some(_) => {
                cell.set_cursor_position(name, None);
                tag("CLOSE CURSOR")
            }
            None => Err(no_cursor(name)),
        },
    }
}

/// Rejects FOR UPDATE and the other locking clauses in a WITH HOLD, SCROLL or INSENSITIVE cursor.
/// The rows that such a cursor buffers may be stale, or may outlive their locks.
fn check_read_only(declare: &ast::DeclareCursor) -> SqlResult<()> {
    let Some(locking) = declare.query.locking.first() else { return Ok(()) };
    let strength = match locking.strength {
        LockStrength::KeyShare => "FOR KEY SHARE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Update => "FOR UPDATE",
    };
    let (what, kind) = match (declare.hold, declare.scroll) {
        (true, _) => ("CURSOR WITH HOLD", "Holdable"),
        (false, Some(true)) => ("SCROLL CURSOR", "Scrollable"),
        _ if declare.insensitive == Some(true) => ("INSENSITIVE CURSOR", "Insensitive"),
        _ => return Ok(()),
    };
    Err(SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("DECLARE {what} ... {strength} is not supported"),
    )
    .detail(format!("{kind} cursors must be READ ONLY.")))
}

fn forward_only() -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
        .hint("Declare it with SCROLL option to enable backward scan.")
}

/// The lowest and the highest row, counted from 1, that a fetch may need.
fn needed_rows(direction: ast::FetchDirection, position: i64) -> (i64, i64) {
    let through = |target: i64| (target.min(position + 1), target);
    match direction {
        ast::FetchDirection::Forward(count) => through(position.saturating_add(count)),
        ast::FetchDirection::Backward(count) => through(position.saturating_sub(count)),
        ast::FetchDirection::Relative(count) => {
            (position.saturating_add(count), position.saturating_add(count))
        }
        ast::FetchDirection::Absolute(row) if row < 0 => (-1, i64::MAX),
        ast::FetchDirection::Absolute(row) => (row, row),
    }
}

/// The rows that a fetch returns, counted from 1 and in fetch order, and the cursor's new position.
/// Position 0 is before the first of the `count` known rows, and `count + 1` is after the last.
fn walk(
    direction: ast::FetchDirection,
    position: i64,
    count: i64,
) -> (Box<dyn Iterator<Item = i64>>, i64) {
    let end = count + 1;
    let one = |number: i64| -> (Box<dyn Iterator<Item = i64>>, i64) {
        let number = number.clamp(0, end);
        (Box::new((number..=number).filter(move |number| (1..end).contains(number))), number)
    };
    match direction {
        ast::FetchDirection::Forward(0)
        | ast::FetchDirection::Backward(0)
        | ast::FetchDirection::Relative(0) => one(position),
        ast::FetchDirection::Forward(steps) if steps > 0 => {
            let last = position.saturating_add(steps).min(end);
            (Box::new(position + 1..=last.min(count)), last)
        }
        ast::FetchDirection::Forward(steps) => {
            walk(ast::FetchDirection::Backward(steps.saturating_neg()), position, count)
        }
        ast::FetchDirection::Backward(steps) if steps > 0 => {
            let last = position.saturating_sub(steps).max(0);
            (Box::new((last.max(1)..position).rev()), last)
        }
        ast::FetchDirection::Backward(steps) => {
            walk(ast::FetchDirection::Forward(steps.saturating_neg()), position, count)
        }
        ast::FetchDirection::Absolute(at) if at < 0 => one(end.saturating_add(at)),
        ast::FetchDirection::Absolute(at) => one(at),
        ast::FetchDirection::Relative(steps) => one(position.saturating_add(steps)),
    }
}

#[cfg(test)]
mod tests {
    use syntax::ast::FetchDirection::{self, Absolute, Backward, Forward, Relative};

    use super::*;

    #[test]
    fn cursor_movement_matches_postgresql() {
        // Start position, fetch direction, rows returned, end position.
        let cases: &[(i64, FetchDirection, &[i64], i64)] = &[
            (0, Forward(2), &[1, 2], 2),
            (2, Forward(1), &[3], 3),
            (3, Forward(1), &[], 4),
            (0, Forward(i64::MAX), &[1, 2, 3], 4),
            (4, Backward(1), &[3], 3),
            (4, Backward(i64::MAX), &[3, 2, 1], 0),
            (1, Backward(1), &[], 0),
            (0, Backward(5), &[], 0),
            (2, Forward(0), &[2], 2),
            (4, Relative(0), &[], 4),
            (2, Forward(-1), &[1], 1),
            (1, Backward(-2), &[2, 3], 3),
            (0, Absolute(2), &[2], 2),
            (3, Absolute(0), &[], 0),
            (0, Absolute(9), &[], 4),
            (0, Absolute(-1), &[3], 3),
            (0, Absolute(-4), &[], 0),
            (1, Relative(2), &[3], 3),
            (3, Relative(-2), &[1], 1),
            (3, Relative(i64::MAX), &[], 4),
            (0, Forward(i64::MIN), &[], 0),
        ];
        for (from, step, rows, to) in cases {
            let (numbers, position) = walk(*step, *from, 3);
            assert_eq!(
                (numbers.collect::<Vec<_>>(), position),
                (rows.to_vec(), *to),
                "{from} {step:?}"
            );
        }
    }
}
