//! A node's part in the elections of one journal, while its log is [missing](crate::log) entries.
//!
//! Raft is safe because a voter refuses a candidate whose log is shorter than its own. A node that
//! has lost entries therefore votes as if it still had them, and does not campaign. It accepts
//! appends as usual, and the restriction ends when its log is as long as before, or has an entry of
//! a later term.
//!
//! Entries in doubt may exist nowhere, for example if all nodes lost power in the same write. So the
//! node asks its peers where their logs end, and waits only for entries that one of them has:
//!
//! | answers | the doubt is limited to |
//! | --- | --- |
//! | from a leader of the entries' term or a later one | that leader's log |
//! | from all other voters | the longest of their logs |
//!
//! There is no time limit, because an absent voter may have the only intact copy of a commit. If a
//! torn write explains the doubt, the nodes that an operator has declared lost need not answer.
//!
//! An old copy of a log does not know what it lacks. So the entries that the peers
//! [report](crate::Node::entry_for) count too, also after a restart:
//!
//! | a peer's entry | is awaited |
//! | --- | --- |
//! | committed, reported at any time | for good; some node of every majority has it, unless one is an old copy |
//! | later, reported at this node's start | as an entry in doubt; it is [fetched](Repair::fetch_from_peers) if a damaged peer only keeps it |
//!
//! Example: A and B commit entry 9 while C is down. B loses entries 8 and 9, and A stops. C has
//! entry 7 and campaigns, but B refuses. When A returns, B votes for A and receives 8 and 9 again.
//!
//! Upholds: D1

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use protocol::JournalId;
use tokio::time::sleep;

use super::network::{GroupNetwork, GroupRequest, GroupResponse};
use super::repair::Repair;
use super::types::{LogId, entry_id, stored_vote, vote};
use crate::Mutation;
use crate::log::{EntryId, Log, StoredVote};
use crate::node::RaftGroup;

const ASK_INTERVAL: Duration = Duration::from_millis(100);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ROUNDS_PER_WARNING: u64 = 100;

/// Whether this node may vote for a candidate whose log ends with `last`.
pub(crate) fn may_vote_for(log: &Log, journal: JournalId, last: Option<&LogId>) -> bool {
    log.awaited(journal.0).is_none_or(|missing| last.map(entry_id) >= missing.up_to())
        || Mutation::VoteWithShortLog.is_active()
}

/// Whether this node's log is fit to lead.
pub(crate) fn may_lead(log: &Log, journal: JournalId) -> bool {
    log.awaited(journal.0).is_none() || Mutation::CampaignWithShortLog.is_active()
}

/// Each peer's latest vote and last entry.
type Answers = BTreeMap<u64, (StoredVote, Option<EntryId>)>;

/// The last entry that can be committed among those up to `doubt`, according to `answers`.
fn limit(doubt: EntryId, voters: &BTreeSet<u64>, answers: &Answers) -> Option<EntryId> {
    let leaders = answers.iter().filter_map(|(node, (vote, last))| {
        (vote.committed && vote.node == *node && vote.term >= doubt.term).then_some(*last)
    });
    let have_all_answered = voters.iter().all(|voter| answers.contains_key(voter));
    let longest = have_all_answered.then(|| answers.values().filter_map(|(_, last)| *last).max());
    leaders.chain(longest).fold(Some(doubt), Ord::min)
}

/// Decides whether this node starts elections in one journal.
pub(crate) struct Elections {
    raft: RaftGroup,
    log: Log,
    journal: JournalId,
    /// See [`crate::Node::set_may_campaign`]. Locked while openraft is told of a change.
    is_willing: Mutex<bool>,
    /// Whether the log still lacks what it lacked at the start. For entries that are reported later, it is
    /// enough that the network sends no request for a vote.
    is_waiting: AtomicBool,
    /// See [`crate::Node::stop_waiting_for`].
    pub lost_nodes: Mutex<BTreeSet<u64>>,
}

impl Elections {
    /// Must be called before the group's timer runs.
    pub fn start(
        raft: RaftGroup,
        log: Log,
        network: GroupNetwork,
        repair: Arc<Repair>,
    ) -> Arc<Elections> {
        let (journal, is_willing) = (network.journal, Mutex::new(true));
        let (lost_nodes, is_waiting) = (Mutex::default(), log.awaited(journal.0).is_some().into());
        let elections =
            Arc::new(Elections { raft, log, journal, is_willing, is_waiting, lost_nodes });
        if elections.is_waiting.load(Ordering::SeqCst) {
            elections.set_willing(true);
            runtime::spawn(elections.clone().wait_for_entries(network, repair));
        }
        elections
    }

    pub fn may_campaign(&self) -> bool {
        *self.is_willing.lock() && may_lead(&self.log, self.journal)
    }

    pub fn set_willing(&self, is_willing: bool) {
        let mut stored = self.is_willing.lock();
        *stored = is_willing;
        let is_fit = !self.is_waiting.load(Ordering::SeqCst) || may_lead(&self.log, self.journal);
        self.raft.runtime_config().elect(is_willing && is_fit);
    }

    /// The voters in the latest configuration of the local log.
    fn voters(&self) -> BTreeSet<u64> {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    async fn wait_for_entries(self: Arc<Self>, network: GroupNetwork, repair: Arc<Repair>) {
        let (log, journal, own) = (&self.log, self.journal, *self.raft.node_id());
        let (mut answers, has_lost_entries) = (Answers::new(), log.missing(journal.0).is_some());
        let mut waiting_since = None;
        for round in 1_u64.. {
            let Some(missing) = log.awaited(journal.0) else { break };
            if log.refusal().is_some() {
                return;
            }
            if let Some(doubt) = missing.in_doubt.filter(|_| !Mutation::DoubtForever.is_active()) {
                let mut voters = self.voters();
                // The lost entries may have changed the voters.
                voters.extend(repair.peers.iter().filter(|_| missing.is_damage));
                // So may those that an old copy lacks.
                let mut ahead = log.peer_entries(journal.0);
                ahead.retain(|_, entry| entry.in_doubt.is_some());
                voters.extend(ahead.keys());
                voters.retain(|node| *node != own && !network.lost_voters.includes(*node));
                if !missing.is_damage {
                    let lost = self.lost_nodes.lock().clone();
                    voters.retain(|node| !lost.contains(node));
                    answers.retain(|node, _| !lost.contains(node));
                }
                let asked = voters.iter().map(|node| self.ask(&network, *node));
                answers.extend(join_all(asked).await.into_iter().flatten());
                log.limit_doubt(journal.0, limit(doubt, &voters, &answers));
                let reporters = Vec::from_iter(ahead.into_keys().filter(|it| voters.contains(it)));
                if reporters.iter().all(|node| answers.contains_key(node)) {
                    repair.fetch_from_peers(&voters, &reporters, &mut waiting_since).await;
                }
            }
            if round.is_multiple_of(ROUNDS_PER_WARNING) && log.missing(journal.0).is_some() {
                tracing::warn!(
                    %journal, last = ?log.bounds(journal.0).1, needed = ?missing.up_to(),
                    "this node's log lacks entries, and it votes only for a node that has them; start all other nodes, or run quorate cluster recover if one is lost"
                );
            }
            sleep(ASK_INTERVAL).await;
        }
        if has_lost_entries {
            tracing::info!(%journal, "this node's log is complete again");
        }
        {
            let is_willing = self.is_willing.lock();
            self.is_waiting.store(false, Ordering::SeqCst);
            self.raft.runtime_config().elect(*is_willing);
        }
        if self.voters() == BTreeSet::from([own]) {
            // A group with one member has no timer. An error means that the group has stopped.
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Asks `node` for its vote and last entry, with a pre-vote, which changes nothing there.
    async fn ask(
        &self,
        network: &GroupNetwork,
        node: u64,
    ) -> Option<(u64, (StoredVote, Option<EntryId>))> {
        let lowest = vote(StoredVote { term: 0, node: *self.raft.node_id(), committed: false });
        let request = GroupRequest::PreVote(VoteRequest::new(lowest, None));
        let sent = network.transport.send(node, self.journal, request, ASK_TIMEOUT);
        let Ok(GroupResponse::Vote(answer)) = sent.await else { return None };
        Some((node, (stored_vote(&answer.vote), answer.last_log_id.as_ref().map(entry_id))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubt_is_limited_only_by_a_current_leader_or_by_all_voters() {
        let id = |index| EntryId { term: 5, index };
        // Each answer has the node, the term and leader that it knows, and its last index.
        for (answers, expected, case) in [
            (&[][..], 9, "no answer"),
            (&[(2, 5, 3, 7)], 9, "one follower"),
            (&[(2, 4, 2, 7)], 9, "a deposed leader"),
            (&[(2, 5, 2, 7)], 7, "the leader"),
            (&[(2, 5, 1, 7), (3, 5, 1, 8)], 8, "all voters"),
            (&[(2, 5, 1, 7), (3, 5, 1, 12)], 9, "a voter has the entry"),
        ] {
            let answers = answers.iter().map(|&(from, term, node, last)| {
                (from, (StoredVote { term, node, committed: true }, Some(id(last))))
            });
            let found = limit(id(9), &BTreeSet::from([2, 3]), &answers.collect());
            assert_eq!(found, Some(id(expected)), "{case}");
        }
    }
}
