//! The entries that a log lacks, and the copies that replace them.
//!
//! | term | meaning |
//! | --- | --- |
//! | *hole* | an entry of the log whose id is known, and whose contents cannot be read |
//! | *kept* entry | an intact entry that recovery could not connect to the log, because something before it is gone |
//!
//! Raft sees a hole as an entry, and does not see kept entries. Both are completed by appending
//! [`RecordKind::Copy`] and [`RecordKind::Link`] records; no damaged byte is overwritten. A copy fills a
//! hole as soon as it is durable. Kept entries join the log at the next start.
//!
//! An id names the same entry, with the same predecessors, on every node. So any node can supply a copy,
//! whether or not it leads, and whatever else it lacks.
//!
//! Upholds: D1, R1

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::format::RecordKind;
use super::state::{Completion, EntryId, Group, Request, Slot, State};
use super::writer::Record;
use super::{Log, load};
use crate::Mutation;

/// The most entries that one request for copies names.
pub(crate) const COPIES_MAX: usize = 1024;
/// An answer ends with the entry that brings it to this size.
const COPY_BYTES_MAX: usize = 4 << 20;

/// What is known of an entry outside the log.
#[derive(Default)]
pub(crate) struct Kept {
    pub term: u64,
    /// The term of the entry before it.
    pub previous_term: Option<u64>,
    pub slot: Option<Slot>,
}

/// What one node knows of an entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EntryCopy {
    pub(crate) id: EntryId,
    pub(crate) previous_term: Option<u64>,
    pub(crate) payload: Option<Bytes>,
}

impl Group {
    fn has(&self, id: EntryId) -> bool {
        self.slot(id.index).is_some_and(|slot| slot.term == id.term)
    }

    fn kept(&self, id: EntryId) -> Option<&Kept> {
        self.kept.get(&id.index).filter(|kept| kept.term == id.term)
    }

    /// The term of the entry before the one at `index` in the log.
    pub(super) fn term_before(&self, index: u64) -> Option<u64> {
        let index = index.checked_sub(1)?;
        let purged = self.metadata.purged.filter(|purged| purged.index == index);
        self.slot(index).map(|slot| slot.term).or(purged.map(|purged| purged.term))
    }

    /// Records where a durable copy of an entry is.
    pub fn place_copy(&mut self, index: u64, copy: Slot) {
        if index < self.first {
            return;
        }
        match self.slot_mut(index).filter(|slot| slot.term == copy.term) {
            Some(slot) if slot.segment == 0 => {}
            Some(slot) => {
                *slot = Slot { serial: slot.serial, cached: slot.cached.take(), ..copy };
                self.holes.remove(&index);
            }
            None => {
                let term = copy.term;
                keep(&mut self.kept, EntryId { term, index }).slot = Some(copy);
            }
        }
    }
}

/// The place of `id` in `all`. It replaces another entry with its index.
pub(super) fn keep(all: &mut BTreeMap<u64, Kept>, id: EntryId) -> &mut Kept {
    let kept = all.entry(id.index).or_default();
    if kept.term != id.term {
        *kept = Kept { term: id.term, ..Kept::default() };
    }
    kept
}

/// Removes the entries at `indexes`, from `first` on.
pub(super) fn drop_copies(all: &mut BTreeMap<u64, Kept>, indexes: &mut BTreeSet<u64>, first: u64) {
    for index in indexes.split_off(&first) {
        all.remove(&index);
    }
}

/// Whether a read has failed on damage, which a copy can repair.
pub(crate) fn is_damaged(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || super::segment::is_damage(error)
}

impl Log {
    pub(crate) fn is_hole(&self, group: u32, index: u64) -> bool {
        self.shared.state.lock().groups.get(&group).is_some_and(|it| it.holes.contains(&index))
    }

    pub(crate) fn last_hole(&self, group: u32) -> Option<u64> {
        self.shared.state.lock().groups.get(&group)?.holes.last().copied()
    }

    /// The intact kept entries that no intact entry of the same term follows.
    pub(crate) fn kept_ends(&self, group: u32) -> Vec<EntryId> {
        let state = self.shared.state.lock();
        let Some(group) = state.groups.get(&group) else { return Vec::new() };
        let is_intact = |id| group.kept(id).is_some_and(|kept| kept.slot.is_some());
        let all = group.kept.iter().map(|(&index, kept)| EntryId { term: kept.term, index });
        let is_end =
            |id: &EntryId| is_intact(*id) && !is_intact(EntryId { index: id.index + 1, ..*id });
        all.filter(is_end).rev().take(COPIES_MAX).collect()
    }

    /// Whether a later entry can be joined to the log at `id`. `None` if neither `id` nor an earlier
    /// entry allows that, because the log is committed up to its index.
    pub(crate) fn can_continue(&self, group: u32, id: EntryId) -> Option<bool> {
        let state = self.shared.state.lock();
        let group = state.groups.get(&group)?;
        let settled = group.metadata.committed.max(group.metadata.purged);
        let is_in_log = group.has(id) || Some(id) == settled;
        (is_in_log || settled.is_none_or(|settled| id.index > settled.index)).then_some(is_in_log)
    }

    /// The group's first `count` holes from `index` on.
    pub(crate) fn holes(&self, group: u32, index: u64, count: usize) -> Vec<EntryId> {
        let state = self.shared.state.lock();
        let Some(group) = state.groups.get(&group) else { return Vec::new() };
        let id = |&index: &u64| Some(EntryId { term: group.slot(index)?.term, index });
        group.holes.range(index..).take(count).filter_map(id).collect()
    }

    /// Makes a hole of an entry that could not be read at `place`, unless it has moved or is gone.
    pub(super) fn note_hole(&self, group: u32, id: EntryId, place: (u64, u32)) {
        let mut state = self.shared.state.lock();
        let Some(target) = state.groups.get_mut(&group) else { return };
        let is_there = |slot: &Slot| slot.term == id.term && (slot.segment, slot.offset) == place;
        if target.slot(id.index).is_some_and(is_there) && target.holes.insert(id.index) {
            drop(state);
            let EntryId { term, index } = id;
            tracing::error!(
                journal = group,
                term,
                index,
                "an entry of the WAL is damaged; check the disk"
            );
            self.shared.damage_found.notify_waiters();
        }
    }

    /// Records that replication or storage cannot go on without the hole at `index`.
    pub(crate) fn note_blocked(&self, group: u32, index: u64) {
        if let Some(group) = self.shared.state.lock().groups.get_mut(&group) {
            group.blocked_at = group.blocked_at.max(Some(index));
        }
    }

    /// The last hole that has blocked anything since the previous call.
    pub(crate) fn take_blocked(&self, group: u32) -> Option<u64> {
        self.shared.state.lock().groups.get_mut(&group)?.blocked_at.take()
    }

    /// What this node knows of the entries `ids`, up to a limit on their size. Blocks on the disk.
    pub(crate) fn copies(&self, group: u32, ids: &[EntryId]) -> Vec<EntryCopy> {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        for &id in ids.iter().take(COPIES_MAX) {
            let found = self.shared.state.lock().locate_copy(group, id);
            let Some((previous_term, location)) = found else { continue };
            let payload = location.and_then(|at| load(group, at).ok()).map(|entry| entry.payload);
            bytes += payload.as_ref().map_or(0, Bytes::len);
            copies.push(EntryCopy { id, previous_term, payload });
            if bytes >= COPY_BYTES_MAX {
                break;
            }
        }
        copies
    }

    /// The entries that are needed next to connect `target` to the log, latest first. Empty if the kept
    /// entries do that; `None` if `target` contradicts a committed entry.
    pub(crate) fn wanted_for(&self, group: u32, target: EntryId) -> Option<Vec<EntryId>> {
        let state = self.shared.state.lock();
        let group = state.groups.get(&group)?;
        let settled = group.metadata.committed.max(group.metadata.purged);
        let (mut wanted, mut id) = (Vec::new(), target);
        while !group.has(id) && Some(id) != settled && wanted.len() < COPIES_MAX {
            if settled.is_some_and(|settled| id.index <= settled.index) {
                return Some(wanted).filter(|wanted| !wanted.is_empty());
            }
            let kept = group.kept(id);
            let known = kept.and_then(|kept| kept.previous_term);
            // An earlier entry of the same term is a predecessor. If there is none, nobody has this id.
            let term = known.unwrap_or(id.term);
            let previous = id.index.checked_sub(1).map(|index| EntryId { term, index });
            let exists = |id| group.has(id) || group.kept(id).is_some() || Some(id) == settled;
            let is_linked = known.is_some() || previous.is_none_or(exists);
            if !is_linked || kept.is_none_or(|kept| kept.slot.is_none()) {
                wanted.push(id);
            }
            let Some(previous) = previous else { break };
            id = previous;
        }
        Some(wanted)
    }

    /// Writes what is new in `copies`, and returns whether anything is. Without `end` they fill holes.
    /// With it they are kept, provided that the log still ends there.
    pub(crate) fn add_copies(
        &self,
        group: u32,
        copies: Vec<EntryCopy>,
        end: Option<Option<EntryId>>,
        done: Completion,
    ) -> bool {
        let mut state = self.shared.state.lock();
        let may_write = state.refusal().is_none();
        let target = state.groups.entry(group).or_default();
        let mut records = Vec::new();
        for EntryCopy { id, previous_term, payload } in copies.into_iter().filter(|_| may_write) {
            if end == Some(target.last()) && !target.has(id) {
                if target.metadata.vote.is_none_or(|vote| vote.term < id.term) {
                    target.of_later_term.insert(id.index);
                }
                let kept = keep(&mut target.kept, id);
                if let Some(term) = previous_term.filter(|_| kept.previous_term.is_none()) {
                    kept.previous_term = Some(term);
                    records.extend((term != id.term).then(|| Record::link(group, id, term)));
                }
                let payload = payload.filter(|_| kept.slot.is_none());
                records.extend(payload.map(|it| Record::new(group, RecordKind::Copy, id, it)));
            } else if target.has(id)
                && target.holes.contains(&id.index)
                && let Some(payload) = payload
            {
                records.push(Record::new(group, RecordKind::Copy, id, payload));
                // The damage also hides what this entry and the next one follow.
                for index in [id.index, id.index + 1] {
                    let terms = target.slot(index).map(|it| it.term).zip(target.term_before(index));
                    if let Some((term, before)) = terms.filter(|(term, before)| term != before) {
                        records.push(Record::link(group, EntryId { term, index }, before));
                    }
                }
            }
        }
        if records.is_empty() {
            return false;
        }
        state.queue.push_back(Request::Records { records, done });
        drop(state);
        self.shared.wake_writer();
        true
    }
}

impl State {
    /// The term before an entry, and where its contents may be; `None` if the entry is unknown.
    fn locate_copy(
        &self,
        group: u32,
        id: EntryId,
    ) -> Option<(Option<u64>, Option<super::EntryLocation>)> {
        let group = self.groups.get(&group)?;
        let (previous_term, slot) = match group.slot(id.index) {
            Some(slot) if slot.term == id.term || Mutation::CopyByIndex.is_active() => {
                (group.term_before(id.index), Some(slot))
            }
            Some(_) | None => {
                let kept = group.kept(id).filter(|_| !Mutation::HideKeptEntries.is_active())?;
                (kept.previous_term, kept.slot.as_ref())
            }
        };
        Some((previous_term, slot.and_then(|slot| self.locate(id.index, slot))))
    }
}
