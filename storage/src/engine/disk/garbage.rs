//! Measures the garbage in the tree's files: the entries that newer ones hide, and tombstones.
//!
//! It picks evenly spread bytes of the files, and looks up whether a newer run has the key that is
//! stored there. So it finds garbage of any origin, and has no count that a restart could lose.

use std::fs::File;
use std::ops::Range;

use lsm_tree::table::{Block, BlockHandle, IndexBlock};
use lsm_tree::{Slice, Table};

use super::salvage::in_file;
use super::tree::{Run, file_bytes, find};

/// With this many samples, the standard error is at most 3 % of the files' size.
const SAMPLES_MAX: u64 = 256;
/// A small tree gets one sample for this many bytes.
const BYTES_PER_SAMPLE: u64 = 32 << 10;
/// A generous size of a tombstone.
const TOMBSTONE_BYTES: u64 = 64;

/// Estimates the bytes that a merge of all `runs` would free. Each `round` takes other samples.
pub(super) fn estimate(runs: &[Run], round: u64) -> lsm_tree::Result<u64> {
    let total: u64 = runs.iter().map(|run| run.bytes).sum();
    let stride = (total / SAMPLES_MAX).max(BYTES_PER_SAMPLE);
    // The multiples of the golden ratio are spread evenly between 0 and 1.
    let fraction = u128::from(round.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let (mut offset, mut garbage) = (((fraction * u128::from(stride)) >> 64) as u64, 0);
    for (depth, run) in runs.iter().enumerate() {
        for file in run.files.iter() {
            let bytes = file_bytes(file);
            garbage += tombstone_bytes(file);
            while offset < bytes {
                let key = || key_at(file, offset).map_err(|error| in_file(file, error));
                if depth > 0 && find(&runs[..depth], &key()?)?.is_some() {
                    garbage += stride;
                }
                offset += stride;
            }
            offset -= bytes;
        }
    }
    Ok(garbage.min(total))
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
