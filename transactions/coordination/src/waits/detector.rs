//! Searches for deadlocks on behalf of all waiters of one process.
//!
//! One task runs while some wait has lasted its `deadlock_timeout`. It searches when another such wait
//! joins, and otherwise once a second. After each search it pauses in proportion to the number of waits
//! that it has seen, so a long queue does not raise the work per second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use locks::deadlock::{self, Action, Resolution};
use locks::{Acquire, Client, Owner};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Mutation;

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_WAIT: Duration = Duration::from_millis(5);

/// What the search needs from the process in which it runs.
pub trait Host: Send + Sync {
    /// The sessions that keep `process_id` from getting an advisory lock. May block.
    fn advisory_blockers(&self, process_id: i32) -> Vec<i32>;

    /// Runs `work` where it may block.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
}

pub struct Detector {
    client: Arc<Client>,
    host: Arc<dyn Host>,
    runtime: tokio::runtime::Handle,
    state: Mutex<State>,
    /// Asks for a search before the interval is over.
    requested: Notify,
}

#[derive(Default)]
struct State {
    waiters: BTreeMap<Owner, Waiter>,
    is_running: bool,
}

struct Waiter {
    since: i64,
    /// `since` on the monotonic clock, so that a clock step cannot postpone the waiter's check.
    began: Instant,
    action: oneshot::Sender<Action>,
}

impl Waiter {
    fn must_apply(&self, resolution: &Resolution) -> bool {
        let waited = i64::try_from(self.began.elapsed().as_micros()).unwrap_or(i64::MAX);
        self.since == resolution.since && self.since.saturating_add(waited) >= resolution.due_at
    }
}

/// Removes a waiter when its wait ends.
struct Registration<'a>(&'a Detector, Owner);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiters.remove(&self.1);
    }
}

impl Detector {
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(client: Arc<Client>, host: Arc<dyn Host>) -> Arc<Detector> {
        let (runtime, requested) = (tokio::runtime::Handle::current(), Notify::new());
        Arc::new(Detector { client, host, runtime, state: Mutex::default(), requested })
    }

    /// Resolves if `request`, which has been waiting since `began`, must act to end a deadlock.
    pub(super) fn action(
        self: &Arc<Self>,
        request: &Acquire,
        began: Instant,
        deadlock_timeout: Duration,
    ) -> impl Future<Output = Action> + use<'_> {
        let Acquire { owner, since, mode, .. } = *request;
        async move {
            // A waiter for a table may have to act before its own timeout: it moves ahead in its queue
            // at the timeout of another session, and fails at once as the second to upgrade.
            let is_early = mode.is_for_table() && deadlock_timeout > SEARCH_INTERVAL;
            sleep_until(began + if is_early { SEARCH_INTERVAL } else { deadlock_timeout }).await;
            let (action, mut receiver) = oneshot::channel();
            let _registration = self.register(owner, Waiter { since, began, action });
            let own_check = async {
                if is_early {
                    sleep_until(began + deadlock_timeout).await;
                    self.requested.notify_one();
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                Ok(action) = &mut receiver => action,
                never = own_check => never,
            }
        }
    }

    fn register(self: &Arc<Self>, owner: Owner, waiter: Waiter) -> Registration<'_> {
        let mut state = self.state.lock();
        state.waiters.insert(owner, waiter);
        self.requested.notify_one();
        if !std::mem::replace(&mut state.is_running, true) && !Mutation::NoSearch.is_active() {
            runtime::spawn_on(&self.runtime, Arc::clone(self).run());
        }
        Registration(self, owner)
    }

    async fn run(self: Arc<Self>) {
        let mut pause = Duration::ZERO;
        loop {
            // Both a request and the end of the interval start a search.
            let _ = timeout(SEARCH_INTERVAL - pause, self.requested.notified()).await;
            {
                let mut state = self.state.lock();
                if state.waiters.is_empty() {
                    state.is_running = false;
                    return;
                }
            }
            let (waits, mut resolutions) = self.search().await;
            // Nodes list their waits at different times, so a cycle may never have existed at one
            // instant. It has if a second listing shows the same waits.
            if resolutions.values().any(|one| one.action != Action::Overtake) {
                let (_, again) = self.search().await;
                resolutions.retain(|owner, one| again.get(owner) == Some(&*one));
            }
            self.apply(resolutions);
            pause = PAUSE_PER_WAIT.saturating_mul(waits).clamp(SHORTEST_PAUSE, SEARCH_INTERVAL);
            sleep(pause).await;
        }
    }

    /// Returns the number of waits in the cluster, and what this process's waiters must do now.
    async fn search(&self) -> (u32, BTreeMap<Owner, Resolution>) {
        metrics::counter!("quorate_deadlock_searches_total").increment(1);
        let queues = self.client.queues().await;
        let waits = queues.iter().map(|queue| queue.waiters.len()).sum::<usize>();
        let (host, (sender, found)) = (Arc::clone(&self.host), oneshot::channel());
        self.host.spawn_blocking(Box::new(move || {
            // The receiver is gone only if the runtime is shutting down.
            let _ = sender.send(deadlock::search(&queues, |other| host.advisory_blockers(other)));
        }));
        let found = found.await.unwrap_or_default();
        let waiters = &self.state.lock().waiters;
        let is_own =
            |one: &Resolution| waiters.get(&one.owner).is_some_and(|own| own.must_apply(one));
        let own = found.into_iter().filter(is_own).map(|one| (one.owner, one));
        (u32::try_from(waits).unwrap_or(u32::MAX), own.collect())
    }

    fn apply(&self, resolutions: BTreeMap<Owner, Resolution>) {
        let waiters = &mut self.state.lock().waiters;
        for (owner, resolution) in resolutions {
            if waiters.get(&owner).is_some_and(|waiter| waiter.must_apply(&resolution))
                && let Some(waiter) = waiters.remove(&owner)
            {
                // The send fails only if the wait has just ended.
                let _ = waiter.action.send(resolution.action);
            }
        }
    }
}
