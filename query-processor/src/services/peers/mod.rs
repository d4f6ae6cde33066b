//! Requests to all nodes that serve SQL, for state that lives in their memory: sessions, statistics,
//! reservations of rows, and reserved blocks of sequence values.
//!
//! A request goes to the nodes in parallel, this one included, and is never retried. A node that
//! does not answer in time is reported as unreachable, and each caller must handle that case
//! safely. The types here are sent between nodes, so the only compatible change is to append a
//! variant.

pub(super) mod sessions;

use std::sync::{Arc, OnceLock};

use catalog::SessionActivity;
use commit::outcome::Xid;
use futures::future::join_all;
use limits::shared::Publish;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use crate::admission::UsageByRole;
use crate::services::Services;
use crate::services::commit::reservations::Reservation;
use crate::services::diagnosis::{self, Question, Report};
use crate::services::pressure::Pressure;
use crate::services::running_ids;
use crate::services::sequences::{self, BlockPosition, ValueRange, ValuesRequest};

pub use sessions::{SessionFilter, Signal};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Sessions(SessionFilter),
    Signal {
        process_id: i32,
        signal: Signal,
    },
    /// Answered once the node has applied all commits up to this timestamp.
    CatchUp(Timestamp),
    SequenceBlocks(Vec<Oid>),
    /// Requests sequence values that are ordered across nodes. Sent only to the node that allocates
    /// the sequence's values.
    OrderedValues(ValuesRequest),
    /// Asks all nodes but the `skipped` ones for conflicts or statistics.
    Diagnosis {
        question: Question,
        skipped: Vec<u32>,
    },
    /// Answered once the node's running commits have ended.
    Reserve(Reservation),
    /// Ends the reservation with this id.
    Release(u64),
    /// Asks for the transaction ids below this one that may still commit.
    RunningIds(Xid),
}

impl Request {
    fn concerns(&self, node: u32) -> bool {
        match self {
            Request::Sessions(SessionFilter::Process(process_id))
            | Request::Signal { process_id, .. } => session::process_ids(node).contains(process_id),
            Request::Sessions(SessionFilter::Transaction(xid)) => Xid(*xid).is_from(node),
            Request::Sessions(_) | Request::CatchUp(_) | Request::SequenceBlocks(_) => true,
            Request::Reserve(_) | Request::Release(_) | Request::RunningIds(_) => true,
            Request::OrderedValues(_) => false,
            Request::Diagnosis { skipped, .. } => !skipped.contains(&node),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Sessions(Vec<SessionActivity>),
    /// Whether the session exists.
    Signalled(bool),
    CaughtUp,
    SequenceBlocks(Vec<BlockPosition>),
    OrderedValues(ValueRange),
    Diagnosis(Box<Report>),
    Done,
    RunningIds(running_ids::Report),
}

/// The outcome of one request on all nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Replies {
    pub responses: Vec<Response>,
    pub unreachable: Vec<u32>,
}

/// The transport to the other nodes.
pub trait PeerNetwork: Send + Sync {
    /// The other nodes that serve SQL and understand these requests.
    fn nodes(&self) -> Vec<u32>;

    /// This node's region.
    fn region(&self) -> String;

    /// The node, possibly this one, that allocates values in cluster-wide order for the sequences
    /// that the shard of `key` serves.
    fn sequence_allocator(&self, key: &[u8]) -> u32;

    /// Runs [`answer`] on another node. The future completes within a bounded time, and yields
    /// `None` if the node did not respond.
    fn send(self: Arc<Self>, node: u32, request: Request) -> BoxFuture<Option<Response>>;
}

/// Describes the sessions that run in the node's child processes (query processors).
pub(crate) trait SessionSource: Send + Sync {
    /// Blocks the calling thread.
    fn sessions(&self) -> Vec<SessionActivity>;

    /// Asks each process what its roles use. Blocks the calling thread.
    fn role_usage(&self) -> Vec<UsageByRole>;

    /// The latest report of each process.
    fn pressure(&self) -> Vec<Pressure>;
}

/// Sends a request to every node that the request applies to, including this node.
pub(crate) trait Broadcast: Send + Sync {
    fn send(&self, services: Arc<Services>, request: Request) -> BoxFuture<SqlResult<Replies>>;
}

pub(crate) struct LocalBroadcast;

impl Broadcast for LocalBroadcast {
    fn send(&self, services: Arc<Services>, request: Request) -> BoxFuture<SqlResult<Replies>> {
        Box::pin(async move { services.broadcast(request).await })
    }
}

/// The handles through which a node reaches other nodes and its own child processes. The node sets
/// them after it has created its [`Services`]. In a query processor process they stay unset.
#[derive(Default)]
pub struct Peers {
    network: OnceLock<Arc<dyn PeerNetwork>>,
    processes: OnceLock<Arc<dyn SessionSource>>,
}

impl Peers {
    pub fn connect(&self, network: Arc<dyn PeerNetwork>) {
        self.network.get_or_publish(|| network);
    }

    pub(crate) fn network(&self) -> Option<&Arc<dyn PeerNetwork>> {
        self.network.get()
    }

    pub(crate) fn processes(&self) -> Option<&Arc<dyn SessionSource>> {
        self.processes.get()
    }

    /// Registers `processes` as the source from which the node lists the sessions in its child
    /// processes. Only the first call has an effect.
    pub(crate) fn use_processes(&self, processes: Arc<dyn SessionSource>) {
        self.processes.get_or_publish(|| processes);
    }
}

/// Answers a request with this node's state. Returns `None` if it cannot, for example while the
/// node shuts down.
pub async fn answer(services: Arc<Services>, request: Request) -> Option<Response> {
    Some(match request {
        Request::Sessions(filter) => Response::Sessions(sessions::list(&services, &filter).await?),
        Request::Signal { process_id, signal } => {
            Response::Signalled(signal.deliver(&services.registry, process_id))
        }
        Request::CatchUp(tau) => {
            services.committer.wait_for_storage(tau).await.ok()?;
            Response::CaughtUp
        }
        Request::SequenceBlocks(oids) => {
            Response::SequenceBlocks(sequences::positions(&services, &oids).await)
        }
        Request::Reserve(reservation) => {
            services.reservations.reserve(reservation).await;
            Response::Done
        }
        Request::Release(id) => {
            services.reservations.release(id);
            Response::Done
        }
        Request::RunningIds(xmax) => {
            Response::RunningIds(services.shared.ids.running()?.report(&services, xmax).await?)
        }
        Request::Diagnosis { question, .. } => {
            let report = move || Box::new(diagnosis::answer(&services, &question));
            Response::Diagnosis(runtime::spawn_blocking(report).await.ok()?)
        }
        Request::OrderedValues(values) => {
            let serve = move || sequences::serve_ordered(&services, values);
            // On an error, send no response. The requesting node then reserves a block of values
            // itself, and reports the error if it recurs there.
            Response::OrderedValues(runtime::spawn_blocking(serve).await.ok()??)
        }
    })
}

impl Services {
    /// Sends a request to every node that it concerns.
    pub async fn ask_cluster(self: &Arc<Self>, request: Request) -> SqlResult<Replies> {
        self.shared.cluster.send(Arc::clone(self), request).await
    }

    async fn broadcast(self: &Arc<Self>, request: Request) -> SqlResult<Replies> {
        let (own, network) = (self.node.number(), self.peers.network.get());
        let mut nodes = network.map(|network| network.nodes()).unwrap_or_default();
        nodes.push(own);
        nodes.retain(|node| request.concerns(*node));
        let calls: Vec<BoxFuture<Option<Response>>> = nodes
            .iter()
            .map(|node| match network.filter(|_| *node != own) {
                Some(network) => Arc::clone(network).send(*node, request.clone()),
                None => Box::pin(answer(Arc::clone(self), request.clone())),
            })
            .collect();
        let mut replies = Replies::default();
        for (response, node) in join_all(calls).await.into_iter().zip(nodes) {
            match response {
                Some(response) => replies.responses.push(response),
                None => replies.unreachable.push(node),
            }
        }
        Ok(replies)
    }
}
