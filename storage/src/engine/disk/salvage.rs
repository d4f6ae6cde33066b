//! Finds the blocks of a damaged file that can still be read, and the keys that the others may hold.

use std::fs::File;
use std::io::{self, BufReader};
use std::ops::Range;

use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::table::{Block, BlockHandle, BlockOffset, DataBlock, IndexBlock};
use lsm_tree::{CompressionType, Error, InternalValue, Slice, Table};

use super::tree::{file_bytes, first_key, last_key};
use super::{is_damage, translate};
use crate::engine::EngineError;

/// Makes the error of a read from `file` one that [`translate`] turns into [`EngineError::BadBlock`].
pub(super) fn in_file(file: &Table, error: Error) -> Error {
    let path = file.path.display();
    let reason = match &error {
        Error::Io(cause) if !is_damage(cause) => return error,
        Error::Io(cause) => format!("a block of {path} cannot be read: {cause}"),
        _ => format!("a block of {path} does not match its checksum"),
    };
    Error::Io(io::Error::other(EngineError::BadBlock { file: file.id(), reason }))
}

/// The last key of a block, and where the block is.
type Listed = (Slice, BlockHandle);

/// What is left of one file.
pub(super) struct Salvage {
    pub table: Table,
    /// The intact data blocks.
    blocks: Vec<BlockHandle>,
    /// The data blocks that have a valid checksum, but other keys. They count as bad.
    pub misplaced: Vec<BlockHandle>,
    /// The key ranges of the bad data blocks, in order.
    pub gaps: Vec<Range<Vec<u8>>>,
    /// The parts of the Bloom filter, each with its last key. `None` if one is unreadable.
    filters: Option<Vec<(Slice, FilterBlock)>>,
}

impl Salvage {
    /// Reads all blocks of `table`, bypassing the block cache.
    pub fn read(table: &Table) -> Result<Salvage, EngineError> {
        let after = |key: &[u8]| [key, &[0]].concat();
        let everything = first_key(table).to_vec()..after(last_key(table));
        let mut salvage = Salvage {
            table: table.clone(),
            blocks: Vec::new(),
            misplaced: Vec::new(),
            gaps: Vec::new(),
            filters: None,
        };
        let reader = match Reader::open(table) {
            Err(EngineError::BadBlock { .. }) => {
                salvage.gaps.push(everything);
                return Ok(salvage);
            }
            opened => opened?,
        };
        salvage.filters = reader.filters().ok();
        let Ok(listed) = reader.data_blocks() else {
            match reader.data_blocks_without_index() {
                Ok(blocks) => salvage.blocks = blocks,
                Err(_) => salvage.gaps.push(everything),
            }
            return Ok(salvage);
        };
        let mut start = everything.start;
        for (last, handle) in listed {
            let found = reader.entries(handle).ok().and_then(|mut entries| entries.pop());
            match found {
                Some(entry) if entry.key.user_key == last => salvage.blocks.push(handle),
                Some(_) => {
                    salvage.misplaced.push(handle);
                    salvage.gaps.push(start..after(&last));
                }
                None => salvage.gaps.push(start..after(&last)),
            }
            start = after(&last);
        }
        Ok(salvage)
    }

    fn is_in_gap(&self, key: &[u8]) -> bool {
        let next = self.gaps.get(self.gaps.partition_point(|gap| gap.end[..] <= *key));
        next.is_some_and(|gap| gap.start[..] <= *key)
    }

    /// Whether a bad block may hold an entry of `key`.
    pub fn may_have_lost(&self, key: &[u8]) -> bool {
        let filters = self.filters.as_deref().unwrap_or_default();
        let passes = |(_, filter): &(Slice, FilterBlock)| {
            filter.maybe_contains_hash(Bloom::get_hash(key)).unwrap_or(true)
        };
        self.is_in_gap(key)
            && filters.get(filters.partition_point(|(last, _)| last[..] < *key)).is_none_or(passes)
    }

    /// Passes the newest entry of each key outside the gaps to `visit`, in key order.
    pub fn visit(
        &self,
        mut visit: impl FnMut(InternalValue) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        if self.blocks.is_empty() {
            return Ok(());
        }
        let (reader, mut previous) = (Reader::open(&self.table)?, None);
        for handle in &self.blocks {
            let entries = reader.entries(*handle);
            for entry in entries.map_err(|error| translate(in_file(&self.table, error)))? {
                let key = &entry.key.user_key;
                if previous.replace(key.clone()).as_ref() != Some(key) && !self.is_in_gap(key) {
                    visit(entry)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether all blocks of the index and of the filter of `table` can be read.
pub(super) fn has_intact_index(table: &Table) -> bool {
    Reader::open(table).is_ok_and(|reader| reader.filters().is_ok() && reader.data_blocks().is_ok())
}

struct Reader<'a> {
    table: &'a Table,
    file: File,
}

fn of_type(block: Block, expected: BlockType) -> lsm_tree::Result<Block> {
    if block.header.block_type == expected { Ok(block) } else { Err(Error::Unrecoverable) }
}

impl Reader<'_> {
    fn open(table: &Table) -> Result<Reader<'_>, EngineError> {
        let file =
            File::open(&*table.path).map_err(|error| translate(in_file(table, error.into())))?;
        Ok(Reader { table, file })
    }

    fn block(&self, handle: BlockHandle, kind: BlockType) -> lsm_tree::Result<Block> {
        let compression = match kind {
            BlockType::Data => self.table.metadata.data_block_compression,
            BlockType::Index => self.table.metadata.index_block_compression,
            BlockType::Filter | BlockType::Meta => CompressionType::None,
        };
        of_type(Block::from_file(&self.file, handle, compression)?, kind)
    }

    fn entries(&self, handle: BlockHandle) -> lsm_tree::Result<Vec<InternalValue>> {
        let block = DataBlock::new(self.block(handle, BlockType::Data)?);
        let mut entries: Vec<_> =
            block.iter().map(|item| item.materialize(block.as_slice())).collect();
        entries.iter_mut().for_each(|entry| entry.key.seqno += self.table.global_seqno());
        Ok(entries)
    }

    fn index(&self, handle: BlockHandle) -> lsm_tree::Result<Vec<Listed>> {
        let index = IndexBlock::new(self.block(handle, BlockType::Index)?);
        let items = index.iter().map(|item| item.materialize(index.as_slice()));
        Ok(items.map(|item| (item.end_key().clone(), item.into_inner())).collect())
    }

    fn data_blocks(&self) -> lsm_tree::Result<Vec<Listed>> {
        let mut blocks = self.index(self.table.regions.tli)?;
        if self.table.regions.index.is_some() {
            for (_, partition) in std::mem::take(&mut blocks) {
                blocks.extend(self.index(partition)?);
            }
        }
        let is_complete = blocks.len() as u64 == self.table.metadata.data_block_count
            && blocks.is_sorted_by(|left, right| left.1.offset() < right.1.offset());
        if is_complete { Ok(blocks) } else { Err(Error::Unrecoverable) }
    }

    /// Follows the lengths of the blocks. Fails unless all are intact and add up to the table.
    fn data_blocks_without_index(&self) -> lsm_tree::Result<Vec<BlockHandle>> {
        let (metadata, mut bytes) = (&self.table.metadata, BufReader::new(&self.file));
        let (mut blocks, mut offset, mut entries) = (Vec::new(), 0, 0);
        for _ in 0..metadata.data_block_count {
            let block = Block::from_reader(&mut bytes, metadata.data_block_compression)?;
            let size = Header::serialized_len() as u32 + block.header.data_length;
            blocks.push(BlockHandle::new(BlockOffset(offset), size));
            offset += u64::from(size);
            entries += DataBlock::new(of_type(block, BlockType::Data)?).len() as u64;
        }
        let is_complete = (offset, entries) == (file_bytes(self.table), metadata.item_count);
        if is_complete { Ok(blocks) } else { Err(Error::Unrecoverable) }
    }

    fn filters(&self) -> lsm_tree::Result<Vec<(Slice, FilterBlock)>> {
        let (regions, last) = (self.table.regions, Slice::new(last_key(self.table)));
        let listed = match regions.filter_tli {
            Some(index) => self.index(index)?,
            None => Vec::from_iter(regions.filter.map(|whole| (last, whole))),
        };
        let read = |(last, at)| Ok((last, FilterBlock::new(self.block(at, BlockType::Filter)?)));
        listed.into_iter().map(read).collect()
    }
}
