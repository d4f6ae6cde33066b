//! The connection to a session's client. It buffers input and output, and records why the session
//! is ending.
//!
//! [`Replies`] decides which output is due. Every method that sends or queues output first waits for
//! the session's [`UncertainReads`].

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use commit::Committer;
use commit::uncertain_reads::UncertainReads;
use planner::plan::OutputColumn;
use protocol::threshold::Threshold;
use session::connection::{Exchanged, FLUSH_BYTES, Frame, FrameError};
use session::{ClientConnection, SessionHandle};
use types::charset::Charset;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::session_cell::SessionCell;
use crate::session::portal::Running;
use crate::session::replies::{Output, Replies};
use crate::settings::ConnectionSettings;
use crate::shortcuts::Shortcut;
use crate::wire::{self, Format};

/// The most input that is read ahead while a statement runs. The rest waits in the socket.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// How many microseconds due output may stay queued while the session goes on with a pipeline, so
/// that it shares a write with later replies.
const SHARING_MICROS: Threshold = Threshold::new(1_000, 1..=1);

pub struct Client {
    connection: Box<ClientConnection>,
    replies: Replies,
    /// When output was first queued since the last flush.
    queued_at: Option<Instant>,
    handle: SessionHandle,
    cell: Arc<SessionCell>,
    committer: Arc<Committer>,
    uncertain_reads: Arc<UncertainReads>,
    /// A copy of the settings, as of the start of the current message or statement.
    settings: ConnectionSettings,
    is_disconnected: bool,
    is_terminated: bool,
    is_detached: bool,
    was_warned_of_drain: bool,
}

impl Client {
    pub fn new(
        connection: Box<ClientConnection>,
        handle: SessionHandle,
        cell: Arc<SessionCell>,
        committer: Arc<Committer>,
    ) -> Client {
        Client {
            replies: Replies::new(connection.position()),
            queued_at: None,
            connection,
            handle,
            settings: cell.with_settings(|settings| settings.connection()),
            cell,
            committer,
            uncertain_reads: Arc::default(),
            is_disconnected: false,
            is_terminated: false,
            is_detached: false,
            was_warned_of_drain: false,
        }
    }

    /// The handle through which the session receives cancel and stop requests.
    pub fn handle(&self) -> &SessionHandle {
        &self.handle
    }

    /// Where the session's transactions note their reads.
    pub fn uncertain_reads(&self) -> &Arc<UncertainReads> {
        &self.uncertain_reads
    }

    /// Waits until the commits that the buffered output may show are past on every clock.
    pub async fn wait_for_reads(&mut self) {
        if self.uncertain_reads.is_uncertain() {
            Box::pin(self.committer.wait_for_reads(&self.uncertain_reads)).await;
        }
    }

    pub fn settings(&self) -> &ConnectionSettings {
        &self.settings
    }

    pub fn charset(&self) -> Charset {
        self.settings.charset
    }

    pub fn set_settings(&mut self, settings: ConnectionSettings) {
        self.settings = settings;
    }

    pub fn apply_keepalive(&mut self) {
        self.connection.set_keepalive(self.settings.keepalive);
    }

    /// The next complete message in the input buffer.
    pub fn buffered_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        self.connection.buffered_frame()
    }

    pub fn has_message(&self) -> bool {
        self.connection.has_message()
    }

    pub fn buffered_bytes(&self) -> usize {
        self.connection.buffered_bytes()
    }

    /// The number of bytes received but not yet consumed.
    pub fn unread(&self) -> usize {
        self.connection.unread()
    }

    /// Waits for more input. Yields `false` at the end of the stream.
    pub fn read_more(&mut self) -> impl Future<Output = std::io::Result<bool>> {
        self.connection.read_more()
    }

    /// Sends all output and reads input, until one of the two completes.
    pub async fn exchange(&mut self) -> std::io::Result<Exchanged> {
        self.request_flush();
        self.wait_for_reads().await;
        self.connection.exchange(true).await
    }

    /// Whether to keep reading the socket while a statement runs, in order to notice a disconnect.
    pub fn may_read_ahead(&self) -> bool {
        !self.is_disconnected && self.connection.buffered_bytes() < READ_AHEAD_BYTES
    }

    /// Cancels the running statement if `read`, the result of [`Client::read_more`], shows that the
    /// client has disconnected.
    pub fn cancel_if_closed(&mut self, read: std::io::Result<bool>) {
        if !matches!(read, Ok(true)) {
            self.disconnect();
            self.handle.cancel_statement();
        }
    }

    /// Awaits a lock request while reading the socket, so that a disconnect cancels the wait.
    pub async fn wait_for_lock<T>(
        &mut self,
        request: impl Future<Output = SqlResult<T>>,
    ) -> SqlResult<T> {
        let mut request = std::pin::pin!(request);
        loop {
            let may_read = self.may_read_ahead();
            tokio::select! {
                biased;
                done = &mut request => return done,
                read = self.connection.read_more(), if may_read => self.cancel_if_closed(read),
                () = self.cell.notices.overdue() => Box::pin(self.queue_notices()).await,
            }
        }
    }

    /// The buffer that backend messages are appended to.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.connection.output
    }

    /// Makes all output due.
    pub fn request_flush(&mut self) {
        self.replies.flush(self.connection.position());
        self.cell.notices.confirm();
    }

    /// Begins the output of a statement or query string, which a retry may replace.
    pub fn begin_response(&mut self) {
        self.end_response();
        self.send_notices();
        self.cell.notices.clear();
        self.replies.begin_response(self.connection.position());
    }

    /// Declares that no retry will replace the response.
    pub fn end_response(&mut self) {
        self.replies.end_response();
        self.release_notices();
    }

    /// Discards the response and its unsent notices for a retry. Returns the number of CloseComplete
    /// messages that were discarded with it, or `None` if it is too late.
    pub fn discard_response(&mut self) -> Option<usize> {
        let closes = self.replies.discard_response(output_of(&mut self.connection))?;
        self.cell.notices.undo(0);
        Some(closes)
    }

    /// Makes the notices in the output due, also those of a response that may be retried.
    pub fn release_notices(&mut self) {
        if self.replies.has_held_notices() {
            self.replies.release_notices(output_of(&mut self.connection), self.cell.may_retry());
            self.cell.notices.confirm();
        }
    }

    /// Makes output due at the end of a message or statement: full buffers, and the notices that no
    /// retry can replace.
    pub fn release_finished(&mut self) {
        self.send_notices();
        self.replies.release_full_buffers(output_of(&mut self.connection), self.cell.may_retry());
        if self.is_output_full() {
            self.release_buffer();
        }
    }

    fn release_buffer(&mut self) {
        self.replies.release(self.connection.position());
        self.cell.notices.confirm();
    }

    /// The size of the output that is not due.
    pub fn held_bytes(&self) -> u64 {
        self.connection.position() - self.replies.due()
    }

    /// Whether some due output is neither sent nor queued.
    pub fn has_due(&self) -> bool {
        self.replies.due() > self.connection.sent()
    }

    /// Sends all output.
    pub async fn flush(&mut self) -> std::io::Result<()> {
        self.request_flush();
        self.flush_due().await
    }

    async fn flush_buffer(&mut self) -> std::io::Result<()> {
        self.release_buffer();
        self.flush_due().await
    }

    /// Stops sending in the background. Nothing is then written before the next flush.
    pub fn recall_queued(&mut self) {
        self.connection.recall_queued();
    }

    async fn flush_due(&mut self) -> std::io::Result<()> {
        if self.has_due() {
            self.wait_for_reads().await;
        }
        self.queued_at = None;
        self.connection.flush_until(self.replies.due()).await
    }

    /// As [`Client::flush_due`], but fails if the session is terminated while its client does not read.
    pub async fn flush_unless_stopped(&mut self) -> std::io::Result<()> {
        // Usually the socket takes all of it at once.
        if !self.uncertain_reads.is_uncertain()
            && let Some(sent) = futures::FutureExt::now_or_never(self.flush_due())
        {
            return sent;
        }
        let handle = self.handle.clone();
        let stopped = async {
            loop {
                let signalled = handle.signalled();
                if handle.stop_reason().is_immediate() {
                    return;
                }
                signalled.await;
            }
        };
        tokio::select! {
            biased;
            sent = self.flush_due() => sent,
            () = stopped => Err(std::io::ErrorKind::Interrupted.into()),
        }
    }

    /// Has the due output sent as soon as the session waits.
    pub async fn queue_due(&mut self) {
        self.wait_for_reads().await;
        self.connection.queue_until(self.replies.due());
        self.queued_at.get_or_insert_with(Instant::now);
    }

    /// Whether the queued output is too old or too large to share a write with more.
    pub fn is_queue_overdue(&self) -> bool {
        self.queued_at.is_some_and(|at| {
            !Shortcut::SharedWrites.is_on()
                || at.elapsed().as_micros() >= SHARING_MICROS.get() as u128
                || self.connection.queued_bytes() >= FLUSH_BYTES
        })
    }

    /// Passes on the notices of a statement that is still running. It never waits for the client: if
    /// that does not read, the notices stay with the statement.
    pub async fn queue_notices(&mut self) {
        if self.connection.queued_bytes() >= FLUSH_BYTES {
            return self.cell.notices.postpone();
        }
        self.send_notices();
        self.release_notices();
        self.cell.notices.confirm();
        self.queue_due().await;
    }

    /// Sends the pending notices and an ErrorResponse. A fatal one terminates the session.
    pub fn send_error(&mut self, error: &SqlError, text: &str) {
        self.replies.end_response();
        self.send_notices();
        wire::error(&mut self.connection.output, error, text, self.settings.charset);
        self.request_flush();
        self.is_terminated |= matches!(error.fields().severity, Severity::Fatal | Severity::Panic);
    }

    pub fn send_ready(&mut self, status: wire::TransactionStatus) {
        wire::ready(&mut self.connection.output, status);
        self.request_flush();
    }

    /// Adds the pending notices to the output. They are due unless a retry may replace them.
    pub fn send_notices(&mut self) {
        for notice in self.cell.notices.take() {
            wire::notice(&mut self.connection.output, &notice, self.settings.charset);
            self.replies.note_notice(self.connection.position());
        }
        if !(self.replies.has_response() && self.cell.may_retry()) {
            self.release_notices();
        }
    }

    pub fn send_row_description(
        &mut self,
        columns: &[OutputColumn],
        formats: &[Format],
    ) -> SqlResult<()> {
        let (start, charset) = (self.connection.position(), self.settings.charset);
        wire::row_description(&mut self.connection.output, columns, formats, charset)?;
        if self.replies.drop_repeated_description(output_of(&mut self.connection), start) {
            return Ok(());
        }
        self.cell.set_may_retry(false);
        Err(errors::conflict())
    }

    /// Sends a batch of rows, after the notices that were raised while it was computed.
    pub async fn send_rows(&mut self, running: &Running, rows: &executor::Batch) -> SqlResult<()> {
        self.send_notices();
        let mut codec = running.environment.codec(self.charset());
        for row in rows {
            wire::data_row(
                &mut self.connection.output,
                row,
                &running.columns,
                &running.formats,
                &mut codec,
            )?;
            if self.is_output_full() {
                self.flush_rows(running).await?;
            }
        }
        Ok(())
    }

    pub fn is_output_full(&self) -> bool {
        self.connection.output.len() >= FLUSH_BYTES
    }

    /// Sends the buffered rows, and waits if the client reads slowly. A cancel request, a request
    /// to stop the session or a timeout ends the wait.
    pub async fn flush_rows(&mut self, running: &Running) -> SqlResult<()> {
        let handle = self.handle.clone();
        loop {
            running.environment.check_interrupts_now()?;
            tokio::select! {
                biased;
                sent = self.flush_buffer() => {
                    if sent.is_err() {
                        self.disconnect();
                        return Err(SqlError::new(
                            sqlstate::CONNECTION_FAILURE,
                            "could not send data to client",
                        ));
                    }
                    return Ok(());
                }
                () = handle.signalled() => {}
                () = tokio::time::sleep(Duration::from_secs(1)) => {}
            }
        }
    }

    /// Records that the client has closed the connection.
    pub fn disconnect(&mut self) {
        self.is_disconnected = true;
    }

    pub fn is_disconnected(&self) -> bool {
        self.is_disconnected
    }

    /// Whether a FATAL error was sent.
    pub fn is_terminated(&self) -> bool {
        self.is_terminated
    }

    /// Records that the session is moving to another query processor, and so keeps its locks and
    /// temporary tables.
    pub fn mark_detached(&mut self) {
        self.is_detached = true;
    }

    pub fn is_detached(&self) -> bool {
        self.is_detached
    }

    /// Returns `true` on the first call only, so that the client gets only one warning that its
    /// node is being drained.
    pub fn take_drain_warning(&mut self) -> bool {
        !std::mem::replace(&mut self.was_warned_of_drain, true)
    }

    /// Takes the connection without the output that is not due, and leaves a closed one in its place.
    /// If output is due, the caller must have awaited [`Client::wait_for_reads`].
    pub fn take_connection(&mut self) -> Box<ClientConnection> {
        let kept = self.connection.output.len() - self.held_bytes() as usize;
        self.connection.output.truncate(kept);
        self.replies = Replies::new(0);
        let closed = ClientConnection::new(Box::new(tokio::io::empty()), BytesMut::new());
        std::mem::replace(&mut self.connection, Box::new(closed))
    }
}

fn output_of(connection: &mut ClientConnection) -> Output<'_> {
    Output { position: connection.position(), bytes: &mut connection.output }
}
