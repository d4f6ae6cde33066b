//! Tests of the crossbar with its thread running. It must request closed timestamps only from
//! journals that lag, wake waiting readers, and survive failures.

use std::assert_matches;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{JoinHandle, Thread, ThreadId};
use std::time::{Duration, Instant};

use crossbar::{Crossbar, InlinePolicy};
use parking_lot::Mutex;
use protocol::adjudication::{CloseTimestampError, ClosedTimestamp, TimestampCloser};
use protocol::delivery::{ApplyError, Delivery, DeliverySink, WatermarkError, WatermarkWait};
use protocol::journal::{BoxFuture, JournalEntry, JournalSink, Position};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, Timestamp, TransactionId};
use uuid::Uuid;

const BACKLOG_BYTES: usize = 1 << 20;

/// Fake adjudicators that close every requested timestamp, and count the requests per journal.
#[derive(Default)]
struct Adjudicators {
    asked: Mutex<BTreeMap<JournalId, usize>>,
    delivered: Mutex<BTreeMap<JournalId, Position>>,
    failures: AtomicUsize,
    /// The highest timestamp that may be closed; zero for no limit.
    at_most: AtomicU64,
}

impl TimestampCloser for Adjudicators {
    fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        *self.asked.lock().entry(journal).or_default() += 1;
        let fails = self
            .failures
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
            .is_ok();
        let after = self.delivered.lock().get(&journal).copied().unwrap_or_default();
        let closed = ClosedTimestamp { journal, up_to: at_least, after };
        let at_most = Timestamp(self.at_most.load(Ordering::SeqCst));
        Box::pin(async move {
            if fails {
                Err(refused())
            } else if at_most > Timestamp::ZERO && at_least > at_most {
                Err(CloseTimestampError::TooFarAhead { at_most })
            } else {
                Ok(closed)
            }
        })
    }
}

fn refused() -> CloseTimestampError {
    CloseTimestampError::Unavailable { reason: "no leader".to_owned() }
}

#[derive(Default)]
struct Sink {
    taus: Mutex<Vec<u64>>,
    watermark: AtomicU64,
    failures: Mutex<Vec<ApplyError>>,
    /// The thread that applied the last delivery.
    thread: Mutex<Option<ThreadId>>,
}

impl DeliverySink for Sink {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        if let Some(error) = self.failures.lock().pop() {
            return Err(error);
        }
        *self.thread.lock() = Some(std::thread::current().id());
        self.taus.lock().extend(delivery.transactions.iter().map(|one| one.tau_commit.0));
        self.watermark.store(delivery.watermark.0, Ordering::SeqCst);
        Ok(())
    }
}

/// Lets the deliveries with an even watermark be applied inline.
struct EvenInline;

impl InlinePolicy for EvenInline {
    fn is_enabled(&self) -> bool {
        true
    }

    fn applies_at_once(&self, delivery: &Delivery) -> bool {
        delivery.watermark.0.is_multiple_of(2)
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        std::thread::park();
    }
}

struct World {
    crossbar: Arc<Crossbar>,
    adjudicators: Arc<Adjudicators>,
    sink: Arc<Sink>,
    thread: JoinHandle<Result<(), String>>,
}

fn world(journals: u32) -> World {
    let (adjudicators, sink) = (Arc::new(Adjudicators::default()), Arc::new(Sink::default()));
    let positions = (0..journals).map(|journal| (JournalId(journal), Position(0))).collect();
    let (crossbar, driver) = Crossbar::new(
        &positions,
        Timestamp(100),
        adjudicators.clone(),
        vec![sink.clone() as Arc<dyn DeliverySink>],
        BACKLOG_BYTES,
    );
    let thread = std::thread::spawn(move || driver.with_inline_policy(EvenInline).run());
    World { crossbar, adjudicators, sink, thread }
}

impl World {
    fn commit(&self, journal: u32, position: u64, tau: u64) {
        let transaction = DecidedTransaction {
            id: TransactionId(Uuid::from_u128(u128::from(tau))),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: Default::default(),
            row_deltas: Vec::new(),
        };
        let entry = Arc::new(JournalEntry::Transactions(vec![transaction]));
        self.adjudicators.delivered.lock().insert(JournalId(journal), Position(position));
        self.crossbar.deliver(JournalId(journal), vec![(Position(position), entry)]);
    }

    /// Commits to journal 0 in an inline scope. Returns the result of the wait for that commit.
    fn commit_inline(&self, tau: u64) -> Result<(), WatermarkError> {
        let last = self.adjudicators.delivered.lock().get(&JournalId(0)).copied();
        runtime::inline::run(|| self.commit(0, last.unwrap_or_default().0 + 1, tau));
        self.wait_for(tau)
    }

    fn was_applied_inline(&self) -> bool {
        *self.sink.thread.lock() == Some(std::thread::current().id())
    }

    /// Commits until the driver is found asleep. Returns an even timestamp above the watermark.
    fn commit_until_inline(&self) -> u64 {
        let begun = Instant::now();
        let next = || (self.crossbar.watermark().0 + 1).next_multiple_of(2);
        loop {
            self.commit_inline(next()).expect("reached");
            if self.was_applied_inline() {
                return next();
            }
            assert!(begun.elapsed() < Duration::from_secs(30), "no commit is applied inline");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn wait_for(&self, tau: u64) -> Result<(), WatermarkError> {
        block_on(self.crossbar.wait_for(Timestamp(tau)))
    }

    fn stop(self) -> Result<(), String> {
        self.crossbar.stop();
        self.thread.join().expect("the driver does not panic")
    }
}

#[test]
fn crossbar_asks_each_idle_journal_once_to_close_a_commit_timestamp() {
    let world = world(4);
    world.commit(2, 1, 150);
    world.wait_for(150).expect("reached");
    assert_eq!(*world.sink.taus.lock(), vec![150]);
    assert!(world.crossbar.watermark() >= Timestamp(150));
    let expected = BTreeMap::from([0, 1, 3].map(|journal| (JournalId(journal), 1)));
    assert_eq!(*world.adjudicators.asked.lock(), expected);
    // The watermark is already past 140, so no adjudicator is asked to close a timestamp.
    world.wait_for(140).expect("reached");
    assert_eq!(*world.adjudicators.asked.lock(), expected);
    assert_eq!(world.crossbar.backlog_bytes(), 0);
    world.stop().expect("the driver stops without an error");
}

#[test]
fn inline_commit_is_applied_on_its_own_thread_unless_that_could_wait() {
    let world = world(2);
    let odd = world.commit_until_inline() + 1;
    world.commit_inline(odd).expect("reached");
    assert!(!world.was_applied_inline());
    for failures in [(1, 0), (0, 1)] {
        let tau = world.commit_until_inline();
        world.adjudicators.failures.store(failures.0, Ordering::SeqCst);
        *world.sink.failures.lock() =
            vec![ApplyError::Retry { reason: "full".to_owned() }; failures.1];
        world.commit_inline(tau).expect("reached");
        assert!(!world.was_applied_inline());
    }
    let taus = world.sink.taus.lock().clone();
    assert!(taus.is_sorted_by(|one, next| one < next));
    assert_eq!(taus.len() as u64, world.adjudicators.delivered.lock()[&JournalId(0)].0);
    world.stop().expect("the driver stops without an error");
}

#[test]
fn fatal_error_of_an_inline_commit_ends_the_driver() {
    let (world, reason) = (world(2), "broken".to_owned());
    let tau = world.commit_until_inline();
    *world.sink.failures.lock() = vec![ApplyError::Fatal { reason: reason.clone() }];
    assert_eq!(world.commit_inline(tau), Err(WatermarkError::Stopped { reason: reason.clone() }));
    assert_eq!(world.stop(), Err(reason));
}

#[test]
fn watermark_advances_to_the_last_commit_when_no_reader_is_waiting() {
    let world = world(2);
    // Commit for 600 ms without any reader, which is long enough for the crossbar to start delaying
    // its deliveries in order to batch them.
    let (begun, mut last) = (Instant::now(), 0_u64);
    while begun.elapsed() < Duration::from_millis(600) {
        last += 1;
        world.commit(last as u32 % 2, last.div_ceil(2), 100 + last);
        std::thread::sleep(Duration::from_millis(1));
    }
    while world.crossbar.watermark() < Timestamp(100 + last) {
        assert!(begun.elapsed() < Duration::from_secs(30), "{}", world.crossbar.watermark());
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(*world.sink.taus.lock(), (101..=100 + last).collect::<Vec<_>>());
    world.stop().expect("the driver stops without an error");
}

#[test]
fn crossbar_retries_after_adjudicator_and_storage_errors() {
    let world = world(2);
    world.adjudicators.failures.store(3, Ordering::SeqCst);
    *world.sink.failures.lock() = vec![
        ApplyError::Retry { reason: "full".to_owned() },
        ApplyError::Retry { reason: "full".to_owned() },
    ];
    world.commit(0, 1, 150);
    world.wait_for(150).expect("reached");
    assert_eq!(*world.sink.taus.lock(), vec![150]);
    world.stop().expect("the driver stops without an error");
}

#[test]
fn watermark_wait_for_far_future_does_not_block_other_waits() {
    let world = world(2);
    world.adjudicators.at_most.store(200, Ordering::SeqCst);
    let mut far = world.crossbar.wait_for(Timestamp(10_000));
    assert!(far.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    world.wait_for(190).expect("reached");
    world.commit(0, 1, 1_000);
    world.adjudicators.at_most.store(1_005, Ordering::SeqCst);
    world.wait_for(1_000).expect("reached");
    world.adjudicators.at_most.store(20_000, Ordering::SeqCst);
    block_on(far).expect("the limit has risen");
    world.stop().expect("the driver stops without an error");
}

#[test]
fn fatal_storage_error_fails_all_watermark_waits() {
    let world = world(2);
    *world.sink.failures.lock() = vec![ApplyError::Fatal { reason: "broken".to_owned() }];
    assert_eq!(world.wait_for(200), Err(WatermarkError::Stopped { reason: "broken".to_owned() }));
    assert_eq!(world.wait_for(300), Err(WatermarkError::Stopped { reason: "broken".to_owned() }));
    assert_eq!(world.stop(), Err("broken".to_owned()));
}

struct PanickingSink;

impl DeliverySink for PanickingSink {
    fn apply(&self, _: &Delivery) -> Result<(), ApplyError> {
        panic!("a broken invariant")
    }
}

#[test]
fn panic_in_a_subscriber_ends_the_driver_and_fails_watermark_waits() {
    let positions = [(JournalId(0), Position(0))].into();
    let adjudicators = Arc::new(Adjudicators::default());
    let (crossbar, driver) = Crossbar::new(
        &positions,
        Timestamp(100),
        adjudicators,
        vec![Arc::new(PanickingSink)],
        BACKLOG_BYTES,
    );
    let thread = std::thread::spawn(move || driver.run());
    let reason = "panic: a broken invariant".to_owned();
    let waited = block_on(crossbar.wait_for(Timestamp(200)));
    assert_eq!(waited, Err(WatermarkError::Stopped { reason: reason.clone() }));
    assert_eq!(thread.join().expect("the driver catches the panic"), Err(reason));
    assert_eq!(crossbar.watermark(), Timestamp(100));
}

#[test]
fn stopping_crossbar_fails_pending_watermark_waits() {
    let world = world(2);
    world.adjudicators.failures.store(usize::MAX / 2, Ordering::SeqCst);
    let mut dropped = world.crossbar.wait_for(Timestamp(900));
    let waker = Waker::noop();
    assert!(dropped.as_mut().poll(&mut Context::from_waker(waker)).is_pending());
    drop(dropped);
    let waiting = world.crossbar.clone();
    let mut wait = waiting.wait_for(Timestamp(500));
    assert!(wait.as_mut().poll(&mut Context::from_waker(waker)).is_pending());
    world.stop().expect("the driver stops without an error");
    assert_matches!(block_on(wait), Err(WatermarkError::Stopped { .. }));
}

/// Threads commit concurrently to all journals. Each commit must be applied exactly once and in
/// order, before its thread's wait for the watermark returns.
///
/// Checks: I2, L1
#[test]
fn concurrent_committers_all_see_their_own_commits() {
    const EACH: u64 = 400;
    let world = world(4);
    // All committers draw timestamps from one increasing counter. So each new commit is above every
    // timestamp that has already been closed, as with real adjudicators.
    let clock = AtomicU64::new(1_000);
    let journals: Vec<Mutex<u64>> = (0..4).map(|_| Mutex::new(0)).collect();
    let turn = Mutex::new(());
    std::thread::scope(|scope| {
        for committer in 0..8u32 {
            let (world, clock, journals, turn) = (&world, &clock, &journals, &turn);
            scope.spawn(move || {
                for _ in 0..EACH / 8 {
                    let journal = committer % 4;
                    let tau = {
                        // Holding the mutex `turn` makes the commits arrive in timestamp order. The
                        // crossbar never requests a closed timestamp above the newest commit, so no
                        // later commit falls below a closed timestamp.
                        let _turn = turn.lock();
                        let tau = clock.fetch_add(1, Ordering::SeqCst);
                        let mut position = journals[journal as usize].lock();
                        *position += 1;
                        world.commit(journal, *position, tau);
                        tau
                    };
                    world.wait_for(tau).expect("reached");
                    assert!(world.sink.watermark.load(Ordering::SeqCst) >= tau);
                }
            });
        }
    });
    let taus = world.sink.taus.lock().clone();
    assert_eq!(taus.len() as u64, EACH);
    assert!(taus.is_sorted());
    world.stop().expect("the driver stops without an error");
}

#[test]
fn back_pressure_blocks_only_the_full_journal_until_it_drains() {
    // Test with a commit below the initial watermark of 100 and with one above it. The commit at 50
    // counts as already applied and is not delivered to storage, but the crossbar must still remove
    // it from its journal's backlog.
    for tau in [50, 150] {
        let positions = [0, 1].map(|journal| (JournalId(journal), Position(0))).into();
        let adjudicators = Arc::new(Adjudicators::default());
        let (crossbar, mut driver) =
            Crossbar::new(&positions, Timestamp(100), adjudicators, Vec::new(), BACKLOG_BYTES);
        let value = Some(vec![0; BACKLOG_BYTES / 2].into());
        let entry = JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(Uuid::from_u128(1)),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: vec![DecidedWrite { key: vec![1].into(), value }].into(),
            row_deltas: Vec::new(),
        }]);
        crossbar.deliver(JournalId(0), vec![(Position(1), Arc::new(entry))]);
        let mut room = crossbar.back_pressure(JournalId(0)).expect("full");
        let mut context = Context::from_waker(Waker::noop());
        assert!(room.as_mut().poll(&mut context).is_pending());
        assert!(crossbar.back_pressure(JournalId(1)).is_none());
        while driver.step().expect("no failure") {}
        assert!(room.as_mut().poll(&mut context).is_ready(), "a commit at {tau}");
        assert_eq!(crossbar.backlog_bytes(), 0);
    }
}

/// Adjudicators that have closed far later timestamps, after entries that have not been delivered.
struct FarAhead;

impl TimestampCloser for FarAhead {
    fn close_timestamp(
        &self,
        journal: JournalId,
        _: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        let closed = ClosedTimestamp { journal, up_to: Timestamp(1_000), after: Position(1) };
        Box::pin(std::future::ready(Ok(closed)))
    }
}

#[test]
fn announced_entries_get_their_turns_in_timestamp_order() {
    let positions = [0, 1, 2].map(|journal| (JournalId(journal), Position(0))).into();
    let (crossbar, mut driver) =
        Crossbar::new(&positions, Timestamp(100), Arc::new(FarAhead), Vec::new(), BACKLOG_BYTES);
    let mut context = Context::from_waker(Waker::noop());
    let announce = |(journal, tau)| {
        (journal, tau, crossbar.announce(JournalId(journal), Position(0), Timestamp(tau)))
    };
    let mut waiting = Vec::from([(1, 120), (2, 130), (0, 140)].map(announce));
    while !waiting.is_empty() {
        let mut poll = |(.., turn): &mut (_, _, BoxFuture<()>)| turn.as_mut().poll(&mut context);
        assert!(waiting.iter_mut().all(|one| poll(one).is_pending()));
        while driver.step().expect("no failure") {}
        let mut first = waiting.remove(0);
        assert!(poll(&mut first).is_ready());
        let (journal, tau, _) = first;
        assert_eq!(crossbar.watermark(), Timestamp(tau - 1));
        let entry = JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(Uuid::from_u128(tau.into())),
            tau_start: Timestamp(100),
            tau_commit: Timestamp(tau),
            writes: Default::default(),
            row_deltas: Vec::new(),
        }]);
        crossbar.deliver(JournalId(journal), vec![(Position(1), Arc::new(entry))]);
    }
}
