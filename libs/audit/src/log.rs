//! Takes a node's audit lines, and makes each caller wait for its own.
//!
//! A caller writes to a regular file itself, if no other line is waiting. Every other line goes
//! through the queue to the writer thread, so that a stalled reader blocks only that thread.
//!
//! Sending the lines of regular files through that thread too would cost two thread switches each.
//! Without the wait, a killed node would lose the lines of answers that clients already have. Lines
//! are not synced, because each audited read would then be as slow as a commit.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use runtime::clock::counter_nanos;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::output::{Health, Output, count};
use crate::queue::{Entry, Queue};
use crate::{Class, Event, Floor, Line};

/// How often the owner of a log calls [`Log::maintain`].
pub const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for a line. A write that has taken this long is *stalled*, and nobody waits
/// behind it.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// A longer wait first moves the thread's other tasks to another thread.
const SHORT_WAIT: Duration = Duration::from_micros(500);
/// The most lines about unauthenticated clients in one [`MAINTENANCE_INTERVAL`]. Without a limit,
/// anyone who can connect could fill the disk.
pub(crate) const MAXIMUM_REFUSALS: u64 = 100;
const WRITER_STACK_BYTES: usize = 512 << 10;
const QUEUE_FULL: &str = "its queue was full";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    StandardError,
    File(PathBuf),
}

/// What happens to an action whose line cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    Continue,
    Refuse,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub destination: Destination,
    /// The mode of a file that the log creates.
    pub file_mode: u32,
    pub floor: Floor,
    pub on_failure: OnFailure,
    /// [`PATIENCE`], except in tests.
    pub patience: Duration,
    pub node: u32,
}

/// A line was not written, and its action must not happen.
#[derive(Debug, thiserror::Error)]
#[error("could not write the audit log")]
pub struct Unwritten;

pub struct Log {
    config: Config,
    shared: Arc<Shared>,
    health: Arc<Mutex<Health>>,
    has_started: AtomicBool,
    /// The lines about unauthenticated clients in this interval, written or not.
    refusals: AtomicU64,
}

/// `output` is held during a write, and is locked before `queue`.
struct Shared {
    output: Mutex<Output>,
    queue: Mutex<Queue>,
    queued: Condvar,
}

impl Shared {
    fn write_queued(&self) {
        loop {
            let mut queue = self.queue.lock();
            self.queued.wait_while(&mut queue, |queue| queue.is_empty() && !queue.is_closed);
            drop(queue);
            // An entry is taken under this lock, so that no direct write overtakes it.
            let mut output = self.output.lock();
            let Some(entry) = self.queue.lock().pop() else { return };
            match entry {
                Entry::Line(line, nanos, receipt) => {
                    // The caller may have stopped waiting.
                    let _ = receipt.send(output.append_at(&line, nanos));
                }
                Entry::Dropped(lines) => {
                    if lines > 0 {
                        output.skip(lines, QUEUE_FULL.to_owned());
                    }
                    drop(output.report_gap());
                }
            }
        }
    }
}

/// Whether the line was written within `limit`.
fn wait_for(receipt: &Receiver<bool>, limit: Duration) -> bool {
    match receipt.recv_timeout(limit.min(SHORT_WAIT)) {
        Err(RecvTimeoutError::Timeout) if limit > SHORT_WAIT => {}
        answer => return answer == Ok(true),
    }
    let wait = || receipt.recv_timeout(limit) == Ok(true);
    match Handle::try_current().is_ok_and(|one| one.runtime_flavor() == RuntimeFlavor::MultiThread)
    {
        true => tokio::task::block_in_place(wait),
        false => wait(),
    }
}

impl Log {
    /// Opens the log. If its floor is empty and it has no file, it writes nothing until a session
    /// asks for a line.
    pub fn open(config: Config) -> io::Result<Log> {
        let health = Arc::<Mutex<Health>>::default();
        let mut output = Output::open(config.clone(), Arc::clone(&health))?;
        let is_configured = output.file.is_some() || config.floor != Floor::default();
        if is_configured {
            output.start();
        }
        let (queue, queued) = Default::default();
        let shared = Arc::new(Shared { output: Mutex::new(output), queue, queued });
        let (writer, thread) = (Arc::clone(&shared), std::thread::Builder::new());
        let thread = thread.name("audit-log".to_owned()).stack_size(WRITER_STACK_BYTES);
        thread.spawn(move || writer.write_queued())?;
        Ok(Log { config, shared, health, has_started: is_configured.into(), refusals: 0.into() })
    }

    pub fn floor(&self) -> &Floor {
        &self.config.floor
    }

    pub fn destination(&self) -> &Destination {
        &self.config.destination
    }

    /// Whether any line was given to the log.
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// Writes a line. Fails only if it is lost or late, and the log refuses unlogged actions.
    pub fn write(&self, line: &Line) -> Result<(), Unwritten> {
        match (self.append(line), self.config.on_failure) {
            (true, _) | (false, OnFailure::Continue) => Ok(()),
            (false, OnFailure::Refuse) => Err(Unwritten),
        }
    }

    /// Writes an event that cannot be refused, if the floor has its class.
    pub fn record(&self, event: &Event<'_>) {
        if self.config.floor.classes.has(event.class) {
            self.append(&event.line());
        }
    }

    /// As [`Log::record`], for the refusal of a client that has not authenticated. Beyond a fixed
    /// rate, these are only counted.
    pub fn record_refusal(&self, event: &Event<'_>) {
        if self.config.floor.classes.has(event.class)
            && self.refusals.fetch_add(1, Ordering::Relaxed) < MAXIMUM_REFUSALS
        {
            self.append(&event.line());
        }
    }

    /// Follows a rotation of the file, reports lost lines if that is possible again, and syncs the
    /// file. It blocks.
    pub fn maintain(&self) {
        let omitted = self.refusals.swap(0, Ordering::Relaxed).saturating_sub(MAXIMUM_REFUSALS);
        if omitted > 0 {
            let (lost, detail) = (Some(omitted), Some("too many refused clients"));
            self.append(&Event { lost, detail, ..Event::new(Class::Log, "OMITTED") }.line());
        }
        let Some(mut output) = self.shared.output.try_lock_for(MAINTENANCE_INTERVAL) else {
            return;
        };
        output.follow_rotation();
        if self.health.lock().gap.is_some() {
            self.shared.queue.lock().push_dropped(0);
            self.shared.queued.notify_one();
        }
        let unsynced = output.take_unsynced();
        drop(output);
        for error in unsynced.iter().flatten().filter_map(|file| file.sync_data().err()) {
            // Pipes and devices cannot be synced, and report that as invalid input.
            if error.kind() != io::ErrorKind::InvalidInput {
                tracing::error!(%error, "could not sync the audit log");
                let cause = format!("earlier lines may not be on disk: {error}");
                self.shared.output.lock().skip(0, cause);
            }
        }
    }

    /// Ends the run, after the queued lines unless the output is stalled. The lack of this line shows
    /// that a node was killed, or could not write.
    pub fn stop(&self) {
        if !self.has_started() {
            return;
        }
        self.maintain();
        if let Some(receipt) = self.enqueue(&Event::new(Class::Log, "STOP").line()) {
            while receipt.recv_timeout(self.config.patience / 10) == Err(RecvTimeoutError::Timeout)
                && self.writing_for() < self.config.patience
            {}
        }
        self.maintain();
    }

    /// A message for the node's status, while lines are lost, late or in the wrong file.
    pub fn warning(&self) -> Option<String> {
        let (dropped, stalled) = (self.shared.queue.lock().dropped, self.writing_for());
        let health = self.health.lock();
        let lost = dropped + health.gap.as_ref().map_or(0, |(lost, _)| *lost);
        let (cause, remedy) = match (&health.gap, &health.reopen_error) {
            _ if stalled >= self.config.patience => (
                format!("a write has been blocked for {} s", stalled.as_secs()),
                "Check its reader or its disk",
            ),
            (Some((_, cause)), None) => (cause.clone(), "Make room for it, or restart its reader"),
            (Some((_, cause)), Some(_)) => (cause.clone(), "Let the node's user create the file"),
            (None, Some(error)) => {
                return Some(format!(
                    "The audit log was renamed or deleted, and cannot be opened again ({error}). Let the node's user create and write the file."
                ));
            }
            (None, None) if dropped > 0 => (QUEUE_FULL.to_owned(), "Check its reader or its disk"),
            (None, None) => return None,
        };
        let effect = match self.config.on_failure {
            OnFailure::Continue => "",
            OnFailure::Refuse => ", and audited logins and statements are refused",
        };
        Some(format!(
            "The audit log cannot be written ({cause}): {lost} lines are lost{effect}. {remedy}."
        ))
    }

    #[cfg(test)]
    pub(crate) fn output(&self) -> MutexGuard<'_, Output> {
        self.shared.output.lock()
    }

    /// How long the running write has taken; zero if there is none.
    fn writing_for(&self) -> Duration {
        let since = self.health.lock().writing_since;
        let nanos = since.and_then(|since| u64::try_from(counter_nanos() - since).ok());
        Duration::from_nanos(nanos.unwrap_or(0))
    }

    /// The output, if the caller may write to it itself.
    fn direct_output(&self) -> Option<MutexGuard<'_, Output>> {
        if self.config.destination == Destination::StandardError {
            return None;
        }
        let output = &self.shared.output;
        let wait = || output.try_lock_for(SHORT_WAIT.saturating_sub(self.writing_for()));
        let output = output.try_lock().or_else(wait)?;
        (output.is_regular && self.shared.queue.lock().is_empty()).then_some(output)
    }

    /// Returns whether the line was written in time. A late line stays in the queue.
    fn append(&self, line: &Line) -> bool {
        if let Some(mut output) = self.direct_output() {
            return output.append(line);
        }
        let limit = self.config.patience.saturating_sub(self.writing_for());
        self.enqueue(line).is_some_and(|receipt| wait_for(&receipt, limit))
    }

    fn enqueue(&self, line: &Line) -> Option<Receiver<bool>> {
        self.has_started.store(true, Ordering::Relaxed);
        let receipt = self.shared.queue.lock().push(line);
        self.shared.queued.notify_one();
        if receipt.is_none() {
            count("lost", 1);
        }
        receipt
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.queued.notify_one();
    }
}
