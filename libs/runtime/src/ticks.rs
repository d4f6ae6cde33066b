//! Aligned timers for periodic work.
//!
//! The periods of all tasks on a runtime count from one origin, so tasks whose periods are multiples
//! of 100 ms share their wake-ups. A *tick* wakes its tasks in one [inline scope](crate::inline). The
//! messages that inline tasks then send to a peer leave in one write.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::inline;

/// One schedule for each runtime, because each simulated node has its own runtime and clock.
static SCHEDULES: Mutex<Vec<Schedule>> = Mutex::new(Vec::new());

struct Schedule {
    runtime: Id,
    origin: Instant,
    /// The waiting tasks. The entry of a cancelled wait stays until its tick.
    waiting: BTreeMap<Instant, Vec<oneshot::Sender<()>>>,
}

/// Removes a runtime's schedule when the runtime drops its tasks.
struct Registration(Id);

impl Drop for Registration {
    fn drop(&mut self) {
        let mut schedules = SCHEDULES.lock();
        let index = schedules.iter().position(|schedule| schedule.runtime == self.0);
        let removed = index.map(|index| schedules.swap_remove(index));
        // Dropping the senders wakes tasks, so release the lock first.
        drop(schedules);
        drop(removed);
    }
}

/// Waits for the next multiple of `period`. That is at most `period` away, but may be very soon.
pub async fn next(period: Duration) {
    if subscribe(period).await.is_err() {
        // The runtime is shutting down.
        std::future::pending().await
    }
}

fn subscribe(period: Duration) -> oneshot::Receiver<()> {
    let (runtime, now) = (Handle::current().id(), Instant::now());
    let (sender, receiver) = oneshot::channel();
    let mut schedules = SCHEDULES.lock();
    let known = schedules.iter().position(|schedule| schedule.runtime == runtime);
    let index = known.unwrap_or_else(|| {
        schedules.push(Schedule { runtime, origin: now, waiting: BTreeMap::new() });
        schedules.len() - 1
    });
    let schedule = &mut schedules[index];
    let elapsed = now.saturating_duration_since(schedule.origin).as_nanos();
    let multiple = (elapsed + 1).next_multiple_of(period.as_nanos().max(1));
    let at = schedule.origin + Duration::from_nanos(u64::try_from(multiple).unwrap_or(u64::MAX));
    let waiting = schedule.waiting.entry(at).or_default();
    waiting.push(sender);
    let is_first = waiting.len() == 1;
    drop(schedules);
    if known.is_none() {
        let registration = Registration(runtime);
        crate::spawn(async move {
            std::future::pending::<()>().await;
            drop(registration);
        });
    }
    if is_first {
        crate::spawn(tick(runtime, at));
    }
    receiver
}

async fn tick(runtime: Id, at: Instant) {
    tokio::time::sleep_until(at).await;
    let mut schedules = SCHEDULES.lock();
    let schedule = schedules.iter_mut().find(|schedule| schedule.runtime == runtime);
    let waiting = schedule.and_then(|schedule| schedule.waiting.remove(&at));
    drop(schedules);
    inline::run(|| {
        for sender in waiting.into_iter().flatten() {
            // The send fails if the task has stopped waiting.
            let _ = sender.send(());
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_that_begin_at_different_times_end_on_multiples_of_their_period() {
        let origin = Instant::now();
        let wait = |delay, period| async move {
            if delay > 0 {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            next(Duration::from_millis(period)).await;
            origin.elapsed().as_millis()
        };
        let ends = tokio::join!(biased; wait(0, 200), wait(130, 100), wait(200, 200), wait(7, 500));
        assert_eq!(ends, (200, 200, 400, 500));
    }
}
