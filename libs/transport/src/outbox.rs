//! A connection's bounded write queue. Frames are encoded into one buffer, so that a single write
//! sends them all.

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::config::{OUTBOX_BYTES_MAX, OUTBOX_SLACK_BYTES};
use crate::frame::Frame;

#[derive(Default)]
struct State {
    waiting: BytesMut,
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
}

impl Outbox {
    fn push_below(&self, frame: &Frame, limit: usize) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(PushError::Closed);
        }
        if state.waiting.len() >= limit {
            return Err(PushError::Full);
        }
        let was_empty = state.waiting.is_empty();
        frame.encode(&mut state.waiting);
        drop(state);
        if was_empty {
            self.filled.notify_one();
        }
        Ok(())
    }

    /// Queues the frame, unless the outbox is full.
    pub fn push(&self, frame: &Frame) -> Result<(), PushError> {
        self.push_below(frame, OUTBOX_BYTES_MAX)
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

    /// Waits until the queue has bytes, and returns the buffer that holds them. `spare` becomes the
    /// queue's new buffer. Returns `None` once the queue is closed.
    pub async fn take(&self, spare: BytesMut) -> Option<BytesMut> {
        let mut spare = Some(spare);
        loop {
            {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }
                if !state.waiting.is_empty() {
                    let spare = spare.take().unwrap_or_default();
                    let taken = std::mem::replace(&mut state.waiting, spare);
                    drop(state);
                    self.emptied.notify_waiters();
                    return Some(taken);
                }
            }
            self.filled.notified().await;
        }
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
