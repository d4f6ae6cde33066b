//! Waits of a session that a cancel or `statement_timeout` ends, beside those of
//! [`commit::interruptible`].

use std::pin::{Pin, pin};

pub use ::commit::interruptible::{POLL_INTERVAL, check_thread, commit, wait};
use parking_lot::MutexGuard;
use types::SqlResult;

use crate::services::Services;

/// Like [`wait`], but calls `check` whenever the task is woken, which saves the cost of a timer.
/// The future must wake its task at least every [`POLL_INTERVAL`].
pub fn check_on_wake<T>(
    mut future: Pin<&mut impl Future<Output = SqlResult<T>>>,
    check: impl Fn() -> SqlResult<()>,
) -> impl Future<Output = SqlResult<T>> {
    let mut was_woken = false;
    std::future::poll_fn(move |context| {
        let polled = future.as_mut().poll(context);
        if polled.is_pending() && std::mem::replace(&mut was_woken, true) {
            check()?;
        }
        polled
    })
}

/// Blocks on `future` like [`Services::block_on`], but fails if the statement is interrupted. A
/// commit that the future has submitted may still take effect after that.
pub fn block_on<T>(
    services: &Services,
    future: impl Future<Output = SqlResult<T>>,
) -> SqlResult<T> {
    services.block_on(wait(pin!(future), check_thread))?
}

/// A mutex that makes sessions take turns at a wait, such as a commit. Unlike the locks of
/// [`limits::shared`], it may be held across waits and limit checks, so a waiter must first hand off
/// its thread, as [`lock`] does.
pub type WaitMutex<T> = parking_lot::Mutex<T>;

/// Locks a mutex without blocking a worker thread of the runtime. The mutex's holder may be waiting
/// for a commit, and that commit needs the workers to make progress.
pub fn lock<T>(mutex: &WaitMutex<T>) -> SqlResult<MutexGuard<'_, T>> {
    if let Some(guard) = mutex.try_lock() {
        return Ok(guard);
    }
    tokio::task::block_in_place(|| {
        loop {
            match mutex.try_lock_for(POLL_INTERVAL) {
                Some(guard) => return Ok(guard),
                None => check_thread()?,
            }
        }
    })
}
