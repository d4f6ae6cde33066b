//! Replaces a WAL by a new one, for [`crate::reset`].
//!
//! The new WAL is one segment without a predecessor. Once that has its name, recovery ignores all earlier
//! segments, so a crash leaves either the old WAL or the new one.

use std::collections::BTreeMap;
use std::io;

use runtime::files::Files;

use super::end::{Address, End};
use super::format::{DATA_START, RecordKind, SegmentHeader};
use super::inventory::Inventory;
use super::segment::{self, Spare};
use super::state::{EntryId, GroupMetadata, LogEntry};
use super::writer::{Batch, Record, checkpoint_records};
use super::{LogConfig, SEGMENT_BYTES_MAX};

/// The size of each write of the new segment.
const WRITE_BYTES: u64 = 64 << 10;

/// Atomically replaces the WAL by one that has `metadata`, and `entries` with their groups.
pub(crate) fn replace_wal(
    files: &dyn Files,
    config: &LogConfig,
    inventory: &Inventory,
    metadata: &BTreeMap<u32, GroupMetadata>,
    entries: Vec<(u32, LogEntry)>,
) -> io::Result<()> {
    files.create_directory(&config.directory)?;
    inventory.remove_unused(files)?;
    let (sequence, path) = (inventory.next_sequence(), segment::spare_path(&config.directory, 1));
    let file = files.create(&path)?;
    let entries = entries.into_iter().map(|(group, entry)| Record::entry(group, entry, 0));
    let mut records = checkpoint_records(metadata).into_iter().chain(entries).peekable();
    let purged = metadata.iter().filter_map(|(group, one)| Some((*group, one.purged?)));
    let mut last: BTreeMap<u32, EntryId> = purged.collect();
    let (mut batch, mut offset) = (Batch::default(), DATA_START);
    while let Some(record) = records.next() {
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
    let end = End { durable: written, written, last, has_losses: false };
    let header = SegmentHeader { identity: config.identity, sequence, previous_end: 0 };
    let spare = Spare { path, file, bytes: offset, unwritten: offset };
    segment::activate(files, config, &spare, header, &end).map(drop)
}
