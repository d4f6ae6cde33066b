//! A copy of a machine's WAL, which a scenario damages in a chosen place and then stores.

use journal::log::{EntryId, end_file, last_batch_offset, record_places};

use super::several::entry_records;
use super::{Segments, UNSYNCED_END, oracle, read, read_segments, store};
use crate::platform::JOURNAL;
use crate::world::Machine;

/// The WAL of a node with one journal. The default has no files.
#[derive(Clone, Default)]
pub(crate) struct WalFiles {
    segments: Segments,
    end: Option<Vec<u8>>,
}

impl WalFiles {
    pub fn of(machine: &Machine) -> WalFiles {
        let end = read(&machine.files, &end_file(JOURNAL.as_ref()));
        WalFiles { segments: read_segments(&machine.files), end: Some(end) }
    }

    pub fn store(&self, machine: &Machine) {
        store(&machine.files, &self.segments, self.end.as_deref());
    }

    pub fn last_index(&self) -> u64 {
        oracle::entries(&self.segments).last().map_or(0, |(_, id)| id.index)
    }

    /// The last entry of the last write, if that has any.
    pub fn entry_of_last_write(&self) -> Option<EntryId> {
        let (path, bytes) = self.segments.last_key_value()?;
        let start = last_batch_offset(path, bytes)? as usize;
        let places = record_places(path, bytes).into_iter();
        let mut written = places.filter(|place| place.bytes.start >= start);
        Some(written.rfind(|place| place.entry.is_some())?.entry?.1)
    }

    pub fn damage_entry(mut self, index: u64) -> WalFiles {
        for (path, place) in entry_records(&self.segments) {
            if place.entry.is_some_and(|(_, id)| id.index == index) {
                self.segments.get_mut(&path).expect("it has the record")[place.bytes.end - 1] ^= 1;
            }
        }
        self
    }

    pub fn damage_last_write(mut self) -> WalFiles {
        let (path, bytes) = self.segments.iter_mut().next_back().expect("a WAL has a segment");
        let start = last_batch_offset(path, bytes).expect("a segment begins with a write");
        bytes[start as usize] ^= 1;
        self
    }

    pub fn remove_last_segment(mut self) -> WalFiles {
        self.segments.pop_last();
        self
    }

    /// Loses the part of the end file that is written without a sync.
    pub fn lose_power(mut self) -> WalFiles {
        self.end.iter_mut().for_each(|end| end[UNSYNCED_END].fill(0));
        self
    }

    /// Damages an entry under a running process.
    pub fn damage_in_place(machine: &Machine, index: u64) {
        for (path, place) in entry_records(&read_segments(&machine.files)) {
            if place.entry.is_some_and(|(_, id)| id.index == index) {
                machine.files.flip_bit(&path, place.bytes.end as u64 - 1, 0);
            }
        }
    }
}
