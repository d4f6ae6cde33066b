//! Runs the [`Coordinator`] of one commit: performs its sends and timeouts, and feeds it the
//! replies.
//!
//! The coordinator gets no timeout while a large request awaits its reply. A second copy would queue behind
//! the first, and a status query would overtake and abort it. The transport, which sees whether the rows
//! are still moving, ends that request instead.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use protocol::adjudication::{ShardMessage, ShardStatus, StatusQuery};
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Outcome, Refusal};
use protocol::{ShardId, Timestamp, TransactionId};

use crate::config::Mutation;
use crate::coordinator::{Action, Coordinator, Event};
use crate::published::Addressed;
use crate::remote::ShardLeader;
use crate::routing::Router;
use crate::submission::Submission;
use crate::task::sleep_until_past;

/// Identifies a commit whose outcome may have to be looked up after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InDoubtCommit {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    /// The shard whose journal holds the transaction if it has committed.
    pub deciding_shard: ShardId,
}

/// A commit whose shards are chosen, with the coordinator that will run it.
pub struct RoutedCommit {
    router: Arc<Router>,
    id: TransactionId,
    tau_start: Timestamp,
    coordinator: Coordinator,
    answers: FuturesUnordered<BoxFuture<Event>>,
    wait: Duration,
    /// Whether a large request awaits its reply.
    is_in_transit: bool,
}

impl RoutedCommit {
    pub(crate) fn new(router: Arc<Router>, request: CommitRequest) -> RoutedCommit {
        let (id, tau_start) = (request.id, request.tau_start);
        let coordinator = Coordinator::new(request, &router.map, None);
        RoutedCommit {
            router,
            id,
            tau_start,
            coordinator,
            answers: FuturesUnordered::new(),
            wait: Duration::MAX,
            is_in_transit: false,
        }
    }

    /// The data that [`Cluster::resolve_in_doubt`](crate::Cluster::resolve_in_doubt) needs to look
    /// up this commit's outcome if it ends as unknown. `None` for an empty transaction.
    pub fn in_doubt(&self) -> Option<InDoubtCommit> {
        let deciding_shard = self.coordinator.deciding_shard()?;
        Some(InDoubtCommit { id: self.id, tau_start: self.tau_start, deciding_shard })
    }

    /// Whether this node leads the deciding shard.
    pub fn is_decided_locally(&self) -> bool {
        let deciding_shard = self.coordinator.deciding_shard();
        deciding_shard.is_none_or(|shard| self.router.leader(shard) == ShardLeader::Local)
    }

    /// Lets the commit finish without the deciding shard's reply. `delivered` yields `tau_commit`
    /// once the journal has delivered the transaction's entry on this node. This node then performs
    /// the commit wait on its own clock, and calls `on_acknowledged`. If the shard's reply arrives
    /// first, that reply finishes the commit as usual.
    pub fn acknowledge_from(
        &mut self,
        delivered: impl Future<Output = Option<Timestamp>> + Send + 'static,
        on_acknowledged: impl FnOnce() + Send + 'static,
    ) {
        let clock = self.router.clock.clone();
        self.answers.push(Box::pin(async move {
            if let Some(tau_commit) = delivered.await {
                sleep_until_past(clock.as_ref(), tau_commit).await;
                // If this node's clock is not synchronized, its bounds do not prove that
                // `tau_commit` is past. In that case, wait for the reply of the leader, which
                // performs its own commit wait.
                if clock.is_synchronized() {
                    on_acknowledged();
                    return Event::Delivered { tau_commit, earliest: clock.now().earliest };
                }
            }
            std::future::pending().await
        }));
    }

    /// Runs the coordinator in the caller's task. If the future is dropped, the shards still decide
    /// the requests that they have received.
    pub async fn run(mut self) -> Outcome {
        let mut actions = Vec::new();
        self.coordinator.start(&mut actions);
        loop {
            let mut messages = Vec::new();
            for action in actions.drain(..) {
                match action {
                    Action::Done(outcome) => {
                        if let Outcome::Refused(Refusal::TooOld { floor }) = &outcome {
                            self.router.note_floor(*floor);
                        }
                        return outcome;
                    }
                    Action::Wait { nanos } => self.wait = Duration::from_nanos(nanos),
                    Action::Send { to, message: ShardMessage::Status(query) } => {
                        self.query_status(to, query);
                    }
                    Action::Send { to, message } => messages.push((to, message)),
                }
            }
            if !messages.is_empty() {
                self.submit(messages);
            }
            let event = tokio::select! {
                biased;
                Some(event) = self.answers.next(), if !self.answers.is_empty() => event,
                () = tokio::time::sleep(self.wait), if !self.is_in_transit => Event::Timeout,
            };
            self.is_in_transit &= !matches!(event, Event::Reply(_));
            self.coordinator.step(event, &mut actions);
        }
    }

    fn query_status(&mut self, shard: ShardId, query: StatusQuery) {
        let router = self.router.clone();
        self.answers.push(Box::pin(async move {
            let status = router.query_status(shard, query).await;
            if let ShardStatus::Committed { tau_commit } = status {
                sleep_until_past(router.clock.as_ref(), tau_commit).await;
            }
            Event::Status(status)
        }));
    }

    /// Sends one copy of the request. The deciding shard's message is the first of `messages`.
    fn submit(&mut self, mut messages: Vec<Addressed>) {
        let (id, router) = (self.id, self.router.clone());
        let (shard, message) = messages.remove(0);
        if !router.remote.as_ref().is_some_and(|remote| remote.has_peers()) {
            let decided = async move {
                let _counted = router.join_group().await;
                router.decide_local(shard, message, id, messages, None).await
            };
            return self.answers.push(Box::pin(decided.map(Event::Reply)));
        }
        let submission = Submission::new(shard, message, messages).expect("a route's messages");
        self.is_in_transit =
            submission.is_large && !router.config.is_mutated(Mutation::ResendLargeRequest);
        self.answers.push(Box::pin(async move { Event::Reply(router.decide(submission).await) }));
    }
}
