//! The crossbar's handle: journals deliver entries to it, and readers wait on it for the watermark.
//!
//! Callers only add their entries and waits to an inbox, and wake the crossbar's thread, which is
//! called the *driver*. The driver merges the entries, requests closed timestamps and applies the
//! transactions to storage. While it applies one batch, new entries and waiters accumulate. So
//! under load, one round of requests for closed timestamps serves all of them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use protocol::adjudication::{
    ClosedTimestamp, ClosedTimestampSink, PushedClosedTimestamp, TimestampCloser,
};
use protocol::delivery::{DeliverySink, WatermarkError, WatermarkWait};
use protocol::journal::{BoxFuture, JournalEntry, JournalSink, Position};
use protocol::{JournalId, Timestamp};

use crate::backlog::Backlog;
use crate::driver::Driver;
use crate::inbox::{Inbox, Input, Shared};
use crate::merge::{Merge, size_of_entry};
use crate::waiters::WaiterId;

/// Merges the transactions of all journals into one ordered stream, and delivers it to subscribers
/// such as storage.
pub struct Crossbar {
    shared: Arc<Shared>,
}

impl Crossbar {
    /// Creates the crossbar. The subscribers have already applied each journal up to its position
    /// in `journals`, and every commit up to `watermark`. The caller must run the returned driver.
    /// The driver keeps the subscribers alive until it ends. Above `backlog_bytes` of entries that they
    /// have not applied, the journals get back-pressure.
    pub fn new(
        journals: &BTreeMap<JournalId, Position>,
        watermark: Timestamp,
        adjudicators: Arc<dyn TimestampCloser>,
        subscribers: Vec<Arc<dyn DeliverySink>>,
        backlog_bytes: usize,
    ) -> (Arc<Crossbar>, Driver) {
        let shared = Arc::new(Shared {
            inbox: Mutex::new(Inbox {
                backlog: Backlog::new(journals.keys().copied(), backlog_bytes),
                ..Inbox::default()
            }),
            watermark: AtomicU64::new(watermark.0),
            stop: AtomicBool::new(false),
            signalled: AtomicBool::new(true),
            is_urgent: AtomicBool::new(false),
            thread: Mutex::new(None),
            task: Mutex::new(None),
            lent_driver: Mutex::new(None),
        });
        let merge = Merge::new(journals, watermark);
        let driver = Driver::new(shared.clone(), merge, adjudicators, subscribers);
        (Arc::new(Crossbar { shared }), driver)
    }

    /// The timestamp up to which all subscribers have applied every commit.
    pub fn watermark(&self) -> Timestamp {
        self.shared.watermark()
    }

    /// Bytes that journals have delivered and subscribers have not yet applied.
    pub fn backlog_bytes(&self) -> usize {
        self.shared.inbox.lock().backlog.total_bytes()
    }

    /// Stops the driver after its current step. Waiters get [`WatermarkError::Stopped`].
    pub fn stop(&self) {
        self.shared.stop.store(true, Ordering::Release);
        self.shared.signal();
    }
}

impl JournalSink for Crossbar {
    fn deliver(&self, journal: JournalId, entries: Vec<(Position, Arc<JournalEntry>)>) {
        let bytes: usize = entries.iter().map(|(_, entry)| size_of_entry(entry)).sum();
        let mut inbox = self.shared.inbox.lock();
        inbox.backlog.add(journal, bytes);
        inbox.inputs.push(Input::Entries(journal, entries));
        drop(inbox);
        runtime::inline::defer(&self.shared);
    }

    fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        if !self.shared.inbox.lock().backlog.is_full(journal) {
            return None;
        }
        let shared = self.shared.clone();
        Some(Box::pin(poll_fn(move |context| {
            let backlog = &mut shared.inbox.lock().backlog;
            if !backlog.is_full(journal) {
                return Poll::Ready(());
            }
            backlog.wait(context.waker().clone());
            Poll::Pending
        })))
    }

    /// Timestamps ascend within a journal, so the announcement closes all those below `tau`.
    fn announce(&self, journal: JournalId, delivered: Position, tau: Timestamp) -> BoxFuture<()> {
        let closed = ClosedTimestamp { journal, up_to: tau.previous(), after: delivered };
        self.shared.inbox.lock().inputs.push(Input::Announced(closed));
        let reached = self.wait_for(closed.up_to);
        // If the wait is refused, the entry is only delivered early.
        Box::pin(async move { drop(reached.await) })
    }

    /// The crossbar cannot fill a gap. The sink that wraps it stops the deliveries and restarts the
    /// node.
    fn skipped(&self, _: JournalId, _: Position, _: Position) {}
}

impl ClosedTimestampSink for Crossbar {
    fn push(&self, closed: Vec<PushedClosedTimestamp>) {
        self.shared.inbox.lock().inputs.extend(closed.into_iter().map(Input::Pushed));
        self.shared.handle_urgently();
    }
}

impl WatermarkWait for Crossbar {
    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), WatermarkError>> {
        if self.shared.watermark() >= tau {
            return Box::pin(std::future::ready(Ok(())));
        }
        Box::pin(PendingWait { shared: self.shared.clone(), tau, waiter: None })
    }
}

/// The future of one wait for the watermark.
struct PendingWait {
    shared: Arc<Shared>,
    tau: Timestamp,
    waiter: Option<WaiterId>,
}

impl Future for PendingWait {
    type Output = Result<(), WatermarkError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.shared.watermark() >= this.tau {
            return Poll::Ready(Ok(()));
        }
        let mut inbox = this.shared.inbox.lock();
        // Check again under the lock: the driver publishes the watermark before it locks the inbox
        // to wake waiters.
        if this.shared.watermark() >= this.tau {
            return Poll::Ready(Ok(()));
        }
        if let Some(reason) = &inbox.stopped {
            return Poll::Ready(Err(WatermarkError::Stopped { reason: reason.clone() }));
        }
        if let Some(waiter) = this.waiter {
            inbox.waiters.replace(waiter, context.waker());
            return Poll::Pending;
        }
        match inbox.waiters.add(this.tau, context.waker().clone()) {
            None => return Poll::Ready(Err(WatermarkError::Overloaded)),
            Some(waiter) => this.waiter = Some(waiter),
        }
        drop(inbox);
        this.shared.handle_urgently();
        Poll::Pending
    }
}

impl Drop for PendingWait {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter {
            self.shared.inbox.lock().waiters.remove(waiter);
        }
    }
}
