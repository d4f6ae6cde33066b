//! The background thread that merges the write buffer. It sleeps while the buffer is empty.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use protocol::threshold::Threshold;

use crate::storage::Storage;

/// A commit is merged after at most this many milliseconds, so that reads soon find an empty buffer.
const MERGE_DELAY: Threshold = Threshold::new(1_000, 1..=64);

#[derive(Default)]
struct State {
    is_running: bool,
    is_requested: bool,
    is_urgent: bool,
}

/// Connects the merging thread with commits and reads.
#[derive(Default)]
pub(crate) struct Signal {
    state: Mutex<State>,
    requested: Condvar,
    progressed: Condvar,
    /// Whether the last merge has failed, on any thread.
    has_failed: AtomicBool,
    busy_nanos: AtomicU64,
}

impl Signal {
    /// Requests a merge: at once if `is_urgent`, and otherwise after [`MERGE_DELAY`].
    pub fn request(&self, is_urgent: bool) {
        let mut state = self.state.lock();
        if !state.is_requested || is_urgent && !state.is_urgent {
            (state.is_requested, state.is_urgent) = (true, is_urgent);
            self.requested.notify_one();
        }
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub fn note_result(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::Relaxed);
        self.note_progress();
    }

    pub(super) fn note_progress(&self) {
        let _state = self.state.lock();
        self.progressed.notify_all();
    }

    /// Waits for the thread's merges while `is_full`. Returns early if there is no such thread, or a
    /// merge has failed.
    pub fn wait_while(&self, is_full: impl Fn() -> bool) {
        let mut state = self.state.lock();
        while state.is_running && !self.has_failed() && is_full() {
            (state.is_requested, state.is_urgent) = (true, true);
            self.requested.notify_one();
            self.progressed.wait(&mut state);
        }
    }

    /// The time that the thread has spent on merges since the last call.
    pub fn take_busy_nanos(&self) -> u64 {
        self.busy_nanos.swap(0, Ordering::Relaxed)
    }

    /// Waits until a merge is due. Returns `false` at shutdown.
    fn wait_for_request(&self) -> bool {
        let mut state = self.state.lock();
        self.requested.wait_while(&mut state, |state| state.is_running && !state.is_requested);
        let is_early = |state: &mut State| state.is_running && !state.is_urgent;
        self.requested.wait_while_for(&mut state, is_early, MERGE_DELAY.duration());
        (state.is_requested, state.is_urgent) = (false, false);
        state.is_running
    }

    fn set_running(&self, is_running: bool) {
        self.state.lock().is_running = is_running;
        self.requested.notify_all();
        self.progressed.notify_all();
    }
}

/// The handle of the merging thread. Dropping it stops the thread; commits then merge by themselves.
pub(crate) struct Merger {
    storage: Arc<Storage>,
    thread: Option<JoinHandle<()>>,
}

impl Merger {
    pub fn start(storage: Arc<Storage>) -> std::io::Result<Merger> {
        let mut merger = Merger { storage: Arc::clone(&storage), thread: None };
        storage.buffer.signal.set_running(true);
        let thread = std::thread::Builder::new().name("storage-merge".to_owned());
        merger.thread = Some(thread.spawn(move || run(&storage))?);
        Ok(merger)
    }
}

impl Drop for Merger {
    fn drop(&mut self) {
        self.storage.buffer.signal.set_running(false);
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the merging thread has panicked");
        }
    }
}

fn run(storage: &Storage) {
    let signal = &storage.buffer.signal;
    while signal.wait_for_request() {
        let (began, had_failed) = (Instant::now(), signal.has_failed());
        // The next commit or checkpoint repeats a failed merge, and reports its error.
        match storage.merge() {
            Ok(()) if had_failed => storage.dirty.mark(),
            Ok(()) => storage.request_due_checkpoint(),
            Err(_) => {
                signal.request(false);
                storage.dirty.mark();
            }
        }
        signal.busy_nanos.fetch_add(began.elapsed().as_nanos() as u64, Ordering::Relaxed);
    }
}
