//! The connection to a session's client. It buffers input and output, and records why the session
//! is ending.
//!
//! Every method that sends output first waits for the session's [`UncertainReads`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use commit::Committer;
use commit::uncertain_reads::UncertainReads;
use planner::plan::OutputColumn;
use session::connection::{Exchanged, Frame, FrameError};
use session::{ClientConnection, SessionHandle};
use types::charset::Charset;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::session::portal::Running;
use crate::settings::ConnectionSettings;
use crate::wire::{self, Format};

/// The most input that is read ahead while a statement runs. The rest waits in the socket.
const READ_AHEAD_BYTES: usize = 1 << 20;

pub struct Client {
    connection: Box<ClientConnection>,
    handle: SessionHandle,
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
        settings: ConnectionSettings,
        committer: Arc<Committer>,
    ) -> Client {
        Client {
            connection,
            handle,
            committer,
            uncertain_reads: Arc::default(),
            settings,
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

    /// Sends output and reads input, until one of the two completes.
    pub async fn exchange(&mut self) -> std::io::Result<Exchanged> {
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
            }
        }
    }

    /// The buffer that backend messages are appended to.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.connection.output
    }

    /// The offset of the next message in the output stream.
    pub fn position(&self) -> u64 {
        self.connection.position()
    }

    /// Returns the output that was written after `position`, or `None` if some of it has already
    /// been sent.
    pub fn unsent_since(&self, position: u64) -> Option<&[u8]> {
        self.connection.unsent_since(position)
    }

    /// Discards the output after `position`. Returns `false` if some of it has been sent.
    pub fn discard_output_since(&mut self, position: u64) -> bool {
        self.connection.discard_output_since(position)
    }

    pub async fn flush(&mut self) -> std::io::Result<()> {
        self.wait_for_reads().await;
        self.connection.flush().await
    }

    /// Flushes a large output buffer. A failure marks the client as disconnected.
    pub async fn flush_if_large(&mut self) {
        if self.is_output_full() {
            self.wait_for_reads().await;
        }
        if self.connection.flush_if_large().await.is_err() {
            self.disconnect();
        }
    }

    /// Sends an ErrorResponse. A fatal one terminates the session.
    pub fn send_error(&mut self, error: &SqlError, text: &str) {
        wire::error(&mut self.connection.output, error, text, self.settings.charset);
        self.is_terminated |= matches!(error.fields().severity, Severity::Fatal | Severity::Panic);
    }

    /// Sends the notices that statements have left in `cell`.
    pub fn send_notices(&mut self, cell: &SessionCell) {
        for notice in cell.take_notices() {
            wire::notice(&mut self.connection.output, &notice, self.settings.charset);
        }
    }

    pub fn send_row_description(
        &mut self,
        columns: &[OutputColumn],
        formats: &[Format],
    ) -> SqlResult<()> {
        wire::row_description(&mut self.connection.output, columns, formats, self.settings.charset)
    }

    pub async fn send_rows(&mut self, running: &Running, rows: &executor::Batch) -> SqlResult<()> {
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
        self.connection.output.len() >= session::connection::FLUSH_BYTES
    }

    /// Sends the buffered rows, and waits if the client reads slowly. A cancel request, a request
    /// to stop the session or a timeout ends the wait.
    pub async fn flush_rows(&mut self, running: &Running) -> SqlResult<()> {
        let handle = self.handle.clone();
        loop {
            running.environment.check_interrupts_now()?;
            tokio::select! {
                biased;
                sent = self.flush() => {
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

    /// Takes the connection, and leaves a closed one in its place. If output is buffered, the caller must
    /// have awaited [`Client::wait_for_reads`].
    pub fn take_connection(&mut self) -> Box<ClientConnection> {
        let closed = ClientConnection::new(Box::new(tokio::io::empty()), BytesMut::new());
        std::mem::replace(&mut self.connection, Box::new(closed))
    }
}
