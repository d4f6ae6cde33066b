//! Wakes the sessions that wait for locks.
//!
//! A waiter has no request in flight, and sends none while it waits:
//!
//! ```text
//!  session's node                        lock table's node
//!    Enqueue(request, ticket) ───────▶   queues the request
//!             ◀─────── Queued
//!    ...                                 the holder releases the lock
//!             ◀─────── Wake(ticket, grant)
//! ```
//!
//! A wake can be lost, and a lock table dies with its node. So while sessions wait, one task watches
//! the leaders of the shards, and asks each lock table once a second which of them it no longer knows.
//! Those sessions repeat their requests.
//!
//! Upholds: K4

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use protocol::ShardId;
use protocol::journal::BoxFuture;
use tokio::sync::oneshot;

use super::NodeRouter;
use crate::message::{Acquire, Grant, Owner, Request, Response, Ticket};
use crate::mutation::Mutation;
use crate::server::PendingRequest;

/// How often the leaders are compared with those of the round before.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
const ROUNDS_PER_VERIFICATION: u64 = 4;

struct Waiter {
    ticket: u64,
    sequence: u64,
    /// The node whose lock table has the request.
    node: u32,
    /// `None` for a table lock.
    shard: Option<ShardId>,
    /// Whether that node has answered the request.
    is_queued: bool,
    /// The session repeats its request if this is dropped. It is `None` after the wake.
    sender: Option<oneshot::Sender<Grant>>,
    /// `None` once the session waits for the wake.
    receiver: Option<oneshot::Receiver<Grant>>,
}

/// This node's sessions that are queued at a lock table.
#[derive(Default)]
pub(super) struct Waiters {
    by_owner: BTreeMap<Owner, Waiter>,
    tickets: u64,
    is_watched: bool,
}

impl Waiters {
    fn get(&mut self, owner: Owner, ticket: u64) -> Option<&mut Waiter> {
        self.by_owner.get_mut(&owner).filter(|waiter| waiter.ticket == ticket)
    }

    fn remove(&mut self, owner: Owner, ticket: u64) {
        if self.get(owner, ticket).is_some() {
            self.by_owner.remove(&owner);
        }
    }

    /// Ends the wait of `owner` if its request is among the released `sequences`.
    pub fn cancel(&mut self, owner: Owner, sequences: &Range<u64>) {
        if self.by_owner.get(&owner).is_some_and(|waiter| sequences.contains(&waiter.sequence)) {
            self.by_owner.remove(&owner);
        }
    }

    /// Serves [`Request::Wake`].
    pub fn wake(&mut self, owner: Owner, ticket: u64, grant: Option<Grant>) {
        let Some(waiter) = self.get(owner, ticket) else { return };
        let is_sent =
            waiter.sender.take().zip(grant).is_some_and(|(to, grant)| to.send(grant).is_ok());
        if !is_sent || waiter.receiver.is_none() {
            self.by_owner.remove(&owner);
        }
    }

    /// Serves [`Request::AwaitWake`].
    pub fn receiver(&mut self, owner: Owner) -> Option<oneshot::Receiver<Grant>> {
        let waiter = self.by_owner.get_mut(&owner)?;
        let receiver = waiter.receiver.take();
        if waiter.sender.is_none() {
            self.by_owner.remove(&owner);
        }
        receiver
    }

    /// The tickets of the queued sessions, by the node of their lock table.
    fn by_node(&self) -> BTreeMap<u32, BTreeMap<Owner, u64>> {
        let mut nodes = BTreeMap::<u32, BTreeMap<Owner, u64>>::new();
        for (owner, waiter) in self.by_owner.iter().filter(|(_, waiter)| waiter.is_queued) {
            nodes.entry(waiter.node).or_default().insert(*owner, waiter.ticket);
        }
        nodes
    }
}

/// Removes a waiter whose request turns out not to be queued, or is dropped.
struct Asking<'a>(Option<(&'a NodeRouter, Owner, u64)>);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        if let Some((router, owner, ticket)) = self.0 {
            router.waiters.lock().remove(owner, ticket);
        }
    }
}

impl NodeRouter {
    /// Sends `request` to `node`, which wakes the session later if it has to wait.
    pub(super) async fn enqueue(&self, node: u32, request: Acquire) -> Option<Response> {
        let Acquire { owner, sequence, mode, .. } = request;
        let key = request.keys.first().filter(|_| !mode.is_for_table());
        let shard = key.map(|key| self.network.shards().shard_of(key));
        let number = {
            let (sender, receiver) = oneshot::channel();
            let (sender, receiver, is_queued) = (Some(sender), Some(receiver), false);
            let mut waiters = self.waiters.lock();
            waiters.tickets += 1;
            let ticket = waiters.tickets;
            // A request that cannot queue must not displace the session's waiting one.
            if request.wait.may_queue() {
                let waiter = Waiter { ticket, sequence, node, shard, is_queued, sender, receiver };
                waiters.by_owner.insert(owner, waiter);
            }
            ticket
        };
        let mut asking = Asking(Some((self, owner, number)));
        let ticket = Ticket { node: self.network.own_node(), number };
        let response = self.send(node, Request::Enqueue { request, ticket }).await;
        if matches!(response, Some(Response::Grant(grant)) if grant.is_waiting()) {
            asking.0 = None;
            let mut waiters = self.waiters.lock();
            waiters.get(owner, number).into_iter().for_each(|waiter| waiter.is_queued = true);
            if !std::mem::replace(&mut waiters.is_watched, true) {
                self.spawn(|router| Box::pin(router.watch()));
            }
        }
        response
    }

    /// Serves [`Request::Enqueue`]. Returns `None` if the locks have moved to another leader.
    pub(super) async fn serve_enqueue(&self, request: Acquire, ticket: Ticket) -> Option<Grant> {
        let (grant, wait) = self.server.acquire(&request).await?;
        if let Some(wait) = wait.filter(|_| !Mutation::ForgetWake.is_active()) {
            self.spawn(|router| router.wake_later(&request, wait, ticket));
        }
        Some(grant)
    }

    fn wake_later(
        self: Arc<Self>,
        request: &Acquire,
        wait: PendingRequest,
        ticket: Ticket,
    ) -> BoxFuture<()> {
        let Acquire { owner, mode, .. } = *request;
        Box::pin(async move {
            let Some(grant) = self.server.until_woken(wait).await else { return };
            // A strong table lock must still be requested from the remaining nodes.
            let grant = grant.filter(|_| !mode.is_on_all_nodes());
            self.send(ticket.node, Request::Wake { owner, ticket: ticket.number, grant }).await;
        })
    }

    /// Runs until no session waits.
    async fn watch(self: Arc<Self>) {
        let mut known = Vec::new();
        for round in 1_u64.. {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let shards = self.network.shards().shards();
            let leaders: Vec<_> = shards.map(|shard| self.network.leader(shard)).collect();
            let verifies = round.is_multiple_of(ROUNDS_PER_VERIFICATION);
            let mut waiters = self.waiters.lock();
            if waiters.by_owner.is_empty() {
                waiters.is_watched = false;
                return;
            }
            if verifies || leaders != known {
                waiters.by_owner.retain(|_, waiter| {
                    let leader = waiter.shard.and_then(|shard| *leaders.get(shard.0 as usize)?);
                    leader.is_none_or(|leader| leader == waiter.node)
                });
                known = leaders;
            }
            if verifies && !Mutation::TrustWakes.is_active() {
                for (node, tickets) in waiters.by_node() {
                    self.spawn(|router| Box::pin(router.verify(node, tickets)));
                }
            }
        }
    }

    /// Has those sessions repeat their requests that `node` does not confirm as waiting.
    async fn verify(self: Arc<Self>, node: u32, tickets: BTreeMap<Owner, u64>) {
        let owners = || tickets.keys().copied().collect();
        let lost: Vec<Owner> = match self.send(node, Request::Verify(owners())).await {
            Some(Response::Owners(lost)) => lost,
            _ => owners(),
        };
        let mut waiters = self.waiters.lock();
        for (owner, ticket) in lost.iter().filter_map(|owner| tickets.get_key_value(owner)) {
            waiters.remove(*owner, *ticket);
        }
    }
}
