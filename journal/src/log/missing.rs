//! Decides which entries a node may have acknowledged and no longer has. Does no I/O.
//!
//! | the intact records end | conclusion |
//! | --- | --- |
//! | at or after every [recorded end](super::end) | nothing is missing |
//! | within the batch that was in flight | that batch is *in doubt*: it was torn, or completed and then damaged |
//! | before an end that was durable | the entries up to that end are *lost* |
//! | the same, and the last header is damaged, missing or old | also in doubt: any entry up to the term of the node's vote |
//!
//! `group::elections` keeps such a node from electing a shorter log.
//!
//! Upholds: D1

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::Log;
use super::end::{Address, End, EndRecord, HEADER_COPIES};
use super::state::{EntryId, State};
use crate::Mutation;

/// The entries that one group lacks at the end of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Missing {
    /// The last entry that is known to have been durable.
    pub lost: Option<EntryId>,
    /// The last entry that may have been durable.
    pub in_doubt: Option<EntryId>,
    /// False if a torn write explains all that recovery has found.
    pub is_damage: bool,
}

impl Missing {
    /// A log that reaches this entry has every committed entry that this node has acknowledged.
    pub fn up_to(self) -> Option<EntryId> {
        self.lost.max(self.in_doubt)
    }

    /// What is still missing from a log that ends with `last`.
    pub fn after(self, last: Option<EntryId>) -> Option<Missing> {
        let beyond = |id: Option<EntryId>| id.filter(|_| id > last);
        let rest = Missing { lost: beyond(self.lost), in_doubt: beyond(self.in_doubt), ..self };
        rest.up_to().map(|_| rest)
    }
}

/// What a peer has said of its log. An old copy of this node's log does not know that it lacks these entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEntry {
    /// The last entry that the peer knows to be committed.
    pub committed: Option<EntryId>,
    /// A later entry, which this node may have helped to commit.
    pub in_doubt: Option<EntryId>,
}

/// What the peers have beyond this node's logs, by group and peer.
pub(crate) type PeerEntries = BTreeMap<(u32, u64), PeerEntry>;

/// All that the disk records about the end of the WAL.
pub(crate) struct RecordedEnds {
    pub file: Option<EndRecord>,
    /// The intact copies in the header of the last segment.
    pub header: Vec<End>,
}

impl RecordedEnds {
    fn all(&self) -> impl Iterator<Item = &End> {
        self.header.iter().chain(self.file.as_ref().map(|record| &record.end))
    }

    /// The address up to which the WAL is known to have been synced.
    pub fn durable(&self) -> Address {
        self.all().map(|end| end.durable).max().unwrap_or_default()
    }

    /// The newest end whose entries are known to have been synced.
    pub fn confirmed(&self) -> Option<&End> {
        let durable = self.durable();
        let synced = self.all().filter(|end| end.written <= durable && !end.last.is_empty());
        synced.max_by_key(|end| end.written)
    }

    pub fn newest_in_header(&self) -> Option<&End> {
        self.header.iter().max_by_key(|end| end.written)
    }

    /// What each group lacks. `last` is its last intact entry. `newest_seen` has the last one that a
    /// damaged WAL shows it to have had. `is_damage` says whether durable records are gone, and `is_torn`
    /// whether the batch in flight is incomplete.
    pub fn missing(
        &self,
        last: impl Fn(u32) -> Option<EntryId>,
        newest_seen: &BTreeMap<u32, EntryId>,
        is_damage: bool,
        is_torn: bool,
    ) -> BTreeMap<u32, Missing> {
        let (none, newest) = (EndRecord::default(), self.newest_in_header());
        let file = self.file.as_ref().unwrap_or(&none);
        let is_header_current = self.header.len() == HEADER_COPIES.len()
            && newest.is_some_and(|end| end.written >= file.end.written);
        let exact = newest.filter(|end| !end.last.is_empty() && (is_header_current || !is_damage));
        let in_doubt = |group: u32| match exact {
            _ if !is_damage && (!is_torn || Mutation::LastWriteIsTorn.is_active()) => None,
            Some(end) => end.last.get(&group).copied(),
            None if Mutation::TrustEndFile.is_active() => None,
            None => file.votes.get(&group).map(|vote| EntryId { term: vote.term, index: u64::MAX }),
        };
        let confirmed = self.confirmed().filter(|_| is_damage);
        let groups = self.all().flat_map(|end| end.last.keys()).chain(file.votes.keys());
        let groups: BTreeSet<u32> = groups.chain(file.missing.keys()).copied().collect();
        let of_group = |group: u32| {
            let before = file.missing.get(&group).and_then(|before| before.after(last(group)));
            let before = before.filter(|_| !Mutation::ForgetMissingEntries.is_active());
            let before = before.unwrap_or_default();
            let recorded = confirmed.and_then(|end| end.last.get(&group));
            let missing = Missing {
                lost: before.lost.max(recorded.max(newest_seen.get(&group)).copied()),
                in_doubt: before.in_doubt.max(in_doubt(group)),
                is_damage: before.is_damage || is_damage,
            };
            Some((group, missing.after(last(group))?))
        };
        groups.into_iter().filter_map(of_group).collect()
    }
}

impl Log {
    /// The entries that the group lacks. They count as missing until they are durable again.
    pub(crate) fn missing(&self, group: u32) -> Option<Missing> {
        self.shared.state.lock().missing.get(&group).copied()
    }

    /// Records how far the log of `peer` reaches.
    pub(crate) fn await_peer_entry(&self, group: u32, peer: u64, entry: PeerEntry) {
        if Mutation::IgnorePeerEntries.is_active() {
            return;
        }
        let state = &mut *self.shared.state.lock();
        let known = state.peer_entries.entry((group, peer)).or_default();
        known.committed = known.committed.max(entry.committed);
        known.in_doubt = known.in_doubt.max(entry.in_doubt);
    }

    /// Lets `change` edit what each peer has said, and returns the entries that the logs still lack.
    pub(crate) fn update_peer_entries(
        &self,
        mut change: impl FnMut((u32, u64), &mut PeerEntry),
    ) -> PeerEntries {
        let State { groups, peer_entries, .. } = &mut *self.shared.state.lock();
        peer_entries.retain(|key, entry| {
            change(*key, entry);
            let durable = groups.get(&key.0).and_then(|group| group.last_written());
            let beyond = |id: Option<EntryId>| id.filter(|_| id > durable);
            (entry.committed, entry.in_doubt) = (beyond(entry.committed), beyond(entry.in_doubt));
            *entry != PeerEntry::default()
        });
        peer_entries.clone()
    }

    /// What each peer has of a group beyond this node's log.
    pub(crate) fn peer_entries(&self, group: u32) -> BTreeMap<u64, PeerEntry> {
        let all = self.update_peer_entries(|_, _| {}).into_iter();
        all.filter_map(|((of, peer), entry)| (of == group).then_some((peer, entry))).collect()
    }

    /// The last entry in doubt that a peer has reported, unless this node has searched for it in vain.
    pub(crate) fn sought(&self, group: u32) -> Option<EntryId> {
        let doubt = self.peer_entries(group).into_values().filter_map(|entry| entry.in_doubt).max();
        doubt.filter(|_| {
            self.shared.state.lock().groups.get(&group).is_none_or(|it| doubt > it.searched)
        })
    }

    pub(crate) fn note_searched(&self, group: u32, doubt: EntryId) {
        self.shared.state.lock().groups.entry(group).or_default().searched = Some(doubt);
    }

    /// The entries that a candidate needs for this node's vote: the [missing](Log::missing) ones, and
    /// those of the peers.
    pub(crate) fn awaited(&self, group: u32) -> Option<Missing> {
        let mut awaited = self.missing(group).unwrap_or_default();
        for entry in self.peer_entries(group).into_values() {
            awaited.lost = awaited.lost.max(entry.committed);
            awaited.in_doubt = awaited.in_doubt.max(entry.in_doubt);
        }
        if self.shared.waits_for_voters.load(Ordering::SeqCst) {
            awaited.lost = Some(EntryId { term: u64::MAX, index: u64::MAX });
        }
        awaited.up_to().map(|_| awaited)
    }

    /// Records that no entry after `bound` is committed.
    pub(crate) fn limit_missing(&self, group: u32, bound: EntryId) {
        if let Some(missing) = self.shared.state.lock().missing.get_mut(&group) {
            missing.lost = missing.lost.min(Some(bound));
        }
        self.limit_doubt(group, Some(bound));
    }

    /// Records that no entry in doubt after `bound` needs to be waited for.
    pub(crate) fn limit_doubt(&self, group: u32, bound: Option<EntryId>) {
        self.update_peer_entries(|(of, _), entry| {
            if of == group {
                entry.in_doubt = entry.in_doubt.min(bound);
            }
        });
        let state = &mut *self.shared.state.lock();
        let Some(missing) = state.missing.remove(&group) else { return };
        let durable = state.groups.get(&group).and_then(|group| group.last_written());
        let rest = Missing { in_doubt: missing.in_doubt.min(bound), ..missing }.after(durable);
        state.missing.extend(rest.map(|rest| (group, rest)));
    }
}
