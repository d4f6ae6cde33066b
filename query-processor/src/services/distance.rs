//! Counts the waits for other regions that block a statement's thread.
//!
//! Sequences, advisory locks and the steps of large commits wait deep in code that has no session. So
//! the session marks the thread that runs its statement, and [`blocking`] times each wait there.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Instant;

use crate::services::Services;
use crate::statistics::trace::Trace;

thread_local! {
    static CURRENT: RefCell<Option<WaitCounter>> = const { RefCell::new(None) };
}

#[derive(Clone)]
struct WaitCounter {
    services: Arc<Services>,
    session: Arc<dyn AsRef<Trace> + Send + Sync>,
}

/// Restores the thread's earlier counter, also when a statement unwinds.
struct Restore(Option<WaitCounter>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Wraps `work`, so that its waits count for the session's running statement, on whichever thread it runs.
pub fn counted<T, F: FnOnce() -> T, S: AsRef<Trace> + Send + Sync + 'static>(
    services: &Arc<Services>,
    session: &Arc<S>,
    work: F,
) -> impl FnOnce() -> T + use<T, F, S> {
    let has_regions = !services.diagnosis.region_round_trip().is_zero();
    let counter = has_regions
        .then(|| WaitCounter { services: Arc::clone(services), session: Arc::<S>::clone(session) });
    move || {
        let _restore = counter.map(|counter| Restore(CURRENT.replace(Some(counter))));
        work()
    }
}

/// Runs `wait`, which blocks this thread.
pub fn blocking<T>(wait: impl FnOnce() -> T) -> T {
    limits::shared::assert_none_held();
    let Some(WaitCounter { services, session }) = CURRENT.with_borrow(Clone::clone) else {
        return wait();
    };
    let trace: &Trace = (*session).as_ref();
    let (began, before) = (Instant::now(), trace.costs());
    let result = wait();
    // A lock request counts its own waits, and leaves out the time that it waits for a holder.
    trace.count(|costs| {
        if *costs == before {
            services.diagnosis.count_if_distant(costs, began.elapsed());
        }
    });
    result
}
