//! Compares this node's logs with what its peers say of theirs. The caller carries the messages.
//!
//! | a peer has | this node |
//! | --- | --- |
//! | an entry beyond this node's log | [helps to elect no shorter log](crate::group::elections) |
//! | a committed entry that this node lacks, although it is the only voter | is an old copy |
//! | a committed entry that a later leader has replaced here | has proof of a lost commit |
//! | other contents in a committed entry than this node has under the same id | has such proof too |
//!
//! The last happens if an old copy has forgotten a term, and has helped to elect a second leader for it. Raft
//! compares only ids, and would append to both logs alike.
//!
//! Upholds: D1, R2

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver;
use protocol::JournalId;

use crate::Mutation;
use crate::error::Mismatch;
use crate::group::only_voter;
use crate::log::{EntryId, PeerEntry};
use crate::node::Node;

/// No larger entry is fetched for a comparison.
const COMPARED_BYTES_MAX: usize = 256 << 10;
/// A comparison looks for a small entry among this many.
const COMPARED_CANDIDATES: usize = 16;

impl Node {
    /// The last entry of the local log that is known to be committed.
    pub fn committed_entry(&self, journal: JournalId) -> Option<EntryId> {
        self.log.committed(journal.0)
    }

    /// The entries that the voter `node` may have helped to commit. A follower cannot tell which of its
    /// entries are committed. A leader can, and the later entries of a node without a vote may exist on no
    /// voter.
    pub fn entry_for(&self, journal: JournalId, node: u64) -> Option<PeerEntry> {
        let raft = &self.group(journal).ok().filter(|_| !self.is_following(journal))?.raft;
        let metrics = raft.server_metrics().borrow_watched().clone();
        let lost = self.log.missing(journal.0).and_then(|missing| missing.lost);
        // The lost entries may have changed the voters.
        let votes =
            |node| lost.is_some() || metrics.membership_config.voter_ids().any(|it| it == node);
        let last = self.log.bounds(journal.0).1.max(lost);
        let in_doubt = last.filter(|_| !metrics.state.is_leader() && votes(metrics.id));
        votes(node).then(|| PeerEntry { committed: self.committed_entry(journal), in_doubt })
    }

    /// Makes this node help to elect no log that lacks `entry`. An entry in doubt must be given before
    /// [`Node::end_wait_for_voters`].
    pub fn await_entry(&self, journal: JournalId, peer: u64, entry: PeerEntry) {
        self.log.await_peer_entry(journal.0, peer, entry);
    }

    /// The peers that have reported entries beyond the local log.
    pub fn peers_ahead(&self, journal: JournalId) -> Vec<u64> {
        self.log.peer_entries(journal.0).into_keys().collect()
    }

    /// Makes the awaited entries survive a restart. Blocks on the disk if they have changed.
    pub fn save_peer_entries(&self) {
        if self.log.refusal().is_none() {
            crate::damage::save_outlines(&self.log, BTreeMap::new(), false);
        }
    }

    /// See [`crate::JournalConfig::waits_for_voters`].
    pub fn end_wait_for_voters(&self) {
        self.log.shared.waits_for_voters.store(false, Ordering::SeqCst);
    }

    /// The highest index that this node knows that it may have acknowledged.
    pub fn claimed_index(&self, journal: JournalId) -> Option<u64> {
        // In this order, because entries move from the first to the second.
        let missing = self.missing_index(journal);
        missing.max(self.last_index(journal))
    }

    /// Whether this node lacks a peer's `committed` entry, although nothing can commit without it.
    pub fn lacks_as_only_voter(&self, journal: JournalId, committed: EntryId) -> bool {
        let group = self.group(journal).ok().filter(|_| !self.is_following(journal));
        group.is_some_and(|group| only_voter::lacks(&group.raft, &self.log, journal, committed))
    }

    /// Whether a later leader has committed another entry in place of a peer's `committed` one.
    pub fn has_replaced(&self, journal: JournalId, committed: EntryId) -> bool {
        let Some(own) = self.committed_entry(journal) else { return false };
        let term = match committed.index < own.index {
            true => self.log.term_at(journal.0, committed.index),
            false => Some(own.term),
        };
        term > Some(committed.term)
    }

    /// Compares one of the last entries that `peer` has `committed` and this node has too. Must be called
    /// before a leader can extend this node's log, because the entries that it appends are equal.
    pub async fn compare_entry(
        &self,
        journal: JournalId,
        peer: u64,
        committed: EntryId,
    ) -> Option<Mismatch> {
        let is_checked = !Mutation::TrustEntryIds.is_active();
        let reversions = &self.group(journal).ok().filter(|_| is_checked)?.reversions;
        let last = self.log.bounds(journal.0).1?.index.min(committed.index);
        let is_small = |index: &u64| {
            self.log
                .shared
                .payload_bytes(journal.0, *index)
                .is_some_and(|it| it <= COMPARED_BYTES_MAX)
        };
        let index = (0..=last).rev().take(COMPARED_CANDIDATES).find(is_small)?;
        let id = EntryId { term: self.log.term_at(journal.0, index)?, index };
        let problem = format!("node {peer} has another entry with index {index}");
        reversions.differs(peer, id).await.then_some(Mismatch { journal: journal.0, problem })
    }

    /// Stops the journals, because `peer` [has replaced](Node::has_replaced) this node's `committed` entry.
    pub fn stop_for_replaced(&self, journal: JournalId, peer: u64, committed: EntryId) {
        let problem =
            format!("node {peer} lacks the committed entry with index {}", committed.index);
        self.log.stop_for(Mismatch { journal: journal.0, problem });
    }
}
