//! Connects a node's blocks to the simulated cluster, as the query processor connects them to a real one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use commit::Committer;
use coordination::sequences::ordered::{self, OrderedRequest};
use coordination::sequences::{Blocks, Host, ValueRange, rows};
use membership::wire;
use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use protocol::{JournalId, ServiceId};
use tokio::runtime::Handle;
use transport::{Caller, Class, Route, Service};

use super::{FORWARDED, UNANSWERED};
use crate::fibers;
use crate::node::Node;
use crate::random::Random;

/// A service that simulated nodes do not otherwise have.
const SERVICE: ServiceId = ServiceId::FlowControl;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);

pub(super) struct Sequences {
    pub node: Arc<Node>,
    pub blocks: Blocks,
    random: Mutex<Random>,
}

impl Sequences {
    pub fn start(node: &Arc<Node>, random: Random) -> Arc<Sequences> {
        let (blocks, random) = (Blocks::default(), Mutex::new(random));
        let sequences = Arc::new(Sequences { node: node.clone(), blocks, random });
        // The services belong to the node, so only a task may keep it alive.
        node.services.register(SERVICE, Arc::new(Allocator(Arc::downgrade(&sequences))));
        let kept = sequences.clone();
        runtime::spawn(async move {
            let _kept = kept;
            std::future::pending::<()>().await;
        });
        sequences
    }
}

impl Host for Sequences {
    fn storage(&self) -> &Arc<dyn ReadStorage> {
        &self.node.rows
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.node.committer
    }

    fn others_commit(&self) -> bool {
        self.node.member.membership().is_multi_node()
    }

    fn primary_epoch(&self) -> u64 {
        0
    }

    fn refills(&self) -> bool {
        self.node.plan.seed % 4 != 3
    }

    fn spawn(&self, task: BoxFuture<()>) {
        fibers::spawn(&Handle::current(), || fibers::block_on(task));
    }

    fn forward(&self, request: &OrderedRequest) -> Option<BoxFuture<Option<ValueRange>>> {
        let member = &self.node.member;
        let shard = member.shards().shard_of(&rows::key(request.values.sequence));
        let leader = member.journals().leader(JournalId(shard.0))?;
        // A real node serves itself while it suspects the leader.
        if leader == self.node.id() || self.random.lock().per_mille(100) {
            return None;
        }
        let (node, request) = (self.node.clone(), request.values.clone());
        Some(Box::pin(async move {
            let route = Route { node: leader, class: Class::Reads, service: SERVICE };
            let answer = node.member.membership().call(route, &request, REQUEST_TIMEOUT).await;
            let values: Option<ValueRange> = answer.ok().flatten();
            node.trace.mark(if values.is_some() { FORWARDED } else { UNANSWERED });
            values
        }))
    }
}

struct Allocator(Weak<Sequences>);

impl Service for Allocator {
    fn request(&self, _: Caller, body: Bytes) -> BoxFuture<Result<Bytes, String>> {
        let sequences = self.0.upgrade();
        Box::pin(async move {
            let (sequences, request) = (sequences.ok_or("stopped")?, wire::decode(&body)?);
            let (sender, served) = tokio::sync::oneshot::channel();
            fibers::spawn(&Handle::current(), move || {
                let serving = ordered::serve(&*sequences, &sequences.blocks, request);
                // The send fails only if the request has timed out.
                let _ = sender.send(fibers::block_on(serving).ok());
            });
            Ok(wire::encode(&served.await.ok().flatten()))
        })
    }
}
