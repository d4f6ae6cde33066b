//! Sends lock requests to the nodes whose tables hold the keys.
//!
//! Every statement takes weak table locks, so those stay on its own node. Strong ones visit all nodes in the order of
//! their ids, and leave out the nodes that do not answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use serde::{Deserialize, Serialize};
use smallvec::{SmallVec, smallvec};

use crate::message::{Acquire, Grant, Request, Response, Status, Wait};
use crate::server::Server;

/// The cluster as a node sees it. While it cannot reach other lock tables, it names only itself.
pub trait Network: Send + Sync {
    fn own_node(&self) -> u32;

    /// The node that leads the key's shard.
    fn leader(&self, key: &[u8]) -> Option<u32>;

    /// All nodes that may answer, in ascending order. `sql_only` leaves out those without sessions.
    fn nodes(&self, sql_only: bool) -> Vec<u32>;

    /// Has [`Server::serve`] run on another node. Resolves within a bounded time.
    fn send(&self, node: u32, request: Request) -> BoxFuture<Option<Response>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// Wherever the request applies: by key for [`Request::Acquire`], otherwise all nodes.
    Cluster,
    Node(u32),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Routed {
    /// The nodes that the request was sent to.
    pub nodes: Vec<u32>,
    pub response: Response,
}

/// The way from a query processor to the lock tables.
pub trait Router: Send + Sync {
    fn call(self: Arc<Self>, target: Target, request: Request) -> BoxFuture<Routed>;
}

pub struct NodeRouter {
    server: Arc<Server>,
    network: Box<dyn Network>,
}

impl Router for NodeRouter {
    fn call(self: Arc<Self>, target: Target, request: Request) -> BoxFuture<Routed> {
        Box::pin(async move {
            let mut nodes = Vec::new();
            let response = match (target, request) {
                (Target::Node(node), request) => {
                    self.send(node, request).await.unwrap_or(Response::Done)
                }
                (Target::Cluster, Request::Acquire(request)) => {
                    Response::Grant(self.acquire(request, &mut nodes).await)
                }
                (Target::Cluster, request) => self.broadcast(request).await,
            };
            Routed { nodes, response }
        })
    }
}

impl NodeRouter {
    pub fn new(server: Arc<Server>, network: Box<dyn Network>) -> NodeRouter {
        NodeRouter { server, network }
    }

    async fn send(&self, node: u32, request: Request) -> Option<Response> {
        match node == self.network.own_node() {
            true => Some(self.server.serve(request).await),
            false => self.network.send(node, request).await,
        }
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

    async fn ask(&self, node: u32, request: Acquire) -> Grant {
        match self.send(node, Request::Acquire(request)).await {
            Some(Response::Grant(grant)) => grant,
            Some(Response::Done | Response::Entries(_)) | None => Grant::UNAVAILABLE,
        }
    }

    async fn acquire(&self, mut request: Acquire, nodes: &mut Vec<u32>) -> Grant {
        if request.mode.is_for_table() && !request.mode.is_weak() {
            return self.acquire_everywhere(request, nodes).await;
        }
        let leaders: Option<SmallVec<[u32; 4]>> = match request.mode.is_for_table() {
            true => Some(smallvec![self.network.own_node(); request.keys.len()]),
            false => request.keys.iter().map(|key| self.network.leader(key)).collect(),
        };
        let Some((leaders, first)) = leaders.as_ref().and_then(|all| Some((all, *all.first()?)))
        else {
            return Grant::UNAVAILABLE;
        };
        let run = leaders.iter().take_while(|leader| **leader == first).count();
        if run < leaders.len() && matches!(request.wait, Wait::No | Wait::Skip) {
            return self.acquire_in_parallel(request, leaders, nodes).await;
        }
        // A request that may wait keeps the order of its keys. The requester asks again for the rest.
        request.keys.truncate(run);
        nodes.push(first);
        self.ask(first, request).await
    }

    /// Reports either all keys or none as granted.
    async fn acquire_in_parallel(
        &self,
        mut request: Acquire,
        leaders: &[u32],
        nodes: &mut Vec<u32>,
    ) -> Grant {
        let mut parts: BTreeMap<u32, Vec<Bytes>> = BTreeMap::new();
        for (key, leader) in request.keys.drain(..).zip(leaders) {
            parts.entry(*leader).or_default().push(key);
        }
        nodes.extend(parts.keys());
        let calls = parts
            .into_iter()
            .map(|(node, keys)| self.ask(node, Acquire { keys, ..request.clone() }));
        let grants = join_all(calls).await;
        match grants.iter().find(|grant| grant.status != Status::Granted) {
            Some(refused) => Grant { granted: 0, ..*refused },
            None => Grant {
                granted: leaders.len(),
                horizon: grants.iter().map(|grant| grant.horizon).max().unwrap_or_default(),
                status: Status::Granted,
            },
        }
    }

    /// Works on the first key only.
    async fn acquire_everywhere(&self, mut request: Acquire, nodes: &mut Vec<u32>) -> Grant {
        request.keys.truncate(1);
        let mut horizon = Timestamp::ZERO;
        for node in self.network.nodes(true) {
            nodes.push(node);
            let grant = self.ask(node, request.clone()).await;
            if !matches!(grant.status, Status::Granted | Status::Unavailable) {
                return grant;
            }
            horizon = horizon.max(grant.horizon);
        }
        Grant { granted: 1, horizon, status: Status::Granted }
    }
}
