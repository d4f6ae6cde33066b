//! Makes waits for other nodes interruptible by a cancel or `statement_timeout`. Without a quorum
//! these waits would last many seconds.
//!
//! | wait | an interrupt ends it with |
//! | --- | --- |
//! | for a snapshot, or an internal commit such as a block of sequence values | 57014 |
//! | for the client's commit, which cannot be withdrawn | 08007, unless it is decided within [`COMMIT_GRACE`] |

use std::time::Duration;

use limits::Exceeded;
use protocol::Timestamp;
use tokio::time::timeout;
use types::SqlResult;

use crate::CommitFailure;
use crate::acknowledgement::Acknowledgement;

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

/// Like [`wait`], but awaits the outcome of a submitted commit. If `check` reports an interrupt,
/// the wait continues for at most `COMMIT_GRACE`. After that, the outcome is reported as unknown,
/// and the commit is not retried.
pub async fn commit(
    mut acknowledgement: Acknowledgement,
    check: impl Fn() -> SqlResult<()>,
) -> Result<Timestamp, CommitFailure> {
    let interrupt = match wait(&mut acknowledgement, check).await {
        Ok(outcome) => return outcome,
        Err(interrupt) => interrupt,
    };
    if let Ok(outcome) = Box::pin(timeout(COMMIT_GRACE, &mut acknowledgement)).await {
        return outcome;
    }
    acknowledgement.abandon();
    Err(CommitFailure::Unknown { attempt: None, reason: interrupt.fields().message.clone() })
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
