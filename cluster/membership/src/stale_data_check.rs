//! Detects a node that starts on an old copy of its data directory, such as a restored disk
//! snapshot.
//!
//! Such a node has lost Raft entries that it acknowledged, so its vote could elect a leader that
//! lacks committed entries. Before a starting node handles any Raft message, it asks its peers
//! which entries it has acknowledged, and exits if it no longer has them. The peers keep this
//! information only in memory. If they have all restarted, an old copy looks like a node that was
//! down.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use protocol::journal::Position;
use protocol::key::ShardMap;
use protocol::{JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Route, Service};

use crate::trimming::Trimmer;
use crate::{Identity, Membership, NodeError, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How much of a journal a node has reported as durable.
#[derive(Debug, Serialize, Deserialize)]
pub struct Acknowledged {
    pub journal: JournalId,
    pub log_index: Option<u64>,
    pub in_storage: Position,
}

/// The RPC service with which a starting node checks that its data was not rolled back. The service
/// tells that node how much of each journal the node had earlier reported as durable.
pub struct StaleDataService {
    pub shards: ShardMap,
    pub journals: Arc<Journals>,
    pub trimmer: Arc<Trimmer>,
}

impl Service for StaleDataService {
    fn request(&self, caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let journals = self.shards.shards().map(|shard| JournalId(shard.0));
        let acknowledged = journals.map(|journal| Acknowledged {
            journal,
            log_index: self.journals.confirmed_index(journal, caller.node),
            in_storage: self.trimmer.durable_position(caller.node, journal),
        });
        Box::pin(std::future::ready(Ok(wire::encode(&acknowledged.collect::<Vec<_>>()))))
    }
}

/// Asks the reachable peers how much of each journal this node had reported as durable before its
/// restart.
pub async fn ask_peers(membership: &Membership) -> Vec<Acknowledged> {
    let asked = membership.peers().into_iter().map(|node| {
        let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
        membership.call::<Vec<Acknowledged>>(route, &(), REQUEST_TIMEOUT)
    });
    join_all(asked).await.into_iter().flatten().flatten().collect()
}

/// Fails if this node's Raft log or storage is behind what the node has acknowledged to its peers.
/// If only one of the two is old, that is damage. Otherwise the whole data directory is an old copy.
pub fn check(
    identity: &Identity,
    acknowledged: &[Acknowledged],
    journals: &Journals,
    stored: &BTreeMap<JournalId, Position>,
) -> Result<(), NodeError> {
    let (own, role) = (identity.node_id, identity.role);
    let damaged = |part: &str, journal: &JournalId| {
        Err(NodeError::Corrupt(format!(
            "{part} is older than what node {own} acknowledged for journal {journal}"
        )))
    };
    let (mut old_copy, mut old_storage) = (None, None);
    for Acknowledged { journal, log_index, in_storage } in acknowledged {
        let Some(stored) = stored.get(journal) else { continue };
        // Entries that the log knows to be missing are sent again by the leader.
        let last_index = journals.last_index(*journal).max(journals.missing_index(*journal));
        // A node that never votes and has no log can catch up by stream, or resync.
        let must_match = role.votes() || last_index.is_some();
        let ends_before = |position: &Position| {
            journals.summary(*journal, Timestamp::MAX).is_ok_and(|log| log.extent.end < *position)
        };
        let has_whole_log =
            journals.has_log(*journal) && journals.missing_index(*journal).is_none();
        match (*log_index > last_index, must_match && in_storage > stored) {
            (false, false) => {}
            // No peer knows the last index of a former leader.
            (false, true) if has_whole_log && ends_before(in_storage) => old_copy = Some(journal),
            // A copy of another node's storage, or an empty one, says nothing about the age of the log.
            (false, true) if identity.may_lack_slots || has_whole_log && stored.0 == 0 => {}
            (false, true) => old_storage = Some(journal),
            (true, false) if ends_before(stored) => return damaged("the log", journal),
            (true, _) => old_copy = Some(journal),
        }
    }
    let Some(journal) = old_copy else {
        return old_storage.map_or(Ok(()), |journal| damaged("storage", journal));
    };
    let message = format!(
        "this data directory is older than what node {own} acknowledged for journal {journal}: it \
                 is an earlier copy, or the disk lost writes. Start the node on its latest data directory, \
                 or join a new node and run quorate node decommission {own}"
    );
    Err(NodeError::DataDirectory(message))
}
