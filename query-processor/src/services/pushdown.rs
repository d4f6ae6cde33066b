//! Runs the programs of scans on this node's rows, within limits of time and memory.
//!
//! A page has the memory budget of a statement. If it exceeds a limit or panics, the program is
//! declined, and the reading node does the work under the limits of its own session.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use limits::{Account, Exceeded, Supervisor, ThreadKind};
use protocol::pushdown::{EvaluatedPage, PageBounds, Pushdown};
use protocol::storage::{ReadError, ScanCursor};
use rustix::time::{ClockId, clock_gettime};

/// After this long, a page ends with the current row. The reading node checks for cancellation
/// between pages.
const PAGE_TIME: Duration = Duration::from_millis(250);
/// After this long, the current row is interrupted. This is before the reading node asks another
/// holder.
const TIME_MAX: Duration = Duration::from_millis(1_500);

struct Deadline(Instant);

impl Supervisor for Deadline {
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        if self.0.elapsed() < TIME_MAX { Ok(()) } else { Err("the page takes too long".into()) }
    }

    /// The thread serves nothing else.
    fn unblock_thread(&self) {}
}

/// A monotonic time that advances every few milliseconds. It is read for each row, where a precise
/// clock would cost as much as a simple filter.
fn coarse_nanos() -> i64 {
    let now = clock_gettime(ClockId::MonotonicCoarse);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

/// The [`protocol::pushdown::Evaluator`] of a node.
pub fn evaluate(
    pushdown: &Pushdown,
    cursor: &mut dyn ScanCursor,
    bounds: PageBounds,
) -> Result<Option<EvaluatedPage>, ReadError> {
    let (begun, ends) = (Instant::now(), coarse_nanos() + PAGE_TIME.as_nanos() as i64);
    let is_late = || coarse_nanos() >= ends;
    let page = || {
        Ok::<_, Exceeded>(executor::operators::pushdown::serve(pushdown, cursor, bounds, &is_late))
    };
    let account = Account::new(Arc::new(Deadline(begun)));
    let limited = || account.enter(ThreadKind::Dedicated, || limits::catch(page));
    match catch_unwind(AssertUnwindSafe(limited)) {
        Ok(Ok(page)) => page,
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}
