//! Sends results, errors and asynchronous messages, and updates the session state that they affect.

use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::prepared::BATCH_ROWS;
use crate::session::execute::next_batch;
use crate::session::locking::settle_locks;
use crate::session::portal::Running;
use crate::session::standby::with_primary_hint;
use crate::session::{Session, failures, overload};
use crate::wire;

/// Passes on the due output between two messages or statements. It leaves when the session next
/// waits, and otherwise shares a write with the replies that follow shortly.
pub async fn send_due(session: &mut Session) {
    if session.client.has_due() {
        settle_locks(&session.services, &session.cell).await;
        session.client.queue_due().await;
    }
    if session.client.is_queue_overdue() && session.client.flush_unless_stopped().await.is_err() {
        session.client.disconnect();
    }
}

/// Sends the pending notifications of the channels that the session listens on, unless a
/// transaction block is open.
pub fn send_notifications(session: &mut Session) {
    if session.block.is_open() {
        return;
    }
    match session.cell.mailbox().take(None) {
        Ok(pending) => {
            let charset = session.client.charset();
            for notification in pending {
                wire::notification(session.client.output(), &notification, charset);
                session.client.request_flush();
            }
        }
        Err(error) => send_error(session, &error, ""),
    }
}

/// Logs and sends an error. A fatal one ends the session.
pub fn send_error(session: &mut Session, error: &SqlError, text: &str) {
    failures::record(session, error, false);
    if [sqlstate::QUERY_CANCELED, sqlstate::TRANSACTION_TIMEOUT].contains(&error.sqlstate()) {
        overload::note_abandoned(session);
    }
    let settings = session.client.settings();
    let promoted = settings.exit_on_error.then(|| error.clone().severity(Severity::Fatal));
    let error = promoted.as_ref().unwrap_or(error);
    let redirected = with_primary_hint(&session.services, error);
    let error = redirected.as_ref().unwrap_or(error);
    session.log.error(settings, error, text);
    let cell = &session.cell;
    cell.audit.statement_failed(&session.services, &cell.current_user().1, error, text);
    if !session.client.is_terminated() {
        session.live.counters().add_error(error);
    }
    session.client.send_error(error, text);
}

/// Sends ParameterStatus for each reported parameter that has changed.
pub fn send_reports(session: &mut Session) {
    session.follow_cluster_role();
    let Some(reports) = session.cell.take_reports() else { return };
    session.client.set_settings(session.cell.with_settings(|settings| settings.connection()));
    session.client.apply_keepalive();
    let charset = session.client.charset();
    for (name, value) in reports {
        if name == "application_name" {
            session.live.set_application_name(&value);
            session.cell.trace.set_application(&value);
        }
        wire::parameter_status(session.client.output(), name, &value, charset);
    }
}

/// Sends CommandComplete, or defers it until the implicit transaction has committed.
pub fn complete_statement(session: &mut Session, tag: &str) {
    session.cell.trace.finish(tag);
    session.log.plan(&session.services, None);
    session.client.send_notices();
    if !session.simple_query.defer_tag(tag) {
        wire::command_complete(session.client.output(), tag);
    }
}

pub fn complete_utility(session: &mut Session, tag: &str) {
    session.statement_succeeded();
    complete_statement(session, tag);
}

/// Sends RowDescription and all rows of a statement, as the simple query protocol does.
pub async fn stream_all(session: &mut Session, running: Box<Running>) -> SqlResult<()> {
    if running.is_query() || !running.columns.is_empty() {
        session.client.send_row_description(&running.columns, &running.formats)?;
    }
    stream_rows(session, running).await
}

/// Sends all rows of a statement and its command tag, without a RowDescription.
pub async fn stream_rows(session: &mut Session, mut running: Box<Running>) -> SqlResult<()> {
    let mut sent = 0;
    loop {
        let step;
        (running, step) = next_batch(session, running, BATCH_ROWS.get(), sent).await?;
        sent += step.rows.len() as u64;
        session.client.send_rows(&running, &step.rows).await?;
        if let Some(tag) = step.tag {
            session.statement_succeeded();
            complete_statement(session, &tag);
            return Ok(());
        }
    }
}
