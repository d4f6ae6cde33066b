//! An async Unix socket whose reader wakes only for input.
//!
//! Whenever the peer reads a message, Linux wakes those who watch the sender's socket for room to
//! write, and tokio's own socket always watches for that. Each message would then cost two thread
//! wake-ups instead of one. This socket watches for room only while it is full.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::time::Sleep;

/// The bytes of one read. Its buffer is zeroed first, so it is large only after a large read.
const READ_BYTES_MIN: usize = 2 << 10;
const READ_BYTES_MAX: usize = 64 << 10;
/// How often a full socket is tried again if no file descriptor is left to watch it.
const FULL_RETRY: Duration = Duration::from_millis(1);

pub struct Reader {
    socket: Arc<AsyncFd<UnixStream>>,
    read_bytes: usize,
}

/// Dropping the writer ends the peer's input.
pub struct Writer {
    socket: Arc<AsyncFd<UnixStream>>,
    /// Set while the socket is full.
    room: Option<Room>,
}

enum Room {
    /// A duplicate of the socket, since a descriptor can be registered only once.
    Watched(AsyncFd<UnixStream>),
    Unwatched(Pin<Box<Sleep>>),
}

#[allow(
    deprecated,
    reason = "its replacement is unsafe, for types that do not own their descriptor"
)]
fn register(socket: UnixStream, interest: Interest) -> io::Result<AsyncFd<UnixStream>> {
    AsyncFd::with_interest(socket, interest)
}

/// Registers `socket` with the current runtime.
pub fn split(socket: UnixStream) -> io::Result<(Reader, Writer)> {
    socket.set_nonblocking(true)?;
    let socket = Arc::new(register(socket, Interest::READABLE)?);
    let reader = Reader { socket: Arc::clone(&socket), read_bytes: READ_BYTES_MIN };
    Ok((reader, Writer { socket, room: None }))
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Reader { socket, read_bytes } = self.get_mut();
        loop {
            let mut ready = ready!(socket.poll_read_ready(context))?;
            let space = into.initialize_unfilled_to(into.remaining().min(*read_bytes));
            let wanted = space.len();
            let Ok(read) = ready.try_io(|socket| socket.get_ref().read(space)) else { continue };
            let count = read?;
            // A short read has emptied the socket, so another would only return `WouldBlock`.
            if (1..wanted).contains(&count) {
                ready.clear_ready();
            }
            *read_bytes = (count * 8).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            into.advance(count);
            return Poll::Ready(Ok(()));
        }
    }
}

impl Writer {
    /// Fails with `WouldBlock` if the socket is full.
    pub fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.socket.get_ref().write(bytes)?;
        self.room = None;
        Ok(count)
    }

    fn watch(&self) -> Room {
        let duplicate = self.socket.get_ref().try_clone();
        match duplicate.and_then(|socket| register(socket, Interest::WRITABLE)) {
            Ok(watched) => Room::Watched(watched),
            Err(_) => Room::Unwatched(Box::pin(tokio::time::sleep(FULL_RETRY))),
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        loop {
            match this.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
            match &mut this.room {
                None => this.room = Some(this.watch()),
                Some(Room::Watched(socket)) => {
                    ready!(socket.poll_write_ready(context))?.clear_ready();
                }
                Some(Room::Unwatched(pause)) => {
                    ready!(pause.as_mut().poll(context));
                    this.room = None;
                }
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.get_ref().shutdown(Shutdown::Write))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The peer may have closed the socket already.
        let _ = self.socket.get_ref().shutdown(Shutdown::Write);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn writer_waits_for_room_and_ends_the_input_when_dropped() {
        let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
        let (_open, mut writer) = split(ours).expect("registered");
        let (mut reader, _) = split(theirs).expect("registered");
        let (sent, mut received) =
            ((0..=250).cycle().take(4 << 20).collect::<Vec<u8>>(), Vec::new());
        let sending = async {
            writer.write_all(&sent).await.expect("written");
            assert!(writer.room.is_none());
            drop(writer);
        };
        tokio::join!(sending, reader.read_to_end(&mut received)).1.expect("read");
        assert!(received == sent);
    }
}
