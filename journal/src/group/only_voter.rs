//! Keeps the only voter of a journal from following or electing another node.
//!
//! No other node can be elected unless the only voter changes the configuration first. So a request from
//! another leader means that this node is an [old copy](crate::old_copy), from before the others got their
//! votes. Raft would accept it, with one of these results:
//!
//! | the old copy | result |
//! | --- | --- |
//! | has committed entries since its start | it keeps them, and its log differs from the leader's |
//! | has not | it catches up through configurations in which it votes alone, elects itself in a later term, and replaces committed entries |
//!
//! The node therefore leads alone until a peer's report stops it, and [asks its learners](super::reversion)
//! before it sends them anything. There are two exceptions. A node whose log lacks entries needs another
//! leader. A leader that has just handed over all votes is still followed.
//!
//! Upholds: D1, R2

use openraft::async_runtime::watch::WatchReceiver;
use protocol::JournalId;

use super::elections::may_lead;
use super::reversion::last_index;
use super::types::Vote;
use crate::Mutation;
use crate::log::{EntryId, Log};
use crate::node::RaftGroup;

/// Whether this node is the only voter. A log that is being repaired may have an earlier configuration,
/// so its state is read first.
pub(crate) fn votes_alone(raft: &RaftGroup, log: &Log, journal: JournalId) -> bool {
    log.missing(journal.0).is_none()
        && raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .voter_ids()
            .eq([*raft.node_id()])
}

/// Whether this node is the only voter and lacks a peer's `committed` entry, which makes it an old copy.
pub(crate) fn lacks(raft: &RaftGroup, log: &Log, journal: JournalId, committed: EntryId) -> bool {
    votes_alone(raft, log, journal)
        && (last_index(raft, log, journal) < Some(committed.index)
            || log.term_at(journal.0, committed.index).is_some_and(|term| term != committed.term))
}

/// Whether this node must refuse the leader or candidate with `vote`.
pub(crate) fn refuses(raft: &RaftGroup, log: &Log, journal: JournalId, vote: &Vote) -> bool {
    let sender = (vote.leader_id.term, vote.leader_id.voted_for);
    log.vote(journal.0).is_none_or(|own| (own.term, own.node) != sender)
        && votes_alone(raft, log, journal)
        && may_lead(log, journal)
        && !Mutation::FollowAsOnlyVoter.is_active()
}
