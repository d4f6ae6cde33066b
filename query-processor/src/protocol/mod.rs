//! The PostgreSQL frontend/backend protocol after authentication: the message loop of a connection.
//!
//! Messages are framed by length first and each body is decoded alone, so a malformed message
//! cannot corrupt the next one.
//! Replies leave [when PostgreSQL's do](crate::session::replies), however the client's messages were
//! divided into packets.

mod bind;
pub(crate) mod body;
mod extended_query;
mod function_call;
mod moving;
mod parse;
mod simple_query;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use session::connection::{Frame, FrameError};
use session::{Served, StopReason};
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors::{self, panicked};
use crate::execution::session_cell::SessionCell;
use crate::logical::sender;
use crate::protocol::bind::{bind_message, describe_message};
use crate::protocol::body::{Body, protocol_violation};
use crate::protocol::extended_query::{close_message, execute_message, retry_at_sync};
use crate::protocol::function_call::function_call_message;
use crate::protocol::moving::{Pipeline, hand_over, may_move};
use crate::protocol::parse::parse_message;
use crate::protocol::simple_query::query_message;
use crate::session::Session;
use crate::session::block_state::BlockState;
use crate::session::commit::{finish_implicit, roll_back};
use crate::session::handover::{is_at_boundary, is_isolated, restored_idle_since};
use crate::session::locking::settle_locks;
use crate::session::output::{send_due, send_error, send_notifications, send_reports};
use crate::session::overload::note_abandoned;
use crate::session::state_sync::{release_reason, report_state};
use crate::statements::transaction_control::undo_failed_settings;
use crate::statistics::database::Counter;
use crate::wire;

/// Whether to go on with the session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Continue,
    End,
}

/// Serves messages until the client leaves, the session is ended, or the query processor drains.
pub async fn run_session(mut session: Session, draining: &AtomicBool) -> Served {
    let (mut pipeline, mut idle_since) = (Pipeline::Empty, restored_idle_since(&session));
    let mut last_transaction = None;
    loop {
        if session.client.is_terminated() || session.client.is_disconnected() {
            return close_session(session).await;
        }
        if draining.load(Ordering::SeqCst) && may_move(&session, pipeline) {
            return Box::pin(hand_over(session, idle_since)).await;
        }
        let frame = match session.client.buffered_frame() {
            Ok(Some(frame)) => frame,
            Ok(None) => {
                if let Err(error) = crate::governor::admit_input(session.client.buffered_bytes()) {
                    send_error(&mut session, &error, "");
                    return close_session(session).await;
                }
                match wait_for_input(&mut session, draining, pipeline, &mut idle_since).await {
                    Next::Continue => continue,
                    Next::End => return close_session(session).await,
                }
            }
            Err(FrameError::InvalidLength { .. }) => {
                let error = protocol_violation("invalid message length").severity(Severity::Fatal);
                send_error(&mut session, &error, "");
                return close_session(session).await;
            }
            Err(FrameError::Io(_)) => return close_session(session).await,
        };
        idle_since = None;
        if pipeline == Pipeline::Failed && !matches!(frame.kind, b'S' | b'X') {
            continue;
        }
        if matches!(frame.kind, b'Q' | b'P' | b'B' | b'E' | b'F')
            && has_expired(&session, &mut last_transaction)
        {
            send_error(&mut session, &errors::stopped(StopReason::Expiry), "");
            return close_session(session).await;
        }
        let kind = frame.kind;
        // A panic while a message is handled ends only this session.
        let result = {
            let handled = std::pin::pin!(handle_message(&mut session, frame));
            AssertUnwindSafe(handled).catch_unwind().await
        };
        match result.unwrap_or_else(|_| Err(panicked())) {
            Ok(Next::Continue) => pipeline = pipeline.after(kind),
            Ok(Next::End) => return close_session(session).await,
            Err(error) => {
                // The error of a Parse or Bind message is not that of the statement before it.
                if kind != b'E' {
                    session.cell.trace.end_statement();
                }
                pipeline = Pipeline::Failed;
                session.statement_failed();
                let text = session.extended_query.take_error_text();
                send_error(&mut session, &error, text.as_deref().unwrap_or_default());
            }
        }
        // A client may wait long after it has prepared a statement, as asyncpg does. Nothing has run
        // yet, so the statement takes a new snapshot when it does.
        if kind == b'H'
            && pipeline == Pipeline::Preparing
            && let Some(block) = session.block.get_mut().filter(|block| !block.is_explicit())
        {
            block.discard_transaction();
            session.live.set_snapshot_time(None);
        }
        session.client.release_finished();
        if session.client.has_message() {
            continue_pipeline(&mut session, pipeline).await;
        }
    }
}

/// Passes on the due output before the next message that the client has already sent.
async fn continue_pipeline(session: &mut Session, pipeline: Pipeline) {
    let is_answered = session.client.has_due() && pipeline == Pipeline::Empty;
    if is_answered && is_isolated(session) && !session.block.is_open() {
        // The node adds the notifications, and must know which commits have been answered.
        settle_locks(&session.services, &session.cell).await;
        report_state(session, None, false);
        if session.client.flush_unless_stopped().await.is_err() {
            session.client.disconnect();
        }
    } else {
        send_due(session).await;
    }
}

/// Whether a session past its maximum age must end instead of starting a statement. It may finish
/// one transaction, whose start time is kept in `last_transaction`.
fn has_expired(session: &Session, last_transaction: &mut Option<i64>) -> bool {
    let is_another = |started_at| *last_transaction.get_or_insert(started_at) != started_at;
    session.client.handle().stop_reason() == StopReason::Expiry
        && session.block.get().map(|block| block.started_at()).is_none_or(is_another)
}

async fn close_session(mut session: Session) -> Served {
    session.live.ended(session.services.now());
    if session.client.is_disconnected() && !session.client.is_terminated() {
        let counters = session.live.counters();
        match release_reason(&session) {
            None => counters.add(Counter::SessionsAbandoned, 1),
            Some(StopReason::None) => {}
            Some(reason) => counters.add_error(&errors::stopped(reason)),
        }
    }
    if session.block.is_open() {
        note_abandoned(&mut session);
    }
    roll_back(&mut session);
    if session.is_replication() {
        Box::pin(sender::end_session(&mut session)).await;
    }
    session.client.wait_for_reads().await;
    let connection = session.client.take_connection();
    drop(session);
    connection.close().await;
    Served::Closed
}

/// Sends the due output, then waits for input, a signal or an idle timeout. The timeout counts from
/// `idle_since`, which only the client's input clears.
async fn wait_for_input(
    session: &mut Session,
    draining: &AtomicBool,
    pipeline: Pipeline,
    idle_since: &mut Option<i64>,
) -> Next {
    send_notifications(session);
    if session.client.is_terminated() {
        return Next::End;
    }
    let now = session.services.now();
    let idle_millis = u64::try_from((now - *idle_since.get_or_insert(now)) / 1_000).unwrap_or(0);
    let boundary = is_at_boundary(session);
    // Update `pg_stat_activity` before flushing the reply. A client that has received the reply
    // must not see the session as still active.
    let state = match session.block.status() {
        wire::TransactionStatus::Idle => "idle",
        wire::TransactionStatus::Transaction => "idle in transaction",
        wire::TransactionStatus::Error => "idle in transaction (aborted)",
    };
    session.live.became(state, now);
    settle_locks(&session.services, &session.cell).await;
    if !session.block.is_open() && pipeline == Pipeline::Empty {
        report_state(session, *idle_since, false);
    }
    session.client.release_notices();
    if session.client.flush_unless_stopped().await.is_err() {
        return Next::End;
    }
    session.client.handle().clear_cancel();
    let in_transaction = session.block.is_open();
    let limit = idle_limit(&session.cell, &session.block, idle_millis);
    let timeout = limit.as_ref().map(|(millis, _)| *millis);
    let handle = session.client.handle().clone();
    // Subscribe to signals before checking for a stop request. The check then sees any earlier
    // signal, and a later signal ends the wait.
    let signalled = handle.signalled();
    if stop_if_requested(session, boundary) {
        return Next::End;
    }
    if session.client.has_due() || draining.load(Ordering::SeqCst) && may_move(session, pipeline) {
        return Next::Continue;
    }
    let mailbox = Arc::clone(session.cell.mailbox());
    let listens = !in_transaction && mailbox.listens();
    let reservation = session.overload.reservation_millis();
    let memory = &session.cell.resources.memory;
    tokio::select! {
        biased;
        // Input is the common case, so it is polled first. A client that always has input cannot
        // starve the other branches: this branch checks for signals itself, and notifications and
        // timeouts are checked before the next wait.
        read = session.client.read_more() => match read {
            Ok(true) => {
                *idle_since = None;
                // A cancel request that arrived while no statement was running is ignored.
                session.client.handle().clear_cancel();
                if stop_if_requested(session, boundary) { Next::End } else { Next::Continue }
            }
            Ok(false) | Err(_) => {
                session.client.disconnect();
                Next::End
            }
        },
        () = mailbox.arrived(), if listens => Next::Continue,
        () = signalled => {
            if stop_if_requested(session, boundary) { Next::End } else { Next::Continue }
        }
        error = memory.in_excess(), if memory.is_large() => {
            send_error(session, &error, "");
            Next::End
        }
        () = sleep(reservation), if reservation.is_some() => {
            session.overload.end_reservation();
            Next::Continue
        }
        () = sleep(timeout), if timeout.is_some() => {
            if let Some((_, error)) = limit {
                send_error(session, &error.severity(Severity::Fatal), "");
            }
            Next::End
        }
    }
}

/// Returns how many more milliseconds the session may stay idle after `idle_millis`, and the error to
/// send when that time is up.
fn idle_limit(cell: &SessionCell, block: &BlockState, idle_millis: u64) -> Option<(u64, SqlError)> {
    let limits = cell.with_settings(|settings| settings.idle_limits());
    let (millis, code, message) = match block.get() {
        Some(_) => (
            limits.in_transaction,
            sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
            "terminating connection due to idle-in-transaction timeout",
        ),
        None => (
            limits.outside,
            sqlstate::IDLE_SESSION_TIMEOUT,
            "terminating connection due to idle-session timeout",
        ),
    };
    let idle =
        (millis > 0).then(|| (millis.saturating_sub(idle_millis), SqlError::new(code, message)));
    let ends = block.get().and_then(|block| block.state().timeout());
    let Some(ends) = ends else { return idle };
    let left = ends.saturating_duration_since(std::time::Instant::now()).as_millis();
    // Round up to the next millisecond, so that the deadline has passed when the timer fires.
    let left = u64::try_from(left).unwrap_or(u64::MAX).saturating_add(1);
    match idle {
        Some((millis, error)) if millis < left => Some((millis, error)),
        _ => Some((left, errors::transaction_timed_out())),
    }
}

/// Whether the idle session must end because of a stop request. If so, sends the reason to the
/// client.
fn stop_if_requested(session: &mut Session, boundary: bool) -> bool {
    let reason = session.client.handle().stop_reason();
    let stop = match reason {
        StopReason::None => false,
        StopReason::Terminate | StopReason::Demotion => true,
        StopReason::Expiry => boundary,
        StopReason::Drain => {
            // The warning would make replies leave that the client has not asked for yet.
            let may_warn = !boundary && session.client.held_bytes() == 0;
            if may_warn && session.client.take_drain_warning() {
                session.cell.notice(errors::node_draining());
                session.client.send_notices();
            }
            boundary
        }
    };
    if stop {
        send_error(session, &errors::stopped(reason), "");
    }
    stop
}

async fn handle_message(session: &mut Session, frame: Frame) -> SqlResult<Next> {
    session.restart_limits();
    let began = session.log.begin_message(session.client.settings());
    // A statement can be retried at Sync, and drivers send Close and Flush before that.
    if !matches!(frame.kind, b'S' | b'C' | b'H') {
        session.client.end_response();
        session.cell.audit.end_message(&session.services, session.block.is_open());
    }
    let mut body = Body::new(frame.body, session.client.charset());
    match frame.kind {
        b'Q' => {
            let text = body.sql().and_then(|text| body.end().map(|()| text));
            match text {
                Ok(text) => Box::pin(query_message(session, text)).await,
                Err(error) => {
                    session.statement_failed();
                    send_error(session, &error, "");
                }
            }
            session.log.duration(session.client.settings(), &session.live, began);
            finish_query(session);
            Ok(Next::Continue)
        }
        b'P' => parse_message(session, body).await.map(|()| Next::Continue),
        b'B' => bind_message(session, body).await.map(|()| Next::Continue),
        b'D' => describe_message(session, body).await.map(|()| Next::Continue),
        b'E' => {
            let result = execute_message(session, body).await;
            session.log.duration(session.client.settings(), &session.live, began);
            result.map(|()| Next::Continue)
        }
        b'C' => close_message(session, body).map(|()| Next::Continue),
        b'H' => {
            // After Flush the client may pause. Drop the statement environment, so that the next
            // message takes a new snapshot.
            session.extended_query.keep_environment(None);
            session.client.request_flush();
            Ok(Next::Continue)
        }
        b'S' => {
            let retryable = session.retry.sync();
            if let Err(error) = finish_implicit(session).await {
                Box::pin(retry_at_sync(session, retryable, error)).await;
            }
            finish_query(session);
            Ok(Next::Continue)
        }
        b'X' => {
            // The client has not given up, even if it leaves a transaction block open.
            session.overload.end_round_trip(false);
            Ok(Next::End)
        }
        // COPY messages that follow a failed COPY are ignored.
        b'd' | b'c' | b'f' => Ok(Next::Continue),
        b'F' => {
            if let Err(error) = Box::pin(function_call_message(session, body)).await {
                session.statement_failed();
                send_error(session, &error, "");
            }
            finish_query(session);
            Ok(Next::Continue)
        }
        kind => {
            let error = protocol_violation(format!("invalid frontend message type {kind}"))
                .severity(Severity::Fatal);
            send_error(session, &error, "");
            Ok(Next::End)
        }
    }
}

fn finish_query(session: &mut Session) {
    session.overload.end_round_trip(session.block.is_open());
    session.cell.trace.end_statement();
    session.cell.audit.end_message(&session.services, session.block.is_open());
    if session.client.is_terminated() {
        return;
    }
    session.extended_query.keep_environment(None);
    if !session.block.is_open() {
        // A portal can be bound without opening a block, but does not outlive its Sync.
        session.portals.end_transaction(false, &session.cell);
    }
    session.client.send_notices();
    undo_failed_settings(session);
    send_reports(session);
    send_notifications(session);
    // A cancel request ends one statement, and not those that the client has pipelined after it.
    let handle = session.client.handle();
    if handle.is_cancelled() {
        handle.clear_cancel();
        if handle.stop_reason().is_immediate() {
            handle.cancel_statement();
        }
    }
    session.client.send_ready(session.block.status());
}

async fn sleep(millis: Option<u64>) {
    match millis {
        Some(millis) => tokio::time::sleep(Duration::from_millis(millis)).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes_of<F>(_: impl FnOnce(&'static mut Session, Frame) -> F) -> usize {
        size_of::<F>()
    }

    /// The future that `handle_message` returns is moved in memory for each message, so it must
    /// stay small. Its size is that of the largest state at any await point, even on a rare path.
    /// Large futures on rare paths must therefore be boxed.
    #[test]
    fn protocol_message_handler_future_is_at_most_2_kib() {
        let bytes = bytes_of(handle_message);
        assert!(bytes <= 2_048, "{bytes} bytes");
    }
}
