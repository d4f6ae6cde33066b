//! The simple query protocol.

use std::ops::Range;
use std::sync::Arc;

use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::Statement;
use syntax::parameterize::{Constant, parameterize};
use types::{Datum, SqlResult};

use crate::errors::{self, guarded};
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, Prepared};
use crate::session::Session;
use crate::session::admission::count_transaction;
use crate::session::commit::finish_implicit;
use crate::session::execute::{count_utility, start_plan, start_planned};
use crate::session::output::{complete_statement, complete_utility, send_error, stream_all};
use crate::session::portal::{Portal, Portals, Running, Source};
use crate::session::retry::{RETRY_BUDGET, is_retryable, may_retry_after};
use crate::session::snapshot::{may_retry_stale_read, statement_environment};
use crate::session::stale_reads::choose_age;
use crate::statements::{UtilityResult, allowed_when_failed, run_utility};
use crate::wire::{self, Format};

/// Handles a Query message. Its statements run in one implicit block, unless they include
/// transaction control.
pub async fn query_message(session: &mut Session, text: Arc<str>) {
    session.portals.remove("");
    if session.is_replication() && Box::pin(super::replication::run_command(session, &text)).await {
        return;
    }
    let (begins, position) = (!session.block.is_open(), session.client.position());
    let mut left = RETRY_BUDGET;
    loop {
        session.cell.set_may_retry(begins && left > 0);
        session.simple_query.begin_statement(0, 1, &text, 0..text.len());
        let ended = match run_cached(session, &text).await {
            None => run_query_string(session, &text).await,
            Some(result) => match report_statement_end(session, result, &text).await {
                Ok(true) => end_query_string(session).await,
                stopped => stopped.map(drop),
            },
        };
        session.simple_query.end();
        let Err(error) = ended else { return };
        if !may_retry_after(&session.cell, &session.client, &error)
            || !session.client.discard_output_since(position)
        {
            return send_error(session, &error, &text);
        }
        left = left.saturating_sub(session.retry.take_cost());
    }
}

/// Parses and runs a query string. Errors from the commit, and errors after which the query may be
/// retried, are returned to the caller. This function sends all other errors to the client itself.
async fn run_query_string(session: &mut Session, text: &Arc<str>) -> SqlResult<()> {
    let parsed = match guarded(|| syntax::parse(text).map_err(|e| errors::from_syntax(e, text))) {
        Ok(parsed) => parsed,
        Err(error) => {
            session.statement_failed();
            send_error(session, &error, text);
            return Ok(());
        }
    };
    if parsed.is_empty() {
        wire::put(session.client.output(), &EmptyQueryResponse::new());
        return Ok(());
    }
    let last = parsed.len() - 1;
    for (position, one) in parsed.into_iter().enumerate() {
        if position > 0 {
            session.restart_limits();
        }
        session.simple_query.begin_statement(position, last + 1, text, one.text_range.clone());
        let range = Some(one.text_range).filter(|_| last > 0);
        let result = run_simple_statement(session, one.statement, text, range).await;
        if !report_statement_end(session, result, text).await? {
            return Ok(());
        }
    }
    end_query_string(session).await
}

/// Sends a statement's notices and its error, if any. Returns whether to run the remaining
/// statements of the query string. If the statement failed on an outdated snapshot and may be
/// retried, the error is returned to the caller instead of being sent.
async fn report_statement_end(
    session: &mut Session,
    result: SqlResult<()>,
    text: &str,
) -> SqlResult<bool> {
    session.client.send_notices(&session.cell);
    if let Err(error) = result {
        let may_retry = may_retry_stale_read(session, &error);
        session.statement_failed();
        if may_retry {
            return Err(error);
        }
        send_error(session, &error, text);
        return Ok(false);
    }
    session.client.flush_if_large().await;
    Ok(!session.client.is_disconnected())
}

/// Commits an implicit block, then sends the command tag of the last statement.
async fn end_query_string(session: &mut Session) -> SqlResult<()> {
    let completion = session.simple_query.take_deferred_tag();
    finish_implicit(session).await?;
    if let Some(tag) = completion {
        complete_statement(session, &tag);
    }
    Ok(())
}

/// Runs one statement of a query string. `range` is its position in `text`, or `None` if it is the
/// only statement.
async fn run_simple_statement(
    session: &mut Session,
    statement: Statement,
    text: &Arc<str>,
    range: Option<Range<usize>>,
) -> SqlResult<()> {
    begin_statement(session, &statement, text).await?;
    session.timer.set_range(range);
    if prepared::is_planned(&statement) {
        let now = session.services.now();
        let statement = Some(Arc::new(statement));
        let prepared = Prepared::new(Arc::clone(text), statement, Vec::new(), false, now);
        let prepared = Arc::new(prepared.without_parameters());
        let running = start_planned(session, &prepared, Vec::new(), &[]).await?;
        return stream_all(session, running).await;
    }
    count_utility(&session.services, &session.cell, &mut session.timer, &statement, text);
    if let Statement::Copy(copy) = &statement {
        return crate::statements::copy::run(session, copy, text).await;
    }
    match Box::pin(run_utility(session, &statement, text)).await? {
        UtilityResult::Tag(tag) => complete_utility(session, &tag),
        UtilityResult::Rows { columns, rows, tag, counts } => {
            let environment = statement_environment(session).await?;
            let formats = vec![simple_result_format(&session.portals, &statement); columns.len()];
            let source = Source::Rows { rows, tag, counts };
            let running = Box::new(Running { columns, formats, environment, source });
            stream_all(session, running).await?;
        }
        UtilityResult::Planned { prepared, parameters } => {
            let running = start_planned(session, &prepared, parameters, &[]).await?;
            stream_all(session, running).await?;
        }
    }
    Ok(())
}

/// Rows are sent as text, except those of a BINARY cursor.
fn simple_result_format(portals: &Portals, statement: &Statement) -> Format {
    let is_binary = |portal: &Portal| portal.is_cursor && portal.formats == [1];
    match statement {
        Statement::Fetch(fetch) if portals.get(&fetch.cursor).is_some_and(is_binary) => {
            Format::Binary
        }
        _ => Format::Text,
    }
}

/// Runs the steps that begin every statement. If the transaction block has failed, it rejects the
/// statement, unless the statement is allowed there, as ROLLBACK is. It then logs the statement,
/// updates the statistics, and chooses between a current, a stale and a historical snapshot.
pub async fn begin_statement(
    session: &mut Session,
    statement: &Statement,
    text: &Arc<str>,
) -> SqlResult<()> {
    if !allowed_when_failed(statement) {
        session.block.check_not_failed()?;
        count_transaction(session)?;
    }
    if !is_retryable(statement) {
        session.cell.set_may_retry(false);
    }
    session.log.statement(session.client.settings(), &session.prepared, statement, text);
    let now = session.statement_time();
    let started = session.block.get().map_or(now, |block| block.started_at());
    session.live.statement_started(text, now, started);
    session.timer.start();
    choose_age(session, statement).await
}

/// Runs `text` with the cached plan of a statement that differs from it only in its constants.
/// Returns `None` if the caller must parse and plan `text` instead.
async fn run_cached(session: &mut Session, text: &Arc<str>) -> Option<SqlResult<()>> {
    if session.block.is_failed() {
        return None;
    }
    let (pattern, constants) = parameterize(text)?;
    let memory = &session.cell.resources.memory;
    let prepared = session.plan_cache.look_up(&pattern, session.services.now(), memory)?;
    let statement = prepared.statement.as_ref()?;
    if let Err(error) = begin_statement(session, statement, text).await {
        return Some(Err(error));
    }
    let environment = match statement_environment(session).await {
        Ok(environment) => environment,
        Err(error) => return Some(Err(error)),
    };
    let plan = guarded(|| prepared.plan(&environment)).ok().filter(|plan| plan.is_trivial);
    let Some(plan) = plan else {
        session.plan_cache.reject(pattern);
        return None;
    };
    let parameters = guarded(|| values(constants, &plan.parameters, &environment)).ok()?;
    let started = start_plan(session, &prepared, environment, plan, parameters, &[]).await;
    let result = match started {
        Ok(running) => stream_all(session, running).await,
        Err(error) => Err(error),
    };
    Some(result.map_err(|mut error| {
        // Remove the error position, because it refers to the parameterized text and not to the
        // client's.
        error.fields_mut().location = None;
        error
    }))
}

fn values(
    constants: Vec<Constant>,
    parameters: &[types::SqlType],
    environment: &StatementEnvironment,
) -> SqlResult<Vec<Datum>> {
    let each = constants.into_iter().zip(parameters).map(|(constant, ty)| match constant {
        Constant::Int4(value) => Ok(Datum::Int4(value)),
        Constant::Int8(value) => Ok(Datum::Int8(value)),
        Constant::Unknown(text) => {
            functions::input_output::input(environment, ty.oid, &text, ty.modifier)
        }
    });
    each.collect()
}
