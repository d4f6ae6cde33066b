//! Runs the WAL's writer as a tokio task, for single-threaded deterministic simulation.
//!
//! The task uses the production writer, and also prepares and removes segment files between
//! batches. It cannot wait for free space, so a full disk during a write stops the WAL.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, MutexGuard};
use tokio::sync::Notify;

use super::housekeeper;
use super::state::State;
use super::writer::Writer;

/// Returns the simulated time that the disk takes for a batch. Requests that arrive during this
/// time join the batch.
#[derive(Clone)]
pub struct DiskLatency(pub Arc<dyn Fn() -> Duration + Send + Sync>);

impl fmt::Debug for DiskLatency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DiskLatency")
    }
}

/// Wakes the writer, whether it is a thread or a task.
#[derive(Default)]
pub(crate) struct WriterSignal {
    thread: Condvar,
    task: Notify,
}

impl WriterSignal {
    pub fn notify(&self, runs_as_task: bool) {
        match runs_as_task {
            false => {
                self.thread.notify_one();
            }
            true => self.task.notify_one(),
        }
    }

    /// Blocks the writer's thread until it is notified.
    pub fn wait(&self, state: &mut MutexGuard<'_, State>) {
        self.thread.wait(state);
    }
}

/// Writes batches until the WAL is closed or has failed.
pub(crate) async fn write(mut writer: Writer, latency: DiskLatency) {
    let shared = writer.shared.clone();
    loop {
        let (has_requests, is_stopping) = {
            let state = shared.state.lock();
            (!state.queue.is_empty(), state.closing || state.failure.is_some())
        };
        if !has_requests {
            if is_stopping {
                break;
            }
            housekeeper::run_pending(&shared);
            shared.wake.task.notified().await;
            continue;
        }
        tokio::time::sleep((latency.0)()).await;
        let Some((work, commit_indexes)) = writer.take_requests() else { break };
        if !writer.write_or_stop(work, commit_indexes) {
            break;
        }
        housekeeper::run_pending(&shared);
    }
    super::writer::end(&shared);
    housekeeper::end(&shared);
}
