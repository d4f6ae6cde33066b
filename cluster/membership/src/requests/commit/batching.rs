//! Commit batching: under load, a node briefly delays commits so that they share journal entries.
//!
//! An entry costs the same messages and fsyncs for one transaction as for ten, and a new snapshot
//! waits for every commit that has a timestamp but is not yet durable. So commits are grouped
//! before they get their timestamps:
//!
//! | condition | a commit is submitted |
//! | --- | --- |
//! | fewer than [`MIN_CONCURRENCY`] concurrent commits, or the last one was slow | immediately |
//! | otherwise | when the batch is full, when arrivals stop, or after twice the last commit's latency |
//!
//! This is like PostgreSQL's `commit_delay` and `commit_siblings`, except that the delay can end
//! early. Batching affects only performance.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

const MIN_CONCURRENCY: usize = 8;
/// If no commit has arrived for this long, the batch stops waiting for more. The value equals the
/// timer's resolution.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A node does not batch commits if its last commit took at least this long. Commits this slow are
/// waiting for the network, so a large number of concurrent commits does not mean high load.
const SLOW_COMMIT: Duration = Duration::from_millis(15);

#[derive(Default)]
struct State {
    /// One sender for each commit that waits in the current batch. Dropping the sender lets its
    /// commit be submitted.
    waiting: Vec<oneshot::Sender<()>>,
    /// The number of commits that are waiting for their batch or have been submitted.
    committing: usize,
    /// The number of commits that makes a batch full. It is the highest value that `committing` has
    /// reached since a batch last timed out.
    batch_size: usize,
    last_latency: Duration,
    /// Whether a commit has arrived or finished since the waiting batch last polled this state.
    has_activity: bool,
}

#[derive(Default)]
pub struct CommitBatcher(Mutex<State>);

/// Counts a commit as in flight. The caller holds it until the commit is decided.
pub struct InFlight {
    batcher: Arc<CommitBatcher>,
    since: Instant,
}

impl CommitBatcher {
    /// Adds a commit to the current batch, and waits until the batch is released and the commit may
    /// be submitted.
    pub async fn join(self: Arc<Self>) -> InFlight {
        let (start, mut started) = oneshot::channel();
        let is_first = {
            let mut state = self.0.lock();
            state.committing += 1;
            state.batch_size = state.batch_size.max(state.committing);
            state.has_activity = !state.waiting.is_empty();
            state.waiting.push(start);
            if state.batch_size < MIN_CONCURRENCY
                || state.last_latency >= SLOW_COMMIT
                || state.waiting.len() >= state.batch_size
            {
                state.waiting.clear();
            }
            !state.has_activity
        };
        let mut in_flight = InFlight { batcher: self, since: Instant::now() };
        // The first waiting commit polls to decide when the batch is released. The other commits
        // poll rarely, only in case the first one is cancelled.
        let pause = if is_first { POLL_INTERVAL } else { SLOW_COMMIT * 2 };
        while tokio::time::timeout(pause, &mut started).await.is_err() {
            let mut state = in_flight.batcher.0.lock();
            let more_may_come =
                std::mem::take(&mut state.has_activity) || state.committing > state.waiting.len();
            if !more_may_come
                || in_flight.since.elapsed() >= state.last_latency.min(SLOW_COMMIT) * 2
            {
                state.batch_size = state.committing;
                state.waiting.clear();
            }
        }
        in_flight.since = Instant::now();
        in_flight
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.batcher.0.lock();
        state.committing -= 1;
        state.last_latency = self.since.elapsed();
        state.has_activity = true;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// It also stops delaying commits when the load drops.
    #[tokio::test]
    async fn commit_batcher_does_not_delay_a_full_batch() {
        let batcher = Arc::new(CommitBatcher(Mutex::new(State {
            batch_size: 2 * MIN_CONCURRENCY,
            ..State::default()
        })));
        let mut joining = Vec::new();
        let _last = loop {
            let mut next = Box::pin(batcher.clone().join());
            match next.as_mut().now_or_never() {
                Some(in_flight) => break in_flight,
                None => joining.push(next),
            }
        };
        assert_eq!(joining.len() + 1, 2 * MIN_CONCURRENCY);
        assert!(joining.into_iter().all(|one| one.now_or_never().is_some()));
        batcher.0.lock().last_latency = Duration::ZERO;
        let _alone = batcher.clone().join().await;
        assert!(batcher.clone().join().now_or_never().is_some());
    }
}
