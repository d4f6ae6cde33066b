//! The extended query protocol after [Parse](super::parse) and [Bind](super::bind): Execute and
//! Close.

use std::collections::VecDeque;
use std::sync::Arc;

use pgwire::messages::extendedquery::{CloseComplete, PortalSuspended};
use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::{self, Statement, Transaction};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::current_of::visible_columns;
use crate::execution::prepared::{self, BATCH_ROWS, Prepared};
use crate::protocol::body::{Body, protocol_violation};
use crate::protocol::simple_query::begin_statement;
use crate::session::Session;
use crate::session::commit::finish_implicit;
use crate::session::execute::{
    count_planned, count_utility, next_batch, start_planned, start_planned_in, start_suspendable,
};
use crate::session::output::{complete_statement, complete_utility, send_error, stream_rows};
use crate::session::portal::{Portal, PortalState, Running, Source};
use crate::session::retry::{RetryableStatement, begin_response, begin_retry, remember_for_retry};
use crate::session::snapshot::{may_retry_statement, reused_environment, statement_environment};
use crate::statements::arguments::Arguments;
use crate::statements::cursors::fetch_cursor;
use crate::statements::{UtilityResult, run_utility_with};
use crate::wire;

pub async fn execute_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let name = body.string()?;
    let limit = body.i32()?;
    body.end()?;
    // As in PostgreSQL, zero or less means no limit. The limit is never used to reserve memory.
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
    match session.portals.get(&name) {
        Some(portal) if matches!(portal.state, PortalState::Failed) => {
            session.block.check_not_failed()?;
            return Err(errors::failed_portal(&name));
        }
        Some(portal) if portal.is_cursor => {
            return Box::pin(execute_cursor(session, name, limit)).await;
        }
        _ => {}
    }
    let mut portal = session.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
    let text = Arc::clone(&portal.prepared.text);
    session.portals.set_active(Some(&name));
    let result = execute_portal(session, &mut portal, limit, !name.is_empty()).await;
    session.portals.set_active(None);
    match &result {
        Ok(()) => put_back(session, name, portal),
        Err(_) if session.block.is_explicit() => {
            if !session.block.is_failed() {
                portal.state = PortalState::Failed;
            }
            session.portals.insert(name, portal);
        }
        _ => {}
    }
    session.extended_query.locate_error(result, &text)
}

/// Keeps a portal after its Execute, unless its statement has ended the transaction or the
/// savepoint that the portal belongs to.
fn put_back(session: &mut Session, name: String, mut portal: Box<Portal>) {
    let depth = session.block.savepoint_depth();
    match portal.prepared.statement.as_deref() {
        Some(Statement::Transaction(Transaction::Commit { .. } | Transaction::Rollback { .. })) => {
            // Portals can be bound before a block is open.
            session.portals.end_transaction(false, &session.cell);
        }
        Some(Statement::Transaction(Transaction::RollbackTo { .. }))
            if portal.savepoint_depth >= depth => {}
        _ => {
            portal.savepoint_depth = portal.savepoint_depth.min(depth);
            session.portals.insert(name, portal);
        }
    }
}

/// Handles an Execute message for a cursor that DECLARE has created, by running it as a FETCH.
async fn execute_cursor(
    session: &mut Session,
    cursor: String,
    limit: Option<usize>,
) -> SqlResult<()> {
    session.block.check_not_failed()?;
    session.retry.begin_execute();
    let formats =
        session.portals.get(&cursor).map(|portal| portal.formats.clone()).unwrap_or_default();
    let direction = ast::FetchDirection::Forward(limit.map_or(i64::MAX, |limit| limit as i64));
    let fetch = ast::Fetch { is_move: false, cursor, direction, location: 0 };
    let UtilityResult::Rows { columns, rows, .. } = fetch_cursor(session, &fetch).await? else {
        return Ok(());
    };
    let environment = statement_environment(session).await?;
    let formats = wire::expand_formats(&formats, columns.len(), "result")?;
    let source = Source::Rows { rows: VecDeque::new(), tag: String::new(), counts: false };
    let running = Running { columns, formats, environment, source };
    let rows = executor::Batch::from_iter(rows);
    session.client.send_rows(&running, &rows).await?;
    session.statement_succeeded();
    match Some(rows.len()) == limit {
        true => wire::put(session.client.output(), &PortalSuspended::new()),
        false => complete_statement(session, &format!("SELECT {}", rows.len())),
    }
    Ok(())
}

async fn execute_portal(
    session: &mut Session,
    portal: &mut Portal,
    limit: Option<usize>,
    is_named: bool,
) -> SqlResult<()> {
    let prepared = Arc::clone(&portal.prepared);
    let Some(statement) = prepared.statement.clone() else {
        wire::put(session.client.output(), &EmptyQueryResponse::new());
        return Ok(());
    };
    let is_first = session.retry.begin_execute();
    // JDBC sends a row limit of one with statements from which it expects no rows.
    let runs_to_end = limit.is_none() || ddl::is_ddl(&statement);
    let may_retry = is_first && runs_to_end && !session.block.is_explicit();
    session.cell.set_may_retry(may_retry);
    begin_statement(session, &statement, &prepared.text).await?;
    begin_response(session);
    let saved = session.cell.may_retry().then(|| portal.parameters.clone());
    while let Err(error) =
        run_statement(session, portal, &prepared, &statement, limit, is_named).await
    {
        // Do not retry if the client has bound other portals, because the rollback before the retry
        // would close them.
        let may_retry =
            may_retry_statement(session, &error) && session.portals.iter().next().is_none();
        let Some(parameters) = saved.clone().filter(|_| may_retry && begin_retry(session, &error))
        else {
            return Err(error);
        };
        (portal.state, portal.parameters, portal.position) = (PortalState::Ready, parameters, 0);
    }
    remember_for_retry(session, &prepared, saved, &portal.formats);
    Ok(())
}

async fn run_statement(
    session: &mut Session,
    portal: &mut Portal,
    prepared: &Arc<Prepared>,
    statement: &Arc<Statement>,
    limit: Option<usize>,
    is_named: bool,
) -> SqlResult<()> {
    // The portal stays in this state unless its statement returns rows.
    let state = std::mem::replace(&mut portal.state, PortalState::Failed);
    let running = match state {
        PortalState::Running(running) => {
            if prepared::is_planned(statement) {
                count_planned(session, prepared, &running.environment);
            }
            running
        }
        PortalState::Finished | PortalState::Failed => {
            wire::command_complete(session.client.output(), "SELECT 0");
            portal.state = PortalState::Finished;
            return Ok(());
        }
        PortalState::Completed(tag) => {
            wire::command_complete(session.client.output(), &with_count(tag.clone(), 0));
            portal.state = PortalState::Completed(tag);
            return Ok(());
        }
        PortalState::Ready if limit.is_some() && matches!(**statement, Statement::Query(_)) => {
            let (environment, rows) = (reused_environment(session).await?, limit.unwrap_or(0));
            Box::pin(start_suspendable(session, environment, portal, rows, is_named)).await?
        }
        PortalState::Ready => {
            let parameters = std::mem::take(&mut portal.parameters);
            match start_portal(session, prepared, statement, parameters, &portal.formats).await? {
                Some(running) => running,
                None => return Ok(()),
            }
        }
    };
    let mut running = running;
    if !portal.tables.is_empty() {
        running.columns = visible_columns(&running.columns, &portal.tables).into();
    }
    run_portal(session, portal, running, limit).await
}

/// Starts the queries that are bound but not yet executed. This precedes any other statement,
/// because they must not see its writes.
pub(super) async fn start_bound_queries(session: &mut Session) -> SqlResult<()> {
    let names: Vec<String> = session.portals.bound_queries().map(str::to_owned).collect();
    for name in names {
        let Some(mut portal) = session.portals.remove(&name) else { continue };
        let environment = reused_environment(session).await?;
        let running = start_suspendable(session, environment, &mut portal, 0, true).await?;
        session.statement_succeeded();
        running.environment.freeze();
        portal.state = PortalState::Running(running);
        session.portals.admit(&name, &mut portal)?;
        session.portals.insert(name, portal);
    }
    Ok(())
}

/// Starts a portal's statement. Returns `None` if it has completed without rows.
async fn start_portal(
    session: &mut Session,
    prepared: &Arc<Prepared>,
    statement: &Arc<Statement>,
    parameters: Vec<types::Datum>,
    formats: &[i16],
) -> SqlResult<Option<Box<Running>>> {
    if prepared::is_planned(statement) {
        let environment = reused_environment(session).await?;
        return start_planned_in(session, environment, prepared, parameters, formats)
            .await
            .map(Some);
    }
    session.extended_query.keep_environment(None);
    count_utility(&session.services, &session.cell, statement, &prepared.text);
    if let Statement::Copy(copy) = &**statement {
        Box::pin(crate::statements::copy::run(session, copy, &prepared.text)).await?;
        return Ok(None);
    }
    let arguments = Arguments::new(prepared, parameters);
    match Box::pin(run_utility_with(session, statement, &prepared.text, arguments)).await? {
        UtilityResult::Tag(tag) => {
            complete_utility(session, &tag);
            Ok(None)
        }
        UtilityResult::Rows { columns, rows, tag, counts } => {
            let environment = Box::pin(statement_environment(session)).await?;
            let formats = wire::expand_formats(formats, columns.len(), "result")?;
            let source = Source::Rows { rows, tag, counts };
            Ok(Some(Box::new(Running { columns, formats, environment, source })))
        }
        UtilityResult::Planned { prepared, parameters } => {
            Box::pin(start_planned(session, &prepared, parameters, formats)).await.map(Some)
        }
    }
}

/// Sends rows of a portal up to the limit.
async fn run_portal(
    session: &mut Session,
    portal: &mut Portal,
    mut running: Box<Running>,
    limit: Option<usize>,
) -> SqlResult<()> {
    let (mut remaining, first) = (limit, portal.position);
    loop {
        let batch = remaining.map_or(BATCH_ROWS.get(), |remaining| remaining.min(BATCH_ROWS.get()));
        let step;
        (running, step) = next_batch(session, running, batch, portal.position).await?;
        portal.position += step.rows.len() as u64;
        session.client.send_rows(&running, &step.rows).await?;
        if let Some(tag) = step.tag {
            session.statement_succeeded();
            session.cell.trace.finish(&tag);
            session.log.plan(&session.services, None);
            session.client.send_notices();
            let tag = if first == 0 { tag } else { with_count(tag, portal.position - first) };
            wire::command_complete(session.client.output(), &tag);
            if portal.prepared.columns.is_some() {
                portal.state = PortalState::Completed(tag);
            }
            return Ok(());
        }
        if let Some(remaining) = &mut remaining {
            *remaining -= step.rows.len().min(*remaining);
            if *remaining == 0 {
                session.statement_succeeded();
                session.log.plan(&session.services, None);
                session.cell.trace.suspend();
                running.environment.freeze();
                portal.state = PortalState::Running(running);
                // The name does not matter here: a named portal already has a charge.
                session.portals.admit("", portal)?;
                wire::put(session.client.output(), &PortalSuspended::new());
                return Ok(());
            }
        }
    }
}

/// Replaces the row count of a command tag, if it has one. The tag of a portal that was suspended
/// counts only the rows of its last Execute.
fn with_count(tag: String, count: u64) -> String {
    match tag.rsplit_once(' ') {
        Some((command, total)) if total.parse::<u64>().is_ok() => format!("{command} {count}"),
        _ => tag,
    }
}

pub fn close_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let kind = body.byte()?;
    let name = body.string()?;
    body.end()?;
    match kind {
        b'S' => {
            session.prepared.remove(&name);
        }
        b'P' => {
            session.portals.close(&name, &session.cell);
        }
        other => {
            return Err(protocol_violation(format!("invalid CLOSE message subtype {other}")));
        }
    }
    wire::put(session.client.output(), &CloseComplete::new());
    Ok(())
}

/// Handles a failed commit at a Sync message. If only one statement ran since the previous Sync,
/// retries that statement. Sends the final result or error.
pub async fn retry_at_sync(
    session: &mut Session,
    only: Option<Box<RetryableStatement>>,
    mut error: SqlError,
) {
    let Some(retryable) = only else { return send_error(session, &error, "") };
    let mut text = "";
    while begin_retry(session, &error) {
        if let Err(again) = run_again(session, &retryable).await {
            (error, text) = (again, &retryable.prepared.text);
            match may_retry_statement(session, &error) {
                true => continue,
                false => break,
            }
        }
        for _ in 0..session.retry.take_closes() {
            wire::put(session.client.output(), &CloseComplete::new());
        }
        let Err(again) = finish_implicit(session).await else { return };
        (error, text) = (again, "");
    }
    session.statement_failed();
    send_error(session, &error, text);
}

async fn run_again(session: &mut Session, retryable: &RetryableStatement) -> SqlResult<()> {
    let RetryableStatement { prepared, parameters, formats, .. } = retryable;
    let Some(statement) = prepared.statement.clone() else { return Ok(()) };
    match start_portal(session, prepared, &statement, parameters.clone(), formats).await? {
        Some(running) => stream_rows(session, running).await,
        None => Ok(()),
    }
}

pub(super) fn no_portal(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}
