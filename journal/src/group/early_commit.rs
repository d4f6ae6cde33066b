//! Early commit: a follower commits an entry without waiting for the leader's commit index.
//!
//! After each WAL sync the leader sends a [`Synced`] notice to the other voters. With at most three
//! voters, a voter that has the notice and has synced the same entry knows that a quorum has it. A
//! learner, or one of more voters, must hear from further voters. So the leader's notice names such
//! *listeners*, and each voter then tells them of its own syncs:
//!
//! ```text
//!  normal     leader ──entry──▶ voter ──ack──▶ leader ──commit index──▶ follower delivers
//!  voter      leader ──entry, Synced──▶ voter delivers
//!  listener   leader ──entry, Synced──▶ voter ──Synced──▶ listener delivers
//! ```
//!
//! This is safe because Raft's proof counts the nodes that store an entry, not those that know it is
//! committed (Ongaro and Ousterhout, 2014, section 5.4).
//!
//! # Rules
//!
//! 1. A sync counts only if the entry, the sender's vote and this node's vote are of one term. The
//!    notice then says what the sender's acknowledgement says to the leader.
//! 2. The quorum is that of the latest configuration in this node's log, which is read after the entry
//!    has been synced. A joint configuration needs a majority of both sets of voters.
//! 3. The leader must be among the nodes that have synced. A node that loses the entry in a damaged
//!    WAL [votes as if it had it](super::elections), but only as far as the leader's log reaches.
//!
//! Notices cost messages for each fsync, so a leader sends them only while there are remote readers
//! ([`crate::JournalConfig::has_remote_readers`]), and names only reading nodes of other regions.
//!
//! Upholds: D1, F2

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use protocol::JournalId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::network::Transport;
use super::types::{LogId, Vote};
use crate::Mutation;
use crate::log::Log;
use crate::node::{JournalConfig, RaftGroup};

/// A follower reacts to its own syncs for this long after the leader's last notice.
const NOTICE_LIFETIME: Duration = Duration::from_secs(3);

/// A node's notice that it has synced all entries up to `last` under the leader of `vote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    pub vote: Vote,
    pub last: LogId,
}

impl Synced {
    fn leader(&self) -> u64 {
        self.vote.leader_id.voted_for
    }

    fn term(&self) -> u64 {
        self.vote.leader_id.term
    }

    /// Whether the leader of `vote` has appended the entry itself.
    fn is_of_own_term(&self) -> bool {
        self.vote.committed && self.last.leader_id.term == self.term()
    }
}

/// The notices of the highest term that a node has received for one journal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notices {
    term: u64,
    /// The index up to which each sender has synced.
    synced: BTreeMap<u64, u64>,
    /// The listeners in the leader's last notice, and when that arrived.
    listeners: Option<(Vec<u64>, Instant)>,
}

impl Notices {
    pub fn add(&mut self, sender: u64, synced: Synced, listeners: Vec<u64>, now: Instant) {
        if !synced.is_of_own_term() || synced.term() < self.term {
            return;
        }
        if synced.term() > self.term {
            *self = Notices { term: synced.term(), ..Notices::default() };
        }
        let index = self.synced.entry(sender).or_default();
        *index = synced.last.index.max(*index);
        if sender == synced.leader() {
            self.listeners = Some((listeners, now));
        }
    }

    /// The listeners, or `None` if the leader has sent no notice lately.
    fn current_listeners(&self, now: Instant) -> Option<&[u64]> {
        let (listeners, heard_at) = self.listeners.as_ref()?;
        (now - *heard_at < NOTICE_LIFETIME).then_some(&listeners[..])
    }

    /// The last index that both the leader and this node, whose own sync is `own`, have synced.
    fn shared_with_leader(&self, own: Synced) -> Option<u64> {
        let leader = self.synced.get(&own.leader())?;
        (own.is_of_own_term() && own.term() == self.term).then_some(own.last.index.min(*leader))
    }

    /// The last index that `node` knows to be committed, if `own` is its own sync.
    fn committed(&self, node: u64, own: Synced, voter_sets: &[BTreeSet<u64>]) -> Option<u64> {
        let synced = |voter: u64| match voter == node {
            true => Some(own.last.index),
            false => self.synced.get(&voter).copied(),
        };
        let on_majority = |voters: &BTreeSet<u64>| {
            let mut indexes: Vec<Option<u64>> = voters.iter().copied().map(synced).collect();
            if Mutation::CountLearner.is_active() && !voters.contains(&node) {
                indexes.push(synced(node));
            }
            indexes.sort_unstable_by(|one, other| other.cmp(one));
            indexes.get(voters.len() / 2).copied().flatten()
        };
        // `None` is less than any index.
        voter_sets.iter().map(on_majority).min()?.min(self.shared_with_leader(own))
    }
}

/// Whether `node` and `leader` alone are a quorum.
fn are_quorum(voter_sets: &[BTreeSet<u64>], node: u64, leader: u64) -> bool {
    voter_sets.iter().all(|voters| {
        voters.iter().filter(|voter| [node, leader].contains(voter)).count() > voters.len() / 2
    })
}

/// The tasks that send and count the notices of one journal.
pub(crate) struct EarlyCommit {
    raft: RaftGroup,
    journal: JournalId,
    log: Log,
    transport: Arc<dyn Transport>,
    config: JournalConfig,
}

impl EarlyCommit {
    /// Starts the tasks, and returns the place for the notices that arrive.
    pub fn start(
        raft: RaftGroup,
        journal: JournalId,
        log: Log,
        transport: Arc<dyn Transport>,
        config: &JournalConfig,
    ) -> watch::Sender<Notices> {
        let notices = watch::Sender::default();
        if let Some(enabled) = config.has_remote_readers.clone() {
            let config = config.clone();
            let tasks = Arc::new(EarlyCommit { raft, journal, log, transport, config });
            runtime::spawn(tasks.clone().announce_as_leader(enabled));
            runtime::spawn(tasks.clone().announce_as_voter(notices.subscribe()));
            runtime::spawn(tasks.count(notices.subscribe()));
        }
        notices
    }

    fn own_sync(&self) -> Option<Synced> {
        let flushed = self.raft.watch_log_progress().get()?;
        Some(Synced { vote: flushed.vote, last: flushed.last_log_id? })
            .filter(Synced::is_of_own_term)
    }

    /// The reading members in other regions that cannot commit on the leader's notice alone.
    fn listeners(&self) -> Vec<u64> {
        let JournalConfig { node: own, reading_nodes, regions, .. } = &self.config;
        let (Some(reading), Some(regions)) = (reading_nodes, regions) else { return Vec::new() };
        let configuration = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let (reading, regions) = (reading.borrow(), regions.borrow());
        let listens = |node: &u64| {
            regions.get(node).is_some_and(|region| Some(region) != regions.get(own))
                && configuration.get_node(node).is_some()
                && !are_quorum(configuration.get_joint_config(), *node, *own)
        };
        reading.iter().copied().filter(listens).collect()
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    fn notify(&self, nodes: impl IntoIterator<Item = u64>, synced: Synced, listeners: &[u64]) {
        for node in nodes.into_iter().filter(|node| *node != self.config.node) {
            self.transport.notify_synced(node, self.journal, synced, listeners);
        }
    }

    /// While this node leads and `enabled` is true, tells the voters and listeners of each sync.
    async fn announce_as_leader(self: Arc<Self>, mut enabled: watch::Receiver<bool>) {
        let mut progress = self.raft.watch_log_progress();
        while enabled.wait_for(|enabled| *enabled).await.is_ok() && progress.changed().await.is_ok()
        {
            if let Some(own) = self.own_sync().filter(|own| own.leader() == self.config.node) {
                let (mut nodes, listeners) = (self.voters(), self.listeners());
                nodes.extend(&listeners);
                self.notify(nodes, own, &listeners);
            }
        }
    }

    /// While this node votes and the leader names listeners, tells them of each sync.
    async fn announce_as_voter(self: Arc<Self>, mut notices: watch::Receiver<Notices>) {
        let (mut progress, mut announced) = (self.raft.watch_log_progress(), None);
        let listeners_of = |notices: &Notices| -> Vec<u64> {
            notices.current_listeners(Instant::now()).unwrap_or_default().to_vec()
        };
        while notices.wait_for(|notices| !listeners_of(notices).is_empty()).await.is_ok() {
            if let Some(own) = self.own_sync().filter(|own| own.leader() != self.config.node)
                && announced.replace(own) != Some(own)
                && self.voters().contains(&self.config.node)
            {
                let listeners = listeners_of(&notices.borrow());
                self.notify(listeners, own, &[]);
            }
            if progress.changed().await.is_err() {
                return;
            }
        }
    }

    /// Commits what a quorum has synced, after each notice and each sync of this node.
    async fn count(self: Arc<Self>, mut notices: watch::Receiver<Notices>) {
        let mut progress = self.raft.watch_log_progress();
        loop {
            let has_notices = notices.borrow().current_listeners(Instant::now()).is_some();
            let is_open = tokio::select! {
                biased;
                changed = notices.changed() => changed.is_ok(),
                changed = progress.changed(), if has_notices => changed.is_ok(),
            };
            if !is_open {
                return;
            }
            if let Some(Synced { vote, last }) = self.next_commit(&notices).await {
                let (prev_log_id, leader_commit) = (Some(last), Some(last));
                let request =
                    AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit };
                metrics::counter!("quorate_journal_early_total").increment(1);
                // Raft rejects the request if this node follows a newer leader by now. That is the
                // only case in which the configuration can have been that of another log.
                let _ = self.raft.append_entries(request).await;
            }
        }
    }

    /// The last entry that is known to be committed, if the local Raft group does not know that yet.
    async fn next_commit(&self, notices: &watch::Receiver<Notices>) -> Option<Synced> {
        let node = self.config.node;
        let own = self.own_sync().filter(|own| own.leader() != node)?;
        let known = self.log.committed(self.journal.0).map(|id| id.index);
        if notices.borrow().shared_with_leader(own) <= known {
            return None;
        }
        // openraft's metrics may still have the configuration from before the sync.
        let latest = self.raft.with_raft_state(|state| state.membership_state.effective().clone());
        let latest = latest.await.ok()?;
        let index = notices.borrow().committed(node, own, latest.get_joint_config())?;
        let last = LogId::new_term_index(own.term(), index);
        (Some(index) > known).then_some(Synced { last, ..own })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::types::vote;
    use crate::log::StoredVote;

    /// The term of the vote, and the term and index of the last entry. Node 1 leads.
    type Point = (u64, u64, u64);

    fn synced((term, entry_term, index): Point) -> Synced {
        let vote = vote(StoredVote { term, node: 1, committed: true });
        Synced { vote, last: LogId::new_term_index(entry_term, index) }
    }

    /// What node 2 commits.
    fn committed(voter_sets: &[&[u64]], own: Point, others: &[(u64, Point)]) -> Option<u64> {
        let mut notices = Notices::default();
        for (sender, point) in others {
            notices.add(*sender, synced(*point), Vec::new(), Instant::now());
        }
        let sets: Vec<BTreeSet<u64>> =
            voter_sets.iter().map(|voters| voters.iter().copied().collect()).collect();
        notices.committed(2, synced(own), &sets)
    }

    #[test]
    fn early_commit_point_covers_only_synced_entries_of_the_current_term() {
        for (leader, own, expected, case) in [
            ((3, 3, 9), (3, 3, 7), Some(7), "this node is behind"),
            ((3, 3, 7), (3, 3, 9), Some(7), "the leader is behind"),
            ((3, 2, 7), (3, 2, 7), None, "an entry of an earlier term"),
            ((3, 3, 9), (3, 2, 7), None, "the leader's entries are not here yet"),
            ((2, 2, 9), (3, 3, 7), None, "a deposed leader"),
        ] {
            assert_eq!(committed(&[&[1, 2, 3]], own, &[(1, leader)]), expected, "{case}");
        }
    }

    #[test]
    fn early_commit_needs_the_leader_and_a_majority_of_each_set_of_voters() {
        let (three, five, other): (&[u64], &[u64], &[u64]) =
            (&[1, 3, 4], &[1, 2, 3, 4, 5], &[1, 6, 7]);
        let cases: [(&[&[u64]], &[(u64, u64)], Option<u64>, &str); 10] = [
            (&[three], &[(1, 9)], None, "a learner does not count itself"),
            (&[three], &[(1, 9), (5, 9)], None, "nor another learner"),
            (&[three], &[(1, 9), (3, 6), (4, 7)], Some(7), "the faster voter"),
            (&[three], &[(1, 9), (3, 9)], Some(8), "only entries that are here"),
            (&[three], &[(3, 9), (4, 9)], None, "a majority without the leader"),
            (&[five], &[(1, 9)], None, "two of five"),
            (&[five], &[(1, 9), (5, 6), (5, 4)], Some(6), "three of five, and a late notice"),
            (&[five, other], &[(1, 9), (5, 9)], None, "only the old voters"),
            (&[five, other], &[(1, 9), (5, 9), (7, 5)], Some(5), "old and new voters"),
            (&[], &[(1, 9)], None, "no configuration"),
        ];
        for (voter_sets, others, expected, case) in cases {
            let others: Vec<_> = others.iter().map(|(node, at)| (*node, (3, 3, *at))).collect();
            assert_eq!(committed(voter_sets, (3, 3, 8), &others), expected, "{case}");
        }
        for voter in [(2, 2, 9), (3, 2, 9), (4, 3, 9), (4, 4, 9)] {
            let others = [(3, voter), (1, (3, 3, 9))];
            assert_eq!(committed(&[three], (3, 3, 8), &others), None, "another term: {voter:?}");
        }
    }

    #[test]
    fn only_the_leader_names_listeners_and_only_for_a_while() {
        let (mut notices, now) = (Notices::default(), Instant::now());
        notices.add(1, synced((3, 3, 9)), vec![4], now);
        notices.add(3, synced((3, 3, 9)), vec![5], now);
        assert_eq!(notices.current_listeners(now), Some(&[4][..]));
        assert_eq!(notices.current_listeners(now + NOTICE_LIFETIME), None);
    }
}
