//! Slows down loads, so that this node and the others can keep up.
//!
//! A commit waits for a journal quorum, but not for other nodes to apply it, nor for compaction. A
//! node that falls behind in either cannot give its clients a snapshot.
//!
//! | commit | waits until |
//! | --- | --- |
//! | of a load, by a session or internal | it is not too far ahead of any peer that makes progress: see [`pacer`] and [`window`] |
//! | large and internal | no node is *congested*: behind with compaction, or with merging its write buffer |
//!
//! A session [waits](Pacer::admit_session) before it submits its commit, so that an interrupt can still abort
//! the transaction. This layer only counts that commit.
//!
//! Each wait is limited, because leases and the claims on background jobs are renewed only by commits,
//! and could expire during a long wait.

mod pacer;
mod window;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, Shared, join_all};
use membership::health::heartbeat::Heartbeats;
use membership::table::record::NodeState;
use membership::table::view::Membership;
use membership::{Member, wire};
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::storage::ReadStorage;
use protocol::threshold::Threshold;
use protocol::transaction::{CommitRequest, Outcome, TransactionStatus};
use protocol::{ServiceId, Timestamp, TransactionId};
use storage::Storage;
use transport::{Caller, Class, Route, Service};

use self::pacer::Admitted;
pub use self::pacer::Pacer;

/// The longest waits for the peers. A job loses its claim after ten seconds without a commit.
const INTERNAL_PACING_MAX: Duration = Duration::from_secs(5);
const SESSION_PACING_MAX: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_secs(3);
const CONGESTION_POLL: Duration = Duration::from_millis(20);
/// A commit is large if it has at least `LARGE_WRITES` writes or `LARGE_BYTES` bytes of values.
const LARGE_WRITES: Threshold = Threshold::new(2_000, 16..=256);
const LARGE_BYTES: Threshold = Threshold::new(256 << 10, 1_024..=16_384);

/// The question whether any other node is congested. The future completes when none is, or after a
/// timeout. Its result is true if one of them is still congested.
type Probe = Shared<BoxFuture<'static, bool>>;

pub struct FlowControl {
    commits: Arc<dyn Commit>,
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    storage: Arc<Storage>,
    last_probe: Mutex<Option<(Instant, Probe)>>,
    pacer: Arc<Pacer>,
    /// The lease of a large transaction.
    lease: Duration,
}

impl FlowControl {
    pub fn new(
        commits: Arc<dyn Commit>,
        member: &Member,
        pacer: Arc<Pacer>,
        lease: Duration,
    ) -> FlowControl {
        let storage = member.storage().clone();
        let (membership, heartbeats) = (member.membership().clone(), member.heartbeats().clone());
        let last_probe = Mutex::default();
        FlowControl { commits, membership, heartbeats, storage, last_probe, pacer, lease }
    }

    /// Returns the *probe* that a large commit must wait for, if any.
    ///
    /// If the last probe found a congested node, this sends a new probe, and the
    /// commit waits for it. Otherwise nothing happens until the last probe is `PROBE_INTERVAL` old.
    /// From then on, the commit waits for that probe if it is still unanswered. If it has been
    /// answered, this sends a new probe, and the commit does not wait.
    fn probe_to_await(&self) -> Option<Probe> {
        let mut last = self.last_probe.lock();
        let was_congested = match &*last {
            Some((sent, probe)) => {
                match (probe.clone().now_or_never(), sent.elapsed() >= PROBE_INTERVAL) {
                    (Some(true), _) => true,
                    (_, false) => return None,
                    (None, true) => return Some(probe.clone()),
                    (Some(false), true) => false,
                }
            }
            None => false,
        };
        let probe = self.send_probe();
        *last = Some((Instant::now(), probe.clone()));
        was_congested.then_some(probe)
    }

    fn send_probe(&self) -> Probe {
        let mut nodes = self.membership.nodes();
        nodes.retain(|one| {
            one.node != self.membership.node_id()
                && one.state == NodeState::Member
                && self.heartbeats.last_response(one.node).is_some()
        });
        let membership = self.membership.clone();
        let asking = runtime::spawn(async move {
            let ask = |node: u32| probe(&membership, node, Timestamp::ZERO);
            join_all(nodes.iter().map(|one| ask(one.node))).await.contains(&Ok(true))
        });
        asking.map(|answer| answer.unwrap_or(false)).boxed().shared()
    }

    /// If the internal commit `request` is part of a load, returns the wait for its admission.
    fn pace(&self, request: &CommitRequest) -> Option<impl Future<Output = Admitted> + use<>> {
        let (bytes, limit) = (request.writes.size_bytes(), INTERNAL_PACING_MAX.min(self.lease / 4));
        self.pacer.note_submitted(None, bytes).then(|| self.pacer.clone().admit(bytes, limit))
    }
}

/// Has `node` [`settle`] at `tau`.
async fn probe(membership: &Membership, node: u32, tau: Timestamp) -> Result<bool, String> {
    let route = Route { node: node.into(), class: Class::Reads, service: ServiceId::FlowControl };
    membership.call(route, &tau, WAIT_MAX + PROBE_INTERVAL).await
}

/// Reports the outcome of a commit to the pacer, if that has admitted it.
fn report(admitted: Option<Admitted>, outcome: Outcome) -> Outcome {
    if let (Some(admitted), Outcome::Committed { tau_commit }) = (admitted, &outcome) {
        admitted.committed_at(*tau_commit);
    }
    outcome
}

/// Waits until storage has applied the commits up to `tau` and is not [congested](Storage::has_backlog).
/// Waits for at most [`WAIT_MAX`], and returns whether storage is still congested.
async fn settle(storage: &Storage, tau: Timestamp) -> bool {
    let settled = async {
        // Ignore the error: this wait fails only if the node is stopping, and then there is nothing
        // to wait for.
        let _ = storage.wait_for(tau).await;
        while storage.has_backlog() {
            tokio::time::sleep(CONGESTION_POLL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, settled).await.is_err() && storage.has_backlog()
}

impl Commit for FlowControl {
    fn commit(&self, request: CommitRequest) -> BoxFuture<'static, Outcome> {
        let bytes = request.writes.iter().filter_map(|write| write.value.map(<[u8]>::len));
        let is_large =
            request.writes.len() >= LARGE_WRITES.get() || bytes.sum::<usize>() >= LARGE_BYTES.get();
        let admission = self.pace(&request);
        if !is_large && admission.is_none() {
            return self.commits.commit(request);
        }
        let asks_peers = is_large && self.membership.is_multi_node();
        let probe = asks_peers.then(|| self.probe_to_await()).flatten();
        let (commits, storage) = (self.commits.clone(), self.storage.clone());
        Box::pin(async move {
            let (admitted, ..) = tokio::join!(
                OptionFuture::from(admission),
                OptionFuture::from(probe),
                OptionFuture::from(is_large.then(|| settle(&storage, Timestamp::ZERO))),
            );
            report(admitted, commits.commit(request).await)
        })
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<'static, Outcome> {
        let admitted = self.pacer.take_admission(session, request.writes.size_bytes());
        let outcome = self.commits.commit_for(session, request);
        match admitted {
            Some(admitted) => Box::pin(outcome.map(|outcome| report(Some(admitted), outcome))),
            None => outcome,
        }
    }

    fn status(&self, id: TransactionId) -> BoxFuture<'static, TransactionStatus> {
        self.commits.status(id)
    }
}

/// Lets other nodes wait for this node's storage. A node without SQL must answer too, because its
/// heartbeats alone would confirm a load only once a second.
pub fn answer_probes(member: &Member, rpc: &transport::Services) {
    rpc.register(ServiceId::FlowControl, Arc::new(Server(member.storage().clone())));
}

struct Server(Arc<Storage>);

impl Service for Server {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let storage = self.0.clone();
        Box::pin(async move { Ok(wire::encode(&settle(&storage, wire::decode(&body)?).await)) })
    }
}
