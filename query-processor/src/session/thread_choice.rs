//! Chooses the thread on which a statement runs. Trivial statements, such as point lookups, do not
//! need this choice: they run on the connection's thread.
//!
//! Handing a statement to a worker thread and back costs as much as a short range scan or join. So
//! a statement stays on the connection's thread if it cannot block, calls no user-defined function
//! other than a trigger that cannot block either, and was short in its previous execution. If it
//! takes longer this time, its next batch of rows runs on a worker. While a long batch occupies the
//! connection's thread, the [governor](crate::governor) moves the other connections to another
//! thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest execution time for which a statement counts as short. The limit is ten times higher
/// in debug builds, which are slower.
const SHORT: Duration = Duration::from_millis(if cfg!(debug_assertions) { 10 } else { 1 });

/// Decides whether one execution of a statement runs on the connection's thread or on a worker
/// thread. The default is a worker thread.
#[derive(Clone, Default)]
pub struct ThreadChoice {
    /// Whether the statement's last execution was short. Shared by all executions of the statement.
    was_short: Option<Arc<AtomicBool>>,
    is_inline: bool,
    spent: Duration,
}

impl ThreadChoice {
    pub fn by_history(was_short: &Arc<AtomicBool>) -> ThreadChoice {
        let is_inline = was_short.load(Ordering::Relaxed);
        ThreadChoice { was_short: Some(Arc::clone(was_short)), is_inline, spent: Duration::ZERO }
    }

    /// Whether the statement produces its next batch of rows on the connection's thread.
    pub fn is_inline(&self) -> bool {
        self.is_inline
    }

    pub fn record_batch(&mut self, took: Duration, is_last: bool) {
        self.spent += took;
        let is_short = self.spent < SHORT;
        self.is_inline &= is_short;
        if let Some(was_short) = self.was_short.as_ref().filter(|_| is_last || !is_short) {
            was_short.store(is_short, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_uses_the_connection_thread_only_if_its_last_run_was_short() {
        let history = Arc::default();
        let mut first = ThreadChoice::by_history(&history);
        first.record_batch(SHORT / 4, false);
        assert!(!first.is_inline() && !ThreadChoice::by_history(&history).is_inline());
        first.record_batch(SHORT / 4, true);

        let mut second = ThreadChoice::by_history(&history);
        second.record_batch(SHORT / 2, false);
        assert!(second.is_inline());
        second.record_batch(SHORT / 2, false);
        assert!(!second.is_inline() && !ThreadChoice::by_history(&history).is_inline());
    }
}
