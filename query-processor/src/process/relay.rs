//! Relays one session between its client and a query processor process. The relay also keeps the
//! state that is needed to resume the session in another process.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use protocol::Timestamp;
use protocol::storage::SnapshotPin;
use session::connection::{Exchanged, FLUSH_BYTES, has_complete_message};
use session::{ClientConnection, Served, SessionHandle, SessionStart, SessionState, StopReason};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::charset::Charset;
use types::{Severity, SqlError, sqlstate};

use crate::errors::{self, panicked};
use crate::execution::temporary::TemporaryObjects;
use crate::process::channel::{Frame, Frames, put_input, put_release};
use crate::process::host::{Attempt, Child};
use crate::process::messages::{Call, NodeProgress, Opening};
use crate::process::rpc::encode;
use crate::process::stream::{self, Reader, Writer};
use crate::services::notifications::Mailbox;
use crate::session::state_sync::StateUpdate;
use crate::settings::Settings;
use crate::wire;

/// The maximum bytes of unanswered client input that are kept, so that they can be sent again if
/// the session moves to another query processor process. A longer message cannot be sent again.
const KEPT_BYTES: usize = 64 << 10;
/// The relay stops reading more data while this many bytes wait to be written to the query
/// processor process, or to the client.
const WAITING_BYTES: usize = 64 << 10;
/// The size of one read from the process.
const READ_BYTES: usize = 64 << 10;
/// How long a send to a full control socket is retried.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a query processor process to exit after it has closed a session's socket.
const DEATH_LIMIT: Duration = Duration::from_secs(5);
const CONTROL_RETRY: Duration = Duration::from_millis(1);
/// ReadyForQuery with the status `I`: no transaction is open.
const READY: &[u8] = b"Z\0\0\0\x05I";

/// The input that the client has sent since its session was last idle. It is kept for replay to
/// another query processor process.
#[derive(Default)]
struct Unanswered {
    /// The position of the first byte of `kept`, counted over all client input that has been sent
    /// to the current query processor process.
    from: u64,
    sent: u64,
    kept: BytesMut,
    /// Whether the client's unanswered input has exceeded [`KEPT_BYTES`], so that `kept` holds only
    /// part of it.
    is_truncated: bool,
}

impl Unanswered {
    fn sent(&mut self, bytes: &[u8]) {
        self.sent += bytes.len() as u64;
        self.is_truncated |= self.kept.len() + bytes.len() > KEPT_BYTES;
        if !self.is_truncated {
            self.kept.extend_from_slice(bytes);
        }
    }

    /// Discards the client's input up to offset `taken`, because the query processor process has
    /// answered it.
    fn answered(&mut self, taken: u64) -> io::Result<()> {
        let count = taken.checked_sub(self.from).filter(|_| taken <= self.sent);
        let count = count.ok_or(io::ErrorKind::InvalidData)? as usize;
        self.from = taken;
        if taken == self.sent {
            self.kept.clear();
            self.is_truncated = false;
        } else if !self.is_truncated {
            self.kept.advance(count);
        }
        Ok(())
    }

    /// Whether the client's unanswered input holds no complete message, so that the query processor
    /// process cannot have acted on it.
    fn is_idle(&self) -> bool {
        !self.is_truncated && !has_complete_message(&self.kept)
    }
}

/// Why the relay stopped.
enum End {
    /// The client has disconnected, or the session was terminated.
    Closed,
    /// The session is to be resumed in another query processor process.
    Moves,
    /// The channel to the process has closed or failed.
    Lost,
}

struct Relay {
    child: Arc<Child>,
    connection: Box<ClientConnection>,
    state: Box<SessionState>,
    handle: SessionHandle,
    reader: Reader,
    writer: Option<Writer>,
    frames: Frames,
    outgoing: BytesMut,
    unanswered: Unanswered,
    /// Whether the session has been idle at least once. If so, `state` is complete, and the client
    /// has been sent the startup messages.
    has_been_idle: bool,
    /// Prevents garbage collection of the row versions that the session's statements may read.
    /// `None` while the session is idle.
    snapshot_pin: Option<SnapshotPin>,
    /// How much input the session had taken when it was last between transactions.
    ready_after: Option<u64>,
    /// The client was sent an error that ends the session.
    is_terminated: bool,
    /// The last request to stop this session that was forwarded to the query processor process.
    stop: StopReason,
    charset: Charset,
}

/// A guard that, when dropped, removes a session from the node's records of a query processor
/// process. The `i32` is the session's process id (its PostgreSQL backend pid), not an operating
/// system pid.
struct Registration(Arc<Child>, i32);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.sessions.remove(&self.1);
        self.0.attempts.remove(&self.1);
    }
}

/// Serves a session through a query processor process.
pub async fn serve(
    child: Arc<Child>,
    connection: Box<ClientConnection>,
    state: Box<SessionState>,
    handle: SessionHandle,
    session_start: SessionStart,
) -> Served {
    let process_id = handle.process_id;
    let _registration = Registration(Arc::clone(&child), process_id);
    let is_new = session_start == SessionStart::NewSession;
    if is_new {
        // An earlier session with the same process id may have ended without cleanup. Release any
        // state that the node still holds for it.
        child.services.session_ended(process_id);
    }
    if *child.ended.borrow() {
        return Served::Refused(connection, state);
    }
    let opening = Opening { state, is_new };
    let (reader, writer, outgoing) = match open(&child, &handle, &opening).await {
        Ok(opened) => opened,
        Err(error) => {
            // Hand the connection back, so that the caller can try another query processor process.
            tracing::debug!(%error, "query processor did not accept a session");
            return Served::Refused(connection, opening.state);
        }
    };
    let mut relay = Relay {
        child,
        connection,
        state: opening.state,
        handle,
        reader,
        writer: Some(writer),
        frames: Frames::default(),
        outgoing,
        unanswered: Unanswered::default(),
        has_been_idle: !is_new,
        snapshot_pin: None,
        ready_after: None,
        is_terminated: false,
        stop: StopReason::None,
        charset: Charset::UTF8,
    };
    relay.apply_settings();
    let end = match relay.run().await {
        Ok(end) => end,
        Err(error) => {
            tracing::debug!(%error, "lost a session's channel");
            End::Lost
        }
    };
    relay.end(end).await
}

/// Creates a socket pair for a session and sends one end to the query processor process. Returns
/// the node's end, and the first message to write to it.
async fn open(
    child: &Child,
    handle: &SessionHandle,
    opening: &Opening,
) -> io::Result<(Reader, Writer, BytesMut)> {
    let (ours, theirs) = UnixStream::pair()?;
    let ((reader, writer), theirs) = (stream::split(ours)?, OwnedFd::from(theirs));
    let cancel_key = handle.key().0.clone();
    let call = Call::Session { process_id: handle.process_id, cancel_key };
    send_control(child, &call, Some(theirs)).await?;
    let first = encode(&NodeProgress::now(&child.services).to_bytes(), opening)?;
    Ok((reader, writer, BytesMut::from(&first[..])))
}

/// Sends a call on the control socket. Retries while the socket's buffer is full, which can happen
/// when many sessions start at once.
pub async fn send_control(child: &Child, call: &Call, socket: Option<OwnedFd>) -> io::Result<()> {
    let sending = async {
        loop {
            match child.control.send(call, socket.as_ref().map(AsFd::as_fd), false) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    tokio::time::sleep(CONTROL_RETRY).await;
                }
                other => return other,
            }
        }
    };
    tokio::time::timeout(CONTROL_TIMEOUT, sending).await.map_err(io::Error::other)?
}

impl Relay {
    /// Applies the session's client encoding and TCP keepalive settings. The node needs these
    /// settings because it owns the client's socket and writes notifications to that socket.
    fn apply_settings(&mut self) {
        let settings =
            Settings::new(self.state.settings.clone(), self.state.reset_settings.clone())
                .connection();
        self.charset = settings.charset;
        self.connection.set_keepalive(settings.keepalive);
    }

    /// Whether the session could move to another process without the client noticing.
    fn is_idle(&self) -> bool {
        self.has_been_idle && self.snapshot_pin.is_none()
    }

    async fn run(&mut self) -> io::Result<End> {
        let mut draining = self.child.draining.subscribe();
        loop {
            while let Some(frame) = self.frames.next()? {
                match frame {
                    Frame::Output(bytes) => self.connection.output.unsplit(bytes),
                    Frame::StateUpdate(update, bytes) => {
                        let is_last = update.is_last;
                        self.update(*update, &bytes)?;
                        if is_last && !self.is_terminated {
                            return self.take_back().await;
                        }
                    }
                    Frame::Closed => return Ok(End::Closed),
                }
            }
            self.forward();
            let is_idle = self.is_idle();
            if self.is_terminated {
                return Ok(End::Closed);
            }
            let reason = self.handle.stop_reason();
            if is_idle && reason != StopReason::None {
                wire::error(
                    &mut self.connection.output,
                    &errors::stopped(reason),
                    "",
                    self.charset,
                );
                self.release(reason);
                return Ok(End::Closed);
            }
            if is_idle && (*draining.borrow_and_update() || *self.child.ended.borrow()) {
                self.release(StopReason::None);
                return Ok(End::Moves);
            }
            let is_ready = is_idle || self.ready_after == Some(self.unanswered.sent);
            let mailbox = is_ready.then(|| self.mailbox()).flatten();
            let has_room = self.connection.output.len() < WAITING_BYTES.max(2 * FLUSH_BYTES);
            // A session that has left collects all input until the relay has read its last report.
            let may_read = self.writer.is_some()
                && self.outgoing.len() < WAITING_BYTES
                && (has_room || !*draining.borrow());
            self.frames.incoming.reserve(READ_BYTES / 4);
            let (handle, stop) = (self.handle.clone(), self.stop);
            let mut signalled = pin!(handle.signalled());
            tokio::select! {
                biased;
                () = &mut signalled => {}
                // Check for a pending cancel or stop request. This branch is polled after the
                // future `signalled` has registered its waker, so no request is missed: it either
                // wakes the task or is seen here.
                () = std::future::poll_fn(|_| is_signalled(&handle, stop)) => {
                    self.pass_signals().await?;
                }
                written = write(&mut self.writer, &mut self.outgoing), if !self.outgoing.is_empty() => {
                    // After a failed write, stop writing but keep reading. A query processor that
                    // refuses a large message stops reading, and its error must still reach the
                    // client.
                    if written.is_err() {
                        self.writer = None;
                    }
                }
                read = self.reader.read_buf(&mut self.frames.incoming), if has_room => {
                    if read? == 0 {
                        return Ok(End::Lost);
                    }
                }
                exchanged = self.connection.exchange(may_read) => {
                    if !matches!(exchanged, Ok(Exchanged::Sent | Exchanged::Received)) {
                        return self.client_disconnected().await;
                    }
                }
                _ = draining.changed(), if is_idle => {}
                () = arrived(mailbox.as_deref()), if mailbox.is_some() => self.notify(None),
            }
        }
    }

    /// Forwards the client's input to the query processor process. The node's current watermark and
    /// clock reading are sent with it.
    fn forward(&mut self) {
        if self.connection.unread() == 0 || self.outgoing.len() >= WAITING_BYTES {
            return;
        }
        let bytes = self.connection.take_input();
        self.unanswered.sent(&bytes);
        if self.snapshot_pin.is_none() && !self.unanswered.is_idle() {
            // Pin a snapshot at the current watermark first. `NodeProgress::now` below reads the
            // watermark again and sends it to the query processor, so the statement cannot use a
            // snapshot older than the pinned one.
            let storage = &self.child.services.storage;
            self.snapshot_pin = Some(storage.pin_snapshot(storage.watermark()));
        }
        put_input(&mut self.outgoing, NodeProgress::now(&self.child.services), &bytes);
        self.try_write();
    }

    /// Tells the process why the idle session leaves it. Only `pg_stat_database` depends on that,
    /// so the relay does not wait for a process that has stopped reading.
    fn release(&mut self, reason: StopReason) {
        put_release(&mut self.outgoing, reason);
        self.try_write();
    }

    /// Releases a session that has sent its last report. If the relay has not kept all the input that
    /// the session has left unread, it waits for the process to return it.
    async fn take_back(&mut self) -> io::Result<End> {
        self.release(StopReason::None);
        if !self.unanswered.is_truncated {
            return Ok(End::Moves);
        }
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        writer.write_all_buf(&mut self.outgoing).await?;
        let mut unread = BytesMut::new();
        while (unread.len() as u64) < self.unanswered.sent - self.unanswered.from {
            match self.frames.next()? {
                Some(Frame::Output(bytes)) => unread.unsplit(bytes),
                Some(Frame::StateUpdate(..) | Frame::Closed) => return Ok(End::Lost),
                None => {
                    self.frames.incoming.reserve(READ_BYTES);
                    if self.reader.read_buf(&mut self.frames.incoming).await? == 0 {
                        return Ok(End::Lost);
                    }
                }
            }
        }
        self.unanswered.kept = unread;
        Ok(End::Moves)
    }

    /// Writes to the process without waiting for the next iteration of the relay's loop. The socket
    /// nearly always has room.
    fn try_write(&mut self) {
        if let Some(writer) = &mut self.writer
            && let Ok(count) = writer.try_write(&self.outgoing)
        {
            self.outgoing.advance(count);
        }
    }

    /// Handles the query processor's report that the session has become idle. Updates the node's
    /// copy of the session state, and queues `bytes` for the client. `bytes` is the last part of
    /// the response.
    fn update(&mut self, update: StateUpdate, bytes: &[u8]) -> io::Result<()> {
        let ready_at = update.ready_at;
        self.ready_after = Some(update.taken);
        if !update.is_withheld {
            self.apply(update)?;
        }
        let output = &mut self.connection.output;
        match bytes.strip_suffix(READY) {
            Some(before) => {
                output.extend_from_slice(before);
                self.notify(ready_at);
                if !self.is_terminated {
                    self.connection.output.extend_from_slice(READY);
                }
            }
            None => output.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn apply(&mut self, update: StateUpdate) -> io::Result<()> {
        self.unanswered.answered(update.taken)?;
        let commits = update.commits;
        let has_settings = update.settings.is_some();
        update.apply(&mut self.state);
        if has_settings {
            self.apply_settings();
        }
        self.has_been_idle = true;
        // The node records each session's latest commit attempt. Remove that record only if the
        // attempt was submitted before the query processor sent `update`. A later attempt belongs
        // to the session's next commit, which is already under way.
        let is_answered = |attempt: &Attempt| attempt.number <= commits;
        self.child.attempts.remove_if(&self.handle.process_id, |_, one| is_answered(one));
        if self.unanswered.is_idle() {
            self.snapshot_pin = None;
        }
        Ok(())
    }

    fn mailbox(&self) -> Option<Arc<Mailbox>> {
        self.child.services.shared.notifications.local()?.known_mailbox(self.handle.process_id)
    }

    /// Queues the session's notifications for the client: those that had arrived by `until`, or else all. A
    /// later one may come from a query that the client has pipelined.
    fn notify(&mut self, until: Option<Timestamp>) {
        let Some(mailbox) = self.mailbox() else { return };
        match mailbox.take(until) {
            Ok(waiting) => {
                for one in waiting {
                    wire::notification(&mut self.connection.output, &one, self.charset);
                }
            }
            Err(error) => {
                wire::error(&mut self.connection.output, &error, "", self.charset);
                self.is_terminated = true;
            }
        }
    }

    async fn pass_signals(&mut self) -> io::Result<()> {
        let (cancel, stop) = (self.handle.is_cancelled(), self.handle.stop_reason());
        self.handle.clear_cancel();
        self.stop = stop;
        let process_id = self.handle.process_id;
        send_control(&self.child, &Call::Signal { process_id, cancel, stop: stop as u8 }, None)
            .await
    }

    /// Closes the channel, which cancels the running statement, and waits until the process has
    /// ended the session.
    async fn client_disconnected(&mut self) -> io::Result<End> {
        self.writer = None;
        let mut ignored = BytesMut::with_capacity(READ_BYTES);
        while self.reader.read_buf(&mut ignored).await? > 0 {
            ignored.clear();
        }
        Ok(End::Closed)
    }

    async fn end(mut self, end: End) -> Served {
        let can_resume = match end {
            End::Moves => true,
            End::Closed => false,
            End::Lost => self.snapshot_pin.is_none(),
        };
        if can_resume {
            self.connection.restore_input(self.unanswered.kept);
            return match self.has_been_idle {
                true => Served::Detached(self.connection, self.state),
                // The session never finished its startup, so nothing has been sent to the client,
                // and another process can start it afresh.
                false => Served::Refused(self.connection, self.state),
            };
        }
        if matches!(end, End::Lost) {
            let error = lost_process_error(&self.child, self.handle.process_id).await;
            let error = error.severity(Severity::Fatal);
            // Send the error only if no frame from the query processor is partly forwarded. After a
            // partial frame, the client may hold half of a protocol message, and would read the
            // error as the rest of that message.
            if !self.frames.is_halfway() {
                wire::error(&mut self.connection.output, &error, "", self.charset);
            }
        }
        TemporaryObjects::of(&self.state).discard_rows(&self.child.services);
        self.child.services.session_ended(self.handle.process_id);
        self.connection.close().await;
        Served::Closed
    }
}

/// The error for a session whose query processor process has died or closed the session's socket.
/// It tells the client whether the transaction may have committed.
async fn lost_process_error(child: &Child, process_id: i32) -> SqlError {
    let mut ended = child.ended.subscribe();
    // The session's socket may close before the exit of its process is noticed, so wait a while for
    // the exit. If the process keeps running, only this session has panicked.
    let exited = async { ended.wait_for(|ended| *ended).await.is_ok() };
    if !tokio::time::timeout(DEATH_LIMIT, exited).await.unwrap_or(false) {
        return panicked();
    }
    let mut requests_done = child.requests_done.subscribe();
    // Cannot fail, because `child` owns the sender.
    let _ = requests_done.wait_for(|requests_done| *requests_done).await.is_ok();
    let attempt = child.attempts.get(&process_id).map(|attempt| *attempt);
    match attempt {
        Some(attempt) if attempt.is_open => {
            errors::outcome_unknown(attempt.id, "its query processor has crashed")
        }
        _ => {
            let why = match child.was_too_large.load(Ordering::SeqCst) {
                true => "exceeded --qp-memory",
                false => "has crashed",
            };
            SqlError::new(
                sqlstate::CRASH_SHUTDOWN,
                format!("terminating connection because its query processor {why}"),
            )
            .detail("The current transaction was rolled back.")
            .hint("Reconnect and retry the transaction.")
        }
    }
}

async fn write(writer: &mut Option<Writer>, outgoing: &mut BytesMut) -> io::Result<()> {
    match writer {
        Some(writer) => writer.write_buf(outgoing).await.map(drop),
        None => std::future::pending().await,
    }
}

async fn arrived(mailbox: Option<&Mailbox>) {
    match mailbox {
        Some(mailbox) => mailbox.arrived().await,
        None => std::future::pending().await,
    }
}

/// Returns `Ready` if a signal must be forwarded to the session's query processor process. The
/// signal is a cancel request, or a stop reason that differs from `sent`, the one already
/// forwarded.
fn is_signalled(handle: &SessionHandle, sent: StopReason) -> std::task::Poll<()> {
    match handle.is_cancelled() || handle.stop_reason() != sent {
        true => std::task::Poll::Ready(()),
        false => std::task::Poll::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relayed_session_is_not_idle_while_a_client_message_awaits_its_response() {
        let mut unanswered = Unanswered::default();
        unanswered.sent(b"Q\0\0\0\x06x\0Q\0\0");
        assert!(!unanswered.is_idle());
        unanswered.answered(7).expect("sent");
        assert!(unanswered.is_idle());
        assert_eq!(&unanswered.kept[..], b"Q\0\0");
        unanswered.sent(&vec![0; KEPT_BYTES]);
        assert!(!unanswered.is_idle(), "input beyond the replay limit");
        unanswered.answered(7).expect("the same offset is accepted twice");
        assert!(!unanswered.is_idle());
        unanswered.answered(unanswered.sent).expect("everything was sent");
        assert!(unanswered.is_idle());
        assert!(unanswered.answered(unanswered.sent + 1).is_err(), "never sent");
    }
}
