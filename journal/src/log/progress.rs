//! Reports the WAL's pending I/O to the disk monitor. The WAL reads no clock for this. It numbers
//! its write batches and segment allocations, and the monitor detects a stall when the same number
//! is pending in two samples.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{Log, housekeeper};

/// The state of the WAL writer's I/O, which the writer updates and `Log::progress` samples.
#[derive(Default)]
pub(crate) struct WriterProgress {
    pub is_writing: AtomicBool,
    pub batches: AtomicU64,
}

/// A sample of the WAL's pending I/O.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// The sequence number of the write batch that is being written or is queued, if any.
    pub pending_batch: Option<u64>,
    /// The number of the segment allocation that is in progress, if any.
    pub pending_segment: Option<u64>,
    /// The last allocation of a segment failed for lack of space.
    pub is_full: bool,
}

impl Log {
    /// Samples the pending I/O without touching the disk.
    pub fn progress(&self) -> LogProgress {
        let (state, writer) = (self.shared.state.lock(), &self.shared.progress);
        let is_busy = !state.queue.is_empty() || writer.is_writing.load(Ordering::Relaxed);
        let problem = state.space.last_error.as_ref().map(|error| error.kind());
        LogProgress {
            pending_batch: is_busy.then(|| writer.batches.load(Ordering::Relaxed)),
            pending_segment: state.space.preparing.then_some(state.space.attempts),
            is_full: problem == Some(io::ErrorKind::StorageFull),
        }
    }

    /// Retries a failed segment allocation in the background. Without this call, the allocation is
    /// retried only when an append needs the space.
    pub fn retry_allocation(&self) {
        {
            let space = &mut self.shared.state.lock().space;
            if space.last_error.is_none() || space.preparing {
                return;
            }
            if space.spare.is_some() {
                // A spare segment of the normal size exists, so the allocation that failed was for
                // an oversized entry. That entry has been rejected, so there is nothing to retry.
                space.last_error = None;
                return;
            }
            space.requested_bytes =
                space.requested_bytes.or(Some(self.shared.config.segment_bytes));
        }
        self.shared.housekeeping.notify_all();
        if self.shared.runs_as_task {
            housekeeper::run_pending(&self.shared);
        }
    }
}
