//! Implements [`Journal`], the adjudicator's interface, on a Raft group.
//!
//! - `append` enqueues its entry before it returns, so entries are proposed in call order.
//! - One task, the [`Submitter`], reserves WAL space for each entry and proposes it to Raft,
//!   without waiting for earlier entries to commit.
//! - The number and size of appends in flight are limited. An append over the limit fails with
//!   `Overloaded`.
//! - An append is valid only in the term that `lead` last returned.
//!
//! Example: the leader proposes an entry and loses its leadership before a quorum has acknowledged
//! the entry. The next leader may still commit it, so the append fails with `Unknown`. Later
//! appends on the old leader fail with `NotLeader` and write nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use protocol::JournalId;
use protocol::journal::{BoxFuture, Journal, JournalEntry, JournalError, Leadership, Position};
use tokio::sync::{mpsc, oneshot};

use crate::group::state_machine::StateMachineShared;
use crate::group::types::{Callback, Proposal};
use crate::log::Log;
use crate::log::format::PAYLOAD_BYTES_MAX;
use crate::log::space::ReserveError;
use crate::node::RaftGroup;

type AppendResult = Result<Position, JournalError>;

/// The maximum number of appends dequeued at once.
const SUBMIT_MAX: usize = 256;

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub appends: usize,
    pub bytes: usize,
}

#[derive(Default)]
struct InFlight {
    appends: AtomicUsize,
    bytes: AtomicUsize,
}

/// Counts one append against the limits until it is dropped.
struct AppendPermit {
    in_flight: Arc<InFlight>,
    bytes: usize,
}

impl AppendPermit {
    fn take(in_flight: &Arc<InFlight>, bytes: usize, limits: Limits) -> Option<AppendPermit> {
        let permit = AppendPermit { in_flight: in_flight.clone(), bytes };
        let appends = in_flight.appends.fetch_add(1, Ordering::AcqRel);
        let before = in_flight.bytes.fetch_add(bytes, Ordering::AcqRel);
        // An append may exceed the byte limit if no other append is in flight.
        let fits = appends < limits.appends && (before == 0 || before + bytes <= limits.bytes);
        // If the append would exceed a limit, `permit` is dropped here. Dropping it subtracts the
        // append from the number and size of the appends in flight.
        fits.then_some(permit)
    }
}

impl Drop for AppendPermit {
    fn drop(&mut self) {
        self.in_flight.appends.fetch_sub(1, Ordering::AcqRel);
        self.in_flight.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

pub(crate) struct Submission {
    proposal: Proposal,
    /// The term in which the caller believes it is the leader. Zero accepts any term.
    term: u64,
    reply: oneshot::Sender<AppendResult>,
    permit: AppendPermit,
}

pub(crate) struct JournalHandle {
    journal: JournalId,
    limits: Limits,
    in_flight: Arc<InFlight>,
    queue: mpsc::UnboundedSender<Submission>,
    closed: AtomicBool,
    raft: RaftGroup,
    machine: Arc<StateMachineShared>,
    log: Log,
    /// The Raft term that [`Journal::lead`] last returned. Appends are valid only in that term. A
    /// later term is not safe even if this node leads it, because another leader may have committed
    /// entries in between without the adjudicator noticing.
    led_term: Arc<AtomicU64>,
}

impl JournalHandle {
    pub fn new(
        journal: JournalId,
        limits: Limits,
        raft: RaftGroup,
        machine: Arc<StateMachineShared>,
        log: &Log,
    ) -> (JournalHandle, mpsc::UnboundedReceiver<Submission>) {
        // The channel can be unbounded, because each queued append holds a permit, and the permits
        // are limited.
        let (queue, receiver) = mpsc::unbounded_channel();
        let handle = JournalHandle {
            journal,
            limits,
            in_flight: Arc::default(),
            queue,
            closed: AtomicBool::new(false),
            raft,
            machine,
            log: log.clone(),
            led_term: Arc::default(),
        };
        (handle, receiver)
    }

    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    fn submit(
        &self,
        entry: Arc<JournalEntry>,
    ) -> Result<oneshot::Receiver<AppendResult>, JournalError> {
        let closed = |reason: String| JournalError::Closed { reason };
        if self.closed.load(Ordering::Acquire) {
            return Err(closed("the journal is closed".into()));
        }
        if let Some(failure) = &*self.log.failure().borrow() {
            return Err(closed(failure.to_string()));
        }
        let proposal = Proposal::new(entry).map_err(|error| closed(error.to_string()))?;
        let bytes = proposal.encoded.len();
        let permit = AppendPermit::take(&self.in_flight, bytes, self.limits);
        let permit = permit.filter(|_| bytes <= PAYLOAD_BYTES_MAX);
        let permit = permit.ok_or(JournalError::Overloaded)?;
        let (reply, receiver) = oneshot::channel();
        let term = self.led_term.load(Ordering::Acquire);
        let submission = Submission { proposal, term, reply, permit };
        self.queue.send(submission).map_err(|_| closed("the journal has stopped".into()))?;
        Ok(receiver)
    }
}

impl Journal for JournalHandle {
    fn id(&self) -> JournalId {
        self.journal
    }

    fn append(&self, entry: Arc<JournalEntry>) -> BoxFuture<AppendResult> {
        let submitted = self.submit(entry);
        Box::pin(async move {
            let stopped = || JournalError::Unknown { reason: "the journal stopped".into() };
            submitted?.await.unwrap_or_else(|_| Err(stopped()))
        })
    }

    fn lead(&self) -> BoxFuture<Result<Leadership, JournalError>> {
        let mut server = self.raft.server_metrics();
        let mut leadership = self.machine.leadership.subscribe();
        let mut failure = self.log.failure();
        let led_term = self.led_term.clone();
        Box::pin(async move {
            loop {
                if let Some(failure) = &*failure.borrow_and_update() {
                    return Err(JournalError::Closed { reason: failure.to_string() });
                }
                let term = {
                    let server = server.borrow_and_update();
                    let leads = server.state == ServerState::Leader && server.vote.committed;
                    leads.then_some(server.vote.leader_id.term)
                };
                let term_start = *leadership.borrow_and_update();
                if let Some(term_start) = term_start
                    && term == Some(term_start.term)
                {
                    led_term.store(term_start.term, Ordering::Release);
                    return Ok(term_start);
                }
                let ended = tokio::select! {
                    changed = server.changed() => changed.is_err(),
                    changed = leadership.changed() => changed.is_err(),
                    changed = failure.changed() => changed.is_err(),
                };
                if ended {
                    return Err(JournalError::Closed { reason: "the journal has stopped".into() });
                }
            }
        })
    }
}

/// Proposes queued appends to the Raft group, in order.
pub(crate) struct Submitter {
    pub raft: RaftGroup,
    pub log: Log,
    pub queue: mpsc::UnboundedReceiver<Submission>,
}

impl Submitter {
    /// Runs until the [`JournalHandle`] is dropped.
    pub async fn run(mut self) {
        let _guard = self.log.stop_on_panic("the task that proposes a journal's entries");
        let mut submissions = Vec::new();
        while self.queue.recv_many(&mut submissions, SUBMIT_MAX).await > 0 {
            for submission in submissions.drain(..) {
                self.submit(submission).await;
            }
        }
    }

    async fn submit(&self, submission: Submission) {
        let Submission { mut proposal, term, reply, permit } = submission;
        match self.log.reserve(proposal.encoded.len()).await {
            Ok(reservation) => proposal.reservation = Some(Arc::new(reservation)),
            Err(refused) => {
                drop(permit);
                let error = match refused {
                    ReserveError::Full { .. } => JournalError::Full,
                    ReserveError::Failed(failure) => {
                        JournalError::Closed { reason: failure.to_string() }
                    }
                };
                // The send fails if the caller has stopped waiting, which is harmless.
                let _ = reply.send(Err(error));
                return;
            }
        }
        let callback = Callback(Box::new(move |result: Result<_, _>| {
            drop(permit);
            let _ = reply.send(
                result
                    .map_err(to_journal_error)
                    .map(|done: openraft::raft::ClientWriteResponse<_>| done.data),
            );
        }));
        let mut write = self.raft.write(proposal).responder(callback);
        if term != 0 {
            write = write.with_leader(term);
        }
        if let Err(fatal) = write.await {
            // The Raft group has stopped and has dropped `callback` without calling it. The caller
            // of the append is therefore told that the outcome is unknown.
            tracing::debug!(%fatal, "append to a stopped Raft group");
        }
    }
}

fn to_journal_error(error: ClientWriteError<crate::group::types::JournalTypes>) -> JournalError {
    match error {
        ClientWriteError::ForwardToLeader(leader) => {
            JournalError::NotLeader { leader: leader.leader_id }
        }
        // A new leader overwrote the entry in the local log. It may still have been committed.
        other => JournalError::Unknown { reason: other.to_string() },
    }
}
