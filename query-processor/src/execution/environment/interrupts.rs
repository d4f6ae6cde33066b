//! The cancellation flag and the deadline of a statement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use session::SessionHandle;
use types::SqlResult;

use crate::errors;
use crate::governor::Deadlines;
use crate::services::interruptible;
use crate::transaction::state::TransactionState;

/// The executor's interrupt checks read the clock only once every `CLOCK_PERIOD` calls.
const CLOCK_PERIOD: u64 = 64;

pub struct Interrupts {
    handle: SessionHandle,
    statement_timeout: Option<Instant>,
    calls: AtomicU64,
}

impl Interrupts {
    /// Starts `statement_timeout`, unless `timeout_millis` is 0.
    pub fn new(handle: SessionHandle, timeout_millis: u64) -> Interrupts {
        let statement_timeout =
            (timeout_millis > 0).then(|| Instant::now() + Duration::from_millis(timeout_millis));
        Interrupts { handle, statement_timeout, calls: AtomicU64::new(0) }
    }

    pub fn handle(&self) -> &SessionHandle {
        &self.handle
    }

    pub fn process_id(&self) -> i32 {
        self.handle.process_id
    }

    pub fn statement_timeout(&self) -> Option<Instant> {
        self.statement_timeout
    }

    pub fn set_statement_timeout(&mut self, deadline: Option<Instant>) {
        self.statement_timeout = deadline;
    }

    /// Whether a loop that polls for interrupts should run [`Interrupts::check`] now. Returns true
    /// after a cancel request, and otherwise once every `CLOCK_PERIOD` calls.
    pub fn is_check_due(&self) -> bool {
        self.handle.is_cancelled()
            || self.calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(CLOCK_PERIOD)
    }

    /// Fails if the statement was cancelled, or a deadline of it or of `transaction` has passed.
    pub fn check(
        &self,
        is_cursor: bool,
        transaction: &TransactionState,
        age_limit: Duration,
    ) -> SqlResult<()> {
        let now = Instant::now();
        let mut timeouts =
            Deadlines { statement: self.statement_timeout, transaction: transaction.timeout() };
        if is_cursor {
            // A cursor outlives the statement that opened it, so ignore that statement's timeout.
            // Each FETCH has its own timeout, which `check_thread` enforces.
            interruptible::check_thread()?;
            timeouts.statement = None;
        }
        timeouts.check(&self.handle, now)?;
        if now >= transaction.begun() + age_limit {
            return Err(errors::transaction_too_old(age_limit));
        }
        Ok(())
    }
}
