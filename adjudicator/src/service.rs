//! One shard's task: feeds the state machine and does what it says.
//!
//! The task takes whatever is in the inbox, steps through all of it, and then flushes: what a batch has decided is one
//! journal entry. Appends are started in order and may be in flight at the same time; their results are polled here and
//! fed back as inputs. The only timer is the state machine's own deadline, so an idle shard never wakes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::adjudication::{BumpError, Promise, PromiseAhead, ShardMessage, ShardStatus};
use protocol::journal::{BoxFuture, Journal, JournalEntry, JournalError, Leadership, Position};
use protocol::transaction::Outcome;
use protocol::{ShardId, Timestamp, TransactionId};
use runtime::Clock;
use runtime::mischief::{Mark, Site, fires, reached};
use tokio::sync::{mpsc, oneshot};

use crate::adjudicator::{Adjudicator, Input, Output};
use crate::cluster::Peers;
use crate::handover::Handover;
use crate::lead::Quantile;
use crate::measure::Measure;

/// Requests that wait for a shard's task.
pub(crate) const INBOX: usize = 8_192;
/// Inputs taken in one batch.
const BATCH: usize = 1_024;
/// How long to wait before asking for leadership again after the journal refused to say.
const LEAD_RETRY: Duration = Duration::from_millis(100);
/// How long to wait before asking again after an append was refused. A leader that a majority does not hear still counts as
/// the leader and takes no appends: without a pause it would be asked and refused as fast as the processor goes.
const RELEAD_PAUSE: Duration = Duration::from_millis(20);
/// A wait for a timestamp reads the clock again this often, because the clock may step forward.
const CLOCK_RECHECK: Duration = Duration::from_millis(250);
/// A timestamp further ahead is not closed early: the commits of other shards would have to wait until it has passed.
const CLOSE_EARLY_NANOS: u64 = 2_000_000;
/// Of an outcome that is late on purpose.
const LATE: Duration = Duration::from_millis(50);

/// What can be asked of a shard.
pub(crate) enum Request {
    /// From a coordinator that wants to know the outcome.
    Commit {
        message: ShardMessage,
        id: TransactionId,
        reply: oneshot::Sender<Outcome>,
    },
    Status {
        message: ShardMessage,
        id: TransactionId,
        reply: oneshot::Sender<ShardStatus>,
    },
    /// From another shard, or a part of a transaction that another shard leads.
    Message(ShardMessage),
    Bump {
        at_least: Timestamp,
        reply: oneshot::Sender<Result<Promise, BumpError>>,
    },
    /// A promise ahead of time, and from now on commits as far ahead.
    Ahead {
        lead_nanos: u64,
        reply: oneshot::Sender<Option<PromiseAhead>>,
    },
    Seen {
        after: Timestamp,
        up_to: Timestamp,
        committed: Arc<Vec<(TransactionId, Timestamp)>>,
    },
    /// Begins a planned transfer, which lasts until the sender of `ended` is dropped.
    Drain {
        reply: oneshot::Sender<Arc<Handover>>,
        ended: oneshot::Receiver<()>,
    },
    Offer {
        handover: Arc<Handover>,
        taken: oneshot::Sender<()>,
    },
    /// How things stand.
    Standing {
        reply: oneshot::Sender<Standing>,
    },
}

/// How a shard stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Standing {
    pub leading: bool,
    /// `tau_start` below this is refused.
    pub floor: Timestamp,
    pub ceiling: Timestamp,
    /// Keys in the conflict memory.
    pub keys: usize,
}

/// What others read of a shard without asking it.
#[derive(Default)]
pub(crate) struct Visible {
    /// Votes that are not settled, for whoever feeds the shard with what was delivered.
    pub unsettled: AtomicUsize,
    /// The furthest promise so far. A promise stays true for ever, so it answers every request up to it.
    pub promise: Mutex<Option<Promise>>,
    /// See [`Quantile::of_appends`].
    pub append_nanos: Mutex<Option<u64>>,
}

/// The number, what came of it, and after how long.
type AppendResult = (u64, Result<Position, JournalError>, Duration);

pub(crate) struct Service {
    machine: Adjudicator,
    shard: ShardId,
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
    peers: Arc<dyn Peers>,
    inbox: mpsc::Receiver<Request>,
    appends: FuturesUnordered<BoxFuture<AppendResult>>,
    leading: Option<BoxFuture<Result<Leadership, JournalError>>>,
    commits: HashMap<TransactionId, Vec<oneshot::Sender<Outcome>>>,
    questions: HashMap<TransactionId, Vec<oneshot::Sender<ShardStatus>>>,
    bumps: HashMap<u64, oneshot::Sender<Result<Promise, BumpError>>>,
    aheads: HashMap<u64, oneshot::Sender<Option<PromiseAhead>>>,
    next_token: u64,
    handover: Option<oneshot::Sender<Arc<Handover>>>,
    transfer_ended: Option<oneshot::Receiver<()>>,
    /// The last append was refused because another node leads or the journal is closed.
    deposed: bool,
    append_time: Quantile,
    shared: Arc<Visible>,
    outputs: Vec<Output>,
    measure: Measure,
}

impl Service {
    pub fn new(
        machine: Adjudicator,
        shard: ShardId,
        journal: Arc<dyn Journal>,
        clock: Arc<dyn Clock>,
        peers: Arc<dyn Peers>,
        inbox: mpsc::Receiver<Request>,
        shared: Arc<Visible>,
    ) -> Service {
        let leading = Some(journal.lead());
        Service {
            machine,
            shard,
            journal,
            clock,
            peers,
            inbox,
            appends: FuturesUnordered::new(),
            leading,
            commits: HashMap::new(),
            questions: HashMap::new(),
            bumps: HashMap::new(),
            aheads: HashMap::new(),
            next_token: 0,
            handover: None,
            transfer_ended: None,
            deposed: false,
            append_time: Quantile::new(8),
            shared,
            outputs: Vec::new(),
            measure: Measure::new(shard),
        }
    }

    /// Works until everybody who could ask is gone.
    pub async fn run(mut self) {
        let mut requests = Vec::with_capacity(BATCH);
        loop {
            let wake = self.machine.next_wake();
            let sleep = wake.map(|at| self.until(at));
            tokio::select! {
                biased;
                Some(appended) = self.appends.next(), if !self.appends.is_empty() => {
                    self.take_append(appended);
                    self.take_ready_appends();
                }
                _ = resolved(&mut self.transfer_ended), if self.transfer_ended.is_some() => {
                    self.transfer_ended = None;
                    self.step(Input::TransferEnded);
                }
                leadership = resolved(&mut self.leading), if self.leading.is_some() => {
                    self.take_leadership(leadership);
                }
                count = self.inbox.recv_many(&mut requests, BATCH) => {
                    if count == 0 {
                        return;
                    }
                }
                () = pause(sleep), if sleep.is_some() => self.step(Input::Tick),
            }
            if requests.iter().any(|request| matches!(request, Request::Commit { .. })) {
                // A task that is woken runs before those that wait already: let them bring their commits into the same entry.
                tokio::task::yield_now().await;
                let room = BATCH - requests.len();
                requests.extend(std::iter::from_fn(|| self.inbox.try_recv().ok()).take(room));
            }
            for request in requests.drain(..) {
                self.take(request);
            }
            self.step(Input::Flush);
            self.measure.sizes(self.machine.sizes());
        }
    }

    /// The machine acts when the clock is certainly past `at`.
    fn until(&self, at: Timestamp) -> Duration {
        let now = self.clock.now();
        let left = Duration::from_nanos(at.nanos_since(now.earliest).saturating_add(1));
        // During a step `latest` moves first, and `earliest` is about to follow.
        left.min(Duration::from_nanos(at.nanos_since(now.latest)) + CLOCK_RECHECK)
    }

    /// Results that are there already, so that one batch follows many appends.
    fn take_ready_appends(&mut self) {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        for _ in 0..BATCH {
            match self.appends.poll_next_unpin(&mut context) {
                std::task::Poll::Ready(Some(appended)) => self.take_append(appended),
                _ => return,
            }
        }
    }

    fn take_append(&mut self, (number, result, took): AppendResult) {
        if result.is_ok() {
            self.append_time.take(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
            let nanos = self.append_time.of_appends();
            *self.shared.append_nanos.lock() = nanos;
            self.machine.appends_take(nanos.unwrap_or_default());
        }
        self.step(Input::Appended { number, result });
    }

    fn take_leadership(&mut self, leadership: Result<Leadership, JournalError>) {
        self.leading = None;
        match leadership {
            Ok(_) if fires(Site::LeadAgain) => self.lead_after(LEAD_RETRY),
            Ok(leadership) => {
                self.step(Input::Gained(leadership));
                if self.machine.has_adopted() {
                    metrics::counter!("quorate_adjudicator_handovers_total").increment(1);
                }
            }
            // A journal that has stopped for good ends the shard's work; requests get their answer.
            Err(JournalError::Closed { .. }) => {}
            Err(_) => self.lead_after(LEAD_RETRY),
        }
    }

    fn lead_after(&mut self, pause: Duration) {
        let journal = self.journal.clone();
        self.leading = Some(Box::pin(async move {
            tokio::time::sleep(pause).await;
            journal.lead().await
        }));
    }

    fn take(&mut self, request: Request) {
        match request {
            Request::Commit { message, id, reply } => {
                self.commits.entry(id).or_default().push(reply);
                self.step(Input::Message(message));
            }
            Request::Status { message, id, reply } => {
                self.questions.entry(id).or_default().push(reply);
                self.step(Input::Message(message));
            }
            Request::Message(message) => self.step(Input::Message(message)),
            Request::Bump { reply, .. } if fires(Site::PromiseRefused) => {
                let reason = "refused on purpose".to_owned();
                // Who does not wait any more needs no answer.
                let _ = reply.send(Err(BumpError::Unavailable { reason }));
            }
            Request::Bump { at_least, reply } => {
                self.next_token += 1;
                let token = self.next_token;
                self.bumps.insert(token, reply);
                self.step(Input::Bump { token, at_least });
            }
            Request::Ahead { lead_nanos, reply } => {
                self.next_token += 1;
                let token = self.next_token;
                self.aheads.insert(token, reply);
                self.measure.lead(lead_nanos);
                self.step(Input::Ahead { token, lead_nanos });
            }
            Request::Seen { after, up_to, committed } => {
                let committed = committed.as_ref().clone();
                self.step(Input::Seen { after, up_to, committed });
            }
            Request::Drain { reply, ended } => {
                (self.handover, self.transfer_ended) = (Some(reply), Some(ended));
                self.step(Input::Drain);
            }
            Request::Offer { handover, taken } => {
                self.step(Input::Offered(handover));
                let _ = taken.send(());
            }
            Request::Standing { reply } => {
                let standing = Standing {
                    leading: self.machine.is_established(),
                    floor: self.machine.floor(),
                    ceiling: self.machine.ceiling(),
                    keys: self.machine.sizes().keys,
                };
                // Who does not wait any more needs no answer; so with all replies here.
                let _ = reply.send(standing);
            }
        }
    }

    fn step(&mut self, input: Input) {
        if let Input::Appended { result, .. } = &input {
            self.deposed =
                matches!(result, Err(JournalError::NotLeader { .. } | JournalError::Closed { .. }));
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        self.machine.step(self.clock.now(), input, &mut outputs);
        // Before a vote leaves: whoever delivers the decision must know that somebody waits for it.
        self.shared.unsettled.store(self.machine.unsettled_votes(), Ordering::SeqCst);
        for output in outputs.drain(..) {
            self.perform(output);
        }
        self.outputs = outputs;
        if !self.machine.is_draining() {
            self.handover = None;
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Append { number, entry } => {
                self.measure.entry();
                self.close_early(&entry);
                let append = self.journal.append(entry);
                let begun = tokio::time::Instant::now();
                self.appends.push(Box::pin(async move {
                    let result = append.await;
                    (number, result, begun.elapsed())
                }));
            }
            Output::Reply { id, outcome } => self.reply(id, outcome),
            Output::Send { to, message } => self.peers.send(self.shard, to, message),
            Output::Promised { token, answer } => {
                self.measure.promise();
                if let Ok(promise) = &answer {
                    let mut furthest = self.shared.promise.lock();
                    if furthest.is_none_or(|known| known.up_to < promise.up_to) {
                        *furthest = Some(*promise);
                    }
                }
                if let Some(reply) = self.bumps.remove(&token) {
                    let _ = reply.send(answer);
                }
            }
            Output::Ahead { token, promise } => {
                self.measure.promise();
                if let Some(reply) = self.aheads.remove(&token) {
                    let _ = reply.send(promise);
                }
            }
            Output::Status { id, status } => {
                for reply in self.questions.remove(&id).unwrap_or_default() {
                    let _ = reply.send(status);
                }
            }
            Output::Handover(handover) => {
                if let Some(reply) = self.handover.take() {
                    let _ = reply.send(handover);
                }
            }
            Output::Relead if self.deposed => self.lead_after(RELEAD_PAUSE),
            Output::Relead => self.leading = Some(self.journal.lead()),
        }
    }

    /// A commit becomes visible when all journals have closed its timestamp. For a lone commit, the other shards of this node do
    /// that during the append, so that the crossbar finds their answers ready. Under load, its own requests serve many commits.
    fn close_early(&self, entry: &JournalEntry) {
        if let JournalEntry::Transactions(all) = entry
            && let [only] = &all[..]
            && self.appends.is_empty()
            && only.tau_commit <= self.clock.now().latest.plus_nanos(CLOSE_EARLY_NANOS)
        {
            self.peers.close_others(self.shard, only.tau_commit);
        }
    }

    /// Tells a commit only when its timestamp is certainly in the past (`docs/internals/commit-protocol.md`), so that whoever begins afterwards
    /// anywhere begins above it.
    fn reply(&mut self, id: TransactionId, outcome: Outcome) {
        self.measure.outcome(&outcome);
        let Some(replies) = self.commits.remove(&id) else { return };
        let tau = match &outcome {
            Outcome::Committed { tau_commit } => *tau_commit,
            _ => Timestamp::ZERO,
        };
        let late = if fires(Site::OutcomeLate) { LATE } else { Duration::ZERO };
        let is_past = self.clock.now().until_past(tau).is_zero();
        if !is_past {
            reached(Mark::CommitWaits);
        }
        if is_past && late.is_zero() {
            for reply in replies {
                let _ = reply.send(outcome.clone());
            }
            return;
        }
        let clock = self.clock.clone();
        tokio::spawn(async move {
            if !late.is_zero() {
                tokio::time::sleep(late).await;
            }
            until_past(clock.as_ref(), tau).await;
            for reply in replies {
                let _ = reply.send(outcome.clone());
            }
        });
    }
}

/// Waits until a timestamp is certainly past.
pub(crate) async fn until_past(clock: &dyn Clock, tau: Timestamp) {
    loop {
        match clock.now().until_past(tau) {
            Duration::ZERO => return,
            left => tokio::time::sleep(left.min(CLOCK_RECHECK)).await,
        }
    }
}

async fn resolved<F: Future + Unpin>(future: &mut Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

async fn pause(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => std::future::pending().await,
    }
}
