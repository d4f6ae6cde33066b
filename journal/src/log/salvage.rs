//! Rebuilds the logs from a damaged WAL. Changes no file.
//!
//! Reading resumes at the next intact record. The damaged ones may have belonged to any group, and may
//! have truncated its log. So each group's log is built from its snapshot on, by these rules:
//!
//! 1. The [outline](super::outline) names the committed entries. One that is gone becomes a
//!    [hole](super::holes).
//! 2. A later entry continues the log if it has the same term as the last one, or is known to follow it.
//! 3. The log ends where neither applies. The intact entries beyond that are *kept*.
//! 4. A copy of a term above the node's vote is dropped if a leader appends before it joins the log. The
//!    node is an old copy then, and that term may have been used again.
//!
//! Example: entries 1 to 90 are in the WAL, the snapshot is at 40, and the outline ends at 60. Damage in
//! entry 7 does not matter, and entry 50 becomes a hole. If entry 70 is damaged, the log ends at 69,
//! and 71 to 90 are kept.
//!
//! Upholds: D1, R1

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;

use super::end::Address;
use super::format::{
    DATA_START, KEEP_NONE, RECORD_HEADER_BYTES, RecordHeader, RecordKind, checksum, record_bytes,
};
use super::holes::{Kept, drop_copies, keep};
use super::inventory::{FoundSegment, Inventory};
use super::outline::Outline;
use super::recovery::{Recovered, RecoveredGroup, RecoveredSegment, later_batch};
use super::state::{EntryId, GroupMetadata, Slot, StoredVote};
use super::{DATA_ALIGNMENT, segment};
use crate::Mutation;
use crate::error::OpenError;
use crate::group::state_machine::MachineState;
use crate::group::types::entry_id;

/// The records of one group.
#[derive(Default)]
struct Found {
    metadata: GroupMetadata,
    /// The entry that was written last at each index.
    entries: BTreeMap<u64, Kept>,
    /// An index from which on the log is known, and its last entry. Damage ends this knowledge.
    known: Option<(u64, EntryId)>,
    /// The end of the log, according to the last intact record that moves it.
    newest: Option<EntryId>,
    /// The indexes of the copies under rule 4.
    of_later_term: BTreeSet<u64>,
}

impl Found {
    /// `payload` is `None` if it is damaged.
    fn add(&mut self, at: Address, header: RecordHeader, payload: Option<&[u8]>) {
        let id = EntryId { term: header.term, index: header.index };
        let slot = payload.map(|_| Slot::stored(at, header));
        if matches!(header.kind, RecordKind::Copy | RecordKind::Link)
            && self.metadata.vote.is_none_or(|vote| vote.term < id.term)
            && !Mutation::KeepAbandonedCopies.is_active()
        {
            self.of_later_term.insert(id.index);
        }
        match (header.kind, payload) {
            (RecordKind::Entry, _) => {
                drop_copies(&mut self.entries, &mut self.of_later_term, id.index);
                let is_before = |other: &EntryId| other.index + 1 == id.index;
                let known = self.known.filter(|(_, last)| is_before(last));
                let previous =
                    known.map(|(_, last)| last).or(self.metadata.purged.filter(is_before));
                self.known = Some((known.map_or(id.index, |(first, _)| first), id));
                self.newest = payload.map(|_| id).or(self.newest);
                let kept = keep(&mut self.entries, id);
                kept.previous_term = previous.map(|id| id.term).or(kept.previous_term);
                kept.slot = slot.or(kept.slot.take());
            }
            (RecordKind::Truncate, _) => {
                let last = Some(id).filter(|id| id.index != KEEP_NONE);
                let next = last.map_or(0, |id| id.index + 1);
                if !header.is_cut() || Mutation::DiscardKeptEntries.is_active() {
                    self.entries.split_off(&next);
                }
                self.of_later_term = self.of_later_term.split_off(&next);
                let first = self.known.map_or(next, |(first, _)| first.min(next));
                (self.known, self.newest) = (last.map(|last| (first, last)), last);
            }
            (RecordKind::Purged, _) => {
                self.metadata.purged = Some(id);
                let next = id.index + 1;
                if self.newest.is_some_and(|newest| newest.index < id.index) {
                    // A leader has sent a snapshot.
                    drop_copies(&mut self.entries, &mut self.of_later_term, next);
                }
                if self.known.is_some_and(|(first, last)| (first..=last.index).contains(&next))
                    && let Some(kept) = self.entries.get_mut(&next)
                {
                    kept.previous_term.get_or_insert(id.term);
                }
                self.known = self.known.filter(|(_, last)| last.index > id.index);
            }
            (RecordKind::Committed, _) => self.metadata.committed = Some(id),
            (RecordKind::Copy, Some(_)) => keep(&mut self.entries, id).slot = slot,
            (RecordKind::Link, Some(payload)) => {
                let term = payload.try_into().ok().map(u64::from_le_bytes);
                keep(&mut self.entries, id).previous_term = term;
            }
            (RecordKind::Vote, Some(payload)) => {
                self.metadata.vote = StoredVote::decode(id.term, payload);
            }
            (RecordKind::Snapshot, Some(payload)) => {
                self.metadata.snapshot = Some(Bytes::copy_from_slice(payload));
            }
            (
                RecordKind::Copy | RecordKind::Link | RecordKind::Vote | RecordKind::Snapshot,
                None,
            )
            | (RecordKind::Checkpoint, _) => {}
        }
    }

    fn finish(self, outline: Option<&Outline>) -> io::Result<RecoveredGroup> {
        let Found { mut metadata, mut entries, of_later_term, .. } = self;
        // The snapshot that allowed a purge may be lost, so the intact snapshot decides.
        let state = metadata.snapshot.as_deref().map(MachineState::decode).transpose()?;
        let mut base = state.and_then(|state| state.applied);
        if let Some(outline) = outline.filter(|outline| outline.base.applied > base) {
            (base, metadata.snapshot) = (outline.base.applied, Some(outline.base.encode()?.into()));
        }
        metadata.purged = base.as_ref().map(entry_id);
        let first = base.map_or(0, |id| id.index + 1);
        let mut group =
            RecoveredGroup { metadata, first, of_later_term, ..RecoveredGroup::default() };
        for index in first.. {
            let (last, found) = (group.last(), entries.get_mut(&index));
            let slot = match outline.and_then(|outline| outline.term_of(index)) {
                Some(term) => {
                    let slot = found.filter(|it| it.term == term).and_then(|it| it.slot.take());
                    group.holes.extend(slot.is_none().then_some(index));
                    slot.unwrap_or_else(|| Slot::hole(term, group.slots.back()))
                }
                None => {
                    let follows = |kept: &&mut Kept| {
                        let previous = kept.previous_term.unwrap_or(kept.term);
                        last.is_none_or(|last| last.term == previous)
                            || Mutation::JoinAnyEntry.is_active()
                    };
                    let Some(slot) = found.filter(follows).and_then(|it| it.slot.take()) else {
                        group.kept = entries.split_off(&index);
                        break;
                    };
                    slot
                }
            };
            group.slots.push_back(slot);
        }
        let has = |id: &EntryId| {
            let slot = id.index.checked_sub(first).and_then(|at| group.slots.get(at as usize));
            slot.is_some_and(|slot| slot.term == id.term)
        };
        let outlined = outline.and_then(Outline::last).filter(has);
        group.metadata.committed = group.metadata.committed.filter(has).max(outlined);
        Ok(group)
    }
}

/// All that is intact in a WAL.
pub(crate) struct Salvaged {
    pub recovered: Recovered,
    /// The last entry that each group is seen to have had.
    pub newest: BTreeMap<u32, EntryId>,
    /// The end of the last damage that can hide whole records.
    pub damaged_until: Address,
}

#[derive(Default)]
struct Scan {
    groups: BTreeMap<u32, Found>,
    recovered: Recovered,
    damaged_until: Address,
    /// Whether the previous record is unknown.
    is_in_gap: bool,
}

impl Scan {
    fn skip_to(&mut self, at: Address) {
        if !std::mem::replace(&mut self.is_in_gap, true) {
            self.groups.values_mut().for_each(|group| group.known = None);
        }
        self.damaged_until = at;
    }

    fn read_segment(&mut self, inventory: &Inventory, found: &FoundSegment) -> io::Result<()> {
        let (sequence, Some(file)) = (found.sequence, &found.file) else { return Ok(()) };
        let at = |offset| Address { segment: sequence, offset };
        let end = self.recovered.end();
        if end.segment + 1 != sequence || inventory.end_of(end.segment) != Some(end.offset) {
            self.skip_to(at(DATA_START));
        }
        let limit = inventory.end_of(sequence).unwrap_or(u64::MAX);
        let (bytes, unreadable) = segment::read_around_errors(&**file, limit)?;
        // Only an intact header says which batch may be torn.
        let is_last =
            sequence + 1 == inventory.next_sequence() && !inventory.ends.header.is_empty();
        let mut segment = RecoveredSegment::new(sequence, found.path.clone(), file.clone());
        let (mut offset, mut batch_start, mut last_batch) = (DATA_START, DATA_START, DATA_START);
        while let Some(rest) = bytes.get(offset as usize..).filter(|rest| !rest.is_empty()) {
            // A record of another batch than its place allows is in a misplaced block.
            let fits = |start| start == batch_start || (segment.end..=offset).contains(&start);
            let header = RecordHeader::decode(sequence, rest);
            let header = header.filter(|header| fits(header.batch_start.into()));
            let payload = header.and_then(|header| {
                let payload = rest[RECORD_HEADER_BYTES..].get(..header.payload_bytes as usize)?;
                (checksum(sequence, payload) == header.payload_crc).then_some(payload)
            });
            if payload.is_none()
                && is_last
                && offset == segment.end
                && at(offset) >= inventory.ends.durable()
                && later_batch(sequence, &bytes, offset).is_none()
            {
                self.recovered.torn = rest.iter().take(RECORD_HEADER_BYTES).any(|byte| *byte != 0);
                break;
            }
            let Some(header) = header else {
                offset += 8;
                continue;
            };
            if offset > segment.end {
                self.skip_to(at(offset));
            }
            self.is_in_gap = false;
            segment.note(header);
            if header.kind != RecordKind::Checkpoint {
                self.groups.entry(header.group).or_default().add(at(offset), header, payload);
            }
            if payload.is_none() || offset > segment.end {
                segment.is_damaged = true;
            }
            batch_start = header.batch_start.into();
            offset += record_bytes(header.payload_bytes as usize);
            (segment.end, last_batch) = (offset, batch_start);
            if payload.is_none() {
                self.damaged_until = at(offset);
            }
        }
        let hides_records = unreadable.is_some_and(|first| first + DATA_ALIGNMENT > segment.end);
        self.recovered.is_end_damaged =
            !is_last || hides_records || at(segment.end) < inventory.ends.durable();
        let last_batch = bytes.get(last_batch as usize..segment.end as usize);
        self.recovered.last_batch = last_batch.unwrap_or_default().to_vec();
        segment.is_damaged |= found.header.is_none() || limit != u64::MAX && limit != segment.end;
        self.recovered.segments.push(segment);
        Ok(())
    }
}

impl Salvaged {
    /// Reads all segments.
    pub fn read(inventory: &Inventory) -> Result<Salvaged, OpenError> {
        let mut scan = Scan::default();
        scan.recovered.is_end_damaged = true;
        for found in &inventory.segments {
            scan.read_segment(inventory, found).map_err(OpenError::files(&found.path, "read"))?;
        }
        let Scan { mut groups, mut recovered, mut damaged_until, .. } = scan;
        if recovered.is_end_damaged {
            damaged_until = recovered.end().max(inventory.ends.durable());
        }
        let outlines = &inventory.outlines.groups;
        groups.extend(Vec::from_iter(
            outlines.keys().filter(|id| !groups.contains_key(id)).map(|id| (*id, Found::default())),
        ));
        let newest = groups.iter().filter_map(|(id, found)| Some((*id, found.newest?))).collect();
        for (number, found) in groups {
            let outline = outlines.get(&number).filter(|_| !Mutation::IgnoreOutline.is_active());
            let group = found.finish(outline);
            let group = group.map_err(OpenError::files(&inventory.directory, "read"))?;
            recovered.groups.insert(number, group);
        }
        Ok(Salvaged { recovered, newest, damaged_until })
    }

    pub fn last(&self, group: u32) -> Option<EntryId> {
        self.recovered.groups.get(&group)?.last()
    }

    /// Whether the logs are known to have every entry that the damaged records had, if only as a hole.
    pub fn is_whole(&self, inventory: &Inventory) -> bool {
        let reaches = |(group, last): (&u32, &EntryId)| self.last(*group) >= Some(*last);
        let confirmed = inventory.ends.confirmed();
        confirmed.is_some_and(|end| end.written >= self.damaged_until && end.last.iter().all(reaches))
            && self.newest.iter().all(reaches)
            // After a power loss, the recorded ends may be behind the real one.
            && (!self.recovered.is_end_damaged || inventory.outlines.is_final)
    }
}
