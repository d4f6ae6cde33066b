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
//! A copy that is only moments old passes that check. So each peer also names its own last entry, and
//! the starting node [elects no shorter log](journal::JournalConfig::peer_entries).
//!
//! A copy from the time when the node was the only voter needs no peer, and may know none to ask. It
//! exits when a member that it has never heard of [polls it](exit_if_unknown_member_calls).
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use journal::log::EntryId;
use parking_lot::Mutex;
use protocol::journal::Position;
use protocol::storage::ReadStorage;
use protocol::{Feature, JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Network, Route, Service, Transport};

use crate::member::Context;
use crate::table::view;
use crate::transfer::trimming::Trimmer;
use crate::{FailureSignal, Identity, Membership, NodeError, NodeState, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged report is repeated after this many intervals, for the peers that have restarted.
const ROUNDS_PER_REPEAT: u32 = 5;

/// For each journal, the highest committed index that a node has synced.
pub(crate) type SyncedIndexes = BTreeMap<JournalId, u64>;

/// For each journal, the last entry that a starting node may have helped to commit. It follows the
/// [`Acknowledged`] as trailing bytes.
pub(crate) type PeerEntries = BTreeMap<JournalId, EntryId>;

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
        let entry = |id| Some((id, self.context.journals.entry_for(id, caller.node)?));
        let entries: PeerEntries = self.context.journal_ids().filter_map(entry).collect();
        Box::pin(std::future::ready(Ok(wire::encode(&(acknowledged.collect::<Vec<_>>(), entries)))))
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
pub async fn ask_peers(
    membership: &Membership,
    network: &Network,
) -> (Vec<Acknowledged>, PeerEntries) {
    let ask = async |node| {
        let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
        let body = network.request(route, wire::encode(&()), REQUEST_TIMEOUT).await.ok()?;
        let (acknowledged, mut trailing) = wire::decode_prefix::<Vec<Acknowledged>>(&body).ok()?;
        Some((acknowledged, wire::take_optional::<PeerEntries>(&mut trailing).ok()?))
    };
    let (mut all, mut latest) = (Vec::new(), PeerEntries::new());
    let answers = join_all(membership.peers().into_iter().map(ask)).await;
    for (acknowledged, entries) in answers.into_iter().flatten() {
        all.extend(acknowledged);
        for (journal, entry) in entries {
            latest.entry(journal).and_modify(|known| *known = entry.max(*known)).or_insert(entry);
        }
    }
    (all, latest)
}

/// Ends the process once a member of this cluster polls this node, although this node has committed
/// everything alone and has never admitted that member. The directory is marked, because each further
/// start would acknowledge commits until the next poll.
pub async fn exit_if_unknown_member_calls(context: Arc<Context>, failure: FailureSignal) {
    let Context { membership, journals, storage, heartbeats, .. } = &*context;
    let own = membership.node_id();
    let votes_alone = |journal| {
        let members = journals.status(journal).map(|status| status.members).unwrap_or_default();
        members.iter().filter(|one| one.is_voter).map(|one| one.node).eq([u64::from(own)])
    };
    loop {
        let caller = heartbeats.next_unknown_caller().await;
        // A node that was declared lost may have gone on as a cluster, and have admitted others.
        if !context.journal_ids().all(votes_alone)
            || membership.all().iter().any(|record| record.state == NodeState::Gone)
        {
            continue;
        }
        // The caller's admission may not have been applied yet.
        let now = context.clock.now().latest;
        let table = storage.wait_for(now).await.and_then(|()| view::read(&**storage, now));
        if table.is_ok_and(|table| table.nodes.iter().all(|record| record.node != caller))
            && context.journal_ids().all(votes_alone)
        {
            let message = format!(
                "this data directory is an earlier copy of node {own}: it does not know node {caller}, which is a \
                 member of its cluster. What it has committed since it was put back is not in the cluster. \
                 Start the node on its latest data directory, or join a new node and run quorate node decommission {own}"
            );
            let marked = context.platform.mark_outdated(&message);
            failure.raise(marked.err().unwrap_or(NodeError::DataDirectory(message)));
            return;
        }
    }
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
