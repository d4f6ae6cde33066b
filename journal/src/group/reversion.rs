//! Lets a leader notice that a follower's log, or its own, has gone back to an earlier state.
//!
//! | finding | result |
//! | --- | --- |
//! | a follower lacks acknowledged entries, and knows that | openraft may revert this one follower, which gets them again |
//! | it does not know | it is an old copy, and gets no entry; its peers' reports then stop it |
//! | a voter has entries of this leader's term that the leader does not have | the leader is an old copy, and stops |
//! | a learner has committed an entry that the [only voter](super::only_voter) lacks | the same |
//!
//! The third happens if a virtual machine is put back with its memory. It would write other entries under
//! the same ids, and its followers would acknowledge them without storing them. Its connections do not
//! survive, so the leader checks whenever a stream of appends has failed.
//!
//! The last is checked after a start, before the learner gets any message. Its response could otherwise
//! bring a later term, beyond which the only voter would elect itself at once.
//!
//! Upholds: D1, R2

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use protocol::JournalId;

use super::network::{GroupRequest, GroupResponse, Transport};
use super::only_voter;
use super::repair::LogStatus;
use super::types::from_log_entry;
use crate::Mutation;
use crate::error::{LogFailure, Mismatch};
use crate::log::holes::EntryCopy;
use crate::log::{EntryId, Log, LogEntry};
use crate::node::RaftGroup;

const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other voters may delay the replication to a follower that has returned.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(300);

fn matched_index(raft: &RaftGroup, node: u64) -> Option<u64> {
    Some(raft.metrics().borrow_watched().replication.as_ref()?.get(&node)?.as_ref()?.index)
}

/// See [`crate::Node::last_index`].
pub(crate) fn last_index(raft: &RaftGroup, log: &Log, journal: JournalId) -> Option<u64> {
    let (purged, last) = log.bounds(journal.0);
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    // The WAL is shorter for a moment while a snapshot is installed.
    let known = metrics.snapshot.map(|id| id.index).max(metrics.last_log_index);
    purged.max(last).map(|id| id.index).max(known)
}

/// See [`crate::Node::confirmed_index`].
pub(crate) fn confirmed_index(raft: &RaftGroup, node: u64) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref()?.get(&node)?.as_ref()?.index;
    Some(matched.min(metrics.last_applied?.index))
}

/// The checks of one group.
pub(crate) struct Reversions {
    log: Log,
    journal: JournalId,
    transport: Arc<dyn Transport>,
    raft: OnceLock<RaftGroup>,
    /// The followers that know of their loss, each with the confirmed index for which that was checked.
    admitted: Mutex<BTreeMap<u64, u64>>,
    /// The learners with which this node has started as the only voter, until each has answered.
    unchecked: Mutex<BTreeSet<u64>>,
}

impl Reversions {
    pub fn new(log: Log, journal: JournalId, transport: Arc<dyn Transport>) -> Reversions {
        let (raft, admitted, unchecked) = Default::default();
        Reversions { log, journal, transport, raft, admitted, unchecked }
    }

    pub fn connect(&self, raft: RaftGroup) {
        if only_voter::votes_alone(&raft, &self.log, self.journal)
            && !Mutation::TrustLearners.is_active()
        {
            let config = raft.server_metrics().borrow_watched().membership_config.clone();
            self.unchecked.lock().extend(config.membership().learner_ids());
        }
        self.raft.get_or_init(|| raft);
    }

    pub fn is_unchecked(&self, learner: u64) -> bool {
        self.unchecked.lock().contains(&learner)
    }

    /// Whether this leader may send to `learner`. Stops the WAL if it is an old copy of the only voter.
    pub async fn check_learner(&self, learner: u64) -> bool {
        let Some(raft) = self.raft.get().filter(|_| self.is_unchecked(learner)) else {
            return true;
        };
        let Some(LogStatus { committed, .. }) = self.status(learner).await else { return false };
        if committed.is_some_and(|entry| only_voter::lacks(raft, &self.log, self.journal, entry)) {
            self.log.stop(LogFailure::OldCopy { journal: self.journal.0, peer: learner });
            return false;
        }
        self.unchecked.lock().remove(&learner);
        true
    }

    async fn ask(&self, node: u64, request: GroupRequest) -> Option<GroupResponse> {
        self.transport.send(node, self.journal, request, ASK_TIMEOUT).await.ok()
    }

    async fn status(&self, node: u64) -> Option<LogStatus> {
        let GroupResponse::Status(status) = self.ask(node, GroupRequest::Status).await? else {
            return None;
        };
        Some(status)
    }

    /// Whether openraft may learn that `follower` lacks the entry at `index`.
    pub async fn admit_conflict(self: Arc<Self>, follower: u64, index: u64) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let is_checked = !Mutation::AllowAnyReversion.is_active();
        let is_reversion = Some(index) <= matched_index(raft, follower);
        let confirmed = confirmed_index(raft, follower).filter(|_| is_checked && is_reversion);
        if let Some(confirmed) = confirmed
            && self.admitted.lock().remove(&follower) != Some(confirmed)
        {
            // A heartbeat cannot wait for another round trip, so the answer serves the next conflict.
            runtime::spawn(self.clone().check_follower(follower, confirmed));
            return false;
        }
        // The metrics may lag behind the acknowledgements, so any conflict can be a reversion.
        raft.trigger().allow_next_revert(&follower, true).await.is_ok()
    }

    async fn check_follower(self: Arc<Self>, follower: u64, confirmed: u64) {
        let Some(LogStatus { last, claimed, .. }) = self.status(follower).await else { return };
        if last.into_iter().chain(claimed).any(|id| id.index >= confirmed) {
            self.admitted.lock().insert(follower, confirmed);
        }
    }

    /// Whether this leader may send entries to `follower` again. Stops the WAL if it is an old copy.
    pub async fn may_resume(&self, follower: u64) -> bool {
        let is_checked = !Mutation::LeadAsOldCopy.is_active();
        let Some(raft) = self.raft.get().filter(|_| is_checked) else { return true };
        if self.check_own_log(raft, follower).await.is_none() {
            return false;
        }
        // A follower that lags proves nothing, and could complete a quorum.
        let config = raft.server_metrics().borrow_watched().membership_config.clone();
        let others = config.voter_ids().filter(|node| ![follower, *raft.node_id()].contains(node));
        let checks: Vec<_> = others.map(|node| self.check_own_log(raft, node)).collect();
        // A silent voter is checked when its own stream resumes.
        let _ = tokio::time::timeout(OTHERS_TIMEOUT, join_all(checks)).await;
        self.log.refusal().is_none()
    }

    /// Compares the end of the log of `peer` with this leader's. `None` if the peer does not answer.
    async fn check_own_log(&self, raft: &RaftGroup, peer: u64) -> Option<()> {
        let (log, journal) = (&self.log, self.journal.0);
        let theirs = self.status(peer).await?.last;
        // The vote is read last, because a deposed leader stores it before it truncates its log.
        let (last, committed) = (log.bounds(journal).1, log.committed(journal));
        let term = log.vote(journal).filter(|it| it.committed && it.node == *raft.node_id());
        let (term, matched) = (term.map(|vote| vote.term), matched_index(raft, peer));
        let is_unconfirmed = |id: &EntryId| Some(id.term) == term && Some(id.index) > matched;
        let Some(theirs) = theirs.filter(is_unconfirmed) else { return Some(()) };
        if let Some(id) = committed.min(Some(theirs)).filter(is_unconfirmed)
            && self.differs(peer, id).await
        {
            let problem = format!("node {peer} has another entry with index {}", id.index);
            log.stop_for(Mismatch { journal, problem });
        } else if last < Some(theirs)
            || committed < Some(theirs) && self.differs(peer, theirs).await
        {
            log.stop(LogFailure::OldCopy { journal, peer });
        }
        Some(())
    }

    /// Whether `peer` is seen to have other contents under the same id.
    pub async fn differs(&self, peer: u64, id: EntryId) -> bool {
        let Some(GroupResponse::Copies(mut theirs)) =
            self.ask(peer, GroupRequest::Copies(vec![id])).await
        else {
            return false;
        };
        runtime::inline::hand_off().await;
        let decode = |copy: Option<EntryCopy>| {
            let entry = LogEntry { id, payload: copy?.payload?, decoded: None, reservation: None };
            let EntryPayload::Normal(proposal) = from_log_entry(entry).ok()?.payload else {
                return Some(None);
            };
            Some(Some(proposal.entry))
        };
        let own = decode(self.log.copies(self.journal.0, &[id]).pop());
        own.zip(decode(theirs.pop())).is_some_and(|(own, theirs)| own != theirs)
    }
}
