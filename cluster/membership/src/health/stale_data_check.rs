//! Detects a node that starts on an old copy of its data directory, such as a restored disk
//! snapshot.
//!
//! Such a node has lost Raft entries that it acknowledged, so its vote could elect a leader that
//! lacks committed entries. Before a starting node handles any Raft message, it asks its peers
//! which entries it has acknowledged, and exits if it no longer has them. The peers keep this
//! information only in memory. If they have all restarted, an old copy looks like a node that was
//! down.
//!
//! Only a running leader knows what its followers have acknowledged, and no follower knows what the
//! leader has synced. So each node also reports its synced indexes to its peers once a second.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use parking_lot::Mutex;
use protocol::journal::Position;
use protocol::{Feature, JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Network, Route, Service};

use crate::member::Context;
use crate::transfer::trimming::Trimmer;
use crate::{Identity, Membership, NodeError, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged report is repeated after this many intervals, for the peers that have restarted.
const ROUNDS_PER_REPEAT: u32 = 5;

/// For each journal, the highest committed index that a node has synced.
pub(crate) type SyncedIndexes = BTreeMap<JournalId, u64>;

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
    context: Arc<Context>,
    trimmer: Arc<Trimmer>,
    /// The last indexes that each peer has reported.
    reports: Mutex<BTreeMap<u64, SyncedIndexes>>,
}

impl StaleDataService {
    pub fn new(context: Arc<Context>, trimmer: Arc<Trimmer>) -> StaleDataService {
        StaleDataService { context, trimmer, reports: Mutex::default() }
    }

    /// The index that `node` last reported for `journal`. It counts only while the node votes, because
    /// a former voter may have deleted its log.
    fn reported_index(&self, node: u64, journal: JournalId) -> Option<u64> {
        let index = *self.reports.lock().get(&node)?.get(&journal)?;
        let members = self.context.journals.status(journal).ok()?.members;
        members.iter().any(|member| member.node == node && member.is_voter).then_some(index)
    }
}

impl Service for StaleDataService {
    fn request(&self, caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let acknowledged = self.context.journal_ids().map(|journal| {
            let as_follower = self.context.journals.confirmed_index(journal, caller.node);
            Acknowledged {
                journal,
                log_index: as_follower.max(self.reported_index(caller.node, journal)),
                in_storage: self.trimmer.durable_position(caller.node, journal),
            }
        });
        Box::pin(std::future::ready(Ok(wire::encode(&acknowledged.collect::<Vec<_>>()))))
    }

    fn notice(&self, caller: Caller, body: Bytes) {
        match wire::decode::<SyncedIndexes>(&body) {
            Ok(report) => self.reports.lock().entry(caller.node).or_default().extend(report),
            Err(_) => {
                tracing::warn!(node = caller.node, "could not decode a report of synced indexes")
            }
        }
    }
}

/// Sends this node's [`SyncedIndexes`] to its peers. Runs until the process ends, and sleeps while the
/// cluster has only this node.
pub async fn report_synced_indexes(context: Arc<Context>, network: Network) {
    let Context { membership, journals, .. } = &*context;
    // The wait cannot fail, because `membership` owns the channel's sender.
    let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
    let mut sent = SyncedIndexes::new();
    for round in (0..ROUNDS_PER_REPEAT).cycle() {
        runtime::ticks::next(REPORT_INTERVAL).await;
        let synced = |journal| Some((journal, journals.synced_index(journal)?));
        let report: SyncedIndexes = context.journal_ids().filter_map(synced).collect();
        let is_due = !report.is_empty() && (report != sent || round == 0);
        if !is_due || !membership.version().has(Feature::WalRepair) {
            continue;
        }
        let body = wire::encode(&report);
        for node in membership.peers() {
            let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
            // A failure is harmless, because the report is repeated.
            let _ = network.notify_deferred(route, body.clone());
        }
        sent = report;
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
            // Before cluster version 5, no peer knows the last index of a former leader.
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
