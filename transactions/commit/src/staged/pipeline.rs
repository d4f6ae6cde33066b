//! Keeps several steps of a large transaction in flight, at its [`Pace`]. They may commit in any
//! order, and a step that fails is handed back. All waits here block the calling thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use protocol::transaction::{CommitRequest, Write};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, timeout_at};
use types::SqlResult;

use crate::Committer;
use crate::staged::pace::{Pace, STEP_INTERVAL};

/// Steps overlap only while those of the whole process have at most this size. That leaves half of
/// what a leader accepts from one node to other commits.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// On a small node, that size is this fraction of the node's memory limit.
const NODE_FRACTION: usize = 64;

static IN_FLIGHT_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Outcome {
    began: Instant,
    pace: Pace,
    /// The time until the step was visible; `None` if it was refused or its outcome is unknown.
    elapsed: Option<Duration>,
    writes: Vec<Write>,
}

/// A step in flight. Dropping it reports its outcome, so the pipeline also hears of a cancelled task.
struct Step {
    outcome: Outcome,
    bytes: usize,
    sender: UnboundedSender<Outcome>,
}

impl Step {
    fn note_visible(&mut self) {
        self.outcome.elapsed = Some(self.outcome.began.elapsed());
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        IN_FLIGHT_BYTES.fetch_sub(self.bytes, Ordering::Relaxed);
        let writes = std::mem::take(&mut self.outcome.writes);
        // The send fails only if the transaction has stopped waiting.
        let _ = self.sender.send(Outcome { writes, ..self.outcome });
    }
}

pub(super) struct Pipeline {
    pub pace: Pace,
    /// The steps whose outcome has not been received. [`Pace::in_flight_max`] bounds them.
    in_flight: usize,
    sender: UnboundedSender<Outcome>,
    outcomes: UnboundedReceiver<Outcome>,
    /// When the next step may begin, if others are still in flight.
    next_at: Instant,
    /// When the newest step that is known to have committed began.
    committed_at: Option<Instant>,
    failed: Vec<Vec<Write>>,
}

impl Pipeline {
    pub fn new(pace: Pace) -> Pipeline {
        let ((sender, outcomes), next_at) = (unbounded_channel(), Instant::now());
        let (committed_at, failed) = (None, Vec::new());
        Pipeline { pace, in_flight: 0, sender, outcomes, next_at, committed_at, failed }
    }

    pub fn committed_at(&self) -> Option<Instant> {
        self.committed_at
    }

    /// If so, the caller must [drain](Pipeline::drain) the pipeline before it starts another step.
    pub fn has_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Submits `request` in its turn, and returns when there is room for another step. If it fails,
    /// [`Pipeline::drain`] returns `writes`.
    pub fn start(
        &mut self,
        committer: &Arc<Committer>,
        request: CommitRequest,
        writes: Vec<Write>,
    ) -> SqlResult<()> {
        let bytes = request.writes.size_bytes();
        let bytes_max =
            IN_FLIGHT_BYTES_MAX.min(limits::Budget::installed().node_bytes / NODE_FRACTION);
        while self.in_flight > 0 && self.receive(committer, Some(self.next_at))? {}
        while self.in_flight > 0 && IN_FLIGHT_BYTES.load(Ordering::Relaxed) + bytes > bytes_max {
            self.receive(committer, None)?;
        }
        if self.in_flight > 0 {
            metrics::counter!("quorate_txn_overlapping_steps_total").increment(1);
        }
        let outcome = Outcome { began: Instant::now(), pace: self.pace, elapsed: None, writes };
        (self.in_flight, self.next_at) =
            (self.in_flight + 1, outcome.began + STEP_INTERVAL.duration());
        IN_FLIGHT_BYTES.fetch_add(bytes, Ordering::Relaxed);
        let mut step = Step { outcome, bytes, sender: self.sender.clone() };
        let committing = committer.commit_visibly(request);
        // A task takes the time, because this thread may be building the next step by then.
        committer.host.spawn(Box::pin(async move {
            if committing.await.is_ok() {
                step.note_visible();
            }
        }));
        while self.in_flight >= self.pace.in_flight_max() {
            self.receive(committer, None)?;
        }
        Ok(())
    }

    /// Waits for all steps, and returns the writes of those that may not have committed.
    pub fn drain(&mut self, committer: &Committer) -> SqlResult<Vec<Vec<Write>>> {
        while self.in_flight > 0 {
            self.receive(committer, None)?;
        }
        Ok(std::mem::take(&mut self.failed))
    }

    /// Waits for the outcome of one step. Returns false if none has come by the `deadline`.
    fn receive(&mut self, committer: &Committer, deadline: Option<Instant>) -> SqlResult<bool> {
        let outcomes = &mut self.outcomes;
        let received = committer.block_on_interruptibly(async {
            match deadline {
                Some(deadline) => timeout_at(deadline, outcomes.recv()).await.ok().flatten(),
                None => outcomes.recv().await,
            }
        })?;
        let Some(Outcome { began, pace, elapsed, writes }) = received else { return Ok(false) };
        self.in_flight -= 1;
        match elapsed {
            Some(elapsed) => {
                self.pace = self.pace.after(pace, elapsed);
                self.committed_at = self.committed_at.max(Some(began));
            }
            None => self.failed.push(writes),
        }
        Ok(true)
    }
}
