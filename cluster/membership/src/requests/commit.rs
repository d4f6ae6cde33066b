//! The node's commit path: admission checks, submission to the adjudicators, and the
//! resolution of unknown outcomes.
//!
//! If an adjudicator on another node decides a commit, this node can learn the outcome in two ways.
//! It receives the adjudicator's reply, and its own replica of the journal delivers the commit's
//! entry. Each way includes a commit wait, and the first one to complete finishes the commit.
//!
//! If an adjudicator fails before it answers, this node finds the outcome by asking the shard's
//! next leader and by reading storage. A client is told "unknown" only if that search times out or
//! the node has lost its quorum. No layer above this one searches again.

pub(crate) mod deliveries;
mod key_guard;
mod status;

use std::sync::Arc;
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::{InDoubtCommit, RoutedCommit};
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::key::{NODE_TABLE, table_of};
use protocol::storage::ReadStorage;
use protocol::transaction::{
    CommitRequest, Outcome, Refusal, TransactionStatus, size_of_row_deltas,
};
use protocol::{Timestamp, TransactionId};
use storage::Storage;

use self::deliveries::AwaitedCommits;
use crate::member::Context;
use crate::member::hooks::Event;

/// The time limit for resolving an in-doubt commit.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
const RESOLVE_POLL: Duration = Duration::from_millis(50);
/// How long this node may delay reporting a "too old" refusal. It delays the refusal until storage
/// has reached the adjudicator's floor, so that the client's retry gets a snapshot that the
/// adjudicator accepts.
const FLOOR_TIMEOUT: Duration = Duration::from_secs(3);
/// If the node has had no quorum for this long, a pending commit is reported as unknown. A commit
/// that was never sent to an adjudicator is refused sooner.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);
const ISOLATION_POLL: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct CommitService {
    context: Arc<Context>,
    adjudicators: Cluster,
    awaited: Arc<AwaitedCommits>,
}

impl CommitService {
    pub fn new(
        context: Arc<Context>,
        adjudicators: Cluster,
        awaited: Arc<AwaitedCommits>,
    ) -> CommitService {
        CommitService { context, adjudicators, awaited }
    }

    /// Runs one commit on a node that has peers: submits it, and tries to resolve an
    /// unknown outcome.
    async fn decide(self, mut routed: RoutedCommit, in_doubt: Option<InDoubtCommit>) -> Outcome {
        let deciding = async {
            if let Some(commit) = in_doubt.filter(|_| !routed.is_decided_locally()) {
                self.watch_deliveries(&mut routed, commit);
            }
            let outcome = routed.run().await;
            match outcome {
                Outcome::Committed { .. } => outcome,
                _ => Box::pin(self.after_failure(outcome, in_doubt)).await,
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = deciding => outcome,
            () = isolated(&self.context) => Outcome::Unknown { reason: "this node cannot reach a majority".to_owned() },
        };
        // Before reporting an unknown outcome, wait until `tau_start` is in the past on every
        // clock. The client may then ask any node for the transaction's status. That query takes
        // its cutoff timestamp from the node's clock, and relies on the cutoff being after
        // `tau_start`.
        if let (Outcome::Unknown { .. }, Some(in_doubt)) = (&outcome, in_doubt) {
            self.adjudicators.wait_until_past(in_doubt.tau_start).await;
        }
        outcome
    }

    /// Lets the commit be acknowledged when its journal entry is delivered on this node, without
    /// waiting for the leader's reply.
    fn watch_deliveries(&self, routed: &mut RoutedCommit, commit: InDoubtCommit) {
        let watch = self.awaited.watch(commit.id, commit.tau_start);
        let hooks = self.context.hooks.clone();
        routed.acknowledge_from(watch.delivered(), move || {
            metrics::counter!("quorate_commits_acknowledged_early_total").increment(1);
            hooks.observe(Event::AcknowledgedFromDelivery);
        });
    }

    /// Handles a commit that did not succeed. If its outcome is unknown, tries to find it out. If
    /// it was refused as too old, delays the refusal until a retry can get a snapshot that is new
    /// enough.
    async fn after_failure(&self, outcome: Outcome, in_doubt: Option<InDoubtCommit>) -> Outcome {
        let Context { hooks, storage, .. } = &*self.context;
        match (outcome, in_doubt) {
            (Outcome::Unknown { reason }, Some(in_doubt)) => {
                // The search reads storage, which may block.
                runtime::inline::opt_out().await;
                hooks.observe(Event::CommitInDoubt);
                let resolved = poll_outcome(&self.adjudicators, storage, in_doubt).await;
                let resolved = resolved.inspect(|_| hooks.observe(Event::DoubtResolved));
                resolved.unwrap_or(Outcome::Unknown { reason })
            }
            (Outcome::Refused(Refusal::TooOld { floor }), _) => {
                // If storage does not reach `floor` in time, report the refusal anyway. The
                // client's retry is then refused again.
                let _ = tokio::time::timeout(FLOOR_TIMEOUT, storage.wait_for(floor)).await;
                Outcome::Refused(Refusal::TooOld { floor })
            }
            (outcome, _) => outcome,
        }
    }
}

/// Waits until storage has applied all commits up to `up_to`, then returns the commit timestamp of
/// transaction `id`, or `Some(None)` if storage has no such commit. The outer `None` means that
/// storage cannot tell.
async fn delivered(
    storage: Arc<Storage>,
    id: TransactionId,
    up_to: Timestamp,
) -> Option<Option<Timestamp>> {
    storage.wait_for(up_to).await.ok()?;
    storage.outcome(id).ok()
}

/// Polls the shard's leader until the outcome is certain; `None` on timeout.
async fn poll_outcome(
    adjudicators: &Cluster,
    storage: &Arc<Storage>,
    in_doubt: InDoubtCommit,
) -> Option<Outcome> {
    let poll = async {
        loop {
            let found = |up_to| delivered(storage.clone(), in_doubt.id, up_to);
            if let Some(outcome) = adjudicators.resolve_in_doubt(&in_doubt, found).await {
                return outcome;
            }
            tokio::time::sleep(RESOLVE_POLL).await;
        }
    };
    tokio::time::timeout(RESOLVE_TIMEOUT, poll).await.ok()
}

/// Waits until this node is cut off from the cluster: it cannot reach a majority of the voters, and
/// its watermark has stopped advancing.
async fn isolated(context: &Context) {
    let Context { storage, clock, .. } = context;
    loop {
        tokio::time::sleep(ISOLATION_POLL).await;
        let present = storage.wait_for(clock.now().latest);
        if tokio::time::timeout(ISOLATION_TIMEOUT, present).await.is_err()
            && !crate::health::quorum::reaches_majority(context)
        {
            return;
        }
    }
}

impl Commit for CommitService {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        if let Err(refusal) = key_guard::check(&request) {
            return Box::pin(std::future::ready(Outcome::Refused(refusal)));
        }
        let bytes = request.writes.size_bytes() + size_of_row_deltas(&request.row_deltas);
        let now_ms = self.context.clock.now().latest.0 / 1_000_000;
        // A membership change may use the reserve, because a full node needs one to drop slots, or
        // to start with another address or release.
        let changes_membership = || {
            request.row_deltas.is_empty()
                && request.writes.iter().all(|write| table_of(write.key) == Some(NODE_TABLE))
                && !request.writes.is_empty()
        };
        if !self.context.platform.has_space(bytes as u64, now_ms) && !changes_membership() {
            let refused = Outcome::Refused(Refusal::DiskFull);
            return Box::pin(std::future::ready(refused));
        }
        let routed = self.adjudicators.route(request);
        let in_doubt = routed.in_doubt();
        if !self.context.membership.is_multi_node() {
            let service = self.clone();
            return Box::pin(async move {
                match routed.run().await {
                    unknown @ Outcome::Unknown { .. } => {
                        Box::pin(service.after_failure(unknown, in_doubt)).await
                    }
                    known @ (Outcome::Committed { .. } | Outcome::Refused(_)) => known,
                }
            });
        }
        if in_doubt
            .is_some_and(|one| self.context.shards.home_of_shard(one.deciding_shard).is_none())
        {
            self.context.heartbeats.count_commit();
        }
        Box::pin(self.clone().decide(routed, in_doubt))
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let (adjudicators, storage) = (self.adjudicators.clone(), self.context.storage.clone());
        let (shards, cutoff) =
            (self.context.shards, self.context.clock.now().latest.max(storage.watermark()));
        Box::pin(async move {
            let status = status::resolve(&adjudicators, &storage, shards, id, cutoff);
            let status = tokio::time::timeout(STATUS_TIMEOUT, status).await;
            status.ok().flatten().unwrap_or(TransactionStatus::InProgress)
        })
    }

    fn commit_for(&self, _session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.commit(request)
    }
}
