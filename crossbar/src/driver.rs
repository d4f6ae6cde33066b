//! The crossbar's main loop. It reads the queued journal entries, requests closed timestamps,
//! merges the transactions, applies them, and wakes the readers that wait for the watermark.
//!
//! When idle, the loop sleeps until it is woken. It sets a timeout only if it must retry a failed
//! step.
//!
//! Waking the loop's thread costs more than delivering a small commit. So the sleeping thread may lend
//! its [`Driver`] to the threads that run commits [inline](runtime::inline). They wake it for whatever
//! could block or take long, and for every error.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use protocol::adjudication::{CloseTimestampError, ClosedTimestamp, TimestampCloser};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::BoxFuture;
use protocol::{JournalId, Timestamp};
use runtime::fault_injection::{Mark, Site, fires, reached};

use crate::inbox::{Input, Shared};
use crate::merge::{Merge, MergeError};
use crate::metrics::Metrics;

/// The delay before a retry starts at `MIN_BACKOFF` and doubles up to `MAX_BACKOFF`. The maximum is
/// short, because it adds to the time that readers wait in a failover.
const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// When no reader has waited on this node for [`NO_READERS_AFTER`], the crossbar pauses this long
/// between iterations, to batch work. Batching helps because each iteration writes to storage and
/// may send a request to every leader. The pause ends as soon as a reader arrives.
const BATCHING_DELAY: Duration = Duration::from_millis(10);
const NO_READERS_AFTER: Duration = Duration::from_millis(500);

/// Wakes the crossbar's main loop when an adjudicator answers a request to close a timestamp.
struct DriverWaker(Arc<Shared>);

impl Wake for DriverWaker {
    fn wake(self: Arc<Self>) {
        runtime::inline::defer(&self.0);
    }
}

type CloseResult = Result<ClosedTimestamp, CloseTimestampError>;

/// Decides which work the crossbar may do on the thread that delivers a journal entry.
pub trait InlinePolicy: Send + Sync {
    fn is_enabled(&self) -> bool;

    /// Calls `turn` on the caller's thread, with whatever context the requests for closed timestamps need.
    fn enter(&self, turn: &mut dyn FnMut()) {
        turn();
    }

    /// Whether all subscribers would apply `delivery` quickly and without waiting.
    fn applies_at_once(&self, delivery: &Delivery) -> bool;
}

/// The result of one iteration of the crossbar's main loop.
enum Turn {
    Progress,
    Idle,
    End(Result<(), String>),
}

/// Runs the crossbar: [`Driver::run`] on its own thread, [`Driver::drive`] in a task, or
/// [`Driver::step`] under a test's control.
pub struct Driver {
    shared: Arc<Shared>,
    merge: Merge,
    adjudicators: Arc<dyn TimestampCloser>,
    subscribers: Vec<Arc<dyn DeliverySink>>,
    close_requests: BTreeMap<JournalId, BoxFuture<CloseResult>>,
    /// A batch of merged transactions that some subscriber, such as storage, has not applied yet.
    /// The number counts the subscribers that have applied the batch.
    undelivered: Option<(Delivery, usize)>,
    backoff: Option<Duration>,
    /// The journals whose request to close a timestamp has failed. They are asked again only after
    /// a backoff, because a failure wakes this loop, which would otherwise retry without a pause.
    backing_off: BTreeSet<JournalId>,
    /// The highest timestamp that an adjudicator is willing to close, set when it has rejected a
    /// request as too far ahead. Timestamps above it are requested again only after the backoff.
    cap: Option<Timestamp>,
    /// Whether the last pause for batching work ran to its end, without being interrupted by a
    /// reader.
    has_delayed: bool,
    inline_policy: Option<Arc<dyn InlinePolicy>>,
    /// When a reader was last noticed.
    read_at: Option<Instant>,
    /// The fatal error of an inline iteration.
    failure: Option<String>,
    waker: Waker,
    metrics: Metrics,
}

impl Driver {
    pub(crate) fn new(
        shared: Arc<Shared>,
        merge: Merge,
        adjudicators: Arc<dyn TimestampCloser>,
        subscribers: Vec<Arc<dyn DeliverySink>>,
    ) -> Driver {
        let waker = Waker::from(Arc::new(DriverWaker(shared.clone())));
        Driver {
            shared,
            merge,
            adjudicators,
            subscribers,
            close_requests: BTreeMap::new(),
            undelivered: None,
            backoff: None,
            backing_off: BTreeSet::new(),
            cap: None,
            has_delayed: false,
            inline_policy: None,
            read_at: None,
            failure: None,
            waker,
            metrics: Metrics::new(),
        }
    }

    /// Lets inline commits deliver their own entries while [`Driver::run`] sleeps.
    pub fn with_inline_policy(self, policy: impl InlinePolicy + 'static) -> Driver {
        Driver { inline_policy: Some(Arc::new(policy)), ..self }
    }

    /// Runs until [`crate::Crossbar::stop`], or until a fatal error, which it returns.
    pub fn run(mut self) -> Result<(), String> {
        *self.shared.thread.lock() = Some(std::thread::current());
        let mut retry_at: Option<Instant> = None;
        self.read_at = Some(Instant::now());
        let result = loop {
            if retry_at.is_some_and(|at| Instant::now() >= at) {
                self.backing_off.clear();
                retry_at = None;
            }
            match self.turn() {
                Turn::Progress => {
                    if !self.has_recent_readers() {
                        self.delay_for_batching();
                    }
                }
                Turn::Idle if self.backing_off.is_empty() => self = self.sleep(),
                Turn::Idle => {
                    let now = Instant::now();
                    let at = *retry_at.get_or_insert(now + self.backoff.unwrap_or(MIN_BACKOFF));
                    if !self.shared.signalled.load(Ordering::SeqCst) {
                        std::thread::park_timeout(at.saturating_duration_since(now));
                    }
                }
                Turn::End(result) => break result,
            }
        };
        self.end(result)
    }

    /// Whether commits should be delivered without a batching delay.
    fn has_recent_readers(&mut self) -> bool {
        if self.read_at.is_none_or(|at| at.elapsed() >= NO_READERS_AFTER) {
            self.read_at = self.has_readers().then(Instant::now);
        }
        self.read_at.is_some()
    }

    /// Whether a reader waits for the watermark, a journal waits for room in the crossbar's buffer, or a
    /// reader has arrived since the last call.
    fn has_readers(&self) -> bool {
        let inbox = self.shared.inbox.lock();
        let waits = inbox.waiters.highest().is_some() || inbox.backlog.has_waiters();
        self.shared.is_urgent.swap(false, Ordering::SeqCst) || waits
    }

    fn delay_for_batching(&mut self) {
        let until = Instant::now() + BATCHING_DELAY;
        while let Some(left) = until.checked_duration_since(Instant::now())
            && !self.shared.is_urgent.load(Ordering::SeqCst)
        {
            std::thread::park_timeout(left);
        }
        self.has_delayed = !self.shared.is_urgent.load(Ordering::SeqCst);
    }

    /// Runs like [`Driver::run`], but as an async task. The subscribers are called from that task.
    /// `sleep` provides the timer.
    pub async fn drive<S: Future<Output = ()>>(
        mut self,
        sleep: impl Fn(Duration) -> S,
    ) -> Result<(), String> {
        let mut retry_timer = None;
        let result = loop {
            match self.turn() {
                Turn::Progress => {}
                Turn::Idle => {
                    if !self.backing_off.is_empty() && retry_timer.is_none() {
                        retry_timer = Some(Box::pin(sleep(self.backoff.unwrap_or(MIN_BACKOFF))));
                    }
                    let backoff = self.backoff.or(self.cap.map(|_| MIN_BACKOFF));
                    let mut backoff = std::pin::pin!(backoff.map(&sleep));
                    let shared = &self.shared;
                    poll_fn(|context| {
                        *shared.task.lock() = Some(context.waker().clone());
                        if shared.signalled.load(Ordering::SeqCst) {
                            return Poll::Ready(());
                        }
                        if let Some(running) = &mut retry_timer
                            && running.as_mut().poll(context).is_ready()
                        {
                            retry_timer = None;
                            self.backing_off.clear();
                            return Poll::Ready(());
                        }
                        match backoff.as_mut().as_pin_mut() {
                            Some(backoff) => backoff.poll(context),
                            None => Poll::Pending,
                        }
                    })
                    .await;
                    if !self.shared.signalled.load(Ordering::SeqCst) {
                        self.cap = None;
                    }
                }
                Turn::End(result) => break result,
            }
        };
        self.end(result)
    }

    fn turn(&mut self) -> Turn {
        if let Some(reason) = self.failure.take() {
            return Turn::End(Err(reason));
        }
        if self.shared.stop.load(Ordering::Acquire) {
            return Turn::End(Ok(()));
        }
        self.shared.signalled.store(false, Ordering::SeqCst);
        match fail_on_panic(|| self.advance()) {
            Ok(true) => Turn::Progress,
            Ok(false) => Turn::Idle,
            Err(reason) => Turn::End(Err(reason)),
        }
    }

    /// Runs one iteration on the caller's thread. Returns `false` if the crossbar's thread must go on.
    pub(crate) fn turn_inline(&mut self) -> bool {
        let Some(policy) = self.inline_policy.clone() else { return false };
        if self.failure.is_some()
            || self.undelivered.is_some()
            || self.is_retrying()
            || !self.has_recent_readers()
        {
            return false;
        }
        let mut result = Ok(false);
        policy.enter(&mut || result = fail_on_panic(|| self.advance_inline(&*policy)));
        result.unwrap_or_else(|reason| {
            self.failure = Some(reason);
            false
        })
    }

    /// Returns whether nothing is left to do until the next input, or the answer to a request.
    fn advance_inline(&mut self, policy: &dyn InlinePolicy) -> Result<bool, String> {
        let wanted = self.take_inbox().map_err(|error| error.to_string())?;
        self.poll_close_requests().map_err(|error| error.to_string())?;
        self.release(wanted).map_err(|error| error.to_string())?;
        if self.undelivered.as_ref().is_some_and(|(one, _)| !policy.applies_at_once(one)) {
            return Ok(false);
        }
        self.apply_delivery()?;
        let is_requested = |journal| self.close_requests.contains_key(&journal);
        Ok(!self.is_retrying() && self.merge.behind(wanted).all(is_requested))
    }

    fn is_retrying(&self) -> bool {
        self.backoff.is_some() || self.cap.is_some() || !self.backing_off.is_empty()
    }

    /// Marks the crossbar as stopped, which fails all current and future waits for the watermark.
    fn end(self, result: Result<(), String>) -> Result<(), String> {
        let reason = result.clone().err().unwrap_or_else(|| "the node is stopping".to_owned());
        let mut inbox = self.shared.inbox.lock();
        inbox.stopped = Some(reason);
        let wakers = inbox.waiters.take_all();
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    fn sleep(mut self) -> Driver {
        if self.shared.signalled.load(Ordering::SeqCst) {
            return self;
        }
        match self.backoff.or(self.cap.map(|_| MIN_BACKOFF)) {
            None if self.inline_policy.as_ref().is_some_and(|policy| policy.is_enabled()) => {
                let shared = Arc::clone(&self.shared);
                *shared.lent_driver.lock() = Some(self);
                std::thread::park();
                self = shared.lent_driver.lock().take().expect("only this thread takes the driver");
            }
            None => std::thread::park(),
            Some(backoff) => {
                std::thread::park_timeout(backoff);
                if !self.shared.signalled.load(Ordering::SeqCst) {
                    self.cap = None;
                }
            }
        }
        self
    }

    /// Runs one iteration, ignoring any backoff. Returns whether it made progress.
    pub fn step(&mut self) -> Result<bool, String> {
        self.backing_off.clear();
        self.advance()
    }

    fn advance(&mut self) -> Result<bool, String> {
        let wanted = self.take_inbox().map_err(|error| error.to_string())?;
        let mut progress = self.poll_close_requests().map_err(|error| error.to_string())?;
        // After pausing to batch work, first try to advance the watermark without requesting closed
        // timestamps. If every journal has received new entries during the pause, those entries
        // advance the watermark by themselves.
        if std::mem::take(&mut self.has_delayed) && self.undelivered.is_none() {
            self.undelivered = self.merge.release().map(|delivery| (delivery, 0));
        }
        if self.undelivered.is_none() {
            progress |= self.release(wanted).map_err(|error| error.to_string())?;
        }
        progress |= self.apply_delivery()?;
        Ok(progress)
    }

    /// Makes the next delivery, if possible up to `wanted`. Returns whether a journal has closed that.
    fn release(&mut self, wanted: Timestamp) -> Result<bool, MergeError> {
        let has_closed = self.request_closed_timestamps(wanted)?;
        self.undelivered = self.merge.release().map(|delivery| (delivery, 0));
        Ok(has_closed)
    }

    /// Passes all queued journal entries and closed timestamps to the merge. Returns the timestamp
    /// that the watermark should reach: that of the newest buffered commit, or the highest one that
    /// a reader waits for, whichever is later.
    fn take_inbox(&mut self) -> Result<Timestamp, MergeError> {
        let mut inbox = self.shared.inbox.lock();
        let inputs = std::mem::take(&mut inbox.inputs);
        let waited_for = inbox.waiters.highest();
        self.metrics.waiters.set(inbox.waiters.len() as f64);
        drop(inbox);
        for input in inputs {
            match input {
                Input::Entries(journal, entries) => {
                    for (position, entry) in entries {
                        self.merge.deliver(journal, position, entry)?;
                    }
                }
                // The only possible error, a closed timestamp for an unknown journal, is ignored.
                Input::Pushed(closed) => drop(self.merge.close_pushed(closed)),
                Input::Announced(closed) => self.merge.close(closed)?,
            }
        }
        let waited_for = waited_for.unwrap_or_default().min(self.cap.unwrap_or(Timestamp::MAX));
        Ok(self.merge.newest().max(waited_for))
    }

    fn poll_close_requests(&mut self) -> Result<bool, MergeError> {
        let mut context = Context::from_waker(&self.waker);
        let mut answered = Vec::new();
        for (journal, request) in &mut self.close_requests {
            if let Poll::Ready(answer) = request.as_mut().poll(&mut context) {
                answered.push((*journal, answer));
            }
        }
        for (journal, answer) in &answered {
            self.close_requests.remove(journal);
            self.on_close_result(*journal, answer.clone())?;
        }
        Ok(answered.iter().any(|(_, answer)| answer.is_ok()))
    }

    fn on_close_result(
        &mut self,
        journal: JournalId,
        answer: CloseResult,
    ) -> Result<(), MergeError> {
        match answer {
            Ok(closed) => return self.merge.close(closed),
            Err(CloseTimestampError::TooFarAhead { at_most }) => {
                self.cap = Some(self.cap.map_or(at_most, |cap| cap.min(at_most)));
                // Run the main loop again at once. The adjudicator refused to close the requested
                // timestamp, but some readers may be waiting for a lower one that it will close.
                self.shared.signal();
            }
            Err(error) => {
                reached(Mark::CloseTimestampRejected);
                tracing::debug!(%error, "could not obtain a closed timestamp");
                self.backing_off.insert(journal);
            }
        }
        self.metrics.close_failures.increment(1);
        self.back_off();
        Ok(())
    }

    fn back_off(&mut self) {
        self.backoff =
            Some(self.backoff.map_or(MIN_BACKOFF, |backoff| (backoff * 2).min(MAX_BACKOFF)));
    }

    /// Asks each journal that has not closed `wanted` to do so, with one request in flight per
    /// journal.
    fn request_closed_timestamps(&mut self, wanted: Timestamp) -> Result<bool, MergeError> {
        if wanted <= self.merge.watermark() {
            return Ok(false);
        }
        let is_free = |journal: &JournalId| {
            !self.close_requests.contains_key(journal) && !self.backing_off.contains(journal)
        };
        let behind: Vec<JournalId> = self.merge.behind(wanted).filter(is_free).collect();
        let mut progress = false;
        for journal in behind {
            self.metrics.close_requests.increment(1);
            let mut request = self.adjudicators.close_timestamp(journal, wanted);
            // Poll the request right away, because an adjudicator on this node usually answers
            // immediately.
            match request.as_mut().poll(&mut Context::from_waker(&self.waker)) {
                Poll::Pending => {
                    self.close_requests.insert(journal, request);
                }
                Poll::Ready(answer) => {
                    let useful = answer.as_ref().is_ok_and(|closed| closed.up_to >= wanted);
                    self.on_close_result(journal, answer)?;
                    if !useful && self.backoff.is_none() {
                        self.back_off();
                    }
                    progress |= useful;
                }
            }
        }
        Ok(progress)
    }

    /// Applies the pending delivery to all subscribers, publishes the watermark, and wakes its
    /// waiters.
    fn apply_delivery(&mut self) -> Result<bool, String> {
        let Some((delivery, taken)) = &mut self.undelivered else {
            // Journal entries that are replayed after a restart produce nothing to apply. They must
            // still be removed from the backlog, the count of buffered bytes that causes
            // back-pressure.
            self.free_backlog();
            return Ok(false);
        };
        if fires(Site::DeliveryLate) {
            self.back_off();
            return Ok(false);
        }
        for subscriber in self.subscribers.iter().skip(*taken) {
            match subscriber.apply(delivery) {
                Ok(()) => *taken += 1,
                Err(ApplyError::Fatal { reason }) => return Err(reason),
                Err(ApplyError::Retry { reason }) => {
                    if self.backoff.is_none() {
                        tracing::warn!(%reason, "could not apply a batch; retrying");
                    }
                    self.metrics.retries.increment(1);
                    self.back_off();
                    return Ok(false);
                }
            }
        }
        let (delivery, _) = self.undelivered.take().expect("a delivery is pending");
        assert!(delivery.watermark > self.shared.watermark(), "the watermark only rises");
        assert_eq!(
            delivery.watermark,
            self.merge.watermark(),
            "each delivery is applied before the next is released"
        );
        self.backoff = None;
        self.metrics.deliveries.increment(1);
        self.metrics.transactions.increment(delivery.transactions.len() as u64);
        self.metrics.watermark_seconds.set(delivery.watermark.0 as f64 / 1e9);
        self.free_backlog();
        self.shared.watermark.store(delivery.watermark.0, Ordering::Release);
        let wakers = self.shared.inbox.lock().waiters.take_up_to(delivery.watermark);
        wakers.into_iter().for_each(Waker::wake);
        Ok(true)
    }

    fn free_backlog(&mut self) {
        let mut freed = self.merge.take_freed_bytes().peekable();
        if freed.peek().is_none() {
            return;
        }
        let mut inbox = self.shared.inbox.lock();
        freed.for_each(|(journal, bytes)| inbox.backlog.remove(journal, bytes));
        self.metrics.backlog_bytes.set(inbox.backlog.total_bytes() as f64);
        let wakers = inbox.backlog.take_waiters();
        drop(inbox);
        wakers.into_iter().for_each(Waker::wake);
    }
}

fn fail_on_panic(work: impl FnOnce() -> Result<bool, String>) -> Result<bool, String> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(format!("panic: {}", panic_text(panic.as_ref()))))
}

/// The message of a panic.
fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown").to_owned()
}
