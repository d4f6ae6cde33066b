//! Raft membership of a journal: adding, promoting and removing replicas, and reporting their lag.
//!
//! A node joins in two steps. [`Node::add_learner`] returns when the change is committed, and
//! [`Node::promote`] makes the learner a voter once [`Node::status`] shows that it has caught up.
//! Changes are made on the leader and use joint consensus, so the journal stays available.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use protocol::JournalId;

use crate::following::View;
use crate::group::reversion::{confirmed_index, last_index};
use crate::group::types::JournalTypes;
use crate::log::PeerEntry;
use crate::node::{Node, RunningGroup};

/// A learner that lags by more than this many entries is not promoted to voter, because commits
/// might have to wait for it.
pub const PROMOTION_LAG_MAX: u64 = 1_000;

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node does not have the journal.
    NoJournal { journal: u32 },
    /// This node is not the leader. Retry on `leader`.
    NotLeader { leader: Option<u64> },
    /// The node is neither a voter nor a learner of the journal.
    NotMember { node: u64 },
    /// The learner lags too far to be promoted. `lag` is `u64::MAX` if it has never responded.
    Behind { node: u64, lag: u64 },
    /// The only voter cannot be removed.
    LastVoter { node: u64 },
    /// Raft rejected the change, because another one is in progress or the group is stopping.
    Refused { reason: String },
}

impl fmt::Display for MembershipError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MembershipError::NoJournal { journal } => {
                write!(formatter, "no journal {journal} on this node")
            }
            MembershipError::NotLeader { leader: Some(leader) } => {
                write!(formatter, "the journal's leader is node {leader}; send the request there")
            }
            MembershipError::NotLeader { leader: None } => {
                formatter.write_str("the journal has no leader now; try again")
            }
            MembershipError::NotMember { node } => {
                write!(
                    formatter,
                    "node {node} does not have the journal; add it as a learner first"
                )
            }
            MembershipError::Behind { node, lag: u64::MAX } => {
                write!(
                    formatter,
                    "node {node} has not answered yet; check that it runs and is reachable"
                )
            }
            MembershipError::Behind { node, lag } => {
                write!(formatter, "node {node} lags by {lag} entries; wait until it has caught up")
            }
            MembershipError::LastVoter { node } => {
                write!(formatter, "node {node} is the only voter of the journal")
            }
            MembershipError::Refused { reason } => {
                write!(formatter, "the change was refused: {reason}")
            }
        }
    }
}

/// One replica of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: u64,
    pub is_voter: bool,
    /// The number of entries by which the replica lags. Known only on the leader, after the replica
    /// has responded.
    pub lag: Option<u64>,
}

/// This node's view of a journal's Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub leader: Option<u64>,
    pub term: u64,
    pub members: Vec<Member>,
    /// The latest membership entry is not yet applied on this node.
    pub is_changing: bool,
    /// Whether the group is in a joint configuration. If the leader that began the change is
    /// deposed, the group stays in that configuration until the next leader changes the voters
    /// again.
    pub is_joint: bool,
}

/// Whether more than half, exactly half or less than half of a journal's voters survive the loss of
/// some nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remainder {
    Majority,
    /// Exactly half of the voters survive. Together they have every committed entry.
    Half,
    /// Committed entries may be missing. Either fewer than half of the voters survive, or a joint
    /// configuration has lost exactly half of one voter set and at least one voter of the other.
    Minority,
}

fn refused(error: RaftError<JournalTypes, ClientWriteError<JournalTypes>>) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(leader)) => {
            MembershipError::NotLeader { leader: leader.leader_id }
        }
        error => MembershipError::Refused { reason: error.to_string() },
    }
}

impl Node {
    pub(crate) fn group(&self, journal: JournalId) -> Result<&RunningGroup, MembershipError> {
        self.running.get(&journal).ok_or(MembershipError::NoJournal { journal: journal.0 })
    }

    async fn change(
        &self,
        journal: JournalId,
        change: ChangeMembers<u64, ()>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let changed = self.group(journal)?.raft.change_membership(change, retain).await;
        changed.map(|_| ()).map_err(refused)
    }

    /// Adds a non-voting replica. Returns when the change is committed, without waiting for the
    /// learner to catch up.
    pub async fn add_learner(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let added = self.group(journal)?.raft.add_learner(node, (), false).await;
        added.map(|_| ()).map_err(refused)
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let status = self.status(journal)?;
        let member = status.members.iter().find(|member| member.node == node);
        let member = member.ok_or(MembershipError::NotMember { node })?;
        let raft = &self.group(journal)?.raft;
        if status.leader != Some(*raft.node_id()) {
            return Err(MembershipError::NotLeader { leader: status.leader });
        }
        let lag = member.lag.unwrap_or(u64::MAX);
        // A learner that has never responded counts as lagging too far, because it may belong to
        // another cluster or not exist.
        if !member.is_voter && lag > PROMOTION_LAG_MAX {
            return Err(MembershipError::Behind { node, lag });
        }
        self.change(journal, ChangeMembers::AddVoterIds(BTreeSet::from([node])), true).await
    }

    /// Removes a voter or learner from the group.
    pub async fn remove(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let status = self.status(journal)?;
        let member = status.members.iter().find(|member| member.node == node);
        let member = member.ok_or(MembershipError::NotMember { node })?;
        let nodes = BTreeSet::from([node]);
        if !member.is_voter {
            return self.change(journal, ChangeMembers::RemoveNodes(nodes), false).await;
        }
        if status.members.iter().filter(|member| member.is_voter).count() == 1 {
            return Err(MembershipError::LastVoter { node });
        }
        self.change(journal, ChangeMembers::RemoveVoters(nodes), false).await
    }

    /// Replaces the set of voters in one change. New voters must be learners already, and former
    /// voters become learners.
    pub async fn change_voters(
        &self,
        journal: JournalId,
        voters: BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        self.change(journal, ChangeMembers::ReplaceAllVoters(voters), true).await
    }

    /// Lets the surviving voters elect a leader and commit without the `lost` ones, provided that
    /// all survivors agree. Call this on every survivor and never on a lost node. The next
    /// membership change must make [`Node::survivors`] the only voters.
    ///
    /// # Errors
    /// [`MembershipError::Refused`] if more than half of the voters are lost. In a joint
    /// configuration, the call also fails if one voter set has lost exactly half of its voters and
    /// the other set has lost any.
    pub fn declare_lost(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        // The local configuration of a node outside the group is outdated, and a stand-in could
        // elect the node under it.
        if let Some(half) = self.lost_half(journal, lost)?.filter(|_| !self.is_following(journal)) {
            self.group(journal)?.lost_voters.declare(half);
        }
        self.stop_waiting_for(lost);
        Ok(())
    }

    /// Gives up an incomplete last write, and the entries of peers, if only the `lost` nodes can have
    /// them. This is the part of [`Node::declare_lost`] that also applies if a majority survives.
    pub fn stop_waiting_for(&self, lost: &BTreeSet<u64>) {
        for group in self.running.values() {
            group.elections.lost_nodes.lock().extend(lost.iter().copied());
        }
        self.log.update_peer_entries(|(_, peer), entry| {
            if lost.contains(&peer) {
                *entry = PeerEntry::default();
            }
        });
    }

    /// Whether `node` was passed to [`Node::stop_waiting_for`].
    pub fn is_declared_lost(&self, node: u64) -> bool {
        self.running.values().any(|group| group.elections.lost_nodes.lock().contains(&node))
    }

    /// Checks whether [`Node::declare_lost`] would succeed, without changing anything.
    pub fn check_lost(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        self.lost_half(journal, lost).map(drop)
    }

    /// How many voters survive the loss of `lost`, according to this node's latest configuration.
    pub fn remainder(&self, journal: JournalId, lost: &BTreeSet<u64>) -> Remainder {
        match self.lost_half(journal, lost) {
            Ok(None) => Remainder::Majority,
            Ok(Some(_)) => Remainder::Half,
            Err(_) => Remainder::Minority,
        }
    }

    /// Returns the lost voters if they are exactly half of the voters, and `None` if a majority
    /// survives. Fails if more than half are lost. In a joint configuration, it also fails if one
    /// voter set has lost exactly half and the other set has lost any voter.
    fn lost_half(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<Option<BTreeSet<u64>>, MembershipError> {
        let group = self.group(journal)?;
        let refuse = |reason: String| Err(MembershipError::Refused { reason });
        let mut affected = group.followed(View::voter_sets).unwrap_or_else(|| {
            let metrics = group.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().clone()
        });
        if !lost.is_empty() && affected.iter().all(BTreeSet::is_empty) {
            return refuse(format!("no voter of journal {journal} has contacted this node"));
        }
        affected.retain(|voters| !voters.is_disjoint(lost));
        for voters in &affected {
            let (lost_voters, all) = (voters & lost, voters.len());
            match (lost_voters.len() * 2).cmp(&all) {
                Ordering::Less => {}
                Ordering::Equal if affected.len() == 1 => return Ok(Some(lost_voters)),
                Ordering::Equal => {
                    return refuse(format!("journal {journal} was changing its voters"));
                }
                Ordering::Greater => {
                    let lost_voters = lost_voters.len();
                    return refuse(format!(
                        "{lost_voters} of the {all} voters of journal {journal} may have held the only copy of some commits"
                    ));
                }
            }
        }
        Ok(None)
    }

    /// The current voters that have not been declared lost; `None` if no current voter has been
    /// declared lost.
    pub fn survivors(&self, journal: JournalId) -> Option<BTreeSet<u64>> {
        let group = self.group(journal).ok()?;
        let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
        let (lost, left): (BTreeSet<u64>, _) =
            membership.voter_ids().partition(|voter| group.lost_voters.includes(*voter));
        (!lost.is_empty()).then_some(left)
    }

    /// The highest committed index that `node` has acknowledged; known only on the leader. Raft
    /// never truncates committed entries, so a node whose [`Node::last_index`] is lower has lost
    /// data.
    pub fn confirmed_index(&self, journal: JournalId, node: u64) -> Option<u64> {
        confirmed_index(&self.group(journal).ok()?.raft, node)
    }

    /// The highest committed index that this node has synced. It is unknown for a moment after an
    /// election.
    pub fn synced_index(&self, journal: JournalId) -> Option<u64> {
        let raft = &self.group(journal).ok()?.raft;
        let synced = raft.watch_log_progress().get()?.last_log_id?;
        let applied = raft.metrics().borrow_watched().last_applied?;
        // If the terms differ, the synced entries may have been replaced by ones that are not synced.
        (synced.leader_id == applied.leader_id).then_some(synced.index.min(applied.index))
    }

    /// The index of the last entry that the local log has held. An entry counts even if it has
    /// since been trimmed.
    pub fn last_index(&self, journal: JournalId) -> Option<u64> {
        last_index(&self.group(journal).ok()?.raft, &self.log, journal)
    }

    /// If the local log lacks entries that this node may have acknowledged, the highest index that
    /// they can have.
    pub fn missing_index(&self, journal: JournalId) -> Option<u64> {
        let missing = self.log.missing(journal.0)?;
        missing.lost.into_iter().chain(missing.in_doubt).map(|id| id.index).max()
    }

    /// The journal's leader, voters and learners, and their lag. A node that follows the journal by
    /// stream is not among them.
    pub fn status(&self, journal: JournalId) -> Result<GroupStatus, MembershipError> {
        let group = self.group(journal)?;
        if let Some(status) = group.followed(View::status) {
            return Ok(status);
        }
        let RunningGroup { raft, lost_voters, .. } = group;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let last = metrics.last_log_index.map_or(0, |index| index + 1);
        let matched: BTreeMap<u64, u64> = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(node, _)| !lost_voters.includes(**node))
            // Skip nodes that have not responded yet, because their lag is unknown.
            .filter_map(|(node, id)| Some((*node, id.as_ref()?.index + 1)))
            .collect();
        let members = membership.nodes().map(|(node, _)| Member {
            node: *node,
            is_voter: voters.contains(node),
            lag: matched.get(node).map(|matched| last.saturating_sub(*matched)),
        });
        let changed = metrics.membership_config.log_id().as_ref().map(|id| id.index);
        let applied = metrics.last_applied.as_ref().map(|id| id.index);
        Ok(GroupStatus {
            leader: metrics.current_leader,
            term: metrics.current_term,
            members: members.collect(),
            is_changing: changed > applied,
            is_joint: membership.get_joint_config().len() > 1,
        })
    }
}
