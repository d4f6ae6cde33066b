//! A connection's bounded write queue. Frames are encoded into one buffer, so that a single write
//! sends them all.
//!
//! The connection's writer is an [inline task](runtime::inline) that runs last in its scope. So all
//! frames that one read, sync or tick causes leave in one write, and no frame waits for a timer
//! unless its sender has deferred it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use runtime::{inline, ticks};
use tokio::sync::Notify;

use crate::config::{OUTBOX_BYTES_MAX, OUTBOX_SLACK_BYTES};
use crate::frame::Frame;

/// A deferred frame waits at most this long for another frame.
const DEFERRAL_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    waiting: BytesMut,
    /// Whether `waiting` must be written now. If not, it has only deferred frames.
    is_due: bool,
    closed: bool,
}

/// Why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushError {
    Full,
    Closed,
}

#[derive(Default)]
pub struct Outbox {
    state: Mutex<State>,
    /// Wakes the connection's write loop.
    filled: Notify,
    /// Wakes senders that wait for space.
    emptied: Notify,
    /// The number of frames so far, without pings, pongs and deferred frames.
    messages: AtomicU64,
}

impl Outbox {
    fn push_below(&self, frame: &Frame, limit: usize) -> Result<(), PushError> {
        if !matches!(frame, Frame::Ping { .. } | Frame::Pong { .. }) {
            self.messages.fetch_add(1, Ordering::Relaxed);
        }
        self.queue(frame, limit, true)
    }

    fn queue(&self, frame: &Frame, limit: usize, is_due: bool) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(PushError::Closed);
        }
        if state.waiting.len() >= limit {
            return Err(PushError::Full);
        }
        let wakes_writer = state.waiting.is_empty() || (is_due && !state.is_due);
        state.is_due |= is_due;
        frame.encode(&mut state.waiting);
        drop(state);
        if wakes_writer {
            self.filled.notify_one();
        }
        Ok(())
    }

    /// Queues the frame, unless the outbox is full.
    pub fn push(&self, frame: &Frame) -> Result<(), PushError> {
        self.push_below(frame, OUTBOX_BYTES_MAX)
    }

    /// Like [`Outbox::push`], but the frame is written only with the next one, or after `DEFERRAL_MAX`.
    pub fn defer(&self, frame: &Frame) -> Result<(), PushError> {
        self.queue(frame, OUTBOX_BYTES_MAX, false)
    }

    pub fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Queues a small control frame. For such frames, the queue may exceed its size limit by
    /// `OUTBOX_SLACK_BYTES`.
    pub fn push_urgent(&self, frame: &Frame) -> Result<(), PushError> {
        self.push_below(frame, OUTBOX_BYTES_MAX + OUTBOX_SLACK_BYTES)
    }

    /// Waits until less than `limit` is queued, and queues the frame. Returns false if the connection
    /// has closed.
    pub async fn push_waiting(&self, frame: &Frame, limit: usize) -> bool {
        loop {
            let mut emptied = std::pin::pin!(self.emptied.notified());
            // Register before checking, so that no wake-up is lost.
            emptied.as_mut().enable();
            match self.push_below(frame, limit) {
                Ok(()) => return true,
                Err(PushError::Closed) => return false,
                Err(PushError::Full) => emptied.await,
            }
        }
    }

    /// Waits until the queue has bytes to write, and returns the buffer that holds them. `spare` becomes
    /// the queue's new buffer. Returns `None` once the queue is closed.
    pub async fn take(&self, spare: BytesMut) -> Option<BytesMut> {
        loop {
            let has_deferred = match &*self.state.lock() {
                state if state.closed || state.is_due => break,
                state => !state.waiting.is_empty(),
            };
            tokio::select! {
                biased;
                () = self.filled.notified() => {}
                () = ticks::next(DEFERRAL_MAX), if has_deferred => break,
            }
        }
        inline::after_others().await;
        let mut state = self.state.lock();
        if state.closed {
            return None;
        }
        state.is_due = false;
        let taken = std::mem::replace(&mut state.waiting, spare);
        drop(state);
        self.emptied.notify_waiters();
        Some(taken)
    }

    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.waiting = BytesMut::new();
        drop(state);
        self.filled.notify_one();
        self.emptied.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::time::Instant;

    use super::*;

    /// Starts a writer that reports the ids of the pings in each write.
    fn start() -> (Arc<Outbox>, UnboundedReceiver<Vec<u64>>) {
        let (outbox, (sender, writes)) = (Arc::new(Outbox::default()), unbounded_channel());
        let source = outbox.clone();
        inline::spawn(async move {
            while let Some(mut bytes) = source.take(BytesMut::new()).await {
                let mut ids = Vec::new();
                while let Ok(Some(Frame::Ping { id })) = Frame::decode(&mut bytes, 1 << 10) {
                    ids.push(id);
                }
                sender.send(ids).expect("open");
            }
        });
        (outbox, writes)
    }

    #[tokio::test(start_paused = true)]
    async fn frames_of_one_tick_share_a_write() {
        let (outbox, mut writes) = start();
        for id in 0..3 {
            let outbox = outbox.clone();
            inline::spawn(async move {
                ticks::next(DEFERRAL_MAX).await;
                for _ in 0..id * 3 {
                    inline::yield_now().await;
                }
                outbox.push(&Frame::Ping { id }).expect("queued");
            });
        }
        assert_eq!(writes.recv().await, Some(vec![0, 1, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn deferred_frame_leaves_with_the_next_frame_or_at_its_deadline() {
        let ((outbox, mut writes), begun) = (start(), Instant::now());
        outbox.defer(&Frame::Ping { id: 1 }).expect("queued");
        tokio::time::sleep(DEFERRAL_MAX / 2).await;
        outbox.push(&Frame::Ping { id: 2 }).expect("queued");
        assert_eq!((writes.recv().await, begun.elapsed()), (Some(vec![1, 2]), DEFERRAL_MAX / 2));
        outbox.defer(&Frame::Ping { id: 3 }).expect("queued");
        assert_eq!((writes.recv().await, begun.elapsed()), (Some(vec![3]), DEFERRAL_MAX));
    }
}
