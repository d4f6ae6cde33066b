//! Adapters that let the crossbar find the adjudicators, and the adjudicators find each shard's leader.

use std::sync::{Arc, OnceLock};

use adjudicator::Cluster;
use adjudicator::elsewhere::Owner;
use adjudicator::wire::Owners;
use journal::Node as Journals;
use protocol::adjudication::{BumpError, Promise, Promises};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::BoxFuture;
use protocol::{JournalId, ShardId, Timestamp};

use crate::Membership;

/// Breaks a startup cycle: the crossbar needs the adjudicators, which need the journals, which need the crossbar.
#[derive(Default)]
pub struct DeferredAdjudicators(pub OnceLock<Cluster>);

impl Promises for DeferredAdjudicators {
    fn bump(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        match self.0.get() {
            Some(cluster) => cluster.bump(journal, at_least),
            None => Box::pin(std::future::ready(Err(BumpError::Unavailable {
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

/// A shard's adjudicator runs on the Raft leader of its journal.
pub struct ShardLeaders {
    pub membership: Arc<Membership>,
    pub journals: Arc<Journals>,
}

impl Owners for ShardLeaders {
    fn several(&self) -> bool {
        self.membership.is_multi_node()
    }

    fn owner(&self, shard: ShardId) -> Owner {
        if !self.membership.is_multi_node() {
            return Owner::Here;
        }
        match self.journals.leader(JournalId(shard.0)) {
            Some(node) if node == u64::from(self.membership.node_id()) => Owner::Here,
            Some(node) => Owner::Node(node),
            None => Owner::Nobody,
        }
    }
}
