//! Under load, the commits of a node's clients leave together.
//!
//! A journal entry costs three nodes the same messages and fsyncs whether it holds one transaction or ten, and a transaction that
//! begins waits for every commit that has its timestamp and is not durable yet. Many clients that commit one after the other thus
//! make many small entries, and always find one to wait for. So a commit waits for the others, before it has a timestamp:
//!
//! | | a commit leaves |
//! | --- | --- |
//! | fewer than [`CROWD_MIN`] were committing at once, or the last commit was slow | at once |
//! | otherwise | when that crowd has come, when nobody else comes, or after twice the time that the last commit took |
//!
//! This is PostgreSQL's `commit_delay` with `commit_siblings`, ended early. Nothing but speed depends on it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

const CROWD_MIN: usize = 8;
/// For so long nothing has happened when nobody else comes. No timer is finer.
const LULL: Duration = Duration::from_millis(1);
/// Commits that take so long wait for distance, and many at once are no sign of load.
const SLOW: Duration = Duration::from_millis(15);

#[derive(Default)]
struct State {
    /// Each leaves when its sender is dropped.
    waiting: Vec<oneshot::Sender<()>>,
    /// Those that wait and those that are on their way.
    committing: usize,
    /// The most of them since somebody has waited in vain.
    crowd: usize,
    last_took: Duration,
    /// Somebody has come or was decided since the first who waits has looked.
    is_astir: bool,
}

/// See the file.
#[derive(Default)]
pub struct Convoy(Mutex<State>);

/// Held until the commit is decided.
pub struct Place {
    convoy: Arc<Convoy>,
    since: Instant,
}

impl Convoy {
    /// Resolves when a commit may leave.
    pub async fn join(self: Arc<Self>) -> Place {
        let (start, mut started) = oneshot::channel();
        let is_first = {
            let mut state = self.0.lock();
            state.committing += 1;
            state.crowd = state.crowd.max(state.committing);
            state.is_astir = !state.waiting.is_empty();
            state.waiting.push(start);
            if state.crowd < CROWD_MIN
                || state.last_took >= SLOW
                || state.waiting.len() >= state.crowd
            {
                state.waiting.clear();
            }
            !state.is_astir
        };
        let mut place = Place { convoy: self, since: Instant::now() };
        // The first looks for all; the others only in case that it was dropped.
        let pause = if is_first { LULL } else { SLOW * 2 };
        while tokio::time::timeout(pause, &mut started).await.is_err() {
            let mut state = place.convoy.0.lock();
            let more_may_come =
                std::mem::take(&mut state.is_astir) || state.committing > state.waiting.len();
            if !more_may_come || place.since.elapsed() >= state.last_took.min(SLOW) * 2 {
                state.crowd = state.committing;
                state.waiting.clear();
            }
        }
        place.since = Instant::now();
        place
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.convoy.0.lock();
        state.committing -= 1;
        state.last_took = self.since.elapsed();
        state.is_astir = true;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_crowd_leaves_together_and_who_is_left_alone_waits_once() {
        let convoy =
            Arc::new(Convoy(Mutex::new(State { crowd: 2 * CROWD_MIN, ..State::default() })));
        let mut joining = Vec::new();
        let _last = loop {
            let mut next = Box::pin(convoy.clone().join());
            match next.as_mut().now_or_never() {
                Some(place) => break place,
                None => joining.push(next),
            }
        };
        assert_eq!(joining.len() + 1, 2 * CROWD_MIN);
        assert!(joining.into_iter().all(|one| one.now_or_never().is_some()));
        convoy.0.lock().last_took = Duration::ZERO;
        let _alone = convoy.clone().join().await;
        assert!(convoy.clone().join().now_or_never().is_some());
    }
}
