//! The state that the crossbar's handle shares with its main loop (the driver): the inbox, the
//! watermark and the wake-up flags.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::thread::Thread;

use parking_lot::Mutex;
use protocol::adjudication::{ClosedTimestamp, PushedClosedTimestamp};
use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};
use runtime::inline;

use crate::backlog::Backlog;
use crate::driver::Driver;
use crate::waiters::Waiters;

/// An event for the crossbar's main loop: committed journal entries, or a closed timestamp that an
/// adjudicator sent unasked.
pub(crate) enum Input {
    Entries(JournalId, Vec<(Position, Arc<JournalEntry>)>),
    Pushed(PushedClosedTimestamp),
    /// What follows from the timestamp of a large entry that waits in its log.
    Announced(ClosedTimestamp),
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
    /// Set by a caller that has work for the crossbar's main loop. The loop clears it before it
    /// reads its inbox.
    pub signalled: AtomicBool,
    /// Tells the crossbar's main loop to deliver without delay. It is set when a reader waits for
    /// the watermark or an adjudicator pushes a closed timestamp, and the loop clears it.
    pub is_urgent: AtomicBool,
    pub thread: Mutex<Option<Thread>>,
    /// Wakes the crossbar's main loop if it runs as an async task. If it runs as a thread, `thread`
    /// is used instead.
    pub task: Mutex<Option<Waker>>,
    /// The driver, while its thread sleeps and inline commits may use it.
    pub lent_driver: Mutex<Option<Driver>>,
}

/// Handles the inbox on the scope's thread if that is possible, and wakes the driver otherwise.
impl inline::Step for Shared {
    fn run(&self) {
        let lent = inline::is_in_scope().then(|| self.lent_driver.try_lock()).flatten();
        let is_done = lent.and_then(|mut lent| lent.as_mut().map(Driver::turn_inline));
        if is_done != Some(true) {
            self.signal();
        }
    }
}

impl Shared {
    /// Wakes the crossbar's driver (its main loop), unless it has already been signalled.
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

    /// Has the inbox handled, and cuts short any pause that the main loop is making to batch work.
    pub fn handle_urgently(self: &Arc<Self>) {
        if !self.is_urgent.swap(true, Ordering::SeqCst)
            && let Some(thread) = self.thread.lock().as_ref()
        {
            thread.unpark();
        }
        inline::defer(self);
    }

    pub fn watermark(&self) -> Timestamp {
        Timestamp(self.watermark.load(Ordering::Acquire))
    }
}
