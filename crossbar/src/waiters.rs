//! The readers that wait for the watermark, ordered by timestamp.

use std::collections::BTreeMap;
use std::task::Waker;

use protocol::Timestamp;

/// The maximum number of concurrent waiters, which is ten times the number of connections that a
/// node accepts. Any further waiter gets an error and may retry.
pub const MAX_WAITERS: usize = 100_000;

/// Identifies a waiter: the timestamp that it waits for, and a unique number.
pub type WaiterId = (Timestamp, u64);

#[derive(Debug, Default)]
pub struct Waiters {
    waiting: BTreeMap<WaiterId, Waker>,
    last_number: u64,
}

impl Waiters {
    /// Registers a waiter for the watermark to reach `tau`. Returns `None` if there are too many
    /// waiters.
    pub fn add(&mut self, tau: Timestamp, waker: Waker) -> Option<WaiterId> {
        if self.waiting.len() >= MAX_WAITERS {
            return None;
        }
        self.last_number += 1;
        let id = (tau, self.last_number);
        self.waiting.insert(id, waker);
        Some(id)
    }

    /// Updates the waker after the future was polled again. Does nothing if the wait has ended.
    pub fn replace(&mut self, id: WaiterId, waker: &Waker) {
        if let Some(present) = self.waiting.get_mut(&id) {
            present.clone_from(waker);
        }
    }

    pub fn remove(&mut self, id: WaiterId) {
        self.waiting.remove(&id);
    }

    /// The highest awaited timestamp.
    pub fn highest(&self) -> Option<Timestamp> {
        self.waiting.last_key_value().map(|((tau, _), _)| *tau)
    }

    /// Removes the waiters whose timestamp is at or below `watermark`, and returns their wakers.
    /// The caller wakes them after it has released the lock.
    pub fn take_up_to(&mut self, watermark: Timestamp) -> Vec<Waker> {
        let later = self.waiting.split_off(&(watermark.next(), 0));
        std::mem::replace(&mut self.waiting, later).into_values().collect()
    }

    pub fn take_all(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.waiting).into_values().collect()
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }
}
