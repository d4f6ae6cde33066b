//! A coarse count of elapsed time, in ticks. Reading it costs only one atomic load.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(10);

/// A tick count that [`now`] never returns.
pub(crate) const NEVER: u64 = 0;

static TICKS: AtomicU64 = AtomicU64::new(NEVER + 1);

#[inline]
pub(crate) fn now() -> u64 {
    TICKS.load(Ordering::Relaxed)
}

/// Starts the thread that advances the tick count. Only the first call in a process has an effect.
pub(crate) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once_force(|_| {
        let count = || {
            loop {
                std::thread::park_timeout(PERIOD);
                TICKS.fetch_add(1, Ordering::Relaxed);
            }
        };
        let thread = std::thread::Builder::new().name("ticker".to_owned());
        thread.spawn(count).expect("statements cannot be interrupted without this thread");
    });
}
