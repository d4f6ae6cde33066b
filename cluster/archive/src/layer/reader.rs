//! Fetches, decodes and caches the indexes and blocks of a layer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;

use super::{Extent, FileIndex, KeyRange, Layer, LayerId, Record};
use crate::envelope::Objects;
use crate::error::{Error, Result};

/// The capacity of each of a clone's two read caches: one for file indexes and one for blocks.
const CACHE_BYTES: u64 = 48 << 20;
const SMALL_FILE_BYTES: u64 = 64 << 10;

#[derive(Clone)]
struct BySize;

impl<K, V> quick_cache::Weighter<K, (V, usize)> for BySize {
    fn weight(&self, _key: &K, (_, bytes): &(V, usize)) -> u64 {
        *bytes as u64
    }
}

type SizedCache<K, V> = quick_cache::sync::Cache<K, (Arc<V>, usize), BySize>;

/// A cache of decoded file indexes and blocks. All readers that share it must read at the same
/// timestamp, because a decoded block lists only the versions that are visible at that timestamp.
pub struct Cache {
    indexes: SizedCache<(LayerId, usize), FileIndex>,
    blocks: SizedCache<(LayerId, usize, usize), Block>,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache {
            indexes: SizedCache::with_weighter(256, CACHE_BYTES, BySize),
            blocks: SizedCache::with_weighter(1024, CACHE_BYTES, BySize),
        }
    }
}

struct Slot {
    key: Range<usize>,
    tau: Timestamp,
    change: Range<usize>,
}

/// A decoded block of a layer file. It lists only the records that its reader may return. If the
/// reader has an `as_of` timestamp, the block lists at most one version per key.
#[derive(Default)]
pub(super) struct Block {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

impl Block {
    pub fn record(&self, at: usize) -> Record<'_> {
        let Slot { key, tau, change } = &self.slots[at];
        Record { key: &self.bytes[key.clone()], tau: *tau, change: &self.bytes[change.clone()] }
    }

    fn partition(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.slots.partition_point(|slot| is_before(&self.bytes[slot.key.clone()]))
    }

    pub fn select(&self, range: &KeyRange) -> Range<usize> {
        self.partition(|key| key < &range.start[..])..self.partition(|key| range.ends_after(key))
    }
}

/// Reads one layer of the archive. With `as_of` set, it returns only each key's last record at or
/// before that timestamp; otherwise it returns all records.
#[derive(Clone)]
pub struct LayerReader {
    objects: Arc<Objects>,
    layer: Arc<Layer>,
    as_of: Option<Timestamp>,
    cache: Option<Arc<Cache>>,
}

impl LayerReader {
    pub fn history(objects: Arc<Objects>, layer: Arc<Layer>) -> LayerReader {
        LayerReader { objects, layer, as_of: None, cache: None }
    }

    pub fn at(self, tau: Timestamp, cache: Option<Arc<Cache>>) -> LayerReader {
        LayerReader { as_of: Some(tau), cache, ..self }
    }

    pub fn layer(&self) -> &Layer {
        &self.layer
    }

    pub(super) fn fetch(&self, file: usize, range: Range<u64>) -> Result<Bytes> {
        let (name, length) = (self.layer.id.file_name(file), range.end - range.start);
        let bytes = self.objects.store().read(&name, Some(range))?;
        if bytes.len() as u64 == length {
            Ok(bytes)
        } else {
            Err(Error::damaged(&name, "truncated"))
        }
    }

    /// Whether to download the whole file in one request, instead of its index and its blocks
    /// separately.
    pub(super) fn reads_whole(&self, file: usize) -> bool {
        self.cache.is_none() && self.layer.files[file].end <= SMALL_FILE_BYTES
    }

    pub(super) fn index(&self, file: usize) -> Result<Arc<FileIndex>> {
        self.index_from(file, |range| self.fetch(file, range))
    }

    /// Returns a file's decoded index. On a cache miss, calls `fetch` with the byte range to
    /// download.
    pub(super) fn index_from(
        &self,
        file: usize,
        fetch: impl FnOnce(Range<u64>) -> Result<Bytes>,
    ) -> Result<Arc<FileIndex>> {
        let load = || {
            let (name, &Extent { start, end, .. }) =
                (self.layer.id.file_name(file), &self.layer.files[file]);
            let plain = self.objects.unseal(&name, start, &fetch(start..end)?)?;
            let index: FileIndex = postcard::from_bytes(&plain)
                .map_err(|error| Error::damaged(&name, format!("{error:?}")))?;
            if index.blocks.iter().any(|block| block.start >= block.end || block.end > start) {
                return Err(Error::damaged(&name, "a block lies outside the file"));
            }
            let bytes = plain.len() + size_of_val(&index.blocks[..]);
            Ok((Arc::new(index), bytes))
        };
        Ok(match &self.cache {
            Some(cache) => cache.indexes.get_or_insert_with(&(self.layer.id, file), load)?.0,
            None => load()?.0,
        })
    }

    /// Returns a decoded block. On a cache miss, calls `fetch` with the byte range to download.
    pub(super) fn block(
        &self,
        file: usize,
        index: &FileIndex,
        block: usize,
        fetch: impl FnOnce(Range<u64>) -> Result<Bytes>,
    ) -> Result<Arc<Block>> {
        let extent = &index.blocks[block];
        // A key's versions may span several blocks. In a read as of a timestamp, the key must come
        // only from the block that holds its last version at or before that timestamp. If the next
        // block starts with a version at or before the timestamp, `superseded` is that version's
        // key, and this block must not return it.
        let next = index.blocks.get(block + 1).or(self.layer.files.get(file + 1));
        let is_visible = |extent: &&Extent| self.as_of.is_some_and(|at| extent.first_tau <= at);
        let superseded = next.filter(is_visible).map(|next| &next.first_key[..]);
        if self.as_of.is_some()
            && extent.first_key == extent.last_key
            && (superseded == Some(&extent.first_key) || !is_visible(&extent))
        {
            return Ok(Arc::default());
        }
        let load = || -> Result<_> {
            let name = self.layer.id.file_name(file);
            let bytes =
                self.objects.unseal(&name, extent.start, &fetch(extent.start..extent.end)?)?;
            let slots =
                self.decode(&bytes, superseded).map_err(|error| Error::damaged(&name, error))?;
            let size = bytes.len() + slots.capacity() * size_of::<Slot>();
            Ok((Arc::new(Block { bytes, slots }), size))
        };
        Ok(match &self.cache {
            Some(cache) => cache.blocks.get_or_insert_with(&(self.layer.id, file, block), load)?.0,
            None => load()?.0,
        })
    }

    fn decode(
        &self,
        bytes: &[u8],
        superseded: Option<&[u8]>,
    ) -> std::result::Result<Vec<Slot>, String> {
        let locate = |part: &[u8]| {
            let start = part.as_ptr().addr() - bytes.as_ptr().addr();
            start..start + part.len()
        };
        let (mut slots, mut rest) = (Vec::<Slot>::new(), bytes);
        while !rest.is_empty() {
            let (Record { key, tau, change }, after) =
                postcard::take_from_bytes(rest).map_err(|error| format!("{error:?}"))?;
            rest = after;
            if let Some(at) = self.as_of {
                if tau > at {
                    continue;
                }
                slots.pop_if(|last| &bytes[last.key.clone()] == key);
            }
            slots.push(Slot { key: locate(key), tau, change: locate(change) });
        }
        slots.pop_if(|last| Some(&bytes[last.key.clone()]) == superseded);
        Ok(slots)
    }

    /// Returns the encoded change to `key` that is visible at the reader's `as_of` timestamp.
    /// Panics if the reader has no such timestamp.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let wanted = (key, self.as_of.expect("point reads are as of a timestamp"));
        let find = |extents: &[Extent]| {
            let after =
                extents.partition_point(|one| (&one.first_key[..], one.first_tau) <= wanted);
            after.checked_sub(1).filter(|found| key <= &extents[*found].last_key[..])
        };
        let Some(file) = find(&self.layer.files) else { return Ok(None) };
        let index = self.index(file)?;
        let Some(block) = find(&index.blocks).filter(|_| index.filter.may_contain(key)) else {
            return Ok(None);
        };
        let block = self.block(file, &index, block, |range| self.fetch(file, range))?;
        let record =
            block.partition(|other| other <= key).checked_sub(1).map(|at| block.record(at));
        Ok(record.filter(|record| record.key == key).map(|record| record.change.to_vec()))
    }

    /// Downloads a file and verifies all its checksums.
    pub fn check_file(&self, file: usize) -> Result<()> {
        let name = self.layer.id.file_name(file);
        let bytes = self.fetch(file, 0..self.layer.files[file].end)?;
        let index = self.index_from(file, |frame| Ok(bytes.slice(frame.start as usize..)))?;
        index.blocks.iter().try_for_each(|&Extent { start, end, .. }| {
            self.objects.check(&name, start, &bytes[start as usize..end as usize])
        })
    }
}
