//! A journal on a node that is outside its Raft group and follows it by a *journal stream*.
//!
//! The members send such a node [`Announcement`]s, from which it knows the leader and the voters. The
//! caller carries announcements and entries between the nodes.
//!
//! # Rules
//!
//! 1. A node keeps the announced leader of the highest term, and the announced configuration of the
//!    highest index. Only applied configurations are announced.
//! 2. It follows by stream until it has itself applied a later configuration that includes it.
//! 3. Its Raft group keeps running, with its term and vote. Only a member's [`Snapshot`] removes its
//!    old entries, as it would on a learner.
//!
//! # A worked example, with a crash
//!
//! Node 3 is down while index 40 takes its vote and index 42 removes it. It restarts as a voter of
//! index 7, and its pre-votes fail because its log is short. An announcement of index 42 arrives, so it
//! streams the entries after the position in its storage. Once every node has stored the entries up to
//! a trim point beyond its old log, it installs that point as a snapshot, which empties the log.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use protocol::JournalId;
use protocol::journal::{BoxFuture, Position};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::group::only_voter;
use crate::group::state_machine::MachineState;
use crate::group::types::{StoredMembership, Vote, log_id, vote};
use crate::log::{EntryId, StoredVote};
use crate::membership::{GroupStatus, Member};
use crate::node::{Node, RunningGroup};
use crate::reader::Entries;

/// An announced size of the WAL exceeds the previous one by at least this fraction of it.
const SIZE_STEP: u64 = 16;

/// A member's description of a journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announcement {
    pub journal: JournalId,
    /// The position of the sender's last committed entry.
    pub end: Position,
    term: u64,
    leader: Option<u64>,
    membership: StoredMembership,
    /// From the leader: ascending sizes of its WAL, each with the trim position that gives it.
    sizes: Option<Vec<(u64, Position)>>,
}

/// A member's state at a trim point, with the vote under which another node can install it.
#[derive(Serialize, Deserialize)]
pub struct Snapshot {
    vote: Vote,
    state: MachineState,
}

impl Snapshot {
    pub fn position(&self) -> Position {
        self.state.position
    }
}

/// The newest parts of all announcements of a journal.
#[derive(Default)]
pub(crate) struct View {
    term: u64,
    leader: Option<u64>,
    membership: StoredMembership,
    sizes: Vec<(u64, Position)>,
}

fn index_of(membership: &StoredMembership) -> Option<u64> {
    membership.log_id().as_ref().map(|id| id.index)
}

impl View {
    fn learn_leader(&mut self, term: u64, leader: Option<u64>) {
        if leader.is_some() && term > self.term {
            (self.term, self.leader) = (term, leader);
        }
    }

    fn learn(&mut self, announcement: Announcement) {
        let Announcement { term, leader, membership, sizes, .. } = announcement;
        self.learn_leader(term, leader);
        if index_of(&membership) > index_of(&self.membership) {
            self.membership = membership;
        }
        if let Some(sizes) = sizes.filter(|_| term == self.term) {
            self.sizes = sizes;
        }
    }

    /// The term and its leader.
    pub fn leader(&self) -> (u64, Option<u64>) {
        (self.term, self.leader)
    }

    pub fn voter_sets(&self) -> Vec<BTreeSet<u64>> {
        self.membership.membership().get_joint_config().clone()
    }

    pub fn position_to_keep(&self, bytes: u64) -> Option<Position> {
        self.sizes.iter().find(|(total, _)| *total >= bytes).map(|(_, position)| *position)
    }

    pub fn status(&self) -> GroupStatus {
        let (membership, sets) = (self.membership.membership(), self.voter_sets());
        let members = membership.nodes().map(|(node, _)| Member {
            node: *node,
            is_voter: sets.iter().any(|voters| voters.contains(node)),
            lag: None,
        });
        GroupStatus {
            leader: self.leader,
            term: self.term,
            members: members.collect(),
            is_changing: false,
            is_joint: sets.len() > 1,
        }
    }
}

impl RunningGroup {
    /// The term and its leader, according to the local Raft group.
    pub fn raft_leader(&self) -> (u64, Option<u64>) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote.leader_id.term, metrics.current_leader)
    }

    /// Reads the announced view, if this node follows the journal by stream.
    pub fn followed<T>(&self, read: impl FnOnce(&View) -> T) -> Option<T> {
        let mut view = self.view.lock();
        let (view, own) = (view.as_mut()?, *self.raft.node_id());
        if self.machine.member_since(own) >= index_of(&view.membership) {
            return None;
        }
        // A node that has been added again gets no announcements, but Raft's own messages.
        let (term, leader) = self.raft_leader();
        if leader == Some(own) {
            return (term < view.term).then(|| read(view));
        }
        view.learn_leader(term, leader);
        Some(read(view))
    }
}

/// A member's side.
impl Node {
    /// Changes with the leader, the term or the effective configuration of any journal.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Whether some journal has a configuration in its log that is not applied yet.
    pub fn is_reconfiguring(&self) -> bool {
        self.running.values().any(|group| {
            let metrics = group.raft.server_metrics();
            let effective = index_of(&metrics.borrow_watched().membership_config);
            effective > index_of(&group.machine.membership()) && group.followed(|_| ()).is_none()
        })
    }

    /// The announcement of a journal, and those of `peers` that are outside its group. `None` if
    /// there are none, or if this node is not a member.
    pub fn announcement(
        &self,
        journal: JournalId,
        peers: &[u64],
    ) -> Option<(Announcement, Vec<u64>)> {
        let group = self.running.get(&journal).filter(|_| !self.is_following(journal))?;
        let (own, membership) = (*group.raft.node_id(), group.machine.membership());
        membership.membership().get_node(&own)?;
        let effective = group.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_outside = |node: &u64| {
            membership.membership().get_node(node).is_none()
                && effective.membership().get_node(node).is_none()
        };
        let outside: Vec<u64> = peers.iter().copied().filter(is_outside).collect();
        if outside.is_empty() {
            return None;
        }
        let ((term, leader), end) = (group.raft_leader(), group.machine.end());
        let sizes = (leader == Some(own)).then(|| self.sizes(journal));
        Some((Announcement { journal, end, term, leader, membership, sizes }, outside))
    }

    fn sizes(&self, journal: JournalId) -> Vec<(u64, Position)> {
        let mut sizes: Vec<(u64, Position)> = Vec::new();
        let mut segments = self.log.segment_sizes().into_iter().peekable();
        while let Some((total, segment)) = segments.next() {
            // The leader keeps little more than a limit, so only its whole size may exceed that.
            if segments.peek().is_none()
                || sizes.last().is_none_or(|(last, _)| total >= last + last / SIZE_STEP)
            {
                sizes.extend(self.position_at_segment(journal, segment).map(|at| (total, at)));
            }
        }
        sizes
    }

    /// Waits until the local log has a committed entry after `position`.
    pub async fn wait_for_entry(&self, journal: JournalId, position: Position) {
        let Some(group) = self.running.get(&journal) else { return };
        loop {
            let applied = group.machine.applied.notified();
            if group.machine.end() > position {
                return;
            }
            applied.await;
        }
    }

    /// Whether the committed entries after `position` are in memory, and have at most `bytes`.
    pub fn has_cached(&self, journal: JournalId, position: Position, bytes: u64) -> bool {
        let indexes =
            self.running.get(&journal).and_then(|one| one.machine.indexes_after(position));
        indexes.is_some_and(|indexes| self.log.has_cached(journal.0, indexes, bytes))
    }

    /// The newest trim point at or before `position`, or else the oldest one.
    pub fn snapshot_near(&self, journal: JournalId, position: Position) -> Option<Snapshot> {
        let group = self.running.get(&journal)?;
        let state = group.machine.state_near(position)?;
        let vote = group.raft.server_metrics().borrow_watched().vote;
        Some(Snapshot { vote, state })
    }

    /// Makes a leader step down if the former voter `node` has reached a higher `term`. That node
    /// accepts no snapshot until the group has elected a leader beyond it.
    pub async fn adopt_term(&self, journal: JournalId, node: u64, term: u64) {
        let Some(group) = self.running.get(&journal) else { return };
        let (own_term, leader) = group.raft_leader();
        if leader == Some(*group.raft.node_id()) && own_term < term {
            // The granted vote is never sent, and a real request of `node` fails on its short log.
            let request = VoteRequest {
                vote: vote(StoredVote { term, node, committed: false }),
                last_log_id: Some(log_id(EntryId { term, index: 0 })),
                leadership_transfer: true,
            };
            // An error means that the group has stopped.
            let _ = group.raft.vote(request).await;
        }
    }
}

/// The side of a node outside the group.
impl Node {
    pub fn learn(&self, announcement: Announcement) {
        if let Some(group) = self.running.get(&announcement.journal)
            && !only_voter::votes_alone(&group.raft, &self.log, announcement.journal)
        {
            group.view.lock().get_or_insert_default().learn(announcement);
        }
    }

    /// Whether this node must receive the journal by stream.
    pub fn is_following(&self, journal: JournalId) -> bool {
        self.running.get(&journal).is_some_and(|group| group.followed(|_| ()).is_some())
    }

    /// The position of the last entry that the sink has received.
    pub fn delivered(&self, journal: JournalId) -> Position {
        self.running.get(&journal).map(|group| group.feed.delivered()).unwrap_or_default()
    }

    /// Passes consecutive committed entries to the sink. After `false`, the stream must start again
    /// from [`Node::delivered`].
    pub fn deliver_streamed(&self, journal: JournalId, entries: Entries) -> bool {
        let Some(group) = self.running.get(&journal) else { return false };
        let mut streamed = entries.iter();
        let checked =
            streamed.try_for_each(|(at, entry)| group.stored.check_entry(*at, entry, None));
        checked.map_err(|found| self.log.stop_for(found)).is_ok()
            && group.feed.push_streamed(entries)
    }

    /// See [`protocol::journal::JournalSink::back_pressure`].
    pub fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        self.running.get(&journal)?.feed.back_pressure()
    }

    /// The term of the local Raft group, which may be far from the journal's.
    pub fn local_term(&self, journal: JournalId) -> u64 {
        self.log.vote(journal.0).map_or(0, |vote| vote.term)
    }

    /// A deliberate bug, for the simulator. Has no effect in a build without debug assertions.
    #[doc(hidden)]
    pub fn forget_vote(&self, journal: JournalId) {
        if cfg!(debug_assertions) {
            let none = StoredVote { term: 0, node: 0, committed: false };
            self.log.save_vote(journal.0, none, Box::new(drop));
        }
    }

    /// If this node was once in the group and has left it, returns the position up to which a
    /// snapshot may replace its log.
    pub fn replaceable_up_to(&self, journal: JournalId) -> Option<Position> {
        let group = self.running.get(&journal).filter(|_| self.is_following(journal))?;
        self.last_index(journal).map(|_| group.machine.trim_position())
    }

    /// Whether the local log has entries, or a configuration that includes this node.
    pub fn has_log(&self, journal: JournalId) -> bool {
        let (purged, last) = self.log.bounds(journal.0);
        let is_listed =
            |group: &RunningGroup| group.machine.member_since(*group.raft.node_id()).is_some();
        last > purged || self.running.get(&journal).is_some_and(is_listed)
    }

    /// Replaces the log up to the snapshot, unless it is committed further. The sink is told of a
    /// gap if it has not received the entries up to there.
    pub async fn install(&self, journal: JournalId, snapshot: Snapshot) -> Result<(), String> {
        let raft = &self.group(journal).map_err(|error| error.to_string())?.raft;
        let Snapshot { vote, state } = snapshot;
        let is_covered = state.applied.is_some_and(|id| id.leader_id.term <= vote.leader_id.term);
        if !vote.committed || vote.leader_id.voted_for == *raft.node_id() || !is_covered {
            return Err("the sender of the snapshot knows no leader".to_owned());
        }
        // openraft does not expect a snapshot that ends before the entries which it has from the same
        // leader. If the log has the snapshot's last entry, it is enough to mark that one committed.
        if self.last_index(journal) > state.applied.map(|id| id.index) {
            let (prev_log_id, leader_commit) = (state.applied, state.applied);
            let request =
                AppendEntriesRequest { vote, prev_log_id, entries: vec![], leader_commit };
            if raft.append_entries(request).await.is_ok_and(|response| response.is_success()) {
                return Ok(());
            }
        }
        let snapshot = state.snapshot().map_err(|error| error.to_string())?;
        match raft.install_full_snapshot(vote, snapshot).await {
            Ok(response) if response.vote == vote => Ok(()),
            Ok(_) => Err("this node is in a later term than the sender of the snapshot".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}
