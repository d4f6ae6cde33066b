//! The background thread that flushes storage and collects garbage. It sleeps while no transactions
//! are applied.

use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use protocol::threshold::Threshold;

use crate::engine::EngineError;
use crate::layout::Applied;
use crate::storage::Storage;

/// The most garbage items that the maintenance thread removes between two flushes.
pub(crate) const COLLECT_PER_ROUND: u64 = 200_000;
/// Scattered writes are flushed after this many pauses, so that one stored delta has several of them.
const SCATTERED_PAUSES: u32 = 8;

/// How long a scan keeps one engine view, in milliseconds.
const VIEW_LIFETIME: Threshold = Threshold::new(250, 1..=16);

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
    threads: Vec<JoinHandle<()>>,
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
        let thread = std::thread::Builder::new().name("storage".to_owned()).spawn(move || {
            if let Err(error) = worker.fail_on_panic(|| run(&worker, &events)) {
                events.failed(&error);
            }
        })?;
        let mut maintenance = Maintenance { storage: storage.clone(), threads: vec![thread] };
        // This needs a thread of its own, because a round of the other one can take long.
        let release_views = move || {
            while storage.paused_scans.has_views.wait(VIEW_LIFETIME.duration()) {
                storage.release_paused_scans();
            }
        };
        let thread = std::thread::Builder::new().name("scan-views".to_owned());
        maintenance.threads.push(thread.spawn(release_views)?);
        Ok(maintenance)
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        self.storage.dirty.stop();
        self.storage.paused_scans.has_views.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a storage thread has panicked");
            }
        }
    }
}

fn run(storage: &Storage, events: &impl MaintenanceEvents) -> Result<(), EngineError> {
    let mut pauses = 0;
    while storage.dirty.wait(storage.options().persist_every) {
        pauses += 1;
        if pauses < SCATTERED_PAUSES && storage.has_scattered_writes() {
            storage.dirty.mark();
            continue;
        }
        pauses = 0;
        match round(storage, events) {
            Ok(()) => {}
            // The journals keep the transactions until there is space for a checkpoint.
            Err(EngineError::Full { .. }) => storage.dirty.mark(),
            // Garbage collection continues after the repair.
            Err(EngineError::BadBlock { .. }) => storage.dirty.mark(),
            Err(error) => return Err(error),
        }
        storage.report();
    }
    // At shutdown, make the remaining writes durable. If this fails, the journals still have them.
    match storage.persist() {
        Ok(applied) => events.durable(&applied),
        Err(error) => tracing::error!(%error, "could not flush storage at shutdown"),
    }
    Ok(())
}

fn round(storage: &Storage, events: &impl MaintenanceEvents) -> Result<(), EngineError> {
    events.durable(&storage.persist()?);
    let collected = storage.collect(COLLECT_PER_ROUND)?;
    // The removals of garbage collection stay in memory until the next pass makes them durable.
    let has_more = storage.compact()?;
    if collected >= COLLECT_PER_ROUND {
        storage.dirty.hurry();
    } else if has_more || collected > 0 {
        storage.dirty.mark();
    }
    Ok(())
}
