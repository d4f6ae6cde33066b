//! The caller's part in surviving a damaged entry: it saves the [outlines](crate::log::outline), and
//! decides when the rows of another node can replace an entry that is lost.
//!
//! Upholds: R1

use std::collections::BTreeMap;

use protocol::journal::Position;
use protocol::{JournalId, Timestamp};

use crate::Mutation;
use crate::group::storage::GroupLog;
use crate::log::Log;
use crate::log::outline::Outline;
use crate::node::Node;

/// `is_final` says that the WAL has been closed.
pub(crate) fn save_outlines(log: &Log, groups: BTreeMap<u32, Outline>, is_final: bool) {
    if log.failure().borrow().is_some() {
        return;
    }
    let saved = log.update_outlines(|outlines| {
        outlines.groups.extend(groups);
        outlines.is_final = is_final && !outlines.groups.is_empty();
        if !Mutation::ForgetPeerEntries.is_active() {
            outlines.peer_entries = log.update_peer_entries(|_, _| {});
        }
    });
    if let Err(error) = saved {
        tracing::warn!(%error, "could not record which entries of the WAL are applied");
    }
}

impl Node {
    fn group_log(&self, journal: JournalId) -> GroupLog {
        GroupLog { log: self.log.clone(), group: journal.0 }
    }

    pub(crate) fn outlines(&self) -> BTreeMap<u32, Outline> {
        let groups = self.running.iter();
        groups
            .filter_map(|(id, it)| Some((id.0, it.machine.outline(&self.group_log(*id))?)))
            .collect()
    }

    /// Lets a later start pass any entry that is applied now. To be called after each checkpoint of
    /// storage. Blocks on the disk.
    pub fn note_checkpoint(&self) {
        if self.log.refusal().is_none() {
            save_outlines(&self.log, self.outlines(), false);
        }
    }

    /// Whether the journal's log has an entry that cannot be read.
    pub fn has_holes(&self, journal: JournalId) -> bool {
        !self.log.holes(journal.0, 0, 1).is_empty()
    }

    /// Whether the entry after `position` is damaged, and the last search of all members has found no copy.
    pub fn is_lost_after(&self, journal: JournalId, position: Position) -> bool {
        let is_hole = |index| self.log.is_hole(journal.0, index);
        self.index_after(journal, position).is_some_and(is_hole)
            && self.running.get(&journal).is_some_and(|it| it.search.borrow().is_exhausted)
    }

    /// Whether a reader at `position` will come to an entry of which no member has a copy.
    pub fn has_lost_entry_after(&self, journal: JournalId, position: Position) -> bool {
        let lost = self.running.get(&journal).and_then(|it| it.search.borrow().last_lost);
        let lost = lost.filter(|index| self.log.is_hole(journal.0, *index));
        self.index_after(journal, position).is_some_and(|next| lost >= Some(next))
    }

    /// The position of the last applied entry, if no commit up to it is later than `watermark`.
    pub fn end_if_stored(&self, journal: JournalId, watermark: Timestamp) -> Option<Position> {
        let latest = self.running.get(&journal)?.machine.latest();
        (latest.last_commit <= watermark).then_some(latest.position)
    }

    /// The Raft log index that follows `position`, unless that is trimmed.
    pub fn index_after(&self, journal: JournalId, position: Position) -> Option<u64> {
        Some(self.running.get(&journal)?.machine.indexes_after(position)?.start)
    }

    /// Reports that another node's storage cannot go on, because the entry after `position` is damaged.
    pub fn note_blocked(&self, journal: JournalId, position: Position) {
        if let Some(index) = self.index_after(journal, position) {
            self.log.note_blocked(journal.0, index);
        }
    }

    /// If some storage needs a damaged entry that no peer supplies, the position up to which it must
    /// copy the rows instead. Trimming the log up to there makes another node do that.
    pub fn abandoned(&self, journal: JournalId) -> Option<Position> {
        Some(self.running.get(&journal)?.machine.abandoned()?.position)
    }

    /// If this node's own storage needs the [abandoned](Node::abandoned) entry, trims the log past it and
    /// tells the sink of the gap. `copyable` is the position up to which the rows can be copied.
    pub async fn skip_abandoned(&self, journal: JournalId, copyable: Position) {
        let Some(group) = self.running.get(&journal).filter(|it| it.feed.is_blocked()) else {
            return;
        };
        let Some(state) = group.machine.abandoned().filter(|it| it.position <= copyable) else {
            return;
        };
        // An error means that the WAL has stopped.
        if group.machine.save(&self.group_log(journal), &state).await.is_ok() {
            group.feed.skip_to(state.position);
        }
    }
}
