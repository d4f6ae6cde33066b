//! Sends lock requests to the nodes whose lock tables are responsible for the keys.
//!
//! Every statement takes weak table locks (modes that never conflict with each other), so these are
//! taken only on the session's own node. A table lock in any other mode is taken on all nodes that
//! serve SQL: in parallel if it is free, and otherwise in the order of their ids. Nodes that do not
//! answer are skipped.

mod handover;
mod service;
mod statements;
#[cfg(test)]
mod tests;
mod wakes;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::key::ShardMap;
use protocol::{ShardId, Timestamp};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use tokio::sync::{Semaphore, watch};

pub use self::handover::{CopiedLocks, Departing};
use self::wakes::Waiters;
use crate::message::{Acquire, Grant, Request, Response, Status, Wait};
use crate::server::Server;

/// A release that a node has not answered is sent again after this pause, which doubles for each of
/// the [`RELEASE_RETRIES`]. By then the lease has usually expired.
const RELEASE_PAUSE: Duration = Duration::from_millis(125);
const RELEASE_RETRIES: u32 = 5;
/// The most releases that are being sent again. Further ones are left to their leases.
const MAXIMUM_RETRIED_RELEASES: usize = 4_096;

/// The pauses between the requests for the locks of a shard that is between leaders. They add up to a
/// second. A planned transfer ends during the short ones.
fn leader_pauses() -> impl Iterator<Item = Duration> {
    [10, 10, 10, 20, 20, 30, 50, 50, 100, 100, 200, 200, 200].into_iter().map(Duration::from_millis)
}

/// What the lock router needs to know about the cluster. While this node cannot reach the lock
/// tables of other nodes, the methods report that this node is the only one.
pub trait Network: Send + Sync {
    fn own_node(&self) -> u32;

    fn shards(&self) -> ShardMap;

    fn leader(&self, shard: ShardId) -> Option<u32>;

    /// The ids of all nodes that may answer lock requests, in ascending order. With `sql_only`,
    /// nodes that serve no SQL sessions are left out.
    fn nodes(&self, sql_only: bool) -> Vec<u32>;

    /// Whether `node` is in another region than this one.
    fn is_distant(&self, node: u32) -> bool;

    /// Runs [`NodeRouter::serve`] on another node. Resolves within a bounded time.
    fn send(&self, node: u32, request: Request) -> BoxFuture<Option<Response>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// The request goes wherever it applies: a request for locks to the nodes that are
    /// responsible for its keys, and any other request to all nodes.
    Cluster,
    Node(u32),
    /// The request goes to `node`, from which the session requested row locks earlier. It also goes
    /// to the current leaders of the shards of those locks. `shards` is a bit set in which shard
    /// `n` is bit `n % 64`.
    Leader {
        node: u32,
        shards: u64,
    },
}

fn bit(shard: ShardId) -> u64 {
    1 << (shard.0 % u64::BITS)
}

impl Target {
    /// If `other` and this target name the same node, merges `other` into this target. Returns
    /// whether this target now covers all the destinations of `other`.
    pub(crate) fn absorb(&mut self, other: Target) -> bool {
        match (self, other) {
            (Target::Leader { node, shards }, Target::Leader { node: same, shards: more })
                if *node == same =>
            {
                *shards |= more;
                true
            }
            (this, other) => *this == other,
        }
    }

    pub(crate) fn add_to(self, targets: &mut Vec<Target>) {
        if !targets.iter_mut().any(|known| known.absorb(self)) {
            targets.push(self);
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Routed {
    /// The nodes that the request was sent to.
    pub targets: Vec<Target>,
    pub response: Response,
}

/// Carries a query processor's requests to the lock tables.
pub trait Router: Send + Sync {
    fn call(self: Arc<Self>, target: Target, request: Request) -> BoxFuture<Routed>;
}

pub struct NodeRouter {
    server: Arc<Server>,
    network: Box<dyn Network>,
    /// The shards whose row locks this node is sending, or has sent, to their next leader. Each
    /// value is a channel that closes when the locks have been sent.
    copies: Mutex<BTreeMap<ShardId, watch::Receiver<()>>>,
    waiters: Mutex<Waiters>,
    retried_releases: Arc<Semaphore>,
    this: Weak<NodeRouter>,
    runtime: tokio::runtime::Handle,
}

impl Router for NodeRouter {
    fn call(self: Arc<Self>, target: Target, request: Request) -> BoxFuture<Routed> {
        Box::pin(async move {
            let mut targets = Vec::new();
            if let Request::Release { owner, sequences, .. } = &request {
                self.waiters.lock().cancel(*owner, sequences);
            }
            let response = match (target, request) {
                (target, Request::Locate(key)) => self.locate(target, key.as_ref()),
                (_, Request::FindLeaders(keys)) => {
                    self.find_leaders(&keys, &mut targets);
                    Response::Done
                }
                (_, Request::AwaitWake(owner)) => {
                    let receiver = self.waiters.lock().receiver(owner);
                    match receiver {
                        Some(woken) => woken.await.map_or(Response::Done, Response::Grant),
                        None => Response::Done,
                    }
                }
                (Target::Node(node), request) => {
                    self.send(node, request).await.unwrap_or(Response::Moved)
                }
                (Target::Leader { node, shards }, request) => {
                    confirmation(self.send_to_leaders(node, shards, request).await)
                }
                (Target::Cluster, request @ Request::Release { .. }) => confirmation(
                    Box::pin(self.send_to_all(&self.network.nodes(false), &request)).await,
                ),
                (Target::Cluster, Request::ListQueues) => Box::pin(self.list_queues()).await,
                (Target::Cluster, Request::Acquire(request)) => {
                    Response::Grant(self.acquire(request, &mut targets).await)
                }
                (Target::Cluster, Request::Announce(request)) => {
                    Box::pin(self.announce(request, &mut targets)).await
                }
                (Target::Cluster, Request::AcquireAll { owner, locks }) => {
                    Box::pin(self.acquire_all(owner, locks, &mut targets)).await
                }
                (Target::Cluster, Request::Choose(choice)) => {
                    Box::pin(self.choose(choice, &mut targets)).await
                }
                (Target::Cluster, request) => self.broadcast(request).await,
            };
            Routed { targets, response }
        })
    }
}

impl NodeRouter {
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(server: Arc<Server>, network: Box<dyn Network>) -> Arc<NodeRouter> {
        Arc::new_cyclic(|this| NodeRouter {
            server,
            network,
            copies: Mutex::default(),
            waiters: Mutex::default(),
            retried_releases: Arc::new(Semaphore::new(MAXIMUM_RETRIED_RELEASES)),
            this: this.clone(),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    fn spawn(&self, task: impl FnOnce(Arc<NodeRouter>) -> BoxFuture<()>) {
        if let Some(router) = self.this.upgrade() {
            runtime::spawn_on(&self.runtime, task(router));
        }
    }

    async fn send(&self, node: u32, request: Request) -> Option<Response> {
        match request {
            request if node == self.network.own_node() => Some(self.serve(request).await),
            request @ Request::Release { .. } => Box::pin(self.send_release(node, request)).await,
            request => self.network.send(node, request).await,
        }
    }

    /// Sends a release to another node, and again in the background if it gets no answer. Otherwise
    /// the session's next transaction could keep the locks alive, by renewing its lease.
    ///
    /// Upholds: K2
    async fn send_release(&self, node: u32, request: Request) -> Option<Response> {
        let response = self.network.send(node, request.clone()).await;
        if response.is_none()
            && let Ok(permit) = Arc::clone(&self.retried_releases).try_acquire_owned()
        {
            self.spawn(|router| {
                Box::pin(async move {
                    for retry in 0..RELEASE_RETRIES {
                        tokio::time::sleep(RELEASE_PAUSE * (1 << retry)).await;
                        if router.network.send(node, request.clone()).await.is_some() {
                            break;
                        }
                    }
                    drop(permit);
                })
            });
        }
        response
    }

    /// Sends `request` to `node`, which granted row locks, and to the current leaders of `shards`.
    /// The leaders need it too, because row locks move with their shard's leadership, and `node`
    /// may have stopped in the meantime. Returns whether all of them have confirmed it.
    async fn send_to_leaders(&self, node: u32, shards: u64, request: Request) -> bool {
        let mut nodes = self.leaders(shards);
        if !nodes.contains(&node) {
            nodes.push(node);
        }
        if nodes.len() > 1 {
            return Box::pin(self.send_to_all(&nodes, &request)).await;
        }
        let response = self.send(node, request.clone()).await;
        if response.is_none() {
            let mut successors = self.leaders(shards);
            successors.retain(|other| *other != node);
            Box::pin(self.send_to_all(&successors, &request)).await;
        }
        matches!(response, Some(Response::Done))
    }

    /// The leaders of the shards in the bit set `shards`; all nodes if one of these shards has no
    /// leader.
    fn leaders(&self, shards: u64) -> SmallVec<u32, 4> {
        let mut nodes = SmallVec::new();
        for shard in self.network.shards().shards().filter(|shard| shards & bit(*shard) != 0) {
            match self.network.leader(shard) {
                Some(node) if nodes.contains(&node) => {}
                Some(node) => nodes.push(node),
                None => return self.network.nodes(false).into(),
            }
        }
        nodes
    }

    async fn send_to_all(&self, nodes: &[u32], request: &Request) -> bool {
        let calls: Vec<_> = nodes.iter().map(|node| self.send(*node, request.clone())).collect();
        join_all(calls).await.iter().all(|response| matches!(response, Some(Response::Done)))
    }

    async fn broadcast(&self, request: Request) -> Response {
        let calls =
            self.network.nodes(false).into_iter().map(|node| self.send(node, request.clone()));
        let mut entries = Vec::new();
        for response in join_all(calls).await {
            if let Some(Response::Entries(of_node)) = response {
                entries.extend(of_node);
            }
        }
        entries.sort_unstable();
        entries.dedup();
        Response::Entries(entries)
    }

    /// The wait queues of all nodes that answer.
    async fn list_queues(&self) -> Response {
        let nodes = self.network.nodes(false);
        let calls = nodes.into_iter().map(|node| self.send(node, Request::ListQueues));
        let mut queues = Vec::new();
        for response in join_all(calls).await {
            if let Some(Response::Queues(of_node)) = response {
                queues.extend(of_node);
            }
        }
        Response::Queues(queues)
    }

    /// Sends a lock request to `node`. Returns `None` if the locks have moved to another leader.
    async fn ask(&self, node: u32, request: Acquire) -> Option<Grant> {
        let response = match request.wait.may_queue() || request.mode.is_on_all_nodes() {
            true => Box::pin(self.enqueue(node, request)).await,
            false => self.send(node, Request::Acquire(request)).await,
        };
        match response {
            Some(Response::Grant(grant)) => Some(grant),
            Some(Response::Moved) => None,
            _ => Some(Grant::UNAVAILABLE),
        }
    }

    async fn acquire(&self, request: Acquire, targets: &mut Vec<Target>) -> Grant {
        if request.keys.is_empty() {
            return Grant::UNAVAILABLE;
        }
        if request.mode.is_on_all_nodes() {
            return self.acquire_everywhere(request, targets).await;
        }
        if request.mode.is_for_table() {
            let node = self.network.own_node();
            targets.push(Target::Node(node));
            return self.ask(node, request).await.unwrap_or(Grant::UNAVAILABLE);
        }
        // Retry here while a shard changes its leader, because some callers never repeat a failed
        // lock request.
        for pause in leader_pauses() {
            match self.acquire_rows(&request, targets).await {
                Some(grant) => return grant,
                None => tokio::time::sleep(pause).await,
            }
        }
        Grant::UNAVAILABLE
    }

    /// Sends an announcement to the leader of its key's shard.
    async fn announce(&self, request: Acquire, targets: &mut Vec<Target>) -> Response {
        let Some(key) = request.keys.first() else { return Response::Done };
        let shard = self.network.shards().shard_of(key);
        for pause in leader_pauses() {
            if let Some(node) = self.network.leader(shard) {
                targets.push(Target::Leader { node, shards: bit(shard) });
                match self.send(node, Request::Announce(request.clone())).await {
                    Some(Response::Moved) => {}
                    response => return response.unwrap_or(Response::Done),
                }
            }
            tokio::time::sleep(pause).await;
        }
        Response::Done
    }

    /// Acquires row locks at the leaders of the keys' shards. Returns `None` if a shard is changing
    /// its leader.
    async fn acquire_rows(&self, request: &Acquire, targets: &mut Vec<Target>) -> Option<Grant> {
        let map = self.network.shards();
        let mut parts: BTreeMap<u32, (u64, Vec<Bytes>)> = BTreeMap::new();
        let keeps_order = request.wait.may_queue();
        for key in &request.keys {
            let shard = map.shard_of(key);
            let leader = self.network.leader(shard)?;
            // A request that may wait must lock its keys in order, so stop at the first key with a
            // different leader. The requester asks again for the remaining keys.
            if keeps_order && !parts.is_empty() && !parts.contains_key(&leader) {
                break;
            }
            let (shards, keys) = parts.entry(leader).or_default();
            *shards |= bit(shard);
            keys.push(key.clone());
        }
        let mut calls: SmallVec<(u32, Acquire), 1> = SmallVec::new();
        for (node, (shards, keys)) in parts {
            let target = Target::Leader { node, shards };
            if !targets.contains(&target) {
                targets.push(target);
            }
            calls.push((node, Acquire { keys, ..*request }));
        }
        if calls.len() > 1 {
            return Box::pin(self.acquire_in_parallel(calls.into_vec(), request.keys.len())).await;
        }
        let (node, request) = calls.pop()?;
        self.ask(node, request).await
    }

    /// Sends each part of a lock request to its node, all in parallel. The result reports either
    /// all keys or none as granted.
    async fn acquire_in_parallel(&self, parts: Vec<(u32, Acquire)>, keys: usize) -> Option<Grant> {
        let calls: Vec<_> = parts.into_iter().map(|(node, part)| self.ask(node, part)).collect();
        let grants: Vec<Grant> = join_all(calls).await.into_iter().collect::<Option<_>>()?;
        Some(match grants.iter().find(|grant| grant.status != Status::Granted) {
            Some(refused) => Grant { granted: 0, ..*refused },
            None => Grant {
                granted: keys,
                horizon: grants.iter().map(|grant| grant.horizon).max().unwrap_or_default(),
                status: Status::Granted,
            },
        })
    }

    /// Takes a table lock whose mode is not one of the weak modes that are taken only on the
    /// session's own node. The lock is taken on every node that serves SQL, and unavailable nodes are
    /// skipped. Only the first key of the request is locked.
    ///
    /// A request that waits on a node holds the lock on all earlier nodes and on no later one, so two
    /// requests for one table cannot deadlock.
    async fn acquire_everywhere(&self, mut request: Acquire, targets: &mut Vec<Target>) -> Grant {
        request.keys.truncate(1);
        let (nodes, mut horizon) = (self.network.nodes(true), Timestamp::ZERO);
        let mut remaining = &nodes[..];
        if request.wait == Wait::No && nodes.len() > 1 {
            targets.extend(nodes.iter().copied().map(Target::Node));
            let grants = Box::pin(self.try_everywhere(&nodes, &request)).await;
            horizon = grants.iter().map(|grant| grant.horizon).max().unwrap_or_default();
            // A request that lost on the first node may have held the lock on another for a moment.
            // So the nodes that refused are asked again.
            remaining = &nodes[grants.len()..];
        }
        for (position, node) in remaining.iter().enumerate() {
            if !targets.contains(&Target::Node(*node)) {
                targets.push(Target::Node(*node));
            }
            let grant = self.ask(*node, request.clone()).await.unwrap_or(Grant::UNAVAILABLE);
            // If this node has restarted, the request has lost its lock here but kept the later ones.
            if matches!(grant.status, Status::Queued(..)) {
                Box::pin(self.give_back(&remaining[position + 1..], &request)).await;
            }
            if is_refusal(&grant) {
                return grant;
            }
            horizon = horizon.max(grant.horizon);
        }
        Grant { granted: 1, horizon, status: Status::Granted }
    }

    /// Asks all `nodes` in parallel for a table lock, without waiting. Returns the grants of the nodes
    /// before the first that refuses, and gives the lock back to the nodes after it.
    async fn try_everywhere(&self, nodes: &[u32], request: &Acquire) -> Vec<Grant> {
        let calls: Vec<_> = nodes.iter().map(|node| self.ask(*node, request.clone())).collect();
        let answers = join_all(calls).await.into_iter();
        let mut grants: Vec<_> = answers.map(|grant| grant.unwrap_or(Grant::UNAVAILABLE)).collect();
        if let Some(refused) = grants.iter().position(is_refusal) {
            grants.truncate(refused);
            self.give_back(&nodes[refused + 1..], request).await;
        }
        grants
    }

    /// Releases the lock of `request` on `nodes`, where it may be requested again. This is sent only once,
    /// because a later copy could undo the repeated request.
    async fn give_back(&self, nodes: &[u32], &Acquire { owner, sequence, .. }: &Acquire) {
        let give_back = |node: &u32| self.send(*node, Request::GiveBack { owner, sequence });
        join_all(nodes.iter().map(give_back).collect::<Vec<_>>()).await;
    }
}

fn confirmation(is_confirmed: bool) -> Response {
    if is_confirmed { Response::Done } else { Response::Moved }
}

/// Whether a node has answered a request for a table lock, and has not granted it.
fn is_refusal(grant: &Grant) -> bool {
    !matches!(grant.status, Status::Granted | Status::Unavailable)
}
