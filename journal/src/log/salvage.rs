//! Collects what is intact in a damaged WAL, and replaces the WAL by it.
//!
//! Reading resumes after damaged bytes at the next batch. The damaged records may have belonged to
//! any group, and may have truncated its log. So an entry continues its group's log across the damage
//! only if it has the next index and the same term. Otherwise it begins a new *piece*. Each group
//! keeps its newest snapshot, and the newest piece that follows that snapshot.
//!
//! Example: entries 1 to 90 are in the WAL, the snapshot is at 40, and entry 7 is damaged. The pieces
//! are 1 to 6 and 8 to 90, and the group keeps 41 to 90. If entry 70 is damaged, it keeps 41 to 69.
//!
//! The result is written as one segment without a predecessor. Once that has its name, recovery
//! ignores all earlier segments, so a crash leaves either the old WAL or the new one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use runtime::files::{File, Files};

use super::end::{Address, End};
use super::format::{DATA_START, KEEP_NONE, RecordHeader, RecordKind, SegmentHeader, record_bytes};
use super::inventory::Inventory;
use super::recovery::{RecoveredGroup, record_at};
use super::segment::{self, Spare};
use super::state::{EntryId, GroupMetadata, LogEntry, Slot, StoredVote};
use super::writer::{Batch, Record, checkpoint_records};
use super::{EntryLocation, LogConfig, SEGMENT_BYTES_MAX, load};
use crate::error::OpenError;
use crate::group::state_machine::MachineState;
use crate::group::types::entry_id;

/// The size of each write of the new segment.
const WRITE_BYTES: u64 = 64 << 10;

/// Consecutive entries of one group.
struct Piece {
    first: u64,
    slots: Vec<Slot>,
    /// The group's snapshot when the first entry was written.
    snapshot: Option<Bytes>,
}

impl Piece {
    fn has(&self, id: EntryId) -> bool {
        let slot = id.index.checked_sub(self.first).and_then(|at| self.slots.get(at as usize));
        slot.is_some_and(|slot| slot.term == id.term)
    }
}

#[derive(Default)]
struct Pieces {
    metadata: GroupMetadata,
    pieces: Vec<Piece>,
    /// The number of damaged places before the group's latest entry.
    damages: u64,
}

impl Pieces {
    fn add(&mut self, at: Address, header: RecordHeader, payload: &[u8], damages: u64) {
        let id = EntryId { term: header.term, index: header.index };
        match header.kind {
            RecordKind::Entry => {
                let is_unbroken = std::mem::replace(&mut self.damages, damages) == damages;
                let continues = |piece: &&mut Piece| {
                    id.index == piece.first + piece.slots.len() as u64
                        && (is_unbroken || piece.has(EntryId { index: id.index - 1, ..id }))
                };
                let (slot, snapshot) = (Slot::stored(at, header), self.metadata.snapshot.clone());
                match self.pieces.last_mut().filter(continues) {
                    Some(piece) => piece.slots.push(slot),
                    None => {
                        self.pieces.push(Piece { first: id.index, slots: vec![slot], snapshot })
                    }
                }
            }
            RecordKind::Truncate => {
                let next = if id.index == KEEP_NONE { 0 } else { id.index + 1 };
                self.pieces.retain_mut(|piece| {
                    piece.slots.truncate(next.saturating_sub(piece.first) as usize);
                    !piece.slots.is_empty()
                });
                // What remains may be a piece from before the damage, which another leader wrote.
                if !self.pieces.last().is_some_and(|piece| piece.has(id)) {
                    self.damages = u64::MAX;
                }
            }
            RecordKind::Vote => self.metadata.vote = StoredVote::decode(id.term, payload),
            RecordKind::Committed => self.metadata.committed = Some(id),
            RecordKind::Snapshot => self.metadata.snapshot = Some(Bytes::copy_from_slice(payload)),
            // The snapshot that allowed a purge may be lost, so the intact snapshot decides.
            RecordKind::Purged | RecordKind::Checkpoint => {}
        }
    }

    fn finish(self) -> io::Result<RecoveredGroup> {
        let Pieces { mut metadata, pieces, .. } = self;
        let state = metadata.snapshot.as_deref().map(MachineState::decode).transpose()?;
        let base = state.and_then(|state| state.applied).as_ref().map(entry_id);
        let first = base.map_or(0, |id| id.index + 1);
        let follows = |piece: &Piece| {
            base.is_some_and(|id| piece.has(id) || piece.has(EntryId { index: first, ..id }))
                || piece.first == first && piece.snapshot == metadata.snapshot
        };
        let piece = pieces.into_iter().rfind(follows);
        metadata.purged = base;
        metadata.committed =
            metadata.committed.filter(|id| piece.as_ref().is_some_and(|piece| piece.has(*id)));
        let slots = piece.map(|mut piece| piece.slots.split_off((first - piece.first) as usize));
        let slots = slots.unwrap_or_default().into();
        Ok(RecoveredGroup { metadata, first, slots, truncated_at: None })
    }
}

/// The intact part of each group's log.
pub(crate) struct Salvaged {
    pub groups: BTreeMap<u32, RecoveredGroup>,
    /// The end of the last intact record.
    pub end: Address,
    segments: BTreeMap<u64, Arc<dyn File>>,
}

impl Salvaged {
    /// Reads all segments. Changes nothing.
    pub fn read(inventory: &Inventory) -> Result<Salvaged, OpenError> {
        let mut groups: BTreeMap<u32, Pieces> = BTreeMap::new();
        let (mut end, mut damages, mut segments) = (Address::default(), 0, BTreeMap::new());
        for found in &inventory.segments {
            let (segment, Some(file)) = (found.sequence, &found.file) else { continue };
            segments.insert(segment, file.clone());
            let is_next =
                end.segment + 1 == segment && inventory.end_of(end.segment) == Some(end.offset);
            damages += u64::from(!is_next);
            let limit = inventory.end_of(segment).unwrap_or(u64::MAX);
            let (bytes, _) = segment::read_around_errors(&**file, limit)
                .map_err(OpenError::files(&found.path, "read"))?;
            let (mut offset, mut batch_start) = (DATA_START, DATA_START);
            while offset < bytes.len() as u64 {
                let Some((header, payload)) = record_at(segment, &bytes, offset, batch_start)
                else {
                    (offset, batch_start, damages) = (offset + 8, offset + 8, damages + 1);
                    continue;
                };
                let at = Address { segment, offset };
                groups.entry(header.group).or_default().add(at, header, payload, damages);
                batch_start = header.batch_start.into();
                offset += record_bytes(payload.len());
                end = Address { segment, offset };
            }
        }
        let groups = groups.into_iter().map(|(number, pieces)| Ok((number, pieces.finish()?)));
        let groups = groups.collect::<io::Result<_>>();
        let groups = groups.map_err(OpenError::files(&inventory.directory, "read"))?;
        Ok(Salvaged { groups, end, segments })
    }

    pub fn last(&self, group: u32) -> Option<EntryId> {
        self.groups.get(&group)?.last()
    }

    /// The size of all entries.
    pub fn bytes(&self) -> u64 {
        let slots = self.groups.values().flat_map(|group| &group.slots);
        slots.map(|slot| record_bytes(slot.payload_bytes as usize)).sum()
    }

    /// Reads the entries after the group's snapshot.
    pub fn entries(&self, group: u32) -> impl Iterator<Item = io::Result<LogEntry>> {
        let found = self.groups.get(&group).into_iter();
        found.flat_map(|found| (found.first..).zip(&found.slots)).map(move |(index, slot)| {
            let Slot { term, segment, offset, payload_bytes, .. } = *slot;
            let (id, file) = (EntryId { term, index }, self.segments[&segment].clone());
            load(group, EntryLocation::Stored { id, file, segment, offset, payload_bytes })
        })
    }
}

/// Atomically replaces the WAL by one that has `metadata`, and `entries` with their groups.
pub(crate) fn replace_wal(
    files: &dyn Files,
    config: &LogConfig,
    inventory: &Inventory,
    metadata: &BTreeMap<u32, GroupMetadata>,
    entries: impl Iterator<Item = io::Result<(u32, LogEntry)>>,
    has_losses: bool,
) -> io::Result<()> {
    files.create_directory(&config.directory)?;
    inventory.remove_unused(files)?;
    let (sequence, path) = (inventory.next_sequence(), segment::spare_path(&config.directory, 1));
    let file = files.create(&path)?;
    let entries = entries.map(|read| read.map(|(group, entry)| Record::entry(group, entry, 0)));
    let mut records = checkpoint_records(metadata).into_iter().map(Ok).chain(entries).peekable();
    let purged = metadata.iter().filter_map(|(group, one)| Some((*group, one.purged?)));
    let mut last: BTreeMap<u32, EntryId> = purged.collect();
    let (mut batch, mut offset) = (Batch::default(), DATA_START);
    while let Some(record) = records.next().transpose()? {
        if record.kind == RecordKind::Entry {
            last.insert(record.group, record.id);
        }
        batch.add(sequence, offset, &record);
        if batch.bytes >= WRITE_BYTES || records.peek().is_none() {
            file.write_vectored_at(&batch.slices(), offset)?;
            offset += std::mem::take(&mut batch).bytes;
        }
        if offset > SEGMENT_BYTES_MAX {
            return Err(io::Error::other("the intact entries do not fit into one segment"));
        }
    }
    let written = Address { segment: sequence, offset };
    let end = End { durable: written, written, last, has_losses };
    let header = SegmentHeader { identity: config.identity, sequence, previous_end: 0 };
    let spare = Spare { path, file, bytes: offset, unwritten: offset };
    segment::activate(files, config, &spare, header, &end).map(drop)
}
