//! Runs the writer as a tokio task, for single-threaded deterministic simulation.
//!
//! The task uses the production writer, and does the housekeeper's work between batches. It cannot
//! block on a full disk, so that stops the WAL.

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
pub struct Pace(pub Arc<dyn Fn() -> Duration + Send + Sync>);

impl fmt::Debug for Pace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Pace")
    }
}

/// Wakes the writer, whether it is a thread or a task.
#[derive(Default)]
pub(crate) struct Bell {
    thread: Condvar,
    task: Notify,
}

impl Bell {
    pub fn ring(&self, in_task: bool) {
        match in_task {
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

/// Writes batches until the WAL is closed or poisoned.
pub(crate) async fn write(mut writer: Writer, pace: Pace) {
    let shared = writer.shared.clone();
    loop {
        let (waits, ends) = {
            let state = shared.state.lock();
            (!state.queue.is_empty(), state.closing || state.failure.is_some())
        };
        if !waits {
            if ends {
                break;
            }
            shared.wake.task.notified().await;
            continue;
        }
        tokio::time::sleep((pace.0)()).await;
        let Some((work, hints)) = writer.wait() else { break };
        if !writer.write_or_stop(work, hints) {
            break;
        }
        housekeeper::work_off(&shared);
    }
    writer.end();
    shared.state.lock().housekeeper_ended = true;
    shared.ended.notify_all();
}
