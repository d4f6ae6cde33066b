//! The state that the crossbar's handle shares with its driver: the inbox, the watermark and the
//! wake-up flags.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::thread::Thread;

use parking_lot::Mutex;
use protocol::adjudication::PushedClosedTimestamp;
use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};

use crate::backlog::Backlog;
use crate::waiters::Waiters;

/// An event in the driver's inbox.
pub(crate) enum Input {
    Entries(JournalId, Vec<(Position, Arc<JournalEntry>)>),
    Pushed(PushedClosedTimestamp),
}

#[derive(Default)]
pub(crate) struct Inbox {
    pub inputs: Vec<Input>,
    pub waiters: Waiters,
    pub backlog: Backlog,
    pub stopped: Option<String>,
}

pub(crate) struct Shared {
    pub inbox: Mutex<Inbox>,
    pub watermark: AtomicU64,
    pub stop: AtomicBool,
    /// Set by a caller that has work for the driver. The driver clears it before it reads the
    /// inbox.
    pub signalled: AtomicBool,
    /// Set when a reader waits or a closed timestamp is pushed. The driver clears it.
    pub is_urgent: AtomicBool,
    pub thread: Mutex<Option<Thread>>,
    /// Wakes the driver if it runs as a task. `thread` is used otherwise.
    pub task: Mutex<Option<Waker>>,
}

impl Shared {
    /// Wakes the driver if it is not awake already.
    pub fn signal(&self) {
        if self.signalled.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Some(thread) = self.thread.lock().as_ref() {
            thread.unpark();
            return;
        }
        let task = self.task.lock().take();
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Wakes the driver like [`Shared::signal`], and also ends its pause for batching.
    pub fn signal_urgently(&self) {
        if !self.is_urgent.swap(true, Ordering::SeqCst)
            && let Some(thread) = self.thread.lock().as_ref()
        {
            thread.unpark();
        }
        self.signal();
    }

    pub fn watermark(&self) -> Timestamp {
        Timestamp(self.watermark.load(Ordering::Acquire))
    }
}
