//! The state that a shard's task shares with other tasks, and the calls that they make without it.
//!
//! A message through the inbox costs more than the state machine's work on a vote. So another task
//! may lock the machine and step it on its own thread:
//!
//! | input | is passed directly if |
//! | --- | --- |
//! | a request to close a timestamp | the answer is its only output |
//! | a decision | the shard leads, is not draining, and has no large transaction or output pending |
//! | a participant's prepare | the same, it is small, and it overtakes no decision in the inbox |
//!
//! A caller never waits for the lock; it uses the inbox instead. The machine gets the same inputs
//! either way, in an order that the protocol allows. The caller takes only the vote. Other outputs,
//! such as the append of a ceiling, stay under the lock until the task's next step, so the task
//! performs them in the machine's order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard, RwLock};
use protocol::adjudication::{ClosedTimestamp, ShardMessage};
use protocol::threshold::Threshold;
use protocol::{ShardId, Timestamp};
use runtime::Clock;
use runtime::fault_injection::{Site, fires};

use crate::machine::{Adjudicator, Input, Output, VoteRange};
use crate::metrics::Metrics;
use crate::pending_writes::PendingWrites;

/// Work on more keys than this is left to the shard's task, on a worker thread.
const INLINE_KEYS: Threshold = Threshold::new(1_024, 4..=64);

/// A message and the shard that it is for.
pub(crate) type Addressed = (ShardId, ShardMessage);

/// The number of keys that a shard must check or append for `message`.
pub(crate) fn keys_of(message: &ShardMessage) -> usize {
    match message {
        ShardMessage::Commit(request) => {
            request.writes.len() + request.row_deltas.len() + request.checks.len()
        }
        ShardMessage::Prepare(prepare) => {
            let appended = prepare.deciding_part.as_ref();
            prepare.part.keys.len()
                + appended.map_or(0, |part| part.writes.len() + part.row_deltas.len())
        }
        ShardMessage::Vote(_) | ShardMessage::Decision(_) | ShardMessage::Status(_) => 0,
    }
}

struct Locked {
    machine: Adjudicator,
    /// The outputs of a direct call that the task has yet to perform.
    outputs: Vec<Output>,
    /// When the task sends the next [`Input::Tick`]. It stays set when its vote is decided, so that
    /// the following votes, whose deadlines are no earlier, need not wake the task.
    timer: Option<Timestamp>,
    /// Whether a large transaction may be fenced or waiting, so that a decision may take long.
    has_large_transaction: bool,
}

impl Locked {
    /// Moves the timer to the machine's next deadline if that is earlier. Returns whether it was.
    fn advance_timer(&mut self) -> bool {
        let is_earlier = |at: &Timestamp| self.timer.is_none_or(|timer| *at < timer);
        let earlier = self.machine.next_wake().filter(is_earlier);
        self.timer = earlier.or(self.timer);
        earlier.is_some()
    }

    fn accepts_calls(&self) -> bool {
        self.machine.is_leading()
            && !self.machine.is_draining()
            && self.outputs.is_empty()
            && !self.has_large_transaction
    }
}

/// The result of [`Published::call`].
pub(crate) struct Called {
    /// The vote on the prepare, unless that has to wait. The caller must send it.
    pub vote: Option<Addressed>,
    /// Whether the caller must wake the shard's task, which has outputs to perform, commits to
    /// flush or a timer to set.
    pub needs_task: bool,
}

/// The shared state of one shard.
pub(crate) struct Published {
    locked: Mutex<Locked>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    /// The number of transactions that the shard has voted for and whose outcome it does not know
    /// yet. The crossbar's deliveries are passed to the shard only while this is not zero. It is
    /// updated before a vote is sent, or the shard could miss the commit that it has voted for.
    pub open_votes: AtomicUsize,
    /// The number of decisions in the inbox. A prepare that overtook one could meet the fences of
    /// a transaction that is already acknowledged.
    pub queued_decisions: AtomicUsize,
    /// The number of commits and prepares so far.
    pub writes: AtomicU64,
    /// [`Adjudicator::vote_range`], as of its last step.
    pub vote_range: Mutex<Option<VoteRange>>,
    /// The highest closed timestamp so far. A closed timestamp stays valid forever, so a request to
    /// close the same or a lower timestamp is answered from this field.
    closed: Mutex<Option<ClosedTimestamp>>,
    /// The journal's measured append latency, which determines how far ahead of the clock the shard
    /// chooses commit timestamps.
    pub append_nanos: Mutex<Option<u64>>,
    /// The keys of the shard's appended commits. `None` unless the lead is short, or lately was.
    pub pending: RwLock<Option<PendingWrites>>,
}

impl Published {
    pub fn new(machine: Adjudicator, clock: Arc<dyn Clock>) -> Published {
        let (open_votes, queued_decisions, closed, append_nanos, pending) = Default::default();
        let metrics = Metrics::new(ShardId(machine.journal().0));
        let locked = Mutex::new(Locked {
            machine,
            outputs: Vec::new(),
            timer: None,
            has_large_transaction: false,
        });
        Published {
            locked,
            clock,
            metrics,
            open_votes,
            queued_decisions,
            writes: AtomicU64::new(0),
            vote_range: Mutex::default(),
            closed,
            append_nanos,
            pending,
        }
    }

    pub fn machine(&self) -> MappedMutexGuard<'_, Adjudicator> {
        MutexGuard::map(self.locked.lock(), |locked| &mut locked.machine)
    }

    /// When the task must send the next [`Input::Tick`].
    pub fn timer(&self) -> Option<Timestamp> {
        let mut locked = self.locked.lock();
        locked.advance_timer();
        locked.timer
    }

    /// Steps the machine for the shard's task. `outputs` first gets what direct calls have left.
    pub fn step(&self, input: Input, outputs: &mut Vec<Output>) {
        let is_large = matches!(&input, Input::Message(one) if keys_of(one) > INLINE_KEYS.get());
        if matches!(input, Input::Message(ShardMessage::Commit(_) | ShardMessage::Prepare(_))) {
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
        let mut locked = self.locked.lock();
        if matches!(input, Input::Tick) {
            locked.timer = None;
        }
        outputs.append(&mut locked.outputs);
        locked.machine.step(self.clock.now(), input, outputs);
        self.open_votes.store(locked.machine.open_votes(), Ordering::SeqCst);
        *self.vote_range.lock() = locked.machine.vote_range();
        if is_large || locked.has_large_transaction {
            let sizes = locked.machine.sizes();
            locked.has_large_transaction = sizes.fences + sizes.waiting > 0;
        }
    }

    /// Steps the machine with `message` on the caller's thread. Returns the message if it must go
    /// through the inbox.
    pub fn call(&self, message: ShardMessage) -> Result<Called, ShardMessage> {
        let (is_direct, prepared) = match &message {
            ShardMessage::Prepare(prepare) => {
                let is_direct = prepare.deciding_part.is_none()
                    && keys_of(&message) <= INLINE_KEYS.get()
                    && self.queued_decisions.load(Ordering::SeqCst) == 0;
                (is_direct, Some(prepare.id))
            }
            ShardMessage::Decision(_) => (true, None),
            ShardMessage::Commit(_) | ShardMessage::Vote(_) | ShardMessage::Status(_) => {
                (false, None)
            }
        };
        if !is_direct || fires(Site::ShardBusy) {
            return Err(message);
        }
        let Some(mut guard) = self.locked.try_lock().filter(|locked| locked.accepts_calls()) else {
            return Err(message);
        };
        let locked = &mut *guard;
        self.writes.fetch_add(u64::from(prepared.is_some()), Ordering::Relaxed);
        // A decision may let a waiting commit join the next entry, which has no output.
        let may_commit = prepared.is_none() && locked.machine.sizes().waiting > 0;
        locked.machine.step(self.clock.now(), Input::Message(message), &mut locked.outputs);
        self.open_votes.store(locked.machine.open_votes(), Ordering::SeqCst);
        *self.vote_range.lock() = locked.machine.vote_range();
        let vote = match locked.outputs.pop() {
            Some(Output::Send { to, message: ShardMessage::Vote(vote) })
                if Some(vote.id) == prepared =>
            {
                Some((to, ShardMessage::Vote(vote)))
            }
            other => {
                locked.outputs.extend(other);
                None
            }
        };
        let needs_task = locked.advance_timer() || may_commit || !locked.outputs.is_empty();
        Ok(Called { vote, needs_task })
    }

    /// Closes `at_least` on the caller's thread. Returns `None` if the shard's task must do it,
    /// because the shard is busy or has to append or wait first.
    pub fn close_directly(&self, at_least: Timestamp) -> Option<ClosedTimestamp> {
        let known = *self.closed.lock();
        if known.is_some_and(|closed| closed.up_to >= at_least) {
            return known;
        }
        let mut locked = self.locked.try_lock()?;
        let closed = locked.machine.close_if_idle(self.clock.now(), at_least)?;
        *self.vote_range.lock() = locked.machine.vote_range();
        drop(locked);
        self.metrics.closed_timestamp();
        self.note_closed(closed);
        Some(closed)
    }

    pub fn note_closed(&self, closed: ClosedTimestamp) {
        let mut furthest = self.closed.lock();
        if furthest.is_none_or(|known| known.up_to < closed.up_to) {
            *furthest = Some(closed);
        }
    }
}

#[cfg(test)]
mod tests;
