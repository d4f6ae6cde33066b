//! The background thread that collects garbage once a second, and runs checkpoints on their own
//! [`schedule`]. It sleeps while storage has nothing that is not durable.

mod schedule;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use protocol::Timestamp;
use protocol::delivery::Delivery;
use protocol::slots::SlotSet;
use protocol::threshold::Threshold;

use self::schedule::{Round, Schedule, journal_bytes_max};
use crate::buffer::Merger;
use crate::engine::EngineError;
use crate::layout::Applied;
use crate::storage::Storage;

/// The most garbage items that the maintenance thread removes in one round.
pub(crate) const COLLECT_PER_ROUND: u64 = 200_000;
/// About what a journal stores for a transaction besides its writes.
const TRANSACTION_BYTES: usize = 128;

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

    /// Like [`DirtyFlag::mark`], but also ends the pause before the next round.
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
    /// and clears the flag. Returns whether the whole pause has passed, or `None` at shutdown.
    fn wait(&self, pause: std::time::Duration) -> Option<bool> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !state.dirty && !state.stopping);
        let may_wait = |state: &mut State| !state.stopping && !state.is_urgent;
        let has_waited = self.changed.wait_while_for(&mut state, may_wait, pause).timed_out();
        (state.dirty, state.is_urgent) = (false, false);
        (!state.stopping).then_some(has_waited)
    }
}

/// What other threads tell the maintenance thread about the need for a checkpoint.
#[derive(Default)]
pub(crate) struct CheckpointSignals {
    /// The size of the journal entries that were applied since storage was opened.
    journal_bytes: AtomicU64,
    is_requested: AtomicBool,
}

impl CheckpointSignals {
    pub fn note_applied(&self, delivery: &Delivery) {
        let transactions = delivery.transactions.iter();
        let bytes: usize =
            transactions.map(|one| TRANSACTION_BYTES + one.writes.size_bytes()).sum();
        self.journal_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Makes the next round run a checkpoint and report its positions.
    pub fn request(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
    }
}

/// The handle of storage's background maintenance thread. Dropping the handle stops the thread.
pub struct Maintenance {
    storage: Arc<Storage>,
    threads: Vec<JoinHandle<()>>,
    _merger: Merger,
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
        storage.checkpoints.request();
        storage.dirty.mark();
        let _merger = Merger::start(storage.clone())?;
        let worker = storage.clone();
        let thread = std::thread::Builder::new().name("storage".to_owned()).spawn(move || {
            if let Err(error) = worker.fail_on_panic(|| run(&worker, &events)) {
                events.failed(&error);
            }
        })?;
        let mut maintenance =
            Maintenance { storage: storage.clone(), threads: vec![thread], _merger };
        // This needs a thread of its own, because a round of the other one can take long.
        let release_views = move || {
            while storage.paused_scans.has_views.wait(VIEW_LIFETIME.duration()).is_some() {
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
    let mut schedule = Schedule::default();
    while let Some(has_waited) = storage.dirty.wait(storage.options().persist_every) {
        match round(storage, events, &mut schedule, has_waited) {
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

/// Garbage is collected first, so that the checkpoint does not store it.
fn round(
    storage: &Storage,
    events: &impl MaintenanceEvents,
    schedule: &mut Schedule,
    has_waited: bool,
) -> Result<(), EngineError> {
    let collected = match storage.collect(COLLECT_PER_ROUND) {
        Err(error @ (EngineError::Corrupt(_) | EngineError::Fatal(_))) => return Err(error),
        // After any other failure, the checkpoint must still run.
        collected => collected,
    };
    let (engine, signals) = (storage.engine(), &storage.checkpoints);
    let needs_all_commits = signals.is_requested.swap(false, Ordering::Relaxed);
    let round = Round {
        has_waited,
        is_requested: needs_all_commits || engine.should_persist(),
        collected: *collected.as_ref().unwrap_or(&1),
        journal_bytes: signals.journal_bytes.load(Ordering::Relaxed),
        dirty_bytes: engine.dirty_bytes(),
        free_bytes: engine.free_bytes(),
    };
    let is_filtered = storage.filtered_up_to() > Timestamp::ZERO;
    let received = if is_filtered { storage.slots().needed() } else { SlotSet::ALL };
    if schedule.is_due(round, journal_bytes_max(storage.options().journal_bytes, received)) {
        let applied =
            if needs_all_commits { storage.persist() } else { storage.persist_promptly() };
        events.durable(&applied.inspect_err(|_| signals.request())?);
        *schedule = Schedule::after_checkpoint(round);
    } else {
        storage.dirty.mark();
    }
    if collected? >= COLLECT_PER_ROUND {
        storage.dirty.hurry();
    }
    if storage.compact()? {
        storage.dirty.mark();
    }
    Ok(())
}
