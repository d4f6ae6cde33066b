//! An external sort of keys with their values: sorted runs in one unnamed temporary file, and their merge.
//!
//! A pair is stored as the lengths of its key and its value (4 bytes each, little endian), the key and the value.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use bytes::Buf;
use protocol::threshold::Threshold;
use types::SqlResult;

use crate::errors;

const HEADER_BYTES: usize = 8;
/// Read from one run at a time.
const READ_BYTES: Threshold = Threshold::new(32 << 10, 8..=256);
const WRITE_BYTES: usize = 256 << 10;

/// The lengths of the key and of the whole pair at the start of `bytes`.
fn lengths(mut bytes: &[u8]) -> (usize, usize) {
    let (key, value) = (bytes.get_u32_le() as usize, bytes.get_u32_le() as usize);
    (key, HEADER_BYTES + key + value)
}

fn key_at(bytes: &[u8]) -> &[u8] {
    &bytes[HEADER_BYTES..HEADER_BYTES + lengths(bytes).0]
}

fn pair_at(bytes: &[u8]) -> (&[u8], &[u8]) {
    let (key, all) = lengths(bytes);
    bytes[HEADER_BYTES..all].split_at(key)
}

pub struct Sorter {
    directory: PathBuf,
    memory_bytes: usize,
    bytes: Vec<u8>,
    /// Where the pairs in `bytes` start.
    offsets: Vec<u32>,
    file: Option<File>,
    runs: Vec<Range<u64>>,
}

impl Sorter {
    /// It spills to `directory` when it holds `memory_bytes`, which is far below 4 GiB.
    pub fn new(directory: PathBuf, memory_bytes: usize) -> Sorter {
        let (bytes, offsets, runs) = Default::default();
        Sorter { directory, memory_bytes, bytes, offsets, file: None, runs }
    }

    pub fn push(&mut self, key: &[u8], value: &[u8]) -> SqlResult<()> {
        if self.bytes.len() + HEADER_BYTES + key.len() + value.len() > self.memory_bytes {
            self.spill().map_err(|error| errors::temporary_file("write", &error))?;
        }
        self.offsets.push(self.bytes.len() as u32);
        for part in
            [&(key.len() as u32).to_le_bytes(), &(value.len() as u32).to_le_bytes(), key, value]
        {
            self.bytes.extend_from_slice(part);
        }
        Ok(())
    }

    fn sort(&mut self) {
        self.offsets.sort_by_key(|offset| key_at(&self.bytes[*offset as usize..]));
    }

    fn spill(&mut self) -> io::Result<()> {
        if self.offsets.is_empty() {
            return Ok(());
        }
        self.sort();
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(&self.directory), Ok)?;
        let mut file = BufWriter::with_capacity(WRITE_BYTES, self.file.insert(file));
        for offset in self.offsets.drain(..) {
            let pair = &self.bytes[offset as usize..];
            file.write_all(&pair[..lengths(pair).1])?;
        }
        let start = self.runs.last().map_or(0, |run| run.end);
        self.runs.push(start..start + self.bytes.len() as u64);
        self.bytes.clear();
        file.flush()
    }

    pub fn finish(mut self) -> SqlResult<Sorted> {
        if self.file.is_none() {
            self.sort();
            return Ok(Sorted::InMemory { bytes: self.bytes, offsets: self.offsets.into_iter() });
        }
        self.spill().map_err(|error| errors::temporary_file("write", &error))?;
        let (file, mut runs) = (self.file.expect("checked above"), BinaryHeap::new());
        for unread in self.runs {
            let mut run = Run { buffer: Vec::new(), at: 0, unread };
            run.load_pair(&file)?;
            runs.push(Reverse(run));
        }
        Ok(Sorted::Merged { file, runs })
    }
}

/// A run that is being merged. `buffer` has its next pair at `at`.
pub struct Run {
    buffer: Vec<u8>,
    at: usize,
    unread: Range<u64>,
}

impl Run {
    fn next(&self) -> &[u8] {
        &self.buffer[self.at..]
    }

    /// Reads on until the next pair is in the buffer. `false` at the end of the run.
    fn load_pair(&mut self, file: &File) -> SqlResult<bool> {
        loop {
            let next = self.next();
            let needed = if next.len() < HEADER_BYTES { HEADER_BYTES } else { lengths(next).1 };
            if next.len() >= needed || self.unread.is_empty() {
                return Ok(!next.is_empty());
            }
            let left = usize::try_from(self.unread.end - self.unread.start).unwrap_or(usize::MAX);
            let (kept, more) = (next.len(), (needed - next.len()).max(READ_BYTES.get()).min(left));
            self.buffer.drain(..std::mem::take(&mut self.at));
            self.buffer.resize(kept + more, 0);
            self.buffer.shrink_to(2 * READ_BYTES.get());
            file.read_exact_at(&mut self.buffer[kept..], self.unread.start)
                .map_err(|error| errors::temporary_file("read", &error))?;
            self.unread.start += more as u64;
        }
    }
}

impl Ord for Run {
    fn cmp(&self, other: &Run) -> std::cmp::Ordering {
        key_at(self.next()).cmp(key_at(other.next()))
    }
}

impl PartialOrd for Run {
    fn partial_cmp(&self, other: &Run) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Run {
    fn eq(&self, other: &Run) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Run {}

/// The pairs in key order.
pub enum Sorted {
    InMemory { bytes: Vec<u8>, offsets: std::vec::IntoIter<u32> },
    Merged { file: File, runs: BinaryHeap<Reverse<Run>> },
}

impl Sorted {
    pub fn peek(&self) -> Option<(&[u8], &[u8])> {
        Some(pair_at(match self {
            Sorted::InMemory { bytes, offsets } => &bytes[*offsets.as_slice().first()? as usize..],
            Sorted::Merged { runs, .. } => runs.peek()?.0.next(),
        }))
    }

    /// Passes the pair that [`Sorted::peek`] shows.
    pub fn advance(&mut self) -> SqlResult<()> {
        match self {
            Sorted::InMemory { offsets, .. } => drop(offsets.next()),
            Sorted::Merged { file, runs } => {
                let Some(mut first) = runs.peek_mut() else { return Ok(()) };
                first.0.at += lengths(first.0.next()).1;
                let loaded = first.0.load_pair(file);
                if !matches!(loaded, Ok(true)) {
                    PeekMut::pop(first);
                }
                loaded?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn pairs_of_any_size_come_back_in_order_however_little_memory_there_is() {
        let mut random = StdRng::seed_from_u64(25);
        let mut pair = |number: u32| {
            let length =
                if number.is_multiple_of(500) { 100_000 } else { random.random_range(0..90) };
            (random.random_range(0..2_000_u32).to_string().into_bytes(), vec![number as u8; length])
        };
        let mut expected: Vec<(Vec<u8>, Vec<u8>)> = (0..3_000).map(&mut pair).collect();
        let input = expected.clone();
        expected.sort();
        for memory_bytes in [0, 1 << 10, 70 << 10, 8 << 20] {
            let mut sorter = Sorter::new(std::env::temp_dir(), memory_bytes);
            input.iter().try_for_each(|(key, value)| sorter.push(key, value)).expect("written");
            let (mut sorted, mut found) = (sorter.finish().expect("sorted"), Vec::new());
            while let Some((key, value)) = sorted.peek() {
                found.push((key.to_vec(), value.to_vec()));
                sorted.advance().expect("read");
            }
            assert!(found.is_sorted_by_key(|(key, _)| key.clone()), "{memory_bytes}");
            found.sort();
            assert!(found == expected, "{memory_bytes}");
        }
    }
}
