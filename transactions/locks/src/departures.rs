//! Tracks *departed* shards: those whose row locks this node has handed to the next leader.
//!
//! Once a shard's locks have been copied to that leader, this node rejects lock requests for the
//! shard's keys. It still applies lock releases, because the leader transfer may fail. It also
//! forwards each release to the next leader, because the node that sent the release may not know of
//! the transfer yet.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use protocol::ShardId;
use protocol::key::ShardMap;

use crate::message::Owner;

struct Departure {
    map: ShardMap,
    to: u32,
    /// The sessions whose row locks were copied to node `to` in a leader transfer, and may still be
    /// held there. Each session maps to the sequence number of its latest lock request.
    owners: BTreeMap<Owner, u64>,
    /// Whether this node has stopped leading the shard, which completes the handover of its locks.
    is_complete: bool,
}

#[derive(Default)]
pub(crate) struct Departures(BTreeMap<ShardId, Departure>);

impl Departures {
    pub fn begin(&mut self, map: ShardMap, shard: ShardId, to: u32, owners: BTreeMap<Owner, u64>) {
        self.0.insert(shard, Departure { map, to, owners, is_complete: false });
    }

    /// Records that this node has stopped leading `shard`. Returns `false` if the handover of the
    /// shard's locks was cancelled in the meantime.
    pub fn complete(&mut self, shard: ShardId) -> bool {
        self.0.get_mut(&shard).map(|departure| departure.is_complete = true).is_some()
    }

    /// Forgets that the shard's locks were handed over, because the leader transfer has failed or
    /// the locks have been handed back to this node.
    pub fn cancel(&mut self, shard: ShardId) {
        self.0.remove(&shard);
    }

    /// Resumes serving row locks for each shard that this node handed to another leader and now
    /// leads again.
    pub fn reopen(&mut self, leads: impl Fn(ShardId) -> bool) {
        self.0.retain(|shard, departure| !(departure.is_complete && leads(*shard)));
    }

    pub fn include_any(&self, keys: &[Bytes]) -> bool {
        self.0.iter().any(|(shard, one)| keys.iter().any(|key| one.map.shard_of(key) == *shard))
    }

    /// Whether a next leader may have a copy of locks of `owner`.
    pub fn include_owner(&self, owner: Owner) -> bool {
        self.0.values().any(|departure| departure.owners.contains_key(&owner))
    }

    /// Called when `owner` releases the locks of its requests numbered `sequences`. Returns each
    /// shard whose next leader may have a copy of those locks, paired with that leader. The caller
    /// must forward the release to these leaders.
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
