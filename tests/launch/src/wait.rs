//! Polling with a deadline, so that a caller waits for a condition instead of a fixed time.

use std::time::{Duration, Instant};

pub const PAUSE: Duration = Duration::from_millis(20);

/// Calls `ask` until it returns `Some`. Returns `None` once `limit` has passed.
pub fn poll<T>(limit: Duration, mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return Some(answer);
        }
        if begun.elapsed() > limit {
            return None;
        }
        std::thread::sleep(PAUSE);
    }
}
