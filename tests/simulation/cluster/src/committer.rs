//! Connects the `commit` crate to a simulated node, as the server connects it to a real one.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use commit::pending_reads::{BlockOn, last_write_above_watermark};
use commit::staged::state::is_block;
use commit::{Committer, Host, PendingReads, StagedConflictCheck, StagedStorage};
use futures::future::join_all;
use membership::Member;
use membership::requests::remote_reads::RemoteReplicas;
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{CommitRequest, ConflictClass, Outcome, TransactionStatus};
use protocol::{ClusterVersion, Timestamp, TransactionId};
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};
use tokio::runtime::Handle;

use crate::fibers;
use crate::node::Setup;
use crate::random::Random;
use crate::trace::Trace;
use crate::trap::Trap;

/// Returns the node's storage as SQL would see it, and its committer. Both may block, so they must
/// be used in a fiber.
pub fn connect(member: &Arc<Member>, setup: &Setup) -> (Arc<dyn ReadStorage>, Arc<Committer>) {
    let replicas = RemoteReplicas::new(member.membership().clone(), member.heartbeats().clone());
    let replicas = FiberReplicas { replicas, member: member.clone(), trace: setup.trace.clone() };
    let rows = Scattered { here: member.storage().clone(), replicas: Arc::new(replicas) };
    let storage = Arc::new(StagedStorage::new(Arc::new(rows)));
    let (clock, node) = (member.clock().clone(), Arc::new(View(member.clone())));
    let random = Mutex::new(setup.random(0));
    let commit = Arc::new(Unreliable {
        member: member.clone(),
        random,
        trap: setup.trap.clone(),
        trace: setup.trace.clone(),
    });
    let guard = StagedConflictCheck {
        commit,
        storage: storage.clone(),
        clock: clock.clone(),
        node: node.clone(),
    };
    let (host, lease) = (Box::new(Fibers(Handle::current())), setup.plan.large_commit_lease());
    let block_on: BlockOn = Box::new(|future| fibers::block_on(future));
    let storage: Arc<dyn ReadStorage> =
        Arc::new(PendingReads { applied: storage, node: node.clone(), block_on: Some(block_on) });
    (storage.clone(), Committer::new(storage, Arc::new(guard), clock, node, host, lease))
}

pub struct View(pub Arc<Member>);

impl commit::Node for View {
    fn number(&self) -> u32 {
        self.0.membership().node_id()
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.0.membership().version().get()
    }

    fn others_commit(&self) -> bool {
        self.0.membership().is_multi_node()
    }

    fn is_standby(&self) -> bool {
        false
    }

    fn reader_begins(&self) -> Timestamp {
        self.0.pusher().renew_if_expiring(self.0.storage().watermark());
        self.0.pusher().reader_begins()
    }

    fn refresh_clock(&self) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    fn lag(&self) -> BoxFuture<Option<Duration>> {
        Box::pin(std::future::ready(None))
    }

    fn last_pending_write(
        &self,
        ranges: &[commit::uncertain_reads::KeyRange],
        interval: (Timestamp, Timestamp),
    ) -> Timestamp {
        self.0.adjudicators().last_pending_write(ranges, interval)
    }

    fn last_write(
        &self,
        ranges: Vec<commit::uncertain_reads::KeyRange>,
        interval: (Timestamp, Timestamp),
    ) -> BoxFuture<Timestamp> {
        let storage = &**self.0.storage();
        let pending = last_write_above_watermark(self, storage, &ranges, interval);
        Box::pin(std::future::ready(pending.max(storage.last_write(&ranges, interval))))
    }
}

struct Fibers(Handle);

impl Host for Fibers {
    fn spawn(&self, task: BoxFuture<()>) {
        fibers::spawn(&self.0, || fibers::block_on(task));
    }

    fn start_inline(&self, task: BoxFuture<()>) {
        self.spawn(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        fibers::spawn(&self.0, work);
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        fibers::block_on(future);
    }

    fn commit_begins(&self, _: &CommitRequest) {}
}

/// Waits for other replicas by suspending a fiber, where the server blocks a thread.
struct FiberReplicas {
    replicas: RemoteReplicas,
    member: Arc<Member>,
    trace: Trace,
}

impl Replicas for FiberReplicas {
    fn holders(&self, seed: u64) -> Vec<(u32, SlotSet)> {
        self.replicas.holders(seed)
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        let read = async |(replica, wanted)| {
            let response = self.replicas.read(replica, tau, wanted).await?;
            let record = self.member.membership().get(replica);
            if record.is_some_and(|record| record.held_slots() != SlotSet::ALL) {
                self.trace.mark_under_faults("membership: read from a storage shard");
            }
            Ok(response)
        };
        fibers::block_on(join_all(requests.into_iter().map(read)))
    }
}

/// Stands for flow control, and for the link between a query processor process and its node. While
/// faults are injected, it delays some requests and loses some replies.
struct Unreliable {
    member: Arc<Member>,
    random: Mutex<Random>,
    trap: Arc<Trap>,
    trace: Trace,
}

impl Commit for Unreliable {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        if let Some(outcome) = self.trap.catch(&request) {
            return outcome;
        }
        let (member, mut random) = (self.member.clone(), self.random.lock());
        if !self.trace.is_fault_phase() {
            return member.commits().commit(request);
        }
        // A writer that resolves a block races with the block's owner and with other writers.
        let resolves = request.writes.system_writes().all(|write| is_block(write.key))
            && request.writes.system_writes().next().is_some();
        // A step that may overlap races with the other steps and with an abort, and may never arrive.
        let overlaps =
            request.writes.system_writes().any(|write| write.class == Some(ConflictClass::Delta));
        let is_late = random.per_mille(if resolves || overlaps { 400 } else { 60 });
        let is_lost = random.per_mille(if overlaps { 150 } else { 30 });
        let delay = Duration::from_millis(if is_late { random.below(1_000) } else { 0 });
        let (commits, tau_start) = (member.commits().clone(), request.tau_start);
        let deciding = async move {
            tokio::time::sleep(delay).await;
            commits.commit(request).await
        };
        if !is_lost {
            return Box::pin(deciding);
        }
        self.trace.mark("large: reply lost");
        if !overlaps || random.per_mille(500) {
            runtime::spawn(deciding);
        }
        Box::pin(async move {
            // A status query relies on this wait, which the commit service also makes.
            tokio::time::sleep(member.clock().now().until_past(tau_start)).await;
            Outcome::Unknown { reason: "the reply was lost".to_owned() }
        })
    }

    fn commit_for(&self, _session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.commit(request)
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        self.member.commits().status(id)
    }
}
