//! A node's handle to all adjudicators: commits, status queries and closed timestamps.
//!
//! Every node runs one task per shard, but a task decides only while its node leads the shard's
//! journal. Requests for the other shards go to their leaders through [`RemoteShards`].

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use protocol::adjudication::{
    CloseTimestampError, ClosedTimestamp, Commit, PushedClosedTimestamp, ShardMessage, ShardStatus,
    StatusQuery, TimestampCloser,
};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::{BoxFuture, Journal};
use protocol::key::ShardMap;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};
use protocol::{JournalId, ShardId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::Config;
use crate::group_commit::GroupCommit;
use crate::handover::Handover;
use crate::machine::Adjudicator;
use crate::published::{Addressed, Published};
use crate::read_lead::{self, Activity};
use crate::remote::{RemoteShards, RpcError, ShardLeader, ShardRequest, ShardResponse, ShardState};
use crate::routed_commit::{InDoubtCommit, RoutedCommit};
use crate::routing::{Inboxes, LocalShard, Router};
use crate::submission::Submission;
use crate::task::{INBOX, Peers, Request, ShardTask, sleep_until_past};
use crate::timestamp_lead::Readers;

/// Keeps a shard from admitting work during a planned transfer. Dropping it ends the transfer.
pub struct TransferGuard {
    _ended: oneshot::Sender<()>,
}

/// The handle to all shards, local and remote. Cheap to clone; the shards' tasks end with the last
/// clone.
#[derive(Clone)]
pub struct Cluster {
    router: Arc<Router>,
}

impl Cluster {
    /// Starts one task per shard on the current runtime. `journals[n]` is the journal of shard `n`.
    ///
    /// # Panics
    /// If the number of journals is not the number of shards, or outside of a tokio runtime.
    pub fn start(
        shards: ShardMap,
        journals: Vec<Arc<dyn Journal>>,
        clock: Arc<dyn Clock>,
    ) -> Cluster {
        Cluster::start_with(shards, journals, clock, Config::default(), None)
    }

    /// As [`Cluster::start`], with custom limits, and with shards that other nodes may lead.
    pub fn start_with(
        map: ShardMap,
        journals: Vec<Arc<dyn Journal>>,
        clock: Arc<dyn Clock>,
        config: Config,
        remote: Option<Arc<dyn RemoteShards>>,
    ) -> Cluster {
        assert_eq!(journals.len(), map.shard_count() as usize, "one journal per shard");
        let (senders, receivers): (Vec<_>, Vec<_>) =
            map.shards().map(|_| mpsc::channel(INBOX)).unzip();
        let config = Arc::new(config);
        let publish =
            |shard| Published::new(Adjudicator::new(shard, config.clone()), clock.clone());
        let all: Vec<Arc<Published>> = map.shards().map(publish).map(Arc::new).collect();
        let local = senders.iter().map(mpsc::Sender::downgrade).zip(all.clone()).collect();
        let peers: Arc<dyn Peers> = Arc::new(Inboxes { local, remote: remote.clone() });
        let (mut shards, group_commit) = (Vec::new(), Arc::new(GroupCommit::new()));
        let failed = watch::Sender::new(None);
        for ((((shard, journal), inbox), receiver), published) in
            map.shards().zip(journals).zip(senders).zip(receivers).zip(all)
        {
            assert_eq!(journal.id(), JournalId(shard.0), "shard n leads journal n");
            let task = ShardTask::new(
                shard,
                journal,
                clock.clone(),
                peers.clone(),
                receiver,
                published.clone(),
                group_commit.clone(),
            );
            let failed = failed.clone();
            runtime::inline::spawn(async move {
                if AssertUnwindSafe(task.run()).catch_unwind().await.is_err() {
                    failed.send_replace(Some(shard));
                }
            });
            shards.push(LocalShard { inbox, published });
        }
        let router = Router {
            shards,
            peers,
            map,
            config,
            remote,
            clock,
            delivered: Mutex::new(Timestamp::ZERO),
            floor: AtomicU64::new(0),
            pending_waits: AtomicU64::new(0),
            close_requests: Default::default(),
            group_commit,
            failed,
        };
        Cluster { router: Arc::new(router) }
    }

    /// Resolves when a shard's task has panicked. The process must then exit, because this node may
    /// still lead the shard's journal, and no other node can decide for the shard until it stops.
    pub async fn failed(&self) -> ShardId {
        let mut failed = self.router.failed.subscribe();
        let shard = failed.wait_for(Option::is_some).await.expect("the router is a sender");
        shard.expect("waited for")
    }

    /// The state of a shard on its leader; `None` if the shard does not exist, has stopped or is
    /// unreachable.
    pub async fn shard_state(&self, shard: ShardId) -> Option<ShardState> {
        match self.router.leader(shard) {
            ShardLeader::Local => self.router.local_state(shard).await,
            ShardLeader::Remote(node) => {
                match self.router.call_node(node, shard, ShardRequest::State).await {
                    Ok(ShardResponse::State(state)) => Some(state),
                    _ => None,
                }
            }
            ShardLeader::Unknown => None,
        }
    }

    /// Asks every shard for its floor (the oldest snapshot that it accepts) and returns the
    /// highest. A transaction with an older snapshot cannot commit, so a starting node serves
    /// clients only once its watermark has reached this timestamp.
    pub async fn floor(&self) -> Timestamp {
        let mut floor = Timestamp::ZERO;
        for shard in self.router.map.shards() {
            if let Some(state) = self.shard_state(shard).await {
                floor = floor.max(state.floor);
            }
        }
        self.router.note_floor(floor);
        floor
    }

    /// The highest floor (oldest accepted snapshot) that any shard has reported to this node so
    /// far. A new leader's floor may be ahead of the clock.
    pub fn known_floor(&self) -> Timestamp {
        Timestamp(self.router.floor.load(Ordering::Relaxed))
    }

    /// Asks the journal's adjudicator to close a timestamp. See [`TimestampCloser`].
    pub fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        if let Some(remote) = &self.router.remote {
            match remote.leader(ShardId(journal.0)) {
                ShardLeader::Local => {}
                ShardLeader::Remote(node) => return self.close_remote(node, journal, at_least),
                ShardLeader::Unknown => {
                    let reason = "the journal has no leader".to_owned();
                    return Box::pin(std::future::ready(Err(CloseTimestampError::Unavailable {
                        reason,
                    })));
                }
            }
        }
        self.close_local(journal, at_least)
    }

    fn close_remote(
        &self,
        node: u64,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        let router = self.router.clone();
        Box::pin(async move {
            let unavailable = |reason: String| Err(CloseTimestampError::Unavailable { reason });
            let request = ShardRequest::CloseTimestamp { at_least };
            match router.call_node(node, ShardId(journal.0), request).await {
                Ok(ShardResponse::ClosedTimestamp(answer)) => answer,
                Ok(_) => unavailable(format!("node {node} does not lead the journal")),
                Err(RpcError::NotSent { reason } | RpcError::Unknown { reason }) => {
                    unavailable(reason)
                }
            }
        })
    }

    fn close_local(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        let Some(shard) = self.router.shards.get(journal.0 as usize) else {
            return Box::pin(std::future::ready(Err(CloseTimestampError::UnknownJournal)));
        };
        self.count_close_request();
        if let Some(closed) = shard.published.close_directly(at_least) {
            return Box::pin(std::future::ready(Ok(closed)));
        }
        let (reply, answer) = oneshot::channel();
        let sent = shard.inbox.try_send(Request::CloseTimestamp { at_least, reply });
        Box::pin(async move {
            let unavailable =
                |reason: &str| CloseTimestampError::Unavailable { reason: reason.to_owned() };
            if sent.is_err() {
                return Err(unavailable("the adjudicator is overloaded"));
            }
            match answer.await {
                Ok(answer) => answer,
                Err(_) => Err(unavailable("the adjudicator is stopping")),
            }
        })
    }

    fn count_close_request(&self) {
        let requests = &self.router.close_requests;
        let count = requests.count.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(read_lead::REQUESTS_MIN) {
            let writes = self.activity().writes;
            if requests.writes.swap(writes, Ordering::Relaxed) == writes {
                requests.without_writes.notify_one();
            }
        }
    }

    pub(crate) fn activity(&self) -> Activity {
        let shards = self.router.shards.iter();
        Activity {
            close_requests: self.router.close_requests.count.load(Ordering::Relaxed),
            writes: shards.map(|shard| shard.published.writes.load(Ordering::Relaxed)).sum(),
        }
    }

    /// Returns when many closed timestamps have been requested without a write between them.
    pub(crate) async fn many_reads_have_waited(&self) {
        self.router.close_requests.without_writes.notified().await;
    }

    /// The leader of each shard, as far as this node knows.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = ShardLeader> + '_ {
        self.router.map.shards().map(|shard| self.router.leader(shard))
    }

    /// Asks each shard that this node leads to close the highest timestamp that it can without
    /// waiting. Returns these closed timestamps, to be pushed to other nodes. Also tells each shard
    /// how far ahead of the clock to choose commit timestamps. That distance is zero if no node
    /// needs closed timestamps, according to `readers`.
    pub(crate) async fn close_for_push(&self, readers: &Readers) -> Vec<PushedClosedTimestamp> {
        let mut answers = Vec::new();
        for (shard, leader) in self.router.shards.iter().zip(self.leaders()) {
            if leader != ShardLeader::Local {
                continue;
            }
            let lead_nanos = readers.lead(*shard.published.append_nanos.lock());
            let (reply, answer) = oneshot::channel();
            // If the shard's inbox is full, no closed timestamp is pushed for that shard this time.
            let lists_writes = readers.needs_pending_writes();
            let request = Request::PushClosedTimestamp { lead_nanos, lists_writes, reply };
            if shard.inbox.try_send(request).is_ok() {
                answers.push(answer);
            }
        }
        let answered = futures::future::join_all(answers).await;
        answered.into_iter().filter_map(|answer| answer.ok()?).collect()
    }

    /// Has `observer` called with the last timestamp of each group of commits that has become durable.
    pub(crate) fn observe_commits(&self, observer: impl Fn(Timestamp) + Send + Sync + 'static) {
        self.router.group_commit.observer.get_or_init(|| Box::new(observer));
    }

    /// Closes `at_least` on those of this node's shards that can do so at once.
    pub(crate) fn close_idle_shards(&self, at_least: Timestamp) -> Vec<PushedClosedTimestamp> {
        let shards = self.router.shards.iter().zip(self.leaders());
        let local = shards.filter(|(_, leader)| *leader == ShardLeader::Local);
        let closed = local.filter_map(|(shard, _)| shard.published.close_directly(at_least));
        let in_flight_up_to = Timestamp::ZERO;
        closed.map(|closed| PushedClosedTimestamp { closed, in_flight_up_to }).collect()
    }

    /// An upper bound on the last commit in the closed `interval` that writes a key of `ranges`, whether
    /// or not it is durable yet. It is the end of the interval unless this node has listed all its commits.
    pub fn last_pending_write(
        &self,
        ranges: &[(Bytes, Bytes)],
        interval: (Timestamp, Timestamp),
    ) -> Timestamp {
        let mut last = Timestamp::ZERO;
        for shard in &self.router.shards {
            match &*shard.published.pending.read() {
                Some(pending) => last = last.max(pending.last_write(ranges, interval)),
                None => return interval.1,
            }
        }
        // The end of the interval is the answer for timestamps that no list covers.
        if (interval.0..interval.1).contains(&last) {
            self.router.pending_waits.fetch_add(1, Ordering::Relaxed);
        }
        last
    }

    /// How often [`Cluster::last_pending_write`] has found a listed commit.
    pub(crate) fn pending_waits(&self) -> u64 {
        self.router.pending_waits.load(Ordering::Relaxed)
    }

    /// Handles an RPC from another node. A request for a shard that this node does not lead has no
    /// effect, except that prepares are passed on to their leaders.
    pub async fn handle_request(&self, shard: ShardId, request: ShardRequest) -> ShardResponse {
        let router = &self.router;
        let needs_leader = !matches!(request, ShardRequest::Prepare(_));
        if needs_leader && router.leader(shard) != ShardLeader::Local {
            return ShardResponse::NotLeader;
        }
        match request {
            ShardRequest::Decide(message) => self.decide_for_peer(shard, message, Vec::new()).await,
            ShardRequest::PrepareAndDecide { message, prepares } => {
                self.decide_for_peer(shard, message, prepares).await
            }
            ShardRequest::Prepare(mut prepares) => {
                prepares.retain(|(_, message)| {
                    matches!(message, ShardMessage::Prepare(one) if one.deciding_part.is_none())
                });
                router.prepare_here(prepares).await;
                ShardResponse::Received
            }
            ShardRequest::Status(query) => {
                ShardResponse::Status(router.query_local(shard, query).await)
            }
            ShardRequest::CloseTimestamp { at_least } => {
                ShardResponse::ClosedTimestamp(self.close_local(JournalId(shard.0), at_least).await)
            }
            ShardRequest::State => match router.local_state(shard).await {
                Some(state) => ShardResponse::State(state),
                None => ShardResponse::NotLeader,
            },
        }
    }

    async fn decide_for_peer(
        &self,
        shard: ShardId,
        message: ShardMessage,
        prepares: Vec<Addressed>,
    ) -> ShardResponse {
        match Submission::new(shard, message, prepares) {
            Some(submission) => ShardResponse::Outcome(self.router.decide_here(submission).await),
            None => ShardResponse::NotLeader,
        }
    }

    /// Starts a planned leader transfer of a shard that this node leads. Once the shard has
    /// finished its commits in progress, the future yields the `Handover`, which is the state to
    /// send to the next leader. The future yields `None` if this node does not lead the shard, or
    /// if the shard is overloaded.
    pub fn drain(&self, shard: ShardId) -> (TransferGuard, BoxFuture<Option<Arc<Handover>>>) {
        let ((reply, handover), (guard, ended)) = (oneshot::channel(), oneshot::channel());
        if let Some(shard) = self.router.shards.get(shard.0 as usize) {
            let _ = shard.inbox.try_send(Request::Drain { reply, ended });
        }
        (TransferGuard { _ended: guard }, Box::pin(async move { handover.await.ok() }))
    }

    /// In a planned leader transfer to this node, passes the state received from the current leader
    /// (`handover`) to this node's task for the shard.
    pub async fn offer(&self, shard: ShardId, handover: Handover) {
        let Some(shard) = self.router.shards.get(shard.0 as usize) else { return };
        let (taken, done) = oneshot::channel();
        // The send and the receive below fail only if the shard's task has ended.
        let _ = shard.inbox.send(Request::Offer { handover: Arc::new(handover), taken }).await;
        let _ = done.await;
    }

    /// Handles a one-way message from another node. It is dropped if the inbox is full.
    pub fn handle_message(&self, shard: ShardId, message: ShardMessage) {
        if let Some((deciding_shard, vote)) = self.router.peers.send_local(shard, message) {
            self.router.peers.send(deciding_shard, vote);
        }
    }

    /// The commit wait: sleeps until `tau` is certainly in the past, so that every transaction that
    /// starts after the acknowledgement has a later snapshot. A shard performs this wait before it
    /// replies. A caller that learns of a commit in any other way must call this function itself.
    pub async fn wait_until_past(&self, tau: Timestamp) {
        sleep_until_past(self.router.clock.as_ref(), tau).await;
    }

    /// Finds the outcome of a commit whose adjudicator failed before it replied. Returns `None` if
    /// the outcome cannot be known yet. If the transaction has committed, this method performs the
    /// commit wait before it returns.
    ///
    /// This method first asks the current leader of the deciding shard. If the leader does not know
    /// the outcome and its floor is above `tau_start`, the method looks in storage by calling
    /// `delivered`. That callback waits until storage has applied everything up to the given
    /// timestamp, and returns the transaction's `tau_commit` if the transaction was applied.
    ///
    /// Storage at the leader's floor has the final answer, for two reasons. First, the transaction
    /// cannot commit any more: a leader whose floor is above `tau_start` never admits it, and
    /// neither does any successor. Second, a commit that the leader does not know has a
    /// `tau_commit` at or below the leader's floor. Either that commit was in the journal before
    /// the leader took over, or the leader evicted its outcome from memory, which raises the floor.
    pub async fn resolve_in_doubt<F>(
        &self,
        request: &InDoubtCommit,
        delivered: impl Fn(Timestamp) -> F,
    ) -> Option<Outcome>
    where
        F: Future<Output = Option<Option<Timestamp>>>,
    {
        let found = self.find_outcome(request, delivered).await?;
        if let Outcome::Committed { tau_commit } = found {
            self.wait_until_past(tau_commit).await;
        }
        Some(found)
    }

    async fn find_outcome<F>(
        &self,
        request: &InDoubtCommit,
        delivered: impl Fn(Timestamp) -> F,
    ) -> Option<Outcome>
    where
        F: Future<Output = Option<Option<Timestamp>>>,
    {
        let shard = request.deciding_shard;
        let refused = |floor| Outcome::Refused(Refusal::TooOld { floor });
        let before = self.shard_state(shard).await.filter(|state| state.leading)?;
        let query = StatusQuery { id: request.id, tau_start: Some(request.tau_start) };
        match self.router.query_status(shard, query).await {
            ShardStatus::Committed { tau_commit } => {
                return Some(Outcome::Committed { tau_commit });
            }
            // Like `NotCommitted`, `OtherShardDecides` means that the commit is not in this shard's
            // journal. A caller that does not know the deciding shard repeats the query for every
            // shard.
            ShardStatus::NotCommitted | ShardStatus::OtherShardDecides { .. } => {
                return Some(refused(before.floor));
            }
            ShardStatus::Unknown if before.floor > request.tau_start => {}
            _ => return None,
        }
        let after = self.shard_state(shard).await.filter(|state| state.leading)?;
        Some(match delivered(after.floor).await? {
            Some(tau_commit) => Outcome::Committed { tau_commit },
            None => refused(after.floor),
        })
    }

    /// Chooses the shards for a commit. Nothing is sent until [`RoutedCommit::run`].
    pub fn route(&self, request: CommitRequest) -> RoutedCommit {
        RoutedCommit::new(self.router.clone(), request)
    }
}

impl TimestampCloser for Cluster {
    fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        Cluster::close_timestamp(self, journal, at_least)
    }
}

impl Commit for Cluster {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        // Run the commit in a task of its own, so that dropping the returned future does not cancel
        // it.
        let task = runtime::spawn_unboxed(self.route(request).run());
        Box::pin(async move {
            task.await.unwrap_or_else(|_| Outcome::Unknown {
                reason: "the commit coordinator has stopped".to_owned(),
            })
        })
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let cluster = self.clone();
        Box::pin(async move {
            let status = cluster.router.status(id).await;
            if let TransactionStatus::Committed { tau_commit } = status {
                cluster.wait_until_past(tau_commit).await;
            }
            status
        })
    }

    fn commit_for(&self, _session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.commit(request)
    }
}

/// The shards use the crossbar's deliveries to learn the outcome of transactions that they voted
/// for, in case the deciding shard's decision message was lost.
impl DeliverySink for Cluster {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let router = &self.router;
        let after = std::mem::replace(&mut *router.delivered.lock(), delivery.watermark);
        let waits = |shard: &&LocalShard| shard.published.open_votes.load(Ordering::SeqCst) > 0;
        if router.shards.iter().any(|shard| waits(&shard)) {
            let committed =
                delivery.transactions.iter().map(|one| (one.id, one.tau_commit)).collect();
            let committed = Arc::new(committed);
            for shard in router.shards.iter().filter(waits) {
                let up_to = delivery.watermark;
                let delivered =
                    Request::Delivered { after, up_to, committed: Arc::clone(&committed) };
                // A failed send is safe to ignore. If the inbox is full, the shard later notices
                // that it has missed a delivery. It then stays on the safe side: conflict detection
                // keeps treating the transactions that the shard voted for as committed.
                let _ = shard.inbox.try_send(delivered);
            }
        }
        Ok(())
    }
}
