//! A stream with a queue of bytes that a background task writes when the stream's owner waits.
//!
//! The task is spawned on the owner's runtime, which has one worker. So it runs as soon as the owner
//! awaits something, blocks in place, or is moved off the thread for running long. Until then
//! the owner can take the bytes back, and send them in one write with later ones.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::AbortHandle;

use crate::ByteStream;

/// The owner must call [`QueuedStream::take_queue`] before it writes to the stream itself.
pub struct QueuedStream {
    shared: Arc<Mutex<Shared>>,
    /// The last task that was spawned since the queue was taken.
    writer: Option<AbortHandle>,
    spawned: u64,
}

struct Shared {
    stream: Box<dyn ByteStream>,
    queue: BytesMut,
    /// The number of the task that may write. A stream wakes only the last task that polled it, so
    /// no other task may touch it.
    writer: Option<u64>,
}

impl Shared {
    fn poll_write_queue(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.queue.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.queue))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.queue.advance(sent),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

async fn write_queue(shared: Weak<Mutex<Shared>>, number: u64) {
    poll_fn(|context| {
        let Some(shared) = shared.upgrade() else { return Poll::Ready(()) };
        let mut shared = shared.lock();
        if shared.writer == Some(number) {
            // After an error the connection is broken, which the owner's next read or write reports.
            let _ = ready!(shared.poll_write_queue(context));
            (shared.queue, shared.writer) = (BytesMut::new(), None);
        }
        Poll::Ready(())
    })
    .await;
}

impl QueuedStream {
    pub fn new(stream: Box<dyn ByteStream>) -> QueuedStream {
        let shared = Shared { stream, queue: BytesMut::new(), writer: None };
        QueuedStream { shared: Arc::new(Mutex::new(shared)), writer: None, spawned: 0 }
    }

    /// Calls `inspect` with the underlying stream.
    pub fn with_stream(&self, inspect: impl FnOnce(&dyn Any)) {
        inspect(&*self.shared.lock().stream);
    }

    pub fn queue(&mut self, bytes: BytesMut) {
        let mut shared = self.shared.lock();
        shared.queue.unsplit(bytes);
        if shared.writer.is_none() {
            self.spawned += 1;
            shared.writer = Some(self.spawned);
            drop(shared);
            let task = tokio::spawn(write_queue(Arc::downgrade(&self.shared), self.spawned));
            self.writer = Some(task.abort_handle());
        }
    }

    pub fn queued_bytes(&self) -> usize {
        self.shared.lock().queue.len()
    }

    /// Stops the background task, and returns the bytes that it has not written. The stream may
    /// still need a flush. Returns `None` if nothing was queued since the last call.
    pub fn take_queue(&mut self) -> Option<BytesMut> {
        self.writer.take()?.abort();
        let mut shared = self.shared.lock();
        shared.writer = None;
        Some(std::mem::take(&mut shared.queue))
    }
}

impl Drop for QueuedStream {
    fn drop(&mut self) {
        self.take_queue();
    }
}

impl AsyncRead for QueuedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().stream).poll_read(context, into)
    }
}

impl AsyncWrite for QueuedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        debug_assert!(self.writer.is_none(), "a write would overtake the queue");
        Pin::new(&mut self.shared.lock().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.shared.lock().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn queue_is_written_only_once_its_owner_waits() {
        let (ours, mut theirs) = tokio::io::duplex(64);
        let mut stream = QueuedStream::new(Box::new(ours));
        stream.queue("one".into());
        stream.queue("two".into());
        assert_eq!(stream.take_queue(), Some("onetwo".into()));
        stream.queue("three".into());
        let mut received = [0; 5];
        theirs.read_exact(&mut received).await.expect("the queue");
        assert_eq!((&received, stream.queued_bytes()), (b"three", 0));
    }

    #[tokio::test]
    async fn owner_goes_on_where_a_blocked_background_write_stopped() {
        let (ours, mut theirs) = tokio::io::duplex(4);
        let mut stream = QueuedStream::new(Box::new(ours));
        stream.queue("abcdefghijkl".into());
        assert_eq!(theirs.read_u8().await.expect("a byte"), b'a');
        let rest = stream.take_queue().expect("a queue");
        assert!(!rest.is_empty());
        let mut received = [0; 11];
        let (sent, read) = tokio::join!(stream.write_all(&rest), theirs.read_exact(&mut received));
        assert!(sent.is_ok() && read.is_ok());
        assert_eq!(&received, b"bcdefghijkl");
    }
}
