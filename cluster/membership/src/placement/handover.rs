//! Sends a shard's conflict history to the successor in a planned leader transfer. The rules are in
//! [`adjudicator::handover`].

use std::sync::Arc;
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::handover::Handover;
use bytes::Bytes;
use futures::future::BoxFuture;
use journal::{LeaderState, TransferGuard};
use parking_lot::Mutex;
use protocol::{JournalId, ServiceId, ShardId};
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service};

use crate::{Membership, wire};

/// How long a planned leader transfer waits for the shard's in-flight commits to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(750);
/// A shorter time limit that replaces `DRAIN_TIMEOUT` if a wait for in-flight commits has timed out
/// within the last `SHORT_DRAIN_PERIOD`. Without it, a node with a stalled disk would wait the full
/// time for each of its shards in turn.
const SHORT_DRAIN_TIMEOUT: Duration = Duration::from_millis(50);
const SHORT_DRAIN_PERIOD: Duration = Duration::from_secs(3);
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct HandoverService {
    membership: Arc<Membership>,
    adjudicators: Cluster,
    timed_out_at: Mutex<Option<Instant>>,
}

impl HandoverService {
    pub fn new(membership: Arc<Membership>, adjudicators: Cluster) -> HandoverService {
        HandoverService { membership, adjudicators, timed_out_at: Mutex::default() }
    }

    async fn send(
        &self,
        shard: ShardId,
        to: u64,
        drained: impl Future<Output = Option<Arc<Handover>>>,
    ) -> Result<(), String> {
        let is_slow = self.timed_out_at.lock().is_some_and(|at| at.elapsed() < SHORT_DRAIN_PERIOD);
        let limit = if is_slow { SHORT_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
        let Ok(handover) = tokio::time::timeout(limit, drained).await else {
            if !is_slow {
                *self.timed_out_at.lock() = Some(Instant::now());
            }
            return Err("commits in flight did not finish in time".to_owned());
        };
        let handover = handover.ok_or("the adjudicator is not leading")?;
        let route = Route { node: to, class: Class::Journal, service: ServiceId::Handover };
        // The shard commits nothing meanwhile, so a slow link gets no more time.
        let request = (shard, &*handover);
        let sent = self.membership.call(route, &request, SEND_TIMEOUT);
        tokio::time::timeout(SEND_TIMEOUT, sent).await.map_err(|_| "the link is too slow")?
    }
}

impl LeaderState for HandoverService {
    fn hand_over(
        self: Arc<Self>,
        journal: JournalId,
        to: u64,
    ) -> BoxFuture<'static, TransferGuard> {
        Box::pin(async move {
            let shard = ShardId(journal.0);
            let (pause, drained) = self.adjudicators.drain(shard);
            if let Err(reason) = self.send(shard, to, drained).await {
                tracing::info!(%journal, %reason, "transferring leadership without the conflict history");
            }
            Box::new(pause) as TransferGuard
        })
    }
}

impl Service for HandoverService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let adjudicators = self.adjudicators.clone();
        Box::pin(async move {
            let (shard, handover) = wire::decode(&body)?;
            adjudicators.offer(shard, handover).await;
            Ok(wire::encode(&()))
        })
    }
}
