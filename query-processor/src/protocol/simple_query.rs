//! The simple query protocol.

use std::ops::Range;
use std::sync::Arc;

use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::Statement;
use syntax::parameterize::{Constant, Pattern, parameterize};
use types::SqlResult;

use crate::errors::{self, guarded};
use crate::execution::plan_cache::templates::Template;
use crate::execution::prepared::parsing::parse_single;
use crate::execution::prepared::{self, Prepared};
use crate::logical::sender;
use crate::protocol::extended_query::start_bound_queries;
use crate::protocol::parse::with_standard_literals;
use crate::session::Session;
use crate::session::admission::count_transaction;
use crate::session::commit::finish_implicit;
use crate::session::execute::{count_utility, start_planned, start_planned_in};
use crate::session::output::{
    complete_statement, complete_utility, send_due, send_error, stream_all,
};
use crate::session::overload::admit;
use crate::session::portal::{Portal, Portals, Running, Source};
use crate::session::retry::{begin_response, begin_retry, is_retryable};
use crate::session::snapshot::{may_retry_statement, statement_environment};
use crate::session::stale_reads::choose_age;
use crate::shortcuts::Shortcut;
use crate::statements::{UtilityResult, allowed_when_failed, run_utility};
use crate::wire::{self, Format};

/// Handles a Query message. Its statements run in one implicit block, unless they include
/// transaction control.
pub async fn query_message(session: &mut Session, text: Arc<str>) {
    session.portals.remove("");
    session.prepared.remove("");
    let text = match with_standard_literals(session, &text) {
        Ok(standard) => standard,
        Err(error) => {
            session.statement_failed();
            return send_error(session, &error, &text);
        }
    };
    if session.is_replication() && Box::pin(sender::run_command(session, &text)).await {
        return;
    }
    let begins = !session.block.is_open();
    begin_response(session);
    loop {
        session.cell.set_may_retry(begins && session.retry.has_budget());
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
        if !begin_retry(session, &error) {
            return send_error(session, &error, &text);
        }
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
            session.client.release_finished();
            if session.client.has_due() || session.client.is_queue_overdue() {
                Box::pin(send_due(session)).await;
            }
            session.restart_limits();
        }
        session.simple_query.begin_statement(position, last + 1, text, one.text_range.clone());
        let range = (last > 0).then_some(one.text_range);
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
    session.client.send_notices();
    if let Err(error) = result {
        let may_retry = may_retry_statement(session, &error);
        session.statement_failed();
        if may_retry {
            return Err(error);
        }
        send_error(session, &error, text);
        return Ok(false);
    }
    Ok(!session.client.is_disconnected())
}

/// Commits an implicit block, then sends the command tag of the last statement.
async fn end_query_string(session: &mut Session) -> SqlResult<()> {
    let completion = session.simple_query.take_deferred_tag();
    // The commit may wait, and the last statement's notices must not wait with it.
    if session.client.has_due() {
        Box::pin(send_due(session)).await;
    }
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
    session.cell.trace.set_range(range.clone());
    if prepared::is_planned(&statement) {
        let found = range.and_then(|range| find_template(session, &text[range]));
        let template = found.as_ref().map(|(template, pattern)| (&**template, pattern));
        return run_planned(session, text, template, Some(statement)).await;
    }
    count_utility(&session.services, &session.cell, &statement, text);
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
    if session.portals.bound_queries().next().is_some()
        && !session.block.is_failed()
        && !matches!(statement, Statement::Transaction(_))
    {
        Box::pin(start_bound_queries(session)).await?;
    }
    session.cell.trace.begin_statement();
    let query = &session.simple_query;
    session.cell.audit.begin_statement(text, query.range_in(text), query.position());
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
    admit(session, statement).await?;
    choose_age(session, statement).await
}

/// The pattern of one statement of a query string, with its template if it has one.
fn find_template<'t>(session: &Session, text: &'t str) -> Option<(Arc<Template>, Pattern<'t>)> {
    let find = || {
        let pattern = Shortcut::Templates.is_on().then(|| parameterize(text))??;
        let has_parameters = !pattern.constants.iter().all(Constant::is_literal);
        let template = (!has_parameters).then(|| session.services.plans.template(&pattern, &[]));
        Some((template??, pattern))
    };
    guarded(|| Ok(find())).ok()?
}

/// Runs a query string of one statement without parsing it, if it has a template. Returns `None` if
/// the caller must parse it.
async fn run_cached(session: &mut Session, text: &Arc<str>) -> Option<SqlResult<()>> {
    let (template, pattern) = find_template(session, text)?;
    let result = match begin_statement(session, &template.parsed.syntax, text).await {
        Ok(()) => run_planned(session, text, Some((&template, &pattern)), None).await,
        Err(error) => Err(error),
    };
    Some(result)
}

/// Runs a query or a data-modifying statement that has begun: as an instance of its template if
/// that is possible, and otherwise as it is `written`.
async fn run_planned(
    session: &mut Session,
    text: &Arc<str>,
    template: Option<(&Template, &Pattern<'_>)>,
    written: Option<Statement>,
) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    let instance = template.map(|found| Prepared::instance(text, found, &[], &environment));
    let mut prepared = match instance.transpose()?.flatten() {
        Some((prepared, _)) => prepared,
        None => {
            let statement = match written {
                Some(statement) => Some(statement),
                None => parse_single(text)?,
            };
            let (statement, now) = (statement.map(Arc::new), session.services.now());
            Prepared::new(Arc::clone(text), statement, Vec::new(), false, now).without_parameters()
        }
    };
    prepared.position = session.simple_query.position();
    let running = start_planned_in(session, environment, &prepared, Vec::new(), &[]).await?;
    // A statement that writes has already run, so its notices precede its RowDescription.
    if !running.is_query() {
        session.client.send_notices();
    }
    stream_all(session, running).await
}
