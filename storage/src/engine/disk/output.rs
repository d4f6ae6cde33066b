//! Writes sorted entries to new files. The files are deleted again unless they are installed.

use std::path::PathBuf;

use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::table::Writer;
use lsm_tree::{CompressionType, InternalValue, Slice, Table, TableId};

use super::store::Store;
use super::translate;
use crate::engine::EngineError;

/// The size of a data block, the unit of disk reads and of the block cache.
const BLOCK_BYTES: u32 = 8 << 10;
/// One in this many keys of a block is stored without prefix compression. A short interval makes
/// scans and lookups within a block cheaper.
const RESTART_INTERVAL: u8 = 4;
/// A read consults the filter of every run, so each must have few false positives.
const FILTER_BITS_PER_KEY: f32 = 14.0;
/// With entries that are smaller on average, a file's filter is too large for one block.
const SMALL_ENTRY_BYTES: u64 = 256;
/// So is the filter of a file that is larger than this multiple of `DiskOptions::file_bytes`.
const LARGE_FILE_FACTOR: u64 = 4;
/// About what a file stores for an entry besides its key and its value.
const ENTRY_OVERHEAD_BYTES: usize = 8;

/// How files are written.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    /// A file ends with the entry that reaches this size before compression.
    pub file_bytes: u64,
    pub is_filter_partitioned: bool,
    pub is_compressed: bool,
}

impl Layout {
    /// The layout for about `entries` entries with `bytes` in total.
    pub fn new(store: &Store, entries: u64, bytes: u64) -> Layout {
        let file_bytes = store.file_bytes();
        let is_filter_partitioned = bytes < entries * SMALL_ENTRY_BYTES
            || file_bytes.min(bytes) > LARGE_FILE_FACTOR * store.options.file_bytes;
        Layout { file_bytes, is_filter_partitioned, is_compressed: false }
    }

    pub fn writer(self, path: PathBuf, id: TableId) -> Result<Writer, EngineError> {
        let mut writer = Writer::new(path, id, 0)
            .map_err(translate)?
            .use_data_block_size(BLOCK_BYTES)
            .use_data_block_restart_interval(RESTART_INTERVAL)
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY))
            .use_partitioned_index();
        if self.is_filter_partitioned {
            writer = writer.use_partitioned_filter();
        }
        if self.is_compressed {
            writer = writer.use_data_block_compression(CompressionType::Lz4);
        }
        Ok(writer)
    }
}

pub(super) struct Output<'a> {
    store: &'a Store,
    layout: Layout,
    files: Vec<Table>,
    /// The file that is being written, until it is in `files`.
    unfinished: Option<TableId>,
    writer: Option<Writer>,
    /// The value of `bytes` when the unfinished file began.
    file_start: u64,
    /// The size of the entries that were written, before compression.
    pub bytes: u64,
}

impl<'a> Output<'a> {
    pub fn new(store: &'a Store, layout: Layout) -> Output<'a> {
        let files = Vec::new();
        Output { store, layout, files, unfinished: None, writer: None, file_start: 0, bytes: 0 }
    }

    /// Adds an entry, whose key must be above all earlier ones.
    pub fn write(&mut self, entry: InternalValue) -> Result<(), EngineError> {
        let bytes = entry.key.user_key.len() + entry.value.len() + ENTRY_OVERHEAD_BYTES;
        let is_large = entry.value.len() > self.store.options.large_value_bytes;
        if is_large {
            self.end_file()?;
        }
        let writer = match self.writer.as_mut() {
            Some(writer) => writer,
            None => {
                let writer = self.begin_file()?;
                self.writer.insert(writer)
            }
        };
        writer.write(entry).map_err(translate)?;
        self.bytes += bytes as u64;
        if is_large || self.bytes - self.file_start >= self.layout.file_bytes {
            self.end_file()?;
        }
        Ok(())
    }

    /// Like [`Output::write`], for an entry that was read from a file. The writer keeps keys and
    /// small values for a while, and each of them would keep its whole block in memory.
    pub fn copy(&mut self, mut entry: InternalValue) -> Result<(), EngineError> {
        entry.key.user_key = Slice::new(&entry.key.user_key);
        if entry.value.len() < BLOCK_BYTES as usize / 4 {
            entry.value = Slice::new(&entry.value);
        }
        self.write(entry)
    }

    /// Adds an existing file, whose keys must be above all earlier ones.
    pub fn adopt(&mut self, file: Table) -> Result<(), EngineError> {
        self.end_file()?;
        self.files.push(file);
        Ok(())
    }

    /// Returns the files, which are durable.
    pub fn finish(mut self) -> Result<Vec<Table>, EngineError> {
        self.end_file()?;
        Ok(std::mem::take(&mut self.files))
    }

    fn begin_file(&mut self) -> Result<Writer, EngineError> {
        self.store.activate()?;
        let id = self.store.new_id();
        (self.unfinished, self.file_start) = (Some(id), self.bytes);
        self.layout.writer(self.store.path_of(id), id)
    }

    /// Makes the next entry begin a new file.
    pub fn end_file(&mut self) -> Result<(), EngineError> {
        let Some(writer) = self.writer.take() else { return Ok(()) };
        if let Some((id, checksum)) = writer.finish().map_err(translate)? {
            self.files.push(self.store.open_file(id, checksum)?);
        }
        self.unfinished = None;
        Ok(())
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.unfinished {
            // If this fails, the next start removes the file.
            let _ = std::fs::remove_file(self.store.path_of(id));
        }
    }
}
