//! The background thread that flushes storage and collects garbage. It sleeps while no transactions
//! are applied.

use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};

use crate::engine::EngineError;
use crate::layout::Applied;
use crate::storage::Storage;

/// The most garbage items that one pass of the maintenance thread removes. At one pass per second,
/// this far exceeds the rate at which garbage is produced.
const COLLECT_PER_ROUND: u64 = 200_000;

/// A flag that is set while storage has unflushed writes. Setting it wakes the maintenance thread.
#[derive(Default)]
pub(crate) struct DirtyFlag {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    dirty: bool,
    is_urgent: bool,
    stopping: bool,
}

impl DirtyFlag {
    pub fn mark(&self) {
        let mut state = self.state.lock();
        if !state.dirty {
            state.dirty = true;
            self.changed.notify_all();
        }
    }

    /// Like [`DirtyFlag::mark`], but also ends the pause before the next flush.
    pub fn hurry(&self) {
        let mut state = self.state.lock();
        if !state.is_urgent {
            (state.dirty, state.is_urgent) = (true, true);
            self.changed.notify_all();
        }
    }

    fn stop(&self) {
        self.state.lock().stopping = true;
        self.changed.notify_all();
    }

    /// Waits until the dirty flag is set. Then waits for `pause`, so that more writes accumulate,
    /// and clears the flag. Returns `false` at shutdown.
    fn wait(&self, pause: std::time::Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !state.dirty && !state.stopping);
        self.changed.wait_while_for(&mut state, |state| !state.stopping && !state.is_urgent, pause);
        (state.dirty, state.is_urgent) = (false, false);
        !state.stopping
    }
}

/// The handle of storage's background maintenance thread. Dropping the handle stops the thread.
pub struct Maintenance {
    storage: Arc<Storage>,
    thread: Option<JoinHandle<()>>,
}

/// Callbacks from the background thread to the node.
pub trait MaintenanceEvents: Send + 'static {
    /// Everything up to `applied` is durable, so the journals may be trimmed up to its positions.
    fn durable(&self, applied: &Applied);

    /// Storage has failed and the process must exit. Called at most once.
    fn failed(&self, error: &EngineError);
}

impl Maintenance {
    pub fn start(
        storage: Arc<Storage>,
        events: impl MaintenanceEvents,
    ) -> std::io::Result<Maintenance> {
        // The first round reports the durable positions, which trimming needs even if nothing commits.
        storage.dirty.mark();
        let worker = storage.clone();
        let thread = std::thread::Builder::new()
            .name("storage".to_owned())
            .spawn(move || run(&worker, &events))?;
        Ok(Maintenance { storage, thread: Some(thread) })
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        self.storage.dirty.stop();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the storage thread has panicked");
        }
    }
}

fn run(storage: &Storage, events: &impl MaintenanceEvents) {
    while storage.dirty.wait(storage.options().persist_every) {
        if let Err(error) = round(storage, events) {
            events.failed(&error);
            return;
        }
    }
    // At shutdown, make the remaining writes durable. If this fails, the journals still have them.
    match storage.persist() {
        Ok(applied) => events.durable(&applied),
        Err(error) => tracing::error!(%error, "could not flush storage at shutdown"),
    }
}

fn round(storage: &Storage, events: &impl MaintenanceEvents) -> Result<(), EngineError> {
    let applied = match storage.persist() {
        // The journals keep the transactions until there is space for a checkpoint.
        Err(EngineError::Full { .. }) => {
            storage.dirty.mark();
            return Ok(());
        }
        other => other?,
    };
    events.durable(&applied);
    let collected = match storage.collect(COLLECT_PER_ROUND) {
        // A full disk is not fatal here. Garbage collection needs disk space to write its removals,
        // and the next pass tries again.
        Err(EngineError::Full { .. }) => 0,
        other => other?,
    };
    let has_more = collected >= COLLECT_PER_ROUND
        || match storage.compact() {
            Err(EngineError::Full { .. }) => false,
            other => other?,
        };
    // The removals of garbage collection stay in memory until the next pass makes them durable.
    if has_more || collected > 0 {
        storage.dirty.mark();
    }
    storage.report();
    Ok(())
}
