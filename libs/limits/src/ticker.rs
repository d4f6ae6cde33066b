//! A coarse count of elapsed time, in ticks. Reading it costs only one atomic load.
//!
//! The count advances only for a while after each call of [`observe`], so an idle process has no
//! wake-ups.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(10);
/// The count advances at least this often after a call of [`observe`].
const TICKS_PER_REQUEST: usize = 50;

/// A tick count that [`now`] never returns.
pub(crate) const NEVER: u64 = 0;

static TICKS: AtomicU64 = AtomicU64::new(NEVER + 1);
static IS_REQUESTED: AtomicBool = AtomicBool::new(false);
static THREAD: OnceLock<Thread> = OnceLock::new();

#[inline]
pub(crate) fn now() -> u64 {
    TICKS.load(Ordering::Relaxed)
}

/// Returns the tick count, and ensures that it advances afterwards.
#[inline]
pub(crate) fn observe() -> u64 {
    let ticks = TICKS.load(Ordering::SeqCst);
    if !IS_REQUESTED.load(Ordering::SeqCst)
        && !IS_REQUESTED.swap(true, Ordering::SeqCst)
        && let Some(thread) = THREAD.get()
    {
        thread.unpark();
    }
    ticks
}

/// Starts the thread that advances the tick count. Only the first call in a process has an effect.
pub(crate) fn start() {
    let count = || {
        // From here on, every request either finds this thread or is seen below.
        THREAD.wait();
        loop {
            while !IS_REQUESTED.swap(false, Ordering::SeqCst) {
                std::thread::park();
            }
            for _ in 0..TICKS_PER_REQUEST {
                // A request can shorten one tick of each round, which only brings a check forward.
                std::thread::park_timeout(PERIOD);
                TICKS.fetch_add(1, Ordering::SeqCst);
            }
        }
    };
    THREAD.get_or_init(|| {
        let spawned = std::thread::Builder::new().name("ticker".to_owned()).spawn(count);
        spawned.expect("statements cannot be interrupted without this thread").thread().clone()
    });
}
