//! Who has a journal and who votes in it: changes, and how far they are.
//!
//! A node joins in two steps: [`Node::add_learner`] returns when the change is decided, and [`Node::status`] shows how
//! far the learner is; [`Node::promote`] gives it a vote once it lacks little. Changes go through the leader; each is
//! one step of Raft's joint membership, so the journal serves on meanwhile.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use protocol::JournalId;

use crate::group::types::JournalTypes;
use crate::node::{Node, Running};

/// A learner that lacks more entries than this is not promoted: a commit might have to wait for it.
pub const PROMOTION_LAG_MAX: u64 = 1_000;

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node does not have the journal.
    NoJournal { journal: u32 },
    /// Another node leads. Act: ask there.
    NotLeader { leader: Option<u64> },
    /// The node is not a learner of the journal. Act: add it first.
    NotMember { node: u64 },
    /// The learner lacks too much. Act: wait.
    Behind { node: u64, lacks: u64 },
    /// It is the only voter.
    LastVoter { node: u64 },
    /// The group refused, because another change is under way or it is stopping. Act: look at the status, try again.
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
            MembershipError::Behind { node, lacks: u64::MAX } => {
                write!(
                    formatter,
                    "node {node} has not answered yet; check that it runs and is reachable"
                )
            }
            MembershipError::Behind { node, lacks } => {
                write!(
                    formatter,
                    "node {node} lags by {lacks} entries; wait until it has caught up"
                )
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

/// One node that has the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: u64,
    pub votes: bool,
    /// How many entries it lacks; known to the leader only, and once it has answered.
    pub lacks: Option<u64>,
}

/// How a journal is, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub leader: Option<u64>,
    pub term: u64,
    pub members: Vec<Member>,
    /// A change of members is not known here to be decided.
    pub is_changing: bool,
    /// A change of voters is half done: those from before and the new ones decide together. Whoever made it may have lost
    /// the lead; then another leader has to change the voters again.
    pub is_joint: bool,
}

/// What is left of a journal's voters without some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remainder {
    Majority,
    /// Together they have every committed entry.
    Half,
    /// Committed entries may be missing.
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
    pub(crate) fn group(&self, journal: JournalId) -> Result<&Running, MembershipError> {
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

    /// Adds a node that receives the journal without a vote. Returns when it is decided, not when it has caught up.
    pub async fn add_learner(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let added = self.group(journal)?.raft.add_learner(node, (), false).await;
        added.map(|_| ()).map_err(refused)
    }

    /// Gives a learner a vote.
    pub async fn promote(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let status = self.status(journal)?;
        let member = status.members.iter().find(|member| member.node == node);
        let member = member.ok_or(MembershipError::NotMember { node })?;
        let raft = &self.group(journal)?.raft;
        if status.leader != Some(*raft.node_id()) {
            return Err(MembershipError::NotLeader { leader: status.leader });
        }
        let lacks = member.lacks.unwrap_or(u64::MAX);
        // One that has not answered may be the node of another cluster, or none.
        if !member.votes && lacks > PROMOTION_LAG_MAX {
            return Err(MembershipError::Behind { node, lacks });
        }
        self.change(journal, ChangeMembers::AddVoterIds(BTreeSet::from([node])), true).await
    }

    /// Takes a node out, vote and journal. A leader hands over before it goes.
    pub async fn remove(&self, journal: JournalId, node: u64) -> Result<(), MembershipError> {
        let status = self.status(journal)?;
        let member = status.members.iter().find(|member| member.node == node);
        let member = member.ok_or(MembershipError::NotMember { node })?;
        let nodes = BTreeSet::from([node]);
        if !member.votes {
            return self.change(journal, ChangeMembers::RemoveNodes(nodes), false).await;
        }
        if status.members.iter().filter(|member| member.votes).count() == 1 {
            return Err(MembershipError::LastVoter { node });
        }
        self.change(journal, ChangeMembers::RemoveVoters(nodes), false).await
    }

    /// Changes who votes, all at once. New voters must be learners, and those that leave the vote become learners.
    pub async fn change_voters(
        &self,
        journal: JournalId,
        voters: BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        self.change(journal, ChangeMembers::ReplaceAllVoters(voters), true).await
    }

    /// Lets the other voters elect and decide without these, if all of them agree. To be called on each of the others, and never
    /// on one of the lost; the next change of voters must be to the others, see [`Node::survivors`].
    ///
    /// # Errors
    /// [`MembershipError::Refused`] unless they are half of the voters, or more than half are left anyway.
    pub fn declare_lost(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        if let Some(half) = self.lost_half(journal, lost)? {
            self.group(journal)?.loss.declare(half);
        }
        Ok(())
    }

    /// Fails where [`Node::declare_lost`] would, and changes nothing.
    pub fn check_lost(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        self.lost_half(journal, lost).map(drop)
    }

    /// By the latest configuration that this node has.
    pub fn remainder(&self, journal: JournalId, lost: &BTreeSet<u64>) -> Remainder {
        match self.lost_half(journal, lost) {
            Ok(None) => Remainder::Majority,
            Ok(Some(_)) => Remainder::Half,
            Err(_) => Remainder::Minority,
        }
    }

    /// The lost voters; `None` if the others are a majority.
    fn lost_half(
        &self,
        journal: JournalId,
        lost: &BTreeSet<u64>,
    ) -> Result<Option<BTreeSet<u64>>, MembershipError> {
        let group = self.group(journal)?;
        let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
        let refuse = |reason: String| Err(MembershipError::Refused { reason });
        let mut affected = membership.membership().get_joint_config().clone();
        affected.retain(|voters| !voters.is_disjoint(lost));
        for voters in &affected {
            let (gone, all) = (voters & lost, voters.len());
            match (gone.len() * 2).cmp(&all) {
                Ordering::Less => {}
                Ordering::Equal if affected.len() == 1 => return Ok(Some(gone)),
                Ordering::Equal => {
                    return refuse(format!("journal {journal} was changing its voters"));
                }
                Ordering::Greater => {
                    let gone = gone.len();
                    return refuse(format!(
                        "{gone} of the {all} voters of journal {journal} may have held the only copy of some commits"
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Who is to vote, as long as some of the voters are declared lost.
    pub fn survivors(&self, journal: JournalId) -> Option<BTreeSet<u64>> {
        let group = self.group(journal).ok()?;
        let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
        let (lost, left): (BTreeSet<u64>, _) =
            membership.voter_ids().partition(|voter| group.loss.includes(*voter));
        (!lost.is_empty()).then_some(left)
    }

    /// Up to which index of the log a node has confirmed entries that are decided; known to the leader only. Such entries are
    /// never taken out of its log again, so a node whose [`Node::last_index`] is lower has forgotten something.
    pub fn confirmed_index(&self, journal: JournalId, node: u64) -> Option<u64> {
        let metrics = self.group(journal).ok()?.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&node)?.as_ref()?.index;
        Some(matched.min(metrics.last_applied?.index))
    }

    /// The index of the last entry that the log here has, or had before it was trimmed.
    pub fn last_index(&self, journal: JournalId) -> Option<u64> {
        let (purged, last) = self.log.bounds(journal.0);
        let snapshot = self.group(journal).ok()?.raft.metrics().borrow_watched().snapshot;
        purged.max(last).map(|id| id.index).max(snapshot.map(|id| id.index))
    }

    /// Who has the journal, who votes, and how far each is.
    pub fn status(&self, journal: JournalId) -> Result<GroupStatus, MembershipError> {
        let Running { raft, loss, .. } = self.group(journal)?;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let last = metrics.last_log_index.map_or(0, |index| index + 1);
        let matched: BTreeMap<u64, u64> = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(node, _)| !loss.includes(**node))
            // A node that has not answered yet lacks nobody knows how much.
            .filter_map(|(node, id)| Some((*node, id.as_ref()?.index + 1)))
            .collect();
        let members = membership.nodes().map(|(node, _)| Member {
            node: *node,
            votes: voters.contains(node),
            lacks: matched.get(node).map(|matched| last.saturating_sub(*matched)),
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
