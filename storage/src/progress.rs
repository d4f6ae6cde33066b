//! Storage's pending operations, for the detection of stalled disks. No clock is read: if two
//! samples have the same number, no operation finished between them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A sample of storage's pending operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageProgress {
    /// The number of the batch that is being applied.
    pub pending_batch: Option<u64>,
    /// The number of the flush in progress.
    pub pending_flush: Option<u64>,
}

/// Counts one kind of operation.
#[derive(Default)]
pub(crate) struct Operations {
    running: AtomicU64,
    steps: AtomicU64,
}

/// An operation that has not finished.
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
    fn pending_operation_number_changes_with_each_step() {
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
