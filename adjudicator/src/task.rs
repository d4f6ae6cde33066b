//! The task of one shard. It feeds inputs to the shard's state machine and performs the machine's
//! outputs.
//!
//! The task passes all requests in its inbox to the state machine, and only then tells the machine
//! to flush its pending commits. The commits of one batch of requests therefore become one journal
//! entry. Journal appends start in order and may overlap; their results are fed back as inputs. The
//! only timer is for the deadlines of votes, so an idle shard never wakes.
//!
//! The deciding shard's task also prepares the participants on this node, and passes them its
//! decision. Those are usually [function calls](crate::published), so only one task runs.
//!
//! The task is an [inline task](runtime::inline), so a session's thread or the WAL's thread may
//! poll it. It moves to a worker thread before it handles a large batch.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::MappedMutexGuard;
use protocol::adjudication::{
    CloseTimestampError, ClosedTimestamp, PushedClosedTimestamp, ShardMessage, ShardStatus,
};
use protocol::journal::{BoxFuture, Journal, JournalEntry, JournalError, Leadership, Position};
use protocol::threshold::Threshold;
use protocol::transaction::{Outcome, Refusal};
use protocol::{ShardId, Timestamp, TransactionId};
use runtime::fault_injection::{Mark, Site, fires, reached};
use runtime::{Clock, inline};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Sleep};

use crate::group_commit::{GroupCommit, GroupNumber, WAIT_MAX};
use crate::handover::Handover;
use crate::machine::{Adjudicator, Input, Output};
use crate::metrics::Metrics;
use crate::pending_writes::PendingWrites;
use crate::published::{Addressed, Published, keys_of};
use crate::remote::ShardState;
use crate::timestamp_lead::Quantile;

/// The capacity of a shard's inbox.
pub(crate) const INBOX: usize = 8_192;
/// The maximum number of requests that the shard's task takes from its inbox at once.
const BATCH: usize = 1_024;
/// A batch with more keys goes to a worker thread. On the WAL's thread, it would delay the next sync.
const INLINE_BATCH_KEYS: Threshold = Threshold::new(128, 4..=64);
/// The delay before waiting for leadership again, after the journal returned an error.
const LEAD_RETRY: Duration = Duration::from_millis(100);
/// The delay before waiting for leadership again, after a rejected append. A leader that has lost
/// its quorum still reports itself as leader but rejects appends, so the task would spin without
/// this delay.
const REJECTED_APPEND_PAUSE: Duration = Duration::from_millis(20);
/// A wait for a timestamp rereads the clock this often, because the clock may step forward.
const CLOCK_RECHECK: Duration = Duration::from_millis(250);
/// `close_early` does not ask other shards to close a timestamp that is more than this far ahead of
/// the clock, because their commits would then have to wait until it has passed.
const CLOSE_EARLY_NANOS: u64 = 2_000_000;
/// How long the reply with a commit's outcome is delayed when fault injection asks for a delay.
const INJECTED_DELAY: Duration = Duration::from_millis(50);

/// Checked directly before a commit's participants are prepared. If it fails, the request has no effect, and
/// the reply is *not leader*.
pub(crate) type Precondition = Box<dyn FnOnce() -> bool + Send + Sync>;

/// Carries messages between shards.
///
/// Contract: a message arrives at most once, in any order, or never.
pub(crate) trait Peers: Send + Sync {
    fn send(&self, to: ShardId, message: ShardMessage);

    /// Passes `message` to this node's shard `to`, whether or not that leads. If the shard votes on
    /// it at once, the caller must send the returned vote.
    fn send_local(&self, to: ShardId, message: ShardMessage) -> Option<Addressed>;

    /// Asks the other shards that this node leads to close `tau`, without waiting for their
    /// answers.
    fn close_others(&self, from: ShardId, tau: Timestamp);
}

/// A request in a shard's inbox.
pub(crate) enum Request {
    /// A request whose sender, a coordinator, waits for the transaction's outcome: a single-shard
    /// commit, or the prepare message for the deciding shard of a multi-shard commit.
    Commit {
        message: ShardMessage,
        id: TransactionId,
        /// The prepare messages for the participants on this node, which the task passes on.
        local_prepares: Vec<Addressed>,
        precondition: Option<Precondition>,
        reply: oneshot::Sender<Outcome>,
    },
    Status {
        message: ShardMessage,
        id: TransactionId,
        reply: oneshot::Sender<ShardStatus>,
    },
    /// A one-way message: a vote, a decision, or a prepare for a participant.
    Message(ShardMessage),
    /// See [`Input::MakeVoteRoom`]. Dropping `reply` answers it, as soon as the shard can vote or has no
    /// ceiling in flight. A message on it means that the journal has rejected the ceiling.
    MakeVoteRoom {
        at_least: Timestamp,
        reply: oneshot::Sender<()>,
    },
    /// Only wakes the task, because a direct call has left work for it.
    Wake,
    CloseTimestamp {
        at_least: Timestamp,
        reply: oneshot::Sender<Result<ClosedTimestamp, CloseTimestampError>>,
    },
    /// Asks for the highest timestamp that the shard can close without waiting. The caller pushes
    /// that timestamp to other nodes. After this request, the shard chooses commit timestamps that
    /// are `lead_nanos` ahead of the clock. See [`Input::PushClosedTimestamp`].
    PushClosedTimestamp {
        lead_nanos: u64,
        /// Whether the shard keeps [`Published::pending`] from now on.
        lists_writes: bool,
        reply: oneshot::Sender<Option<PushedClosedTimestamp>>,
    },
    Delivered {
        after: Timestamp,
        up_to: Timestamp,
        committed: Arc<Vec<(TransactionId, Timestamp)>>,
    },
    /// Starts a planned leader transfer. The transfer lasts until the sender of the `ended` channel
    /// is dropped.
    Drain {
        reply: oneshot::Sender<Arc<Handover>>,
        ended: oneshot::Receiver<()>,
    },
    Offer {
        handover: Arc<Handover>,
        taken: oneshot::Sender<()>,
    },
    State {
        reply: oneshot::Sender<ShardState>,
    },
}

impl Request {
    /// The number of keys that the shard must check or append for this request.
    fn keys(&self) -> usize {
        let (message, others) = match self {
            Request::Commit { message, local_prepares, .. } => (message, &local_prepares[..]),
            Request::Message(message) => (message, &[][..]),
            _ => return 0,
        };
        keys_of(message) + others.iter().map(|(_, prepare)| keys_of(prepare)).sum::<usize>()
    }
}

/// An append that has ended.
struct AppendResult {
    number: u64,
    result: Result<Position, JournalError>,
    begun: Instant,
    /// The entry's last commit and its group. `None` for a ceiling.
    commits: Option<(Timestamp, Option<GroupNumber>)>,
}

pub(crate) struct ShardTask {
    shard: ShardId,
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
    peers: Arc<dyn Peers>,
    inbox: mpsc::Receiver<Request>,
    appends: FuturesUnordered<BoxFuture<AppendResult>>,
    leading: Option<BoxFuture<Result<Leadership, JournalError>>>,
    commits: HashMap<TransactionId, Vec<oneshot::Sender<Outcome>>>,
    status_queries: HashMap<TransactionId, Vec<oneshot::Sender<ShardStatus>>>,
    close_requests: HashMap<u64, oneshot::Sender<Result<ClosedTimestamp, CloseTimestampError>>>,
    push_requests: HashMap<u64, oneshot::Sender<Option<PushedClosedTimestamp>>>,
    room_requests: Vec<(Timestamp, oneshot::Sender<()>)>,
    next_token: u64,
    /// The sleep until `timer_at`, the last value of [`Published::timer`].
    timer: Option<Pin<Box<Sleep>>>,
    timer_at: Option<Timestamp>,
    handover: Option<oneshot::Sender<Arc<Handover>>>,
    transfer_ended: Option<oneshot::Receiver<()>>,
    /// Whether the last append failed because another node leads or the journal is closed.
    deposed: bool,
    append_time: Quantile,
    /// When an append last ended, or began while none was in flight.
    progress_at: Instant,
    group_commit: Arc<GroupCommit>,
    published: Arc<Published>,
    outputs: Vec<Output>,
    metrics: Metrics,
}

impl ShardTask {
    pub fn new(
        shard: ShardId,
        journal: Arc<dyn Journal>,
        clock: Arc<dyn Clock>,
        peers: Arc<dyn Peers>,
        inbox: mpsc::Receiver<Request>,
        published: Arc<Published>,
        group_commit: Arc<GroupCommit>,
    ) -> ShardTask {
        let leading = Some(journal.lead());
        ShardTask {
            shard,
            journal,
            clock,
            peers,
            inbox,
            appends: FuturesUnordered::new(),
            leading,
            commits: HashMap::new(),
            status_queries: HashMap::new(),
            close_requests: HashMap::new(),
            push_requests: HashMap::new(),
            room_requests: Vec::new(),
            next_token: 0,
            timer: None,
            timer_at: None,
            handover: None,
            transfer_ended: None,
            deposed: false,
            append_time: Quantile::new(8),
            progress_at: Instant::now(),
            group_commit,
            published,
            outputs: Vec::new(),
            metrics: Metrics::new(shard),
        }
    }

    fn machine(&self) -> MappedMutexGuard<'_, Adjudicator> {
        self.published.machine()
    }

    /// Runs until all senders of the inbox are dropped.
    pub async fn run(mut self) {
        let mut requests = Vec::with_capacity(BATCH);
        loop {
            let at = self.published.timer();
            if at != self.timer_at {
                self.timer = at.map(|at| Box::pin(tokio::time::sleep(self.until(at))));
                self.timer_at = at;
            }
            tokio::select! {
                biased;
                Some(appended) = self.appends.next(), if !self.appends.is_empty() => {
                    self.on_appended(appended);
                    self.drain_ready_appends();
                }
                _ = resolved(&mut self.transfer_ended), if self.transfer_ended.is_some() => {
                    self.transfer_ended = None;
                    self.step(Input::TransferEnded);
                }
                leadership = resolved(&mut self.leading), if self.leading.is_some() => {
                    self.on_leadership(leadership);
                }
                count = self.inbox.recv_many(&mut requests, BATCH) => {
                    if count == 0 {
                        return;
                    }
                }
                () = resolved(&mut self.timer), if self.timer.is_some() => {
                    (self.timer, self.timer_at) = (None, None);
                    self.step(Input::Tick);
                }
            }
            if requests.iter().any(|request| matches!(request, Request::Commit { .. })) {
                // Tokio runs a newly woken task ahead of the tasks that are already queued. Yield,
                // so that the queued tasks can submit their commits in time for the same journal
                // entry.
                inline::yield_now().await;
                let room = BATCH - requests.len();
                requests.extend(std::iter::from_fn(|| self.inbox.try_recv().ok()).take(room));
            }
            if inline::is_in_scope()
                && requests.iter().map(Request::keys).sum::<usize>() > INLINE_BATCH_KEYS.get()
            {
                inline::hand_off().await;
            }
            for request in requests.drain(..) {
                self.handle(request);
            }
            self.step(Input::Flush);
            self.answer_room_requests();
            let sizes = self.machine().sizes();
            self.metrics.sizes(sizes);
        }
    }

    fn answer_room_requests(&mut self) {
        if !self.room_requests.is_empty() {
            let (now, machine) = (self.clock.now(), self.published.machine());
            if self.deposed && !machine.is_leading() {
                for (_, reply) in self.room_requests.drain(..) {
                    let _ = reply.send(());
                }
            }
            self.room_requests.retain(|(at_least, _)| machine.awaits_vote_room(now, *at_least));
        }
    }

    /// The time to sleep until the clock is certainly past `at`.
    fn until(&self, at: Timestamp) -> Duration {
        let now = self.clock.now();
        let left = Duration::from_nanos(at.nanos_since(now.earliest).saturating_add(1));
        // `left` can be too long while the clock steps forward. It is computed from the clock's
        // lower bound (`earliest`), which jumps shortly after the upper bound (`latest`) does. So
        // also limit the sleep: wake at most `CLOCK_RECHECK` after `latest` reaches `at`.
        left.min(Duration::from_nanos(at.nanos_since(now.latest)) + CLOCK_RECHECK)
    }

    /// Handles the journal appends that have already completed, up to `BATCH` of them. The caller
    /// then needs to flush the state machine only once for all of them.
    fn drain_ready_appends(&mut self) {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        for _ in 0..BATCH {
            match self.appends.poll_next_unpin(&mut context) {
                std::task::Poll::Ready(Some(appended)) => self.on_appended(appended),
                _ => return,
            }
        }
    }

    fn on_appended(&mut self, AppendResult { number, result, begun, commits }: AppendResult) {
        self.progress_at = Instant::now();
        let (took, is_durable) = (self.progress_at - begun, result.is_ok());
        if is_durable {
            self.append_time.add(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
            let nanos = self.append_time.append_latency();
            *self.published.append_nanos.lock() = nanos;
            self.machine().set_append_latency(nanos.unwrap_or_default());
        }
        self.step(Input::Appended { number, result });
        if let Some((last, group)) = commits {
            self.group_commit.end_append(group, if is_durable { last } else { Timestamp::ZERO });
        }
    }

    /// Adds an append that begins `now` to the node's group, unless this journal is slow or stalled.
    fn join_group(&mut self, now: Instant) -> Option<GroupNumber> {
        let nanos = (*self.published.append_nanos.lock())?;
        (now - self.progress_at < WAIT_MAX).then(|| self.group_commit.begin_append(nanos))?
    }

    fn on_leadership(&mut self, leadership: Result<Leadership, JournalError>) {
        self.leading = None;
        match leadership {
            Ok(_) if fires(Site::LeadRetried) => self.lead_after(LEAD_RETRY),
            Ok(leadership) => {
                *self.published.pending.write() = None;
                self.step(Input::LeadershipGained(leadership));
                if self.machine().has_adopted() {
                    metrics::counter!("quorate_adjudicator_handovers_total").increment(1);
                }
            }
            // The journal has stopped permanently. The shard never leads again, and refuses all
            // requests.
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

    fn handle(&mut self, request: Request) {
        match request {
            Request::Commit { message, id, local_prepares, precondition, reply } => {
                if precondition.is_some_and(|holds| !holds()) {
                    let _ = reply.send(Outcome::Refused(Refusal::NOT_LEADER));
                    return;
                }
                self.commits.entry(id).or_default().push(reply);
                // The participants come first, so that those with many keys work in parallel.
                let prepare = |(to, prepare)| self.peers.send_local(to, prepare);
                let votes: Vec<Addressed> =
                    local_prepares.into_iter().filter_map(prepare).collect();
                self.step(Input::Message(message));
                for (to, vote) in votes {
                    assert_eq!(to, self.shard, "a vote goes to the deciding shard");
                    self.step(Input::Message(vote));
                }
            }
            Request::Status { message, id, reply } => {
                self.status_queries.entry(id).or_default().push(reply);
                self.step(Input::Message(message));
            }
            Request::Message(message) => {
                let is_decision = matches!(message, ShardMessage::Decision(_));
                self.step(Input::Message(message));
                if is_decision {
                    self.published.queued_decisions.fetch_sub(1, Ordering::SeqCst);
                }
            }
            Request::MakeVoteRoom { at_least, reply } => {
                // A request that cannot wait is answered at once.
                if self.room_requests.len() < INBOX && self.machine().is_leading() {
                    self.room_requests.push((at_least, reply));
                }
                self.step(Input::MakeVoteRoom { at_least });
            }
            Request::Wake => {}
            Request::CloseTimestamp { reply, .. } if fires(Site::CloseTimestampRejected) => {
                let reason = "injected failure".to_owned();
                // A send fails only if the caller has stopped waiting.
                let _ = reply.send(Err(CloseTimestampError::Unavailable { reason }));
            }
            Request::CloseTimestamp { at_least, reply } => {
                self.next_token += 1;
                let token = self.next_token;
                self.close_requests.insert(token, reply);
                self.step(Input::CloseTimestamp { token, at_least });
            }
            Request::PushClosedTimestamp { lead_nanos, lists_writes, reply } => {
                self.list_writes(lists_writes);
                self.next_token += 1;
                let token = self.next_token;
                self.push_requests.insert(token, reply);
                self.metrics.lead(lead_nanos);
                self.step(Input::PushClosedTimestamp { token, lead_nanos });
            }
            Request::Delivered { after, up_to, committed } => {
                let committed = committed.as_ref().clone();
                self.step(Input::Delivered { after, up_to, committed });
            }
            Request::Drain { reply, ended } => {
                (self.handover, self.transfer_ended) = (Some(reply), Some(ended));
                self.step(Input::Drain);
            }
            Request::Offer { handover, taken } => {
                self.step(Input::HandoverReceived(handover));
                let _ = taken.send(());
            }
            Request::State { reply } => {
                let machine = self.machine();
                let state = ShardState {
                    leading: machine.is_established(),
                    floor: machine.floor(),
                    ceiling: machine.ceiling(),
                    keys: machine.sizes().keys,
                };
                // Here and below, a send fails only if the caller has stopped waiting.
                let _ = reply.send(state);
            }
        }
    }

    fn list_writes(&self, is_wanted: bool) {
        let highest_used = self.machine().highest_used();
        let mut pending = self.published.pending.write();
        if is_wanted != pending.is_some() {
            *pending = is_wanted.then(|| PendingWrites::after(highest_used));
        }
    }

    fn step(&mut self, input: Input) {
        if let Input::Appended { result, .. } = &input {
            self.deposed =
                matches!(result, Err(JournalError::NotLeader { .. } | JournalError::Closed { .. }));
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        self.published.step(input, &mut outputs);
        for output in outputs.drain(..) {
            self.perform(output);
        }
        self.outputs = outputs;
        if self.handover.is_some() && !self.machine().is_draining() {
            self.handover = None;
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Append { number, entry } => {
                self.metrics.entry();
                if let Some(pending) = self.published.pending.write().as_mut() {
                    pending.note_append(&entry);
                }
                self.close_early(&entry);
                let last_commit = match entry.as_ref() {
                    JournalEntry::Transactions(all) => all.last().map(|last| last.tau_commit),
                    JournalEntry::Ceiling(_) => None,
                };
                let (append, begun) = (self.journal.append(entry), Instant::now());
                if self.appends.is_empty() {
                    self.progress_at = begun;
                }
                let commits = last_commit.map(|last| (last, self.join_group(begun)));
                self.appends.push(Box::pin(async move {
                    AppendResult { number, result: append.await, begun, commits }
                }));
            }
            Output::Reply { id, outcome } => self.reply(id, outcome),
            Output::Send { to, message } => self.peers.send(to, message),
            Output::Closed { token, answer } => {
                self.metrics.closed_timestamp();
                if let Ok(closed) = &answer {
                    self.published.note_closed(*closed);
                }
                if let Some(reply) = self.close_requests.remove(&token) {
                    let _ = reply.send(answer);
                }
            }
            Output::Pushed { token, closed } => {
                self.metrics.closed_timestamp();
                if let Some((pending, closed)) = self.published.pending.write().as_mut().zip(closed)
                {
                    pending.note_closed(&closed);
                }
                if let Some(reply) = self.push_requests.remove(&token) {
                    let _ = reply.send(closed);
                }
            }
            Output::Status { id, status } => {
                for reply in self.status_queries.remove(&id).unwrap_or_default() {
                    let _ = reply.send(status);
                }
            }
            Output::Handover(handover) => {
                if let Some(reply) = self.handover.take() {
                    let _ = reply.send(handover);
                }
            }
            Output::AwaitLeadership if self.deposed => self.lead_after(REJECTED_APPEND_PAUSE),
            Output::AwaitLeadership => self.leading = Some(self.journal.lead()),
        }
    }

    /// An optimization for a lightly loaded node. If `entry` is a single commit and no other append
    /// is in flight, asks the other shards that this node leads to close the commit's timestamp
    /// now, while the append runs. A commit becomes visible only when all journals have closed its
    /// timestamp, so this saves the crossbar a wait. Under load it is unnecessary, because each of
    /// the crossbar's own requests to close a timestamp serves many commits.
    fn close_early(&self, entry: &JournalEntry) {
        if let JournalEntry::Transactions(all) = entry
            && let [only] = &all[..]
            && self.appends.is_empty()
            && only.tau_commit <= self.clock.now().latest.plus_nanos(CLOSE_EARLY_NANOS)
        {
            self.peers.close_others(self.shard, only.tau_commit);
        }
    }

    /// Replies to the coordinator. A commit first waits until its timestamp is certainly in the
    /// past, so that every transaction that starts afterwards, on any node, has a later snapshot.
    fn reply(&mut self, id: TransactionId, outcome: Outcome) {
        self.metrics.outcome(&outcome);
        let Some(replies) = self.commits.remove(&id) else { return };
        let tau = match &outcome {
            Outcome::Committed { tau_commit } => *tau_commit,
            _ => Timestamp::ZERO,
        };
        let late = if fires(Site::OutcomeLate) { INJECTED_DELAY } else { Duration::ZERO };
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
        runtime::spawn_unboxed(async move {
            if !late.is_zero() {
                tokio::time::sleep(late).await;
            }
            sleep_until_past(clock.as_ref(), tau).await;
            inline::run(|| replies.into_iter().for_each(|reply| drop(reply.send(outcome.clone()))));
        });
    }
}

/// Sleeps until `tau` is certainly in the past.
pub(crate) async fn sleep_until_past(clock: &dyn Clock, tau: Timestamp) {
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
