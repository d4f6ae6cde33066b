//! The cancellation flag and the deadlines of a statement.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use session::SessionHandle;
use types::SqlResult;

use crate::errors;
use crate::governor::Deadlines;
use crate::services::interruptible;

/// The executor's interrupt checks read the clock only once every `CLOCK_PERIOD` calls.
const CLOCK_PERIOD: u64 = 64;

pub struct Interrupts {
    handle: SessionHandle,
    /// The deadlines that `statement_timeout` and `transaction_timeout` set.
    timeouts: Deadlines,
    age_deadline: Instant,
    calls: AtomicU64,
}

impl Interrupts {
    /// Starts `statement_timeout`, unless `timeout_millis` is 0.
    pub fn new(handle: SessionHandle, timeout_millis: u64, age_deadline: Instant) -> Interrupts {
        let statement =
            (timeout_millis > 0).then(|| Instant::now() + Duration::from_millis(timeout_millis));
        let timeouts = Deadlines { statement, transaction: None };
        Interrupts { handle, timeouts, age_deadline, calls: AtomicU64::new(0) }
    }

    pub fn handle(&self) -> &SessionHandle {
        &self.handle
    }

    pub fn process_id(&self) -> i32 {
        self.handle.process_id
    }

    /// The time at which the transaction reaches its age limit.
    pub fn age_deadline(&self) -> Instant {
        self.age_deadline
    }

    pub fn statement_timeout(&self) -> Option<Instant> {
        self.timeouts.statement
    }

    pub fn set_statement_timeout(&mut self, deadline: Option<Instant>) {
        self.timeouts.statement = deadline;
    }

    pub fn set_transaction_timeout(&mut self, deadline: Option<Instant>) {
        self.timeouts.transaction = deadline;
    }

    /// Makes a nested statement end when the calling statement's timeouts expire.
    pub fn inherit_timeouts(&mut self, outer: &Interrupts) {
        self.timeouts = outer.timeouts;
    }

    /// Whether a loop that polls for interrupts should run [`Interrupts::check`] now. Returns true
    /// after a cancel request, and otherwise once every `CLOCK_PERIOD` calls.
    pub fn is_check_due(&self) -> bool {
        self.handle.is_cancelled()
            || self.calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(CLOCK_PERIOD)
    }

    /// Fails if the statement was cancelled or a deadline has passed. `age_limit` is only for the
    /// error message.
    pub fn check(&self, is_cursor: bool, age_limit: Duration) -> SqlResult<()> {
        let (now, mut timeouts) = (Instant::now(), self.timeouts);
        if is_cursor {
            // A cursor outlives the statement that opened it, so ignore that statement's timeout.
            // Each FETCH has its own timeout, which `check_thread` enforces.
            interruptible::check_thread()?;
            timeouts.statement = None;
        }
        timeouts.check(&self.handle, now)?;
        if now >= self.age_deadline {
            return Err(errors::transaction_too_old(age_limit));
        }
        Ok(())
    }
}
