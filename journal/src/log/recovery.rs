//! Crash recovery: reads the WAL at startup and rebuilds the index of each group.
//!
//! - Every segment but the last must contain valid records up to exactly the offset given in the
//!   next segment's header.
//! - The last segment ends at its first invalid record. [`super::repair`] decides whether the rest is
//!   a torn tail, left by the batch in flight at the crash.
//! - If a record of a later batch follows the invalid one (see [`super::format`]), the damaged
//!   bytes had been durable. Recovery then fails instead of dropping acknowledged entries.
//!
//! Recovery reads through the page cache. After a failed fsync, the cache may still hold a batch
//! that no later fsync will write to disk. The WAL stops at such a failure, so only the last batch
//! can be affected. Recovery returns that batch for the caller to write again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use runtime::fault_injection::{Mark, reached};
use runtime::files::File;

use super::end::{Address, End};
use super::format::{
    DATA_START, KEEP_NONE, RECORD_HEADER_BYTES, RecordHeader, RecordKind, checksum, record_bytes,
};
use super::holes::Kept;
use super::inventory::Inventory;
use super::segment::{parse_segment_name, read_around_errors, segment_path};
use super::state::{EntryId, GroupMetadata, LogEntry, Slot, StoredVote};
use super::{EntryLocation, load};
use crate::error::OpenError;

/// Only [`super::salvage`] reads the records of a repair.
pub(super) const REPAIRED: &str = "earlier damage was repaired here";

/// A segment that recovery has read.
pub(crate) struct RecoveredSegment {
    pub sequence: u64,
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    /// The offset at which its valid records end.
    pub end: u64,
    pub has_checkpoint: bool,
    /// For each group, the highest entry index in this segment.
    pub highest: BTreeMap<u32, u64>,
    pub is_damaged: bool,
}

impl RecoveredSegment {
    pub fn new(sequence: u64, path: PathBuf, file: Arc<dyn File>) -> RecoveredSegment {
        let (end, highest) = (DATA_START, BTreeMap::new());
        let (has_checkpoint, is_damaged) = (false, false);
        RecoveredSegment { sequence, path, file, end, has_checkpoint, highest, is_damaged }
    }

    /// Records what decides when the segment may be removed.
    pub fn note(&mut self, header: RecordHeader) {
        self.has_checkpoint |= header.kind == RecordKind::Checkpoint;
        if matches!(header.kind, RecordKind::Entry | RecordKind::Copy | RecordKind::Link) {
            let highest = self.highest.entry(header.group).or_insert(0);
            *highest = (*highest).max(header.index);
        }
    }
}

/// The recovered state of one group.
#[derive(Default)]
pub(crate) struct RecoveredGroup {
    pub metadata: GroupMetadata,
    /// The Raft log index of the first entry in `slots`.
    pub first: u64,
    pub slots: VecDeque<Slot>,
    /// The address of the last record that truncates the log.
    pub truncated_at: Option<Address>,
    pub holes: BTreeSet<u64>,
    pub kept: BTreeMap<u64, Kept>,
    pub of_later_term: BTreeSet<u64>,
}

#[derive(Default)]
pub(crate) struct Recovered {
    pub segments: Vec<RecoveredSegment>,
    pub groups: BTreeMap<u32, RecoveredGroup>,
    /// Whether the last segment has a partly written record after its valid ones.
    pub torn: bool,
    /// The valid records of the last write batch in the last segment. They end at that segment's
    /// `end` offset.
    pub last_batch: Vec<u8>,
    /// Whether durable records may have followed the last valid one.
    pub is_end_damaged: bool,
}

impl RecoveredGroup {
    pub fn last(&self) -> Option<EntryId> {
        let last = self.slots.back().map(|slot| EntryId {
            term: slot.term,
            index: self.first + self.slots.len() as u64 - 1,
        });
        last.or(self.metadata.purged)
    }
}

impl Recovered {
    /// Reads the group's entries from `start` on. A hole is `None`.
    pub fn entries(
        &self,
        group: u32,
        start: u64,
    ) -> impl Iterator<Item = io::Result<(u64, Option<LogEntry>)>> {
        let found = self.groups.get(&group).into_iter();
        let slots = found.flat_map(|found| (found.first..).zip(&found.slots));
        let slots = slots.filter(move |(index, _)| *index >= start);
        slots.map(move |(index, slot)| Ok((index, self.entry(group, index, slot)?)))
    }

    /// The intact entries beyond the end of a group's log.
    pub fn kept_entries(&self, group: u32) -> impl Iterator<Item = io::Result<LogEntry>> {
        let kept = self.groups.get(&group).into_iter().flat_map(|found| &found.kept);
        let slots = kept.filter_map(|(index, kept)| Some((*index, kept.slot.as_ref()?)));
        slots.filter_map(move |(index, slot)| self.entry(group, index, slot).transpose())
    }

    fn entry(&self, group: u32, index: u64, slot: &Slot) -> io::Result<Option<LogEntry>> {
        let Slot { term, segment, offset, payload_bytes, .. } = *slot;
        if offset == 0 {
            return Ok(None);
        }
        let at = self.segments.partition_point(|one| one.sequence < segment);
        let (id, file) = (EntryId { term, index }, self.segments[at].file.clone());
        load(group, EntryLocation::Stored { id, file, segment, offset, payload_bytes }).map(Some)
    }

    /// The end of the valid records.
    pub fn end(&self) -> Address {
        let last = self.segments.last();
        last.map(|last| Address { segment: last.sequence, offset: last.end }).unwrap_or_default()
    }
}

/// Reads and verifies all segments. Changes nothing.
pub(crate) fn recover(inventory: &Inventory) -> Result<Recovered, OpenError> {
    let corrupt = |sequence, problem: &str| {
        let file = segment_path(&inventory.directory, sequence);
        Err(OpenError::Corrupt { file, offset: 0, problem: problem.to_owned() })
    };
    let first = inventory.segments.first().map_or(0, |first| first.sequence);
    let mut recovered = Recovered::default();
    for (sequence, found) in (first..).zip(&inventory.segments) {
        if found.sequence != sequence {
            return corrupt(sequence, "the segment is missing");
        }
        let Some(file) = found.header.and(found.file.clone()) else {
            return corrupt(sequence, "the segment's header is damaged or unreadable");
        };
        read_segment(
            &mut recovered,
            found.path.clone(),
            file,
            sequence,
            inventory.end_of(sequence),
        )?;
    }
    if recovered.end().segment < inventory.ends.durable().segment {
        return corrupt(inventory.ends.durable().segment, "the segment is missing");
    }
    finish(&mut recovered)?;
    // A group has no gap if all its entries were in the missing first segments.
    let is_read = |end: &&End| end.written.segment >= first && end.written <= recovered.end();
    if let Some(end) = inventory.ends.confirmed().filter(is_read) {
        let has = |(group, last): (&u32, &EntryId)| {
            recovered.groups.get(group).is_some_and(|found| {
                found.last() >= Some(*last) || found.truncated_at >= Some(end.written)
            })
        };
        if !end.last.iter().all(has) {
            return corrupt(first.saturating_sub(1), "the segment is missing");
        }
    }
    Ok(recovered)
}

fn read_segment(
    recovered: &mut Recovered,
    path: PathBuf,
    file: Arc<dyn File>,
    sequence: u64,
    expected_end: Option<u64>,
) -> Result<(), OpenError> {
    let (mut bytes, unreadable) = read_around_errors(&*file, expected_end.unwrap_or(u64::MAX))
        .map_err(OpenError::files(&path, "read"))?;
    let corrupt =
        |offset: u64, problem: String| OpenError::Corrupt { file: path.clone(), offset, problem };
    if let Some(offset) = unreadable {
        return Err(corrupt(offset, "the block is unreadable".into()));
    }
    let mut segment = RecoveredSegment::new(sequence, path.clone(), file);
    let (mut offset, mut batch_start) = (DATA_START, DATA_START);
    while expected_end != Some(offset) {
        let Some((header, payload)) = record_at(sequence, &bytes, offset, batch_start) else {
            break;
        };
        batch_start = u64::from(header.batch_start);
        replay(recovered, &mut segment, offset, header, payload)
            .map_err(|problem| corrupt(offset, problem))?;
        offset += record_bytes(header.payload_bytes as usize);
    }
    segment.end = offset;
    match expected_end {
        Some(end) if end == offset => {}
        Some(end) => {
            let problem = format!("the record is damaged; the segment's records end at {end}");
            return Err(corrupt(offset, problem));
        }
        None => {
            if let Some(later) = later_batch(sequence, &bytes, offset) {
                let problem = format!(
                    "the record is damaged, and a later one at byte {later} shows that it was durable"
                );
                return Err(corrupt(offset, problem));
            }
            // The file may end within the padding of its last record.
            bytes.resize(bytes.len().max(offset as usize), 0);
            recovered.last_batch = bytes[batch_start as usize..offset as usize].to_vec();
            let rest = &bytes[offset as usize..];
            recovered.torn = rest.iter().take(RECORD_HEADER_BYTES).any(|byte| *byte != 0);
            if recovered.torn {
                reached(Mark::LogTailCut);
            }
        }
    }
    recovered.segments.push(segment);
    Ok(())
}

/// The valid record at `offset`, if there is one. A record that neither starts a batch nor continues
/// the one at `batch_start` is in a misplaced block.
fn record_at(
    sequence: u64,
    bytes: &[u8],
    offset: u64,
    batch_start: u64,
) -> Option<(RecordHeader, &[u8])> {
    let rest = bytes.get(offset as usize..)?;
    let header = RecordHeader::decode(sequence, rest)
        .filter(|header| [offset, batch_start].contains(&header.batch_start.into()))?;
    let payload = rest.get(RECORD_HEADER_BYTES..)?.get(..header.payload_bytes as usize)?;
    (checksum(sequence, payload) == header.payload_crc).then_some((header, payload))
}

/// Where the last batch starts in the contents of a segment. For tests that damage it.
pub fn last_batch_offset(path: &Path, bytes: &[u8]) -> Option<u64> {
    let sequence = parse_segment_name(path.file_name()?.to_str()?)?;
    let (mut offset, mut batch_start) = (DATA_START, None);
    while let Some((header, payload)) =
        record_at(sequence, bytes, offset, batch_start.unwrap_or(offset))
    {
        batch_start = Some(header.batch_start.into());
        offset += record_bytes(payload.len());
    }
    batch_start
}

/// A valid record in the contents of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordPlace {
    pub bytes: std::ops::Range<usize>,
    /// The group and the id, if the record has the contents of an entry.
    pub entry: Option<(u32, EntryId)>,
}

/// All valid records in the contents of a segment. For tests that damage it.
pub fn record_places(path: &Path, bytes: &[u8]) -> Vec<RecordPlace> {
    let name = path.file_name().and_then(|name| name.to_str());
    let Some(sequence) = name.and_then(parse_segment_name) else { return Vec::new() };
    let (mut places, mut offset) = (Vec::new(), DATA_START as usize);
    while offset < bytes.len() {
        let header = RecordHeader::decode(sequence, &bytes[offset..]);
        let valid =
            |it: RecordHeader| record_at(sequence, bytes, offset as u64, it.batch_start.into());
        let Some((header, payload)) = header.and_then(valid) else {
            offset += 8;
            continue;
        };
        let id = EntryId { term: header.term, index: header.index };
        let is_entry = matches!(header.kind, RecordKind::Entry | RecordKind::Copy);
        let bytes = offset..offset + RECORD_HEADER_BYTES + payload.len();
        places.push(RecordPlace { bytes, entry: is_entry.then_some((header.group, id)) });
        offset += record_bytes(payload.len()) as usize;
    }
    places
}

/// Searches for a valid record that belongs to a later write batch than the damaged record at
/// offset `damaged`. Returns the offset of the valid record. If one exists, the damaged record had
/// already been durable, so the damage is not a torn write.
pub(super) fn later_batch(sequence: u64, bytes: &[u8], damaged: u64) -> Option<u64> {
    let mut offset = damaged + 8;
    while let Some(rest) = bytes.get(offset as usize..) {
        if rest.len() < RECORD_HEADER_BYTES {
            break;
        }
        if let Some(header) = RecordHeader::decode(sequence, rest)
            && u64::from(header.batch_start) > damaged
        {
            return Some(offset);
        }
        offset += 8;
    }
    None
}

fn replay(
    recovered: &mut Recovered,
    segment: &mut RecoveredSegment,
    offset: u64,
    header: RecordHeader,
    payload: &[u8],
) -> Result<(), String> {
    let id = EntryId { term: header.term, index: header.index };
    segment.note(header);
    if header.kind == RecordKind::Checkpoint {
        return Ok(());
    }
    let group = recovered.groups.entry(header.group).or_default();
    let at = Address { segment: segment.sequence, offset };
    match header.kind {
        RecordKind::Entry => {
            let next = group.first + group.slots.len() as u64;
            let purged_next = group.metadata.purged.map_or(0, |purged| purged.index + 1);
            // The first entry that recovery finds for a group may have any index above the purged
            // ones. Earlier entries can be missing because their segments were removed. In that
            // case, a purge record later in the WAL must cover the missing entries, which `finish`
            // checks.
            let fits =
                if group.slots.is_empty() { id.index >= purged_next } else { id.index == next };
            if !fits {
                let expected = next.max(purged_next);
                let (found, group) = (id.index, header.group);
                return Err(format!("found entry {found} of group {group}, expected {expected}"));
            }
            if group.slots.is_empty() {
                group.first = id.index;
            }
            group.slots.push_back(Slot::stored(at, header));
        }
        RecordKind::Truncate => {
            let keep = if id.index == KEEP_NONE { 0 } else { id.index + 1 };
            let count = keep.saturating_sub(group.first).min(group.slots.len() as u64);
            if !header.is_cut() {
                group.slots.truncate(count as usize);
                group.truncated_at = Some(at);
            } else if count < group.slots.len() as u64 {
                return Err(REPAIRED.to_owned());
            }
        }
        RecordKind::Copy | RecordKind::Link => return Err(REPAIRED.to_owned()),
        RecordKind::Vote => {
            let vote = StoredVote::decode(id.term, payload);
            group.metadata.vote = Some(vote.ok_or("unreadable vote record")?);
        }
        RecordKind::Purged => {
            while !group.slots.is_empty() && group.first <= id.index {
                group.slots.pop_front();
                group.first += 1;
            }
            group.metadata.purged = Some(id);
        }
        RecordKind::Committed => group.metadata.committed = Some(id),
        RecordKind::Snapshot => group.metadata.snapshot = Some(Bytes::copy_from_slice(payload)),
        RecordKind::Checkpoint => {}
    }
    Ok(())
}

/// Checks that no group has a gap between its last purged entry and its first remaining entry. This
/// can be checked only after all segments have been read.
fn finish(recovered: &mut Recovered) -> Result<(), OpenError> {
    let path = recovered.segments.first().map(|segment| segment.path.clone()).unwrap_or_default();
    for (number, group) in &mut recovered.groups {
        let expected = group.metadata.purged.map(|purged| purged.index + 1);
        if group.slots.is_empty() {
            group.first = expected.unwrap_or(0);
        } else if group.first != expected.unwrap_or(group.first.min(1)) {
            return Err(OpenError::Corrupt {
                file: path,
                offset: DATA_START,
                problem: format!(
                    "group {number} starts with entry {}, {} is missing",
                    group.first,
                    expected.unwrap_or(0)
                ),
            });
        }
        // After a truncation, the recorded commit index may be past the last entry.
        group.metadata.committed = group.metadata.committed.min(group.last());
    }
    Ok(())
}
