//! Polling with a deadline, so that tests wait for a condition instead of a fixed time.

use std::time::{Duration, Instant};

use launch::wait::PAUSE;
pub use launch::wait::poll;

/// The longest time that [`poll_with_backoff`] adds to the pause between two calls.
const MAX_BACKOFF: Duration = Duration::from_millis(180);

/// Like [`poll`], but asks less often as the wait gets longer, because each status or metrics
/// request costs the node CPU time. Use it only for a state that lasts once it is reached.
pub fn poll_with_backoff<T>(limit: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    poll(limit, || {
        std::thread::sleep((begun.elapsed() / 20).min(MAX_BACKOFF));
        ask()
    })
}

/// The async version of [`poll`].
pub async fn poll_async<T, F>(limit: Duration, mut ask: impl FnMut() -> F) -> Option<T>
where
    F: Future<Output = Option<T>>,
{
    let begun = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return Some(answer);
        }
        if begun.elapsed() > limit {
            return None;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
