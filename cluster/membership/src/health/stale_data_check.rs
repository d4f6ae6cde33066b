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
//! leader has synced. So the nodes also [report](super::log_reports) that to each other.
//!
//! A copy that is only moments old passes that check. So each peer also names its own last entries, and
//! the starting node [elects no shorter log](journal::JournalConfig::peer_entries). An operator can make it
//! [wait for all peers that can vote](wait_for_voters).
//!
//! A copy from the time when the node was the only voter needs no peer, and may know none to ask. It
//! exits when a member that it has never heard of [polls it](exit_if_unknown_member_calls).
//!
//! An old copy marks its directory, because at its next start the peers may be down or have forgotten.
//!
//! Upholds: D1, R2

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::{Node as Journals, PeerEntry};
use protocol::journal::Position;
use protocol::storage::ReadStorage;
use protocol::{JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Network, Route, Service, Transport};

use super::log_reports::LogReports;
use super::lost_commits::{self, HasLostCommits};
use crate::member::Context;
use crate::member::hooks::{Event, Mutation};
use crate::member::platform::{Mark, blocking};
use crate::table::changes::MembershipChanges;
use crate::table::view;
use crate::transfer::trimming::Trimmer;
use crate::{FailureSignal, Identity, NodeError, NodeState, Platform, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const ROUNDS_PER_WARNING: u64 = 40;

/// For each journal, the entries that a starting node may have helped to commit.
pub(crate) type PeerEntries = BTreeMap<JournalId, PeerEntry>;

/// The answers to a start check, by peer.
pub(crate) type Answers = BTreeMap<u64, (Vec<Acknowledged>, PeerEntries)>;

/// How much of a journal a node has reported as durable.
#[derive(Debug, Serialize, Deserialize)]
pub struct Acknowledged {
    pub journal: JournalId,
    pub log_index: Option<u64>,
    pub in_storage: Position,
}

/// The RPC service with which a starting node checks that its data was not rolled back. The service
/// tells that node how much of each journal the node had earlier reported as durable.
pub(crate) struct StaleDataService {
    pub context: Arc<Context>,
    pub trimmer: Arc<Trimmer>,
    pub reports: Arc<LogReports>,
    pub changes: Arc<MembershipChanges>,
}

impl Service for StaleDataService {
    fn request(&self, caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if wire::decode::<HasLostCommits>(&body) == Ok(true) {
            if self.context.hooks.mutation() == Some(Mutation::SkipLossRecord) {
                return Box::pin(std::future::ready(Ok(wire::encode(&()))));
            }
            let changes = self.changes.clone();
            return Box::pin(async move {
                let node = u32::try_from(caller.node).map_err(|_| "not a member")?;
                let recorded = lost_commits::record(&changes, node).await;
                recorded.map(|()| wire::encode(&())).map_err(|error| error.to_string())
            });
        }
        let acknowledged = self.context.journal_ids().map(|journal| Acknowledged {
            journal,
            log_index: self.reports.acknowledged(journal).remove(&caller.node),
            in_storage: self.trimmer.durable_position(caller.node, journal),
        });
        let entry = |id| Some((id, self.context.journals.entry_for(id, caller.node)?));
        let entries: PeerEntries = self.context.journal_ids().filter_map(entry).collect();
        Box::pin(std::future::ready(Ok(wire::encode(&(acknowledged.collect::<Vec<_>>(), entries)))))
    }

    fn notice(&self, caller: Caller, body: Bytes) {
        if self.reports.receive(caller.node, &body).is_err() {
            tracing::warn!(node = caller.node, "could not decode a report of synced indexes");
        }
    }
}

/// Asks those of `peers` that are reachable how much of each journal this node had reported as durable
/// before its restart.
pub(crate) async fn ask_peers(peers: Vec<u64>, network: &Network) -> Answers {
    let ask = async |node| {
        let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
        let body = network.request(route, wire::encode(&()), REQUEST_TIMEOUT).await.ok()?;
        Some((node, wire::decode(&body).ok()?))
    };
    join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
}

/// Stores the peers' entries, so that they also restrict this node's votes after its next start.
pub(crate) async fn save_entries(context: &Context, answers: &Answers) {
    let journals = context.journals.clone();
    if context.journal_ids().any(|journal| !journals.peers_ahead(journal).is_empty()) {
        // The result is an error only after a panic, which was logged.
        let _ = blocking(&*context.platform, move || journals.save_peer_entries()).await;
    }
    answers.keys().for_each(|peer| context.hooks.observe(Event::StartChecked { peer: *peer }));
}

/// Repeats the start check until all peers that can vote have answered or are declared lost. The journals must get no message
/// meanwhile, so that they still are as this node found them.
pub(crate) async fn wait_for_voters(
    context: &Context,
    identity: &Identity,
    network: &Network,
    mut answers: Answers,
) -> Result<(), NodeError> {
    let Context { membership, journals, platform, .. } = context;
    for round in 0_u64.. {
        let mut nodes = membership.peers();
        let votes = |node: u64| u32::try_from(node).ok().and_then(|node| membership.get(node));
        nodes.retain(|node| {
            !answers.contains_key(node)
                && !journals.is_declared_lost(*node)
                && votes(*node).is_some_and(|record| record.role.votes())
        });
        if nodes.is_empty() {
            break;
        }
        if round % ROUNDS_PER_WARNING == 0 {
            tracing::warn!(?nodes, "waiting for these nodes, because of --wait-for-all-voters");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        let new = ask_peers(nodes, network).await;
        // The peers may have heard what storage has replayed since the start.
        let applied = context.storage.applied().positions;
        let stored =
            context.journal_ids().map(|id| (id, applied.get(&id).copied().unwrap_or_default()));
        check(identity, &**platform, &new, journals, &stored.collect())?;
        lost_commits::check_entries(&**platform, identity.node_id, journals, &new).await?;
        for (peer, (_, entries)) in &new {
            entries.iter().for_each(|(id, entry)| journals.await_entry(*id, *peer, *entry));
        }
        save_entries(context, &new).await;
        answers.extend(new);
    }
    journals.end_wait_for_voters();
    Ok(())
}

/// The error for `--wait-for-all-voters` on a directory that knows no voting peer. If that is an old copy,
/// it would acknowledge commits until a peer calls.
pub(crate) fn no_voters_to_wait_for() -> NodeError {
    NodeError::DataDirectory(
        "this data directory knows no other node that can vote, so --wait-for-all-voters cannot check \
         it. If the cluster has no such node, start without the option. If one has joined since this \
         copy was made, start on an empty directory with --join"
            .to_owned(),
    )
}

/// Marks the directory as an old copy, and returns the error that ends the process.
pub(crate) fn mark_outdated(platform: &dyn Platform, reason: String) -> NodeError {
    match platform.store_mark(Mark::Outdated, &reason) {
        Ok(()) => NodeError::DataDirectory(reason),
        Err(error) => NodeError::DataDirectory(format!("{reason}; {error}")),
    }
}

/// Fails if the directory is marked as an old copy.
pub(crate) fn check_not_outdated(platform: &dyn Platform) -> Result<(), NodeError> {
    let Some(reason) = platform.load_mark(Mark::Outdated) else { return Ok(()) };
    Err(NodeError::DataDirectory(format!(
        "{reason}. To use this copy all the same, delete {} in it, restart the other nodes, \
         and start this one with --wait-for-all-voters",
        Mark::Outdated.file_name()
    )))
}

pub(crate) fn older_than_acknowledged(own: u32, journal: JournalId) -> String {
    format!(
        "this data directory is older than what node {own} acknowledged for journal {journal}: it \
         is an earlier copy, or the disk lost writes. Start the node on its latest data directory, \
         or join a new node and run quorate node decommission {own}"
    )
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
            || context.hooks.mutation() == Some(Mutation::IgnoreUnknownMembers)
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
            return failure.raise(mark_outdated(&*context.platform, message));
        }
    }
}

/// Fails if this node's Raft log or storage is behind what the node has acknowledged to its peers.
/// If only one of the two is old, that is damage. Otherwise the whole data directory is an old copy.
pub(crate) fn check(
    identity: &Identity,
    platform: &dyn Platform,
    answers: &Answers,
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
    for Acknowledged { journal, log_index, in_storage } in answers.values().flat_map(|it| &it.0) {
        let Some(stored) = stored.get(journal) else { continue };
        // Entries that the log knows to be missing are sent again by the leader.
        let last_index = journals.claimed_index(*journal);
        // A node that never votes and has no log can catch up by stream, or resync.
        let must_match = role.votes() || last_index.is_some();
        let ends_before = |position: &Position| {
            journals.summary(*journal, Timestamp::MAX).is_ok_and(|log| log.extent.end < *position)
        };
        let has_whole_log =
            journals.has_log(*journal) && journals.missing_index(*journal).is_none();
        match (*log_index > last_index, must_match && in_storage > stored) {
            (false, false) => {}
            // The peers may not know the last index of a former leader.
            (false, true) if has_whole_log && ends_before(in_storage) => old_copy = Some(journal),
            // A copy of another node's storage, or an empty one, says nothing about the age of the log.
            (false, true) if identity.may_lack_slots || has_whole_log && stored.0 == 0 => {}
            (false, true) => old_storage = Some(journal),
            (true, false) if ends_before(stored) => return damaged("the log", journal),
            (true, _) => old_copy = Some(journal),
        }
    }
    for (journal, entry) in answers.values().flat_map(|it| &it.1) {
        if entry.committed.is_some_and(|it| journals.lacks_as_only_voter(*journal, it)) {
            old_copy = Some(journal);
        }
    }
    let Some(journal) = old_copy else {
        return old_storage.map_or(Ok(()), |journal| damaged("storage", journal));
    };
    Err(mark_outdated(platform, older_than_acknowledged(own, *journal)))
}
