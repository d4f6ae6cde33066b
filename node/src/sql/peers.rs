//! Sends the requests of [`query_processor::peers`] between the nodes that serve SQL.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gateway::config::ForwardCancel;
use membership::health::heartbeat::Heartbeats;
use membership::table::record::NodeState;
use membership::table::view::Membership;
use membership::{Member, wire};
use parking_lot::Mutex;
use protocol::key::ShardMap;
use protocol::{JournalId, ServiceId};
use query_processor::Services;
use query_processor::peers::{self, PeerNetwork, Request, Response, Signal};
use query_processor::services::diagnosis::Question;
use transport::{Caller, Class, Route, Service};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The request timeout for a node that answered neither the last request nor the last heartbeat. It
/// is short, so that a dead node does not slow down every statement.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(100);
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(1);

/// Sets up this node's client and server for requests between the nodes that serve SQL, such as
/// requests to list or cancel sessions.
pub fn connect(member: &Member, rpc: &transport::Services, services: &Arc<Services>) {
    let (membership, heartbeats) = (member.membership().clone(), member.heartbeats().clone());
    let (journals, shards) = (member.journals().clone(), member.shards());
    let client = Client { membership, heartbeats, journals, shards, failed: Mutex::default() };
    let client = Arc::new(client);
    runtime::spawn(follow_round_trip(client.clone(), services.clone()));
    services.peers.connect(client);
    rpc.register(ServiceId::SqlPeer, Arc::new(Server(services.clone())));
}

/// Tells the statement statistics how far away the nearest other region is.
async fn follow_round_trip(client: Arc<Client>, services: Arc<Services>) {
    loop {
        let (region, nodes) = (client.region(), client.membership.nodes());
        let distant = nodes.iter().filter(|one| one.locality.region != region);
        let nearest = distant
            .filter_map(|one| Some(client.heartbeats.last_response(one.node)?.round_trip))
            .min();
        services.diagnosis.set_region_round_trip(nearest.unwrap_or_default());
        runtime::ticks::next(ROUND_TRIP_INTERVAL).await;
    }
}

/// Forwards a CancelRequest to the node that has the session.
pub fn forward_cancel(services: Arc<Services>) -> ForwardCancel {
    Arc::new(move |process_id, key| {
        let services = services.clone();
        Box::pin(async move {
            let request = Request::Signal { process_id, signal: Signal::CancelWithKey(key) };
            // Ignore the result, because the PostgreSQL protocol sends no answer to a
            // CancelRequest.
            let _ = services.ask_cluster(request).await;
        })
    })
}

/// Forwards a CancelRequest to the other clusters that replicate the same data: the primary and its
/// standbys.
pub fn cancel_in_other_clusters(replication: Arc<replication::Replication>) -> ForwardCancel {
    Arc::new(move |process_id, key| {
        Box::pin(replication.clone().cancel_in_other_clusters(process_id, key))
    })
}

struct Client {
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    journals: Arc<journal::Node>,
    shards: ShardMap,
    /// The nodes that failed to answer the last request sent to them.
    failed: Mutex<BTreeSet<u32>>,
}

impl Client {
    /// Whether `node` failed to answer both the last request and the last heartbeat sent to it.
    fn is_suspect(&self, node: u32) -> bool {
        self.failed.lock().contains(&node) && self.heartbeats.last_response(node).is_none()
    }
}

impl PeerNetwork for Client {
    fn region(&self) -> String {
        self.membership.get(self.membership.node_id()).unwrap_or_default().locality.region
    }

    fn nodes(&self) -> Vec<u32> {
        let mut nodes = self.membership.nodes();
        nodes.retain(|one| one.role.serves_sql() && one.state != NodeState::Joining);
        nodes.iter().map(|one| one.node).filter(|node| *node != self.membership.node_id()).collect()
    }

    /// The node that allocates the values of a sequence for the whole cluster. `key` is the
    /// sequence's key. The leader of the key's shard is preferred, because leaders move to the
    /// nodes that write most, and those nodes need the values. If the leader serves no SQL or is
    /// unreachable, the reachable SQL node with the lowest id is chosen.
    fn sequence_allocator(&self, key: &[u8]) -> u32 {
        let own = self.membership.node_id();
        let mut nodes = self.nodes();
        nodes.retain(|node| !self.is_suspect(*node));
        nodes.push(own);
        let leader = self.journals.leader(JournalId(self.shards.shard_of(key).0));
        let leading = nodes.iter().find(|node| leader == Some(u64::from(**node)));
        leading.or(nodes.iter().min()).copied().unwrap_or(own)
    }

    fn send(self: Arc<Self>, node: u32, request: Request) -> BoxFuture<'static, Option<Response>> {
        Box::pin(async move {
            let timeout = if self.is_suspect(node) { SUSPECT_TIMEOUT } else { REQUEST_TIMEOUT };
            // Megabytes of statistics must not delay lock requests and remote reads.
            let class = match request {
                Request::Diagnosis { question: Question::Statements(_), .. } => Class::Bulk,
                _ => Class::Reads,
            };
            let route = Route { node: node.into(), class, service: ServiceId::SqlPeer };
            let response = self.membership.call::<Option<Response>>(route, &request, timeout).await;
            match &response {
                Ok(_) => self.failed.lock().remove(&node),
                Err(_) => self.failed.lock().insert(node),
            };
            response.ok().flatten()
        })
    }
}

struct Server(Arc<Services>);

impl Service for Server {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let services = self.0.clone();
        Box::pin(async move {
            let request = wire::decode(&body)?;
            Ok(wire::encode(&peers::answer(services, request).await))
        })
    }
}
