//! Polling with a deadline, so that tests wait for a condition instead of a fixed time.

use std::time::{Duration, Instant};

use launch::wait::PAUSE;
pub use launch::wait::poll;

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
