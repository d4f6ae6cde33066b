//! The memory of commits on their way from the journals to storage's files.
//!
//! ```text
//!  leader ──▶ unwritten ──▶ WAL, cache ──▶ crossbar's backlog ──▶ write buffer ──▶ pages ──▶ file
//! ```
//!
//! A node cannot refuse a commit that is in a journal, so two rules bound that memory:
//!
//! 1. Each stage has a share of the node's memory, which one item may exceed. The stages take turns with
//!    *large* items. Such an item leaves the log when all earlier commits are applied, and applying it
//!    ends when it is in a file.
//! 2. Each node publishes the size of the largest item that it can hold, and sessions commit no larger one.
//!    The size is in the membership table, so it also counts while the node is down.
//!
//! Example: a node is down while four journals commit a value of 28 MiB each. After its start, each leader
//! sends it one of them at a time. It writes them to its WAL, and then applies one after another.

use std::sync::Arc;

use journal::EntryLimits;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};

use crate::{Membership, Role};

/// How often a large value is in memory on its way to a file: in the commit, in the batch of the merge, in
/// its page, in the page's record, and twice while the LSM tree encodes its block.
const COPIES_IN_STORAGE: u64 = 6;
/// Without storage: in the message, the WAL's entry and the commit, and in the next message.
const COPIES_IN_JOURNAL: u64 = 4;
/// However large its caches are, a node takes a commit of this fraction of its memory limit.
const LEAST_COMMIT_FRACTION: u64 = 32;
/// No node takes less, because bulk changes commit in steps of up to this size.
pub const COMMIT_BYTES_MIN: u64 = 8 << 20;
/// SQL makes no larger commit anyway.
const COMMIT_BYTES_MAX: u64 = 258 << 20;
const BACKLOG_BYTES_MAX: u64 = 64 << 20;
const WAL_CACHE_BYTES_MAX: u64 = 16 << 20;
const SHARD_BYTES_MIN: usize = 1 << 20;

/// The shares of the stages, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitBudget {
    pub unwritten_bytes: u64,
    /// A cached entry takes twice its size.
    pub wal_cache_bytes: u64,
    pub backlog_bytes: usize,
    /// What all adjudicators together remember of recent commits.
    pub adjudicator_bytes: usize,
    /// A larger journal entry or value is large.
    pub large_bytes: usize,
    /// The largest value or commit that the node can hold; `None` if it can hold all.
    pub commit_bytes: Option<u64>,
}

impl CommitBudget {
    /// For a node with the memory limit `node_bytes`, of which its caches take `cache_bytes`.
    pub fn new(role: Role, node_bytes: u64, cache_bytes: u64) -> CommitBudget {
        let working = node_bytes.saturating_sub(cache_bytes);
        let commit_bytes = match role.keeps_rows() {
            true => (working / COPIES_IN_STORAGE).max(node_bytes / LEAST_COMMIT_FRACTION),
            false => node_bytes / COPIES_IN_JOURNAL,
        };
        let (commit_bytes, share) =
            (commit_bytes.max(COMMIT_BYTES_MIN), (working / 16).max(1 << 20));
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        CommitBudget {
            unwritten_bytes: share,
            wal_cache_bytes: (share / 4).min(WAL_CACHE_BYTES_MAX),
            backlog_bytes: size(share.min(BACKLOG_BYTES_MAX)),
            adjudicator_bytes: size(working / 8),
            large_bytes: size((commit_bytes / 4).max(COMMIT_BYTES_MIN)),
            commit_bytes: Some(commit_bytes).filter(|bytes| *bytes < COMMIT_BYTES_MAX),
        }
    }

    /// One node may lead all shards, so each gets an equal part.
    pub(super) fn shard_bytes(&self, shards: usize) -> usize {
        (self.adjudicator_bytes / shards).max(SHARD_BYTES_MIN)
    }

    pub(super) fn entry_limits(&self) -> EntryLimits {
        let (unwritten_bytes, large_bytes) = (self.unwritten_bytes, self.large_bytes as u64);
        EntryLimits { unwritten_bytes, large_bytes, large_turn: Arc::default() }
    }

    /// The lowest limit on a commit's size, and the node that has it. This node's own limit also counts
    /// before it is published.
    pub fn lowest_limit(&self, membership: &Membership) -> Option<(u64, u32)> {
        let own = membership.node_id();
        let others = membership.nodes().into_iter().filter(|record| record.node != own);
        let limits = others.filter_map(|record| Some((record.commit_bytes?, record.node)));
        limits.chain(self.commit_bytes.map(|bytes| (bytes, own))).min()
    }
}

/// Applies a large commit while the journals have no large entry in memory.
pub(super) struct TakingTurns {
    pub sink: Arc<dyn DeliverySink>,
    pub limits: EntryLimits,
}

impl DeliverySink for TakingTurns {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let EntryLimits { large_bytes, large_turn, .. } = &self.limits;
        let mut sizes = delivery.transactions.iter().map(|one| one.writes.size_bytes() as u64);
        // A simulated crossbar must not block, and finds its own lock free.
        let take_turn = || large_turn.try_lock().unwrap_or_else(|_| large_turn.blocking_lock());
        let _turn = sizes.any(|bytes| bytes > *large_bytes).then(take_turn);
        self.sink.apply(delivery)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_commit_follows_the_memory_beside_the_caches() {
        for (role, node_mib, cache_mib, commit_mib) in [
            (Role::Full, 240, 60, Some(30)),
            (Role::Witness, 240, 60, Some(60)),
            (Role::Full, 32, 8, Some(8)),
            (Role::Full, 4_096, 3_840, Some(128)),
            (Role::Full, 2_100, 512, None),
            (Role::Full, u64::MAX >> 20, 512, None),
        ] {
            let budget = CommitBudget::new(role, node_mib << 20, cache_mib << 20);
            assert_eq!(budget.commit_bytes.map(|bytes| bytes >> 20), commit_mib, "{node_mib} MiB");
        }
    }
}
