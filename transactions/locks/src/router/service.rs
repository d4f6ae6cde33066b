//! Answers the requests to this node's lock table.

use protocol::ShardId;

use super::NodeRouter;
use crate::listing;
use crate::message::{Entry, Queue, Request, Response};

impl NodeRouter {
    /// Answers a request to this node's lock table.
    pub async fn serve(&self, request: Request) -> Response {
        self.answer(request).await.unwrap_or_else(|| {
            self.server.reopen(|shard| self.leads(shard));
            Response::Moved
        })
    }

    /// Returns `None` if the request's locks have moved to another leader.
    async fn answer(&self, request: Request) -> Option<Response> {
        let announced = |(grant, others)| Response::Announced(grant, others);
        match request {
            Request::Acquire(request) => {
                let (grant, _) = self.server.acquire(&request).await?;
                return Some(Response::Grant(grant));
            }
            Request::Enqueue { request, ticket } => {
                return Box::pin(self.serve_enqueue(request, ticket)).await.map(Response::Grant);
            }
            Request::Announce(request) => return self.server.announce(&request).map(announced),
            Request::AcquireAll { owner, locks } => {
                return Box::pin(self.server.acquire_all(owner, &locks)).await.map(announced);
            }
            Request::Choose(choice) => {
                return Box::pin(self.server.choose(&choice)).await.map(Response::Chosen);
            }
            Request::ReleaseWithCommit { owner, before, id } => {
                return self
                    .server
                    .release_with_commit(owner, before, id)
                    .then_some(Response::Done);
            }
            Request::List { with_tables } => {
                let (queues, granted) = self.list(with_tables);
                return Some(Response::Entries(listing::entries(&queues, granted)));
            }
            Request::ListQueues => return Some(Response::Queues(self.list(false).0)),
            Request::Verify(owners) => {
                return Some(Response::Owners(self.server.not_waiting(owners)));
            }
            Request::Wake { owner, ticket, grant } => {
                self.waiters.lock().wake(owner, ticket, grant)
            }
            Request::Renew(owners) => self.server.renew(owners),
            Request::GiveBack { owner, sequence } => self.server.give_back(owner, sequence),
            Request::Release { owner, sequences, horizon } => {
                self.release(owner, sequences, horizon, 0).await;
            }
            Request::Forwarded { owner, sequences, horizon, hops } => {
                self.release(owner, sequences, horizon, hops).await;
            }
            // Ignore copied locks that arrive after this node became the leader. They must not
            // replace the locks granted since the election.
            Request::Import { shard, .. } if self.leads(shard) => {}
            Request::Import { shard, rows } => {
                self.server.import(self.network.shards(), shard, rows);
            }
            Request::Locate(_) | Request::AwaitWake(_) | Request::FindLeaders(_) => {}
        }
        Some(Response::Done)
    }

    fn leads(&self, shard: ShardId) -> bool {
        self.network.leader(shard) == Some(self.network.own_node())
    }

    /// Leaves out the rows that another node leads. Their waiters have moved there, and a stale wait
    /// could look like a deadlock.
    fn list(&self, with_tables: bool) -> (Vec<Queue>, Vec<Entry>) {
        let (mut queues, granted) = self.server.list(with_tables);
        queues.retain(|queue| {
            queue.waiters.iter().any(|waiter| waiter.mode.is_for_table())
                || self.leader_of(&queue.key).is_none_or(|node| node == self.network.own_node())
        });
        (queues, granted)
    }
}
