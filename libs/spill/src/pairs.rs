//! A stable external sort of key-value pairs by the bytes of their keys.
//!
//! A pair is one record: the key's length (4 bytes, little endian), the key, and the value. Pairs
//! in memory have the same layout as in a run, so they need no allocation of their own.

use std::cmp::Ordering;
use std::path::{Path, PathBuf};

use protocol::threshold::Threshold;
use types::SqlResult;

use crate::file::{FileOwner, TemporaryFile};
use crate::merge::{Cursor, Merge, reduce_runs};
use crate::prefix_sort::{self, Slot};
use crate::run::{LENGTH_BYTES, Run, RunReader, RunWriter, decode_length, encode_length};

/// The size of the read buffer of each run in a merge.
const READ_BYTES: Threshold = Threshold::new(32 << 10, 8..=256);
const WRITE_BYTES: usize = 256 << 10;
/// The maximum number of sorted runs that are merged at once. It can be high, because all runs
/// share one file and each costs only its read buffer.
const FAN_IN: Threshold = Threshold::new(1_024, 2..=8);
/// A merge holds one record of each run. With large records, it takes fewer runs to stay within this
/// size, but not fewer than [`FAN_IN_MIN`].
const MERGE_BYTES: usize = 32 << 20;
const FAN_IN_MIN: usize = 8;

#[inline]
fn split_pair(record: &[u8]) -> (&[u8], &[u8]) {
    record[LENGTH_BYTES..].split_at(decode_length(record))
}

#[inline]
fn record_at(records: &[u8], offset: u32) -> &[u8] {
    let stored = &records[offset as usize..];
    &stored[LENGTH_BYTES..LENGTH_BYTES + decode_length(stored)]
}

#[inline]
fn key_at(records: &[u8], offset: u32) -> &[u8] {
    split_pair(record_at(records, offset)).0
}

#[inline]
fn compare_keys(left: &RunReader, right: &RunReader) -> Ordering {
    split_pair(left.record()).0.cmp(split_pair(right.record()).0)
}

/// Sorts key-value pairs, which may be added in any order. After a method has returned an error,
/// the sorter must not be used again.
pub struct PairSorter {
    directory: PathBuf,
    memory_bytes: usize,
    /// The pairs that have not been spilled to a sorted run yet, as length-prefixed records.
    records: Vec<u8>,
    /// One slot for each record in `records`.
    slots: Vec<Slot>,
    /// The writer of the spill file, created by the first spill. Its current run is still open.
    writer: Option<RunWriter>,
    /// The last key of the open run.
    last_spilled: Vec<u8>,
    runs: Vec<Run>,
    /// The size of the largest record of each run, including the open one.
    largest_records: Vec<usize>,
}

impl PairSorter {
    /// Creates a sorter that spills to `directory` when it holds more than `memory_bytes`.
    /// `memory_bytes` must be far below 4 GiB, because offsets into the buffer have 32 bits.
    pub fn new(directory: PathBuf, memory_bytes: usize) -> PairSorter {
        let (records, slots, last_spilled, runs) = Default::default();
        PairSorter {
            directory,
            memory_bytes,
            records,
            slots,
            writer: None,
            last_spilled,
            runs,
            largest_records: vec![0],
        }
    }

    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> SqlResult<()> {
        let record_bytes = LENGTH_BYTES + key.len() + value.len();
        let (record_length, key_length) = (encode_length(record_bytes)?, encode_length(key.len())?);
        let held_bytes = self.records.len() + size_of_val(&self.slots[..]);
        if held_bytes + LENGTH_BYTES + record_bytes > self.memory_bytes {
            self.spill()?;
        }
        self.slots.push(Slot::new(self.records.len() as u32));
        for part in [&record_length[..], &key_length[..], key, value] {
            self.records.extend_from_slice(part);
        }
        Ok(())
    }

    /// Returns all pairs in key order. Pairs with equal keys keep the order of their insertion.
    pub fn finish(self) -> SqlResult<SortedPairs> {
        let record_bytes = self.largest_records.iter().sum::<usize>() / self.largest_records.len();
        let fitting = (MERGE_BYTES / record_bytes.max(1)).max(FAN_IN_MIN);
        let fan_in = FAN_IN.after(self.runs.len()).min(fitting);
        self.finish_with(fan_in, READ_BYTES.get())
    }

    pub(crate) fn finish_with(
        mut self,
        fan_in: usize,
        read_bytes: usize,
    ) -> SqlResult<SortedPairs> {
        if self.writer.is_none() {
            self.sort();
            let (records, slots) = (self.records, self.slots.into_iter());
            return Ok(SortedPairs(Source::Memory { records, slots }));
        }
        self.spill()?;
        if let Some(mut writer) = self.writer {
            self.runs.push(writer.end_run()?);
        }
        drop((self.records, self.slots));
        let open = |runs: &[Run]| Merge::new(runs.iter().map(|run| run.reader(read_bytes)));
        let runs = reduce_runs(self.runs, fan_in, |group| {
            let (mut merge, mut writer) = (open(group), create_writer(&self.directory)?);
            while let Some(reader) = merge.advance(compare_keys)? {
                limits::check();
                writer.append(reader.record())?;
            }
            writer.end_run()
        })?;
        let mut merge = open(&runs);
        merge.advance(compare_keys)?;
        Ok(SortedPairs(Source::Runs(merge)))
    }

    fn sort(&mut self) {
        let records = &self.records[..];
        prefix_sort::sort(&mut self.slots, |offset| key_at(records, offset));
    }

    /// Sorts the pairs in memory, if there are any, and writes them to the file. They continue the
    /// open run if their keys allow it, so ascending input forms one run and needs no merge.
    fn spill(&mut self) -> SqlResult<()> {
        self.sort();
        let (Some(first), Some(last)) = (self.slots.first(), self.slots.last()) else {
            return Ok(());
        };
        let writer = match &mut self.writer {
            Some(writer) => writer,
            absent @ None => absent.insert(create_writer(&self.directory)?),
        };
        if key_at(&self.records, first.offset) < &self.last_spilled[..] {
            self.largest_records.push(0);
            self.runs.push(writer.end_run()?);
        }
        key_at(&self.records, last.offset).clone_into(&mut self.last_spilled);
        let largest = self.largest_records.last_mut().expect("the open run has an entry");
        for slot in &self.slots {
            let record = record_at(&self.records, slot.offset);
            *largest = record.len().max(*largest);
            writer.append(record)?;
        }
        self.slots.clear();
        self.records.clear();
        Ok(())
    }
}

fn create_writer(directory: &Path) -> SqlResult<RunWriter> {
    Ok(RunWriter::new(TemporaryFile::create(directory, FileOwner::Transaction)?, WRITE_BYTES))
}

/// The sorted pairs that a [`PairSorter`] returns. Reading starts at the first pair.
pub struct SortedPairs(Source);

enum Source {
    Memory { records: Vec<u8>, slots: std::vec::IntoIter<Slot> },
    Runs(Merge<RunReader>),
    Parts(Merge<Part>),
}

/// One input of [`SortedPairs::merge`].
struct Part {
    pairs: SortedPairs,
    is_started: bool,
}

impl Part {
    #[inline]
    fn compare(left: &Part, right: &Part) -> Ordering {
        left.pairs.peek().map(|(key, _)| key).cmp(&right.pairs.peek().map(|(key, _)| key))
    }
}

impl Cursor for Part {
    fn advance(&mut self) -> SqlResult<bool> {
        if std::mem::replace(&mut self.is_started, true) {
            self.pairs.advance()?;
        }
        Ok(self.pairs.peek().is_some())
    }
}

impl SortedPairs {
    /// Merges the results of several sorters. Pairs with equal keys keep the order of `parts`.
    pub fn merge(parts: Vec<SortedPairs>) -> SqlResult<SortedPairs> {
        let mut merge =
            Merge::new(parts.into_iter().map(|pairs| Part { pairs, is_started: false }));
        merge.advance(Part::compare)?;
        Ok(SortedPairs(Source::Parts(merge)))
    }

    /// The current key and value; `None` at the end, or after [`SortedPairs::advance`] has failed.
    #[inline]
    pub fn peek(&self) -> Option<(&[u8], &[u8])> {
        Some(split_pair(match &self.0 {
            Source::Memory { records, slots } => {
                record_at(records, slots.as_slice().first()?.offset)
            }
            Source::Runs(merge) => merge.current()?.record(),
            Source::Parts(merge) => return merge.current()?.pairs.peek(),
        }))
    }

    /// Moves to the next pair.
    #[inline]
    pub fn advance(&mut self) -> SqlResult<()> {
        match &mut self.0 {
            Source::Memory { slots, .. } => _ = slots.next(),
            Source::Runs(merge) => _ = merge.advance(compare_keys)?,
            Source::Parts(merge) => _ = merge.advance(Part::compare)?,
        }
        Ok(())
    }
}
