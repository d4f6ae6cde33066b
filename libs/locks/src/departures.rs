//! Tracks *departed* shards: those whose row locks this node has handed to the next leader.
//!
//! Once a shard's locks are copied, this node rejects lock requests for its keys. It still applies
//! releases, because the transfer may fail. It also forwards them to the next leader, because their
//! sender may not know of the transfer yet.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use protocol::ShardId;
use protocol::key::ShardMap;

use crate::message::Owner;

struct Departure {
    map: ShardMap,
    to: u32,
    /// The owners whose locks were copied to node `to` and may still be held there, each with its
    /// highest sequence number.
    owners: BTreeMap<Owner, u64>,
    /// This node has stopped leading the shard.
    is_complete: bool,
}

#[derive(Default)]
pub(crate) struct Departures(BTreeMap<ShardId, Departure>);

impl Departures {
    pub fn begin(&mut self, map: ShardMap, shard: ShardId, to: u32, owners: BTreeMap<Owner, u64>) {
        self.0.insert(shard, Departure { map, to, owners, is_complete: false });
    }

    /// Returns `false` if the departure was cancelled meanwhile.
    pub fn complete(&mut self, shard: ShardId) -> bool {
        self.0.get_mut(&shard).map(|departure| departure.is_complete = true).is_some()
    }

    /// Forgets the departure, because the transfer has failed or the shard's locks have come back.
    pub fn cancel(&mut self, shard: ShardId) {
        self.0.remove(&shard);
    }

    /// Resumes serving the departed shards whose leadership this node has won back in an election.
    pub fn reopen(&mut self, leads: impl Fn(ShardId) -> bool) {
        self.0.retain(|shard, departure| !(departure.is_complete && leads(*shard)));
    }

    pub fn include_any(&self, keys: &[Bytes]) -> bool {
        self.0.iter().any(|(shard, one)| keys.iter().any(|key| one.map.shard_of(key) == *shard))
    }

    /// Returns the departed shards, each with its next leader, to which this release must be
    /// forwarded.
    pub fn forward(&mut self, owner: Owner, sequences: &Range<u64>) -> Vec<(ShardId, u32)> {
        let mut successors = Vec::new();
        for (shard, departure) in &mut self.0 {
            let Some(last) = departure.owners.get(&owner).copied() else { continue };
            if sequences.start <= last {
                successors.push((*shard, departure.to));
            }
            if sequences.start == 0 && sequences.end > last {
                departure.owners.remove(&owner);
            }
        }
        successors
    }
}
