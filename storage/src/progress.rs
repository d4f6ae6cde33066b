//! Reports storage's pending operations, so that a stalled disk can be detected. This module reads
//! no clock. It exposes progress counters instead: if two samples show the same value, no operation
//! finished between them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A sample of the progress of the running storage operations. Comparing two samples reveals a
/// stall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageProgress {
    /// `None` unless a batch is being applied. Otherwise a counter that changes whenever applying
    /// makes progress, so that a stall shows as an unchanged value.
    pub pending_batch: Option<u64>,
    /// `None` unless a flush is in progress. Otherwise a counter that changes whenever a flush
    /// advances, so that a stall shows as an unchanged value.
    pub pending_flush: Option<u64>,
}

/// Tracks the progress of one kind of storage operation, such as batches or flushes.
#[derive(Default)]
pub(crate) struct Operations {
    running: AtomicU64,
    steps: AtomicU64,
}

/// A guard that marks an operation as in progress until it is dropped.
pub(crate) struct Running<'a>(&'a Operations);

impl Operations {
    pub fn begin(&self) -> Running<'_> {
        self.running.fetch_add(1, Ordering::Relaxed);
        Running(self)
    }

    /// Records that one part of a long operation has finished.
    pub fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub fn pending(&self) -> Option<u64> {
        (self.running.load(Ordering::Relaxed) > 0).then(|| self.steps.load(Ordering::Relaxed))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.step();
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_progress_counter_changes_with_each_step_of_an_operation() {
        let operations = Operations::default();
        assert_eq!(operations.pending(), None);
        let running = operations.begin();
        assert_eq!([operations.pending(), operations.pending()], [Some(0); 2]);
        operations.step();
        assert_eq!(operations.pending(), Some(1));
        drop(running);
        assert_eq!(operations.pending(), None);
        let _next = operations.begin();
        assert_eq!(operations.pending(), Some(2));
    }
}
