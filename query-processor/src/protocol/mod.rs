//! The PostgreSQL frontend/backend protocol after authentication: the message loop of a connection.
//!
//! Messages are framed by length first and each body is decoded alone, so a malformed message
//! cannot corrupt the next one.
//! Responses are buffered until the client waits for them or the buffer is large.

mod body;
mod extended_query;
mod function_call;
mod simple_query;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use session::connection::{Frame, FrameError};
use session::{Served, StopReason};
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors::{self, panicked};
use crate::protocol::body::{Body, protocol_violation};
use crate::session::Session;
use crate::statistics::database::Counter;
use crate::wire;

/// Whether to go on with the session.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Next {
    Continue,
    End,
}

impl Session {
    /// Serves messages until the client leaves, the session is ended, or the query processor drains.
    pub async fn run(mut self, draining: &AtomicBool) -> Served {
        let mut skip_to_sync = false;
        // Extended query messages have arrived since the last Sync.
        let mut awaits_sync = false;
        loop {
            if self.lifecycle.is_terminated() || self.lifecycle.is_disconnected() {
                return self.close().await;
            }
            let frame = match self.connection.buffered_frame() {
                Ok(Some(frame)) => frame,
                Ok(None) => {
                    if let Err(error) =
                        crate::governor::admit_input(self.connection.buffered_bytes())
                    {
                        self.send_error(&error, "");
                        return self.close().await;
                    }
                    let rests = self.at_boundary() && !skip_to_sync && !awaits_sync;
                    if rests && draining.load(Ordering::SeqCst) {
                        if self.connection.flush().await.is_err() {
                            return self.close().await;
                        }
                        let (connection, state) = self.detach();
                        return Served::Detached(connection, state);
                    }
                    match self.wait_for_input(draining, rests).await {
                        Next::Continue => continue,
                        Next::End => return self.close().await,
                    }
                }
                Err(FrameError::InvalidLength { .. }) => {
                    let error =
                        protocol_violation("invalid message length").severity(Severity::Fatal);
                    self.send_error(&error, "");
                    return self.close().await;
                }
                Err(FrameError::Io(_)) => return self.close().await,
            };
            if skip_to_sync && !matches!(frame.kind, b'S' | b'X') {
                continue;
            }
            awaits_sync = matches!(frame.kind, b'P' | b'B' | b'D' | b'E' | b'C')
                || (awaits_sync && !matches!(frame.kind, b'S' | b'Q' | b'F'));
            // A panic anywhere in a message ends only this session.
            let answered = AssertUnwindSafe(self.message(frame)).catch_unwind().await;
            match answered.unwrap_or_else(|_| Err(panicked())) {
                Ok(Next::Continue) => skip_to_sync = false,
                Ok(Next::End) => return self.close().await,
                Err(error) => {
                    skip_to_sync = true;
                    self.statement_failed();
                    self.send_notices();
                    let text = self.extended_query.take_error_text();
                    self.send_error(&error, text.as_deref().unwrap_or_default());
                }
            }
            if self.connection.flush_if_large().await.is_err() {
                self.lifecycle.disconnect();
            }
        }
    }

    async fn close(mut self) -> Served {
        self.live.ended(self.services.now());
        let is_abandoned = self.lifecycle.is_disconnected() && !self.lifecycle.is_terminated();
        self.live.counters().add(Counter::SessionsAbandoned, is_abandoned.into());
        self.roll_back();
        let connection = std::mem::replace(
            &mut self.connection,
            Box::new(session::ClientConnection::new(Box::new(tokio::io::empty()), BytesMut::new())),
        );
        drop(self);
        connection.close().await;
        Served::Closed
    }

    fn detach(mut self) -> (Box<session::ClientConnection>, Box<session::SessionState>) {
        self.lifecycle.detach();
        self.live.ended(self.services.now());
        self.services.activity.remove(self.state.process_id);
        let empty =
            Box::new(session::ClientConnection::new(Box::new(tokio::io::empty()), BytesMut::new()));
        let connection = std::mem::replace(&mut self.connection, empty);
        let state = self.take_state();
        (connection, state)
    }

    /// Flushes the output, then waits for input, a signal or an idle timeout. `is_movable` means
    /// that the session could move to another query processor now.
    async fn wait_for_input(&mut self, draining: &AtomicBool, rests: bool) -> Next {
        self.send_notifications();
        if self.lifecycle.is_terminated() {
            return Next::End;
        }
        if rests {
            self.report_state();
        }
        // Update `pg_stat_activity` first: a client that has the reply must not find the session
        // still active.
        let state = match self.status() {
            wire::TransactionStatus::Idle => "idle",
            wire::TransactionStatus::Transaction => "idle in transaction",
            wire::TransactionStatus::Error => "idle in transaction (aborted)",
        };
        self.live.became(state, self.services.now());
        self.settle_locks().await;
        if self.connection.flush().await.is_err() {
            return Next::End;
        }
        self.handle.clear_cancel();
        let in_transaction = self.block.is_some();
        let limit = self.idle_limit();
        let timeout = limit.as_ref().map(|(millis, _)| *millis);
        let boundary = self.at_boundary();
        let handle = self.handle.clone();
        // Subscribe before checking: a later signal wakes the wait, and an earlier one is seen
        // below.
        let signalled = handle.signalled();
        if self.stop_now(boundary) {
            return Next::End;
        }
        if rests && draining.load(Ordering::SeqCst) {
            return Next::Continue;
        }
        let mailbox = Arc::clone(self.cell.mailbox());
        let listens = !in_transaction && mailbox.listens();
        tokio::select! {
            biased;
            // Input is the common case, so it is polled first. A client that always has input
            // cannot starve the other branches: signals are checked here, and the rest before the
            // next wait.
            read = self.connection.read_more() => match read {
                Ok(true) => {
                    // A cancel request that arrived while no statement was running is ignored.
                    self.handle.clear_cancel();
                    if self.stop_now(boundary) { Next::End } else { Next::Continue }
                }
                Ok(false) | Err(_) => {
                    self.lifecycle.disconnect();
                    Next::End
                }
            },
            () = mailbox.arrived(), if listens => Next::Continue,
            () = signalled => {
                if self.stop_now(boundary) { Next::End } else { Next::Continue }
            }
            () = sleep(timeout), if timeout.is_some() => {
                if let Some((_, error)) = limit {
                    self.send_error(&error.severity(Severity::Fatal), "");
                }
                Next::End
            }
        }
    }

    /// The milliseconds that the session may stay idle from now, and the error to send after that.
    fn idle_limit(&self) -> Option<(u64, SqlError)> {
        let limits = self.cell.with_settings(|settings| settings.idle_limits());
        let (millis, code, message) = match &self.block {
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
        let idle = (millis > 0).then(|| (millis, SqlError::new(code, message)));
        let ends = self.block.as_ref().and_then(|block| block.timeout(&self.cell));
        let Some(ends) = ends else { return idle };
        let left = ends.saturating_duration_since(std::time::Instant::now()).as_millis();
        // Round up, so that the deadline has passed on waking.
        let left = u64::try_from(left).unwrap_or(u64::MAX).saturating_add(1);
        match idle {
            Some((millis, error)) if millis < left => Some((millis, error)),
            _ => Some((left, errors::transaction_timed_out())),
        }
    }

    /// Whether the idle session must end because of a stop request. If so, sends the reason to the
    /// client.
    fn stop_now(&mut self, boundary: bool) -> bool {
        let reason = self.handle.stop_reason();
        let stop = match reason {
            StopReason::None => false,
            StopReason::Terminate | StopReason::Demotion => true,
            StopReason::Drain => {
                if !boundary && self.lifecycle.take_drain_warning() {
                    self.cell.notice(errors::node_draining());
                    self.send_notices();
                }
                boundary
            }
        };
        if stop {
            self.send_error(&errors::stopped(reason), "");
        }
        stop
    }

    async fn message(&mut self, frame: Frame) -> SqlResult<Next> {
        self.restart_limits();
        let began = self.begin_log_entry();
        let mut body = Body::new(frame.body, self.charset());
        match frame.kind {
            b'Q' => {
                let text = body.string().and_then(|text| body.end().map(|()| text));
                match text {
                    Ok(text) => Box::pin(self.simple_query(self.sql_text(text))).await,
                    Err(error) => {
                        self.statement_failed();
                        self.send_error(&error, "");
                    }
                }
                self.log_duration(began);
                self.finish_query();
                Ok(Next::Continue)
            }
            b'P' => self.parse_message(body).await.map(|()| Next::Continue),
            b'B' => self.bind_message(body).await.map(|()| Next::Continue),
            b'D' => self.describe_message(body).await.map(|()| Next::Continue),
            b'E' => {
                self.execute_message(body).await?;
                self.log_duration(began);
                Ok(Next::Continue)
            }
            b'C' => self.close_message(body).map(|()| Next::Continue),
            b'H' => {
                // The client may pause before its next message, which must then take a new
                // snapshot.
                self.extended_query.keep_environment(None);
                if self.connection.flush().await.is_err() {
                    self.lifecycle.disconnect();
                }
                Ok(Next::Continue)
            }
            b'S' => {
                let since = self.retry.sync();
                if let Err(error) = self.finish_implicit().await {
                    Box::pin(self.retry_at_sync(since, error)).await;
                }
                self.finish_query();
                Ok(Next::Continue)
            }
            b'X' => Ok(Next::End),
            // COPY messages that follow a failed COPY are ignored.
            b'd' | b'c' | b'f' => Ok(Next::Continue),
            b'F' => {
                if let Err(error) = Box::pin(self.function_call(body)).await {
                    self.statement_failed();
                    self.send_error(&error, "");
                }
                self.finish_query();
                Ok(Next::Continue)
            }
            kind => {
                let error = protocol_violation(format!("invalid frontend message type {kind}"))
                    .severity(Severity::Fatal);
                self.send_error(&error, "");
                Ok(Next::End)
            }
        }
    }

    /// Rewrites the string literals in the client's SQL if `standard_conforming_strings` is off.
    fn sql_text(&self, text: String) -> Arc<str> {
        match self.settings().backslash_escapes {
            true => syntax::legacy_strings::to_escape_strings(&text).into(),
            false => text.into(),
        }
    }

    fn finish_query(&mut self) {
        if self.lifecycle.is_terminated() {
            return;
        }
        self.extended_query.keep_environment(None);
        self.send_notices();
        self.send_reports();
        self.send_notifications();
        let status = self.status();
        wire::ready(&mut self.connection.output, status);
    }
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

    /// The future is moved for each message, and is as large as its largest await point. Large
    /// futures on rare paths must be boxed.
    #[test]
    fn message_future_stays_small() {
        let bytes = bytes_of(Session::message);
        assert!(bytes <= 2_048, "{bytes} bytes");
    }
}
