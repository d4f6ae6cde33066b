//! Adapters that let the crossbar find the adjudicators and run inline, and the adjudicators find each
//! shard's leader.

use std::sync::{Arc, OnceLock};

use adjudicator::Cluster;
use adjudicator::remote::ShardLeader;
use adjudicator::rpc::LeaderLookup;
use journal::Node as Journals;
use protocol::adjudication::{CloseTimestampError, ClosedTimestamp, TimestampCloser};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::BoxFuture;
use protocol::{JournalId, ShardId, Timestamp};

use crate::Membership;

/// A handle to the adjudicators that is filled in once they have started. It breaks a startup
/// cycle: the crossbar needs the adjudicators, which need the journals, which need the crossbar.
#[derive(Default)]
pub struct DeferredAdjudicators(pub OnceLock<Cluster>);

impl TimestampCloser for DeferredAdjudicators {
    fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>> {
        match self.0.get() {
            Some(cluster) => cluster.close_timestamp(journal, at_least),
            None => Box::pin(std::future::ready(Err(CloseTimestampError::Unavailable {
                reason: "the adjudicators are starting".to_owned(),
            }))),
        }
    }
}

impl DeliverySink for DeferredAdjudicators {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        match self.0.get() {
            Some(cluster) => cluster.apply(delivery),
            None => Ok(()),
        }
    }
}

/// Finds the node that runs a shard's adjudicator, which is the Raft leader of the shard's journal.
pub struct ShardLeaders {
    pub membership: Arc<Membership>,
    pub journals: Arc<Journals>,
}

impl LeaderLookup for ShardLeaders {
    fn has_peers(&self) -> bool {
        self.membership.is_multi_node()
    }

    fn leader(&self, shard: ShardId) -> ShardLeader {
        if !self.membership.is_multi_node() {
            return ShardLeader::Local;
        }
        match self.journals.leader(JournalId(shard.0)) {
            Some(node) if node == u64::from(self.membership.node_id()) => ShardLeader::Local,
            Some(node) => ShardLeader::Remote(node),
            None => ShardLeader::Unknown,
        }
    }
}

/// On a single node, a small commit's thread applies it to storage itself. In a cluster, the crossbar's
/// thread batches the deliveries and asks other nodes for closed timestamps.
pub struct SingleNodeInline {
    pub storage: Arc<storage::Storage>,
    pub membership: Arc<Membership>,
}

impl crossbar::InlinePolicy for SingleNodeInline {
    fn is_enabled(&self) -> bool {
        !self.membership.is_multi_node()
    }

    fn applies_at_once(&self, delivery: &Delivery) -> bool {
        self.storage.applies_at_once(delivery)
    }
}
