//! Notices an old copy of a node that is already running: one whose peers were unreachable at its start, or a
//! virtual machine that was put back with its memory.
//!
//! About once a second, each node reports to each peer:
//!
//! | it reports | the receiver |
//! | --- | --- |
//! | what it has synced | remembers that, for its own reports and for the [start check](super::stale_data_check) |
//! | what the receiver has acknowledged | exits if it no longer has that |
//! | its last committed entry | helps to elect no log without it, and answers if a later leader has replaced it |
//! | such an answer | stops, because it has [lost commits](super::lost_commits) |
//!
//! All of these only grow, so a late report is never wrong.
//!
//! Upholds: D1, R2

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use journal::PeerEntry;
use journal::log::EntryId;
use parking_lot::Mutex;
use protocol::{JournalId, ServiceId};
use serde::{Deserialize, Serialize};
use transport::{Class, Network, Route};

use super::stale_data_check::{mark_outdated, older_than_acknowledged};
use crate::member::Context;
use crate::member::hooks::Mutation;
use crate::member::platform::blocking;
use crate::{FailureSignal, wire};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged report is repeated after this many intervals, for the peers that have restarted.
const ROUNDS_PER_REPEAT: u64 = 5;
const ROUNDS_PER_WARNING: u64 = 10;

/// For each journal, the highest committed index that a node has synced.
pub(crate) type SyncedIndexes = BTreeMap<JournalId, u64>;

/// Is sent after the [`SyncedIndexes`].
pub(crate) type LogReport = BTreeMap<JournalId, JournalReport>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JournalReport {
    /// The sender's last committed entry.
    committed: Option<EntryId>,
    /// The highest committed index that the receiver is known to have synced.
    acknowledged: Option<u64>,
    /// An entry that the receiver has reported as committed, and in whose place the sender has another.
    replaced: Option<EntryId>,
}

pub(crate) struct LogReports {
    context: Arc<Context>,
    network: Network,
    failure: FailureSignal,
    /// The highest indexes that each peer has reported.
    synced: Mutex<BTreeMap<u64, SyncedIndexes>>,
}

impl LogReports {
    pub fn new(context: Arc<Context>, network: Network, failure: FailureSignal) -> Arc<LogReports> {
        Arc::new(LogReports { context, network, failure, synced: Mutex::default() })
    }

    /// For each node, the highest committed index of `journal` that it is known to have synced. Its own
    /// report counts only while it votes, because a former voter may have deleted its log.
    pub fn acknowledged(&self, journal: JournalId) -> BTreeMap<u64, u64> {
        let journals = &self.context.journals;
        let members = journals.status(journal).map(|status| status.members).unwrap_or_default();
        let of_member = |member: journal::Member| {
            let reported =
                self.synced.lock().get(&member.node).and_then(|it| it.get(&journal)).copied();
            let confirmed = journals.confirmed_index(journal, member.node);
            Some((member.node, confirmed.max(reported.filter(|_| member.is_voter))?))
        };
        members.into_iter().filter_map(of_member).collect()
    }

    fn send(&self, node: u64, report: &impl Serialize) {
        let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
        // A failure is harmless, because the report is repeated.
        let _ = self.network.notify_deferred(route, wire::encode(report));
    }

    fn send_to_all(&self, synced: &SyncedIndexes) {
        let Context { membership, journals, .. } = &*self.context;
        let peers = membership.peers().into_iter();
        let known = |id| Some((id, journals.committed_entry(id)?, self.acknowledged(id)));
        let known: Vec<_> = self.context.journal_ids().filter_map(known).collect();
        for node in peers.filter(|_| !known.is_empty()) {
            let report = known.iter().map(|(journal, committed, acknowledged)| {
                let (committed, acknowledged) =
                    (Some(*committed), acknowledged.get(&node).copied());
                (*journal, JournalReport { committed, acknowledged, replaced: None })
            });
            self.send(node, &(synced, report.collect::<LogReport>()));
        }
    }

    /// Runs until the process ends, and sleeps while the cluster has only this node.
    pub async fn run(self: Arc<Self>) {
        let Context { membership, journals, .. } = &*self.context;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        let mut sent = SyncedIndexes::new();
        for round in 0..u64::MAX {
            let synced = |journal| Some((journal, journals.synced_index(journal)?));
            let synced: SyncedIndexes = self.context.journal_ids().filter_map(synced).collect();
            let is_leaderless = |journal: &JournalId| {
                let leader = journals.leader(*journal).and_then(|node| u32::try_from(node).ok());
                leader.is_none_or(|leader| !membership.is_reachable(leader))
            };
            let leaderless: Vec<_> = self.context.journal_ids().filter(is_leaderless).collect();
            let is_due = synced != sent || round % ROUNDS_PER_REPEAT == 0 || !leaderless.is_empty();
            if is_due {
                self.send_to_all(&synced);
                sent = synced;
            }
            self.note_waits(&leaderless, round);
            runtime::ticks::next(REPORT_INTERVAL).await;
        }
    }

    /// Stores the entries for which an election waits, and says so. While a journal has a leader, they
    /// arrive in a moment and are not worth a sync.
    fn note_waits(&self, leaderless: &[JournalId], round: u64) {
        let journals = self.context.journals.clone();
        let ahead = leaderless.iter().map(|journal| (*journal, journals.peers_ahead(*journal)));
        let Some((journal, nodes)) = ahead.into_iter().find(|(_, nodes)| !nodes.is_empty()) else {
            return;
        };
        if (round + 1).is_multiple_of(ROUNDS_PER_WARNING) {
            tracing::warn!(
                %journal, ?nodes,
                "this node votes only for a log with the entries of these nodes; start them, or run quorate cluster recover if they are lost"
            );
        }
        let platform = self.context.platform.clone();
        runtime::spawn(
            async move { blocking(&*platform, move || journals.save_peer_entries()).await },
        );
    }

    pub fn receive(&self, peer: u64, body: &[u8]) -> Result<(), String> {
        let (synced, report): (SyncedIndexes, LogReport) = wire::decode(body)?;
        for (journal, index) in synced {
            let mut all = self.synced.lock();
            let known = all.entry(peer).or_default().entry(journal).or_default();
            *known = index.max(*known);
        }
        if self.context.hooks.mutation() != Some(Mutation::IgnoreLogReports) {
            let is_known = |(id, _): &(JournalId, _)| id.0 < self.context.shards.shard_count();
            report.into_iter().filter(is_known).for_each(|(id, one)| self.compare(peer, id, one));
        }
        Ok(())
    }

    fn compare(&self, peer: u64, journal: JournalId, report: JournalReport) {
        let Context { membership, journals, platform, .. } = &*self.context;
        let JournalReport { committed, acknowledged, replaced } = report;
        if journals.failure().borrow().is_some() {
            return;
        }
        if let Some(entry) = replaced {
            return journals.stop_for_replaced(journal, peer, entry);
        }
        if acknowledged > journals.claimed_index(journal)
            || committed.is_some_and(|entry| journals.lacks_as_only_voter(journal, entry))
        {
            let reason = older_than_acknowledged(membership.node_id(), journal);
            return self.failure.raise(mark_outdated(&**platform, reason));
        }
        if committed.is_some_and(|entry| journals.has_replaced(journal, entry)) {
            let answer = JournalReport { replaced: committed, ..JournalReport::default() };
            self.send(peer, &(SyncedIndexes::new(), LogReport::from([(journal, answer)])));
        } else if !journals.is_following(journal) {
            journals.await_entry(journal, peer, PeerEntry { committed, in_doubt: None });
        }
    }
}
