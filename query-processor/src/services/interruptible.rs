//! Makes waits for other nodes interruptible by a cancel or `statement_timeout`. Without a quorum
//! these waits would last many seconds.
//!
//! | wait | an interrupt ends it with |
//! | --- | --- |
//! | for a snapshot, or an internal commit such as a block of sequence values | 57014 |
//! | for the client's commit, which cannot be withdrawn | 08007, unless it is decided within [`COMMIT_GRACE`] |

use std::pin::{Pin, pin};
use std::time::Duration;

use limits::Exceeded;
use parking_lot::{Mutex, MutexGuard};
use protocol::Timestamp;
use tokio::time::timeout;
use types::SqlResult;

use crate::services::Services;
use crate::services::commit::CommitFailure;
use crate::services::commit::acknowledgement::Acknowledgement;

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an interrupted COMMIT still waits for its outcome, so that a cancel that races with a
/// healthy commit does not turn it into 08007.
const COMMIT_GRACE: Duration = Duration::from_millis(600);

/// Awaits `future`, and calls `check` every `POLL_INTERVAL`. If `check` fails, the wait ends with
/// its error.
pub async fn wait<T>(
    mut future: impl Future<Output = T> + Unpin,
    check: impl Fn() -> SqlResult<()>,
) -> SqlResult<T> {
    loop {
        match Box::pin(timeout(POLL_INTERVAL, &mut future)).await {
            Ok(done) => return Ok(done),
            Err(_) => check()?,
        }
    }
}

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

/// Like [`wait`], but awaits the outcome of a submitted commit. If `check` reports an interrupt,
/// the wait continues for at most `COMMIT_GRACE`. After that, the outcome is reported as unknown.
pub async fn commit(
    mut acknowledgement: Acknowledgement,
    check: impl Fn() -> SqlResult<()>,
) -> Result<Timestamp, CommitFailure> {
    let interrupt = match wait(&mut acknowledgement, check).await {
        Ok(outcome) => return outcome,
        Err(interrupt) => interrupt,
    };
    let unknown =
        CommitFailure::Unknown { attempt: None, reason: interrupt.fields().message.clone() };
    Box::pin(timeout(COMMIT_GRACE, acknowledgement)).await.unwrap_or(Err(unknown))
}

/// Fails if the statement that runs on this thread was interrupted.
pub fn check_thread() -> SqlResult<()> {
    let checked = limits::catch(|| {
        limits::check();
        Ok(())
    });
    match checked {
        Err(interrupt @ Exceeded::Interrupted(_)) => Err(interrupt.into()),
        // Ignore an exceeded memory or stack limit, because a thread that only waits uses no more
        // of either.
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Blocks on `future` like [`Services::block_on`], but fails if the statement is interrupted. A
/// commit that the future has submitted may still take effect after that.
pub fn block_on<T>(
    services: &Services,
    future: impl Future<Output = SqlResult<T>>,
) -> SqlResult<T> {
    services.block_on(wait(pin!(future), check_thread))?
}

/// Locks a mutex without blocking a worker thread of the runtime. The mutex's holder may be waiting
/// for a commit, and that commit needs the workers to make progress.
pub fn lock<T>(mutex: &Mutex<T>) -> SqlResult<MutexGuard<'_, T>> {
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
