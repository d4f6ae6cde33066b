//! Early commit: a follower commits an entry without waiting for the leader's commit index.
//!
//! With at most three voters, the leader and one follower are a quorum. So after each WAL sync the
//! leader sends its followers a [`Synced`] notice. A follower that has the notice and has synced
//! the same entry knows that the entry is committed, and advances its own commit index:
//!
//! ```text
//!  normal   leader ──entry──▶ follower ──ack──▶ leader ──commit index──▶ follower delivers
//!  early    leader ──entry, Synced──▶ follower delivers
//! ```
//!
//! This saves a round trip. It is safe because Raft's proof counts the nodes that store an entry,
//! not those that know it is committed (Ongaro and Ousterhout, 2014, section 5.4): any later leader
//! needs the vote of one of the two.
//!
//! The rule applies only to entries of the leader's own term, and only if the follower's latest
//! configuration, committed or not, has at most three voters and includes both nodes. Otherwise the
//! follower waits for the leader's commit index as usual.
//!
//! A notice costs one message per fsync and follower, so leaders send them only while there are
//! remote readers ([`crate::JournalConfig::has_remote_readers`]).
//!
//! Upholds: D1, F2

use std::collections::HashMap;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use protocol::JournalId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::network::Transport;
use super::types::{LogId, Vote, entry_id};
use crate::log::EntryId;
use crate::node::RaftGroup;

/// The largest group in which two voters are a quorum.
const VOTERS_MAX: usize = 3;

/// The leader's notice that it has synced all entries up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    pub vote: Vote,
    pub last: LogId,
}

#[derive(Clone, Copy, Debug, Default)]
struct SyncState {
    leader: Option<Synced>,
    /// The last entry that this node has received from a leader and synced.
    own: Option<LogId>,
    /// The last entry that has been reported to the local Raft group as committed.
    reported: Option<EntryId>,
}

impl SyncState {
    /// Returns the last entry that both this node and the leader have synced, if it has advanced
    /// since the last call.
    fn next_commit(&mut self) -> Option<Synced> {
        let common_prefix = self.common_prefix()?;
        let last = Some(entry_id(&common_prefix.last));
        let is_reported = self.reported >= last;
        self.reported = self.reported.max(last);
        (!is_reported).then_some(common_prefix)
    }

    /// The last entry that both this node and the leader have synced to disk. Returns `None` unless
    /// both synced logs end with an entry of the leader's current term.
    fn common_prefix(&self) -> Option<Synced> {
        let leader = self.leader?;
        let (theirs, own) = (entry_id(&leader.last), entry_id(&self.own?));
        let is_own_term = theirs.term == leader.vote.leader_id.term && own.term == theirs.term;
        let last = if own.index < theirs.index { self.own? } else { leader.last };
        is_own_term.then_some(Synced { vote: leader.vote, last })
    }
}

/// For each journal, how far the leader and this node have synced their logs to disk. Clones share
/// this state.
#[derive(Clone, Default)]
pub(crate) struct EarlyCommit {
    state: Arc<Mutex<HashMap<JournalId, SyncState>>>,
}

impl EarlyCommit {
    /// Records that this node has synced the entries up to `last`.
    pub async fn on_local_sync(&self, journal: JournalId, raft: &RaftGroup, last: LogId) {
        let next_commit = {
            let mut all = self.state.lock();
            let state = all.entry(journal).or_default();
            state.own = Some(last);
            state.next_commit()
        };
        commit_locally(raft, next_commit).await;
    }

    /// Records the leader's notice ([`Synced`]) that it has synced its log up to some entry. The
    /// notice is ignored if its sender `node` is not the leader that it names.
    pub async fn on_leader_sync(
        &self,
        journal: JournalId,
        raft: &RaftGroup,
        node: u64,
        synced: Synced,
    ) {
        if synced.vote.leader_id.voted_for != node {
            return;
        }
        let next_commit = {
            let mut all = self.state.lock();
            let state = all.entry(journal).or_default();
            state.leader = Some(synced);
            state.next_commit()
        };
        commit_locally(raft, next_commit).await;
    }
}

async fn commit_locally(raft: &RaftGroup, next_commit: Option<Synced>) {
    let Some(Synced { vote, last }) = next_commit else { return };
    if !are_quorum(raft, vote.leader_id.voted_for) {
        return;
    }
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: Some(last),
        entries: Vec::new(),
        leader_commit: Some(last),
    };
    metrics::counter!("quorate_journal_early_total").increment(1);
    // The result is ignored: Raft rejects the request if this node follows a newer leader by now,
    // which is harmless.
    let _ = raft.append_entries(request).await;
}

/// Whether this node and `leader` together are a quorum.
fn are_quorum(raft: &RaftGroup, leader: u64) -> bool {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    membership.get_joint_config().len() == 1
        && voters.len() <= VOTERS_MAX
        && metrics.id != leader
        && voters.contains(&metrics.id)
        && voters.contains(&leader)
}

/// While this node leads and `enabled` is true, tells the other voters after each WAL sync how far
/// it has synced its log ([`Synced`]).
pub(crate) async fn announce_syncs(
    raft: RaftGroup,
    journal: JournalId,
    transport: Arc<dyn Transport>,
    mut enabled: watch::Receiver<bool>,
) {
    let mut progress = raft.watch_log_progress();
    while enabled.wait_for(|enabled| *enabled).await.is_ok() {
        let Ok(Some(flushed)) = progress.next().await else { return };
        let Some(last) = flushed.last_log_id else { continue };
        let metrics = raft.server_metrics();
        let others: Vec<u64> = {
            let metrics = metrics.borrow_watched();
            if flushed.vote.leader_id.voted_for != metrics.id || !flushed.vote.committed {
                continue;
            }
            let voters = metrics.membership_config.membership().voter_ids();
            voters.filter(|voter| *voter != metrics.id).collect()
        };
        for node in others {
            transport.notify_synced(node, journal, Synced { vote: flushed.vote, last });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::types::vote;
    use crate::log::StoredVote;

    fn early_commit_point(term: u64, theirs: (u64, u64), own: (u64, u64)) -> Option<(u64, u64)> {
        let id = |(term, index)| LogId::new_term_index(term, index);
        let vote = vote(StoredVote { term, node: 1, committed: true });
        let leader = Some(Synced { vote, last: id(theirs) });
        let mut state = SyncState { leader, own: Some(id(own)), reported: None };
        let common_prefix = state.next_commit()?;
        assert!(state.next_commit().is_none(), "a commit point is reported once");
        Some((entry_id(&common_prefix.last).term, entry_id(&common_prefix.last).index))
    }

    /// Both the leader and the follower must have synced the entry.
    #[test]
    fn early_commit_point_covers_only_synced_entries_of_the_current_term() {
        assert_eq!(early_commit_point(3, (3, 9), (3, 7)), Some((3, 7)));
        assert_eq!(early_commit_point(3, (3, 7), (3, 9)), Some((3, 7)));
        assert_eq!(early_commit_point(3, (2, 7), (2, 7)), None, "an entry of an earlier term");
        assert_eq!(
            early_commit_point(3, (3, 9), (2, 7)),
            None,
            "the leader's entries are not here yet"
        );
        assert_eq!(early_commit_point(2, (2, 9), (3, 7)), None, "a deposed leader");
    }
}
