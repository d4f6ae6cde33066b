//! Verifies the durable records of an open WAL, so that damage is found before a start needs them.
//!
//! The damaged entries become [holes](super::holes), and a new segment repeats the other records. From
//! then on only the entries of the damaged segment are verified.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::files::File;

use super::format::{
    DATA_START, RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentHeader, checksum,
    record_bytes,
};
use super::segment::is_damage;
use super::state::{EntryId, Request};
use super::writer::Record;
use super::{EntryLocation, Log};
use crate::error::OpenError;

const READ_BYTES: usize = 1 << 20;

/// Reads a segment up to `end`. Fails with [`ErrorKind::ConnectionAborted`] if `proceed` returns false.
struct Paced<'a> {
    file: Arc<dyn File>,
    offset: u64,
    end: u64,
    proceed: &'a mut dyn FnMut(u64) -> bool,
}

impl Read for Paced<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min((self.end - self.offset) as usize);
        let count = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        self.offset += count as u64;
        if (self.proceed)(count as u64) {
            Ok(count)
        } else {
            Err(ErrorKind::ConnectionAborted.into())
        }
    }
}

impl Log {
    /// Fails with [`OpenError::Corrupt`] if it finds new damage, or if a log has a hole. `proceed` gets the
    /// size of each read, and can end the pass.
    pub(crate) fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), OpenError> {
        let live = |sequence: u64| {
            let state = self.shared.state.lock();
            state.segments.get(&sequence).map(|it| (it.path.clone(), it.end, it.is_damaged))
        };
        let sequences: Vec<u64> = self.shared.state.lock().segments.keys().copied().collect();
        let mut found = None;
        for sequence in sequences {
            let Some((file, end, is_damaged)) = live(sequence) else { continue };
            let mut offset = 0;
            let Err(error) = self.verify_segment(&file, (sequence, end), &mut offset, proceed)
            else {
                continue;
            };
            let problem = match error.kind() {
                ErrorKind::ConnectionAborted => break,
                // The file has been removed or reused meanwhile.
                _ if live(sequence).is_none() => continue,
                ErrorKind::InvalidData => "it does not match its checksum".to_owned(),
                ErrorKind::UnexpectedEof => format!("the records up to byte {end} were durable"),
                _ if is_damage(&error) => error.to_string(),
                _ => return Err(OpenError::files(file, "read")(error)),
            };
            self.leave_damaged(sequence);
            let has_holes = self.find_holes(sequence, &file, proceed);
            if has_holes || !is_damaged {
                found.get_or_insert(OpenError::Corrupt { file, offset, problem });
            }
        }
        let state = self.shared.state.lock();
        let hole = state.groups.iter().find_map(|(group, it)| Some((*group, *it.holes.first()?)));
        let hole = hole.map(|(group, index)| OpenError::Corrupt {
            file: self.shared.config.directory.clone(),
            offset: 0,
            problem: format!("entry {index} of journal {group} is damaged"),
        });
        found.or(hole).map_or(Ok(()), Err)
    }

    /// Marks a segment as damaged. The first time, makes the writer begin a new one.
    fn leave_damaged(&self, sequence: u64) {
        let mut state = self.shared.state.lock();
        // The writer would wait for space for the new segment.
        if state.space.last_error.is_some() || state.refusal().is_some() {
            return;
        }
        let Some(segment) = state.segments.get_mut(&sequence) else { return };
        if !std::mem::replace(&mut segment.is_damaged, true) {
            self.shared.must_rotate.store(true, Ordering::Relaxed);
            let any =
                Record::new(0, RecordKind::Checkpoint, EntryId::default(), Default::default());
            state.queue.push_back(Request::Records { records: vec![any], done: Box::new(drop) });
            drop(state);
            self.shared.wake_writer();
        }
    }

    /// Reads each entry that a segment holds. Returns whether any is damaged.
    fn find_holes(&self, segment: u64, path: &Path, proceed: &mut dyn FnMut(u64) -> bool) -> bool {
        let mut entries = Vec::new();
        for (number, group) in &self.shared.state.lock().groups {
            let slots = (group.first..).zip(&group.slots);
            let stored = slots.filter(|(_, slot)| slot.segment == segment && slot.offset != 0);
            entries.extend(stored.map(|(index, slot)| {
                (*number, EntryId { term: slot.term, index }, slot.offset, slot.payload_bytes)
            }));
        }
        let (file, mut has_holes) = (self.shared.files.open(path).ok(), false);
        for (group, id, offset, payload_bytes) in entries {
            let at = |file| EntryLocation::Stored { id, file, segment, offset, payload_bytes };
            if file.clone().is_none_or(|file| super::load(group, at(file)).is_err()) {
                self.note_hole(group, id, (segment, offset));
                has_holes = true;
            }
            if !proceed(payload_bytes.into()) {
                break;
            }
        }
        has_holes
    }

    /// Advances `offset` over the intact records.
    fn verify_segment(
        &self,
        path: &Path,
        (sequence, end): (u64, u64),
        offset: &mut u64,
        proceed: &mut dyn FnMut(u64) -> bool,
    ) -> io::Result<()> {
        // The writer's handle would not show that the file was deleted or replaced.
        let file = self.shared.files.open(path)?;
        let mut reader =
            BufReader::with_capacity(READ_BYTES, Paced { file, offset: 0, end, proceed });
        let mut bytes = [0; DATA_START as usize];
        reader.read_exact(&mut bytes)?;
        if !SegmentHeader::decode(&bytes).is_ok_and(|header| header.sequence == sequence) {
            return Err(ErrorKind::InvalidData.into());
        }
        *offset = DATA_START;
        let mut batch_start = DATA_START;
        while *offset < end {
            reader.read_exact(&mut bytes[..RECORD_HEADER_BYTES])?;
            let header = RecordHeader::decode(sequence, &bytes)
                .filter(|header| [*offset, batch_start].contains(&header.batch_start.into()))
                .ok_or(ErrorKind::InvalidData)?;
            let length = header.payload_bytes as usize;
            if checksum_of_next(&mut reader, sequence, length)? != header.payload_crc {
                return Err(ErrorKind::InvalidData.into());
            }
            let padding = record_bytes(length) as usize - RECORD_HEADER_BYTES - length;
            reader.read_exact(&mut bytes[..padding])?;
            batch_start = header.batch_start.into();
            *offset += record_bytes(length);
        }
        Ok(())
    }
}

fn checksum_of_next(reader: &mut impl BufRead, sequence: u64, mut bytes: usize) -> io::Result<u32> {
    let mut crc = checksum(sequence, &[]);
    while bytes > 0 {
        let buffered = reader.fill_buf()?;
        let count = buffered.len().min(bytes);
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        crc = crc32c::crc32c_append(crc, &buffered[..count]);
        reader.consume(count);
        bytes -= count;
    }
    Ok(crc)
}
