//! A client's socket with its input and output buffers, and the framing of frontend messages.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::queued_stream::QueuedStream;

/// A plain or TLS stream.
pub trait ByteStream: Any + AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: Any + AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// The largest message that a client may send after authentication.
pub const MAXIMUM_MESSAGE_BYTES: usize = 520 << 20;
/// The size limit for message types that carry no SQL text, values or rows.
pub const SHORT_MESSAGE_BYTES: usize = 10_000;
/// If an empty input buffer has a larger capacity than this, it is freed.
const KEPT_BUFFER_BYTES: usize = 64 << 10;
/// Output is sent at the latest when this much is buffered.
pub const FLUSH_BYTES: usize = 64 << 10;
/// The buffer space reserved for a read from the socket.
const READ_BYTES: usize = 16 << 10;
/// `close` reads and discards the client's remaining input for at most this long, and for at most
/// `LINGER_READS` reads.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_READS: usize = 64;

/// A client's connection.
pub struct ClientConnection {
    stream: QueuedStream,
    input: BytesMut,
    /// Whether the stream may still be buffering bytes that were written to it, as a TLS stream
    /// does.
    is_unflushed: bool,
    /// Encoded messages that are not yet sent to the client.
    pub output: BytesMut,
    /// The total bytes written to the stream or queued for it.
    sent: u64,
    keepalive: Keepalive,
    keepalive_setter: Option<KeepaliveSetter>,
}

/// The `tcp_*` settings of a session. Zero selects the gateway's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keepalive {
    pub idle_seconds: u32,
    pub interval_seconds: u32,
    pub probes: u32,
    pub user_timeout_millis: u32,
}

/// Sets the TCP keepalive options on the socket under a stream. The gateway supplies this function,
/// because only it knows the stream's concrete type.
pub type KeepaliveSetter = fn(&dyn Any, Keepalive);

/// One message from the client: its type byte and its body.
#[derive(Debug, Clone)]
pub struct Frame {
    pub kind: u8,
    pub body: BytesMut,
}

/// The result of [`ClientConnection::exchange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exchanged {
    /// All output was written and flushed.
    Sent,
    Received,
    /// The client has closed its side.
    Closed,
}

/// Why no frame could be read.
#[derive(Debug)]
pub enum FrameError {
    Io(io::Error),
    /// The declared length is out of range (08P01).
    InvalidLength {
        kind: u8,
        length: i64,
    },
}

/// The declared length of the first message in `bytes`, which excludes its type byte; `None` if the
/// header is incomplete.
fn message_bytes(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(header) = bytes.get(..5) else { return Ok(None) };
    let kind = header[0];
    let length = i32::from_be_bytes([header[1], header[2], header[3], header[4]]);
    match usize::try_from(length) {
        Ok(size) if (4..=maximum_bytes(kind)).contains(&size) => Ok(Some(size)),
        _ => Err(FrameError::InvalidLength { kind, length: i64::from(length) }),
    }
}

/// Whether a query processor can act on `bytes`: they start with a complete message or an invalid
/// header.
pub fn has_complete_message(bytes: &[u8]) -> bool {
    match message_bytes(bytes) {
        Ok(size) => size.is_some_and(|size| bytes.len() > size),
        Err(_) => true,
    }
}

/// The size limit for a message type. As in PostgreSQL, only types that carry SQL text, values or
/// rows may be long.
fn maximum_bytes(kind: u8) -> usize {
    match kind {
        b'Q' | b'P' | b'B' | b'F' | b'd' => MAXIMUM_MESSAGE_BYTES,
        _ => SHORT_MESSAGE_BYTES,
    }
}

impl ClientConnection {
    pub fn new(stream: Box<dyn ByteStream>, input: BytesMut) -> ClientConnection {
        ClientConnection {
            stream: QueuedStream::new(stream),
            input,
            output: BytesMut::new(),
            sent: 0,
            is_unflushed: false,
            keepalive: Keepalive::default(),
            keepalive_setter: None,
        }
    }

    pub fn use_keepalive_setter(&mut self, setter: KeepaliveSetter) {
        self.keepalive_setter = Some(setter);
    }

    /// Applies the options if they have changed and the stream is a client's socket.
    pub fn set_keepalive(&mut self, keepalive: Keepalive) {
        if std::mem::replace(&mut self.keepalive, keepalive) != keepalive
            && let Some(setter) = self.keepalive_setter
        {
            self.stream.with_stream(|stream| setter(stream, keepalive));
        }
    }

    /// Takes one whole message out of the buffer, if there is one.
    pub fn buffered_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(size) = message_bytes(&self.input)? else { return Ok(None) };
        if self.input.len() <= size {
            return Ok(None);
        }
        let kind = self.input[0];
        let mut body = self.input.split_to(size + 1);
        body.advance(5);
        if self.input.is_empty() && self.input.capacity() > KEPT_BUFFER_BYTES {
            self.input = BytesMut::new();
        }
        Ok(Some(Frame { kind, body }))
    }

    /// Whether [`ClientConnection::buffered_frame`] would return a message or an error.
    pub fn has_message(&self) -> bool {
        has_complete_message(&self.input)
    }

    /// The number of buffered input bytes.
    pub fn unread(&self) -> usize {
        self.input.len()
    }

    /// Takes the buffered input, for a caller that splits it into messages itself.
    pub fn take_input(&mut self) -> BytesMut {
        std::mem::take(&mut self.input)
    }

    /// Puts back bytes that were taken with [`ClientConnection::take_input`] but not used. They go
    /// to the front of the input buffer.
    pub fn restore_input(&mut self, mut bytes: BytesMut) {
        if !bytes.is_empty() {
            bytes.extend_from_slice(&self.input);
            self.input = bytes;
        }
    }

    /// Sends the buffered output and, if `reads` is set, also reads input. Returns as soon as
    /// either completes. Cancel-safe.
    pub async fn exchange(&mut self, reads: bool) -> io::Result<Exchanged> {
        self.recall_queued();
        poll_fn(|context| {
            if (!self.output.is_empty() || self.is_unflushed)
                && let Poll::Ready(sent) = self.poll_send(context)
            {
                return Poll::Ready(sent.map(|()| Exchanged::Sent));
            }
            if !reads {
                return Poll::Pending;
            }
            let read = ready!(pin!(self.read_more()).poll(context))?;
            Poll::Ready(Ok(if read { Exchanged::Received } else { Exchanged::Closed }))
        })
        .await
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            self.is_unflushed = true;
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => {
                    self.output.advance(sent);
                    self.sent += sent as u64;
                }
            }
        }
        if self.output.capacity() > 2 * FLUSH_BYTES {
            self.output = BytesMut::new();
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.is_unflushed = false;
        Poll::Ready(Ok(()))
    }

    /// Reads more bytes from the socket, and returns false at end of stream. Cancel-safe. The
    /// buffer grows only as bytes arrive.
    pub async fn read_more(&mut self) -> io::Result<bool> {
        if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        Ok(self.stream.read_buf(&mut self.input).await? > 0)
    }

    /// The next message; `None` when the client closed the connection. Cancel-safe.
    pub async fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            if let Some(frame) = self.buffered_frame()? {
                return Ok(Some(frame));
            }
            if !self.read_more().await.map_err(FrameError::Io)? {
                return Ok(None);
            }
        }
    }

    /// Sends all output.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.flush_until(self.position()).await
    }

    /// Sends the output before the stream offset `end`, and all that is queued. Cancel-safe.
    pub async fn flush_until(&mut self, end: u64) -> io::Result<()> {
        let end = end.max(self.sent);
        self.recall_queued();
        // `write_all_buf` would use a vectored write, which is slower for a single buffer.
        while self.sent < end {
            let sent = self.stream.write(&self.output[..(end - self.sent) as usize]).await?;
            if sent == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.sent += sent as u64;
            if sent < self.output.len() {
                self.output.advance(sent);
            } else if self.output.capacity() > 2 * FLUSH_BYTES {
                self.output = BytesMut::new();
            } else {
                // Use `clear` rather than `advance`, so that the next response reuses the buffer
                // from its start.
                self.output.clear();
            }
        }
        self.is_unflushed = false;
        self.stream.flush().await
    }

    /// Has the output before the stream offset `end` sent as soon as the caller's task waits, or
    /// else with the next flush.
    pub fn queue_until(&mut self, end: u64) {
        if end > self.sent {
            self.stream.queue(self.output.split_to((end - self.sent) as usize));
            self.sent = end;
        }
    }

    /// The number of queued bytes that the stream has not accepted yet.
    pub fn queued_bytes(&self) -> usize {
        self.stream.queued_bytes()
    }

    /// Puts those bytes back into the output. Nothing is then written before the next flush.
    pub fn recall_queued(&mut self) {
        if let Some(mut queued) = self.stream.take_queue() {
            self.sent -= queued.len() as u64;
            queued.unsplit(std::mem::take(&mut self.output));
            (self.output, self.is_unflushed) = (queued, true);
        }
    }

    /// The offset of the next message in the whole output stream.
    pub fn position(&self) -> u64 {
        self.sent + self.output.len() as u64
    }

    /// The offset up to which the output is sent or queued.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Sends the remaining output and shuts the stream down gracefully.
    pub async fn close(mut self: Box<Self>) {
        // The client may have disconnected already.
        if self.flush().await.is_err() || self.stream.shutdown().await.is_err() {
            return;
        }
        // Read and discard the remaining input first. Closing a socket with unread input resets the
        // connection, and the client could lose the last messages.
        let rest = async {
            let mut ignored = [0; 1_024];
            let mut left = LINGER_READS;
            while left > 0 && matches!(self.stream.read(&mut ignored).await, Ok(1..)) {
                left -= 1;
            }
        };
        let _ = tokio::time::timeout(LINGER, rest).await;
    }

    /// The memory allocated for this connection's buffers.
    pub fn buffered_bytes(&self) -> usize {
        self.input.capacity() + self.output.capacity()
    }
}
