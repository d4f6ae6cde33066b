//! Starts this node's lock table, and sends lock requests between nodes. In a planned transfer of a
//! shard's leadership, it also passes the row locks to the new leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use journal::{LeaderState, TransferGuard};
use locks::{CopiedLocks, Network, NodeRouter, Request, Response, Router, Server};
use membership::health::disk::DiskHealth;
use membership::health::heartbeat::Heartbeats;
use membership::table::record::NodeState;
use membership::table::view::Membership;
use membership::{Member, wire};
use parking_lot::Mutex;
use protocol::key::ShardMap;
use protocol::{JournalId, ServiceId, ShardId};
use runtime::Clock;
use transport::{Caller, Class, Route, Service};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stalled disk has to recover after this node has transferred its leadership because of
/// the stall. If the disk is still stalled after this time, the locks of this node's sessions are
/// released.
const STALL_GRACE: Duration = Duration::from_secs(1);

/// Starts this node's lock table, and returns the router for lock requests. Every node has a lock
/// table, because any voter may lead a journal.
pub fn start(member: &Member, rpc: &transport::Services, lease: Duration) -> Arc<dyn Router> {
    let server = Server::start(member.clock().clone(), lease);
    let releasing = Arc::clone(&server);
    member.observe_commits(Box::new(move |commits| releasing.committed(commits)));
    let releasing = Arc::clone(&server);
    member.observe_decisions(Box::new(move |commits| releasing.decided(commits)));
    let cluster = Cluster {
        membership: member.membership().clone(),
        heartbeats: member.heartbeats().clone(),
        journals: member.journals().clone(),
        shards: member.shards(),
        failed: Arc::default(),
    };
    let router = NodeRouter::new(server, Box::new(cluster));
    let service = Arc::new(LockService {
        router: router.clone(),
        membership: member.membership().clone(),
        heartbeats: member.heartbeats().clone(),
        clock: member.clock().clone(),
    });
    member.journals().add_leader_state(Arc::<LockService>::downgrade(&service));
    rpc.register(ServiceId::Lock, service);
    router
}

struct Cluster {
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    journals: Arc<journal::Node>,
    shards: ShardMap,
    /// The nodes that failed to answer the last request sent to them.
    failed: Arc<Mutex<BTreeSet<u32>>>,
}

impl Cluster {
    /// Whether a node should be skipped as down: both the last request and the last heartbeat to it
    /// failed, and it leads no journal. A leader is always tried, because a restarted node can be
    /// elected before this node's next heartbeat reaches it.
    fn is_down(&self, node: u32) -> bool {
        let has_failed = self.failed.lock().contains(&node);
        let leads = |shard: ShardId| self.journals.leader(JournalId(shard.0)) == Some(node.into());
        has_failed
            && self.heartbeats.last_response(node).is_none()
            && !self.shards.shards().any(leads)
    }
}

impl Network for Cluster {
    fn own_node(&self) -> u32 {
        self.membership.node_id()
    }

    fn shards(&self) -> ShardMap {
        self.shards
    }

    fn leader(&self, shard: ShardId) -> Option<u32> {
        if !self.membership.is_multi_node() {
            return Some(self.own_node());
        }
        self.journals.leader(JournalId(shard.0))?.try_into().ok()
    }

    fn nodes(&self, sql_only: bool) -> Vec<u32> {
        let mut nodes = BTreeSet::from([self.own_node()]);
        if self.membership.is_multi_node() {
            let mut others = self.membership.nodes();
            others.retain(|one| {
                one.state != NodeState::Joining && (one.role.serves_sql() || !sql_only)
            });
            nodes.extend(others.iter().map(|one| one.node).filter(|node| !self.is_down(*node)));
        }
        nodes.into_iter().collect()
    }

    fn is_distant(&self, node: u32) -> bool {
        let region = |node| self.membership.get(node).map(|one| one.locality.region);
        node != self.own_node() && region(node) != region(self.own_node())
    }

    fn send(&self, node: u32, request: Request) -> BoxFuture<'static, Option<Response>> {
        if self.is_down(node) {
            return Box::pin(std::future::ready(None));
        }
        let (membership, failed) = (self.membership.clone(), self.failed.clone());
        Box::pin(async move {
            let route = Route { node: node.into(), class: Class::Reads, service: ServiceId::Lock };
            let response = membership.call(route, &request, REQUEST_TIMEOUT).await.ok();
            match response {
                Some(_) => failed.lock().remove(&node),
                None => failed.lock().insert(node),
            };
            response
        })
    }
}

struct LockService {
    router: Arc<NodeRouter>,
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    clock: Arc<dyn Clock>,
}

impl LockService {
    fn is_disk_stalled(&self) -> bool {
        self.heartbeats.disk_health(self.membership.node_id()) == Some(DiskHealth::Stalled)
    }

    /// Releases the locks of this node's sessions if the node's disk is still stalled after
    /// `STALL_GRACE`.
    ///
    /// These sessions cannot finish their transactions. Either storage cannot apply commits, or
    /// Raft cannot store a new term and so does not report the new leader. The sessions' locks
    /// would block sessions on other nodes at least until the lock leases expire.
    async fn release_if_still_stalled(self: Arc<Self>, own_locks: CopiedLocks) {
        tokio::time::sleep(STALL_GRACE).await;
        if self.is_disk_stalled() {
            own_locks.release(self.clock.now().latest).await;
        }
    }
}

impl LeaderState for LockService {
    fn hand_over(
        self: Arc<Self>,
        journal: JournalId,
        to: u64,
    ) -> BoxFuture<'static, TransferGuard> {
        Box::pin(async move {
            let departing = match u32::try_from(to).ok() {
                Some(to) => Some(self.router.clone().hand_over(ShardId(journal.0), to).await),
                None => None,
            };
            if let Some(departing) = &departing
                && self.is_disk_stalled()
            {
                let own_locks = departing.locks_of(session::process_ids(self.membership.node_id()));
                runtime::spawn(self.clone().release_if_still_stalled(own_locks));
            }
            Box::new(departing) as TransferGuard
        })
    }
}

impl Service for LockService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let router = self.router.clone();
        Box::pin(async move { Ok(wire::encode(&router.serve(wire::decode(&body)?).await)) })
    }
}
