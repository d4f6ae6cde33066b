//! Connects a session to [`limits`]: its memory account, its interrupts, and the thread it shares
//! with other sessions.
//!
//! Parsing, planning and short statements run on the connection's thread, because a thread switch
//! would cost more than the work. A statement that runs long keeps that thread, and the other
//! connections move to a new one.

pub(crate) mod counted_map;

use std::cell::Cell;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use limits::{Account, Exceeded, Supervisor, ThreadKind};
use parking_lot::Mutex;
use protocol::transaction::CommitRequest;
use session::SessionHandle;
use tokio::runtime::{Handle, RuntimeFlavor};
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors;

/// When a session runs a long statement, the other connections on its thread move to another
/// thread. This is how long the session waits for that handoff. The timeout is generous, because
/// the handoff is attempted only once, and on a busy machine a thread can take seconds to start.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    static IS_IN_SESSION_TASK: Cell<bool> = const { Cell::new(false) };
}

/// Whether the caller runs inside a session's async task, so that blocking here would block that
/// task.
pub fn is_in_session_task() -> bool {
    IS_IN_SESSION_TASK.get()
}

/// Sets `IS_IN_SESSION_TASK` during one poll of a session's task.
struct SessionPoll;

impl SessionPoll {
    fn begin() -> SessionPoll {
        IS_IN_SESSION_TASK.set(true);
        SessionPoll
    }
}

impl Drop for SessionPoll {
    fn drop(&mut self) {
        IS_IN_SESSION_TASK.set(false);
    }
}

/// The deadlines of `statement_timeout` and `transaction_timeout`.
#[derive(Clone, Copy, Default)]
pub struct Deadlines {
    pub statement: Option<Instant>,
    pub transaction: Option<Instant>,
}

impl Deadlines {
    /// Fails if the session was terminated, its statement was cancelled, or a deadline has passed.
    pub fn check(self, handle: &SessionHandle, now: Instant) -> SqlResult<()> {
        let cancelled = |message| Err(SqlError::new(sqlstate::QUERY_CANCELED, message));
        if handle.is_cancelled() {
            let reason = handle.stop_reason();
            if reason.is_immediate() {
                return Err(errors::stopped(reason));
            }
            return cancelled("canceling statement due to user request");
        }
        if self.transaction.is_some_and(|deadline| now >= deadline) {
            return Err(errors::transaction_timed_out());
        }
        if self.statement.is_some_and(|deadline| now >= deadline) {
            return cancelled("canceling statement due to statement timeout");
        }
        Ok(())
    }
}

/// A transaction, whose timeout can change while a statement runs.
pub trait Timed: Send + Sync {
    fn deadline(&self) -> Option<Instant>;
}

struct Interrupts {
    handle: SessionHandle,
    /// The deadline of the statement, and the transaction if it has a timeout.
    deadlines: Mutex<(Option<Instant>, Option<Arc<dyn Timed>>)>,
    /// Whether a deadline is set. It lets sessions without one, the usual case, skip locking
    /// `deadlines`. Only the session itself writes this flag.
    has_deadline: AtomicBool,
}

impl Interrupts {
    fn deadlines(&self) -> Deadlines {
        let (statement, transaction) = &*self.deadlines.lock();
        let transaction = transaction.as_deref().and_then(Timed::deadline);
        Deadlines { statement: *statement, transaction }
    }
}

impl Supervisor for Interrupts {
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(self.deadlines().check(&self.handle, Instant::now())?)
    }

    fn unblock_thread(&self) {
        let Ok(runtime) = Handle::try_current() else { return };
        if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
            return;
        }
        hand_off(&runtime);
    }
}

/// Moves the other tasks of a single-worker runtime to another thread, for good.
///
/// `block_in_place` offers the tokio scheduler to another thread. On return it takes the scheduler
/// back if no thread holds it: either none has accepted it yet, or the one that did has offered it
/// again. So a task occupies the new thread from before the return until after it.
fn hand_off(runtime: &Handle) {
    limits::shared::assert_none_held();
    let (started, has_started) = sync_channel(1);
    let (returned, has_returned) = sync_channel::<()>(0);
    tokio::task::block_in_place(|| {
        runtime.spawn(async move {
            let _ = started.send(());
            let _ = has_returned.recv();
        });
        let _ = has_started.recv_timeout(HANDOFF_TIMEOUT);
    });
    drop(returned);
}

/// The resource limits of one session.
#[derive(Clone)]
pub struct Governor {
    account: Arc<Account>,
    interrupts: Arc<Interrupts>,
}

impl Governor {
    pub fn new(handle: SessionHandle) -> Governor {
        let retained = handle.retained().clone();
        let interrupts = Arc::new(Interrupts {
            handle,
            deadlines: Mutex::default(),
            has_deadline: AtomicBool::new(false),
        });
        let account = Account::with_retained(Arc::clone(&interrupts) as Arc<_>, retained);
        Governor { account, interrupts }
    }

    /// Runs the session's task under these limits.
    pub async fn govern<T>(&self, mut task: std::pin::Pin<&mut impl Future<Output = T>>) -> T {
        std::future::poll_fn(|context| {
            let _polling = SessionPoll::begin();
            self.account.enter(ThreadKind::Shared, || task.as_mut().poll(context))
        })
        .await
    }

    /// Resets the memory account and restarts `statement_timeout`. Called for each protocol message
    /// and each statement of a query string.
    pub fn restart(&self, timeout_millis: u64) {
        self.account.reset();
        if timeout_millis == 0 && !self.interrupts.has_deadline.load(Ordering::Relaxed) {
            return;
        }
        self.interrupts.has_deadline.store(timeout_millis > 0, Ordering::Relaxed);
        let statement =
            (timeout_millis > 0).then(|| Instant::now() + Duration::from_millis(timeout_millis));
        *self.interrupts.deadlines.lock() = (statement, None);
    }

    /// Fails if the current statement was cancelled or has timed out.
    pub fn check(&self) -> SqlResult<()> {
        self.deadlines().check(&self.interrupts.handle, Instant::now())
    }

    /// Enforces the timeout of this transaction, in place of an earlier one.
    pub fn watch_transaction<T: Timed + 'static>(&self, state: &Arc<T>) {
        if state.deadline().is_some() || self.interrupts.has_deadline.load(Ordering::Relaxed) {
            self.interrupts.has_deadline.store(true, Ordering::Relaxed);
            self.interrupts.deadlines.lock().1 = Some(Arc::<T>::clone(state));
        }
    }

    pub fn deadlines(&self) -> Deadlines {
        self.interrupts.deadlines()
    }
}

/// Fails if the node lacks the memory to keep buffering a large, partly received message. The error
/// is fatal, because the rest of the message is never read.
pub fn admit_input(buffered_bytes: usize) -> SqlResult<()> {
    const LARGE_MESSAGE_BYTES: usize = 1 << 20;
    let limit_bytes = limits::Budget::installed().node_bytes;
    if buffered_bytes > LARGE_MESSAGE_BYTES && limits::node_bytes() / 9 * 8 > limit_bytes {
        return Err(SqlError::from(Exceeded::NodeMemory { limit_bytes }).severity(Severity::Fatal));
    }
    Ok(())
}

/// Stops counting a commit request's memory against the statement's memory limit. The request is
/// freed on another thread, so freeing it does not reduce the statement's memory account. Without
/// this call, a statement that commits many times would stay charged for all its writes. This
/// function subtracts an overestimate of the request's size.
pub fn release_commit(request: &CommitRequest) {
    const SPARE_CAPACITY_FACTOR: usize = 2;
    const KEY_OVERHEAD_BYTES: usize = 256;
    const TASK_BYTES: usize = 4 << 10;
    let written = request.writes.size_bytes() + request.writes.len() * KEY_OVERHEAD_BYTES;
    let keys = (request.row_deltas.iter().map(|row_delta| &row_delta.key))
        .chain(request.checks.iter().map(|check| &check.key))
        .chain(request.ranges.iter().flat_map(|range| [&range.start, &range.end]));
    let sizes = keys.map(|key| key.len() + KEY_OVERHEAD_BYTES).chain([written]);
    limits::release(SPARE_CAPACITY_FACTOR * sizes.sum::<usize>() + TASK_BYTES);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handoff_holds_while_other_tasks_block_in_place() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build();
        let runtime = runtime.expect("a runtime");
        runtime.spawn(async {
            loop {
                tokio::task::block_in_place(std::thread::yield_now);
                tokio::task::yield_now().await;
            }
        });
        for round in 0..500 {
            let others_run = runtime.spawn(async {
                hand_off(&Handle::current());
                let (ran, has_run) = sync_channel(1);
                tokio::spawn(async move { ran.send(()) });
                has_run.recv_timeout(Duration::from_secs(60)).is_ok()
            });
            assert!(runtime.block_on(others_run).expect("no panic"), "round {round}");
        }
    }
}
