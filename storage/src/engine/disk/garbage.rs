//! Measures the garbage in the tree's files: the entries that newer ones hide, and tombstones.
//!
//! It picks evenly spread bytes of the files, and looks up whether a newer run has the key that is
//! stored there. So it finds garbage of any origin, and has no count that a restart could lose.
//!
//! It also divides the keys into spans of about equal size, and finds the one with the most garbage, and the
//! runs that have it.

use std::fs::File;
use std::ops::Range;

use lsm_tree::table::{Block, BlockHandle, IndexBlock};
use lsm_tree::{Slice, Table};

use super::salvage::in_file;
use super::tree::{Run, file_bytes, first_key, has_key};

/// With this many samples, the standard error is at most 3 % of the files' size.
const SAMPLES_MAX: u64 = 256;
/// A small tree gets one sample for this many bytes.
const BYTES_PER_SAMPLE: u64 = 32 << 10;
/// A generous size of a tombstone.
const TOMBSTONE_BYTES: u64 = 64;
/// The garbage that is tolerated is the live bytes divided by this number.
pub(super) const LIVE_BYTES_PER_GARBAGE_BYTE: u64 = 5;
/// A merge may always leave the span's garbage divided by this number.
const KEPT_GARBAGE_DIVISOR: u64 = 8;

/// The keys from `start` up to `end`, exclusive. `None` is no bound.
#[derive(Clone, Debug)]
pub(super) struct KeySpan {
    pub start: Option<Slice>,
    pub end: Option<Slice>,
}

impl KeySpan {
    pub fn bounds(&self) -> Vec<&Slice> {
        self.start.iter().chain(&self.end).collect()
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref().is_none_or(|start| start[..] <= *key)
            && self.end.as_ref().is_none_or(|end| *key < end[..])
    }
}

pub(super) struct Garbage {
    /// The bytes that a merge of all runs would free.
    pub bytes: u64,
    /// The span with the most of them. A small tree has one span.
    pub fullest: KeySpan,
    /// How many of the newest runs have too little of that span's garbage to be rewritten.
    pub kept_runs: usize,
}

/// The keys that divide `runs` into spans of at least about `span_bytes`. A file counts at its first key.
fn span_starts(runs: &[Run], span_bytes: u64) -> Vec<Slice> {
    let mut files: Vec<&Table> = runs.iter().flat_map(|run| &run.files[..]).collect();
    files.sort_by(|left, right| first_key(left).cmp(first_key(right)));
    let mut rest: u64 = runs.iter().map(|run| run.bytes).sum();
    let (mut starts, mut bytes) = (Vec::new(), 0);
    for file in files {
        if bytes >= span_bytes && rest >= span_bytes {
            starts.push(Slice::new(first_key(file)));
            bytes = 0;
        }
        (bytes, rest) = (bytes + file_bytes(file), rest - file_bytes(file));
    }
    starts
}

/// Estimates the garbage in `runs`. Each `round` takes other samples.
pub(super) fn estimate(runs: &[Run], span_bytes: u64, round: u64) -> lsm_tree::Result<Garbage> {
    let total: u64 = runs.iter().map(|run| run.bytes).sum();
    let stride = (total / SAMPLES_MAX).max(BYTES_PER_SAMPLE);
    let starts = span_starts(runs, span_bytes);
    let span_of = |key: &[u8]| starts.partition_point(|start| start[..] <= *key);
    let mut garbage = vec![vec![0; runs.len()]; starts.len() + 1];
    let mut sizes = garbage.clone();
    // The multiples of the golden ratio are spread evenly between 0 and 1.
    let fraction = u128::from(round.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let mut offset = ((fraction * u128::from(stride)) >> 64) as u64;
    for (depth, run) in runs.iter().enumerate() {
        for file in run.files.iter() {
            let bytes = file_bytes(file);
            sizes[span_of(first_key(file))][depth] += bytes;
            garbage[span_of(first_key(file))][depth] += tombstone_bytes(file);
            while offset < bytes {
                if depth > 0 {
                    let key = key_at(file, offset).map_err(|error| in_file(file, error))?;
                    if has_key(&runs[..depth], &key)? {
                        garbage[span_of(&key)][depth] += stride;
                    }
                }
                offset += stride;
            }
            offset -= bytes;
        }
    }
    let bytes_of = |span: &usize| garbage[*span].iter().sum::<u64>();
    let span = (0..garbage.len()).max_by_key(bytes_of).expect("there is a span");
    let kept_runs = kept_runs(&garbage[span], &sizes[span]);
    let start = span.checked_sub(1).map(|before| starts[before].clone());
    let fullest = KeySpan { start, end: starts.get(span).cloned() };
    Ok(Garbage { bytes: garbage.iter().flatten().sum::<u64>().min(total), fullest, kept_runs })
}

/// How many of the newest runs a merge leaves out, given each run's `garbage` and size in the span. They
/// have a small part of the garbage, or at most half of it and no more than their live bytes tolerate.
fn kept_runs(garbage: &[u64], sizes: &[u64]) -> usize {
    let all: u64 = garbage.iter().sum();
    let (mut kept_garbage, mut kept_bytes) = (0, 0);
    let is_kept = |(garbage, bytes): &(&u64, &u64)| {
        (kept_garbage, kept_bytes) = (kept_garbage + **garbage, kept_bytes + **bytes);
        let tolerated = kept_bytes.saturating_sub(kept_garbage) / LIVE_BYTES_PER_GARBAGE_BYTE;
        kept_garbage <= tolerated.clamp(all / KEPT_GARBAGE_DIVISOR, all / 2)
    };
    garbage.iter().zip(sizes).take_while(is_kept).count()
}

/// About how many bytes of `file` are tombstones.
pub(super) fn tombstone_bytes(file: &Table) -> u64 {
    let entry_bytes = file_bytes(file) / file.metadata.item_count.max(1);
    file.metadata.tombstone_count * entry_bytes.min(TOMBSTONE_BYTES)
}

/// The last key of the block that contains the byte `offset` of `table`. A block ends with the entry
/// that fills it, so an entry is chosen about in proportion to its size.
fn key_at(table: &Table, offset: u64) -> lsm_tree::Result<Slice> {
    let file = File::open(&*table.path)?;
    let read = |handle| read_index(&file, table, handle);
    let (mut index, mut blocks) = read(table.regions.tli)?;
    if table.regions.index.is_some() {
        // `blocks` are the partitions of the index. Find the last that begins at or before `offset`.
        let mut partitions = &blocks[..];
        while partitions.len() > 1 {
            let (lower, upper) = partitions.split_at(partitions.len() / 2);
            let is_in_upper = *read(upper[0].0)?.1[0].0.offset() <= offset;
            partitions = if is_in_upper { upper } else { lower };
        }
        (index, blocks) = read(partitions[0].0)?;
    }
    let after = blocks.partition_point(|(block, _)| *block.offset() <= offset);
    Ok(Slice::new(&index.as_slice()[blocks.swap_remove(after.saturating_sub(1)).1]))
}

/// A block, and the position of its last key in the index block that lists it.
type Listed = (BlockHandle, Range<usize>);

/// An index block and the blocks that it lists. There is at least one.
fn read_index(
    file: &File,
    table: &Table,
    handle: BlockHandle,
) -> lsm_tree::Result<(IndexBlock, Vec<Listed>)> {
    let block = Block::from_file(file, handle, table.metadata.index_block_compression)?;
    let index = IndexBlock::new(block);
    // The keys of an index have no prefix compression.
    let mut blocks = Vec::with_capacity(index.len());
    blocks.extend(
        index
            .iter()
            .map(|item| (BlockHandle::new(item.offset, item.size), item.end_key.0..item.end_key.1)),
    );
    Ok((index, blocks))
}
