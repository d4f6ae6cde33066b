//! Checks whether this node reaches a quorum, for `/readyz` and the status document.
//!
//! A snapshot needs every journal. So each journal must have a leader, and a majority of its voters
//! must answer this node's heartbeats. Raft's own view is not enough, because a leader that has
//! lost its followers still reports itself as the leader. The check writes nothing and sends
//! nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use journal::GroupStatus;
use protocol::JournalId;

use crate::member::Context;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The quorum counts as lost after this many failed checks in a row. That many checks take longer
/// than an election or one missed heartbeat, so neither event counts as a loss of quorum.
const FAILED_CHECKS_MAX: u32 = 13;

pub struct QuorumMonitor {
    context: Arc<Context>,

    failed_checks: AtomicU32,
}

impl QuorumMonitor {
    pub(crate) fn new(context: Arc<Context>) -> Arc<QuorumMonitor> {
        Arc::new(QuorumMonitor { context, failed_checks: AtomicU32::new(0) })
    }

    pub fn is_lost(&self) -> bool {
        self.failed_checks.load(Ordering::Relaxed) >= FAILED_CHECKS_MAX && !self.check()
    }

    /// Checks the quorum until the process ends. Sleeps while the cluster has only this node.
    pub async fn run(self: Arc<Self>) {
        let membership = &self.context.membership;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        loop {
            runtime::ticks::next(CHECK_INTERVAL).await;
            if !self.check() {
                if self.failed_checks.fetch_add(1, Ordering::Relaxed) + 1 == FAILED_CHECKS_MAX {
                    tracing::warn!("this node has lost its quorum; see quorate node ls");
                }
            } else if self.failed_checks.swap(0, Ordering::Relaxed) >= FAILED_CHECKS_MAX {
                tracing::warn!("this node has a quorum again");
            }
        }
    }

    /// Whether a majority of every journal's voters answer, with or without a leader.
    pub fn reaches_majority(&self) -> bool {
        reaches_majority(&self.context)
    }

    /// Whether this node has a quorum at this moment.
    pub fn check(&self) -> bool {
        self.context.journal_ids().all(|journal| has_quorum_in(&self.context, journal))
    }
}

fn has_answered(context: &Context, node: u64) -> bool {
    u32::try_from(node).is_ok_and(|node| context.heartbeats.last_response(node).is_some())
}

pub(crate) fn has_quorum_in(context: &Context, journal: JournalId) -> bool {
    let status = context.journals.status(journal);
    status.is_ok_and(|status| has_quorum(&status, |node| has_answered(context, node)))
}

/// Whether this node gets heartbeat answers from a majority of every journal's voters. It does not
/// matter whether the journals have leaders, or whether their learners answer.
pub(crate) fn reaches_majority(context: &Context) -> bool {
    context.journal_ids().all(|journal| {
        let status = context.journals.status(journal);
        status.is_ok_and(|status| has_majority(&status, |node| has_answered(context, node)))
    })
}

fn has_quorum(journal: &GroupStatus, answers: impl Fn(u64) -> bool) -> bool {
    journal.leader.is_some_and(&answers) && has_majority(journal, answers)
}

fn has_majority(journal: &GroupStatus, answers: impl Fn(u64) -> bool) -> bool {
    let voters = || journal.members.iter().filter(|member| member.is_voter);
    let answering = voters().filter(|voter| answers(voter.node)).count();
    answering * 2 > voters().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_needs_leader_and_voter_majority() {
        let has = |leader, answering: &[u64]| {
            let member = |node| journal::Member { node, is_voter: node <= 4, lag: None };
            let members = (1..=7).map(member).collect();
            let status =
                GroupStatus { leader, term: 1, members, is_changing: false, is_joint: false };
            has_quorum(&status, |node| answering.contains(&node))
        };
        assert!(has(Some(1), &[1, 2, 3]));
        assert!(!has(Some(1), &[1, 2, 5, 6, 7]));
        assert!(!has(Some(4), &[1, 2, 3]));
        assert!(!has(None, &[1, 2, 3, 4]));
    }
}
