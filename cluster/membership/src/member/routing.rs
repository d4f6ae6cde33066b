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

/// The size of the largest delivery that is applied inline.
const INLINE_BYTES_MAX: u64 = 128 << 10;

/// Lets the thread that receives small commits apply them to storage itself.
pub struct InlineDelivery {
    pub storage: Arc<storage::Storage>,
    /// A witness writes to its disk when it applies a commit.
    pub is_enabled: bool,
    /// Larger deliveries may have to wait for memory.
    pub large_bytes: u64,
    pub runtime: tokio::runtime::Handle,
}

impl crossbar::InlinePolicy for InlineDelivery {
    fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    fn enter(&self, turn: &mut dyn FnMut()) {
        let _entered = self.runtime.enter();
        turn();
    }

    fn applies_at_once(&self, delivery: &Delivery) -> bool {
        let bytes: usize = delivery.transactions.iter().map(|one| one.size_bytes()).sum();
        bytes as u64 <= self.large_bytes.min(INLINE_BYTES_MAX)
            && self.storage.applies_at_once(delivery)
    }
}
