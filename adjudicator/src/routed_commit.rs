//! Runs the [`Coordinator`] of one commit: performs its sends and timeouts, and feeds it the
//! replies.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use protocol::adjudication::{ShardMessage, ShardStatus};
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Outcome, Refusal};
use protocol::{ShardId, Timestamp, TransactionId};

use crate::coordinator::{Action, Coordinator, Event};
use crate::published::Addressed;
use crate::remote::ShardLeader;
use crate::routing::Router;
use crate::task::sleep_until_past;

/// Identifies a commit whose outcome may have to be looked up after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InDoubtCommit {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    /// The shard whose journal holds the transaction if it has committed.
    pub deciding_shard: ShardId,
}

/// The participants' prepare messages that accompany the message for the deciding shard.
#[derive(Default)]
struct Prepares {
    /// Those to resend if the deciding shard's leader changes.
    copies: Vec<Addressed>,
    /// Those that the deciding shard's task passes on.
    local: Vec<Addressed>,
}

/// A commit whose shards are chosen, with the coordinator that will run it.
pub struct RoutedCommit {
    router: Arc<Router>,
    id: TransactionId,
    tau_start: Timestamp,
    coordinator: Coordinator,
    answers: FuturesUnordered<BoxFuture<Event>>,
    wait: Duration,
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
            let mut prepares = Prepares {
                copies: self.prepares_in(&actions),
                local: self.take_local_prepares(&mut actions),
            };
            for action in actions.drain(..) {
                match action {
                    Action::Done(outcome) => {
                        if let Outcome::Refused(Refusal::TooOld { floor }) = &outcome {
                            self.router.note_floor(*floor);
                        }
                        return outcome;
                    }
                    Action::Wait { nanos } => self.wait = Duration::from_nanos(nanos),
                    Action::Send { to, message } => self.send(to, message, &mut prepares).await,
                }
            }
            let event = tokio::select! {
                biased;
                Some(event) = self.answers.next(), if !self.answers.is_empty() => event,
                () = tokio::time::sleep(self.wait) => Event::Timeout,
            };
            self.coordinator.step(event, &mut actions);
        }
    }

    /// Copies from `actions` the prepare messages for all participants except the deciding shard,
    /// so that they can be resent if the deciding shard's leader changes. Returns nothing on a
    /// single node.
    fn prepares_in(&self, actions: &[Action]) -> Vec<Addressed> {
        let can_move = self.router.remote.as_ref().is_some_and(|remote| remote.has_peers());
        let prepares = actions.iter().filter_map(|action| match action {
            Action::Send { to, message }
                if can_move && self.coordinator.deciding_shard() != Some(*to) =>
            {
                Some((*to, message.clone()))
            }
            Action::Send { .. } | Action::Wait { .. } | Action::Done(_) => None,
        });
        prepares.collect()
    }

    /// If this node leads the deciding shard, removes from `actions` the prepare messages for the
    /// other shards that it leads.
    fn take_local_prepares(&self, actions: &mut Vec<Action>) -> Vec<Addressed> {
        let is_local = |action: &mut Action| match action {
            Action::Send { to, .. } => {
                self.coordinator.deciding_shard() != Some(*to)
                    && self.is_decided_locally()
                    && self.router.leader(*to) == ShardLeader::Local
            }
            Action::Wait { .. } | Action::Done(_) => false,
        };
        let prepares = actions.extract_if(.., is_local).map(|action| match action {
            Action::Send { to, message } => (to, message),
            Action::Wait { .. } | Action::Done(_) => unreachable!("only sends are removed"),
        });
        prepares.collect()
    }

    async fn send(&mut self, to: ShardId, message: ShardMessage, prepares: &mut Prepares) {
        let (id, router) = (self.id, self.router.clone());
        if let ShardMessage::Status(query) = message {
            let answer = async move {
                let status = router.query_status(to, query).await;
                if let ShardStatus::Committed { tau_commit } = status {
                    sleep_until_past(router.clock.as_ref(), tau_commit).await;
                }
                Event::Status(status)
            };
            self.answers.push(Box::pin(answer));
        } else if self.coordinator.deciding_shard() != Some(to) {
            if let Some(unsent) = router.try_send_prepare(to, message).await {
                tokio::spawn(router.send_prepare_after_election(to, unsent));
            }
        } else if router.remote.as_ref().is_some_and(|remote| remote.has_peers()) {
            let Prepares { copies, local } = std::mem::take(prepares);
            let answer =
                async move { Event::Reply(router.decide(to, message, id, copies, local).await) };
            self.answers.push(Box::pin(answer));
        } else {
            let local = std::mem::take(&mut prepares.local);
            let answer =
                async move { Event::Reply(router.decide_local(to, message, id, local).await) };
            self.answers.push(Box::pin(answer));
        }
    }
}
