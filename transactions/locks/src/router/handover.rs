//! Moves a shard's row locks to the next leader in a planned leader transfer.
//!
//! If a message between the two nodes is lost, the affected locks either disappear or stay held
//! until their lease expires, as after a crash. This is safe because COMMIT still checks every key
//! for conflicts.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use protocol::{ShardId, Timestamp};

use super::NodeRouter;
use crate::message::{Owner, Request};
use crate::table::RowLocks;

/// The maximum number of times that a release request is forwarded to a node that has taken over
/// the locks. Two nodes can hand shards to each other, so without a limit the request could loop.
const MAXIMUM_HOPS: u8 = 4;

/// The handover of one shard's row locks to its next leader. Keep this value while the leader
/// transfer is in progress. Drop it when another node leads the shard or the transfer has failed.
pub struct Departing {
    router: Arc<NodeRouter>,
    shard: ShardId,
    to: u32,
    /// The sessions whose locks were copied to the next leader, each with the highest sequence
    /// number of its lock requests.
    owners: BTreeMap<Owner, u64>,
}

impl Departing {
    /// Returns the locks of the sessions in `process_ids` that were copied to the next leader.
    pub fn locks_of(&self, process_ids: Range<i32>) -> CopiedLocks {
        let mut owners = self.owners.clone();
        owners.retain(|owner, _| process_ids.contains(&owner.process_id));
        CopiedLocks { router: Arc::clone(&self.router), to: self.to, owners }
    }
}

/// Identifies the row locks and queued lock requests that a leader transfer has copied to the
/// shard's next leader `to` for the sessions in `owners`.
pub struct CopiedLocks {
    router: Arc<NodeRouter>,
    to: u32,
    owners: BTreeMap<Owner, u64>,
}

impl CopiedLocks {
    /// Releases the locks that were copied to the shard's next leader, as if their leases had
    /// expired at `now`. Locks that the same sessions request later are not affected.
    pub async fn release(self, now: Timestamp) {
        let mut calls = Vec::new();
        for (owner, last) in self.owners {
            let request = Request::Release { owner, sequences: 0..last + 1, horizon: now };
            calls.push(self.router.network.send(self.to, request));
        }
        join_all(calls).await;
    }
}

impl Drop for Departing {
    fn drop(&mut self) {
        let NodeRouter { server, network, .. } = &*self.router;
        let (shard, leader) = (self.shard, network.leader(self.shard));
        let stays = leader == Some(network.own_node());
        server.end_departure(network.shards(), shard, stays);
        // If the intended node did not become the leader, clear the copy of the row locks that was
        // sent to it. The stale copy would show waits that have ended, so deadlock detection could
        // report deadlocks that do not exist.
        if leader.is_some_and(|leader| leader != self.to)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let rows = RowLocks::default();
            runtime::spawn_on(&runtime, network.send(self.to, Request::Import { shard, rows }));
        }
    }
}

impl NodeRouter {
    /// Copies the shard's row locks to its next leader `to`. From now on, this node rejects lock
    /// requests for the shard.
    pub async fn hand_over(self: Arc<Self>, shard: ShardId, to: u32) -> Departing {
        let (_sending, sent) = tokio::sync::watch::channel(());
        self.copies.lock().insert(shard, sent);
        let (rows, commits) = self.server.begin_departure(self.network.shards(), shard, to);
        let departing = Departing { router: Arc::clone(&self), shard, to, owners: rows.owners() };
        if self.network.send(to, Request::Import { shard, rows }).await.is_none() {
            metrics::counter!("quorate_lock_handovers_failed_total").increment(1);
        } else {
            join_all(commits.into_iter().map(|commit| self.network.send(to, commit))).await;
        }
        departing
    }

    pub(super) async fn release(
        &self,
        owner: Owner,
        sequences: Range<u64>,
        horizon: Timestamp,
        hops: u8,
    ) {
        let successors = self.server.release(owner, sequences.clone(), horizon);
        if !successors.is_empty() && hops < MAXIMUM_HOPS {
            let request = Request::Forwarded { owner, sequences, horizon, hops: hops + 1 };
            Box::pin(self.forward(successors, request)).await;
        }
    }

    async fn forward(&self, successors: Vec<(ShardId, u32)>, request: Request) {
        let mut nodes = Vec::new();
        for (shard, node) in successors {
            // Wait until the shard's locks have been copied to its next leader, so that the release
            // request does not arrive there before the locks. The channel closes when the copy
            // ends, so the error from `changed` is expected.
            let copy = self.copies.lock().get(&shard).cloned();
            if let Some(mut sent) = copy {
                let _ = sent.changed().await;
            }
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        let calls: Vec<_> =
            nodes.into_iter().map(|node| self.send_release(node, request.clone())).collect();
        join_all(calls).await;
    }
}
