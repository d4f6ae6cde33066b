//! Keeps a process productive when more transactions arrive than it can finish.
//!
//! Without a limit, they all share the CPUs, all take longer than their clients wait, and none
//! finishes. But a long queue alone is no overload: 500 clients that each wait for their answer form
//! one too, and must get no error. So the process reacts in steps, each on its own evidence:
//!
//! | evidence | reaction |
//! | --- | --- |
//! | work waits for a CPU | transactions are counted |
//! | it waits long, and there are many | new transactions queue, for at most a second |
//! | clients give up | the limit is strict, and the newest transaction goes first |
//! | later clients give up too | their role's transactions and logins wait briefly, and are then refused |
//!
//! Only a transaction that has done nothing and holds no lock is queued. Once it is admitted, it never
//! waits here again, so the queue cannot be part of a deadlock.
//!
//! Example: a node finishes 100 transactions a second, 300 arrive, and clients wait for a second. Within
//! a second about 25 run at a time, and the queue grows. When the first clients time out, the newest
//! transactions go first, and 100 a second finish again. A second later, the other 200 are refused after
//! 250 ms each.
//!
//! Until work waits for a CPU, a transaction costs one reading of the clock and two atomic loads, and
//! the delay is sampled every [`SAMPLE_PERIOD`].
//!
//! | file | contents |
//! | --- | --- |
//! | `policy` | the queue, and who goes next |
//! | `limit` | how many transactions may run |
//! | `patience` | whose clients give up |
//! | `run_queue` | the delay of a worker thread |

mod limit;
mod patience;
mod policy;
mod run_queue;
#[cfg(test)]
mod simulation_tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use limits::shared::Mutex;
use tokio::sync::oneshot;
use types::Oid;

use self::limit::{INTERVAL, Place, Sample};
pub use self::patience::Abandoned;
pub use self::policy::OVERDUE;
use self::policy::{Permit, Policy, Ticket};

const SAMPLE_PERIOD: Duration = Duration::from_millis(10);

/// Receives a permit, or `None` for a refusal.
type Waker = oneshot::Sender<Option<Permit>>;

struct State {
    policy: Policy<Waker>,
    /// Whether a task calls [`Policy::advance`] for the queued transactions.
    has_timer: bool,
}

/// The [`Policy`] of a process, with its clock and its measurements.
pub struct Overload {
    state: Mutex<State>,
    /// Copies of [`Policy::is_watching`] and [`Policy::has_limit`].
    is_watching: AtomicBool,
    has_limit: AtomicBool,
    started_at: Instant,
    /// For each [`Place`], the number of the last period that has a sample.
    sampled: [AtomicU64; 2],
}

/// The answer to a new transaction.
pub enum Entry {
    /// It may run. It has no slot while transactions are not counted.
    Admitted(Option<Slot>),
    Queued(Queued),
}

impl Overload {
    pub fn new(cores: usize) -> Arc<Overload> {
        let started_at = Instant::now();
        Arc::new(Overload {
            state: Mutex::new(State { policy: Policy::new(cores, started_at), has_timer: false }),
            is_watching: AtomicBool::new(false),
            has_limit: AtomicBool::new(false),
            started_at,
            sampled: Default::default(),
        })
    }

    /// Changes the state, and wakes the transactions whose fate that decides.
    fn update<T>(&self, change: impl FnOnce(&mut State, Instant) -> T) -> T {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.policy.advance(now);
        let result = change(&mut state, now);
        while let Some((waker, permit)) = state.policy.next_decision(now) {
            wake(waker, permit);
        }
        self.is_watching.store(state.policy.is_watching(), Ordering::Relaxed);
        self.has_limit.store(state.policy.has_limit(), Ordering::Relaxed);
        result
    }

    pub fn is_watching(&self) -> bool {
        self.is_watching.load(Ordering::Relaxed)
    }

    /// Whether something was refused just now.
    pub fn is_shedding(&self) -> bool {
        self.state.lock().policy.is_shedding(Instant::now())
    }

    pub fn refuses(&self, role: Oid) -> bool {
        self.is_watching() && self.update(|state, now| state.policy.refuses(role, now))
    }

    /// Returns `true` about once per [`SAMPLE_PERIOD`].
    fn takes_sample(&self, place: Place, now: Instant) -> bool {
        let period = (now - self.started_at).as_millis() as u64 / SAMPLE_PERIOD.as_millis() as u64;
        let sampled = &self.sampled[place as usize];
        sampled.load(Ordering::Relaxed) < period && sampled.swap(period, Ordering::Relaxed) < period
    }

    /// Whether a transaction that begins `now` can skip [`Overload::enter`] and
    /// [`Overload::take_turn`].
    pub fn may_skip(&self, now: Instant) -> bool {
        !self.is_watching() && !self.takes_sample(Place::ConnectionThread, now)
    }

    /// Admits or queues a transaction. One that `holds_locks` is always admitted.
    pub fn enter(self: &Arc<Self>, role: Oid, is_superuser: bool, holds_locks: bool) -> Entry {
        if !self.is_watching() {
            return Entry::Admitted(None);
        }
        self.update(|state, now| {
            let permit = match holds_locks {
                true => Some(state.policy.force(role, now)),
                false => state.policy.try_enter(role, is_superuser, now),
            };
            if permit.is_some() {
                return Entry::Admitted(Some(Slot { overload: Arc::clone(self), permit }));
            }
            if !std::mem::replace(&mut state.has_timer, true) {
                tokio::spawn(Arc::clone(self).keep_time());
            }
            let (waker, decision) = oneshot::channel();
            let ticket = state.policy.enqueue(role, waker, now);
            Entry::Queued(Queued { overload: Arc::clone(self), ticket, decision })
        })
    }

    async fn keep_time(self: Arc<Self>) {
        let is_needed = |state: &mut State, _| {
            state.has_timer = state.policy.queued() > 0;
            state.has_timer
        };
        loop {
            tokio::time::sleep(INTERVAL / 2).await;
            if !self.update(is_needed) {
                return;
            }
        }
    }

    /// Lets the other connections of this thread run first, and returns how long that took. An admitted
    /// transaction thereby counts while it waits for the thread, even if it then runs without a pause.
    pub async fn take_turn(&self) -> Duration {
        let (began, mut has_yielded) = (Instant::now(), false);
        // `yield_now` would resume after at most one batch of tasks.
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        let sample = Sample { waited: began.elapsed(), turns: 1, ran: Duration::ZERO };
        self.update(|state, _| state.policy.record(Place::ConnectionThread, sample));
        sample.waited
    }

    /// Wraps `work` for a worker thread. The wrapper also returns the time that the work has waited
    /// for a CPU, or zero if that was not measured.
    pub fn timed<T, F: FnOnce() -> T>(
        self: &Arc<Self>,
        work: F,
    ) -> impl FnOnce() -> (T, Duration) + use<T, F> {
        let now = Instant::now();
        let is_measured =
            self.has_limit.load(Ordering::Relaxed) || self.takes_sample(Place::WorkerThread, now);
        let overload = is_measured.then(|| Arc::clone(self));
        move || {
            let Some(overload) = overload else { return (work(), Duration::ZERO) };
            let (result, sample) = run_queue::measure(now, work);
            overload.update(|state, _| state.policy.record(Place::WorkerThread, sample));
            (result, sample.waited)
        }
    }

    pub fn note_abandoned(&self, abandoned: Abandoned) {
        if self.is_watching() {
            self.update(|state, now| state.policy.note_abandoned(abandoned, now));
        }
    }
}

fn wake(waker: Waker, permit: Option<Permit>) {
    waker.send(permit).expect("a transaction leaves the queue before it drops its receiver");
}

/// Counts a transaction as running until it is dropped.
pub struct Slot {
    overload: Arc<Overload>,
    permit: Option<Permit>,
}

impl Slot {
    /// Ends a transaction whose client has waited for it. See [`Policy::note_finished`].
    pub fn finish(mut self, role: Oid, undelayed: Duration) {
        let Some(permit) = self.permit.take() else { return };
        self.overload.update(|state, _| {
            state.policy.note_finished(role, undelayed);
            state.policy.leave(permit);
        });
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            self.overload.update(|state, _| state.policy.leave(permit));
        }
    }
}

/// A place in the queue, which is given up when this is dropped.
pub struct Queued {
    overload: Arc<Overload>,
    ticket: Ticket,
    decision: oneshot::Receiver<Option<Permit>>,
}

impl Queued {
    /// Waits for the decision, which is `None` for a refusal. Dropping the future keeps the place in
    /// the queue.
    pub async fn decided(&mut self) -> Option<Slot> {
        let permit = (&mut self.decision).await.expect("the policy outlives its queue")?;
        Some(Slot { overload: Arc::clone(&self.overload), permit: Some(permit) })
    }

    /// Has the transaction admitted now, unless clients are giving up.
    pub fn declare_overdue(&self) {
        self.overload.update(|state, now| {
            if let Some((waker, permit)) = state.policy.admit_overdue(self.ticket, now) {
                wake(waker, Some(permit));
            }
        });
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let Queued { overload, ticket, decision } = self;
        overload.update(|state, _| {
            // The transaction may have been admitted just as it gave up.
            if state.policy.withdraw(*ticket).is_none()
                && let Ok(Some(permit)) = decision.try_recv()
            {
                state.policy.leave(permit);
            }
        });
    }
}
