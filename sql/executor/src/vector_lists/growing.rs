//! The layout of an `hnsw` index, whose lists a background job fills, splits and dissolves.
//!
//! ```text
//! pending   prefix(table, n) ‖ 1 ‖ 0 (4 bytes) ‖ suffix               → entry
//! version   prefix(table, n) ‖ 4                                      → changes with the centroids
//! centroid  prefix(table, n) ‖ 5 ‖ 0 ‖ list (4 bytes)                 → as in the parent module
//! block     prefix(table, n) ‖ 5 ‖ 1 ‖ list (4 bytes) ‖ block (8)     → entries, one after another
//! summary   prefix(table, n) ‖ 6                                      → [`Summary`]
//! location  prefix(table, n) ‖ 7 ‖ suffix                             → list ‖ block
//! removal   prefix(table, n) ‖ 8 ‖ suffix                             → nothing
//! ```
//!
//! # Rules
//!
//! 1. Writers read nothing of the index. They store a row's entry in the pending list whenever its vector
//!    changes. When a row loses its entry, they delete it from there, and write a removal. So writers of
//!    different rows do not conflict.
//! 2. Only the build and the job write the other keys. A row has at most one entry in a block, and its
//!    location names that block.
//! 3. The job deletes a row's pending entry and removal in the commit that brings the row's block up to
//!    date, and that commit fails if the row has changed. So at every snapshot, a row's current entry
//!    is pending or in a block.
//! 4. An entry in a block is out of date if its row has a pending entry or a removal. A search need not
//!    know that, because it reads the row itself, once.
//!
//! # Alternatives
//!
//! - A tree of lists, as in CockroachDB's C-SPANN, is not needed below ten million rows: one level
//!   of about 4,000 centroids can be cached whole. Beyond that, the lists grow with the table.
//! - An automatic REINDEX is DDL, and would abort the load that made it necessary.
//! - Lists of hashed sparse vectors find hardly more neighbours than lists that are read at random.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::SqlResult;
use vectors::codes::point;

use super::entries::Entry;
use super::{Lists, corrupted, list_prefix, range_of};
use crate::bulk::PairSink;

const VERSION: u8 = 4;
const LISTS: u8 = 5;
const SUMMARY: u8 = 6;
const LOCATION: u8 = 7;
const REMOVAL: u8 = 8;

/// A block is full at this size. A search pays less for each key than for the entries of a full block.
pub const BLOCK_BYTES: usize = 4 << 10;
const LIST_ENTRIES_MIN: u64 = 128;
/// Lists become longer rather than more numerous beyond these limits on their centroids.
const LISTS_MAX: usize = 4_096;
const CENTROID_BYTES_MAX: usize = 24 << 20;

pub fn version_key(index: &[u8]) -> Bytes {
    [index, &[VERSION]].concat().into()
}

/// The key prefix of the centroids and the blocks.
pub fn lists_prefix(index: &[u8]) -> Vec<u8> {
    [index, &[LISTS]].concat()
}

pub fn summary_key(index: &[u8]) -> Bytes {
    [index, &[SUMMARY]].concat().into()
}

pub fn location_key(index: &[u8], suffix: &[u8]) -> Bytes {
    [index, &[LOCATION], suffix].concat().into()
}

pub fn removal_key(index: &[u8], suffix: &[u8]) -> Bytes {
    [index, &[REMOVAL], suffix].concat().into()
}

pub fn removal_range(index: &[u8]) -> (Bytes, Bytes) {
    range_of(removal_key(index, &[]))
}

/// Where a block is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub list: u32,
    pub block: u64,
}

impl Location {
    fn encode(self) -> Vec<u8> {
        [&self.list.to_be_bytes()[..], &self.block.to_be_bytes()].concat()
    }

    pub fn decode(value: &[u8]) -> SqlResult<Location> {
        let parts = value.split_first_chunk().and_then(|(list, block)| {
            let block = u64::from_be_bytes(block.try_into().ok()?);
            Some(Location { list: u32::from_be_bytes(*list), block })
        });
        parts.ok_or_else(|| corrupted("location is not valid"))
    }

    pub fn block_key(self, index: &[u8]) -> Bytes {
        let list = list_prefix(&lists_prefix(index), self.list);
        [&list[..], &self.block.to_be_bytes()].concat().into()
    }
}

/// What the job knows about the lists without reading them.
#[derive(Default, Serialize, Deserialize)]
pub struct Summary {
    pub next_block: u64,
    pub lists: BTreeMap<u32, ListSummary>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct ListSummary {
    pub entries: u64,
    pub blocks: u64,
    pub bytes: u64,
    /// The number of entries after the last split. The list is split or dissolved only when that number
    /// has changed much, because equal vectors cannot be separated.
    pub settled: u64,
    /// Whether some entries may be nearer to a centroid that was added since they were placed.
    pub is_unsorted: bool,
}

impl Summary {
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).expect("numbers can be serialized").into()
    }

    pub fn decode(value: &[u8]) -> SqlResult<Summary> {
        postcard::from_bytes(value).map_err(|_| corrupted("summary is not valid"))
    }

    /// Counts a block of `bytes` as replaced with one that has only `kept`, or as deleted if that is empty.
    pub fn shrink_block(
        &mut self,
        list: u32,
        (entries, bytes): (usize, usize),
        kept: &[Entry<'_>],
    ) {
        let kept_bytes: usize = kept.iter().map(|entry| entry.bytes.len()).sum();
        let list = self.lists.entry(list).or_default();
        list.entries = list.entries.saturating_sub((entries - kept.len()) as u64);
        list.bytes = list.bytes.saturating_sub((bytes - kept_bytes) as u64);
        list.blocks = list.blocks.saturating_sub(kept.is_empty().into());
    }
}

/// The desired length of a list in an index with this many entries. It balances the work of a search on
/// centroids and on entries.
pub fn list_entries(entries: u64, dimensions: usize) -> u64 {
    let lists_max = (CENTROID_BYTES_MAX / size_of::<f32>() / dimensions.max(1)).clamp(1, LISTS_MAX);
    (entries.isqrt() / 2).max(entries / lists_max as u64).max(LIST_ENTRIES_MIN)
}

/// The nearest list for each entry.
pub fn nearest_lists(lists: &Lists, entries: &[Entry<'_>]) -> Vec<u32> {
    let mut points = lists.centres().emptied();
    entries.iter().for_each(|entry| points.push(&point(lists.metric(), entry.code)));
    lists.nearest(&points)
}

/// Appends entries to lists, in new blocks, and keeps their locations and the summary up to date.
pub struct BlockWriter {
    index: Vec<u8>,
    pub summary: Summary,
    /// For each list, the number and the entries of the block that is being filled.
    open: BTreeMap<u32, (u64, Vec<u8>)>,
}

impl BlockWriter {
    pub fn new(index: &[u8], summary: Summary) -> BlockWriter {
        BlockWriter { index: index.to_vec(), summary, open: BTreeMap::new() }
    }

    pub fn add(&mut self, list: u32, entry: Entry<'_>, sink: PairSink<'_>) -> SqlResult<()> {
        let counts = self.summary.lists.entry(list).or_default();
        let (block, bytes) = self.open.entry(list).or_insert_with(|| {
            counts.blocks += 1;
            self.summary.next_block += 1;
            (self.summary.next_block - 1, Vec::new())
        });
        counts.entries += 1;
        counts.bytes += entry.bytes.len() as u64;
        bytes.extend_from_slice(entry.bytes);
        let location = Location { list, block: *block };
        sink(&location_key(&self.index, entry.suffix), &location.encode())?;
        if bytes.len() >= BLOCK_BYTES {
            sink(&location.block_key(&self.index), bytes)?;
            self.open.remove(&list);
        }
        Ok(())
    }

    /// Writes the blocks that are not full.
    pub fn flush(&mut self, sink: PairSink<'_>) -> SqlResult<()> {
        for (list, (block, bytes)) in std::mem::take(&mut self.open) {
            sink(&Location { list, block }.block_key(&self.index), &bytes)?;
        }
        Ok(())
    }
}
